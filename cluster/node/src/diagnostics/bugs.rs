//! Planted bugs: deliberate mistakes at the places where such mistakes would be made. The simulator
//! must find each of them. They exist only with the feature `planted-bugs`, which only the
//! simulator enables.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// A planted bug. Each description starts with the module that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Bug {
    /// `replication`: a write is acknowledged to a peer before it is flushed.
    AckBeforeFlush = 1,
    /// `state_machine`: a retried write is applied again.
    RepeatedWriteApplied,
    /// `state_machine`: a write takes effect although its conditions fail.
    ConditionsIgnored,
    /// `state_machine`: the session table is omitted from snapshots and recovery.
    SessionsLeftOut,
    /// `replication`: the reply to a no-op write does not wait for the uncommitted writes that it
    /// read.
    SpeculativeReply,
    /// `replication`: any replica answers reads as if it were the leader.
    ReadAnywhere,
    /// `replication`: a leader answers reads without checking its lease.
    LeaseNotChecked,
    /// `router`: a write with an unknown outcome is reported as not applied.
    TimeoutReportedAsFailure,
    /// `router`: a write is retried with a new sequence number.
    RepeatedUnderNewNumber,
    /// `cluster`: a node that lost its disk reuses its old replica id.
    OldIdentityReused,
    /// `snapshot`: a snapshot counts as installed before it is durable.
    SnapshotBeforeFlush,
    /// `snapshot`: keys that are not in the snapshot survive its installation.
    SnapshotKeepsOldKeys,
    /// `replication`: a write is answered when it is proposed, before it is committed.
    ReplyBeforeCommit,
    /// `snapshot`: a replica keeps its old voter configuration after installing a snapshot.
    SnapshotWithoutVoters,
    /// `snapshot`: a snapshot is installed although a checkpoint was taken after its first items
    /// arrived, so replay will miss those items.
    SnapshotAcrossCheckpoint,
    /// `maintenance`: a checkpoint frees segments that gained live data while it was being taken.
    VictimNotRechecked,
    /// `maintenance`: a checkpoint omits small changes made after a group's pages were written.
    SmallChangesLeftOut,
    /// `state_machine`: a write is applied although it was evaluated in an earlier leader's term.
    StaleTermWriteApplied,
    /// `router`: if a client disconnects while its node opens a session, the session stays half
    /// open forever.
    SessionLeftHalfOpen,
    /// `router`: the write of a disconnected client stays in flight forever, so cached replies are
    /// never released.
    AbandonedWriteStaysInFlight,
    /// `state_machine`: a snapshot view does not save a key's old state before the key changes.
    SnapshotViewNotPreserved,
    /// `snapshot`: a backup snapshot does not pin the segments that it refers to.
    BackupNotPinned,
    /// `snapshot`: a leader takes a backup snapshot without confirming its leadership.
    BackupUnconfirmed,
    /// `snapshot`: the backup snapshot of a disconnected client is never released.
    BackupHeldForEver,
    /// `cluster`: a node that was removed from the cluster keeps running.
    RemovedNodeKeepsRunning,
    /// `replication`: a replica answers a repair request with its own value, regardless of the
    /// version.
    AnotherVersionGiven,
    /// `replication`: a value fetched from another replica is used once but not written back.
    RepairNotPersisted,
    /// `recovery`: entries that were applied before a restart pin their segments until the process
    /// exits.
    AppliedHoldsSegments,
    /// `storage`: no space is reserved for the unapplied entries that a checkpoint appends again.
    UnappliedNotReserved,
    /// `replication`: a replica answers reads without a ReadIndex request.
    ReadIndexSkipped,
    /// `replication`: a replica answers a read before it has applied up to the read index.
    ReplicaReadsEarly,
    /// `replication`: a replica that was up to date once is never considered stale.
    ReplicaNeverStale,
    /// `replication`: a replica answers reads while a snapshot is replacing its keys.
    ReplicaHalfInstalled,
    /// `replication`: a replica read returns older state than a leader has already returned to the
    /// client.
    ReplicaReadRegresses,
    /// `transport`: a forwarded request whose reply is lost waits forever.
    LostAnswerAwaited,
    /// `state_machine`: after a clock was ahead, a group's time stops until the wall clocks catch
    /// up.
    TimeStandsStill,
    /// `cluster`: a node keeps the data of shards that have moved away.
    MovedShardKept,
    /// `replication`: a key is reported as expired by the leader's clock alone, which the next
    /// leader may not share.
    UnloggedExpiryServed,
    /// `replication`: a leader answers a range request for all requested shards, including those it
    /// does not lead.
    RangeSkipsAShard,
    /// `snapshot`: a chunk is acknowledged before it is durable, regardless of the disk's backlog.
    SnapshotOutrunsDisk,
    /// `server`: a node opens the data directory of another node.
    ForeignDirectoryOpened,
    /// `pipeline`: a write starts before an earlier write of its connection to the same hash slot
    /// has a log index.
    WriteOvertakes,
    /// `transport`: the first reply to a write that was sent twice is final, although the retry may
    /// still take effect.
    FirstAnswerCounts,
    /// `pipeline`: the later of two pipelined reads may return older state.
    PipelinedReadRegresses,
    /// `replication`: a new leader evaluates writes before it has applied the entries of earlier
    /// leaders.
    EvaluatedTooEarly,
    /// `replication`: a write that may have to be retried lets later writes of its connection
    /// proceed.
    SpeculativeWriteTreatedAsFinal,
    /// `replication`: a leader does not advance its clock to the time in an entry that it proposed
    /// without a client request.
    OwnEntryTimeIgnored,
    /// `replication`: entries written during a snapshot transfer may be dropped before the follower
    /// requests them.
    LogNotPinnedDuringSnapshot,
    /// `router`: an expired key is served until it is removed.
    ExpiredKeyServed,
    /// `state_machine`: a key that was written after `FLUSHDB` began survives with its earlier
    /// contents.
    RewrittenKeySpared,
    /// `state_machine`: a scan that has returned part of a hash slot continues with the next slot.
    RestOfSlotSkipped,
    /// `snapshot`: the final record of a snapshot is appended late, after items of the next
    /// snapshot.
    InboundSnapshotsInterleave,
    /// `snapshot`: snapshots that were abandoned for lack of space restart without reserving space.
    SnapshotSpaceNotReserved,
    /// `snapshot`: a follower that will need a snapshot anyway is first sent the early entries that
    /// the log still has.
    LogSentBeforeSnapshot,
    /// `cache`: a read is answered before an earlier read of its connection that waits for the disk
    /// tier.
    CachedReadOvertakes,
    /// `snapshot`: a leader sends no snapshot to a follower that needs entries which the log no
    /// longer has.
    SnapshotNeverSent,
    /// `placement`: any placement map from a peer is adopted, even an older one.
    OldMapAdopted,
    /// `replication`: a lease is extended when the wall clock is set back.
    LeaseByWallClock,
    /// `router`: a read whose reply is late is treated as if it had started when the reply arrived.
    LateReplyTreatedAsFresh,
    /// `router`: a replica's reply is treated as current, although a leader has returned newer
    /// state to the client meanwhile.
    ReplicaReplyTreatedAsFresh,
    /// `replication`: a no-op write is answered immediately, although an earlier write of its
    /// connection is only proposed.
    NoOpOvertakes,
    /// `transport`: the first DNS result is used until the process exits.
    NameResolvedOnce,
    /// `replication`: a replica with a corrupt log reports its remaining entries to a candidate as
    /// if they were complete.
    DamagedEntryNacked,
    /// `replication`: a replica with a corrupt log follows any leader, regardless of promises that
    /// it may have lost.
    LostPromiseBroken,
    /// `recovery`: a replica treats the log before a corrupt range as complete, and may become
    /// leader.
    LeaderDespiteCorruption,
    /// `replication`: applied entries stay in memory without limit for a follower that may lack
    /// them.
    TailKeptForEver,
    /// `state_machine`: a spilled key is treated as absent.
    SpilledKeyTreatedAsAbsent,
    /// `state_machine`: a scan skips buckets that have spilled keys.
    SpilledKeysNotScanned,
    /// `replication`: a leader serves lease reads while committed entries wait for spilled keys.
    StalledLeaseServed,
    /// `replication`: a confirmed read does not wait for committed entries to be applied.
    StalledReadAnswered,
    /// `storage`: a write is rejected as soon as compaction falls behind.
    FreeSpaceNotAwaited,
    /// `storage`: the space that a compaction cycle uses for copies is unavailable to clients until
    /// the cycle ends.
    CompactionStarvesPuts,
    /// `maintenance`: a compaction cycle counts as useless if it frees less than a segment or only
    /// pinned segments.
    CompactionGainUndercounted,
}

