use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::PipelineOrder;
use evenkeel_runtime as runtime;

use super::*;
use crate::api::KEYSPACE_DEFAULT;
use crate::common;
use crate::encoding::entry::CONDITION_COUNT_MAX;
use crate::server::Node;

/// Returns the key's expiry time. On a busy machine the key can expire before that time is read.
async fn set_with_short_ttl(node: &Rc<Node>, key: &str) -> u64 {
    for ttl_ms in ["5", "50", "500", "5000"] {
        assert_eq!(common::run(node, &["SET", key, "v", "PX", ttl_ms]).await, Reply::OK);
        if let Reply::Integer(time_ms @ 0..) = common::run(node, &["PEXPIRETIME", key]).await {
            return time_ms as u64;
        }
    }
    panic!("the key has no expiry time");
}

/// A key that was reported as expired must stay expired under any later leader. Keys are polled
/// through the normal and the fast path until they expire, and by then the applied time must have
/// reached their expiry.
#[test]
fn key_is_reported_expired_only_after_the_time_is_committed() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for index in 0..20 {
            let key = format!("key-{index}");
            let expires_at_ms = set_with_short_ttl(&node, &key).await;
            let fast_path = || {
                node.fast_get(KEYSPACE_DEFAULT, key.as_bytes(), &PipelineOrder::new(), |value| {
                    value.is_none()
                })
            };
            loop {
                let is_expired = match index % 2 {
                    0 => common::run(&node, &["GET", &key]).await == Reply::Null,
                    _ => fast_path() == Some(true),
                };
                if is_expired {
                    break;
                }
                runtime::sleep(Duration::from_millis(1)).await;
            }
            assert!(expires_at_ms <= node.groups.get(1).machine.time_ms);
        }
    });
}

/// A `DEL` of absent keys needs an entry only after a pending write of its connection to the same
/// hash slot. It may have more keys than an entry has conditions.
#[test]
fn no_op_write_keeps_its_pipeline_order() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        assert_eq!(common::run(&node, &["SET", "{s}a", "1"]).await, Reply::OK);
        let keys: Vec<_> = (0..=CONDITION_COUNT_MAX).map(|key| format!("{{s}}{key}")).collect();
        let entries_of = async |is_behind: bool, key_count: usize| {
            let order = PipelineOrder::new();
            let before = node.groups.get(1).machine.applied.0;
            let set = is_behind
                .then(|| runtime::spawn(common::begin(&node, 0, &["SET", "{s}a", "2"], &order)));
            let arguments: Vec<_> =
                ["DEL"].into_iter().chain(keys[..key_count].iter().map(String::as_str)).collect();
            assert_eq!(common::begin(&node, 0, &arguments, &order).await, Reply::Integer(0));
            assert!(set.is_none_or(|set| set.is_finished()));
            node.groups.get(1).machine.applied.0 - before
        };
        assert_eq!(entries_of(false, 1).await, 0);
        assert_eq!(entries_of(true, 1).await, 2);
        assert_eq!(entries_of(true, keys.len()).await, 2);
    });
}
