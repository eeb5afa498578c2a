//! What a Paxos or Raft keyspace does when the disk or the memory of a replica runs out.

use alloc::format;
use core::str::FromStr;

use super::{CatalogError, Mode, VERSION_SETTINGS, invalid, printable};
use crate::placement::MapError;

/// What a Paxos or Raft keyspace does when the disk or the memory of a replica runs out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum WhenFull {
    /// It refuses writes, and loses no key.
    #[default]
    Refuse,
    /// It deletes the oldest keys that are not in use.
    Evict,
}

impl WhenFull {
    /// Returns the setting's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            WhenFull::Refuse => "refuse",
            WhenFull::Evict => "evict",
        }
    }

    pub(super) fn of(evicts: bool) -> WhenFull {
        if evicts { WhenFull::Evict } else { WhenFull::Refuse }
    }

    /// Checks that a keyspace of this mode has the setting.
    ///
    /// # Errors
    /// It does not.
    pub(crate) fn check_mode(mode: Mode) -> Result<(), MapError> {
        match mode {
            Mode::Paxos | Mode::Raft => Ok(()),
            Mode::MultiMaster => Err(invalid(
                "`when_full` applies only to a paxos or raft keyspace: a multi-master keyspace \
                 evicts no key",
            )),
            Mode::PrimaryReplica | Mode::Local => Err(invalid(format!(
                "`when_full` applies only to a paxos or raft keyspace: `eviction` decides what a \
                 full {mode} keyspace does"
            ))),
        }
    }

    /// Checks that a durable keyspace with this setting can be given an eviction policy.
    ///
    /// # Errors
    /// The policy selects keys to delete, but the keyspace deletes none.
    pub fn check_policy(self, mode: Mode, name: &str) -> Result<(), MapError> {
        if !name.starts_with("volatile-") || !mode.is_durable() || self == WhenFull::Evict {
            return Ok(());
        }
        let remedy = if mode.uses_consensus() { " unless `when_full` is `evict`" } else { "" };
        Err(invalid(format!(
            "`{name}` does not apply to a {mode} keyspace, which evicts no key{remedy}"
        )))
    }

    pub(super) fn validate(self, mode: Mode, version: u32) -> Result<(), MapError> {
        if self == WhenFull::Refuse {
            return Ok(());
        } else if version < VERSION_SETTINGS {
            return Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into());
        }
        WhenFull::check_mode(mode)
    }
}

impl FromStr for WhenFull {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<WhenFull, CatalogError> {
        let mut all = [WhenFull::Refuse, WhenFull::Evict].into_iter();
        all.find(|setting| setting.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!(
                "unknown when_full setting `{text}`: use refuse or evict"
            ))
        })
    }
}
