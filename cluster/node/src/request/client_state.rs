//! Whether the client of a connection is still there.
//!
//! **Invariant.** Once a write has an unknown outcome and no client to tell, no later command of its connection
//! starts. That write may still take effect, and would do so out of order.

use std::cell::Cell;

use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

#[derive(Debug, Default)]
pub struct ClientState {
    is_disconnected: Cell<bool>,
    is_given_up: Cell<bool>,
}

impl ClientState {
    /// Records that the client has closed the connection. Its commands then get no more than the
    /// request timeout, so that they do not take effect long after the client has sent them again.
    pub fn record_disconnect(&self) {
        self.is_disconnected.set(true);
    }

    pub fn is_connected(&self) -> bool {
        !self.is_disconnected.get()
    }

    /// Must see each reply before a later command of the connection is polled.
    #[inline]
    pub fn record_reply(&self, reply: &Reply) {
        if self.is_disconnected.get() && reply.error_kind() == Some(ErrorKind::Timeout) {
            self.give_up();
        }
    }

    /// Lets no further command start, because an earlier one has timed out or was dropped.
    pub fn give_up(&self) {
        self.is_given_up.set(!PlantedBug::UnknownWriteOvertaken.is_planted());
    }

    #[inline]
    pub fn is_given_up(&self) -> bool {
        self.is_given_up.get()
    }
}
