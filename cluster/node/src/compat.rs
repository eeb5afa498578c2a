//! Deprecated aliases of public items that were renamed after release 0.1.0.

use self::bugs::Bug;
use crate::diagnostics::buggify::BuggifyPoint;
use crate::diagnostics::observe::Fact;

/// Aliases in `api`.
pub(crate) mod api {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `PipelineOrder`")]
    pub type Order = crate::request::pipeline::PipelineOrder;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `KeySpillStatus`")]
    pub type ShelvingStatus = crate::diagnostics::status::KeySpillStatus;
}

/// Aliases in the crate root.
pub(crate) mod root {
    use evenkeel_core::released_bugs;

    released_bugs!(command_bugs::CommandBug: KeepTtlIgnored, RenameDropsTtl, MgetInShardOrder,
        WatchMissesDeletedKey, DiscardKeepsWatches);
    released_bugs!(collection_bugs::CollectionBug: LongPopNotSaved, SweeperKeepsFirstOwner,
        DisconnectedClientPops, StreamIdFromClock);
    released_bugs!(script_bugs::ScriptBug: StoppedScriptWrites, ColdValueTreatedAsAbsent);
    released_bugs!(transaction_bugs::TransactionBug: LockedKeyRead, PrepareNotValidated,
        AbortedTransactionCommits, DecisionForgottenEarly, ScatteredReadNotIsolated,
        BackupIgnoresTransactions);
    released_bugs!(pipeline_bugs::PipelineBug: KeyOrderByDefault, ReadOvertakesLoggedWrite);
    released_bugs!(pubsub_bugs::PubSubBug: DuplicateDelivered, GapKeepsCaches, SilenceKeepsCaches);
    released_bugs!(range_bugs::RangeBug: FrozenKeyWritten, FillingRangeSkipped);
    released_bugs!(membership_bugs::MembershipBug: DrainForgotten, DelayNotRestarted,
        GenerationNotRenewed, DeadAfterDirectProbe);
    released_bugs!(multi_master_bugs::MultiMasterBug: AheadClockWins, TombstonePurgedEarly,
        DotReused, HintCountsTowardQuorum, NoWriteBack, MerkleLeafMissed, NewLayoutOnly,
        RenewalRewritesValue, TombstoneRefusedWhenFull, RenewedKeyPurged, LostActorNotRetired,
        OldestSiblingWins);

    #[doc(hidden)]
    #[deprecated(note = "renamed to `buggify`")]
    pub mod whims {
        use crate::diagnostics::buggify::{self, BuggifyPoint};

        #[deprecated(note = "renamed to `BuggifyPoint`")]
        pub type Whim = BuggifyPoint;

        #[deprecated(note = "renamed to `enable`")]
        pub fn have(point: BuggifyPoint) {
            buggify::enable(point);
        }

        #[deprecated(note = "renamed to `disable_message_loss`")]
        pub fn lose_nothing_more() {
            buggify::disable_message_loss();
        }

        #[deprecated(note = "renamed to `was_triggered`")]
        pub fn was_felt(point: BuggifyPoint) -> bool {
            buggify::was_triggered(point)
        }
    }
}

