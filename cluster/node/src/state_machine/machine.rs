//! Applies committed entries, and holds a group's replicated state other than its keys: sessions,
//! time and a digest of its history.
//!
//! **Invariant.** Applying the same entries in the same order gives the same state on every
//! replica. In particular, expiry is decided by the time in the entries, never by a local clock.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, LogIndex};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::{EvictedKeys, Store};
use evenkeel_engine::{Location, ValueType};
use prost::Message as _;

use crate::diagnostics::observe::{digest, observed};
use crate::encoding::Reader;
use crate::encoding::bounds::Bounds;
use crate::encoding::entry::{
    Attachment, Context, Eviction, LeaderTerm, WriteContext, ballot, context, put_ballot, put_bytes,
};
use crate::encoding::reply::OK;
use crate::encoding::transaction::Record;
use crate::evaluation::hidden_keys::is_hidden;
use crate::state_machine::sessions::{SessionLookup, Sessions};
use crate::state_machine::transactions::Transactions;

/// For each hash slot, the log index of the latest entry that deleted one of its keys.
pub(crate) type DeleteWatermarks = BTreeMap<u16, u64>;

/// The bit that marks the `WATCH` token of an absent key.
pub(crate) const ABSENT: u64 = 1 << 62;

/// A version that no key can have, because no log grows that long. A condition with it always
/// fails, and its key is not looked up.
pub(crate) const VERSION_IMPOSSIBLE: u64 = ABSENT - 1;

/// The state of one group at the log index `applied`.
#[derive(Debug, Clone, PartialEq, Eq, Default, evenkeel_derive::Tables)]
pub(crate) struct StateMachine {
    pub(crate) applied: LogIndex,
    /// The Raft term of that entry, or 0 in Paxos. The caller of `apply` sets it.
    pub(crate) term: u64,
    /// The highest time in any applied entry. Keys that have expired by then stay expired.
    pub(crate) time_ms: u64,
    pub(crate) sessions: Sessions,
    /// The delete watermark of each hash slot; see `watch_token`.
    pub(crate) delete_watermarks: DeleteWatermarks,
    /// The ballot in which the latest effective write was evaluated.
    pub(crate) ballot: Ballot,
    /// The log index of that write.
    pub(crate) last_write_index: u64,
    /// A rolling hash of the applied entries and their outcomes, kept only while an observer is
    /// installed. Replicas that differ in it at the same index have diverged.
    pub(crate) digest: u64,
    /// Not replicated: this replica once had all entries up to this index, but discarded or lost
    /// them. See `replication::fencing`.
    pub(crate) discarded_upto: LogIndex,
    /// The log index of the latest no-op entry, with which a leader begins its term.
    pub(crate) term_start_index: LogIndex,
    /// The last log index that is missing because of corruption. Set only while a damaged log is
    /// replayed; see `recovery::log_repair::salvage`.
    pub(crate) lost_upto: LogIndex,
    /// The bounds of a key range, once a split has changed those in the catalog.
    pub(crate) bounds: Option<Box<Bounds>>,
    pub(crate) transactions: Transactions,
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Eq, evenkeel_derive::Tables)]
pub(crate) enum Outcome {
    /// The write took effect. Holds the reply for the client.
    Applied(Bytes),
    /// The write had already been applied. Holds its original reply.
    Repeated(Bytes),
    /// The write had no effect: a key did not have the expected version, or the write is from a
    /// stale term.
    ConditionFailed,
    /// The session is unknown. This entry had no effect, but an earlier copy of the write may have.
    NoSession,
    /// A session was opened. Its id is the entry's log index.
    SessionOpened(u64),
    /// A placement command, which the caller applies to the placement map.
    Placement(Vec<u8>),
    /// The entry has no result for a client.
    Nothing,
}

impl StateMachine {
    /// Applies the entry at the next log index. `location` is where the log stores it.
    pub(crate) fn apply(
        &mut self,
        index: LogIndex,
        payload: &Bytes,
        location: Location,
        store: &mut Store,
    ) -> Outcome {
        let batch = Batch::decode(payload).expect("validated before it was logged");
        self.apply_decoded(index, (payload, &batch), location, store)
    }

