//! The spill table: encodes the value pointer of a spilled key in 39 bits. Keys with similar
//! pointers share a group, which holds the common fields.
//!
//! ```text
//! address  39       1        never set in an item's address
//!          38 … 22  group    ─► segment, its 64 MiB window, operation index, largest record size,
//!                              whether its keys expire, their type
//!          21 …  0  granule  the record starts within these 16 bytes
//! ```
//!
//! Invariant: like a value pointer, an address always identifies one value of one key. A group's
//! `live` is its keys' part of the segment usage table's entry for that segment.

use std::collections::BTreeMap;

use super::item::{Header, ValuePointer};
use super::segment_usage::Live;
use super::spilled_expiries::SpilledExpiries;
use crate::ValueType;
use crate::index::ItemAddress;
use crate::location::{ApproximateLocation, GRANULE_SIZE};

const GRANULE_BITS: u32 = 22;
const GROUP_BITS: u32 = 17;
/// All item addresses of a log-backed store are below this.
pub(super) const FIRST_ADDRESS: u64 = 1 << (GRANULE_BITS + GROUP_BITS);
/// Memory per group, including its entry in a half-full B-tree.
const GROUP_BYTES: u64 = (size_of::<SpillGroup>() + 2 * size_of::<(GroupKey, u32)>()) as u64;
/// Records up to this size in bytes share a size class. Larger records share one with sizes within
/// a factor of four.
const SMALL_SIZE_MAX: u32 = 1024;

/// The spill groups of a store.
#[derive(Default)]
pub(super) struct SpillTable {
    groups: Vec<SpillGroup>,
    numbers: BTreeMap<GroupKey, u32>,
    /// Numbers of groups without keys.
    vacant: Vec<u32>,
    /// Number of spilled keys.
    len: usize,
    expiries: SpilledExpiries,
}

#[derive(Clone, Copy)]
struct SpillGroup {
    group_key: GroupKey,
    /// Size of the largest record in the group, in bytes. A reload reads this much.
    size_max: u32,
    /// Size of the largest value, which differs if the record is compressed or holds several
    /// values.
    value_size_max: u32,
    live: Live,
}

/// The pointer fields that the keys of a group share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    segment: u32,
    operation: u32,
    window: u8,
    class: u8,
    expires: bool,
    value_type: u8,
}

impl GroupKey {
    fn of(
        ValuePointer { location, operation }: ValuePointer,
        expires: bool,
        value_type: u8,
    ) -> GroupKey {
        let window = ((location.offset / GRANULE_SIZE) >> GRANULE_BITS) as u8;
        let class = ((location.size.max(SMALL_SIZE_MAX) - 1).ilog2() / 2) as u8;
        GroupKey { segment: location.segment, operation, window, class, expires, value_type }
    }
}

impl SpillTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of groups that can still be created.
    pub(super) fn left(&self) -> usize {
        (1 << GROUP_BITS) - self.numbers.len()
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.groups.len() as u64 * GROUP_BYTES + self.expiries.bytes()
    }

    pub(super) fn expiries(&self) -> &SpilledExpiries {
        &self.expiries
    }

    pub(super) fn expiries_mut(&mut self) -> &mut SpilledExpiries {
        &mut self.expiries
    }

    /// Adds a key and returns its address. Returns `None` if the key needs a new group and none is
    /// available.
    pub(super) fn put(&mut self, header: &Header) -> Option<ItemAddress> {
        let pointer = header.pointer;
        assert!(GRANULE_SIZE <= pointer.location.size, "at most one value starts in a granule");
        let group_key =
            GroupKey::of(pointer, header.expires_at_ms != 0, header.value_type.to_byte());
        let number = self.numbers.get(&group_key).copied().or_else(|| self.open(group_key))?;
        let group = &mut self.groups[number as usize];
        group.size_max = group.size_max.max(pointer.location.size);
        group.value_size_max = group.value_size_max.max(header.value_size);
        group.live.add(Live::of(header));
        self.len += 1;
        if group_key.expires {
            self.expiries.add(group_key.segment, header.expires_at_ms);
        }
        Some(ItemAddress(FIRST_ADDRESS | u64::from(number) << GRANULE_BITS | granule_of(pointer)))
    }

    fn open(&mut self, group_key: GroupKey) -> Option<u32> {
        let group = SpillGroup { group_key, size_max: 0, value_size_max: 0, live: Live::default() };
        if self.vacant.is_empty() && self.groups.len() < 1 << GROUP_BITS {
            self.vacant.push(self.groups.len() as u32);
            self.groups.push(group);
        }
        let number = self.vacant.pop()?;
        self.groups[number as usize] = group;
        self.numbers.insert(group_key, number);
        Some(number)
    }

    /// Removes a key that had contributed `live`, or the group's average if that is unknown.
    /// Returns its segment and the amount to subtract there. The group's last key takes the
    /// remainder, which corrects earlier estimates.
    pub(super) fn take(&mut self, address: ItemAddress, live: Option<Live>) -> (u32, Live) {
        let (number, _) = split(address);
        let group = &mut self.groups[number];
        let Live { bytes, index_bytes, count } = group.live;
        let taken = match live.filter(|_| 1 < count) {
            Some(live) => Live {
                bytes: live.bytes.min(bytes),
                index_bytes: live.index_bytes.min(index_bytes),
                count: 1,
            },
            None => Live { bytes: bytes / count, index_bytes: index_bytes / count, count: 1 },
        };
        group.live.subtract(taken);
        let group_key = group.group_key;
        self.len -= 1;
        if group_key.expires {
            self.expiries.remove(group_key.segment);
        }
        if self.len == 0 {
            *self = SpillTable::default();
        } else if count == 1 {
            self.numbers.remove(&group_key);
            self.vacant.push(number as u32);
        }
        (group_key.segment, taken)
    }

    /// Returns whether `address` encodes this pointer.
    pub(super) fn has_pointer(&self, address: ItemAddress, pointer: ValuePointer) -> bool {
        let (number, granule) = split(address);
        let group_key = self.groups[number].group_key;
        granule == granule_of(pointer)
            && group_key == GroupKey::of(pointer, group_key.expires, group_key.value_type)
    }

    /// Returns whether the key at `address` has an expiry time.
    pub(super) fn expires(&self, address: ItemAddress) -> bool {
        self.groups[split(address).0].group_key.expires
    }

    pub(super) fn value_type(&self, address: ItemAddress) -> ValueType {
        ValueType::from_byte(self.groups[split(address).0].group_key.value_type)
    }

    /// Returns the approximate location of the record, the operation index, and an upper bound on
    /// the value size.
    pub(super) fn locate(&self, address: ItemAddress) -> (ApproximateLocation, u32, u32) {
        let (number, granule) = split(address);
        let SpillGroup { group_key, size_max, value_size_max, .. } = self.groups[number];
        let offset = (u32::from(group_key.window) << GRANULE_BITS | granule as u32) * GRANULE_SIZE;
        (
            ApproximateLocation { segment: group_key.segment, offset, size_max },
            group_key.operation,
            value_size_max,
        )
    }
}

fn granule_of(pointer: ValuePointer) -> u64 {
    u64::from(pointer.location.offset / GRANULE_SIZE) & ((1 << GRANULE_BITS) - 1)
}

fn split(address: ItemAddress) -> (usize, u64) {
    (((address.0 - FIRST_ADDRESS) >> GRANULE_BITS) as usize, address.0 & ((1 << GRANULE_BITS) - 1))
}
