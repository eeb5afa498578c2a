//! The chunks of the large values of a `MemoryOnly` store.
//!
//! A root (see `ValueType`) starts with the id of its *chunk table*. The table counts towards the root's
//! eviction queue, and is freed when the root is removed or replaced.
//!
//! To change a table, the caller opens it, edits its chunks, and puts a root with its id. That may be
//! under another key, if the former root is removed too.
//!
//! Invariant: a table is either open or has a root. Only `remove_table` frees an open one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::arena::{QUEUES, Queue, rounded, size_class};
use super::item::Header;
use super::{Evicted, Store, Tier, Value};
use crate::ValueType;
use crate::index::{ItemAddress, Tag};

/// The memory of one chunk's entries in a table, in bytes, when that is about 60% full.
const ENTRY_BYTES: u64 = 72;

/// An `EvictionListener` that also gets the value's type and, for a root, its table.
pub(crate) type TableEvictionListener =
    Box<dyn FnMut(&Evicted<'_>, ValueType, Option<&ChunkTable>)>;

/// The chunks of one value, by number.
#[derive(Default)]
pub struct ChunkTable {
    chunks: HashMap<u64, Vec<u8>, FixedState>,
    /// The keys of `chunks`.
    numbers: BTreeSet<u64>,
    bytes: u64,
    version: u64,
    /// The key of the latest root.
    key: Option<Box<[u8]>>,
    former_key: Option<Box<[u8]>>,
    /// The root's queue, or `None` while the table is open.
    queue: Option<Queue>,
}

/// Edits a table. It evicts nothing; see `Store::evict_to_budget`.
pub struct OpenTable<'a> {
    table: &'a mut ChunkTable,
    total_bytes: &'a mut u64,
}

#[derive(Default)]
pub(super) struct ChunkTables {
    all: BTreeMap<u64, ChunkTable>,
    open: BTreeSet<u64>,
    bytes: u64,
    /// The bytes of the tables with roots in each queue.
    queue_bytes: [u64; QUEUES.len()],
    /// The table whose root is being put. That put does not evict it.
    pub(super) protected: Option<u64>,
}

impl ChunkTable {
    /// The memory of a table without chunks, in bytes.
    pub const EMPTY_BYTES: u64 = 512;

    /// Returns the id in a value, if it is a root.
    #[inline]
    pub fn id_in(value: &[u8], value_type: ValueType) -> Option<u64> {
        value.first_chunk().filter(|_| value_type.has_chunks()).map(|id| u64::from_le_bytes(*id))
    }

    /// Returns the memory of a chunk of this size, in bytes.
    pub fn chunk_bytes(size: usize) -> u64 {
        rounded(size) as u64 + ENTRY_BYTES
    }

    #[inline]
    pub fn get(&self, number: u64) -> Option<&[u8]> {
        self.chunks.get(&number).map(Vec::as_slice)
    }

    /// Returns chunks with their numbers, in order.
    pub fn range(&self, numbers: Range<u64>) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        self.numbers.range(numbers).map(|number| (*number, &self.chunks[number][..]))
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of edits so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the key of the root, unless the table is open.
    pub fn key(&self) -> Option<&[u8]> {
        self.queue.and(self.key.as_deref())
    }

    /// Returns the key of the root before the latest, if that was another.
    pub fn former_key(&self) -> Option<&[u8]> {
        self.former_key.as_deref()
    }
}

