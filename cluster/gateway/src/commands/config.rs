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
    /// The new settings of each keyspace, by name. A budget and a policy change at once, because a lower
    /// budget under the old policy could evict keys that the new one spares.
    alterations: Vec<(String, KeyspaceOptions)>,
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

/// Returns `maxmemory-policy` on the client port, which is that of the selected keyspace.
pub(super) fn selected_policy<S: Service>(
    ctx: &CommandContext<'_, S>,
    keyspaces: &[KeyspaceInfo],
) -> Option<String> {
    let selected = keyspaces.iter().find(|it| it.number == ctx.session.keyspace)?;
    Some(redis_port::policy_name(Some(selected)))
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
    let pairs = Vec::from_iter(
        words.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())),
    );
    let is_of_cluster = |name: &[u8]| [MEMORY, POLICY, NOTIFICATIONS].iter().any(|it| is(name, it));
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
    let mut budget = None;
    let mut policy = None;
    let mut checked = ctx.shared.settings.borrow().clone();
    for (name, value) in pairs {
        let text = String::from_utf8_lossy(&value);
        if is(&name, MEMORY) {
            budget = new_budget(&text, keyspaces, memory_max)
                .map_err(|reason| SetError::Value { name: MEMORY, reason })?;
        } else if is(&name, POLICY) {
            policy = new_policy(&text, keyspaces)
                .map_err(|reason| SetError::Value { name: POLICY, reason })?;
        } else {
            settings::set(&mut checked, &[(&name, &value)])?;
            if ctx.client.is_on_redis_port() && is(&name, NOTIFICATIONS) {
                change.redis_notifications = Some(checked.notifications.to_string());
            } else {
                change.local_pairs.push((name, value));
            }
        }
    }
    for keyspace in keyspaces.iter().filter(|_| budget.is_some() || policy.is_some()) {
        let options = KeyspaceOptions {
            memory_bytes_max: budget,
            eviction: policy.filter(|_| keyspace.is_cache()).map(|it| it.name().to_owned()),
            ..KeyspaceOptions::default()
        };
        change.alterations.push((keyspace.name.clone(), options));
    }
    Ok(change)
}

/// Returns `None` for the value that is reported already, which may be a sum of several budgets.
fn new_budget(
    text: &str,
    keyspaces: &[KeyspaceInfo],
    memory_max: u64,
) -> Result<Option<u64>, String> {
    let bytes = settings::size(text)? as u64;
    match first_of(keyspaces)?.pool_bytes {
        _ if bytes == memory_max => Ok(None),
        Some(pool_bytes) if pool_bytes < bytes => Err(format!(
            "this node has {pool_bytes} bytes for all keyspaces: raise `node.memory_max` and restart it"
        )),
        None if bytes == MEMORY_AUTO => {
            Err("a keyspace needs a budget unless the nodes have `node.memory_max`".to_owned())
        }
        _ => Ok(Some(bytes)),
    }
}

/// A keyspace that is no cache has `noeviction` already. Only `when_full` makes it one.
fn new_policy(text: &str, keyspaces: &[KeyspaceInfo]) -> Result<Option<EvictionPolicy>, String> {
    let Some(policy) = EvictionPolicy::parse(text) else {
        let names = Vec::from_iter(EvictionPolicy::all().map(EvictionPolicy::redis_name));
        return Err(format!("argument(s) must be one of the following: {}", names.join(", ")));
    };
    let first = first_of(keyspaces)?;
    if !first.is_cache() && policy.redis_name() == redis_port::policy_name(Some(first)) {
        return Ok(None);
    } else if !first.is_cache() {
        return Err(format!(
            "the keyspace `{}` is durable and evicts no key: set its `when_full` to `evict`, or use \
             a cache such as `shared`, which `listen.resp_keyspace` makes the first database",
            first.name
        ));
    }
    Ok(Some(policy))
}

fn first_of(keyspaces: &[KeyspaceInfo]) -> Result<&KeyspaceInfo, String> {
    keyspaces.first().ok_or_else(|| "the connection's keyspace does not exist".to_owned())
}

impl ClusterChange {
    async fn apply<S: Service>(self, shared: Rc<Shared<S>>, node: Rc<Node>) -> Reply {
        if !self.alterations.is_empty()
            && let Err(error) = node.alter_keyspaces(&self.alterations).await
        {
            return error.into();
        }
        if let Some(letters) = &self.redis_notifications
            && let Err(error) = node.set_redis_notifications(letters).await
        {
            return error.into();
        }

        let reply = set_locally(&shared, &self.local_pairs);
        // Existing subscribers get the notifications of every write that follows the reply.
        node.broker().wait_for_peers().await;
        reply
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
