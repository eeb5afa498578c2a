//! Commands that the gateway handles itself: those about connections, clients and the server. Data
//! commands go to the service.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::PendingReply;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::{Protocol, Reply};
use evenkeel_wire::table::{FLAG_ADMIN, FLAG_DANGEROUS, FLAG_LOADING, FLAG_NO_MULTI, Spec};
use futures_util::FutureExt;

use self::registry::{AccessRule, Registry, Row, RunTyped, published};
use crate::clients::Client;
use crate::security::audit;
use crate::security::rules::any_user;
use crate::service::Service;
use crate::session::Session;
use crate::shared::Shared;

/// A handler for one variant of `Command`.
macro_rules! on {
    ($ctx:pat, $variant:pat => $outcome:expr) => {
        |$ctx, command| match command {
            $variant => $outcome.into(),
            _ => unreachable!("the parser returns the variant of the row"),
        }
    };
}

pub(crate) mod access;
mod admin;
mod auth;
mod blocking;
mod client;
mod config;
mod connect;
mod connectionless;
pub(crate) mod data;
mod exec;
mod extras;
mod info;
mod keyspaces;
mod memory_stats;
mod multi_master;
pub(crate) mod pubsub;
mod rebalancer;
pub(crate) mod redis_port;
pub(crate) mod registry;
pub(crate) mod scripts;
mod sentinel;
mod sentinel_port;
mod server;
pub(crate) mod tracking;
pub(crate) mod traffic;
pub(crate) mod transaction;
mod upgrade;
mod wait;

const NEEDS_NODE: &str = "ERR this service is not a node of a cluster";

/// The result of a command that the gateway handles.
pub(crate) enum Outcome {
    /// An immediate reply.
    Reply(Reply),
    /// An immediate reply, already encoded for the connection's protocol.
    Encoded(Bytes),
    /// A pending reply and its estimated size in bytes.
    Pending { reply: PendingReply, reply_size: usize },
    /// No reply, but later replies and push messages wait for this future.
    Hold(PendingReply),
    /// No reply, as after `CLIENT REPLY OFF`.
    Nothing,
}

impl Outcome {
    pub(crate) fn error(text: impl Into<String>) -> Outcome {
        Outcome::Reply(Reply::error(text))
    }

    fn or_rejected(result: Result<Outcome, String>) -> Outcome {
        result.unwrap_or_else(|problem| Outcome::Reply(ErrorKind::Rejected.reply(problem)))
    }

    fn hold(until: impl Future<Output = ()> + 'static) -> Outcome {
        Outcome::Hold(Box::pin(until.map(|()| Reply::OK)))
    }

    /// Creates a pending reply of negligible size.
    fn pending(reply: impl Future<Output = Reply> + 'static) -> Outcome {
        Outcome::Pending { reply: Box::pin(reply), reply_size: 0 }
    }
}

impl From<Reply> for Outcome {
    fn from(reply: Reply) -> Outcome {
        Outcome::Reply(reply)
    }
}

impl From<Result<Outcome, String>> for Outcome {
    /// An error is the whole text of the reply.
    fn from(result: Result<Outcome, String>) -> Outcome {
        result.unwrap_or_else(Outcome::error)
    }
}

/// The state that a command handler can read and modify.
pub(crate) struct CommandContext<'a, S> {
    pub(crate) shared: &'a Rc<Shared<S>>,
    pub(crate) registry: &'a Rc<Registry<S>>,
    pub(crate) client: &'a Rc<Client>,
    pub(crate) session: &'a mut Session,
    /// The raw arguments.
    pub(crate) arguments: &'a Arguments<'a>,
    /// The transaction, while `EXEC` runs a queued command.
    pub(crate) exec: Option<&'a mut exec::Exec>,
}

impl<S> CommandContext<'_, S> {
    /// Returns a pending reply, or in a transaction adds it to those of `EXEC`.
    fn defer(&mut self, reply: impl Future<Output = Reply> + 'static) -> Outcome {
        let Some(exec) = &mut self.exec else { return Outcome::pending(reply) };
        exec.add_deferred(Box::pin(reply));
        Outcome::Nothing
    }
}

/// Returns the rows of the commands that the gateway answers.
pub(crate) fn rows<S: Service>() -> impl Iterator<Item = Row<S>> {
    [
        server::rows(),
        connect::rows(),
        transaction::rows(),
        keyspaces::rows(),
        multi_master::rows(),
        auth::rows(),
        upgrade::rows(),
        rebalancer::rows(),
        scripts::rows(),
        pubsub::rows(),
        sentinel::rows(),
        tracking::rows(),
        traffic::rows(),
        memory_stats::rows(),
        blocking::rows(),
        stream_rows(),
        extras::rows(),
    ]
    .into_iter()
    .flatten()
}

/// The node's registry has the subcommands of these.
fn stream_rows<S: Service>() -> Vec<Row<S>> {
    let all = [
        ("xgroup", "xgroup|help", "Manages consumer groups."),
        ("xinfo", "xinfo|help", "Describes streams and their consumers."),
    ];
    let rows = |(name, help, summary)| {
        container(Spec::new(name, -2, 0, summary).in_group("stream", "5.0.0"), help)
    };
    all.into_iter().flat_map(rows).collect()
}

/// Returns the row of a command that the wire crate describes and parses.
fn typed<S>(name: &str, access: AccessRule<S>, run: RunTyped<S>) -> Row<S> {
    Row::typed(published(name), access, run)
}

/// Like `typed`, for subcommands that share a handler. Spaces separate their names.
fn subcommands<S>(parent: &str, run: RunTyped<S>, names: &[(&str, AccessRule<S>)]) -> Vec<Row<S>> {
    let all = names.iter().flat_map(|(names, access)| names.split(' ').map(|name| (name, *access)));
    all.map(|(name, access)| typed(&format!("{parent}|{name}"), access, run)).collect()
}

/// Describes a subcommand of `EVENKEEL`.
fn admin_spec(name: &'static str, arity: i8, summary: &'static str) -> Spec {
    let flags = FLAG_LOADING | FLAG_ADMIN | FLAG_DANGEROUS | FLAG_NO_MULTI;
    Spec::new(name, arity, flags, summary).in_group("cluster", "7.2.0")
}

/// Returns the rows of a command that has subcommands, and of its `HELP`.
fn container<S: Service>(spec: Spec, help_name: &'static str) -> [Row<S>; 2] {
    fn word<S>(ctx: &CommandContext<'_, S>, index: usize) -> String {
        audit::quote(ctx.arguments.get(index).unwrap_or_default())
    }
    let help = Spec::new(help_name, 2, FLAG_LOADING, "Lists the subcommands.");
    [
        Row::new(spec, any_user, |ctx| {
            let name = word(ctx, 1);
            let command = word(ctx, 0).to_uppercase();
            Outcome::error(CommandError::UnknownSubcommand { name, command }.to_string())
        }),
        Row::new(help.in_group(spec.group, spec.since), any_user, |ctx| {
            Outcome::Reply(ctx.registry.specs().help(&word(ctx, 0)))
        }),
    ]
}

/// Returns whether an argument is this word, ignoring case.
fn is(arguments: &Arguments<'_>, index: usize, word: &str) -> bool {
    arguments.get(index).is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
}
