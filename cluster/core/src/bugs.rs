//! Planted bugs, used to verify that the tests and simulator oracles detect real defects.
//!
//! Without the `planted-bugs` feature, `planted` is a constant `false` and the faulty branches are
//! compiled out.

/// A bug that can be planted. Each variant is modelled on a bug from a real system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bug {
    /// A promise is sent before it is durable.
    PromiseBeforeFlush,
    /// An entry is acknowledged before it is durable.
    AcceptedBeforeFlush,
    /// The candidate takes the last responder's value instead of the value with the
    /// highest ballot.
    ValueFromWrongBallot,
    /// A new leader keeps recovered values in its log under their old ballots.
    GhostEntryRevived,
    /// A committed entry that a responder can no longer report is replaced by a
    /// no-op.
    ChosenHoleFilled,
    /// A restarted replica forgets the promise that it made to its own ballot.
    BallotReusedAfterRestart,
    /// A quorum is one voter short of a majority.
    CommitWithMinority,
    /// An acknowledgement for an older ballot is counted in the current one.
    StaleAcceptedCounted,
    /// The leader counts itself towards a quorum before its own flush.
    LeaderVoteBeforeFlush,
    /// A new leader serves reads before an entry of its own ballot is committed.
    ReadBeforeOwnCommit,
    /// The leader serves reads locally without a valid lease.
    ReadWithoutLease,
    /// The lease starts when the reply is received, and ignores clock drift.
    LeaseFromReceipt,
    /// The leader keeps its lease during a leadership transfer.
    TransferKeepsLease,
    /// A read is confirmed by a heartbeat round that was answered before the read
    /// arrived.
    ReadIndexUsesOldRound,
    /// A follower promises another ballot during a lease that it granted.
    VoteDuringLease,
    /// A restarted replica votes immediately, although it may have granted a lease.
    BootGraceSkipped,
    /// Pre-vote is skipped, so a partitioned replica keeps raising its ballot.
    RejoiningNodeDeposes,
    /// A ballot lower than the promised one is accepted.
    AcceptLowerBallot,
    /// A follower adopts the leader's commit index for entries that may differ from
    /// the leader's.
    CommitBeyondHave,
    /// The leader keeps serving after its own removal is committed.
    RemovedLeaderServesOn,
    /// Acknowledgements from non-voters count towards a quorum.
    AcksFromNonVoters,
    /// An uncommitted configuration change needs no quorum of the old voters.
    JointQuorumSkipped,
    /// A learner's heartbeat replies are counted as those of the voters.
    LearnerCounted,
    /// A voter without a leader makes a promise to a candidate that missed its own
    /// removal.
    OutvotedElected,
    /// A leader with a hung disk keeps sending heartbeats.
    HungLeaderBeatsOn,
    /// A replica that lacks entries is never granted a pre-vote, even if no other
    /// replica can reach a quorum.
    PreVoteDeadlock,
    /// Installing a snapshot also drops the entries after it.
    SnapshotDropsNewer,
    /// A `Reject` is counted as a promise.
    RefusalCounted,
    /// The leader changes the configuration before an entry of its own ballot is
    /// committed.
    ChangeBeforeOwnCommit,
}

