//! Commands over all shards of a keyspace: `DBSIZE`, `RANDOMKEY`, `FLUSHDB`, `KEYS` and `SCAN`.
//! All but `SCAN` lock the whole keyspace while they visit more than one.
//!
//! In redirect mode a client sends them to every node, so the reads skip the shards that have a
//! running primary on another node. `FLUSHDB` always covers all shards.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::placement::catalog::{KeyspaceId, VERSION_WHOLE_KEYSPACE};
use evenkeel_wire::reply::Reply;

use super::call::ShardWork;
use super::dispatch::Dispatcher;
use super::keyspace::Keyspace;
use super::parts::merge;
use super::replies::resharded;
use crate::api::Execution;
use crate::cache::no_key_range_error;
use crate::command::scan::Place;
use crate::command::scatter::Plan;
use crate::command::{AllKeys, OwnedInvocation};
use crate::context::now;
use crate::request::all_keys::{self, ShardReader};
use crate::request::pipeline::{Caller, Kind, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::request::split::to_completion;

impl Dispatcher {
    pub(super) fn execute_on_all_keys(
        self: &Rc<Self>,
        id: KeyspaceId,
        owned: OwnedInvocation,
        order: &PipelineOrder,
    ) -> Execution {
        let this = Rc::clone(self);
        let caller = Caller::new(order).queued();
        let entry = order.enter(Kind::Exclusive, Slots::None);
        let run = async move {
            if let Some(AllKeys::FlushDb | AllKeys::FlushAll) = owned.borrowed().over_all_keys() {
                return this.flush(id, &caller).await;
            }
            let read = async |keyspace: &Keyspace| {
                if let Some(AllKeys::KeyRange(_)) = owned.borrowed().over_all_keys() {
                    return no_key_range_error(keyspace.cache().name());
                }
                let reader = Reader { this: &this, keyspace, caller: caller.clone() };
                all_keys::read(&reader, &owned, &this.host.context).await
            };
            this.run_in_one_layout(id, read).await
        };
        Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            to_completion(run).await
        }))
    }

    /// Deletes all keys of a keyspace. The future must not be dropped.
    pub(super) async fn flush(self: &Rc<Self>, id: KeyspaceId, caller: &Caller) -> Reply {
        let flush = async |keyspace: &Keyspace| self.flush_atomically(keyspace, caller).await;
        self.run_in_one_layout(id, flush).await
    }

    async fn flush_atomically(self: &Rc<Self>, keyspace: &Keyspace, caller: &Caller) -> Reply {
        if keyspace.shard_count() == 1 || !self.host.context.has_version(VERSION_WHOLE_KEYSPACE) {
            return self.flush_shards(keyspace, caller).await;
        }

        let has_begun = Cell::new(false);
        let work = async |_| {
            has_begun.set(true);
            self.flush_shards(keyspace, caller).await
        };
        match self.coordinator.with_all_keys_locked(keyspace.id(), caller, work).await {
            Err(error) if has_begun.get() => merge(&Plan::AllOk, vec![error, Reply::OK], true),
            Ok(reply) | Err(reply) => reply,
        }
    }

    async fn flush_shards(self: &Rc<Self>, keyspace: &Keyspace, caller: &Caller) -> Reply {
        let flush = |shard| {
            ShardWork::on_all_keys(keyspace.target(shard), OwnedInvocation::of(&[b"FLUSHDB"]))
        };
        let calls = keyspace.shards().map(flush).collect();
        keyspace
            .shards()
            .for_each(|id| self.host.record_write(&caller.order, id, self.host.map_epoch.get()));
        let mut replies = self.call_all(calls, caller).await;
        // A shard that did not answer may have been flushed.
        replies.push(Reply::OK);
        merge(&Plan::AllOk, replies, true)
    }
}

struct Reader<'a> {
    this: &'a Rc<Dispatcher>,
    keyspace: &'a Keyspace,
    caller: Caller,
}

impl ShardReader for Reader<'_> {
    async fn while_paused(&self, read: impl AsyncFn() -> Reply) -> Reply {
        let Reader { this, keyspace, caller } = self;
        let may_lock =
            !this.calls.redirects() && this.host.context.has_version(VERSION_WHOLE_KEYSPACE);
        if !may_lock || !caller.order.needs_pause() {
            return read().await;
        }
        let id = keyspace.id();
        this.coordinator
            .with_all_keys_locked(id, caller, async |_| read().await)
            .await
            .unwrap_or_else(|error| error)
    }

    fn shard_count(&self) -> u16 {
        self.keyspace.shards().count() as u16
    }

    fn shard_at(&self, cursor: u64) -> Option<u16> {
        Some(self.keyspace.shard_of(Place::of(cursor)?.slot).shard)
    }

    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply> {
        let Reader { this, caller, .. } = self;
        let shard = self.keyspace.shard(shard);
        if this.host.has_resharded(self.keyspace) {
            return Some(resharded());
        }

        // Every node reports a shard without a running primary, because otherwise none might.
        if this.calls.redirects()
            && !caller.order.never_redirects()
            && this.host.route(shard, now()).is_some()
        {
            return None;
        }
        let call = ShardWork::on_all_keys(self.keyspace.target(shard), command.clone());
        Some(this.call(call, caller.clone(), None).await)
    }
}
