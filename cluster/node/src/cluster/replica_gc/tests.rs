use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::common;
use crate::server::Node;

async fn start_all(node_count: usize) -> Vec<Rc<Node>> {
    let cluster = common::cluster(node_count, 1);
    let start = |index| {
        runtime::spawn(Node::start(common::config(&cluster, index), Box::new(MemoryDisk::new())))
    };
    let mut nodes = Vec::new();
    for node in (0..node_count).map(start).collect::<Vec<_>>() {
        nodes.push(node.await.unwrap().unwrap());
    }
    common::serving(&nodes.iter().collect::<Vec<_>>()).await;
    nodes
}

/// After a power loss, the voters know that an index is committed only from later entries. Without
/// them they would wait for the votes of the replica that has discarded its data.
#[test]
fn data_is_released_only_after_two_later_entries_are_committed() {
    runtime::block_on(async {
        let node = start_all(1).await.remove(0);
        let confirmed = node.admin.confirm_replicated_elsewhere(1).await.unwrap();
        assert!(confirmed.0 + 2 <= node.groups.get(1).machine().applied.0);
    });
}

/// Such a replica hears of no later leader, so it would forward requests to this one forever.
#[test]
fn a_replica_that_has_discarded_its_data_knows_no_leader() {
    runtime::block_on(async {
        let nodes = start_all(4).await;
        assert_eq!(common::run(&nodes[0], &["SET", "key", "value"]).await, Reply::OK);
        let follows =
            |node: &&Rc<Node>| node.placement.is_voter(1) && !node.groups.get(1).is_leader();
        let follower = nodes.iter().find(follows).unwrap();
        let wait_for_keys = async |count| {
            while follower.status().keyspaces[0].keys != count {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        let drained = async {
            wait_for_keys(1).await;
            assert!(follower.groups.get(1).leader().is_some());
            follower.admin.drain_node(&follower.context.config().name).await.unwrap();
            wait_for_keys(0).await;
            // The keys are deleted before the replica is reset.
            while follower.groups.get(1).is_installing() {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(20), drained).await.expect("the data is discarded");
        assert_eq!(follower.groups.get(1).leader(), None);
    });
}
