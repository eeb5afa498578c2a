use evenkeel_core::placement::slots;
use evenkeel_engine::disk::memory::MemoryDisk;

use super::*;
use crate::common;
use crate::config::NodeConfig;
use crate::server::Node;

/// Goal: what a node holds for laggards does not grow with the number of its groups, and no more of them pay for that
/// than must. Method: two shards with somebody who needs everything.
#[test]
fn the_longest_history_is_given_up() {
    runtime::block_on(async {
        let config = NodeConfig { history_max: 0, ..common::config(&common::cluster(1, 2), 0) };
        let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
        common::serving(&[&node]).await;
        let set = async |number: u32, count| {
            let mut keys = (0..).map(|key| format!("{key}"));
            let key = keys.find(|key| node.context.group_of(slots::slot(key.as_bytes())) == number);
            for _ in 0..count {
                common::run(&node, &["SET", key.as_ref().unwrap(), "v"]).await;
            }
        };
        for (number, count) in [(1, 10), (2, 20)] {
            set(number, 1).await; // Its session is open.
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
