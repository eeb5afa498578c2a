//! Counters, hashes, sets and sorted sets in multi-master keyspaces.

use std::ops::Range;

use super::{FAR_FUTURE_MS, assert_error, cli, connect, create, figure};
use crate::backup_keyspaces::ok;
use crate::binary::TempDir;
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, Resp, check, words};

fn fields(numbers: Range<usize>) -> String {
    numbers.map(|number| format!(" field:{number} value:{number}")).collect()
}

/// Sends commands that are separated by semicolons as one pipeline, and joins the replies likewise.
pub(super) fn ask(client: &mut Resp, commands: &str) -> String {
    let replies = client.ask_all(commands.split("; ").map(str::to_owned));
    Vec::from_iter(replies.into_iter().map(words)).join("; ")
}

pub(super) fn write_before_partition(client: &mut Resp) {
    let commands = "INCRBY visits 10; HSET items milk 1 tea 1; SADD tags a b; ZADD top 1 ann";
    assert_eq!(ask(client, commands), "10; 2; 2; 1");
}

pub(super) fn write_in_partition([one, two, three]: &mut [Resp; 3]) {
    let commands = "INCRBY visits 3; HINCRBY items milk 2; SADD tags a; ZINCRBY top 0.5 ann";
    assert_eq!(ask(one, commands), "13; 3; 0; 1.5");
    let commands = "DEL visits; INCR visits; HDEL items tea; DEL tags; ZINCRBY top 2 ann";
    assert_eq!(ask(two, commands), "1; 1; 1; 1; 3");
    let commands = format!("DECRBY visits 2; HSET items rice 5; PEXPIREAT top {FAR_FUTURE_MS}");
    assert_eq!(ask(three, &commands), "8; 1; 1");
}

pub(super) fn wait_until_merged(client: &mut Resp) {
    let commands = "GET visits; HGETALL items; SMEMBERS tags; ZSCORE top ann; PEXPIRETIME top";
    let merged = format!("2; milk 3 rice 5; a; 3.5; {FAR_FUTURE_MS}");
    wait_until("the counters and collections have merged", || ask(client, commands) == merged);
}

/// Writes five keys.
pub(super) fn write_for_backup(client: &mut Resp) {
    write_before_partition(client);
    check(client, &format!("HSET wide{}", fields(0..1_500)), "Integer(1500)");
    check(client, &format!("PEXPIREAT wide {FAR_FUTURE_MS}"), "Integer(1)");
}

pub(super) fn check_restored(client: &mut Resp) {
    let small = ask(client, "GET visits; HGETALL items; SMEMBERS tags; ZSCORE top ann; TTL top");
    assert_eq!(small, "10; milk 1 tea 1; a b; 1; -1");
    let wide = ask(client, "HLEN wide; HGET wide field:1499; PEXPIRETIME wide");
    assert_eq!(wide, format!("1500; value:1499; {FAR_FUTURE_MS}"));
}

pub(super) fn check_ttls_and_refusals(client: &mut Resp) {
    assert_eq!(ask(client, "INCR hits; EXPIRE hits 500; INCRBYFLOAT hits 0.1"), "1; 1; 1.1");
    assert!(matches!(client.ask("TTL hits"), Reply::Integer(400..=500)));
    assert_eq!(ask(client, "HSET login user ann; PEXPIRE login 20; PEXPIRE hits 20"), "1; 1; 1");
    wait_until("the keys have expired", || ask(client, "EXISTS hits login") == "0");
    assert_eq!(ask(client, "INCR hits; TTL hits; HSET login a 1; HKEYS login"), "1; -1; 1; a");

    assert_eq!(ask(client, "INCRBY hits 104"), "105");
    assert_eq!(ask(client, "MGET hits login; SCAN 0 TYPE hash COUNT 1000"), "105 Null; 0 login");

    check_transactions(client);
    for command in ["LPUSH l a", "HSETNX login b 1", "ZADD z NX 1 a", "SINTER a b", "XADD x * a 1"]
    {
        assert_error(client, command, &["needs consensus"]);
    }
    for command in ["GET login", "VGET login", "INCR login", "SADD hits a", "SCARD login"] {
        assert_error(client, command, &["WRONGTYPE"]);
    }
    assert_error(client, "INCRBYFLOAT hits 1e30", &["1e19"]);
    assert_error(client, &format!("HSET login b {}", "v".repeat(200_000)), &["122880"]);
    assert_eq!(ask(client, "GET hits; HLEN login; DEL hits login"), "105; 1; 2");
}

