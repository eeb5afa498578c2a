//! Repairs values that are corrupt on this node's disk with copies from other replicas.
//!
//! **Invariant.** A version is a log index, so a key and a version identify the same value on every
//! replica. Any replica that has that version can supply it, however far behind or ahead it is. A
//! replica with another version supplies nothing.
//!
//! **Invariant.** No value is relocated while a checkpoint is in progress. The checkpoint may
//! already have recorded the old location, and replay would find no record of the move. A client
//! write may still replace the value, because its entry follows the checkpoint's mark.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::scrub::Lost;
use evenkeel_engine::store::{Found, Value};
use evenkeel_engine::{EngineError, compaction};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, observe};
use crate::replication::fetch::ValueFetcher;
use crate::replication::leader::Attempt;
use crate::storage::Hold;
use crate::task::{Request, Task, Unserved};
use crate::transport::ForwardResult;

/// How long to wait for one replica's answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// How often to retry a rewrite while a checkpoint is in progress or the engine is busy.
const REWRITE_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The result of repairing a value that the scrubber did not find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RepairOutcome {
    /// The value was readable after all, or the index no longer refers to it.
    Intact,
    /// The value was recovered from memory or another replica, and written to a new location.
    Repaired,
    /// No reachable replica has the value, or the log has no space for it.
    Unrepaired,
}

/// The result of asking the other replicas for a value.
pub(crate) enum PeerValue {
    Value(Bytes),
    /// Every other replica answered that its copy is corrupt too.
    AllCorrupt,
    /// Some replica was not asked or gave no definite answer.
    Inconclusive,
}

impl ValueFetcher {
    /// Gets a value whose read failed from another replica, and schedules a scrub of its segment.
    /// The value is rewritten at once if possible. Otherwise, as during a checkpoint, that scrub
    /// repairs it.
    pub(crate) async fn fetch_from_replicas(&self, number: u32, lost: Lost) -> PeerValue {
        if self.context.is_closing() {
            // Shutdown cancels reads, so the failure does not imply corruption.
            return PeerValue::Inconclusive;
        }

        let Lost { slot, version, pointer, .. } = &lost;
        let key = &lost.key;
        let current = match self.storage.store_of(number).peek_unspilled(*slot, key) {
            Some(found) if found.version == *version => match found.value {
                Value::Memory(value) => return PeerValue::Value(Bytes::copy_from_slice(value)),
                Value::Log(location, index) => Some((location, index)),
            },
            Some(_) | None => (!self.is_unreferenced(number, &lost)).then_some(*pointer),
        };

        if current != Some(*pointer) {
            // The index no longer points at that location, so the read may have failed only because
            // its segment was released.
            if let Some((location, index)) = current
                && let Some(value) = self.storage.read_value(location, index).await
            {
                return PeerValue::Value(value);
            }
            let segment = pointer.0.segment;
            let offset = u64::from(pointer.0.offset);
            if self.storage.engine().durable_end(segment) <= offset {
                return PeerValue::Inconclusive;
            }
        }

        Probe::DamagedValueRead.reach();
        count(&self.damaged_reads);
        self.observe_corruption(number);
        self.storage.damage().suspect(pointer.0.segment);

        let answer = self.query_replicas(number, &lost).await;
        if let PeerValue::Value(value) = &answer
            && !self.storage.is_checkpointing()
            && !self.quota.is_out_of_space_to_move()
            && let Err(error) = self.try_rewrite(number, &lost, value)
        {
            tracing::debug!(%error, "cannot rewrite a repaired value; the scrubber will retry");
        }
        answer
    }

