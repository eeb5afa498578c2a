//! Passes a data command to the service.

use std::rc::Rc;

use evenkeel_node::api::{Execution, PendingReply, Started, Ticket};
use evenkeel_node::command::{AllKeys, BlockingPop, Invocation, OwnedInvocation, STRING_SIZE_MAX};
use evenkeel_wire::reply::Protocol;
use futures_util::FutureExt;

use super::access::filter_keys;
use super::exec::Exec;
use super::{CommandContext, Outcome, blocking, redis_port, tracking};
use crate::service::Service;

/// A data command that has started.
pub(crate) enum DataOutcome {
    Sliced { ticket: Ticket, reply_size: usize },
    Other(Outcome),
}

/// Like `start_in_slice`, with a future for any pending reply.
pub(crate) fn start<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &Invocation<'_>,
) -> Outcome {
    match start_in_slice(ctx, command) {
        DataOutcome::Sliced { ticket, reply_size } => {
            Outcome::Pending { reply: Box::pin(ticket), reply_size }
        }
        DataOutcome::Other(outcome) => outcome,
    }
}

/// Starts a command outside a transaction.
#[inline]
pub(crate) fn start_in_slice<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &Invocation<'_>,
) -> DataOutcome {
    let service = &ctx.shared.service;
    let keyspace = ctx.session.keyspace;
    let mut delayed = None;
    if command.is_on_collections()
        && !command.has_key_patterns()
        && let Some(node) = service.node()
    {
        if let Some(pop) = BlockingPop::new(command) {
            return DataOutcome::Other(blocking::start(ctx, node, pop, command));
        }
        delayed = blocking::read_after_pops(ctx, &node, command).map(Started::Pending);
    } else if command.may_await_fill()
        && let Some(node) = service.node()
    {
        delayed = Some(Started::Pending(blocking::await_fill(ctx, node, command)));
    } else if let Some(AllKeys::FlushAll) = command.over_all_keys() {
        ctx.session.is_barrier_pending = true;
        if let Some(outcome) = redis_port::flush_all(ctx) {
            return DataOutcome::Other(outcome);
        }
    }

    if command.has_key_patterns()
        || tracking::origin(ctx).is_some()
            && command.is_write()
            && command.over_all_keys().is_none()
            && !command.is_on_leases()
            && command.payload().is_none_or(|payload| payload.len() <= STRING_SIZE_MAX)
    {
        let mut exec = Exec::default();
        exec.add_data(ctx, command.into_owned());
        return DataOutcome::Other(
            exec.start_single(ctx, service.estimate_reply(keyspace, command)),
        );
    }

    let adapts = command.is_on_collections() && ctx.session.protocol == Protocol::Resp3;
    match delayed.unwrap_or_else(|| service.start_in_slice(keyspace, command, &ctx.session.order)) {
        Started::Sliced(ticket) if !adapts && !command.is_transfer() => {
            DataOutcome::Sliced { ticket, reply_size: service.estimate_reply(keyspace, command) }
        }
        started => DataOutcome::Other(to_outcome(ctx, command, started.into(), adapts)),
    }
}

/// With `adapts`, the reply takes the form that it has in RESP3.
#[inline]
fn to_outcome<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    command: &Invocation<'_>,
    mut execution: Execution,
    adapts: bool,
) -> Outcome {
    let service = &ctx.shared.service;
    let keyspace = ctx.session.keyspace;
    let row = command.row;
    if command.over_all_keys().is_some() {
        execution = filter_keys(ctx.shared, ctx.client, keyspace, command, execution);
    }

    match execution {
        Execution::Done(reply) if adapts => row.reply_for_resp3(reply).into(),
        Execution::Done(reply) => reply.into(),
        Execution::Pending(mut reply) => {
            // The later commands of a local keyspace would not wait for its further requests.
            ctx.session.is_barrier_pending |= command.is_transfer()
                && service.node().is_some_and(|node| !node.orders_scripts(keyspace));
            if adapts {
                reply = Box::pin(reply.map(|reply| row.reply_for_resp3(reply)));
            }
            let reply_size = service.estimate_reply(keyspace, command);
            Outcome::Pending { reply, reply_size }
        }
    }
}

/// Returns a future that starts a read over all keys when it is first polled.
pub(super) fn read_later<S: Service>(
    ctx: &CommandContext<'_, S>,
    owned: OwnedInvocation,
) -> PendingReply {
    let shared = Rc::clone(ctx.shared);
    let client = Rc::clone(ctx.client);
    let keyspace = ctx.session.keyspace;
    let order = ctx.session.order.clone();
    Box::pin(async move {
        let command = &owned.borrowed();
        let execution = shared.service.start_command(keyspace, command, &order);
        filter_keys(&shared, &client, keyspace, command, execution).reply().await
    })
}
