//! The replication modes, and their names.

use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use super::{CatalogError, printable};

/// How a keyspace is replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Durable and linearizable: each shard is a Multi-Paxos group.
    Paxos,
    /// In memory: each shard has a primary that sends its writes to the other replicas.
    PrimaryReplica,
    /// In memory and private to each node.
    Local,
    /// Durable and available: every replica takes writes, and version vectors track conflicts.
    MultiMaster,
    /// Like `Paxos`, but each shard is a Raft group.
    Raft,
}

/// When a primary acknowledges a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Acks {
    /// After all in-sync replicas have it.
    #[default]
    Sync,
    /// At once. A failover can then bring back an older value.
    Async,
}

impl Mode {
    /// All modes.
    pub const ALL: &[Mode] =
        &[Mode::Paxos, Mode::MultiMaster, Mode::PrimaryReplica, Mode::Local, Mode::Raft];

    /// Returns the mode's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Paxos => "paxos",
            Mode::Raft => "raft",
            Mode::PrimaryReplica => "primary-replica",
            Mode::Local => "local",
            Mode::MultiMaster => "multi-master",
        }
    }

    /// Returns whether each shard is a consensus group.
    pub fn uses_consensus(self) -> bool {
        matches!(self, Mode::Paxos | Mode::Raft)
    }

    /// Returns whether the keys are stored in each node's log.
    pub fn is_durable(self) -> bool {
        matches!(self, Mode::Paxos | Mode::Raft | Mode::MultiMaster)
    }
}

impl Acks {
    /// Returns the setting's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Acks::Sync => "sync",
            Acks::Async => "async",
        }
    }
}

impl FromStr for Mode {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Mode, CatalogError> {
        let found = Mode::ALL.iter().find(|mode| mode.name().eq_ignore_ascii_case(text));
        found.copied().ok_or_else(|| {
            let names: Vec<&str> = Mode::ALL.iter().map(|mode| mode.name()).collect();
            let text = printable(text);
            let names = names.join(", ");
            CatalogError::Invalid(format!("unknown replication mode `{text}`: use one of {names}"))
        })
    }
}

impl FromStr for Acks {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Acks, CatalogError> {
        let mut all = [Acks::Sync, Acks::Async].into_iter();
        all.find(|acks| acks.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!("unknown acks setting `{text}`: use sync or async"))
        })
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
