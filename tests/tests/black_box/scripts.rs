//! The limits of scripts, and their use with other features. The differential test checks replies.

use crate::binary::TempDir;
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::resp::{Reply, Resp, check};
use crate::standalone::Standalone;

/// Runs a script whose only declared key is `{t}a`.
#[track_caller]
pub(crate) fn eval(client: &mut Resp, script: &str, expected: &str) {
    let reply = format!("{:?}", client.call(&[b"EVAL", script.as_bytes(), b"1", b"{t}a"]).unwrap());
    assert!(reply.contains(expected), "{script:.200}: {reply:.400}");
}

pub(crate) fn create(client: &mut Resp, name: &str, options: &str) {
    check(client, &format!("EVENKEEL KEYSPACE CREATE {name} REPLICATION {options}"), "OK");
    check(client, &format!("SELECT {name}"), "OK");
    wait_until("the keyspace is ready", || client.ask("GET a") == Reply::Null);
}

#[test]
#[ignore = "ci"]
fn a_stopped_script_writes_nothing() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for keyspace in ["default", "cache", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        for (rest, error) in [
            (
                if keyspace == "default" {
                    "while true do end"
                } else {
                    "table.insert({}, -2^28, 1)"
                },
                "instructions",
            ),
            (&format!("local s = ('x'):rep(1e6) s = s{}", "..s".repeat(150)), "memory"),
            (
                "local s = ('x'):rep(1e6) for i = 1, 40 do redis.call('set', '{t}' .. i, s) end",
                "its limit",
            ),
        ] {
            let script = format!("redis.call('set', KEYS[1], 1) pcall(function() {rest} end)");
            eval(client, &script, error);
        }
        eval(client, "redis.call('flushdb')", "every shard");
        eval(client, r"redis.call('\0script', '', '', '\0\0\0\0')", "Unknown command");
        eval(client, r"redis.call('\0xlastid', KEYS[1])", "Unknown command");
        check(client, "DBSIZE", "Integer(0)");
    }
    eval(client, &" ".repeat(300_000), "at most 262144");
    eval(client, &format!("return 1{}", " or 1".repeat(5_000)), "more than 4096");
    eval(client, &"function f(a, b, c, d) end ".repeat(5_000), "too many names");
}

#[test]
fn each_keyspace_applies_its_mode_and_its_settings() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let write = "return redis.call('mset', 'b', 1, 'z', 2)";
    for (name, options) in
        [("one", "paxos SHARDS 1"), ("own", "local"), ("ranges", "raft PARTITIONER range")]
    {
        create(client, name, &format!("{options} DEFAULT-TTL-MS 900000"));
        eval(client, write, "OK");
        check(client, "PERSIST z", "Integer(1)");
    }
    check(client, "EVENKEEL KEYSPACE SPLIT ranges m", "OK");
    check(client, "EVAL return(redis.call('incr','b')) 1 z", "Integer(2)");
    create(client, "small", "local MEMORY-MAX 2000000 EVICTION none");
    eval(client, "for i = 1, 3 do redis.call('set', i, ('x'):rep(1e6)) end", "OOM");
    check(client, "DBSIZE", "Integer(0)");
    create(client, "any", "multi-master");
    eval(client, write, "a script needs consensus");
}

#[test]
#[ignore = "ci"]
fn a_script_finds_undeclared_keys_on_disk() {
    let node = Standalone::start(&[
        "keyspaces.default.memory_max=2MiB",
        "keyspaces.cache.memory_max=2MiB",
        "keyspaces.cache.disk_max=256MiB",
        "keyspaces.cache.disk_write_rate_max=0",
    ]);
    let client = &mut node.connect();
    let append = "local sum = 0 for i = 1, 20 do \
                  redis.call('append', '{t}' .. i, 'x') \
                  sum = sum + redis.call('strlen', '{t}' .. i) end return sum";
    for keyspace in ["default", "cache"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        for round in 1..=2 {
            for number in if round == 1 { 1..=300 } else { 301..=600 } {
                check(client, &format!("SETRANGE {{t}}{number} 19999 x"), "20000");
                check(client, &format!("STRLEN {{t}}{number}"), "20000");
            }
            eval(client, append, &format!("Integer({})", 20 * (20_000 + round)));
        }
    }
}

#[test]
#[ignore = "ci"]
fn the_undeclared_writes_of_a_script_survive_a_failover() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4", SPREAD_CACHE]);
    let client = &mut cluster.connect(1);
    check(client, "SELECT shared", "OK");
    wait_until("the replicas are in sync", || client.ask("WAIT 1 100") == Reply::Integer(1));
    let mut old = "EXISTS".to_owned();
    let mut new = "EXISTS".to_owned();
    for tag in 0..30 {
        check(client, &format!("SET {{{tag}}}old 1"), "OK");
        check(
            client,
            &format!("EVAL redis.call('rename','{{{tag}}}old','{{{tag}}}new') 0"),
            "Null",
        );
        (old, new) = (format!("{old} {{{tag}}}old"), format!("{new} {{{tag}}}new"));
    }
    check(client, "WAIT 1 20000", "Integer(1)");
    cluster.kill_node(2);
    wait_until("the keys are served again", || client.ask(&new) == Reply::Integer(30));
    wait_until("the old keys are absent", || client.ask(&old) == Reply::Integer(0));
}

#[test]
#[ignore = "ci"]
fn a_sort_beyond_the_limits_changes_nothing() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for command in ["RPUSH l 1", "RPUSH out kept", "SETRANGE w1 2000000 x"] {
        check(client, command, "Integer");
    }
    check(client, &format!("SORT l{}", " GET #".repeat(2000)), "Array");
    check(client, &format!("SORT l{}", " GET #".repeat(5000)), "at most 4096 arguments");
    crate::transactions::exec(
        client,
        "DEL out; SORT l GET w* STORE out",
        "Error(\"ERR an element is",
    );
    check(client, "LLEN out", "Integer(1)");
}
