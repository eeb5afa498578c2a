//! Sends the frames of primary-replica replication.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::primary_replica::Message;

use super::Peers;

impl Peers {
    /// Queues a frame. Returns `false` if it will not be sent. A full queue does not drop
    /// `Responses`, so the caller must limit them by `queued_reply_bytes`.
    pub(crate) fn send_primary_replica(&self, to: ReplicaId, message: &Message) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to) else { return false };
        let mut send_queue = link.send_queue.borrow_mut();
        let queued = match message {
            // It would be stale on arrival.
            Message::Heartbeat(_) if !link.connected.get() => return false,
            Message::Responses(_) => send_queue.reply_with(|to| message.encode(to)).map(|()| true),
            _ => send_queue.frame_with(|to| message.encode(to)),
        };
        link.wakeup.notify();
        queued.unwrap_or(false)
    }

    /// Returns the bytes of the replies that are queued for a peer.
    pub(crate) fn queued_reply_bytes(&self, to: ReplicaId) -> usize {
        self.by_replica.borrow().get(&to).map_or(0, |link| link.send_queue.borrow().reply_bytes())
    }
}
