//! Commands over all shards of a keyspace: `DBSIZE`, `RANDOMKEY`, `FLUSHDB`, `KEYS` and `SCAN`.
//! They are not atomic across shards.
//!
//! In redirect mode a client sends them to every node, so the reads skip the shards that have a
//! running primary on another node. `FLUSHDB` always covers all shards.

use std::rc::Rc;

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::dispatch::{Call, call_for_each_shard, caller, merge, permit};
use super::keyspace::Keyspace;
use crate::api::Execution;
use crate::cache::no_key_range_error;
use crate::command::scan::{self, Place};
use crate::command::scatter::Plan;
use crate::pipeline::{Caller, Kind, PipelineOrder, Slots};
use crate::router::keys::scan_all;
use crate::state_machine::invalid_cursor;

impl PrimaryReplica {
    pub(super) fn execute_on_all_keys(
        self: &Rc<Self>,
        keyspace: Rc<Keyspace>,
        owned: OwnedCommand,
        order: &PipelineOrder,
    ) -> Execution {
        let (this, caller) = (Rc::clone(self), caller(order));
        let entry = order.enter(Kind::Exclusive, Slots::None);
        Execution::Pending(Box::pin(async move {
            let _permit = permit(entry).await;
            match parse(&owned.arguments()) {
                Ok(Command::DbSize) => {
                    let mut calls = call_for_each_shard(&keyspace, &owned);
                    calls.retain(|call| this.must_read(call.shard, &caller));
                    merge(&Plan::Sum, this.call_all(calls, &caller).await, false)
                }
                Ok(Command::RandomKey) => this.random_key(&keyspace, &owned, &caller).await,
                Ok(Command::Scan { cursor, .. }) => {
                    this.scan(&keyspace, owned.clone(), cursor, &caller).await
                }
                Ok(Command::Keys { pattern }) => {
                    let scan = async |command, cursor| {
                        this.scan(&keyspace, command, cursor, &caller).await
                    };
                    scan_all(pattern, scan).await
                }
                Ok(Command::FlushDb | Command::FlushAll) => this.flush(&keyspace, &caller).await,
                _ => no_key_range_error(keyspace.cache().name()),
            }
        }))
    }

    /// Deletes all keys of a keyspace.
    pub(super) async fn flush(self: &Rc<Self>, keyspace: &Keyspace, caller: &Caller) -> Reply {
        let calls = call_for_each_shard(keyspace, &OwnedCommand::of(&[b"FLUSHDB"]));
        keyspace.shards().for_each(|id| self.record_write(&caller.order, id, self.map_epoch.get()));
        let mut replies = self.call_all(calls, caller).await;
        // A shard that did not answer may have been flushed.
        replies.push(Reply::OK);
        merge(&Plan::AllOk, replies, true)
    }

    async fn random_key(
        self: &Rc<Self>,
        keyspace: &Keyspace,
        command: &OwnedCommand,
        caller: &Caller,
    ) -> Reply {
        let mut calls = call_for_each_shard(keyspace, command);
        let first = runtime::random_u64() as usize % calls.len();
        calls.rotate_left(first);
        for call in calls.into_iter().filter(|call| self.must_read(call.shard, caller)) {
            match Rc::clone(self).call(call, caller.clone(), None).await {
                Reply::Null => (),
                reply => return reply,
            }
        }
        Reply::Null
    }

    /// Runs one `SCAN` call in the first shard, from that of the cursor on, that this node must read.
    async fn scan(
        self: &Rc<Self>,
        keyspace: &Keyspace,
        command: OwnedCommand,
        cursor: u64,
        caller: &Caller,
    ) -> Reply {
        let Some(place) = Place::of(cursor) else { return invalid_cursor() };
        let first = keyspace.shard_of(place.slot);
        let shard =
            keyspace.shards().find(|shard| first <= *shard && self.must_read(*shard, caller));
        let Some(shard) = shard else { return scan::reply(0, Vec::new()) };
        Rc::clone(self).call(Call::on_all_keys(shard, command), caller.clone(), None).await
    }

    /// Returns whether this node's reply covers a shard. In redirect mode, every node covers a
    /// shard without a running primary, because otherwise none might.
    fn must_read(&self, shard: ShardId, caller: &Caller) -> bool {
        !self.redirects() || caller.order.never_redirects() || self.remote_primary(shard).is_none()
    }
}
