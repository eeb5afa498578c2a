//! `PUBLISH`, `SUBSCRIBE`, their variants for patterns and sharded channels, and `PUBSUB`.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_node::command::publish::{self, CHANNEL_SIZE_MAX, check_size};
use evenkeel_node::pubsub::Broker;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::PATTERN_SIZE_MAX;
use evenkeel_wire::peer::pubsub::Kind::{self, Channel, Pattern, Sharded};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_FAST, FLAG_LOADING, FLAG_NO_MULTI, Spec};

use super::access::authorize;
use super::registry::{Row, Run};
use super::{CommandContext, NEEDS_NODE, Outcome, container};
use crate::clients::subscriptions::KINDS;
use crate::security::rules::any_user;
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::session::Order;
use crate::shared::push::INVALIDATION_CHANNEL;

/// Maximum number of names in one command. Each gets a reply of its own.
const NAME_COUNT_MAX: usize = 65_536;
/// More than Sentinel has channels.
const SENTINEL_NAME_COUNT_MAX: usize = 128;

/// The commands that start and end a subscription, by `Kind`.
const VERBS: [[&str; 2]; 3] =
    [["subscribe", "unsubscribe"], ["psubscribe", "punsubscribe"], ["ssubscribe", "sunsubscribe"]];

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let row = |spec, run: Run<S>| Row::new(spec, any_user, run);
    // A subscriber may read what the publisher wrote before.
    let publisher = |spec| Row::new(spec, on_channel, |ctx| publish(ctx).into()).ordered(Order::AfterEarlier);
    let mut rows = vec![
        publisher(spec("publish", 3, FLAG_FAST, "2.0.0", "Sends a message to a channel.")),
        publisher(spec("spublish", 3, FLAG_FAST, "7.0.0", "Sends a message to a sharded channel.").with_keys(1, 1)),
        row(spec("subscribe", -2, FLAG_NO_MULTI, "2.0.0", "Subscribes to channels."), |ctx| subscribe(ctx, Channel).into()),
        row(spec("psubscribe", -2, FLAG_NO_MULTI, "2.0.0", "Subscribes to patterns."), |ctx| subscribe(ctx, Pattern).into()),
        row(spec("ssubscribe", -2, FLAG_NO_MULTI, "7.0.0", "Subscribes to sharded channels.").with_keys(1, -1), |ctx| subscribe(ctx, Sharded).into()),
        row(spec("unsubscribe", -1, FLAG_NO_MULTI, "2.0.0", "Ends subscriptions to channels."), |ctx| unsubscribe(ctx, Channel).into()),
        row(spec("punsubscribe", -1, FLAG_NO_MULTI, "2.0.0", "Ends subscriptions to patterns."), |ctx| unsubscribe(ctx, Pattern).into()),
        row(spec("sunsubscribe", -1, FLAG_NO_MULTI, "7.0.0", "Ends subscriptions to sharded channels.").with_keys(1, -1), |ctx| unsubscribe(ctx, Sharded).into()),
        row(spec("pubsub|channels", -2, 0, "2.8.0", "Lists the channels that have subscribers."), |ctx| list(ctx, Channel).into()),
        row(spec("pubsub|shardchannels", -2, 0, "7.0.0", "Lists the sharded channels that have subscribers."), |ctx| list(ctx, Sharded).into()),
        row(spec("pubsub|numpat", 2, 0, "2.8.0", "Counts the patterns that have subscribers."), |ctx| list(ctx, Pattern).into()),
        row(spec("pubsub|numsub", -2, 0, "2.8.0", "Counts the subscribers of channels."), |ctx| count(ctx, Channel).into()),
        row(spec("pubsub|shardnumsub", -2, 0, "7.0.0", "Counts the subscribers of sharded channels."), |ctx| count(ctx, Sharded).into()),
    ];
    rows.extend(container(spec("pubsub", -2, 0, "2.8.0", "Reports subscriptions."), "pubsub|help"));
    rows
}

