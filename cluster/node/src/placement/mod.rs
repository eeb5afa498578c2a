//! This node's copy of the placement map, and the record of known members.
//!
//! **Invariant.** The map changes only by applying a committed command of the placement group or by
//! adopting a newer map, so its epoch never decreases.

use std::cell::{Cell, Ref, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::catalog::{CatalogCommand, Change, Mode, VERSION_SUPPORTED};
use evenkeel_core::placement::domains::{self, Colocation};
use evenkeel_core::placement::{MapCommand, MapError, NodeInfo, PlacementMap};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{MapReply, MapRequest};
use evenkeel_wire::reply::Reply;
use tokio::sync::Notify;

use self::initial::first_voters;
use self::route::Routes;
use crate::api::Liveness;
use crate::context::{DEFAULT_ID, NodeContext, Shards, keyspace_of, now, shard_of};
use crate::error::FatalError;
use crate::gossip::Gossip;
use crate::protocol_events::ProtocolEvent;
use crate::transport::Peers;

pub(crate) use self::initial::{initial_map, initial_map_at, initial_replica_id};
pub(crate) use self::members::KnownMembers;
use self::names::Names;
pub(crate) use self::route::Route;

pub(crate) mod bootstrap_token;
mod initial;
mod members;
mod names;
mod route;

/// In a sparse cluster, the pause between two requests for the map. It is large there, and each of many
/// peers reports a new epoch at about the same time.
const MAP_REQUEST_PAUSE_US: u64 = 100_000;

/// This node's copy of the placement map.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Placement {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    gossip: Rc<Gossip>,
    map: RefCell<PlacementMap>,
    routes: Routes,
    changed: Notify,
    next_map_request_us: Cell<u64>,
    last_removal_us: Cell<u64>,
    /// The result of `colocations`, and the epoch for which it holds.
    colocations: RefCell<(u64, Vec<Colocation>)>,
    /// The map with which this node was bootstrapped.
    bootstrap_map: PlacementMap,
    /// Whether this node is an initial member of the cluster.
    is_initial_member: bool,
}

