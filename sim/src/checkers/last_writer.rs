//! Checks, in real time, which write of a multi-master key wins and how long its value lives.
//!
//! A change *supersedes* another if it began after that one was acknowledged.
//!
//! **Invariant.** A read that finds a value needs a change that is not superseded and whose TTL may
//! still run. A miss needs one that is a delete or whose TTL may have ended. The value itself is not
//! superseded by a write or a delete.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::stale_reads::{Key, WriteId};

/// What a command does to a key. A TTL is in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Set(WriteId, Option<u64>),
    Renew(Option<u64>),
    Delete,
}

/// How far times may be off, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tolerance {
    /// A change supersedes only those that were acknowledged this much earlier.
    pub(crate) order_ms: u64,
    pub(crate) expiry_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LastWriterChecker {
    /// A change that had no effect is `None`.
    by_key: BTreeMap<Key, Vec<Option<Change>>>,
}

#[derive(Debug, Clone, Copy)]
struct Change {
    effect: Effect,
    began_ms: u64,
    /// `u64::MAX` while the outcome is unknown.
    ended_ms: u64,
}

/// Every key begins as if it had been deleted.
const INITIAL: Change = Change { effect: Effect::Delete, began_ms: 0, ended_ms: 0 };

impl LastWriterChecker {
    /// Records a change whose outcome is unknown until `end`, and returns its number.
    pub(crate) fn begin(&mut self, key: Key, effect: Effect, began_ms: u64) -> usize {
        let changes = self.by_key.entry(key).or_default();
        changes.push(Some(Change { effect, began_ms, ended_ms: u64::MAX }));
        changes.len() - 1
    }

    /// Records when a change was acknowledged, or `None` if it had no effect.
    pub(crate) fn end(&mut self, key: Key, number: usize, ended_ms: Option<u64>) {
        let change = &mut self.by_key.get_mut(&key).expect("the change has begun")[number];
        *change = change.zip(ended_ms).map(|(change, ended_ms)| Change { ended_ms, ..change });
    }

    /// Checks a read that must reflect every change that was acknowledged before it.
    pub(crate) fn read(
        &self,
        key: Key,
        during_ms: RangeInclusive<u64>,
        value: Option<WriteId>,
        Tolerance { order_ms, expiry_ms }: Tolerance,
    ) -> Result<(), String> {
        let (start_ms, end_ms) = during_ms.into_inner();
        let all = self.by_key.get(&key).into_iter().flatten().flatten().chain([&INITIAL]);
        let earlier = all.clone().filter(|it| it.ended_ms < start_ms);
        let writes = earlier.clone().filter(|it| !matches!(it.effect, Effect::Renew(_)));
        let last_ms = earlier.map(|it| it.began_ms).max();
        let last_write_ms = writes.map(|it| it.began_ms).max();
        let outlasts =
            |it: &Change, ms: Option<u64>| ms <= Some(it.ended_ms.saturating_add(order_ms));
        let explains = |it: &Change| match (it.effect, value) {
            (Effect::Delete, _) => value.is_none(),
            (Effect::Set(_, ttl) | Effect::Renew(ttl), None) => {
                ttl.is_some_and(|ms| it.began_ms + ms <= end_ms + expiry_ms)
            }
            (Effect::Set(_, ttl) | Effect::Renew(ttl), Some(_)) => {
                ttl.is_none_or(|ms| start_ms <= it.ended_ms.saturating_add(ms + expiry_ms))
            }
        };
        let sets_value = |it: &Change| matches!(it.effect, Effect::Set(id, _) if Some(id) == value);
        let problem = match value {
            Some(id) if !all.clone().any(|it| sets_value(it) && outlasts(it, last_write_ms)) => {
                format!("has write {id}, although a later one was acknowledged")
            }
            _ if all.clone().any(|it| outlasts(it, last_ms) && explains(it)) => return Ok(()),
            Some(id) => format!("has write {id} after the end of its TTL"),
            None => "is absent, although it was neither deleted nor has its TTL ended".to_owned(),
        };
        Err(format!("key {} in keyspace {} {problem}", key.1, key.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = (3, 0);

    /// Returns whether a read is allowed after changes that begin at 10, 20, ... and take 5 ms each.
    fn allows(effects: &[Effect], at_ms: u64, value: Option<WriteId>, order_ms: u64) -> bool {
        let mut checker = LastWriterChecker::default();
        for (began_ms, effect) in (10..).step_by(10).zip(effects) {
            let number = checker.begin(KEY, *effect, began_ms);
            checker.end(KEY, number, Some(began_ms + 5));
        }
        checker.read(KEY, at_ms..=at_ms, value, Tolerance { order_ms, expiry_ms: 0 }).is_ok()
    }

    #[test]
    fn a_value_lives_as_long_as_its_last_ttl() {
        let renewed = [Effect::Set(1, Some(50)), Effect::Renew(Some(100))];
        let both = |at_ms| [Some(1), None].map(|value| allows(&renewed, at_ms, value, 0));
        assert_eq!([119, 122, 126].map(both), [[true, false], [true, true], [false, true]]);
    }

    #[test]
    fn a_renewal_does_not_bring_back_a_deleted_value() {
        assert!(!allows(
            &[Effect::Set(1, None), Effect::Delete, Effect::Renew(None)],
            99,
            Some(1),
            0
        ));
    }

    #[test]
    fn the_earlier_write_wins_only_within_the_clock_error() {
        let writes = [Effect::Set(1, None), Effect::Set(2, None)];
        assert_eq!([4, 5].map(|order_ms| allows(&writes, 99, Some(1), order_ms)), [false, true]);
        assert!(allows(&writes, 99, Some(2), 0) && !allows(&writes, 99, None, 0));
    }
}
