//! Completes the transactions that a stopped node has prepared in one shard and decided in another.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_wire::backup::{Entry, PartBuilder};

use super::{KeyPointer, NAMED_KEY_COUNT_MAX, ShardReport};
use crate::encoding::transaction::{KeyWrite, TransactionId};
use crate::snapshot::append_to_parts;
use crate::state_machine::{Transactions, is_expired};

/// What the shards that have been exported have decided. A primary shard precedes the others that write.
#[derive(Default)]
pub(super) struct Decisions {
    committed: BTreeSet<TransactionId>,
    /// The groups of which this node has the only replica, intact. What they have not committed is aborted.
    complete: BTreeSet<u32>,
}

impl Decisions {
    /// Removes the keys that committed intents write, and returns their new values as parts of a backup.
    pub(super) fn apply(
        &mut self,
        (group, shard): (u32, u32),
        state: &Transactions,
        keys: &mut Vec<KeyPointer>,
        report: &mut ShardReport,
    ) -> Vec<PartBuilder> {
        self.committed.extend(state.decisions().keys());
        self.complete.extend(
            (report.is_only_voter() && !report.is_incomplete && !report.is_rebuilt)
                .then_some(group),
        );

        let mut writes = BTreeMap::<&Bytes, &KeyWrite>::new();
        for (id, intent) in state
            .intents()
            .iter()
            .filter(|(_, it)| it.flush.is_some() || it.all_writes().next().is_some())
        {
            if self.committed.contains(id) {
                keys.retain(|_| intent.flush.is_none());
                writes.extend(intent.all_writes().map(|it| (&it.key, it)));
            } else if !self.complete.contains(&intent.primary) {
                report.undecided_count += 1;
                report.undecided_keys.extend(intent.all_writes().map(|it| it.key.clone()));
                report.undecided_keys.truncate(NAMED_KEY_COUNT_MAX);
            }
        }

        keys.retain(|it| !writes.contains_key(&it.key));
        let mut parts = Vec::new();
        for &KeyWrite { ref key, ref value, expires_at_ms, value_type } in writes.into_values() {
            if let Some(value) =
                value.as_ref().filter(|_| !is_expired(expires_at_ms, report.time_ms))
            {
                append_to_parts(
                    &mut parts,
                    shard,
                    &Entry { key, value, expires_at_ms },
                    ValueType::from_byte(value_type as u8),
                );
            }
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::transaction::{Decision, Event, Extension, Intent, Record};

    #[test]
    fn a_committed_intent_is_exported_and_an_undecided_one_is_reported() {
        let [mut primary, mut other] = <[Transactions; 2]>::default();
        let decision = Decision { participants: vec![2], ..Decision::default() };
        primary.apply(Record { id: 1, event: Some(Event::Decided(decision)) });
        for (id, key) in [(1, "committed"), (2, "undecided")] {
            let writes = vec![KeyWrite {
                key: key.into(),
                value: Some("new".into()),
                ..KeyWrite::default()
            }];
            let extensions = vec![Extension { writes, changes: Vec::new() }];
            let intent = Intent { primary: 1, extensions, ..Intent::default() };
            other.apply(Record { id, event: Some(Event::Prepared(intent)) });
        }
        for (voter_count, undecided) in [(1, &[][..]), (3, &["undecided"])] {
            let mut decisions = Decisions::default();
            let voters = vec![String::new(); voter_count];
            let mut report = ShardReport { is_voter: Some(true), voters, ..ShardReport::default() };
            decisions.apply((1, 0), &primary, &mut Vec::new(), &mut report);
            let part =
                decisions.apply((2, 1), &other, &mut Vec::new(), &mut report).remove(0).finish();
            let (_, entries) = evenkeel_wire::backup::part(&part).unwrap();
            assert_eq!(Vec::from_iter(entries.iter().map(|it| it.key)), [b"committed"]);
            assert_eq!(report.undecided_keys, undecided);
        }
    }
}
