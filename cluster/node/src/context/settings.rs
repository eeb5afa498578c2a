//! The settings of each keyspace on this node, whether they come from the catalog or the configuration.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::built_in::AlteredSettings;
use evenkeel_core::placement::catalog::plan::MEMORY_BYTES_DEFAULT;
use evenkeel_core::placement::catalog::{
    Catalog, KeyspaceEntry, KeyspaceId, MEMORY_AUTO, Mode, Partitioner, WhenFull,
};
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::{Eviction, EvictionPolicy, Store};

use super::DEFAULT_ID;
use crate::config::NodeConfig;

/// The settings that keyspaces of all modes have.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct KeyspaceSettings {
    /// The keyspace's own memory budget in bytes.
    pub(crate) budget: Option<u64>,
    pub(crate) eviction: EvictionPolicy,
    pub(crate) when_full: WhenFull,
    pub(crate) ttls: TtlSettings,
    pub(crate) is_ordered: bool,
    is_multi_master: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TtlSettings {
    /// The TTL of a key that is written without one, or 0 for none.
    pub(crate) default_ms: u64,
    /// The percentage by which a relative TTL is shortened at most.
    pub(crate) jitter_percent: u8,
}

/// The settings of all keyspaces, as of this node's placement map. The arrays are by the number of a
/// built-in keyspace.
pub(crate) struct SettingsTable {
    pool_bytes: Option<u64>,
    configured: [Cell<KeyspaceSettings>; 2],
    altered: RefCell<[AlteredSettings; 2]>,
    /// The result of those two.
    built_in: [Cell<KeyspaceSettings>; 2],
    /// By whether `default` evicts, because its databases may depend on that.
    created: RefCell<BTreeMap<KeyspaceId, [KeyspaceSettings; 2]>>,
}

impl KeyspaceSettings {
    pub(crate) fn of(entry: &KeyspaceEntry) -> KeyspaceSettings {
        KeyspaceSettings {
            budget: budget_of(entry.memory_bytes_max),
            eviction: eviction_named(&entry.eviction),
            when_full: entry.when_full,
            ttls: TtlSettings {
                default_ms: entry.default_ttl_ms,
                jitter_percent: entry.ttl_jitter_percent,
            },
            is_ordered: entry.is_ordered || entry.partitioner == Partitioner::Range,
            is_multi_master: entry.mode == Mode::MultiMaster,
        }
    }

    /// Returns whether a durable keyspace with these settings deletes keys to make room.
    pub(crate) fn evicts_from_log(&self) -> bool {
        self.when_full == WhenFull::Evict && self.eviction.eviction() != Eviction::None
    }

    fn with(self, altered: &AlteredSettings) -> KeyspaceSettings {
        let jitter_percent = altered.ttl_jitter_percent.map(|percent| percent as u8);
        KeyspaceSettings {
            budget: altered.memory_bytes_max.map_or(self.budget, budget_of),
            eviction: altered.eviction.as_deref().map_or(self.eviction, eviction_named),
            when_full: altered.when_full().unwrap_or(self.when_full),
            ttls: TtlSettings {
                default_ms: altered.default_ttl_ms.unwrap_or(self.ttls.default_ms),
                jitter_percent: jitter_percent.unwrap_or(self.ttls.jitter_percent),
            },
            ..self
        }
    }
}

impl SettingsTable {
    pub(super) fn new(config: &NodeConfig, pool_bytes: Option<u64>) -> SettingsTable {
        let configured_budget =
            |bytes| if pool_bytes.is_some() { budget_of(bytes) } else { Some(bytes) };
        let default = KeyspaceSettings {
            budget: configured_budget(config.default_memory_bytes),
            eviction: config.default_eviction.into(),
            when_full: WhenFull::Refuse,
            ttls: TtlSettings { default_ms: 0, jitter_percent: config.default_ttl_jitter_percent },
            is_ordered: config.default_ordered,
            is_multi_master: false,
        };
        let cache = KeyspaceSettings {
            budget: configured_budget(config.cache_memory_bytes),
            eviction: config.cache_eviction.into(),
            when_full: WhenFull::Refuse,
            ttls: TtlSettings { default_ms: 0, jitter_percent: config.cache_ttl_jitter_percent },
            is_ordered: config.cache_ordered,
            is_multi_master: false,
        };
        SettingsTable {
            pool_bytes,
            configured: [default, cache].map(Cell::new),
            altered: RefCell::default(),
            built_in: [default, cache].map(Cell::new),
            created: RefCell::default(),
        }
    }

