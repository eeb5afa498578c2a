use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::PipelineOrder;
use evenkeel_runtime as runtime;

use super::*;
use crate::common;
use crate::encoding::entry::CONDITION_COUNT_MAX;
use crate::server::Node;

/// Goal: who hears that a key is gone hears what the next leader would say, whatever its clock. Method: keys that end
/// soon, asked for by either way until they are gone; the entries applied by then must say that it is so late.
#[test]
fn a_key_is_gone_once_the_log_says_that_it_is_so_late() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for index in 0..20 {
            let key = format!("key-{index}");
            assert_eq!(common::run(&node, &["SET", &key, "v", "PX", "5"]).await, Reply::OK);
            let Reply::Integer(end_ms) = common::run(&node, &["PEXPIRETIME", &key]).await else {
                panic!("it has an end");
            };
            let at_once =
                || node.get_now(key.as_bytes(), &PipelineOrder::new(), |value| value.is_none());
            loop {
                let is_gone = match index % 2 {
                    0 => common::run(&node, &["GET", &key]).await == Reply::Null,
                    _ => at_once() == Some(true),
                };
                if is_gone {
                    break;
                }
                runtime::sleep(Duration::from_millis(1)).await;
            }
            assert!(end_ms as u64 <= node.groups.get(1).machine.time_ms);
        }
    });
}

/// Goal: a write that has nothing to do shares the fate of one before it, and is not refused for what an entry cannot
/// hold. Method: deletions of keys that are not there, behind a write to their slot and by themselves.
#[test]
fn what_has_nothing_to_do_keeps_its_place() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        assert_eq!(common::run(&node, &["SET", "{s}a", "1"]).await, Reply::OK);
        let keys: Vec<_> = (0..=CONDITION_COUNT_MAX).map(|key| format!("{{s}}{key}")).collect();
        let entries_of = async |is_behind: bool, key_count: usize| {
            let (order, before) = (PipelineOrder::new(), node.groups.get(1).machine.applied.0);
            let set = is_behind
                .then(|| runtime::spawn(common::begin(&node, 0, &["SET", "{s}a", "2"], &order)));
            let words: Vec<_> =
                ["DEL"].into_iter().chain(keys[..key_count].iter().map(String::as_str)).collect();
            assert_eq!(common::begin(&node, 0, &words, &order).await, Reply::Integer(0));
            assert!(set.is_none_or(|set| set.is_finished()));
            node.groups.get(1).machine.applied.0 - before
        };
        assert_eq!(entries_of(false, 1).await, 0);
        assert_eq!(entries_of(true, 1).await, 2);
        assert_eq!(entries_of(true, keys.len()).await, 1);
    });
}
