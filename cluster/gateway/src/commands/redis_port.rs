//! The commands that differ on `listen.redis`, where all nodes act as one standalone Redis.
//!
//! **Invariant.** A client of this port sees neither a keyspace's number nor, unless it asks `SENTINEL`,
//! another node's address.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::api::redis_port::{DATABASE_COUNT, database_name, database_number};
use evenkeel_node::api::{KeyspaceInfo, Mode, PipelineOrder};
use evenkeel_node::node::Node;
use evenkeel_runtime::timeout;
use evenkeel_wire::command::{Command, ConfigCommand};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;
use futures_util::future::join_all;

use super::{CommandContext, Outcome, config};
use crate::clients::Client;
use crate::service::Service;
use crate::settings::{self, Environment, Settings};
use crate::shared::Shared;
use crate::telemetry::info::{self, InfoData};
use crate::topology;

/// Clients use `INFO` as a health check, so it waits only this long for the key counts of other nodes.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

impl<S: Service> Shared<S> {
    /// Returns the number by which a client selects a keyspace, if it has one on the client's port.
    pub(crate) fn database_number(&self, client: &Client, keyspace: u8) -> Option<u8> {
        match &*client.first_database.borrow() {
            Some(first) => self.service.node()?.database_of(&first.name, keyspace),
            None => Some(keyspace),
        }
    }
}

/// Returns the error for a command that this port lacks.
pub(crate) fn refusal<S>(shared: &Shared<S>, spec: &Spec) -> Option<String> {
    match spec.name.split('|').next()? {
        // Clients match this text to tell that a server is standalone.
        "cluster" | "asking" => Some("ERR This instance has cluster support disabled".to_owned()),
        "evenkeel" => Some(format!(
            "ERR this port (`listen.redis`) is for Redis applications: use port {} (`listen.resp`)",
            shared.listen.port()
        )),
        _ => None,
    }
}

/// Returns `None` for a client of the other port, or a command that is the same on both.
pub(crate) fn execute<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &Command<'_>,
) -> Option<Outcome> {
    let first = ctx.client.first_database.borrow().clone()?;
    let shared = ctx.shared;
    let node = ctx.shared.service.node()?;
    Some(match command {
        Command::Info { .. } => {
            let databases = databases(&node, &first.name);
            let environment = environment(ctx, &databases);
            let sections = super::info::sections(ctx);
            ctx.defer(info(Rc::clone(shared), node, environment, databases, sections))
        }
        Command::Config(ConfigCommand::Get { patterns }) => {
            let notifications = shared.redis_notifications();
            let settings = Settings { notifications, ..shared.settings.borrow().clone() };
            let environment = environment(ctx, &databases(&node, &first.name));
            Outcome::Reply(config::get(&settings, &environment, &Vec::from_iter(patterns.iter())))
        }
        Command::Config(ConfigCommand::Set { .. }) => {
            let keyspaces = selected_first(ctx, &databases(&node, &first.name));
            config::set(ctx, &keyspaces, KeyspaceInfo::total_budget(&keyspaces))
        }
        _ => return None,
    })
}

/// Empties the sixteen databases, and no other keyspace. Returns `None` on the other port.
pub(super) fn flush_all<S: Service>(ctx: &CommandContext<'_, S>) -> Option<Outcome> {
    let first = ctx.client.first_database.borrow().clone()?;
    let node = ctx.shared.service.node()?;
    let flushes =
        join_all(
            (0..DATABASE_COUNT).filter_map(|database| {
                let keyspace = node.keyspace_number(&database_name(&first.name, database))?;
                let flush = node.parse_and_invoke(keyspace, &[b"FLUSHDB"], &ctx.session.order);
                Some(async move {
                    flush.reply().await.into_result().err().map(|error| (database, error))
                })
            }),
        );
    Some(Outcome::pending(async {
        flushes.await.into_iter().flatten().next().map_or(Reply::OK, |(database, error)| {
            ErrorKind::Incomplete
                .reply(format_args!("FLUSHALL has not emptied database {database}: {error}"))
        })
    }))
}

