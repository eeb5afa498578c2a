//! Cluster membership: admits joining nodes, publishes this node's settings and stops a removed node.
//!
//! ```text
//! operator: `cluster join NAME` ──▶ pending member
//! empty node NAME sends `Join`  ──▶ member with a new replica id; the reply carries the map
//! ```
//!
//! **Invariant.** A node cannot become a member on its own request alone. Its name must be a
//! pending member, or an earlier incarnation with that name must be in the map.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{CatalogCommand, Change, Mode, NodeProfile};
use evenkeel_core::placement::{MapCommand, PlacementMap};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::{Join, JoinReply};

use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::conditions::{ConditionKind, Finding, quoted};
use crate::diagnostics::recent::RecentEvents;
use crate::error::FatalError;
use crate::placement::{KnownMembers, Placement};
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::task::Task;
use crate::transport::{AdvertisedAddresses, Peers, REFUSED_AS_KNOWN};

mod reconcile;
mod voters;

/// How long a removed node keeps running, because other nodes may still need its vote.
const REMOVED_GRACE_US: u64 = 5_000_000;

/// A node counts as joining for this long after its last request. It waits up to half a second for
/// each member before it asks again.
const JOIN_LIFETIME_US: u64 = 5_000_000;

/// About this many nodes try to publish their settings at one time.
const PUBLISHER_COUNT: usize = 8;

/// Why a node that may join is not admitted, and the remedy.
pub(super) const ADMISSION_NEEDS_QUORUM: &str = "a node with an empty data directory can join only \
    while a majority of the members run with their data; start them, or, if a majority has lost \
    its data, keep the remaining data directories and restore a backup into a new cluster";

/// Keeps the placement map and the groups' voters in line with the nodes that exist.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Membership {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    members: Rc<KnownMembers>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    profile: NodeProfile,
    /// Whether a command of `propose` is in flight.
    is_changing_map: Cell<bool>,
    /// When this node first found itself missing from the map.
    removed_us: Cell<Option<u64>>,
    /// The replica id in the latest `Join` of each empty node; 0 for a query.
    joining: RecentEvents<ReplicaId>,
    /// Present while this node leads the placement group.
    voter_timers: RefCell<Option<voters::Timers>>,
}

