//! Starts client commands: splits them by shard and keeps their pipeline order.
//!
//! A command holds a permit until it is executed here, or answered by another node. Unless the connection has one
//! order for all keys, the permit covers only its hash slots. Reads take the same kind of permit as writes.

use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_wire::reply::Reply;

use super::across_shards::CacheCoordinator;
use super::call::{PrimaryCall, ShardCalls, ShardWork, dropped};
use super::forward::{PrimaryRoute, RemotePrimaries};
use super::host::Host;
use super::keyspace::Keyspace;
use super::parts::merge;
use super::primary::Executor;
use super::replies::Executed;
use super::sliced::SlicedCommand;
use super::uncommitted::Recipient;
use super::value_sizes::expect_values;
use super::work::Work;
use crate::api::{Execution, Started, Ticket};
use crate::command::scatter::Plan;
use crate::command::{Invocation, OwnedInvocation};
use crate::context::{Deadline, group_of, now};
use crate::evaluation::STRING_SIZE_MAX;
use crate::protocol_events::Subject;
use crate::request::pipeline::{Caller, Entry, Kind, Permit, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::request::split::{self, Division};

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
    #[inline]
    pub(crate) fn execute(
        self: &Rc<Self>,
        id: KeyspaceId,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        let Some(keyspace) = self.host.keyspace(id) else { return Started::Done(dropped()) };
        if command.over_all_keys().is_some() {
            return self.execute_on_all_keys(id, command.into_owned(), order).into();
        }
        if command.is_write() {
            if let Some(error) = command.check_string_size(STRING_SIZE_MAX) {
                return Started::Done(error);
            }
            expect_values(&keyspace, command);
        }

        match command.only_slot() {
            Some(slot) => self.execute_in_shard(&keyspace, Slots::One(slot), command, order),
            None => self.divide_and_execute(id, &keyspace, command, order),
        }
    }

    fn divide_and_execute(
        self: &Rc<Self>,
        id: KeyspaceId,
        keyspace: &Keyspace,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        let mode = self.host.context.config().mode;
        let shard_of = |slot| keyspace.shard_of(slot).shard.into();
        match split::divide(command, mode, || self.coordinates(), shard_of) {
            Ok((slots, Division::One(_))) => self.execute_in_shard(keyspace, slots, command, order),
            Ok((slots, Division::Many(parts, plan))) => {
                let entry = self.enter(slots, order);
                self.execute_in_parts(keyspace, command, parts, plan, entry, order).into()
            }
            Ok((slots, Division::Atomic)) => {
                let this = Rc::clone(self);
                let command = command.into_owned();
                let entry = self.enter(slots, order);
                let caller = Caller::new(order).queued();
                Started::Pending(Box::pin(async move {
                    let Some(_permit) = entry.permit().await else { return stopping_error() };
                    this.run_command_atomically(id, command, caller).await
                }))
            }
            Err(error) => Started::Done(error),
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
            let target = keyspace.target(keyspace.shard(shard as u16));
            ShardWork { target, work: work_of(part), is_repeatable, slot: None }
        }));
        let this = Rc::clone(self);
        let caller = Caller::new(order).queued();
        Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            match read {
                Some(read) => this.read_isolated(read, calls, &plan, &caller).await,
                None => merge(&plan, this.call_in_batches(calls, &caller).await, !is_repeatable),
            }
        }))
    }

    /// Starts a command whose keys are in one shard.
    fn execute_in_shard(
        self: &Rc<Self>,
        keyspace: &Keyspace,
        slots: Slots,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        let slot = slots.as_slice()[0];
        let shard = keyspace.shard_of(slot);
        let is_primary = keyspace.is_primary(slot);
        if is_primary
            && slots.as_slice().iter().all(|slot| order.write_may_run(*slot))
            && let Ok(executed) =
                self.executor.execute_command(keyspace, shard, command, None, now())
        {
            return self.reply_when_committed(keyspace, shard, command, executed, order);
        }

        let may_forward = !is_primary && !self.calls.redirects() && self.remote.has_room();
        let route = may_forward.then(|| self.host.route(shard, self.remote.round_time())).flatten();
        match (self.enter(slots, order), route) {
            (Entry::Now(permit), Some(route)) => {
                Started::Sliced(self.forward(route, command, permit, order))
            }
            (entry, _) => {
                let work = Work::Command(command.into_owned());
                let target = keyspace.target(shard);
                let work = ShardWork {
                    target,
                    work,
                    is_repeatable: !command.is_write(),
                    slot: Some(slot),
                };
                self.start(work, entry, order).into()
            }
        }
    }

    #[inline]
    pub(super) fn enter(&self, slots: Slots, order: &PipelineOrder) -> Entry {
        let slots = order.widen(slots, &self.host.context);
        order
            .enter_free_slot(&slots, None)
            .map_or_else(|| order.enter(Kind::Write, slots), Entry::Now)
    }

    /// Returns the group number of a hash slot's shard, and whether this node is its primary.
    #[inline]
    pub(crate) fn locate(&self, id: KeyspaceId, slot: u16) -> Option<(u32, bool)> {
        let keyspace = self.host.keyspace(id)?;
        Some((group_of(keyspace.shard_of(slot)), keyspace.is_primary(slot)))
    }

    /// Finishes a command that this node has executed.
    #[inline]
    fn reply_when_committed(
        &self,
        keyspace: &Keyspace,
        shard: ShardId,
        command: &Invocation<'_>,
        executed: Executed,
        order: &PipelineOrder,
    ) -> Started {
        if command.is_write() {
            self.host.record_write(order, shard, self.host.map_epoch.get());
        }
        let keys = command.keys().map(|key| Subject::Key(key.into()));
        self.host.observe_reply(keyspace, shard, keys, executed.awaits);
        if executed.awaits.is_none() {
            return Started::Done(executed.reply);
        }

        let (ticket, responder) = order.add_to_slice(None);
        self.host.replies.hold(shard, executed, Recipient::Sliced(responder));
        Started::Sliced(ticket)
    }

    #[inline]
    fn forward(
        self: &Rc<Self>,
        route: PrimaryRoute,
        command: &Invocation<'_>,
        permit: Permit,
        order: &PipelineOrder,
    ) -> Ticket {
        let (ticket, responder) = order.add_to_slice(Some(command.arguments));
        let command = SlicedCommand {
            dispatcher: Rc::downgrade(self),
            responder,
            order: order.clone(),
            permit,
            is_write: command.is_write(),
            deadline: self.host.context.timeouts().start_at(self.remote.round_time().0, None),
        };
        self.remote.send_sliced(route, command);
        ticket
    }

    /// Gets work executed by its primary, and returns the reply.
    pub(super) fn call(
        self: &Rc<Self>,
        work: ShardWork,
        caller: Caller,
        permit: Option<Permit>,
    ) -> impl Future<Output = Reply> + use<> {
        let deadline = caller.deadline(&self.host.context);
        let call = PrimaryCall::new(&self.calls, work, Some(caller.order), permit);
        Rc::clone(self).run_call(call, deadline)
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn would store `call` twice in its future, as argument and as local"
    )]
    pub(super) fn run_call(
        self: Rc<Self>,
        mut call: PrimaryCall,
        deadline: Deadline,
    ) -> impl Future<Output = Reply> {
        async move {
            match call.run_in_shard(&deadline).await {
                Some(reply) => reply,
                None => Box::pin(self.run_divided(call)).await,
            }
        }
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
        let this = Rc::clone(self);
        let caller = Caller::new(order).queued();
        Execution::Pending(Box::pin(async move {
            let Some(permit) = entry.permit().await else { return stopping_error() };
            this.call(call, caller, Some(permit)).await
        }))
    }

    /// Returns the primary of a hash slot, if it is another node and reachable.
    pub(crate) fn remote_primary(&self, id: KeyspaceId, slot: u16) -> Option<ReplicaId> {
        Some(self.host.route(self.host.keyspace(id)?.shard_of(slot), now())?.primary.node)
    }
}
