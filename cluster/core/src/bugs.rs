//! Planted bugs, used to verify that the tests and simulator oracles detect real defects.
//!
//! Without the `planted-bugs` feature, `planted` is a constant `false` and the faulty branches are
//! compiled out.

crate::named_bugs! {
    /// A bug that can be planted. Each variant is modelled on a bug from a real system.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Bug {
        /// A promise is sent before it is durable.
        PromiseBeforeFlush => "promise-before-flush",
        /// An entry is acknowledged before it is durable.
        AcceptedBeforeFlush => "accepted-before-flush",
        /// The candidate takes the last responder's value instead of the value with the
        /// highest ballot.
        ValueFromWrongBallot => "value-from-wrong-ballot",
        /// A new leader keeps recovered values in its log under their old ballots.
        GhostEntryRevived => "ghost-entry-revived",
        /// A committed entry that a responder can no longer report is replaced by a
        /// no-op.
        ChosenHoleFilled => "chosen-hole-filled",
        /// A restarted replica forgets the promise that it made to its own ballot.
        BallotReusedAfterRestart => "ballot-reused-after-restart",
        /// A quorum is one voter short of a majority.
        CommitWithMinority => "commit-with-minority",
        /// An acknowledgement for an older ballot is counted in the current one.
        StaleAcceptedCounted => "stale-accepted-counted",
        /// The leader counts itself towards a quorum before its own flush.
        LeaderVoteBeforeFlush => "leader-vote-before-flush",
        /// A new leader serves reads before an entry of its own ballot is committed.
        ReadBeforeOwnCommit => "read-before-own-commit",
        /// The leader serves reads locally without a valid lease.
        ReadWithoutLease => "read-without-lease",
        /// The lease starts when the reply is received, and ignores clock drift.
        LeaseFromReceipt => "lease-from-receipt",
        /// The leader keeps its lease during a leadership transfer.
        TransferKeepsLease => "transfer-keeps-lease",
        /// A read is confirmed by a heartbeat round that was answered before the read
        /// arrived.
        ReadIndexUsesOldRound => "read-index-uses-old-round",
        /// A follower promises another ballot during a lease that it granted.
        VoteDuringLease => "vote-during-lease",
        /// A restarted replica votes immediately, although it may have granted a lease.
        BootGraceSkipped => "boot-grace-skipped",
        /// Pre-vote is skipped, so a partitioned replica keeps raising its ballot.
        RejoiningNodeDeposes => "rejoining-node-deposes",
        /// A ballot lower than the promised one is accepted.
        AcceptLowerBallot => "accept-lower-ballot",
        /// A follower adopts the leader's commit index for entries that may differ from
        /// the leader's.
        CommitBeyondHave => "commit-beyond-have",
        /// The leader keeps serving after its own removal is committed.
        RemovedLeaderServesOn => "removed-leader-serves-on",
        /// Acknowledgements from non-voters count towards a quorum.
        AcksFromNonVoters => "acks-from-non-voters",
        /// An uncommitted configuration change needs no quorum of the old voters.
        JointQuorumSkipped => "joint-quorum-skipped",
        /// A learner's heartbeat replies are counted as those of the voters.
        LearnerCounted => "learner-counted",
        /// A voter without a leader makes a promise to a candidate that missed its own
        /// removal.
        OutvotedElected => "outvoted-elected",
        /// A leader with a hung disk keeps sending heartbeats.
        HungLeaderBeatsOn => "hung-leader-beats-on",
        /// A replica that lacks entries is never granted a pre-vote, even if no other
        /// replica can reach a quorum.
        PreVoteDeadlock => "pre-vote-deadlock",
        /// Installing a snapshot also drops the entries after it.
        SnapshotDropsNewer => "snapshot-drops-newer",
        /// A `Reject` is counted as a promise.
        RefusalCounted => "refusal-counted",
        /// The leader changes the configuration before an entry of its own ballot is
        /// committed.
        ChangeBeforeOwnCommit => "change-before-own-commit",
    }
}

impl Bug {
    /// Returns true if the bug is observable by the clients of a whole cluster.
    ///
    /// `OutvotedElected` is not, because a node learns of its removal from the placement map before
    /// it can campaign. This crate does not rely on that, and its own tests detect the bug.
    /// `ChangeBeforeOwnCommit` is harmful only together with `JointQuorumSkipped`.
    pub fn shows_in_a_cluster(self) -> bool {
        !matches!(self, Bug::OutvotedElected | Bug::ChangeBeforeOwnCommit)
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
