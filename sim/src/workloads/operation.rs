//! Operations of the auxiliary workloads. Each workload has its own keys and its own checker.
//!
//! **Invariant.** An operation contains all its random choices and is valid after any other, so the
//! checkers can handle any subset of a decision log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The role of an auxiliary client. The serialized names also name hosts and random streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Uses one node's `cache` keyspace.
    #[serde(rename = "cacher")]
    CacheClient,
    /// Appends to keys, reads and lists them, and runs `FLUSHDB`.
    #[serde(rename = "scribe")]
    FlushClient,
}

impl Role {
    /// Returns the name of this role's checker. Roles with different checkers share no keys.
    pub fn oracle(self) -> &'static str {
        match self {
            Role::CacheClient => "cache",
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

impl WorkloadOp {
    /// Returns the role that executes this operation.
    pub fn role(&self) -> Role {
        match self {
            WorkloadOp::Connect(role) => *role,
            WorkloadOp::Cache { .. } => Role::CacheClient,
            WorkloadOp::Mark { .. }
            | WorkloadOp::ReadMarks { .. }
            | WorkloadOp::List { .. }
            | WorkloadOp::Flush => Role::FlushClient,
        }
    }

    /// Returns the number of requests.
    pub fn request_count(&self) -> usize {
        match self {
            WorkloadOp::Connect(_) => 0,
            WorkloadOp::Cache { wish: CacheCommand::Race { .. }, .. } => 3,
            _ => 1,
        }
    }

    /// Reduces a race to a plain read or to its write. Returns `None` for other operations.
    pub fn without(&self, index: usize) -> Option<WorkloadOp> {
        let &WorkloadOp::Cache { key, wish: CacheCommand::Race { version, .. } } = self else {
            return None;
        };
        let parts = [CacheCommand::Get, CacheCommand::Set { count: 1, version }];
        parts.get(index).map(|&wish| WorkloadOp::Cache { key, wish })
    }

    /// Returns an object number such that, within one checker, different objects share no keys.
    /// `number` is the client's number within its role.
    pub(crate) fn object(&self, number: u32) -> usize {
        if self.role() == Role::CacheClient { number as usize } else { 0 }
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
