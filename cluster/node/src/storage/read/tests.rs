use std::rc::Rc;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use crate::api::{KEYSPACE_DEFAULT, PipelineOrder};
use crate::common;
use crate::config::NodeConfig;
use crate::server::Node;

/// Starts a single node with no memory for values.
async fn node() -> Rc<Node> {
    let mut config =
        NodeConfig { default_memory_bytes: 1, ..common::config(&common::cluster(1, 1), 0) };
    config.engine.segment_size = 8 << 20;
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// Sets `{t}0`, `{t}1`, .. to their numbers, with one record for each remainder by three.
async fn fill(node: &Rc<Node>, count: usize) {
    for first in 0..3 {
        let pairs =
            (first..count).step_by(3).flat_map(|key| [format!("{{t}}{key}"), key.to_string()]);
        let words: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
        assert_eq!(
            common::run(node, &words.iter().map(String::as_str).collect::<Vec<_>>()).await,
            Reply::OK
        );
    }
}

async fn transaction(node: &Rc<Node>, lines: impl IntoIterator<Item = String>) -> Reply {
    let command =
        |line: String| OwnedCommand::of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let commands = lines.into_iter().map(command);
    common::reply(node.start_transaction(
        KEYSPACE_DEFAULT,
        common::statements(commands),
        &[],
        &PipelineOrder::new(),
    ))
    .await
}

fn read_count(node: &Node) -> u64 {
    let status = node.storage.engine().status();
    status.device_reads + status.memory_reads
}

fn numbers(count: usize) -> Reply {
    Reply::Array((0..count).map(|key| Reply::bulk(key.to_string())).collect())
}

/// A record is read once for all its values, both by one command and by a transaction.
#[test]
fn values_of_one_record_are_read_together() {
    runtime::block_on(async {
        let node = node().await;
        fill(&node, 300).await;
        let keys: Vec<String> = (0..300).map(|key| format!("{{t}}{key}")).collect();
        let words: Vec<&str> =
            std::iter::once("MGET").chain(keys.iter().map(String::as_str)).collect();
        assert_eq!(common::run(&node, &words).await, numbers(300));
        assert_eq!(read_count(&node), 3);
        let gets = keys.iter().map(|key| format!("GET {key}"));
        assert_eq!(transaction(&node, gets).await, numbers(300));
        assert_eq!(read_count(&node), 6);
    });
}

/// A transaction with a small reply cannot load an unbounded amount of values into memory.
#[test]
fn the_bytes_that_a_transaction_fetches_are_limited() {
    runtime::block_on(async {
        let node = node().await;
        for key in 0..40 {
            common::run(&node, &["SET", &format!("{{t}}{key}"), &"x".repeat(1_000_000)]).await;
        }
        let getranges = |count| (0..count).map(|key| format!("GETRANGE {{t}}{key} 999999 999999"));
        assert_eq!(
            transaction(&node, getranges(20)).await,
            Reply::Array(vec![Reply::bulk("x"); 20])
        );
        let before = read_count(&node);
        let Reply::Error(refusal) = transaction(&node, getranges(40)).await else {
            panic!("the transaction was not refused")
        };
        assert!(refusal.starts_with("ERR the transaction needs 40000000 bytes"), "{refusal}");
        assert_eq!(read_count(&node), before);
    });
}

/// Only a transaction's final values count against its size, and they are read back from the log.
#[test]
fn values_that_a_transaction_replaces_are_not_written() {
    runtime::block_on(async {
        let node = node().await;
        let lines = ["SETRANGE k 899999 x", "EXPIRE k 100", "APPEND k y", "GETRANGE k 899999 -1"];
        let replies = [
            Reply::Integer(900_000),
            Reply::Integer(1),
            Reply::Integer(900_001),
            Reply::bulk("xy"),
        ];
        assert_eq!(
            transaction(&node, lines.map(str::to_owned)).await,
            Reply::Array(replies.to_vec())
        );
        assert_eq!(common::run(&node, &["GETRANGE", "k", "899999", "-1"]).await, Reply::bulk("xy"));
        common::run(&node, &["SET", "k", &"x".repeat(900_001)]).await;
        let copies = transaction(&node, vec!["COPY k {k}2 REPLACE".to_owned(); 3]).await;
        assert_eq!(copies, Reply::Array(vec![Reply::Integer(1); 3]));
        let oversized = transaction(&node, vec!["COPY k {k}2 REPLACE".to_owned(); 5000]).await;
        assert!(
            matches!(&oversized, Reply::Error(text) if text.contains("including overwritten values")),
            "{oversized:?}"
        );
        assert_eq!(common::run(&node, &["STRLEN", "k"]).await, Reply::Integer(900_001));
    });
}
