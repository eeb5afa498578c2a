//! Commands on a connection, such as `HELLO`, `AUTH`, `SELECT` and `RESET`.

use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_node::api::redis_port::{DATABASE_COUNT, database_name};
use evenkeel_node::requests::unknown_keyspace;
use evenkeel_wire::command::{Command, CommandError, Hello};
use evenkeel_wire::reply::{Protocol, Reply};
use evenkeel_wire::table::{FLAG_LOADING, Spec};

use super::access::error_text;
use super::registry::{InMulti, Row, RunTyped};
use super::{CommandContext, Outcome, client, is, subcommands, typed};
use crate::protocol::FrontEnd;
use crate::security::rules::{admin, any_user, monitor, public};
use crate::service::Service;
use crate::session::{InitialKeyspace, Mute};
use crate::telemetry::info;

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const HELLO_NEEDS_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, \
                                 otherwise use HELLO <proto> AUTH <user> <API key or token>";
const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password configured for the \
                               default user. Are you sure your configuration is correct?";

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let client: RunTyped<S> = on!(ctx, Command::Client(it) => client::execute(ctx, it));
    let mut rows = subcommands("client", client, &[
        ("getname id info no-evict no-touch setinfo setname", any_user),
        ("list", monitor),
        ("kill", admin),
    ]);
    let unordered = Spec::new("client|unordered", 3, FLAG_LOADING, "Lets pipelined commands on different keys overtake each other.");
    rows.extend([
        Row::new(unordered.in_group("connection", "7.4.0"), any_user, |ctx| set_unordered(ctx)).in_multi(InMulti::Refused),
        typed("asking", any_user, |_, _| Reply::OK.into()),
        typed("auth", public, on!(ctx, Command::Auth { user, password } => auth(ctx, user, password))).in_multi(InMulti::Refused),
        typed("client|reply", any_user, client).in_multi(InMulti::QueuedIf(|ctx| is(ctx.arguments, 2, "on") && ctx.session.mute == Mute::Off)),
        typed("echo", any_user, on!(_, Command::Echo { message } => Reply::bulk(message))),
        typed("hello", public, on!(ctx, Command::Hello(it) => hello(ctx, it))).in_multi(InMulti::QueuedIf(keeps_protocol)),
        typed("ping", any_user, on!(ctx, Command::Ping { message } => ping(ctx, *message))),
        typed("quit", public, |ctx, _| quit(ctx)).in_multi(InMulti::RunsAtOnce),
        typed("readonly", any_user, |ctx, _| set_read_only(ctx, true)),
        typed("readwrite", any_user, |ctx, _| set_read_only(ctx, false)),
        typed("reset", public, |ctx, _| reset(ctx)).in_multi(InMulti::RunsAtOnce),
    ]);
    rows
}

fn set_unordered<S>(ctx: &CommandContext<'_, S>) -> Outcome {
    let is_ordered = is(ctx.arguments, 2, "off");
    if !is_ordered && !is(ctx.arguments, 2, "on") {
        return Outcome::error(CommandError::Syntax.to_string());
    }
    ctx.session.order.set_ordered(is_ordered);
    Reply::OK.into()
}

fn ping<S>(ctx: &CommandContext<'_, S>, message: Option<&[u8]>) -> Reply {
    match ctx.client.is_resp2_subscriber() {
        true => Reply::Array(vec![Reply::text("pong"), Reply::bulk(message.unwrap_or_default())]),
        false => message.map_or(Reply::simple("PONG"), Reply::bulk),
    }
}

fn quit<S>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    ctx.session.closing = true;
    Reply::OK.into()
}

fn set_read_only<S>(ctx: &CommandContext<'_, S>, is_read_only: bool) -> Outcome {
    ctx.client.read_only.set(is_read_only);
    Reply::OK.into()
}

fn keeps_protocol<S>(ctx: &CommandContext<'_, S>) -> bool {
    let current = version(ctx.session.protocol).to_string();
    ctx.arguments.list(1).iter().all(|argument| argument == current.as_bytes())
}

/// Executes `HELLO` atomically: if an option is rejected, neither the protocol nor the name
/// changes.
fn hello<S: Service>(ctx: &mut CommandContext<'_, S>, hello: &Hello<'_>) -> Outcome {
    if let Some((user, secret)) = hello.auth
        && let Err(text) = log_in(ctx, user, secret)
    {
        return Outcome::error(text);
    }
    if ctx.shared.security.must_log_in(&ctx.client.identity) {
        return Outcome::error(HELLO_NEEDS_LOGIN);
    }

    if let Some(name) = hello.name
        && let Err(text) = client::set_name(ctx.client, name)
    {
        return Outcome::error(text);
    }
    if let Some(protocol) = hello.protocol {
        ctx.session.protocol = protocol;
        ctx.client.protocol_version.set(version(protocol));
    }

    let mode = match ctx.shared.service.topology().redirect {
        _ if ctx.client.is_on_sentinel_port.get() => "sentinel",
        true => "cluster",
        false => "standalone",
    };
    Outcome::Reply(Reply::Map(vec![
        (Reply::text("server"), Reply::text("redis")),
        (Reply::text("version"), Reply::text(info::REDIS_VERSION)),
        (Reply::text("proto"), Reply::Integer(i64::from(version(ctx.session.protocol)))),
        (Reply::text("id"), Reply::Integer(ctx.client.id as i64)),
        (Reply::text("mode"), Reply::text(mode)),
        (Reply::text("role"), Reply::text("master")),
        (Reply::text("modules"), Reply::Array(Vec::new())),
    ]))
}

