//! Measures command durations without reading the clock for every command.
//!
//! Fast commands of similar cost, such as `GET` and `SET`, are timed as a batch, and the batch's
//! duration is divided evenly among them. A command that can be slow is timed individually.

/// Maximum number of distinct commands in a batch.
const KIND_COUNT_MAX: usize = 8;

/// Times a batch of fast commands.
#[derive(Debug, Default)]
pub(crate) struct Stopwatch {
    since_us: u64,
    kinds: [(usize, u64); KIND_COUNT_MAX],
    kind_count: usize,
    interrupted: bool,
}

impl Stopwatch {
    /// Starts a new batch.
    pub(crate) fn start(&mut self, now_us: u64) {
        self.since_us = now_us;
        self.kind_count = 0;
        self.interrupted = false;
    }

    /// Returns the start time of the batch in microseconds. It approximates the start time of each
    /// command in the batch.
    pub(crate) fn since_us(&self) -> u64 {
        self.since_us
    }

    /// Adds a fast command to the batch. Returns false if the batch has too many distinct commands,
    /// in which case the caller must call `stop` and try again.
    #[inline]
    pub(crate) fn tick(&mut self, command: usize) -> bool {
        for kind in &mut self.kinds[..self.kind_count] {
            if kind.0 == command {
                kind.1 += 1;
                return true;
            }
        }
        if self.kind_count == KIND_COUNT_MAX {
            return false;
        }
        self.kinds[self.kind_count] = (command, 1);
        self.kind_count += 1;
        true
    }

    /// Ends the batch and divides its duration among its commands. `record` gets each command with
    /// its number of executions and their total duration in microseconds.
    #[inline]
    pub(crate) fn stop(&mut self, now_us: u64, mut record: impl FnMut(usize, u64, u64)) {
        let kinds = &self.kinds[..self.kind_count];
        let total: u64 = kinds.iter().map(|kind| kind.1).sum();
        let elapsed_us = now_us.saturating_sub(self.since_us);
        for &(command, count) in kinds {
            record(command, count, elapsed_us * count / total);
        }
        self.kind_count = 0;
        self.since_us = now_us;
    }

    /// Records that a command was timed individually since `start`.
    pub(crate) fn interrupt(&mut self) {
        self.interrupted = true;
    }

    /// Returns and clears the flag set by `interrupt`.
    pub(crate) fn interrupted(&mut self) -> bool {
        std::mem::take(&mut self.interrupted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stop(stopwatch: &mut Stopwatch, now_us: u64) -> Vec<(usize, u64, u64)> {
        let mut shares = Vec::new();
        stopwatch.stop(now_us, |command, count, total_us| shares.push((command, count, total_us)));
        shares
    }

    #[test]
    fn batch_time_is_divided_among_its_commands() {
        let mut stopwatch = Stopwatch::default();
        stopwatch.start(1000);
        assert!((0..3).all(|_| stopwatch.tick(0)));
        assert!(stopwatch.tick(1));
        assert_eq!(stop(&mut stopwatch, 1040), [(0, 3, 30), (1, 1, 10)]);
        assert_eq!(stop(&mut stopwatch, 9999), [], "an empty batch adds no time");
    }

    #[test]
    fn tick_fails_when_batch_has_too_many_distinct_commands() {
        let mut stopwatch = Stopwatch::default();
        assert!((0..KIND_COUNT_MAX).all(|command| stopwatch.tick(command)));
        assert!(!stopwatch.tick(KIND_COUNT_MAX));
        stop(&mut stopwatch, 1);
        assert!(stopwatch.tick(KIND_COUNT_MAX));
    }
}
