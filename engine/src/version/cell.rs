//! The state of one counter, field or member: its concurrent values, and the increments of each actor.
//!
//! An actor's increments form a *series*, whose entry has their running total. A remove that has seen a part of a
//! series cannot know whether the actor has continued it. So it leaves a *reset* with the total that it has seen,
//! which is subtracted from any later total of that series.
//!
//! ```text
//! entry  1 type, dot, v time, v position, and then for the type
//!        0 value: v size, value    1 total: v series, z total    2 reset: series as a dot, v counter, z total
//! ```
//!
//! `z` is a zigzag-encoded number of 128 bits, as its low and its high half, each a `v`.
//!
//! **Invariant.** An entry never changes, and the context of its key contains its dot.

use std::ops::Range;

use bytes::{Buf, Bytes};

use super::codec::{put_dot, put_number, put_sized, take_dot, take_number, take_sized};
use super::typed::{Change, Reading, Timed};
use super::{Dot, VersionVector};

const VALUE: u8 = 0;
const TOTAL: u8 = 1;
const RESET: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Cell {
    /// Sorted, so that equal cells have equal encodings.
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) time_ms: u64,
    pub(super) dot: Dot,
    /// Orders the fields of a hash by their creation.
    pub(super) position: u64,
    content: Content,
}

/// A series is identified by the dot of its first increment. Totals wrap, so their differences are exact.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    Value(Bytes),
    Total { series: Dot, total: i128 },
    Reset { series: Dot, counter: u64, total: i128 },
}

impl Entry {
    fn is_reset(&self) -> bool {
        matches!(self.content, Content::Reset { .. })
    }

    fn is_value(&self) -> bool {
        matches!(self.content, Content::Value(_))
    }
}

