//! Estimates when a key was written, from its version, which is an index of its group's log.
//!
//! The record of a key that compaction has copied holds no time. So each group gets a few marks of its applied index,
//! denser where the rate of its writes has changed and towards the present.

use std::collections::BTreeMap;

/// A group has at most this many marks, and gets one at this interval.
const MARK_COUNT_MAX: usize = 32;
const INTERVAL_US: u64 = 500_000;

/// A group had applied this index at this time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    pub(super) index: u64,
    pub(super) time_ms: u64,
}

#[derive(Default)]
pub(super) struct WriteTimes {
    marks: BTreeMap<u32, Vec<Mark>>,
    next_us: u64,
}

impl WriteTimes {
    /// Adds the present mark of each group if that is due, and forgets all other groups.
    pub(super) fn update(&mut self, now_us: u64, present: impl FnOnce() -> Vec<(u32, Mark)>) {
        if now_us < self.next_us {
            return;
        }
        self.next_us = now_us + INTERVAL_US;

        let mut earlier = std::mem::take(&mut self.marks);
        for (group, mark) in present() {
            let mut marks = earlier.remove(&group).unwrap_or_default();
            add(&mut marks, mark);
            self.marks.insert(group, marks);
        }
    }

    /// Returns when a group applied `index`. Before its first mark, it is assumed to have had the same mean rate.
    pub(super) fn estimate_ms(&self, group: u32, index: u64, present: Mark) -> u64 {
        let marks = self.marks.get(&group).map_or(&[][..], Vec::as_slice);
        let count_before = marks.partition_point(|mark| mark.index < index);
        match count_before.checked_sub(1) {
            Some(last) => on_line(marks[last], *marks.get(count_before).unwrap_or(&present), index),
            None => on_line(*marks.first().unwrap_or(&present), present, index),
        }
    }
}

fn add(marks: &mut Vec<Mark>, mark: Mark) {
    if let [.., before, last] = marks.as_slice()
        && before.index == mark.index
        && last.index == mark.index
    {
        marks.pop();
    }
    marks.push(mark);

    // The mark goes whose neighbours predict it best, relative to its age.
    if MARK_COUNT_MAX < marks.len() {
        let error = |position: &usize| {
            let Mark { index, time_ms } = marks[*position];
            let predicted_ms = on_line(marks[position - 1], marks[position + 1], index);
            let age_ms = mark.time_ms.saturating_sub(time_ms).max(1);
            (u128::from(predicted_ms.abs_diff(time_ms)) << 32) / u128::from(age_ms)
        };
        let position = (1..MARK_COUNT_MAX).min_by_key(error).expect("there are inner marks");
        marks.remove(position);
    }
}

/// Returns the time of `index` on the straight line through two marks.
fn on_line(from: Mark, to: Mark, index: u64) -> u64 {
    let index_count = i128::from(to.index) - i128::from(from.index);
    let span_ms = i128::from(to.time_ms) - i128::from(from.time_ms);
    let offset = i128::from(index) - i128::from(from.index);
    let offset_ms = (offset * span_ms).checked_div(index_count).unwrap_or(0);
    u64::try_from(i128::from(from.time_ms) + offset_ms).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_changes_of_the_rate_and_pauses() {
        // 100 entries a second for an hour, none in the next, and then 1,000.
        let mark_at = |second: u64| Mark {
            index: 500_000 + 100 * second.min(3_600) + 1_000 * second.saturating_sub(7_200),
            time_ms: 1_000 * (50_000 + second),
        };
        let mut times = WriteTimes::default();
        for second in 0..10_000 {
            times.update(1_000_000 * second, || vec![(7, mark_at(second))]);
        }
        assert_eq!(times.marks[&7].len(), MARK_COUNT_MAX);

        for second in [1, 1_800, 3_599, 7_201, 9_000, 10_000] {
            let Mark { index, time_ms } = mark_at(second);
            assert_eq!(times.estimate_ms(7, index, mark_at(10_000)), time_ms);
        }
        assert_eq!(times.estimate_ms(7, 500_000 - 316_000, mark_at(10_000)), 49_000_000);
        assert_eq!(times.estimate_ms(8, 1, mark_at(10_000)), 60_000_000);
    }
}
