//! Summarizes, for each segment, when its spilled keys expire.
//!
//! A spilled key has no entry in the expiry index. To find the expired ones, the caller reads a segment that
//! `due_segments` names, reloads the keys that are due, and reports the others with `note_spilled_expiry`.
//!
//! Invariant: outside such a sweep, no spilled key of a segment expires before the summary's earliest time.

use std::collections::BTreeMap;

use super::Store;

const SAMPLE_COUNT_MAX: usize = 16;
/// Memory per segment, including its entry in a half-full B-tree.
const SUMMARY_BYTES: u64 =
    (2 * size_of::<(u32, Summary)>() + SAMPLE_COUNT_MAX * size_of::<u64>()) as u64;
/// With less than one part in this many of its keys left, a segment is urgent only once all are due. That
/// bounds the number of urgent sweeps of one segment.
const LEFT_PARTS: usize = 4;

/// A segment with spilled keys that may have expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueSegment {
    /// The segment's number.
    pub segment: u32,
    /// No spilled key of it expires earlier.
    pub earliest_ms: u64,
    /// So many of its keys are due that reading it is worth the cost.
    pub is_urgent: bool,
}

#[derive(Default)]
pub(super) struct SpilledExpiries {
    by_segment: BTreeMap<u32, Summary>,
    len: usize,
}

#[derive(Default)]
struct Summary {
    count: usize,
    count_max: usize,
    times: Times,
}

/// The expiry times that were added since the last sweep began, including those of keys that are gone.
struct Times {
    earliest_ms: u64,
    latest_ms: u64,
    added_count: usize,
    /// Every `stride`th time.
    samples: Vec<u64>,
    stride: usize,
}

impl Store {
    /// Returns the segments that may have spilled keys which expire by `time_ms`.
    pub fn due_segments(&self, time_ms: u64) -> impl Iterator<Item = DueSegment> {
        let summaries = self.spill_table.expiries().by_segment.iter();
        let due = summaries.filter(move |(_, summary)| summary.times.earliest_ms <= time_ms);
        due.map(move |(&segment, summary)| DueSegment {
            segment,
            earliest_ms: summary.times.earliest_ms,
            is_urgent: summary.is_urgent(time_ms),
        })
    }

    /// Forgets the expiry times of a segment's spilled keys. The caller reloads or notes each of those keys.
    pub fn begin_expiry_sweep(&mut self, segment: u32) {
        if let Some(summary) = self.spill_table.expiries_mut().by_segment.get_mut(&segment) {
            summary.times = Times::default();
        }
    }

    /// Records the expiry time of a key that a sweep leaves spilled.
    pub fn note_spilled_expiry(&mut self, segment: u32, expires_at_ms: u64) {
        if let Some(summary) = self.spill_table.expiries_mut().by_segment.get_mut(&segment) {
            summary.times.add(expires_at_ms);
        }
    }
}

impl SpilledExpiries {
    /// Returns the number of spilled keys with an expiry time.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_segment.len() as u64 * SUMMARY_BYTES
    }

    pub(super) fn add(&mut self, segment: u32, expires_at_ms: u64) {
        let summary = self.by_segment.entry(segment).or_default();
        summary.count += 1;
        summary.count_max = summary.count_max.max(summary.count);
        summary.times.add(expires_at_ms);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, segment: u32) {
        let summary = self.by_segment.get_mut(&segment).expect("the key was added");
        summary.count -= 1;
        if summary.count == 0 {
            self.by_segment.remove(&segment);
        }
        self.len -= 1;
    }
}

impl Summary {
    fn is_urgent(&self, time_ms: u64) -> bool {
        let Times { latest_ms, ref samples, .. } = self.times;
        let due_count = samples.iter().filter(|sample| **sample <= time_ms).count();
        latest_ms <= time_ms
            || samples.len() <= 2 * due_count && self.count_max <= LEFT_PARTS * self.count
    }
}

impl Times {
    fn add(&mut self, expires_at_ms: u64) {
        self.earliest_ms = self.earliest_ms.min(expires_at_ms);
        self.latest_ms = self.latest_ms.max(expires_at_ms);
        if self.added_count.is_multiple_of(self.stride) {
            if self.samples.len() == SAMPLE_COUNT_MAX {
                self.samples = self.samples.iter().copied().step_by(2).collect();
                self.stride *= 2;
            }
            self.samples.push(expires_at_ms);
        }
        self.added_count += 1;
    }
}

impl Default for Times {
    fn default() -> Times {
        Times {
            earliest_ms: u64::MAX,
            latest_ms: 0,
            added_count: 0,
            samples: Vec::new(),
            stride: 1,
        }
    }
}