impl Placement {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        gossip: &Rc<Gossip>,
        map: PlacementMap,
        bootstrap_map: PlacementMap,
        is_initial_member: bool,
    ) -> Rc<Placement> {
        context.follow_catalog(map.catalog());
        Rc::new(Placement {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            gossip: Rc::clone(gossip),
            routes: Routes::new(&map),
            changed: Notify::new(),
            next_map_request_us: Cell::default(),
            last_removal_us: Cell::default(),
            colocations: RefCell::default(),
            map: RefCell::new(map),
            bootstrap_map,
            is_initial_member,
        })
    }

    /// Returns whether `replica` is this node or a connected member.
    pub(crate) fn is_responsive(&self, replica: ReplicaId) -> bool {
        self.context.is_self(replica)
            || self.map().node(replica).is_some() && self.peers.is_responsive(replica)
    }

    /// Returns when this node last heard a majority of a group's voters, on the monotonic clock.
    pub(crate) fn quorum_heard_us(&self, number: u32) -> u64 {
        let map = self.map();
        let now_us = now().0;
        if is_private(&map, number) {
            return now_us;
        }
        let voters = shard_voters(&map, number).cloned().unwrap_or_else(|| map.voters()).voters;
        let heard_us = |voter: ReplicaId| match self.context.is_self(voter) {
            true => now_us,
            false => self.peers.silent_since_us(voter),
        };
        let mut times = Vec::from_iter(voters.into_iter().map(heard_us));
        times.sort_unstable();
        times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }

    /// Returns what gossip says about a member.
    pub(crate) fn liveness(&self, replica: ReplicaId) -> Liveness {
        self.gossip.liveness(replica)
    }

    pub(crate) fn is_alive(&self, replica: ReplicaId) -> bool {
        self.liveness(replica) == Liveness::Alive
    }

    /// Returns whether neither this node nor, as far as gossip tells, any other reaches a member.
    pub(crate) fn is_down(&self, replica: ReplicaId) -> bool {
        !self.is_alive(replica) && !self.is_responsive(replica)
    }

    /// Returns whether a member is down and has no replicas, so that nothing waits for its return.
    pub(crate) fn is_abandoned(&self, replica: ReplicaId) -> bool {
        self.is_down(replica) && !self.map().has_replicas(replica)
    }

    /// Returns whether a member has joined after the bootstrap.
    pub(crate) fn has_joined(&self, node: &NodeInfo) -> bool {
        node.replica != initial_replica_id(self.context.config().cluster.id, &node.name)
    }

    pub(crate) fn colocations(&self) -> Vec<Colocation> {
        let map = self.map();
        let mut cached = self.colocations.borrow_mut();
        if cached.0 != map.epoch() {
            *cached = (map.epoch(), domains::colocations(&map));
        }
        cached.1.clone()
    }

    /// Applies a committed placement command. Replies with the new epoch or an error. Ends the
    /// process if the command is from a later release.
    pub(crate) fn apply_command(&self, command: &[u8]) -> Reply {
        if !is_supported(command) {
            runtime::process::give_up_with(FatalError::UnsupportedMapCommand);
        }
        let mut map = self.map.borrow_mut();
        let before = Names::of(&map);
        match apply(&mut map, command) {
            Ok(()) => {
                self.announce(&before, &map);
                Reply::Integer(map.epoch() as i64)
            }
            Err(MapError::StaleEpoch { now, .. }) => stale_epoch_reply(now),
            Err(refusal @ MapError::HasVotes { .. }) => {
                ErrorKind::FailedPrecondition.reply(refusal)
            }
            Err(refusal) => ErrorKind::Rejected.reply(refusal),
        }
    }

    /// Replaces the map if `newer` has a higher epoch.
    pub(crate) fn adopt_map(&self, newer: PlacementMap) {
        let mut map = self.map.borrow_mut();
        if map.epoch() < newer.epoch()
            || newer.epoch() < map.epoch() && PlantedBug::OldMapAdopted.is_planted()
        {
            tracing::info!(epoch = newer.epoch(), "adopted a newer placement map");
            self.announce(&Names::of(&map), &newer);
            *map = newer;
        }
    }

    /// Returns the monotonic time at which a member or a pending member last left this node's map, or 0.
    pub(crate) fn last_removal_us(&self) -> u64 {
        self.last_removal_us.get()
    }

    fn announce(&self, before: &Names, map: &PlacementMap) {
        before.log_changes(map);
        if before.is_any_node_removed(map) {
            self.last_removal_us.set(runtime::clock::monotonic_us());
        }

        ProtocolEvent::MapChanged(map).emit();
        self.context.follow_catalog(map.catalog());
        self.peers.update(map);
        self.routes.update(map);
        self.changed.notify_one();
    }

    pub(crate) fn on_map_reply(&self, reply: &MapReply) {
        if let Some(map) = self.decode_peer_map(&reply.placement) {
            self.adopt_map(map);
        }
    }

    /// Decodes a map that a peer sent. Logs why and returns `None` if this node cannot use it.
    pub(crate) fn decode_peer_map(&self, bytes: &[u8]) -> Option<PlacementMap> {
        let map = PlacementMap::decode(bytes)
            .inspect_err(|error| tracing::warn!(%error, "a peer sent an invalid placement map"))
            .ok()?;
        let theirs = map.shards().len();
        let ours = self.map().shards().len();
        if theirs != ours {
            tracing::warn!(theirs, ours, "a peer sent a placement map with another shard count");
            return None;
        }
        Some(map)
    }

    /// Handles the map epoch that a peer reported: requests its map if that is newer, and sends
    /// this node's map if the peer was removed.
    pub(crate) fn compare_maps(&self, from: ReplicaId, name: &str, peer_epoch: u64) {
        self.peers.note_map_epoch(name, peer_epoch);
        let epoch = self.peers.map_epoch();
        if epoch < peer_epoch && self.may_request_map() {
            // Address the peer by name: an incarnation that joined while this node was down is only
            // in the newer map.
            self.peers.send_by_name(name, &Frame::MapRequest(MapRequest { epoch }));
        }
        self.notify_if_removed(from, name, peer_epoch);
    }

    fn may_request_map(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let is_due = self.next_map_request_us.get() <= now_us;
        if is_due && self.map().is_sparse() {
            self.next_map_request_us.set(now_us + MAP_REQUEST_PAUSE_US);
        }
        is_due
    }

    /// Sends the map to the peer if the peer's map is older.
    pub(crate) fn on_map_request(&self, from: ReplicaId, request: MapRequest) {
        let map = self.map();
        if request.epoch < map.epoch() {
            let reply = MapReply { epoch: map.epoch(), placement: map.encode().into() };
            self.peers.send(from, &Frame::MapReply(reply));
        }
    }

    /// Returns whether this node is missing from its own copy of the map.
    pub(crate) fn is_removed(&self) -> bool {
        self.map().node(self.context.replica()).is_none()
    }

    /// Returns whether this node was removed as a further member, and its server is still in the map.
    pub(crate) fn is_retired(&self) -> bool {
        let map = self.map();
        let name = &self.context.config().name;
        map.node_named(name).is_none() && map.is_further_member(name)
    }

    /// Sends the map to a peer that is no longer in it, so that the peer learns of its removal.
    fn notify_if_removed(&self, from: ReplicaId, name: &str, epoch: u64) {
        let map = self.map();
        if epoch < map.epoch() && map.node(from).is_none() {
            let reply = MapReply { epoch: map.epoch(), placement: map.encode().into() };
            self.peers.send_by_name(name, &Frame::MapReply(reply));
        }
    }

    /// Waits until the map has changed since this last returned. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns how the keyspace with this number is served, or `None` if there is none.
    #[inline]
    pub(crate) fn route(&self, keyspace: u8) -> Option<Route> {
        self.routes.get(keyspace)
    }

    /// Returns the shards of `default` and of each Paxos keyspace in the map.
    pub(crate) fn consensus_keyspaces(&self) -> Vec<Shards> {
        let map = self.map();
        let others = map.catalog().keyspaces().iter().filter(|entry| entry.mode.uses_consensus());
        std::iter::once(self.context.default_shards()).chain(others.map(Shards::of)).collect()
    }

    /// Returns the shards of the system keyspace, once it has been created.
    pub(crate) fn system_shards(&self) -> Option<Shards> {
        self.map().catalog().system().map(Shards::of)
    }

    /// Returns whether a group's keyspace is missing from the map.
    pub(crate) fn is_dropped(&self, number: u32) -> bool {
        keyspace_of(number) != DEFAULT_ID && self.map().catalog().get(keyspace_of(number)).is_none()
    }

    /// Returns whether a group only stores this node's copy of a multi-master keyspace.
    pub(crate) fn is_private(&self, number: u32) -> bool {
        is_private(&self.map(), number)
    }

    /// Returns whether a group replicates a key range.
    pub(crate) fn is_range(&self, number: u32) -> bool {
        let map = self.map();
        shard_of(number).and_then(|id| map.catalog().shard(id)).is_some_and(|it| it.range.is_some())
    }

    /// Names a group in a message.
    pub(crate) fn describe_group(&self, number: u32) -> String {
        let Some(id) = shard_of(number) else { return "the placement group".to_owned() };
        match self.map().catalog().get(id.keyspace) {
            Some(entry) => format!("shard {} of `{}`", id.shard, entry.name),
            None if id.keyspace == DEFAULT_ID => format!("shard {}", id.shard),
            None => format!("shard {} of a dropped keyspace", id.shard),
        }
    }

    /// Returns the voters of a group according to the map. A dropped keyspace has none.
    pub(crate) fn wanted_voters(&self, number: u32) -> Vec<ReplicaId> {
        let map = self.map();
        match shard_voters(&map, number) {
            _ if self.is_private(number) => vec![self.context.replica()],
            Some(voters) => voters.voters.clone(),
            None if shard_of(number).is_none() => map.voters().voters,
            None => Vec::new(),
        }
    }

    /// Returns the replica id of the named member. Fails if there is no such member.
    pub(crate) fn replica_named(&self, name: &str) -> Result<ReplicaId, RequestError> {
        let map = self.map();
        map.node_named(name).map(|node| node.replica).ok_or_else(|| {
            let names: Vec<&str> = map.nodes().iter().map(|node| &*node.name).collect();
            ErrorKind::FailedPrecondition.error(format_args!(
                "no node is called `{name}`: the members are {}",
                names.join(", ")
            ))
        })
    }

    /// Returns the sorted names of these replicas.
    pub(crate) fn names(&self, replicas: &[ReplicaId]) -> Vec<String> {
        let mut names: Vec<String> =
            replicas.iter().map(|replica| self.name_of(*replica)).collect();
        names.sort_unstable();
        names
    }

    /// Returns a replica's node name, or its id in hexadecimal if it is no longer in the map.
    pub(crate) fn name_of(&self, replica: ReplicaId) -> String {
        let map = self.map();
        map.node(replica).map_or_else(|| format!("{:016x}", replica.0), |node| node.name.clone())
    }

    /// Returns a member's client address, once the member has advertised one.
    pub(crate) fn client_address(&self, replica: ReplicaId) -> Option<SocketAddr> {
        let address = self.map().node(replica)?.client_address;
        (!address.ip().is_unspecified()).then_some(address)
    }

    /// Returns the reply that redirects a client to a node, if its client address is known.
    pub(crate) fn moved(&self, slot: u16, to: ReplicaId) -> Option<Reply> {
        let address = self.client_address(to)?;
        // No brackets around an IPv6 address: clients split at the last colon.
        Some(ErrorKind::Moved.reply(format_args!("{slot} {}:{}", address.ip(), address.port())))
    }

    /// Returns whether the map lists this node as a voter of a group. Every member counts for the placement group,
    /// which it follows at least as a learner.
    pub(crate) fn is_voter(&self, number: u32) -> bool {
        let map = self.map();
        let is_listed = |voters: &Configuration| voters.contains(self.context.replica());
        shard_of(number).is_none()
            || self.is_private(number)
            || shard_voters(&map, number).is_some_and(is_listed)
    }

    /// Returns a responsive peer that may know a group's leader, a different one for each value of
    /// `tries`.
    ///
    /// Cycles through the group's voters in the map, with one other member after each round,
    /// because a voter in the map may still be waiting to become a learner and know no leader.
    pub(crate) fn node_to_ask(&self, number: u32, tries: usize) -> Option<ReplicaId> {
        let map = self.map();
        if self.is_private(number) {
            return None;
        }
        let listed = shard_voters(&map, number);
        let is_voter = |replica: &ReplicaId| listed.is_none_or(|voters| voters.contains(*replica));
        let members = map.nodes().iter().map(|node| node.replica);
        let responsive = members.filter(|replica| {
            !self.context.is_self(*replica) && self.peers.is_responsive(*replica)
        });
        // Gossip usually suspects a failed node before its link counts as silent.
        let has_alive_voter = responsive.clone().any(|it| is_voter(&it) && self.is_alive(it));
        let (voters, others): (Vec<_>, Vec<_>) =
            responsive.filter(|it| !has_alive_voter || self.is_alive(*it)).partition(is_voter);
        let round = tries / (voters.len() + 1);
        let position = tries % (voters.len() + 1);
        voters.get(position).or_else(|| others.get(round % others.len().max(1))).copied()
    }

    pub(crate) fn map(&self) -> Ref<'_, PlacementMap> {
        self.map.borrow()
    }

    /// Returns the map with which this node was bootstrapped.
    pub(crate) fn initial_map(&self) -> &PlacementMap {
        &self.bootstrap_map
    }

    /// Returns whether this node is an initial member of the cluster.
    pub(crate) fn is_initial_member(&self) -> bool {
        self.is_initial_member
    }

    /// Returns the voters of a group until its replication log names others.
    pub(crate) fn first_voters(&self, number: u32) -> Configuration {
        if keyspace_of(number) == DEFAULT_ID {
            let replica = self.context.replica();
            return first_voters(&self.bootstrap_map, self.is_initial_member, replica, number);
        }
        if self.is_private(number) {
            return Configuration::new(vec![self.context.replica()]);
        }
        // A dropped keyspace is about to be closed. No node has the id 0, so none becomes its leader.
        let map = self.map();
        let shard = shard_of(number).and_then(|id| map.catalog().shard(id));
        shard.map_or(Configuration::new(vec![ReplicaId(0)]), |shard| shard.initial_voters.clone())
    }
}

