//! Admin commands that add, remove and list nodes.
//!
//! **Invariant.** A node is removed only if it has no replica of any shard and a majority of the
//! remaining voters of the placement group is reachable.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::catalog::Primary;
use evenkeel_core::placement::{MapCommand, PlacementMap};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};

use crate::api::{NodePlace, NodeState};
use crate::cluster::admin::{Admin, COMMAND_TIMEOUT, MapChange};
use crate::config::NODE_COUNT_MAX;
use crate::context::PLACEMENT_GROUP;

/// How often to check whether a removed node is still a voter.
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a plan waits for the profile of a node that has just started.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Allows a node with this name to join. Returns the epoch of a map in which it is a member or
    /// pending member. Fails if the cluster would exceed `NODE_COUNT_MAX`.
    pub(crate) async fn expect_node(&self, name: &str) -> Result<u64, RequestError> {
        self.confirm_map().await?;
        let command = |map: &PlacementMap| {
            let is_member = map.node_named(name).is_some();
            if is_member || map.expects(name) {
                return Ok(None);
            }
            let count = map.nodes().len() + map.expected().len() + 1;
            if NODE_COUNT_MAX < count {
                return Err(ErrorKind::Rejected.error(format_args!(
                    "adding `{name}` would make {count} nodes, but the maximum is \
                     {NODE_COUNT_MAX}"
                )));
            }
            Ok(Some(MapCommand::Expect { at_epoch: map.epoch(), name: name.to_owned() }))
        };
        self.change_map(command).await
    }

    /// Removes a pending member, or a node that has no replicas. Returns the epoch of a map without
    /// it.
    pub(crate) async fn remove_node(self: &Rc<Self>, name: &str) -> Result<u64, RequestError> {
        self.confirm_map()
            .await
            .map_err(|it| self.check_majority_without(name).err().unwrap_or(it))?;
        if !self.placement.map().expects(name) {
            self.placement.replica_named(name)?;
        }

        let removed = self.placement.map().node_named(name).map(|node| node.replica);
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        loop {
            // Read the epoch before the check, so that any change of the map in between makes the
            // command stale.
            let at_epoch = self.placement.map().epoch();
            if !self.placement.map().expects(name) {
                self.check_removal(name).await?;
                self.move_cache_shards(name, deadline_us).await?;
            }

            let command = MapCommand::Remove { at_epoch, name: name.to_owned() };
            let change = self.commit_map_command(&command, deadline_us).await?;
            let is_removed = {
                let map = self.placement.map();
                map.node_named(name).is_none() && !map.expects(name)
            };

            // If the node is already gone, an earlier attempt succeeded and its reply was lost.
            if matches!(change, MapChange::Applied(_)) || is_removed {
                if let Some(removed) = removed {
                    self.wait_until_not_voter(removed, name, deadline_us).await?;
                }
                let local_epoch = self.placement.map().epoch();
                return Ok(if let MapChange::Applied(epoch) = change {
                    epoch
                } else {
                    local_epoch
                });
            }
        }
    }

    /// Returns all members and pending members, sorted by name.
    pub(crate) fn node_states(&self) -> Vec<NodeState> {
        let map = self.placement.map();
        let replica_count = |replica: ReplicaId| {
            map.shards().iter().filter(|shard| shard.voters.contains(replica)).count()
                + map.catalog().vote_count(replica)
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
            votes: replica_count(node.replica),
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

    /// Waits for the profiles of new members, which a plan would otherwise place by the defaults.
    pub(super) async fn wait_for_profiles(&self) {
        let is_any_missing = || {
            let map = self.placement.map();
            let has_zones = map.nodes().iter().any(|node| map.profile_of(node).zone.is_some());
            let mut new = map.nodes().iter().filter(|it| map.catalog().profile(&it.name).is_none());
            new.any(|it| {
                (has_zones || self.placement.has_joined(it))
                    && self.placement.is_responsive(it.replica)
            })
        };
        let deadline_us = runtime::clock::monotonic_us() + PROFILE_TIMEOUT.as_micros() as u64;
        while is_any_missing() && runtime::clock::monotonic_us() < deadline_us {
            runtime::sleep(VOTER_POLL_INTERVAL).await;
        }
    }

    /// Waits until a removed node is no longer a voter of the placement group. The operator may
    /// shut it down next, and the change of voters may still need its vote.
    async fn wait_until_not_voter(
        &self,
        removed: ReplicaId,
        name: &str,
        deadline_us: u64,
    ) -> Result<(), RequestError> {
        if self.context.is_self(removed) {
            return Ok(()); // A removed node no longer receives entries.
        }
        let is_voter = || {
            let group = self.groups.get(PLACEMENT_GROUP);
            let commit = group.core().status().commit;
            let committed_voters = group.core().configuration_at(commit);
            committed_voters.is_some_and(|voters| voters.contains(removed))
        };
        while is_voter() {
            if deadline_us <= runtime::clock::monotonic_us() {
                return Err(ErrorKind::Incomplete.error(format_args!(
                    "`{name}` was removed, but is still a voter of the placement group because \
                     too few other nodes are up: leave it running until they are back"
                )));
            }
            runtime::sleep(VOTER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Checks that a node can be removed safely.
    async fn check_removal(self: &Rc<Self>, name: &str) -> Result<(), RequestError> {
        self.check_majority_without(name)?;
        self.wait_for_system_voters().await;
        let mut states = Vec::new();
        for shards in self.placement.consensus_keyspaces() {
            states.extend(shards.groups().zip(self.shard_states_of(shards).await));
        }
        for (number, state) in states {
            let shard = self.placement.describe_group(number);
            let mut holders = state.voters.iter().chain(&state.learner);
            if holders.any(|holder| self.placement.map().is_part_of(holder, name)) {
                return Err(ErrorKind::FailedPrecondition.error(format_args!(
                    "`{name}` still votes on {shard}: drain it, and wait until it has no \
                     votes left"
                )));
            }
            if state.leader.is_none() {
                return Err(ErrorKind::FailedPrecondition.error(format_args!(
                    "{shard} has no leader, so it is unknown whether `{name}` votes on it"
                )));
            }
        }
        Ok(())
    }

    /// Moves the primary-replica shards off a running node that has no votes, and waits for that.
    async fn move_cache_shards(
        self: &Rc<Self>,
        name: &str,
        deadline_us: u64,
    ) -> Result<(), RequestError> {
        let Ok(node) = self.placement.replica_named(name) else { return Ok(()) };
        let members = Vec::from_iter(self.placement.map().members_of(name).map(|it| it.replica));
        let has_member = |nodes: &Configuration| members.iter().any(|it| nodes.contains(*it));
        let held_count = || self.held_cache_shard_count(name);
        let is_assigned =
            || self.placement.map().catalog().shards().any(|(.., it)| has_member(&it.replicas));
        let is_running = || self.context.is_self(node) || self.peers.is_responsive(node);
        let has_votes = self
            .node_states()
            .iter()
            .any(|state| state.votes != 0 && self.placement.map().is_part_of(&state.name, name));
        if has_votes || !is_running() || held_count() == 0 {
            return Ok(());
        } else if is_assigned() {
            self.drain_node(name).await?;
        }
        while is_running() && held_count() != 0 {
            if deadline_us <= runtime::clock::monotonic_us() {
                return Err(ErrorKind::FailedPrecondition.error(format_args!(
                    "`{name}` is still handing over {} cache shards: wait with `evenkeel cluster \
                     drain`, or stop the node to remove it without their keys",
                    held_count()
                )));
            }
            runtime::sleep(VOTER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the number of primary-replica shards of which a server or a member is the primary or an in-sync replica.
    pub(super) fn held_cache_shard_count(&self, name: &str) -> usize {
        let map = self.placement.map();
        let members = Vec::from_iter(map.members_of(name).map(|member| member.replica));
        let is_held = |primary: &&Primary| {
            members
                .iter()
                .any(|member| *member == primary.node || primary.in_sync.contains(*member))
        };
        map.catalog().shards().flat_map(|(.., shard)| &shard.primary).filter(is_held).count()
    }

    /// Checks that a majority of the placement group's remaining voters is reachable.
    fn check_majority_without(&self, name: &str) -> Result<(), RequestError> {
        let map = self.placement.map();
        let voters = map.voters();
        let role = if voters.voters.len() < map.servers().count() { " as voters" } else { "" };
        let others =
            map.nodes().iter().filter(|node| node.name != name && voters.contains(node.replica));
        let reachable = others.clone().filter(|node| {
            node.replica == self.context.replica() || self.peers.is_connected(&node.name)
        });
        let count = others.count();
        let reachable = reachable.count();
        if count == 0 && map.servers().count() == 1 {
            return Err(
                ErrorKind::Rejected.error(format_args!("`{name}` is the cluster's last node"))
            );
        }
        if reachable <= count / 2 {
            return Err(ErrorKind::FailedPrecondition.error(format_args!(
                "of the {count} nodes that would stay{role}, {reachable} can be reached from here: \
                 bring a node back first, because the placement map cannot change without a \
                 majority"
            )));
        }
        Ok(())
    }
}
