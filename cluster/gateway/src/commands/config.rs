//! `CONFIG`. Most parameters belong to this gateway. `maxmemory` and `maxmemory-policy` are settings of
//! keyspaces, and `notify-keyspace-events` of the Redis port holds for all nodes.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::keyspace_limits::MEMORY_AUTO;
use evenkeel_node::api::{EvictionPolicy, KeyspaceInfo, KeyspaceOptions};
use evenkeel_node::node::Node;
use evenkeel_wire::command::ConfigCommand;
use evenkeel_wire::reply::Reply;

use super::{CommandContext, Outcome, redis_port};
use crate::service::Service;
use crate::settings::{self, Environment, SetError, Settings};
use crate::shared::Shared;

const MEMORY: &str = "maxmemory";
const POLICY: &str = "maxmemory-policy";
const NOTIFICATIONS: &str = "notify-keyspace-events";

/// A valid `CONFIG SET` that involves the cluster.
#[derive(Default)]
struct ClusterChange {
    /// Each change of settings, with the names of its keyspaces.
    alterations: Vec<(Vec<String>, KeyspaceOptions)>,
    redis_notifications: Option<String>,
    /// The parameters of this gateway.
    local_pairs: Vec<(Bytes, Bytes)>,
}

/// Executes `CONFIG` on the client port.
pub(super) fn execute<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &ConfigCommand<'_>,
) -> Outcome {
    let shared = ctx.shared;
    match command {
        ConfigCommand::Get { patterns } => {
            let mut environment = shared.environment();
            if let Some(name) = selected_policy(ctx, &shared.service.keyspaces()) {
                environment.policy_name = name;
            }
            get(&shared.settings.borrow(), &environment, &Vec::from_iter(patterns.iter())).into()
        }
        ConfigCommand::Set { .. } => {
            let mut keyspaces = shared.service.keyspaces();
            let memory_max = KeyspaceInfo::total_budget(&keyspaces);
            keyspaces.retain(|it| Some(it.number) == ctx.session.listed_keyspace());
            set(ctx, &keyspaces, memory_max)
        }
        ConfigCommand::ResetStat => {
            shared.metrics.reset();
            Reply::OK.into()
        }
    }
}

/// Returns `maxmemory-policy` on the client port, unless it is that of `cache`.
pub(super) fn selected_policy<S: Service>(
    ctx: &CommandContext<'_, S>,
    keyspaces: &[KeyspaceInfo],
) -> Option<String> {
    let selected = keyspaces.iter().find(|it| it.number == ctx.session.keyspace)?;
    let is_database = ctx.shared.cluster_database(ctx.client, selected.number).is_some();
    (is_database || !selected.mode.is_durable()).then(|| redis_port::policy_name(Some(selected)))
}

pub(super) fn get(settings: &Settings, environment: &Environment, patterns: &[&[u8]]) -> Reply {
    let rows = settings::get(settings, environment, patterns).into_iter();
    Reply::Map(rows.map(|(name, value)| (Reply::text(name), Reply::bulk(value))).collect())
}

/// Executes `CONFIG SET` for a client whose memory settings are those of `keyspaces`, and to which
/// `CONFIG GET` reports `memory_max`. It sets no parameter unless all are valid.
pub(super) fn set<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    keyspaces: &[KeyspaceInfo],
    memory_max: u64,
) -> Outcome {
    let words = ctx.arguments.to_bytes().split_off(2);
    let pairs = Vec::from_iter(words.chunks_exact(2).map(|it| (it[0].clone(), it[1].clone())));
    let is_on_redis_port = ctx.client.is_on_redis_port();
    let is_of_cluster = |name: &[u8]| {
        is(name, MEMORY) || is(name, POLICY) || is_on_redis_port && is(name, NOTIFICATIONS)
    };
    let node = ctx.shared.service.node();
    let Some(node) = node.filter(|_| pairs.iter().any(|(name, _)| is_of_cluster(name))) else {
        return set_locally(ctx.shared, &pairs).into();
    };
    match plan(ctx, pairs, keyspaces, memory_max) {
        Ok(change) => {
            ctx.session.is_barrier_pending = true;
            ctx.defer(change.apply(Rc::clone(ctx.shared), node))
        }
        Err(error) => Outcome::error(format!("ERR {error}")),
    }
}