impl Cell {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the values and totals, oldest first.
    pub(super) fn live(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_reset())
    }

    pub(super) fn has_increments(&self) -> bool {
        !self.entries.iter().all(Entry::is_value)
    }

    /// Returns the totals and the resets.
    pub(super) fn increments(&self) -> Cell {
        Cell { entries: self.entries.iter().filter(|entry| !entry.is_value()).cloned().collect() }
    }

    pub(super) fn has_unused_resets(&self) -> bool {
        self.entries.iter().any(|entry| self.unused_series(entry).is_some())
    }

    /// Returns the result of the entries from `since_ms` on, if there are any.
    pub(super) fn read(&self, since_ms: u64) -> Option<Reading> {
        let mut result: Option<Reading> = None;
        for entry in self.live().filter(|entry| since_ms <= entry.time_ms) {
            let Entry { time_ms, position, .. } = *entry;
            let reading = result.get_or_insert(Reading { value: None, sum: None, position });
            match entry.content {
                Content::Value(ref value) => {
                    reading.value = Some(Timed { content: value.clone(), time_ms });
                }
                Content::Total { series, total } => {
                    let removed = self.latest_reset(series).map_or(0, |(_, total)| total);
                    let earlier = reading.sum.as_ref().map_or(0, |sum| sum.content);
                    let content = earlier.wrapping_add(total.wrapping_sub(removed));
                    reading.sum = Some(Timed { content, time_ms });
                }
                Content::Reset { .. } => unreachable!("a reset is not live"),
            }
        }
        result
    }

    /// The change is at the end of `life_ms`, and earlier entries than its start have expired. `position` applies if
    /// the element is new.
    pub(super) fn change(&mut self, change: Change, dot: Dot, life_ms: &Range<u64>, position: u64) {
        let is_shown = |entry: &Entry| life_ms.start <= entry.time_ms;
        let position = self.live().find(|it| is_shown(it)).map_or(position, |it| it.position);
        let content = match change {
            Change::Remove => return self.remove(dot, |_| true),
            Change::Assign(value) => {
                self.remove(dot, |_| true);
                Content::Value(value)
            }
            Change::Add(amount) => {
                self.drop_ended_series(dot.actor);
                let is_own = |entry: &Entry| {
                    entry.dot.actor == dot.actor && matches!(entry.content, Content::Total { .. })
                };
                let own = self.entries.iter().rposition(|it| is_own(it) && is_shown(it));
                match own.map(|index| self.entries.remove(index).content) {
                    Some(Content::Total { series, total }) => {
                        Content::Total { series, total: total.wrapping_add(amount) }
                    }
                    _ => Content::Total { series: dot, total: amount },
                }
            }
        };
        self.insert(Entry { time_ms: life_ms.end.max(life_ms.start), dot, position, content });
    }

    /// Removes the chosen values and totals, as the write `dot`.
    pub(super) fn remove(&mut self, dot: Dot, is_chosen: impl Fn(&Entry) -> bool) {
        let removed: Vec<Entry> =
            self.entries.extract_if(.., |entry| !entry.is_reset() && is_chosen(entry)).collect();
        removed.iter().for_each(|entry| self.reset(entry, dot));
        self.drop_ended_series(dot.actor);
    }

    /// Resets the totals that the write `dot` has read from another copy, and keeps that copy's resets.
    pub(super) fn reset_seen(&mut self, seen: &Cell, dot: Dot, context: &VersionVector) {
        for entry in &seen.entries {
            if entry.is_reset() && !context.contains(entry.dot) {
                self.insert(entry.clone());
            }
            self.reset(entry, dot);
        }
    }

    /// Drops the resets that every actor has seen without continuing their series.
    pub(super) fn purge_resets(&mut self, stable: &VersionVector) {
        self.drop_unused_resets(|reset, _| stable.contains(reset));
    }

    /// Keeps each entry that the other side either has or has not seen.
    pub(super) fn merge(&mut self, own: &VersionVector, other: &Cell, theirs: &VersionVector) {
        self.entries.retain(|entry| !theirs.contains(entry.dot) || other.entries.contains(entry));
        for entry in other.entries.iter().filter(|entry| !own.contains(entry.dot)) {
            self.insert(entry.clone());
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut target = Vec::new();
        for entry in &self.entries {
            target.push(match entry.content {
                Content::Value(_) => VALUE,
                Content::Total { .. } => TOTAL,
                Content::Reset { .. } => RESET,
            });
            put_dot(entry.dot, &mut target);
            put_number(entry.time_ms, &mut target);
            put_number(entry.position, &mut target);
            match entry.content {
                Content::Value(ref value) => put_sized(value, &mut target),
                Content::Total { series, total } => {
                    put_number(series.counter, &mut target);
                    put_total(total, &mut target);
                }
                Content::Reset { series, counter, total } => {
                    put_dot(series, &mut target);
                    put_number(counter, &mut target);
                    put_total(total, &mut target);
                }
            }
        }
        target
    }

    /// Returns `None` if `source` is malformed.
    pub(super) fn decode(mut source: Bytes) -> Option<Cell> {
        let mut entries = Vec::with_capacity(usize::from(!source.is_empty()));
        while let Ok(entry_type) = source.try_get_u8() {
            let dot = take_dot(&mut source)?;
            let time_ms = take_number(&mut source)?;
            let position = take_number(&mut source)?;
            let content = match entry_type {
                VALUE => Content::Value(take_sized(&mut source)?),
                TOTAL => {
                    let counter = take_number(&mut source).filter(|counter| *counter != 0)?;
                    Content::Total {
                        series: Dot { counter, ..dot },
                        total: take_total(&mut source)?,
                    }
                }
                RESET => Content::Reset {
                    series: take_dot(&mut source)?,
                    counter: take_number(&mut source)?,
                    total: take_total(&mut source)?,
                },
                _ => return None,
            };
            entries.push(Entry { time_ms, dot, position, content });
        }
        entries.is_sorted_by(|one, next| one < next).then_some(Cell { entries })
    }

    fn insert(&mut self, entry: Entry) {
        if let Err(index) = self.entries.binary_search(&entry) {
            self.entries.insert(index, entry);
        }
    }

    /// Leaves a reset if `removed` is a total that no reset covers yet.
    fn reset(&mut self, removed: &Entry, dot: Dot) {
        let Content::Total { series, total } = removed.content else { return };
        let counter = removed.dot.counter;
        if self.latest_reset(series).is_some_and(|(latest, _)| counter <= latest) {
            return;
        }
        self.entries.retain(
            |entry| !matches!(entry.content, Content::Reset { series: old, .. } if old == series),
        );
        let content = Content::Reset { series, counter, total };
        self.insert(Entry { time_ms: 0, dot, position: 0, content });
    }

    /// Returns the counter of the last removed increment of a series, and the total up to it.
    fn latest_reset(&self, wanted: Dot) -> Option<(u64, i128)> {
        let of_series = |entry: &Entry| match entry.content {
            Content::Reset { series, counter, total } if series == wanted => Some((counter, total)),
            _ => None,
        };
        self.entries.iter().filter_map(of_series).max()
    }

    /// An actor knows that it has not continued a series whose total is gone from its own copy.
    fn drop_ended_series(&mut self, actor: u64) {
        self.drop_unused_resets(|_, series| series.actor == actor);
    }

    /// `is_dropped` gets the dot of a reset and its series.
    fn drop_unused_resets(&mut self, is_dropped: impl Fn(Dot, Dot) -> bool) {
        for index in (0..self.entries.len()).rev() {
            let entry = &self.entries[index];
            if self.unused_series(entry).is_some_and(|series| is_dropped(entry.dot, series)) {
                self.entries.remove(index);
            }
        }
    }

    /// Returns the series of a reset, if the cell has no total of it.
    fn unused_series(&self, entry: &Entry) -> Option<Dot> {
        let Content::Reset { series: wanted, .. } = entry.content else { return None };
        let is_total = |other: &Entry| matches!(other.content, Content::Total { series, .. } if series == wanted);
        (!self.entries.iter().any(is_total)).then_some(wanted)
    }
}

fn put_total(total: i128, target: &mut Vec<u8>) {
    let zigzag = ((total << 1) ^ (total >> (i128::BITS - 1))) as u128;
    put_number(zigzag as u64, target);
    put_number((zigzag >> u64::BITS) as u64, target);
}

fn take_total(source: &mut Bytes) -> Option<i128> {
    let low = take_number(source)?;
    let high = take_number(source)?;
    let zigzag = u128::from(high) << u64::BITS | u128::from(low);
    Some((zigzag >> 1) as i128 ^ -((zigzag & 1) as i128))
}
