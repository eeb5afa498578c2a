//! A copy-on-write view of a shard's keys at one log index, which is read while writes continue.
//! Snapshots for lagging followers and backups both use it.
//!
//! ```text
//!  hash slots of the shard
//!  ├──── returned ─────┼────────────── remaining ─────────────┤
//!                      ▲ a write here first saves the key's pre-image
//! ```
//!
//! Nothing is copied up front. Keys are read from the index one hash slot at a time, and a large
//! slot in slices. Before a write changes a key in the remaining range, the view saves its
//! pre-image: the key, version, expiry and value pointer. Log records are immutable, so the value
//! can be read later, as long as the view's owner pins the log.
//!
//! **Invariant.** The view returns exactly the keys that the shard had at its log index. If that
//! can no longer be guaranteed, the view is invalidated and returns nothing more.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::scrub::Lost;
use evenkeel_engine::store::{Found, Rank, Store, Value};
use evenkeel_engine::{Location, ValueType};

use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::storage::Hold;

/// Upper bound on the bytes that any encoding of an entry needs in addition to its key and value.
const ENTRY_OVERHEAD: usize = 32;

/// Approximate memory use of a pre-image in addition to its key, in bytes.
const PRE_IMAGE_OVERHEAD: usize = 192;

/// Number of keys of one hash slot that are read from the index at a time. A `{tag}` may have
/// millions.
const SLICE_COUNT_MAX: usize = 4_096;

/// Maximum number of slices that one call of `next` examines, even if all their keys are newer than
/// the view.
const PART_SLICES_MAX: usize = 16;

/// One key as it was at the view's log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ViewEntry {
    pub(crate) slot: u16,
    pub(crate) key: Bytes,
    pub(crate) version: u64,
    pub(crate) expires_at_ms: u64,
    /// The size of the value, in bytes.
    pub(crate) size: u32,
    pub(crate) value_type: ValueType,
    pub(crate) pointer: (Location, u32),
    /// See `SnapshotView::keep_values`.
    pub(crate) value: Option<Bytes>,
}

/// An iterator over the keys that a shard had at one log index.
#[derive(Debug)]
pub(crate) struct SnapshotView {
    /// The log index of the last entry that the view includes.
    index: LogIndex,
    /// The hash slots that have not been read. In the first one, only the keys from `rank` on
    /// remain.
    remaining: RefCell<Range<u16>>,
    rank: Cell<Rank>,
    slice_count: usize,
    /// Entries of the current slice that have not been returned yet.
    buffered: RefCell<VecDeque<ViewEntry>>,
    /// The pre-images of changed keys in the remaining range, by hash slot and rank. A newly
    /// created key needs none, because versions above `index` are skipped.
    pre_images: RefCell<BTreeMap<(u16, Rank), Vec<ViewEntry>>>,
    pre_image_bytes: Cell<usize>,
    pre_image_bytes_max: usize,
    /// See `keep_values`.
    value_bytes_max: Cell<usize>,
    is_invalidated: Cell<bool>,
    /// Keeps the bucket that was last reloaded for this view in memory.
    hold: RefCell<Hold>,
}

impl ViewEntry {
    /// Describes this entry's value for a repair from another replica.
    pub(crate) fn to_lost(&self) -> Lost {
        let ViewEntry { slot, key, version, pointer, .. } = self;
        Lost { slot: *slot, key: key[..].into(), version: *version, pointer: *pointer }
    }
}

impl SnapshotView {
    /// Creates a view of these hash slots at `index`, which must be the last applied log index. The
    /// view must be added to `Group::views` before the next write is applied.
    pub(crate) fn new(
        index: LogIndex,
        slots: Range<u16>,
        pre_image_bytes_max: usize,
    ) -> SnapshotView {
        SnapshotView {
            index,
            remaining: RefCell::new(slots),
            rank: Cell::default(),
            slice_count: if buggify_at(BuggifyPoint::KeyByKey, "snapshot-slices") {
                1
            } else {
                SLICE_COUNT_MAX
            },
            buffered: RefCell::default(),
            pre_images: RefCell::default(),
            pre_image_bytes: Cell::new(0),
            pre_image_bytes_max,
            value_bytes_max: Cell::new(0),
            is_invalidated: Cell::new(false),
            hold: RefCell::default(),
        }
    }

