//! The `CLIENT` subcommands.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_runtime::clock;
use evenkeel_wire::command::{ClientAttribute, ClientCommand, KillFilter, ReplyMode};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::{CommandContext, Outcome};
use crate::clients::{Client, CloseReason, is_valid_name};
use crate::limits::CLIENT_NAME_SIZE_MAX;
use crate::service::Service;
use crate::session::Mute;
use crate::topology::text;

pub(super) fn execute<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &ClientCommand<'_>,
) -> Outcome {
    let client = ctx.client;
    let database = |of: &Client| ctx.shared.database_number(client, of.keyspace.get()?);
    match command {
        ClientCommand::Id => Outcome::Reply(Reply::Integer(client.id as i64)),
        ClientCommand::Info => {
            Outcome::Reply(text(client.line(clock::monotonic_us(), database(client)) + "\n"))
        }
        ClientCommand::List => {
            let now_us = clock::monotonic_us();
            let mut lines = String::new();
            let is_selected = extra_filter(ctx);
            ctx.shared.clients.for_each(|client| {
                if is_selected(client) {
                    lines.push_str(&client.line(now_us, database(client)));
                    lines.push('\n');
                }
            });
            Outcome::Reply(text(lines))
        }
        ClientCommand::GetName => Outcome::Reply(match client.name.borrow().as_str() {
            "" => Reply::Null,
            name => Reply::bulk(name),
        }),
        ClientCommand::SetName { name } => ok_or_error(set_name(client, name)),
        ClientCommand::SetInfo { attribute, value } => {
            ok_or_error(set_info(client, *attribute, value))
        }
        ClientCommand::Kill { filter } => kill(ctx, filter),
        ClientCommand::NoEvict { on } => {
            client.no_evict.set(*on);
            Outcome::Reply(Reply::OK)
        }
        ClientCommand::NoTouch { on } => {
            client.no_touch.set(*on);
            Outcome::Reply(Reply::OK)
        }
        ClientCommand::Reply(mode) => {
            ctx.session.mute = match mode {
                ReplyMode::On => Mute::Off,
                ReplyMode::Off => Mute::On,
                // `SKIP` has no effect while replies are off.
                ReplyMode::Skip if ctx.session.mute == Mute::On => Mute::On,
                ReplyMode::Skip => Mute::Next,
            };
            match mode {
                ReplyMode::On => Outcome::Reply(Reply::OK),
                ReplyMode::Off | ReplyMode::Skip => Outcome::Nothing,
            }
        }
    }
}

fn ok_or_error(result: Result<(), String>) -> Outcome {
    match result {
        Ok(()) => Outcome::Reply(Reply::OK),
        Err(text) => Outcome::error(text),
    }
}

/// Sets the connection's name. An empty name clears it.
pub(super) fn set_name(client: &Client, name: &[u8]) -> Result<(), String> {
    let name = checked_name(name, "Client names")?;
    client.name.replace(name);
    Ok(())
}

fn set_info(client: &Client, attribute: ClientAttribute, value: &[u8]) -> Result<(), String> {
    let (field, label) = match attribute {
        ClientAttribute::LibraryName => (&client.library_name, "lib-name"),
        ClientAttribute::LibraryVersion => (&client.library_version, "lib-ver"),
    };
    field.replace(checked_name(value, label)?);
    Ok(())
}

fn checked_name(name: &[u8], label: &str) -> Result<String, String> {
    if CLIENT_NAME_SIZE_MAX < name.len() {
        let size = name.len();
        return Err(format!(
            "ERR {label} is {size} bytes, at most {CLIENT_NAME_SIZE_MAX} are allowed"
        ));
    }
    if !is_valid_name(name) {
        return Err(format!("ERR {label} cannot contain spaces, newlines or special characters."));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

fn kill<S: Service>(ctx: &mut CommandContext<'_, S>, filter: &KillFilter<'_>) -> Outcome {
    let own_id = ctx.client.id;
    let is_selected = extra_filter(ctx);
    let targets: Vec<Rc<Client>> = ctx
        .shared
        .clients
        .all()
        .into_iter()
        .filter(|client| matches(filter, client, own_id) && is_selected(client))
        .collect();
    for client in &targets {
        if client.id == own_id {
            ctx.session.closing = true; // Close after sending the reply.
        } else {
            client.close(CloseReason::Killed);
        }
    }
    match filter {
        KillFilter::AddressOnly(_) if targets.is_empty() => Outcome::error("ERR No such client"),
        KillFilter::AddressOnly(_) => Outcome::Reply(Reply::OK),
        KillFilter::All { .. } => Outcome::Reply(Reply::Integer(targets.len() as i64)),
    }
}

/// Returns the filters `TYPE` and `MAXAGE`, and the ids of `CLIENT LIST`, which the parsed command lacks.
fn extra_filter<S>(ctx: &CommandContext<'_, S>) -> impl Fn(&Client) -> bool + use<S> {
    let arguments = ctx.arguments;
    let now_us = clock::monotonic_us();
    let option = |name: &str| {
        let at = (2..arguments.count()).step_by(2).rfind(|at| super::is(arguments, *at, name))?;
        arguments.get(at + 1)
    };
    let kind = option("type").map(<[u8]>::to_ascii_lowercase);
    let age_min = option("maxage").and_then(parse_integer).unwrap_or(0) as u64;
    let ids = option("id")
        .filter(|_| super::is(arguments, 1, "list"))
        .map(|_| BTreeSet::from_iter(arguments.list(3).iter().filter_map(parse_integer)));
    move |client| {
        kind.as_ref().is_none_or(|it| {
            it == if client.subscriptions.has_any() { b"pubsub" } else { b"normal" }
        }) && age_min <= now_us.saturating_sub(client.connected_us) / 1_000_000
            && ids.as_ref().is_none_or(|ids| ids.contains(&(client.id as i64)))
    }
}

fn matches(filter: &KillFilter<'_>, client: &Client, own_id: u64) -> bool {
    let is =
        |address: std::net::SocketAddr, wanted: &[u8]| address.to_string().as_bytes() == wanted;
    match filter {
        KillFilter::AddressOnly(wanted) => is(client.address, wanted),
        KillFilter::All { id, address, local_address, user, skip_me } => {
            id.is_none_or(|id| id == client.id)
                && address.is_none_or(|wanted| is(client.address, wanted))
                && local_address.is_none_or(|wanted| is(client.local_address, wanted))
                && user.is_none_or(|user| user == client.identity.user_name().as_bytes())
                && !(*skip_me && client.id == own_id)
        }
    }
}

#[cfg(test)]
mod tests;
