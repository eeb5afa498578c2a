//! Named random streams: each part of a simulation draws from its own stream.
//!
//! **Invariant.** A stream depends only on the seed and its name, so removing a fault or adding a
//! log message does not change the values that other parts draw.

use std::time::Duration;

pub use evenkeel_core::scramble::mix;
use evenkeel_core::scramble::split_mix;

/// One random stream: SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators", 2014). Not suitable for cryptography.
#[derive(Debug, Clone)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates the stream with this name for this seed.
    pub fn new(seed: u64, name: &str) -> Random {
        let named = name.bytes().fold(mix(seed), |state, byte| mix(state ^ u64::from(byte)));
        Random { state: named }
    }

    /// Derives a named substream without advancing this stream.
    pub fn child(&self, name: &str) -> Random {
        Random::new(self.state, name)
    }

    /// Returns a uniformly distributed number.
    pub fn next_u64(&mut self) -> u64 {
        split_mix(&mut self.state)
    }

    /// Returns a number below `bound`, which must not be zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        // The bias is below 2^-32 for every bound the simulator uses.
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number from `low` to `high` inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "low must not exceed high");
        low + self.below(high - low + 1)
    }

    /// Returns true with a probability of `ppm` parts per million.
    pub(crate) fn chance_ppm(&mut self, ppm: u32) -> bool {
        self.below(1_000_000) < u64::from(ppm)
    }

    /// Returns true with a probability of one half.
    pub fn coin(&mut self) -> bool {
        self.next_u64() >> 63 == 1
    }

    /// Returns one of `choices`, which must not be empty.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len() as u64) as usize]
    }

    /// Returns one of `choices`, each of which has a name and a weight, without advancing this stream. A new choice
    /// takes its share of the seeds, and changes the result of no other.
    pub(crate) fn pick_by_name<T, N: AsRef<str>>(
        &self,
        choices: impl IntoIterator<Item = T>,
        describe: impl Fn(&T) -> (N, u32),
    ) -> T {
        let score = |choice: &T| {
            let (name, weight) = describe(choice);
            let mut own = self.child(name.as_ref());
            (0..weight).map(|_| own.next_u64()).max()
        };
        choices.into_iter().max_by_key(score).expect("there is a choice")
    }

    /// Shuffles `items` (Fisher-Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in (1..items.len()).rev() {
            items.swap(index, self.below(index as u64 + 1) as usize);
        }
    }

    /// Returns a long-tailed latency: `least` plus an exponentially distributed part with mean
    /// `typical`. In 1% of the calls that part is multiplied by ten.
    pub fn latency(&mut self, least: Duration, typical: Duration) -> Duration {
        let tail = if self.chance_ppm(10_000) { 10 } else { 1 };
        // Inverse transform of the exponential distribution, cut off at 16 means.
        let uniform = (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        let above_ns = typical.as_nanos() as u64 as f64 * (-(1.0 - uniform).ln()).min(16.0);
        least + Duration::from_nanos((above_ns + 0.5) as u64 * tail)
    }
}

/// A stream that is reseeded for every slice of virtual time, so that the values drawn in one slice
/// do not depend on how many were drawn earlier.
#[derive(Debug)]
pub(crate) struct Moments {
    random: Random,
    slice: u64,
    stream: Random,
}

impl Moments {
    /// Base-2 logarithm of the slice length in microseconds (64 µs).
    const SLICE_BITS: u32 = 6;

    /// Derives the per-slice streams from `random`.
    pub(crate) fn new(random: Random) -> Moments {
        Moments { stream: random.clone(), random, slice: 0 }
    }

    /// Returns the stream of the slice that contains `now_us`.
    pub(crate) fn at(&mut self, now_us: u64) -> &mut Random {
        let slice = now_us >> Moments::SLICE_BITS;
        if self.slice != slice {
            self.slice = slice;
            self.stream = Random { state: mix(self.random.state ^ mix(slice)) };
        }
        &mut self.stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_depends_on_seed_and_name_alone() {
        let mut first = Random::new(7, "disk 1");
        let mut second = Random::new(7, "disk 1");
        Random::new(7, "network").next_u64();
        assert_eq!(first.next_u64(), second.next_u64());
        assert_ne!(first.next_u64(), Random::new(7, "disk 2").next_u64());
        assert_ne!(first.next_u64(), Random::new(8, "disk 1").next_u64());
    }

    #[test]
    fn a_new_choice_takes_its_share_and_changes_no_other_result() {
        let all = [("one", 1), ("two", 2), ("new", 1)];
        let pick = |seed, count| *Random::new(seed, "test").pick_by_name(&all[..count], |it| **it);
        let changed = Vec::from_iter((0..1_000).filter(|seed| pick(*seed, 2) != pick(*seed, 3)));

        assert!((200..300).contains(&changed.len()), "{}", changed.len());
        assert!(changed.iter().all(|seed| pick(*seed, 3).0 == "new"));
    }

    #[test]
    fn a_time_slice_does_not_depend_on_earlier_slices() {
        let sliced = || Moments::new(Random::new(7, "disk 1"));
        let mut busy = sliced();
        let mut idle = sliced();
        let early: Vec<u64> = (0..100).map(|_| busy.at(1).next_u64()).collect();
        assert_ne!(early[0], early[1], "the stream advances within a slice");
        assert_eq!(busy.at(5_000).next_u64(), idle.at(5_000).next_u64());
        assert_ne!(sliced().at(5_000).next_u64(), sliced().at(9_000).next_u64());
    }

    /// Draws respect their bounds and reach both ends, and latencies have a long tail.
    #[test]
    fn draws_stay_within_their_bounds() {
        let mut random = Random::new(1, "test");
        let mut seen = [false; 5];
        let mut longest = Duration::ZERO;
        for _ in 0..10_000 {
            seen[random.between(3, 7) as usize - 3] = true;
            let latency = random.latency(Duration::from_micros(50), Duration::from_micros(100));
            assert!(latency >= Duration::from_micros(50));
            longest = longest.max(latency);
        }
        assert_eq!(seen, [true; 5]);
        assert!(longest > Duration::from_millis(1) && longest < Duration::from_millis(17));
    }
}
