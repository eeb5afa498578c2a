//! `EVENKEEL AUTH`, which manages users, roles and API keys. A result is the JSON document that
//! the REST API returns.

use std::rc::Rc;

use evenkeel_wire::error::{ErrorKind, Outcome as Effect};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

pub(super) use self::acl::execute_parsed as acl;
use super::registry::{AccessRule, Row};
use super::{CommandContext, Outcome, admin_spec, is};
use crate::api::auth::{Manager, NewApiKey, WhoAmI};
use crate::api::{self, ApiError, Code};
use crate::security::audit::quote;
use crate::security::roles::Grant;
use crate::security::{Access, Permission};
use crate::service::Service;

mod acl;

const USAGE: &[&str] = &[
    "EVENKEEL AUTH <subcommand> [<arg> ...]. Results are JSON. Subcommands are:",
    "WHOAMI",
    "    Returns this connection's user, roles and grants.",
    "USER LIST | USER SET <name> [<role> ...] [KEYSPACE=[<keyspace>]] | USER DELETE <name>",
    "    Manages users. Deleting a user revokes its keys.",
    "    KEYSPACE= sets or removes the keyspace in which the user's connections start.",
    "ROLE LIST | ROLE SET <name> [<permission>,...:<keyspace>[:<prefix>] ...] | ROLE DELETE <name>",
    "    Manages roles. The permissions are read, write, delete, scan, publish, subscribe, monitor and admin.",
    "KEY LIST | KEY CREATE <user> [TTL-MS <ms>] [DESCRIPTION <text>] | KEY REVOKE <id>",
    "    Manages API keys. Only the reply to CREATE has the key's secret.",
    "EXPORT | IMPORT <document> [REPLACE]",
    "    Copies all users, roles and hashed keys out of or into the cluster.",
];
const UNKNOWN: &str = "unknown subcommand or wrong number of arguments: try EVENKEEL AUTH HELP";

/// More arguments than any valid command has.
const ARGUMENT_COUNT_MAX: usize = 128;
/// The estimated size of a reply that may hold all accounts, in bytes.
const LIST_SIZE: usize = 1 << 20;

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let summary = "Manages users, roles and API keys; see EVENKEEL AUTH HELP.";
    let access: AccessRule<S> =
        |_, _, arguments| match is(arguments, 2, "whoami") || is(arguments, 2, "help") {
            true => Access::Authenticated,
            false => Access::Cluster(Permission::Admin),
        };
    let row = Row::new(admin_spec("evenkeel|auth", -2, summary), access, |ctx| {
        Outcome::or_rejected(subcommand(ctx))
    });
    std::iter::once(row.grouped()).chain(acl::rows()).collect()
}

fn subcommand<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Outcome, String> {
    if ARGUMENT_COUNT_MAX < ctx.arguments.count() {
        return Err(UNKNOWN.to_owned());
    }
    let words = ctx.arguments.iter().skip(2).map(|word| String::from_utf8(word.to_vec()));
    let words: Vec<String> =
        words.collect::<Result<_, _>>().map_err(|_| "the arguments must be UTF-8")?;
    let (noun, rest) = words.split_first().ok_or(UNKNOWN)?;
    let node = ctx.shared.service.node().ok_or("this service cannot store users")?;
    let manager = Manager { store: Rc::clone(&ctx.shared.security.authenticator.store), node };
    Ok(match (noun.to_ascii_uppercase().as_str(), rest) {
        ("HELP", []) => {
            Outcome::Reply(Reply::Array(USAGE.iter().copied().map(Reply::simple).collect()))
        }
        ("WHOAMI", []) => Outcome::Reply(json(WhoAmI::of(ctx.client.identity.login().as_deref()))),
        ("EXPORT", []) => pending(manager.export(), Reply::Bulk, LIST_SIZE),
        ("IMPORT", [document]) => done(manager.import(document.clone(), false)),
        ("IMPORT", [document, option]) if option.eq_ignore_ascii_case("replace") => {
            done(manager.import(document.clone(), true))
        }
        (noun, [verb, rest @ ..]) => manage(manager, (noun, &verb.to_ascii_uppercase()), rest)?,
        _ => return Err(UNKNOWN.to_owned()),
    })
}

