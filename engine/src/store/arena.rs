//! The arena that holds items: 64 KiB segments, filled from the front and linked into chains
//! by age.
//!
//! ```text
//! chain   oldest ─► segment ─► segment ─► … ─► newest
//!         [consumed|item|item|dead|item…]      [item|item|… unused]
//!                  ▲ tail: next eviction candidate           ▲ new items go here
//! ```
//!
//! One allocation per item would cost 24 bytes and leave gaps that only items of the same size
//! could fill. Here items are contiguous and their age order is implicit. `compact` removes dead
//! items one segment at a time and preserves that order. A large item gets its own segment.
//!
//! Invariant: a chain's `bytes` counts every byte from its tail to its end, including dead ones. At
//! most `SLACK_BYTES` more is allocated.

use super::item::{self, Header};
use super::{Tier, relocation, spill_table};
use crate::ValueType;
use crate::bugs::{Bug, planted};
use crate::index::ItemAddress;

/// Capacity of a segment in bytes, unless it holds one large item.
const SEGMENT_BYTES: usize = 64 * 1024;
/// An item larger than this gets a segment of its own.
const SHARED_ITEM_BYTES_MAX: usize = 8 * 1024;
/// Maximum allocated memory that no chain's `bytes` counts. Per chain, it covers the unused end of
/// the newest segment, the consumed part of the oldest, and the source and output of `compact`.
/// No store uses all chains.
pub(super) const SLACK_BYTES: u64 = (QUEUES.len() as u64 - 1) * 4 * SEGMENT_BYTES as u64;
/// Limits on the search for a segment to compact.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    /// At least one part in this many of the segment must be dead.
    pub(super) parts: u32,
    /// Maximum number of segments examined.
    pub(super) scan_max: u32,
}

/// The unit of the largest allocations, in bytes.
const SLICE: usize = 64 << 10;
const OFFSET_BITS: u32 = 16;
const NONE: u32 = u32::MAX;

/// Segment numbers take the remaining bits of a 40-bit address. Even with only large items that
/// allows 128 GiB, or half of that where spilled keys use the upper half of the address space.
const SEGMENT_COUNT_MAX: usize = 1 << 24;
/// Segment numbers reserved for items that must move, and for an item inserted before eviction
/// runs.
pub(super) const SEGMENTS_KEPT: usize = 1 << 10;

const _: () = assert!(SEGMENT_BYTES == 1 << OFFSET_BITS);

/// The chain that holds an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    /// The probationary queue for new items, if the policy uses one.
    Young = 0,
    /// All other items with values.
    Main = 1,
    /// Keys whose values are only in the log. They are never evicted but may be spilled.
    Keys = 2,
    /// Like `Keys`, but never spilled.
    Volatile = 3,
    /// The items of a `MemoryOnly` store that its policy never evicts. See `sparing`.
    Spared = 4,
}

/// All queues.
pub(super) const QUEUES: [Queue; 5] =
    [Queue::Young, Queue::Main, Queue::Keys, Queue::Volatile, Queue::Spared];

/// The memory that holds a store's items.
pub(super) struct Arena {
    tier: Tier,
    segments: Vec<Segment>,
    /// Unused segment numbers.
    vacant: Vec<u32>,
    segment_count_max: usize,
    chains: [Chain; QUEUES.len()],
    /// The latest time that the caller has given, or 0.
    now_us: u64,
}

struct Segment {
    items: Vec<u8>,
    queue: Queue,
    /// The segment accepts no more items.
    is_closed: bool,
    /// Bytes lost to the unused end of the segment or to allocator rounding.
    waste: u32,
    /// Length of the prefix that eviction has passed.
    consumed: u32,
    /// Dead bytes after that prefix.
    dead: u32,
    older: u32,
    newer: u32,
    /// When its newest item entered the queue.
    entered_us: u64,
}

#[derive(Clone, Copy)]
struct Chain {
    oldest: u32,
    newest: u32,
    /// Bytes from the consumed prefix to the end of each segment, including waste.
    bytes: u64,
    /// Bytes of dead items.
    dead: u64,
    /// Number of live items.
    len: usize,
    /// `cursor` is the segment that `compact` examines next, and `output` is the one that it fills.
    cursor: u32,
    output: u32,
}

