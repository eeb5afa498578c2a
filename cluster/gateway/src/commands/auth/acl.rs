//! `ACL`, which shows this node's last known users in the terms of Redis.
//!
//! A grant is shown as a selector: its permissions as command categories, its prefix as a key
//! pattern, and its keyspace. The users of tokens are not stored, and are not shown.

use std::collections::BTreeSet;

use evenkeel_runtime::clock;
use evenkeel_wire::command::AclCommand;
use evenkeel_wire::reply::Reply;

use crate::commands::access::error_text;
use crate::commands::extras::stub;
use crate::commands::registry::Row;
use crate::commands::{CommandContext, Outcome, is};
use crate::security::roles::Grant;
use crate::security::{Principal, rules};
use crate::service::Service;

/// A user, and `on` if it has a key that works or `off` if it has none.
type User = (Principal, &'static str);

/// Executes the subcommands that the parser knows.
pub(in crate::commands) fn execute_parsed<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: &AclCommand<'_>,
) -> Outcome {
    let is_enabled = ctx.shared.security.authenticator.is_enabled();
    let list = |describe: fn(&User) -> String| {
        with_users(ctx, |users| Reply::Array(users.iter().map(describe).map(Reply::bulk).collect()))
    };
    Outcome::Reply(match command {
        AclCommand::WhoAmI => Reply::bulk(ctx.client.identity.user_name()),
        AclCommand::Users if is_enabled => list(|(user, _)| user.name.clone()),
        AclCommand::Users => Reply::Array(vec![Reply::text("default")]),
        AclCommand::List if is_enabled => list(rules),
        AclCommand::List => Reply::Array(vec![Reply::text("user default on nopass ~* &* +@all")]),
        AclCommand::Cat { category } => ctx.registry.specs().categories(*category),
    })
}

pub(super) fn rows<S: Service>() -> impl Iterator<Item = Row<S>> {
    let changes = ["acl|setuser", "acl|deluser", "acl|save", "acl|load"];
    let changes = changes.map(|name| stub(name, -2, rules::admin, refuse_change));
    changes.into_iter().chain([stub("acl|getuser", 3, rules::admin, get_user)])
}

fn refuse_change<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    Outcome::error(match ctx.shared.security.authenticator.is_enabled() {
        true => "ERR ACL cannot change users: use `evenkeel auth`, or see EVENKEEL AUTH HELP",
        false => {
            "ERR user accounts are not supported: every client is the user 'default', \
                  with all permissions"
        }
    })
}

fn get_user<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let is_meant = |(user, _): &&User| Some(user.name.as_bytes()) == ctx.arguments.get(2);
    Outcome::Reply(match ctx.shared.security.authenticator.is_enabled() {
        true => with_users(ctx, |users| users.iter().find(is_meant).map_or(Reply::Null, details)),
        false if is(ctx.arguments, 2, "default") => Reply::Map(vec![
            (Reply::text("flags"), Reply::Array(vec![Reply::text("on"), Reply::text("nopass")])),
            (Reply::text("passwords"), Reply::Array(Vec::new())),
            (Reply::text("commands"), Reply::text("+@all")),
            (Reply::text("keys"), Reply::text("~*")),
            (Reply::text("channels"), Reply::text("&*")),
            (Reply::text("selectors"), Reply::Array(Vec::new())),
        ]),
        false => Reply::Null,
    })
}

fn with_users<S: Service>(
    ctx: &CommandContext<'_, S>,
    reply: impl FnOnce(&[User]) -> Reply,
) -> Reply {
    let authenticator = &ctx.shared.security.authenticator;
    let accounts = match authenticator.accounts() {
        Ok(accounts) => accounts,
        Err(denial) => return Reply::error(error_text(&denial)),
    };
    let now_ms = clock::wall_ms();
    let valid_keys = accounts.keys.values().filter(|key| !key.has_expired(now_ms));
    let with_key: BTreeSet<&String> = valid_keys.map(|key| &key.user).collect();
    let stored = accounts.users.iter().map(|(name, user)| {
        (accounts.principal(name, &user.roles), if with_key.contains(name) { "on" } else { "off" })
    });
    let admin = authenticator.admin().map(|admin| (admin, "on"));
    reply(&admin.into_iter().chain(stored).collect::<Vec<_>>())
}

/// Returns a user's line in `ACL LIST`.
fn rules((user, state): &User) -> String {
    let selector = |grant: &Grant| {
        format!(" ({} {} keyspace={})", categories(grant), pattern(grant), grant.keyspace)
    };
    let selectors: String = user.grants.iter().map(selector).collect();
    format!("user {} {state} -@all{selectors}", user.name)
}

/// Returns the reply to `ACL GETUSER`.
fn details((user, state): &User) -> Reply {
    let selector = |grant: &Grant| {
        Reply::Map(vec![
            (Reply::text("commands"), Reply::bulk(categories(grant))),
            (Reply::text("keys"), Reply::bulk(pattern(grant))),
            (Reply::text("channels"), Reply::text("")),
            (Reply::text("keyspace"), Reply::bulk(&grant.keyspace)),
        ])
    };
    Reply::Map(vec![
        (Reply::text("flags"), Reply::Array(vec![Reply::text(state)])),
        (Reply::text("passwords"), Reply::Array(Vec::new())),
        (Reply::text("commands"), Reply::text("-@all")),
        (Reply::text("keys"), Reply::text("")),
        (Reply::text("channels"), Reply::text("")),
        (Reply::text("selectors"), Reply::Array(user.grants.iter().map(selector).collect())),
        (Reply::text("roles"), Reply::Array(user.roles.iter().map(Reply::bulk).collect())),
    ])
}

fn categories(grant: &Grant) -> String {
    let names = grant.permissions.iter().map(|permission| format!("+@{}", permission.name()));
    names.collect::<Vec<_>>().join(" ")
}

/// Returns the glob pattern of a grant's keys, as one word.
fn pattern(grant: &Grant) -> String {
    let escape = |byte: u8| match byte {
        b'*' | b'?' | b'[' | b']' | b'(' | b')' | b'\\' => format!("\\{}", char::from(byte)),
        _ if byte.is_ascii_graphic() => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("~{}*", grant.prefix.bytes().map(escape).collect::<String>())
}
