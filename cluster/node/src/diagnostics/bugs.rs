//! Bugs planted on purpose, at the places where such bugs are made. They exist only with the feature
//! `planted-bugs`, which only the simulator turns on: it must find every one of them.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// One way in which this crate could be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Bug {
    /// `driver`: a message that vouches for a write leaves before the disk has reported it.
    VouchBeforeFlush = 1,
    /// `machine`: a repeated write is applied again.
    RepeatedWriteApplied,
    /// `machine`: a write takes effect although a key is not what it relied on.
    ConditionsIgnored,
    /// `machine`: the session table is left out of snapshots and recovery.
    SessionsLeftOut,
    /// `lead`: the reply to a write that changes nothing does not wait for the writes it saw.
    SpeculativeReply,
    /// `lead`: any replica answers reads, whether it leads or not.
    ReadAnywhere,
    /// `lead`: a leader answers reads without asking whether its lease still holds.
    LeaseNotChecked,
    /// `retry_loop`: a write whose outcome is unknown is reported as not done.
    TimeoutReportedAsFailure,
    /// `retry_loop`: a write is repeated under a new number.
    RepeatedUnderNewNumber,
    /// `bootstrap_map`: a node that lost its disk takes up its old identity.
    OldIdentityReused,
    /// `snapshot`: a snapshot counts as installed before it is durable.
    SnapshotBeforeFlush,
    /// `snapshot`: keys that the snapshot does not have stay.
    SnapshotKeepsOldKeys,
    /// `requests`: the reply to a write leaves when it is proposed.
    ReplyBeforeCommit,
    /// `snapshot`: whoever installs a snapshot keeps the voters that it knew before.
    SnapshotWithoutVoters,
    /// `snapshot`: a snapshot is installed although a checkpoint was taken since its first items came,
    /// which a restart will not see.
    SnapshotAcrossCheckpoint,
    /// `checkpoint`: what was installed while a checkpoint was taken does not keep its segments.
    VictimNotAskedAgain,
    /// `checkpoint`: what has changed since a group's pages were written is left out, if it is little.
    SmallChangesLeftOut,
    /// `machine`: a version is trusted, whatever ballot it was expected of.
    GhostChainApplied,
    /// `client_session`: a client that goes away while its node opens a session leaves it half open for ever.
    OpeningLeftOpen,
    /// `retry_loop`: the write of a client that goes away is waited for ever, and so no reply is forgotten.
    GoneClientAwaited,
    /// `view`: what a key was when a snapshot began is not noted before it changes.
    CutMovesOn,
    /// `backup`: a snapshot for a backup does not hold on to the segments that it refers to.
    BackupNotPinned,
    /// `backup`: who thinks that it leads hands out a snapshot, without asking whether it still does.
    BackupUnconfirmed,
    /// `backup`: a snapshot is held for a client that has gone, for ever.
    BackupHeldForEver,
    /// `membership`: a node that was removed from the cluster goes on.
    RemovedLivesOn,
    /// `repair_value`: a replica that is asked for a value gives the one it has, whatever its version.
    AnotherVersionGiven,
    /// `repair_value`: a value that another replica had is used once, and not put back.
    MendNotKept,
    /// `recovery`: entries that were applied before a restart hold their segments for as long as the process
    /// lives.
    AppliedHoldsSegments,
    /// `space`: no room is kept for the entries that a checkpoint appends again.
    UnappliedNotReserved,
    /// `replica`: a replica answers reads as it is, without asking the leader how far it should be.
    ReplicaAsksNobody,
    /// `replica`: a replica asks the leader, and answers before it has applied what it was told of.
    ReplicaReadsEarly,
    /// `replica`: a replica that was up to date once counts as up to date from then on.
    ReplicaNeverStale,
    /// `replica`: reads are answered while a snapshot takes the place of the old keys.
    ReplicaHalfInstalled,
    /// `replica`: what a leader has told a client is unsaid by a replica that may be behind.
    ReplicaUnsays,
    /// `forward`: an answer that never comes is awaited for ever.
    LostAnswerAwaited,
    /// `clock`: after a clock was ahead, a group's time stands still until the wall clocks have caught up.
    TimeStandsStill,
    /// `leftovers`: a node keeps what it has of shards that have moved away.
    MovedShardKept,
    /// `lead`: a key is called gone by the leader's clock alone, which the next leader may not share.
    EndNotKept,
    /// `range`: a leader speaks for all shards that it was asked about, those included that it does not lead.
    RangeSkipsAShard,
    /// `snapshot`: a chunk is acknowledged before the disk has it, however much waits for that already.
    SnapshotOutrunsDisk,
    /// `node`: a node takes the data folder of another one for its own.
    StrangersFolderOpened,
    /// `order`: a write begins before an earlier one of its connection, to the same slot, has its place in the log.
    WriteOvertakes,
    /// `forward`: of a write that was sent twice, the first answer counts, though the second copy may do something.
    FirstAnswerCounts,
    /// `order`: of two reads of one pipeline, the later one may tell of an older state.
    ReadUnsaysRead,
    /// `lead`: a new leader evaluates writes before it has applied what earlier leaders have left.
    EvaluatedTooEarly,
    /// A write that may have to be tried again lets those behind it on its connection pass.
    UnsurePlaceCounts,
    /// An entry that no client has asked for says how late it is, and its leader does not listen.
    OwnTimeUnheard,
    /// `lagging_follower`: what is written while somebody is sent a state may be forgotten before he asks for it.
    StateIsNeverEnough,
    /// `lead`: a key whose time is over is served until somebody removes it.
    ExpiredKeyServed,
    /// `flush`: a key that was written since a flush began stays, with all that it had before.
    RewrittenKeySpared,
    /// `sweep`: a scan that has shown a part of a slot goes on with the next slot.
    RestOfSlotSkipped,
    /// `snapshot`: its last record is appended a moment after its end has come, behind items of the next one.
    ArrivalsInterleave,
    /// `reservation`: snapshots that were given up for want of room begin again as they did before.
    ArrivalsCrowd,
    /// `lagging_follower`: who needs a snapshot in the end is first sent what the log still has of the beginning.
    ReplayedInVain,
    /// `disk_tier`: a read in `cache` is answered before an earlier one of its connection that waits for the SSD.
    CachedReadOvertakes,
    /// `lagging_follower`: a leader that has not all entries any more has nothing for who lacks them.
    StateNeverSent,
    /// `chores`: whatever map a peer sends is taken, also an older one.
    OldMapAdopted,
    /// `group`: a lease lasts as much longer as the wall clock was set back.
    LeaseByWallClock,
    /// `retry_loop`: a read whose answer comes late counts as asked when it comes.
    LateTakenForNew,
    /// `retry_loop`: a replica's answer counts as of now, though a leader has told its client of more meanwhile.
    CaughtUpTakenForNew,
    /// `lead`: a write that has nothing to do is answered at once, though one before it has only its place in the log.
    NoOpOvertakes,
    /// `peers`: a name server's first answer holds for as long as the process lives.
    NameResolvedOnce,
    /// `amnesia`: a replica whose log is damaged tells a candidate what it still has, as if that were all.
    DamagedEntryNacked,
    /// `amnesia`: a replica whose log is damaged follows any leader at once, whatever it may have promised.
    LostPromiseBroken,
    /// `amnesia`: a replica goes on from before the damage as if nothing had been behind it, and may lead.
    LeaderDespiteHoles,
    /// `node`: applied entries stay in memory for a follower that may lack them, however many.
    TailKeptForEver,
    /// `views`: a key that has no name in memory is not there.
    ShelvedTakenForAbsent,
    /// `sweep`: a scan passes over buckets whose names are not in memory.
    ShelvedNotScanned,
    /// `group`: a leader answers by its lease while what is chosen waits for names.
    StalledLeaseServed,
    /// `stall`: a read that is confirmed does not wait for what is chosen.
    StalledReadAnswered,
    /// `space`: a write is refused as soon as compaction is behind.
    RoomNotAwaited,
    /// `space`: what a cycle moves is taken from clients until it has ended.
    MovesCrowdOutPuts,
    /// `space`: a cycle that gains less than a segment, or what is still pinned, counts as in vain.
    GainsUnseen,
}