/// Like `Placement::is_private`, for any map.
pub(crate) fn is_private(map: &PlacementMap, number: u32) -> bool {
    map.catalog().get(keyspace_of(number)).is_some_and(|entry| entry.mode == Mode::MultiMaster)
}

/// Returns the group number of a shard. Fails if the shard does not exist.
pub(crate) fn group_of_shard(shards: Shards, shard: u16) -> Result<u32, RequestError> {
    shards.groups().nth(shard.into()).ok_or_else(|| {
        ErrorKind::Rejected.error(format_args!(
            "there is no shard {shard}: the shards are numbered 0 to {}",
            shards.count - 1
        ))
    })
}

/// Returns the voters that `map` assigns to a shard's group.
pub(crate) fn shard_voters(map: &PlacementMap, number: u32) -> Option<&Configuration> {
    match shard_of(number)? {
        id if id.keyspace == DEFAULT_ID => Some(&map.shards().get(usize::from(id.shard))?.voters),
        id => Some(&map.catalog().shard(id)?.replicas),
    }
}

/// Returns whether this release knows what a placement command means. Release 0.1.0 could commit a
/// `MapCommand` that does not decode, and every release rejects those alike.
pub(crate) fn is_supported(command: &[u8]) -> bool {
    const MAP_COMMAND_FORMAT: u8 = 1;
    command.first() == Some(&MAP_COMMAND_FORMAT)
        || CatalogCommand::decode(command).is_ok_and(|command| {
            !matches!(command.change, Change::RaiseVersion(version) if VERSION_SUPPORTED < version)
        })
}

/// Applies a committed command to `map`. An invalid command changes nothing, and every replica
/// rejects it in the same way.
pub(crate) fn apply(map: &mut PlacementMap, command: &[u8]) -> Result<(), MapError> {
    let applied = match CatalogCommand::matches(command) {
        true => CatalogCommand::decode(command).and_then(|command| map.apply_to_catalog(&command)),
        false => MapCommand::decode(command).and_then(|command| map.apply(&command)),
    };
    match &applied {
        Ok(()) => tracing::info!(epoch = map.epoch(), "the placement map has changed"),
        // Routine when several nodes propose at once. The proposer plans again.
        Err(MapError::StaleEpoch { at, .. }) => {
            tracing::debug!(at, "a placement command was stale")
        }
        Err(refusal) => tracing::info!(%refusal, "a placement command was rejected"),
    }
    applied
}

/// Returns the error reply for a command that was built for an older map.
fn stale_epoch_reply(epoch: u64) -> Reply {
    ErrorKind::StaleEpoch.reply(epoch)
}