impl Bug {
    /// All planted bugs.
    pub const ALL: &'static [Bug] = &[
        Bug::AckBeforeFlush,
        Bug::RepeatedWriteApplied,
        Bug::ConditionsIgnored,
        Bug::SessionsLeftOut,
        Bug::SpeculativeReply,
        Bug::ReadAnywhere,
        Bug::LeaseNotChecked,
        Bug::TimeoutReportedAsFailure,
        Bug::RepeatedUnderNewNumber,
        Bug::OldIdentityReused,
        Bug::SnapshotBeforeFlush,
        Bug::SnapshotKeepsOldKeys,
        Bug::ReplyBeforeCommit,
        Bug::SnapshotWithoutVoters,
        Bug::SnapshotAcrossCheckpoint,
        Bug::VictimNotRechecked,
        Bug::SmallChangesLeftOut,
        Bug::StaleTermWriteApplied,
        Bug::SessionLeftHalfOpen,
        Bug::AbandonedWriteStaysInFlight,
        Bug::SnapshotViewNotPreserved,
        Bug::BackupNotPinned,
        Bug::BackupUnconfirmed,
        Bug::BackupHeldForEver,
        Bug::RemovedNodeKeepsRunning,
        Bug::AnotherVersionGiven,
        Bug::RepairNotPersisted,
        Bug::AppliedHoldsSegments,
        Bug::UnappliedNotReserved,
        Bug::ReadIndexSkipped,
        Bug::ReplicaReadsEarly,
        Bug::ReplicaNeverStale,
        Bug::ReplicaHalfInstalled,
        Bug::ReplicaReadRegresses,
        Bug::LostAnswerAwaited,
        Bug::TimeStandsStill,
        Bug::MovedShardKept,
        Bug::UnloggedExpiryServed,
        Bug::RangeSkipsAShard,
        Bug::SnapshotOutrunsDisk,
        Bug::ForeignDirectoryOpened,
        Bug::WriteOvertakes,
        Bug::FirstAnswerCounts,
        Bug::PipelinedReadRegresses,
        Bug::EvaluatedTooEarly,
        Bug::SpeculativeWriteTreatedAsFinal,
        Bug::OwnEntryTimeIgnored,
        Bug::LogNotPinnedDuringSnapshot,
        Bug::ExpiredKeyServed,
        Bug::RewrittenKeySpared,
        Bug::RestOfSlotSkipped,
        Bug::InboundSnapshotsInterleave,
        Bug::SnapshotSpaceNotReserved,
        Bug::LogSentBeforeSnapshot,
        Bug::CachedReadOvertakes,
        Bug::SnapshotNeverSent,
        Bug::OldMapAdopted,
        Bug::LeaseByWallClock,
        Bug::LateReplyTreatedAsFresh,
        Bug::ReplicaReplyTreatedAsFresh,
        Bug::NoOpOvertakes,
        Bug::NameResolvedOnce,
        Bug::DamagedEntryNacked,
        Bug::LostPromiseBroken,
        Bug::LeaderDespiteCorruption,
        Bug::TailKeptForEver,
        Bug::SpilledKeyTreatedAsAbsent,
        Bug::SpilledKeysNotScanned,
        Bug::StalledLeaseServed,
        Bug::StalledReadAnswered,
        Bug::FreeSpaceNotAwaited,
        Bug::CompactionStarvesPuts,
        Bug::CompactionGainUndercounted,
    ];

    /// Returns the bug's name on the command line.
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub fn name(self) -> &'static str {
        match self {
            Bug::AckBeforeFlush => "vouch-before-flush",
            Bug::RepeatedWriteApplied => "repeated-write-applied",
            Bug::ConditionsIgnored => "conditions-ignored",
            Bug::SessionsLeftOut => "sessions-left-out",
            Bug::SpeculativeReply => "speculative-reply",
            Bug::ReadAnywhere => "read-anywhere",
            Bug::LeaseNotChecked => "lease-not-checked",
            Bug::TimeoutReportedAsFailure => "timeout-reported-as-failure",
            Bug::RepeatedUnderNewNumber => "repeated-under-new-number",
            Bug::OldIdentityReused => "old-identity-reused",
            Bug::SnapshotBeforeFlush => "snapshot-before-flush",
            Bug::SnapshotKeepsOldKeys => "snapshot-keeps-old-keys",
            Bug::ReplyBeforeCommit => "reply-before-commit",
            Bug::SnapshotWithoutVoters => "snapshot-without-voters",
            Bug::SnapshotAcrossCheckpoint => "snapshot-across-checkpoint",
            Bug::VictimNotRechecked => "victim-not-asked-again",
            Bug::SmallChangesLeftOut => "small-changes-left-out",
            Bug::StaleTermWriteApplied => "ghost-chain-applied",
            Bug::SessionLeftHalfOpen => "opening-left-open",
            Bug::AbandonedWriteStaysInFlight => "gone-client-awaited",
            Bug::SnapshotViewNotPreserved => "cut-moves-on",
            Bug::BackupNotPinned => "backup-not-pinned",
            Bug::BackupUnconfirmed => "backup-unconfirmed",
            Bug::BackupHeldForEver => "backup-held-for-ever",
            Bug::RemovedNodeKeepsRunning => "removed-lives-on",
            Bug::AnotherVersionGiven => "another-version-given",
            Bug::RepairNotPersisted => "mend-not-kept",
            Bug::AppliedHoldsSegments => "applied-holds-segments",
            Bug::UnappliedNotReserved => "unapplied-not-reserved",
            Bug::ReadIndexSkipped => "replica-asks-nobody",
            Bug::ReplicaReadsEarly => "replica-reads-early",
            Bug::ReplicaNeverStale => "replica-never-stale",
            Bug::ReplicaHalfInstalled => "replica-half-installed",
            Bug::ReplicaReadRegresses => "replica-unsays",
            Bug::LostAnswerAwaited => "lost-answer-awaited",
            Bug::TimeStandsStill => "time-stands-still",
            Bug::MovedShardKept => "moved-shard-kept",
            Bug::UnloggedExpiryServed => "end-not-kept",
            Bug::RangeSkipsAShard => "range-skips-a-shard",
            Bug::SnapshotOutrunsDisk => "snapshot-outruns-disk",
            Bug::ForeignDirectoryOpened => "strangers-folder-opened",
            Bug::WriteOvertakes => "write-overtakes",
            Bug::FirstAnswerCounts => "first-answer-counts",
            Bug::PipelinedReadRegresses => "read-unsays-read",
            Bug::EvaluatedTooEarly => "evaluated-too-early",
            Bug::SpeculativeWriteTreatedAsFinal => "unsure-place-counts",
            Bug::OwnEntryTimeIgnored => "own-time-unheard",
            Bug::LogNotPinnedDuringSnapshot => "state-is-never-enough",
            Bug::ExpiredKeyServed => "expired-key-served",
            Bug::RewrittenKeySpared => "rewritten-key-spared",
            Bug::RestOfSlotSkipped => "rest-of-slot-skipped",
            Bug::InboundSnapshotsInterleave => "arrivals-interleave",
            Bug::SnapshotSpaceNotReserved => "arrivals-crowd",
            Bug::LogSentBeforeSnapshot => "replayed-in-vain",
            Bug::CachedReadOvertakes => "cached-read-overtakes",
            Bug::SnapshotNeverSent => "state-never-sent",
            Bug::OldMapAdopted => "old-map-adopted",
            Bug::LeaseByWallClock => "lease-by-wall-clock",
            Bug::LateReplyTreatedAsFresh => "late-taken-for-new",
            Bug::ReplicaReplyTreatedAsFresh => "caught-up-taken-for-new",
            Bug::NoOpOvertakes => "no-op-overtakes",
            Bug::NameResolvedOnce => "name-resolved-once",
            Bug::DamagedEntryNacked => "damaged-entry-nacked",
            Bug::LostPromiseBroken => "lost-promise-broken",
            Bug::LeaderDespiteCorruption => "leader-despite-holes",
            Bug::TailKeptForEver => "tail-kept-for-ever",
            Bug::SpilledKeyTreatedAsAbsent => "shelved-taken-for-absent",
            Bug::SpilledKeysNotScanned => "shelved-not-scanned",
            Bug::StalledLeaseServed => "stalled-lease-served",
            Bug::StalledReadAnswered => "stalled-read-answered",
            Bug::FreeSpaceNotAwaited => "room-not-awaited",
            Bug::CompactionStarvesPuts => "moves-crowd-out-puts",
            Bug::CompactionGainUndercounted => "gains-unseen",
        }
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
