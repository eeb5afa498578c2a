//! Cluster membership: admits joining nodes, publishes address changes and stops a removed node.
//!
//! ```text
//! operator: `cluster join NAME` ──▶ pending member
//! empty node NAME sends `Join`  ──▶ member with a new replica id; the reply carries the map
//! ```
//!
//! **Invariant.** A node cannot become a member on its own request alone. Its name must be a
//! pending member, or an earlier incarnation with that name must be in the map.

use crate::error::FatalError;
use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::{MapCommand, PlacementMap};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::{Join, JoinReply};

use crate::command::Task;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::bugs::{Bug, planted};
use crate::placement::{KnownMembers, Placement};
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::transport::{AdvertisedAddresses, Peers, REFUSED_AS_KNOWN};

mod reconcile;

/// How long a removed node keeps running, because other nodes may still need its vote.
const REMOVED_GRACE_US: u64 = 5_000_000;

/// Keeps the placement map and the groups' voters in line with the nodes that exist.
pub(crate) struct Membership {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    members: Rc<KnownMembers>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    /// Whether a map command for a join or an address change is in flight.
    is_changing_map: Cell<bool>,
    /// When this node first found itself missing from the map.
    removed_us: Cell<Option<u64>>,
}

impl Membership {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        members: &Rc<KnownMembers>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
    ) -> Rc<Membership> {
        Rc::new(Membership {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            members: Rc::clone(members),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            is_changing_map: Cell::default(),
            removed_us: Cell::default(),
        })
    }

    /// Answers a `Join` from a node with an empty disk. A query learns whether its name has been
    /// seen before. A request with a replica id also starts the admission.
    pub(crate) fn answer_join(self: &Rc<Self>, join: &Join) -> JoinReply {
        let was_seen = self.members.has_seen(&join.name);
        if join.node != 0 {
            self.propose_admission(join);
        }
        let map = self.placement.map();
        let refused = match map.only_copies(&join.name) {
            _ if join.node == 0 && was_seen => REFUSED_AS_KNOWN.to_string(),
            count if join.node != 0 && count != 0 => {
                format!("{count} shards had their only replica on the lost disk of `{}`", join.name)
            }
            _ => String::new(),
        };
        JoinReply {
            id: join.id,
            epoch: map.epoch(),
            placement: map.encode().into(),
            refused,
            leader: None,
            met: self.members.to_join_reply(),
        }
    }

    /// Updates this node's addresses in the map if they have changed, because clients are
    /// redirected by the map. Each node updates only its own addresses.
    pub(crate) fn update_advertised_address(self: &Rc<Self>) {
        let Some(command) =
            address_command(&self.placement.map(), self.context.replica(), self.peers.advertised())
        else {
            return;
        };
        if self.is_changing_map.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let task = Task::ChangePlacement(Bytes::from(command.encode()));
            let _retried_next_tick = this.client.call(PLACEMENT_GROUP, task).await;
            this.is_changing_map.set(false);
        }));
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
            _ if is_member => self.removed_us.set(None),
            None => {
                tracing::warn!(epoch, "this node is no longer in the placement map");
                self.removed_us.set(Some(now));
            }
            Some(since)
                if since + REMOVED_GRACE_US < now && !planted(Bug::RemovedNodeKeepsRunning) =>
            {
                runtime::process::give_up_with(FatalError::Removed {
                    name: self.context.config().name.clone(),
                    epoch,
                });
            }
            Some(_) => (),
        }
    }

    /// Proposes that the joining node replaces its earlier incarnation or a pending member.
    fn propose_admission(self: &Rc<Self>, join: &Join) {
        let Some(command) = admission_command(&self.placement.map(), join) else { return };
        if self.is_changing_map.replace(true) {
            return; // The joining node retries soon.
        }
        tracing::info!(name = join.name, replica = join.node, "a node with an empty disk joins");
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let task = Task::ChangePlacement(Bytes::from(command.encode()));
            let _retried_by_joiner = this.client.call(PLACEMENT_GROUP, task).await;
            this.is_changing_map.set(false);
        }));
    }
}

/// Returns the map command that admits a joining node, or `None` if it is already a member or may
/// not join.
fn admission_command(map: &PlacementMap, join: &Join) -> Option<MapCommand> {
    let (name, replica) = (join.name.clone(), ReplicaId(join.node));
    let peer_address = join.peer_address.parse().ok()?;
    let client_address = join.client_address.parse().ok()?;
    match map.node_named(&name) {
        Some(node) if node.replica == replica || map.only_copies(&name) != 0 => None,
        Some(node) => {
            let (old, new) = (node.replica, replica);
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
    let (at_epoch, node) = (map.epoch(), replica);
    has_moved.then_some(MapCommand::SetAddresses { at_epoch, node, peer_address, client_address })
}
