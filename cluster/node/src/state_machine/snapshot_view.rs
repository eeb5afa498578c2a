//! A shard's keys as they were at one slot of its log, given out while writes go on.
//!
//! ```text
//!  hash slots of the shard
//!  ├──── given out ────┼──────────────── left ────────────────┤
//!                      ▲ a write here first notes what its keys were
//! ```
//!
//! Nothing is copied beforehand: keys are read from the index slot by slot, a large one in slices, and a
//! key that is about to change where something is still left is noted as it was, name, version, deadline and where the log
//! keeps its value. The log never changes, so the value itself can be read at leisure, as long as
//! whoever took the cut holds an engine's pin. Replicas that lag get their snapshot this way, and so
//! do backups.
//!
//! **Invariant.** What is given out, all together, is every key of the shard at the slot at which the
//! cut was taken, and nothing of any later one. A cut for which that cannot be kept up is broken, and
//! gives out nothing more.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::scrub::Lost;
use evenkeel_engine::store::{Found, Rank, Store};

use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::storage::Hold;

/// What a key takes beside its name and value, in bytes, at most, in anything that carries it.
const ENTRY_OVERHEAD: usize = 32;

/// What a note about a key takes beside the key's name, in bytes, about.
const NOTE_OVERHEAD: usize = 160;

/// So many keys of one hash slot are taken from the index at a time: a `{tag}` may have millions.
const SLICE_COUNT_MAX: usize = 4_096;

/// So many slices' worth are looked at for one part, though nothing in them is old enough to be given out.
const PART_SLICES_MAX: usize = 16;

/// One key, as it was when the cut was taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ViewEntry {
    pub(crate) slot: u16,
    pub(crate) key: Bytes,
    pub(crate) version: u64,
    pub(crate) expires_at_ms: u64,
    /// Of the value, in bytes.
    pub(crate) size: u32,
    pub(crate) home: (Location, u32),
}

/// See the module's text.
#[derive(Debug)]
pub(crate) struct SnapshotView {
    /// The last slot of the log that counts.
    position: LogIndex,
    /// Hash slots; of the first one, the keys from `rank` on.
    left: RefCell<Range<u16>>,
    rank: Cell<Rank>,
    slice_count: usize,
    /// Taken from the index and not given out yet: the rest of one slice.
    rest: RefCell<VecDeque<ViewEntry>>,
    /// Of what is left, by hash slot and rank, what keys were that have changed since. Keys that were not there need no
    /// note: what a later slot of the log wrote is not given out.
    notes: RefCell<BTreeMap<(u16, Rank), Vec<ViewEntry>>>,
    note_bytes: Cell<usize>,
    note_bytes_max: usize,
    is_broken: Cell<bool>,
    /// Of the bucket that it has last waited for.
    hold: RefCell<Hold>,
}

impl ViewEntry {
    pub(crate) fn wanted(&self) -> Lost {
        let ViewEntry { slot, key, version, home, .. } = self;
        Lost { slot: *slot, key: key[..].into(), version: *version, home: *home }
    }
}

impl SnapshotView {
    /// As of now, of these hash slots; `position` is the last slot of the log that was applied.
    /// `Group::views` must know it before the next write is applied.
    pub(crate) fn new(
        position: LogIndex,
        slots: Range<u16>,
        note_bytes_max: usize,
    ) -> SnapshotView {
        SnapshotView {
            position,
            left: RefCell::new(slots),
            rank: Cell::default(),
            slice_count: if buggify(BuggifyPoint::KeyByKey) { 1 } else { SLICE_COUNT_MAX },
            rest: RefCell::default(),
            notes: RefCell::default(),
            note_bytes: Cell::new(0),
            note_bytes_max,
            is_broken: Cell::new(false),
            hold: RefCell::default(),
        }
    }

    /// The next keys: as many as fit into so many bytes with their values, or one that does not. There may be none
    /// before it `is_over`: let others have their turn then. `None`: it is broken.
    pub(crate) fn next(&self, store: &Store, bytes_max: usize) -> Option<Vec<ViewEntry>> {
        if self.is_broken.get() {
            return None;
        }
        let (mut taken, mut bytes, mut looked_at) = (Vec::new(), 0, 0);
        let mut rest = self.rest.borrow_mut();
        loop {
            while rest.is_empty()
                && !self.left.borrow().is_empty()
                && self.spilled_slot(store).is_none()
                && looked_at < PART_SLICES_MAX * self.slice_count
            {
                looked_at += self.refill(&mut rest, store);
            }
            let Some(front) = rest.front() else { return Some(taken) };
            bytes += ENTRY_OVERHEAD + front.key.len() + front.size as usize;
            if bytes_max < bytes && !taken.is_empty() {
                return Some(taken);
            }
            taken.extend(rest.pop_front());
        }
    }

