//! What `MULTI` accepts, and that `EXEC` applies all or nothing in keyspaces in memory.

use crate::resp::{Reply, Resp, check};
use crate::scripts::create;
use crate::standalone::Standalone;
use crate::transactions::exec;

fn fill(client: &mut Resp) {
    for size in [10_000, 100] {
        let mut set = |index| client.ask(&format!("SET {size}:{index} {}", "x".repeat(size)));
        assert!((0..5000).any(|index| matches!(set(index), Reply::Error(_))), "it is never full");
    }
}

#[test]
#[ignore = "ci"]
fn a_full_keyspace_applies_a_whole_transaction_or_nothing() {
    let node =
        Standalone::start(&["keyspaces.cache.eviction=none", "keyspaces.cache.memory_max=4MiB"]);
    let client = &mut node.connect();
    let large = "v".repeat(50_000);
    for mode in ["primary-replica", "local"] {
        create(client, mode, &format!("{mode} EVICTION none MEMORY-MAX 4194304"));
    }
    for keyspace in ["cache", "primary-replica", "local"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        exec(
            client,
            &format!("RPUSH {{q}}todo job other; SET {{q}}old {large}{large}"),
            "Integer(2)",
        );
        fill(client);
        for end in ["PING", "EVAL return(1) 0"] {
            exec(client, &format!("LREM {{q}}todo 1 job; HSET {{q}}run job {large}; {end}"), "OOM");
            exec(client, "LLEN {q}todo; EXISTS {q}run", "[Integer(2), Integer(0)]");
        }
        exec(client, "LPOP {q}todo; LLEN {q}todo", "Integer(1)");
        // The space that a transaction frees is its own.
        exec(client, &format!("DEL {{q}}old; SET {{q}}new {large}"), "OK");
        fill(client);
        exec(client, &format!("DEL {{q}}new; SET {{q}}new {large}"), "OK");
    }
}

#[test]
#[ignore = "ci"]
fn a_script_does_not_lower_the_size_limit_of_its_transaction() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let large = "v".repeat(1_000_000);
    let sets = String::from_iter((0..12).map(|index| format!("SET {{t}}{index} {large};")));
    for keyspace in ["cache", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        exec(client, &format!("{sets} EVAL return(7) 0"), "Integer(7)");
        check(client, "DBSIZE", "Integer(12)");
    }
}

#[test]
#[ignore = "ci"]
fn commands_that_change_nothing_are_queued() {
    let node = Standalone::start(&["cluster.shards=4", "keyspaces.shared.shards=4"]);
    let client = &mut node.connect();
    for (number, name) in ["default", "cache", "shared"].into_iter().enumerate() {
        check(client, &format!("SELECT {name}"), "OK");
        exec(
            client,
            &format!("EVAL return(2) 1 a; SELECT {number}"),
            "[Integer(2), Simple(\"OK\")]",
        );
        exec(
            client,
            &format!("SELECT {name}; HELLO 2; HELLO; CLIENT REPLY ON; INCR a"),
            "Integer(1)])",
        );
        exec(
            client,
            "DBSIZE; DEL a; INCR b; INCR c; DBSIZE",
            "[Integer(1), Integer(1), Integer(1), Integer(1), Integer(2)]",
        );
        let found = format!("{:?}", client.ask("KEYS b"));
        exec(client, "KEYS b; RANDOMKEY; SCAN 0; DEL b", &found);
        let other = format!("SELECT {}", (number + 1) % 3);
        let mut all_refused =
            vec![other.as_str(), "SELECT x", "HELLO 3", "CLIENT REPLY OFF", "SCAN 0; DEL b"];
        if name != "cache" {
            all_refused.extend(["FLUSHDB", "DBSIZE; DEL b"]); // They need one shard.
        }
        for refused in all_refused {
            exec(client, &format!("DEL c; {refused}"), "EXECABORT");
        }
        check(client, "WATCH c", "OK");
        check(client, "INCR c", "Integer(2)");
        exec(client, "DBSIZE", "Null");
    }
}
