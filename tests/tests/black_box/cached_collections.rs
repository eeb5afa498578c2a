//! Large values in memory: their budget, their eviction, and their place in transactions and pipelines.

use crate::bulk_work::{member, members, scored};
use crate::resp::{Reply, Resp, check};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::exec;

fn used_memory(client: &mut Resp) -> usize {
    let Reply::Bulk(text) = client.ask("INFO memory") else { panic!("expected a bulk reply") };
    let text = String::from_utf8(text).unwrap();
    text.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap()
}

#[test]
#[ignore = "ci"]
fn only_the_budget_limits_a_collection() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for (eviction, mode) in [("s3-fifo", "primary-replica"), ("lfu", "local"), ("none", "local")] {
        create(client, eviction, &format!("{mode} EVICTION {eviction} MEMORY-MAX 4000000"));
        check(client, &format!("SADD other{}", members(0..500)), "Integer(500)");
        let push = format!("RPUSH k{}", members(0..2));
        let len = 2 * (0..).take_while(|_| matches!(client.ask(&push), Reply::Integer(_))).count();
        assert!((3000..4000).contains(&len), "{eviction}: {len}");
        check(client, &push, "OOM");
        exec(client, &format!("LPOP k; {push}; {push}"), "OOM");
        check(client, "LLEN k", &format!("Integer({len})"));
        check(client, "SCARD other", if eviction == "none" { "(500)" } else { "(0)" });
        if eviction == "none" {
            check(client, "EVENKEEL KEYSPACE ALTER none MEMORY-MAX 100000", "OK");
        }
        exec(client, &format!("{push}; LTRIM k 100 -1"), "OK");
        check(client, "LTRIM k 0 0", "OK");
        check(client, "LLEN k", "Integer(1)");
    }
}

#[test]
fn chunks_follow_their_key_and_are_freed_with_it() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    check(client, "SELECT cache", "OK");
    let empty = used_memory(client);
    for (key, count) in [("a", 8000), ("b", 500)] {
        check(client, &format!("ZADD {key}{}", scored(0..count)), "00)");
    }
    exec(client, "ZPOPMIN a; RENAME a c; RENAME b a; ZPOPMIN c; RENAME c b; ZCARD b", "(7998)");
    check(client, &format!("ZRANK b {}", member(7000)), "Integer(6998)");
    eval(
        client,
        "redis.call('copy', 'b', 'c') return redis.call('zremrangebyrank', 'c', 0, 3999)",
        "(4000)",
    );
    let twice = (0..499).map(|at| format!("ZINCRBY a 0.5 {0}; ZREM a {0}; ", member(at)));
    exec(client, &format!("{}ZCARD a", String::from_iter(twice)), "Integer(1)]");
    exec(client, "COPY a d; SETRANGE e 5000000 x; DEL d e; SET b x; PEXPIREAT c 1", "Integer(1)]");
    assert!(used_memory(client) < empty + 100_000);
    check(client, &format!("ZRANK a {}", member(499)), "Integer(0)");
}

#[test]
#[ignore = "ci"]
fn long_commands_keep_their_place_in_a_pipeline() {
    let node = Standalone::start(&["keyspaces.cache.ordered=true"]);
    let client = &mut node.connect();
    create(client, "own", "local");
    for keyspace in ["own", "cache"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, &format!("SADD s{}", members(0..4000)), "Integer(4000)");
        client.send(&["SUNIONSTORE t s\nGET t\nSINTERCARD 2 s t\nSET t x"; 8].join("\n"));
        for expected in ["(4000)", "WRONGTYPE", "(4000)", "OK"].repeat(8) {
            let reply = format!("{:?}", client.reply());
            assert!(reply.contains(expected), "{keyspace}: {reply}");
        }
    }
    check(client, "SETRANGE t 2000000 y", "Integer(2000001)");
    let pair = vec![Reply::Bulk("t".into()), client.ask("GET t")];
    assert!(client.ask("KEYRANGE [t + WITHVALUES") == Reply::Array(pair));
}