impl OpenTable<'_> {
    pub fn table(&self) -> &ChunkTable {
        self.table
    }

    pub fn set_version(&mut self, version: u64) {
        self.table.version = version;
    }

    pub fn put(&mut self, number: u64, bytes: &[u8]) {
        let old = self.table.chunks.insert(number, join([bytes]));
        if old.is_none() {
            self.table.numbers.insert(number);
        }
        self.count(old.map(|chunk| chunk.len()), Some(bytes.len()));
    }

    /// Replaces a part of a chunk. Returns `false` if there is no such part.
    pub fn splice(&mut self, number: u64, part: Range<usize>, bytes: &[u8]) -> bool {
        let chunk = self.table.chunks.get_mut(&number);
        let Some(chunk) = chunk.filter(|it| it.get(part.clone()).is_some()) else { return false };
        let old = chunk.len();
        let new = chunk.len() - part.len() + bytes.len();
        if size_class(old) != size_class(new) {
            *chunk = join([&chunk[..part.start], bytes, &chunk[part.end..]]);
        } else {
            chunk.resize(old.max(new), 0);
            if old != new {
                chunk.copy_within(part.end..old, part.start + bytes.len());
            }
            chunk[part.start..][..bytes.len()].copy_from_slice(bytes);
            chunk.truncate(new);
        }
        self.count(Some(old), Some(new));
        true
    }

    /// Returns `false` if there is no such chunk.
    pub fn remove(&mut self, number: u64) -> bool {
        let ChunkTable { chunks, numbers, .. } = &mut *self.table;
        let Some(old) = chunks.remove(&number) else { return false };
        numbers.remove(&number);
        if 4 * chunks.len() < chunks.capacity() {
            chunks.shrink_to_fit();
        }

        self.count(Some(old.len()), None);
        true
    }

    fn count(&mut self, old_size: Option<usize>, new_size: Option<usize>) {
        self.table.version = self.table.version.wrapping_add(1);
        if old_size.map(size_class) != new_size.map(size_class) {
            let [old, new] = [old_size, new_size].map(|it| it.map_or(0, ChunkTable::chunk_bytes));
            self.resize(old, new);
        }
    }

    fn resize(&mut self, old: u64, new: u64) {
        self.table.bytes = self.table.bytes + new - old;
        *self.total_bytes = *self.total_bytes + new - old;
    }
}

impl Store {
    #[inline]
    pub fn table(&self, id: u64) -> Option<&ChunkTable> {
        self.tables.get(id).filter(|table| !self.has_flushed_root(table))
    }

    /// Returns the table of a key, if its value is a root.
    pub fn table_of(&self, slot: u16, key: &[u8]) -> Option<&ChunkTable> {
        self.table(self.table_id_at(self.find(slot, Tag::of(self.hash(key)), key)?)?)
    }

    /// Opens a table, and creates it if necessary.
    pub fn open_table(&mut self, id: u64) -> OpenTable<'_> {
        assert!(self.tier == Tier::MemoryOnly, "with a log, chunks are keys");
        if self.flushed.len() != 0 && self.table(id).is_none() {
            self.remove_table(id);
        }
        let ChunkTables { all, open, bytes, queue_bytes, .. } = &mut self.tables;
        let mut opened = OpenTable { table: all.entry(id).or_default(), total_bytes: bytes };
        match opened.table.queue.take() {
            Some(queue) => queue_bytes[queue as usize] -= opened.table.bytes,
            None if opened.table.bytes == 0 => opened.resize(0, ChunkTable::EMPTY_BYTES),
            None => return opened,
        }
        open.insert(id);
        opened
    }

    /// Returns a table if it is open.
    pub fn opened_table(&mut self, id: u64) -> Option<OpenTable<'_>> {
        let table = self.tables.all.get_mut(&id).filter(|table| table.queue.is_none())?;
        Some(OpenTable { table, total_bytes: &mut self.tables.bytes })
    }

    /// Returns the ids of the open tables.
    pub fn open_tables(&self) -> impl Iterator<Item = u64> {
        self.tables.open.iter().copied()
    }

    /// Frees a table, and removes its root.
    pub fn remove_table(&mut self, id: u64) {
        let Some(ChunkTable { key: Some(key), .. }) = self.tables.remove(id) else { return };
        let slot = (self.slot_of)(&key);
        let tag = Tag::of(self.hash(&key));
        if let Some(root) =
            self.find_item(slot, tag, &key).filter(|it| self.table_id_at(*it) == Some(id))
        {
            self.drop_key(slot, tag, root);
        }
    }

    /// Makes space for what open tables have grown by.
    pub fn evict_to_budget(&mut self) {
        self.evict();
    }

    /// Returns the memory that one table can have once all other keys are evicted, in bytes.
    pub fn table_bytes_max(&self) -> u64 {
        (self.memory_bytes_max - self.memory_bytes_max / 64).saturating_sub(self.policy.bytes())
    }

    pub fn set_table_eviction_listener(&mut self, listener: TableEvictionListener) {
        self.listener = Some(listener);
    }

    /// Returns the id in the item, if that is the root of a table.
    pub(super) fn table_id_at(&self, address: ItemAddress) -> Option<u64> {
        match self.found_typed(address) {
            (found, value_type)
                if let (Tier::MemoryOnly, Value::Memory(value)) = (self.tier, found.value) =>
            {
                ChunkTable::id_in(value, value_type)
            }
            _ => None,
        }
    }

    /// Gives an open table to the root that was just put.
    pub(super) fn close_table(&mut self, id: u64, key: &[u8], queue: Queue) {
        if !self.tables.open.remove(&id) {
            return;
        }
        let table = self.tables.all.get_mut(&id).expect("an open table exists");
        table.former_key = None;
        if table.key.as_deref() != Some(key) {
            table.former_key = table.key.replace(key.into());
            let old_size = table.former_key().map_or(0, <[u8]>::len);
            OpenTable { table, total_bytes: &mut self.tables.bytes }
                .resize(old_size as u64, key.len() as u64);
        }
        (table.queue, self.tables.protected) = (Some(queue), Some(id));
        self.tables.queue_bytes[queue as usize] += table.bytes;
    }

    /// Frees the table of a root that is about to be removed or replaced.
    pub(super) fn release_table(&mut self, root: ItemAddress, header: &Header) {
        let item = self.arena.item(root);
        if self.tier == Tier::MemoryOnly
            && let Some(id) = ChunkTable::id_in(header.value(item), header.value_type)
            && self.tables.get(id).and_then(ChunkTable::key) == Some(header.key(item))
        {
            self.tables.remove(id);
        }
    }

    /// Counts a table towards the queue to which its root has moved.
    pub(super) fn requeue_table(&mut self, root: ItemAddress) {
        let new = self.arena.queue(root);
        if let Some(table) = self.owned_table_id(root).and_then(|id| self.tables.all.get_mut(&id))
            && let Some(old) = table.queue.replace(new)
        {
            self.tables.queue_bytes[old as usize] -= table.bytes;
            self.tables.queue_bytes[new as usize] += table.bytes;
        }
    }

    /// Like `table_id_at`, unless the table is open or has got another root.
    pub(super) fn owned_table_id(&self, root: ItemAddress) -> Option<u64> {
        let id = self.table_id_at(root)?;
        (self.tables.get(id)?.key()? == self.key(root)).then_some(id)
    }

    #[inline]
    fn has_flushed_root(&self, table: &ChunkTable) -> bool {
        self.flushed.len() != 0
            && table.key().is_some_and(|key| self.peek((self.slot_of)(key), key).is_none())
    }

    #[inline]
    pub(super) fn is_protected(&self, address: ItemAddress) -> bool {
        self.tables.protected.is_some() && self.tables.protected == self.owned_table_id(address)
    }
}

