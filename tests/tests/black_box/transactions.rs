//! Transactions across shards. The keys `a`, `b` and `c` are in three different shards.

use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::backup_keyspaces::exits_with;
use crate::binary::{Process, TempDir, command, incompressible, run};
use crate::cluster::{Cluster, wait_until};
use crate::http::request;
use crate::resp::{Reply, Resp, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;

const FEW_SHARDS: [&str; 2] = ["--set", "cluster.shards=4"];
const ACCOUNT_COUNT: u64 = 20;

/// Runs commands that are separated by semicolons as a transaction.
fn try_exec(client: &mut Resp, commands: &str) -> Option<Reply> {
    let words = |command: &str| command.split_whitespace().map(Vec::from).collect();
    let all: Vec<_> = format!("MULTI; {commands}; EXEC").split(';').map(words).collect();
    client.pipeline(&all).ok()?.pop()
}

#[track_caller]
pub(crate) fn exec(client: &mut Resp, commands: &str, expected: &str) {
    let reply = format!("{:?}", try_exec(client, commands).unwrap());
    assert!(reply.contains(expected), "{commands:.200}: {reply:.400}");
}

#[test]
fn commands_watches_and_scripts_span_shards_and_ranges() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let client = &mut node.connect();
    let other = &mut node.connect();
    create(client, "ranges", "raft DEFAULT-TTL-MS 900000 PARTITIONER range SPLIT-AT b c");
    create(client, "cached", "primary-replica SHARDS 32 REPLICAS 1 DEFAULT-TTL-MS 900000");
    for (keyspace, has_default_ttl) in [("default", 0), ("ranges", 1), ("cached", 1)] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(other, &format!("SELECT {keyspace}"), "OK");
        check(client, "MSETNX a 1 b 2", "Integer(1)");
        check(client, "MSETNX c 3 b 3", "Integer(0)");
        check(client, "PERSIST b", &format!("Integer({has_default_ttl})"));
        check(client, "PEXPIREAT a 9000000000000", "Integer(1)");
        check(client, "RENAME a c", "OK");
        check(client, "RENAME a c", "no such key");
        check(client, "COPY c a", "Integer(1)");
        check(client, "PEXPIRETIME a", "Integer(9000000000000)");
        check(client, "BITOP OR c a b", "Integer(1)");
        check(client, "WATCH c", "OK");
        check(other, "INCR c", "Integer(4)");
        exec(client, "INCR a; INCR b", "Null");
        check(client, "WATCH c", "OK");
        exec(
            client,
            "INCR a; INCR b; SET c x; INCR c",
            "Integer(2), Integer(3), Simple(\"OK\"), Error",
        );
        exec(client, "MSET a b b c; SETRANGE c 1048575 x", "Integer(1048576)");
        eval(
            client,
            "return #redis.call('get', redis.call('get', redis.call('get', 'a')))",
            "1048576",
        );
        exec(
            client,
            "COPY c a REPLACE; RENAME c b; STRLEN a; STRLEN b",
            "1048576), Integer(1048576",
        );
        check(client, "DBSIZE", "Integer(2)");
    }
}