const EMPTY: Chain =
    Chain { oldest: NONE, newest: NONE, bytes: 0, dead: 0, len: 0, cursor: NONE, output: NONE };

impl Queue {
    /// Returns the queue for a key without its value.
    pub(super) fn without_value(header: &Header, is_spill_extended: bool) -> Queue {
        let Header { value_type, expires_at_ms, .. } = *header;
        let may_spill = if is_spill_extended {
            // The store looks for these keys itself, so they must be in memory.
            !(value_type.has_chunks() || value_type.is_hidden() || value_type.has_timer())
        } else {
            value_type == ValueType::STRING && expires_at_ms == 0
        };
        if may_spill { Queue::Keys } else { Queue::Volatile }
    }

    pub(super) fn has_values(self) -> bool {
        matches!(self, Queue::Young | Queue::Main | Queue::Spared)
    }
}

impl Arena {
    pub(super) fn new(tier: Tier) -> Arena {
        let segments = Vec::new();
        let vacant = Vec::new();
        let segment_count_max = match tier {
            Tier::MemoryOnly => SEGMENT_COUNT_MAX,
            Tier::BackedByLog => (spill_table::FIRST_ADDRESS >> OFFSET_BITS) as usize,
        };
        Arena { tier, segments, vacant, segment_count_max, chains: [EMPTY; _], now_us: 0 }
    }

    /// Sets the time at which further items enter their queues. The first call also dates the existing ones.
    pub(super) fn set_time(&mut self, now_us: u64) {
        if self.now_us == 0 {
            self.segments.iter_mut().for_each(|segment| segment.entered_us = now_us);
        }
        self.now_us = now_us;
    }

    /// Returns a time by which the oldest live item of a chain had entered it.
    pub(super) fn oldest_entered_us(&self, queue: Queue) -> Option<u64> {
        let mut segment = self.segments.get(self.chains[queue as usize].oldest as usize)?;
        while segment.dead == segment.used() {
            segment = self.segments.get(segment.newer as usize)?;
        }
        Some(segment.entered_us)
    }

    /// Returns a time by which an item had entered its chain.
    pub(super) fn entered_us(&self, address: ItemAddress) -> u64 {
        self.segments[split(address).0 as usize].entered_us
    }