impl Bug {
    /// All bugs, in declaration order.
    pub const ALL: &'static [Bug] = &[
        Bug::PromiseBeforeFlush,
        Bug::AcceptedBeforeFlush,
        Bug::ValueFromWrongBallot,
        Bug::GhostEntryRevived,
        Bug::ChosenHoleFilled,
        Bug::BallotReusedAfterRestart,
        Bug::CommitWithMinority,
        Bug::StaleAcceptedCounted,
        Bug::LeaderVoteBeforeFlush,
        Bug::ReadBeforeOwnCommit,
        Bug::ReadWithoutLease,
        Bug::LeaseFromReceipt,
        Bug::TransferKeepsLease,
        Bug::ReadIndexUsesOldRound,
        Bug::VoteDuringLease,
        Bug::BootGraceSkipped,
        Bug::RejoiningNodeDeposes,
        Bug::AcceptLowerBallot,
        Bug::CommitBeyondHave,
        Bug::RemovedLeaderServesOn,
        Bug::AcksFromNonVoters,
        Bug::JointQuorumSkipped,
        Bug::LearnerCounted,
        Bug::OutvotedElected,
        Bug::HungLeaderBeatsOn,
        Bug::PreVoteDeadlock,
        Bug::SnapshotDropsNewer,
        Bug::RefusalCounted,
        Bug::ChangeBeforeOwnCommit,
    ];

    /// Returns true if the bug is observable by the clients of a whole cluster.
    ///
    /// `OutvotedElected` is not, because a node learns of its removal from the placement map before
    /// it can campaign. This crate does not rely on that, and its own tests detect the bug.
    /// `ChangeBeforeOwnCommit` is harmful only together with `JointQuorumSkipped`.
    pub fn shows_in_a_cluster(self) -> bool {
        !matches!(self, Bug::OutvotedElected | Bug::ChangeBeforeOwnCommit)
    }

    /// Returns the name used on command lines and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Bug::PromiseBeforeFlush => "promise-before-flush",
            Bug::AcceptedBeforeFlush => "accepted-before-flush",
            Bug::ValueFromWrongBallot => "value-from-wrong-ballot",
            Bug::GhostEntryRevived => "ghost-entry-revived",
            Bug::ChosenHoleFilled => "chosen-hole-filled",
            Bug::BallotReusedAfterRestart => "ballot-reused-after-restart",
            Bug::CommitWithMinority => "commit-with-minority",
            Bug::StaleAcceptedCounted => "stale-accepted-counted",
            Bug::LeaderVoteBeforeFlush => "leader-vote-before-flush",
            Bug::ReadBeforeOwnCommit => "read-before-own-commit",
            Bug::ReadWithoutLease => "read-without-lease",
            Bug::LeaseFromReceipt => "lease-from-receipt",
            Bug::TransferKeepsLease => "transfer-keeps-lease",
            Bug::ReadIndexUsesOldRound => "read-index-uses-old-round",
            Bug::VoteDuringLease => "vote-during-lease",
            Bug::BootGraceSkipped => "boot-grace-skipped",
            Bug::RejoiningNodeDeposes => "rejoining-node-deposes",
            Bug::AcceptLowerBallot => "accept-lower-ballot",
            Bug::CommitBeyondHave => "commit-beyond-have",
            Bug::RemovedLeaderServesOn => "removed-leader-serves-on",
            Bug::AcksFromNonVoters => "acks-from-non-voters",
            Bug::JointQuorumSkipped => "joint-quorum-skipped",
            Bug::LearnerCounted => "learner-counted",
            Bug::OutvotedElected => "outvoted-elected",
            Bug::HungLeaderBeatsOn => "hung-leader-beats-on",
            Bug::PreVoteDeadlock => "pre-vote-deadlock",
            Bug::SnapshotDropsNewer => "snapshot-drops-newer",
            Bug::RefusalCounted => "refusal-counted",
            Bug::ChangeBeforeOwnCommit => "change-before-own-commit",
        }
    }
}

#[cfg(feature = "planted-bugs")]
static PLANTED: core::sync::atomic::AtomicU32 = core::sync::atomic::AtomicU32::new(0);
/// One bit per bug, set when execution reaches the bug's code site.
#[cfg(feature = "planted-bugs")]
static REACHED: core::sync::atomic::AtomicU64 = core::sync::atomic::AtomicU64::new(0);

/// Plants `bug` for the whole process, replacing any earlier one. `None` removes it.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<Bug>) {
    let number = bug.map_or(0, |bug| bug as u32 + 1);
    PLANTED.store(number, core::sync::atomic::Ordering::Relaxed);
}

/// Returns true if `bug` is planted in this process.
#[cfg(feature = "planted-bugs")]
pub fn planted(bug: Bug) -> bool {
    if !was_passed(bug) {
        REACHED.fetch_or(1 << bug as u64, core::sync::atomic::Ordering::Relaxed);
    }
    PLANTED.load(core::sync::atomic::Ordering::Relaxed) == bug as u32 + 1
}

/// Returns true if this process has reached a code site of `bug`. If it has not, planting the bug
/// would have had no effect.
#[cfg(feature = "planted-bugs")]
pub fn was_passed(bug: Bug) -> bool {
    REACHED.load(core::sync::atomic::Ordering::Relaxed) & 1 << bug as u64 != 0
}

/// Does nothing. Panics if `bug` is `Some`, because the `planted-bugs` feature is off.
#[cfg(not(feature = "planted-bugs"))]
pub fn plant(bug: Option<Bug>) {
    assert!(bug.is_none(), "built without the feature planted-bugs");
}

/// Returns false, because the `planted-bugs` feature is off.
#[cfg(not(feature = "planted-bugs"))]
pub const fn planted(_bug: Bug) -> bool {
    false
}
