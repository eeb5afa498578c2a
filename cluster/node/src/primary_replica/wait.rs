//! Counts the replicas that have a connection's writes, for `WAIT`.
//!
//! **Invariant.** A write that a failover may have lost is never counted as replicated.

use std::rc::Rc;

use evenkeel_core::placement::catalog::{KeyspaceId, Shard, ShardId};
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::dispatch::{Call, caller};
use crate::context::now;
use crate::pipeline::PipelineOrder;

impl PrimaryReplica {
    /// See `Node::count_replicas`.
    pub(crate) async fn count_replicas(
        self: &Rc<Self>,
        id: KeyspaceId,
        wanted: usize,
        order: &PipelineOrder,
    ) -> Option<usize> {
        let mut written = order.written_shards().clone();
        written.retain(|shard, _| shard.keyspace == id);
        let mut is_committed = true;
        if !self.keyspace(id)?.is_sync() {
            // The primaries of an older release cannot report their progress.
            let command = self.is_upgraded().then(|| OwnedCommand::of(&[b"WAIT", b"0", b"0"]))?;
            let calls = written.keys().map(|it| Call::on_all_keys(*it, command.clone())).collect();
            is_committed = !self.call_all(calls, &caller(order)).await.iter().any(Reply::is_error);
        }
        let keyspace = self.keyspace(id)?;
        let is_kept = written.iter().all(|(id, epoch)| keyspace.last_loss(id.shard) <= *epoch);
        let count = if is_committed { self.replicas_with_committed_writes(id) } else { 0 };
        if !is_kept || wanted.max(1) <= count {
            order.written_shards().retain(|shard, _| shard.keyspace != id);
        }
        is_kept.then_some(count)
    }

    /// Returns how many replicas of every shard have each acknowledged write.
    pub(crate) fn replicas_in_sync(&self, id: KeyspaceId) -> usize {
        let is_sync = self.keyspace(id).is_some_and(|keyspace| keyspace.is_sync());
        if is_sync { self.replicas_with_committed_writes(id) } else { 0 }
    }

    /// Records a connection's write, which went to the primary in the map with this epoch.
    #[inline]
    pub(super) fn record_write(&self, order: &PipelineOrder, shard: ShardId, map_epoch: u64) {
        order.written_shards().entry(shard).or_insert(map_epoch);
    }

    fn replicas_with_committed_writes(&self, id: KeyspaceId) -> usize {
        let (core, now) = (self.core.borrow(), now());
        // A primary with a newer map may have committed a write without a replica.
        let is_current =
            core.has_lease(now) && self.forwards.borrow().newest_map_epoch() <= core.map().epoch();
        let entry = core.map().catalog().get(id).filter(|_| is_current);
        let count = |shard: &Shard| {
            let primary = shard.primary.as_ref().filter(|it| core.is_running(Process::of(it), now));
            let in_sync = primary.iter().flat_map(|primary| &primary.in_sync.voters);
            in_sync.filter(|node| core.is_heard(**node, now)).count()
        };
        entry.and_then(|entry| entry.shards.iter().map(count).min()).unwrap_or(0)
    }
}
