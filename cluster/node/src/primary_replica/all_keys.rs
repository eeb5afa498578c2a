//! Commands over all shards of a keyspace: `DBSIZE`, `RANDOMKEY`, `FLUSHDB`, `KEYS` and `SCAN`.
//! They are not atomic across shards.
//!
//! In redirect mode a client sends them to every node, so the reads skip the shards that have a
//! running primary on another node. `FLUSHDB` always covers all shards.

use std::rc::Rc;

use evenkeel_wire::reply::Reply;

use super::call::ShardWork;
use super::dispatch::Dispatcher;
use super::keyspace::Keyspace;
use super::parts::merge;
use crate::api::Execution;
use crate::cache::no_key_range_error;
use crate::command::scan::Place;
use crate::command::scatter::Plan;
use crate::command::{AllKeys, OwnedInvocation};
use crate::context::now;
use crate::request::all_keys::{self, ShardReader};
use crate::request::pipeline::{Caller, Kind, PipelineOrder, Slots};

impl Dispatcher {
    pub(super) fn execute_on_all_keys(
        self: &Rc<Self>,
        keyspace: Rc<Keyspace>,
        owned: OwnedInvocation,
        order: &PipelineOrder,
    ) -> Execution {
        let this = Rc::clone(self);
        let caller = Caller::new(order).queued();
        let entry = order.enter(Kind::Exclusive, Slots::None);
        Execution::Pending(Box::pin(async move {
            let _permit = entry.permit().await;
            match owned.borrowed().over_all_keys() {
                Some(AllKeys::FlushDb | AllKeys::FlushAll) => this.flush(&keyspace, &caller).await,
                Some(AllKeys::KeyRange(_)) => no_key_range_error(keyspace.cache().name()),
                _ => {
                    all_keys::read(
                        &Reader { this: &this, keyspace: &keyspace, caller },
                        &owned,
                        &this.host.context,
                    )
                    .await
                }
            }
        }))
    }

    /// Deletes all keys of a keyspace.
    pub(super) async fn flush(self: &Rc<Self>, keyspace: &Keyspace, caller: &Caller) -> Reply {
        let flush = |shard| ShardWork::on_all_keys(shard, OwnedInvocation::of(&[b"FLUSHDB"]));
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
    const CONCURRENCY: usize = 64;

    fn shard_count(&self) -> u16 {
        self.keyspace.shards().count() as u16
    }

    fn shard_at(&self, cursor: u64) -> Option<u16> {
        Some(self.keyspace.shard_of(Place::of(cursor)?.slot).shard)
    }

    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply> {
        let Reader { this, caller, .. } = self;
        let shard = self.keyspace.shard(shard);
        // Every node reports a shard without a running primary, because otherwise none might.
        if this.calls.redirects()
            && !caller.order.never_redirects()
            && this.host.route(shard, now()).is_some()
        {
            return None;
        }
        let call = ShardWork::on_all_keys(shard, command.clone());
        Some(this.call(call, caller.clone(), None).await)
    }
}
