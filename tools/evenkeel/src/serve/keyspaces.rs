//! Background work of a running node: creates the declared keyspaces, and warns when the budgets of
//! all keyspaces exceed the memory.
//!
//! **Invariant.** No existing keyspace but the `shared` of a new cluster is altered or dropped, so nodes with
//! different files cannot undo each other's changes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::keyspace_limits::NUMBER_MIN;
use evenkeel_node::api::{KeyspaceChange, KeyspaceInfo, Mode, SHARED_NAME};
use evenkeel_node::node::Node;
use evenkeel_runtime::sleep;
use evenkeel_wire::error::ErrorKind;
use tracing::{info, warn};

use crate::config::keyspace_settings::{Alterable, Settings};
use crate::config::memory::AUTO;
use crate::config::{Config, Declared};
use crate::memory;

/// The first delay before a keyspace is tried again. It doubles up to `RETRY_DELAY_MAX`.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);
const BUDGET_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Warns of the settings of `default` and `cache` that have no effect, because they have been altered.
pub(super) fn warn_of_altered(node: &Node, config: &Config) {
    let default = &config.keyspaces.default;
    let cache = &config.keyspaces.cache;
    let configured = [
        (default.memory_max, default.eviction, default.default_ttl, default.ttl_jitter_percent),
        (cache.memory_max, cache.eviction, cache.default_ttl, cache.ttl_jitter_percent),
    ];
    for (keyspace, (memory_max, eviction, default_ttl, jitter)) in
        node.keyspaces().iter().zip(configured)
    {
        let alterable = Alterable {
            memory_max: Some(memory_max),
            eviction: Some(eviction.policy().name().to_owned()),
            default_ttl: Some(default_ttl),
            ttl_jitter_percent: Some(jitter),
            when_full: keyspace.when_full.map(|_| default.when_full.into()),
            ..Alterable::default()
        };
        let settings = Settings { alterable, ..Settings::default() };
        if let Some(differences) = settings.differences(&Settings::of(keyspace)) {
            let name = &keyspace.name;
            warn!(
                "the keyspace `{name}` has been altered, and differs from `keyspaces.{name}`: \
                 {differences}; `evenkeel keyspace alter {name} --reset` returns it to the configuration"
            );
        }
    }
}

/// Gives the `shared` of a new cluster its declared settings, or replaces it with one that has them.
/// With a memory limit, it has no budget unless one is declared.
pub(super) async fn declare_shared(node: &Rc<Node>, config: &Config) {
    let mut settings = config.shared_settings().unwrap_or_default();
    if config.node.memory_max.is_some() {
        settings.alterable.memory_max.get_or_insert(AUTO);
    }
    if settings == Settings::default() {
        return;
    }
    let mode = settings.replication.unwrap_or(Mode::PrimaryReplica);
    while let Err(error) = node.declare_shared(mode, &settings.options()).await {
        if error.kind() == ErrorKind::Rejected {
            return warn!("cannot apply `keyspaces.{SHARED_NAME}`: {error}");
        }
        sleep(RETRY_DELAY_MIN).await;
    }

    if config.shared_settings().is_none() || !node.is_initial_member() {
        return;
    }

    // The first clients must find it. `create_declared` tries again later, but knows only the declared settings.
    let declared = &config.keyspaces.declared;
    let is_implied = config.shared_settings().as_ref() != declared.0.get(SHARED_NAME);
    settings.replication = Some(mode);
    while ensure_exists(node, declared, SHARED_NAME, &settings).await.is_err() && is_implied {
        sleep(RETRY_DELAY_MIN).await;
    }
}

/// Creates the declared keyspaces that are missing. Returns once each has been seen to exist.
pub(super) async fn create_declared(node: &Rc<Node>, declared: &Declared) {
    let mut pending: Vec<_> = declared.0.iter().collect();
    pending.sort_by_key(|(name, _)| *name != SHARED_NAME); // It has the lowest number in a new cluster.
    let mut reported = BTreeMap::new();
    let mut delay = RETRY_DELAY_MIN;
    while !pending.is_empty() {
        let mut failed = Vec::new();
        for (name, settings) in pending {
            let Err(reason) = ensure_exists(node, declared, name, settings).await else { continue };
            // Early failures are normal: the peers are starting, or another node was faster.
            if delay == RETRY_DELAY_MAX && reported.get(name) != Some(&reason) {
                warn!("cannot create the declared keyspace `{name}`, and will retry: {reason}");
                reported.insert(name, reason);
            }
            failed.push((name, settings));
        }
        pending = failed;
        sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(2 * delay);
    }
}

async fn ensure_exists(
    node: &Rc<Node>,
    declared: &Declared,
    name: &str,
    settings: &Settings,
) -> Result<(), String> {
    let existing = node.keyspaces();
    if let Some(keyspace) = existing.iter().find(|keyspace| keyspace.name == name) {
        if let Some(differences) = settings.differences(&Settings::of(keyspace)) {
            warn!("{}", difference_warning(name, &differences));
        }
        return Ok(());
    }
    let mut options = settings.options();
    options.number = options.number.or_else(|| free_number(&existing, declared));
    let mode = settings.replication.expect("a valid configuration has the mode");
    let change = KeyspaceChange::Create { name: name.to_owned(), mode, options };
    Rc::clone(node).change_keyspace(change).await.map_err(|error| error.to_string())?;
    info!("created the declared keyspace `{name}`");
    Ok(())
}

/// Returns the warning for an existing keyspace that differs from its declaration.
pub(crate) fn difference_warning(name: &str, differences: &str) -> String {
    format!(
        "the keyspace `{name}` exists and keeps its settings, which differ from `keyspaces.{name}`: \
         {differences}; use `evenkeel keyspace alter`, or update the configuration. To change a fixed \
         setting, drop the keyspace and restart a node"
    )
}

/// Returns the lowest number that is neither in use nor declared for another keyspace.
fn free_number(existing: &[KeyspaceInfo], declared: &Declared) -> Option<u8> {
    (NUMBER_MIN..=u8::MAX).find(|number| {
        existing.iter().all(|keyspace| keyspace.number != *number)
            && declared.0.values().all(|settings| settings.number != Some(*number))
    })
}

/// Warns whenever the total of the budgets changes and does not fit in the memory. Every node checks
/// for itself, because a keyspace can be created through any node, and their memory may differ.
pub(super) async fn watch_budgets(node: &Node, config: &Config) -> ! {
    // The checks before the start covered this total.
    let mut checked = config.keyspaces.declared.memory_bytes(config.node.memory_max.is_some());
    loop {
        let others = node.keyspaces().into_iter().filter(|keyspace| keyspace.id.is_some());
        let used = others.filter(|keyspace| !keyspace.is_unused_database());
        let total = used.map(|keyspace| keyspace.own_budget()).fold(0, u64::saturating_add);
        if std::mem::replace(&mut checked, total) != total
            && let Some(warning) = memory::shortage(config, total, 1)
        {
            warn!("{warning}");
        }
        sleep(BUDGET_CHECK_INTERVAL).await;
    }
}
