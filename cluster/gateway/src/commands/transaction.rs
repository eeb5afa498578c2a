//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! ```text
//!             MULTI                    EXEC / DISCARD
//!   normal ──────────► queueing ───────────────────────► normal
//!                      │      ▲
//!                      └──────┘ a command is queued, or rejected so that EXEC aborts
//! ```
//!
//! The data commands of a transaction go to the service together. Commands that the gateway handles
//! itself, such as `PING`, `TIME` and `CLIENT ID`, run at `EXEC`, and their replies are merged in
//! at their positions. Those that change a client or the server run only once the data commands have
//! committed.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::PlantedBug;
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::FLAG_READONLY;
use evenkeel_wire::table::permissions::READ;

use super::access::{check_queued, error_text};
use super::exec::{Exec, can_be_statement, encoded_size};
use super::registry::{InMulti, Parsed, Row, published};
use super::{CommandContext, Outcome, typed};
use crate::clients::CloseReason;
use crate::limits::{Limits, RETAINED_BUFFER_SIZE};
use crate::security::rules::any_user;
use crate::service::Service;
use crate::session::{Order, Queued, Session, Transaction, Watches};

pub(super) const NOT_ALLOWED_IN_MULTI: &str = "ERR Command not allowed inside a transaction";

/// The commands whose subcommands change or show the state of clients or of the server.
const STATEFUL_COMMANDS: [&str; 3] = ["client", "config", "slowlog"];

/// The keys that a queued command accesses.
#[derive(Clone, Copy)]
enum Reach {
    NamedKeys,
    AllKeys { can_be_statement: bool },
}

#[rustfmt::skip] // One row per line.
pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let mut watch_spec = published("watch");
    watch_spec.permissions = &[READ];
    vec![
        typed("discard", any_user, |ctx, _| discard(ctx.session)).in_multi(InMulti::RunsAtOnce),
        typed("exec", any_user, |ctx, _| exec(ctx)).in_multi(InMulti::RunsAtOnce),
        typed("multi", any_user, |ctx, _| multi(ctx.session)).in_multi(InMulti::RunsAtOnce),
        typed("unwatch", any_user, |ctx, _| unwatch(ctx.session)),
        Row::typed(watch_spec, any_user, on!(ctx, Command::Watch { keys } => watch(ctx, keys.to_bytes()))).in_multi(InMulti::RunsAtOnce),
    ]
}

fn multi(session: &mut Session) -> Outcome {
    if session.transaction.is_some() {
        return Outcome::error("ERR MULTI calls can not be nested");
    }
    session.transaction = Some(Transaction::default());
    Outcome::Reply(Reply::OK)
}

fn discard(session: &mut Session) -> Outcome {
    if session.transaction.take().is_none() {
        return Outcome::error("ERR DISCARD without MULTI");
    }
    if !PlantedBug::DiscardKeepsWatches.is_planted() {
        session.watches = Watches::default();
    }
    Outcome::Reply(Reply::OK)
}

fn unwatch(session: &mut Session) -> Outcome {
    session.watches = Watches::default();
    Outcome::Reply(Reply::OK)
}

/// Starts reading the versions of `keys`. The reply is sent once all versions are known.
fn watch<S: Service>(ctx: &mut CommandContext<'_, S>, keys: Vec<Bytes>) -> Outcome {
    let session = &mut *ctx.session;
    if session.transaction.is_some() {
        return Outcome::error("ERR WATCH inside MULTI is not allowed");
    }

    let limits = ctx.shared.limits();
    let count_max = limits.transaction_count_max;
    if count_max < session.watches.count + keys.len() {
        session.watches.was_rejected = true;
        return Outcome::error(format!("ERR more than {count_max} keys watched"));
    }

    let count = keys.len();
    let size = keys.iter().map(Bytes::len).sum::<usize>();
    let total = ctx.shared.metrics.query_bytes.get() as usize;
    let own = session.watches.size;
    if let Err(text) = check_total(own + size, own.max(total) + size, &limits) {
        session.watches.was_rejected = true;
        return Outcome::error(text);
    }

    session.watches.count += count;
    session.watches.size += size;
    let versions = Rc::clone(&session.watches.versions);
    let failed_count = Rc::clone(&session.watches.failed_count);
    let lookup = ctx.shared.service.watch(session.keyspace, keys, &session.order);
    Outcome::pending(async move {
        match lookup.await {
            Ok(watched) => {
                versions.borrow_mut().extend(watched);
                Reply::OK
            }
            Err(reply) => {
                failed_count.set(failed_count.get() + count);
                reply
            }
        }
    })
}

/// Returns true if the next command must wait for a `WATCH` in flight. The `WATCH` has to read the
/// versions from before any later command.
#[inline]
pub(crate) fn must_wait(session: &Session) -> bool {
    let Watches { count, versions, failed_count, .. } = &session.watches;
    *count != 0 && versions.borrow().len() + failed_count.get() < *count
}

