//! Detects a peer that restarts with fewer durable records than it had. Causes are a stale copy of
//! its data directory, such as a volume snapshot, or a power loss on a disk that acknowledges
//! flushes without performing them.
//!
//! Such a node has lost entries that it acknowledged and would vote as if it never had them. Each
//! node therefore sends its durable sequence number with every consensus batch, and a peer that
//! returns with a lower one is refused. It is also sent nothing, because its log would otherwise
//! grow past the old number.
//!
//! The first frame of an abandoned connection can arrive after later frames, and then looks the same. Its sender does
//! not repeat it, so only a second low number in a row counts as a rollback.
//!
//! Invariant: a node that has lost nothing is admitted with its next connection. The converse does not hold. A peer
//! that crashes forgets the numbers since `maintenance::peer_lengths` last stored them. A peer that
//! knows too little lets the node's log grow until the others accept it too.

use std::cell::RefCell;
use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;

/// What is known about the log of each peer.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct RollbackGuard(RefCell<BTreeMap<ReplicaId, PeerLog>>);

#[derive(Debug, Default, Clone, Copy)]
struct PeerLog {
    highest: Report,
    /// The peer's latest connection began with a lower number.
    was_shorter: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Report {
    durable: u64,
    /// The connection that carried the report. Connections are numbered in the order of acceptance.
    connection: u64,
}

/// What the first `Hello` of a connection shows about its sender's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Intact,
    /// The log has shrunk, or the `Hello` was delayed.
    Doubtful,
    Shrunk,
}

impl RollbackGuard {
    /// Records the sequence number of a peer's last durable record. 0 means that the frame has
    /// none.
    pub(super) fn record(&self, from: ReplicaId, connection: u64, durable: u64) {
        if durable != 0 {
            let mut all = self.0.borrow_mut();
            let highest = &mut all.entry(from).or_default().highest;
            *highest = Report { durable, connection }.max(*highest);
        }
    }

    /// Takes the numbers that an earlier process has stored. They precede every connection.
    pub(crate) fn restore(&self, lengths: &BTreeMap<ReplicaId, u64>) {
        lengths.iter().for_each(|(replica, durable)| self.record(*replica, 0, *durable));
    }

    /// Returns the highest number that a peer has reported.
    pub(crate) fn length_of(&self, replica: ReplicaId) -> Option<u64> {
        self.0.borrow().get(&replica).map(|log| log.highest.durable)
    }

    /// Compares the number in a connection's first `Hello` with those of older connections. Reports on newer
    /// connections do not count, because they may well be later.
    pub(super) fn check(&self, from: ReplicaId, connection: u64, durable: u64) -> Verdict {
        let mut all = self.0.borrow_mut();
        let Some(log) = all.get_mut(&from) else { return Verdict::Intact };
        let is_shorter =
            log.highest.connection < connection && (1..log.highest.durable).contains(&durable);
        let was_shorter = std::mem::replace(&mut log.was_shorter, is_shorter);

        if !is_shorter {
            Verdict::Intact
        } else if was_shorter || PlantedBug::DelayedHelloIsRollback.is_planted() {
            Verdict::Shrunk
        } else {
            Verdict::Doubtful
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);

    #[test]
    fn only_reports_on_older_connections_count_against_a_hello() {
        let guard = RollbackGuard::default();
        guard.record(ONE, 5, 100);
        guard.record(ONE, 4, 50);
        assert_eq!(guard.check(ONE, 6, 99), Verdict::Doubtful);
        assert_eq!(guard.check(ONE, 6, 100), Verdict::Intact);
        assert_eq!(guard.check(ONE, 4, 99), Verdict::Intact, "an older connection");
        assert_eq!(guard.check(ONE, 6, 0), Verdict::Intact, "no number");
        assert_eq!(guard.check(ReplicaId(2), 6, 99), Verdict::Intact, "another incarnation");
    }

    #[test]
    fn only_a_repeated_low_number_is_a_rollback() {
        let guard = RollbackGuard::default();
        guard.record(ONE, 1, 100);
        assert_eq!(guard.check(ONE, 2, 90), Verdict::Doubtful);
        assert_eq!(guard.check(ONE, 3, 100), Verdict::Intact);

        assert_eq!(guard.check(ONE, 4, 90), Verdict::Doubtful);
        guard.record(ONE, 3, 110); // A copy runs beside the original.
        assert_eq!(guard.check(ONE, 5, 90), Verdict::Shrunk);
        assert_eq!(guard.check(ONE, 6, 91), Verdict::Shrunk);
    }
}