    /// Rewrites a value that the scrubber did not find at its location. It does so even if the
    /// value is readable, because a restart may not find it either. Other replicas are asked only
    /// if `may_query_replicas` is set.
    pub(crate) async fn repair_value(
        &self,
        number: u32,
        lost: &Lost,
        may_query_replicas: bool,
    ) -> RepairOutcome {
        let resident = match self.storage.store_of(number).peek_unspilled(lost.slot, &lost.key) {
            Some(Found { version, value: Value::Memory(value), .. }) if version == lost.version => {
                Some(Bytes::copy_from_slice(value))
            }
            _ => None,
        };
        let (location, index) = lost.pointer;
        let (value, outcome) = match self.storage.read_value(location, index).await {
            Some(value) => (Some(value), RepairOutcome::Intact),
            None if self.is_unreferenced(number, lost) => return RepairOutcome::Intact,
            None if self.context.is_closing() => return RepairOutcome::Unrepaired,
            None => {
                self.observe_corruption(number);
                let value = match (resident, may_query_replicas) {
                    (Some(value), _) => Some(value),
                    (None, false) => None,
                    (None, true) => match self.query_replicas(number, lost).await {
                        PeerValue::Value(value) => Some(value),
                        PeerValue::AllCorrupt | PeerValue::Inconclusive => None,
                    },
                };
                (value, RepairOutcome::Repaired)
            }
        };
        match value {
            Some(value) if self.rewrite(number, lost, &value).await => outcome,
            // The value could not be rewritten, but it is readable where it is.
            Some(_) if outcome == RepairOutcome::Intact => outcome,
            Some(_) | None if self.is_unreferenced(number, lost) => RepairOutcome::Intact,
            Some(_) | None => RepairOutcome::Unrepaired,
        }
    }

    /// Serves `Task::Value` on any replica. Replies with the value if the key has exactly that
    /// version, or with null if it is corrupt here too. Returns `None` for any other task.
    pub(crate) fn attempt_value(
        self: &Rc<Self>,
        number: u32,
        task: &Task,
    ) -> Option<Attempt<LogIndex>> {
        let Task::Value { key, version } = task else { return None };
        let slot = slots::slot(key);
        let applied = self.groups.get(number).machine.applied;
        if applied.0 < *version && !PlantedBug::AnotherVersionGiven.is_planted() {
            return Some(Attempt::Unserved(Unserved::Busy)); // Not applied here yet.
        }

        let store = self.storage.store_of(number);
        if store.may_be_spilled(slot, key) {
            let (sender, receiver) = oneshot::channel();
            drop(runtime::spawn(Rc::clone(self).serve_spilled_value(
                number,
                key.clone(),
                *version,
                sender,
            )));
            return Some(Attempt::AwaitingDisk(receiver));
        }

        let found = store.peek(slot, key);
        let has_version = |found: &Found<'_>| {
            found.version == *version || PlantedBug::AnotherVersionGiven.is_planted()
        };
        let Some(found) = found.filter(has_version) else {
            // The key has changed since, so this replica knows nothing about that version.
            return Some(Attempt::Unserved(Unserved::Busy));
        };

        let (location, index) = match found.value {
            Value::Memory(value) => {
                return Some(Attempt::Answered(Reply::Bulk(Bytes::copy_from_slice(value))));
            }
            Value::Log(location, index) => (location, index),
        };