/// Queues a valid command in the open transaction. `size` is the size of the request, in bytes.
pub(crate) fn queue<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    (row, parsed): (&Row<S>, &Parsed<'_, S>),
    size: usize,
    limits: &Limits,
) -> Outcome {
    let allowed = check_allowed(ctx, row, parsed);
    let service = &ctx.shared.service;
    let keyspace = ctx.session.keyspace;
    let arguments = ctx.arguments;
    let transaction = ctx.session.transaction.as_mut().expect("the caller has checked that");

    let is_script = row.spec.group == "scripting" && row.spec.has_keys();
    let (first_key, is_write) = match parsed {
        Parsed::Data(command) => (command.keys().next(), command.is_write()),
        _ if is_script => {
            (row.spec.keys_of(arguments.list(0)).next(), !row.spec.has(FLAG_READONLY))
        }
        _ => (None, false),
    };
    if matches!(parsed, Parsed::Raw(_))
        || matches!(parsed, Parsed::Data(it) if it.has_key_patterns())
    {
        transaction.order = transaction.order.max(row.order);
    }

    // Some cluster clients look for a redirect only here.
    if let Some(key) = first_key {
        if !std::mem::replace(&mut transaction.has_key, true) {
            transaction.redirect = service.node().and_then(|node| node.redirect(keyspace, key));
        }
        if let Some(moved) = &transaction.redirect {
            return moved.clone().into();
        }
    }

    let reach = match parsed {
        Parsed::Data(command) if !row.spec.has_keys() => Reach::AllKeys {
            can_be_statement: can_be_statement(command)
                && service.node().is_some_and(|node| node.has_all_keys_in_transactions(keyspace)),
        },
        _ => Reach::NamedKeys,
    };
    if let Err(text) = allowed
        .and_then(|()| add_access(transaction, is_write, reach))
        .and_then(|()| check_limits(transaction, size, limits))
    {
        transaction.aborted = true;
        return Outcome::error(text);
    }

    if !transaction.aborted {
        transaction.size += size;
        transaction.reply_size += parsed.reply_size(row, service, keyspace);
        transaction.commands.push(match parsed {
            Parsed::Data(command) => Queued::Data(command.into_owned()),
            _ => Queued::Local(OwnedCommand::new(arguments)),
        });
    }
    Outcome::Reply(Reply::QUEUED)
}

fn check_limits(transaction: &Transaction, size: usize, limits: &Limits) -> Result<(), String> {
    if limits.transaction_count_max <= transaction.commands.len() {
        let max = limits.transaction_count_max;
        Err(format!("ERR more than {max} commands in a transaction"))
    } else if limits.transaction_size_max < transaction.size + size {
        let max = limits.transaction_size_max;
        Err(format!("ERR a transaction is larger than {max} bytes"))
    } else {
        // The connection has waited for the memory that other clients hold.
        check_total(transaction.size + size, transaction.size + size, limits)
    }
}

/// Checks that a client may hold `size` bytes when all clients together hold `all_size` bytes.
fn check_total(size: usize, all_size: usize, limits: &Limits) -> Result<(), String> {
    if RETAINED_BUFFER_SIZE < size && limits.query_size_total_max < all_size {
        let max = limits.query_size_total_max;
        Err(format!(
            "OOM all clients' transactions and unfinished commands together exceed {max} bytes \
             (a quarter of `limits.client_memory_max`), try again later"
        ))
    } else {
        Ok(())
    }
}

fn check_allowed<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    row: &Row<S>,
    parsed: &Parsed<'_, S>,
) -> Result<(), String> {
    match row.in_multi {
        InMulti::Refused => Err(NOT_ALLOWED_IN_MULTI.to_owned()),
        InMulti::QueuedIf(changes_nothing) if !changes_nothing(ctx) => {
            Err(NOT_ALLOWED_IN_MULTI.to_owned())
        }
        // A stub has no effect, so it is tried now, and its error aborts the transaction.
        _ if row.is_stub()
            && let Outcome::Reply(Reply::Error(text)) = parsed.run(ctx) =>
        {
            Err(text)
        }
        _ => Ok(()),
    }
}

/// A read over all keys runs before or after the transaction's writes if it can, because that does not block the
/// shard. Otherwise it must be a statement.
fn add_access(transaction: &mut Transaction, is_write: bool, reach: Reach) -> Result<(), String> {
    if is_write && matches!(reach, Reach::AllKeys { can_be_statement: false }) {
        return Err(format!(
            "{NOT_ALLOWED_IN_MULTI}: it accesses every shard, one after another; FLUSHDB is allowed in \
             a database with one shard"
        ));
    } else if is_write && transaction.has_read_after_write {
        return Err(format!(
            "{NOT_ALLOWED_IN_MULTI}: a read over all keys must come before or after all writes, except \
             for KEYS and DBSIZE in a database with one shard"
        ));
    }
    let follows_write = transaction.first_write.is_some();
    if is_write {
        transaction.first_write.get_or_insert(transaction.commands.len());
        transaction.covers_all_keys |= transaction.has_statement_after_write;
    }
    if let Reach::AllKeys { can_be_statement } = reach {
        transaction.order = Order::Alone;
        transaction.covers_all_keys |= is_write;
        transaction.has_statement_after_write |= follows_write && can_be_statement;
        transaction.has_read_after_write |= follows_write && !can_be_statement;
    }
    Ok(())
}

