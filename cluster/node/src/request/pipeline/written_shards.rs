//! The primary-replica shards with writes of one connection that no `WAIT` has confirmed.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};

#[derive(Debug, Default)]
pub(crate) struct WrittenShards {
    /// The map epoch at the first such write.
    epochs: BTreeMap<ShardId, u64>,
    /// The keyspace for which `WAIT` has reported a loss.
    lost: Option<KeyspaceId>,
    /// A bit for some of one keyspace's shards in `epochs`, which saves most writes the search.
    known: (KeyspaceId, u128),
}

impl WrittenShards {
    #[inline]
    pub(crate) fn add(&mut self, shard: ShardId, map_epoch: u64) {
        if let Some(keyspace) = self.lost.take_if(|lost| *lost == shard.keyspace) {
            self.clear(keyspace);
        }
        let known = if self.known.0 == shard.keyspace { self.known.1 } else { 0 };
        let bit = 1_u128.unbounded_shl(shard.shard.into());
        if known & bit == 0 {
            self.epochs.entry(shard).or_insert(map_epoch);
            self.known = (shard.keyspace, known | bit);
        }
    }

    pub(crate) fn of(&self, keyspace: KeyspaceId) -> Vec<(ShardId, u64)> {
        let all = self.epochs.iter().map(|(shard, epoch)| (*shard, *epoch));
        all.filter(|(shard, _)| shard.keyspace == keyspace).collect()
    }

    pub(crate) fn clear(&mut self, keyspace: KeyspaceId) {
        self.known.1 = 0;
        self.epochs.retain(|shard, _| shard.keyspace != keyspace);
    }

    /// Keeps the shards until the next write, so that a repeated `WAIT` reports the loss again.
    pub(crate) fn mark_lost(&mut self, keyspace: KeyspaceId) {
        self.lost = Some(keyspace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_keeps_the_epoch_of_its_first_write_until_it_is_cleared() {
        let mut written = WrittenShards::default();
        let shards = |keyspace| [0, 127, 128, 255].map(|shard| ShardId { keyspace, shard });
        let [first, second] = [1, 2].map(KeyspaceId);
        for (epoch, keyspace) in (1..).zip([first, second, first, first]) {
            shards(keyspace).into_iter().for_each(|it| written.add(it, epoch));
        }
        assert_eq!(written.of(first), shards(first).map(|it| (it, 1)));
        assert_eq!(written.of(second), shards(second).map(|it| (it, 2)));
        written.clear(first);
        written.add(shards(first)[0], 9);
        assert_eq!(written.of(first), [(shards(first)[0], 9)]);
    }
}
