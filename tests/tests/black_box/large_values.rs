//! Bitmaps, payloads and transactions that exceed one ordinary request or cover a whole database.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, incompressible, run};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp, check, words};
use crate::scripts::create;
use crate::standalone::Standalone;
use crate::transactions::exec;

const LAST_BIT: u64 = (1 << 30) - 1;

fn dump(client: &mut Resp, key: &str) -> Vec<u8> {
    match client.ask(&format!("DUMP {key}")) {
        Reply::Bulk(payload) => payload,
        other => panic!("{other:?}"),
    }
}

fn restore(client: &mut Resp, key: &str, payload: &[u8]) -> String {
    format!("{:?}", client.call(&[b"RESTORE", key.as_bytes(), b"900000", payload]).unwrap())
}

fn check_bitmap(client: &mut Resp, key: &str) {
    check(client, &format!("BITCOUNT {key}"), "Integer(3)");
    check(client, &format!("BITPOS {key} 1 1"), "Integer(96000000)");
    check(client, &format!("GETBIT {key} {LAST_BIT}"), "Integer(1)");
    check(client, &format!("STRLEN {key}"), &format!("Integer({})", 1 << 27));
}

#[test]
#[ignore = "ci"]
fn a_bitmap_of_a_billion_bits_is_copied_dumped_and_backed_up() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let client = &mut node.connect();
    for keyspace in ["cache", "shared", "default"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        for offset in [7, 96_000_000] {
            check(client, &format!("SETBIT a {offset} 1"), "Integer(0)");
        }
        check(client, "BITOP OR {a}2 a a", "Integer(12000001)");
        check(client, &format!("SETBIT {{a}}2 {LAST_BIT} 1"), "Integer(0)");
        check(client, "RENAME {a}2 b", "OK");
        check(client, "GET b", "use GETRANGE");
        assert!(matches!(client.ask("MEMORY USAGE b"), Reply::Integer(..100_000)));
        let payload = dump(client, "b");
        assert!(restore(client, "c", &payload).contains("OK"), "{keyspace}");
        ["b", "c"].iter().for_each(|key| check_bitmap(client, key));
    }
    let address = format!("--address=127.0.0.1:{}", node.resp_port);
    let file = node.path("backup");
    exits_with(0, run(&["snapshot", "create", "--to", file.to_str().unwrap(), &address]));
    check(client, "FLUSHDB", "OK");
    exits_with(0, run(&["snapshot", "restore", "--replace", file.to_str().unwrap(), &address]));
    ["b", "c"].iter().for_each(|key| check_bitmap(client, key));
    check(client, "TTL b", "Integer(-1)");
}

#[test]
#[ignore = "ci"]
fn a_large_value_is_dumped_while_it_changes_and_restored_whole() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 2);
    for keyspace in ["default", "shared"] {
        let [mut one, mut other] = [1, 2].map(|node| cluster.connect(node));
        [&mut one, &mut other]
            .into_iter()
            .for_each(|it| check(it, &format!("SELECT {keyspace}"), "OK"));
        wait_until("the keyspace is ready", || {
            one.ask("HSET h first 0 last 0") == Reply::Integer(2)
        });
        for field in 0..160 {
            let value = incompressible(field, 100_000);
            one.call(&[b"HSET", b"h", field.to_string().as_bytes(), &value]).unwrap();
        }
        check(&mut one, "HEXPIREAT h 4000000000 FIELDS 1 7", "Integer(1)");
        let is_done = AtomicBool::new(false);
        let payload = std::thread::scope(|scope| {
            scope.spawn(|| {
                for count in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    check(&mut other, &format!("HSET h first {count} last {count}"), "Integer(0)");
                }
            });
            let payload = one.ask("DUMP h");
            is_done.store(true, Ordering::Relaxed);
            if let Reply::Bulk(payload) = payload { payload } else { panic!("{payload:?}") }
        });
        assert!(restore(&mut other, "h", &payload).contains("BUSYKEY"));
        assert!(restore(&mut other, "copy", &payload[1..]).contains("checksum"));
        assert!(restore(&mut other, "copy", &payload).contains("OK"));
        check(&mut one, "HLEN copy", "Integer(162)");
        check(&mut one, "HEXPIRETIME copy FIELDS 1 7", "Integer(4000000000)");
        assert_eq!(one.ask("HGET copy first"), one.ask("HGET copy last"));
        assert!(matches!(one.ask("TTL copy"), Reply::Integer(700..=900)));

        // A tool that moves a key does not wait for its payload.
        let replies =
            one.ask_all(["DUMP copy", "DEL copy", "KEYS *"].map(str::to_owned).into_iter());
        assert!(matches!(&replies[0], Reply::Bulk(it) if it.len() == payload.len()));
        assert_eq!(replies[2], Reply::Array(vec![Reply::Bulk(b"h".to_vec())]));
    }
}

