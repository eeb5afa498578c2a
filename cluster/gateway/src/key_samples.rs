//! Estimates which keys this gateway's clients have used most in the last minute, from a sample of their
//! requests.
//!
//! The sample has a few thousand requests a second at most, and all of them on a quiet node. Each quarter of
//! a minute has a summary of its frequent keys (Misra and Gries, 1982).
//!
//! **Invariant.** A summary has at most twice `KEPT_COUNT` keys.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use evenkeel_wire::peer::pubsub::traffic::HotKey;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

/// A longer key is counted by its first bytes.
const KEY_SIZE_MAX: usize = 512;
/// The keys that a full summary keeps, and the most that a node reports.
const KEPT_COUNT: usize = 256;
const PERIOD_US: u64 = 15_000_000;
const PERIOD_COUNT: usize = 4;
/// The distance between samples doubles after this many since the last `tick`.
const SAMPLES_PER_TICK: u32 = 128;
/// A rare key can be sampled this often by chance, so these samples do not stand for other requests.
const CHANCE_SAMPLES_MAX: u64 = 2;

#[derive(Default)]
pub(crate) struct KeySamples {
    /// The requests to skip before the next sample.
    skip_count: Cell<u32>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    /// The mean distance between samples is 2 to this power.
    distance_bits: u32,
    /// The requests that the next sample stands for, besides itself.
    skipped_count: u32,
    /// The samples since the last `tick` or change of the distance.
    sample_count: u32,
    /// Varies the distance, which would otherwise always meet the same command of a repeated pipeline.
    random: u64,
    current: Summary,
    current_since_us: u64,
    /// Oldest first.
    earlier: VecDeque<Summary>,
}

/// By keyspace and key. No result depends on its order.
type Summary = HashMap<(u32, Vec<u8>), Counts, FixedState>;

#[derive(Default, Clone, Copy)]
struct Counts {
    reads: u64,
    writes: u64,
    sample_count: u64,
    /// The weight of those samples, less what was subtracted to make room for other keys.
    score: u64,
}

impl KeySamples {
    /// Counts a request, and returns whether the caller must `add` it.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        let left = self.skip_count.get().checked_sub(1);
        self.skip_count.set(left.unwrap_or(0));
        left.is_none()
    }

    pub(crate) fn add<'k>(
        &self,
        keyspace: u32,
        keys: impl Iterator<Item = &'k [u8]>,
        is_write: bool,
    ) {
        let state = &mut *self.state.borrow_mut();
        let weight = 1 + u64::from(state.skipped_count);
        for key in keys.take(KEPT_COUNT) {
            let name = (keyspace, key[..key.len().min(KEY_SIZE_MAX)].to_vec());
            let counts = state.current.entry(name).or_default();
            counts.sample_count += 1;
            let uses = if counts.sample_count <= CHANCE_SAMPLES_MAX { 1 } else { weight };
            *if is_write { &mut counts.writes } else { &mut counts.reads } += uses;
            counts.score += weight;
            if 2 * KEPT_COUNT <= state.current.len() {
                shorten(&mut state.current);
            }
            state.sample_count += 1;
        }
        if SAMPLES_PER_TICK <= state.sample_count {
            (state.sample_count, state.distance_bits) =
                (0, (state.distance_bits + 1).min(u16::BITS));
        }
        state.random = state.random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        state.skipped_count = (state.random >> 32) as u32 % ((2 << state.distance_bits) - 1);
        self.skip_count.set(state.skipped_count);
    }

    /// Adapts the sample to the load, and forgets old counts. Called about ten times a second.
    pub(crate) fn tick(&self, now_us: u64) {
        let state = &mut *self.state.borrow_mut();
        if std::mem::take(&mut state.sample_count) < SAMPLES_PER_TICK / 4 {
            state.distance_bits = state.distance_bits.saturating_sub(1);
            // The rest of a burst must not count for a key that is used long after it.
            state.skipped_count = self.skip_count.get() / 2;
            self.skip_count.set(state.skipped_count);
        }
        if state.current_since_us + PERIOD_US <= now_us {
            state.current_since_us = now_us;
            shorten(&mut state.current);
            state.earlier.push_back(std::mem::take(&mut state.current));
            if PERIOD_COUNT <= state.earlier.len() {
                state.earlier.pop_front();
            }
        }
    }

    /// Returns the hottest keys of the keyspaces that `is_wanted` accepts, in descending order.
    pub(crate) fn hottest(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<HotKey> {
        let state = self.state.borrow();
        let all = state.earlier.iter().chain([&state.current]).flatten();
        let mut keys =
            merge(all.filter(|(name, _)| is_wanted(name.0)).map(|(name, counts)| HotKey {
                keyspace: name.0,
                key: name.1.clone(),
                reads: counts.reads,
                writes: counts.writes,
            }));
        keys.truncate(KEPT_COUNT);
        keys
    }
}

