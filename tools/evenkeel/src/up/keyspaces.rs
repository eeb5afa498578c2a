//! Tells the user of `evenkeel up` which keyspaces the cluster has, and checks the initial one.

use std::collections::BTreeMap;

use evenkeel_node::api::keyspace_limits::MEMORY_BYTES_DEFAULT;
use evenkeel_node::api::redis_port::{DATABASE_COUNT, database_name, split_name};
use evenkeel_node::api::{KEYSPACE_NAMES, SHARED_NAME};
use evenkeel_runtime::{clock, sleep};

use super::{NodePlan, READY_POLL_INTERVAL};
use crate::config::Config;
use crate::config::memory::AUTO;
use crate::failure::{Exit, Failure};
use crate::keyspace::Keyspace;
use crate::output::abridged;
use crate::output::print_notice;
use crate::serve::difference_warning;
use crate::{listing, memory};

/// How long to wait for declared keyspaces and for leaders. The nodes keep trying afterwards.
const WAIT_US_MAX: u64 = 15_000_000;
/// How long a restarted node may take to learn of an existing keyspace.
const CATCH_UP_US_MAX: u64 = 3_000_000;
/// Maximum number of keyspaces that the `ready:` line names.
const NAMED_COUNT_MAX: usize = 8;

/// Waits until every node knows the declared keyspaces, the databases and a leader for each shard.
/// Returns the keyspaces, even if that takes too long.
pub(super) async fn until_usable(plans: &[NodePlan]) -> Vec<Keyspace> {
    let deadline = clock::monotonic_us() + WAIT_US_MAX;
    let alter_deadline = clock::monotonic_us() + CATCH_UP_US_MAX;
    let mut keyspaces = Vec::new();
    let databases = expected_databases(&plans[0]);
    for plan in plans {
        loop {
            keyspaces = fetch(plan).await.unwrap_or(keyspaces);
            let mut declared = plan.config.keyspaces.declared.0.keys().chain(&databases);
            let is_usable = !keyspaces.is_empty()
                && declared.all(|name| keyspaces.iter().any(|it| it.name == *name))
                && keyspaces.iter().all(|it| it.shards_without_leader() == 0)
                && (is_shared_as_declared(plan, &keyspaces)
                    || alter_deadline <= clock::monotonic_us());
            if is_usable || deadline <= clock::monotonic_us() {
                break;
            }
            sleep(READY_POLL_INTERVAL).await;
        }
    }
    keyspaces
}

/// Returns the keyspaces other than the databases that the nodes have created by themselves.
fn without_databases<'a>(config: &Config, keyspaces: &'a [Keyspace]) -> Vec<&'a Keyspace> {
    let is_declared = |name| config.keyspaces.declared.0.contains_key(name);
    keyspaces.iter().filter(|it| !it.is_database() || is_declared(&it.name)).collect()
}

/// The nodes of a new cluster alter `shared` just after their start.
fn is_shared_as_declared(plan: &NodePlan, keyspaces: &[Keyspace]) -> bool {
    let Some(found) = keyspaces.iter().find(|keyspace| keyspace.name == SHARED_NAME) else {
        return plan.config.shared_settings().is_none();
    };
    let mut declared = plan.config.shared_settings().unwrap_or_default();
    if plan.config.node.memory_max.is_some() && found.memory_bytes_max == MEMORY_BYTES_DEFAULT {
        declared.alterable.memory_max.get_or_insert(AUTO);
    }
    declared.differences(&found.settings()).is_none()
}

/// Returns the keyspaces that the nodes create for `listen.redis`.
fn expected_databases(plan: &NodePlan) -> Vec<String> {
    let listen = &plan.config.listen;
    if listen.redis.is_none() {
        return Vec::new();
    }
    (1..DATABASE_COUNT).map(|database| database_name(&listen.resp_keyspace, database)).collect()
}

/// Fails if a new cluster would lack the keyspace in which connections start.
pub(super) fn check_initial_of_new_cluster(plan: &NodePlan) -> Result<(), Failure> {
    match unconfigured_initial(plan) {
        None | Some(SHARED_NAME) => Ok(()),
        Some(name) => {
            let declared = plan.config.keyspaces.declared.0.keys().map(String::as_str);
            Err(unknown(name, KEYSPACE_NAMES.into_iter().chain([SHARED_NAME]).chain(declared)))
        }
    }
}

