//! Decides what has expired in a counter or a collection, and how long that is remembered.
//!
//! Expiry removes nothing, because another replica may have extended the TTL. It hides the entries that were written
//! before it. A later edit keeps them with the siblings that carry the TTL, so they return if an extension replaces
//! those siblings.

use std::ops::Range;

use super::{Dot, Sibling, Timestamp, VersionSet};

/// An edit keeps this many expired siblings. They are the oldest, which other replicas are most likely to have seen.
pub(super) const KEPT_COUNT_MAX: usize = 8;

/// The writes of a key that have not expired at some time.
pub(super) struct Survivors<'a> {
    pub(super) writes: Vec<&'a Sibling>,
    /// The latest time at which the key has expired, or 0.
    pub(super) since_ms: u64,
}

/// What an edit keeps of a key's expired content.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) siblings: Vec<Dot>,
    /// The times of the entries that stay hidden.
    pub(super) times_ms: Range<u64>,
}

impl VersionSet {
    pub(super) fn survivors(&self, now_ms: u64) -> Survivors<'_> {
        self.survivors_among(self.writes().collect(), now_ms)
    }

    /// `since_ms` is that of the survivors. What has expired until `settled_ms` is not kept.
    pub(super) fn kept(&self, since_ms: u64, settled_ms: u64) -> Kept {
        let settled_ms = settled_ms.min(since_ms);
        let earlier = self.writes().filter(|write| self.created_ms(write) <= settled_ms);
        let start_ms = self.survivors_among(earlier.collect(), settled_ms).since_ms;

        let is_kept =
            |write: &&Sibling| settled_ms < write.expires_at_ms && write.expires_at_ms <= since_ms;
        let mut kept: Vec<&Sibling> = self.writes().filter(is_kept).collect();
        kept.sort_by_key(|write| write.expires_at_ms);
        kept.truncate(KEPT_COUNT_MAX);

        let siblings = kept.iter().map(|write| write.dot).collect();
        let end_ms = self.survivors_among(kept, since_ms).since_ms;
        Kept { siblings, times_ms: start_ms..end_ms }
    }

    /// Returns when a sibling's TTL was set, and its expiry time. An edit passes on the TTL that it has found.
    pub(super) fn ttl(&self, sibling: &Sibling) -> (Timestamp, u64) {
        let mut set_at = self.renewed_at(sibling.dot).unwrap_or_default();
        if !self.edits.contains_key(&sibling.dot) {
            set_at = set_at.max(sibling.timestamp);
        }
        (set_at, sibling.expires_at_ms)
    }

    pub(super) fn created_ms(&self, sibling: &Sibling) -> u64 {
        self.edits.get(&sibling.dot).copied().unwrap_or(sibling.timestamp.ms())
    }

    /// Returns the edits and the latest string.
    fn writes(&self) -> impl Iterator<Item = &Sibling> {
        let edits = self.siblings.iter().filter(|sibling| self.edits.contains_key(&sibling.dot));
        edits.chain(self.latest_plain().filter(|sibling| !sibling.is_delete()))
    }

    fn survivors_among<'a>(&self, mut writes: Vec<&'a Sibling>, now_ms: u64) -> Survivors<'a> {
        let mut since_ms = 0;
        while let Some(at_ms) = self.latest_expiry(&writes, now_ms) {
            since_ms = since_ms.max(at_ms);
            writes.retain(|write| write.expires_at_ms != at_ms && at_ms <= write.timestamp.ms());
        }
        Survivors { writes, since_ms }
    }

    /// Returns the latest time at which the key has expired. A later change of the TTL overrides an earlier one,
    /// unless its writer had created the key anew after that time.
    fn latest_expiry(&self, writes: &[&Sibling], now_ms: u64) -> Option<u64> {
        let is_overridden = |write: &Sibling| {
            let mut later = writes.iter().filter(|other| self.ttl(write) < self.ttl(other));
            later.any(|other| self.created_ms(other) < write.expires_at_ms)
        };
        // A replica whose clock is behind must not join the old content with that of the new key.
        let has_passed = |write: &Sibling| {
            let others = writes.iter().filter(|other| other.expires_at_ms != write.expires_at_ms);
            let created_ms = others.filter_map(|other| self.edits.get(&other.dot));
            let known_ms = created_ms.copied().fold(now_ms, u64::max);
            (1..=known_ms).contains(&write.expires_at_ms)
        };

        let passed = writes.iter().filter(|write| has_passed(write) && !is_overridden(write));
        passed.map(|write| write.expires_at_ms).max()
    }
}
