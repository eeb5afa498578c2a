//! Evaluates the steps of a transaction across shards.
//!
//! **Invariant.** An entry with a record needs no conditions: a token that the coordinator read is that of
//! a committed write, so it matches only if the key has no unapplied one.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::{Draft, operation_size};
use crate::encoding::bounds::Bounds;
use crate::encoding::transaction::{
    Decision, Event, Extension, Flush, Intent, KeyWrite, Record, TransactionId,
};
use crate::evaluation::{Seen, View, Write, write_too_large};
use crate::protocol_events::ProtocolEvent;
use crate::replication::group::Group;
use crate::state_machine::{GroupView, Missing, is_expired};
use crate::task::step::{
    Action, KeyState, KeyStates, KeyToken, Part, Read, Step, Summary, conflict, encode_reply,
    to_key_write,
};

/// More than the size of the entry that commits an intent, without its writes.
const FINISH_OVERHEAD: usize = 256;
/// No intent is extended while a shard's intents have this size.
const EXTENDED_BYTES_MAX: usize = 64 * 1024 * 1024;

impl Draft<'_> {
    pub(super) fn run_step(
        &mut self,
        group: &Group,
        step: &Step,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let id = step.id;
        let applied = &group.machine.transactions;
        if let Some(Action::Prepare(part) | Action::Decide(part)) = &step.action {
            self.script_clock.observe(part.time_us);
        }

        Ok(match &step.action {
            Some(Action::Read(read)) => encode_reply(&self.read_keys(group, id, read, view)?),
            Some(Action::Prepare(part) | Action::Decide(part))
                if !self.is_valid(group, step, part, view) =>
            {
                conflict()
            }
            Some(Action::Prepare(part)) => self.prepare(group, id, part),
            Some(Action::Decide(part)) => {
                self.writes = self.in_group_time(part).map(to_write).collect();
                self.changes.clone_from(&part.changes);
                self.may_add = !part.only_removes;
                Probe::DecisionProposed.reach();
                let participants = part.participants.clone();
                let flush = self.flush_of(part);
                self.log(id, Event::Decided(Decision { participants, time_ms: self.now_ms, flush }))
            }
            Some(Action::Extend(part)) => self.extend(group, id, part),
            Some(Action::Stage(part)) => self.stage(group, part, view),
            Some(Action::Finish(is_committed)) => {
                let Some(intent) = applied.intents().get(&id) else { return Ok(Reply::OK) };
                if *is_committed {
                    self.writes = intent.writes.iter().cloned().map(to_write).collect();
                    self.changes.clone_from(&intent.changes);
                    if !intent.extensions.is_empty()
                        && !PlantedBug::IntentFinishedEarly.is_planted()
                    {
                        Probe::IntentContinued.reach();
                        self.log(id, Event::Continued(()));
                        return Ok(Reply::Integer(intent.extensions.len() as i64));
                    }
                }
                Probe::IntentFinished.reach();
                self.log(id, Event::Finished(*is_committed))
            }
            Some(Action::Resolve(read_index)) => {
                let is_committed = applied.decisions().contains_key(&id);
                Probe::ResolvedAsCommitted.reach_if(|| is_committed);
                Probe::ResolvedAsAborted.reach_if(|| !is_committed);
                if !is_committed && !applied.is_fenced(*read_index) {
                    // Only a log that was repaired can be shorter than it was.
                    self.log(id, Event::Fenced(group.machine.applied.0.min(*read_index) + 1));
                }
                Reply::Boolean(is_committed)
            }
            Some(Action::Forget(ids)) => self.log(id, Event::Forgotten(ids.clone())),
            Some(Action::Describe(()) | Action::Pause(())) => encode_reply(&Summary {
                commit_count: applied.commit_count(),
                intents: applied.intents().keys().copied().collect(),
                applied_index: group.machine.applied.0,
                pause_nonce: group.locks.pause_nonce(id),
            }),
            Some(Action::Release(())) => Reply::OK,
            None => {
                ErrorKind::Rejected.reply("the leader does not support this step of a transaction")
            }
        })
    }

    fn read_keys(
        &self,
        group: &Group,
        id: TransactionId,
        read: &Read,
        view: &GroupView<'_>,
    ) -> Result<KeyStates, Missing> {
        let mut budget = read.value_bytes_max as usize;
        let mut missing = Vec::new();

        let state_of = |key: &Bytes| {
            let (seen, value_type) = view.get_typed(key);
            let token = self.token(group, key, view);
            let mut state =
                KeyState { token, value_type: value_type.to_byte().into(), ..KeyState::default() };
            if let Seen::Present { expires_at_ms, .. }
            | Seen::PresentElsewhere { expires_at_ms, .. } = seen
                && !is_expired(expires_at_ms, self.now_ms)
            {
                state.size = Some(seen.size() as u32);
                state.expires_at_ms = self.time_mapping.to_wall(expires_at_ms);
                let Some(rest) = budget.checked_sub(seen.size()) else { return state };
                budget = rest;
                match seen {
                    Seen::Present { value, .. } => {
                        // The coordinator hides the fields that have expired by now.
                        let wall_ms = self.time_mapping.wall_ms();
                        if value_type.has_timer() && has_expired_fields(value, wall_ms) {
                            view.observe_expiry(wall_ms);
                        }
                        state.value = Some(Bytes::copy_from_slice(value))
                    }
                    _ => missing.extend(read.reads_disk.then(|| key.clone())),
                }
            }
            state
        };

        ProtocolEvent::KeysRead { id, keys: &read.keys, index: group.machine.applied }.emit();
        let states = KeyStates {
            keys: read.keys.iter().map(state_of).collect(),
            commit_count: group.machine.transactions.commit_count(),
            applied_index: group.machine.applied.0,
            wall_ms: self.time_mapping.wall_ms(),
            time_us: self.script_clock.next_us(self.time_mapping.wall_ms()),
            is_contended: !read.keys.iter().all(|key| admits(group, id, key)),
        };
        if missing.is_empty() { Ok(states) } else { Err(Missing::Values(missing)) }
    }

    fn is_valid(&self, group: &Group, step: &Step, part: &Part, view: &GroupView<'_>) -> bool {
        let applied = &group.machine.transactions;
        // `count` visits every key, so that all spilled ones are reloaded in one batch.
        let is_outdated = |read: &&KeyToken| {
            self.token(group, &read.key, view) != read.token
                || self.may_have_shown_expiry(group, step.id, &read.key, view)
        };
        let is_current = part.reads.iter().filter(is_outdated).count() == 0;
        Probe::ReadOutdated.reach_if(|| !is_current);
        let is_allowed = if let Some(Action::Prepare(_)) = step.action {
            (is_current || PlantedBug::PrepareNotValidated.is_planted())
                && group.locks.has_space_for_intent(applied)
        } else {
            Probe::LateDecisionRefused.reach_if(|| applied.is_fenced(part.read_index));
            is_current
                && (!applied.is_fenced(part.read_index)
                    || PlantedBug::AbortedTransactionCommits.is_planted())
        };
        let may_flush = |bounds: &Bytes| {
            let own_bounds = self.bounds.as_ref().map(Bounds::encode).unwrap_or_default();
            own_bounds == *bounds && group.locks.admits_flush(applied, step.id)
        };
        is_allowed
            && part.flush.as_ref().is_none_or(may_flush)
            && part.keys().all(|key| admits(group, step.id, key))
            && part.slots.iter().all(|slot| group.locks.admits(applied, step.id, *slot as u16))
    }

    /// Returns whether a client may have seen a field expire since the transaction read its hash. The token
    /// does not show that.
    fn may_have_shown_expiry(
        &self,
        group: &Group,
        id: TransactionId,
        key: &[u8],
        view: &GroupView<'_>,
    ) -> bool {
        let slot = slots::slot(key);
        if !self.store.value_type(slot, key).has_timer()
            || group.locks.has_read_block(id, slot)
            || PlantedBug::FieldExpiryNotValidated.is_planted()
        {
            return false;
        }
        match view.get(key) {
            Seen::Present { value, .. } => has_expired_fields(value, self.time_mapping.wall_ms()),
            Seen::PresentElsewhere { .. } => true,
            Seen::Absent => false,
        }
    }

    fn stage(&mut self, group: &Group, part: &Part, view: &GroupView<'_>) -> Reply {
        if part.reads.iter().any(|read| self.token(group, &read.key, view) != read.token) {
            return conflict();
        }
        self.conditions.extend(part.reads.iter().map(|read| (read.key.clone(), read.token)));
        (self.writes, self.may_add) = (part.writes.iter().cloned().map(to_write).collect(), true);
        Reply::OK
    }

    /// Many new chunks are written at once, so that the intent need not hold them.
    fn prepare(&mut self, group: &Group, id: TransactionId, part: &Part) -> Reply {
        (self.writes, self.may_add) =
            (self.in_group_time(part).map(to_write).collect(), !part.only_removes);
        self.move_chunks_ahead(group);
        let size: usize = self.writes.iter().map(operation_size).sum();
        if RECORD_PAYLOAD_SIZE_MAX < size + FINISH_OVERHEAD {
            return self.refuse(write_too_large(size + FINISH_OVERHEAD));
        }
        let locked = part.keys().filter(|key| {
            !PlantedBug::ReadKeyNotLocked.is_planted()
                || part.writes.iter().any(|it| it.key == **key)
        });
        let slots: BTreeSet<u32> =
            locked.map(|key| slots::slot(key).into()).chain(part.slots.iter().copied()).collect();
        let intent = Intent {
            primary: part.primary,
            read_index: part.read_index,
            time_ms: self.now_ms,
            slots: slots.into_iter().collect(),
            writes: self.writes.drain(..).map(to_key_write).collect(),
            changes: part.changes.clone(),
            extensions: Vec::new(),
            total_bytes: part.total_bytes,
            flush: self.flush_of(part),
        };
        Probe::IntentProposed.reach();
        self.log(id, Event::Prepared(intent))
    }

    /// If the intent is aborted before this is applied, the primary shard refuses the decision.
    fn extend(&mut self, group: &Group, id: TransactionId, part: &Part) -> Reply {
        let applied = &group.machine.transactions;
        if !applied.intents().contains_key(&id) || EXTENDED_BYTES_MAX < applied.intent_bytes() {
            return conflict();
        }
        Probe::IntentExtended.reach();
        self.may_add = !part.only_removes;
        let writes = self.in_group_time(part).collect();
        let changes = part.changes.clone();
        self.log(id, Event::Extended(Extension { writes, changes }))
    }

    fn flush_of(&self, part: &Part) -> Option<Flush> {
        part.flush.is_some().then(|| Flush::of(self.slots.clone()))
    }

    fn in_group_time(&self, part: &Part) -> impl Iterator<Item = KeyWrite> {
        let convert = |it: KeyWrite| KeyWrite {
            expires_at_ms: self.time_mapping.to_group(it.expires_at_ms),
            ..it
        };
        part.writes.iter().cloned().map(convert)
    }

    fn log(&mut self, id: TransactionId, event: Event) -> Reply {
        self.record = Some(Box::new(Record { id, event: Some(event) }));
        Reply::OK
    }
}

/// `root` is the value of a hash whose fields have TTLs.
fn has_expired_fields(root: &[u8], wall_ms: u64) -> bool {
    root.last_chunk().is_some_and(|earliest_ms| u64::from_le_bytes(*earliest_ms) <= wall_ms)
}

fn admits(group: &Group, id: TransactionId, key: &[u8]) -> bool {
    group.locks.admits(&group.machine.transactions, id, slots::slot(key))
}

fn to_write(KeyWrite { key, value, value_type, expires_at_ms }: KeyWrite) -> Write {
    match value {
        Some(value) => Write::Put {
            key,
            value,
            value_type: ValueType::from_byte(value_type as u8),
            expires_at_ms,
        },
        None => Write::Delete { key },
    }
}
