//! A histogram with logarithmic buckets, for latencies in any unit.
//!
//! Invariant: a reported quantile is at least the true value and at most 25% above it.

/// Each value below this has its own bucket.
const EXACT: u64 = 8;
/// Number of buckets: four per power of two up to 2^31, which is 25 days in milliseconds.
const BUCKET_COUNT: usize = EXACT as usize + 28 * 4;

/// A fixed-size histogram of `u64` values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKET_COUNT],
    total: u64,
    max: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { counts: [0; BUCKET_COUNT], total: 0, max: 0 }
    }
}

impl Histogram {
    /// Records one value.
    pub fn record(&mut self, value: u64) {
        self.counts[bucket(value).min(BUCKET_COUNT - 1)] += 1;
        self.total += 1;
        self.max = self.max.max(value);
    }

    /// Returns an upper bound on the given quantile, in thousandths, or 0 if the histogram is
    /// empty.
    pub fn quantile(&self, per_mille: u64) -> u64 {
        let wanted = (self.total * per_mille).div_ceil(1000);
        let mut seen = 0;
        for (index, count) in self.counts.iter().enumerate() {
            seen += count;
            if 0 < seen && wanted <= seen {
                return bucket_max(index).min(self.max);
            }
        }
        self.max
    }

    /// Returns the largest recorded value.
    pub fn max(&self) -> u64 {
        self.max
    }
}

fn bucket(value: u64) -> usize {
    if value < EXACT {
        return value as usize;
    }
    let bits = value.ilog2();
    let quarter = value >> (bits - 2) & 3;
    (EXACT + u64::from(bits - EXACT.ilog2()) * 4 + quarter) as usize
}

/// Returns the largest value in bucket `index`.
fn bucket_max(index: usize) -> u64 {
    let index = index as u64;
    if index < EXACT {
        return index;
    }
    let doubling = (index - EXACT) / 4;
    let quarter = (index - EXACT) % 4;
    ((5 + quarter) << (doubling + 1)) - 1
}

#[cfg(test)]
mod tests;
