//! Commands that the gateway handles itself: those about connections, clients and the server. Data
//! commands go to the service.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::api::{Execution, PendingReply, slots};
use evenkeel_node::command::registry::Registered;
use evenkeel_node::command::{BlockingPop, REPLY_SIZE_MAX};
use evenkeel_runtime::{clock, sleep};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{
    ClusterCommand, Command, CommandError, LatencyCommand, SlowLogCommand,
};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::{Protocol, Reply};
use evenkeel_wire::table::{FLAG_ADMIN, FLAG_DANGEROUS, FLAG_LOADING, FLAG_NO_MULTI, Spec};
use futures_util::FutureExt;

use crate::clients::Client;
use crate::commands::cluster::View;
use crate::registry::Row;
use crate::security::audit;
use crate::security::rules::any_user;
use crate::service::Service;
use crate::session::Session;
use crate::shared::Shared;

mod admin;
mod auth;
mod blocking;
mod client;
pub(crate) mod cluster;
mod config;
mod connect;
mod exec;
mod extras;
pub(crate) mod info;
mod keyspaces;
mod multi_master;
pub(crate) mod pubsub;
mod rebalancer;
pub(crate) mod redis_port;
pub(crate) mod scripts;
pub(crate) mod tracking;
pub(crate) mod transaction;
mod upgrade;
mod wait;

const NEEDS_NODE: &str = "ERR this service is not a node of a cluster";

/// The result of a command that the gateway handles.
pub(crate) enum Outcome {
    /// An immediate reply.
    Reply(Reply),
    /// An immediate reply, already encoded for the connection's protocol.
    Encoded(Bytes),
    /// A pending reply and its estimated size in bytes.
    Pending { reply: PendingReply, reply_size: usize },
    /// No reply, but later replies and push messages wait for this future.
    Hold(PendingReply),
    /// No reply, as after `CLIENT REPLY OFF`.
    Nothing,
}

impl Outcome {
    pub(crate) fn error(text: impl Into<String>) -> Outcome {
        Outcome::Reply(Reply::error(text))
    }

    fn or_rejected(result: Result<Outcome, String>) -> Outcome {
        result.unwrap_or_else(|problem| Outcome::Reply(ErrorKind::Rejected.reply(problem)))
    }

    fn hold(until: impl Future<Output = ()> + 'static) -> Outcome {
        Outcome::Hold(Box::pin(until.map(|()| Reply::OK)))
    }

    /// Creates a pending reply of negligible size.
    fn pending(reply: impl Future<Output = Reply> + 'static) -> Outcome {
        Outcome::Pending { reply: Box::pin(reply), reply_size: 0 }
    }
}

impl From<Result<Outcome, String>> for Outcome {
    /// An error is the whole text of the reply.
    fn from(result: Result<Outcome, String>) -> Outcome {
        result.unwrap_or_else(Outcome::error)
    }
}

/// The state that a command handler can read and modify.
pub(crate) struct CommandContext<'a, S> {
    pub(crate) shared: &'a Rc<Shared<S>>,
    pub(crate) client: &'a Rc<Client>,
    pub(crate) session: &'a mut Session,
    /// The raw arguments.
    pub(crate) arguments: &'a Arguments<'a>,
    /// The transaction, while `EXEC` runs a queued command.
    pub(crate) exec: Option<&'a mut exec::Exec>,
}

impl<S> CommandContext<'_, S> {
    /// Returns a pending reply, or in a transaction adds it to those of `EXEC`.
    fn defer(&mut self, reply: impl Future<Output = Reply> + 'static) -> Outcome {
        let Some(exec) = &mut self.exec else { return Outcome::pending(reply) };
        exec.add_deferred(Box::pin(reply));
        Outcome::Nothing
    }
}

/// Returns true for a data command, which the service executes.
#[inline]
pub(crate) fn is_data(command: &Command<'_>) -> bool {
    !matches!(
        command,
        Command::Multi
            | Command::Exec
            | Command::Discard
            | Command::Watch { .. }
            | Command::Unwatch
            | Command::Ping { .. }
            | Command::Echo { .. }
            | Command::Hello(_)
            | Command::Auth { .. }
            | Command::Select { .. }
            | Command::Quit
            | Command::Reset
            | Command::Client(_)
            | Command::ReadOnly
            | Command::ReadWrite
            | Command::Asking
            | Command::Command(_)
            | Command::Config(_)
            | Command::Info { .. }
            | Command::Cluster(_)
            | Command::Evenkeel(_)
            | Command::Time
            | Command::Role
            | Command::LastSave
            | Command::Wait { .. }
            | Command::SlowLog(_)
            | Command::Latency(_)
            | Command::Acl(_)
            | Command::ModuleList
            | Command::DebugSleep { .. }
            | Command::Help { .. }
    )
}