        let (sender, receiver) = oneshot::channel();
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let value = this.storage.read_value(location, index).await;
            if value.is_none() && !this.context.is_closing() {
                this.storage.damage().suspect(location.segment); // Corrupt here too.
            }
            let _gone = sender.send(value.map_or(Reply::Null, Reply::Bulk));
        }));
        Some(Attempt::AwaitingDisk(receiver))
    }

    /// Whether the index no longer has this location for this key.
    fn is_unreferenced(&self, number: u32, lost: &Lost) -> bool {
        !self.storage.store_of(number).refers_to(lost.slot, &lost.key, lost.pointer)
    }

    fn observe_corruption(&self, number: u32) {
        observe(self.context.replica(), number, || Fact::ValueDamaged);
    }

    /// Asks the shard's other responsive replicas for the value, one at a time.
    async fn query_replicas(&self, number: u32, lost: &Lost) -> PeerValue {
        let key = Bytes::copy_from_slice(&lost.key);
        let task = Task::Value { key, version: lost.version };
        let request = Request::new(number, task);
        let (responsive, unresponsive) = self.other_replicas(number);
        let mut is_certain = unresponsive.is_empty();
        for replica in responsive {
            let deadline = runtime::clock::monotonic_us() + REPLY_TIMEOUT.as_micros() as u64;
            match self.forwarder.forward(replica, &request, deadline).await {
                ForwardResult::Reply(Reply::Bulk(value))
                    if self.has_expected_size(number, lost, &value) =>
                {
                    return PeerValue::Value(value);
                }
                ForwardResult::Reply(Reply::Null) => (),
                ForwardResult::Reply(_) | ForwardResult::Unserved(_) | ForwardResult::Lost => {
                    is_certain = false
                }
            }
        }
        if is_certain { PeerValue::AllCorrupt } else { PeerValue::Inconclusive }
    }

    /// Returns the shard's other replicas, split into responsive and unresponsive ones.
    fn other_replicas(&self, number: u32) -> (Vec<ReplicaId>, Vec<ReplicaId>) {
        let mut replicas = {
            let group = self.groups.get(number);
            group.core.configuration().voters.clone()
        };
        replicas.extend(self.placement.wanted_voters(number));
        replicas.sort_unstable();
        replicas.dedup();
        replicas.retain(|replica| !self.context.is_self(*replica));
        replicas.into_iter().partition(|replica| self.placement.is_responsive(*replica))
    }

    /// Whether `value` has the size that the index records for this version, if it still has that
    /// version.
    fn has_expected_size(&self, number: u32, lost: &Lost, value: &[u8]) -> bool {
        let store = self.storage.store_of(number);
        let found = store.peek_unspilled(lost.slot, &lost.key);
        let same = found.filter(|found| found.version == lost.version);
        same.is_none_or(|found| found.size as usize == value.len())
    }

    fn try_rewrite(&self, number: u32, lost: &Lost, value: &[u8]) -> Result<(), EngineError> {
        if self.is_unreferenced(number, lost) || PlantedBug::RepairNotPersisted.is_planted() {
            return Ok(());
        }
        let mut engine = self.storage.engine_mut();
        let mut store = self.storage.store_of_mut(number);
        store.reload(lost.slot, &lost.key, value.len(), lost.version, lost.pointer);
        let entry = (&lost.key[..], value);
        compaction::copy_to_cold(&mut engine, &mut store, number, lost.slot, entry, lost.pointer)?;
        self.storage.note_relocation();
        Ok(())
    }

    /// Writes the value to the cold stream and updates the index, unless the key has changed or
    /// moved meanwhile. Waits for a running checkpoint. Returns `false` if the log has no space or
    /// the node is stopping.
    async fn rewrite(&self, number: u32, lost: &Lost, value: &[u8]) -> bool {
        let mut hold = Hold::default();
        loop {
            if self.context.is_stopping() || self.quota.is_out_of_space_to_move() {
                return false;
            }
            if self.storage.store_of(number).may_be_spilled_with_expiry(lost.slot, &lost.key) {
                // Only the index page still has its expiry time.
                if self.spill.reload_bucket(number, lost.slot, &mut hold).await.is_none() {
                    return false;
                }
                continue;
            }
            if !self.storage.is_checkpointing() {
                match self.try_rewrite(number, lost, value) {
                    Ok(()) => return true,
                    Err(EngineError::Busy { .. }) => (),
                    Err(_) => return false,
                }
            }
            runtime::sleep(REWRITE_RETRY_DELAY).await;
        }
    }

    /// Serves `Task::Value` for a key that may be spilled. Drops `sender` if this replica does not
    /// have that version.
    async fn serve_spilled_value(
        self: Rc<Self>,
        number: u32,
        key: Bytes,
        version: u64,
        sender: oneshot::Sender<Reply>,
    ) -> Option<()> {
        self.spill.reload_keys(number, &[&key], &mut Hold::default(), &mut |_, _, _| ()).await?;
        let reply = match self.attempt_value(number, &Task::Value { key, version })? {
            Attempt::Answered(reply) => reply,
            Attempt::AwaitingDisk(receiver) => receiver.await.ok()?,
            _ => return None,
        };
        sender.send(reply).ok()
    }
}

#[cfg(test)]
mod tests;
