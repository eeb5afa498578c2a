//! The sessions this node uses: how it numbers the writes it passes to each group.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;

use crate::diagnostics::bugs::{Bug, planted};
use crate::encoding::entry::RequestId;
use crate::router::group_client::GroupClient;
use crate::state_machine::SESSION_WINDOW_MAX;

/// This node's session with one group.
#[derive(Debug, Default)]
pub(crate) struct ClientSession {
    /// The open session, if any.
    pub(crate) session: Option<u64>,
    /// Somebody is opening one.
    pub(crate) opening: bool,
    /// Who led the group when this node last asked; for groups it has no vote in.
    pub(crate) leader: Option<ReplicaId>,
    next: u64,
    outstanding: BTreeSet<(u64, u64)>,
}

impl ClientSession {
    /// Numbers a write. `None`: open a session first.
    pub(crate) fn stamp(&mut self) -> Option<RequestId> {
        let session = self.session?;
        // So many writes later the group may take one that was never applied for one that was: see `Sessions`.
        let oldest = self.outstanding.range((session, 0)..=(session, u64::MAX)).next();
        if oldest.is_some_and(|(_, oldest)| oldest + SESSION_WINDOW_MAX as u64 <= self.next) {
            self.session = None;
            return None;
        }
        self.next += 1;
        let sequence = self.next;
        self.outstanding.insert((session, sequence));
        let oldest = self.outstanding.range((session, 0)..).next();
        let acknowledged_below = oldest.expect("just inserted").1;
        Some(RequestId { session, sequence, acknowledged_below })
    }

    /// The write has its answer, or nobody will ask for it again.
    pub(crate) fn answered(&mut self, stamp: RequestId) {
        self.outstanding.remove(&(stamp.session, stamp.sequence));
    }

    /// How many writes have no answer yet.
    pub(crate) fn awaited(&self) -> usize {
        self.outstanding.len()
    }

    /// The group does not know this session any more.
    pub(crate) fn forget(&mut self, session: u64) {
        if self.session == Some(session) {
            self.session = None;
        }
    }
}

/// While it lives, somebody is opening this node's session with a group. A client that goes away takes
/// its request with it, wherever that is: others must be able to open the session then.
pub(crate) struct Opening {
    client: Rc<GroupClient>,
    group: u32,
    has_answer: bool,
}

impl Opening {
    pub(crate) fn begin(client: &Rc<GroupClient>, group: u32) -> Opening {
        client.client_sessions.borrow_mut()[group as usize].opening = true;
        Opening { client: Rc::clone(client), group, has_answer: false }
    }

    /// The group has answered, or had its time.
    pub(crate) fn answered(mut self) {
        self.has_answer = true;
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        if self.has_answer || !planted(Bug::OpeningLeftOpen) {
            self.client.client_sessions.borrow_mut()[self.group as usize].opening = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_every_earlier_write_has_answered_is_acknowledged() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        let first = client_session.stamp().expect("a session is open");
        let second = client_session.stamp().expect("a session is open");
        client_session.answered(second);
        let third = client_session.stamp().expect("a session is open");
        assert_eq!((third.sequence, third.acknowledged_below), (3, first.sequence));
        client_session.answered(first);
        let fourth = client_session.stamp().expect("a session is open");
        assert_eq!(fourth.acknowledged_below, third.sequence);
    }

    /// Goal: a write that waits for long is not overtaken by so many others that it looks like one of them. Method: one
    /// without an answer, and as many with one as a group remembers.
    #[test]
    fn a_session_ends_before_its_oldest_write_is_forgotten() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        client_session.stamp().expect("a session is open");
        for _ in 0..SESSION_WINDOW_MAX {
            let stamp = client_session.stamp().expect("it is remembered");
            client_session.answered(stamp);
        }
        assert!(client_session.stamp().is_none() && client_session.session.is_none());
        client_session.session = Some(10);
        assert!(client_session.stamp().is_some());
    }

    #[test]
    fn a_forgotten_session_is_not_used_again() {
        let mut client_session = ClientSession { session: Some(9), ..ClientSession::default() };
        client_session.forget(8);
        assert!(client_session.stamp().is_some());
        client_session.forget(9);
        assert!(client_session.stamp().is_none());
    }
}
