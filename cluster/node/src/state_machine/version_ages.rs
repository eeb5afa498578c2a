//! Tells how long ago a version was written, from a few samples of the latest version.
//!
//! The parts of a read across shards have seen one state if none of their keys has changed since the read began.
//!
//! **Invariant.** An age is never higher than the true one.

const SAMPLE_COUNT: usize = 8;

/// The usual time between two samples, in microseconds.
pub(crate) const SAMPLE_INTERVAL_US: u64 = 100_000;

#[derive(Debug, Default)]
pub(crate) struct VersionAges {
    /// Newest first.
    samples: [Option<Sample>; SAMPLE_COUNT],
}

/// No version up to this one was written after this monotonic time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    version: u64,
    taken_us: u64,
}

impl VersionAges {
    /// Must be called periodically. The samples reach back for at least seven intervals.
    pub(crate) fn record(&mut self, version: u64, now_us: u64, interval_us: u64) {
        let is_due =
            |newest: Sample| newest.version < version && newest.taken_us + interval_us <= now_us;
        if self.samples[0].is_none_or(is_due) {
            self.samples.rotate_right(1);
            self.samples[0] = Some(Sample { version, taken_us: now_us });
        }
    }

    pub(crate) fn age_us(&self, version: u64, now_us: u64) -> u64 {
        let oldest = self.samples.iter().flatten().rfind(|sample| version <= sample.version);
        oldest.map_or(0, |sample| now_us.saturating_sub(sample.taken_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_as_old_as_the_oldest_sample_that_includes_it() {
        let mut ages = VersionAges::default();
        assert_eq!(ages.age_us(0, 50), 0);
        for (version, now_us) in [(5, 100), (6, 105), (7, 110), (7, 200)] {
            ages.record(version, now_us, 10);
        }
        assert_eq!([5, 6, 7, 8].map(|version| ages.age_us(version, 300)), [200, 190, 190, 0]);

        for step in 1..=SAMPLE_COUNT as u64 {
            ages.record(7 + step, 300 + 10 * step, 10);
        }
        assert_eq!(ages.age_us(5, 400), 90);
    }
}
