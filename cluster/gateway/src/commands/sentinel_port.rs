//! The commands of `listen.sentinel`, which clients take for a server of another kind.
//!
//! **Invariant.** A client of this port reaches no key and no application's channel.

use evenkeel_wire::reply::Reply;

use super::registry::Run;
use super::{CommandContext, Outcome, sentinel};
use crate::security::audit;
use crate::service::Service;
use crate::telemetry::info::{EVENKEEL_VERSION, REDIS_VERSION};
use crate::topology;

/// These are the same as on the other ports, and so are the subcommands of `SENTINEL`.
const KEPT_COMMANDS: &str = "auth hello ping quit reset subscribe psubscribe unsubscribe punsubscribe sentinel \
    client client|id client|info client|getname client|setname client|setinfo";

/// Returns the handler that a command has on this port, unless it is the usual one.
pub(super) fn replacement<S: Service>(name: &str) -> Option<Run<S>> {
    let is_kept =
        name.starts_with("sentinel|") || KEPT_COMMANDS.split(' ').any(|kept| kept == name);
    match name {
        "info" => Some(|ctx| info(ctx).into()),
        "role" => Some(|ctx| role(ctx).into()),
        _ if is_kept => None,
        _ => Some(|ctx| refuse(ctx)),
    }
}

fn info<S: Service>(ctx: &CommandContext<'_, S>) -> Reply {
    let asked = ctx.arguments.list(1);
    let is_wanted = |section: &str| {
        let names = [section, "default", "all", "everything"].map(str::as_bytes);
        asked.is_empty()
            || asked.iter().any(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name)))
    };

    let mut sections = Vec::new();
    if is_wanted("server") {
        sections.push(vec![
            "# Server".to_owned(),
            format!("redis_version:{REDIS_VERSION}"),
            format!("evenkeel_version:{EVENKEEL_VERSION}"),
            "redis_mode:sentinel".to_owned(),
            format!("tcp_port:{}", ctx.client.local_address.port()),
        ]);
    }
    if is_wanted("sentinel") {
        let masters = sentinel::summaries(ctx);
        let mut lines =
            vec!["# Sentinel".to_owned(), format!("sentinel_masters:{}", masters.len())];
        lines.extend(masters.iter().zip(0..).map(|(text, index)| format!("master{index}:{text}")));
        sections.push(lines);
    }

    let texts = Vec::from_iter(sections.iter().map(|lines| lines.join("\r\n") + "\r\n"));
    topology::text(texts.join("\r\n"))
}

fn role<S>(ctx: &CommandContext<'_, S>) -> Reply {
    let names = ctx.shared.sentinel.listed_names().into_iter().map(Reply::bulk).collect();
    Reply::Array(vec![Reply::text("sentinel"), Reply::Array(names)])
}

/// Clients look for the first words, to tell that a command is not supported.
fn refuse<S>(ctx: &CommandContext<'_, S>) -> Outcome {
    let name = audit::quote(ctx.arguments.get(0).unwrap_or_default());
    let port = ctx.shared.redis_listen.get().unwrap_or(ctx.shared.listen).port();
    Outcome::error(format!(
        "ERR unknown command '{name}' on this port (`listen.sentinel`), which only names a node: \
         use a Sentinel client, or port {port} (`listen.redis`)"
    ))
}
