//! The prepared writes of the shards that do not decide a transaction. A primary holds them with their locks. A
//! replica only stores their encoding, and takes the locks when it is promoted.
//!
//! **Invariant.** An intent ends in the same write as its outcome, or with a flush of its shard.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::Input;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::primary_replica::Entry;
use prost::Message as _;

use super::participant::IDLE_TICKS_MAX;
use super::step::{Decider, PreparedWrites, Verdict};
use crate::encoding::transaction::TransactionId;
use crate::primary_replica::host::Host;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::large_writes::PART_BYTES;
use crate::primary_replica::locks::KeyId;

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Intents {
    held: BTreeMap<(TransactionId, u16), Intent>,
    copies: BTreeMap<(u16, TransactionId), IntentCopy>,
    /// One of `held` has an outcome that its shard could not take yet.
    has_unfinished: bool,
}

/// An intent on its primary.
pub(super) struct Intent {
    pub(super) writes: PreparedWrites,
    pub(super) keys: Vec<KeyId>,
    /// `None` after a promotion.
    coordinator: Option<ReplicaId>,
    /// The wall time from which no expiry removes a key.
    locked_ms: u64,
    idle_ticks: u32,
    pub(super) verdict: Option<Verdict>,
}

struct IntentCopy {
    encoded: Vec<u8>,
    arrived_ms: u64,
}

/// An intent whose coordinator has gone silent.
pub(super) struct OverdueIntent {
    pub(super) id: TransactionId,
    pub(super) decider: Decider,
}

impl Intent {
    pub(super) fn new(
        writes: PreparedWrites,
        coordinator: Option<ReplicaId>,
        locked_ms: u64,
    ) -> Intent {
        let keys = writes.part.keys().map(KeyId::of).collect();
        // Nobody renews the intent of a promoted replica, so it asks at once.
        let idle_ticks = if coordinator.is_some() { 0 } else { IDLE_TICKS_MAX };
        Intent { writes, keys, coordinator, locked_ms, idle_ticks, verdict: None }
    }

    /// Passes on the entries that replicate it.
    pub(super) fn for_each_entry(
        &self,
        shard: u16,
        transaction: TransactionId,
        mut send: impl FnMut(&Entry<'_>),
    ) {
        for piece in self.writes.encode_to_vec().chunks(PART_BYTES) {
            send(&Entry::Intent { shard, transaction, piece });
        }
    }
}

impl Intents {
    /// Applies an `Entry::Intent`.
    pub(crate) fn add_piece(&mut self, shard: u16, id: TransactionId, piece: &[u8], now_ms: u64) {
        let new = || IntentCopy { encoded: Vec::new(), arrived_ms: now_ms };
        self.copies.entry((shard, id)).or_insert_with(new).encoded.extend_from_slice(piece);
    }

    pub(crate) fn remove_copy(&mut self, shard: u16, id: TransactionId) {
        self.copies.remove(&(shard, id));
    }

    pub(crate) fn clear_copies(&mut self, shard: u16) {
        self.copies.extract_if((shard, 0)..=(shard, u64::MAX), |_, _| true).for_each(drop);
    }

