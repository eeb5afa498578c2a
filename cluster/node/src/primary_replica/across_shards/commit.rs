//! Prepares a participant's writes, and applies their outcome.
//!
//! **Invariant.** A shard's intent ends in the same write as the outcome. It is not handed over in between.

use std::collections::BTreeSet;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::{Input, Serving};
use evenkeel_engine::ValueType;
use evenkeel_engine::store::ChunkTable;
use evenkeel_wire::reply::Reply;

use super::intents::Intent;
use super::participant::{Participant, Participation, State};
use super::step::{Decider, PreparedWrites, ShardWrites, Verdict, Writes};
use crate::context::now;
use crate::encoding::transaction::KeyWrite;
use crate::evaluation::Update;
use crate::evaluation::events::Event;
use crate::evaluation::hidden_keys::is_hidden;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::replies::{Executed, unanswered};
use crate::primary_replica::stream::BACKLOG_BYTES_MAX;
use crate::primary_replica::uncommitted::{Recipient, SharedRecipient};
use crate::primary_replica::waiting::NotExecuted;
use crate::protocol_events::ProtocolEvent;
use crate::task::step::conflict;

/// Higher than for other writes, which would otherwise keep a transaction waiting with its locks.
const COMMIT_BACKLOG_BYTES_MAX: usize = 2 * BACKLOG_BYTES_MAX;

impl Participation {
    pub(super) fn stage(&mut self, writes: &Writes) {
        for (shard, part) in &writes.parts {
            self.parts.entry(*shard as u16).or_default().extend(part);
        }
    }
}

impl Participant {
    pub(super) fn prepare(
        &self,
        keyspace: &Keyspace,
        own: &mut Participation,
        writes: &Writes,
        recipient: &SharedRecipient,
    ) -> Result<Reply, NotExecuted> {
        let cache = keyspace.cache();
        let now = now();
        for &shard in &own.shards {
            let is_written =
                own.parts.contains_key(&shard) || writes.parts.contains_key(&shard.into());
            match self.host.core.borrow().serving(keyspace.shard(shard), now) {
                Some(it) if it.accepts_writes || !is_written => (),

                // Waiting for a handover could deadlock, because handovers wait for prepared transactions.
                Some(it) if !it.has_large_write => return Ok(unanswered(false)),
                _ => return Err(NotExecuted::Unavailable),
            }
        }
        own.stage(writes);
        if !own.parts.keys().all(|shard| own.shards.contains(shard)) {
            return Ok(conflict());
        }
        let updates =
            Vec::from_iter(own.parts.values().flat_map(|part| &part.writes).map(update_of));
        if let Err(refusal) = cache.check_prepared(&updates, writes.may_add) {
            return Ok(refusal);
        }
        self.host.context.script_clock().observe(writes.time_us);
        let mut is_replicated = false;
        for (number, mut part) in std::mem::take(&mut own.parts) {
            let shard = keyspace.shard(number);
            let absent = std::mem::take(&mut part.absent);
            cache.end_leases(part.keys().chain(absent.iter().map(|key| &key[..])));
            if !part.writes.is_empty() {
                self.host.step_at(now, Input::TransactionPrepared(shard));
                match writes.decider.filter(|it| it.shard != u32::from(number)) {
                    Some(decider) => {
                        self.add_intent(keyspace, own, shard, decider, part);
                        is_replicated = true;
                    }
                    None => _ = own.parts.insert(number, part),
                }
            }
            if !absent.is_empty() || !self.host.write_entries.borrow().is_empty() {
                let absent = absent.iter().map(|key| &key[..]);
                self.host.replicate_keys(keyspace, shard, absent, cache.last_version());
                self.host.end_write(shard, now);
            }
        }
        assert!(
            self.host.write_entries.borrow().is_empty(),
            "the intents are sent before the reply to a prepare"
        );
        own.state = if own.parts.is_empty() { State::Aborted } else { State::Prepared };
        for shard in own.shards.iter().filter(|_| keyspace.is_sync() || is_replicated) {
            self.await_commit(keyspace.shard(*shard), recipient, now);
        }
        Ok(Reply::OK)
    }

    /// Moves a shard's writes, with the locks of their keys, into an intent. Collects its entries.
    fn add_intent(
        &self,
        keyspace: &Keyspace,
        own: &mut Participation,
        shard: ShardId,
        decider: Decider,
        part: ShardWrites,
    ) {
        let coordinator = Some(ReplicaId(own.coordinator));
        let intent = Intent::new(PreparedWrites { decider, part }, coordinator, own.locked_ms);
        let moved = BTreeSet::from_iter(&intent.keys);
        own.keys.retain(|key| !moved.contains(key));
        let mut entries = self.host.write_entries.borrow_mut();
        intent.for_each_entry(shard.shard, own.id, |entry| entries.add(shard, entry));
        keyspace.intents().insert(own.id, shard.shard, intent);
    }

