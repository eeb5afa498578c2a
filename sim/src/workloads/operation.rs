//! Operations of the auxiliary workloads. Each workload has its own keys and its own checker.
//!
//! **Invariant.** An operation contains all its random choices and is valid after any other, so the
//! checkers can handle any subset of a decision log.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checkers::pipeline::PipelinedCommand;

/// The role of an auxiliary client. The serialized names also name hosts and random streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Uses one node's `cache` keyspace.
    #[serde(rename = "cacher")]
    CacheClient,
    /// Sets and removes the TTL of one key.
    #[serde(rename = "timer")]
    TtlWriter,
    /// Reads the keys that have TTLs.
    #[serde(rename = "watcher")]
    TtlReader,
    /// Sets and deletes keys of a range.
    #[serde(rename = "stocker")]
    RangeWriter,
    /// Scans that range page by page.
    #[serde(rename = "pager")]
    RangeReader,
    /// Reads and writes in pipelines.
    Pipeliner,
    /// Increments counters.
    #[serde(rename = "teller")]
    CounterWriter,
    /// Reads counters, each several times in one pipeline.
    #[serde(rename = "tally-reader")]
    CounterReader,
    /// Sets a key again just after it has expired.
    Renewer,
    /// Appends to keys, reads and lists them, and runs `FLUSHDB`.
    #[serde(rename = "scribe")]
    FlushClient,
}

impl Role {
    /// Returns the name of this role's checker. Roles with different checkers share no keys.
    pub fn oracle(self) -> &'static str {
        match self {
            Role::CacheClient => "cache",
            Role::TtlWriter | Role::TtlReader => "deadlines",
            Role::RangeWriter | Role::RangeReader => "range",
            Role::Pipeliner => "pipelines",
            Role::CounterWriter | Role::CounterReader => "tallies",
            Role::Renewer => "renewals",
            Role::FlushClient => "flushes",
        }
    }
}

/// One operation of an auxiliary client. Keys are given by index, modulo the number of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadOp {
    /// Closes the current session and connects to a node.
    Connect(Role),
    /// One command on this key of the `cache` keyspace.
    Cache { key: usize, wish: CacheCommand },
    /// One command on the TTL writer's own key. No value is used twice.
    Time { wish: TtlCommand, value: u64, ttl_ms: u64 },
    /// `GET` of a TTL writer's key.
    Watch { key: usize },
    /// One `MSET` of up to `count` absent keys starting at `first`, or one `DEL` if they exist.
    Stock { first: usize, count: usize },
    /// One `KEYRANGE`.
    Page(PageRequest),
    /// One pipeline.
    Pipe(Vec<PipelinedCommand>),
    /// `INCR` of a counter.
    Count { key: usize },
    /// One pipeline with pauses: a `GET` or `MGET` for each list of counters.
    ReadTallies { keys: Vec<Vec<usize>>, pause_ms: u64 },
    /// Two transactions in one pipeline that read a counter. The first also writes another key in
    /// the same hash slot.
    TransactTally { key: usize },
    /// Sets a key with a TTL, waits, and then removes, sets and reads it.
    RenewLate { by: Removal, ttl_ms: u64, wait_us: u64 },
    /// Removes, sets and reads a key while other connections delete another key and have a
    /// transaction aborted. Each of the three starts after its own wait.
    RenewBeside { by: Removal, waits_us: [u64; 3] },
    /// `APPEND` of a unique mark.
    Mark { key: usize },
    /// `GET` of a key with marks.
    ReadMarks { key: usize },
    /// A full `SCAN` with this `COUNT`, or `KEYS` if there is none.
    List { count: Option<u64> },
    /// `FLUSHDB`.
    Flush,
}

/// A command of the cache workload; see `WorkloadOp::Cache`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheCommand {
    /// `GET`.
    Get,
    /// `SET`, or `MSET` that includes the following keys.
    Set {
        /// Number of keys.
        count: usize,
        /// Version of the first value. The others get the following versions, and none is reused.
        version: u64,
    },
    /// `DEL`.
    Delete,
    /// `RENAME`, to the next key.
    Rename,
    /// `FLUSHDB`, or for an odd key `SCAN` and `DEL` of all keys.
    Flush,
    /// One pipeline with an `MGET` of this key and the following ones and a `GET` of this key,
    /// while another connection sets it.
    Race {
        /// Version of the new value.
        version: u64,
        /// Delay before the write is sent.
        wait_us: u64,
    },
}

