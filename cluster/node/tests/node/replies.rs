//! Large and pipelined replies, including replies that exceed the limit on bytes in flight between
//! two nodes.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_node::api::{Execution, KEYSPACE_DEFAULT, PipelineOrder};
use evenkeel_node::config::NodeConfig;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use crate::common::{cluster, config, run, serving};

/// Starts three nodes with one shard and returns them with the leader first.
async fn nodes() -> Vec<Rc<Node>> {
    let cluster = cluster(3, 1);
    let start = |index| {
        // A long timeout, so that the test also passes on a slow machine.
        let config =
            NodeConfig { request_timeout: Duration::from_secs(60), ..config(&cluster, index) };
        runtime::spawn(async move { Node::start(config, Box::new(MemoryDisk::new())).await })
    };
    let mut nodes = Vec::new();
    for task in [start(0), start(1), start(2)] {
        nodes.push(task.await.unwrap().unwrap());
    }
    serving(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    nodes.sort_by_key(|node| node.status().shards_led == 0);
    nodes
}

/// Runs the command `name` on each key as one pipeline: all commands start before any reply is
/// awaited.
async fn run_for_keys(node: &Rc<Node>, name: &str, keys: &[String]) -> Vec<Reply> {
    let order = PipelineOrder::new();
    let begin = |key: &String| {
        let words: [&[u8]; _] = [name.as_bytes(), key.as_bytes()];
        match node.parse_and_invoke(KEYSPACE_DEFAULT, &words, &order) {
            Execution::Done(reply) => runtime::spawn(async move { reply }),
            Execution::Pending(reply) => runtime::spawn(reply),
        }
    };
    let mut replies = Vec::new();
    for task in keys.iter().map(begin).collect::<Vec<_>>() {
        replies.push(task.await.unwrap());
    }
    replies
}

/// A follower returns every reply of a pipeline that reads 24 MB. `GETDEL` is included because it
/// cannot return a value a second time.
#[test]
fn a_forwarded_pipeline_returns_all_large_values() {
    runtime::block_on(async {
        let nodes = nodes().await;
        let value = "v".repeat(100_000);
        let keys: Vec<String> = (0..240).map(|index| format!("key-{index}")).collect();
        for key in &keys {
            assert_eq!(run(&nodes[0], &["SET", key, &value]).await, Reply::OK);
        }
        let expected = Reply::Bulk(Bytes::from(value));
        for name in ["GET", "GETDEL"] {
            let replies = run_for_keys(&nodes[1], name, &keys).await;
            let wrong = replies.iter().filter(|reply| **reply != expected);
            let wrong: Vec<_> = wrong.map(|reply| format!("{reply:.200?}")).collect();
            assert!(
                wrong.is_empty(),
                "{} wrong {name} replies, first: {:.200}",
                wrong.len(),
                wrong[0]
            );
        }
    });
}

/// Starts the commands in order as one pipeline and returns their replies.
async fn run_pipeline(node: &Rc<Node>, commands: &[&[&str]]) -> Vec<Reply> {
    let order = PipelineOrder::new();
    let mut pending = Vec::new();
    for words in commands {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        pending.push(match node.parse_and_invoke(KEYSPACE_DEFAULT, &words, &order) {
            Execution::Done(reply) => runtime::spawn(async move { reply }),
            Execution::Pending(reply) => runtime::spawn(reply),
        });
    }
    let mut replies = Vec::new();
    for reply in pending {
        replies.push(reply.await.unwrap());
    }
    replies
}

/// A write that finds a key expired, before the expiry is in the log, must not be reordered after
/// the next write of its connection. The test repeats a pipelined delete and set to hit that
/// window.
#[test]
fn a_set_pipelined_after_deleting_an_expired_key_is_kept() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let node = Node::start(config(&cluster, 0), Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        for round in 0..60 {
            let key = format!("key-{round}");
            assert_eq!(run(&node, &["SET", &key, "old", "PX", "3"]).await, Reply::OK);
            runtime::sleep(Duration::from_millis(4)).await;
            let first: &[&str] = if round % 2 == 0 { &["DEL", &key] } else { &["GETDEL", &key] };
            let replies =
                run_pipeline(&node, &[first, &["SET", &key, "new"], &["GET", &key]]).await;
            assert_eq!(replies[1..], [Reply::OK, Reply::bulk("new")], "round {round}");
        }
    });
}

/// Writes that return a value, and transactions with two such replies, work at the maximum value
/// size.
#[test]
fn a_write_can_return_the_largest_value() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let config =
            NodeConfig { engine: evenkeel_engine::Options::default(), ..config(&cluster, 0) };
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        let old = "o".repeat(VALUE_SIZE_MAX);
        let new = "n".repeat(VALUE_SIZE_MAX);
        assert_eq!(run(&node, &["SET", "{k}", &old]).await, Reply::OK);
        assert_eq!(run(&node, &["GETEX", "{k}", "EX", "100"]).await, Reply::bulk(old.clone()));
        assert_eq!(run(&node, &["SET", "{k}", &new, "GET"]).await, Reply::bulk(old));
        let commands = ["GET", "GETDEL"].map(|name| OwnedCommand::of(&[name.as_bytes(), b"{k}"]));
        let both = node.start_transaction(
            KEYSPACE_DEFAULT,
            crate::common::statements(commands.to_vec()),
            &[],
            &PipelineOrder::new(),
        );
        let both = match both {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        };
        let new = Reply::bulk(new);
        assert!(both == Reply::Array(vec![new.clone(), new]), "{both:.100?}");
        assert_eq!(run(&node, &["GET", "{k}"]).await, Reply::Null);
    });
}