    /// Returns the settings of `default` or of a keyspace of the catalog.
    #[inline]
    pub(crate) fn of(&self, keyspace: KeyspaceId) -> KeyspaceSettings {
        match keyspace {
            DEFAULT_ID => self.built_in(0),
            _ => {
                let case = usize::from(self.built_in(0).when_full == WhenFull::Evict);
                self.created.borrow().get(&keyspace).map(|cases| cases[case]).unwrap_or_default()
            }
        }
    }

    #[inline]
    pub(crate) fn built_in(&self, number: u8) -> KeyspaceSettings {
        self.built_in[usize::from(number)].get()
    }

    /// Returns the memory of all keyspaces together, if it is limited.
    pub(crate) fn pool_bytes(&self) -> Option<u64> {
        self.pool_bytes
    }

    /// Returns the most memory that a keyspace with these settings can get.
    pub(crate) fn memory_bytes_max(&self, settings: &KeyspaceSettings) -> u64 {
        settings.budget.or(self.pool_bytes).unwrap_or(MEMORY_BYTES_DEFAULT)
    }

    /// Returns whether the memory pool is the reason why a keyspace has only `bytes_max`.
    pub(crate) fn is_limited_by_pool(&self, settings: &KeyspaceSettings, bytes_max: u64) -> bool {
        self.pool_bytes.is_some() && settings.budget.is_none_or(|budget| bytes_max < budget)
    }

    /// Gives a store its policy and its budget, which the memory pool may lower. A periodic task evicts any excess.
    pub(crate) fn apply(&self, settings: &KeyspaceSettings, store: &mut Store) {
        store.set_eviction_policy(settings.eviction);
        let bytes = self.memory_bytes_max(settings);
        let is_left_to_pool = self.pool_bytes.is_some() && settings.budget.is_none();
        if !is_left_to_pool && bytes != store.memory_bytes_max() {
            store.resize(bytes);
        }
    }

    /// Returns this node's configuration of a built-in keyspace.
    pub(crate) fn configured(&self, number: u8) -> KeyspaceSettings {
        self.configured[usize::from(number)].get()
    }

    /// Returns the settings of a built-in keyspace on which the configuration has no effect.
    pub(crate) fn altered(&self, number: u8) -> AlteredSettings {
        self.altered.borrow()[usize::from(number)].clone()
    }

    /// Returns what applies to the writes of a keyspace's consensus groups. The keys of a private group have no
    /// TTLs, because each sibling has its own.
    pub(crate) fn ttls_in_groups(&self, keyspace: KeyspaceId) -> TtlSettings {
        let settings = self.of(keyspace);
        if settings.is_multi_master { TtlSettings::default() } else { settings.ttls }
    }

    /// Changes this node's configuration of a built-in keyspace.
    pub(crate) fn configure(&self, number: u8, change: impl FnOnce(&mut KeyspaceSettings)) {
        let configured = &self.configured[usize::from(number)];
        let mut settings = configured.get();
        change(&mut settings);
        configured.set(settings);
        self.update_built_in();
    }

    pub(super) fn follow(&self, catalog: &Catalog) {
        let all = catalog.keyspaces();
        let cases_of = |entry: &KeyspaceEntry| {
            [WhenFull::Refuse, WhenFull::Evict]
                .map(|default| KeyspaceSettings::of(&entry.in_effect(all, default)))
        };
        self.created.replace(all.iter().map(|entry| (entry.id, cases_of(entry))).collect());
        self.altered.replace(catalog.built_in().clone());
        self.update_built_in();
    }

    fn update_built_in(&self) {
        for (number, altered) in self.altered.borrow().iter().enumerate() {
            self.built_in[number].set(self.configured[number].get().with(altered));
        }
    }
}

fn budget_of(bytes: u64) -> Option<u64> {
    (bytes != MEMORY_AUTO).then_some(bytes)
}

/// The name was checked before it entered the catalog.
fn eviction_named(name: &str) -> EvictionPolicy {
    let policy = EvictionPolicy::named(name).unwrap_or_default();
    if policy.spares_keys() && PlantedBug::SparedKeyEvicted.is_planted() {
        return policy.eviction().into();
    }
    policy
}