fn manage(manager: Manager, action: (&str, &str), words: &[String]) -> Result<Outcome, String> {
    Ok(match (action, words) {
        (("USER", "LIST"), []) => pending(manager.users(), json, LIST_SIZE),
        (("USER", "SET"), [name, settings @ ..]) => {
            let (roles, keyspace) = user_settings(settings)?;
            pending(manager.set_user(name.clone(), roles, keyspace), json, 0)
        }
        (("USER", "DELETE"), [name]) => done(manager.delete_user(name.clone())),
        (("ROLE", "LIST"), []) => pending(manager.roles(), json, LIST_SIZE),
        (("ROLE", "SET"), [name, grants @ ..]) => {
            let grants = grants.iter().map(|text| grant(text)).collect::<Result<_, _>>()?;
            pending(manager.set_role(name.clone(), grants), json, 0)
        }
        (("ROLE", "DELETE"), [name]) => done(manager.delete_role(name.clone())),
        (("KEY", "LIST"), []) => pending(manager.keys(), json, LIST_SIZE),
        (("KEY", "CREATE"), [user, options @ ..]) => {
            pending(manager.create_key(new_key(user, options)?), json, 0)
        }
        (("KEY", "REVOKE"), [id]) => done(manager.revoke_key(id.clone())),
        _ => return Err(UNKNOWN.to_owned()),
    })
}

/// Separates the roles from `KEYSPACE=NAME`. A role can be named `keyspace`, but cannot have a `=`.
fn user_settings(words: &[String]) -> Result<(Vec<String>, Option<String>), String> {
    let mut roles = Vec::new();
    let mut keyspace = None;
    for word in words {
        match word.split_once('=').filter(|(option, _)| option.eq_ignore_ascii_case("keyspace")) {
            Some(_) if keyspace.is_some() => return Err("KEYSPACE= may be given only once".into()),
            Some((_, name)) => keyspace = Some(name.to_owned()),
            None => roles.push(word.clone()),
        }
    }
    Ok((roles, keyspace))
}

/// Parses `PERMISSION,...:KEYSPACE[:PREFIX]`. The prefix may have colons.
fn grant(text: &str) -> Result<Grant, String> {
    let mut parts = text.splitn(3, ':');
    let (Some(names), Some(keyspace)) = (parts.next(), parts.next()) else {
        return Err(format!(
            "invalid grant `{}`: use PERMISSIONS:KEYSPACE[:PREFIX], such as read,write:default:cart",
            quote(text.as_bytes())
        ));
    };
    let permission = |name: &str| {
        let found = Permission::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            let name = quote(name.as_bytes());
            let all = Permission::ALL.map(Permission::name);
            format!("unknown permission `{name}`: use {}", all.join(", "))
        })
    };
    Ok(Grant {
        permissions: names.split(',').map(str::trim).map(permission).collect::<Result<_, _>>()?,
        keyspace: keyspace.to_owned(),
        prefix: parts.next().unwrap_or_default().to_owned(),
    })
}

fn new_key(user: &str, options: &[String]) -> Result<NewApiKey, String> {
    let mut key = NewApiKey { user: user.to_owned(), ..NewApiKey::default() };
    for pair in options.chunks(2) {
        match (pair[0].to_ascii_uppercase().as_str(), pair.get(1)) {
            ("TTL-MS", Some(text)) if key.ttl_ms.is_none() => {
                key.ttl_ms = Some(text.parse().map_err(|_| "TTL-MS must be a positive integer")?);
            }
            ("DESCRIPTION", Some(text)) if key.description.is_none() => {
                key.description = Some(text.clone());
            }
            _ => return Err("the options are TTL-MS and DESCRIPTION, each with one value".into()),
        }
    }
    Ok(key)
}

fn pending<T: 'static>(
    work: impl Future<Output = api::Result<T>> + 'static,
    reply: fn(T) -> Reply,
    reply_size: usize,
) -> Outcome {
    let reply = Box::pin(async move { work.await.map_or_else(error_reply, reply) });
    Outcome::Pending { reply, reply_size }
}

fn done(work: impl Future<Output = api::Result<()>> + 'static) -> Outcome {
    pending(work, |()| Reply::OK, 0)
}

fn json(result: impl Serialize) -> Reply {
    Reply::bulk(serde_json::to_vec(&result).expect("a result has no maps"))
}

fn error_reply(error: ApiError) -> Reply {
    let kind = match (error.code, error.outcome) {
        (_, Effect::Unknown | Effect::Applied) => ErrorKind::Incomplete,
        (Code::Unavailable, _) => ErrorKind::TryAgain,
        (Code::OutOfCapacity, _) => ErrorKind::DiskFull,
        (Code::FailedPrecondition, _) => ErrorKind::FailedPrecondition,
        _ => ErrorKind::Rejected,
    };
    kind.reply(error.message.trim_end_matches(kind.suffix()))
}
