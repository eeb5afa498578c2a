//! Whatever the number of shards, clients see nothing that a standalone Redis could not show them.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::backup_keyspaces::{exits_with, ok};
use crate::binary::{TempDir, run};
use crate::cluster::Cluster;
use crate::pipelines::connect;
use crate::replicas::info;
use crate::resp::{Reply, Resp, words};

const KEYSPACES: [&str; 2] = ["default", "shared"];

/// Runs the commands as a transaction, and returns the reply to `EXEC`.
fn exec(client: &mut Resp, lines: &[&str]) -> Reply {
    let all = ["MULTI"].iter().chain(lines).chain(&["EXEC"]);
    client.ask_all(all.map(|line| line.to_string())).pop().unwrap()
}

#[track_caller]
fn assert_refused(reply: Reply, cause: &str) {
    assert!(matches!(&reply, Reply::Error(text) if text.contains(cause)), "{:.200}", words(reply));
}

#[track_caller]
fn check(client: &mut Resp, line: &str, expected: &str) {
    assert_eq!(words(client.ask(line)), expected, "{line}");
}

fn is_ok(reply: &Reply) -> bool {
    *reply == Reply::Simple("OK".into())
}

fn length(reply: Reply) -> usize {
    let Reply::Array(items) = reply else { panic!("{:.200}", words(reply)) };
    items.len()
}

#[test]
#[ignore = "ci"]
fn a_command_past_a_limit_aborts_its_whole_transaction_or_script() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    for keyspace in KEYSPACES {
        let client = &mut connect(&cluster, 1, keyspace);
        let element = "x".repeat(1_000_000);
        for count in 1..=16 {
            assert_eq!(client.ask(&format!("RPUSH events {element}")), Reply::Integer(count));
        }

        assert_refused(exec(client, &["LRANGE events 0 -1", "DEL events"]), "reply would be");
        let on_several_shards = ["MSET a 1 b 1 c 1", "LRANGE events 0 -1", "DEL events"];
        assert_refused(exec(client, &on_several_shards), "bytes");
        let oversized = format!("HSET hash field {element}{element}");
        assert_refused(exec(client, &["DEL events", &oversized]), "an element is");
        for call in ["'LRANGE','events',0,-1", "'GET',string.rep('k',5000)", "'FLUSHDB'"] {
            let script = format!("redis.pcall({call});redis.call('DEL','events')");
            assert_refused(client.ask(&format!("EVAL {script} 1 events")), "ERR");
        }
        check(client, "LLEN events", "16");
        check(client, "EXISTS a b c hash", "0");

        // An error that Redis has too leaves the other commands alone.
        assert_eq!(length(exec(client, &["GET events", "DEL events"])), 2);
        check(client, "EXISTS events", "0");
    }
}

