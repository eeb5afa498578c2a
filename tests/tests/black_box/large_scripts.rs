//! Scripts and transactions with many keys, and the time that scripts see.

use std::thread;

use crate::binary::TempDir;
use crate::cluster::{Cluster, SPREAD_CACHE};
use crate::resp::{Reply, Resp, check};
use crate::scripts::eval;
use crate::standalone::Standalone;
use crate::transactions::exec;

/// Requests of a debug build are slow while other tests run.
const PATIENT: &str = "cluster.request_timeout_ms=20000";

fn load(client: &mut Resp, script: &str) -> String {
    let reply = client.call(&[b"SCRIPT", b"LOAD", script.as_bytes()]).unwrap();
    let Reply::Bulk(digest) = reply else { panic!("{reply:?}") };
    String::from_utf8(digest).unwrap()
}

#[test]
#[ignore = "ci"]
fn scripts_work_across_three_nodes() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(
        &temp.path,
        3,
        &["--set=cluster.shards=16", "--set=listen.redis=null", SPREAD_CACHE],
    );
    for claim in [
        each_script_sees_a_later_time_than_the_one_before,
        scripts_of_one_transaction_share_their_text_but_not_their_time,
        scripts_list_keys_and_see_their_own_writes,
        contending_transactions_get_their_own_replies_and_errors,
    ] {
        claim(&cluster);
        check(&mut cluster.connect(1), "FLUSHALL", "OK");
    }
}

fn each_script_sees_a_later_time_than_the_one_before(cluster: &Cluster) {
    let script = "local t = redis.call('time') local now = t[1] * 1e6 + t[2] \
        return tonumber(redis.call('getset', KEYS[1], now) or 0) < now and 1 or 0";
    thread::scope(|scope| {
        for (node, keys) in [(1, "1 a"), (2, "2 a b"), (3, "2 a c")] {
            let mut client = cluster.connect(node);
            scope.spawn(move || {
                let call = format!("EVALSHA {} {keys}", load(&mut client, script));
                let replies = Vec::from_iter((0..60).map(|_| client.ask(&call)));
                assert!(
                    replies.contains(&Reply::Integer(1)) && !replies.contains(&Reply::Integer(0))
                );
            });
        }
    });
}

fn scripts_of_one_transaction_share_their_text_but_not_their_time(cluster: &Cluster) {
    let client = &mut cluster.connect(1);
    let script = "redis.call('sadd', KEYS[1], table.concat(redis.call('time'), ':')) --";
    let digest = load(client, &format!("{script}{}", "x".repeat(200_000)));
    for keyspace in ["default", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        for key in ["a", "b", "c", "d"] {
            let calls = format!("EVALSHA {digest} 1 {key}; ").repeat(100);
            exec(client, &format!("{calls}SCARD {key}"), "Integer(100)]");
        }
    }
}

/// One round for each key would exceed the limit of 1,024.
#[test]
#[ignore = "ci"]
fn a_loop_that_fails_on_nil_finds_its_keys_in_few_rounds() {
    let node = Standalone::start(&[PATIENT]);
    let client = &mut node.connect();
    let each = |body: &str| format!("local n = 0 for i = 1, 1100 do {body} end return n");
    eval(
        client,
        &each("redis.call('mset', i .. ':json', '[' .. i .. ']', i .. ':count', 2)"),
        "(0)",
    );
    let sum = "n = n + cjson.decode(redis.call('get', i .. ':json'))[1] * redis.call('get', i .. ':count')";
    eval(client, &each(sum), &format!("Integer({})", 1100 * 1101));
    let count =
        "local n = 1 while redis.call('exists', n .. ':count') == 1 do n = n + 1 end return n";
    eval(client, count, "Integer(1101)");
}

