//! Multi-master keyspaces under load, with a full budget and with a single copy.

use std::time::Duration;

use super::{KEY_COUNT, cli, connect, create, for_all_keys, write_all_keys};
use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::partition::ProxiedCluster;
use crate::resp::Reply;

#[test]
#[ignore = "ci"]
fn pipelines_of_large_values_get_no_errors() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=2"]);
    create(cluster.port, "pages");
    let value = "v".repeat(120_000);
    let written =
        for_all_keys(&mut connect(cluster.port, "pages", "all"), &format!("SET {{}} {value}"));
    assert_eq!(written, vec![Reply::Simple("OK".to_owned()); KEY_COUNT]);
    std::thread::scope(|scope| {
        for mut client in [(); 3].map(|()| connect(cluster.port, "pages", "all")) {
            scope.spawn(move || {
                let replies = for_all_keys(&mut client, "GET {}");
                assert_eq!(replies.iter().find(|reply| !matches!(reply, Reply::Bulk(_))), None);
            });
        }
    });
}

#[test]
#[ignore = "ci"]
fn flushdb_makes_room_in_a_full_budget_while_a_replica_is_down() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=2"]);
    create(cluster.port, "tokens --memory-max 1MiB --shards 2");
    let mut client = connect(cluster.port, "tokens", "quorum");
    // A debug build on a busy machine is slow to delete thousands of long keys.
    client.set_timeout(Duration::from_secs(120));
    cluster.kill_node(3);
    // Keys with a TTL take memory even when they are spilled.
    let set = |round| format!("SET {{}}:{round:_<4000} 1 EX 3600");
    let is_refused = |it: &Reply| matches!(it, Reply::Error(text) if text.starts_with("OOM"));
    assert!((0..40).any(|round| for_all_keys(&mut client, &set(round)).iter().all(is_refused)));
    assert_eq!(client.ask("FLUSHDB"), Reply::Simple("OK".to_owned()));
    wait_until("writes resume", || !for_all_keys(&mut client, &set(99)).iter().any(is_refused));
    assert_eq!(client.ask("DBSIZE"), Reply::Integer(KEY_COUNT as i64));
}

#[test]
#[ignore = "ci"]
fn a_lost_single_copy_is_named_with_a_command_that_lets_its_node_rejoin() {
    const REMEDY: &str = "keyspace alter thumbnails --replicas 2";
    let temp = TempDir::new();
    let mut cluster = ProxiedCluster::start(&temp.path);
    let address = format!("127.0.0.1:{}", cluster.port_of(1));
    create(cluster.port_of(1), "thumbnails --replicas 1 --shards 3");
    write_all_keys(&mut connect(cluster.port_of(1), "thumbnails", "all"));
    cluster.wipe_node(3);
    cluster.start_node(3);
    wait_until("`status` names the remedy", || {
        String::from_utf8(run(&["status", "--address", &address]).out).unwrap().contains(REMEDY)
    });
    cli(0, cluster.port_of(1), REMEDY);
    cluster.wait_until_connected();
    wait_until("the shards have moved", || {
        run(&["cluster", "status", "--address", &address]).code == Some(0)
    });
    let kept = connect(cluster.port_of(3), "thumbnails", "all").ask("DBSIZE");
    assert!(matches!(kept, Reply::Integer(110..160)), "two of three shards are left: {kept:?}");
}
