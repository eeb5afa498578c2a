//! HEADER

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::error::RequestError;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Consensus, ReplicaId};
use evenkeel_core::placement::{MapCommand, PlacementMap};
use evenkeel_runtime as runtime;

use crate::api::{NodePlace, NodeState};
use crate::cluster::admin::{Admin, PATIENCE, Placed};
use crate::config::NODE_COUNT_MAX;
use crate::context::PLACEMENT_GROUP;

/// How often it is looked whether a removed node still votes.
const VOTE_PAUSE: Duration = Duration::from_millis(5);

impl Admin {
    /// Lets a node of this name join. Returns the epoch at which it is expected or there.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn expect_node(&self, name: &str) -> Result<u64, RequestError> {
        let command = |map: &PlacementMap| {
            let is_there = map.node_named(name).is_some();
            if is_there || map.expects(name) {
                return Ok(None);
            }
            let count = map.nodes().len() + map.expected().len() + 1;
            if NODE_COUNT_MAX < count {
                return Err(ErrorKind::FailedPrecondition.error(format_args!(
                    "`{name}` would be node {count} of at most {NODE_COUNT_MAX}"
                )));
            }
            Ok(Some(MapCommand::Expect { at_epoch: map.epoch(), name: name.to_owned() }))
        };
        self.change_map(command).await
    }

    /// Removes a node that votes on no shard, or a name that is expected. Returns the epoch at which it
    /// is gone.
    ///
    /// # Errors
    /// As `operate`.
    pub(crate) async fn remove_node(self: &Rc<Self>, name: &str) -> Result<u64, RequestError> {
        if !self.placement.map().expects(name) {
            self.placement.replica_named(name)?;
        }
        let gone = self.placement.map().node_named(name).map(|node| node.replica);
        let end = runtime::clock::monotonic_us() + PATIENCE.as_micros() as u64;
        loop {
            // For the map of before the looking: what changes meanwhile makes it stale.
            let at_epoch = self.placement.map().epoch();
            if !self.placement.map().expects(name) {
                self.check_removal(name).await?;
            }
            let command = MapCommand::Remove { at_epoch, name: name.to_owned() };
            let placed = self.place(&command, end).await?;
            let is_gone = {
                let map = self.placement.map();
                map.node_named(name).is_none() && !map.expects(name)
            };
            // If it was done before, the answer was lost.
            if matches!(placed, Placed::At(_)) || is_gone {
                if let Some(gone) = gone {
                    self.outvote(gone, name, end).await?;
                }
                let here = self.placement.map().epoch();
                return Ok(if let Placed::At(epoch) = placed { epoch } else { here });
            }
        }
    }

    /// Waits until a node that the map has no more has no vote on it either: whoever asked for its removal may switch
    /// it off next, and without its vote nobody could be chosen in its place.
    async fn outvote(&self, gone: ReplicaId, name: &str, end: u64) -> Result<(), RequestError> {
        if self.context.is_self(gone) {
            return Ok(()); // Nobody tells it any more.
        }
        let votes = || {
            let group = self.groups.get(PLACEMENT_GROUP);
            let commit = group.core().status().commit;
            let chosen = group.core().configuration_at(commit);
            chosen.is_some_and(|voters| voters.contains(gone))
        };
        while votes() {
            if end <= runtime::clock::monotonic_us() {
                return Err(ErrorKind::Incomplete.error(format_args!("`{name}` is removed, but too few of the others are up to take its vote on the map \
                     from it: leave it running until they are"
                )));
            }
            runtime::sleep(VOTE_PAUSE).await;
        }
        Ok(())
    }

    /// Whether a node can be spared.
    async fn check_removal(self: &Rc<Self>, name: &str) -> Result<(), RequestError> {
        self.check_majority_without(name)?;
        for state in self.shard_states().await {
            let is_on_the_way = state.learner.as_deref() == Some(name);
            if state.voters.iter().any(|voter| voter == name) || is_on_the_way {
                let shard = state.shard;
                return Err(ErrorKind::FailedPrecondition.error(format_args!("`{name}` still votes on shard {shard}: drain it, and wait until it has no votes"
                )));
            }
            if state.leader.is_none() {
                let shard = state.shard;
                return Err(ErrorKind::FailedPrecondition.error(format_args!(
                    "shard {shard} has no leader: nobody knows whether `{name}` votes on it"
                )));
            }
        }
        Ok(())
    }

    /// The map itself is kept by a majority of all nodes: of those that stay, so many must be there.
    fn check_majority_without(&self, name: &str) -> Result<(), RequestError> {
        let map = self.placement.map();
        let others = map.nodes().iter().filter(|node| node.name != name);
        let there = others.clone().filter(|node| {
            node.replica == self.context.replica() || self.peers.is_connected(&node.name)
        });
        let (count, there) = (others.count(), there.count());
        if count == 0 {
            return Err(ErrorKind::FailedPrecondition
                .error(format_args!("`{name}` is the cluster's last node")));
        }
        if there <= count / 2 {
            return Err(ErrorKind::FailedPrecondition.error(format_args!(
                "of the {count} nodes that would stay, {there} can be reached from here: bring one \
                 back first, without a majority of them nothing could be changed any more"
            )));
        }
        Ok(())
    }

    /// Every node of the map, and every name that is expected, by name.
    pub(crate) fn node_states(&self) -> Vec<NodeState> {
        let map = self.placement.map();
        let votes = |replica: ReplicaId| {
            map.shards().iter().filter(|shard| shard.voters.contains(replica)).count()
        };
        let nodes = map.nodes().iter().map(|node| NodeState {
            name: node.name.clone(),
            place: Some(NodePlace {
                replica: node.replica.0,
                peer_address: node.peer_address,
                client_address: node.client_address,
            }),
            is_connected: node.replica == self.context.replica()
                || self.peers.is_connected(&node.name),
            votes: votes(node.replica),
        });
        let expected = map.expected().iter().map(|name| NodeState {
            name: name.clone(),
            place: None,
            is_connected: false,
            votes: 0,
        });
        let mut states: Vec<NodeState> = nodes.chain(expected).collect();
        states.sort_by(|left, right| left.name.cmp(&right.name));
        states
    }
}