    /// Ends the prepared part of an aborted transaction, if its shard can take a write now.
    pub(super) fn abort_parts(&self, keyspace: &Keyspace, own: &mut Participation) {
        let now = now();
        own.parts.retain(|shard, part| {
            let shard = keyspace.shard(*shard);
            if self.ready_for_outcome(shard, now).is_none() {
                return true;
            }
            assert!(
                own.shards.contains(&shard.shard),
                "a transaction writes only where it has locks"
            );
            self.finish_part(keyspace, shard, part, Verdict::Aborted, now);
            false
        });
    }

    /// Returns a shard's state if it can take the outcome of a transaction at `now`.
    pub(super) fn ready_for_outcome(&self, shard: ShardId, now: Micros) -> Option<Serving> {
        let serving = self.host.core.borrow().serving(shard, now)?;
        let must_wait =
            serving.has_large_write || self.host.has_backlog(shard, COMMIT_BACKLOG_BYTES_MAX);
        (!must_wait).then_some(serving)
    }

    /// Returns the state of a shard that this node has just served.
    pub(super) fn served_at(&self, shard: ShardId, now: Micros) -> Serving {
        self.host.core.borrow().serving(shard, now).expect("it was served at `now`")
    }

    /// Applies an outcome in a shard that is ready for it, in one write with the entries that were collected.
    pub(super) fn finish_part(
        &self,
        keyspace: &Keyspace,
        shard: ShardId,
        part: &mut ShardWrites,
        verdict: Verdict,
        now: Micros,
    ) {
        // `prepare` counts only the parts with writes for `Input::TransactionEnded`.
        assert!(!part.writes.is_empty(), "only a prepared part gets an outcome");
        let version_before = keyspace.cache().last_version();
        if verdict == Verdict::Aborted {
            part.writes.clear();
        } else {
            let serving = self.served_at(shard, now);
            self.apply_part(keyspace, shard, &serving, part, verdict == Verdict::Lost);
        }
        self.host.replicate_keys(keyspace, shard, part.keys(), version_before);
        self.host.end_write(shard, now);
        assert!(
            self.host.write_entries.borrow().is_empty(),
            "an intent ends in the same write as the outcome"
        );
        self.host.step_at(now, Input::TransactionEnded(shard));
    }

    fn apply_part(
        &self,
        keyspace: &Keyspace,
        shard: ShardId,
        serving: &Serving,
        part: &mut ShardWrites,
        is_in_doubt: bool,
    ) {
        let cache = keyspace.cache();
        let mut changes = std::mem::take(&mut part.changes);
        if is_in_doubt {
            changes.clear();
            part.keys().for_each(|key| ProtocolEvent::KeyInDoubt(key).emit());
        } else if changes.is_empty() && self.host.groups.feed().is_wanted() {
            // The coordinator did not know of a subscriber yet.
            changes.extend(part.keys().map(|key| Event::Silent.of(key)));
        }
        let evicted = BTreeSet::from_iter(
            part.tables.iter().filter(|id| cache.store().table(**id).is_none()),
        );
        let mut updates = Vec::from_iter(part.writes.iter().map(update_of));
        for update in updates.iter_mut().filter(|it| !is_hidden(&it.key)) {
            let table =
                update.value.as_ref().and_then(|root| ChunkTable::id_in(root, update.value_type));
            if is_in_doubt || table.is_some_and(|id| evicted.contains(&id)) {
                update.value = None;
                changes.push(Event::Evicted.of(&update.key));
            }
        }
        cache.apply_prepared(
            updates,
            &changes,
            &mut self.host.table_listener(keyspace, shard, serving),
        );
    }

    /// Holds a reply until the writes so far are committed in a shard that this node serves at `now`.
    fn await_commit(&self, shard: ShardId, recipient: &SharedRecipient, now: Micros) {
        let executed = Executed::once_committed(&self.served_at(shard, now));
        self.host.replies.hold(shard, executed, Recipient::Shared(recipient.clone()));
    }
}

fn update_of(write: &KeyWrite) -> Update<'_> {
    Update {
        value: write.value.as_deref().map(Into::into),
        value_type: ValueType::from_byte(write.value_type as u8),
        expires_at_ms: write.expires_at_ms,
        ..Update::delete(&write.key[..])
    }
}
