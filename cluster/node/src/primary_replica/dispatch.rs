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

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::EncodedWork;
use evenkeel_wire::reply::Reply;
use futures_util::future::OptionFuture;
use tokio::sync::oneshot;

use super::PrimaryReplica;
use super::forward::{Forwarded, Route};
use super::keyspace::Keyspace;
use super::parts::merge;
use super::primary::{Executed, unanswered};
use super::uncommitted::Recipient;
use super::value_sizes::expect_values;
use super::waiting::{Refusal, lock_allowance_us};
use super::work::Work;
use crate::api::Execution;
use crate::command::scatter::{CROSS_SLOT, Part, Split};
use crate::command::{Invocation, OwnedInvocation};
use crate::config::ClusterMode;
use crate::context::now;
use crate::pipeline::{Caller, Entry, Kind, Permit, PipelineOrder, Slots};

use crate::long_work;
use crate::types::string::string_size_max;

/// Pause between two attempts. In its first `RECENT_US`, a large request pauses longer, so that it
/// does not crowd out small and older ones.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(5);
const RECENT_US: u64 = 400_000;

/// Stands for all primary-replica shards in `Caller::timeout_start_us`.
pub(super) const TIMEOUT_GROUP: u32 = u32::MAX;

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
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        let Some(keyspace) = self.keyspace(id) else { return Execution::Done(dropped()) };
        if command.over_all_keys().is_some() {
            return self.execute_on_all_keys(keyspace, command.into_owned(), order);
        }
        if let Some(error) =
            command.check_string_size(string_size_max(self.context.has_bulk_work()))
        {
            return Execution::Done(error);
        }
        expect_values(&keyspace, command);
        let slots = RefCell::new(Slots::None);
        let split = command.split(|key| {
            let slot = slots::slot(key);
            slots.borrow_mut().add(slot);
            keyspace.shard_of(slot).shard.into()
        });
        let is_repeatable = !command.is_write();
        match split {
            Split::NoKeys => Execution::Done(Reply::error("ERR this is not a data command")),
            Split::Refused(_) if self.coordinates() => {
                let (this, command, order) = (Rc::clone(self), command.into_owned(), order.clone());
                let entry = order.enter(Kind::Write, slots.take());
                Execution::Pending(Box::pin(async move {
                    let _permit = permit(entry).await;
                    this.run_command_atomically(id, command, &order).await
                }))
            }
            Split::Refused(error) => Execution::Done(error),
            Split::One { .. } => self.execute_in_shard(&keyspace, slots.take(), command, order),
            // One part could get `MOVED` after another had taken effect.
            Split::Many { .. } if self.redirects() => {
                Execution::Done(ErrorKind::CrossSlot.reply(CROSS_SLOT))
            }
            Split::Many { parts, plan } => {
                let read = (is_repeatable && self.coordinates()).then(|| command.into_owned());
                let work_of = if read.is_some() { Work::ReadWithAge } else { Work::Command };
                let call = |Part { shard, command: part }| {
                    let work = work_of(command.with_arguments(part));
                    Call { shard: keyspace.shard(shard as u16), work, is_repeatable, slot: None }
                };
                let (this, calls) = (Rc::clone(self), parts.into_iter().map(call).collect());
                let (entry, caller) = (order.enter(Kind::Write, slots.take()), caller(order));
                Execution::Pending(Box::pin(async move {
                    let _permit = permit(entry).await;
                    match read {
                        Some(read) => this.read_isolated(id, read, (calls, &plan), &caller).await,
                        None => {
                            merge(&plan, this.call_in_batches(calls, &caller).await, !is_repeatable)
                        }
                    }
                }))
            }
        }
    }

    /// Starts a command whose keys are in one shard.
    #[inline]
    fn execute_in_shard(
        self: &Rc<Self>,
        keyspace: &Keyspace,
        slots: Slots,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        let (slot, is_write) = (slots.as_slice()[0], command.is_write());
        let shard = keyspace.shard_of(slot);
        if keyspace.is_primary(slot)
            && slots.as_slice().iter().all(|slot| order.write_may_run(*slot))
            && let Ok(executed) = self.execute_command(keyspace, shard, command, now())
        {
            if is_write {
                self.record_write(order, shard, self.map_epoch.get());
            }
            return self.reply_when_committed(shard, executed);
        }
        let route = (!self.redirects()).then(|| self.route(shard, self.round_time())).flatten();
        match (order.enter(Kind::Write, slots), route) {
            (Entry::Now(permit), Some(route)) => self.forward_now(
                route,
                EncodedWork::of_list(command.arguments),
                is_write,
                permit,
                order,
            ),
            (entry, _) => {
                let work = Work::Command(command.into_owned());
                self.start(
                    Call { shard, work, is_repeatable: !is_write, slot: Some(slot) },
                    entry,
                    order,
                )
            }
        }
    }

    /// Makes the first attempt of `call` at once. Only a command that needs another one pays for a
    /// `Call` and the large future of the retry loop.
    #[inline]
    fn forward_now(
        self: &Rc<Self>,
        route: Route,
        work: EncodedWork,
        is_write: bool,
        permit: Permit,
        order: &PipelineOrder,
    ) -> Execution {
        let (deadline_us, map_epoch) =
            (self.deadline_from(self.round_time().0), self.map_epoch.get());
        let result = self.forward(route, &work, is_write, deadline_us);
        let (this, order, shard) = (Rc::clone(self), order.clone(), route.shard);
        Execution::Pending(Box::pin(async move {
            let may_be_applied = match OptionFuture::from(result).await {
                Some(Ok(Forwarded::Reply(reply))) => {
                    if is_write {
                        this.record_write(&order, shard, map_epoch);
                    }
                    return reply;
                }
                Some(Ok(Forwarded::Refused | Forwarded::Locked)) | None => false,
                Some(Err(_)) => is_write,
            };
            let work =
                Work::decode(work.decode()).expect("the command was valid when it was encoded");
            let call = Call { shard, work, is_repeatable: !is_write, slot: None };
            Box::pin(this.call_until(deadline_us, may_be_applied, call, order, Some(permit))).await
        }))
    }

    /// Gets a call executed by its primary, and returns the reply.
    pub(super) fn call(
        self: Rc<Self>,
        call: Call,
        caller: Caller,
        permit: Option<Permit>,
    ) -> impl Future<Output = Reply> {
        if let Work::Command(command) = &call.work {
            let command = command.borrowed();
            assert!(
                !call.is_repeatable || !command.is_write() || command.over_all_keys().is_some(),
                "no write but a flush is repeated after an unknown outcome"
            );
        }
        let deadline_us = self.deadline_from(caller.timeout_start_us(TIMEOUT_GROUP, now().0));
        self.call_until(deadline_us, false, call, caller.order, permit)
    }

    /// The retry loop. `may_be_applied` is the outcome of the attempts so far.
    async fn call_until(
        self: Rc<Self>,
        mut deadline_us: u64,
        mut may_be_applied: bool,
        call: Call,
        order: PipelineOrder,
        permit: Option<Permit>,
    ) -> Reply {
        while !may_be_applied && now().0 < deadline_us && !self.context.is_closing() {
            let Some(keyspace) = self.keyspace(call.shard.keyspace) else { return dropped() };
            let map_epoch = self.map_epoch.get();
            let record_write = || {
                if !call.is_repeatable {
                    self.record_write(&order, call.shard, map_epoch);
                }
            };
            let (stop_count, start) = (self.context.long_work().stop_count(), now());
            let executed = self.execute_work(&keyspace, call.shard, &call.work, start);
            drop(keyspace);
            let forward =
                |to| self.forward(to, &call.work.encode(), call.work.is_write(), deadline_us);
            let result = match executed {
                Ok(executed) => {
                    record_write();
                    drop(permit);
                    return self.reply_when_committed(call.shard, executed).reply().await;
                }
                Err(Refusal::Locked(_)) => {
                    Ok(self.submit_locally(call.shard, call.work.clone()).await)
                }
                _ if stop_count != self.context.long_work().stop_count() => {
                    deadline_us += long_work::time_until(self.context.long_work().wait()).await;
                    continue;
                }
                _ if let Some(moved) = self.moved(&call, &order) => return moved,
                _ if let Some(result) = self.route(call.shard, now()).and_then(forward) => {
                    result.await
                }
                _ => Ok(Forwarded::Refused),
            };
            match result {
                Ok(Forwarded::Reply(reply)) => {
                    record_write();
                    return reply;
                }
                Ok(Forwarded::Locked) => {
                    deadline_us += lock_allowance_us(self.lock_wait_us().min(now().0 - start.0));
                    // Another wait could pass the deadline, and leave the outcome unknown.
                    if deadline_us < now().0 + self.lock_wait_us() * 5 / 4 {
                        return ErrorKind::TryAgain
                            .reply("a transaction has locked the key; nothing was changed");
                    }
                }
                Ok(Forwarded::Refused) => (),
                Err(_) => may_be_applied = !call.is_repeatable,
            }
            let is_recent = self.deadline_from(now().0) < deadline_us + RECENT_US;
            let size_mib = if is_recent { call.work.size() >> 20 } else { 0 };
            runtime::sleep(RETRY_PAUSE * (1 + 2 * size_mib as u32)).await;
        }
        if deadline_us <= now().0 {
            order.record_timeout(TIMEOUT_GROUP, now().0);
        }
        unanswered(may_be_applied)
    }

    pub(super) fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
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
        self.placement.moved(slot, self.route(call.shard, now())?.primary.node)
    }

    /// Returns the primary of a hash slot, if it is another node and reachable.
    pub(crate) fn remote_primary(&self, id: KeyspaceId, slot: u16) -> Option<ReplicaId> {
        Some(self.route(self.keyspace(id)?.shard_of(slot), now())?.primary.node)
    }
}

impl Call {
    /// Returns a call of a command over all keys of a shard. `FLUSHDB` is repeated only after its
    /// primary was replaced, so the first attempt cannot take effect later.
    pub(super) fn on_all_keys(shard: ShardId, command: OwnedInvocation) -> Call {
        Call { shard, work: Work::Command(command), is_repeatable: true, slot: None }
    }
}

pub(super) fn caller(order: &PipelineOrder) -> Caller {
    Caller {
        order: order.clone(),
        reads_replicas: false,
        queued_us: now().0,
        parts: None,
        quiet_since_us: None,
    }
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
