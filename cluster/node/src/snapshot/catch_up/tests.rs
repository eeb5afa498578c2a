use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;

#[test]
fn log_fetch_reads_no_more_than_its_size_limit() {
    let count = |size| {
        limit_to_fetch_size([Location { segment: 1, offset: 0, size }; 16].into_iter()).len()
    };
    assert_eq!([100, 300_000, 1 << 20, 2 << 20].map(count), [16, 3, 1, 1]);
}

/// A follower that always lags pins only what it still needs. One key is overwritten in rounds that
/// each end with a checkpoint, and the follower stays one round behind.
#[test]
fn pins_advance_with_the_lagging_follower() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        config.engine.segment_size = 64 << 10;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let mut pins = LogPins::new(&node.catch_up, 1);
        let value = "v".repeat(40 << 10);
        let next = || node.groups.get(1).machine().applied.next();
        let mut retired_max = 0;
        for _ in 0..12 {
            let first = next();
            // Each write takes a segment, and eight segments trigger compaction.
            while next().0 < first.0 + 12 || 8 <= node.storage.engine().segments().count() {
                assert_eq!(common::run(&node, &["SET", "key", &value]).await, Reply::OK);
                runtime::sleep(Duration::from_millis(10)).await;
                assert!(next().0 < 2_000, "compaction frees no segment");
            }
            pins.advance_to(first);
            assert!(
                node.catch_up.read_entries(1, first).await.is_some(),
                "needed entries are kept"
            );
            retired_max = retired_max.max(node.storage.engine().retired_count() as u64);
        }
        assert!((1..next().0 / 2).contains(&retired_max), "{retired_max} segments of {:?}", next());
    });
}
