//! Blocking pops, and `CLIENT UNBLOCK`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::PendingReply;
use evenkeel_node::command::{BlockingPop, Invocation};
use evenkeel_node::node::Node;
use evenkeel_node::pubsub::Waiter;
use evenkeel_node::requests::unknown_keyspace;
use evenkeel_runtime::{sleep, timeout};
use evenkeel_wire::command::CommandError;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_ADMIN, FLAG_DANGEROUS, FLAG_LOADING, Spec};
use futures_util::FutureExt;

use super::access::{check_again, check_data, error_text};
use super::registry::Row;
use super::{CommandContext, Outcome, Protocol, is};
use crate::clients::{CloseReason, closing_error};
use crate::security::rules::admin;
use crate::service::Service;

/// Maximum time that a read waits for blocked clients, and the pause between its checks.
const READ_DELAY_MAX: Duration = Duration::from_millis(100);
const READ_PAUSE: Duration = Duration::from_millis(1);

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let spec = Spec::new(
        "client|unblock",
        -3,
        FLAG_LOADING | FLAG_ADMIN | FLAG_DANGEROUS,
        "Ends the blocking pop of a client of this node.",
    );
    vec![Row::new(spec.in_group("connection", "5.0.0"), admin, |ctx| unblock(ctx)).grouped()]
}

/// The first attempt starts at once, like any other command.
pub(super) fn start<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    node: Rc<Node>,
    pop: BlockingPop,
    command: &Invocation<'_>,
) -> Outcome {
    let shared = Rc::clone(ctx.shared);
    let client = Rc::clone(ctx.client);
    let waiter = Rc::<Waiter>::default();
    let keyspace = ctx.session.keyspace;
    let order = ctx.session.order.clone();
    let is_resp3 = ctx.session.protocol == Protocol::Resp3;
    let row = command.row;
    let command = command.into_owned();
    client.waiter.replace(Rc::downgrade(&waiter));

    let mut reply: PendingReply = Box::pin(async move {
        let refusal = || {
            check_again(&shared, &client, |need| check_data(&command.borrowed(), keyspace, need))
                .err()
                .map(|it| Reply::Error(error_text(&it)))
        };
        let reply = node.pop_blocking(keyspace, &pop, &order, &waiter, &refusal).await;

        if reply.is_error() && reply == closing_error() {
            // Libraries repeat a command after a closed connection, but pass an error to the worker.
            client.close(CloseReason::Killed);
            return std::future::pending().await;
        }
        // That error has the keyspace's number, which means nothing on this port.
        if client.is_on_redis_port()
            && reply.is_error()
            && reply == unknown_keyspace(keyspace.into())
        {
            return Reply::error("ERR the keyspace has been dropped");
        }
        if is_resp3 { row.reply_for_resp3(reply) } else { reply }
    });

    (&mut reply).now_or_never().map_or_else(
        || {
            ctx.session.cancel_wait = Some(Rc::default());
            Outcome::Pending { reply, reply_size: 0 }
        },
        Outcome::Reply,
    )
}

/// Starts a `GETLEASE` with `BLOCK`. A client that has disconnected must not get the lease.
pub(super) fn await_fill<S: Service>(
    ctx: &CommandContext<'_, S>,
    node: Rc<Node>,
    command: &Invocation<'_>,
) -> PendingReply {
    let shared = Rc::clone(ctx.shared);
    let client = Rc::clone(ctx.client);
    let keyspace = ctx.session.keyspace;
    let order = ctx.session.order.clone();
    let first = node.invoke(keyspace, command, &order);
    let owned = command.into_owned();
    Box::pin(async move {
        let command = &owned.borrowed();
        let is_wanted = || {
            !client.has_input_ended.get()
                && check_again(&shared, &client, |need| check_data(command, keyspace, need)).is_ok()
        };
        node.await_fill((keyspace, command), &order, first, is_wanted).await
    })
}

/// Delays a read while blocked clients of this node are taking what was pushed to its keys. In Redis, no
/// command runs between a push and those pops.
pub(super) fn read_after_pops<S>(
    ctx: &mut CommandContext<'_, S>,
    node: &Rc<Node>,
    command: &Invocation<'_>,
) -> Option<PendingReply> {
    let keyspace = ctx.session.keyspace;
    let must_wait = move |node: &Node, command: &Invocation<'_>| {
        command.keys().any(|key| node.broker().is_being_popped(keyspace, key))
    };
    if command.is_write() || !must_wait(node, command) {
        return None;
    }
    ctx.session.is_barrier_pending = true;
    let node = Rc::clone(node);
    let order = ctx.session.order.clone();
    let owned = command.into_owned();
    Some(Box::pin(async move {
        let command = &owned.borrowed();
        let pops = async {
            while must_wait(&node, command) {
                sleep(READ_PAUSE).await;
            }
        };
        let _elapsed = timeout(READ_DELAY_MAX, pops).await;
        node.invoke(keyspace, command, &order).reply().await
    }))
}

fn unblock<S: Service>(ctx: &CommandContext<'_, S>) -> Outcome {
    let reply = match ctx.arguments.count() {
        3 => Reply::NullArray,
        4 if is(ctx.arguments, 3, "timeout") => Reply::NullArray,
        4 if is(ctx.arguments, 3, "error") => {
            Reply::error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
        }
        _ => {
            return Outcome::Reply(
                ErrorKind::Rejected.reply("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
            );
        }
    };
    let Some(id) = ctx.arguments.get(2).and_then(parse_integer) else {
        return Outcome::error(CommandError::NotInteger.to_string());
    };
    let client = ctx.shared.clients.get(id as u64);
    Outcome::Reply(Reply::Integer(client.is_some_and(|it| it.unblock(reply)).into()))
}