fn plan<S: Service>(
    ctx: &CommandContext<'_, S>,
    pairs: Vec<(Bytes, Bytes)>,
    keyspaces: &[KeyspaceInfo],
    memory_max: u64,
) -> Result<ClusterChange, SetError> {
    let mut change = ClusterChange::default();
    let mut checked = ctx.shared.settings.borrow().clone();
    for (name, value) in pairs {
        let text = String::from_utf8_lossy(&value);
        if is(&name, MEMORY) {
            let altered = budget_change(&text, keyspaces, memory_max);
            change
                .alterations
                .extend(altered.map_err(|reason| SetError::Value { name: MEMORY, reason })?);
        } else if is(&name, POLICY) {
            let altered = policy_change(&text, keyspaces);
            change
                .alterations
                .extend(altered.map_err(|reason| SetError::Value { name: POLICY, reason })?);
        } else {
            settings::set(&mut checked, &[(&name, &value)])?;
            if ctx.client.is_on_redis_port() && is(&name, NOTIFICATIONS) {
                change.redis_notifications = Some(checked.notifications.to_string());
            } else {
                change.local_pairs.push((name, value));
            }
        }
    }
    Ok(change)
}

/// Returns `None` for the value that is reported already, which may be a sum of several budgets.
fn budget_change(
    text: &str,
    keyspaces: &[KeyspaceInfo],
    memory_max: u64,
) -> Result<Option<(Vec<String>, KeyspaceOptions)>, String> {
    let bytes = settings::size(text)? as u64;
    match first_of(keyspaces)?.pool_bytes {
        _ if bytes == memory_max => return Ok(None),
        Some(pool_bytes) if pool_bytes < bytes => {
            return Err(format!(
                "this node has {pool_bytes} bytes for all keyspaces: raise `node.memory_max` and restart it"
            ));
        }
        None if bytes == MEMORY_AUTO => {
            return Err(
                "a keyspace needs a budget unless the nodes have `node.memory_max`".to_owned()
            );
        }
        _ => (),
    }
    let mut options = KeyspaceOptions::default();
    options.memory_bytes_max = Some(bytes);
    Ok(Some((keyspaces.iter().map(|it| it.name.clone()).collect(), options)))
}

/// A durable keyspace evicts no key, so it has `noeviction` already.
fn policy_change(
    text: &str,
    keyspaces: &[KeyspaceInfo],
) -> Result<Option<(Vec<String>, KeyspaceOptions)>, String> {
    let Some(policy) = EvictionPolicy::parse(text) else {
        let names = Vec::from_iter(EvictionPolicy::all().map(EvictionPolicy::redis_name));
        return Err(format!("argument(s) must be one of the following: {}", names.join(", ")));
    };
    let first = first_of(keyspaces)?;
    if first.mode.is_durable() && policy.redis_name() == redis_port::policy_name(Some(first)) {
        return Ok(None);
    } else if first.mode.is_durable() {
        return Err(format!(
            "the keyspace `{}` is durable and evicts no key: use a cache such as `shared`, which \
             `listen.resp_keyspace` makes the first database",
            first.name
        ));
    }
    let caches = keyspaces.iter().filter(|it| !it.mode.is_durable());
    let mut options = KeyspaceOptions::default();
    options.eviction = Some(policy.name().to_owned());
    Ok(Some((caches.map(|it| it.name.clone()).collect(), options)))
}

fn first_of(keyspaces: &[KeyspaceInfo]) -> Result<&KeyspaceInfo, String> {
    keyspaces.first().ok_or_else(|| "the connection's keyspace does not exist".to_owned())
}

impl ClusterChange {
    async fn apply<S: Service>(self, shared: Rc<Shared<S>>, node: Rc<Node>) -> Reply {
        for (names, options) in &self.alterations {
            if let Err(error) = node.alter_keyspaces(names, options).await {
                return error.into();
            }
        }
        if let Some(letters) = &self.redis_notifications
            && let Err(error) = node.set_redis_notifications(letters).await
        {
            return error.into();
        }
        set_locally(&shared, &self.local_pairs)
    }
}

fn set_locally<S: Service>(shared: &Shared<S>, pairs: &[(Bytes, Bytes)]) -> Reply {
    let pairs = Vec::from_iter(pairs.iter().map(|(name, value)| (&name[..], &value[..])));
    if let Err(error) = settings::set(&mut shared.settings.borrow_mut(), &pairs) {
        return Reply::error(format!("ERR {error}"));
    }
    shared.slowlog.borrow_mut().set_count_max(shared.settings.borrow().slowlog_count_max);
    shared.update_change_subscription();
    Reply::OK
}

fn is(name: &[u8], parameter: &str) -> bool {
    name.eq_ignore_ascii_case(parameter.as_bytes())
}
