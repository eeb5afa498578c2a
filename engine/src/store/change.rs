//! Insertion, replacement, eviction and removal of items. Every step keeps the index, the arena and
//! the expiry entries consistent.

use super::arena::{Effort, Queue};
use super::deadlines::Deadlines;
use super::item::{self, Header};
use super::policy::{Decision, QueueSizes, Rule};
use super::{
    CHANCES_MAX, ChunkTable, DEAD_BYTES_MIN, DEAD_PARTS_MIN, Evicted, Eviction, Found, Live,
    QUEUES, RECLAIMED_COUNT_MAX, Removal, SLOTS_PER_GROUP, Store, Tier, URGENT, USUAL, Value,
};
use crate::ValueType;
use crate::bugs::{Bug, planted};
use crate::index::{ItemAddress, Tag, hash};

const LARGE_TABLE_BYTES: usize = 256 * 1024;
/// One request moves at most this many items to `Queue::Spared`, and leaves the rest to `shrink_step`.
pub(super) const SPARED_MOVES_MAX: usize = 2_048;

impl Store {
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        hash(key) & self.hash_mask
    }

    pub(super) fn find(&self, slot: u16, tag: Tag, key: &[u8]) -> Option<ItemAddress> {
        self.find_item(slot, tag, key).filter(|address| !self.is_flushed(slot, *address))
    }

    /// Like `find`, but also returns a flushed item.
    pub(super) fn find_item(&self, slot: u16, tag: Tag, key: &[u8]) -> Option<ItemAddress> {
        self.items(slot, tag)
            .find(|address| self.key(*address) == key || planted(Bug::TagTakenForKey))
    }

    /// Like `find`, but `None` means that the key is absent. Panics if the key may be spilled.
    pub(super) fn find_checked(&self, slot: u16, tag: Tag, key: &[u8]) -> Option<ItemAddress> {
        let address = self.find(slot, tag, key);
        if address.is_none() {
            self.assert_absent(slot, tag);
        }
        address
    }

    /// Returns the addresses of the unspilled keys with this tag.
    pub(super) fn items(&self, slot: u16, tag: Tag) -> impl Iterator<Item = ItemAddress> {
        self.index.candidates(slot, tag).filter(|address| self.arena.has(*address))
    }

    pub(super) fn key(&self, address: ItemAddress) -> &[u8] {
        item::key(self.tier, self.arena.item(address))
    }

    pub(super) fn header(&self, address: ItemAddress) -> Header {
        Header::read(self.tier, self.arena.item(address))
    }

    pub(super) fn found(&self, address: ItemAddress) -> Found<'_> {
        self.found_typed(address).0
    }

    pub(super) fn found_typed(&self, address: ItemAddress) -> (Found<'_>, ValueType) {
        let item = self.arena.item(address);
        let header = Header::read(self.tier, item);
        let value = match self.arena.queue(address) {
            Queue::Keys | Queue::Volatile => {
                Value::Log(header.pointer.location, header.pointer.operation)
            }
            Queue::Young | Queue::Main | Queue::Spared => Value::Memory(header.value(item)),
        };
        let Header { version, expires_at_ms, value_size, .. } = header;
        (Found { version, expires_at_ms, value, size: value_size }, header.value_type)
    }

    /// Records a use of an item. Writes one byte, and only if it changes.
    pub(super) fn used(&mut self, address: ItemAddress) {
        let item = self.arena.item_mut(address);
        let usage = self.policy.rule().used(item::usage(item));
        item::note_use(self.tier, item, usage);
    }

    /// Reports a lookup of a sampled key to the `auto` policy.
    pub(super) fn record_sampled_lookup(&mut self, hash: u64, address: Option<ItemAddress>) {
        if address.is_some_and(|address| self.arena.queue(address) == Queue::Spared) {
            return;
        }
        let resident = address.filter(|address| self.arena.queue(*address).has_values());
        let size = resident.map(|address| self.header(address).item_size(self.tier, true) as u32);
        // With `evict_some`, a full store can be far below its budget.
        let capacity =
            if self.sharing.has_evicted_early { self.bytes_used() } else { self.memory_bytes_max };
        self.policy.record_lookup(
            hash,
            size,
            self.arena.resident_len(),
            self.without_spared(capacity),
        );
    }

    /// Inserts a key, or replaces its item at `old`, and then evicts down to the budget.
    pub(super) fn upsert(
        &mut self,
        slot: u16,
        hash: u64,
        old: Option<ItemAddress>,
        mut header: Header,
        key: &[u8],
        value: Option<&[u8]>,
    ) {
        self.sharing.note_access();
        header.generation = self.flushed.generation(slot);
        let address = match old {
            None => {
                self.drop_if_flushed(slot, Tag::of(hash), key);
                self.insert(slot, hash, header, key, value)
            }
            Some(address) => self.replace(slot, hash, address, header, key, value),
        };
        if self.tier == Tier::MemoryOnly
            && let Some(id) = value.and_then(|root| ChunkTable::id_in(root, header.value_type))
        {
            self.close_table(id, key, self.arena.queue(address));
        }
        self.evict();
        self.tables.protected = None;
        self.compact_step();
    }

    /// Inserts a new key, and returns its item. `value` is `None` if only the log holds it.
    pub(super) fn insert(
        &mut self,
        slot: u16,
        hash: u64,
        header: Header,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> ItemAddress {
        let tag = Tag::of(hash);
        let queue = self.queue_for(hash, &header, value.is_some());
        let address = self.push(queue, &header, key, value);
        let _moved = self.index.insert(slot, tag, address);
        self.group_lens[usize::from(slot) / SLOTS_PER_GROUP] += 1;
        self.add_deadline(slot, tag, header.expires_at_ms);
        self.hidden.add(slot, key, header.value_type);
        if header.value_type.has_timer() {
            self.timers.add(slot, key, value);
        }
        if let Some(ordered_index) = &mut self.ordered_index {
            if !header.value_type.is_hidden() {
                ordered_index.insert(key);
            }
            self.ordered_data_bytes += header.data_size();
        }
        if self.tier == Tier::BackedByLog {
            self.segment_usage.add_value(&header);
            self.segment_usage.add_key(slot, key.len());
            self.disk_eviction.pass(Live::of(&header).bytes);
            if header.is_changed {
                self.segment_usage.changed(slot, tag, key.len());
            }
        }
        address
    }

    /// Replaces the value, version, expiry time and pointer of the key at `address`. Returns where its item is now.
    pub(super) fn replace(
        &mut self,
        slot: u16,
        hash: u64,
        address: ItemAddress,
        mut header: Header,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> ItemAddress {
        let tag = Tag::of(hash);
        let old = self.header(address);
        if old.value_type.has_chunks() {
            self.release_table(address, &old);
        }
        if old.value_type.is_hidden() != header.value_type.is_hidden() {
            self.drop_key(slot, tag, address);
            return self.insert(slot, hash, header, key, value);
        } else if old.value_type != header.value_type {
            self.hidden.remove(slot, key, old.value_type);
            self.hidden.add(slot, key, header.value_type);
        }
        if header.value_type.has_timer() {
            if value.is_some() || old.version != header.version {
                self.timers.add(slot, key, value);
            }
        } else if old.value_type.has_timer() {
            self.timers.set(slot, key, None);
        }
        if self.tier == Tier::MemoryOnly {
            header.is_changed = old.is_changed; // Keep the "was read" bit across overwrites.
        }
        let old_queue = self.arena.queue(address);
        let queue = match (old_queue, value.is_some()) {
            (Queue::Young | Queue::Main, true) if !self.spares(header.expires_at_ms) => old_queue,
            (_, is_resident) => self.queue_for(hash, &header, is_resident),
        };
        // The same version at a new location was moved by compaction, which is not a use.
        let is_moved = old.version == header.version && old.pointer != header.pointer;
        if old_queue.has_values() && value.is_some() && !is_moved {
            header.usage = self.policy.rule().used(old.usage);
        }
        if self.is_ordered() {
            self.ordered_data_bytes =
                self.ordered_data_bytes + header.data_size() - old.data_size();
        }
        if old.expires_at_ms != header.expires_at_ms {
            self.remove_deadline(slot, tag, old.expires_at_ms, address);
            self.add_deadline(slot, tag, header.expires_at_ms);
        }
        if self.tier == Tier::BackedByLog {
            self.segment_usage.remove_value(&old);
            self.segment_usage.add_value(&header);
            if header.is_changed && !old.is_changed {
                self.segment_usage.changed(slot, tag, key.len());
            }
        }

        let tier = self.tier;
        let size = header.item_size(tier, value.is_some());
        let value = value.unwrap_or_default();
        let write = |items: &mut Vec<u8>| header.write(tier, key, value, items);
        if queue == old_queue {
            let header_size = size - key.len() - value.len();
            // A key is often given its TTL or more elements right after its creation.
            if header.write_over(tier, header_size, &old, value, self.arena.item_mut(address))
                || self.arena.replace_newest(address, size, write)
            {
                return address;
            }
        }

        let new = self.arena.push(queue, size, write);
        let found = self.index.replace(slot, tag, address, new);
        assert!(found, "every item is in the index");
        self.arena.kill(address);
        new
    }

    pub(super) fn push(
        &mut self,
        queue: Queue,
        header: &Header,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> ItemAddress {
        let tier = self.tier;
        let size = header.item_size(tier, value.is_some());
        let value = value.unwrap_or_default();
        self.arena.push(queue, size, |items| header.write(tier, key, value, items))
    }

    fn queue_for(&mut self, hash: u64, header: &Header, is_resident: bool) -> Queue {
        if !is_resident {
            return Queue::without_value(header, self.is_spill_extended);
        } else if self.spares(header.expires_at_ms) {
            self.policy.admit_spared(self.value_count());
            return Queue::Spared;
        }
        self.policy.admit(hash, self.value_count())
    }

    fn sizes(&self) -> QueueSizes {
        QueueSizes { young: self.queue_bytes(Queue::Young), main: self.queue_bytes(Queue::Main) }
    }

    pub(super) fn add_deadline(&mut self, slot: u16, tag: Tag, expires_at_ms: u64) {
        if expires_at_ms != 0 {
            self.volatile += 1;
            self.deadlines.insert(expires_at_ms, slot, tag);
        }
    }

    /// Removes the expiry entry of the item at `address`, unless another key shares it.
    pub(super) fn remove_deadline(
        &mut self,
        slot: u16,
        tag: Tag,
        expires_at_ms: u64,
        address: ItemAddress,
    ) {
        if expires_at_ms == 0 {
            return;
        }
        self.volatile -= 1;
        let is_shared = self.items(slot, tag).any(|other| {
            other != address && {
                let other_ms = self.header(other).expires_at_ms;
                other_ms != 0 && Deadlines::is_same_time(other_ms, expires_at_ms)
            }
        });
        if !is_shared {
            self.deadlines.remove(expires_at_ms, slot, tag);
        }
    }

    pub(super) fn drop_key(&mut self, slot: u16, tag: Tag, address: ItemAddress) {
        let header = self.header(address);
        if header.value_type.has_chunks() {
            self.release_table(address, &header);
        }

        self.remove_deadline(slot, tag, header.expires_at_ms, address);
        let key = header.key(self.arena.item(address));
        self.hidden.remove(slot, key, header.value_type);
        if header.value_type.has_timer() {
            self.timers.set(slot, key, None);
        }

        if let Some(ordered_index) = &mut self.ordered_index {
            if !header.value_type.is_hidden() {
                ordered_index.remove(key);
            }
            self.ordered_data_bytes -= header.data_size();
        }
        if self.tier == Tier::BackedByLog {
            self.segment_usage.remove_value(&header);
            self.segment_usage.remove_key(slot, header.key_size as usize);
        }

        if self.is_flushed(slot, address) {
            // The flush has counted its removal.
            self.flushed.remove(slot);
            let found = self.index.remove(slot, tag, address);
            assert!(found, "every item is in the index");
        } else {
            if let Some(count) = self.removals.get_mut(usize::from(slot)) {
                *count = count.wrapping_add(1);
            }
            self.drop_word(slot, tag, address);
        }

        self.arena.kill(address);
    }

    pub(super) fn drop_word(&mut self, slot: u16, tag: Tag, address: ItemAddress) {
        let found = self.index.remove(slot, tag, address);
        assert!(found, "every key is in the index");
        self.group_lens[usize::from(slot) / SLOTS_PER_GROUP] -= 1;
    }

    /// Like `drop_key`, but counts an expiry if the key has expired.
    pub(super) fn drop_expired(&mut self, slot: u16, tag: Tag, address: ItemAddress, now_ms: u64) {
        let expires_at_ms = self.header(address).expires_at_ms;
        if expires_at_ms != 0 && expires_at_ms <= now_ms && !self.is_flushed(slot, address) {
            self.stats.expired += 1;
            self.notify_removed(address, Removal::Expired);
            self.lag.record(now_ms - expires_at_ms);
        }
        self.segment_usage.deleted(slot, item::key(self.tier, self.arena.item(address)));
        self.drop_key(slot, tag, address);
        self.compact_step();
    }

    /// Evicts until the store is within `enforced_bytes_max` or nothing more can be evicted.
    pub(super) fn evict(&mut self) {
        let mut chances = CHANCES_MAX;
        let spared_len_max = self.arena.len(Queue::Spared) + SPARED_MOVES_MAX;
        while self.is_over_budget() {
            if spared_len_max <= self.arena.len(Queue::Spared) {
                self.enforced_bytes_max = self.enforced_bytes_max.max(self.bytes_used());
                return;
            }
            if self.is_fragmented(DEAD_PARTS_MIN) && self.compact(USUAL) {
                continue;
            }
            // Growing the ghost queue takes many evictions, so that is left to `shrink_step`.
            let ghost_len = if self.is_shrinking() { 0 } else { self.arena.resident_len() };
            if self.evict_one(&mut chances, ghost_len).is_none() {
                return;
            }
        }
    }

    /// Returns whether eviction is needed.
    pub(super) fn is_over_budget(&self) -> bool {
        self.enforced_bytes_max < self.bytes_used() || self.arena.is_out_of_addresses()
    }

    /// Evicts one item or gives it a second chance. Returns the size of its key and value, or
    /// `None` if no item may be evicted. The ghost queue grows towards `ghost_len` keys.
    pub(super) fn evict_one(&mut self, chances: &mut usize, ghost_len: usize) -> Option<usize> {
        if self.drop_oldest_flushed() {
            return Some(0);
        } else if self.eviction == Eviction::None && self.tier == Tier::MemoryOnly {
            return None; // `fits` refuses writes instead.
        } else if let Some((slot, tag, address)) = self.expiring_first() {
            let size = self.header(address).data_size() as usize;
            if !self.drop_flushed_at(address) {
                self.evict_item(slot, tag, address);
            }
            return Some(size);
        }

        let next = self.sharing.turn_queue.unwrap_or_else(|| {
            self.policy.next(self.sizes(), self.without_spared(self.memory_bytes_max))
        });
        let other = if next == Queue::Main { Queue::Young } else { Queue::Main };
        let mut address = self.candidate(next).or_else(|| self.candidate(other))?;

        let mut rival = None;
        if matches!(self.policy.rule(), Rule::Lfu(_))
            && self.arena.queue(address) == Queue::Young
            && let Some(main) = self.arena.oldest(Queue::Main)
        {
            rival = Some(self.hash(self.key(main)));
            let Header { usage, expires_at_ms, .. } = self.header(main);
            if 0 < usage || self.spares(expires_at_ms) {
                // Process Main's oldest item first, because the rival must be an unused item.
                address = main;
            }
        }

        let queue = self.arena.queue(address);
        let key = self.key(address);
        let hash = self.hash(key);
        let slot = (self.slot_of)(key);
        let Header { usage, key_size, value_size, value_type, expires_at_ms, .. } =
            self.header(address);
        let table =
            value_type.has_chunks().then(|| self.table(self.owned_table_id(address)?)).flatten();
        let table_bytes = table.map_or(0, ChunkTable::bytes) as usize;
        let size = key_size as usize + value_size as usize + table_bytes;

        if self.spares(expires_at_ms) {
            self.requeue(slot, Tag::of(hash), address, Queue::Spared, usage);
            return Some(size);
        }
        let decision = match self.policy.examine(queue, usage, hash, rival, ghost_len) {
            Decision::Evict if self.is_protected(address) => Decision::Reinsert(Queue::Main, 0),
            decision => decision,
        };
        match decision {
            // A large table is too valuable to be evicted only because the chances are used up.
            Decision::Reinsert(queue, usage)
                if 0 < *chances
                    || LARGE_TABLE_BYTES <= table_bytes
                    || self.is_protected(address) =>
            {
                *chances = chances.saturating_sub(1);
                self.requeue(slot, Tag::of(hash), address, queue, usage);
            }
            Decision::Reinsert(..) | Decision::Evict => {
                self.evict_item(slot, Tag::of(hash), address)
            }
        }
        Some(size)
    }

    /// Makes an item the newest of a queue.
    fn requeue(&mut self, slot: u16, tag: Tag, address: ItemAddress, queue: Queue, usage: u8) {
        let new = self.arena.requeue(address, queue, usage);
        if self.tables.bytes() != 0 {
            self.requeue_table(new);
        }
        let found = self.index.replace(slot, tag, address, new);
        assert!(found, "every item is in the index");
    }

    fn evict_item(&mut self, slot: u16, tag: Tag, address: ItemAddress) {
        self.stats.evicted += 1;
        match self.tier {
            Tier::MemoryOnly => {
                self.notify_evicted(address);
                self.notify_removed(address, Removal::Evicted);
                self.drop_key(slot, tag, address);
            }
            Tier::BackedByLog => self.evict_value(slot, tag, address),
        }
    }

    /// Returns the oldest item of a queue, unless it would only be reinserted again and again.
    fn candidate(&mut self, queue: Queue) -> Option<ItemAddress> {
        let is_alone = queue == Queue::Main && self.arena.len(queue) == 1;
        self.arena.oldest(queue).filter(|address| !(is_alone && self.is_protected(*address)))
    }

    fn notify_removed(&mut self, address: ItemAddress, removal: Removal) {
        if let Some(listener) = &mut self.removal_listener {
            listener(item::key(self.tier, self.arena.item(address)), removal);
        }
    }

    /// Passes an item that is being evicted to the eviction listener.
    fn notify_evicted(&mut self, address: ItemAddress) {
        let id = self.listener.as_ref().and_then(|_| self.owned_table_id(address));
        let Some(listener) = &mut self.listener else { return };
        let item = self.arena.item(address);
        let header = Header::read(self.tier, item);
        listener(
            &Evicted {
                key: header.key(item),
                value: header.value(item),
                expires_at_ms: header.expires_at_ms,
                was_read: item::was_read(item),
            },
            header.value_type,
            id.and_then(|id| self.tables.get(id)),
        );
    }

    /// Evicts a key's value and keeps the key with its pointer.
    fn evict_value(&mut self, slot: u16, tag: Tag, address: ItemAddress) {
        let header = self.header(address);
        let mut key = std::mem::take(&mut self.scratch);
        key.clear();
        key.extend_from_slice(self.key(address));
        let queue = Queue::without_value(&header, self.is_spill_extended);
        let new = self.push(queue, &header, &key, None);
        self.scratch = key;
        let found = self.index.replace(slot, tag, address, new);
        assert!(found, "every item is in the index");
        self.arena.kill(address);
    }

    /// Performs one step of arena compaction if enough of the arena is dead. A few dead items are left alone unless
    /// memory is short, which a store that `may_fill_up` is earlier. Returns `false` if there was nothing to do.
    pub(super) fn compact_step(&mut self) -> bool {
        if !self.is_fragmented(DEAD_PARTS_MIN) {
            return false;
        }
        let enough = match self.may_fill_up() {
            true => self.memory_bytes_max / DEAD_PARTS_MIN * (DEAD_PARTS_MIN - 1),
            false => self.enforced_bytes_max,
        };
        let is_worthwhile = DEAD_BYTES_MIN <= self.arena.dead_bytes() || enough < self.bytes_used();
        is_worthwhile && self.compact(USUAL)
    }

    /// Removes flushed keys and compacts the arena, if that may free `bytes` bytes.
    pub fn reclaim(&mut self, bytes: u64) {
        let wanted = self.bytes_used().saturating_sub(bytes);
        self.reclaim_flushed(bytes);
        let dead = self.arena.dead_bytes();
        let mut compacted = 0;
        while bytes <= dead && wanted < self.bytes_used() && compacted < RECLAIMED_COUNT_MAX {
            if !self.compact(URGENT) {
                return;
            }
            compacted += 1;
        }
    }

    /// Returns whether at least one part in `parts` of the arena is dead.
    pub(super) fn is_fragmented(&self, parts: u64) -> bool {
        let dead = self.arena.dead_bytes();
        let bytes: u64 = QUEUES.map(|queue| self.arena.bytes(queue)).into_iter().sum();
        0 < dead && bytes <= dead * parts
    }

    /// Compacts one segment of the queue with the most dead bytes.
    pub(super) fn compact(&mut self, effort: Effort) -> bool {
        let dead = |queue: &Queue| self.arena.dead(*queue);
        let queue = QUEUES.into_iter().max_by_key(dead).expect("there are queues");
        let tier = self.tier;
        let slot_of = self.slot_of;
        let hash_mask = self.hash_mask;
        let index = &mut self.index;
        self.arena.compact(queue, effort, |item, old, new| {
            let key = item::key(tier, item);
            let tag = Tag::of(hash(key) & hash_mask);
            let found = planted(Bug::MoveNotIndexed) || index.replace(slot_of(key), tag, old, new);
            assert!(found, "every item is in the index");
        })
    }
}