impl Bug {
    /// All of them.
    pub const ALL: &'static [Bug] = &[
        Bug::VouchBeforeFlush,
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
        Bug::VictimNotAskedAgain,
        Bug::SmallChangesLeftOut,
        Bug::GhostChainApplied,
        Bug::OpeningLeftOpen,
        Bug::GoneClientAwaited,
        Bug::CutMovesOn,
        Bug::BackupNotPinned,
        Bug::BackupUnconfirmed,
        Bug::BackupHeldForEver,
        Bug::RemovedLivesOn,
        Bug::AnotherVersionGiven,
        Bug::MendNotKept,
        Bug::AppliedHoldsSegments,
        Bug::UnappliedNotReserved,
        Bug::ReplicaAsksNobody,
        Bug::ReplicaReadsEarly,
        Bug::ReplicaNeverStale,
        Bug::ReplicaHalfInstalled,
        Bug::ReplicaUnsays,
        Bug::LostAnswerAwaited,
        Bug::TimeStandsStill,
        Bug::MovedShardKept,
        Bug::EndNotKept,
        Bug::RangeSkipsAShard,
        Bug::SnapshotOutrunsDisk,
        Bug::StrangersFolderOpened,
        Bug::WriteOvertakes,
        Bug::FirstAnswerCounts,
        Bug::ReadUnsaysRead,
        Bug::EvaluatedTooEarly,
        Bug::UnsurePlaceCounts,
        Bug::OwnTimeUnheard,
        Bug::StateIsNeverEnough,
        Bug::ExpiredKeyServed,
        Bug::RewrittenKeySpared,
        Bug::RestOfSlotSkipped,
        Bug::ArrivalsInterleave,
        Bug::ArrivalsCrowd,
        Bug::ReplayedInVain,
        Bug::CachedReadOvertakes,
        Bug::StateNeverSent,
        Bug::OldMapAdopted,
        Bug::LeaseByWallClock,
        Bug::LateTakenForNew,
        Bug::CaughtUpTakenForNew,
        Bug::NoOpOvertakes,
        Bug::NameResolvedOnce,
        Bug::DamagedEntryNacked,
        Bug::LostPromiseBroken,
        Bug::LeaderDespiteHoles,
        Bug::TailKeptForEver,
        Bug::ShelvedTakenForAbsent,
        Bug::ShelvedNotScanned,
        Bug::StalledLeaseServed,
        Bug::StalledReadAnswered,
        Bug::RoomNotAwaited,
        Bug::MovesCrowdOutPuts,
        Bug::GainsUnseen,
    ];

    /// As people type it.
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub fn name(self) -> &'static str {
        match self {
            Bug::VouchBeforeFlush => "vouch-before-flush",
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
            Bug::VictimNotAskedAgain => "victim-not-asked-again",
            Bug::SmallChangesLeftOut => "small-changes-left-out",
            Bug::GhostChainApplied => "ghost-chain-applied",
            Bug::OpeningLeftOpen => "opening-left-open",
            Bug::GoneClientAwaited => "gone-client-awaited",
            Bug::CutMovesOn => "cut-moves-on",
            Bug::BackupNotPinned => "backup-not-pinned",
            Bug::BackupUnconfirmed => "backup-unconfirmed",
            Bug::BackupHeldForEver => "backup-held-for-ever",
            Bug::RemovedLivesOn => "removed-lives-on",
            Bug::AnotherVersionGiven => "another-version-given",
            Bug::MendNotKept => "mend-not-kept",
            Bug::AppliedHoldsSegments => "applied-holds-segments",
            Bug::UnappliedNotReserved => "unapplied-not-reserved",
            Bug::ReplicaAsksNobody => "replica-asks-nobody",
            Bug::ReplicaReadsEarly => "replica-reads-early",
            Bug::ReplicaNeverStale => "replica-never-stale",
            Bug::ReplicaHalfInstalled => "replica-half-installed",
            Bug::ReplicaUnsays => "replica-unsays",
            Bug::LostAnswerAwaited => "lost-answer-awaited",
            Bug::TimeStandsStill => "time-stands-still",
            Bug::MovedShardKept => "moved-shard-kept",
            Bug::EndNotKept => "end-not-kept",
            Bug::RangeSkipsAShard => "range-skips-a-shard",
            Bug::SnapshotOutrunsDisk => "snapshot-outruns-disk",
            Bug::StrangersFolderOpened => "strangers-folder-opened",
            Bug::WriteOvertakes => "write-overtakes",
            Bug::FirstAnswerCounts => "first-answer-counts",
            Bug::ReadUnsaysRead => "read-unsays-read",
            Bug::EvaluatedTooEarly => "evaluated-too-early",
            Bug::UnsurePlaceCounts => "unsure-place-counts",
            Bug::OwnTimeUnheard => "own-time-unheard",
            Bug::StateIsNeverEnough => "state-is-never-enough",
            Bug::ExpiredKeyServed => "expired-key-served",
            Bug::RewrittenKeySpared => "rewritten-key-spared",
            Bug::RestOfSlotSkipped => "rest-of-slot-skipped",
            Bug::ArrivalsInterleave => "arrivals-interleave",
            Bug::ArrivalsCrowd => "arrivals-crowd",
            Bug::ReplayedInVain => "replayed-in-vain",
            Bug::CachedReadOvertakes => "cached-read-overtakes",
            Bug::StateNeverSent => "state-never-sent",
            Bug::OldMapAdopted => "old-map-adopted",
            Bug::LeaseByWallClock => "lease-by-wall-clock",
            Bug::LateTakenForNew => "late-taken-for-new",
            Bug::CaughtUpTakenForNew => "caught-up-taken-for-new",
            Bug::NoOpOvertakes => "no-op-overtakes",
            Bug::NameResolvedOnce => "name-resolved-once",
            Bug::DamagedEntryNacked => "damaged-entry-nacked",
            Bug::LostPromiseBroken => "lost-promise-broken",
            Bug::LeaderDespiteHoles => "leader-despite-holes",
            Bug::TailKeptForEver => "tail-kept-for-ever",
            Bug::ShelvedTakenForAbsent => "shelved-taken-for-absent",
            Bug::ShelvedNotScanned => "shelved-not-scanned",
            Bug::StalledLeaseServed => "stalled-lease-served",
            Bug::StalledReadAnswered => "stalled-read-answered",
            Bug::RoomNotAwaited => "room-not-awaited",
            Bug::MovesCrowdOutPuts => "moves-crowd-out-puts",
            Bug::GainsUnseen => "gains-unseen",
        }
    }
}

static PLANTED: AtomicU32 = AtomicU32::new(0);

/// By their numbers, which begin at 1: whether a bug's site was passed.
static PASSED: [AtomicBool; Bug::ALL.len() + 1] = [const { AtomicBool::new(false) }; _];

/// Plants one bug in this process, or none. Without the feature, nothing.
pub fn plant(bug: Option<Bug>) {
    PLANTED.store(bug.map_or(0, |bug| bug as u32), Ordering::Relaxed);
}

/// Whether this bug is planted. Always `false` without the feature, and then free.
pub(crate) fn planted(bug: Bug) -> bool {
    if !cfg!(feature = "planted-bugs") {
        return false;
    }
    PASSED[bug as usize].store(true, Ordering::Relaxed);
    PLANTED.load(Ordering::Relaxed) == bug as u32
}

/// Whether this process has come to where this bug makes a difference. If not, planting it would have changed
/// nothing.
pub fn was_passed(bug: Bug) -> bool {
    PASSED[bug as usize].load(Ordering::Relaxed)
}
