//! Nodes that come back with less than they had: on an earlier copy of their folder, a snapshot of a volume, say; or
//! after a power cut, on a disk that reports flushes which it has not done.
//!
//! Such a node has forgotten what it vouched for, and would vote as if it never had. So with all that its cores say a
//! node says how far its log is durable, and who comes back with less is not listened to. Nor is it told anything: its
//! log would grow until it is long enough.
//!
//! **Invariant.** A node that has lost nothing is never refused. The reverse does not hold: a peer knows only what it has
//! heard since its own start, though that covers every vouch which it has counted; and one that has not heard enough lets the
//! log grow, until the others take it for whole too.

use std::cell::RefCell;
use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;

/// What others have said of their logs.
#[derive(Debug, Default)]
pub(crate) struct RollbackGuard(RefCell<BTreeMap<ReplicaId, Said>>);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Said {
    durable: u64,
    /// By the connection of this number; they are numbered as they are accepted.
    connection: u64,
}

impl RollbackGuard {
    /// `durable`: the number of the last record that is; 0 if it does not say.
    pub(crate) fn hear(&self, from: ReplicaId, connection: u64, durable: u64) {
        if durable != 0 {
            let mut all = self.0.borrow_mut();
            let most = all.entry(from).or_default();
            *most = Said { durable, connection }.max(*most);
        }
    }

    /// Whether who greets so has said more before. A greeting may be late: what came by a younger connection is no proof.
    pub(crate) fn has_shrunk(&self, from: ReplicaId, connection: u64, durable: u64) -> bool {
        let is_more = |said: &Said| said.connection < connection && durable < said.durable;
        durable != 0 && self.0.borrow().get(&from).is_some_and(is_more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_said_earlier_counts_against_a_greeting() {
        let (rollback_guard, one) = (RollbackGuard::default(), ReplicaId(1));
        rollback_guard.hear(one, 5, 100);
        rollback_guard.hear(one, 4, 50);
        assert!(rollback_guard.has_shrunk(one, 6, 99));
        assert!(!rollback_guard.has_shrunk(one, 6, 100));
        assert!(!rollback_guard.has_shrunk(one, 4, 99), "it is late");
        assert!(!rollback_guard.has_shrunk(one, 6, 0), "an earlier release");
        assert!(!rollback_guard.has_shrunk(ReplicaId(2), 6, 99), "another life");
    }
}
