//! The mapping between hash slots, shards and consensus groups.
//!
//! A group's number is its keyspace's id in the high 16 bits and its shard's number plus one in the
//! low 16 bits. `default` has the id 0, so its shard `n` is group `n + 1`, and group 0 is free for
//! the placement map. The number is also the group's stream in the log.

use std::ops::Range;

use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, Mode, Partitioner, ShardId};
use evenkeel_core::placement::slots::{SLOT_COUNT, SlotLayout};

/// The consensus group that stores the placement map.
pub(crate) const PLACEMENT_GROUP: u32 = 0;

/// The id of the keyspace `default`.
pub(crate) const DEFAULT_ID: KeyspaceId = KeyspaceId(0);

/// The shards of one keyspace that is replicated by consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shards {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) count: u32,
    /// Set if the shards are key ranges, to the number of the first. A range has keys of all hash slots.
    pub(crate) first_range: Option<u16>,
}

/// Identifies a store. A key range has its own, and the shards of any other keyspace share one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoreId {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) range: Option<u16>,
}

impl From<KeyspaceId> for StoreId {
    fn from(keyspace: KeyspaceId) -> StoreId {
        StoreId { keyspace, range: None }
    }
}

impl StoreId {
    /// Returns the store of a group, given which stores exist.
    #[inline]
    pub(crate) fn of(group: u32, exists: impl Fn(StoreId) -> bool) -> StoreId {
        let shared = StoreId::from(keyspace_of(group));
        match shared.keyspace == DEFAULT_ID || exists(shared) {
            true => shared,
            false => StoreId { range: shard_of(group).map(|id| id.shard), ..shared },
        }
    }
}

impl Shards {
    pub(crate) fn by_hash(keyspace: KeyspaceId, count: u32) -> Shards {
        Shards { keyspace, count, first_range: None }
    }

    pub(crate) fn one_range(keyspace: KeyspaceId, range: u16) -> Shards {
        Shards { keyspace, count: 1, first_range: Some(range) }
    }

    pub(crate) fn of_default(count: u32) -> Shards {
        Shards::by_hash(DEFAULT_ID, count)
    }

    /// A node keeps its whole copy of a multi-master keyspace in one private group.
    pub(crate) fn of(entry: &KeyspaceEntry) -> Shards {
        let count = if entry.mode == Mode::MultiMaster { 1 } else { entry.shards.len() as u32 };
        let first_range = (entry.partitioner == Partitioner::Range).then_some(0);
        Shards { keyspace: entry.id, count, first_range }
    }

    pub(crate) fn are_ranges(self) -> bool {
        self.first_range.is_some()
    }

    /// Divides the shards by their store.
    pub(crate) fn by_store(self) -> impl Iterator<Item = Shards> {
        let ranges = self.first_range.map_or(0..0, |first| first..first + self.count as u16);
        let ranges = ranges.map(move |range| Shards::one_range(self.keyspace, range));
        ranges.chain((!self.are_ranges()).then_some(self))
    }

    /// Returns the store of the first shard.
    pub(crate) fn store(self) -> StoreId {
        StoreId { keyspace: self.keyspace, range: self.first_range }
    }

    /// Returns the numbers of the shards' groups.
    pub(crate) fn groups(self) -> Range<u32> {
        let first = (u32::from(self.keyspace.0) << 16) + 1 + self.first_range.map_or(0, u32::from);
        first..first + self.count
    }

    /// Returns the group that owns a hash slot in the shards' store.
    pub(crate) fn group_of(self, slot: u16) -> u32 {
        self.groups().start + u32::from(self.layout().shard_of(slot))
    }

    /// Returns the hash slots of a group. They are empty unless it is one of these shards.
    pub(crate) fn slots_of(self, group: u32) -> Range<u16> {
        if !self.groups().contains(&group) {
            return 0..0;
        } else if self.are_ranges() {
            return 0..SLOT_COUNT;
        }
        self.layout().slots_of((group - self.groups().start) as u16)
    }

    /// A dropped keyspace has no shards.
    #[inline]
    fn layout(self) -> SlotLayout {
        SlotLayout::equal(self.count.max(1) as usize)
    }
}

/// Returns the keyspace of a group. The placement group counts as part of `default`.
pub(crate) fn keyspace_of(group: u32) -> KeyspaceId {
    KeyspaceId((group >> 16) as u16)
}

/// Returns the shard that a group replicates, or `None` for the placement group.
pub(crate) fn shard_of(group: u32) -> Option<ShardId> {
    Some(ShardId { keyspace: keyspace_of(group), shard: (group as u16).checked_sub(1)? })
}

/// The inverse of `shard_of`.
pub(crate) fn group_of(id: ShardId) -> u32 {
    (u32::from(id.keyspace.0) << 16) + u32::from(id.shard) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_belongs_to_exactly_one_group() {
        for (id, count) in [(0, 1), (0, 3), (0, 64), (0, 1000), (0, 4096), (1, 7), (u16::MAX, 256)]
        {
            let shards = Shards::by_hash(KeyspaceId(id), count);
            let mut next = 0;
            for (shard, group) in (0..).zip(shards.groups()) {
                assert_eq!(shard_of(group), Some(ShardId { keyspace: KeyspaceId(id), shard }));
                let slots = shards.slots_of(group);
                assert_eq!(slots.start, next, "group {group} of {count}");
                assert!(slots.clone().all(|slot| shards.group_of(slot) == group));
                next = slots.end;
            }
            assert_eq!(next, SLOT_COUNT);
            assert!(shards.slots_of(PLACEMENT_GROUP).is_empty());
        }
    }
}
