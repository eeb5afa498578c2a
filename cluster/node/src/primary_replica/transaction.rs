//! `EXEC` and `WATCH`. A transaction over several shards gets a coordinator.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::call::{ShardWork, dropped};
use super::dispatch::Dispatcher;
use super::value_sizes::expect_values;
use super::work::Work;
use crate::api::Execution;
use crate::command::scatter::CROSS_SLOT;
use crate::command::transaction::Transaction;
use crate::command::{Invocation, OwnedInvocation, Statement};
use crate::encoding::transaction::TransactionId;
use crate::evaluation::STRING_SIZE_MAX;
use crate::protocol_events::Subject;
use crate::request::coordination::{self, single_reply};
use crate::request::pipeline::{Caller, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::router::transaction;

impl Dispatcher {
    /// Starts a transaction. `Err` is the reply if nothing is executed.
    pub(crate) fn transaction(
        self: &Rc<Self>,
        id: KeyspaceId,
        transaction: Transaction,
        order: &PipelineOrder,
    ) -> Result<Execution, Reply> {
        let keyspace = self.host.keyspace(id).ok_or_else(dropped)?;
        let slots = transaction::slots_of(&transaction, STRING_SIZE_MAX)?;

        let first = *slots.first().ok_or(Reply::Array(Vec::new()))?;

        transaction.commands().for_each(|command| expect_values(&keyspace, &command));
        let shard = keyspace.shard_of(first);
        if order.pause().is_none() && slots.iter().all(|slot| keyspace.shard_of(*slot) == shard) {
            let is_repeatable = transaction.only_reads();
            let work = Work::Transaction(transaction);
            let target = keyspace.target(shard);
            let call = ShardWork { target, work, is_repeatable, slot: Some(first) };
            return Ok(self.start(call, self.enter(Slots::from_iter(slots), order), order));
        } else if self.calls.redirects() {
            return Err(ErrorKind::CrossSlot.reply(CROSS_SLOT));
        }

        let this = Rc::clone(self);
        let entry = self.enter(Slots::from_iter(slots), order);
        let caller = Caller::new(order).queued();
        Ok(Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            this.run_atomically(id, transaction, caller).await
        })))
    }

    /// Executes a transaction without copying it, if this node is the primary of all its keys and the connection has
    /// nothing in flight. Returns `None` if nothing was done.
    pub(crate) fn transaction_at_once(
        &self,
        id: KeyspaceId,
        transaction: &Transaction,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let host = &self.host;
        let keyspace = host.keyspace(id).filter(|_| order.is_idle() && order.pause().is_none())?;
        let mut slots = transaction.keys().map(slots::slot);
        let shard = keyspace.shard_of(slots.next().filter(|slot| keyspace.is_primary(*slot))?);
        let mut sizes = transaction.statements.iter().flat_map(Statement::sizes);
        if slots.any(|slot| keyspace.shard_of(slot) != shard)
            || sizes.any(|size| VALUE_SIZE_MAX < size)
            || transaction.covers_all_keys()
            || host.context.is_closing()
        {
            return None;
        }

        transaction.commands().for_each(|command| expect_values(&keyspace, &command));
        let executed =
            self.executor.execute_transaction(&keyspace, shard, transaction, None).ok()?;
        if !executed.reply.is_error() {
            let keys = transaction.keys().map(|key| Subject::Key(key.into()));
            host.observe_reply(&keyspace, shard, keys, executed.awaits);
        }
        if !transaction.only_reads() {
            host.record_write(order, shard, host.map_epoch.get());
        }
        Some(self.calls.reply_when_committed(shard, executed))
    }

    /// Returns whether this node coordinates the commands of RESP clients.
    pub(crate) fn coordinates(&self) -> bool {
        !self.calls.redirects()
    }

    /// See `CacheCoordinator::with_all_keys_locked`.
    pub(crate) async fn with_all_keys_locked(
        &self,
        id: KeyspaceId,
        caller: &Caller,
        work: impl AsyncFn(TransactionId) -> Reply,
    ) -> Result<Reply, Reply> {
        self.coordinator.with_all_keys_locked(id, caller, work).await
    }

    /// Runs a transaction with a coordinator. The caller keeps the pipeline order.
    pub(crate) async fn run_atomically(
        self: &Rc<Self>,
        id: KeyspaceId,
        transaction: Transaction,
        caller: Caller,
    ) -> Reply {
        let Some(keyspace) = self.host.keyspace(id) else { return dropped() };
        let record = |shard: ShardId| {
            self.host.record_write(&caller.order, shard, self.host.map_epoch.get())
        };
        if transaction.has_scripts() && !transaction.only_reads() {
            keyspace.shards().for_each(record);
        }
        let written = transaction.commands().filter(Invocation::is_write).flat_map(|it| it.keys());
        written.for_each(|key| record(keyspace.shard_of(slots::slot(key))));
        coordination::execute(&self.coordinator, id, transaction, caller).await
    }

    pub(super) async fn run_command_atomically(
        self: &Rc<Self>,
        id: KeyspaceId,
        command: OwnedInvocation,
        caller: Caller,
    ) -> Reply {
        single_reply(
            self.run_atomically(id, Transaction::of(vec![Statement::Command(command)]), caller)
                .await,
        )
    }

    /// Returns the token of each key for `WATCH`, or the error reply.
    pub(crate) async fn watch(
        self: &Rc<Self>,
        id: KeyspaceId,
        keys: &[Bytes],
        order: &PipelineOrder,
    ) -> Result<Vec<u64>, Reply> {
        let mut tokens = Vec::with_capacity(keys.len());
        for key in keys {
            let slot = slots::slot(key);
            let keyspace = self.host.keyspace(id).ok_or_else(dropped)?;
            let target = keyspace.target(keyspace.shard_of(slot));
            let work = Work::Watch(key.clone());
            let call = ShardWork { target, work, is_repeatable: true, slot: Some(slot) };
            let caller = Caller::new(order).queued();
            let permit = self.enter(Slots::One(slot), order).permit().await;
            match self.call(call, caller, permit).await {
                Reply::Array(reply) => match reply[..] {
                    [Reply::Integer(token)] => tokens.push(token as u64),
                    _ => return Err(ErrorKind::InvalidPeerReply.reply("an invalid key version")),
                },
                error => return Err(error),
            }
        }
        Ok(tokens)
    }
}
