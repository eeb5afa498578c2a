//! Sends the frames about the state of the members. They bypass the send queue, so that load does not
//! delay them, and they do not replace a link's keepalive.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::membership::Message;

use super::Peers;

/// Frames are dropped while this many bytes of them wait for one peer.
const QUEUED_BYTES_MAX: usize = 16 * 1024;

impl Peers {
    /// Queues a frame, unless the peer is not connected.
    pub(crate) fn send_membership(&self, to: ReplicaId, message: &Message) {
        if let Some(link) = self.by_replica.borrow().get(&to).filter(|link| link.is_open()) {
            let mut queued = link.membership_frames.borrow_mut();
            if queued.len() < QUEUED_BYTES_MAX && message.encode(&mut queued).is_ok() {
                link.on_queued();
            }
        }
    }
}
