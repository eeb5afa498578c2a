//! Tests of `evenkeel up`: starting, stopping and restarting a cluster.

use std::collections::BTreeSet;
use std::fs;

use crate::binary::{TempDir, command, signal};
use crate::cluster::{Cluster, free_ports, recorded_port, wait_until};
use crate::resp::Reply;

#[test]
#[ignore = "ci"]
fn a_cluster_serves_the_same_data_after_it_was_stopped_and_started() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    for node in 1..=3 {
        let set = |index| format!("SET key:{node}:{index} value:{node}:{index}");
        for reply in cluster.connect(node).ask_all((0..100).map(set)) {
            assert_eq!(reply, Reply::Simple("OK".to_owned()));
        }
    }
    assert_eq!(cluster.connect(2).ask("INCR counter"), Reply::Integer(1));
    assert_eq!(cluster.stop().code(), Some(0));

    let cluster = Cluster::start(&temp.path, 3);
    for reader in 1..=3 {
        let mut resp = cluster.connect(reader);
        for node in 1..=3 {
            let value = |index| Reply::Bulk(format!("value:{node}:{index}").into_bytes());
            let found = resp.ask_all((0..100).map(|index| format!("GET key:{node}:{index}")));
            assert_eq!(found, Vec::from_iter((0..100).map(value)));
        }
        assert_eq!(resp.ask("DBSIZE"), Reply::Integer(301));
    }
    assert_eq!(cluster.connect(1).ask("INCR counter"), Reply::Integer(2));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn a_cluster_restarted_on_new_ports_advertises_them() {
    // After a restart on different ports, `CLUSTER NODES` and `MOVED` must report the new
    // addresses.
    let temp = TempDir::new();
    let redirect = ["--mode", "redirect"];
    let cluster = Cluster::start_with(&temp.path, 3, &redirect);
    let old = cluster.port;
    let new = free_ports(3);
    assert_eq!(cluster.stop().code(), Some(0));

    let cluster = Cluster::start_on(new, &temp.path, 3, &redirect);
    assert!(cluster.ready.contains(&new.to_string()), "{}", cluster.ready);
    for node in 1..=3 {
        let mut resp = cluster.connect(node);
        wait_until("the placement map has the new addresses", || {
            let Reply::Bulk(nodes) = resp.ask("CLUSTER NODES") else { return false };
            let nodes = String::from_utf8(nodes).unwrap();
            let at = |port: u16| nodes.contains(&format!("127.0.0.1:{port}@"));
            (new..new + 3).all(at) && !(old..old + 3).any(at)
        });
    }
    let moved: Vec<u16> = (1..=3)
        .filter_map(|node| match cluster.connect(node).ask("SET somewhere else") {
            Reply::Error(error) => {
                let error = error.strip_prefix("MOVED ").expect("a non-leader replies with MOVED");
                Some(error.rsplit(':').next().unwrap().parse().unwrap())
            }
            reply => {
                assert_eq!(reply, Reply::Simple("OK".to_owned()));
                None
            }
        })
        .collect();
    assert_eq!(moved.len(), 2, "one node leads the key's shard");
    assert!(moved.iter().all(|port| (new..new + 3).contains(port)), "{moved:?}");
    assert_eq!(cluster.stop().code(), Some(0));
    assert_eq!(recorded_port(&temp.path), Some(new), "the new port is recorded");
}

