//! Keeps replicas away from a node whose storage fails repeatedly.
//!
//! If a copy does not fit on a disk, the rebalancer gives it up after its delay. That frees the disk,
//! so without a backoff the same copy would begin again at once.

const BACKOFF_US_MAX: u64 = 24 * 3_600_000_000;

#[derive(Default)]
pub(super) struct StorageBackoff {
    fault_since_us: Option<u64>,
    next_us: u64,
    until_us: u64,
}

impl StorageBackoff {
    /// Records whether the storage has a fault, and returns whether a backoff is running.
    pub(super) fn update(&mut self, now_us: u64, delay_us: u64, has_fault: bool) -> bool {
        if has_fault {
            self.fault_since_us.get_or_insert(now_us);
        } else if self.fault_since_us.take().is_some_and(|it| it + delay_us <= now_us) {
            self.until_us = now_us + self.next_us;
            self.next_us = (2 * self.next_us.max(delay_us)).min(BACKOFF_US_MAX);
        } else if self.until_us + BACKOFF_US_MAX < now_us {
            self.next_us = 0;
        }
        now_us < self.until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_with_each_long_fault_and_is_forgotten_after_a_day() {
        let mut backoff = StorageBackoff::default();
        let mut now = 0;
        let day = BACKOFF_US_MAX + 1;
        for (pause, fault, wanted) in
            [(0, 10, 0), (0, 10, 20), (0, 9, 0), (0, 50, 40), (day, 10, 0)]
        {
            now += pause;
            backoff.update(now, 10, false);
            backoff.update(now, 10, true);
            let ended = now + fault;
            now = (ended..).find(|it| !backoff.update(*it, 10, false)).unwrap();
            assert_eq!(now - ended, wanted);
        }
    }
}
