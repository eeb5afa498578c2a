//! What a node may do only once all members understand it.

use evenkeel_core::placement::catalog::{
    VERSION_BULK_WORK, VERSION_COMPACT, VERSION_FOLDS, VERSION_INHERITED_EVICTION,
    VERSION_LARGE_VALUES, VERSION_MERGING_TTLS, VERSION_NODE_INDEXES, VERSION_ONE_FAILURE,
    VERSION_PEER_LENGTHS, VERSION_QUIET_SLOTS, VERSION_RUNS, VERSION_SAVE_TRAILER,
    VERSION_SETTINGS, VERSION_SLICED_READS, VERSION_STRING_PAGES, VERSION_WARM_RESTARTS,
    VERSION_WHOLE_KEYSPACE,
};

/// A feature that needs a cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Feature {
    /// The small writes of a round share a request and a log entry.
    Batches,
    /// A node tells its peers that it is computing.
    BusyReports,
    /// A transaction across the shards of a primary-replica keyspace stores its outcome.
    CacheDecisions,
    /// Transactions across the shards of a primary-replica keyspace are atomic.
    CacheTransactions,
    /// In memory, large collections and strings have chunks.
    ChunkTables,
    /// Small collections are stored without trees.
    CompactCollections,
    /// A coordinator copies a large collection in steps.
    CopiesInSteps,
    /// A replica has its leader evict keys of a durable keyspace.
    Eviction,
    /// Paxos and Raft keyspaces have leases, and a waiter can get the value of a refused fill.
    FillTickets,
    /// A shard combines its own HyperLogLogs or bitmaps for a coordinator.
    Folds,
    /// The sweeper collects the chunks that a collection no longer uses.
    GarbageCollection,
    /// A database that is created as a cache on disk stops evicting when its database 0 does.
    InheritedEviction,
    /// A shard's part of a transaction may take several log entries.
    LargeTransactions,
    /// A string can exceed `STRING_SIZE_MAX`, and a large value is dumped and restored in parts.
    LargeValues,
    /// A write to an expired counter or collection of a multi-master keyspace keeps the old content hidden.
    MergingExpiry,
    /// The root of a large multi-master collection has an index of its pages.
    MergingIndexes,
    /// The nodes of a collection's trees start with an index.
    NodeIndexes,
    /// Transactions publish in the order of their commits.
    OrderedMessages,
    /// A node stores how far the logs of its peers were durable.
    PeerLengths,
    /// A forwarded write to a primary-replica keyspace leaves a receipt, so it can be repeated.
    Receipts,
    /// A primary sends lost batches again, through a third node if necessary.
    ResentBatches,
    /// Pipelined commands that would wait for each other share a transaction.
    Runs,
    /// A node with tracking clients can do without the changes in some hash slots.
    QuietSlots,
    /// The save file records how long the stop took.
    SaveTrailer,
    /// A request has the text of a script once, however often it calls the script.
    SharedScriptTexts,
    /// The `GET`s for one leader share a frame.
    SlicedReads,
    /// `SET`, `GET` and `BITOP` move large strings in pages.
    StringPages,
    /// A table of subscriptions is sent in parts.
    SubscriptionsInParts,
    /// A key's leader queues the blocked clients of all nodes.
    WaitQueues,
    /// A stopping node saves its in-memory keyspaces.
    WarmRestarts,
    /// A flush is one log record, and a coordinator can lock all keys of a primary-replica keyspace.
    WholeKeyspace,
    /// A primary sends a large write to its replicas in parts.
    WritesInParts,
}

impl Feature {
    /// Returns the first cluster version that has the feature.
    pub(super) const fn version(self) -> u32 {
        match self {
            Feature::Batches
            | Feature::BusyReports
            | Feature::CacheTransactions
            | Feature::ChunkTables
            | Feature::CopiesInSteps
            | Feature::GarbageCollection
            | Feature::LargeTransactions
            | Feature::OrderedMessages
            | Feature::SharedScriptTexts
            | Feature::SubscriptionsInParts
            | Feature::WaitQueues
            | Feature::WritesInParts => VERSION_BULK_WORK,
            Feature::CompactCollections => VERSION_COMPACT,
            Feature::Eviction | Feature::FillTickets => VERSION_SETTINGS,
            Feature::Folds => VERSION_FOLDS,
            Feature::CacheDecisions | Feature::Receipts | Feature::ResentBatches => {
                VERSION_ONE_FAILURE
            }
            Feature::InheritedEviction => VERSION_INHERITED_EVICTION,
            Feature::LargeValues => VERSION_LARGE_VALUES,
            Feature::MergingExpiry | Feature::MergingIndexes => VERSION_MERGING_TTLS,
            Feature::NodeIndexes => VERSION_NODE_INDEXES,
            Feature::PeerLengths => VERSION_PEER_LENGTHS,
            Feature::QuietSlots => VERSION_QUIET_SLOTS,
            Feature::Runs => VERSION_RUNS,
            Feature::SaveTrailer => VERSION_SAVE_TRAILER,
            Feature::SlicedReads => VERSION_SLICED_READS,
            Feature::StringPages => VERSION_STRING_PAGES,
            Feature::WarmRestarts => VERSION_WARM_RESTARTS,
            Feature::WholeKeyspace => VERSION_WHOLE_KEYSPACE,
        }
    }
}
