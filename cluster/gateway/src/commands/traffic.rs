//! `MONITOR`, `EVENKEEL HOTKEYS`, and what they need of every other command.

use std::rc::Rc;

use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{
    FLAG_ADMIN, FLAG_DANGEROUS, FLAG_LOADING, FLAG_NO_MULTI, FLAG_READONLY, Spec,
};

use super::admin::bulk_array;
use super::keyspaces::{find, number, words};
use super::registry::{Parsed, Row};
use super::{CommandContext, NEEDS_NODE, Outcome, admin_spec};
use crate::clients::Client;
use crate::redaction::shown_arguments;
use crate::security::{Access, Permission, rules};
use crate::service::Service;
use crate::shared::Shared;
use crate::shared::traffic::{HOT_KEY_COUNT_DEFAULT, HOT_KEY_COUNT_MAX, HotKeyReport};

const USAGE: &str = "use EVENKEEL HOTKEYS [KEYSPACE <name>] [COUNT <count>]";
/// `MONITOR` omits these commands with all their subcommands, some of which take credentials.
const HIDDEN_COMMANDS: [&str; 5] = ["acl", "config", "debug", "evenkeel", "sentinel"];

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let flags = FLAG_LOADING | FLAG_ADMIN | FLAG_DANGEROUS | FLAG_NO_MULTI;
    let spec = Spec::new("monitor", 1, flags, "Shows the commands that all nodes receive.");
    let summary = "Lists the keys that the clients of all nodes have used most in the last minute.";
    vec![
        Row::new(spec.in_group("server", "1.0.0"), rules::admin, monitor),
        // It filters its reply.
        Row::new(admin_spec("evenkeel|hotkeys", -2, summary), rules::monitor, |ctx| {
            Outcome::or_rejected(hot_keys(ctx))
        }),
    ]
}

/// Passes a command that the client may run to `MONITOR` and to the sample of keys.
#[inline]
pub(crate) fn observe<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    keyspace: u8,
    (row, parsed): (&Row<S>, &Parsed<'_, S>),
    arguments: &Arguments<'_>,
) {
    if shared.traffic.samples.is_due() {
        sample(shared, keyspace, (row, parsed), arguments);
    }
    if shared.traffic.is_monitored() && !matches!(parsed, Parsed::Invalid(_)) {
        report(shared, client, keyspace, row, arguments);
    }
}

#[cold]
fn sample<S: Service>(
    shared: &Shared<S>,
    keyspace: u8,
    (row, parsed): (&Row<S>, &Parsed<'_, S>),
    arguments: &Arguments<'_>,
) {
    match parsed {
        Parsed::Data(command) => shared.sample(keyspace, command.keys(), command.is_write()),
        Parsed::Typed(..) | Parsed::Raw(_)
            if !matches!(row.spec.group, "pubsub" | "transactions") =>
        {
            shared.sample(
                keyspace,
                row.spec.keys_of(arguments.list(0)),
                !row.spec.has(FLAG_READONLY),
            );
        }
        _ => shared.sample(keyspace, std::iter::empty(), false),
    }
}

#[cold]
fn report<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    keyspace: u8,
    row: &Row<S>,
    arguments: &Arguments<'_>,
) {
    let name = row.spec.name.split('|').next().unwrap_or_default();
    if row.is_stub() || row.spec.has(FLAG_ADMIN) || HIDDEN_COMMANDS.contains(&name) {
        return;
    }
    shared.report_command(client, keyspace, shown_arguments(name, false, arguments));
}

/// The reply waits until the peers know, so that a later command on any node is shown.
fn monitor<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let Some(node) = ctx.shared.service.node() else { return Outcome::error(NEEDS_NODE) };
    ctx.shared.set_monitoring(ctx.client, true);
    Outcome::pending(async move {
        node.broker().wait_for_peers().await;
        Reply::OK
    })
}

fn hot_keys<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Outcome, String> {
    let mut keyspace = None;
    let mut count = HOT_KEY_COUNT_DEFAULT;
    for pair in words(ctx.arguments)[2..].chunks(2) {
        match (&*pair[0].to_ascii_uppercase(), pair.get(1)) {
            ("KEYSPACE", Some(name)) => keyspace = Some(find(&*ctx.shared.service, name)?.number),
            ("COUNT", Some(text)) => count = number("COUNT", text)?,
            _ => return Err(USAGE.to_owned()),
        }
    }
    if !(1..=HOT_KEY_COUNT_MAX).contains(&count) {
        return Err(format!("COUNT must be 1 to {HOT_KEY_COUNT_MAX}"));
    }
    let shared = Rc::clone(ctx.shared);
    let client = Rc::clone(ctx.client);
    Ok(Outcome::pending(async move {
        let may_see = |keyspace, key: &[u8]| {
            shared.allows(&client, Access::Key(Permission::Scan, keyspace, key))
        };
        hot_keys_reply(shared.hot_keys(keyspace, count, may_see).await)
    }))
}

fn hot_keys_reply(HotKeyReport { keys, missing_nodes }: HotKeyReport) -> Reply {
    let rows = keys.into_iter().map(|(keyspace, key)| {
        Reply::Map(vec![
            (Reply::text("keyspace"), Reply::bulk(keyspace)),
            (Reply::text("key"), Reply::bulk(key.key)),
            (Reply::text("reads"), Reply::Integer(key.reads as i64)),
            (Reply::text("writes"), Reply::Integer(key.writes as i64)),
        ])
    });
    Reply::Map(vec![
        (Reply::text("keys"), Reply::Array(rows.collect())),
        (Reply::text("missing_nodes"), bulk_array(&missing_nodes)),
    ])
}
