//! Starts client commands: splits them by shard, keeps their pipeline order, and retries each part
//! until its primary has executed it.
//!
//! A command holds a permit for its hash slots until it is executed here, or answered by another
//! node. Reads take the same kind of permit as writes, so commands on one key keep their order and
//! commands on different keys do not wait for each other.
//!
//! **Invariant.** A write is sent again only after a refusal. If it may have been executed and no
//! reply arrives, the client is told that the outcome is unknown.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Process;
use evenkeel_runtime as runtime;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::PrimaryReplica;
use super::forward::Forwarded;
use super::keyspace::Keyspace;
use super::primary::{Executed, Work, unanswered};
use super::uncommitted::Recipient;
use crate::api::Execution;
use crate::command::scatter::{self, Part, Plan, Split};
use crate::command::{self, is_write};
use crate::config::ClusterMode;
use crate::context::now;
use crate::pipeline::{Caller, Entry, Kind, Permit, PipelineOrder, Slots};
use crate::router::CROSS_SLOT;
use crate::state_machine::key_scan;

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// A read is sent again if its reply does not arrive within this time.
const READ_TIMEOUT_US: u64 = 700_000;

/// Stands for all primary-replica shards in `Caller::timeout_start_us`.
const TIMEOUT_GROUP: u32 = u32::MAX;

/// Work for one shard, and how to get it to the primary.
pub(super) struct Call {
    pub(super) shard: ShardId,
    pub(super) work: Work,
    /// Executing the work twice does no harm.
    pub(super) is_repeatable: bool,
    /// The hash slot for a `MOVED` reply in redirect mode. Without one, the work is forwarded.
    pub(super) slot: Option<u16>,
}

impl PrimaryReplica {
    /// Starts a data command.
    pub(crate) fn execute(
        self: &Rc<Self>,
        id: KeyspaceId,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        let Some(keyspace) = self.keyspace(id) else { return Execution::Done(dropped()) };
        if key_scan::covers_all_keys(command) {
            return self.execute_on_all_keys(keyspace, OwnedCommand::new(arguments), order);
        }
        if let Some(error) = command::check_limits(command) {
            return Execution::Done(error);
        }
        let slots = RefCell::new(Slots::None);
        let split = scatter::split(command, |key| {
            let slot = slots::slot(key);
            slots.borrow_mut().add(slot);
            keyspace.shard_of(slot).shard.into()
        });
        let is_repeatable = !is_write(command);
        match split {
            Split::NoKeys => Execution::Done(Reply::error("ERR this is not a data command")),
            Split::Refused(error) => Execution::Done(error),
            Split::One { shard } => {
                let shard = keyspace.shard(shard as u16);
                let entry = (!order.is_idle()).then(|| order.enter(Kind::Write, slots.take()));
                if !matches!(entry, Some(Entry::Later(_)))
                    && let Some(executed) = self.execute_command(&keyspace, shard, command)
                {
                    if !is_repeatable {
                        self.record_write(order, shard, self.map_epoch.get());
                    }
                    return self.reply_when_committed(shard, executed);
                }
                let entry = entry.unwrap_or_else(|| order.enter(Kind::Write, slots.take()));
                let slot = command::keys(command).next().map(slots::slot);
                let work = Work::Command(OwnedCommand::new(arguments));
                self.start(Call { shard, work, is_repeatable, slot }, entry, order)
            }
            // One part could get `MOVED` after another had taken effect.
            Split::Many { .. } if self.redirects() => {
                Execution::Done(ErrorKind::CrossSlot.reply(CROSS_SLOT))
            }
            Split::Many { parts, plan } => {
                let call = |Part { shard, command }| {
                    let (shard, work) = (keyspace.shard(shard as u16), Work::Command(command));
                    Call { shard, work, is_repeatable, slot: None }
                };
                let (this, calls) = (Rc::clone(self), parts.into_iter().map(call).collect());
                let (entry, caller) = (order.enter(Kind::Write, slots.take()), caller(order));
                Execution::Pending(Box::pin(async move {
                    let _permit = permit(entry).await;
                    merge(&plan, this.call_all(calls, &caller).await, !is_repeatable)
                }))
            }
        }
    }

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

