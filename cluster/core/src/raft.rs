//! What Raft adds to the interface in `consensus`.
//!
//! | Raft | Here |
//! | --- | --- |
//! | current term and vote | `HardState::promised`: the round and the replica |
//! | the term of an entry | `Entry::ballot`, with the replica 0: see `stamp` |
//! | `RequestVote` and its grant | `Prepare` with `Terms::Candidate`; `Promise` without entries |
//! | `AppendEntries` and its results | `Accept` with `Terms::Entries`; `Accepted` or `Gap` |
//!
//! **Truncation.** A stored entry or snapshot also deletes all later entries if it `conflicts` with
//! the entry that it replaces. Recovery must apply the same rule. No separate write is needed, so a
//! crash cannot separate the two.

use crate::consensus::{Ballot, LogIndex, ReplicaId};

/// The terms of the entries to which an input or a message refers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Terms {
    /// It refers to none, or the algorithm is Paxos.
    #[default]
    None,
    /// For `Message::Accept` and `Input::LogFetched`, whose entries all have one term.
    Entries {
        /// The term of the entry before them, or 0 if it is not in memory.
        previous: u64,
        /// Their term.
        term: u64,
    },
    /// For `Message::PrePrepare` and `Message::Prepare`.
    Candidate {
        /// The term and the index of the candidate's last entry.
        last: (u64, LogIndex),
        /// The term of the entry at its commit index.
        commit: u64,
    },
    /// For `Input::SnapshotInstalled`: the term of the snapshot's last entry.
    Snapshot(u64),
}

/// Returns the `Entry::ballot` of an entry of this term. It is not above any vote in that term.
pub fn stamp(term: u64) -> Ballot {
    Ballot { round: term, replica: ReplicaId(0) }
}

/// The inverse of `stamp`. Returns 0 for the ballot of a Paxos entry.
pub fn term_of(stamp: Ballot) -> u64 {
    if stamp.replica == ReplicaId(0) { stamp.round } else { 0 }
}

/// Returns whether two entries at one index have different terms. Paxos entries never do.
pub fn conflicts(one: Ballot, other: Ballot) -> bool {
    term_of(one) != term_of(other)
}
