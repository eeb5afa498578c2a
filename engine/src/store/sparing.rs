//! The `volatile-*` policies, with which a `MemoryOnly` store evicts only keys that have a TTL.
//!
//! The other keys are in the queue `Spared`, which eviction never examines. Those that were stored
//! under an earlier policy move there when eviction reaches them.
//!
//! Invariant: while `spares_keys` holds, no key without a TTL is evicted.

use super::arena::Queue;
use super::{Eviction, Store, Tier};
use crate::index::{ItemAddress, Tag};

/// An `Eviction` with the keys that it applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EvictionPolicy {
    eviction: Eviction,
    victims: Victims,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Victims {
    #[default]
    All,
    WithTtl,
    /// Keys with a TTL, in the order of their expiry times.
    ExpiringFirst,
}

const VOLATILE_POLICIES: [(&str, Eviction, Victims); 6] = [
    ("volatile-fifo", Eviction::Fifo, Victims::WithTtl),
    ("volatile-lru", Eviction::Lru, Victims::WithTtl),
    ("volatile-lfu", Eviction::Lfu, Victims::WithTtl),
    ("volatile-s3-fifo", Eviction::S3Fifo, Victims::WithTtl),
    ("volatile-auto", Eviction::Auto, Victims::WithTtl),
    ("volatile-ttl", Eviction::Fifo, Victims::ExpiringFirst),
];

impl EvictionPolicy {
    pub fn all() -> impl Iterator<Item = EvictionPolicy> {
        let volatile =
            VOLATILE_POLICIES.map(|(_, eviction, victims)| EvictionPolicy { eviction, victims });
        Eviction::ALL.iter().copied().map(EvictionPolicy::from).chain(volatile)
    }

    pub fn named(name: &str) -> Option<EvictionPolicy> {
        EvictionPolicy::all().find(|policy| policy.name() == name)
    }

    /// Like `named`, but also accepts the names that Redis has. Its random policies ignore how a key is
    /// used, as `fifo` does.
    pub fn parse(text: &str) -> Option<EvictionPolicy> {
        match text.to_ascii_lowercase().as_str() {
            "noeviction" => Some(Eviction::None.into()),
            "allkeys-random" => Some(Eviction::Fifo.into()),
            "volatile-random" => EvictionPolicy::named("volatile-fifo"),
            name => EvictionPolicy::all()
                .find(|policy| policy.name() == name || policy.redis_name() == name),
        }
    }

    pub fn name(self) -> &'static str {
        let is_own =
            |row: &(&str, Eviction, Victims)| (row.1, row.2) == (self.eviction, self.victims);
        VOLATILE_POLICIES.into_iter().find(is_own).map_or(self.eviction.name(), |row| row.0)
    }

    /// Returns the value of `maxmemory-policy`.
    pub fn redis_name(self) -> String {
        match self.eviction {
            _ if self.spares_keys() => self.name().to_owned(),
            Eviction::None => "noeviction".to_owned(),
            eviction => format!("allkeys-{}", eviction.name()),
        }
    }

    pub fn eviction(self) -> Eviction {
        self.eviction
    }

    /// Returns whether the keys that expire first are evicted first.
    pub fn evicts_by_expiry(self) -> bool {
        self.victims == Victims::ExpiringFirst
    }

    /// Returns whether only keys with a TTL are evicted.
    pub fn spares_keys(self) -> bool {
        self.victims != Victims::All
    }
}

impl From<Eviction> for EvictionPolicy {
    fn from(eviction: Eviction) -> EvictionPolicy {
        EvictionPolicy { eviction, victims: Victims::All }
    }
}

impl Store {
    pub fn eviction_policy(&self) -> EvictionPolicy {
        EvictionPolicy { eviction: self.eviction, victims: self.victims }
    }

    /// Like `set_eviction`. Keys that are no longer spared count as the newest ones.
    ///
    /// # Panics
    /// If the policy spares keys and the store is not `MemoryOnly`.
    pub fn set_eviction_policy(&mut self, policy: EvictionPolicy) {
        assert!(self.tier == Tier::MemoryOnly || !policy.spares_keys(), "a log keeps every key");
        if policy.victims != self.victims {
            self.victims = policy.victims;
            if !policy.spares_keys() {
                self.arena.append(Queue::Spared, Queue::Main);
                self.tables.append(Queue::Spared, Queue::Main);
            }
            self.enforced_bytes_max = self.enforced_bytes_max.max(self.bytes_used());
        }
        self.set_eviction(policy.eviction);
    }

    /// Returns whether eviction may be unable to make room, so that the caller must refuse writes.
    #[inline]
    pub fn may_fill_up(&self) -> bool {
        self.eviction == Eviction::None || self.spares_keys()
    }

    /// Returns whether a key with this expiry time is safe from eviction.
    #[inline]
    pub fn keeps(&self, expires_at_ms: u64) -> bool {
        self.eviction == Eviction::None || self.spares(expires_at_ms)
    }

    /// Returns the bytes that count against the budget of a store that `may_fill_up`: those that eviction
    /// cannot free.
    pub fn kept_bytes(&self) -> u64 {
        if !self.spares_keys() {
            return self.bytes_used();
        }
        let evictable = self.queue_bytes(Queue::Young) + self.queue_bytes(Queue::Main);
        let indexes = u128::from(self.index.bytes() + self.ordered_index_bytes());
        let indexed =
            indexes * self.arena.resident_len() as u128 / self.value_count().max(1) as u128;
        // The policy's history shrinks with the store.
        let history = if self.is_shrinking() { self.policy.bytes() } else { 0 };
        self.bytes_used() - evictable - self.deadlines.bytes() - indexed as u64 - history
    }
}

impl Store {
    #[inline]
    pub(super) fn spares_keys(&self) -> bool {
        self.victims != Victims::All
    }

    #[inline]
    pub(super) fn spares(&self, expires_at_ms: u64) -> bool {
        self.spares_keys() && expires_at_ms == 0
    }

    /// Returns the number of values in memory.
    pub(super) fn value_count(&self) -> usize {
        self.arena.resident_len() + self.arena.len(Queue::Spared)
    }

    /// Returns the size of a queue's items and their tables.
    pub(super) fn queue_bytes(&self, queue: Queue) -> u64 {
        self.arena.bytes(queue) + self.tables.bytes_in(queue)
    }

    /// Returns the part of `bytes` that the policy divides among its queues.
    pub(super) fn without_spared(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.queue_bytes(Queue::Spared))
    }

    /// Returns the next victim if the policy evicts by expiry time.
    pub(super) fn expiring_first(&self) -> Option<(u16, Tag, ItemAddress)> {
        if self.victims != Victims::ExpiringFirst {
            return None;
        }
        self.overdue(u64::MAX).find(|(_, _, address)| !self.is_protected(*address))
    }
}

#[cfg(test)]
mod tests;
