//! Keyspaces with the ring partitioner.

use crate::binary::TempDir;
use crate::cluster::{Cluster, wait_until};
use crate::resp::Reply;
use crate::zones::administer;

const MODES: [&str; 4] = ["paxos", "raft", "multi-master", "primary-replica"];

#[test]
#[ignore = "ci"]
fn a_backup_restores_the_ring_keyspaces_of_each_mode() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path.join("cluster"), 1, &["--set", "cluster.shards=1"]);
    let cli = |line: String| administer(cluster.port, &Vec::from_iter(line.split(' ')));
    let ask = |keyspace: &str, command: &str| {
        let mut client = cluster.connect(1);
        client.ask(&format!("SELECT {keyspace}"));
        client.ask(command)
    };
    for mode in MODES {
        cli(format!("keyspace create {mode} --replication {mode} --partitioner ring --shards 4"));
        wait_until("the keyspace serves", || matches!(ask(mode, "SET k v"), Reply::Simple(_)));
    }
    let backup = dir.path.join("backup");
    cli(format!("snapshot create --to {}", backup.display()));
    MODES.iter().for_each(|mode| _ = ask("0", &format!("EVENKEEL KEYSPACE DROP {mode}")));
    cli(format!("snapshot restore {}", backup.display()));
    for mode in MODES {
        let shown = cli(format!("keyspace show {mode}"));
        assert_eq!([&shown["replication"], &shown["partitioner"]], [mode, "ring"]);
        assert_eq!(ask(mode, "GET k") == Reply::Bulk(b"v".to_vec()), mode != "primary-replica");
    }
}
