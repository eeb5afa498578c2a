//! Tests of backups and exports of a cluster with several keyspaces.

use std::fs;
use std::path::Path;

use crate::binary::{CommandResult, TempDir, run};
use crate::cluster::{Cluster, SMALL_CLUSTER};
use crate::resp::{Reply, Resp};

const KEY_COUNT: i64 = 100;
const PAXOS_KEYSPACES: [&str; 3] = ["default", "orders", "sessions"];
const DEFINITIONS: [&str; 8] = [
    "CREATE orders REPLICATION paxos NUMBER 9 SHARDS 3 MEMORY-MAX 8000000 EVICTION lru ORDERED yes",
    "CREATE sessions REPLICATION paxos SHARDS 2 DEFAULT-TTL-MS 5000000",
    "CREATE pages REPLICATION primary-replica REPLICAS 3 SHARDS 4 ACKS async TTL-JITTER-PERCENT 20",
    "CREATE scratch REPLICATION local DEFAULT-TTL-MS 1000",
    "ALTER shared MEMORY-MAX 9000000 EVICTION lfu",
    "ALTER default DEFAULT-TTL-MS 5000000 TTL-JITTER-PERCENT 10",
    "ALTER cache EVICTION none",
    "ALTER cache MEMORY-MAX 7000000",
];

pub(crate) fn ok(resp: &mut Resp, words: &str) {
    assert_eq!(resp.ask(words), Reply::Simple("OK".to_owned()), "{words}");
}

/// Checks the exit code, and returns stdout followed by stderr.
pub(crate) fn exits_with(code: i32, result: CommandResult) -> String {
    let text = String::from_utf8(result.out).unwrap() + &result.err;
    assert_eq!(result.code, Some(code), "{text}");
    text
}

fn snapshot(cluster: &Cluster, words: &[&str], file: &Path) -> CommandResult {
    let address = format!("127.0.0.1:{}", cluster.port);
    run(&[&["snapshot"], words, &[file.to_str().unwrap(), "--address", &address]].concat())
}

/// Returns the settings of all keyspaces, as `name=value` words.
fn definitions(resp: &mut Resp) -> String {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(text) => String::from_utf8(text.clone()).unwrap(),
        other => format!("{other:?}"),
    };
    let Reply::Array(all) = resp.ask("EVENKEEL KEYSPACE LIST") else { panic!("not a list") };
    let fields = all.iter().flat_map(|keyspace| match keyspace {
        Reply::Array(fields) => fields.chunks(2),
        other => panic!("{other:?}"),
    });
    let words = fields.map(|field| format!("{}={} ", text(&field[0]), text(&field[1])));
    let is_state = |word: &String| word.contains("_here=") || word.contains("_leader=");
    words.filter(|word| !is_state(word) && !word.starts_with("id=")).collect()
}

fn fill(resp: &mut Resp) {
    for definition in DEFINITIONS {
        ok(resp, &format!("EVENKEEL KEYSPACE {definition}"));
    }
    for name in PAXOS_KEYSPACES {
        ok(resp, &format!("SELECT {name}"));
        let set =
            |number| format!("SET k{number} {name}-{number} PXAT {}", 4_000_000_000_000 + number);
        for reply in resp.ask_all((0..KEY_COUNT).map(set)) {
            assert_eq!(reply, Reply::Simple("OK".to_owned()));
        }
        ok(resp, "SET lasting 1");
        resp.ask("PERSIST lasting");
    }
}

fn check_keys(resp: &mut Resp) {
    for name in PAXOS_KEYSPACES {
        ok(resp, &format!("SELECT {name}"));
        let [values, expiries] = ["GET", "PEXPIRETIME"]
            .map(|read| resp.ask_all((0..KEY_COUNT).map(|number| format!("{read} k{number}"))));
        for (number, (value, expiry)) in (0..).zip(values.into_iter().zip(expiries)) {
            assert_eq!(value, Reply::Bulk(format!("{name}-{number}").into_bytes()));
            assert_eq!(expiry, Reply::Integer(4_000_000_000_000 + number));
        }
        assert_eq!(resp.ask("TTL lasting"), Reply::Integer(-1), "{name}");
        assert_eq!(resp.ask("DBSIZE"), Reply::Integer(KEY_COUNT + 1), "{name}");
    }
}

