//! Expired fields are freed in every mode, also by a node that did not set their TTLs.

use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::primary_replica::{select, wait_until_settled};
use crate::resp::{Reply, Resp, check, words};
use crate::scripts::create;
use crate::standalone::Standalone;

/// Creates a hash whose fields all expire.
fn fill(client: &mut Resp, key: &str, count: usize, ttl_ms: u64) {
    let pairs: String = (0..count).map(|it| format!(" {it} value")).collect();
    check(client, &format!("HSET {key}{pairs}"), "Integer");
    check(
        client,
        &format!("HPEXPIRE {key} {ttl_ms} FIELDS {count}{}", pairs.replace(" value", "")),
        "Integer(1)",
    );
}

fn wait_until_empty(client: &mut Resp) {
    wait_until("the hashes are deleted", || client.ask("DBSIZE") == Reply::Integer(0));
}

#[test]
#[ignore = "ci"]
fn expired_fields_are_announced_and_freed_in_each_mode() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let subscriber = &mut node.connect();
    create(client, "ranges", "raft PARTITIONER range");
    create(client, "own", "local");
    check(client, "CONFIG SET notify-keyspace-events Khg", "OK");
    subscriber.ask("PSUBSCRIBE *:small");
    for keyspace in ["default", "cache", "shared", "ranges", "own"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        fill(client, "small", 2, 100);
        for event in [" hset", " hexpire", " hexpired", " del"] {
            let message = words(subscriber.reply().unwrap());
            assert!(message.ends_with(event), "{keyspace}: {message}");
        }
        check(client, "HSET large kept 1", "Integer(1)");
        fill(client, "large", 3000, 200);
        check(client, "RENAME large moved", "OK");
        wait_until("the fields are freed", || {
            matches!(client.ask("MEMORY USAGE moved"), Reply::Integer(..1000))
        });
        assert_eq!(words(client.ask("HGETALL moved")), "kept 1");
    }
}

#[test]
#[ignore = "ci"]
fn fields_expire_after_a_restart() {
    let node = Standalone::start(&[]);
    (0..20).for_each(|key| fill(&mut node.connect(), &key.to_string(), 1 + 30 * key, 2500));
    let Standalone { mut process, temp, .. } = node;
    signal(process.id(), "TERM");
    process.wait().unwrap();
    wait_until_empty(&mut Standalone::start_in(temp, &[]).connect());
}

#[test]
#[ignore = "ci"]
fn fields_expire_after_a_failover() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &[SPREAD_CACHE]);
    let mut clients = ["shared", "default"].map(|it| select(&cluster, 2, it));
    wait_until_settled(&mut clients[0]);
    for client in &mut clients {
        (0..20).for_each(|key| fill(client, &key.to_string(), 1 + 30 * key, 3000));
    }
    cluster.kill_node(1);
    clients.iter_mut().for_each(wait_until_empty);
}
