//! Planted bugs: deliberate mistakes at the places where such mistakes would be made. The simulator
//! must find each of them. They exist only with the feature `planted-bugs`, which only the
//! simulator enables.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

evenkeel_core::named_bugs! {
    /// A planted bug. Each description starts with the module that contains it.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[repr(u32)]
    pub enum Bug {
        /// `replication`: a write is acknowledged to a peer before it is flushed.
        AckBeforeFlush = 1 => "vouch-before-flush",
        /// `state_machine`: a retried write is applied again.
        RepeatedWriteApplied => "repeated-write-applied",
        /// `state_machine`: a write takes effect although its conditions fail.
        ConditionsIgnored => "conditions-ignored",
        /// `state_machine`: the session table is omitted from snapshots and recovery.
        SessionsLeftOut => "sessions-left-out",
        /// `replication`: the reply to a no-op write does not wait for the uncommitted writes that it
        /// read.
        SpeculativeReply => "speculative-reply",
        /// `replication`: any replica answers reads as if it were the leader.
        ReadAnywhere => "read-anywhere",
        /// `replication`: a leader answers reads without checking its lease.
        LeaseNotChecked => "lease-not-checked",
        /// `router`: a write with an unknown outcome is reported as not applied.
        TimeoutReportedAsFailure => "timeout-reported-as-failure",
        /// `router`: a write is retried with a new sequence number.
        RepeatedUnderNewNumber => "repeated-under-new-number",
        /// `cluster`: a node that lost its disk reuses its old replica id.
        OldIdentityReused => "old-identity-reused",
        /// `snapshot`: a snapshot counts as installed before it is durable.
        SnapshotBeforeFlush => "snapshot-before-flush",
        /// `snapshot`: keys that are not in the snapshot survive its installation.
        SnapshotKeepsOldKeys => "snapshot-keeps-old-keys",
        /// `replication`: a write is answered when it is proposed, before it is committed.
        ReplyBeforeCommit => "reply-before-commit",
        /// `snapshot`: a replica keeps its old voter configuration after installing a snapshot.
        SnapshotWithoutVoters => "snapshot-without-voters",
        /// `snapshot`: a snapshot is installed although a checkpoint was taken after its first items
        /// arrived, so replay will miss those items.
        SnapshotAcrossCheckpoint => "snapshot-across-checkpoint",
        /// `maintenance`: a checkpoint frees segments that gained live data while it was being taken.
        VictimNotRechecked => "victim-not-asked-again",
        /// `maintenance`: a checkpoint omits small changes made after a group's pages were written.
        SmallChangesLeftOut => "small-changes-left-out",
        /// `state_machine`: a write is applied although it was evaluated in an earlier leader's term.
        StaleTermWriteApplied => "ghost-chain-applied",
        /// `router`: if a client disconnects while its node opens a session, the session stays half
        /// open forever.
        SessionLeftHalfOpen => "opening-left-open",
        /// `router`: the write of a disconnected client stays in flight forever, so cached replies are
        /// never released.
        AbandonedWriteStaysInFlight => "gone-client-awaited",
        /// `state_machine`: a snapshot view does not save a key's old state before the key changes.
        SnapshotViewNotPreserved => "cut-moves-on",
        /// `snapshot`: a backup snapshot does not pin the segments that it refers to.
        BackupNotPinned => "backup-not-pinned",
        /// `snapshot`: a leader takes a backup snapshot without confirming its leadership.
        BackupUnconfirmed => "backup-unconfirmed",
        /// `snapshot`: the backup snapshot of a disconnected client is never released.
        BackupHeldForEver => "backup-held-for-ever",
        /// `cluster`: a node that was removed from the cluster keeps running.
        RemovedNodeKeepsRunning => "removed-lives-on",
        /// `replication`: a replica answers a repair request with its own value, regardless of the
        /// version.
        AnotherVersionGiven => "another-version-given",
        /// `replication`: a value fetched from another replica is used once but not written back.
        RepairNotPersisted => "mend-not-kept",
        /// `recovery`: entries that were applied before a restart pin their segments until the process
        /// exits.
        AppliedHoldsSegments => "applied-holds-segments",
        /// `storage`: no space is reserved for the unapplied entries that a checkpoint appends again.
        UnappliedNotReserved => "unapplied-not-reserved",
        /// `replication`: a replica answers reads without a ReadIndex request.
        ReadIndexSkipped => "replica-asks-nobody",
        /// `replication`: a replica answers a read before it has applied up to the read index.
        ReplicaReadsEarly => "replica-reads-early",
        /// `replication`: a replica that was up to date once is never considered stale.
        ReplicaNeverStale => "replica-never-stale",
        /// `replication`: a replica answers reads while a snapshot is replacing its keys.
        ReplicaHalfInstalled => "replica-half-installed",
        /// `replication`: a replica read returns older state than a leader has already returned to the
        /// client.
        ReplicaReadRegresses => "replica-unsays",
        /// `transport`: a forwarded request whose reply is lost waits forever.
        LostAnswerAwaited => "lost-answer-awaited",
        /// `state_machine`: after a clock was ahead, a group's time stops until the wall clocks catch
        /// up.
        TimeStandsStill => "time-stands-still",
        /// `cluster`: a node keeps the data of shards that have moved away.
        MovedShardKept => "moved-shard-kept",
        /// `replication`: a key is reported as expired by the leader's clock alone, which the next
        /// leader may not share.
        UnloggedExpiryServed => "end-not-kept",
        /// `replication`: a leader answers a range request for all requested shards, including those it
        /// does not lead.
        RangeSkipsAShard => "range-skips-a-shard",
        /// `snapshot`: a chunk is acknowledged before it is durable, regardless of the disk's backlog.
        SnapshotOutrunsDisk => "snapshot-outruns-disk",
        /// `server`: a node opens the data directory of another node.
        ForeignDirectoryOpened => "strangers-folder-opened",
        /// `pipeline`: a write starts before an earlier write of its connection to the same hash slot
        /// has a log index.
        WriteOvertakes => "write-overtakes",
        /// `transport`: the first reply to a write that was sent twice is final, although the retry may
        /// still take effect.
        FirstAnswerCounts => "first-answer-counts",
        /// `pipeline`: the later of two pipelined reads may return older state.
        PipelinedReadRegresses => "read-unsays-read",
        /// `replication`: a new leader evaluates writes before it has applied the entries of earlier
        /// leaders.
        EvaluatedTooEarly => "evaluated-too-early",
        /// `replication`: a write that may have to be retried lets later writes of its connection
        /// proceed.
        SpeculativeWriteTreatedAsFinal => "unsure-place-counts",
        /// `replication`: a leader does not advance its clock to the time in an entry that it proposed
        /// without a client request.
        OwnEntryTimeIgnored => "own-time-unheard",
        /// `replication`: entries written during a snapshot transfer may be dropped before the follower
        /// requests them.
        LogNotPinnedDuringSnapshot => "state-is-never-enough",
        /// `router`: an expired key is served until it is removed.
        ExpiredKeyServed => "expired-key-served",
        /// `state_machine`: a key that was written after `FLUSHDB` began survives with its earlier
        /// contents.
        RewrittenKeySpared => "rewritten-key-spared",
        /// `state_machine`: a scan that has returned part of a hash slot continues with the next slot.
        RestOfSlotSkipped => "rest-of-slot-skipped",
        /// `snapshot`: the final record of a snapshot is appended late, after items of the next
        /// snapshot.
        InboundSnapshotsInterleave => "arrivals-interleave",
        /// `snapshot`: snapshots that were abandoned for lack of space restart without reserving space.
        SnapshotSpaceNotReserved => "arrivals-crowd",
        /// `snapshot`: a follower that will need a snapshot anyway is first sent the early entries that
        /// the log still has.
        LogSentBeforeSnapshot => "replayed-in-vain",
        /// `cache`: a read is answered before an earlier read of its connection that waits for the disk
        /// tier.
        CachedReadOvertakes => "cached-read-overtakes",
        /// `snapshot`: a leader sends no snapshot to a follower that needs entries which the log no
        /// longer has.
        SnapshotNeverSent => "state-never-sent",
        /// `placement`: any placement map from a peer is adopted, even an older one.
        OldMapAdopted => "old-map-adopted",
        /// `replication`: a lease is extended when the wall clock is set back.
        LeaseByWallClock => "lease-by-wall-clock",
        /// `router`: a read whose reply is late is treated as if it had started when the reply arrived.
        LateReplyTreatedAsFresh => "late-taken-for-new",
        /// `router`: a replica's reply is treated as current, although a leader has returned newer
        /// state to the client meanwhile.
        ReplicaReplyTreatedAsFresh => "caught-up-taken-for-new",
        /// `replication`: a no-op write is answered immediately, although an earlier write of its
        /// connection is only proposed.
        NoOpOvertakes => "no-op-overtakes",
        /// `transport`: the first DNS result is used until the process exits.
        NameResolvedOnce => "name-resolved-once",
        /// `replication`: a replica with a corrupt log reports its remaining entries to a candidate as
        /// if they were complete.
        DamagedEntryNacked => "damaged-entry-nacked",
        /// `replication`: a replica with a corrupt log follows any leader, regardless of promises that
        /// it may have lost.
        LostPromiseBroken => "lost-promise-broken",
        /// `recovery`: a replica treats the log before a corrupt range as complete, and may become
        /// leader.
        LeaderDespiteCorruption => "leader-despite-holes",
        /// `replication`: applied entries stay in memory without limit for a follower that may lack
        /// them.
        TailKeptForEver => "tail-kept-for-ever",
        /// `state_machine`: a spilled key is treated as absent.
        SpilledKeyTreatedAsAbsent => "shelved-taken-for-absent",
        /// `state_machine`: a scan skips buckets that have spilled keys.
        SpilledKeysNotScanned => "shelved-not-scanned",
        /// `replication`: a leader serves lease reads while committed entries wait for spilled keys.
        StalledLeaseServed => "stalled-lease-served",
        /// `replication`: a confirmed read does not wait for committed entries to be applied.
        StalledReadAnswered => "stalled-read-answered",
        /// `storage`: a write is rejected as soon as compaction falls behind.
        FreeSpaceNotAwaited => "room-not-awaited",
        /// `storage`: the space that a compaction cycle uses for copies is unavailable to clients until
        /// the cycle ends.
        CompactionStarvesPuts => "moves-crowd-out-puts",
        /// `maintenance`: a compaction cycle counts as useless if it frees less than a segment or only
        /// pinned segments.
        CompactionGainUndercounted => "gains-unseen",
    }
}

static PLANTED: AtomicU32 = AtomicU32::new(0);

/// Whether each bug's site was reached, indexed by discriminant. Discriminants start at 1.
static REACHED: [AtomicBool; Bug::ALL.len() + 1] = [const { AtomicBool::new(false) }; _];

/// Selects the active bug of this process, or none. Has no effect without the feature
/// `planted-bugs`.
pub fn plant(bug: Option<Bug>) {
    PLANTED.store(bug.map_or(0, |bug| bug as u32), Ordering::Relaxed);
}

/// Returns whether this bug is active. Compiles to `false` without the feature `planted-bugs`.
pub(crate) fn planted(bug: Bug) -> bool {
    if !cfg!(feature = "planted-bugs") {
        return false;
    }
    REACHED[bug as usize].store(true, Ordering::Relaxed);
    PLANTED.load(Ordering::Relaxed) == bug as u32
}

/// Returns whether this process has reached the bug's site. If not, planting the bug would have
/// changed nothing.
pub fn was_passed(bug: Bug) -> bool {
    REACHED[bug as usize].load(Ordering::Relaxed)
}
