//! Rolling upgrades from the latest release.

use super::cluster_version::{cli, has_newest_version, status};
use super::{LATEST, RELEASES, Release, data_set, launch, restart, stop};
use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, command_of, evenkeel, run, signal};
use crate::cluster::{Cluster, LONG_REQUEST_TIMEOUT, free_ports, wait_until};
use crate::crash::{Load, check_history};
use crate::metrics::Paused;
use crate::resp::{Reply, check, words};

fn start(temp: &TempDir, release: Release, nodes: u16, shards: &str) -> Option<Cluster> {
    let mut command = command_of(&release.binary()?);
    command.envs([LONG_REQUEST_TIMEOUT]);
    let settings = ["--set", &format!("cluster.shards={shards}")];
    Some(Cluster::start_by(command, free_ports(nodes), &temp.path, nodes, &settings))
}

/// Adds an element to collections that both releases change, and checks that they have `count`.
fn append(cluster: &Cluster, node: u16, count: usize) {
    let client = &mut cluster.connect(node);
    for keyspace in ["default", "raft", "ranges"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, &format!("RPUSH queue {count:x>3000}"), &format!("Integer({count})"));
        check(client, &format!("XADD events {count} field {count:x>3000}"), "Bulk");
        assert_eq!(client.ask("XLEN events"), Reply::Integer(count as i64));
    }
}

#[test]
#[ignore = "ci"]
fn collections_streams_raft_and_ranges_work_throughout_a_rolling_upgrade() {
    let version = LATEST.version;
    let temp = TempDir::new();
    let Some(cluster) = start(&temp, LATEST, 3, "6") else { return };
    let old = &LATEST.binary().unwrap();
    let new = evenkeel();
    data_set::create_keyspaces(&mut cluster.connect(1), version);
    data_set::write(&mut cluster.connect(1), version, "0");
    let load = Load::start_light(&[1, 2, 3].map(|node| cluster.port_of(node)));

    // Node 2 is rolled back once.
    let steps = [(1, new), (2, new), (2, old), (3, new), (2, new)];
    let mut nodes = Vec::new();
    for (step, (node, binary)) in (1..).zip(steps) {
        if 1 < step {
            let refusal = exits_with(1, cli(&cluster, "cluster upgrade"));
            assert!(refusal.contains("runs an older release"), "{refusal}");
        }
        nodes.push(restart(&cluster, node, binary));
        assert_eq!(status(&cluster)["cluster_version"], version);
        cluster.balance(); // Both releases lead shards.
        data_set::write(&mut cluster.connect(node), version, &step.to_string());
        data_set::check(&mut cluster.connect(node % 3 + 1), version, &step.to_string());
        append(&cluster, node, step);
    }
    assert!(
        exits_with(0, cli(&cluster, "cluster upgrade")).contains(&format!("from {version} to"))
    );
    nodes.push(restart(&cluster, 1, new));
    assert!(has_newest_version(&cluster));
    check_history(&load.stop(), &mut cluster.connect(1));
    for (step, node) in (0..=steps.len()).zip([1, 2, 3].into_iter().cycle()) {
        data_set::check(&mut cluster.connect(node), version, &step.to_string());
    }
    append(&cluster, 1, steps.len() + 1);
}

/// A save file is valid only where it was written, so no archive can have one.
#[test]
#[ignore = "ci"]
fn the_keys_that_the_latest_release_has_saved_are_loaded() {
    let temp = TempDir::new();
    let Some(cluster) = start(&temp, LATEST, 1, "1") else { return };
    let client = &mut cluster.connect(1);
    for keyspace in ["shared", "cache"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, &format!("SET session {keyspace} EX 3600"), "OK");
        check(client, &format!("RPUSH queue {:x>3000} {:y>3000}", 1, 2), "Integer(2)");
    }

    let _node = restart(&cluster, 1, evenkeel());
    let client = &mut cluster.connect(1);
    for keyspace in ["shared", "cache"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        assert_eq!(words(client.ask("GET session")), keyspace);
        assert!(matches!(client.ask("TTL session"), Reply::Integer(3_000..=3_600)));
        assert_eq!(words(client.ask("LINDEX queue 1")), format!("{:y>3000}", 2));
    }
}

/// Two nodes that are not placement voters have no connection until one of them needs it.
#[test]
#[ignore = "ci"]
fn a_node_asks_the_members_on_its_idle_links_before_it_raises_the_version() {
    let temp = TempDir::new();
    let Some(cluster) = start(&temp, LATEST, 9, "1") else { return };
    exits_with(0, cli(&cluster, "keyspace drop shared --yes"));
    let address = format!("127.0.0.1:{}", cluster.port_of(9));
    let upgrade = || run(&["cluster", "upgrade", "--address", &address]);
    let mut nodes =
        Vec::from([1, 2, 3, 4, 5, 6, 7, 9].map(|node| restart(&cluster, node, evenkeel())));
    status(&cluster);
    let refusal = exits_with(1, upgrade());
    assert!(refusal.contains("`node-8` runs an older release"), "{refusal}");
    nodes.push(restart(&cluster, 8, evenkeel()));
    status(&cluster);
    let paused = Paused::new(cluster.node_process_id(7).unwrap());
    let refusal = exits_with(1, upgrade());
    assert!(refusal.contains("`node-7` is not connected"), "{refusal}");
    drop(paused);
    wait_until("the version is raised", || upgrade().code == Some(0));
    assert!(has_newest_version(&cluster));
}

#[test]
#[ignore = "run by .ci/upgrades"]
fn manual_an_older_release_needs_a_full_stop_and_keeps_its_saved_keys() {
    let release = RELEASES[RELEASES.len() - 2];
    let temp = TempDir::new();
    let Some(cluster) = start(&temp, release, 3, "6") else { return };
    data_set::create_keyspaces(&mut cluster.connect(1), release.version);
    data_set::write(&mut cluster.connect(1), release.version, "0");
    let in_shared = |node, command| {
        let client = &mut cluster.connect(node);
        check(client, "SELECT shared", "OK");
        client.ask(command)
    };
    assert_eq!(in_shared(1, "SET session saved"), Reply::Simple("OK".to_owned()));

    // A single node waits, and can go back.
    stop(&cluster, 1);
    let _waiting = launch(&cluster, 1, evenkeel());
    let log = || std::fs::read_to_string(cluster.config_of(1).with_file_name("log")).unwrap();
    wait_until("the node says why it waits", || log().contains("its release is older than 0.5.0"));
    data_set::write(&mut cluster.connect(2), release.version, "1");
    let _rolled_back = restart(&cluster, 1, &release.binary().unwrap());
    wait_until("the cluster is ready", || cli(&cluster, "cluster ready").code == Some(0));

    (1..=3).for_each(|node| signal(cluster.node_process_id(node).unwrap(), "TERM"));
    wait_until("all have exited", || (1..=3).all(|node| cluster.node_process_id(node).is_none()));
    let _nodes = [1, 2, 3].map(|node| launch(&cluster, node, evenkeel()));
    assert_eq!(status(&cluster)["cluster_version"], 6);
    for step in ["0", "1"] {
        data_set::check(&mut cluster.connect(3), release.version, step);
    }
    assert_eq!(words(in_shared(2, "GET session")), "saved");
}