#[test]
#[ignore = "ci"]
fn a_slot_with_very_many_keys_is_scanned_in_parts() {
    // A `SCAN` reply must stay bounded even if a hash tag puts 10,000 keys in one hash slot.
    // Successive calls go to different nodes, and every key must be returned once.
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    let mut nodes: Vec<_> = (1..=3).map(|node| cluster.connect(node)).collect();
    for first in (0..10_000).step_by(500) {
        let pairs = (first..first + 500).map(|number| format!(" {{tag}}:{number} x"));
        let reply = nodes[0].ask(&format!("MSET{}", pairs.collect::<String>()));
        assert_eq!(reply, Reply::Simple("OK".to_owned()));
    }
    let mut cursor = "0".to_owned();
    let mut scanned = Vec::new();
    let mut parts = 0;
    loop {
        let node_index = parts % nodes.len();
        let Reply::Array(reply) = nodes[node_index].ask(&format!("SCAN {cursor} COUNT 10")) else {
            panic!("expected an array reply to SCAN")
        };
        let [Reply::Bulk(next), keys] = &reply[..] else { panic!("{reply:?}") };
        let keys = keys_of(keys.clone());
        assert!(keys.len() <= 4_096, "{} keys in one reply", keys.len());
        scanned.extend(keys);
        parts += 1;
        cursor = String::from_utf8(next.clone()).unwrap();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(scanned.len(), 10_000);
    assert_eq!(scanned.iter().collect::<BTreeSet<_>>().len(), 10_000, "every key once");
}

#[test]
#[ignore = "ci"]
fn in_redirect_mode_each_node_answers_for_its_own_keys() {
    // Summed over all nodes, `DBSIZE`, `KEYS` and `SCAN` must each cover every key exactly once.
    let temp = TempDir::new();
    let cluster =
        Cluster::start_with(&temp.path, 3, &["--mode=redirect", "--set=cluster.shards=9"]);
    // Leader placement after a start is unspecified, so give each node a third of the shards.
    for shard in 0..9 {
        let transfer = format!("EVENKEEL TRANSFER {shard} node-{}", shard % 3 + 1);
        wait_until("the leadership transfer succeeds", || {
            cluster.connect(1).ask(&transfer) == Reply::Simple("OK".to_owned())
        });
    }
    let mut written = BTreeSet::new();
    for index in 0..60 {
        let key = format!("key:{index}");
        let replies: Vec<Reply> =
            (1..=3).map(|node| cluster.connect(node).ask(&format!("SET {key} x"))).collect();
        assert!(replies.contains(&Reply::Simple("OK".to_owned())), "{replies:?}");
        written.insert(key.into_bytes());
    }
    let mut count = 0;
    let mut listed = Vec::new();
    let mut scanned = Vec::new();
    for node in 1..=3 {
        let mut resp = cluster.connect(node);
        let Reply::Integer(size) = resp.ask("DBSIZE") else { panic!("expected an integer reply") };
        assert!(0 < size && size < 60, "node {node} has some of the keys: {size}");
        count += size;
        listed.extend(keys_of(resp.ask("KEYS *")));
        let mut cursor = "0".to_owned();
        loop {
            let Reply::Array(parts) = resp.ask(&format!("SCAN {cursor}")) else {
                panic!("expected an array reply to SCAN")
            };
            let [Reply::Bulk(next), keys] = &parts[..] else { panic!("{parts:?}") };
            scanned.extend(keys_of(keys.clone()));
            cursor = String::from_utf8(next.clone()).unwrap();
            if cursor == "0" {
                break;
            }
        }
    }
    assert_eq!(count, 60);
    for mut keys in [listed, scanned] {
        keys.sort();
        assert_eq!(keys, written.iter().cloned().collect::<Vec<_>>(), "every key once");
    }
    // `evenkeel scan` queries all leaders.
    let address = format!("127.0.0.1:{}", cluster.port);
    let output = command().args(["scan", "--address", &address]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut lines: Vec<Vec<u8>> =
        output.stdout.split(|&byte| byte == b'\n').map(<[u8]>::to_vec).collect();
    assert_eq!(lines.pop(), Some(Vec::new()), "the output ends with a newline");
    lines.sort();
    assert_eq!(lines, written.iter().cloned().collect::<Vec<_>>());
    for node in 1..=3 {
        assert_eq!(cluster.connect(node).ask("FLUSHDB"), Reply::Simple("OK".to_owned()));
    }
    for node in 1..=3 {
        assert_eq!(cluster.connect(node).ask("DBSIZE"), Reply::Integer(0));
    }
    assert_eq!(cluster.stop().code(), Some(0));
}

fn keys_of(reply: Reply) -> Vec<Vec<u8>> {
    let Reply::Array(keys) = reply else { panic!("expected a list of keys, got {reply:?}") };
    let key = |reply| match reply {
        Reply::Bulk(key) => key,
        reply => panic!("expected a key, got {reply:?}"),
    };
    keys.into_iter().map(key).collect()
}

#[test]
#[ignore = "ci"]
fn the_ready_line_shows_the_port_directory_and_process_id() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 1);
    let ready = cluster.ready.clone();
    assert!(ready.starts_with("ready: 1 node;"), "{ready}");
    assert!(ready.contains(&format!("`redis-cli -p {}`", cluster.redis_port_of(1))), "{ready}");
    assert!(
        cluster.instructions.contains(&format!(":{} ", cluster.port)),
        "{}",
        cluster.instructions
    );
    assert!(ready.contains(temp.path.to_str().unwrap()), "{ready}");
    assert!(ready.contains(&format!("`kill {}`", cluster.process_id())), "{ready}");
    assert_eq!(cluster.connect(1).ask("PING"), Reply::Simple("PONG".to_owned()));
    assert_eq!(cluster.stop_by("INT").code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn the_nodes_exit_when_their_parent_is_killed() {
    // After `up` is killed, its nodes must exit, and a restart must find the acknowledged data.
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    assert_eq!(cluster.connect(1).ask("SET kept yes"), Reply::Simple("OK".to_owned()));
    signal(cluster.process_id(), "KILL");
    wait_until("the nodes have exited", || {
        (1..=3).all(|node| cluster.node_process_id(node).is_none())
    });
    drop(cluster);

    let cluster = Cluster::start_small(&temp.path, 3);
    assert_eq!(cluster.connect(3).ask("GET kept"), Reply::Bulk(b"yes".to_vec()));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn each_node_has_its_own_log_file() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 2, &["--set", "log.format=json"]);
    assert_eq!(cluster.stop().code(), Some(0));
    for node in ["node-1", "node-2"] {
        let log = fs::read_to_string(temp.path.join(node).join("log")).unwrap();
        assert!(!log.is_empty());
        for line in log.lines() {
            let event: serde_json::Value = serde_json::from_str(line).expect(line);
            let level = event["level"].as_str().unwrap();
            // These begin after three seconds, which a start can take on a busy machine.
            let condition = event["fields"]["condition"].as_str();
            let is_slow_start = matches!(condition, Some("no_leader" | "no_quorum" | "peer_down"));
            assert!(
                ["INFO", "DEBUG"].contains(&level) || is_slow_start,
                "unexpected warning in a clean run: {line}"
            );
        }
    }
}

/// Sets three variables: one that `--set` overrides, one that `up` itself overrides, and one that
/// takes effect.
#[test]
#[ignore = "ci"]
fn up_settings_override_the_environment() {
    let temp = TempDir::new();
    let variables = [
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", "77 MiB"),
        ("EVENKEEL_NODE_NAME", "another"),
        ("EVENKEEL_KEYSPACES_DEFAULT_MEMORY_MAX", "99 MiB"),
    ];
    let mut command = command();
    command.envs(variables);
    let settings = ["--set", "keyspaces.cache.memory_max=88 MiB"];
    let cluster = Cluster::start_by(command, free_ports(1), &temp.path, 1, &settings);
    let Reply::Bulk(info) = cluster.connect(1).ask("INFO all") else { panic!("not a bulk reply") };
    let has = |mib: u64| String::from_utf8_lossy(&info).contains(&(mib << 20).to_string());
    assert_eq!([77, 88, 99].map(has), [false, true, true]);
    assert_eq!(cluster.stop().code(), Some(0));
}
