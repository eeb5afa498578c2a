//! The rows of the commands that inspect and configure the server.

use std::time::Duration;

use evenkeel_node::api::{Execution, slots};
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_node::command::script::time_reply;
use evenkeel_runtime::{clock, sleep};
use evenkeel_wire::arguments::{Arguments, List};
use evenkeel_wire::command::{
    ClusterCommand, Command, CommandQuery, EvenkeelCommand, LatencyCommand, SlowLogCommand,
};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, UPDATE};
use evenkeel_wire::table::{FLAG_LOADING, FLAG_READONLY, Spec};

use super::registry::{InMulti, Parsed, Row, RunTyped};
use super::{CommandContext, Outcome, auth, config, info, sentinel, subcommands, typed, wait};
use crate::security::rules::{admin, any_user, monitor};
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::shared::Shared;
use crate::topology::{self, View};

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let describe: RunTyped<S> = on!(ctx, Command::Command(query) => ctx.registry.specs().command_reply(query));
    let key_flags = Spec::new("command|getkeysandflags", -3, FLAG_LOADING, "Returns the keys of a command, and how it accesses them.");

    let rows: Vec<Row<S>> = vec![
        typed("command", any_user, describe),
        Row::new(key_flags.in_group("server", "7.0.0"), any_user, |ctx| keys_and_flags(ctx).into()),
        typed("debug|sleep", admin, on!(_, &Command::DebugSleep { ms } => pause(ms))).in_multi(InMulti::Refused),
        typed("info", info::access, |ctx, _| info::execute(ctx).into()),
        typed("lastsave", monitor, |ctx, _| Reply::Integer((ctx.shared.started_ms / 1000) as i64).into()),
        typed("module|list", monitor, |_, _| Reply::Array(Vec::new()).into()),
        typed("role", any_user, |ctx, _| role(ctx).into()),
        typed("time", any_user, |_, _| time_reply(clock::wall_us()).into()),
        typed("wait", any_user, on!(ctx, &Command::Wait { replica_count, timeout_ms } => wait::execute(ctx, replica_count, timeout_ms))),
    ];

    let cluster_admin = subcommands("evenkeel", on!(ctx, Command::Evenkeel(it) => super::admin::execute(ctx, it)), &[
        ("nodes shards", monitor),
        ("scrub", |_, _, it| Access::Cluster(if is_scrub_status(it) { Permission::Monitor } else { Permission::Admin })),
        ("balance drain join move remove snapshot transfer", admin),
    ]);

    let families = [
        rows,
        cluster_admin.into_iter().map(|row| row.in_multi(InMulti::Refused)).collect(),
        subcommands("acl", on!(ctx, Command::Acl(it) => auth::acl(ctx, it)), &[("cat whoami", any_user), ("list users", admin)]),
        subcommands("cluster", on!(ctx, Command::Cluster(it) => cluster_command(ctx, it)), &[
            ("info keyslot myid myshardid nodes replicas shards slaves slots", any_user),
            ("countkeysinslot getkeysinslot", |_, keyspace, _| Access::Keyspace(Permission::Scan, keyspace)),
            ("links", monitor),
        ]),
        subcommands("command", describe, &[("count docs getkeys info list", any_user)]),
        subcommands("config", on!(ctx, Command::Config(it) => config::execute(ctx, it)), &[
            ("get", |_, _, it| monitor_unless(it.list(2), &["databases"])),
            ("resetstat set", admin),
        ]),
        subcommands("latency", on!(_, Command::Latency(it) => latency(it)), &[("histogram history latest", monitor), ("reset", admin)]),
        subcommands("slowlog", on!(ctx, Command::SlowLog(it) => slow_log(ctx.shared, it)), &[("len", monitor), ("get reset", admin)]),
    ];
    families.into_iter().flatten().collect()
}

/// Any user may ask for what client libraries ask when they connect, and in their health checks.
fn monitor_unless<'a>(asked: List<'_>, allowed: &[&str]) -> Access<'a> {
    let is_allowed =
        |name: &[u8]| allowed.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
    match !asked.is_empty() && asked.iter().all(is_allowed) {
        true => Access::Authenticated,
        false => Access::Cluster(Permission::Monitor),
    }
}

fn is_scrub_status(arguments: &Arguments<'_>) -> bool {
    evenkeel_wire::command::parse(arguments)
        == Ok(Command::Evenkeel(EvenkeelCommand::Scrub { begin: false }))
}

fn keys_and_flags<S: Service>(ctx: &CommandContext<'_, S>) -> Reply {
    let command = ctx.arguments.list(2);
    let keys = match ctx.registry.specs().command_reply(&CommandQuery::GetKeys { command }) {
        Reply::Array(keys) => keys,
        error => return error,
    };
    let words = Vec::from_iter(command);
    let arguments = Arguments::from_slices(&words);
    let row = ctx.registry.find(&arguments);
    let needed = match row.parse(&arguments) {
        Parsed::Data(command) => command.key_permissions().map(|(_, needed)| needed).collect(),
        _ => row.spec.permissions.to_vec(),
    };
    let rest = needed.last().unwrap_or(if row.spec.has(FLAG_READONLY) { &READ } else { &UPDATE });
    let describe = |(at, key): (usize, Reply)| {
        let flags = needed.get(at).unwrap_or(rest).flags();
        Reply::Array(vec![key, Reply::Set(flags.iter().copied().map(Reply::simple).collect())])
    };
    Reply::Array(keys.into_iter().enumerate().map(describe).collect())
}

fn pause(ms: u64) -> Outcome {
    Outcome::pending(async move {
        sleep(Duration::from_millis(ms)).await;
        Reply::OK
    })
}

fn cluster_command<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: &ClusterCommand<'_>,
) -> Outcome {
    let shared = ctx.shared;
    let keyspace = ctx.session.keyspace;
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
            match topology::replicas(&shared.service.keyspace_topology(keyspace), node) {
                Some(reply) => Outcome::Reply(reply),
                None => {
                    Outcome::error(format!("ERR Unknown node {}", String::from_utf8_lossy(node)))
                }
            }
        }
        ClusterCommand::Links => Outcome::Reply(topology::links(&shared.service.topology())),
    }
}

/// A node reports itself as a primary, because roles differ per shard; see `CLUSTER SHARDS`. Only one that Sentinel
/// lists as a replica confirms that, because clients check it.
fn role<S: Service>(ctx: &CommandContext<'_, S>) -> Reply {
    let offset = Reply::Integer(ctx.shared.service.status().proposals as i64);
    Reply::Array(match sentinel::other_master(ctx) {
        Some((host, port)) => {
            let port = Reply::Integer(port.into());
            vec![Reply::text("slave"), Reply::bulk(host), port, Reply::text("connected"), offset]
        }
        None => vec![Reply::text("master"), offset, Reply::Array(Vec::new())],
    })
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
