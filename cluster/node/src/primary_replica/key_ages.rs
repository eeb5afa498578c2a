//! Tells for how long a key has been unchanged on its primary; see `Work::ReadWithAge`. A write pays nothing for it.
//!
//! **Invariant.** An age is never higher than the true one.

use evenkeel_core::placement::slots::{self, SLOT_COUNT};

use crate::cache::LocalCache;
use crate::state_machine::{ABSENT, SAMPLE_INTERVAL_US, VersionAges};

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct KeyAges {
    versions: VersionAges,
    /// For each hash slot, what was last seen of its absent keys. Empty until the first is read.
    absences: Vec<Absence>,
    /// When this node last became a primary. It knows nothing of earlier writes.
    promoted_us: u64,
}

#[derive(Clone, Copy, Default)]
struct Absence {
    /// The `WATCH` token, which changes whenever a key of the hash slot is removed.
    token: u64,
    since_us: u64,
}

impl KeyAges {
    /// Must be called periodically.
    pub(super) fn record(&mut self, cache: &LocalCache, now_us: u64) {
        self.versions.record(cache.last_version(), now_us, SAMPLE_INTERVAL_US);
    }

    pub(super) fn record_promotion(&mut self, now_us: u64) {
        assert!(self.promoted_us <= now_us, "a promotion raises no age");
        self.promoted_us = now_us;
    }

    pub(super) fn age_us(&mut self, cache: &LocalCache, key: &[u8], now_us: u64) -> u64 {
        let token = cache.watch(key);
        let age_us = if token & ABSENT == 0 {
            self.versions.age_us(token, now_us)
        } else {
            self.absences.resize(SLOT_COUNT.into(), Absence::default());
            let absence = &mut self.absences[usize::from(slots::slot(key))];
            if absence.token != token {
                *absence = Absence { token, since_us: now_us };
            }
            now_us.saturating_sub(absence.since_us)
        };
        age_us.min(now_us.saturating_sub(self.promoted_us))
    }
}
