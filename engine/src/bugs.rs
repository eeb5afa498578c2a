//! Planted bugs: deliberate faults in production code paths, used to verify that the tests detect
//! them.
//!
//! Without the `planted-bugs` feature, `plant` does nothing and `planted` is a constant `false`.

#[cfg(feature = "planted-bugs")]
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// Declares `Bug` from one row for each bug.
macro_rules! named_bugs {
    ($(#[$meta:meta])* pub enum Bug {
        $($(#[$doc:meta])* $variant:ident $(= $number:literal)? => $name:literal,)*
    }) => {
        $(#[$meta])*
        pub enum Bug { $($(#[$doc])* $variant $(= $number)?,)* }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Bug] = &[$(Bug::$variant),*];

            /// Returns the bug's kebab-case name, as used on the command line.
            pub fn name(self) -> &'static str {
                match self { $(Bug::$variant => $name,)* }
            }
        }
    };
}

named_bugs! {
    /// A bug that can be planted. Each variant's comment names the module that contains it.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[repr(u32)]
    pub enum Bug {
        /// Payload and record checksums are not verified, so a torn write is accepted
        /// (`format::checksum_matches`).
        TornTakenAsValid = 1 => "torn-taken-as-valid",
        /// Corruption below `durable_upto` is treated as a torn tail and truncated (`log::recovery`).
        WrongTailDecision => "wrong-tail-decision",
        /// A failed flush is treated as successful (`log::Engine`).
        FlushErrorIgnored => "flush-error-ignored",
        /// Records are reported durable after the write, before the flush (`log::Engine`).
        DurableBeforeFlush => "durable-before-flush",
        /// A group is flushed and acknowledged as soon as the first of its writes completes
        /// (`log::Engine`).
        CompletionsOutOfOrder => "completions-out-of-order",
        /// Reads verify neither the address nor the incarnation of the data (`format::chunk`,
        /// `format::record`, `log::recovery`).
        StaleBlockAccepted => "stale-block-accepted",
        /// After a crash, writing continues in the same incarnation and segment, over possible remains
        /// of earlier writes (`log::recovery`).
        IncarnationReusedAfterCrash => "incarnation-reused-after-crash",
        /// A lookup matches on the hash tag without comparing keys (`store::change`).
        TagTakenForKey => "tag-taken-for-key",
        /// The index is not updated when an item moves in memory (`store::change`).
        MoveNotIndexed => "move-not-indexed",
        /// Memory is accounted as free but not deallocated (`store::arena`).
        BudgetLeak => "budget-leak",
        /// The superblock points to a checkpoint that is not yet durable (`log::superblock_update`).
        CheckpointAheadOfLog => "checkpoint-ahead-of-log",
        /// A compacted segment is released before the copies and the checkpoint that refers to them are
        /// durable (`log::superblock_update`).
        VictimFreedEarly => "victim-freed-early",
        /// Compaction records a wrong operation index for copied values of a multi-value record
        /// (`compaction`).
        CompactionDropsLive => "compaction-drops-live",
        /// A checkpoint omits the tombstones of deleted keys (`store::pages`).
        TombstoneForgotten => "tombstone-forgotten",
        /// A checkpoint's page list omits the last page (`store::pages`).
        PageListOffByOne => "page-list-off-by-one",
        /// The nonce is derived from the block address instead of the record address (`keys`).
        ReusedNonce => "reused-nonce",
        /// The data key depends only on the incarnation, which a copied directory repeats (`keys`).
        DataKeyOutlivesProcess => "data-key-outlives-process",
        /// Neither the nonce nor the associated data includes the record's address (`keys`).
        WrongPlaceDecrypted => "wrong-place-decrypted",
        /// A record's header fields are not authenticated (`keys`).
        FieldsNotAuthenticated => "fields-not-authenticated",
        /// Key rotation overwrites both copies of the superblock before either is durable
        /// (`log::rekey`).
        KeyRotationLosesOldWrap => "key-rotation-loses-old-wrap",
        /// The segment usage table counts a compressed value at its uncompressed size
        /// (`store::segment_usage`).
        CompressedCountsWhole => "compressed-counts-whole",
        /// A log that needs no new segment never notices that the disk has space again
        /// (`log::segments`).
        DiskFullNeverCleared => "full-for-good",
        /// Scrubbing never searches the index for lost values (`scrub`).
        ScrubBlind => "scrub-blind",
        /// Compaction is not granted the extra space that it needs to reclaim space (`compaction`).
        SpaceNotGranted => "room-not-granted",
        /// An invalidated key is removed from the index without writing a tombstone (`flash`).
        TombstoneNotWritten => "death-not-noted",
        /// The disk tier is reused even after a reboot or after another process invalidated it
        /// (`flash::superblock`).
        StaleTierReused => "stale-ring-taken",
        /// A read matches on the fingerprint without comparing keys (`flash::reads`).
        FingerprintTakenForKey => "mark-taken-for-key",
        /// The keys of an evicted segment stay in the index (`flash::evict`).
        EvictedStaysIndexed => "evicted-stays-known",
        /// Footers written after a crash are read as the rest of a truncated item (`flash::stream`).
        FootersTakenForItems => "footers-taken-for-items",
        /// Splitting a full page of the ordered index loses the upper half (`store::ordered_index`).
        OrderedIndexMissesSplit => "order-misses-split",
        /// Reads verify the segment number but not the offset (`format::chunk`, `format::record`).
        MisdirectedWriteAccepted => "misdirected-write-accepted",
        /// Chunks are written before the superblock's high-water mark covers them (`log::high_water`).
        HighWaterMarkNotAwaited => "reach-not-awaited",
        /// A key is spilled although no index page holds its current state (`store::spill`).
        ChangedKeySpilled => "changed-key-shelved",
        /// A spilled key is reloaded from the first page entry with its tag, even a stale one
        /// (`store::spill`).
        StaleKeyReloaded => "stale-name-unshelved",
    }
}

impl Bug {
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
