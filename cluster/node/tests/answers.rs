//! Answers that are larger than what may be on its way between two nodes: three of them in one thread, over
//! real sockets.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_node::api::{Execution, KEYSPACE_DEFAULT, PipelineOrder};
use evenkeel_node::config::NodeConfig;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

mod common;

use common::{cluster, config, run, serving};

/// Three nodes with one shard; its leader is the first of them.
async fn nodes() -> Vec<Rc<Node>> {
    let cluster = cluster(3, 1);
    let start = |index| {
        // However slow the machine is.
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

/// All of it begins before anything is answered, as a connection has it.
async fn pipeline(node: &Rc<Node>, name: &str, keys: &[String]) -> Vec<Reply> {
    let order = PipelineOrder::new();
    let begin = |key: &String| {
        let owned = OwnedCommand::of(&[name.as_bytes(), key.as_bytes()]);
        let arguments = owned.arguments();
        match node.execute(KEYSPACE_DEFAULT, &arguments, &parse(&arguments).unwrap(), &order) {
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

/// Goal: a client gets all that it asks for through a node that does not lead. Method: values that are 24 MB
/// together, all at once; by GET, and by GETDEL, which has nothing to give twice.
#[test]
fn a_pipeline_of_large_values_comes_back_whole() {
    runtime::block_on(async {
        let nodes = nodes().await;
        let value = "v".repeat(100_000);
        let keys: Vec<String> = (0..240).map(|index| format!("key-{index}")).collect();
        for key in &keys {
            assert_eq!(run(&nodes[0], &["SET", key, &value]).await, Reply::OK);
        }
        let whole = Reply::Bulk(Bytes::from(value));
        for name in ["GET", "GETDEL"] {
            let replies = pipeline(&nodes[1], name, &keys).await;
            let odd = replies.iter().filter(|reply| **reply != whole);
            let odd: Vec<_> = odd.map(|reply| format!("{reply:.200?}")).collect();
            assert!(odd.is_empty(), "{} of {name}, the first {:.200}", odd.len(), odd[0]);
        }
    });
}

/// Begins all of these, one after the other, and waits for their answers.
async fn begin_all(node: &Rc<Node>, commands: &[&[&str]]) -> Vec<Reply> {
    let order = PipelineOrder::new();
    let mut pending = Vec::new();
    for words in commands {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let owned = OwnedCommand::of(&words);
        let arguments = owned.arguments();
        let command = parse(&arguments).unwrap();
        pending.push(match node.execute(KEYSPACE_DEFAULT, &arguments, &command, &order) {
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

/// Goal: a write that finds a key over, which nobody has said yet, does not end up behind the next write of its
/// connection. Method: a key ends, is deleted and set again, in one pipeline; many times, to get there first.
#[test]
fn a_key_that_is_set_after_its_end_stays() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let node = Node::start(config(&cluster, 0), Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        for round in 0..60 {
            let key = format!("key-{round}");
            assert_eq!(run(&node, &["SET", &key, "old", "PX", "3"]).await, Reply::OK);
            runtime::sleep(Duration::from_millis(4)).await;
            let first: &[&str] = if round % 2 == 0 { &["DEL", &key] } else { &["GETDEL", &key] };
            let replies = begin_all(&node, &[first, &["SET", &key, "new"], &["GET", &key]]).await;
            assert_eq!(replies[1..], [Reply::OK, Reply::bulk("new")], "round {round}");
        }
    });
}

/// Goal: a write may answer with whatever a key may hold. Method: the largest value, by all that change a key and
/// tell of it; and two of them in one transaction.
#[test]
fn a_write_answers_with_the_largest_value() {
    runtime::block_on(async {
        let cluster = cluster(1, 1);
        let config =
            NodeConfig { engine: evenkeel_engine::Options::default(), ..config(&cluster, 0) };
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        let (old, new) = ("o".repeat(VALUE_SIZE_MAX), "n".repeat(VALUE_SIZE_MAX));
        assert_eq!(run(&node, &["SET", "{k}", &old]).await, Reply::OK);
        assert_eq!(run(&node, &["GETEX", "{k}", "EX", "100"]).await, Reply::bulk(old.clone()));
        assert_eq!(run(&node, &["SET", "{k}", &new, "GET"]).await, Reply::bulk(old));
        let commands = ["GET", "GETDEL"].map(|name| OwnedCommand::of(&[name.as_bytes(), b"{k}"]));
        let both =
            node.transaction(KEYSPACE_DEFAULT, commands.to_vec(), &[], &PipelineOrder::new());
        let both = match both {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        };
        let new = Reply::bulk(new);
        assert!(both == Reply::Array(vec![new.clone(), new]), "{both:.100?}");
        assert_eq!(run(&node, &["GET", "{k}"]).await, Reply::Null);
    });
}
