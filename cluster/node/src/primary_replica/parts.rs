//! Runs the parts of a command that covers several shards, and merges their replies.

use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::dispatch::Call;
use super::primary::unanswered;
use super::work::Work;
use crate::command::OwnedInvocation;
use crate::command::scatter::{self, Plan};
use crate::context::now;
use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};
use crate::pipeline::Caller;
use crate::router::values_size;

impl PrimaryReplica {
    /// Runs calls concurrently and returns their replies in the same order.
    pub(super) async fn call_all(self: &Rc<Self>, calls: Vec<Call>, caller: &Caller) -> Vec<Reply> {
        let spawn = |call| runtime::spawn(Rc::clone(self).call(call, caller.clone(), None));
        let tasks: Vec<_> = calls.into_iter().map(spawn).collect();
        let mut replies = Vec::with_capacity(tasks.len());
        for task in tasks {
            replies.push(task.await.unwrap_or_else(|| ErrorKind::Stopping.reply("")));
        }
        replies
    }

    /// Like `call_all`, but runs only as many parts at once as one reply has room for. Stops after an
    /// error, and adds one if the replies are too large together.
    pub(super) async fn call_in_batches(
        self: &Rc<Self>,
        mut calls: Vec<Call>,
        caller: &Caller,
    ) -> Vec<Reply> {
        let mut replies = Vec::with_capacity(calls.len());
        while !calls.is_empty() && !replies.iter().any(Reply::is_error) {
            let mut estimate = 0;
            let fits = |call: &&Call| {
                estimate += self.estimate_reply_size(call);
                estimate <= REPLY_SIZE_MAX
            };
            let count = calls.iter().take_while(fits).count().max(1);
            replies.extend(self.call_all(calls.drain(..count).collect(), caller).await);
            if REPLY_SIZE_MAX < replies.iter().map(value_size).sum() {
                replies.push(reply_too_large());
            }
        }
        replies
    }

    /// Runs the `Work::ReadWithAge` parts of a command, so that it sees each transaction whole or not at all.
    ///
    /// It can see half of one only if that writes one of its keys after the command has begun. Only then is the
    /// command repeated with locks.
    pub(super) async fn read_isolated(
        self: &Rc<Self>,
        id: KeyspaceId,
        command: OwnedInvocation,
        (calls, plan): (Vec<Call>, &Plan),
        caller: &Caller,
    ) -> Reply {
        let (start_us, mut age_us) = (now().0, u64::MAX);
        let mut replies = self.call_in_batches(calls, caller).await;
        for reply in &mut replies {
            if let Reply::Array(pair) = reply
                && let [Reply::Integer(age), _] = pair[..]
            {
                age_us = age_us.min(age as u64);
                *reply = pair.swap_remove(1);
            }
        }
        // The factor allows for the rates of the clocks.
        let is_isolated = (now().0 - start_us) * 3 / 2 < age_us;
        if is_isolated
            || replies.iter().any(Reply::is_error)
            || PlantedBug::ScatteredReadNotIsolated.is_planted()
        {
            return merge(plan, replies, false);
        }
        drop(replies);
        Box::pin(self.run_command_atomically(id, command, &caller.order)).await
    }

    fn estimate_reply_size(&self, call: &Call) -> usize {
        let size_of = |key: &[u8]| self.value_size(call.shard.keyspace, key, None);
        match &call.work {
            Work::Command(command) | Work::ReadWithAge(command)
                if command.borrowed().returns_values() =>
            {
                values_size(command.borrowed().keys(), size_of)
            }
            Work::Transaction(transaction) => {
                let reads = transaction.statements.iter().filter(|it| it.returns_values());
                reads.map(|statement| values_size(statement.keys(), size_of)).sum()
            }
            _ => 0,
        }
    }
}

/// Merges the replies of a command's parts. An error says that nothing was changed only if that
/// holds for every part.
pub(super) fn merge(plan: &Plan, replies: Vec<Reply>, is_write: bool) -> Reply {
    let may_have_changed = is_write && !replies.iter().all(scatter::is_unapplied);
    let reply = scatter::merge(plan, replies);
    match reply.error_kind() {
        _ if !may_have_changed => reply,
        Some(ErrorKind::NoLeader) => unanswered(true),
        _ => scatter::after_partial_write(reply),
    }
}
