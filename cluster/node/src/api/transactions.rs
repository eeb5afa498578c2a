//! The status of transactions across shards.

/// The counters start at zero when the process starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TransactionStatus {
    /// Transactions with writes that this node has coordinated and committed.
    pub commits: u64,
    /// Attempts that this node has repeated after a conflict.
    pub conflicts: u64,
    /// Intents that this node has finished in place of their coordinators.
    pub resolved: u64,
    /// Current number of intents in the shards that this node leads.
    pub intents: u64,
    /// Current number of decisions in those shards.
    pub decisions: u64,
    /// Transactions in primary-replica keyspaces whose keys this node has deleted, because their
    /// outcome was lost.
    pub in_doubt: u64,
}