/// Executes a command for which `is_data` returns false.
pub(crate) fn execute<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &Command<'_>,
) -> Outcome {
    if let Some(outcome) = redis_port::execute(ctx, command) {
        return outcome;
    }
    match command {
        Command::Multi => transaction::multi(ctx.session),
        Command::Exec => transaction::exec(ctx),
        Command::Discard => transaction::discard(ctx.session),
        Command::Watch { keys } => {
            transaction::watch(ctx, keys.iter().map(Bytes::copy_from_slice).collect())
        }
        Command::Unwatch => transaction::unwatch(ctx.session),
        Command::Ping { message } if ctx.client.is_resp2_subscriber() => {
            let message = Reply::bulk(message.unwrap_or_default());
            Outcome::Reply(Reply::Array(vec![Reply::text("pong"), message]))
        }
        Command::Ping { message: None } => Outcome::Reply(Reply::simple("PONG")),
        Command::Ping { message: Some(message) } | Command::Echo { message } => {
            Outcome::Reply(Reply::bulk(message))
        }
        Command::Hello(hello) => connect::hello(ctx, hello),
        Command::Auth { user, password } => connect::auth(ctx, user, password),
        Command::Quit => {
            ctx.session.closing = true;
            Outcome::Reply(Reply::OK)
        }
        Command::Reset => connect::reset(ctx),
        Command::Client(command) => client::execute(ctx, command),
        Command::ReadOnly | Command::ReadWrite => {
            ctx.client.read_only.set(matches!(command, Command::ReadOnly));
            Outcome::Reply(Reply::OK)
        }
        Command::Asking => Outcome::Reply(Reply::OK),
        Command::Command(query) => Outcome::Reply(ctx.shared.registry.specs().command_reply(query)),
        Command::Config(command) => config::execute(ctx.shared, command),
        Command::Info { sections } => {
            Outcome::Reply(cluster::text(ctx.shared.info(sections.iter())))
        }
        Command::Cluster(command) => cluster_command(ctx, command),
        Command::Evenkeel(command) => admin::execute(ctx, command),
        Command::Time => Outcome::Reply(time(clock::wall_ms())),
        Command::Role => Outcome::Reply(role(ctx.shared.service.status().proposals)),
        Command::LastSave => Outcome::Reply(Reply::Integer((ctx.shared.started_ms / 1000) as i64)),
        Command::Wait { replica_count, timeout_ms } => {
            wait::execute(ctx, *replica_count, *timeout_ms)
        }
        Command::SlowLog(command) => slow_log(ctx.shared, command),
        Command::Latency(command) => Outcome::Reply(latency(command)),
        Command::Acl(command) => auth::acl(ctx, command),
        Command::ModuleList => Outcome::Reply(Reply::Array(Vec::new())),
        Command::DebugSleep { ms } => {
            let pause = Duration::from_millis(*ms);
            Outcome::pending(async move {
                sleep(pause).await;
                Reply::OK
            })
        }
        Command::Help { command } => Outcome::Reply(ctx.shared.registry.specs().help(command)),
        _ => unreachable!("data commands go to the service, and `SELECT` has its own row"),
    }
}

/// Returns the rows of the commands that the gateway answers from their raw arguments.
pub(crate) fn rows<S: Service>() -> impl Iterator<Item = Row<S>> {
    [
        keyspaces::rows(),
        multi_master::rows(),
        auth::rows(),
        upgrade::rows(),
        rebalancer::rows(),
        scripts::rows(),
        pubsub::rows(),
        tracking::rows(),
        blocking::rows(),
        stream_rows(),
        extras::rows(),
    ]
    .into_iter()
    .flatten()
}

/// The node's registry has the subcommands of these.
fn stream_rows<S: Service>() -> Vec<Row<S>> {
    let all = [
        ("xgroup", "xgroup|help", "Manages consumer groups."),
        ("xinfo", "xinfo|help", "Describes streams and their consumers."),
    ];
    let rows = |(name, help, summary)| {
        container(Spec::new(name, -2, 0, summary).in_group("stream", "5.0.0"), help)
    };
    all.into_iter().flat_map(rows).collect()
}

/// Describes a subcommand of `EVENKEEL`.
fn admin_spec(name: &'static str, arity: i8, summary: &'static str) -> Spec {
    let flags = FLAG_LOADING | FLAG_ADMIN | FLAG_DANGEROUS | FLAG_NO_MULTI;
    Spec::new(name, arity, flags, summary).in_group("cluster", "7.2.0")
}

/// Returns the rows of a command that has subcommands, and of its `HELP`.
fn container<S: Service>(spec: Spec, help_name: &'static str) -> [Row<S>; 2] {
    fn word<S>(ctx: &CommandContext<'_, S>, index: usize) -> String {
        audit::quote(ctx.arguments.get(index).unwrap_or_default())
    }
    let help = Spec::new(help_name, 2, FLAG_LOADING, "Lists the subcommands.");
    [
        Row::new(spec, any_user, |ctx| {
            let (name, command) = (word(ctx, 1), word(ctx, 0).to_uppercase());
            Outcome::error(CommandError::UnknownSubcommand { name, command }.to_string())
        }),
        Row::new(help.in_group(spec.group, spec.since), any_user, |ctx| {
            Outcome::Reply(ctx.shared.registry.specs().help(&word(ctx, 0)))
        }),
    ]
}

/// Returns whether an argument is this word, ignoring case.
fn is(arguments: &Arguments<'_>, index: usize, word: &str) -> bool {
    arguments.get(index).is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
}

