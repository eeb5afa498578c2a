//! Bugs planted on purpose, at the real code sites: a check that finds none of them is no check.
//!
//! Without the feature `planted-bugs` nothing can be planted and `planted` is a constant `false`.

#[cfg(feature = "planted-bugs")]
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// What is broken, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Bug {
    /// Payload and record checksums are not compared: half a write counts as whole
    /// (`format::checksum_matches`).
    TornTakenAsValid = 1,
    /// Damage below `durable_upto` is taken for the torn tail and cut off (`log::recovery`).
    WrongTailDecision,
    /// A failed flush counts as done (`log::Engine`, on completion).
    FlushErrorIgnored,
    /// Records are reported durable when they are written, before the flush (`log::Engine`).
    DurableBeforeFlush,
    /// The flush is asked for, and then vouched for, when the first of several writes is done
    /// (`log::Engine`).
    CompletionsOutOfOrder,
    /// Neither place nor incarnation of what is read is compared with what was asked for
    /// (`format::chunk`, `format::record`, `log::recovery`).
    StaleBlockAccepted,
    /// After a crash the old incarnation goes on in the same segment, over what may lie there
    /// (`log::recovery`).
    IncarnationReusedAfterCrash,
    /// Whatever has the right tag is taken for the key that was asked for (`store::change`).
    TagTakenForKey,
    /// An item moves, and the index goes on pointing at where it was (`store::change`).
    MoveNotIndexed,
    /// Memory counts as free and is not given back (`store::arena`).
    BudgetLeak,
    /// The superblock refers to a checkpoint that is not durable yet (`log::errand`).
    CheckpointAheadOfLog,
    /// A segment is given up when its values have been copied, before the copies and what refers to
    /// them are durable (`log::errand`).
    VictimFreedEarly,
    /// Compaction moves one value of a record and takes the others for moved too (`compaction`).
    CompactionDropsLive,
    /// A checkpoint says nothing of keys that are gone (`store::pages`).
    TombstoneForgotten,
    /// A checkpoint's list of pages lacks the last one (`store::pages`).
    PageListOffByOne,
    /// The nonce is the place of a block, not that of a record (`keys`).
    ReusedNonce,
    /// The data key follows from the incarnation alone, which a copy of a directory repeats (`keys`).
    DataKeyOutlivesProcess,
    /// Neither nonce nor what is authenticated has the record's place (`keys`).
    WrongPlaceDecrypted,
    /// A record's fields beside its payload are not authenticated (`keys`).
    FieldsNotAuthenticated,
    /// Both copies of the superblock are written with the new wrap before either is durable
    /// (`log::rekey`).
    KeyRotationLosesOldWrap,
    /// A compressed value counts in the index as if it were not (`store::census`).
    CompressedCountsWhole,
    /// `log::segments`: a log that wants no segment never learns that its disk is full no more.
    FullForGood,
    /// `scrub`: whatever is missing, nobody goes through the keys for it.
    ScrubBlind,
    /// `compaction`: what would give room back is not done for want of room.
    RoomNotGranted,
    /// `flash`: what is forgotten leaves the index, and no note of it is written.
    DeathNotNoted,
    /// `flash::claim`: a ring is taken whoever has had it since, and whatever became of the machine.
    StaleRingTaken,
    /// `flash::reads`: whatever lies where the index points is taken for the key that was asked for.
    MarkTakenForKey,
    /// `flash::evict`: the keys of a segment that has gone stay in the index.
    EvictedStaysKnown,
    /// `flash::stream`: an item that a crash has cut short ends in the footers that were written behind it.
    FootersTakenForItems,
    /// `store::order`: a page that is full is cut in two, and the upper half forgotten.
    OrderMissesSplit,
    /// What lies in the right segment is believed, at whatever offset it was meant to be (`format::chunk`,
    /// `format::record`).
    MisdirectedWriteAccepted,
    /// Chunks are written before the superblock says that the log may get so far (`log::reach`).
    ReachNotAwaited,
    /// A key is shelved that no page has as it is (`store::shelving`).
    ChangedKeyShelved,
    /// A shelved key is taken for whatever a page says first of one with its tag (`store::shelving`).
    StaleNameUnshelved,
}

impl Bug {
    /// All of them.
    pub const ALL: &[Bug] = &[
        Bug::TornTakenAsValid,
        Bug::WrongTailDecision,
        Bug::FlushErrorIgnored,
        Bug::DurableBeforeFlush,
        Bug::CompletionsOutOfOrder,
        Bug::StaleBlockAccepted,
        Bug::IncarnationReusedAfterCrash,
        Bug::TagTakenForKey,
        Bug::MoveNotIndexed,
        Bug::BudgetLeak,
        Bug::CheckpointAheadOfLog,
        Bug::VictimFreedEarly,
        Bug::CompactionDropsLive,
        Bug::TombstoneForgotten,
        Bug::PageListOffByOne,
        Bug::ReusedNonce,
        Bug::DataKeyOutlivesProcess,
        Bug::WrongPlaceDecrypted,
        Bug::FieldsNotAuthenticated,
        Bug::KeyRotationLosesOldWrap,
        Bug::CompressedCountsWhole,
        Bug::FullForGood,
        Bug::ScrubBlind,
        Bug::RoomNotGranted,
        Bug::DeathNotNoted,
        Bug::StaleRingTaken,
        Bug::MarkTakenForKey,
        Bug::EvictedStaysKnown,
        Bug::FootersTakenForItems,
        Bug::OrderMissesSplit,
        Bug::MisdirectedWriteAccepted,
        Bug::ReachNotAwaited,
        Bug::ChangedKeyShelved,
        Bug::StaleNameUnshelved,
    ];

