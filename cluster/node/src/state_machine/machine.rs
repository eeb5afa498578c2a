//! The replicated state of one group beside its keys: sessions, time, and a digest of its history.
//!
//! Pure but for the store it is handed. Applying the same entries in the same order gives the same
//! state everywhere: expiry is judged by the time in the entry, never by a clock.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::{Ballot, LogIndex};
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::Store;

use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::observe::{digest, observed};
use crate::encoding::Reader;
use crate::encoding::entry::{Context, LeaderTerm, WriteContext, ballot, context, put_ballot};
use crate::state_machine::sessions::{Seen, Sessions};

/// Hash slot → the log slot that last took a key of it away.
pub(crate) type DeleteWatermarks = BTreeMap<u16, u64>;

/// Marks a token of a key that is not there.
pub(crate) const ABSENT: u64 = 1 << 62;

/// A version that no key has: no log gets that far. Nobody looks at the key of a condition with it.
pub(crate) const VERSION_OF_NONE: u64 = ABSENT - 1;

/// The state of one group, as of `applied`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct StateMachine {
    pub(crate) applied: LogIndex,
    /// The highest time in any applied entry: what has expired by then is gone for good.
    pub(crate) time_ms: u64,
    pub(crate) sessions: Sessions,
    /// Per hash slot, when a key of it last vanished; see `token_of`.
    pub(crate) vanished: DeleteWatermarks,
    /// The ballot in which the last write was evaluated that took effect, and its slot.
    pub(crate) ballot: Ballot,
    pub(crate) wrote: u64,
    /// Rolls over every effect; equal at equal slots, or replicas have diverged.
    pub(crate) digest: u64,
    /// Of this replica alone: it had everything up to here, and gave it up or lost it. See `leftovers` and `amnesia`.
    pub(crate) discarded_upto: LogIndex,
    /// Where a leader last began.
    pub(crate) opened: LogIndex,
    /// Only while a log with holes is replayed: the last slot that it lacks. See `salvage`.
    pub(crate) lost: LogIndex,
}

/// What became of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It took effect now: the client gets this reply.
    Applied(Bytes),
    /// It had taken effect before, and this was the reply.
    Repeated(Bytes),
    /// A key did not have the version the write relied on. No effect.
    ConditionFailed,
    /// The session is not known. No effect now; before, unknown.
    NoSession,
    /// A session was opened; its id is the slot.
    SessionOpened(u64),
    /// A placement command, for the placement group to look at.
    Placement(Vec<u8>),
    /// Nothing to tell anybody.
    Nothing,
}

impl StateMachine {
    /// Applies the entry at the next slot. `home` is where the log keeps it.
    pub(crate) fn apply(
        &mut self,
        slot: LogIndex,
        payload: &Bytes,
        home: Location,
        store: &mut Store,
    ) -> Outcome {
        assert!(slot.0 == self.applied.0 + 1, "slots are applied in order, each once");
        self.applied = slot;
        let batch = Batch::decode(payload).expect("checked when it entered the log");
        let outcome = match context(batch.context()).expect("checked when it entered the log") {
            Context::Noop => {
                self.opened = slot;
                Outcome::Nothing
            }
            Context::Voters(_) => Outcome::Nothing,
            Context::Placement(command) => Outcome::Placement(command.to_vec()),
            Context::OpenSession { time_ms, .. } => {
                self.time_ms = self.time_ms.max(time_ms);
                self.sessions.open(slot.0);
                Outcome::SessionOpened(slot.0)
            }
            Context::Write(write) => match self.write(slot, &write, &batch, home, store) {
                Some(outcome) => outcome,
                None => Outcome::Applied(payload.slice_ref(write.reply)),
            },
        };
        if observed() {
            self.roll_digest(slot, payload, &outcome);
        }
        outcome
    }

    /// `None`: it took effect now.
    fn write(
        &mut self,
        slot: LogIndex,
        write: &WriteContext<'_>,
        batch: &Batch<'_>,
        home: Location,
        store: &mut Store,
    ) -> Option<Outcome> {
        self.time_ms = self.time_ms.max(write.time_ms);
        match self.sessions.look(write.session) {
            Seen::New => (),
            Seen::Applied(_) if planted(Bug::RepeatedWriteApplied) => (),
            Seen::Applied(reply) => return Some(Outcome::Repeated(reply.into())),
            Seen::NoSession if write.session.session <= self.lost.0 => {
                self.sessions.open(write.session.session);
            }
            Seen::NoSession => return Some(Outcome::NoSession),
        }
        let holds = |(key, wanted): (&[u8], u64)| match wanted & ABSENT {
            0 => version_of(store, key, self.time_ms) == wanted,
            _ => token_of(store, &self.vanished, key, self.time_ms) == wanted,
        };
        // What was lost may have made it so.
        let may_hold = |(key, _): (&[u8], u64)| version_of(store, key, self.time_ms) < self.lost.0;
        let holds = |condition @ (_, wanted)| {
            wanted != VERSION_OF_NONE && (holds(condition) || may_hold(condition))
        };
        let is_sound = write.conditions.clone().all(holds) || planted(Bug::ConditionsIgnored);
        if !is_sound || self.is_ghost(write.term_of_evaluation) {
            return Some(Outcome::ConditionFailed);
        }
        (self.ballot, self.wrote) = (write.term_of_evaluation.ballot, slot.0);
        for (index, operation) in batch.operations().enumerate() {
            if perform(&operation, slot, (home, index as u32), self.time_ms, store) {
                let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
                self.vanished.insert(slots::slot(key), slot.0);
            }
        }
        self.sessions.applied(write.session, slot.0, write.reply);
        None
    }

