//! Tells which members are alive, suspect or dead, by gossip over the peer links. A link shows only
//! whether this node hears a member; gossip shows whether any node does.
//!
//! **Invariant.** The result is a hint. It never adds or removes a member, and no guarantee of a
//! replication mode depends on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::membership::Message;
use foca::State;
use prost::Message as _;

use self::codec::Packet;
pub(crate) use self::detector::TICK;
use self::detector::{Detector, Outbox};
use crate::api::Liveness;
use crate::transport::Peers;

mod codec;
mod detector;
#[cfg(test)]
mod tests;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Gossip {
    peers: Rc<Peers>,
    /// `None` until the first tick.
    detector: RefCell<Option<Detector>>,
    /// The members that were not alive at the last tick.
    failing: RefCell<BTreeMap<ReplicaId, Liveness>>,
}

impl Gossip {
    pub(crate) fn new(peers: &Rc<Peers>) -> Rc<Gossip> {
        Rc::new(Gossip {
            peers: Rc::clone(peers),
            detector: RefCell::default(),
            failing: RefCell::default(),
        })
    }

    pub(crate) fn liveness(&self, node: ReplicaId) -> Liveness {
        self.failing.borrow().get(&node).copied().unwrap_or(Liveness::Alive)
    }

    /// Call it once in each `TICK`, or less often to lengthen all its timeouts.
    pub(crate) fn tick(&self, map: &PlacementMap) {
        let own = self.peers.replica();
        let mut detector = self.detector.borrow_mut();
        let others = map.nodes().iter().filter(|node| node.replica != own);
        let detector = detector.get_or_insert_with(|| Detector::new(own, runtime::random_u64()));
        self.send(detector.tick(others.clone().map(|node| node.replica).collect()));
        let states = detector.states();
        let mut failing = BTreeMap::new();
        for node in others {
            let state = states.get(&node.replica);
            let liveness = match (state, self.peers.is_responsive(node.replica)) {
                (Some(State::Alive), _) | (None, true) => Liveness::Alive,
                (Some(State::Down), false) => Liveness::Dead,
                _ => Liveness::Suspect,
            };
            match [self.liveness(node.replica), liveness].map(|it| it == Liveness::Dead) {
                [false, true] => tracing::info!(member = node.name, "a member was declared dead"),
                [true, false] => tracing::info!(member = node.name, "a dead member has returned"),
                _ => (),
            }
            self.peers.set_dead(node.replica, liveness == Liveness::Dead);
            failing.extend((liveness != Liveness::Alive).then_some((node.replica, liveness)));
        }
        self.failing.replace(failing);
    }

    pub(crate) fn receive(&self, from: ReplicaId, packet: Bytes) {
        if let Some(detector) = &mut *self.detector.borrow_mut()
            && let Ok(packet) = Packet::decode(packet)
        {
            self.send(detector.receive(from, &packet));
        }
    }

    fn send(&self, outbox: Outbox) {
        for (to, packet) in outbox {
            self.peers.send_membership(to, &Message::Gossip(packet.encode_to_vec().into()));
        }
    }
}
