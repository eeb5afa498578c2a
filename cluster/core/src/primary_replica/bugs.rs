//! Planted bugs of primary-replica replication, which the simulator must find.
//!
//! Without the `planted-bugs` feature, no bug is ever active and the faulty branches are compiled
//! out.

use core::sync::atomic::{AtomicU32, Ordering};

crate::named_bugs! {
    /// A bug that can be planted.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Bug {
        /// A primary serves without a lease, so it answers after another node has taken over.
        OldPrimaryAnswers => "old-primary-answers",
        /// A replica that is not in sync keeps its data when it becomes the primary.
        OutOfSyncReplicaPromoted => "out-of-sync-replica-promoted",
        /// A replica applies and acknowledges a batch although an earlier one is missing.
        GapUnnoticed => "gap-unnoticed",
        /// A primary that has handed over a shard deletes its keys, but stays in the in-sync set.
        HandoverClearsCopy => "handover-clears-copy",
        /// After a change of voters, a majority of the previous ones still suffices for a lease.
        FormerVotersGrantLeases => "former-voters-grant-leases",
    }
}

impl Bug {
    fn bit(self) -> u32 {
        1 << self as u32
    }
}

static PLANTED: AtomicU32 = AtomicU32::new(0);
static REACHED: AtomicU32 = AtomicU32::new(0);

/// Plants `bug` for the whole process, replacing any earlier one. `None` removes it.
pub fn plant(bug: Option<Bug>) {
    PLANTED.store(bug.map_or(0, Bug::bit), Ordering::Relaxed);
}

/// Returns whether this process has reached the code site of `bug`.
pub fn was_passed(bug: Bug) -> bool {
    REACHED.load(Ordering::Relaxed) & bug.bit() != 0
}

pub(super) fn planted(bug: Bug) -> bool {
    if !cfg!(feature = "planted-bugs") {
        return false;
    }
    REACHED.fetch_or(bug.bit(), Ordering::Relaxed);
    PLANTED.load(Ordering::Relaxed) == bug.bit()
}
