//! A shard's replicated state of transactions across shards: its intents, and its decisions as the
//! primary shard. `router::dispatch::coordinator` describes the protocol.
//!
//! **Invariant.** A record is applied without checks. The leader has checked it against all earlier
//! entries, and an entry from a stale term has no effect.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use prost::Message as _;

use crate::encoding::transaction::{Decision, Event, Flush, Intent, Record, TransactionId};

#[derive(Debug, Clone, PartialEq, Eq, Default, evenkeel_derive::Tables)]
pub(crate) struct Transactions {
    stored: Stored,
    /// The hash slots of all intents.
    locked: BTreeSet<u32>,
    /// The encoded size of all intents, in bytes.
    intent_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, prost::Message, evenkeel_derive::Tables)]
struct Stored {
    #[prost(btree_map = "fixed64, message", tag = "1")]
    intents: BTreeMap<TransactionId, Intent>,
    #[prost(btree_map = "fixed64, message", tag = "2")]
    decisions: BTreeMap<TransactionId, Decision>,
    /// See `Event::Fenced`. With it, an abort needs no record of its own.
    #[prost(uint64, tag = "3")]
    fence: u64,
    #[prost(uint64, tag = "4")]
    commit_count: u64,
}

impl Transactions {
    /// Returns the flush of an intent, if one has any.
    #[inline]
    pub(crate) fn prepared_flush(&self) -> Option<Flush> {
        self.stored.intents.values().find_map(|intent| intent.flush)
    }

    /// Returns the flush that takes effect with a record that has not been applied.
    pub(crate) fn flush_of(&self, record: &Record) -> Option<Flush> {
        match record.event.as_ref()? {
            Event::Decided(decision) => decision.flush,
            Event::Finished(true) => self.stored.intents.get(&record.id)?.flush,
            _ => None,
        }
    }

    pub(crate) fn apply(&mut self, Record { id, event }: Record) {
        match event {
            Some(Event::Prepared(intent)) => self.add_intent(id, intent),
            Some(Event::Decided(decision)) if !decision.participants.is_empty() => {
                self.stored.commit_count += 1;
                self.stored.decisions.insert(id, decision);
            }
            Some(Event::Finished(is_committed)) => {
                self.stored.commit_count += u64::from(is_committed);
                if let Some(intent) = self.stored.intents.remove(&id) {
                    self.intent_bytes -= intent.encoded_len();
                    for slot in intent.locked_slots() {
                        self.locked.remove(&slot);
                    }
                }
            }
            Some(Event::Extended(extension)) => {
                self.change_intent(id, |it| it.extensions.push(extension))
            }
            Some(Event::Continued(())) => self.change_intent(id, |intent| {
                let next = intent.extensions.pop().unwrap_or_default();
                (intent.writes, intent.changes) = (next.writes, next.changes);
            }),
            Some(Event::Fenced(index)) => self.stored.fence = self.stored.fence.max(index),
            Some(Event::Forgotten(all)) => {
                all.ids.iter().for_each(|id| drop(self.stored.decisions.remove(id)));
            }
            Some(Event::Decided(_)) | None => (),
        }
    }

    /// Keeps an intent from overwriting a later write, if a damaged log lacks the entry that finished it.
    pub(super) fn discard_writes_to<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        let keys = BTreeSet::from_iter(keys.filter(|key| self.is_locked(slots::slot(key))));
        if keys.is_empty() {
            return;
        }
        for Intent { writes, extensions, slots, flush, .. } in self.stored.intents.values_mut() {
            slots.extend(flush.take().into_iter().flat_map(Flush::slots).map(u32::from));
            let all = extensions.iter_mut().map(|extension| &mut extension.writes).chain([writes]);
            all.for_each(|writes| writes.retain(|write| !keys.contains(&write.key[..])));
        }
        self.intent_bytes = self.stored.intents.values().map(Intent::encoded_len).sum();
    }

    pub(crate) fn intents(&self) -> &BTreeMap<TransactionId, Intent> {
        &self.stored.intents
    }

    pub(crate) fn intent_bytes(&self) -> usize {
        self.intent_bytes
    }

    pub(crate) fn decisions(&self) -> &BTreeMap<TransactionId, Decision> {
        &self.stored.decisions
    }

    /// Returns the number of transactions that have ever committed in this shard and another.
    pub(crate) fn commit_count(&self) -> u64 {
        self.stored.commit_count
    }

    /// Returns whether an undecided transaction that read the shard at this index can never commit.
    pub(crate) fn is_fenced(&self, read_index: u64) -> bool {
        read_index < self.stored.fence
    }

    #[inline]
    pub(crate) fn is_locked(&self, slot: u16) -> bool {
        self.locked.contains(&slot.into())
    }

    /// A locked key may have a new value that a client has been told of.
    #[inline]
    pub(crate) fn blocks_read(&self, slot: u16) -> bool {
        self.is_locked(slot) && !PlantedBug::LockedKeyRead.is_planted()
    }

    /// The result is empty for a shard that has had no part in a transaction.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.stored.encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Transactions> {
        let mut all =
            Transactions { stored: Stored::decode(bytes).ok()?, ..Transactions::default() };
        for (id, intent) in std::mem::take(&mut all.stored.intents) {
            Probe::IntentRestored.reach();
            all.add_intent(id, intent);
        }
        Some(all)
    }

    fn change_intent(&mut self, id: TransactionId, change: impl FnOnce(&mut Intent)) {
        let Some(intent) = self.stored.intents.get_mut(&id) else { return };
        self.intent_bytes -= intent.encoded_len();
        change(intent);
        self.intent_bytes += intent.encoded_len();
    }

    fn add_intent(&mut self, id: TransactionId, intent: Intent) {
        self.locked.extend(intent.locked_slots());
        self.intent_bytes += intent.encoded_len();
        self.stored.intents.insert(id, intent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::Reader;
    use crate::encoding::transaction::Ids;
    use crate::state_machine::StateMachine;

    #[test]
    fn intents_decisions_and_the_fence_survive_a_checkpoint() {
        let mut machine = StateMachine::default();
        let mut apply = |id, event| {
            machine.transactions.apply(Record { id, event: Some(event) });
            let restored = StateMachine::decode(&mut Reader::new(&machine.encode())).unwrap();
            assert_eq!(restored, machine);
            restored.transactions
        };
        let prepared = |slot| Event::Prepared(Intent { slots: vec![slot], ..Intent::default() });
        apply(1, prepared(7));
        assert!(apply(2, prepared(8)).is_locked(7));
        let state = apply(1, Event::Finished(false));
        assert_eq!(
            (state.is_locked(7), state.is_locked(8), state.commit_count()),
            (false, true, 0)
        );
        assert_eq!(apply(2, Event::Finished(true)).intent_bytes(), 0);
        apply(3, Event::Fenced(10));
        let state = apply(4, Event::Fenced(5));
        assert!(state.is_fenced(9) && !state.is_fenced(10));
        let state =
            apply(5, Event::Decided(Decision { participants: vec![2], ..Decision::default() }));
        assert_eq!((state.decisions().len(), state.commit_count()), (1, 2));
        assert!(apply(0, Event::Forgotten(Ids { ids: vec![5] })).decisions().is_empty());
    }
}