#[test]
#[ignore = "ci"]
fn a_transaction_past_a_limit_or_on_a_full_disk_writes_nothing() {
    let node = Standalone::start(&["cluster.shards=4", "storage.disk_bytes_max=64MiB"]);
    let client = &mut node.connect();
    for (count, refusal) in [(20, "DISKFULL"), (40, "its limit of 33554432 bytes")] {
        let copies = String::from_iter((0..count).map(|key| format!("; COPY a {key}")));
        exec(client, &format!("SET a {}{copies}", "x".repeat(999_999)), refusal);
    }
    exec(
        client,
        &format!("SET a {}{}", "x".repeat(999_999), "; COPY a b REPLACE".repeat(4400)),
        "overwritten values",
    );
    exec(
        client,
        &format!("SET a 1; SET b {}{}", "x".repeat(999_999), "; BITCOUNT b 0 0".repeat(4400)),
        "would process",
    );
    eval(client, "redis.call('mset', 'a', 1, 'b', 1) table.insert({}, -2^28, 1)", "instructions");
    check(client, "DBSIZE", "Integer(0)");
    check(
        client,
        &(0..40).fold("MSET".to_owned(), |all, key| format!("{all} {key} {}", key + 1)),
        "OK",
    );
    eval(client, "local key = 0 while key do key = redis.call('getdel', key) end", "Null");
    check(client, "DBSIZE", "Integer(0)");

    let mut count = 0;
    let refusal = loop {
        let [a, b] = ["a", "b"].map(|tag| format!("{{{tag}}}{count}"));
        let value = incompressible(count + 1, 100_000);
        match client.call(&[b"MSETNX", a.as_bytes(), &value, b.as_bytes(), &value]).unwrap() {
            Reply::Integer(1) => count += 1,
            other => break format!("{other:?}"),
        }
    };
    assert!(refusal.contains("DISKFULL"), "{refusal}");
    check(client, "DBSIZE", &format!("Integer({})", 2 * count));
    let deleted = Some(Reply::Array(vec![Reply::Integer(2)]));
    wait_until("a transaction deletes", || try_exec(client, "DEL {a}0 {b}0") == deleted);
}

#[test]
#[ignore = "ci"]
fn the_typed_call_checks_all_conditions_before_it_writes() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let txn = |keyspace, body: Value| {
        let path = format!("/v1/keyspaces/{keyspace}/txn");
        request(node.http_port, "POST", &path, &[], body.to_string().as_bytes()).unwrap().json()
    };
    let put = |key| json!({"op": "put", "key": key, "value": "1", "if_absent": true});
    let get = |key| json!({"op": "get", "key": key});
    for name in ["default", "shared"] {
        let client = &mut node.connect();
        check(client, &format!("SELECT {name}"), "OK");
        let written = txn(name, json!({"operations": [put("a"), put("b"), get("a")]}));
        assert_eq!(
            written["results"][2],
            json!({"found": true, "key": "a", "value": "1"}),
            "{written}"
        );
        let version =
            &txn(name, json!({"operations": [get("a"), get("b")]}))["results"][1]["version"];
        let delete = json!({"checks": [{"key": "b", "if_version": version}], "operations": [{"op": "delete", "key": "a"}]});
        assert_eq!(txn(name, delete.clone()), json!({"results": [{"found": true}]}));
        check(client, "INCR b", "Integer(2)");
        for (keyspace, body, code) in [
            (name, delete, "condition_failed"),
            (name, json!({"operations": [put("c"), put("b")]}), "condition_failed"),
            (name, json!({"checks": [{"key": "b"}], "operations": [put("c")]}), "invalid_argument"),
            (name, json!({"operations": vec![put("c"); 1001]}), "too_large"),
            ("cache", json!({"operations": [put("c")]}), "failed_precondition"),
        ] {
            assert_eq!(txn(keyspace, body)["code"], code);
        }
        check(client, "DBSIZE", "Integer(1)");
    }
}

#[test]
#[ignore = "ci"]
fn contending_clients_all_commit() {
    let node = Standalone::start(&["cluster.shards=4"]);
    thread::scope(|scope| {
        for (index, mut client) in (0..21).map(|index| (index, node.connect())) {
            let commands = ["INCR a; INCR b", "INCR b; INCR a", "INCR a"][index % 3];
            scope.spawn(move || (0..5).for_each(|_| exec(&mut client, commands, "Array([Integer")));
        }
    });
    exec(&mut node.connect(), "INCRBY a 0; INCRBY b 0", "Integer(105), Integer(70)");
}

/// Transfers until the counter of commits is dropped.
fn transfer(port: u16, commits: &Weak<AtomicU64>) {
    let mut connection = None;
    for step in u64::from(port).. {
        let from = step % ACCOUNT_COUNT;
        let to = step / 3 % ACCOUNT_COUNT;
        connection = connection.or_else(|| Resp::connect(port).ok());
        let commands = format!("DECRBY {from} {step}; INCRBY {to} {step}");
        match (connection.as_mut().and_then(|it| try_exec(it, &commands)), commits.upgrade()) {
            (_, None) => return,
            (Some(Reply::Array(_)), Some(count)) => _ = count.fetch_add(1, Ordering::Relaxed),
            _ => connection = None,
        }
        thread::sleep(Duration::from_millis(2));
    }
}