    /// Empties the arena. The result frees one segment at a time.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ()> + use<> {
        std::mem::replace(self, Arena::new(self.tier)).segments.into_iter().map(drop)
    }

    /// Returns the number after the highest segment number.
    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the live items of a chain, oldest first.
    pub(super) fn items_by_age(&self, queue: Queue) -> impl Iterator<Item = ItemAddress> {
        let segment = |number: u32| (number != NONE).then_some(number as usize);
        let oldest = segment(self.chains[queue as usize].oldest);
        let numbers = std::iter::successors(oldest, move |it| segment(self.segments[*it].newer));
        numbers.flat_map(|number| self.items_in(number))
    }

    /// Returns the live items of a segment, which may be vacant.
    pub(super) fn items_in(&self, number: usize) -> Vec<ItemAddress> {
        let segment = &self.segments[number];
        let mut addresses = Vec::new();
        let mut offset = segment.consumed as usize;
        if segment.items.len() <= offset + segment.dead as usize {
            return addresses;
        }
        while offset < segment.items.len() {
            let header = Header::read(self.tier, &segment.items[offset..]);
            if !header.is_dead {
                addresses.push(join(number as u32, offset));
            }
            offset += header.stored_size(segment.queue.has_values());
        }
        addresses
    }

    /// Moves a segment, which may be vacant, to a new allocation. Returns the work done.
    pub(super) fn relocate(&mut self, number: usize) -> usize {
        relocation::relocate(&mut self.segments[number].items)
    }

    /// Reduces the number of available segment numbers.
    #[cfg(test)]
    pub(super) fn limit_segments(&mut self, segment_count_max: usize) {
        self.segment_count_max = segment_count_max;
    }

    /// Returns whether segment numbers are running out, which requires eviction even with free
    /// memory.
    pub(super) fn is_out_of_addresses(&self) -> bool {
        let used = self.segments.len() - self.vacant.len();
        self.segment_count_max - SEGMENTS_KEPT < used
    }

    /// Returns the size of a chain in bytes, including dead items.
    pub(super) fn bytes(&self, queue: Queue) -> u64 {
        self.chains[queue as usize].bytes
    }

    /// Returns the dead bytes of a chain.
    pub(super) fn dead(&self, queue: Queue) -> u64 {
        self.chains[queue as usize].dead
    }

    /// Returns the dead bytes of all chains.
    pub(super) fn dead_bytes(&self) -> u64 {
        self.chains.iter().map(|chain| chain.dead).sum()
    }

    /// Returns the number of live items in a chain.
    pub(super) fn len(&self, queue: Queue) -> usize {
        self.chains[queue as usize].len
    }

    /// Returns whether an index address refers to an item rather than a spilled key.
    pub(super) fn has(&self, address: ItemAddress) -> bool {
        (split(address).0 as usize) < self.segments.len()
    }

    /// Returns the number of items whose value is in memory and may be evicted.
    pub(super) fn resident_len(&self) -> usize {
        self.len(Queue::Young) + self.len(Queue::Main)
    }

    /// Returns the allocated bytes. Takes time linear in the number of segments.
    pub(super) fn allocated(&self) -> u64 {
        self.segments.iter().map(|segment| segment.items.capacity() as u64).sum()
    }

    /// Returns the bytes of an item and the rest of its segment.
    pub(super) fn item(&self, address: ItemAddress) -> &[u8] {
        let (number, offset) = split(address);
        &self.segments[number as usize].items[offset..]
    }

    /// The mutable version of `item`.
    pub(super) fn item_mut(&mut self, address: ItemAddress) -> &mut [u8] {
        let (number, offset) = split(address);
        &mut self.segments[number as usize].items[offset..]
    }

    /// Returns the queue that holds an item.
    pub(super) fn queue(&self, address: ItemAddress) -> Queue {
        self.segments[split(address).0 as usize].queue
    }

    /// Adds an item of `size` bytes as the newest of its chain; `write` appends it.
    pub(super) fn push(
        &mut self,
        queue: Queue,
        size: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> ItemAddress {
        let number = self.segment_for(queue, size);
        self.chains[queue as usize].add(size);
        let Segment { items, entered_us, .. } = &mut self.segments[number as usize];
        *entered_us = self.now_us;
        let offset = items.len();
        write(items);
        assert!(items.len() == offset + size, "the item has the announced size");
        join(number, offset)
    }

    /// Replaces the newest item of a chain with one of `size` bytes at the same address; `write` appends it. Returns
    /// `false` and changes nothing for any other item, or if the new one does not fit.
    pub(super) fn replace_newest(
        &mut self,
        address: ItemAddress,
        size: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let (number, offset) = split(address);
        let segment = &mut self.segments[number as usize];
        let chain = &mut self.chains[segment.queue as usize];
        if number != chain.newest || segment.is_closed || SHARED_ITEM_BYTES_MAX < size {
            return false;
        }
        let header = Header::read(self.tier, &segment.items[offset..]);
        let old_size = header.stored_size(segment.queue.has_values());
        let is_last = offset + old_size == segment.items.len();
        if !is_last || SHARED_ITEM_BYTES_MAX < old_size || old_size + segment.remaining() < size {
            return false;
        }
        segment.items.truncate(offset);
        write(&mut segment.items);
        assert!(segment.items.len() == offset + size, "the item has the announced size");
        chain.bytes = chain.bytes + size as u64 - old_size as u64;
        true
    }

    /// Marks an item as dead, and frees its segment if no live item remains.
    pub(super) fn kill(&mut self, address: ItemAddress) {
        let (number, offset) = split(address);
        let segment = &mut self.segments[number as usize];
        let size =
            item::stored_size(self.tier, &segment.items[offset..], segment.queue.has_values());
        item::kill(&mut segment.items[offset..]);
        segment.dead += size as u32;
        let queue = segment.queue;
        let chain = &mut self.chains[queue as usize];
        chain.dead += size as u64;
        chain.len -= 1;
        if segment.dead == segment.used() {
            self.free(number);
        } else if chain.oldest == number && segment.consumed as usize == offset {
            let _next = self.oldest(queue);
        }
    }

    /// Returns the oldest live item of a chain, and consumes the dead items before it.
    pub(super) fn oldest(&mut self, queue: Queue) -> Option<ItemAddress> {
        loop {
            let Chain { oldest: number, newest, .. } = self.chains[queue as usize];
            let segment = self.segments.get(number as usize)?;
            if segment.used() == 0 {
                if number == newest && !segment.is_closed {
                    return None;
                }
                self.free(number);
                continue;
            }
            let offset = segment.consumed as usize;
            let header = Header::read(self.tier, &segment.items[offset..]);
            if !header.is_dead {
                return Some(join(number, offset));
            }
            self.consume(queue, header.stored_size(queue.has_values()));
        }
    }

    /// Advances the tail past the oldest item, which is dead.
    fn consume(&mut self, queue: Queue, size: usize) {
        let chain = &mut self.chains[queue as usize];
        let segment = &mut self.segments[chain.oldest as usize];
        segment.consumed += size as u32;
        segment.dead -= size as u32;
        chain.bytes -= size as u64;
        chain.dead -= size as u64;
    }

    /// Moves an item to the newest end of a chain and sets its usage. Returns its new address.
    pub(super) fn requeue(&mut self, address: ItemAddress, to: Queue, usage: u8) -> ItemAddress {
        let (number, offset) = split(address);
        let header = Header::read(self.tier, self.item(address));
        let size = header.stored_size(self.queue(address).has_values());
        let target = self.segment_for(to, size);
        self.chains[to as usize].add(size);
        self.segments[target as usize].entered_us = self.now_us;
        let at = self.segments[target as usize].items.len();
        if number == target {
            self.segments[number as usize].items.extend_from_within(offset..offset + size);
        } else {
            let items = std::mem::take(&mut self.segments[number as usize].items);
            self.segments[target as usize].items.extend_from_slice(&items[offset..offset + size]);
            self.segments[number as usize].items = items;
        }
        let new = join(target, at);
        item::set_usage(self.item_mut(new), usage);
        self.kill(address);
        new
    }

    /// Makes all items of one chain the newest of another. Their addresses stay.
    pub(super) fn append(&mut self, from: Queue, to: Queue) {
        assert!(from.has_values() == to.has_values(), "the items keep their layout");
        self.close_output(from);
        let moved = std::mem::replace(&mut self.chains[from as usize], EMPTY);
        if moved.oldest == NONE {
            return;
        }
        let mut number = moved.oldest;
        while number != NONE {
            self.segments[number as usize].queue = to;
            number = self.segments[number as usize].newer;
        }
        match self.chains[to as usize].newest {
            NONE => self.chains[to as usize].oldest = moved.oldest,
            newest => {
                self.close(newest);
                self.segments[newest as usize].newer = moved.oldest;
                self.segments[moved.oldest as usize].older = newest;
            }
        }
        let chain = &mut self.chains[to as usize];
        chain.newest = moved.newest;
        chain.bytes += moved.bytes;
        chain.dead += moved.dead;
        chain.len += moved.len;
    }

    /// Compacts one segment, if one qualifies under `effort`. Its live items move to a segment at
    /// the same position in the chain, and `moved` is called for each. Copies less than one
    /// segment. Returns `false` if there was nothing to do.
    pub(super) fn compact(
        &mut self,
        queue: Queue,
        effort: Effort,
        mut moved: impl FnMut(&[u8], ItemAddress, ItemAddress),
    ) -> bool {
        let Some(number) = self.next_to_compact(queue, effort) else { return false };
        let segment = &mut self.segments[number as usize];
        let items = std::mem::take(&mut segment.items);
        let entered_us = segment.entered_us;
        let mut offset = segment.consumed as usize;
        while offset < items.len() {
            let size = item::stored_size(self.tier, &items[offset..], queue.has_values());
            if !item::is_dead(&items[offset..]) {
                let item = &items[offset..offset + size];
                let output = self.output(queue, number, size);
                self.segments[output as usize].entered_us = entered_us;
                let target = &mut self.segments[output as usize].items;
                let new = join(output, target.len());
                target.extend_from_slice(item);
                let chain = &mut self.chains[queue as usize];
                chain.add(size);
                chain.len -= 1; // The copy replaces the old item.
                moved(item, join(number, offset), new);
            }
            offset += size;
        }
        self.segments[number as usize].items = items;
        // All live items have moved.
        let chain = &mut self.chains[queue as usize];
        let segment = &mut self.segments[number as usize];
        chain.dead += u64::from(segment.used() - segment.dead);
        segment.dead = segment.used();
        self.free(number);
        true
    }

    /// Returns the next segment to compact. The search cycles through the chain from oldest to
    /// newest.
    fn next_to_compact(&mut self, queue: Queue, effort: Effort) -> Option<u32> {
        for _ in 0..effort.scan_max {
            let chain = self.chains[queue as usize];
            let number = match chain.cursor {
                NONE => chain.oldest,
                cursor => cursor,
            };
            if number == NONE {
                return None;
            }
            let segment = &self.segments[number as usize];
            let newer = segment.newer;
            let worth = 0 < segment.dead && segment.used() / effort.parts <= segment.dead;
            if worth && number != chain.output {
                return Some(number);
            }
            if number != chain.output {
                self.close_output(queue);
            }
            // `NONE` after the newest segment restarts the search.
            self.chains[queue as usize].cursor = newer;
        }
        None
    }

    /// Returns an output segment with space for an item that `compact` moves out of segment
    /// `before`.
    fn output(&mut self, queue: Queue, before: u32, size: usize) -> u32 {
        let output = self.chains[queue as usize].output;
        if output != NONE {
            if size <= self.segments[output as usize].remaining() {
                return output;
            }
            self.close_output(queue);
        }
        let number = self.allocate(queue, SEGMENT_BYTES);
        self.link_before(number, before);
        self.chains[queue as usize].output = number;
        number
    }

    fn close_output(&mut self, queue: Queue) {
        let output = std::mem::replace(&mut self.chains[queue as usize].output, NONE);
        if output != NONE {
            // The segment is often far from full and its spare capacity would count as used. Copy
            // it, because the allocator ignores a request to shrink by less than half.
            let segment = &mut self.segments[output as usize];
            segment.items = segment.items.to_vec();
            segment.is_closed = true;
        }
    }

    /// Closes a segment and counts its unused end as waste.
    fn close(&mut self, number: u32) {
        let segment = &mut self.segments[number as usize];
        let remaining = segment.remaining();
        segment.is_closed = true;
        self.waste(number, remaining);
    }

    fn waste(&mut self, number: u32, size: usize) {
        let segment = &mut self.segments[number as usize];
        segment.waste += size as u32;
        self.chains[segment.queue as usize].bytes += size as u64;
    }

    /// Returns a segment with space for a new item: the newest if possible, otherwise a new one.
    fn segment_for(&mut self, queue: Queue, size: usize) -> u32 {
        let newest = self.chains[queue as usize].newest;
        let is_large = SHARED_ITEM_BYTES_MAX < size;
        if newest != NONE {
            if !is_large && size <= self.segments[newest as usize].remaining() {
                return newest;
            }
            if is_large {
                // Link it before the newest segment, which continues to be filled.
                let number = self.allocate(queue, size);
                self.link_before(number, newest);
                return number;
            }
            if !self.segments[newest as usize].is_closed {
                self.close(newest);
            }
        }
        let number = self.allocate(queue, if is_large { size } else { SEGMENT_BYTES });
        let segment = &mut self.segments[number as usize];
        (segment.older, segment.newer) = (newest, NONE);
        let chain = &mut self.chains[queue as usize];
        chain.newest = number;
        match newest {
            NONE => chain.oldest = number,
            older => self.segments[older as usize].newer = number,
        }
        number
    }

    /// Allocates a segment that is not yet linked into a chain.
    fn allocate(&mut self, queue: Queue, size: usize) -> u32 {
        let segment = Segment {
            items: Vec::with_capacity(size),
            queue,
            is_closed: false,
            waste: 0,
            consumed: 0,
            dead: 0,
            older: NONE,
            newer: NONE,
            entered_us: self.now_us,
        };
        let number = match self.vacant.pop() {
            Some(number) => {
                self.segments[number as usize] = segment;
                number
            }
            None => {
                assert!(
                    self.segments.len() < self.segment_count_max,
                    "eviction frees segment numbers in time"
                );
                self.segments.push(segment);
                self.segments.len() as u32 - 1
            }
        };
        self.waste(number, rounded(size) - size);
        number
    }

    fn link_before(&mut self, number: u32, newer: u32) {
        let older = std::mem::replace(&mut self.segments[newer as usize].older, number);
        let segment = &mut self.segments[number as usize];
        (segment.older, segment.newer) = (older, newer);
        let queue = segment.queue;
        match older {
            NONE => self.chains[queue as usize].oldest = number,
            older => self.segments[older as usize].newer = number,
        }
    }

    /// Frees a segment that has no live items.
    fn free(&mut self, number: u32) {
        let segment = &mut self.segments[number as usize];
        let queue = segment.queue;
        let used = segment.used();
        assert!(segment.dead == used, "a freed segment has no live items");

        let chain = &mut self.chains[queue as usize];
        chain.bytes -= u64::from(used + segment.waste);
        chain.dead -= u64::from(used);

        if number == chain.newest && !segment.is_closed && segment.items.capacity() == SEGMENT_BYTES
        {
            // Keep the allocation, because the next item would need a new segment at once.
            segment.items.clear();
            (segment.consumed, segment.dead) = (0, 0);
            if chain.cursor == number {
                chain.cursor = NONE;
            }
            return;
        }

        if !planted(Bug::BudgetLeak) {
            segment.items = Vec::new();
        }

        let older = segment.older;
        let newer = segment.newer;
        match newer {
            NONE => chain.newest = older,
            newer => self.segments[newer as usize].older = older,
        }
        let chain = &mut self.chains[queue as usize];
        match older {
            NONE => chain.oldest = newer,
            older => self.segments[older as usize].newer = newer,
        }

        if chain.cursor == number {
            chain.cursor = newer;
        }
        if chain.output == number {
            chain.output = NONE;
        }
        self.vacant.push(number);
    }
}