/// Fails if the running cluster is known to lack the keyspace in which connections start.
pub(super) async fn check_initial(plan: &NodePlan) -> Result<(), Failure> {
    let Some(name) = unconfigured_initial(plan) else { return Ok(()) };
    let deadline = clock::monotonic_us() + CATCH_UP_US_MAX;
    while let Ok(keyspaces) = fetch(plan).await
        && keyspaces.iter().all(|it| it.name != name)
    {
        if deadline <= clock::monotonic_us() {
            return Err(unknown(
                name,
                keyspaces.iter().filter(|it| !it.is_database()).map(|it| it.name.as_str()),
            ));
        }
        sleep(READY_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the keyspace in which connections start, unless it is built in or declared.
fn unconfigured_initial(plan: &NodePlan) -> Option<&str> {
    let name = plan.config.listen.resp_keyspace.as_str();
    let is_declared = plan.config.keyspaces.declared.0.contains_key(name);
    (!is_declared && !KEYSPACE_NAMES.contains(&name)).then_some(name)
}

fn unknown<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Failure {
    let message = format!("there is no keyspace `{name}` for --keyspace (`listen.resp_keyspace`)");
    Failure::new(Exit::Usage, message).hint(format!(
        "Choose one of {}, or declare it with `--set keyspaces.{name}.replication=MODE`.",
        Vec::from_iter(known).join(", ")
    ))
}

async fn fetch(plan: &NodePlan) -> Result<Vec<Keyspace>, Failure> {
    listing::fetch(&mut plan.connect().await?).await
}

/// Prints what the nodes would only write to their log files.
pub(super) fn print_warnings(plans: &[NodePlan], keyspaces: &[Keyspace]) {
    let config = &plans[0].config;
    for (name, settings) in &config.keyspaces.declared.0 {
        let Some(keyspace) = keyspaces.iter().find(|it| it.name == *name) else {
            print_notice(&format!(
                "the declared keyspace `{name}` does not exist yet; the nodes' logs say why"
            ));
            continue;
        };
        if let Some(differences) = settings.differences(&keyspace.settings()) {
            print_notice(&difference_warning(name, &differences));
        }
    }
    if let Some(warning) = evicting_databases(keyspaces) {
        print_notice(&warning);
    }
    let others = without_databases(config, keyspaces).into_iter().filter(|it| it.id.is_some());
    let others = others.map(|keyspace| keyspace.own_budget().0).fold(0, u64::saturating_add);
    if let Some(warning) = memory::shortage(config, others, plans.len() as u64) {
        print_notice(&warning);
    }
}

/// Returns a warning if databases evict keys from disk although their database 0 does not.
fn evicting_databases(keyspaces: &[Keyspace]) -> Option<String> {
    let evicts =
        |it: &&Keyspace| it.is_cache_on_disk() && it.differs_from_first_database(keyspaces);
    let names = Vec::from_iter(keyspaces.iter().filter(evicts).map(|it| it.name.as_str()));
    let example = names.first()?;
    Some(format!(
        "unlike database 0, these are caches on disk and evict keys: {}; `evenkeel keyspace alter \
         {example} --when-full refuse` makes one a store",
        abridged(&names)
    ))
}

/// Returns one line for each purpose, which names its keyspaces.
pub(super) fn purposes(keyspaces: &[Keyspace]) -> Vec<String> {
    let mut by_purpose: BTreeMap<&str, Vec<&Keyspace>> = BTreeMap::new();
    for keyspace in keyspaces {
        by_purpose.entry(keyspace.purpose()).or_default().push(keyspace);
    }
    let describe = |(purpose, all): (&str, Vec<&Keyspace>)| format!("{purpose}: {}", list(&all));
    by_purpose.into_iter().rev().map(describe).collect()
}

/// Lists keyspaces, and databases with consecutive numbers as one range.
fn list(keyspaces: &[&Keyspace]) -> String {
    let mut sorted = Vec::from_iter(keyspaces.iter().map(|keyspace| {
        split_name(&keyspace.name).filter(|_| keyspace.is_database()).unwrap_or((&keyspace.name, 0))
    }));
    sorted.sort_unstable();

    let runs = sorted.chunk_by(|one, next| one.0 == next.0 && one.1 != 0 && one.1 + 1 == next.1);
    let describe = |run: &[(&str, u8)]| match *run {
        [(name, first), .., (_, last)] => {
            format!("{} to {}", database_name(name, first), database_name(name, last))
        }
        _ => database_name(run[0].0, run[0].1),
    };
    abridged(&Vec::from_iter(runs.map(describe)))
}

/// Returns the keyspaces for the `ready:` line.
pub(super) fn summary(config: &Config, keyspaces: &[Keyspace]) -> String {
    let keyspaces = without_databases(config, keyspaces);
    if keyspaces.is_empty() {
        return "unknown".to_owned();
    }
    let named = keyspaces.iter().take(NAMED_COUNT_MAX);
    let mut names: Vec<String> =
        named.map(|it| format!("{} {} ({})", it.number, it.name, it.replication)).collect();
    if NAMED_COUNT_MAX < keyspaces.len() {
        names.push(format!("and {} more", keyspaces.len() - NAMED_COUNT_MAX));
    }
    names.join(", ")
}
