//! The conditions of a node's own disk and memory begin and end with their cause.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::{ConditionKind, KEYSPACE_DEFAULT, PipelineOrder};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::common::slow::SlowDisk;
use crate::common::{begin, cluster, config, run, serving};

/// Waits until the node reports a condition of this kind, or until it no longer does.
pub(crate) async fn wait_for_condition(node: &Rc<Node>, kind: ConditionKind, is_active: bool) {
    let changed = async {
        while node.conditions().iter().any(|condition| condition.kind == kind) != is_active {
            runtime::sleep(Duration::from_millis(20)).await;
        }
    };
    let result = runtime::timeout(Duration::from_secs(30), changed).await;
    assert!(result.is_ok(), "{kind:?} active: {is_active}? {:?}", node.conditions());
}

#[test]
fn full_memory_is_reported_until_keys_are_deleted() {
    runtime::block_on(async {
        let mut config = config(&cluster(1, 1), 0);
        config.default_memory_bytes = 4 << 20;
        config.default_ordered = true; // Its keys are never spilled.
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        serving(&[&node]).await;
        for index in 0.. {
            assert!(index < 5_000, "no write was refused");
            let reply = run(&node, &["SET", &format!("{{tag}}{index:4000}"), "v"]).await;
            if reply != Reply::OK {
                assert_eq!(reply.error_kind(), Some(ErrorKind::OutOfMemory), "{reply:?}");
                break;
            }
        }
        wait_for_condition(&node, ConditionKind::MemoryFull, true).await;
        assert_eq!(run(&node, &["FLUSHDB"]).await, Reply::OK);
        wait_for_condition(&node, ConditionKind::MemoryFull, false).await;
    });
}

#[test]
fn a_stalled_disk_is_reported_until_it_writes_again() {
    runtime::block_on(async {
        let mut disk = SlowDisk::default();
        let node = Node::start(config(&cluster(1, 1), 0), Box::new(disk.clone())).await.unwrap();
        serving(&[&node]).await;
        assert_eq!(run(&node, &["SET", "key", "1"]).await, Reply::OK);
        disk.hold(false);
        let write = begin(&node, KEYSPACE_DEFAULT, &["SET", "key", "2"], &PipelineOrder::new());
        drop(runtime::spawn(write));
        wait_for_condition(&node, ConditionKind::DiskStalled, true).await;
        disk.release();
        wait_for_condition(&node, ConditionKind::DiskStalled, false).await;
    });
}