impl Chain {
    /// Counts a new item.
    fn add(&mut self, size: usize) {
        self.bytes += size as u64;
        self.len += 1;
    }
}

impl Segment {
    /// Returns the bytes of items that are not consumed.
    fn used(&self) -> u32 {
        self.items.len() as u32 - self.consumed
    }

    /// Returns the remaining capacity in bytes.
    fn remaining(&self) -> usize {
        if self.is_closed { 0 } else { self.items.capacity() - self.items.len() }
    }
}

/// Returns the bytes that an item of this size adds to a chain.
pub(super) fn taken_by(size: usize) -> usize {
    if SHARED_ITEM_BYTES_MAX < size { rounded(size) } else { size }
}

/// Returns the real size of an allocation with mimalloc 3. There are four size classes per power of
/// two, and allocations of one class share a page and its unused end: a 64 KiB page holds six 8 KiB
/// values with their keys. The largest allocations get their own pages plus one slice.
pub(super) fn rounded(size: usize) -> usize {
    let class = size_class(size);
    let page = match class >> 10 {
        ..=10 => SLICE,
        11..=80 => 8 * SLICE,
        81..=512 => 64 * SLICE,
        _ => return class + SLICE,
    };
    page / (page / class)
}

/// Returns the largest size that takes as much memory as this one.
pub(super) fn size_class(size: usize) -> usize {
    let step = if 8 * SLICE < size { SLICE } else { 1 << size.max(4).ilog2() >> 2 };
    (size.max(1) + step - 1) & !(step - 1)
}

fn join(number: u32, offset: usize) -> ItemAddress {
    ItemAddress(u64::from(number) << OFFSET_BITS | offset as u64)
}

fn split(address: ItemAddress) -> (u32, usize) {
    ((address.0 >> OFFSET_BITS) as u32, address.0 as usize & (SEGMENT_BYTES - 1))
}

#[cfg(test)]
mod tests;
