use std::cell::Cell;
use std::rc::Rc;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_runtime as runtime;

use super::*;
use crate::api::{KEYSPACE_DEFAULT, PipelineOrder};
use crate::common;
use crate::server::Node;

async fn node() -> Rc<Node> {
    let config = common::config(&common::cluster(1, 1), 0);
    let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
    common::serving(&[&node]).await;
    node
}

/// Sets `count` keys in one hash slot.
async fn set_many(node: &Rc<Node>, name: &str, count: usize) {
    let keys: Vec<String> = (0..count).map(|number| format!("{{t}}{name}-{number}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "v"]);
    let words: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
    assert_eq!(common::run(node, &words).await, Reply::OK);
}

/// A counter starts at one million and is incremented throughout. It sorts after enough keys to
/// fill several entries.
#[test]
fn flushdb_deletes_a_key_that_is_written_continuously() {
    runtime::block_on(async {
        let node = node().await;
        set_many(&node, "old", 4 * COUNT_MAX).await;
        assert!(slots::slot(b"t") < slots::slot(b"{x}"));
        assert_eq!(common::run(&node, &["SET", "{x}", "1000000"]).await, Reply::OK);
        let is_running = Rc::new(Cell::new(true));
        let incrementer = runtime::spawn({
            let node = Rc::clone(&node);
            let is_running = Rc::clone(&is_running);
            async move {
                while is_running.get() {
                    common::run(&node, &["INCR", "{x}"]).await;
                }
            }
        });
        assert_eq!(common::run(&node, &["FLUSHDB"]).await, Reply::OK);
        is_running.set(false);
        incrementer.await;
        let count = common::run(&node, &["INCR", "{x}"]).await;
        assert!(matches!(count, Reply::Integer(1..1_000_000)), "{count:?}");
        assert_eq!(common::run(&node, &["DBSIZE"]).await, Reply::Integer(1));
    });
}

/// A `RENAME` is proposed but not applied when `FLUSHDB` is evaluated. The value must not survive
/// under its new key.
#[test]
fn flushdb_deletes_proposed_keys() {
    runtime::block_on(async {
        let node = node().await;
        assert_eq!(common::run(&node, &["SET", "a", "old"]).await, Reply::OK);
        let renamed =
            common::begin(&node, KEYSPACE_DEFAULT, &["RENAME", "a", "{a}b"], &PipelineOrder::new());
        assert_eq!(common::run(&node, &["FLUSHDB"]).await, Reply::OK);
        assert_eq!(renamed.await, Reply::OK);
        assert_eq!(common::run(&node, &["DBSIZE"]).await, Reply::Integer(0));
    });
}

/// The steps are evaluated but not applied, as if every key were rewritten right after its
/// deletion. The command must still visit every key and finish.
#[test]
fn flushdb_finishes_under_continuous_writes() {
    runtime::block_on(async {
        let node = node().await;
        set_many(&node, "new", 2 * COUNT_MAX + 5).await;
        let store = node.storage.store();
        let overlay = Overlay::default();
        let run_step =
            |from| step(&store, &overlay, node.context.slots_of(1), LogIndex(0), from).unwrap();
        let mut keys = Vec::new();
        let mut from = Some(0);
        let mut step_count = 0;
        while let Some(cursor) = from {
            let (Reply::Array(parts), writes) = run_step(cursor) else {
                panic!("expected an array")
            };
            keys.extend(writes.iter().map(|write| write.key().clone()));
            from = if let [_, Reply::Integer(next)] = parts[..] { Some(next as u64) } else { None };
            step_count += 1;
            assert!(step_count <= 3);
        }
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), 2 * COUNT_MAX + 5);
    });
}
