//! The placement map on this node: what the placement group decides, and what follows from it.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::error::RequestError;
use std::cell::{Ref, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::{MapCommand, MapError, PlacementMap};
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{MapReply, MapRequest};
use evenkeel_wire::reply::Reply;

use self::initial::first_voters;
use crate::context::NodeContext;
use crate::diagnostics::bugs::{Bug, planted};
use crate::transport::Peers;

pub(crate) use self::initial::{initial_map, initial_replica_id, placement_voters};
pub(crate) use self::members::KnownMembers;

pub(crate) mod bootstrap_token;
mod initial;
mod members;

/// This node's copy of the placement map.
pub(crate) struct Placement {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    map: RefCell<PlacementMap>,
    /// The map with which this node began.
    bootstrap_map: PlacementMap,
    /// Whether this node is an initial member of the cluster.
    is_initial_member: bool,
}

impl Placement {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        map: PlacementMap,
        bootstrap_map: PlacementMap,
        is_initial_member: bool,
    ) -> Rc<Placement> {
        Rc::new(Placement {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            map: RefCell::new(map),
            bootstrap_map,
            is_initial_member,
        })
    }

    pub(crate) fn is_responsive(&self, replica: ReplicaId) -> bool {
        let map = self.map();
        let name = map.node(replica).map(|node| &node.name);
        self.context.is_self(replica) || name.is_some_and(|name| self.peers.is_connected(name))
    }

    /// Applies a decided placement command; says what came of it.
    pub(crate) fn apply_command(&self, command: &[u8]) -> Reply {
        let mut map = self.map.borrow_mut();
        match apply(&mut map, command) {
            Ok(()) => {
                self.peers.update(&map);
                Reply::Integer(map.epoch() as i64)
            }
            Err(MapError::StaleEpoch { now, .. }) => stale(now),
            Err(refusal) => ErrorKind::FailedPrecondition.reply(refusal),
        }
    }

    /// A newer map, decided elsewhere.
    pub(crate) fn adopt_map(&self, newer: PlacementMap) {
        let mut map = self.map.borrow_mut();
        if map.epoch() < newer.epoch() || newer.epoch() < map.epoch() && planted(Bug::OldMapAdopted)
        {
            tracing::info!(epoch = newer.epoch(), "adopted a newer placement map");
            self.peers.update(&newer);
            *map = newer;
        }
    }

    pub(crate) fn on_map_reply(&self, reply: &MapReply) {
        match PlacementMap::decode(&reply.placement) {
            Ok(map) => self.adopt_map(map),
            Err(error) => tracing::warn!(%error, "a peer sent a placement map that is none"),
        }
    }

    /// Another node has a map of this epoch.
    pub(crate) fn compare_maps(&self, from: ReplicaId, name: &str, theirs: u64) {
        let epoch = self.peers.map_epoch();
        if epoch < theirs {
            // By name: a life that began while this node was away is in the newer map only.
            self.peers.ask(name, &Frame::MapRequest(MapRequest { epoch }));
        }
        self.notify_if_removed(from, name, theirs);
    }

    pub(crate) fn on_map_request(&self, from: ReplicaId, request: MapRequest) {
        let map = self.map();
        if request.epoch < map.epoch() {
            let reply = MapReply { epoch: map.epoch(), placement: map.encode().into() };
            self.peers.send(from, &Frame::MapReply(reply));
        }
    }

    /// Whether the map, as far as this node knows it, has this replica no more.
    pub(crate) fn is_removed(&self) -> bool {
        self.map().node(self.context.replica()).is_none()
    }

    /// A replica that is in the map no more learns it from whomever it talks to.
    pub(crate) fn notify_if_removed(&self, from: ReplicaId, name: &str, epoch: u64) {
        let map = self.map();
        if epoch < map.epoch() && map.node(from).is_none() {
            let reply = MapReply { epoch: map.epoch(), placement: map.encode().into() };
            self.peers.ask(name, &Frame::MapReply(reply));
        }
    }

    pub(crate) fn group_of_shard(&self, shard: u16) -> Result<u32, RequestError> {
        let count = self.map().shards().len();
        if usize::from(shard) < count {
            Ok(u32::from(shard) + 1)
        } else {
            Err(ErrorKind::Rejected.error(format_args!(
                "there is no shard {shard}: this cluster has 0 to {}",
                count - 1
            )))
        }
    }

    pub(crate) fn replica_named(&self, name: &str) -> Result<ReplicaId, RequestError> {
        let map = self.map();
        map.node_named(name).map(|node| node.replica).ok_or_else(|| {
            let names: Vec<&str> = map.nodes().iter().map(|node| &*node.name).collect();
            ErrorKind::FailedPrecondition.error(format_args!(
                "no node is called `{name}`: this cluster has {}",
                names.join(", ")
            ))
        })
    }

    pub(crate) fn names(&self, replicas: &[ReplicaId]) -> Vec<String> {
        let mut names: Vec<String> =
            replicas.iter().map(|replica| self.name_of(*replica)).collect();
        names.sort_unstable();
        names
    }

    /// What people call a replica; one that is in the map no more goes by its number.
    pub(crate) fn name_of(&self, replica: ReplicaId) -> String {
        let map = self.map();
        map.node(replica).map_or_else(|| format!("{:016x}", replica.0), |node| node.name.clone())
    }

    /// Where clients reach a member, once it has said so.
    pub(crate) fn client_address(&self, replica: ReplicaId) -> Option<SocketAddr> {
        let address = self.map().node(replica)?.client_address;
        (!address.ip().is_unspecified()).then_some(address)
    }

    /// Whether this node has a vote in a group.
    pub(crate) fn is_voter(&self, number: u32) -> bool {
        let map = self.map();
        let shard = map.shards().get((number as usize).wrapping_sub(1));
        shard.is_none_or(|shard| shard.voters.voters.contains(&self.context.replica()))
    }

    /// Somebody who may know a group's leader, another one each time: its voters by the map, and between two
    /// rounds of them one of the other members. Who is to vote may have to learn first, and know nobody.
    pub(crate) fn node_to_ask(&self, number: u32, tries: usize) -> Option<ReplicaId> {
        let map = self.map();
        let shard = (number as usize).checked_sub(1).and_then(|shard| map.shards().get(shard));
        let votes = |replica: &ReplicaId| shard.is_none_or(|shard| shard.voters.contains(*replica));
        let everybody = map.nodes().iter().map(|node| node.replica);
        let there = everybody.filter(|replica| {
            !self.context.is_self(*replica) && self.peers.is_responsive(*replica)
        });
        let (voters, others): (Vec<_>, Vec<_>) = there.partition(votes);
        let (round, place) = (tries / (voters.len() + 1), tries % (voters.len() + 1));
        voters.get(place).or_else(|| others.get(round % others.len().max(1))).copied()
    }

    pub(crate) fn map(&self) -> Ref<'_, PlacementMap> {
        self.map.borrow()
    }

    /// The map with which this node began.
    pub(crate) fn initial_map(&self) -> &PlacementMap {
        &self.bootstrap_map
    }

    /// Whether this node is an initial member of the cluster.
    pub(crate) fn is_initial_member(&self) -> bool {
        self.is_initial_member
    }

    /// The voters of a group until its log names others.
    pub(crate) fn first_voters(&self, number: u32) -> Configuration {
        first_voters(&self.bootstrap_map, self.is_initial_member, self.context.replica(), number)
    }
}

/// Applies a decided command. A refused one changes nothing: every replica refuses it alike.
pub(crate) fn apply(map: &mut PlacementMap, command: &[u8]) -> Result<(), MapError> {
    let applied = MapCommand::decode(command).and_then(|command| map.apply(&command));
    match &applied {
        Ok(()) => tracing::info!(epoch = map.epoch(), "the placement map has changed"),
        Err(refusal) => tracing::info!(%refusal, "a placement command was refused"),
    }
    applied
}

/// The refusal of a change that was made for an older map.
pub(crate) fn stale(epoch: u64) -> Reply {
    ErrorKind::StaleEpoch.reply(epoch)
}
