//! Counters, hashes, sets and sorted sets whose concurrent changes merge. See docs/internals/merging-types.md.
//!
//! Their entries have dots under the causal context of the key, as siblings have. Each change also leaves an *edit*:
//! a sibling without a value of its own, which replaces the edits that it has seen and carries the key's TTL.
//!
//! **Invariant.** A set with a live entry has an edit.

use std::ops::Range;

use bytes::Bytes;

use super::elements::Cells;
use super::expiry::{Kept, Survivors};
use super::page::Summary;
pub use super::page::{PAGE_SIZE_MAX, Page};
pub use super::parts::{Delta, Increments};
use super::{Dot, Sibling, Timestamp, VersionSet, VersionVector};

#[cfg(test)]
mod tests;

/// The type of a key. The numbers of the collections are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Hash = 0,
    Set = 1,
    SortedSet = 2,
    /// A string or a counter. It has one element, whose name is ignored.
    String,
}

/// A key that has a value at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Current {
    pub kind: Kind,
    /// In Unix milliseconds, or 0 for no expiry.
    pub expires_at_ms: u64,
    /// Orders the TTL among concurrent ones.
    renewed_at: Timestamp,
    created_ms: u64,
    /// Earlier entries have expired. Later ones were written without knowledge of that TTL.
    pub(super) since_ms: u64,
    /// The sibling with the string to which a counter adds.
    base: Option<Dot>,
}

/// The state of an element. It has a value, a sum, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The latest of the assigned values.
    pub value: Option<Timed<Bytes>>,
    /// The increments that no assignment or remove has seen.
    pub sum: Option<Timed<i128>>,
    /// Orders the fields of a hash by their creation.
    pub position: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timed<T> {
    pub content: T,
    pub time_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Assign(Bytes),
    /// The caller chooses the unit.
    Add(i128),
    Remove,
}

/// One write to a counter or a collection.
#[derive(Debug, Clone)]
pub struct Edit {
    pub kind: Kind,
    /// Whether the key is deleted first.
    pub replaces: bool,
    /// At most one for each name. A string takes only `Add`.
    pub changes: Vec<(Bytes, Change)>,
    pub expires_at_ms: u64,
    /// What has expired until this time is removed. Later content stays hidden, for an extension of its TTL that has
    /// not arrived yet.
    pub settled_ms: u64,
}

/// What an edit leaves of a key.
pub(super) struct Remainder {
    /// `None` if the edit creates the key.
    current: Option<Current>,
    since_ms: u64,
    kept: Kept,
}

impl Kind {
    pub(super) const COLLECTIONS: [Kind; 3] = [Kind::Hash, Kind::Set, Kind::SortedSet];

    pub(super) fn of_name(name: &[u8]) -> Option<Kind> {
        Kind::COLLECTIONS.get(usize::from(*name.first()?)).copied()
    }

    pub(super) fn cell_name(self, name: &[u8]) -> Vec<u8> {
        [&[self as u8], name].concat()
    }
}

impl VersionSet {
    /// Returns whether the set has only strings and deletes.
    pub fn is_plain(&self) -> bool {
        self.edits.is_empty() && self.counter.is_empty() && self.elements.is_empty()
    }

    /// Returns whether the key's value follows from `current`, and not from its latest sibling.
    pub fn has_edits(&self) -> bool {
        !self.edits.is_empty()
    }

    /// Returns the siblings that are strings or deletes.
    pub fn plain_siblings(&self) -> impl Iterator<Item = &Sibling> {
        self.siblings.iter().filter(|sibling| !self.edits.contains_key(&sibling.dot))
    }

    /// Returns a hash of all entries, unless the set is plain.
    pub fn entries_digest(&self) -> Option<u64> {
        let of_counter = || stable_hash(self.counter.encode().into_iter());
        (!self.is_plain()).then(|| of_counter() ^ self.elements.summary().digest)
    }

    /// Returns the size of the elements with their metadata, in bytes.
    pub fn elements_size(&self) -> usize {
        self.elements.summary().size as usize
    }

    /// Returns the number of stored elements, of any kind and whatever the TTL.
    pub fn element_count(&self) -> usize {
        self.elements.summary().lengths.into_iter().fold(0, u64::saturating_add) as usize
    }

