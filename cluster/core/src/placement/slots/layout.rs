//! Divides the hash slots among the shards of a keyspace.
//!
//! **Invariant.** Each shard has one interval of at least one slot, and each slot has one shard.

use core::ops::Range;

use super::SLOT_COUNT;

/// The hash slots of each shard of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotLayout {
    shard_count: u16,
}

impl SlotLayout {
    /// Divides the slots as equally as possible, in the order of the shards. Panics unless each shard gets one.
    #[inline]
    pub fn equal(shard_count: usize) -> SlotLayout {
        assert!((1..=SLOT_COUNT.into()).contains(&shard_count), "a layout has 1 to 16,384 shards");
        SlotLayout { shard_count: shard_count as u16 }
    }

    /// Returns the number of shards.
    pub fn shard_count(&self) -> u16 {
        self.shard_count
    }

    /// Returns the shard that owns a hash slot.
    #[inline]
    pub fn shard_of(&self, slot: u16) -> u16 {
        (u32::from(slot) * u32::from(self.shard_count) / u32::from(SLOT_COUNT)) as u16
    }

    /// Returns the shards that own any of these hash slots, of which there must be at least one.
    pub fn shards_of(&self, slots: Range<u16>) -> Range<u16> {
        self.shard_of(slots.start)..self.shard_of(slots.end - 1) + 1
    }

    /// Returns the hash slots of a shard. Panics if the shard does not exist.
    pub fn slots_of(&self, shard: u16) -> Range<u16> {
        assert!(shard < self.shard_count, "shard {shard} is out of range");
        let first = |shard: u16| {
            (u32::from(shard) * u32::from(SLOT_COUNT)).div_ceil(self.shard_count.into()) as u16
        };
        first(shard)..first(shard + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_one_shard_and_the_sizes_differ_by_at_most_one() {
        for count in [1, 3, 7, 64, 256, 1_000, SLOT_COUNT] {
            let layout = SlotLayout::equal(count.into());
            let mut next = 0;
            for shard in 0..count {
                let slots = layout.slots_of(shard);
                assert_eq!(slots.start, next, "shard {shard} of {count}");
                assert!(slots.len().abs_diff((SLOT_COUNT / count).into()) <= 1);
                assert!(slots.clone().all(|slot| layout.shard_of(slot) == shard));
                next = slots.end;
            }
            assert_eq!(next, SLOT_COUNT);
        }
    }
}
