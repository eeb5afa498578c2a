//! Runs the parts of a command that covers several shards, and merges their replies.

use std::rc::Rc;

use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::dispatch::Call;
use super::primary::unanswered;
use super::work::Work;
use crate::command::scatter::{self, Plan};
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

    fn estimate_reply_size(&self, call: &Call) -> usize {
        let size_of = |key: &[u8]| self.value_size(call.shard.keyspace, key, None);
        match &call.work {
            Work::Command(command) if command.borrowed().returns_values() => {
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