/// `cluster` has all keys of `file`.
fn check_restore_over_existing_keys(cluster: &Cluster, file: &Path) {
    let mut resp = cluster.connect(1);
    ok(&mut resp, "FLUSHDB");
    let refusal = exits_with(2, snapshot(cluster, &["restore"], file));
    assert!(refusal.contains("in `sessions`"), "{refusal}");

    ok(&mut resp, "SELECT sessions");
    ok(&mut resp, "SET lasting newer PXAT 4000000000000");
    exits_with(0, snapshot(cluster, &["restore", "--merge"], file));
    assert_eq!(resp.ask("PEXPIRETIME lasting"), Reply::Integer(4_000_000_000_000));
    exits_with(0, snapshot(cluster, &["restore", "--replace"], file));
    assert_eq!(resp.ask("TTL lasting"), Reply::Integer(-1));

    // A restore that is interrupted between `SET` and `PERSIST` leaves this state.
    ok(&mut resp, "SET lasting 1 PXAT 9000000000001");
    exits_with(0, snapshot(cluster, &["restore", "--merge"], file));
    check_keys(&mut resp);
}

#[test]
#[ignore = "ci"]
fn a_backup_and_an_export_restore_all_keyspaces() {
    let temp = TempDir::new();
    let [plain, backup, export] = ["plain", "backup", "export"].map(|name| temp.path.join(name));
    let arguments = [&SMALL_CLUSTER[..], &["--set", "node.memory_max=1GiB"]].concat();
    let start = |name, nodes| Cluster::start_with(&temp.path.join(name), nodes, &arguments);
    let source = start("source", 3);
    exits_with(0, snapshot(&source, &["create", "--to"], &plain));
    fill(&mut source.connect(1));
    let defined = definitions(&mut source.connect(1));
    exits_with(0, snapshot(&source, &["create", "--to"], &backup));
    assert_eq!([&plain, &backup].map(|file| fs::read(file).unwrap()[4]), [1, 2], "the formats");
    let summary = exits_with(0, run(&["snapshot", "verify", backup.to_str().unwrap()]));
    assert!(["303 keys", "scratch", "orders/2"].iter().all(|it| summary.contains(it)), "{summary}");
    drop(source);

    // One node cannot hold three copies of `pages`.
    let small = start("small", 1);
    let mut resp = small.connect(1);
    ok(&mut resp, "EVENKEEL KEYSPACE CREATE other REPLICATION local NUMBER 9");
    let before = definitions(&mut resp);
    let refusal = exits_with(2, snapshot(&small, &["restore"], &backup));
    assert!(refusal.contains("belongs to `other`"), "{refusal}");
    assert_eq!((definitions(&mut resp), resp.ask("DBSIZE")), (before, Reply::Integer(0)));
    ok(&mut resp, "EVENKEEL KEYSPACE DROP other");
    let report = exits_with(0, snapshot(&small, &["restore"], &backup));
    assert!(report.contains("`pages`: replicas is 2 in the cluster but 3"), "{report}");
    check_keys(&mut resp);
    let reduced = definitions(&mut resp);
    let pages = "primary-replica replicas=Integer";
    assert_eq!(reduced, defined.replace(&format!("{pages}(3)"), &format!("{pages}(2)")));
    assert!(small.stop().success());

    let data = temp.path.join("small/node-1/data");
    exits_with(0, run(&["export", data.to_str().unwrap(), "--to", export.to_str().unwrap()]));
    let target = start("target", 3);
    let report = exits_with(0, snapshot(&target, &["restore"], &export));
    assert!(report.contains("303 of 303 keys") && !report.contains("warning"), "{report}");
    check_keys(&mut target.connect(2));
    assert_eq!(definitions(&mut target.connect(3)), reduced);
    check_restore_over_existing_keys(&target, &backup);
}