/// Executes `AUTH`.
fn auth<S: Service>(ctx: &mut CommandContext<'_, S>, user: &[u8], secret: &[u8]) -> Outcome {
    // As in Redis, a password without a user name is rejected as a likely misconfiguration.
    if ctx.arguments.count() == 2 && !ctx.shared.security.authenticator.is_enabled() {
        return Outcome::error(NO_PASSWORD_SET);
    }
    log_in(ctx, user, secret).map_or_else(Outcome::error, |()| Outcome::Reply(Reply::OK))
}

/// Without authentication the only user is `default`, which accepts any password.
fn log_in<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    user: &[u8],
    secret: &[u8],
) -> Result<(), String> {
    let security = &ctx.shared.security;
    if !security.authenticator.is_enabled() {
        return if user == b"default" { Ok(()) } else { Err(WRONG_PASSWORD.to_owned()) };
    }
    let login = security.log_in(&ctx.client.identity, FrontEnd::Resp, Some(user), secret);
    login.map_err(|denial| error_text(&denial))?;

    let own_keyspace = ctx.client.identity.login().and_then(|it| it.principal.keyspace.clone());
    if let Some(name) = own_keyspace {
        let checked = ctx.shared.check_shared_keyspace(ctx.client, &name);
        checked.inspect_err(|_| security.log_out(&ctx.client.identity))?;
    }
    enter_initial_keyspace(ctx);
    Ok(())
}

/// Moves a connection that has not sent `SELECT` to its user's keyspace, or else to the listener's.
fn enter_initial_keyspace<S: Service>(ctx: &mut CommandContext<'_, S>) {
    let of_user = ctx.client.identity.login().and_then(|login| {
        let name = login.principal.keyspace.clone()?;
        Some(Rc::new(InitialKeyspace {
            name,
            user: Some(login.principal.name.clone()),
            database: 0,
        }))
    });
    let initial = of_user.or_else(|| ctx.shared.initial_keyspace.borrow().clone());
    if !ctx.client.is_on_redis_port() {
        return ctx.session.start_in(initial, &*ctx.shared.service);
    }
    let first = initial.unwrap_or_default();
    if let Some(database) = ctx.session.database() {
        ctx.session.select_database(&first, database, &*ctx.shared.service);
    }
    ctx.client.first_database.replace(Some(first));
}

pub(super) fn select<S: Service>(ctx: &mut CommandContext<'_, S>, index: i64) -> Outcome {
    let service = &*ctx.shared.service;
    let first = ctx.client.first_database.borrow();
    match (u8::try_from(index), first.as_deref()) {
        (Ok(database @ ..DATABASE_COUNT), Some(first)) => {
            let name = database_name(&first.name, database);
            if let Err(refusal) = ctx.shared.check_shared_keyspace(ctx.client, &name) {
                return Outcome::error(refusal);
            }
            ctx.session.select_database(first, database, service)
        }
        (_, Some(_)) => return Outcome::error("ERR DB index is out of range"),
        (Ok(number), None) if let Some(name) = service.keyspace_name(number) => {
            ctx.session.select(number, name);
        }
        (_, None) => return Outcome::Reply(unknown_database(index, ctx.shared.redis_listen.get())),
    }
    Outcome::Reply(Reply::OK)
}

fn unknown_database(index: i64, redis_listen: Option<SocketAddr>) -> Reply {
    let port = match redis_listen {
        Some(address) => format!("connect to port {} (`listen.redis`)", address.port()),
        None => "open the port `listen.redis` in proxy mode".to_owned(),
    };
    match unknown_keyspace(index) {
        Reply::Error(text) => {
            Reply::error(format!("{text}; for databases 0 to 15 as in Redis, {port}"))
        }
        other => other,
    }
}

fn reset<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    ctx.session.reset();
    ctx.shared.stop_pushes(ctx.client);
    ctx.shared.security.log_out(&ctx.client.identity);
    enter_initial_keyspace(ctx);
    let client = ctx.client;
    client.name.borrow_mut().clear();
    client.protocol_version.set(version(Protocol::Resp2));
    client.no_evict.set(false);
    client.no_touch.set(false);
    client.read_only.set(false);
    Outcome::Reply(Reply::simple("RESET"))
}

fn version(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}
