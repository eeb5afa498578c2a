//! Checkpoints: write the state of every group, so that recovery can skip the log before the mark.
//!
//! Invariant: a group's state, value pointers and unapplied entries are captured and appended in
//! one step, without yielding (`checkpoint_group`). No snapshot may be partly done at that point:
//! the step waits for one that is being installed and abandons one that is being received.
//! A live copy goes on, and its replica is recorded as empty until the copy is complete.
//!
//! That step blocks all other tasks, and a shard may have millions of keys. Most index pages are
//! therefore written incrementally beforehand (`write_ahead`), and the step writes only the rest.

use crate::error::FatalError;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Configuration;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::compaction::{self, Plan};
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_engine::store::{Append, Store};
use evenkeel_engine::{
    Checkpoint, Engine, EngineError, Location, Mark, Record, RecordKind, Sequence,
};
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::context::{DEFAULT_ID, NodeContext, PLACEMENT_GROUP, Shards};
use crate::diagnostics::buggify::{BuggifyPoint, buggify, buggify_at};
use crate::maintenance::LengthRecorder;
use crate::placement::{KnownMembers, Placement};
use crate::replication::{Group, Groups, PaxosKeyspaces};
use crate::snapshot::SnapshotReceiver;
use crate::state_machine::{CheckpointState, MetaRecord, StateMachine, meta_record};
use crate::storage::{Hold, KeySpill, Quota, Storage, to_log_record};

/// Pause before a condition is checked again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// After this many polls, a checkpoint starts even if it must re-append many unapplied entries.
const POLLS_MAX: u32 = 2_000;

/// The same while a live copy waits for the checkpoint. The entries may in turn be waiting for that
/// copy, or for one that its sender has queued behind it.
const HASTY_POLLS_MAX: u32 = 40;

/// After this many polls, new incoming snapshots are refused so that the checkpoint can start.
const SNAPSHOT_POLLS_MAX: u32 = 200;

/// Number of hash slots that `write_ahead` processes in one step.
const AHEAD_SLOT_COUNT: u16 = 64;

/// Number of pages that `write_ahead` writes in one step, unless clients change keys faster.
const AHEAD_PAGE_COUNT: usize = 8;

/// `write_ahead` leaves smaller changes to `checkpoint_group`, because two small pages cost more
/// than one.
const AHEAD_SIZE_MIN: u64 = 32 * 1024;

/// Takes checkpoints.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Checkpointer {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    placement: Rc<Placement>,
    members: Rc<KnownMembers>,
    groups: Rc<Groups>,
    keyspaces: Rc<PaxosKeyspaces>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    length_recorder: Rc<LengthRecorder>,
    /// Bytes of index pages written.
    page_bytes: Cell<u64>,
}