impl ChunkTables {
    /// Visits the chunks from a table's id and a chunk's number on, until `visit` returns `false`. Returns where to
    /// continue. `visit` must keep each chunk's content.
    pub(super) fn visit_chunks(
        &mut self,
        (first_id, first_number): (u64, u64),
        mut visit: impl FnMut(&mut Vec<u8>) -> bool,
    ) -> Option<(u64, u64)> {
        let mut continues = true;
        for (&id, table) in self.all.range_mut(first_id..) {
            let start = if id == first_id { first_number } else { 0 };
            for number in table.numbers.range(start..) {
                if !continues {
                    return Some((id, *number));
                }
                continues = visit(table.chunks.get_mut(number).expect("a number has its chunk"));
            }
        }
        None
    }

    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(super) fn bytes_in(&self, queue: Queue) -> u64 {
        self.queue_bytes[queue as usize]
    }

    pub(super) fn get(&self, id: u64) -> Option<&ChunkTable> {
        self.all.get(&id)
    }

    /// Follows `Arena::append`.
    pub(super) fn append(&mut self, from: Queue, to: Queue) {
        for table in self.all.values_mut().filter(|table| table.queue == Some(from)) {
            table.queue = Some(to);
        }
        self.queue_bytes[to as usize] += std::mem::take(&mut self.queue_bytes[from as usize]);
    }

    /// Removes all tables. The result frees one chunk at a time.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ()> + use<> {
        let tables = std::mem::take(self).all.into_values();
        tables.flat_map(|table| table.chunks.into_values().map(drop).chain([()]))
    }

    fn remove(&mut self, id: u64) -> Option<ChunkTable> {
        let table = self.all.remove(&id)?;
        self.bytes -= table.bytes;
        match table.queue {
            Some(queue) => self.queue_bytes[queue as usize] -= table.bytes,
            None => _ = self.open.remove(&id),
        }
        Some(table)
    }
}

/// The chunk gets the whole allocation that the allocator would use anyway.
fn join<const N: usize>(parts: [&[u8]; N]) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(size_class(parts.iter().map(|part| part.len()).sum()));
    parts.iter().for_each(|part| chunk.extend_from_slice(part));
    chunk
}

#[cfg(test)]
mod tests;
