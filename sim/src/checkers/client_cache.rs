//! Holds the cache of a tracking client against what other clients have read since. That covers every
//! cause of a change, including expiry, eviction and the loss of a cache's key.
//!
//! A replaced value may stay cached for a limited time. That time is counted in round trips to the
//! client's node, because a node that is paused or cut off from the client cannot tell it anything.

use std::collections::{BTreeMap, VecDeque};

use evenkeel_wire::reply::Reply;

use crate::reports::text::{describe, seconds};

/// Round trips count if they are this far apart, and this many may follow the replacement.
const ROUND_NS: u64 = 100_000_000;
const ROUND_COUNT_MAX: usize = 20;

/// The reads of each key by clients without a cache, in the order of their replies.
#[derive(Debug, Default)]
pub(crate) struct Observations(BTreeMap<String, Vec<Read>>);

#[derive(Debug, Clone)]
pub(crate) struct Read {
    pub(crate) value: Reply,
    pub(crate) sent_ns: u64,
    pub(crate) answered_ns: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ClientCache {
    pub(crate) entries: BTreeMap<String, Read>,
    rounds_ns: VecDeque<u64>,
}

impl Observations {
    pub(crate) fn add(&mut self, key: String, read: Read) {
        self.0.entry(key).or_default().push(read);
    }

    /// Returns the first read which shows that a value has been replaced.
    fn replacement(&self, key: &str, cached: &Read) -> Option<&Read> {
        self.0
            .get(key)?
            .iter()
            .find(|it| cached.answered_ns < it.sent_ns && it.value != cached.value)
    }
}

impl ClientCache {
    /// Checks the cache after a round trip.
    pub(crate) fn check(&mut self, others: &Observations, now_ns: u64) -> Result<(), String> {
        if self.rounds_ns.front().is_some_and(|last_ns| now_ns < last_ns + ROUND_NS) {
            return Ok(());
        }
        self.rounds_ns.truncate(ROUND_COUNT_MAX);
        self.rounds_ns.push_front(now_ns);
        let Some(&limit_ns) = self.rounds_ns.get(ROUND_COUNT_MAX) else { return Ok(()) };
        self.entries.iter().try_for_each(|(key, cached)| match others.replacement(key, cached) {
            Some(later) if later.answered_ns < limit_ns => Err(stale_claim(key, cached, later)),
            _ => Ok(()),
        })
    }
}

pub(crate) fn stale_claim(key: &str, cached: &Read, later: &Read) -> String {
    let [cached, later] =
        [cached, later].map(|it| format!("{} at {}", describe(&it.value), seconds(it.sent_ns)));
    format!("{key} was cached as {cached} and is not invalidated, although it was read as {later}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_was_certainly_replaced_must_leave_the_cache() {
        let read = |value, sent_ns| Read {
            value: Reply::Integer(value),
            sent_ns,
            answered_ns: sent_ns + 5,
        };
        let mut others = Observations::default();
        others.add("key".to_owned(), read(2, 30));
        let may_stay = |entry, round_count: u64| {
            let mut cache = ClientCache::default();
            cache.entries.insert("key".to_owned(), entry);
            (1..=round_count).all(|round| cache.check(&others, round * ROUND_NS).is_ok())
        };
        assert!(may_stay(read(1, 20), 20) && !may_stay(read(1, 20), 21));
        assert!(may_stay(read(2, 20), 99) && may_stay(read(3, 28), 99));
    }
}
