//! Who belongs to the cluster: names that are expected, nodes that come in, nodes that go.
//!
//! ```text
//!   operator: join NAME ─▶ expected ◀── asks ── a node with an empty disk and that name
//!                              │                      ▲
//!                              └─ admitted, as a new replica ─ the map that has it
//! ```
//!
//! Invariant: nobody becomes a node by asking alone. An operator expects its name, or an earlier life of
//! its name is in the map.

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

/// A node that is in the map no more goes on for so long: others may still count on its vote.
const REMOVED_GRACE_US: u64 = 5_000_000;

/// Keeps the placement map and the groups' voters in line with the nodes that exist.
pub(crate) struct Membership {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    members: Rc<KnownMembers>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    /// A change of the map for a joining or moved node is in flight.
    admits: Cell<bool>,
    /// Since when this node is no longer in the map.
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
            admits: Cell::default(),
            removed_us: Cell::default(),
        })
    }

    /// Answers a node with an empty disk: is its name known, and if it asks for it, make room for it.
    pub(crate) fn answer_join(self: &Rc<Self>, join: &Join) -> JoinReply {
        let met = self.members.has_seen(&join.name);
        if join.node != 0 {
            self.make_room(join);
        }
        let map = self.placement.map();
        let refused = match map.only_copies(&join.name) {
            _ if join.node == 0 && met => REFUSED_AS_KNOWN.to_string(),
            count if join.node != 0 && count != 0 => {
                format!(
                    "{count} shards had no other copy than the one that `{}` has lost",
                    join.name
                )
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

    /// Has it decided that the newcomer takes its old life's place, or that of a name that is expected.
    fn make_room(self: &Rc<Self>, join: &Join) {
        let Some(command) = admission(&self.placement.map(), join) else { return };
        if self.admits.replace(true) {
            return; // The newcomer asks again soon.
        }
        tracing::info!(name = join.name, replica = join.node, "a node with an empty disk joins");
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let task = Task::Place(Bytes::from(command.encode()));
            let _asks_again = this.client.call(PLACEMENT_GROUP, task).await;
            this.admits.set(false);
        }));
    }

    /// Has the map say where this node is, if its configuration says that it has moved: it is by the map
    /// that clients are sent to it. Where others are is theirs to say.
    pub(crate) fn update_advertised_address(self: &Rc<Self>) {
        let Some(command) =
            moved(&self.placement.map(), self.context.replica(), self.peers.advertised())
        else {
            return;
        };
        if self.admits.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let task = Task::Place(Bytes::from(command.encode()));
            let _looks_again = this.client.call(PLACEMENT_GROUP, task).await;
            this.admits.set(false);
        }));
    }

    /// Ends the process some time after the map has this replica no more, so that nobody takes what it
    /// still holds for the cluster's.
    pub(crate) fn exit_if_removed(&self) {
        let now = runtime::clock::monotonic_us();
        let (is_there, epoch) = {
            let map = self.placement.map();
            (map.node(self.context.replica()).is_some(), map.epoch())
        };
        match self.removed_us.get() {
            _ if is_there => self.removed_us.set(None),
            None => {
                tracing::warn!(epoch, "this node is not in the placement map any more");
                self.removed_us.set(Some(now));
            }
            Some(since) if since + REMOVED_GRACE_US < now && !planted(Bug::RemovedLivesOn) => {
                runtime::process::give_up(format!(
                    "node `{}` was removed from the cluster (placement map of epoch {epoch}); to let \
                     it in again, empty its data directory and say `evenkeel cluster join {}`",
                    self.context.config().name,
                    self.context.config().name
                ));
            }
            Some(_) => (),
        }
    }
}

/// What puts a newcomer into the map, if it may come.
fn admission(map: &PlacementMap, join: &Join) -> Option<MapCommand> {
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

/// What tells the map where this replica is now, if that is elsewhere than the map says.
fn moved(map: &PlacementMap, replica: ReplicaId, here: &AdvertisedAddresses) -> Option<MapCommand> {
    let node = map.node(replica)?;
    let peer_address = here.peer.get().unwrap_or(node.peer_address);
    let client_address = here.client.get().unwrap_or(node.client_address);
    let moved = (node.peer_address, node.client_address) != (peer_address, client_address);
    let (at_epoch, node) = (map.epoch(), replica);
    moved.then_some(MapCommand::SetAddresses { at_epoch, node, peer_address, client_address })
}