#[test]
#[ignore = "ci"]
fn a_stream_returns_all_entries_that_are_asked_for_or_an_error() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let entry_count = |reply: Reply| {
        let Reply::Array(mut streams) = reply else { panic!("{:.200}", words(reply)) };
        let Reply::Array(mut stream) = streams.remove(0) else { panic!("a stream is an array") };
        length(stream.remove(1))
    };

    for keyspace in KEYSPACES {
        let client = &mut connect(&cluster, 1, keyspace);
        let add = |client: &mut Resp, count: usize, size: usize| {
            client.ask_all((0..count).map(|_| format!("XADD orders * body {}", "x".repeat(size))));
        };
        ok(client, "XGROUP CREATE orders billing 0 MKSTREAM");
        add(client, 1000, 2000);
        for id in [">", "0"] {
            let reply = client.ask(&format!("XREADGROUP GROUP billing one STREAMS orders {id}"));
            assert_eq!(entry_count(reply), 1000, "{keyspace}: {id}");
        }

        add(client, 16, 1_000_000);
        assert_refused(client.ask("XREAD STREAMS orders 0"), "COUNT");
        assert_refused(client.ask("XREADGROUP GROUP billing one STREAMS orders >"), "COUNT");
        for _ in 0..2 {
            let reply = client.ask("XREADGROUP GROUP billing one COUNT 8 STREAMS orders >");
            assert_eq!(entry_count(reply), 8, "{keyspace}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn an_aborted_transaction_changes_neither_its_client_nor_the_server() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let client = &mut connect(&cluster, 1, "default");
    let lines = ["CLIENT SETNAME late", "CONFIG SET timeout 77", "CLIENT GETNAME", "INCR hits"];

    ok(client, "WATCH hits");
    check(client, "INCR hits", "1");
    assert_eq!(exec(client, &lines), Reply::Null);
    assert_eq!(client.ask("CLIENT GETNAME"), Reply::Null);
    check(client, "CONFIG GET timeout", "timeout 0");

    assert!(words(exec(client, &lines)).ends_with(" late 2"));
    check(client, "CONFIG GET timeout", "timeout 77");
}

/// Repeats `write` with ascending numbers while `read` runs.
fn while_writing(mut write: impl FnMut(usize) + Send, read: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    write(0);
    thread::scope(|scope| {
        scope.spawn(|| (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(&mut write));
        let result = catch_unwind(AssertUnwindSafe(read));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| resume_unwind(panic));
    });
}

/// Returns the numbers in replies to `GET`. An absent key is 0.
fn numbers(replies: Vec<Reply>) -> Vec<usize> {
    let number = |reply| if reply == Reply::Null { 0 } else { words(reply).parse().unwrap() };
    replies.into_iter().map(number).collect()
}

fn set_in_order(client: &mut Resp, value: usize) {
    let replies = client.ask_all((0..8).map(|key| format!("SET step:{key} {value}")));
    assert!(replies.iter().all(is_ok), "{replies:?}");
}

#[test]
#[ignore = "ci"]
fn readers_see_the_writes_of_a_pipeline_in_their_order() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    let keys = Vec::from_iter((0..8).rev().map(|key| format!("step:{key}")));

    for keyspace in KEYSPACES {
        let [mut writer, mut reader] = [1, 2].map(|node| connect(&cluster, node, keyspace));
        while_writing(
            |value| set_in_order(&mut writer, value),
            || {
                for _ in 0..100 {
                    let pipelined =
                        numbers(reader.ask_all(keys.iter().map(|key| format!("GET {key}"))));
                    assert!(pipelined.is_sorted(), "{keyspace}: {pipelined:?}");

                    let Reply::Array(values) = reader.ask(&format!("MGET {}", keys.join(" ")))
                    else {
                        panic!("{keyspace}: MGET has failed")
                    };
                    let together = numbers(values);
                    assert!(
                        together.is_sorted() && together[7] <= together[0] + 1,
                        "{keyspace}: {together:?}"
                    );
                }
            },
        );
    }
}

#[test]
#[ignore = "ci"]
fn commands_over_all_keys_do_not_miss_a_key_that_moves_between_shards() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    for keyspace in KEYSPACES {
        let [mut worker, mut client] = [1, 2].map(|node| connect(&cluster, node, keyspace));
        while_writing(
            |round| {
                let reply = worker.ask(&format!(
                    "LMOVE stage:{} stage:{} LEFT LEFT",
                    round % 5,
                    (round + 1) % 5
                ));
                assert!(!matches!(reply, Reply::Error(_)), "{}", words(reply));
            },
            || {
                for _ in 0..10 {
                    check(&mut client, "RPUSH stage:0 job", "1");
                    for _ in 0..3 {
                        assert_eq!(length(client.ask("KEYS *")), 1, "{keyspace}");
                        check(&mut client, "DBSIZE", "1");
                    }
                    ok(&mut client, "FLUSHDB");
                    check(&mut client, "DBSIZE", "0");
                }
            },
        );
    }
}

#[test]
#[ignore = "ci"]
fn a_flush_fails_a_watch_and_outlasts_a_restart() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let client = &mut connect(&cluster, 1, "default");
    client.ask_all((0..5000).map(|key| format!("SET old:{key} value")));

    ok(client, "WATCH old:1");
    ok(client, "FLUSHDB");
    assert_eq!(exec(client, &["SET late 1"]), Reply::Null);
    ok(client, "SET new 1");
    cluster.stop();

    let cluster = Cluster::start_small(&temp.path, 1);
    check(&mut connect(&cluster, 1, "default"), "KEYS *", "new");
}

