//! A token bucket that limits bytes per second, with a burst of one second.

/// A write rate limiter.
#[derive(Debug, Default)]
pub(super) struct Rate {
    /// Bytes per second, or 0 for no limit.
    per_s: u64,
    /// Available bytes. Negative after a large write.
    left: i64,
    ticked_us: Option<u64>,
}

impl Rate {
    pub(super) fn new(per_s: u64) -> Rate {
        Rate { per_s, left: per_s as i64, ticked_us: None }
    }

    pub(super) fn tick(&mut self, now_us: u64) {
        let before_us = self.ticked_us.replace(now_us).unwrap_or(now_us);
        let passed_us = now_us.saturating_sub(before_us).min(1_000_000);
        let more = u128::from(self.per_s) * u128::from(passed_us) / 1_000_000;
        self.left = self.left.saturating_add(more as i64).min(self.per_s as i64);
    }

    /// Returns whether half of the burst is available.
    pub(super) fn is_ample(&self) -> bool {
        self.per_s as i64 / 2 <= self.left
    }

    /// Returns whether `size` bytes may be written now, and if so deducts them.
    pub(super) fn take(&mut self, size: usize) -> bool {
        if self.per_s == 0 {
            return true;
        }
        let is_allowed = 0 < self.left;
        if is_allowed {
            self.left -= size as i64;
        }
        is_allowed
    }
}
