//! Starts client commands: splits them by shard and keeps their pipeline order.
//!
//! A command holds a permit for its hash slots until it is executed here, or answered by another
//! node. Reads take the same kind of permit as writes, so commands on one key keep their order and
//! commands on different keys do not wait for each other.

use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_wire::peer::primary_replica::EncodedWork;
use evenkeel_wire::reply::Reply;
use futures_util::future::OptionFuture;

use super::across_shards::CacheCoordinator;
use super::call::{PrimaryCall, ShardCalls, ShardWork, dropped};
use super::forward::{Forwarded, PrimaryRoute, RemotePrimaries, RequestKind};
use super::host::Host;
use super::keyspace::Keyspace;
use super::parts::merge;
use super::primary::Executor;
use super::replies::unanswered;
use super::value_sizes::expect_values;
use super::work::Work;
use crate::api::Execution;
use crate::command::scatter::Plan;
use crate::command::{Invocation, OwnedInvocation};
use crate::context::{Feature, now};
use crate::protocol_events::Subject;
use crate::request::pipeline::{Caller, Entry, Kind, Permit, PipelineOrder, Slots};
use crate::request::split::{self, Division};
use crate::types::string::string_size_max;

/// Gets the commands of this node's clients executed.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Dispatcher {
    pub(super) host: Rc<Host>,
    pub(super) executor: Rc<Executor>,
    pub(super) remote: Rc<RemotePrimaries>,
    pub(super) calls: Rc<ShardCalls>,
    pub(super) coordinator: Rc<CacheCoordinator>,
}

impl Dispatcher {
    /// Starts a data command.
    pub(crate) fn execute(
        self: &Rc<Self>,
        id: KeyspaceId,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        let Some(keyspace) = self.host.keyspace(id) else { return Execution::Done(dropped()) };
        if command.over_all_keys().is_some() {
            return self.execute_on_all_keys(keyspace, command.into_owned(), order);
        }
        if let Some(error) = command
            .check_string_size(string_size_max(self.host.context.supports(Feature::ChunkTables)))
        {
            return Execution::Done(error);
        }
        expect_values(&keyspace, command);
        let mode = self.host.context.config().mode;
        let shard_of = |slot| keyspace.shard_of(slot).shard.into();
        match split::divide(command, mode, || self.coordinates(), shard_of) {
            Ok((slots, Division::One(_))) => {
                self.execute_in_shard(&keyspace, slots, command, order)
            }
            Ok((slots, Division::Many(parts, plan))) => {
                let entry = order.enter(Kind::Write, slots);
                self.execute_in_parts(&keyspace, command, parts, plan, entry, order)
            }
            Ok((slots, Division::Atomic)) => {
                let (this, command) = (Rc::clone(self), command.into_owned());
                let (entry, caller) =
                    (order.enter(Kind::Write, slots), Caller::new(order).queued());
                Execution::Pending(Box::pin(async move {
                    let _permit = entry.permit().await;
                    this.run_command_atomically(id, command, caller).await
                }))
            }
            Err(error) => Execution::Done(error),
        }
    }

    fn execute_in_parts(
        self: &Rc<Self>,
        keyspace: &Keyspace,
        command: &Invocation<'_>,
        parts: Vec<(u32, OwnedInvocation)>,
        plan: Plan,
        entry: Entry,
        order: &PipelineOrder,
    ) -> Execution {
        let is_repeatable = !command.is_write();
        let read = (is_repeatable && self.coordinates()).then(|| command.into_owned());
        let work_of = if read.is_some() { Work::ReadWithAge } else { Work::Command };
        let calls = Vec::from_iter(parts.into_iter().map(|(shard, part)| {
            let shard = keyspace.shard(shard as u16);
            ShardWork { shard, work: work_of(part), is_repeatable, slot: None }
        }));
        let (this, caller) = (Rc::clone(self), Caller::new(order).queued());
        Execution::Pending(Box::pin(async move {
            let _permit = entry.permit().await;
            match read {
                Some(read) => this.read_isolated(read, calls, &plan, &caller).await,
                None => merge(&plan, this.call_in_batches(calls, &caller).await, !is_repeatable),
            }
        }))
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
            && let Ok(executed) =
                self.executor.execute_command(keyspace, shard, command, None, now())
        {
            if is_write {
                self.host.record_write(order, shard, self.host.map_epoch.get());
            }
            let keys = command.keys().map(|key| Subject::Key(key.into()));
            self.host.observe_reply(keyspace, shard, keys, executed.awaits);
            return self.calls.reply_when_committed(shard, executed);
        }
        let route = (!self.calls.redirects())
            .then(|| self.host.route(shard, self.host.wakeup.round_time()))
            .flatten();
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
                    ShardWork { shard, work, is_repeatable: !is_write, slot: Some(slot) },
                    entry,
                    order,
                )
            }
        }
    }

    /// Makes the first attempt of `call` at once. Only a command that needs another one pays for a
    /// `PrimaryCall` and the large future of the retry loop.
    #[inline]
    fn forward_now(
        self: &Rc<Self>,
        route: PrimaryRoute,
        work: EncodedWork,
        is_write: bool,
        permit: Permit,
        order: &PipelineOrder,
    ) -> Execution {
        let deadline = self.host.context.timeouts().start_at(self.host.wakeup.round_time().0, None);
        let result = self.remote.send(route, &work, RequestKind::of(is_write), deadline);
        let (this, order) = (Rc::clone(self), order.clone());
        let (shard, map_epoch) = (route.shard, self.host.map_epoch.get());
        Execution::Pending(Box::pin(async move {
            let doubt = match OptionFuture::from(result).await {
                Some(Ok(Forwarded::Reply(reply))) => {
                    if is_write {
                        this.host.record_write(&order, shard, map_epoch);
                    }
                    return reply;
                }
                Some(Err(_)) if is_write => return unanswered(true),
                Some(Ok(Forwarded::InDoubt(doubt))) => Some(doubt),
                Some(Ok(Forwarded::Refused | Forwarded::Locked) | Err(_)) | None => None,
            };
            let work =
                Work::decode(work.decode()).expect("the command was valid when it was encoded");
            let work = ShardWork { shard, work, is_repeatable: !is_write, slot: None };
            let call = PrimaryCall::new(&this.calls, work, Some(order), Some(permit)).after(doubt);
            Box::pin(call.run(deadline)).await
        }))
    }

    /// Gets work executed by its primary, and returns the reply.
    pub(super) fn call(
        self: &Rc<Self>,
        work: ShardWork,
        caller: Caller,
        permit: Option<Permit>,
    ) -> impl Future<Output = Reply> + use<> {
        let deadline = caller.deadline(&self.host.context);
        PrimaryCall::new(&self.calls, work, Some(caller.order), permit).run(deadline)
    }

    pub(super) fn start(
        self: &Rc<Self>,
        call: ShardWork,
        entry: Entry,
        order: &PipelineOrder,
    ) -> Execution {
        if let (Entry::Now(_), Some(moved)) = (&entry, self.calls.moved(&call, order)) {
            return Execution::Done(moved);
        }
        let (this, caller) = (Rc::clone(self), Caller::new(order).queued());
        Execution::Pending(Box::pin(async move {
            let permit = entry.permit().await;
            this.call(call, caller, permit).await
        }))
    }

    /// Returns the primary of a hash slot, if it is another node and reachable.
    pub(crate) fn remote_primary(&self, id: KeyspaceId, slot: u16) -> Option<ReplicaId> {
        Some(self.host.route(self.host.keyspace(id)?.shard_of(slot), now())?.primary.node)
    }
}
