//! Counts the replicas that have a connection's writes, for `WAIT`.
//!
//! **Invariant.** A write that a failover may have lost is never counted as replicated.

use std::rc::Rc;

use evenkeel_core::placement::catalog::{KeyspaceId, Shard, ShardId};
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::reply::Reply;

use super::call::ShardWork;
use super::dispatch::Dispatcher;
use super::keyspace::Keyspace;
use super::work::Work;
use crate::context::now;
use crate::request::pipeline::{Caller, PipelineOrder};

impl Dispatcher {
    /// See `Node::count_replicas`.
    pub(crate) async fn count_replicas(
        self: &Rc<Self>,
        id: KeyspaceId,
        wanted: usize,
        order: &PipelineOrder,
    ) -> Option<usize> {
        let keyspace = self.host.keyspace(id)?;
        let written = written_shards(&keyspace, order);
        let ask = |shard| ShardWork {
            target: keyspace.target(shard),
            work: Work::AwaitCommit,
            is_repeatable: true,
            slot: None,
        };
        let asynchronous = written.iter().filter(|(_, epoch)| keyspace.may_be_async_at(*epoch));
        let calls: Vec<ShardWork> = asynchronous.map(|(shard, _)| ask(*shard)).collect();
        let is_committed =
            !self.call_all(calls, &Caller::new(order)).await.iter().any(Reply::is_error);
        let (keyspace, written) = match self.host.keyspace(id)? {
            same if same.layout_epoch() == keyspace.layout_epoch() => (keyspace, written),
            new => (Rc::clone(&new), written_shards(&new, order)),
        };
        if written.iter().any(|(it, epoch)| keyspace.may_have_lost(it.shard, *epoch)) {
            order.written_shards().mark_lost(id);
            return None;
        }
        // Without a write, a client asks about the keyspace.
        let is_counted =
            |shard| written.is_empty() || written.iter().any(|(it, _)| it.shard == shard);
        let count =
            if is_committed { self.replicas_with_committed_writes(id, is_counted) } else { 0 };
        assert!(
            written.iter().all(|(it, map_epoch)| {
                keyspace.epoch_of(it.shard) <= *map_epoch || !keyspace.may_be_async_at(*map_epoch)
            }),
            "an asynchronous write is counted only under the primary that took it"
        );

        if wanted.max(1) <= count {
            order.written_shards().clear(id);
        }
        Some(count)
    }

    /// Returns how many replicas of every shard have each acknowledged write.
    pub(crate) fn replicas_in_sync(&self, id: KeyspaceId) -> usize {
        let is_sync = self.host.keyspace(id).is_some_and(|keyspace| keyspace.is_sync());
        if is_sync { self.replicas_with_committed_writes(id, |_| true) } else { 0 }
    }

    /// Returns the smallest number of running in-sync replicas among some shards.
    fn replicas_with_committed_writes(
        &self,
        id: KeyspaceId,
        is_counted: impl Fn(u16) -> bool,
    ) -> usize {
        let core = self.host.core.borrow();
        let now = now();
        // A primary with a newer map may have committed a write without a replica.
        let is_current =
            core.has_lease(now) && self.remote.newest_map_epoch() <= core.map().epoch();
        let entry = core.map().catalog().get(id).filter(|_| is_current);
        let count = |shard: &Shard| {
            let primary = shard.primary.as_ref().filter(|it| core.is_running(Process::of(it), now));
            let in_sync = primary.iter().flat_map(|primary| &primary.in_sync.voters);
            let is_up =
                |node| core.is_heard(node, now) || core.intermediary_for(node, now).is_some();
            in_sync.filter(|node| is_up(**node) && !core.lacks_copies(**node)).count()
        };
        let shards = (0..).zip(entry.iter().flat_map(|entry| &entry.shards));
        shards
            .filter(|(number, _)| is_counted(*number))
            .map(|(_, shard)| count(shard))
            .min()
            .unwrap_or(0)
    }
}

/// Returns the shards that a connection has written, each with the map epoch of the first write. A write in another
/// layout counts for all shards.
fn written_shards(keyspace: &Keyspace, order: &PipelineOrder) -> Vec<(ShardId, u64)> {
    let written = order.written_shards().of(keyspace.id());
    let is_current = |(id, map_epoch): &(ShardId, u64)| {
        keyspace.layout_epoch() <= *map_epoch && id.shard < keyspace.shard_count()
    };
    if written.iter().all(is_current) {
        return written;
    }

    let first_epoch = written.iter().map(|(_, map_epoch)| *map_epoch).fold(u64::MAX, u64::min);
    keyspace.shards().map(|id| (id, first_epoch)).collect()
}
