//! Tests of `evenkeel keyspace`, `--keyspace` and keyspaces in the configuration.

use crate::backup_keyspaces::{exits_with, ok};
use crate::binary::{CommandResult, TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::resp::Reply;

fn cli(cluster: &Cluster, line: &str) -> CommandResult {
    let line = format!("{line} --address 127.0.0.1:{}", cluster.port);
    run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_keyspace_is_created_used_altered_and_dropped() {
    let dir = TempDir::new();
    let cluster = Cluster::start(&dir.path, 3);
    for mode in ["paxos", "primary-replica", "local"] {
        let create = format!("keyspace create app --number 7 --replication {mode}");
        exits_with(0, cli(&cluster, &create));
        wait_until("the keyspace takes writes", || {
            cli(&cluster, "set a 1 --if-absent --keyspace app").code == Some(0)
        });
        assert_eq!(exits_with(0, cli(&cluster, "get a --keyspace 7")), "1");
        exits_with(1, cli(&cluster, "get a"));

        exits_with(0, cli(&cluster, "keyspace alter app --default-ttl 1h"));
        exits_with(0, cli(&cluster, "set b 2 --keyspace app"));
        let shown = exits_with(0, cli(&cluster, "keyspace show app"));
        assert!(shown.contains(mode) && shown.contains("1h"), "{shown}");
        assert!(exits_with(0, cli(&cluster, "status")).contains("app"));

        exits_with(2, cli(&cluster, "keyspace drop app"));
        exits_with(0, cli(&cluster, "keyspace drop app --force"));
        exits_with(2, cli(&cluster, "get a --keyspace app"));
    }
}

#[test]
fn bad_definitions_change_nothing() {
    let dir = TempDir::new();
    let cluster = Cluster::start(&dir.path, 3);
    let before = exits_with(0, cli(&cluster, "keyspace list"));
    for (line, code, cause) in [
        ("create a --replication chain", 2, "chain"),
        ("create shared --replication local", 1, "shared"),
        ("create a --replication local --number 2", 1, "2"),
        ("create a --replication primary-replica --replicas 5", 1, "5"),
        ("drop default --force", 1, "default"),
    ] {
        let error = exits_with(code, cli(&cluster, &format!("keyspace {line}")));
        assert!(error.contains(cause), "{line}: {error}");
    }
    let mut client = cluster.connect(1);
    let reply = client.ask("SELECT 9");
    assert!(matches!(&reply, Reply::Error(text) if text.contains("keyspace create")), "{reply:?}");
    ok(&mut client, "MULTI");
    let reply = client.ask("EVENKEEL KEYSPACE DROP shared");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    assert_eq!(exits_with(0, cli(&cluster, "keyspace list")), before);

    let huge = "keyspace create huge --replication local --memory-max 100000GiB";
    let warning = exits_with(0, cli(&cluster, huge));
    assert!(warning.contains("budgets"), "{warning}");
}

#[test]
fn a_declared_keyspace_is_created_at_startup() {
    let dir = TempDir::new();
    let settings = ["--set", "keyspaces.sessions.replication=primary-replica"];
    let cluster = Cluster::start_with(&dir.path, 3, &settings);
    wait_until("the keyspace takes writes", || {
        cli(&cluster, "set a 1 --keyspace sessions").code == Some(0)
    });
}