impl Membership {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        members: &Rc<KnownMembers>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
        profile: NodeProfile,
    ) -> Rc<Membership> {
        Rc::new(Membership {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            members: Rc::clone(members),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            profile,
            is_changing_map: Cell::default(),
            removed_us: Cell::default(),
            voter_timers: RefCell::default(),
            joining: RecentEvents::new(JOIN_LIFETIME_US),
        })
    }

    /// Answers a `Join` from a node with an empty disk. A query learns whether its name has been
    /// seen before. A request with a replica id also starts the admission.
    pub(crate) fn answer_join(self: &Rc<Self>, join: &Join) -> JoinReply {
        let was_seen = self.members.has_seen(&join.name);
        let now_us = runtime::clock::monotonic_us();
        let is_new = self.joining.record(now_us, &join.name, ReplicaId(join.node));
        if join.node != 0 {
            if is_new {
                let name = &join.name;
                let replica = join.node;
                tracing::info!(name, replica, "a node with an empty data directory asks to join");
            }
            if let Some(command) = admission_command(&self.placement.map(), join) {
                self.propose(command.encode());
            }
        }
        let map = self.placement.map();
        let refused = match join.node {
            0 if was_seen => REFUSED_AS_KNOWN.to_string(),
            0 => String::new(),
            _ => describe_lost_copies(&map, &join.name).unwrap_or_default(),
        };
        JoinReply {
            id: join.id,
            epoch: map.epoch(),
            placement: map.encode().into(),
            refused,
            leader: None,
            known_members: self.members.to_join_reply(),
            first_version: self.placement.initial_map().catalog().version(),
        }
    }

    /// Returns the names of the nodes that ask to join and are neither members nor pending members.
    pub(crate) fn join_requests(&self) -> Vec<String> {
        let map = self.placement.map();
        self.open_requests(runtime::clock::monotonic_us())
            .into_iter()
            .map(|(name, _)| name)
            .filter(|name| is_unknown_node(&map, name))
            .collect()
    }

    /// Returns the requests to join since the last removal of a node. An earlier one may be that of the removed node,
    /// which must not be admitted again. A node that still waits repeats its request.
    fn open_requests(&self, now_us: u64) -> Vec<(String, ReplicaId)> {
        self.joining.since(self.placement.last_removal_us(), now_us)
    }

    /// Finds the nodes that ask to join and are not admitted, and the pending members that do not
    /// ask.
    pub(crate) fn findings(&self, now_us: u64) -> Vec<Finding> {
        let map = self.placement.map();
        let blocked = self.open_requests(now_us).into_iter().filter_map(|(name, replica)| {
            let message = format!("`{name}` cannot join: {}", join_obstacle(&map, &name, replica)?);
            Some(Finding::new(ConditionKind::JoinBlocked, message).about(&name))
        });

        let joining = self.joining.current(now_us);
        let is_absent = |name: &&String| joining.iter().all(|(joining, _)| joining != *name);
        let absent = map.expected().iter().filter(is_absent).map(|name| {
            let message = format!(
                "waiting for the pending member `{name}`: start it with an empty data directory, \
                 or run `evenkeel cluster remove {name}`"
            );
            Finding::new(ConditionKind::WaitingForMember, message).about(name)
        });
        blocked.chain(absent).collect()
    }

    /// Updates this node's addresses and profile in the map if they have changed. Each node updates
    /// only its own.
    pub(crate) fn publish_settings(self: &Rc<Self>) {
        let map = self.placement.map();
        let command = address_command(&map, self.context.replica(), self.peers.advertised())
            .map(|it| it.encode());
        let Some(command) = command.or_else(|| Some(self.profile_command(&map)?.encode())) else {
            return;
        };
        // All initial members publish at once, and only one change of each epoch succeeds.
        let waiting = map.nodes().iter().filter(|it| map.catalog().profile(&it.name).is_none());
        let one_in = waiting.count().div_ceil(PUBLISHER_COUNT) as u64;
        if one_in <= 1 || runtime::random_u64().is_multiple_of(one_in) {
            self.propose(command);
        }
    }

    /// Returns whether the map has this node's zone, host and weight.
    pub(crate) fn is_published(&self) -> bool {
        self.profile_command(&self.placement.map()).is_none()
    }

    /// Exits the process `REMOVED_GRACE_US` after this node has left the map, so that its stale
    /// data is not mistaken for the cluster's.
    pub(crate) fn exit_if_removed(&self) {
        let now = runtime::clock::monotonic_us();
        let (is_member, epoch) = {
            let map = self.placement.map();
            (map.node(self.context.replica()).is_some(), map.epoch())
        };
        match self.removed_us.get() {
            // The server ends a retired member, and keeps running.
            _ if is_member || self.placement.is_retired() => self.removed_us.set(None),
            None => {
                tracing::warn!(epoch, "this node is no longer in the placement map");
                self.removed_us.set(Some(now));
            }
            Some(since)
                if since + REMOVED_GRACE_US < now
                    && !PlantedBug::RemovedNodeKeepsRunning.is_planted() =>
            {
                runtime::process::give_up_with(FatalError::Removed {
                    name: self.context.config().name.clone(),
                    epoch,
                });
            }
            Some(_) => (),
        }
    }

    /// A node that has joined publishes even the default profile, because `balance` waits for it.
    fn profile_command(&self, map: &PlacementMap) -> Option<CatalogCommand> {
        let node = map.node(self.context.replica())?;
        let is_current = match map.catalog().profile(&node.name) {
            Some(published) => *published == self.profile,
            None => self.profile == NodeProfile::default() && !self.placement.has_joined(node),
        };
        (!is_current).then(|| CatalogCommand {
            at_epoch: map.epoch(),
            change: Change::SetProfile(node.name.clone(), self.profile.clone()),
        })
    }

    /// Proposes a command unless another is in flight. The caller retries until the map has changed.
    pub(crate) fn propose(self: &Rc<Self>, command: Vec<u8>) {
        if self.is_changing_map.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            this.client.call(PLACEMENT_GROUP, Task::ChangePlacement(Bytes::from(command))).await;
            this.is_changing_map.set(false);
        }));
    }
}

