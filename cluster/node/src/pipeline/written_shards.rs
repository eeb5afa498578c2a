//! The primary-replica shards with writes of one connection that no `WAIT` has confirmed.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};

#[derive(Debug, Default)]
pub(crate) struct WrittenShards {
    /// The map epoch at the first such write.
    epochs: BTreeMap<ShardId, u64>,
    /// The keyspace for which `WAIT` has reported a loss.
    lost: Option<KeyspaceId>,
}

impl WrittenShards {
    #[inline]
    pub(crate) fn add(&mut self, shard: ShardId, map_epoch: u64) {
        if let Some(keyspace) = self.lost.take_if(|lost| *lost == shard.keyspace) {
            self.clear(keyspace);
        }
        self.epochs.entry(shard).or_insert(map_epoch);
    }

    pub(crate) fn of(&self, keyspace: KeyspaceId) -> Vec<(ShardId, u64)> {
        let all = self.epochs.iter().map(|(shard, epoch)| (*shard, *epoch));
        all.filter(|(shard, _)| shard.keyspace == keyspace).collect()
    }

    pub(crate) fn clear(&mut self, keyspace: KeyspaceId) {
        self.epochs.retain(|shard, _| shard.keyspace != keyspace);
    }

    /// Keeps the shards until the next write, so that a repeated `WAIT` reports the loss again.
    pub(crate) fn mark_lost(&mut self, keyspace: KeyspaceId) {
        self.lost = Some(keyspace);
    }
}