    /// Of concurrent types, the one with the latest entry wins. Of concurrent TTLs, the latest change wins.
    pub fn current(&self, now_ms: u64) -> Option<Current> {
        let Survivors { writes, since_ms } = self.survivors(now_ms);
        let base = self.latest_plain().filter(|sibling| sibling.value.is_some());
        let (renewed_at, expires_at_ms) = writes.iter().map(|write| self.ttl(write)).max()?;
        let created_ms = writes.iter().map(|write| self.created_ms(write)).min()?.max(since_ms);
        let base = base.filter(|base| writes.iter().any(|write| write.dot == base.dot));
        let summary = self.elements.summary();
        let collections = Kind::COLLECTIONS
            .into_iter()
            .filter(|kind| summary.lengths[*kind as usize] != 0)
            .map(|kind| (summary.latest_ms[kind as usize], kind));
        let increments = self.counter.live().map(|entry| (entry.time_ms, Kind::String));
        let string = base.map(|base| (base.timestamp.ms(), Kind::String));
        let (written_ms, kind) = collections.chain(increments).chain(string).max()?;
        let base = base.filter(|_| kind == Kind::String).map(|base| base.dot);
        (since_ms <= written_ms).then_some(Current {
            kind,
            expires_at_ms,
            renewed_at,
            created_ms,
            since_ms,
            base,
        })
    }

    /// Returns the time from which `current` is `None`, if that time comes.
    pub fn ends_at_ms(&self) -> Option<u64> {
        let times_ms = self.siblings.iter().map(|sibling| sibling.expires_at_ms).chain([0]);
        let end_ms = times_ms.filter(|time_ms| self.current(*time_ms).is_none()).min()?;
        // A purge must wait for the extensions of hidden content.
        Some(end_ms.max(self.survivors(end_ms).since_ms))
    }

    /// Reads one element. Only a string can be read from an abridged set.
    pub fn read(&self, current: &Current, name: &[u8]) -> Option<Reading> {
        if current.kind != Kind::String {
            return self.elements.get(&current.kind.cell_name(name)).read(current.since_ms);
        }
        let base = self.siblings.iter().find(|sibling| Some(sibling.dot) == current.base);
        let value = base.and_then(|base| {
            Some(Timed { content: base.value.clone()?, time_ms: base.timestamp.ms() })
        });
        let sum = self.counter.read(current.since_ms).and_then(|reading| reading.sum);
        Some(Reading { value, sum, position: 0 })
    }

    /// Reads all elements of a collection, in the order of their names.
    pub fn read_all(&self, current: &Current) -> impl Iterator<Item = (Bytes, Reading)> {
        let Current { kind, since_ms, .. } = *current;
        let cells = self.elements.cells(|_| true).filter(move |(name, _)| name[0] == kind as u8);
        cells.filter_map(move |(name, cell)| Some((name.slice(1..), cell.read(since_ms)?)))
    }

    /// Returns the number of results of `read_all`.
    pub fn length(&self, current: &Current) -> usize {
        match self.elements.summary().lengths.get(current.kind as usize) {
            Some(length) if current.since_ms == 0 => *length as usize,
            _ => self.read_all(current).count(),
        }
    }

    /// Applies a write that has seen this whole set, and removes the entries of other types.
    ///
    /// As for `write`, the set must be the actor's own copy.
    pub fn edit(&mut self, edit: Edit, dot: Dot, timestamp: Timestamp, now_ms: u64) {
        let remainder = self.remainder(&edit, now_ms);
        let Edit { kind, replaces, changes, expires_at_ms, .. } = edit;
        let Remainder { current, since_ms, ref kept } = remainder;
        let now_ms = now_ms.max(since_ms);
        let renewed_at = match current {
            Some(current) if current.expires_at_ms == expires_at_ms => current.renewed_at,
            Some(current) => timestamp.max(Timestamp(current.renewed_at.0.saturating_add(1))),
            None if replaces => timestamp,
            // A new key takes any concurrent TTL, except one from before its delete.
            None => {
                let delete = self.latest_plain().filter(|sibling| sibling.is_delete());
                delete.map(|delete| delete.timestamp).unwrap_or_default()
            }
        };

        self.remove_hidden(&remainder, dot);
        // The timestamp may be ahead of the clock, and the changes must expire with the key.
        let time_ms = timestamp.ms().min(expires_at_ms.wrapping_sub(1));
        self.change_cells(kind, changes, dot, since_ms..time_ms);

        let has_base = current.is_some_and(|current| current.base.is_some());
        let has_content =
            has_base || self.counter.live().next().is_some() || self.element_count() != 0;
        let stays = |dot: &Dot| {
            has_content && kept.siblings.contains(dot) || has_base && !self.edits.contains_key(dot)
        };
        self.siblings.retain(|sibling| stays(&sibling.dot));
        self.renewals.retain(|dot, _| stays(dot));
        self.edits.retain(|dot, _| has_content && kept.siblings.contains(dot));
        if has_base && self.latest_plain().is_some_and(|base| base.expires_at_ms != expires_at_ms) {
            self.renew(now_ms, expires_at_ms, renewed_at);
        }

        let mut sibling = Sibling { dot, timestamp, value: None, expires_at_ms: 0 };
        if has_content {
            sibling.value = Some(Bytes::new());
            sibling.expires_at_ms = expires_at_ms;
            let created_ms = current.map_or(now_ms, |current| current.created_ms.min(now_ms));
            self.edits.insert(dot, created_ms.max(1));
            self.renewals.extend((renewed_at.0 != 0).then_some((dot, renewed_at)));
        }
        self.add_sibling(sibling);
    }

