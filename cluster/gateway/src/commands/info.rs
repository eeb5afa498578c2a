//! `INFO`, with the sections that a client may see.

use bytes::Bytes;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::reply::Reply;

use super::{CommandContext, config};
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::telemetry::info::{self, InfoData};
use crate::topology;

/// Client libraries and job queues read these when they connect, so they need only a login.
const OPEN_SECTIONS: [&str; 3] = ["server", "replication", "cluster"];
/// These stand for several sections, as no argument does. A user gets those that it may see.
const GROUPS: [&str; 3] = ["default", "all", "everything"];

pub(super) fn access<'a, S>(_: &S, _: u8, arguments: &'a Arguments<'_>) -> Access<'a> {
    match arguments.list(1).iter().all(|it| is_among(it, OPEN_SECTIONS) || is_among(it, GROUPS)) {
        true => Access::Authenticated,
        false => Access::Cluster(Permission::Monitor),
    }
}

/// Returns the arguments that select what the client has asked for and may see.
pub(super) fn sections<S: Service>(ctx: &CommandContext<'_, S>) -> Vec<Bytes> {
    let asked = ctx.arguments.to_bytes().split_off(1);
    let has_group = asked.is_empty() || asked.iter().any(|name| is_among(name, GROUPS));
    if has_group && !ctx.shared.allows(ctx.client, Access::Cluster(Permission::Monitor)) {
        return OPEN_SECTIONS.map(Bytes::from).into();
    }
    asked
}

/// Executes `INFO` on the client port.
pub(super) fn execute<S: Service>(ctx: &CommandContext<'_, S>) -> Reply {
    let sections = sections(ctx);
    let sections = sections.iter().map(|name| &name[..]);
    let first_database = ctx.shared.cluster_database(ctx.client, ctx.session.keyspace).unwrap_or(0);
    topology::text(ctx.shared.with_info_data(|data| {
        let selected = config::selected_policy(ctx, data.keyspaces);
        let policy_name = selected.as_deref().unwrap_or(data.policy_name);
        let leases = data.leases.clone();
        info::info(&InfoData { first_database, policy_name, leases, ..*data }, sections)
    }))
}

fn is_among(name: &[u8], names: [&str; 3]) -> bool {
    names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}
