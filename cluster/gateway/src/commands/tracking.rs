//! `CLIENT TRACKING` and related commands, for client-side caches.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::command::publish::check_size;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::PATTERN_SIZE_MAX;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_LOADING, Spec};

use super::pubsub::broker_of;
use super::registry::{Row, Run};
use super::transaction::NOT_ALLOWED_IN_MULTI;
use super::{CommandContext, Outcome, is};
use crate::clients::subscriptions::{Mode, Options};
use crate::clients::{Client, ClientId};
use crate::protocol::Listener;
use crate::security::rules::any_user;
use crate::service::Service;
use crate::session::Order;
use crate::session::Session;

/// Maximum number of a client's prefixes. Each change is compared with all.
const PREFIX_COUNT_MAX: usize = 64;

const MODES: [(&str, Mode); 3] =
    [("bcast", Mode::Broadcast), ("optin", Mode::OptIn), ("optout", Mode::OptOut)];

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let row = |name, arity, summary, run: Run<S>| {
        let spec = Spec::new(name, arity, FLAG_LOADING, summary).in_group("connection", "6.0.0");
        Row::new(spec, any_user, run).grouped()
    };
    vec![
        row("client|tracking", -3, "Turns invalidations for a client-side cache on or off.", |ctx| switch(ctx).into()).ordered(Order::Alone),
        row("client|caching", 3, "Decides whether the keys of the next command are tracked.", caching),
        row("client|getredir", 2, "Returns the client that gets the invalidations.", |ctx| Outcome::Reply(Reply::Integer(ctx.client.redirect()))),
        row("client|trackinginfo", 2, "Returns the options of tracking.", info),
    ]
}

/// Returns the error for a keyspace whose changes no leader sees.
pub(crate) fn check_keyspace(service: &Rc<impl Service>, keyspace: u8) -> Result<(), String> {
    if service.node().is_none_or(|node| node.reports_changes(keyspace)) {
        return Ok(());
    }
    Err("ERR CLIENT TRACKING does not work in a multi-master keyspace, because every replica takes \
         writes on its own"
        .to_owned())
}

/// Returns what marks the writes of a client with `NOLOOP`, if all nodes support that.
#[inline]
pub(super) fn origin<S: Service>(ctx: &CommandContext<'_, S>) -> Option<u64> {
    origin_of(ctx.client, ctx.session, &ctx.shared.service)
}

#[inline]
pub(crate) fn origin_of<S: Service>(
    client: &Client,
    session: &Session,
    service: &Rc<S>,
) -> Option<u64> {
    client.tracking.get()?.origin.filter(|_| check_keyspace(service, session.keyspace).is_ok())
}

fn switch<S: Service>(ctx: &mut CommandContext<'_, S>) -> Result<Outcome, String> {
    (ctx.session.has_caching_choice, ctx.session.tracks_scripts) = (false, false);
    let shared = Rc::clone(ctx.shared);
    let id = ctx.client.id;

    if is(ctx.arguments, 2, "off") {
        shared.push.tracking.borrow_mut().stop(ctx.client);
        shared.update_change_subscription();
        return Ok(Outcome::Reply(Reply::OK));
    } else if !is(ctx.arguments, 2, "on") {
        return Err(CommandError::Syntax.to_string());
    } else if ctx.exec.is_some() {
        return Err(NOT_ALLOWED_IN_MULTI.to_owned());
    }

    let (options, prefixes) = parse_options(ctx)?;
    if ctx.client.tracking.get().is_some_and(|old| !may_switch(old.mode, options.mode)) {
        return Err(
            "ERR turn tracking off before you change BCAST, or switch between OPTIN and OPTOUT"
                .to_owned(),
        );
    }
    check_keyspace(&shared.service, ctx.session.keyspace)?;
    let broker = broker_of(ctx)?;

    if let Some(node) = shared.service.node() {
        node.send_due_invalidations();
    }
    shared.push.tracking.borrow_mut().start(ctx.client, options);
    shared.update_change_subscription();
    Ok(Outcome::pending(async move {
        // A peer's stream starts with the invalidation of all keys, which the wait spares the client.
        broker.wait_for_peers().await;
        shared.push.tracking.borrow_mut().set_prefixes(id, prefixes);
        Reply::OK
    }))
}

/// Returns whether the mode may change while tracking is on.
fn may_switch(old: Mode, new: Mode) -> bool {
    let modes = [old, new];
    old == new || modes.contains(&Mode::Reads) && !modes.contains(&Mode::Broadcast)
}

