//! `cluster.auto_join`: grows a cluster without an operator's commands. A member admits every node
//! that asks. If the rebalancer is off, the new node then requests its share of the replicas.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::ShardState;
use evenkeel_node::node::Node;
use evenkeel_runtime::{either, sleep};
use tracing::{debug, info, warn};

use crate::config::Config;

const INTERVAL: Duration = Duration::from_millis(500);
/// Delay after a refused admission, such as one beyond the limit on members.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

/// Runs for as long as the node does. `was_empty` says that it has started without data.
pub(super) async fn run(config: &Config, node: &Rc<Node>, was_empty: bool) -> ! {
    if !config.cluster.auto_join {
        std::future::pending().await
    }
    let take_share = async {
        // A node with data and without replicas was drained, and must stay empty.
        if was_empty && !has_replicas(config, node) {
            balance(node, false).await;
        }
        std::future::pending::<!>().await
    };
    match either(take_share, admit(node)).await {}
}

async fn admit(node: &Rc<Node>) -> ! {
    loop {
        for name in node.join_requests() {
            match node.expect_node(&name).await {
                Ok(_epoch) => info!(name, "admitted a new node (`cluster.auto_join`)"),
                Err(error) => {
                    warn!(name, error, "cannot admit a new node");
                    sleep(REFUSAL_PAUSE).await;
                }
            }
        }
        sleep(INTERVAL).await;
    }
}

fn has_replicas(config: &Config, node: &Node) -> bool {
    node.node_states().iter().any(|state| state.name == config.node.name && state.votes != 0)
}

/// Spreads the replicas, and then the leaders. Unless `is_urgent`, it leaves that to the rebalancer if that is on.
pub(super) async fn balance(node: &Rc<Node>, is_urgent: bool) {
    while let settings = node.rebalancer_status().settings
        && (is_urgent || !settings.is_enabled)
    {
        // Planning while a member is away or another new node's moves are running would move
        // replicas twice.
        if node.node_states().iter().all(|state| state.is_connected) && is_settled(node).await {
            match node.balance(&Vec::from_iter(settings.excluded)).await {
                Ok(decided) if decided.votes_moved == 0 => {
                    return info!("this node has its share of the replicas and leaders");
                }
                Ok(decided) => {
                    info!(replicas = decided.votes_moved, "moving replicas to new nodes")
                }
                Err(error) => debug!(error, "cannot balance the cluster yet"),
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn is_settled(node: &Rc<Node>) -> bool {
    for keyspace in node.keyspaces().into_iter().filter(|keyspace| keyspace.mode.uses_consensus()) {
        let states = Rc::clone(node).keyspace_shard_states(keyspace.number).await;
        if !states.is_ok_and(|states| states.iter().all(ShardState::is_settled)) {
            return false;
        }
    }
    true
}
