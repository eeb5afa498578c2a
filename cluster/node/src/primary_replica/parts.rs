//! Runs the parts of a command that covers several shards, and merges their replies.

use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::call::ShardWork;
use super::dispatch::Dispatcher;
use super::replies::{resharded, unanswered};
use super::work::Work;
use crate::command::OwnedInvocation;
use crate::command::scatter::{self, Plan};
use crate::context::now;
use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};
use crate::request::pipeline::Caller;
use crate::request::split;
use crate::router::values_size;

impl Dispatcher {
    /// Runs calls concurrently and returns their replies in the same order.
    pub(super) async fn call_all(
        self: &Rc<Self>,
        calls: Vec<ShardWork>,
        caller: &Caller,
    ) -> Vec<Reply> {
        split::run_parts(calls.into_iter().map(|call| self.call(call, caller.clone(), None))).await
    }

    /// Like `call_all`, but runs only as many parts at once as one reply has room for. Stops after an
    /// error, and adds one if the replies are too large together.
    pub(super) async fn call_in_batches(
        self: &Rc<Self>,
        mut calls: Vec<ShardWork>,
        caller: &Caller,
    ) -> Vec<Reply> {
        let mut replies = Vec::with_capacity(calls.len());
        while !calls.is_empty() && !replies.iter().any(Reply::is_error) {
            let mut estimate = 0;
            let fits = |call: &&ShardWork| {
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

    /// Runs the `Work::ReadWithAge` parts of a command, so that it sees all keys as they were at one instant.
    ///
    /// If no key has changed since the command began, that is the instant. Otherwise the command is repeated with
    /// locks.
    pub(super) async fn read_isolated(
        self: &Rc<Self>,
        command: OwnedInvocation,
        calls: Vec<ShardWork>,
        plan: &Plan,
        caller: &Caller,
    ) -> Reply {
        let id = calls[0].target.shard.keyspace;
        let start_us = now().0;
        let mut age_us = u64::MAX;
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
        let is_final = is_isolated
            || replies.iter().any(Reply::is_error)
            || PlantedBug::ScatteredReadNotIsolated.is_planted();
        if is_final && !replies.contains(&resharded()) {
            return merge(plan, replies, false);
        }
        drop(replies);
        Box::pin(self.run_command_atomically(id, command, caller.clone())).await
    }

    fn estimate_reply_size(&self, call: &ShardWork) -> usize {
        let size_of = |key: &[u8]| {
            self.host.value_size(call.target.shard.keyspace, slots::slot(key), key, None)
        };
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

pub(super) fn merge(plan: &Plan, replies: Vec<Reply>, is_write: bool) -> Reply {
    split::merge_parts(plan, replies, is_write, |reply| match reply.error_kind() {
        Some(ErrorKind::NoLeader) => unanswered(true),
        _ => scatter::after_partial_write(reply),
    })
}