#[track_caller]
pub(crate) fn check_total(client: &mut Resp) {
    let keys: String = (0..ACCOUNT_COUNT).map(|key| format!(" {key}")).collect();
    let mut reply = Reply::Null;
    wait_until("the accounts are read", || {
        reply = client.ask(&format!("MGET{keys}"));
        matches!(reply, Reply::Array(_))
    });
    let Reply::Array(values) = reply else { unreachable!() };
    let balance = |value| match value {
        Reply::Bulk(text) => String::from_utf8(text).unwrap().parse().unwrap(),
        _ => 0,
    };
    let balances: Vec<i64> = values.into_iter().map(balance).collect();
    assert!(
        balances.iter().sum::<i64>() == 0 && balances.iter().any(|it| *it != 0),
        "{balances:?}"
    );
}

fn check_total_in(file: &str, target: &Cluster) {
    check(&mut target.connect(1), "FLUSHDB", "OK");
    exits_with(
        0,
        run(&["snapshot", "restore", file, "--address", &format!("127.0.0.1:{}", target.port)]),
    );
    check_total(&mut target.connect(1));
}

/// Starts transfers on each node. The function waits for more commits, and dropping it ends them.
pub(crate) fn start_transfers(cluster: &Cluster, nodes: [u16; 3]) -> impl Fn() + use<> {
    let commits = Arc::new(AtomicU64::new(0));
    for node in nodes {
        let port = cluster.port_of(node);
        let commits = Arc::downgrade(&commits);
        thread::spawn(move || transfer(port, &commits));
    }
    move || {
        commits.store(0, Ordering::Relaxed);
        wait_until("transfers commit", || 30 < commits.load(Ordering::Relaxed));
    }
}

#[test]
#[ignore = "ci"]
fn transfers_keep_their_total_through_kills_and_in_backups_and_exports() {
    let temp = TempDir::new();
    let path = |name: &str| temp.path.join(name).to_str().unwrap().to_owned();
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &FEW_SHARDS);
    let wait_for_commits = start_transfers(&cluster, [1, 2, 3]);
    let mut restarted = Vec::new();
    for victim in 1..=3 {
        let survivor = victim % 3 + 1;
        let file = path(&format!("backup-{victim}"));
        let address = format!("127.0.0.1:{}", cluster.port_of(survivor));
        wait_for_commits();
        thread::scope(|scope| {
            scope.spawn(|| {
                exits_with(0, run(&["snapshot", "create", "--to", &file, "--address", &address]))
            });
            cluster.kill_node(victim);
            (0..10).for_each(|_| check_total(&mut cluster.connect(survivor)));
        });
        let mut serve = command();
        let config = cluster.config_of(victim);
        restarted.push(Process::spawn(
            serve
                .args(["serve", "--config"])
                .arg(config)
                .stdin(Stdio::null())
                .stderr(Stdio::null()),
        ));
        wait_until("the node is back", || Resp::connect(cluster.port_of(victim)).is_ok());
        check_total(&mut cluster.connect(victim));
    }
    drop((wait_for_commits, restarted, cluster));

    let target = Cluster::start_with(&temp.path.join("target"), 1, &FEW_SHARDS);
    (1..=3).for_each(|victim| check_total_in(&path(&format!("backup-{victim}")), &target));
    let wait_for_commits = start_transfers(&target, [1; 3]);
    wait_for_commits();
    target.kill_node(1);
    drop(wait_for_commits);
    let data = target.config_of(1).with_file_name("data");
    drop(target);
    exits_with(0, run(&["export", data.to_str().unwrap(), "--to", &path("export")]));
    check_total_in(&path("export"), &Cluster::start_with(&temp.path.join("last"), 1, &FEW_SHARDS));
}
