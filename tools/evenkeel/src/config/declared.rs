//! The keyspaces that the configuration declares under `keyspaces.NAME`.
//!
//! Their names are the user's, so `default.yaml` cannot list their keys and no environment variable
//! sets them.

use std::collections::BTreeMap;

use evenkeel_engine::store::EvictionPolicy;
use evenkeel_node::api::keyspace_limits::{MEMORY_BYTES_DEFAULT, VOTER_COUNT_WANTED};
use evenkeel_node::api::{KEYSPACE_NAMES, Leaders, Mode, SHARED_NAME, WhenFull, check_name};
use serde::Serialize;
use yaml_serde::{Mapping, Value};

use super::keys::{self, Override};
use super::keyspace_settings::{KEYS, Settings};
use super::{ConfigError, ensure, one_line};

/// The declared keyspaces, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Declared(pub BTreeMap<String, Settings>);

impl Declared {
    /// Applies a setting. Returns `false` if it is not one of a declared keyspace.
    pub(super) fn apply(&mut self, setting: &Override) -> Result<bool, ConfigError> {
        let Some(rest) = setting.key().strip_prefix("keyspaces.") else { return Ok(false) };
        let (name, key) = rest.split_once('.').unwrap_or((rest, ""));
        if KEYSPACE_NAMES.contains(&name) {
            return Ok(false);
        }
        check_name(name).map_err(|error| ConfigError::Invalid(error.to_string()))?;
        let settings = self.0.entry(name.to_owned()).or_default();
        if name == SHARED_NAME {
            settings.replication.get_or_insert(Mode::PrimaryReplica);
        }
        let text = Some(setting.value()).filter(|value| !value.is_null()).map(one_line);
        match key {
            "" if text.is_none() => (), // `check` asks for the mode.
            _ if KEYS.contains(&key) => {
                settings.set(key, text.as_deref()).map_err(|reason| setting.bad_value(reason))?;
            }
            _ => {
                let keys = KEYS.join(", ");
                return Err(setting.unknown(format!("; a declared keyspace has the keys {keys}")));
            }
        }
        Ok(true)
    }

    /// Checks what can be checked without the cluster.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let mut numbers = BTreeMap::new();
        for (name, settings) in &self.0 {
            let mode = settings.replication.ok_or_else(|| missing_mode(name))?;
            let is_multi_master = mode == Mode::MultiMaster;
            let policy = settings.alterable.eviction.as_deref().and_then(EvictionPolicy::named);
            let evicts = settings.alterable.when_full == Some(WhenFull::Evict);
            let inapplicable = [
                (
                    "eviction: volatile-*",
                    mode.is_durable() && !evicts && policy.is_some_and(EvictionPolicy::spares_keys),
                ),
                ("when_full", !mode.uses_consensus() && settings.alterable.when_full.is_some()),
                ("leaders", !Leaders::applies_to(mode) && settings.alterable.leaders.is_some()),
                ("replicas", mode == Mode::Local && settings.alterable.replicas.is_some()),
                ("shards", mode == Mode::Local && settings.shards.is_some()),
                ("partitioner", mode == Mode::Local && settings.partitioner.is_some()),
                ("acks", mode != Mode::PrimaryReplica && settings.alterable.acks.is_some()),
                ("conflicts", !is_multi_master && settings.conflicts.is_some()),
                ("consistency", !is_multi_master && settings.alterable.consistency.is_some()),
            ];
            for (key, is_given) in inapplicable {
                ensure(!is_given, || {
                    format!("`keyspaces.{name}.{key}` does not apply to a {mode} keyspace")
                })?;
            }
            let options = settings.options();
            let partitioner = settings.partitioner.unwrap_or_default();
            let checked = options
                .check_partitioner(mode, partitioner)
                .and(options.check_order(mode, partitioner));
            checked
                .map_err(|error| ConfigError::Invalid(format!("`keyspaces.{name}`: {error}")))?;
            if let Some(other) = settings.number.and_then(|number| numbers.insert(number, name)) {
                let message =
                    format!("`keyspaces.{other}` and `keyspaces.{name}` have the same `number`");
                return Err(ConfigError::Invalid(message));
            }
        }
        Ok(())
    }

    /// Returns a warning for each keyspace that a cluster of `node_count` nodes would refuse. It is
    /// not an error, because `cluster.nodes` need not list all members.
    pub(crate) fn warnings(&self, node_count: usize) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |(name, settings)| {
            let replicas = usize::from(settings.alterable.replicas?);
            let has_voters = settings.replication.is_some_and(Mode::uses_consensus);
            let least = if has_voters { VOTER_COUNT_WANTED.min(node_count) } else { 1 };
            (!(least..=node_count).contains(&replicas)).then(|| {
                format!(
                    "`keyspaces.{name}.replicas` is {replicas}, but with the {node_count} node(s) in \
                     `cluster.nodes` the keyspace can be created only with {least} to {node_count}"
                )
            })
        })
    }

    /// Returns the total memory budget on one node, in bytes.
    pub(crate) fn memory_bytes(&self, has_limit: bool) -> u64 {
        let default = if has_limit { 0 } else { MEMORY_BYTES_DEFAULT };
        let budgets = self.0.values().map(|settings| settings.alterable.memory_max);
        budgets.map(|size| size.map_or(default, |it| it.0)).fold(0, u64::saturating_add)
    }

    /// Returns the sections that differ between two configurations.
    pub(super) fn keys_differing_from(&self, other: &Declared) -> Vec<String> {
        let removed = other.0.keys().filter(|name| !self.0.contains_key(*name));
        let changed = self.0.keys().filter(|name| self.0.get(*name) != other.0.get(*name));
        changed.chain(removed).map(|name| format!("keyspaces.{name}")).collect()
    }
}

impl Serialize for Declared {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = |text: String| text.parse::<u64>().map_or(Value::String(text), Value::from);
        serializer.collect_map(self.0.iter().map(|(name, settings)| {
            let entries = settings.entries().into_iter();
            (name, entries.map(|(key, text)| (key.into(), value(text))).collect::<Mapping>())
        }))
    }
}

/// A section without a mode may be a built-in keyspace with a misspelled name.
fn missing_mode(name: &str) -> ConfigError {
    let built_in = KEYSPACE_NAMES.map(str::to_owned);
    let suggestion = keys::nearest(name, built_in.iter())
        .map(|near| format!("; or did you mean `keyspaces.{near}`?"))
        .unwrap_or_default();
    ConfigError::Invalid(format!(
        "`keyspaces.{name}.replication` is missing: set it to paxos, raft, primary-replica, \
         multi-master or local{suggestion}"
    ))
}
