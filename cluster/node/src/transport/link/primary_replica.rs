//! Sends the frames of primary-replica replication.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::primary_replica::{FrameBuilder, Message};

use super::Peers;

/// A relayed frame may hold a reply of any size, so it counts as one. It is dropped while this many
/// bytes of replies are queued.
const RELAYED_BYTES_MAX: usize = 32 * 1024 * 1024;

impl Peers {
    /// Queues a frame. Returns `false` if it will not be sent.
    pub(crate) fn send_primary_replica(&self, to: ReplicaId, message: &Message) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to) else { return false };
        let mut send_queue = link.send_queue.borrow_mut();
        let queued = match message {
            // It would be stale on arrival.
            Message::Heartbeat(_) | Message::Relayed(_) if !link.is_open() => return false,
            Message::Relayed(_) if RELAYED_BYTES_MAX <= send_queue.reply_bytes() => return false,
            Message::Relayed(_) => send_queue.reply_with(|to| message.encode(to)).map(|()| true),
            _ => send_queue.frame_with(|to| message.encode(to)),
        };
        link.on_queued();
        queued.unwrap_or(false)
    }

    /// Like `send_primary_replica`, for requests or responses. A full queue does not drop responses,
    /// so the caller must limit them by `queued_reply_bytes`.
    pub(crate) fn send_forwarded(&self, to: ReplicaId, frame: &FrameBuilder) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to) else { return false };
        let mut send_queue = link.send_queue.borrow_mut();
        link.on_queued();
        match frame.has_responses() {
            true => send_queue.reply_with(|to| frame.encode(to)).is_ok(),
            false => {
                link.is_open() && send_queue.frame_with(|to| frame.encode(to)).unwrap_or(false)
            }
        }
    }

    /// Returns the bytes of the replies that are queued for a peer.
    pub(crate) fn queued_reply_bytes(&self, to: ReplicaId) -> usize {
        self.by_replica.borrow().get(&to).map_or(0, |link| link.send_queue.borrow().reply_bytes())
    }
}
