use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::{Execution, KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::command::codec;
use crate::common;
use crate::evaluation::reply_too_large;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;
use crate::types::bitmap::Operator;

fn transaction(lines: &[&str]) -> Vec<OwnedCommand> {
    let command =
        |line: &&str| OwnedCommand::of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    lines.iter().map(command).collect()
}

#[test]
fn the_estimate_for_a_page_does_not_grow_with_its_strings() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
        for key in keys {
            assert_eq!(common::run(&node, &["SET", key, &"v".repeat(500_000)]).await, Reply::OK);
        }

        let query = codec::string_page(Operator::Or, 0, &keys.map(str::as_bytes));
        let size = node.reply_sizes.of_request(&Request::new(0, Task::Command(query)));

        assert!((2 << 20..3 << 20).contains(&size), "{size}");
    });
}

/// Reads 16 values of almost 1 MiB: across shards, within one shard, and in a transaction. No reply
/// may exceed `REPLY_SIZE_MAX`.
#[test]
fn the_reply_limit_applies_to_merged_replies() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 16), 0);
        let engine = evenkeel_engine::Options { segment_size: 8 << 20, ..Default::default() };
        let config = crate::config::NodeConfig { engine, ..config };
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let value = "v".repeat(1_000_000);
        let keys: Vec<String> = (0..16).map(|index| format!("key-{index}")).collect();
        for key in &keys {
            assert_eq!(common::run(&node, &["SET", key, &value]).await, Reply::OK);
        }
        let words: Vec<&[u8]> =
            [&b"MGET"[..]].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
        let mget = async |words: &[&[u8]]| {
            let mget = common::invocation(OwnedCommand::of(words));
            let shards = node.context.default_shards();
            match node.router.mget_in_pieces(shards, &mget.borrowed(), &PipelineOrder::new()) {
                Some(Execution::Pending(reply)) => Some(reply.await),
                Some(Execution::Done(_)) => panic!("expected a pending reply"),
                None => None,
            }
        };
        assert_eq!(mget(&words).await, Some(reply_too_large()));
        assert_eq!(mget(&words[..15]).await, None, "15 values always fit");
        assert_eq!(common::run(&node, &["SET", "key-0", "small"]).await, Reply::OK);
        assert_eq!(mget(&words).await, None, "16 values fit if one is small");

        let together: Vec<String> = [String::from("MGET")]
            .into_iter()
            .chain((0..16).map(|index| format!("{{one}}{index}")))
            .collect();
        for key in &together[1..] {
            assert_eq!(common::run(&node, &["SET", key, &value]).await, Reply::OK);
        }
        let words: Vec<&str> = together.iter().map(String::as_str).collect();
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        assert_eq!(mget(&bytes).await, None, "a single shard is read atomically");
        assert_eq!(common::run(&node, &words).await, reply_too_large());

        let reads = transaction(&["GET key-1"; 17]);
        assert_eq!(exec(&node, &reads, &PipelineOrder::new()).await, reply_too_large());
        assert!(matches!(exec(&node, &reads[..15], &PipelineOrder::new()).await, Reply::Array(_)));
    });
}

/// Starts a transaction in `default` without waiting for the future to be polled.
fn exec(
    node: &Rc<Node>,
    commands: &[OwnedCommand],
    order: &PipelineOrder,
) -> impl Future<Output = Reply> + use<> {
    common::reply(node.start_transaction(
        KEYSPACE_DEFAULT,
        common::statements(commands.to_vec()),
        &[],
        order,
    ))
}

async fn node_with_large_segments() -> Rc<Node> {
    let engine = evenkeel_engine::Options { segment_size: 8 << 20, ..Default::default() };
    let config = crate::config::NodeConfig { engine, ..common::config(&common::cluster(1, 1), 0) };
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// The write that makes the key large is still queued behind `FLUSHDB` when the transaction
/// arrives.
#[test]
fn reply_size_is_checked_when_a_transaction_is_evaluated() {
    runtime::block_on(async {
        let node = node_with_large_segments().await;
        let order = PipelineOrder::new();
        let begin = |words| common::begin(&node, KEYSPACE_DEFAULT, words, &order);
        let flush = begin(&["FLUSHDB"]);
        let grow = begin(&["SETRANGE", "k", "1048575", "x"]);
        let reads = exec(&node, &transaction(&["GET k"; 16]), &order);
        assert_eq!((flush.await, grow.await), (Reply::OK, Reply::Integer(1 << 20)));
        assert!(reads.await == reply_too_large());
    });
}

/// The transaction would write 150 MiB. The error shows that evaluation stopped at 2 MiB.
#[test]
fn a_transaction_stops_at_the_entry_size_limit() {
    runtime::block_on(async {
        let node = node_with_large_segments().await;
        common::run(&node, &["SET", "k", &"x".repeat(VALUE_SIZE_MAX)]).await;
        let lines: Vec<String> = (0..150).map(|key| format!("COPY k {{k}}{key}")).collect();
        let commands = transaction(&lines.iter().map(String::as_str).collect::<Vec<_>>());
        let Reply::Error(text) = exec(&node, &commands, &PipelineOrder::new()).await else {
            panic!("expected an error");
        };
        assert!(text.starts_with("ERR the request writes 2097"), "{text}");
        assert_eq!(common::run(&node, &["EXISTS", "{k}0"]).await, Reply::Integer(0));
    });
}

#[test]
fn a_transaction_in_cache_is_refused_before_it_changes_anything() {
    runtime::block_on(async {
        let node =
            Node::start(common::config(&common::cluster(1, 1), 0), Box::new(MemoryDisk::new()));
        let node = node.await.unwrap();
        let large = format!("SET k {}", "v".repeat(1_000_000));
        let commands: Vec<&str> = ["INCR count", &large].into_iter().chain(["GET k"; 17]).collect();
        let exec = |commands: &[&str]| match node.start_transaction(
            KEYSPACE_CACHE,
            common::statements(transaction(commands)),
            &[],
            &PipelineOrder::new(),
        ) {
            Execution::Done(reply) => reply,
            Execution::Pending(_) => panic!("the cache never waits"),
        };
        assert_eq!(exec(&commands), reply_too_large());
        assert_eq!(exec(&["GET count"]), Reply::Array(vec![Reply::Null]));
        assert!(matches!(exec(&commands[..17]), Reply::Array(replies) if replies.len() == 17));
    });
}
