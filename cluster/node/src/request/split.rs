//! Divides a command among the hash shards of a Paxos, Raft or primary-replica keyspace, runs the
//! parts, and merges their replies.
//!
//! **Invariant.** An error says that nothing was changed only if that holds for every part.

use std::cell::RefCell;

use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::scatter::{self, CROSS_SLOT, Plan, Split};
use crate::command::{Invocation, OwnedInvocation};
use crate::config::ClusterMode;
use crate::request::pipeline::Slots;

/// How a command runs.
pub(crate) enum Division {
    /// Unchanged, in this shard.
    One(u32),
    /// As parts, each with its shard. A write is divided only in a cluster without transactions.
    Many(Vec<(u32, OwnedInvocation)>, Plan),
    /// As a transaction across shards.
    Atomic,
}

/// Returns the hash slots of a command's keys, and its division. `Err` is the reply if it cannot run.
#[inline]
pub(crate) fn divide(
    command: &Invocation<'_>,
    mode: ClusterMode,
    has_coordinator: impl Fn() -> bool,
    shard_of: impl Fn(u16) -> u32,
) -> Result<(Slots, Division), Reply> {
    let all_slots = RefCell::new(Slots::None);
    let split = command.split(|key| {
        let slot = slots::slot(key);
        all_slots.borrow_mut().add(slot);
        shard_of(slot)
    });
    let division = match split {
        Split::NoKeys => return Err(Reply::error("ERR this is not a data command")),
        Split::One { shard } => Division::One(shard),
        Split::Refused(error) => has_coordinator().then_some(Division::Atomic).ok_or(error)?,
        // One part could get `MOVED` after another had taken effect.
        Split::Many { .. } if mode == ClusterMode::Redirect => {
            return Err(ErrorKind::CrossSlot.reply(CROSS_SLOT));
        }
        Split::Many { .. } if command.is_write() && has_coordinator() => Division::Atomic,
        Split::Many { parts, plan } => {
            let parts = parts.into_iter();
            let parts = parts.map(|part| (part.shard, command.with_arguments(part.command)));
            Division::Many(parts.collect(), plan)
        }
    };
    Ok((all_slots.into_inner(), division))
}

/// Runs each part in a task of its own, and returns the replies in the same order.
pub(crate) async fn run_parts(
    parts: impl Iterator<Item = impl Future<Output = Reply> + 'static>,
) -> Vec<Reply> {
    let tasks = Vec::from_iter(parts.map(runtime::spawn));
    let mut replies = Vec::with_capacity(tasks.len());
    for task in tasks {
        replies.push(task.await.unwrap_or_else(stopping_error));
    }
    replies
}

/// Runs a request that holds locks in a task of its own, which goes on if the client disconnects.
pub(crate) async fn to_completion(request: impl Future<Output = Reply> + 'static) -> Reply {
    runtime::spawn(request).await.unwrap_or_else(stopping_error)
}

/// Merges the replies of the parts. If a part of a write may have taken effect, `after_partial_write`
/// replaces the error of another.
pub(crate) fn merge_parts(
    plan: &Plan,
    replies: Vec<Reply>,
    is_write: bool,
    after_partial_write: fn(Reply) -> Reply,
) -> Reply {
    let may_have_changed = is_write && !replies.iter().all(scatter::is_unapplied);
    let reply = scatter::merge(plan, replies);
    if may_have_changed { after_partial_write(reply) } else { reply }
}

/// Returns the reply for a request whose task was cancelled by shutdown.
pub(crate) fn stopping_error() -> Reply {
    ErrorKind::Stopping.reply("")
}

/// Returns the error for a request whose keyspace was dropped while it ran.
pub(crate) fn keyspace_dropped(may_be_applied: bool) -> Reply {
    let kind = if may_be_applied { ErrorKind::Incomplete } else { ErrorKind::FailedPrecondition };
    kind.reply("the keyspace was dropped")
}