#[test]
#[ignore = "ci"]
fn a_backup_holds_all_shards_and_keyspaces_at_one_instant() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let mut writer = connect(&cluster, 1, "default");
    ok(&mut writer, "EVENKEEL KEYSPACE CREATE index REPLICATION raft SHARDS 2");
    let mut indexer = connect(&cluster, 1, "index");
    writer.ask_all((0..5000).map(|key| format!("SET article:{key} {key:0500}")));

    let file = temp.path.join("backup").display().to_string();
    let snapshot = |action: &[&str]| {
        let address = format!("127.0.0.1:{}", cluster.port_of(1));
        exits_with(0, run(&[&["snapshot"], action, &["--address", &address]].concat()));
    };
    while_writing(
        |value| {
            (0..8).for_each(|key| ok(&mut writer, &format!("SET step:{key} {value}")));
            ok(&mut indexer, &format!("SET step:8 {value}"));
        },
        || snapshot(&["create", "--to", &file]),
    );
    snapshot(&["restore", &file, "--replace"]);

    let mut replies = vec![indexer.ask("GET step:8")];
    replies.extend(writer.ask_all((0..8).rev().map(|key| format!("GET step:{key}"))));
    let values = numbers(replies);
    assert!(values.is_sorted() && values[8] <= values[0] + 1, "{values:?}");
}

#[test]
#[ignore = "ci"]
fn the_internal_key_of_a_large_set_is_invisible() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let value = vec![b'v'; 9 << 20];
    for keyspace in KEYSPACES {
        let [mut writer, mut counter, mut events] =
            [1; 3].map(|node| connect(&cluster, node, keyspace));
        ok(&mut writer, "CONFIG SET notify-keyspace-events EA");
        events.ask("PSUBSCRIBE __keyevent@*");

        let mut write = || assert!(is_ok(&writer.call(&[b"SET", b"video", &value]).unwrap()));
        write();
        while_writing(|_| check(&mut counter, "DBSIZE", "1"), write);
        for _ in 0..2 {
            let event = words(events.reply().unwrap());
            assert!(event.ends_with(":set video"), "{keyspace}: {event}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn a_listing_omits_a_key_as_soon_as_it_has_expired() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    for keyspace in KEYSPACES {
        let client = &mut connect(&cluster, 1, keyspace);
        for (listing, expected) in [("KEYS *", ""), ("SCAN 0 COUNT 100", "0 ")].repeat(5) {
            ok(client, "SET brief 1 PX 5");
            thread::sleep(Duration::from_millis(8));
            check(client, listing, expected);
        }
    }
}

#[test]
#[ignore = "ci"]
fn an_unordered_connection_keeps_the_order_of_each_key_without_transactions() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 1);
    let client = &mut connect(&cluster, 1, "default");
    let commits_of_pipeline = |client: &mut Resp| {
        let before = info(client, "transaction_commits");
        client.ask_all((0..200).map(|value| format!("SET row:{} {value}", value % 20)));
        check(client, "MGET row:0 row:19", "180 199");
        info(client, "transaction_commits") - before
    };

    assert_refused(client.ask("CLIENT UNORDERED maybe"), "syntax");
    ok(client, "CLIENT UNORDERED ON");
    assert_eq!(commits_of_pipeline(client), 0);
    client.ask("RESET");
    assert_ne!(commits_of_pipeline(client), 0);
}

#[test]
#[ignore = "ci"]
fn a_transaction_or_script_that_lists_keys_sees_no_other_write() {
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 3);
    ok(
        &mut connect(&cluster, 1, "default"),
        "EVENKEEL KEYSPACE CREATE single REPLICATION raft SHARDS 1",
    );
    let script = "EVAL return{#redis.call('KEYS','row:*'),redis.call('INCRBY',KEYS[1],0)} 1 rows";

    for keyspace in ["default", "shared", "single"] {
        let [mut writer, mut client] = [1, 2].map(|node| connect(&cluster, node, keyspace));
        while_writing(
            |row| ok(&mut writer, &format!("MSET row:{row} 1 rows {}", row + 1)),
            || {
                for _ in 0..20 {
                    let replies =
                        [exec(&mut client, &["INCRBY rows 0", "DBSIZE"]), client.ask(script)];
                    let [counted, listed] = replies.map(|reply| match reply {
                        Reply::Array(pair) => numbers(pair),
                        error => panic!("{keyspace}: {error:?}"),
                    });
                    assert_eq!([counted[0] + 1, listed[0]], [counted[1], listed[1]], "{keyspace}");
                }
            },
        );
    }
}