/// Returns the error for a command that a RESP2 client may not send while it has subscriptions.
pub(crate) fn check_while_subscribed(name: &str) -> Result<(), String> {
    if VERBS.as_flattened().contains(&name) || matches!(name, "ping" | "quit" | "reset") {
        return Ok(());
    }
    Err(format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context"
    ))
}

pub(super) fn broker_of<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Rc<Broker>, String> {
    Ok(Rc::clone(ctx.shared.service.node().ok_or(NEEDS_NODE)?.broker()))
}

fn spec(
    name: &'static str,
    arity: i8,
    flags: u16,
    since: &'static str,
    summary: &'static str,
) -> Spec {
    Spec::new(name, arity, flags | FLAG_LOADING, summary).in_group("pubsub", since)
}

fn on_channel<'a, S>(_: &S, _: u8, arguments: &'a Arguments<'_>) -> Access<'a> {
    Access::Channel(Permission::Publish, arguments.get(1).unwrap_or_default())
}

fn publish<S: Service>(ctx: &mut CommandContext<'_, S>) -> Result<Outcome, String> {
    let publication = publish::parse(ctx.arguments).expect("the row has this name")?;
    let broker = broker_of(ctx)?;
    if let Some(exec) = &mut ctx.exec {
        exec.add_publication(publication);
        return Ok(Outcome::Nothing);
    } else if !broker.is_congested(&publication) {
        return Ok(Outcome::Reply(Reply::Integer(broker.publish(&publication) as i64)));
    }
    Ok(Outcome::pending(
        async move { Reply::Integer(broker.publish_paced(&publication).await as i64) },
    ))
}

/// The confirmations wait until the peers know, so a later publication on any node arrives.
fn subscribe<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind) -> Result<Outcome, String> {
    let [verb, _] = VERBS[kind as usize];
    let names = checked_names(ctx.arguments, 1, kind)?;
    if ctx.client.is_on_sentinel_port.get() {
        return subscribe_to_sentinel(ctx, kind, &names);
    }
    for name in names.iter().filter(|name| **name != INVALIDATION_CHANNEL.as_bytes()) {
        let mut parts = name.split(|byte| kind == Pattern && br"*?[\".contains(byte));
        let access = Access::Channel(Permission::Subscribe, parts.next().unwrap_or_default());
        authorize(ctx.shared, ctx.client, verb, access)?;
    }
    let broker = broker_of(ctx)?;
    let new = names.iter().copied().filter(|name| !ctx.client.subscriptions.has(kind, name));
    let new = Vec::from_iter(BTreeSet::from_iter(new));
    ctx.shared.push.channels.borrow().check_room(ctx.client, &new)?;
    let now_us = evenkeel_runtime::clock::monotonic_us();
    broker.subscribe(kind, &new)?;
    for name in names {
        ctx.shared.push.channels.borrow_mut().add(ctx.client, kind, name, now_us);
        confirm(ctx, kind, verb, Reply::bulk(name));
    }
    ctx.shared.update_change_subscription();
    Ok(Outcome::hold(async move { broker.confirm_subscriptions(now_us).await }))
}

fn subscribe_to_sentinel<S: Service>(
    ctx: &CommandContext<'_, S>,
    kind: Kind,
    names: &[&[u8]],
) -> Result<Outcome, String> {
    // Each event is compared with every pattern.
    let own_count: usize = KINDS.iter().map(|kind| ctx.client.subscriptions.count(*kind)).sum();
    let new_count = names.iter().filter(|name| !ctx.client.subscriptions.has(kind, name)).count();
    if SENTINEL_NAME_COUNT_MAX < own_count + new_count {
        return Err(format!(
            "ERR a client of `listen.sentinel` can have at most {SENTINEL_NAME_COUNT_MAX} subscriptions"
        ));
    }

    let channels = ctx.shared.channels_of(ctx.client);
    channels.borrow().check_room(ctx.client, names)?;
    let now_us = evenkeel_runtime::clock::monotonic_us();
    for name in names {
        channels.borrow_mut().add(ctx.client, kind, name, now_us);
        confirm(ctx, kind, VERBS[kind as usize][0], Reply::bulk(name));
    }
    Ok(Outcome::Nothing)
}

fn unsubscribe<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind) -> Result<Outcome, String> {
    let [_, verb] = VERBS[kind as usize];
    let mut names = checked_names(ctx.arguments, 1, kind)?;
    let broker = ctx.shared.broker().ok_or(NEEDS_NODE)?;
    let all = names.is_empty().then(|| ctx.client.subscriptions.names(kind));
    names.extend(all.iter().flatten().map(|name| &name[..]));
    if names.is_empty() {
        confirm(ctx, kind, verb, Reply::Null);
    }
    names.retain(|name| {
        let was_subscribed =
            ctx.shared.channels_of(ctx.client).borrow_mut().remove(ctx.client, kind, name);
        confirm(ctx, kind, verb, Reply::bulk(name));
        was_subscribed
    });
    if ctx.client.is_on_sentinel_port.get() {
        return Ok(Outcome::Nothing);
    }
    broker.unsubscribe(kind, &names);
    Ok(Outcome::hold(async move { broker.wait_for_peers().await }))
}

