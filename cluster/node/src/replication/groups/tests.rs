use evenkeel_core::placement::slots;
use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::common;
use crate::config::NodeConfig;
use crate::server::Node;

/// The bound covers all groups together, and only the group with the most locations loses them. Two
/// shards each have a follower that needs every entry.
#[test]
fn entry_location_limit_releases_the_largest_group() {
    runtime::block_on(async {
        let config = NodeConfig { history_max: 0, ..common::config(&common::cluster(1, 2), 0) };
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let set = async |number: u32, count| {
            let mut keys = (0..).map(|key| format!("{key}"));
            let key = keys.find(|key| {
                node.context.default_shards().group_of(slots::slot(key.as_bytes())) == number
            });
            for _ in 0..count {
                common::run(&node, &["SET", key.as_ref().unwrap(), "v"]).await;
            }
        };
        for (number, count) in [(1, 10), (2, 20)] {
            set(number, 1).await; // Opens the client session.
            let lagging_follower = Rc::new(LaggingFollower::default());
            lagging_follower.note_snapshot(node.groups.get(number).machine.applied);
            node.groups.get_mut(number).lagging_followers.insert(ReplicaId(9), lagging_follower);
            set(number, count).await;
        }
        let lens = || [1, 2].map(|number| node.groups.get(number).entry_locations.len());
        node.groups.limit_entry_locations(30);
        assert_eq!(lens(), [10, 20]);
        node.groups.limit_entry_locations(29);
        set(2, 5).await;
        assert_eq!(lens(), [10, 0]);
    });
}