#[test]
#[ignore = "ci"]
fn writes_to_one_shard_may_exceed_a_log_entry() {
    let node = Standalone::start(&[PATIENT]);
    let client = &mut node.connect();
    let add = "for i = 1, 1000 do redis.call('hset', '{t}' .. i, 'data', ('x'):rep(1500)) \
        redis.call('rpush', '{t}ids', i) end return redis.call('llen', '{t}ids')";
    eval(client, add, "Integer(1000)");
    let value = "x".repeat(600_000);
    exec(
        client,
        &format!("SET {{t}}x {value}; SET {{t}}y {value}; HSTRLEN {{t}}777 data"),
        "(1500)",
    );
    check(client, &format!("MSET {{t}}v {value} {{t}}w {value}"), "OK");
    check(client, "DBSIZE", "Integer(1005)");
    let delete = "local n = 0 for i = 1, 1000 do local keys = {'{t}' .. i} \
        for j = 2, 9 do keys[j] = keys[1] .. ':' .. j end n = n + redis.call('del', unpack(keys)) end return n";
    eval(client, delete, "Integer(1000)");
    check(client, "DBSIZE", "Integer(5)");
}

fn scripts_list_keys_and_see_their_own_writes(cluster: &Cluster) {
    let client = &mut cluster.connect(1);
    for (keyspace, prefix, count) in
        [("default", "k", 40), ("shared", "{t}k", 40), ("cache", "k", 2500)]
    {
        check(client, &format!("SELECT {keyspace}"), "OK");
        let mut run = |script: &str, expected: &str| {
            eval(client, &format!("local p, n = '{prefix}', {count} {script}"), expected);
        };
        run(
            "for i = 0, n do redis.call('set', p .. i, 1) end return redis.call('incr', 'x' .. p)",
            "Integer(1)",
        );
        run(
            "redis.call('del', p .. 0, p .. 1) redis.call('sadd', p, 1) return #redis.call('keys', p .. '*') - n",
            "Integer(0)",
        );
        run("return #redis.call('scan', 0, 'count', 9000, 'type', 'SET')[2]", "Integer(1)");
        let delete = "local page = {0} repeat page = redis.call('scan', page[1], 'match', p .. '*') \
            n = n - #page[2] redis.call('del', unpack(page[2])) until page[1] == '0' return n";
        run(delete, "Integer(0)");
        check(client, "DBSIZE", "Integer(1)");
    }
    eval(client, "for i = 1, 300 do redis.call('keys', i) end", "may use 256 patterns");
    check(client, "SELECT shared", "OK");
    check(client, "MULTI", "OK");
    check(client, "INCR b", "QUEUED");
    eval(client, "redis.call('keys', 'none')", "QUEUED");
    check(client, "EXEC", "[Integer(1), Null]");
    check(client, "INCR b", "Integer(2)");
}

fn contending_transactions_get_their_own_replies_and_errors(cluster: &Cluster) {
    let script = b"local n = redis.call('incr', KEYS[1]) redis.call('set', KEYS[2], n) \
        if ARGV[1] == '0' then table.insert({}, -2^28, 1) end return n";
    thread::scope(|scope| {
        for number in 0..12 {
            let mut client = cluster.connect(1 + number % 3);
            scope.spawn(move || {
                for round in 0..5 {
                    let key = format!("{number}:{round}");
                    let own = number.to_string();
                    let call: [&[u8]; 6] =
                        [b"EVAL", script, b"2", b"total", key.as_bytes(), own.as_bytes()];
                    let is_overload = |it: &Reply| format!("{it:?}").contains("TRYAGAIN");
                    let reply =
                        (0..10).map(|_| client.call(&call).unwrap()).find(|it| !is_overload(it));
                    match number {
                        0 => assert!(format!("{reply:?}").contains("instructions"), "{reply:?}"),
                        _ => assert_eq!(reply, Some(client.ask(&format!("INCRBY {key} 0")))),
                    }
                }
            });
        }
    });
    check(&mut cluster.connect(1), "INCRBY total 0", "Integer(55)");
}
