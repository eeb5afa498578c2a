//! Holds the cache of a tracking client against the history of writes.
//!
//! A replaced value may stay cached for a limited time. That time is counted in round trips to the
//! client's node, because a node that is paused or cut off from the client cannot tell it anything.

use std::collections::{BTreeMap, VecDeque};

/// Round trips count if they are this far apart, and this many may follow the replacing write.
const ROUND_NS: u64 = 100_000_000;
const ROUND_COUNT_MAX: usize = 20;

/// The writes of each key. The value of a write is its position, from 1.
#[derive(Debug, Default)]
pub(crate) struct WriteHistory(BTreeMap<String, Vec<Write>>);

#[derive(Debug, Clone, Copy)]
struct Write {
    sent_ns: u64,
    acked_ns: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct ClientCache {
    /// Each value, or 0 for an absent key, and when it arrived.
    pub(crate) entries: BTreeMap<String, (u64, u64)>,
    rounds_ns: VecDeque<u64>,
}

impl WriteHistory {
    /// Returns the value to write.
    pub(crate) fn begin(&mut self, key: &str, now_ns: u64) -> u64 {
        let writes = self.0.entry(key.to_owned()).or_default();
        writes.push(Write { sent_ns: now_ns, acked_ns: None });
        writes.len() as u64
    }

    pub(crate) fn acknowledge(&mut self, key: &str, value: u64, now_ns: u64) {
        self.0.get_mut(key).expect("the write has begun")[value as usize - 1].acked_ns =
            Some(now_ns);
    }

    /// Returns the time by which a value had certainly been replaced.
    fn replaced_ns(&self, key: &str, (value, read_ns): (u64, u64)) -> Option<u64> {
        let writes = self.0.get(key)?;
        let acked_ns = value.checked_sub(1).and_then(|index| writes.get(index as usize)?.acked_ns);
        let written_ns = acked_ns.map_or(read_ns, |acked_ns| acked_ns.min(read_ns));
        writes.iter().filter(|it| written_ns < it.sent_ns).filter_map(|it| it.acked_ns).min()
    }
}

impl ClientCache {
    /// Checks the cache after a round trip.
    pub(crate) fn check(&mut self, history: &WriteHistory, now_ns: u64) -> Result<(), String> {
        if self.rounds_ns.front().is_some_and(|last_ns| now_ns < last_ns + ROUND_NS) {
            return Ok(());
        }
        self.rounds_ns.truncate(ROUND_COUNT_MAX);
        self.rounds_ns.push_front(now_ns);
        let Some(&limit_ns) = self.rounds_ns.get(ROUND_COUNT_MAX) else { return Ok(()) };
        self.entries.iter().try_for_each(|(key, entry)| match history.replaced_ns(key, *entry) {
            Some(replaced_ns) if replaced_ns < limit_ns => Err(format!(
                "value {} of {key} is still cached {} ms after it was replaced",
                entry.0,
                (now_ns - replaced_ns) / 1_000_000
            )),
            _ => Ok(()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_was_certainly_replaced_must_leave_the_cache() {
        let mut history = WriteHistory::default();
        let [replaced, unknown, last] = [10, 20, 30].map(|now_ns| history.begin("key", now_ns));
        history.acknowledge("key", replaced, 15);
        history.acknowledge("key", last, 35);
        let may_stay = |entry, round_count: u64| {
            let mut cache = ClientCache::default();
            cache.entries.insert("key".to_owned(), entry);
            (1..=round_count).all(|round| cache.check(&history, round * ROUND_NS).is_ok())
        };
        assert!(may_stay((replaced, 32), 20) && !may_stay((replaced, 32), 21));
        assert!(may_stay((last, 40), 99) && may_stay((unknown, 40), 99));
        assert!(!may_stay((unknown, 25), 99) && !may_stay((0, 5), 99));
    }
}