    /// A leader evaluates on what it has proposed itself. If its entries come back under a later leader, a slot
    /// among them may hold another leader's entry, of the same key even: then the version is the slot that was
    /// expected, and the value is not. And of two writes of one pipeline the first may be lost, which is repeated, and
    /// would follow the second. So a write takes effect only if nobody else's entry came since its leader began.
    fn is_ghost(&self, LeaderTerm { ballot, opening }: LeaderTerm) -> bool {
        let others_wrote = self.ballot != ballot && opening < self.wrote;
        let is_late = others_wrote || opening < self.opened.0;
        ballot.round != 0 && is_late && !planted(Bug::GhostChainApplied)
    }

    fn roll_digest(&mut self, slot: LogIndex, payload: &[u8], outcome: &Outcome) {
        let word = match outcome {
            Outcome::Applied(_) | Outcome::Repeated(_) => 1u8,
            Outcome::ConditionFailed => 2,
            Outcome::NoSession => 3,
            Outcome::SessionOpened(_) | Outcome::Placement(_) | Outcome::Nothing => 4,
        };
        let state = digest(self.digest, &slot.0.to_le_bytes());
        self.digest = digest(digest(state, &[word]), payload);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut target = Vec::new();
        target.extend_from_slice(&self.applied.0.to_le_bytes());
        target.extend_from_slice(&self.time_ms.to_le_bytes());
        target.extend_from_slice(&self.digest.to_le_bytes());
        target.extend_from_slice(&(self.vanished.len() as u32).to_le_bytes());
        for (slot, at) in &self.vanished {
            target.extend_from_slice(&u32::from(*slot).to_le_bytes());
            target.extend_from_slice(&at.to_le_bytes());
        }
        if planted(Bug::SessionsLeftOut) {
            Sessions::default().encode(&mut target);
        } else {
            self.sessions.encode(&mut target);
        }
        put_ballot(&mut target, self.ballot);
        target.extend_from_slice(&self.wrote.to_le_bytes());
        target.extend_from_slice(&self.discarded_upto.0.to_le_bytes());
        target.extend_from_slice(&self.opened.0.to_le_bytes());
        target
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<StateMachine> {
        let applied = LogIndex(reader.u64()?);
        let (time_ms, digest) = (reader.u64()?, reader.u64()?);
        let mut vanished = DeleteWatermarks::new();
        for _ in 0..reader.u32()? {
            let slot = u16::try_from(reader.u32()?).ok()?;
            vanished.insert(slot, reader.u64()?);
        }
        let sessions = Sessions::decode(reader)?;
        // Earlier releases ended here, or some fields later.
        let ballot = ballot(reader).unwrap_or_default();
        let wrote = reader.u64().unwrap_or(0);
        let discarded_upto = LogIndex(reader.u64().unwrap_or(0));
        let opened = LogIndex(reader.u64().unwrap_or(0));
        Some(StateMachine {
            applied,
            time_ms,
            sessions,
            vanished,
            ballot,
            wrote,
            digest,
            discarded_upto,
            opened,
            lost: LogIndex(0),
        })
    }
}

/// The version of a key as of `time_ms`; 0 when it is absent or has expired by then.
pub(crate) fn version_of(store: &Store, key: &[u8], time_ms: u64) -> u64 {
    match store.peek(slots::slot(key), key) {
        Some(found) if found.expires_at_ms != 0 && found.expires_at_ms <= time_ms => 0,
        Some(found) => found.version,
        None => 0,
    }
}

/// What `WATCH` remembers of a key: its version, or, of one that is not there, since when at the
/// earliest. Without the latter, a key that came and went between `WATCH` and `EXEC` would look
/// untouched to a client that has seen it in between.
pub(crate) fn token_of(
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
        None => ABSENT | vanished.get(&slot).copied().unwrap_or(0),
    }
}

/// Does one operation to the store, as of `time_ms`. Whether it took a key away.
pub(crate) fn perform(
    operation: &Operation<'_>,
    slot: LogIndex,
    home: (Location, u32),
    time_ms: u64,
    store: &mut Store,
) -> bool {
    match *operation {
        Operation::Put { key, value, expires_at_ms } => {
            store.put(slots::slot(key), key, value, slot.0, expires_at_ms, Some(home));
            false
        }
        Operation::Delete { key } => store.remove_expired(slots::slot(key), key, time_ms),
    }
}

#[cfg(test)]
mod tests;
