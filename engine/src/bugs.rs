//! Planted bugs: deliberate faults in production code paths, used to verify that the tests detect
//! them.
//!
//! Without the `planted-bugs` feature, `plant` does nothing and `planted` is a constant `false`.

#[cfg(feature = "planted-bugs")]
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// A bug that can be planted. Each variant's comment names the module that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Bug {
    /// Payload and record checksums are not verified, so a torn write is accepted
    /// (`format::checksum_matches`).
    TornTakenAsValid = 1,
    /// Corruption below `durable_upto` is treated as a torn tail and truncated (`log::recovery`).
    WrongTailDecision,
    /// A failed flush is treated as successful (`log::Engine`).
    FlushErrorIgnored,
    /// Records are reported durable after the write, before the flush (`log::Engine`).
    DurableBeforeFlush,
    /// A group is flushed and acknowledged as soon as the first of its writes completes
    /// (`log::Engine`).
    CompletionsOutOfOrder,
    /// Reads verify neither the address nor the incarnation of the data (`format::chunk`,
    /// `format::record`, `log::recovery`).
    StaleBlockAccepted,
    /// After a crash, writing continues in the same incarnation and segment, over possible remains
    /// of earlier writes (`log::recovery`).
    IncarnationReusedAfterCrash,
    /// A lookup matches on the hash tag without comparing keys (`store::change`).
    TagTakenForKey,
    /// The index is not updated when an item moves in memory (`store::change`).
    MoveNotIndexed,
    /// Memory is accounted as free but not deallocated (`store::arena`).
    BudgetLeak,
    /// The superblock points to a checkpoint that is not yet durable (`log::superblock_update`).
    CheckpointAheadOfLog,
    /// A compacted segment is released before the copies and the checkpoint that refers to them are
    /// durable (`log::superblock_update`).
    VictimFreedEarly,
    /// Compaction records a wrong operation index for copied values of a multi-value record
    /// (`compaction`).
    CompactionDropsLive,
    /// A checkpoint omits the tombstones of deleted keys (`store::pages`).
    TombstoneForgotten,
    /// A checkpoint's page list omits the last page (`store::pages`).
    PageListOffByOne,
    /// The nonce is derived from the block address instead of the record address (`keys`).
    ReusedNonce,
    /// The data key depends only on the incarnation, which a copied directory repeats (`keys`).
    DataKeyOutlivesProcess,
    /// Neither the nonce nor the associated data includes the record's address (`keys`).
    WrongPlaceDecrypted,
    /// A record's header fields are not authenticated (`keys`).
    FieldsNotAuthenticated,
    /// Key rotation overwrites both copies of the superblock before either is durable
    /// (`log::rekey`).
    KeyRotationLosesOldWrap,
    /// The segment usage table counts a compressed value at its uncompressed size
    /// (`store::segment_usage`).
    CompressedCountsWhole,
    /// A log that needs no new segment never notices that the disk has space again
    /// (`log::segments`).
    DiskFullNeverCleared,
    /// Scrubbing never searches the index for lost values (`scrub`).
    ScrubBlind,
    /// Compaction is not granted the extra space that it needs to reclaim space (`compaction`).
    SpaceNotGranted,
    /// An invalidated key is removed from the index without writing a tombstone (`flash`).
    TombstoneNotWritten,
    /// The disk tier is reused even after a reboot or after another process invalidated it
    /// (`flash::superblock`).
    StaleTierReused,
    /// A read matches on the fingerprint without comparing keys (`flash::reads`).
    FingerprintTakenForKey,
    /// The keys of an evicted segment stay in the index (`flash::evict`).
    EvictedStaysIndexed,
    /// Footers written after a crash are read as the rest of a truncated item (`flash::stream`).
    FootersTakenForItems,
    /// Splitting a full page of the ordered index loses the upper half (`store::ordered_index`).
    OrderedIndexMissesSplit,
    /// Reads verify the segment number but not the offset (`format::chunk`, `format::record`).
    MisdirectedWriteAccepted,
    /// Chunks are written before the superblock's high-water mark covers them (`log::high_water`).
    HighWaterMarkNotAwaited,
    /// A key is spilled although no index page holds its current state (`store::spill`).
    ChangedKeySpilled,
    /// A spilled key is reloaded from the first page entry with its tag, even a stale one
    /// (`store::spill`).
    StaleKeyReloaded,
}

