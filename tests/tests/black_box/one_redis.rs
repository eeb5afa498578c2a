//! Whatever the number of shards, clients see nothing that a standalone Redis could not show them.

use crate::backup_keyspaces::ok;
use crate::binary::TempDir;
use crate::cluster::Cluster;
use crate::pipelines::connect;
use crate::resp::{Reply, Resp, check, words};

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

    assert_eq!(words(exec(client, &lines)), "OK OK late 2");
    check(client, "CONFIG GET timeout", "timeout 77");
}
