//! Commands that set up a connection: `HELLO`, `AUTH`, `SELECT` and `RESET`.

use evenkeel_node::requests::unknown_keyspace;
use evenkeel_wire::command::Hello;
use evenkeel_wire::reply::{Protocol, Reply};

use super::{CommandContext, Outcome, client, info};
use crate::service::Service;

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password configured for the \
                               default user. Are you sure your configuration is correct?";

/// Executes `HELLO` atomically: if an option is rejected, neither the protocol nor the name
/// changes.
pub(super) fn hello<S: Service>(ctx: &mut CommandContext<'_, S>, hello: &Hello<'_>) -> Outcome {
    if let Some((user, _)) = hello.auth
        && let Err(text) = check_user(user)
    {
        return Outcome::error(text);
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
    let redirect = ctx.shared.service.topology().redirect;
    Outcome::Reply(Reply::Map(vec![
        (Reply::text("server"), Reply::text("redis")),
        (Reply::text("version"), Reply::text(info::REDIS_VERSION)),
        (Reply::text("proto"), Reply::Integer(i64::from(version(ctx.session.protocol)))),
        (Reply::text("id"), Reply::Integer(ctx.client.id as i64)),
        (Reply::text("mode"), Reply::text(if redirect { "cluster" } else { "standalone" })),
        (Reply::text("role"), Reply::text("master")),
        (Reply::text("modules"), Reply::Array(Vec::new())),
    ]))
}

/// Executes `AUTH`. The only user is `default`, which has no password. As in Redis, any password is
/// accepted with that user name, and a password without a user name is rejected as a likely
/// misconfiguration.
pub(super) fn auth(user: &[u8], password_only: bool) -> Outcome {
    if password_only {
        return Outcome::error(NO_PASSWORD_SET);
    }
    match check_user(user) {
        Ok(()) => Outcome::Reply(Reply::OK),
        Err(text) => Outcome::error(text),
    }
}

fn check_user(user: &[u8]) -> Result<(), &'static str> {
    if user == b"default" { Ok(()) } else { Err(WRONG_PASSWORD) }
}

pub(super) fn select<S: Service>(ctx: &mut CommandContext<'_, S>, index: i64) -> Outcome {
    match u8::try_from(index) {
        Ok(number) if ctx.shared.service.has_keyspace(number) => {
            ctx.session.keyspace = number;
            Outcome::Reply(Reply::OK)
        }
        Ok(_) | Err(_) => Outcome::Reply(unknown_keyspace(index)),
    }
}

pub(super) fn reset<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    ctx.session.reset();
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