    /// Like `apply`, for a caller that has decoded the payload.
    pub(crate) fn apply_decoded(
        &mut self,
        index: LogIndex,
        (payload, batch): (&Bytes, &Batch<'_>),
        location: Location,
        store: &mut Store,
    ) -> Outcome {
        assert!(index.0 == self.applied.0 + 1, "entries are applied in order, once each");
        self.applied = index;
        let outcome = match context(batch.context()).expect("validated before it was logged") {
            Context::Noop => {
                self.term_start_index = index;
                Outcome::Nothing
            }
            Context::Voters(_) => Outcome::Nothing,
            Context::Placement(command) => Outcome::Placement(command.to_vec()),
            Context::OpenSession { time_ms, kept_count, .. } => {
                self.time_ms = self.time_ms.max(time_ms);
                self.sessions.open_keeping(index.0, kept_count);
                Outcome::SessionOpened(index.0)
            }
            Context::Write(write) => {
                match self.apply_write(index, &write, batch, location, store) {
                    Some(outcome) => outcome,
                    None if write.reply == OK => Outcome::Applied(Bytes::from_static(OK)),
                    None => Outcome::Applied(payload.slice_ref(write.reply)),
                }
            }
        };
        if observed() {
            self.update_digest(index, payload, &outcome);
        }
        outcome
    }

    /// Applies a write entry. Returns `None` if it took effect, and otherwise the reason why it did
    /// not.
    fn apply_write(
        &mut self,
        index: LogIndex,
        write: &WriteContext<'_>,
        batch: &Batch<'_>,
        location: Location,
        store: &mut Store,
    ) -> Option<Outcome> {
        self.time_ms = self.time_ms.max(write.time_ms);
        match self.sessions.lookup(write.request_id) {
            SessionLookup::New => (),
            SessionLookup::Applied(_) if PlantedBug::RepeatedWriteApplied.is_planted() => (),
            SessionLookup::Applied(reply) => {
                Probe::RetryLoggedTwice.reach();
                return Some(Outcome::Repeated(reply.into()));
            }
            SessionLookup::NoSession if write.request_id.session <= self.lost_upto.0 => {
                self.sessions.open(write.request_id.session);
            }
            SessionLookup::NoSession => return Some(Outcome::NoSession),
        }

        let holds = |(key, expected): (&[u8], u64)| match expected & ABSENT {
            0 => version_of(store, key, self.time_ms) == expected,
            _ => watch_token(store, &self.delete_watermarks, key, self.time_ms) == expected,
        };
        // When a damaged log is replayed, a lost entry may have given the key the expected version.
        let may_hold =
            |(key, _): (&[u8], u64)| version_of(store, key, self.time_ms) < self.lost_upto.0;
        let holds = |condition @ (_, expected)| {
            expected != VERSION_IMPOSSIBLE && (holds(condition) || may_hold(condition))
        };
        let conditions_hold =
            write.conditions.clone().all(holds) || PlantedBug::ConditionsIgnored.is_planted();
        if !conditions_hold || self.is_from_stale_term(write.term_of_evaluation) {
            Probe::StaleWriteDropped.reach_if(|| conditions_hold);
            return Some(Outcome::ConditionFailed);
        }

        (self.ballot, self.last_write_index) = (write.term_of_evaluation.ballot, index.0);
        let expired_before = store.stats().expired;
        for (position, typed @ (operation, _)) in batch.typed_operations().enumerate() {
            if apply_operation(typed, index, (location, position as u32), self.time_ms, store) {
                let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
                self.delete_watermarks.insert(slots::slot(key), index.0);
            }
        }

        if self.lost_upto.0 != 0 {
            self.transactions.discard_writes_to(
                batch
                    .operations()
                    .map(|(Operation::Put { key, .. } | Operation::Delete { key })| key),
            );
        }

        match write.attachment {
            Some(Attachment::Bounds(bytes)) => self.bounds = Bounds::decode(bytes).map(Box::new),
            Some(Attachment::Record(bytes)) => {
                let record = Record::decode(bytes).expect("validated with the context");
                if let Some(flush) = self.transactions.flush_of(&record) {
                    self.flush(flush.slots(), index, store);
                }
                self.transactions.apply(record);
            }
            Some(Attachment::Eviction(bytes)) => {
                let Eviction { age_ms } =
                    Eviction::decode(bytes).expect("validated with the context");
                let expired_count = store.stats().expired - expired_before;
                let count = batch.operations().count() as u64 - expired_count;
                store.count_evicted_keys(EvictedKeys { count, age_ms });
            }
            None => (),
        }

        self.sessions.applied(write.request_id, index.0, write.reply);
        None
    }

    /// Removes all keys of these hash slots. Compaction later frees their space in the log.
    fn flush(&mut self, slots: Range<u16>, index: LogIndex, store: &mut Store) {
        let emptied = slots.clone().filter(|slot| store.len_in(*slot) != 0);
        self.delete_watermarks.extend(emptied.map(|slot| (slot, index.0)));
        store.flush_slots(slots);
    }

    /// Returns whether the next entry removes all keys if it takes effect.
    pub(crate) fn flushes(&self, batch: &Batch<'_>) -> bool {
        let Some(Context::Write(write)) = context(batch.context()) else { return false };
        let Some(Attachment::Record(bytes)) = write.attachment else { return false };
        Record::decode(bytes).is_ok_and(|record| self.transactions.flush_of(&record).is_some())
    }

    /// Returns whether another leader's no-op or write was applied after the term of this write
    /// began. Such a write must have no effect.
    ///
    /// A leader evaluates writes on top of its own uncommitted entries. If a later leader recovers
    /// only some of them, two things can go wrong:
    ///
    /// - An index may now hold another leader's write to the same key. The key then has the
    ///   expected version but a different value, so the conditions do not detect the change.
    /// - The first of two pipelined writes may be lost. Its retry would then follow the second.
    fn is_from_stale_term(&self, LeaderTerm { ballot, start_index: opening }: LeaderTerm) -> bool {
        let other_leader_wrote = self.ballot != ballot && opening < self.last_write_index;
        let is_superseded = other_leader_wrote || opening < self.term_start_index.0;
        ballot.round != 0 && is_superseded && !PlantedBug::StaleTermWriteApplied.is_planted()
    }

    fn update_digest(&mut self, index: LogIndex, payload: &[u8], outcome: &Outcome) {
        let outcome_code = match outcome {
            Outcome::Applied(_) | Outcome::Repeated(_) => 1u8,
            Outcome::ConditionFailed => 2,
            Outcome::NoSession => 3,
            Outcome::SessionOpened(_) | Outcome::Placement(_) | Outcome::Nothing => 4,
        };
        let state = digest(self.digest, &index.0.to_le_bytes());
        self.digest = digest(digest(state, &[outcome_code]), payload);
    }

    /// Returns whether decoding restores all of this state, including what is derived from it.
    pub(crate) fn survives_checkpoint(&self) -> bool {
        let restored = StateMachine::decode(&mut Reader::new(&self.encode()));
        restored.is_some_and(|it| StateMachine { lost_upto: self.lost_upto, ..it } == *self)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut target = Vec::new();
        target.extend_from_slice(&self.applied.0.to_le_bytes());
        target.extend_from_slice(&self.time_ms.to_le_bytes());
        target.extend_from_slice(&self.digest.to_le_bytes());
        target.extend_from_slice(&(self.delete_watermarks.len() as u32).to_le_bytes());
        for (slot, index) in &self.delete_watermarks {
            target.extend_from_slice(&u32::from(*slot).to_le_bytes());
            target.extend_from_slice(&index.to_le_bytes());
        }
        if PlantedBug::SessionsLeftOut.is_planted() {
            Sessions::default().encode(&mut target);
        } else {
            self.sessions.encode(&mut target);
        }
        put_ballot(&mut target, self.ballot);
        target.extend_from_slice(&self.last_write_index.to_le_bytes());
        target.extend_from_slice(&self.discarded_upto.0.to_le_bytes());
        target.extend_from_slice(&self.term_start_index.0.to_le_bytes());
        let bounds = self.bounds.as_deref().map(Bounds::encode).unwrap_or_default();
        let parts = [bounds, self.transactions.encode()];
        let count = parts.iter().rposition(|part| !part.is_empty()).map_or(0, |last| last + 1);
        if self.term != 0 || count != 0 {
            target.extend_from_slice(&self.term.to_le_bytes());
        }
        parts[..count].iter().for_each(|part| put_bytes(&mut target, part));
        target
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<StateMachine> {
        let applied = LogIndex(reader.u64()?);
        let time_ms = reader.u64()?;
        let digest = reader.u64()?;
        let mut vanished = DeleteWatermarks::new();
        for _ in 0..reader.u32()? {
            let slot = u16::try_from(reader.u32()?).ok()?;
            vanished.insert(slot, reader.u64()?);
        }
        let sessions = Sessions::decode(reader)?;

        // The encoding of earlier releases ends here or after one of the following fields.
        let ballot = ballot(reader).unwrap_or_default();
        let last_write_index = reader.u64().unwrap_or(0);
        let discarded_upto = LogIndex(reader.u64().unwrap_or(0));
        let term_start_index = LogIndex(reader.u64().unwrap_or(0));

        Some(StateMachine {
            applied,
            time_ms,
            sessions,
            delete_watermarks: vanished,
            ballot,
            last_write_index,
            digest,
            discarded_upto,
            term_start_index,
            term: reader.u64().unwrap_or(0),
            bounds: match reader.sized() {
                None | Some([]) => None,
                Some(bytes) => Some(Box::new(Bounds::decode(bytes)?)),
            },
            transactions: Transactions::decode(reader.sized().unwrap_or_default())?,
            lost_upto: LogIndex(0),
        })
    }
}

/// Returns the version of a key at `time_ms`, or 0 if it is absent or has expired.
fn version_of(store: &Store, key: &[u8], time_ms: u64) -> u64 {
    match store.peek(slots::slot(key), key) {
        Some(found) if found.expires_at_ms != 0 && found.expires_at_ms <= time_ms => 0,
        Some(found) => found.version,
        None => 0,
    }
}

/// Returns the `WATCH` token of a key: its version or, for an absent key, `ABSENT` plus a log
/// index.
///
/// That index is the version of an expired key, or else the delete watermark of the hash slot.
/// Without it, a key that was created and deleted between `WATCH` and `EXEC` would appear
/// unchanged, even to a client that saw it in between.
pub(crate) fn watch_token(
    store: &Store,
    vanished: &DeleteWatermarks,
    key: &[u8],
    time_ms: u64,
) -> u64 {
    let slot = slots::slot(key);
    match store.peek(slot, key) {
        Some(found) if found.expires_at_ms != 0 && found.expires_at_ms <= time_ms => {
            ABSENT | found.version
        }
        Some(found) => found.version,
        None if PlantedBug::WatchMissesDeletedKey.is_planted() => ABSENT,
        None => ABSENT | vanished.get(&slot).copied().unwrap_or(0),
    }
}

/// Applies one operation to the store at `time_ms`. Returns whether it removed a client's key.
fn apply_operation(
    (operation, value_type): (Operation<'_>, ValueType),
    index: LogIndex,
    pointer: (Location, u32),
    time_ms: u64,
    store: &mut Store,
) -> bool {
    match operation {
        Operation::Put { key, value, expires_at_ms } => {
            store.put_typed(
                slots::slot(key),
                key,
                (value, value_type),
                index.0,
                expires_at_ms,
                Some(pointer),
            );
            false
        }
        Operation::Delete { key } => {
            store.remove_expired(slots::slot(key), key, time_ms) && !is_hidden(key)
        }
    }
}

/// Returns all keys that applying the entry may look up: those of its conditions and its
/// operations.
pub(crate) fn keys_of(payload: &[u8]) -> impl Iterator<Item = &[u8]> {
    let batch = Batch::decode(payload).expect("entries are validated before they are appended");
    let conditions = match context(batch.context()) {
        Some(Context::Write(write)) => Some(write.conditions),
        _ => None,
    };
    let conditions =
        conditions.into_iter().flatten().filter(|(_, version)| *version != VERSION_IMPOSSIBLE);
    let changed = batch.operations().map(|operation| {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
        key
    });
    conditions.map(|(key, _)| key).chain(changed)
}

#[cfg(test)]
mod tests;