    /// Returns the next entries: as many as fit into `bytes_max` with their values, or a single
    /// larger one. Returns `None` if the view was invalidated.
    ///
    /// The result can be empty before the view `is_expired`. The caller should then yield to other
    /// tasks, reload `spilled_slot` if there is one, and call again.
    pub(crate) fn next(&self, store: &Store, bytes_max: usize) -> Option<Vec<ViewEntry>> {
        if self.is_invalidated.get() {
            return None;
        }
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut examined = 0;
        let mut buffered = self.buffered.borrow_mut();
        loop {
            while buffered.is_empty()
                && !self.remaining.borrow().is_empty()
                && self.spilled_slot(store).is_none()
                && examined < PART_SLICES_MAX * self.slice_count
            {
                examined += self.refill(&mut buffered, store);
            }
            let Some(front) = buffered.front() else { return Some(entries) };
            bytes += ENTRY_OVERHEAD + front.key.len() + front.size as usize;
            if bytes_max < bytes && !entries.is_empty() {
                return Some(entries);
            }
            entries.extend(buffered.pop_front());
        }
    }

    /// Gives pre-images their values while they take less than this many bytes together. A read from the log is so
    /// slow that more keys would change meanwhile than it returns.
    pub(crate) fn keep_values(&self, bytes_max: usize) {
        self.value_bytes_max.set(bytes_max);
    }

    /// Lets `next` return about `count` pre-images before their turn, which frees their memory. The entries are then
    /// no longer in the order of their hash slots.
    pub(crate) fn advance_pre_images(&self, store: &Store, count: usize) {
        let mut buffered = self.buffered.borrow_mut();
        if !buffered.is_empty() {
            return;
        }

        // If its write had no effect, a key is still in the index, and only its pre-image keeps it from a second return.
        let has_changed = |ViewEntry { slot, key, .. }: &ViewEntry| {
            !store.may_be_spilled(*slot, key)
                && store.peek_unspilled(*slot, key).is_none_or(|found| self.index.0 < found.version)
        };
        let mut pre_images = self.pre_images.borrow_mut();
        let changed = pre_images.extract_if(.., |_, saved| saved.iter().all(has_changed));
        for pre_image in changed.take(count).flat_map(|(_, saved)| saved) {
            self.pre_image_bytes.update(|bytes| bytes - pre_image_size(&pre_image));
            buffered.push_back(pre_image);
        }
    }

    /// Returns the next hash slot if its bucket has spilled keys, which must be reloaded first.
    pub(crate) fn spilled_slot(&self, store: &Store) -> Option<u16> {
        self.remaining.borrow().clone().next().filter(|slot| store.spilled_in_bucket(*slot) != 0)
    }

    /// Returns whether all entries have been returned.
    pub(crate) fn is_finished(&self) -> bool {
        !self.is_invalidated.get()
            && self.remaining.borrow().is_empty()
            && self.buffered.borrow().is_empty()
    }

    /// Saves the pre-images of the keys that `batch` is about to change. Invalidates the view if
    /// the pre-images exceed their memory limit.
    pub(crate) fn save_pre_images(&self, batch: &Batch<'_>, store: &Store) {
        for Operation::Put { key, .. } | Operation::Delete { key } in batch.operations() {
            self.save_pre_image(slots::slot(key), key, store);
        }
    }

    /// Like `save_pre_images`, before a flush. Also invalidates the view if it still needs spilled keys.
    pub(crate) fn save_all_pre_images(&self, store: &Store) {
        let remaining = self.remaining.borrow().clone();
        if remaining.clone().any(|slot| store.spilled_in_bucket(slot) != 0) {
            return self.invalidate();
        }

        let all = remaining.flat_map(|slot| store.keys_in(slot).map(move |(key, _)| (slot, key)));
        for (slot, key) in all.take_while(|_| !self.is_invalidated()) {
            self.save_pre_image(slot, key, store);
        }
    }

