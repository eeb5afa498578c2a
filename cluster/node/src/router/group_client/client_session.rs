//! This node's client sessions, which assign a request id to each write so that a group applies it
//! at most once. `state_machine::sessions` is the group's side.

use std::collections::VecDeque;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;

use crate::encoding::entry::RequestId;
use crate::router::group_client::GroupClient;
use crate::state_machine::SESSION_WINDOW_MAX;

/// An idle session leaves the group at most this many bytes of replies to keep.
const KEPT_BYTES_MAX: usize = 16 * 1024;

/// This node's session with one group.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct ClientSession {
    /// The id of the open session, if any.
    pub(crate) session: Option<u64>,
    /// A request is currently opening a session.
    pub(crate) is_opening: bool,
    /// The node that served the last forwarded request. It is the leader hint if this node is not a
    /// voter of the group.
    pub(crate) leader: Option<ReplicaId>,
    last_sequence: u64,
    /// The session that `window` belongs to.
    window_session: u64,
    /// Whether each write is complete, from the session's oldest outstanding one to `last_sequence`.
    window: VecDeque<bool>,
    /// Includes the writes of earlier sessions.
    in_flight: usize,
    /// Approximately the size of the replies that the group keeps although they have arrived here.
    kept_bytes: usize,
    is_acknowledging: bool,
}

impl ClientSession {
    /// Assigns the next request id. Returns `None` if a session must be opened first.
    pub(crate) fn next_request_id(&mut self) -> Option<RequestId> {
        let session = self.session?;
        if std::mem::replace(&mut self.window_session, session) != session {
            self.window.clear();
        }
        // The group remembers `SESSION_WINDOW_MAX` writes of a session and treats older ones as
        // applied. Abandon the session before an outstanding write can fall out of that window.
        if SESSION_WINDOW_MAX < self.window.len() {
            self.session = None;
            return None;
        }
        if self.window.is_empty() {
            self.kept_bytes = 0; // This write acknowledges all earlier ones.
        }
        self.last_sequence += 1;
        self.in_flight += 1;
        self.window.push_back(false);
        let sequence = self.last_sequence;
        let acknowledged_below = self.window_start();
        Some(RequestId { session, sequence, acknowledged_below })
    }

    /// Lets the retry of a write acknowledge the replies that have arrived since its first attempt. The
    /// group may have refused it because it keeps too many of them.
    pub(crate) fn renew(&self, request_id: &mut RequestId) {
        if request_id.session == self.window_session {
            request_id.acknowledged_below = self.window_start();
            debug_assert!(request_id.acknowledged_below <= request_id.sequence);
        }
    }

    /// Marks a write as complete: it has its reply or will not be retried.
    pub(crate) fn complete(&mut self, request_id: RequestId) {
        self.in_flight -= 1;
        if let Some(position) = request_id.sequence.checked_sub(self.window_start()) {
            self.window[position as usize] = true;
            while self.window.pop_front_if(|is_complete| *is_complete).is_some() {}
        }
    }

    /// Counts the reply to a write, which the group keeps until a later write acknowledges it. Returns
    /// whether the caller must see to that, and then call `end_acknowledging`.
    pub(crate) fn record_reply(&mut self, size: usize) -> bool {
        self.kept_bytes += size;
        self.keeps_much() && !std::mem::replace(&mut self.is_acknowledging, true)
    }

    pub(crate) fn keeps_much(&self) -> bool {
        KEPT_BYTES_MAX < self.kept_bytes && self.session.is_some()
    }

    pub(crate) fn end_acknowledging(&mut self) {
        self.is_acknowledging = false;
    }

    fn window_start(&self) -> u64 {
        self.last_sequence + 1 - self.window.len() as u64
    }

    /// Returns the number of writes that are not complete.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Stops using `session`, which the group no longer knows.
    pub(crate) fn forget(&mut self, session: u64) {
        if self.session == Some(session) {
            self.session = None;
        }
    }
}

/// Marks a group's session as being opened, until dropped. The request that opens it is cancelled
/// if its client disconnects, and another request must then be able to open the session.
pub(crate) struct OpeningGuard {
    client: Rc<GroupClient>,
    group: u32,
    is_finished: bool,
}

impl OpeningGuard {
    pub(crate) fn begin(client: &Rc<GroupClient>, group: u32) -> OpeningGuard {
        client.client_sessions.borrow_mut().get_mut(group).is_opening = true;
        OpeningGuard { client: Rc::clone(client), group, is_finished: false }
    }

    /// Ends the attempt after the group has replied or the request has timed out.
    pub(crate) fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for OpeningGuard {
    fn drop(&mut self) {
        if self.is_finished || !PlantedBug::SessionLeftHalfOpen.is_planted() {
            self.client.client_sessions.borrow_mut().get_mut(self.group).is_opening = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgement_stops_at_the_oldest_outstanding_write() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        let first = client_session.next_request_id().expect("a session is open");
        let second = client_session.next_request_id().expect("a session is open");
        client_session.complete(second);
        let third = client_session.next_request_id().expect("a session is open");
        assert_eq!((third.sequence, third.acknowledged_below), (3, first.sequence));
        client_session.complete(first);
        let fourth = client_session.next_request_id().expect("a session is open");
        assert_eq!(fourth.acknowledged_below, third.sequence);
    }

    /// One write stays outstanding while a full window of later writes completes. Any further write
    /// in that session would make the group treat the first one as applied.
    #[test]
    fn a_session_is_abandoned_before_its_oldest_write_leaves_the_window() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        client_session.next_request_id().expect("a session is open");
        for _ in 0..SESSION_WINDOW_MAX {
            let request_id = client_session.next_request_id().expect("the window is not full");
            client_session.complete(request_id);
        }
        assert!(client_session.next_request_id().is_none() && client_session.session.is_none());
        client_session.session = Some(10);
        assert!(client_session.next_request_id().is_some());
    }

    #[test]
    fn long_replies_need_an_acknowledgement_until_a_write_follows_all_of_them() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        let writes = [(); 3].map(|()| client_session.next_request_id().unwrap());
        let must_acknowledge = writes.map(|request_id| {
            client_session.complete(request_id);
            client_session.record_reply(KEPT_BYTES_MAX)
        });
        assert_eq!(must_acknowledge, [false, true, false]);
        assert!(client_session.keeps_much());
        client_session.next_request_id().unwrap();
        assert!(!client_session.keeps_much());
    }

    #[test]
    fn a_forgotten_session_is_not_used_again() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        client_session.forget(8);
        assert!(client_session.next_request_id().is_some());
        client_session.forget(9);
        assert!(client_session.next_request_id().is_none());
    }
}