#[expect(non_upper_case_globals, reason = "these stand in for enum variants")]
impl BuggifyPoint {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `NoCoalescing`")]
    pub const Unfolded: BuggifyPoint = BuggifyPoint::NoCoalescing;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `FirstReaderTimesOut`")]
    pub const FirstGivesUp: BuggifyPoint = BuggifyPoint::FirstReaderTimesOut;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SpillAll`")]
    pub const ShelveAll: BuggifyPoint = BuggifyPoint::SpillAll;
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "these stand in for enum variants")]
impl Bug {
    #[deprecated(note = "renamed to `AckBeforeFlush`")]
    pub const VouchBeforeFlush: Bug = Bug::AckBeforeFlush;
    #[deprecated(note = "renamed to `VictimNotRechecked`")]
    pub const VictimNotAskedAgain: Bug = Bug::VictimNotRechecked;
    #[deprecated(note = "renamed to `StaleTermWriteApplied`")]
    pub const GhostChainApplied: Bug = Bug::StaleTermWriteApplied;
    #[deprecated(note = "renamed to `SessionLeftHalfOpen`")]
    pub const OpeningLeftOpen: Bug = Bug::SessionLeftHalfOpen;
    #[deprecated(note = "renamed to `AbandonedWriteStaysInFlight`")]
    pub const GoneClientAwaited: Bug = Bug::AbandonedWriteStaysInFlight;
    #[deprecated(note = "renamed to `SnapshotViewNotPreserved`")]
    pub const CutMovesOn: Bug = Bug::SnapshotViewNotPreserved;
    #[deprecated(note = "renamed to `RemovedNodeKeepsRunning`")]
    pub const RemovedLivesOn: Bug = Bug::RemovedNodeKeepsRunning;
    #[deprecated(note = "renamed to `RepairNotPersisted`")]
    pub const MendNotKept: Bug = Bug::RepairNotPersisted;
    #[deprecated(note = "renamed to `ReadIndexSkipped`")]
    pub const ReplicaAsksNobody: Bug = Bug::ReadIndexSkipped;
    #[deprecated(note = "renamed to `ReplicaReadRegresses`")]
    pub const ReplicaUnsays: Bug = Bug::ReplicaReadRegresses;
    #[deprecated(note = "renamed to `UnloggedExpiryServed`")]
    pub const EndNotKept: Bug = Bug::UnloggedExpiryServed;
    #[deprecated(note = "renamed to `ForeignDirectoryOpened`")]
    pub const StrangersFolderOpened: Bug = Bug::ForeignDirectoryOpened;
    #[deprecated(note = "renamed to `PipelinedReadRegresses`")]
    pub const ReadUnsaysRead: Bug = Bug::PipelinedReadRegresses;
    #[deprecated(note = "renamed to `SpeculativeWriteTreatedAsFinal`")]
    pub const UnsurePlaceCounts: Bug = Bug::SpeculativeWriteTreatedAsFinal;
    #[deprecated(note = "renamed to `OwnEntryTimeIgnored`")]
    pub const OwnTimeUnheard: Bug = Bug::OwnEntryTimeIgnored;
    #[deprecated(note = "renamed to `LogNotPinnedDuringSnapshot`")]
    pub const StateIsNeverEnough: Bug = Bug::LogNotPinnedDuringSnapshot;
    #[deprecated(note = "renamed to `InboundSnapshotsInterleave`")]
    pub const ArrivalsInterleave: Bug = Bug::InboundSnapshotsInterleave;
    #[deprecated(note = "renamed to `SnapshotSpaceNotReserved`")]
    pub const ArrivalsCrowd: Bug = Bug::SnapshotSpaceNotReserved;
    #[deprecated(note = "renamed to `LogSentBeforeSnapshot`")]
    pub const ReplayedInVain: Bug = Bug::LogSentBeforeSnapshot;
    #[deprecated(note = "renamed to `SnapshotNeverSent`")]
    pub const StateNeverSent: Bug = Bug::SnapshotNeverSent;
    #[deprecated(note = "renamed to `LateReplyTreatedAsFresh`")]
    pub const LateTakenForNew: Bug = Bug::LateReplyTreatedAsFresh;
    #[deprecated(note = "renamed to `ReplicaReplyTreatedAsFresh`")]
    pub const CaughtUpTakenForNew: Bug = Bug::ReplicaReplyTreatedAsFresh;
    #[deprecated(note = "renamed to `LeaderDespiteCorruption`")]
    pub const LeaderDespiteHoles: Bug = Bug::LeaderDespiteCorruption;
    #[deprecated(note = "renamed to `SpilledKeyTreatedAsAbsent`")]
    pub const ShelvedTakenForAbsent: Bug = Bug::SpilledKeyTreatedAsAbsent;
    #[deprecated(note = "renamed to `SpilledKeysNotScanned`")]
    pub const ShelvedNotScanned: Bug = Bug::SpilledKeysNotScanned;
    #[deprecated(note = "renamed to `FreeSpaceNotAwaited`")]
    pub const RoomNotAwaited: Bug = Bug::FreeSpaceNotAwaited;
    #[deprecated(note = "renamed to `CompactionStarvesPuts`")]
    pub const MovesCrowdOutPuts: Bug = Bug::CompactionStarvesPuts;
    #[deprecated(note = "renamed to `CompactionGainUndercounted`")]
    pub const GainsUnseen: Bug = Bug::CompactionGainUndercounted;
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "these stand in for enum variants")]
impl Fact {
    #[deprecated(note = "renamed to `DataDiscarded`")]
    pub const GivenUp: Fact = Fact::DataDiscarded;
    #[deprecated(note = "renamed to `LossUnknown`")]
    pub const Forgot: Fact = Fact::LossUnknown;
    #[deprecated(note = "renamed to `LossBounded`")]
    pub const Reminded: Fact = Fact::LossBounded;
    #[deprecated(note = "renamed to `ExpiryNotLogged`")]
    pub const EndUnwritten: Fact = Fact::ExpiryNotLogged;
}

#[doc(hidden)]
pub mod bugs {
    evenkeel_core::released_bug_enum!(
        #[repr(u32)]
        AckBeforeFlush = 1,
        RepeatedWriteApplied,
        ConditionsIgnored,
        SessionsLeftOut,
        SpeculativeReply,
        ReadAnywhere,
        LeaseNotChecked,
        TimeoutReportedAsFailure,
        RepeatedUnderNewNumber,
        OldIdentityReused,
        SnapshotBeforeFlush,
        SnapshotKeepsOldKeys,
        ReplyBeforeCommit,
        SnapshotWithoutVoters,
        SnapshotAcrossCheckpoint,
        VictimNotRechecked,
        SmallChangesLeftOut,
        StaleTermWriteApplied,
        SessionLeftHalfOpen,
        AbandonedWriteStaysInFlight,
        SnapshotViewNotPreserved,
        BackupNotPinned,
        BackupUnconfirmed,
        BackupHeldForEver,
        RemovedNodeKeepsRunning,
        AnotherVersionGiven,
        RepairNotPersisted,
        AppliedHoldsSegments,
        UnappliedNotReserved,
        ReadIndexSkipped,
        ReplicaReadsEarly,
        ReplicaNeverStale,
        ReplicaHalfInstalled,
        ReplicaReadRegresses,
        LostAnswerAwaited,
        TimeStandsStill,
        MovedShardKept,
        UnloggedExpiryServed,
        RangeSkipsAShard,
        SnapshotOutrunsDisk,
        ForeignDirectoryOpened,
        WriteOvertakes,
        FirstAnswerCounts,
        PipelinedReadRegresses,
        EvaluatedTooEarly,
        SpeculativeWriteTreatedAsFinal,
        OwnEntryTimeIgnored,
        LogNotPinnedDuringSnapshot,
        ExpiredKeyServed,
        RewrittenKeySpared,
        RestOfSlotSkipped,
        InboundSnapshotsInterleave,
        SnapshotSpaceNotReserved,
        LogSentBeforeSnapshot,
        CachedReadOvertakes,
        SnapshotNeverSent,
        OldMapAdopted,
        LeaseByWallClock,
        LateReplyTreatedAsFresh,
        ReplicaReplyTreatedAsFresh,
        NoOpOvertakes,
        NameResolvedOnce,
        DamagedEntryNacked,
        LostPromiseBroken,
        LeaderDespiteCorruption,
        TailKeptForEver,
        SpilledKeyTreatedAsAbsent,
        SpilledKeysNotScanned,
        StalledLeaseServed,
        StalledReadAnswered,
        FreeSpaceNotAwaited,
        CompactionStarvesPuts,
        CompactionGainUndercounted
    );
}