    fn save_pre_image(&self, slot: u16, key: &[u8], store: &Store) {
        let remaining = self.remaining.borrow().clone();
        let position = (slot, store.rank(key));
        let is_remaining = slot < remaining.end && (remaining.start, self.rank.get()) <= position;
        let is_saved = || {
            self.pre_images.borrow().get(&position).is_some_and(|saved| contains_key(saved, key))
        };
        if !is_remaining || is_saved() || PlantedBug::SnapshotViewNotPreserved.is_planted() {
            return;
        }
        let Some(found) = store.peek(slot, key).filter(|found| found.version <= self.index.0)
        else {
            return;
        };

        let mut pre_image = capture(slot, key, &found, store);
        if let Value::Memory(value) = found.value
            && self.pre_image_bytes.get() + value.len() < self.value_bytes_max.get()
        {
            pre_image.value = Some(Bytes::copy_from_slice(value));
        }

        self.pre_image_bytes.update(|bytes| bytes + pre_image_size(&pre_image));
        self.pre_images
            .borrow_mut()
            .entry(position)
            .or_insert_with(|| Vec::with_capacity(1))
            .push(pre_image);
        if self.pre_image_bytes_max < self.pre_image_bytes.get() {
            self.invalidate();
        }
    }

    /// Makes the view unusable and frees its memory.
    pub(crate) fn invalidate(&self) {
        self.is_invalidated.set(true);
        self.buffered.take();
        self.pre_images.take();
        self.pre_image_bytes.set(0);
        self.remaining.replace(0..0);
    }

    pub(crate) fn pre_image_bytes(&self) -> usize {
        self.pre_image_bytes.get()
    }

    pub(crate) fn is_invalidated(&self) -> bool {
        self.is_invalidated.get()
    }

    /// Keeps the bucket that is read next in memory, and releases the previous one.
    pub(crate) fn set_hold(&self, hold: Hold) {
        self.hold.replace(hold);
    }

    /// Buffers the next slice of keys and pre-images. Returns the number of index keys examined.
    fn refill(&self, buffered: &mut VecDeque<ViewEntry>, store: &Store) -> usize {
        let mut remaining = self.remaining.borrow_mut();
        let mut pre_images = self.pre_images.borrow_mut();
        let slot = remaining.start;
        let mut end = (slot + 1, Rank::default());
        end = pre_images.range(..end).nth(self.slice_count).map_or(end, |(position, _)| *position);
        let mut last = None;
        let mut count = 0;
        for (rank, key, found) in store.keys_from(slot, self.rank.get()) {
            if end <= (slot, rank) || self.slice_count <= count && last != Some(rank) {
                end = end.min((slot, rank));
                break;
            }
            (last, count) = (Some(rank), count + 1);
            let is_saved =
                || pre_images.get(&(slot, rank)).is_some_and(|saved| contains_key(saved, key));
            if found.version <= self.index.0 && !is_saved() {
                buffered.push_back(capture(slot, key, &found, store));
            }
        }
        for pre_image in pre_images.extract_if(..end, |_, _| true).flat_map(|(_, saved)| saved) {
            self.pre_image_bytes.set(self.pre_image_bytes.get() - pre_image_size(&pre_image));
            buffered.push_back(pre_image);
        }
        remaining.start = end.0;
        self.rank.set(end.1);
        count
    }
}

pub(super) fn capture(slot: u16, key: &[u8], found: &Found<'_>, store: &Store) -> ViewEntry {
    let version = found.version;
    let expires_at_ms = found.expires_at_ms;
    let size = found.size;
    let pointer = store.value_pointer(slot, key).expect("every replicated value is in the log");
    ViewEntry {
        slot,
        key: Bytes::copy_from_slice(key),
        version,
        expires_at_ms,
        size,
        pointer,
        value: None,
        value_type: store.value_type(slot, key),
    }
}

fn contains_key(saved: &[ViewEntry], key: &[u8]) -> bool {
    saved.iter().any(|pre_image| pre_image.key == key)
}

fn pre_image_size(ViewEntry { key, value, .. }: &ViewEntry) -> usize {
    PRE_IMAGE_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests;