impl Bug {
    /// All bugs.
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
        Bug::DiskFullNeverCleared,
        Bug::ScrubBlind,
        Bug::SpaceNotGranted,
        Bug::TombstoneNotWritten,
        Bug::StaleTierReused,
        Bug::FingerprintTakenForKey,
        Bug::EvictedStaysIndexed,
        Bug::FootersTakenForItems,
        Bug::OrderedIndexMissesSplit,
        Bug::MisdirectedWriteAccepted,
        Bug::HighWaterMarkNotAwaited,
        Bug::ChangedKeySpilled,
        Bug::StaleKeyReloaded,
    ];

    /// Returns whether clients of a simulated cluster can observe this bug. The other bugs need
    /// more keys or memory than a simulation has, or direct access to the disk.
    /// `tests/planted_bugs.rs` detects all of them.
    pub fn shows_in_a_cluster(self) -> bool {
        let hidden = [
            Bug::HighWaterMarkNotAwaited,
            Bug::DataKeyOutlivesProcess,
            Bug::WrongPlaceDecrypted,
            Bug::FieldsNotAuthenticated,
            Bug::KeyRotationLosesOldWrap,
            Bug::CompressedCountsWhole,
            Bug::StaleTierReused,
            Bug::FingerprintTakenForKey,
            Bug::EvictedStaysIndexed,
            Bug::FootersTakenForItems,
        ];
        !hidden.contains(&self)
    }

    /// Returns the bug's kebab-case name, as used on the command line.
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
            Bug::DiskFullNeverCleared => "full-for-good",
            Bug::ScrubBlind => "scrub-blind",
            Bug::SpaceNotGranted => "room-not-granted",
            Bug::TombstoneNotWritten => "death-not-noted",
            Bug::StaleTierReused => "stale-ring-taken",
            Bug::FingerprintTakenForKey => "mark-taken-for-key",
            Bug::EvictedStaysIndexed => "evicted-stays-known",
            Bug::FootersTakenForItems => "footers-taken-for-items",
            Bug::OrderedIndexMissesSplit => "order-misses-split",
            Bug::MisdirectedWriteAccepted => "misdirected-write-accepted",
            Bug::HighWaterMarkNotAwaited => "reach-not-awaited",
            Bug::ChangedKeySpilled => "changed-key-shelved",
            Bug::StaleKeyReloaded => "stale-name-unshelved",
        }
    }
}

#[cfg(feature = "planted-bugs")]
static PLANTED: AtomicU32 = AtomicU32::new(0);
/// One bit per bug whose code site has been reached.
#[cfg(feature = "planted-bugs")]
static PASSED: AtomicU64 = AtomicU64::new(0);

/// Plants one bug in this process, or none. Does nothing without the `planted-bugs` feature.
pub fn plant(bug: Option<Bug>) {
    #[cfg(feature = "planted-bugs")]
    PLANTED.store(bug.map_or(0, |bug| bug as u32), Ordering::Relaxed);
    #[cfg(not(feature = "planted-bugs"))]
    let _ = bug;
}

/// Returns whether `bug` is planted, and records that its code site was reached.
#[cfg(feature = "planted-bugs")]
pub fn planted(bug: Bug) -> bool {
    if !was_passed(bug) {
        PASSED.fetch_or(1 << bug as u64, Ordering::Relaxed);
    }
    PLANTED.load(Ordering::Relaxed) == bug as u32
}

/// Returns whether this process has reached the code site of `bug`. If not, planting the bug would
/// have had no effect.
#[cfg(feature = "planted-bugs")]
pub fn was_passed(bug: Bug) -> bool {
    PASSED.load(Ordering::Relaxed) & 1 << bug as u64 != 0
}

/// Returns `false`: this build has no planted bugs.
#[cfg(not(feature = "planted-bugs"))]
pub const fn planted(bug: Bug) -> bool {
    let _ = bug;
    false
}
