//! Whether the leaders of a keyspace are spread over the nodes, or gather at its home.

use alloc::format;
use core::str::FromStr;

use super::{CatalogError, KeyspaceEntry, KeyspaceId, Mode, VERSION_HOMES, invalid, printable};
use crate::placement::{MapError, PlacementMap};

/// Where the rebalancer puts the leaders or the primaries of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Leaders {
    /// `Home` with one shard, and otherwise `Spread`.
    #[default]
    Auto,
    /// On the server that gets most of the keyspace's requests.
    Home,
    /// Evenly on all nodes.
    Spread,
}

impl Leaders {
    /// Returns the setting's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Leaders::Auto => "auto",
            Leaders::Home => "home",
            Leaders::Spread => "spread",
        }
    }

    /// Returns whether a keyspace of this mode has the setting.
    pub fn applies_to(mode: Mode) -> bool {
        mode.uses_consensus() || mode == Mode::PrimaryReplica
    }

    /// The inverse of `encode`.
    pub(super) fn decode(has_home: Option<bool>) -> Leaders {
        has_home.map_or(Leaders::Auto, |has_home| match has_home {
            true => Leaders::Home,
            false => Leaders::Spread,
        })
    }

    /// Returns whether the keyspace has a home, unless its number of shards decides that.
    pub(super) fn encode(self) -> Option<bool> {
        (self != Leaders::Auto).then_some(self == Leaders::Home)
    }

    pub(super) fn validate(self, mode: Mode, version: u32) -> Result<(), MapError> {
        if self == Leaders::Auto {
            Ok(())
        } else if !Leaders::applies_to(mode) {
            Err(invalid(format!("a {mode} keyspace has no leaders, so `leaders` does not apply")))
        } else if version < VERSION_HOMES {
            Err(CatalogError::VersionTooLow { needed: VERSION_HOMES }.into())
        } else {
            Ok(())
        }
    }

    fn has_home(self, shard_count: usize, version: u32) -> bool {
        VERSION_HOMES <= version && self.encode().unwrap_or(shard_count == 1)
    }
}

impl FromStr for Leaders {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Leaders, CatalogError> {
        let mut all = [Leaders::Auto, Leaders::Home, Leaders::Spread].into_iter();
        all.find(|setting| setting.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!(
                "unknown leaders setting `{text}`: use auto, home or spread"
            ))
        })
    }
}

impl KeyspaceEntry {
    pub(crate) fn has_home(&self, version: u32) -> bool {
        Leaders::applies_to(self.mode)
            && !self.is_system()
            && self.leaders.has_home(self.shards.len(), version)
    }
}

impl PlacementMap {
    /// Returns whether the leaders of a keyspace gather on one server.
    pub fn has_home(&self, id: KeyspaceId) -> bool {
        let version = self.catalog.version;
        match id {
            KeyspaceId(0) => {
                self.catalog.built_in[0].leaders().has_home(self.shards().len(), version)
            }
            id => self.catalog.get(id).is_some_and(|entry| entry.has_home(version)),
        }
    }
}
