use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::api::Execution;
use crate::command::{refuse_transaction, reply_too_large};
use crate::common;
use crate::pipeline::PipelineOrder;
use crate::server::Node;

fn transaction(lines: &[&str]) -> Vec<OwnedCommand> {
    let command =
        |line: &&str| OwnedCommand::of(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    lines.iter().map(command).collect()
}

/// Goal: a transaction is judged by what its own commands leave behind. Method: each is followed by sixteen looks at
/// the key; whole values of a MiB are too much, halves are not.
#[test]
fn a_transaction_is_refused_by_what_it_would_return() {
    let [large, half] = [1, 2].map(|share| "v".repeat(VALUE_SIZE_MAX / share));
    let is_refused = |first: &str, size_before: usize| {
        let first = first.replace("LARGE", &large).replace("HALF", &half);
        let lines: Vec<&str> = [&first[..]].into_iter().chain(["GET k"; 16]).collect();
        refuse_transaction(&transaction(&lines), |_| size_before).is_some()
    };
    for (first, size_before, expected) in [
        ("GET other", 100, false),
        ("GET other", VALUE_SIZE_MAX, true),
        ("SET k LARGE", 0, true),
        ("SET k HALF", VALUE_SIZE_MAX, false),
        ("SET k HALF NX", VALUE_SIZE_MAX, true),
        ("SETNX k LARGE", 0, true),
        ("MSET a 1 k LARGE", 0, true),
        ("APPEND k HALF", VALUE_SIZE_MAX / 2, true),
        ("SETRANGE k 1048575 x", 0, true),
        ("SETRANGE k 10 x", 10, false),
        ("INCR k", 1, false),
        ("DEL k", VALUE_SIZE_MAX, false),
        ("GETDEL k", VALUE_SIZE_MAX, false),
    ] {
        assert_eq!(is_refused(first, size_before), expected, "{first} after {size_before}");
    }
    // A part of a value counts as what it is.
    let parts = |line| refuse_transaction(&transaction(&[line; 17]), |_| VALUE_SIZE_MAX).is_some();
    assert!(!parts("GETRANGE k 0 99") && !parts("GETRANGE k -9 -1") && parts("GETRANGE k 0 -1"));
    let lines =
        [format!("SET a {large}"), "COPY a k".to_owned(), format!("MGET{}", " k".repeat(16))];
    assert!(
        refuse_transaction(&transaction(&lines.each_ref().map(|line| &line[..])), |_| 0).is_some()
    );
}

/// Goal: no reply is larger than `reply_size_max`, and nothing was done for one that would be. Method: sixteen values
/// of nearly a MiB in shards of their own; asked for together, and one by one in a transaction.
#[test]
fn what_is_put_together_is_bounded_as_a_whole() {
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
            let owned = OwnedCommand::of(words);
            let arguments = owned.arguments();
            match node.mget_in_pieces(&parse(&arguments).unwrap(), &PipelineOrder::new()) {
                Some(Execution::Pending(reply)) => Some(reply.await),
                Some(Execution::Done(_)) => panic!("it takes a while"),
                None => None,
            }
        };
        assert_eq!(mget(&words).await, Some(reply_too_large()));
        assert_eq!(mget(&words[..15]).await, None, "these fit in any case");
        assert_eq!(common::run(&node, &["SET", "key-0", "small"]).await, Reply::OK);
        assert_eq!(mget(&words).await, None, "and so do these now");

        let together: Vec<String> = [String::from("MGET")]
            .into_iter()
            .chain((0..16).map(|index| format!("{{one}}{index}")))
            .collect();
        for key in &together[1..] {
            assert_eq!(common::run(&node, &["SET", key, &value]).await, Reply::OK);
        }
        let words: Vec<&str> = together.iter().map(String::as_str).collect();
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        assert_eq!(mget(&bytes).await, None, "one shard answers as of one moment");
        assert_eq!(common::run(&node, &words).await, reply_too_large());

        let looks = transaction(&["GET key-1"; 16]);
        assert_eq!(exec(&node, &looks, &PipelineOrder::new()).await, reply_too_large());
        assert!(matches!(exec(&node, &looks[..15], &PipelineOrder::new()).await, Reply::Array(_)));
    });
}

/// Begins a transaction in `default` at once.
fn exec(
    node: &Rc<Node>,
    commands: &[OwnedCommand],
    order: &PipelineOrder,
) -> impl Future<Output = Reply> + use<> {
    common::reply(node.transaction(KEYSPACE_DEFAULT, commands.to_vec(), &[], order))
}

async fn roomy_node() -> Rc<Node> {
    let engine = evenkeel_engine::Options { segment_size: 8 << 20, ..Default::default() };
    let config = crate::config::NodeConfig { engine, ..common::config(&common::cluster(1, 1), 0) };
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// Goal: a transaction is judged by what there is when its turn has come. Method: what makes its key large waits
/// before it, for a flush.
#[test]
fn a_transaction_is_judged_when_it_is_evaluated() {
    runtime::block_on(async {
        let (node, order) = (roomy_node().await, PipelineOrder::new());
        let begin = |words| common::begin(&node, KEYSPACE_DEFAULT, words, &order);
        let (flush, grow) = (begin(&["FLUSHDB"]), begin(&["SETRANGE", "k", "1048575", "x"]));
        let looks = exec(&node, &transaction(&["GET k"; 16]), &order);
        assert_eq!((flush.await, grow.await), (Reply::OK, Reply::Integer(1 << 20)));
        assert!(looks.await == reply_too_large());
    });
}

/// Goal: a transaction that writes too much is refused before it has made all of that. Method: 150 MiB; the refusal
/// says that it got to two.
#[test]
fn a_transaction_stops_at_what_fits_an_entry() {
    runtime::block_on(async {
        let node = roomy_node().await;
        let lines: Vec<String> =
            (0..150).map(|key| format!("SETRANGE {{k}}{key} 1048575 x")).collect();
        let commands = transaction(&lines.iter().map(String::as_str).collect::<Vec<_>>());
        let Reply::Error(text) = exec(&node, &commands, &PipelineOrder::new()).await else {
            panic!("it is refused");
        };
        assert!(text.starts_with("ERR the request writes 2097"), "{text}");
        assert_eq!(common::run(&node, &["EXISTS", "{k}0"]).await, Reply::Integer(0));
    });
}

/// Goal: in `cache`, where commands take effect one by one, a transaction is refused before the first.
#[test]
fn a_transaction_in_cache_is_refused_before_it_changes_anything() {
    runtime::block_on(async {
        let node =
            Node::start(common::config(&common::cluster(1, 1), 0), Box::new(MemoryDisk::new()));
        let node = node.await.unwrap();
        let large = format!("SET k {}", "v".repeat(1_000_000));
        let commands: Vec<&str> = ["INCR count", &large].into_iter().chain(["GET k"; 16]).collect();
        let exec = |commands: &[&str]| match node.transaction(
            KEYSPACE_CACHE,
            transaction(commands),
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