/// Returns the number and the keyspace of each database, in order.
fn databases(node: &Node, first: &str) -> Vec<(u8, KeyspaceInfo)> {
    let numbered =
        |keyspace: KeyspaceInfo| Some((database_number(first, &keyspace.name)?, keyspace));
    let mut databases = Vec::from_iter(node.keyspaces().into_iter().filter_map(numbered));
    databases.sort_by_key(|(database, _)| *database);
    databases
}

/// Returns the eviction policy of a client's database. Job queues check that it is `noeviction`, which
/// is true of a durable keyspace that refuses writes when it is full.
pub(super) fn policy_name(keyspace: Option<&KeyspaceInfo>) -> String {
    let cache = keyspace.filter(|keyspace| keyspace.is_cache());
    settings::redis_policy(cache.map(|cache| cache.status.eviction))
}

/// Returns the keyspaces of the databases, beginning with the selected one or else with database 0.
fn selected_first<S: Service>(
    ctx: &CommandContext<'_, S>,
    databases: &[(u8, KeyspaceInfo)],
) -> Vec<KeyspaceInfo> {
    let mut keyspaces = Vec::from_iter(databases.iter().map(|(_, keyspace)| keyspace.clone()));
    let selected = keyspaces.iter().position(|keyspace| keyspace.number == ctx.session.keyspace);
    keyspaces.rotate_left(selected.unwrap_or(0));
    keyspaces
}

fn environment<S: Service>(
    ctx: &CommandContext<'_, S>,
    databases: &[(u8, KeyspaceInfo)],
) -> Environment {
    let shared = ctx.shared;
    let keyspaces = selected_first(ctx, databases);
    Environment {
        listen: shared.redis_listen.get().unwrap_or(shared.listen),
        memory_max: KeyspaceInfo::total_budget(&keyspaces),
        policy_name: policy_name(keyspaces.first()),
        redirect: false,
        keyspace_count: DATABASE_COUNT.into(),
        io_thread_count: shared.io_threads.borrow().count(),
    }
}

async fn info<S: Service>(
    shared: Rc<Shared<S>>,
    node: Rc<Node>,
    environment: Environment,
    mut databases: Vec<(u8, KeyspaceInfo)>,
    sections: Vec<Bytes>,
) -> Reply {
    let sections = sections.iter().map(|name| &name[..]);
    if info::selected(sections.clone()).any(|section| section.name == "Keyspace") {
        let own_name = node.status().name;
        let counts =
            databases.iter_mut().map(|(_, keyspace)| count_keys(&node, &own_name, keyspace));
        let _or_local_counts = timeout(COUNT_TIMEOUT, join_all(counts)).await;
    }
    let Environment { listen, ref policy_name, .. } = environment;
    databases.retain(|(_, keyspace)| !keyspace.is_unused_database());
    let keyspaces = &Vec::from_iter(databases.into_iter().map(|(database, mut keyspace)| {
        keyspace.number = database;
        keyspace
    }));
    let text = |data: &InfoData<'_>| {
        info::info(
            &InfoData { listen, policy_name, keyspaces, leases: data.leases.clone(), ..*data },
            sections,
        )
    };
    topology::text(shared.with_info_data(text))
}

/// Replaces this node's key count with the cluster's, and scales the count of keys with a TTL. In a
/// multi-master keyspace that would read every key.
async fn count_keys(node: &Rc<Node>, own_name: &str, keyspace: &mut KeyspaceInfo) {
    let leads_all = keyspace.shards.iter().all(|shard| shard.leader.as_deref() == Some(own_name));
    if leads_all || keyspace.mode == Mode::MultiMaster {
        return;
    }
    let count =
        node.parse_and_invoke(keyspace.number, &[b"DBSIZE"], &PipelineOrder::for_estimates());
    if let Reply::Integer(count) = count.reply().await {
        let status = &mut keyspace.status;
        let count = count.unsigned_abs();
        status.volatile_keys = status.volatile_keys.saturating_mul(count) / status.keys.max(1);
        status.keys = count;
    }
}