#[test]
#[ignore = "ci"]
fn a_string_that_exceeds_a_request_is_set_and_read_through_every_node() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 2);
    let value = incompressible(1, 17 << 20);
    let [whole, shorter] = [value.len(), 9 << 20].map(|size| Reply::Bulk(value[..size].to_vec()));
    let key = "k".repeat(300);
    let set = |client: &mut Resp, line: &str, size: usize| {
        let words = line.split(' ').map(|word| match word {
            "KEY" => key.as_bytes(),
            "VALUE" => &value[..size],
            _ => word.as_bytes(),
        });
        client.call(&Vec::from_iter(words)).unwrap()
    };

    for keyspace in ["default", "shared", "cache"] {
        let mut clients =
            [1, 2].map(|node| cluster.connect(if keyspace == "cache" { 1 } else { node }));
        clients.iter_mut().for_each(|client| check(client, &format!("SELECT {keyspace}"), "OK"));
        wait_until("the keyspace is ready", || {
            clients[0].ask(&format!("DEL {key}")) == Reply::Integer(0)
        });
        assert_eq!(set(&mut clients[0], "SET KEY VALUE XX", 9 << 20), Reply::Null);
        assert_eq!(set(&mut clients[0], "SETNX KEY VALUE", 9 << 20), Reply::Integer(1));
        assert!(set(&mut clients[1], "SET KEY VALUE GET EX 900", value.len()) == shorter);
        assert!(matches!(clients[0].ask(&format!("TTL {key}")), Reply::Integer(700..=900)));

        for client in &mut clients {
            let lines = ["GET KEY", "EXPIRE KEY 800", "GET KEY", "DBSIZE"]
                .map(|line| line.replace("KEY", &key));
            let one = Reply::Integer(1);
            assert!(
                client.ask_all(lines.into_iter())
                    == [whole.clone(), one.clone(), whole.clone(), one],
                "{keyspace}"
            );
        }

        // The later write may win, but its value is never the reply.
        let replies =
            clients[1].ask_all([format!("GET {key}"), format!("SET {key} later")].into_iter());
        assert!(
            replies[0] == whole
                || matches!(&replies[0], Reply::Error(text) if text.starts_with("TRYAGAIN"))
        );
    }

    let client = &mut cluster.connect(1);
    create(client, "regions", "multi-master");
    assert!(words(set(client, "SETEX KEY 9 VALUE", 9 << 20)).contains("at most 122880"));
    client.send("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000000");
    assert!(words(client.reply().unwrap()).contains("with APPEND"));
}

#[test]
#[ignore = "ci"]
fn a_transaction_takes_a_hundred_thousand_small_commands() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let client = &mut node.connect();
    for keyspace in ["default", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        let pairs =
            (0..50_000).map(|number| format!("SET key{number} 1; HSET hash field{number} 1"));
        exec(client, &Vec::from_iter(pairs).join("; "), "Array([Simple(\"OK\"), Integer(1)");
        check(client, "DBSIZE", "Integer(50001)");
        check(client, "HLEN hash", "Integer(50000)");
    }
}

#[test]
#[ignore = "ci"]
fn a_transaction_flushes_and_refills_a_database_with_one_shard() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let client = &mut node.connect();
    let other = &mut node.connect();
    check(client, "MULTI", "OK");
    check(client, "FLUSHDB", "a database with one shard");
    check(client, "DISCARD", "OK");
    for (name, mode) in
        [("durable", "paxos SHARDS 1"), ("cached", "primary-replica SHARDS 1"), ("own", "local")]
    {
        create(client, name, mode);
        check(other, &format!("SELECT {name}"), "OK");
        check(client, "MSET a 1 b 2", "OK");
        exec(
            client,
            "SET c 3; DBSIZE; FLUSHDB; GET a; HSET b f 1; DBSIZE; SET d 4",
            "Integer(3), Simple(\"OK\"), Null, Integer(1), Integer(1)",
        );
        exec(client, "DEL d; KEYS *; SET e 5", "Array([Bulk([98])])");
        check(client, "WATCH e", "OK");
        check(other, "SET e 6", "OK");
        exec(client, "FLUSHDB; SET f 1", "Null");
        assert_eq!(words(client.ask("MGET e f")), "6 Null", "{name}");
        exec(client, "FLUSHDB", "OK");
        check(other, "DBSIZE", "Integer(0)");
    }
}