    /// The slot that comes next, if it cannot be walked through.
    pub(crate) fn spilled_slot(&self, store: &Store) -> Option<u16> {
        self.left.borrow().clone().next().filter(|slot| store.spilled_in_bucket(*slot) != 0)
    }

    /// Whether all of it has been given out.
    pub(crate) fn is_over(&self) -> bool {
        !self.is_broken.get() && self.left.borrow().is_empty() && self.rest.borrow().is_empty()
    }

    /// Takes the next slice, of keys and of notes. How many keys it has looked at.
    fn refill(&self, rest: &mut VecDeque<ViewEntry>, store: &Store) -> usize {
        let (mut left, mut notes) = (self.left.borrow_mut(), self.notes.borrow_mut());
        let slot = left.start;
        let mut end = (slot + 1, Rank::default());
        end = notes.range(..end).nth(self.slice_count).map_or(end, |(place, _)| *place);
        let (mut last, mut count) = (None, 0);
        for (rank, key, found) in store.keys_from(slot, self.rank.get()) {
            if end <= (slot, rank) || self.slice_count <= count && last != Some(rank) {
                end = end.min((slot, rank));
                break;
            }
            (last, count) = (Some(rank), count + 1);
            let is_noted = || notes.get(&(slot, rank)).is_some_and(|noted| has(noted, key));
            if found.version <= self.position.0 && !is_noted() {
                rest.push_back(freeze(slot, key, &found, store));
            }
        }
        for was in notes.extract_if(..end, |_, _| true).flat_map(|(_, noted)| noted) {
            self.note_bytes.set(self.note_bytes.get() - note_size(&was.key));
            rest.push_back(was);
        }
        left.start = end.0;
        self.rank.set(end.1);
        count
    }

    /// Notes what the keys are that this batch is about to change.
    pub(crate) fn note(&self, batch: &Batch<'_>, store: &Store) {
        let (left, mut notes) = (self.left.borrow(), self.notes.borrow_mut());
        for operation in batch.operations() {
            let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
            let place @ (slot, _) = (slots::slot(key), store.rank(key));
            let is_left = slot < left.end && (left.start, self.rank.get()) <= place;
            let is_noted = || notes.get(&place).is_some_and(|noted| has(noted, key));
            if !is_left || is_noted() || planted(Bug::CutMovesOn) {
                continue;
            }
            let was = store.peek(slot, key).filter(|found| found.version <= self.position.0);
            let Some(was) = was.map(|found| freeze(slot, key, &found, store)) else { continue };
            self.note_bytes.set(self.note_bytes.get() + note_size(&was.key));
            notes.entry(place).or_insert_with(|| Vec::with_capacity(1)).push(was);
        }
        if self.note_bytes_max < self.note_bytes.get() {
            drop((left, notes));
            self.invalidate();
        }
    }

    /// Nothing can be said any more of what the keys were.
    pub(crate) fn invalidate(&self) {
        self.is_broken.set(true);
        self.rest.take();
        self.notes.take();
        self.note_bytes.set(0);
        self.left.replace(0..0);
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.get()
    }

    /// Keeps the bucket that is read next in memory, and releases the previous one.
    pub(crate) fn set_hold(&self, hold: Hold) {
        self.hold.replace(hold);
    }
}

fn freeze(slot: u16, key: &[u8], found: &Found<'_>, store: &Store) -> ViewEntry {
    let (version, expires_at_ms, size) = (found.version, found.expires_at_ms, found.size);
    let home =
        store.value_pointer(slot, key).expect("the log has every value of a replicated keyspace");
    ViewEntry { slot, key: Bytes::copy_from_slice(key), version, expires_at_ms, size, home }
}

fn has(noted: &[ViewEntry], key: &[u8]) -> bool {
    noted.iter().any(|was| was.key == key)
}

fn note_size(key: &Bytes) -> usize {
    NOTE_OVERHEAD + key.len()
}

#[cfg(test)]
mod tests;