    /// Prepares the `write` with this dot, whose read may have seen other totals than this copy has.
    pub fn reset_seen(&mut self, seen: &Increments, dot: Dot) {
        self.counter.reset_seen(&seen.counter, dot, &self.context);
        let mut cells = Cells::new();
        for (name, seen) in &seen.cells {
            let mut cell = self.elements.get(name);
            cell.reset_seen(seen, dot, &self.context);
            cells.insert(name.clone(), cell);
        }
        self.elements.replace(cells);
    }

    /// Returns whether `purge_resets` has work to do at some time.
    pub fn has_unused_resets(&self) -> bool {
        self.counter.has_unused_resets() || self.elements.summary().has_unused_resets()
    }

    /// Every replica must have seen `stable`, and this copy must have all that they had written by then.
    pub fn purge_resets(&mut self, stable: &VersionVector) {
        self.counter.purge_resets(stable);
        self.elements.change_all(Summary::has_unused_resets, |_, cell| cell.purge_resets(stable));
    }

    /// The part of `write` that concerns entries.
    pub(super) fn remove_entries(&mut self, replaced: &VersionVector, dot: Dot) {
        self.edits.retain(|edit, _| !replaced.contains(*edit));
        self.counter.remove(dot, |entry| replaced.contains(entry.dot));
        self.elements
            .change_all(|_| true, |_, cell| cell.remove(dot, |entry| replaced.contains(entry.dot)));
    }

    pub(super) fn remainder(&self, edit: &Edit, now_ms: u64) -> Remainder {
        if edit.replaces {
            return Remainder { current: None, since_ms: 0, kept: Kept::default() };
        }
        let current = self.current(now_ms);
        let since_ms = current.map_or_else(|| self.survivors(now_ms).since_ms, |it| it.since_ms);
        let kept = match since_ms {
            0 => Kept::default(),
            _ => self.kept(since_ms, edit.settled_ms),
        };
        Remainder { current: current.filter(|current| current.kind == edit.kind), since_ms, kept }
    }

    /// Returns whether an edit may remove elements that it does not name.
    pub(super) fn may_remove_hidden(&self, remainder: &Remainder) -> bool {
        let Summary { lengths, latest_ms, .. } = self.elements.summary();
        let keeps_all_expired = remainder.kept.times_ms == (0..remainder.since_ms);
        let has_removed = |kind: Kind| {
            let is_current = remainder.current.is_some_and(|current| current.kind == kind);
            let has_expired = latest_ms[kind as usize] < remainder.since_ms;
            lengths[kind as usize] != 0 && !(keeps_all_expired && (is_current || has_expired))
        };
        Kind::COLLECTIONS.into_iter().any(has_removed)
    }

    pub(super) fn latest_plain(&self) -> Option<&Sibling> {
        self.plain_siblings().max_by_key(|sibling| (sibling.timestamp, sibling.dot))
    }

    fn remove_hidden(&mut self, remainder: &Remainder, dot: Dot) {
        let is_removed = |kind: Option<Kind>, time_ms: u64| {
            let is_shown = |it: Current| Some(it.kind) == kind && it.since_ms <= time_ms;
            !remainder.current.is_some_and(is_shown) && !remainder.kept.times_ms.contains(&time_ms)
        };
        self.counter.remove(dot, |entry| is_removed(Some(Kind::String), entry.time_ms));
        if self.may_remove_hidden(remainder) {
            self.elements.change_all(
                |_| true,
                |name, cell| {
                    cell.remove(dot, |entry| is_removed(Kind::of_name(name), entry.time_ms))
                },
            );
        }
    }

    /// `life_ms` reaches from the key's latest expiry to the time of the changes.
    fn change_cells(
        &mut self,
        kind: Kind,
        changes: Vec<(Bytes, Change)>,
        dot: Dot,
        life_ms: Range<u64>,
    ) {
        let mut cells = Cells::new();
        let mut position = self.elements.summary().position_max;
        for (name, change) in changes {
            if kind == Kind::String {
                assert!(matches!(change, Change::Add(_)), "a string is assigned by `write`");
                self.counter.change(change, dot, &life_ms, 0);
                continue;
            }
            let name = kind.cell_name(&name);
            let mut cell = self.elements.get(&name);
            position = position.saturating_add(u64::from(kind == Kind::Hash));
            cell.change(change, dot, &life_ms, position);
            let earlier = cells.insert(name.into(), cell);
            assert!(earlier.is_none(), "an edit changes an element once");
        }
        self.elements.replace(cells);
    }
}

/// FNV-1a, followed by the finalizer of SplitMix64. It must be the same in every release.
pub fn stable_hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}