/// Adds up the counts of equal keys, and returns the keys in descending order of their uses.
pub(crate) fn merge(keys: impl Iterator<Item = HotKey>) -> Vec<HotKey> {
    let mut keys = Vec::from_iter(keys);
    keys.sort_by(|one, other| (one.keyspace, &one.key).cmp(&(other.keyspace, &other.key)));
    keys.dedup_by(|next, kept| {
        let is_same = (next.keyspace, &next.key) == (kept.keyspace, &kept.key);
        if is_same {
            kept.reads = kept.reads.saturating_add(next.reads);
            kept.writes = kept.writes.saturating_add(next.writes);
        }
        is_same
    });
    keys.sort_by_key(|key| std::cmp::Reverse(key.reads.saturating_add(key.writes)));
    keys
}

/// Keeps at most `KEPT_COUNT` keys. They lose the score of the best one that goes, so that a key which
/// becomes hot later can overtake them.
fn shorten(summary: &mut Summary) {
    if summary.len() <= KEPT_COUNT {
        return;
    }
    let mut scores = Vec::from_iter(summary.values().map(|counts| counts.score));
    let threshold = *scores.select_nth_unstable_by(KEPT_COUNT, |one, other| other.cmp(one)).1;
    summary.retain(|_, counts| {
        counts.score = counts.score.saturating_sub(threshold);
        counts.score != 0
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends requests for a tenth of a second, and returns how many were sampled.
    fn send(samples: &KeySamples, tick: u64, count: u64, key_of: impl Fn(u64) -> u64) -> usize {
        let due = (tick * count..(tick + 1) * count).filter(|_| samples.is_due());
        let add = |number| {
            samples.add(3, [&key_of(number).to_le_bytes()[..]].into_iter(), number % 4 == 0)
        };
        let sample_count = due.map(add).count();
        samples.tick(tick * 100_000);
        sample_count
    }

    #[test]
    fn a_small_sample_finds_a_key_that_has_one_request_in_sixteen() {
        let samples = KeySamples::default();
        let key_of = |number| if number % 16 == 0 { 0 } else { number };
        let sample_count: usize = (0..100).map(|tick| send(&samples, tick, 48_000, key_of)).sum();
        assert!(sample_count < 20_000, "{sample_count}");
        let hottest = &samples.hottest(|keyspace| keyspace == 3)[0];
        assert_eq!((&hottest.key[..], hottest.reads), (&[0; 8][..], 0));
        assert!((240_000..360_000).contains(&hottest.writes), "{hottest:?}");
        assert_eq!(samples.hottest(|keyspace| keyspace == 4), []);
    }

    #[test]
    fn a_quiet_node_counts_every_request_and_forgets_it_after_a_minute() {
        let samples = KeySamples::default();
        send(&samples, 0, 1_000_000, |number| number);
        (1..=600).for_each(|tick| _ = send(&samples, tick, 0, |_| 0));
        send(&samples, 601, 40, |_| 8);
        let hottest =
            HotKey { keyspace: 3, key: 8_u64.to_le_bytes().into(), reads: 30, writes: 10 };
        assert_eq!(samples.hottest(|_| true), [hottest]);
    }
}