    /// Passes on the entries that a new copy of a shard needs.
    pub(crate) fn copy(&self, shard: u16, mut send: impl FnMut(&Entry<'_>)) {
        for ((id, _), intent) in self.held.iter().filter(|(it, _)| it.1 == shard) {
            intent.for_each_entry(shard, *id, &mut send);
        }
    }

    pub(crate) fn has_unfinished(&self) -> bool {
        self.has_unfinished
    }

    /// Returns the number of keys that a shard's intents have locked.
    pub(crate) fn key_count(&self, shard: u16) -> usize {
        self.held.iter().filter(|(it, _)| it.1 == shard).map(|(_, intent)| intent.keys.len()).sum()
    }

    /// Returns the keys that any intent writes.
    pub(crate) fn written_keys(&self) -> Vec<Vec<u8>> {
        let decode = |copy: &IntentCopy| PreparedWrites::decode(copy.encoded.as_slice()).ok();
        let copies = Vec::from_iter(self.copies.values().filter_map(decode));
        let all = self.held.values().map(|intent| &intent.writes).chain(&copies);
        all.flat_map(|writes| writes.part.keys()).map(<[u8]>::to_vec).collect()
    }

    /// Returns one locked key of each of a shard's intents.
    pub(crate) fn first_keys(&self, shard: u16) -> impl Iterator<Item = KeyId> {
        let own = self.held.iter().filter(move |(it, _)| it.1 == shard);
        own.filter_map(|(_, intent)| intent.keys.first().copied())
    }

    /// Gives a coordinator that has been computing more time.
    pub(crate) fn excuse(&mut self, node: ReplicaId) {
        let own = self.held.values_mut().filter(|it| it.coordinator == Some(node));
        own.for_each(|intent| intent.idle_ticks = 0);
    }

    pub(super) fn held_count(&self) -> usize {
        self.held.len()
    }

    /// Returns the earliest wall time from which an intent may be renewing a key.
    pub(super) fn locked_ms(&self) -> Option<u64> {
        let held = self.held.values().map(|intent| intent.locked_ms);
        held.chain(self.copies.values().map(|copy| copy.arrived_ms)).min()
    }

    pub(super) fn insert(&mut self, id: TransactionId, shard: u16, intent: Intent) {
        let other = self.held.insert((id, shard), intent);
        assert!(other.is_none(), "a transaction prepares a shard once");
    }

    pub(super) fn remove(&mut self, id: TransactionId, shard: u16) -> Option<Intent> {
        self.held.remove(&(id, shard))
    }

    pub(super) fn remove_all(&mut self, shard: u16) -> Vec<(TransactionId, Intent)> {
        self.held
            .extract_if(.., |it, _| it.1 == shard)
            .map(|((id, _), intent)| (id, intent))
            .collect()
    }

    pub(super) fn renew(&mut self, id: TransactionId) {
        let own = self.held.range_mut(of(id)).filter(|(_, it)| it.coordinator.is_some());
        own.for_each(|(_, intent)| intent.idle_ticks = 0);
    }

    /// Gives a transaction's intents an outcome, unless they have one. Returns whether any had none.
    pub(super) fn set_verdict(&mut self, id: TransactionId, verdict: Verdict) -> bool {
        let mut is_new = false;
        for (_, intent) in self.held.range_mut(of(id)).filter(|(_, it)| it.verdict.is_none()) {
            (intent.verdict, is_new) = (Some(verdict), true);
        }
        self.has_unfinished |= is_new;
        is_new
    }

    /// Removes and returns an intent that has an outcome, if its shard can take it.
    pub(super) fn take_finished(
        &mut self,
        is_ready: impl Fn(u16) -> bool,
    ) -> Option<(TransactionId, u16, Intent)> {
        if !self.has_unfinished {
            return None;
        }
        let mut decided =
            self.held.iter().filter(|(_, it)| it.verdict.is_some()).map(|(it, _)| *it).peekable();
        self.has_unfinished = decided.peek().is_some();
        let (id, shard) = decided.find(|(_, shard)| is_ready(*shard))?;
        Some((id, shard, self.held.remove(&(id, shard))?))
    }

    /// Counts a tick for the intents that wait for their outcome.
    pub(super) fn tick(&mut self) -> Vec<OverdueIntent> {
        let mut overdue = Vec::new();
        for (&(id, _), intent) in self.held.iter_mut().filter(|(_, it)| it.verdict.is_none()) {
            intent.idle_ticks += 1;
            if IDLE_TICKS_MAX < intent.idle_ticks {
                intent.idle_ticks = 0;
                overdue.push(OverdueIntent { id, decider: intent.writes.decider });
            }
        }
        overdue.dedup_by_key(|it| it.id);
        overdue
    }
}

/// Locks the keys of the intents that a new primary has received as a replica. Must be called before it serves.
pub(in crate::primary_replica) fn recover_intents(
    host: &Host,
    keyspace: &Keyspace,
    shard: ShardId,
) {
    let own = (shard.shard, 0)..=(shard.shard, u64::MAX);
    let copies = Vec::from_iter(keyspace.intents().copies.extract_if(own, |_, _| true));
    for ((_, id), IntentCopy { encoded, arrived_ms }) in copies {
        Probe::MarkedKeyDeleted.reach();
        let decoded = PreparedWrites::decode(Bytes::from(encoded)).ok();
        let Some(mut writes) =
            decoded.filter(|it| it.part.is_valid() && !it.part.writes.is_empty())
        else {
            tracing::warn!("a peer sent a malformed intent");
            continue;
        };
        if PlantedBug::MarkedKeysKept.is_planted() {
            continue;
        }
        // The former primary may have reported them.
        writes.part.changes.clear();
        let intent = Intent::new(writes, None, arrived_ms);
        keyspace.locks().take_over(&intent.keys, id);
        keyspace.intents().insert(id, shard.shard, intent);
        host.step(Input::TransactionPrepared(shard));
    }
}

/// Returns the range of `Intents::held` that has a transaction's intents.
fn of(id: TransactionId) -> RangeInclusive<(TransactionId, u16)> {
    (id, 0)..=(id, u16::MAX)
}
