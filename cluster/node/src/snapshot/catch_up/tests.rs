use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;

#[test]
fn no_more_is_read_than_a_part_holds() {
    let count = |size| to_be_read([Location { segment: 1, offset: 0, size }; 16].into_iter()).len();
    assert_eq!([100, 300_000, 1 << 20, 2 << 20].map(count), [16, 3, 1, 1]);
}

/// Goal: who lags all the time holds back what it lacks, and not all that was written since it began to. Method: one
/// key is written over and over, by rounds that end with a checkpoint; the laggard is one round behind.
#[test]
fn what_a_laggard_has_got_is_given_back() {
    runtime::block_on(async {
        let mut config = common::config(&common::cluster(1, 1), 0);
        config.engine.segment_size = 64 << 10;
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let (mut hold, value) = (Hold::new(&node.catch_up, 1), "v".repeat(40 << 10));
        let next = || node.groups.get(1).machine().applied.next();
        let mut held_max = 0;
        for _ in 0..12 {
            let first = next();
            // Each takes a segment; eight of them are a reason to give some back.
            while next().0 < first.0 + 12 || 8 <= node.storage.engine().segments().count() {
                assert_eq!(common::run(&node, &["SET", "key", &value]).await, Reply::OK);
                runtime::sleep(Duration::from_millis(10)).await;
                assert!(next().0 < 2_000, "nothing is given up");
            }
            hold.move_to(first);
            assert!(node.catch_up.read_entries(1, first).await.is_some(), "it lacks this");
            held_max = held_max.max(node.storage.engine().retired_count() as u64);
        }
        assert!((1..next().0 / 2).contains(&held_max), "{held_max} segments of {:?}", next());
    });
}