impl Checkpointer {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        placement: &Rc<Placement>,
        members: &Rc<KnownMembers>,
        groups: &Rc<Groups>,
        keyspaces: &Rc<PaxosKeyspaces>,
        snapshot_receiver: &Rc<SnapshotReceiver>,
        length_recorder: &Rc<LengthRecorder>,
    ) -> Rc<Checkpointer> {
        Rc::new(Checkpointer {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            placement: Rc::clone(placement),
            members: Rc::clone(members),
            groups: Rc::clone(groups),
            keyspaces: Rc::clone(keyspaces),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            length_recorder: Rc::clone(length_recorder),
            page_bytes: Cell::default(),
        })
    }

    /// Takes a checkpoint of all groups, and waits until it is in effect.
    pub(crate) async fn checkpoint(&self, plan: Plan) {
        self.wait_for_quiet().await;
        self.checkpoint_now(plan).await;
    }

    /// Like `checkpoint`, without waiting for unapplied entries or incoming snapshots.
    pub(super) async fn checkpoint_now(&self, plan: Plan) {
        if self.context.is_stopping() {
            return;
        }
        self.storage.set_checkpointing(true);
        self.write_checkpoint(plan).await;
        self.storage.set_checkpointing(false);
    }

    /// Returns whether a checkpoint would re-append little and abandon no snapshot.
    pub(super) fn is_quiet(&self) -> bool {
        self.has_few_unapplied() && !self.snapshot_receiver.are_snapshots_arriving()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.checkpoint_bytes = self.page_bytes.get();
    }

    async fn write_checkpoint(&self, plan: Plan) {
        self.quota.grant(&plan); // An earlier grant may have ended during the wait.
        let Some((mut start, keyspaces)) = self.mark().await else { return };
        Probe::CheckpointBegun.reach();

        let mut upto = Sequence(0);
        let stores = self.storage.stores();
        let reserved = self.quota.reserved_bytes();
        let allowance = compaction::allowance(&self.storage.engine(), stores, reserved, &plan);
        let ids = keyspaces.iter().map(|shards| shards.store());
        stores.choose_bases([DEFAULT_ID.into()].into_iter().chain(ids).collect(), allowance);
        let mut victims = plan.victims;

        let built_in = PLACEMENT_GROUP..self.context.default_shards().groups().end;
        for number in built_in.chain(keyspaces.into_iter().flat_map(Shards::groups)) {
            loop {
                self.write_ahead(number).await;
                if self.context.is_stopping() {
                    return; // Nothing may be appended while the log is closing.
                }
                // A group may have many unapplied entries, and the log's write backlog is limited.
                let must_wait = self.groups.get(number).blocks_checkpoint()
                    || self.storage.is_backlogged()
                    || !self.groups.can_reappend_unapplied(number)
                    || number == PLACEMENT_GROUP && !self.keyspaces.open_lost();
                let weight = self.storage.engine().replay_weight();
                match if must_wait { None } else { self.checkpoint_group(number) } {
                    Some(sequence) => {
                        upto = sequence;
                        start.weight += self.storage.engine().replay_weight() - weight;
                        break;
                    }
                    None => runtime::sleep(POLL_INTERVAL).await,
                }
            }

            // Recovery reads the group's current pages and the values that they refer to, even if
            // those become obsolete later. Their segments must stay.
            let is_referenced = |victim| {
                self.storage.holds_live_bytes(victim)
                    && !PlantedBug::VictimNotRechecked.is_planted()
            };
            if !victims.is_empty() {
                let page_segments = self.page_segments(number);
                victims.retain(|victim| !page_segments.contains(victim) && !is_referenced(*victim));
            }

            if buggify_at(BuggifyPoint::SpillAll, "checkpoint-spill") {
                self.spill.spill_all();
            }
            runtime::yield_now().await;
            if self.context.is_stopping() {
                return;
            }
        }

        // Data applied or installed before its group was checkpointed may be in a victim. Entries
        // that were unapplied at that point have been re-appended elsewhere.
        let unapplied = self.groups.unapplied_segments();
        let is_needed =
            |victim: &u32| self.storage.holds_live_bytes(*victim) || unapplied.contains(victim);
        victims.retain(|victim| !is_needed(victim) || PlantedBug::VictimNotRechecked.is_planted());
        Probe::SegmentsFreed.reach_if(|| !victims.is_empty());

        let cold_upto = self.storage.engine().cold_appended();
        let checkpoint = Checkpoint { start, upto, cold_upto, victims };
        self.storage.engine_mut().commit_checkpoint(checkpoint);
        while self.storage.engine().is_committing() && !self.context.is_stopping() {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Marks the start of replay, and announces the keyspaces of the catalog that the checkpoint
    /// covers. One that is opened later has all of its records after the mark. Returns `None` if the
    /// node is stopping.
    async fn mark(&self) -> Option<(Mark, Vec<Shards>)> {
        while !self.context.is_stopping() {
            let record = self.keyspaces.checkpoint_record();
            let keyspaces: Vec<Shards> = record.keyspaces.iter().map(|it| it.shards).collect();
            let record = (!keyspaces.is_empty()).then_some(MetaRecord::Keyspaces(record));
            if record.as_ref().is_none_or(|record| self.keyspaces.reserve_space(record)) {
                let start = self.storage.engine_mut().mark();
                record.map(|record| record.append(&self.storage, PLACEMENT_GROUP));
                self.length_recorder.store(); // Replay no longer reaches the last record.
                return Some((start, keyspaces));
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Waits until few entries are unapplied and no snapshot is being received, within limits.
    async fn wait_for_quiet(&self) {
        let is_hasty = buggify(BuggifyPoint::HastyCheckpoint);
        for polls in 0.. {
            let is_awaited = self.snapshot_receiver.awaits_checkpoint();
            let polls_max = if is_hasty || is_awaited { HASTY_POLLS_MAX } else { POLLS_MAX };
            let is_receiving = self.snapshot_receiver.are_snapshots_arriving();
            // Receiving a shard may take minutes. An abandoned transfer would restart and be
            // abandoned again by the next checkpoint.
            let may_finish_receiving = is_receiving && !is_hasty && !self.quota.is_low_on_space();
            let is_within_limit = polls < polls_max || may_finish_receiving;
            // Waiting is useless when the log is out of space: no entry is accepted, so none would
            // be applied.
            let may_wait = is_within_limit && !self.quota.is_out_of_space();
            if self.is_quiet() || !may_wait || self.context.is_stopping() {
                break;
            }
            // Entries may stay unapplied because a snapshot is needed, so do not block snapshots
            // then.
            self.snapshot_receiver
                .set_paused(self.has_few_unapplied() && SNAPSHOT_POLLS_MAX <= polls);
            runtime::sleep(POLL_INTERVAL).await;
        }
        self.snapshot_receiver.set_paused(false);
    }

    fn has_few_unapplied(&self) -> bool {
        self.storage.unapplied_bytes() <= self.storage.engine().segment_size() / 4
    }

    fn page_segments(&self, number: u32) -> BTreeSet<u32> {
        let slots = self.context.slots_of(number);
        self.storage.store_of(number).page_segments(&slots).collect()
    }

    /// Appends a group's current state, remaining pages and unapplied entries. Returns the sequence
    /// number of the last record, or `None` if the caller must retry later.
    fn checkpoint_group(&self, number: u32) -> Option<Sequence> {
        let mut group = self.groups.get_mut(number);
        // The records of a partly received snapshot would precede the group's new replay start.
        self.snapshot_receiver.abandon(number);
        group.count_checkpoint();
        let mut pages = Vec::new();
        if number != PLACEMENT_GROUP {
            let slots = self.context.slots_of(number);
            let size_min =
                if PlantedBug::SmallChangesLeftOut.is_planted() { AHEAD_SIZE_MIN } else { 0 };
            self.write_pages(number, |store, append| store.write_pages(&slots, size_min, append))?;

            let store = self.storage.store_of(number);
            let is_partial = group.is_receiving_copy() && group.complete_copy().is_none();
            pages =
                if is_partial { store.empty_page_list(&slots) } else { store.page_list(&slots) };
        }
        let (machine, configuration) = state_to_record(&group)?;
        let applied = machine.applied;
        let is_placement = number == PLACEMENT_GROUP;
        let state = CheckpointState {
            promised: group.core().status().promised,
            configuration,
            machine,
            pages,
            map: if is_placement { self.placement.map().encode() } else { Vec::new() },
            bootstrap_map: if is_placement {
                self.placement.initial_map().encode()
            } else {
                Vec::new()
            },
            is_initial_member: self.placement.is_initial_member(),
            known_members: if is_placement { self.members.all_known() } else { Vec::new() },
        };
        let bytes = state.encode();
        let part_size = meta_record::part_size(self.storage.engine().segment_size());
        let parts: Vec<&[u8]> = bytes.chunks(part_size).collect();
        let sizes = parts.iter().map(|part| (part.len() + 2 * RECORD_OVERHEAD_MAX) as u32);
        self.quota
            .grant_space_for_group(sizes.clone().map(u64::from).sum(), group.unapplied().bytes());
        if self.storage.engine().device_lacks_space_for(sizes.chain(group.unapplied().sizes())) {
            return None; // The pages may have used the last free segment.
        }
        Probe::CheckpointWithOpenEntries.reach_if(|| applied < group.core().last());
        self.storage.clear_uncommitted(number);
        let mut upto = None;
        for (index, part) in (0..).zip(&parts) {
            let part =
                MetaRecord::Checkpoint { index, count: parts.len() as u32, bytes: part.to_vec() };
            let part = part.encode();
            upto = Some(self.storage.append(&to_log_record(number, applied, &part)).0);
        }
        if group.are_entries_replaced() {
            return upto;
        }
        upto.max(self.groups.reappend_unapplied(&mut group))
    }

    /// Writes most of a group's index pages in small steps, ahead of `checkpoint_group`.
    async fn write_ahead(&self, number: u32) {
        if number == PLACEMENT_GROUP {
            return;
        }

        let (size_min, page_count) = if buggify_at(BuggifyPoint::KeyByKey, "checkpoint-slices") {
            (0, 0)
        } else {
            (AHEAD_SIZE_MIN, AHEAD_PAGE_COUNT)
        };

        let mut slots = self.context.slots_of(number);
        while !slots.is_empty() {
            if self.context.is_stopping() {
                return;
            }
            if self.groups.get(number).blocks_checkpoint() {
                runtime::sleep(POLL_INTERVAL).await;
                slots = self.context.slots_of(number); // The snapshot replaces all keys.
                continue;
            }

            let step_slots =
                slots.start..slots.end.min(slots.start.saturating_add(AHEAD_SLOT_COUNT));
            // A bucket that is selected for a new base is not spilled again, so this loop ends.
            let spilled_slot = self.storage.store_of(number).base_needing_reload(&step_slots);
            if let Some(slot) = spilled_slot {
                self.spill.reload_bucket(number, slot, &mut Hold::default()).await;
                continue;
            }

            let mut is_slice = false;
            let written = self.write_pages(number, |store, append| {
                let slice = store.write_slice(&step_slots, page_count, append)?;
                is_slice = slice.is_some();
                slice.map_or_else(|| store.write_pages(&step_slots, size_min, append), Ok)
            });
            if is_slice {
                tracing::debug!(group = number, bytes = written, "wrote a slice of index pages");
            }

            if written.is_some() && !is_slice {
                slots.start = step_slots.end;
            }
            match written {
                Some(0) if !is_slice => (),
                Some(_) => runtime::yield_now().await,
                None => runtime::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Lets `write` append index pages of a group. Returns the bytes written, or `None` if the
    /// caller must retry later.
    fn write_pages(
        &self,
        number: u32,
        write: impl FnOnce(&mut Store, &mut Append<'_>) -> Result<u64, EngineError>,
    ) -> Option<u64> {
        if self.storage.engine().is_cold_stream_busy() {
            return None;
        }
        let mut append = |page: &[u8]| append_page(&mut self.storage.engine_mut(), number, page);
        let written = write(&mut self.storage.store_of_mut(number), &mut append);
        match written {
            Ok(bytes) => {
                self.page_bytes.set(self.page_bytes.get() + bytes);
                Some(bytes)
            }
            Err(EngineError::Busy { .. }) => None,
            Err(EngineError::Full { .. }) => {
                // The data that filled the log is freed when this checkpoint takes effect.
                self.quota.grant_checkpoint_space();
                None
            }
            Err(error) => runtime::process::fail_with(FatalError::Append(error)),
        }
    }
}

/// Returns the state and the voters that belong to the keys in a group's checkpoint.
fn state_to_record(group: &Group) -> Option<(StateMachine, Configuration)> {
    let own = group.machine();
    let Some(copy) = group.complete_copy() else {
        return Some((own.clone(), group.core().configuration_at(own.applied)?.clone()));
    };

    let machine = StateMachine { discarded_upto: own.discarded_upto, ..copy.machine.clone() };
    Some((machine, copy.configuration.clone()))
}

fn append_page(engine: &mut Engine, number: u32, page: &[u8]) -> Result<Location, EngineError> {
    let record = Record {
        kind: RecordKind::Page,
        stream: number,
        position: 0,
        stamp: [0, 0],
        commit: 0,
        payload: page,
    };
    engine.append_cold(&record).map(|(_, location)| location)
}

#[cfg(test)]
mod tests;