fn confirm<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind, verb: &'static str, name: Reply) {
    let counted: &[Kind] = if kind == Sharded { &[Sharded] } else { &[Channel, Pattern] };
    let count: usize = counted.iter().map(|kind| ctx.client.subscriptions.count(*kind)).sum();
    ctx.shared.push_to(ctx.client, vec![Reply::text(verb), name, Reply::Integer(count as i64)]);
}

fn list<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind) -> Result<Outcome, String> {
    let patterns = checked_names(ctx.arguments, 2, Pattern)?;
    if 1 < patterns.len() {
        return Err(CommandError::Syntax.to_string());
    }
    let names = ctx.shared.broker().ok_or(NEEDS_NODE)?.names(kind, patterns.first().copied());
    let names = names.into_iter().filter(|name| may_see(ctx, name));
    Ok(Outcome::Reply(match kind {
        Pattern => Reply::Integer(names.count() as i64),
        _ => Reply::Array(names.map(Reply::Bulk).collect()),
    }))
}

fn count<S: Service>(ctx: &CommandContext<'_, S>, kind: Kind) -> Result<Outcome, String> {
    let broker = ctx.shared.broker().ok_or(NEEDS_NODE)?;
    let mut pairs = Vec::new();
    for name in checked_names(ctx.arguments, 2, kind)? {
        if !may_see(ctx, name) {
            authorize(
                ctx.shared,
                ctx.client,
                "pubsub",
                Access::Channel(Permission::Subscribe, name),
            )?;
        }
        pairs.extend([
            Reply::bulk(name),
            Reply::Integer(broker.count_subscribers(kind, name) as i64),
        ]);
    }
    Ok(Outcome::Reply(Reply::Array(pairs)))
}

fn may_see<S: Service>(ctx: &CommandContext<'_, S>, name: &[u8]) -> bool {
    let all = [Permission::Subscribe, Permission::Publish, Permission::Monitor];
    all.into_iter().any(|it| ctx.shared.allows(ctx.client, Access::Channel(it, name)))
}

fn checked_names<'a>(
    arguments: &'a Arguments<'_>,
    first: usize,
    kind: Kind,
) -> Result<Vec<&'a [u8]>, String> {
    let (what, size_max) =
        if kind == Pattern { ("pattern", PATTERN_SIZE_MAX) } else { ("channel", CHANNEL_SIZE_MAX) };
    if NAME_COUNT_MAX < arguments.list(first).count() {
        return Err(format!("ERR one command can name at most {NAME_COUNT_MAX} {what}s"));
    }
    arguments
        .list(first)
        .iter()
        .map(|name| check_size(what, name, size_max).map(|()| name))
        .collect()
}