fn check_transactions(client: &mut Resp) {
    let mut exec = |commands: &str| {
        let replies = ask(client, &format!("MULTI; {commands}; EXEC"));
        replies.rsplit("; ").next().unwrap().to_owned()
    };
    assert_eq!(exec("INCR limit; EXPIRE limit 500 NX"), "1 1");
    let reply = exec("INCR limit; ECHO a; EXPIRE limit 900 NX; HLEN limit");
    assert!(reply.starts_with("2 a 0 ") && reply.contains("WRONGTYPE"), "{reply}");
    let reply = exec("SET note a; EXPIRE note 500 XX; EXPIRE note 500 LT; GET note");
    assert!(reply.ends_with(" 0 1 a"), "{reply}");
    for (commands, expected) in [
        ("INCR limit; INCR other", "a transaction on several keys needs consensus"),
        ("INCR limit; APPEND limit 0", "APPEND needs consensus"),
        ("SET limit 0 NX; INCR limit", "SET with a condition or GET needs consensus"),
        (&["INCR limit"; 16_385].join("; "), "at most 16384"),
    ] {
        let reply = exec(commands);
        assert!(reply.contains(expected), "{reply}");
    }

    assert_eq!(ask(client, "GET limit; EXISTS other"), "2; 0");
    assert!(matches!(client.ask("TTL limit"), Reply::Integer(400..=500)));
    assert_eq!(ask(client, "EXPIRE note 100 GT; EXPIRE note 900 GT"), "0; 1");
    assert_eq!(client.ask("EXPIRE note 100 NX"), Reply::Integer(0));
    assert_eq!(client.ask("DEL limit note"), Reply::Integer(2));
}

#[test]
#[ignore = "ci"]
fn a_large_hash_logs_only_its_changes_and_moves_with_its_shard() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    create(cluster.port, "carts --replicas 2 --shards 1");
    let mut clients = [1, 2, 3].map(|node| connect(cluster.port_of(node), "carts", "quorum"));
    check(&mut clients[0], &format!("HSET h{}", fields(0..10_000)), "Integer(10000)");
    let logged = |clients: &mut [Resp]| {
        clients.iter_mut().map(|it| figure(it, "log_payload_bytes")).sum::<u64>()
    };
    let before = logged(&mut clients);
    for count in 1..=30 {
        assert_eq!(clients[count % 3].ask("HINCRBY h count 1"), Reply::Integer(count as i64));
    }
    let per_copy = (logged(&mut clients) - before) / 60;
    assert!(per_copy < 40_000, "a change of a hash of 450 kB logs {per_copy} bytes");

    let large = String::from_iter((0..17).map(|it| format!(" {it} {}", "v".repeat(100_000))));
    assert_error(&mut clients[0], &format!("HSET h{large}"), &["at most 2097152"]);
    let has_key = |client: &mut Resp| words(client.ask("INFO keyspace")).contains("keys=1,");
    let holder = clients.iter_mut().position(has_key).unwrap();
    // The shards of `default` have nowhere to go.
    cli(1, cluster.port, &format!("cluster drain node-{}", holder + 1));
    wait_until("the drained node has no keys", || !has_key(&mut clients[holder]));
    for client in &mut clients {
        ok(client, "CONSISTENCY one");
        assert_eq!(ask(client, "HLEN h; HGET h count; DBSIZE"), "10001; 30; 1");
    }
    ok(&mut clients[holder], "CONSISTENCY all");
    assert_eq!(ask(&mut clients[holder], "INCR hits"), "1");
    let (context, _) = super::vget(&mut clients[holder], "hits");
    let replies =
        ask(&mut clients[holder], &format!("INCRBY hits 5; VSET hits 100 {context}; GET hits"));
    assert!(replies.ends_with("; 105"), "a context replaces only what it has seen: {replies}");
    ok(&mut clients[holder], "FLUSHDB");
    for client in &mut clients {
        wait_until("the key is purged", || figure(client, "multi_master_tombstones") == 0);
        assert!(!words(client.ask("INFO keyspace")).contains("keys="));
    }
}
