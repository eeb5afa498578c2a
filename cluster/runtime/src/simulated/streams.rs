//! Independent random streams derived from one seed, so that removing one event does not change the
//! others.
//!
//! SplitMix64 (Steele, Lea, Flood, OOPSLA 2014) expands the seed, purpose and index into the state
//! of a xoshiro256++ generator (Blackman, Vigna, 2019). Both are implemented here because an
//! external crate could change its output in a new release and invalidate all saved seeds.

/// What a stream is used for. Draws from one stream never affect another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// Latency, loss and duplication. One stream per directed link.
    Network = 1,
    /// Disk behaviour. One stream per disk.
    Disk = 2,
    /// Clock faults.
    Clocks = 3,
    /// The choice and timing of faults.
    Faults = 4,
    /// Client requests.
    Workload = 5,
    /// A node's `random_u64`. One stream per incarnation.
    Node = 6,
    /// The topology and configuration of the simulation.
    World = 7,
    /// Not used by the runtime: madsim picks the next task with its own generator.
    Scheduler = 8,
}

/// A stream of random numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stream {
    state: [u64; 4],
}

impl Stream {
    /// Creates the stream of `seed` for `purpose`. `index` distinguishes streams with the same
    /// purpose.
    pub fn new(seed: u64, purpose: Purpose, index: u64) -> Stream {
        let mut mixer = seed;
        let mut mixed = split_mix(&mut mixer) ^ purpose as u64;
        mixed = split_mix(&mut mixed) ^ index;
        Stream { state: std::array::from_fn(|_| split_mix(&mut mixed)) }
    }

    /// Returns a uniformly distributed number.
    pub fn next_u64(&mut self) -> u64 {
        let [a, b, c, d] = self.state;
        let result = a.wrapping_add(d).rotate_left(23).wrapping_add(a);
        let c = c ^ a;
        let d = d ^ b;
        self.state = [a ^ d, b ^ c, c ^ (b << 17), d.rotate_left(45)];
        result
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0. It uses Lemire's multiplication, whose
    /// bias of less than 2⁻⁶⁴ × `bound` is negligible here.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    ///
    /// # Panics
    /// If `high` is less than `low`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "empty range: {low} to {high}");
        match (high - low).checked_add(1) {
            Some(span) => low + self.below(span),
            None => self.next_u64(),
        }
    }

    /// Returns true with the given probability. The values 0 and 1,000,000 draw nothing from the
    /// stream.
    pub(crate) fn chance(&mut self, parts_per_million: u32) -> bool {
        match parts_per_million {
            0 => false,
            1..1_000_000 => self.below(1_000_000) < u64::from(parts_per_million),
            _ => true,
        }
    }

    /// Returns a random element of `choices`.
    ///
    /// # Panics
    /// If `choices` is empty.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        assert!(!choices.is_empty(), "cannot pick from an empty slice");
        &choices[self.below(choices.len() as u64) as usize]
    }

    /// Shuffles `items` (Fisher–Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in (1..items.len()).rev() {
            items.swap(index, self.below(index as u64 + 1) as usize);
        }
    }
}

/// A stream that is reseeded in every window of virtual time.
///
/// Draws in one window do not depend on the number of earlier draws, so removing an event leaves
/// the rest of the run unchanged. Shrinking relies on this.
#[derive(Debug)]
pub(crate) struct WindowedStream {
    /// Derived from the seed, purpose and index.
    key: u64,
    window: u64,
    stream: Stream,
}

impl WindowedStream {
    /// The base-2 logarithm of the window length in nanoseconds. A window is about 66 microseconds.
    const WINDOW_BITS: u32 = 16;

    pub(crate) fn new(seed: u64, purpose: Purpose, index: u64) -> WindowedStream {
        let mut stream = Stream::new(seed, purpose, index);
        WindowedStream { key: stream.next_u64(), window: 0, stream }
    }

    /// Returns the stream for the window that contains `now_ns`.
    #[inline]
    pub(crate) fn at(&mut self, now_ns: u64) -> &mut Stream {
        let window = now_ns >> WindowedStream::WINDOW_BITS;
        if self.window != window {
            self.reseed(window);
        }
        &mut self.stream
    }

    #[inline(never)]
    fn reseed(&mut self, window: u64) {
        self.window = window;
        // A window sees few draws, so two well-mixed words are enough state.
        let first = split_mix(&mut (self.key ^ window));
        let second = split_mix(&mut self.key.wrapping_add(first));
        self.stream.state = [first, second, !first.rotate_left(32), second.rotate_left(32)];
    }
}

fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests;