/// Returns whether `name` is neither a member nor a pending member.
pub(super) fn is_unknown_node(map: &PlacementMap, name: &str) -> bool {
    map.node_named(name).is_none() && !map.expects(name)
}

/// Returns why the sender of a `Join` is not a member, or `None` if it is one or has only sent a
/// query.
fn join_obstacle(map: &PlacementMap, name: &str, replica: ReplicaId) -> Option<String> {
    if is_unknown_node(map, name) {
        return Some(format!("it is not expected; run `evenkeel cluster join {name}`, or stop it"));
    }
    if replica == ReplicaId(0) || map.node(replica).is_some() {
        return None;
    }
    Some(describe_lost_copies(map, name).unwrap_or_else(|| ADMISSION_NEEDS_QUORUM.to_owned()))
}

/// If a node has the only replica of some shards, names their keyspaces and the ways to continue. The
/// node is not admitted by itself, because its disk may only be unmounted.
fn describe_lost_copies(map: &PlacementMap, name: &str) -> Option<String> {
    let only = [map.node_named(name)?.replica];
    let count = map.only_copies(name);
    if count == 0 {
        return None;
    }
    let mut lost: Vec<(&str, Option<String>)> = Vec::new();
    if map.shards().iter().any(|shard| shard.voters.voters == only) {
        lost.push(("default", None));
    }
    for entry in map.catalog().keyspaces().iter().filter(|entry| entry.mode.is_durable()) {
        if entry.shards.iter().any(|shard| shard.replicas.voters == only) {
            let command = match entry.mode {
                Mode::MultiMaster => format!("evenkeel keyspace alter {} --replicas 2", entry.name),
                _ => format!("evenkeel keyspace drop {}", entry.name),
            };
            lost.push((&entry.name, (!entry.is_system()).then_some(command)));
        }
    }
    let remedy = match lost.iter().map(|(_, command)| command.as_ref()).collect::<Option<Vec<_>>>()
    {
        Some(commands) => format!("accept the loss with {}", quoted(commands.into_iter())),
        None => "restore a backup into a new cluster".to_owned(),
    };
    Some(format!(
        "{count} shards of {} had their only replica on the lost disk of `{name}`; start it on its \
         own data directory, or {remedy}",
        quoted(lost.iter().map(|(keyspace, _)| keyspace))
    ))
}

/// Returns the map command that admits a joining node, or `None` if it is already a member or may
/// not join.
fn admission_command(map: &PlacementMap, join: &Join) -> Option<MapCommand> {
    let name = join.name.clone();
    let replica = ReplicaId(join.node);
    let peer_address = join.peer_address.parse().ok()?;
    let client_address = join.client_address.parse().ok()?;
    match map.node_named(&name) {
        Some(node) if node.replica == replica || map.only_copies(&name) != 0 => None,
        Some(node) => {
            let old = node.replica;
            let new = replica;
            Some(MapCommand::ReplaceNode { name, old, new, peer_address, client_address })
        }
        None if map.expects(&name) => {
            let at_epoch = map.epoch();
            Some(MapCommand::Admit { at_epoch, name, replica, peer_address, client_address })
        }
        None => None,
    }
}

/// Returns the map command that updates this replica's addresses, or `None` if the map has the
/// advertised ones.
fn address_command(
    map: &PlacementMap,
    replica: ReplicaId,
    advertised: &AdvertisedAddresses,
) -> Option<MapCommand> {
    let node = map.node(replica)?;
    let peer_address = advertised.peer.get().unwrap_or(node.peer_address);
    let client_address = advertised.client.get().unwrap_or(node.client_address);
    let has_moved = (node.peer_address, node.client_address) != (peer_address, client_address);
    let at_epoch = map.epoch();
    let node = replica;
    has_moved.then_some(MapCommand::SetAddresses { at_epoch, node, peer_address, client_address })
}
