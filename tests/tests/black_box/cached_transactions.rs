//! Transactions across the shards of a primary-replica keyspace.

use crate::binary::{TempDir, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::primary_replica::{restart, select, wait_until_settled};
use crate::resp::{Reply, Resp, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::{check_total, exec, start_transfers};

const FILL: &str = "local e = ('x'):rep(40) .. i \
    redis.call('rpush', 'list', e) redis.call('sadd', 'set', e) redis.call('hset', 'hash', e, i) \
    redis.call('zadd', 'zset', i, e) redis.call('xadd', 'stream', i, 'f', e)";

fn contents(client: &mut Resp) -> Vec<Reply> {
    let reads = "LRANGE moved 0 -1;LRANGE other 0 -1;LRANGE sorted 0 -1;ZRANGE union 0 -1 WITHSCORES;\
        ZRANGE zset 0 -1;HGETALL copy;XRANGE log - +;GET text;SINTERCARD 2 set more;DBSIZE";
    reads.split(';').map(|read| client.ask(read)).collect()
}

/// `cache` has no shards, so it gives the expected results.
#[test]
#[ignore = "ci"]
fn large_collections_change_and_move_between_shards_and_survive_a_failover() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &[SPREAD_CACHE]);
    wait_until_settled(&mut select(&cluster, 1, "shared"));
    let [expected, actual] = ["cache", "shared"].map(|keyspace| {
        let client = &mut select(&cluster, 1, keyspace);
        // In a debug build on a slow machine, one script would exceed its CPU time.
        for start in [0, 1000, 2000] {
            eval(client, &format!("for i = {start} + 1, {start} + 1000 do {FILL} end"), "Null");
        }
        eval(client, "for i = 1, 1200 do redis.call('rpoplpush', 'list', 'other') end", "Null");
        for commands in [
            "ZUNIONSTORE union 2 zset set; SUNIONSTORE more set; SORT list ALPHA STORE sorted",
            "ZREMRANGEBYSCORE zset 100 2500; LTRIM other 300 -300; XTRIM stream MAXLEN 700",
            "LSET list 900 y; RENAME list moved; LINSERT moved AFTER y z; COPY hash copy",
            "XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >; RENAME stream log",
            "SETRANGE string 3000000 x; DEL hash",
            "SETBIT string 9000000 1; RENAME string text",
        ] {
            exec(client, commands, "Array");
        }
        contents(client)
    });
    assert!(expected == actual && expected.last() == Some(&Reply::Integer(10)));
    wait_until_settled(&mut select(&cluster, 1, "shared"));
    cluster.kill_node(2);
    wait_until("all values are read", || contents(&mut select(&cluster, 3, "shared")) == expected);
}

#[test]
#[ignore = "ci"]
fn a_full_budget_refuses_the_whole_transaction() {
    let node = Standalone::start(&["keyspaces.shared.shards=32"]);
    let client = &mut node.connect();
    create(
        client,
        "small",
        "primary-replica SHARDS 32 REPLICAS 1 MEMORY-MAX 2000000 EVICTION none",
    );
    let value = "x".repeat(800_000);
    exec(client, &format!("SET a {value}; COPY a b; COPY a c"), "OOM");
    eval(client, "redis.call('mset', 'a', 1, 'b', 1) table.insert({}, -2^28, 1)", "instructions");
    check(client, "DBSIZE", "Integer(0)");
    exec(client, &format!("SET a {value}; COPY a b"), "Integer(1)");
    check(client, "RENAME a c", "OK");
}

#[test]
#[ignore = "ci"]
fn a_transaction_past_the_limits_of_a_coordinator_changes_nothing() {
    let node = Standalone::start(&["keyspaces.shared.shards=32"]);
    let client = &mut node.connect();
    check(client, "SELECT shared", "OK");
    let reads = "; BITCOUNT a; BITCOUNT b".repeat(2_200);
    let commands = format!("MSET a {0} b {0}{reads}", "x".repeat(999_999));
    exec(client, &commands, "split it");
    check(client, "EXISTS a b", "Integer(0)");
}

#[test]
#[ignore = "ci"]
fn transfers_keep_their_total_through_a_rolling_restart() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 3, &["--keyspace", "shared", SPREAD_CACHE]);
    wait_until_settled(&mut cluster.connect(1));
    let wait_for_commits = start_transfers(&cluster, [1, 2, 3]);
    let _restarted = [1, 2, 3].map(|node| {
        wait_for_commits();
        signal(cluster.node_process_id(node).unwrap(), "TERM");
        wait_until("the node has stopped", || cluster.node_process_id(node).is_none());
        let process = restart(&cluster, node);
        wait_until_settled(&mut cluster.connect(node));
        (0..30).for_each(|_| check_total(&mut cluster.connect(node)));
        process
    });
}
