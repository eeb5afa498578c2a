//! Adds a primary's writes to the streams to its replicas.
//!
//! **Invariant.** After a write command, each of its keys that is absent here is deleted on the
//! replicas, even if the command changed nothing. The primary may have evicted a key that a replica
//! still has, and a failover must not bring it back after `DEL` was acknowledged.

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::{Ack, Input, Serving};
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{ChunkTable, Value};
use evenkeel_wire::peer::primary_replica::{Entry, Message, TableChange};
use evenkeel_wire::reply::Reply;

use super::host::Host;
use super::keyspace::Keyspace;
use super::outbox::Repair;
use super::replies::Executed;
use crate::context::now;
use crate::protocol_events::{ProtocolEvent, Subject, has_listener};

/// Writes wait while a replica has not acknowledged this many bytes.
pub(super) const BACKLOG_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Host {
    /// Returns a shard's state if this node may execute a read or a write in it now.
    #[inline]
    pub(super) fn serving(&self, id: ShardId, is_write: bool, now: Micros) -> Option<Serving> {
        let serving = self.core.borrow().serving(id, now)?;
        let must_wait = self.replies.uncommitted().is_full()
            || is_write && !serving.accepts_writes
            || is_write && serving.has_followers && self.has_backlog(id, BACKLOG_BYTES_MAX);
        (!must_wait).then_some(serving)
    }

    /// Returns whether a replica of a shard has not acknowledged this many bytes.
    #[inline]
    pub(super) fn has_backlog(&self, id: ShardId, bytes: usize) -> bool {
        self.core.borrow().followers(id).any(|node| bytes <= self.outbox.borrow().backlog(node))
    }

    /// Sends a batch or a reply to one, through a third node if the link is broken.
    pub(super) fn send_in_stream(&self, to: ReplicaId, message: &Message, now: Micros) {
        let relay = self.relay_to(to, now);
        match relay {
            Some(relay) => {
                self.peers.send_primary_replica(relay, &message.to_relayed(self.me.node.0, to.0))
            }
            None => self.peers.send_primary_replica(to, message),
        };
    }

    /// Handles a replica's acknowledgement, which may ask for batches that were lost.
    pub(super) fn on_ack(&self, from: ReplicaId, mut ack: Ack) {
        let now = now();
        let is_own = ack.sender == self.me.run_id && !ack.is_gap;
        let repair =
            is_own.then(|| self.outbox.borrow_mut().repair(from, ack.round, now)).flatten();
        match repair {
            Some(Repair::Resend(batches)) => {
                Probe::BatchesResent.reach();
                batches.iter().for_each(|batch| self.send_in_stream(from, batch, now));
            }
            Some(Repair::Impossible(round)) => ack = Ack { round, is_gap: true, ..ack },
            None => (),
        }
        let is_new = has_listener() && self.core.borrow().acknowledged(from) < ack.round;
        self.step_at(now, Input::Ack(from, ack));
        let round = self.core.borrow().acknowledged(from);
        if is_new && ack.round == round {
            ProtocolEvent::AckCounted(ack.map_epoch, self.map_epoch.get()).emit();
        }
        self.outbox.borrow_mut().acknowledge(from, round);
        self.wake_for_transfers();
    }

    /// Collects the changes to tables for `replicate_keys`.
    pub(super) fn table_listener(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        serving: &Serving,
    ) -> impl FnMut(u64, TableChange<'_>) {
        move |table, change| {
            if serving.has_followers {
                keyspace.reported_reads().record_change(change);
                self.write_entries.borrow_mut().add_change(id, table, change);
            }
        }
    }

    /// Sends the replicas each key of a write command that is absent, or was written after
    /// `version_before`. The keys must be distinct: copies of a large value could overflow the batch.
    pub(super) fn replicate_keys<'a>(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        keys: impl IntoIterator<Item = &'a [u8]>,
        version_before: u64,
    ) {
        let store = keyspace.cache().store();
        let round = self.core.borrow().round();
        let write_count = keyspace.cache().last_version() - version_before;

        // The store keeps 32 bits of a version. Taking an old key for a new one does no harm.
        let is_new = |version: u64| {
            u64::from((version as u32).wrapping_sub(version_before as u32).wrapping_sub(1))
                < write_count
        };
        let is_live = |at_ms: u64| !self.context.has_expired(at_ms);

        for key in keys {
            let slot = slots::slot(key);
            let entry =
                match store.peek_typed(slot, key).filter(|(found, _)| is_live(found.expires_at_ms))
                {
                    Some((found, _)) if !is_new(found.version) => continue,
                    Some((found, value_type)) => match found.value {
                        Value::Memory(value) => {
                            if let Some(table) = ChunkTable::id_in(value, value_type) {
                                self.refill_if_renamed(id, &store, table);
                            }
                            keyspace.reported_reads().record_write(key, value);
                            Entry::put(key, value, value_type.to_byte(), found.expires_at_ms)
                        }
                        Value::Log(..) => unreachable!("an in-memory keyspace has no log"),
                    },
                    None => Entry::Delete { key },
                };

            self.write_entries.borrow_mut().add(id, &entry);
            self.replies.uncommitted_mut().record_write(slot, round);
            self.observe_change(id, Subject::Key(key.into()));
        }

        self.send_write(id);
    }

    #[inline]
    pub(super) fn replicate_put(&self, keyspace: &Keyspace, slot: u16, key: &[u8], value: &[u8]) {
        keyspace.reported_reads().record_write(key, value);
        self.replicate(keyspace.shard_of(slot), &Entry::Put { key, value, expires_at_ms: 0 });
        self.replies.uncommitted_mut().record_write(slot, self.core.borrow().round());
        self.observe_change(keyspace.shard_of(slot), Subject::Key(key.into()));
    }

    #[inline]
    pub(super) fn replicate(&self, id: ShardId, entry: &Entry<'_>) {
        assert!(!self.large_writes.borrow().has(id), "no entry is sent between a write's parts");
        let mut outbox = self.outbox.borrow_mut();
        self.core.borrow().followers(id).for_each(|to| outbox.add_entry(to, id.keyspace, entry));
    }

    pub(super) fn finish_write(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        reply: Reply,
        now: Micros,
    ) -> Executed {
        let round = self.core.borrow().round();
        self.end_write(id, now);
        let serving = self.core.borrow().serving(id, now).expect("it served this write at `now`");
        assert!(round <= serving.written, "a reply waits for the round that has its write");
        assert!(
            serving.committed < serving.written || !self.large_writes.borrow().has(id),
            "a write is not committed before its last part is sent"
        );
        let must_wait = keyspace.is_sync() && serving.committed < serving.written;
        Executed { reply, awaits: must_wait.then_some(serving.written), is_write: true }
    }

    /// Tells the core of a write. A round ends only here, so a replica applies all of a write or
    /// nothing.
    #[inline]
    pub(super) fn end_write(&self, id: ShardId, now: Micros) {
        self.step_at(now, Input::Wrote(id));
        self.end_round_soon();
    }
}
