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

/// Sets so many keys of one hash slot.
async fn set_many(node: &Rc<Node>, name: &str, count: usize) {
    let keys: Vec<String> = (0..count).map(|number| format!("{{t}}{name}-{number}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "v"]);
    let words: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
    assert_eq!(common::run(node, &words).await, Reply::OK);
}

/// Goal: what was there before a flush is gone, though it is written to all the time. Method: a counter that begins
/// at a million, behind keys that take several entries.
#[test]
fn a_counter_begins_anew_after_a_flush() {
    runtime::block_on(async {
        let node = node().await;
        set_many(&node, "old", 4 * COUNT_MAX).await;
        assert!(slots::slot(b"t") < slots::slot(b"{x}"));
        assert_eq!(common::run(&node, &["SET", "{x}", "1000000"]).await, Reply::OK);
        let counts = Rc::new(Cell::new(true));
        let counting = runtime::spawn({
            let (node, counts) = (Rc::clone(&node), Rc::clone(&counts));
            async move {
                while counts.get() {
                    common::run(&node, &["INCR", "{x}"]).await;
                }
            }
        });
        assert_eq!(common::run(&node, &["FLUSHDB"]).await, Reply::OK);
        counts.set(false);
        counting.await;
        let count = common::run(&node, &["INCR", "{x}"]).await;
        assert!(matches!(count, Reply::Integer(1..1_000_000)), "{count:?}");
        assert_eq!(common::run(&node, &["DBSIZE"]).await, Reply::Integer(1));
    });
}

/// Goal: no value gets away under another name. Method: it is renamed, and that is not applied when the flush comes.
#[test]
fn what_is_only_proposed_is_flushed_too() {
    runtime::block_on(async {
        let node = node().await;
        assert_eq!(common::run(&node, &["SET", "a", "old"]).await, Reply::OK);
        let renamed =
            common::begin(&node, KEYSPACE_DEFAULT, &["RENAME", "a", "b"], &PipelineOrder::new());
        assert_eq!(common::run(&node, &["FLUSHDB"]).await, Reply::OK);
        assert_eq!(renamed.await, Reply::OK);
        assert_eq!(common::run(&node, &["DBSIZE"]).await, Reply::Integer(0));
    });
}

/// Goal: a flush ends, and has come to every key, though all are written again as soon as they are gone. Method: its
/// steps are evaluated and not applied.
#[test]
fn whoever_writes_all_the_time_does_not_hold_a_flush_up() {
    runtime::block_on(async {
        let node = node().await;
        set_many(&node, "new", 2 * COUNT_MAX + 5).await;
        let (store, overlay) = (node.storage.store(), Overlay::default());
        let ask =
            |from| step(&store, &overlay, node.context.slots_of(1), LogIndex(0), from).unwrap();
        let (mut keys, mut from, mut step_count) = (Vec::new(), Some(0), 0);
        while from.is_some() {
            let (Reply::Array(said), writes) = ask(from) else { panic!("it has a cursor") };
            keys.extend(writes.iter().map(|write| write.key().clone()));
            from = if let [_, Reply::Integer(next)] = said[..] { Some(next as u64) } else { None };
            step_count += 1;
            assert!(step_count <= 3);
        }
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), 2 * COUNT_MAX + 5);
        assert_eq!(ask(None).0, Reply::Integer(0), "an older release asks until it hears this");
    });
}
