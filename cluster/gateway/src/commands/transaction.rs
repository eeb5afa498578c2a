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
//! at their positions.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::PlantedBug;
use evenkeel_node::command::{REPLY_SIZE_MAX, keys};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{ClientCommand, Command, OwnedCommand};
use evenkeel_wire::reply::{Protocol, Reply};

use super::exec::Exec;
use super::{CommandContext, Outcome};
use crate::limits::{Limits, RETAINED_BUFFER_SIZE};
use crate::registry::{Parsed, Row};
use crate::security::resp::{check_queued, error_text};
use crate::service::Service;
use crate::session::{Queued, Session, Transaction, Watches};

pub(crate) const NOT_ALLOWED_IN_MULTI: &str = "ERR Command not allowed inside a transaction";

pub(super) fn multi(session: &mut Session) -> Outcome {
    if session.transaction.is_some() {
        return Outcome::error("ERR MULTI calls can not be nested");
    }
    session.transaction = Some(Transaction::default());
    Outcome::Reply(Reply::OK)
}

pub(super) fn discard(session: &mut Session) -> Outcome {
    if session.transaction.take().is_none() {
        return Outcome::error("ERR DISCARD without MULTI");
    }
    if !PlantedBug::DiscardKeepsWatches.is_planted() {
        session.watches = Watches::default();
    }
    Outcome::Reply(Reply::OK)
}

pub(super) fn unwatch(session: &mut Session) -> Outcome {
    session.watches = Watches::default();
    Outcome::Reply(Reply::OK)
}

/// Starts reading the versions of `keys`. The reply is sent once all versions are known.
pub(super) fn watch<S: Service>(ctx: &mut CommandContext<'_, S>, keys: Vec<Bytes>) -> Outcome {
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
    let (count, size) = (keys.len(), keys.iter().map(Bytes::len).sum::<usize>());
    let total = ctx.shared.metrics.query_bytes.get() as usize;
    let own = session.watches.size;
    if let Err(text) = check_total(own + size, own.max(total) + size, &limits) {
        session.watches.was_rejected = true;
        return Outcome::error(text);
    }
    session.watches.count += count;
    session.watches.size += size;
    let (versions, failed_count) =
        (Rc::clone(&session.watches.versions), Rc::clone(&session.watches.failed_count));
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

/// Returns true if the command must be queued instead of executed.
#[inline]
pub(crate) fn is_queueing(session: &Session, command: &Command<'_>) -> bool {
    session.transaction.is_some()
        && !matches!(
            command,
            Command::Multi
                | Command::Exec
                | Command::Discard
                | Command::Watch { .. }
                | Command::Quit
                | Command::Reset
        )
}

/// Returns true if the next command must wait for a `WATCH` in flight. The `WATCH` has to read the
/// versions from before any later command.
#[inline]
pub(crate) fn must_wait(session: &Session) -> bool {
    let Watches { count, versions, failed_count, .. } = &session.watches;
    *count != 0 && versions.borrow().len() + failed_count.get() < *count
}

/// Queues a command in the open transaction. `size` is the size of the request, `reply_size` the
/// estimated size of the reply, and `total` the size of all clients' large query buffers and
/// transactions, all in bytes.
pub(crate) fn queue<S: Service>(
    session: &mut Session,
    command: &Parsed<'_, S>,
    arguments: &Arguments<'_>,
    (size, reply_size): (usize, usize),
    (limits, total): (&Limits, u64),
) -> Outcome {
    let transaction = session.transaction.as_mut().expect("the caller checked `is_queueing`");
    let all = transaction.size.max(total as usize) + size;
    let check = command.as_table().map_or(Ok(()), check_allowed);
    let check = check.and_then(|()| check_limits(transaction, size, all, limits));
    if let Err(text) = check {
        transaction.aborted = true;
        return Outcome::error(text);
    }
    if !transaction.aborted {
        let owned = OwnedCommand::new(arguments);
        transaction.size += size;
        transaction.reply_size += reply_size;
        transaction.commands.push(if command.is_data() {
            Queued::Data(owned)
        } else {
            Queued::Local(owned)
        });
    }
    Outcome::Reply(Reply::QUEUED)
}

/// Returns `MOVED` for a command that is being queued, if another node must run its transaction. Some
/// cluster clients look for a redirect only here.
pub(crate) fn redirect<S: Service>(
    service: &Rc<S>,
    session: &mut Session,
    (row, command): (&Row<S>, &Parsed<'_, S>),
    arguments: &Arguments<'_>,
) -> Option<Reply> {
    let key = match command {
        Parsed::Table(command) => keys(command).next()?,
        Parsed::Data(command) => command.keys().next()?.0,
        Parsed::Local(_) => super::scripts::first_key(&row.spec, arguments)?,
        Parsed::Invalid(_) => return None,
    };
    let transaction = session.transaction.as_mut()?;
    if !std::mem::replace(&mut transaction.has_key, true) {
        transaction.redirect = service.node()?.redirect(session.keyspace, key);
    }
    transaction.redirect.clone()
}

fn check_limits(
    transaction: &Transaction,
    size: usize,
    all_size: usize,
    limits: &Limits,
) -> Result<(), String> {
    if limits.transaction_count_max <= transaction.commands.len() {
        let max = limits.transaction_count_max;
        Err(format!("ERR more than {max} commands in a transaction"))
    } else if limits.transaction_size_max < transaction.size + size {
        let max = limits.transaction_size_max;
        Err(format!("ERR a transaction is larger than {max} bytes"))
    } else {
        check_total(transaction.size + size, all_size, limits)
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

fn check_allowed(command: &Command<'_>) -> Result<(), String> {
    match command {
        Command::Scan { .. }
        | Command::KeyRange(_)
        | Command::Keys { .. }
        | Command::RandomKey
        | Command::DbSize
        | Command::FlushDb
        | Command::FlushAll => Err(format!(
            "{NOT_ALLOWED_IN_MULTI}: it accesses every shard, but a transaction is \
             atomic only within one"
        )),
        Command::Hello(_)
        | Command::Auth { .. }
        | Command::Client(ClientCommand::Reply(_))
        | Command::Evenkeel(_)
        | Command::DebugSleep { .. } => Err(NOT_ALLOWED_IN_MULTI.to_owned()),
        _ => Ok(()),
    }
}

pub(super) fn exec<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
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
    if let Err(denial) =
        check_queued(ctx.shared, ctx.client, ctx.session.keyspace, &transaction.commands)
    {
        return Outcome::error(error_text(&denial));
    }
    let (mut exec, mut local_size) = (Exec::default(), 0);
    for queued in transaction.commands {
        match queued {
            Queued::Data(command) => exec.add_data(command, ctx.session.protocol),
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

/// Returns the encoded size of a reply, in bytes.
fn encoded_size(reply: &Reply) -> usize {
    let mut bytes = Vec::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes.len()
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
        client: ctx.client,
        session: &mut *ctx.session,
        arguments: &arguments,
        exec: Some(exec),
    };
    let outcome = match ctx.shared.registry.find(&arguments).parse(&arguments) {
        Parsed::Table(Command::Wait { .. }) => super::wait::current_count(&ctx),
        Parsed::Table(command) => super::execute(&mut ctx, &command),
        Parsed::Local(local) => (local.run)(&mut ctx),
        Parsed::Data(_) | Parsed::Invalid(_) => Outcome::error(NOT_ALLOWED_IN_MULTI),
    };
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
