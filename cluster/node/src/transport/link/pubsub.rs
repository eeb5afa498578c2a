//! Sends the frames of pub/sub.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::pubsub::Frame;

use super::Peers;

/// The share of the send queue from which these frames are dropped. The rest is for requests.
const QUEUE_PERCENT_MAX: usize = 50;

impl Peers {
    pub(crate) fn is_open(&self, to: ReplicaId) -> bool {
        self.by_replica.borrow().get(&to).is_some_and(|link| link.is_open())
    }

    /// Queues a frame. Returns `false` if it is dropped.
    pub(crate) fn send_pubsub(&self, to: ReplicaId, frame: &Frame) -> bool {
        if !self.is_open(to) || self.is_filled_to(to, QUEUE_PERCENT_MAX) {
            return false;
        }
        let link = &self.by_replica.borrow()[&to];
        let queued = link.send_queue.borrow_mut().frame_with(|to| frame.encode(to));
        link.on_queued();
        queued.unwrap_or(false)
    }
}
