//! Planted bugs in transactions across shards. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum TransactionBug {
    /// A read does not wait for a prepared transaction.
    LockedKeyRead = 1,
    /// A shard prepares although a key has changed since it was read.
    PrepareNotValidated = 1 << 1,
    /// The primary shard commits a transaction that it has declared aborted.
    AbortedTransactionCommits = 1 << 2,
    /// The primary shard forgets a decision while another shard still has the intent.
    DecisionForgottenEarly = 1 << 3,
    /// The parts of an `MGET` ignore recent transactions.
    ScatteredReadNotIsolated = 1 << 4,
    /// The snapshots of a keyspace are opened while transactions commit.
    BackupIgnoresTransactions = 1 << 5,
}

impl TransactionBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(TransactionBug, &str)] = &[
        (TransactionBug::LockedKeyRead, "node/locked-key-read"),
        (TransactionBug::PrepareNotValidated, "node/prepare-not-validated"),
        (TransactionBug::AbortedTransactionCommits, "node/aborted-transaction-commits"),
        (TransactionBug::DecisionForgottenEarly, "node/decision-forgotten-early"),
        (TransactionBug::ScatteredReadNotIsolated, "node/scattered-read-not-isolated"),
        (TransactionBug::BackupIgnoresTransactions, "node/backup-ignores-transactions"),
    ];
}

bug_set!(TransactionBug);
