use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::common;
use crate::server::Node;

fn request_value(node: &Rc<Node>, version: u64) -> Option<Reply> {
    let task = Task::Value { key: Bytes::from_static(b"key"), version };
    match node
        .fetcher
        .attempt_value(node.context.default_shards().group_of(slots::slot(b"key")), &task)
    {
        Some(Attempt::Answered(reply)) => Some(reply),
        Some(Attempt::Unserved(Unserved::Busy)) => None,
        _ => panic!("expected a reply or `Busy`"),
    }
}

/// A replica that is ahead or behind answers `Busy`. A null reply would mean that the value is
/// corrupt.
#[test]
fn replica_supplies_only_the_requested_version() {
    runtime::block_on(async {
        let config = common::config(&common::cluster(1, 1), 0);
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        for value in ["old", "new"] {
            assert_eq!(common::run(&node, &["SET", "key", value]).await, Reply::OK);
        }
        let version = {
            let store = node.storage.store();
            store.peek(slots::slot(b"key"), b"key").unwrap().version
        };
        assert_eq!(request_value(&node, version), Some(Reply::bulk("new")));
        assert_eq!(request_value(&node, version - 1), None, "the version is overwritten");
        let applied = node.groups.get(1).machine.applied.0;
        assert_eq!(request_value(&node, applied + 1), None, "the version is not applied yet");
    });
}
