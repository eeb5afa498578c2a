//! A latency histogram with fixed bucket bounds, so that the histograms of several nodes can be
//! added up.

/// The inclusive upper bound of each bucket but the last, in microseconds.
const BOUNDS_US: [u64; 20] = [
    5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000,
    500_000, 1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// A histogram of durations from 5 microseconds to 10 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LatencyHistogram {
    counts: [u64; BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl LatencyHistogram {
    /// Records `count` operations that took `total_us` together. Each counts with their mean.
    #[inline]
    pub fn record(&mut self, count: u64, total_us: u64) {
        let is_above = |bound_us: &&u64| **bound_us * count < total_us;
        self.counts[BOUNDS_US.iter().take_while(is_above).count()] += count;
        self.sum_us += total_us;
    }

    /// Adds all operations of another histogram.
    pub fn merge(&mut self, other: &LatencyHistogram) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_us += other.sum_us;
    }

    /// Returns the number of operations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns their total duration in microseconds.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }

    /// Returns each bound in microseconds, with the number of operations that took at most so long.
    pub fn cumulative_counts(&self) -> impl Iterator<Item = (u64, u64)> {
        BOUNDS_US.into_iter().zip(self.counts).scan(0, |total, (bound_us, count)| {
            *total += count;
            Some((bound_us, *total))
        })
    }

    /// Estimates a quantile, given in thousandths, by linear interpolation within its bucket.
    /// Returns `None` if the histogram is empty.
    pub fn quantile_us(&self, per_mille: u64) -> Option<u64> {
        let rank = (self.count() * per_mille).div_ceil(1000).max(1);
        let mut lower_us = 0;
        let mut below = 0;
        for (upper_us, count) in self.cumulative_counts() {
            if rank <= count {
                let within_us = ((upper_us - lower_us) * (rank - below)).div_ceil(count - below);
                return Some(lower_us + within_us);
            }
            (lower_us, below) = (upper_us, count);
        }
        (self.count() != 0).then_some(lower_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive_and_a_batch_counts_with_its_mean() {
        let mut histogram = LatencyHistogram::default();
        histogram.record(1, 5);
        histogram.record(4, 21);
        histogram.record(1, 11_000_000);
        let counts: Vec<_> = histogram.cumulative_counts().collect();
        assert_eq!((counts[0], counts[1], counts[19]), ((5, 1), (10, 5), (10_000_000, 5)));
        assert_eq!((histogram.count(), histogram.sum_us()), (6, 11_000_026));
    }

    #[test]
    fn quantiles_are_interpolated_and_capped_at_the_last_bound() {
        let mut histogram = LatencyHistogram::default();
        assert_eq!(histogram.quantile_us(500), None);
        histogram.record(98, 98 * 700);
        histogram.record(2, 60_000_000);
        assert_eq!(histogram.quantile_us(490), Some(750));
        assert_eq!(histogram.quantile_us(990), Some(10_000_000));
    }
}