    /// Whether clients of a cluster can run into it. The others need more keys or more memory than a
    /// simulated world has, or somebody who reads or changes the disk on purpose; `tests/planted_bugs.rs`
    /// finds them all.
    pub fn shows_in_a_cluster(self) -> bool {
        let hidden = [
            Bug::ReachNotAwaited,
            Bug::DataKeyOutlivesProcess,
            Bug::WrongPlaceDecrypted,
            Bug::FieldsNotAuthenticated,
            Bug::KeyRotationLosesOldWrap,
            Bug::CompressedCountsWhole,
            Bug::StaleRingTaken,
            Bug::MarkTakenForKey,
            Bug::EvictedStaysKnown,
            Bug::FootersTakenForItems,
        ];
        !hidden.contains(&self)
    }

    /// In kebab-case, as a person types it.
    pub fn name(self) -> &'static str {
        match self {
            Bug::TornTakenAsValid => "torn-taken-as-valid",
            Bug::WrongTailDecision => "wrong-tail-decision",
            Bug::FlushErrorIgnored => "flush-error-ignored",
            Bug::DurableBeforeFlush => "durable-before-flush",
            Bug::CompletionsOutOfOrder => "completions-out-of-order",
            Bug::StaleBlockAccepted => "stale-block-accepted",
            Bug::IncarnationReusedAfterCrash => "incarnation-reused-after-crash",
            Bug::TagTakenForKey => "tag-taken-for-key",
            Bug::MoveNotIndexed => "move-not-indexed",
            Bug::BudgetLeak => "budget-leak",
            Bug::CheckpointAheadOfLog => "checkpoint-ahead-of-log",
            Bug::VictimFreedEarly => "victim-freed-early",
            Bug::CompactionDropsLive => "compaction-drops-live",
            Bug::TombstoneForgotten => "tombstone-forgotten",
            Bug::PageListOffByOne => "page-list-off-by-one",
            Bug::ReusedNonce => "reused-nonce",
            Bug::DataKeyOutlivesProcess => "data-key-outlives-process",
            Bug::WrongPlaceDecrypted => "wrong-place-decrypted",
            Bug::FieldsNotAuthenticated => "fields-not-authenticated",
            Bug::KeyRotationLosesOldWrap => "key-rotation-loses-old-wrap",
            Bug::CompressedCountsWhole => "compressed-counts-whole",
            Bug::FullForGood => "full-for-good",
            Bug::ScrubBlind => "scrub-blind",
            Bug::RoomNotGranted => "room-not-granted",
            Bug::DeathNotNoted => "death-not-noted",
            Bug::StaleRingTaken => "stale-ring-taken",
            Bug::MarkTakenForKey => "mark-taken-for-key",
            Bug::EvictedStaysKnown => "evicted-stays-known",
            Bug::FootersTakenForItems => "footers-taken-for-items",
            Bug::OrderMissesSplit => "order-misses-split",
            Bug::MisdirectedWriteAccepted => "misdirected-write-accepted",
            Bug::ReachNotAwaited => "reach-not-awaited",
            Bug::ChangedKeyShelved => "changed-key-shelved",
            Bug::StaleNameUnshelved => "stale-name-unshelved",
        }
    }
}

#[cfg(feature = "planted-bugs")]
static PLANTED: AtomicU32 = AtomicU32::new(0);
/// A bit for each bug whose site was passed.
#[cfg(feature = "planted-bugs")]
static PASSED: AtomicU64 = AtomicU64::new(0);

/// Plants one bug in this process, or none. Without the feature it does nothing.
pub fn plant(bug: Option<Bug>) {
    #[cfg(feature = "planted-bugs")]
    PLANTED.store(bug.map_or(0, |bug| bug as u32), Ordering::Relaxed);
    #[cfg(not(feature = "planted-bugs"))]
    let _ = bug;
}

/// Whether this bug is planted.
#[cfg(feature = "planted-bugs")]
pub fn planted(bug: Bug) -> bool {
    if !was_passed(bug) {
        PASSED.fetch_or(1 << bug as u64, Ordering::Relaxed);
    }
    PLANTED.load(Ordering::Relaxed) == bug as u32
}

/// Whether this process has come to where this bug makes a difference. If not, planting it would have changed
/// nothing.
#[cfg(feature = "planted-bugs")]
pub fn was_passed(bug: Bug) -> bool {
    PASSED.load(Ordering::Relaxed) & 1 << bug as u64 != 0
}

/// Whether this bug is planted: never, in this build.
#[cfg(not(feature = "planted-bugs"))]
pub const fn planted(bug: Bug) -> bool {
    let _ = bug;
    false
}