    /// Gets a call executed by its primary, and returns the reply.
    pub(super) async fn call(
        self: Rc<Self>,
        call: Call,
        caller: Caller,
        permit: Option<Permit>,
    ) -> Reply {
        let deadline_us = self.deadline_from(caller.timeout_start_us(TIMEOUT_GROUP, now().0));
        let mut may_be_applied = false;
        while !may_be_applied && now().0 < deadline_us && !self.context.is_closing() {
            let Some(keyspace) = self.keyspace(call.shard.keyspace) else { return dropped() };
            let map_epoch = self.map_epoch.get();
            let record_write = || {
                if !call.is_repeatable {
                    self.record_write(&caller.order, call.shard, map_epoch);
                }
            };
            if let Some(executed) = self.execute_work(&keyspace, call.shard, &call.work) {
                record_write();
                drop((keyspace, permit));
                return match self.reply_when_committed(call.shard, executed) {
                    Execution::Done(reply) => reply,
                    Execution::Pending(reply) => reply.await,
                };
            }
            drop(keyspace);
            if let Some(moved) = self.moved(&call, &caller.order) {
                return moved;
            }
            let until_us = match call.is_repeatable {
                true => deadline_us.min(now().0 + READ_TIMEOUT_US),
                false => deadline_us,
            };
            let primary = self.remote_primary(call.shard);
            if let Some(result) =
                primary.and_then(|to| self.forward(to, call.shard, &call.work, until_us))
            {
                match result.await {
                    Ok(Forwarded::Reply(reply)) => {
                        record_write();
                        return reply;
                    }
                    Ok(Forwarded::Refused) => (),
                    Err(_) => may_be_applied = !call.is_repeatable,
                }
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
        if deadline_us <= now().0 {
            caller.order.record_timeout(TIMEOUT_GROUP, now().0);
        }
        unanswered(may_be_applied)
    }

    pub(super) fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
    }

    /// Returns a shard's primary and its epoch, if that is a running process on another node.
    pub(super) fn remote_primary(&self, id: ShardId) -> Option<(Process, u64)> {
        let core = self.core.borrow();
        let primary = core.primary_of(id).filter(|primary| primary.node != self.me.node)?;
        core.is_running(Process::of(primary), now()).then(|| (Process::of(primary), primary.epoch))
    }

    pub(super) fn start(
        self: &Rc<Self>,
        call: Call,
        entry: Entry,
        order: &PipelineOrder,
    ) -> Execution {
        if let (Entry::Now(_), Some(moved)) = (&entry, self.moved(&call, order)) {
            return Execution::Done(moved);
        }
        let (this, caller) = (Rc::clone(self), caller(order));
        Execution::Pending(Box::pin(async move {
            let permit = permit(entry).await;
            this.call(call, caller, permit).await
        }))
    }

    fn reply_when_committed(&self, shard: ShardId, executed: Executed) -> Execution {
        if executed.awaits.is_none() {
            return Execution::Done(executed.reply);
        }
        let (sender, receiver) = oneshot::channel();
        self.hold(shard, executed, Recipient::Client(sender));
        Execution::Pending(Box::pin(async {
            receiver.await.unwrap_or_else(|_| ErrorKind::Stopping.reply(""))
        }))
    }

    /// Returns the `MOVED` reply for a call, if clients are redirected to its primary.
    fn moved(&self, call: &Call, order: &PipelineOrder) -> Option<Reply> {
        let slot = call.slot.filter(|_| self.redirects() && !order.never_redirects())?;
        let address = self.placement.client_address(self.remote_primary(call.shard)?.0.node)?;
        // No brackets around an IPv6 address: clients split at the last colon.
        Some(ErrorKind::Moved.reply(format_args!("{slot} {}:{}", address.ip(), address.port())))
    }
}

/// Returns one call of a command for each shard of a keyspace.
pub(super) fn call_for_each_shard(keyspace: &Keyspace, command: &OwnedCommand) -> Vec<Call> {
    keyspace.shards().map(|shard| Call::on_all_keys(shard, command.clone())).collect()
}

impl Call {
    /// Returns a call of a command over all keys of a shard. A repeated `FLUSHDB` can only cause
    /// misses.
    pub(super) fn on_all_keys(shard: ShardId, command: OwnedCommand) -> Call {
        Call { shard, work: Work::Command(command), is_repeatable: true, slot: None }
    }
}

/// Merges the replies of a command's parts. An error says that nothing was changed only if that
/// holds for every part.
pub(super) fn merge(plan: &Plan, replies: Vec<Reply>, is_write: bool) -> Reply {
    let is_unapplied =
        |reply: &Reply| reply.error_kind().is_some_and(|it| it.outcome() == Outcome::NotApplied);
    let may_have_changed = is_write && !replies.iter().all(is_unapplied);
    match scatter::merge(plan, replies).into_result() {
        Err(error) if may_have_changed && error.outcome() == Outcome::NotApplied => {
            match error.kind() {
                ErrorKind::NoLeader => unanswered(true),
                _ => ErrorKind::Incomplete
                    .reply(format_args!("{}; other shards may have changed", error.detail())),
            }
        }
        Err(error) => error.into(),
        Ok(reply) => reply,
    }
}

pub(super) fn caller(order: &PipelineOrder) -> Caller {
    Caller { order: order.clone(), reads_replicas: false, queued_us: now().0, parts: None }
}

pub(super) async fn permit(entry: Entry) -> Option<Permit> {
    match entry {
        Entry::Now(permit) => Some(permit),
        Entry::Later(receiver) => receiver.await.ok(),
    }
}

pub(super) fn dropped() -> Reply {
    Reply::error("ERR the keyspace has been dropped")
}