/// Starts a data command of the node's registry.
pub(crate) fn execute_registered<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: Registered<'_>,
) -> Outcome {
    let Some(node) = ctx.shared.service.node() else { return Outcome::error(NEEDS_NODE) };
    if let Some(pop) = BlockingPop::of(command) {
        return blocking::start(ctx, node, pop, command.row());
    }
    let (keyspace, row, is_resp3) =
        (ctx.session.keyspace, command.row(), ctx.session.protocol == Protocol::Resp3);
    let delayed = blocking::read_after_pops(ctx, &node, command).map(Execution::Pending);
    match delayed.unwrap_or_else(|| node.execute_registered(keyspace, command, &ctx.session.order))
    {
        Execution::Done(reply) => {
            Outcome::Reply(if is_resp3 { row.reply_for_resp3(reply) } else { reply })
        }
        Execution::Pending(mut reply) => {
            if is_resp3 {
                reply = Box::pin(reply.map(|it| row.reply_for_resp3(it)));
            }
            Outcome::Pending { reply, reply_size: node.registered_reply_size(keyspace, command) }
        }
    }
}

fn cluster_command<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: &ClusterCommand<'_>,
) -> Outcome {
    let (shared, keyspace) = (ctx.shared, ctx.session.keyspace);
    let local_ip = ctx.client.local_address.ip();
    let cached = |view| {
        Outcome::Encoded(shared.topology_reply(view, keyspace, ctx.session.protocol, local_ip))
    };
    match command {
        ClusterCommand::Slots => cached(View::Slots),
        ClusterCommand::Shards => cached(View::Shards),
        ClusterCommand::Nodes => cached(View::Nodes),
        ClusterCommand::Info => cached(View::Info),
        ClusterCommand::MyId | ClusterCommand::MyShardId => {
            let topology = shared.service.topology();
            Outcome::Reply(Reply::bulk(&topology.members[topology.me].id))
        }
        ClusterCommand::KeySlot { key } => {
            Outcome::Reply(Reply::Integer(i64::from(slots::slot(key))))
        }
        ClusterCommand::CountKeysInSlot { slot } => {
            let count = shared.service.count_keys_in_slot(keyspace, *slot);
            Outcome::Reply(Reply::Integer(count as i64))
        }
        ClusterCommand::GetKeysInSlot { slot, count } => {
            let count_max = usize::try_from(*count).unwrap_or(usize::MAX);
            match shared.service.keys_in_slot(keyspace, *slot, count_max) {
                Execution::Done(reply) => Outcome::Reply(reply),
                Execution::Pending(reply) => Outcome::Pending { reply, reply_size: REPLY_SIZE_MAX },
            }
        }
        ClusterCommand::Replicas { node } => {
            match cluster::replicas(&shared.service.keyspace_topology(keyspace), node) {
                Some(reply) => Outcome::Reply(reply),
                None => {
                    Outcome::error(format!("ERR Unknown node {}", String::from_utf8_lossy(node)))
                }
            }
        }
        ClusterCommand::Links => Outcome::Reply(cluster::links(&shared.service.topology())),
    }
}

fn time(wall_ms: u64) -> Reply {
    let us = wall_ms % 1000 * 1000;
    Reply::Array(vec![Reply::bulk((wall_ms / 1000).to_string()), Reply::bulk(us.to_string())])
}

/// Every node reports itself as a primary, because roles differ per shard. See `CLUSTER SHARDS`.
fn role(offset: u64) -> Reply {
    Reply::Array(vec![
        Reply::text("master"),
        Reply::Integer(offset as i64),
        Reply::Array(Vec::new()),
    ])
}

fn slow_log<S: Service>(shared: &Shared<S>, command: &SlowLogCommand) -> Outcome {
    let mut log = shared.slowlog.borrow_mut();
    match command {
        SlowLogCommand::Len => Outcome::Reply(Reply::Integer(log.len() as i64)),
        SlowLogCommand::Reset => {
            log.clear();
            Outcome::Reply(Reply::OK)
        }
        SlowLogCommand::Get { count } => {
            let count = usize::try_from(*count).unwrap_or(usize::MAX);
            let entries = log.newest(count).map(|entry| {
                Reply::Array(vec![
                    Reply::Integer(entry.id as i64),
                    Reply::Integer(entry.ended_at_s as i64),
                    Reply::Integer(entry.duration_us as i64),
                    Reply::Array(entry.shown_arguments().map(Reply::Bulk).collect()),
                    Reply::bulk(entry.address.to_string()),
                    Reply::bulk(&entry.name),
                ])
            });
            Outcome::Reply(Reply::Array(entries.collect()))
        }
    }
}

/// The latency monitor is always disabled. Latencies are reported in `INFO commandstats`.
fn latency(command: &LatencyCommand<'_>) -> Reply {
    match command {
        LatencyCommand::Latest | LatencyCommand::History { .. } => Reply::Array(Vec::new()),
        LatencyCommand::Reset { .. } => Reply::Integer(0),
        LatencyCommand::Histogram { .. } => Reply::Map(Vec::new()),
    }
}