fn exec<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let Some(transaction) = ctx.session.transaction.take() else {
        return Outcome::error("ERR EXEC without MULTI");
    };
    let watches = std::mem::take(&mut ctx.session.watches);

    if transaction.aborted {
        return Outcome::error("EXECABORT Transaction discarded because of previous errors.");
    }
    if watches.has_failed() {
        return Outcome::error("EXECABORT Transaction discarded because WATCH failed.");
    }
    if let Some(moved) = transaction.redirect {
        return Outcome::Reply(moved);
    }
    if let Err(denial) = check_queued(ctx, &transaction.commands) {
        return Outcome::error(error_text(&denial));
    }

    let mut exec = Exec::new(transaction.first_write.unwrap_or(0));
    let may_abort = watches.count != 0 || transaction.has_key;
    let mut local_size = 0;
    for queued in transaction.commands {
        match queued {
            Queued::Data(command)
                if transaction.covers_all_keys && can_be_statement(&command.borrowed()) =>
            {
                exec.add_over_all_keys(command);
            }
            Queued::Data(command) => exec.add_data(ctx, command),
            Queued::Local(command) if may_abort && is_stateful(ctx, &command) => {
                ctx.session.is_barrier_pending = true;
                exec.add_deferred(Box::pin(execute_later(ctx, command)));
            }
            Queued::Local(command) => {
                let Some(reply) = execute_local(ctx, &command, &mut exec) else { continue };
                local_size += encoded_size(&reply);
                if REPLY_SIZE_MAX < local_size {
                    return Outcome::error(format!(
                        "ERR the reply would be more than {REPLY_SIZE_MAX} bytes: no data command was executed"
                    ));
                }
                exec.add_reply(reply);
            }
        }
    }

    exec.start(ctx, watches.versions.take(), transaction.reply_size)
}

fn is_stateful<S: Service>(ctx: &CommandContext<'_, S>, command: &OwnedCommand) -> bool {
    let name = ctx.registry.find(&command.arguments()).spec.name;
    // These decide how the transaction itself is tracked and answered.
    let is_for_transaction = matches!(name, "client|caching" | "client|tracking" | "client|reply");
    let is_listed =
        name.split_once('|').is_some_and(|(parent, _)| STATEFUL_COMMANDS.contains(&parent));
    is_listed && !is_for_transaction
}

/// Returns a future that runs a command when it is first polled.
fn execute_later<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: OwnedCommand,
) -> impl Future<Output = Reply> + use<S> {
    let shared = Rc::clone(ctx.shared);
    let registry = Rc::clone(ctx.registry);
    let client = Rc::clone(ctx.client);
    let mut session = Session {
        keyspace: ctx.session.keyspace,
        keyspace_choice: ctx.session.keyspace_choice.clone(),
        protocol: ctx.session.protocol,
        ..Session::default()
    };

    async move {
        let arguments = command.arguments();
        let outcome = registry.find(&arguments).parse(&arguments).run(&mut CommandContext {
            shared: &shared,
            registry: &registry,
            client: &client,
            session: &mut session,
            arguments: &arguments,
            exec: None,
        });
        if session.closing {
            client.close(CloseReason::Killed);
        }

        match outcome {
            Outcome::Reply(reply) => reply,
            Outcome::Encoded(encoded) => decoded(&encoded),
            Outcome::Pending { reply, .. } => reply.await,
            Outcome::Hold(_) | Outcome::Nothing => Reply::error(NOT_ALLOWED_IN_MULTI),
        }
    }
}

/// Returns `None` if the command has added itself to `exec`.
fn execute_local<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    owned: &OwnedCommand,
    exec: &mut Exec,
) -> Option<Reply> {
    let arguments = owned.arguments();
    let mut ctx = CommandContext {
        shared: ctx.shared,
        registry: ctx.registry,
        client: ctx.client,
        session: &mut *ctx.session,
        arguments: &arguments,
        exec: Some(exec),
    };
    let outcome = ctx.registry.find(&arguments).parse(&arguments).run(&mut ctx);
    Some(match outcome {
        Outcome::Nothing => return None,
        Outcome::Reply(reply) => reply,
        Outcome::Encoded(encoded) => decoded(&encoded),
        // Such commands are rejected when they are queued. If one gets through, return an error
        // instead of crashing the node.
        Outcome::Pending { .. } | Outcome::Hold(_) => Reply::error(NOT_ALLOWED_IN_MULTI),
    })
}

/// Decodes a cached reply. This is rare, so the extra pass does not matter.
fn decoded(encoded: &[u8]) -> Reply {
    let limits = evenkeel_wire::reply::Limits::default();
    match evenkeel_wire::reply::decode(encoded, &limits) {
        Ok(Some((reply, _))) => reply,
        Ok(None) | Err(_) => Reply::error(NOT_ALLOWED_IN_MULTI),
    }
}