/// Returns the options, and the client's earlier and new prefixes.
fn parse_options<S: Service>(ctx: &CommandContext<'_, S>) -> Result<(Options, Vec<Bytes>), String> {
    let mut options = Options::default();
    let mut words = ctx.arguments.list(3).iter();
    let mut prefixes = ctx.shared.push.tracking.borrow().prefixes_of(ctx.client.id).to_vec();
    let syntax = || CommandError::Syntax.to_string();
    while let Some(word) = words.next() {
        match &word.to_ascii_lowercase()[..] {
            b"noloop" => options.origin = Some(evenkeel_runtime::random_u64().max(1)),
            b"redirect" => {
                options.redirect = Some(redirect(ctx, words.next().ok_or_else(syntax)?)?)
            }
            b"prefix" => add_prefix(&mut prefixes, words.next().ok_or_else(syntax)?)?,
            word => {
                let (_, mode) =
                    MODES.iter().find(|it| it.0.as_bytes() == word).ok_or_else(syntax)?;
                if ![Mode::Reads, *mode].contains(&std::mem::replace(&mut options.mode, *mode)) {
                    return Err("ERR BCAST, OPTIN and OPTOUT exclude each other".to_owned());
                }
            }
        }
    }
    match (options.mode, prefixes.is_empty()) {
        (Mode::Broadcast, true) => Ok((options, vec![Bytes::new()])),
        (Mode::Broadcast, _) | (_, true) => Ok((options, prefixes)),
        _ => Err("ERR PREFIX option requires BCAST mode to be enabled".to_owned()),
    }
}

fn add_prefix(prefixes: &mut Vec<Bytes>, new: &[u8]) -> Result<(), String> {
    check_size("prefix", new, PATTERN_SIZE_MAX)?;
    if prefixes.iter().any(|old| old.starts_with(new) || new.starts_with(old)) {
        return Err("ERR the prefixes of a client must not overlap".to_owned());
    } else if prefixes.len() == PREFIX_COUNT_MAX {
        return Err(format!("ERR a client can have at most {PREFIX_COUNT_MAX} prefixes"));
    }
    prefixes.push(Bytes::copy_from_slice(new));
    Ok(())
}

fn redirect<S: Service>(ctx: &CommandContext<'_, S>, id: &[u8]) -> Result<ClientId, String> {
    let id = parse_integer(id).ok_or_else(|| CommandError::NotInteger.to_string())?;
    ctx.shared.check_fixed_member(ctx.client, "REDIRECT, unlike tracking with RESP3,")?;

    let is_own = |it: &Rc<Client>| {
        it.listener == Listener::Resp && it.identity.user_name() == ctx.client.identity.user_name()
    };
    let found = ctx.shared.clients.get(id as ClientId).filter(is_own);
    Ok(found.ok_or("ERR the user has no connection with that client ID to this node")?.id)
}

fn caching<S>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let expected = match ctx.client.tracking.get().map(|options| options.mode) {
        Some(Mode::OptIn) => Some("yes"),
        Some(Mode::OptOut) => Some("no"),
        _ => None,
    };
    if !expected.is_some_and(|word| is(ctx.arguments, 2, word)) {
        return Outcome::error(
            "ERR CLIENT CACHING takes YES while tracking is on with OPTIN, and NO with OPTOUT",
        );
    }
    ctx.session.has_caching_choice = ctx.exec.is_none();
    Outcome::Reply(Reply::OK)
}

fn info<S>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let options = ctx.client.tracking.get();
    let Options { mode, redirect, origin } = options.unwrap_or_default();
    let flags =
        [
            Some(if options.is_some() { "on" } else { "off" }),
            MODES.iter().find(|it| it.1 == mode).map(|it| it.0),
            (options.is_some() && ctx.session.has_caching_choice)
                .then_some(if mode == Mode::OptIn { "caching-yes" } else { "caching-no" }),
            origin.map(|_| "noloop"),
            redirect.filter(|id| ctx.shared.clients.get(*id).is_none()).map(|_| "broken_redirect"),
        ];
    let prefixes = ctx.shared.push.tracking.borrow().prefixes_of(ctx.client.id).to_vec();
    Outcome::Reply(Reply::Map(vec![
        (Reply::text("flags"), Reply::Set(flags.into_iter().flatten().map(Reply::text).collect())),
        (Reply::text("redirect"), Reply::Integer(ctx.client.redirect())),
        (Reply::text("prefixes"), Reply::Array(prefixes.into_iter().map(Reply::Bulk).collect())),
    ]))
}
