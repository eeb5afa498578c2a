//! Planted bugs in multi-master replication. Like those in `bugs`, they exist only with the feature
//! `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum MultiMasterBug {
    /// A write has no effect if a version with a later timestamp exists.
    AheadClockWins = 1,
    /// A tombstone is dropped before the other replicas have it.
    TombstonePurgedEarly = 1 << 1,
    /// The counter of a shard's versions starts again after a restart.
    DotReused = 1 << 2,
    /// A replica that gets a hint counts as having acknowledged the write.
    HintCountsTowardQuorum = 1 << 3,
    /// A quorum read answers before a quorum has its result.
    NoWriteBack = 1 << 4,
    /// Anti-entropy skips some hash slots.
    MerkleLeafMissed = 1 << 5,
    /// During a move only the new replicas count, and the move ends without copying.
    NewLayoutOnly = 1 << 6,
    /// A change of the TTL writes the value again, as a new version.
    RenewalRewritesValue = 1 << 7,
    /// A tombstone needs as much free space as a new value.
    TombstoneRefusedWhenFull = 1 << 8,
    /// An expired key is purged although another replica may have renewed it.
    RenewedKeyPurged = 1 << 9,
    /// The floor never covers the last writes of a lost replica.
    LostActorNotRetired = 1 << 10,
    /// The oldest of the concurrent versions wins.
    OldestSiblingWins = 1 << 11,
}

impl MultiMasterBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(MultiMasterBug, &str)] = &[
        (MultiMasterBug::AheadClockWins, "node/ahead-clock-wins"),
        (MultiMasterBug::TombstonePurgedEarly, "node/tombstone-purged-early"),
        (MultiMasterBug::DotReused, "node/dot-reused"),
        (MultiMasterBug::HintCountsTowardQuorum, "node/hint-counts-toward-quorum"),
        (MultiMasterBug::NoWriteBack, "node/no-write-back"),
        (MultiMasterBug::MerkleLeafMissed, "node/merkle-leaf-missed"),
        (MultiMasterBug::NewLayoutOnly, "node/new-layout-only"),
        (MultiMasterBug::RenewalRewritesValue, "node/renewal-rewrites-value"),
        (MultiMasterBug::TombstoneRefusedWhenFull, "node/tombstone-refused-when-full"),
        (MultiMasterBug::RenewedKeyPurged, "node/renewed-key-purged"),
        (MultiMasterBug::LostActorNotRetired, "node/lost-actor-not-retired"),
        (MultiMasterBug::OldestSiblingWins, "node/oldest-sibling-wins"),
    ];
}

bug_set!(MultiMasterBug);
