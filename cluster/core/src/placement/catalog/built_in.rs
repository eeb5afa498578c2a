//! The settings of `default` and `cache` that an operator has altered. They hold on all nodes, and
//! take precedence over each node's configuration.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{
    Catalog, CatalogError, KeyspaceOptions, Leaders, Mode, Partitioner, VERSION_SETTINGS, WhenFull,
    invalid, plan,
};
use crate::placement::{MapError, PlacementMap, VOTER_COUNT_WANTED};

/// The modes of the built-in keyspaces, by number.
pub(crate) const BUILT_IN_MODES: [Mode; 2] = [Mode::Paxos, Mode::Local];

/// See `KeyspaceOptions`. `None` leaves a setting to the configuration.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct AlteredSettings {
    #[prost(uint64, optional, tag = "1")]
    pub memory_bytes_max: Option<u64>,
    #[prost(string, optional, tag = "2")]
    pub eviction: Option<String>,
    #[prost(uint64, optional, tag = "3")]
    pub default_ttl_ms: Option<u64>,
    #[prost(uint32, optional, tag = "4")]
    pub ttl_jitter_percent: Option<u32>,
    #[prost(bool, optional, tag = "5")]
    evicts_when_full: Option<bool>,
    #[prost(bool, optional, tag = "6")]
    has_home: Option<bool>,
}

impl Catalog {
    /// Returns the altered settings of the built-in keyspaces, by number.
    pub fn built_in(&self) -> &[AlteredSettings; 2] {
        &self.built_in
    }
}

impl AlteredSettings {
    pub fn when_full(&self) -> Option<WhenFull> {
        self.evicts_when_full.map(WhenFull::of)
    }

    pub fn leaders(&self) -> Leaders {
        Leaders::decode(self.has_home)
    }

    /// Returns the options of `EVENKEEL KEYSPACE ALTER` that set them.
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let all = [
            ("MEMORY-MAX", self.memory_bytes_max.map(|bytes| bytes.to_string())),
            ("WHEN-FULL", self.when_full().map(|setting| setting.name().to_string())),
            ("EVICTION", self.eviction.clone()),
            ("DEFAULT-TTL-MS", self.default_ttl_ms.map(|ms| ms.to_string())),
            ("TTL-JITTER-PERCENT", self.ttl_jitter_percent.map(|percent| percent.to_string())),
            ("LEADERS", self.has_home.map(|_| self.leaders().name().to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    pub(super) fn validate(&self, mode: Mode, version: u32) -> Result<(), MapError> {
        if version < VERSION_SETTINGS && *self != AlteredSettings::default() {
            return Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into());
        }
        self.memory_bytes_max.map_or(Ok(()), super::options::check_memory)?;
        if let Some(name) = &self.eviction {
            super::options::check_eviction(name, version)?;
        }
        self.when_full().unwrap_or_default().validate(mode, version)?;
        self.leaders().validate(mode, version)?;
        super::options::check_ttls(self.default_ttl_ms(), self.ttl_jitter_percent())
    }
}

/// What this node's configuration says about a built-in keyspace.
#[derive(Debug, Clone, Copy, Default)]
pub struct Configured {
    pub is_ordered: bool,
    pub when_full: WhenFull,
}

/// Plans a change of the built-in keyspace with this number.
///
/// # Errors
/// An option is out of range, does not apply to the mode, or cannot change.
pub fn alter(
    map: &PlacementMap,
    number: u8,
    Configured { is_ordered, when_full }: Configured,
    options: &KeyspaceOptions,
) -> Result<AlteredSettings, MapError> {
    let index = usize::from(number);
    let name = &map.keyspaces()[index].name;
    plan::check_options(map, BUILT_IN_MODES[index], options)?;
    let fixed = [
        ("number", options.number.is_some_and(|other| other != number)),
        (
            "replica count",
            options.replicas.is_some_and(|count| usize::from(count) != VOTER_COUNT_WANTED),
        ),
        (
            "shard count",
            options.shards.is_some_and(|count| usize::from(count) != map.shards().len()),
        ),
        ("partitioner", options.partitioner.is_some_and(|other| other != Partitioner::Slots)),
    ];
    if let Some((what, _)) = fixed.into_iter().find(|(_, differs)| *differs) {
        return Err(invalid(format!(
            "`{name}` is built in, and its {what} cannot be changed: create another keyspace"
        )));
    }
    if options.is_ordered.is_some_and(|wanted| wanted != is_ordered) {
        return Err(invalid(format!(
            "the ordered index cannot be changed while the nodes run: set `keyspaces.{name}.ordered` \
             on every node and restart it"
        )));
    }
    options.check_partitioner(BUILT_IN_MODES[index], Partitioner::Slots)?;
    let old = match options.resets {
        true => AlteredSettings::default(),
        false => map.catalog().built_in[index].clone(),
    };
    let evicts_when_full = options.when_full.map(|setting| setting == WhenFull::Evict);
    let new = AlteredSettings {
        evicts_when_full: evicts_when_full.or(old.evicts_when_full),
        has_home: options.leaders.map_or(old.has_home, Leaders::encode),
        memory_bytes_max: options.memory_bytes_max.or(old.memory_bytes_max),
        eviction: options.eviction.clone().or(old.eviction),
        default_ttl_ms: options.default_ttl_ms.or(old.default_ttl_ms),
        ttl_jitter_percent: options.ttl_jitter_percent.map(u32::from).or(old.ttl_jitter_percent),
    };
    if let Some(policy) = &new.eviction {
        new.when_full().unwrap_or(when_full).check_policy(BUILT_IN_MODES[index], policy)?;
    }
    new.validate(BUILT_IN_MODES[index], map.catalog().version())?;
    Ok(new)
}