/// A command of the expiry workload; see `WorkloadOp::Time`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TtlCommand {
    /// Sets a value with a TTL.
    Set,
    /// Sets a value with a TTL only if the key is absent, as when taking a lock.
    Take,
    /// Sets a new TTL.
    Extend,
    /// Removes the TTL.
    Persist,
}

/// A request for one page of a range; see `WorkloadOp::Page`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// The last key of the previous page; `None` for the first page.
    pub behind: Option<String>,
    /// True for descending order.
    pub is_reverse: bool,
    /// Maximum number of keys.
    pub count: u64,
}

/// The command that removes a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Removal {
    /// `DEL`.
    Delete,
    /// `GETDEL`.
    Take,
    /// `EXPIRE` in the past.
    Expire,
}

impl WorkloadOp {
    /// Returns the role that executes this operation.
    pub fn role(&self) -> Role {
        match self {
            WorkloadOp::Connect(role) => *role,
            WorkloadOp::Cache { .. } => Role::CacheClient,
            WorkloadOp::Time { .. } => Role::TtlWriter,
            WorkloadOp::Watch { .. } => Role::TtlReader,
            WorkloadOp::Stock { .. } => Role::RangeWriter,
            WorkloadOp::Page(_) => Role::RangeReader,
            WorkloadOp::Pipe(_) => Role::Pipeliner,
            WorkloadOp::Count { .. } => Role::CounterWriter,
            WorkloadOp::ReadTallies { .. } | WorkloadOp::TransactTally { .. } => {
                Role::CounterReader
            }
            WorkloadOp::RenewLate { .. } | WorkloadOp::RenewBeside { .. } => Role::Renewer,
            WorkloadOp::Mark { .. }
            | WorkloadOp::ReadMarks { .. }
            | WorkloadOp::List { .. }
            | WorkloadOp::Flush => Role::FlushClient,
        }
    }

    /// Returns the number of requests. Each command of a pipeline counts as one, and so does a
    /// transaction.
    pub fn request_count(&self) -> usize {
        match self {
            WorkloadOp::Connect(_) => 0,
            WorkloadOp::Pipe(commands) => commands.len(),
            WorkloadOp::ReadTallies { keys, .. } => keys.len(),
            WorkloadOp::TransactTally { .. } => 2,
            WorkloadOp::Cache { wish: CacheCommand::Race { .. }, .. } => 3,
            WorkloadOp::RenewLate { .. } => 4,
            WorkloadOp::RenewBeside { .. } => 7,
            _ => 1,
        }
    }

    /// Returns this pipeline without the command at `index`, or one part of a race. Returns `None`
    /// for other operations, or if nothing would remain.
    pub fn without(&self, index: usize) -> Option<WorkloadOp> {
        fn but<T: Clone>(all: &[T], index: usize) -> Option<Vec<T>> {
            (1 < all.len() && index < all.len())
                .then(|| [&all[..index], &all[index + 1..]].concat())
        }
        match self {
            WorkloadOp::Pipe(commands) => but(commands, index).map(WorkloadOp::Pipe),
            WorkloadOp::ReadTallies { keys, pause_ms } => {
                but(keys, index).map(|keys| WorkloadOp::ReadTallies { keys, pause_ms: *pause_ms })
            }
            // Reduce a race to a plain read or to its write.
            &WorkloadOp::Cache { key, wish: CacheCommand::Race { version, .. } } => {
                let parts = [CacheCommand::Get, CacheCommand::Set { count: 1, version }];
                parts
                    .get(index)
                    .map(|&cache_command| WorkloadOp::Cache { key, wish: cache_command })
            }
            _ => None,
        }
    }

    /// Returns an object number such that, within one checker, different objects share no keys.
    /// `number` is the client's number within its role.
    pub fn object(&self, number: u32) -> usize {
        match (self, self.role()) {
            (WorkloadOp::Watch { key }, _) => *key,
            (_, Role::CacheClient | Role::TtlWriter | Role::Pipeliner | Role::Renewer) => {
                number as usize
            }
            _ => 0,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        format_serialized(self, formatter)
    }
}

impl fmt::Display for WorkloadOp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        format_serialized(self, formatter)
    }
}

fn format_serialized(what: &impl Serialize, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let text = serde_json::to_string(what).expect("the value is plain data");
    formatter.write_str(&text.replace('"', ""))
}
