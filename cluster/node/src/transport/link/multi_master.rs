//! Sends the frames of multi-master replication.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::multi_master::Message;

use super::Peers;

impl Peers {
    /// Returns whether frames take this share of a peer's queue.
    pub(crate) fn is_filled_to(&self, to: ReplicaId, percent: usize) -> bool {
        self.by_replica
            .borrow()
            .get(&to)
            .is_some_and(|link| link.send_queue.borrow().is_filled_to(percent))
    }

    /// Queues a frame. Returns `false` if the peer is not connected or its queue is full.
    pub(crate) fn send_multi_master(&self, to: ReplicaId, message: &Message) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to).filter(|link| link.is_open()) else {
            return false;
        };
        let queued = link.send_queue.borrow_mut().frame_with(|to| message.encode(to));
        link.on_queued();
        queued.unwrap_or(false)
    }
}
