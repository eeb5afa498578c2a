//! Checkpoints: what a restart must know of every group, so that it need not read the log before.
//!
//! **Invariant.** What a checkpoint says of a group (its state, its keys' places, its open entries) is
//! read and appended without waiting in between. Between the mark and a group's turn nothing of that
//! group may be half way: no snapshot is being installed, and one that is arriving is given up.
//! What is large of it is written before that turn, which then says only what has changed since: everybody
//! waits while it lasts, and a shard may have millions of keys.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Consensus;
use evenkeel_engine::compaction::{self, Plan};
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_engine::store::{Append, Store};
use evenkeel_engine::{Checkpoint, Engine, EngineError, Location, Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP, slots_of};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::placement::{KnownMembers, Placement};
use crate::replication::Groups;
use crate::snapshot::SnapshotReceiver;
use crate::state_machine::{CheckpointState, MetaRecord, meta_record};
use crate::storage::{Hold, KeySpill, Quota, Storage, to_log_record};

/// The pause before a condition is checked again.
const WAIT: Duration = Duration::from_millis(5);

/// After so many waits a checkpoint is taken, though much would be written again.
const WAITS_MAX: u32 = 2_000;

/// After so many of them no more snapshots may begin to arrive.
const SNAPSHOT_WAITS_MAX: u32 = 200;

/// So many hash slots are looked at before others have their turn.
const AHEAD_SLOT_COUNT: u16 = 64;

/// And so many pages are written of them, unless clients change keys faster.
const AHEAD_PAGE_COUNT: usize = 8;

/// What takes less is left for the group's turn: two small pages cost more than one.
const AHEAD_SIZE_MIN: u64 = 32 * 1024;

/// Takes checkpoints.
pub(crate) struct Checkpointer {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    placement: Rc<Placement>,
    members: Rc<KnownMembers>,
    groups: Rc<Groups>,
    snapshot_receiver: Rc<SnapshotReceiver>,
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
        snapshot_receiver: &Rc<SnapshotReceiver>,
    ) -> Rc<Checkpointer> {
        Rc::new(Checkpointer {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            placement: Rc::clone(placement),
            members: Rc::clone(members),
            groups: Rc::clone(groups),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            page_bytes: Cell::default(),
        })
    }

    /// Takes a checkpoint of all groups, and waits until it is in effect.
    pub(crate) async fn checkpoint(&self, plan: Plan) {
        self.wait_for_quiet().await;
        if self.context.is_stopping() {
            return;
        }
        self.storage.set_checkpointing(true);
        self.checkpoint_from_here(plan).await;
        self.storage.set_checkpointing(false);
    }

    async fn checkpoint_from_here(&self, plan: Plan) {
        self.quota.grant(&plan); // Others may have given it back while this waited.
        let mut start = self.storage.engine_mut().mark();
        let mut upto = Sequence(0);
        {
            let mut store = self.storage.store_mut();
            let engine = self.storage.engine();
            let allowance =
                compaction::allowance(&engine, &store, self.quota.reserved_bytes(), &plan);
            store.choose_bases(allowance);
        }
        let mut victims = plan.victims;
        for number in 0..self.context.group_count() {
            loop {
                self.write_ahead(number).await;
                if self.context.is_stopping() {
                    return; // Nothing may be appended to a log that is being closed.
                }
                // What a turn appends is not small if much is open, and the log takes only so much at once.
                let must_wait = self.groups.get(number).is_installing()
                    || self.storage.is_backlogged()
                    || !self.groups.can_reappend_unapplied(number);
                let weight = self.storage.engine().replay_weight();
                match if must_wait { None } else { self.checkpoint_group(number) } {
                    Some(sequence) => {
                        upto = sequence;
                        start.weight += self.storage.engine().replay_weight() - weight;
                        break;
                    }
                    None => runtime::sleep(WAIT).await,
                }
            }
            // A restart reads the pages that this group has now, and the values that they name, whatever makes them
            // superfluous meanwhile.
            let is_named = |victim| {
                self.storage.holds_live_bytes(victim) && !planted(Bug::VictimNotAskedAgain)
            };
            if !victims.is_empty() {
                let with_pages = self.page_segments(number);
                victims.retain(|victim| !with_pages.contains(victim) && !is_named(*victim));
            }
            if buggify(BuggifyPoint::SpillAll) {
                self.spill.spill_all();
            }
            runtime::yield_now().await;
            if self.context.is_stopping() {
                return;
            }
        }
        // What was applied, or installed, before its group's turn may lie in a victim; what was not applied
        // then has been written again, and lies elsewhere.
        let open = self.groups.unapplied_segments();
        let is_needed =
            |victim: &u32| self.storage.holds_live_bytes(*victim) || open.contains(victim);
        victims.retain(|victim| !is_needed(victim) || planted(Bug::VictimNotAskedAgain));
        let aside_upto = self.storage.engine().cold_appended();
        let checkpoint = Checkpoint { start, upto, aside_upto, victims };
        self.storage.engine_mut().commit_checkpoint(checkpoint);
        while self.storage.engine().is_committing() && !self.context.is_stopping() {
            runtime::sleep(WAIT).await;
        }
    }

    /// Waits until what a checkpoint appends again is little, and until snapshots have arrived.
    async fn wait_for_quiet(&self) {
        let is_hasty = buggify(BuggifyPoint::HastyCheckpoint);
        let waits_max = if is_hasty { 40 } else { WAITS_MAX };
        for waits in 0.. {
            let are_arriving = self.snapshot_receiver.are_snapshots_arriving();
            // A shard may take minutes to arrive; given up, it would begin anew, and again be given up.
            let may_go_on = are_arriving && !is_hasty && !self.quota.is_low_on_space();
            let is_patient = waits < waits_max || may_go_on;
            // Nothing is accepted any more then, so nothing would be applied either.
            // Nor while the snapshot that it needs waits for the room that this makes.
            let may_wait = is_patient
                && !self.quota.is_out_of_space()
                && !self.snapshot_receiver.needs_space();
            if self.is_quiet() || !may_wait || self.context.is_stopping() {
                break;
            }
            // Entries that are open for long may be open for want of a snapshot: that one must come.
            self.snapshot_receiver.set_paused(self.is_little_open() && SNAPSHOT_WAITS_MAX <= waits);
            runtime::sleep(WAIT).await;
        }
        self.snapshot_receiver.set_paused(false);
    }

    /// Whether a checkpoint would append little again, and give up no snapshot.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_little_open() && !self.snapshot_receiver.are_snapshots_arriving()
    }

    fn is_little_open(&self) -> bool {
        self.storage.unapplied_bytes() <= self.storage.engine().segment_size() / 4
    }

    fn page_segments(&self, number: u32) -> BTreeSet<u32> {
        let slots = if number == PLACEMENT_GROUP { 0..0 } else { self.context.slots_of(number) };
        self.storage.store().page_segments(&slots).collect()
    }

    /// What a restart must know of a group, as of now. `None`: later.
    fn checkpoint_group(&self, number: u32) -> Option<Sequence> {
        let mut group = self.groups.get_mut(number);
        // What is arriving has its items before the group's new beginning.
        self.snapshot_receiver.abandon(number);
        group.count_checkpoint();
        let mut pages = Vec::new();
        if number != PLACEMENT_GROUP {
            let slots = self.context.slots_of(number);
            let size_min = if planted(Bug::SmallChangesLeftOut) { AHEAD_SIZE_MIN } else { 0 };
            self.write_pages(number, |store, append| store.write_pages(&slots, size_min, append))?;
            pages = self.storage.store().page_list(&slots);
        }
        let slot = group.machine().applied;
        let configuration = group.core().configuration_at(slot)?.clone();
        let is_placement = number == PLACEMENT_GROUP;
        let state = CheckpointState {
            promised: group.core().status().promised,
            configuration,
            machine: group.machine().clone(),
            pages,
            map: if is_placement { self.placement.map().encode() } else { Vec::new() },
            bootstrap_map: if is_placement {
                self.placement.initial_map().encode()
            } else {
                Vec::new()
            },
            is_initial_member: self.placement.is_initial_member(),
            met: if is_placement { self.members.all_known() } else { Vec::new() },
        };
        let bytes = state.encode();
        let part_size = meta_record::part_size(self.storage.engine().segment_size());
        let parts: Vec<&[u8]> = bytes.chunks(part_size).collect();
        let sizes = parts.iter().map(|part| (part.len() + 2 * RECORD_OVERHEAD_MAX) as u32);
        self.quota
            .grant_space_for_group(sizes.clone().map(u64::from).sum(), group.unapplied().bytes());
        if self.storage.engine().device_lacks_space_for(sizes.chain(group.unapplied().sizes())) {
            return None; // The pages may have taken the last segment.
        }
        let mut upto = None;
        for (index, part) in (0..).zip(&parts) {
            let part =
                MetaRecord::Checkpoint { index, count: parts.len() as u32, bytes: part.to_vec() };
            let part = part.encode();
            upto = Some(self.storage.append(&to_log_record(number, slot, &part)).0);
        }
        upto.max(self.groups.reappend_unapplied(&mut group))
    }

    /// Writes what is large of a group's pages: see the module's text.
    async fn write_ahead(&self, number: u32) {
        if number == PLACEMENT_GROUP {
            return;
        }
        let (size_min, page_count) = if buggify(BuggifyPoint::KeyByKey) {
            (0, 0)
        } else {
            (AHEAD_SIZE_MIN, AHEAD_PAGE_COUNT)
        };
        let mut slots = self.context.slots_of(number);
        while !slots.is_empty() {
            if self.context.is_stopping() {
                return;
            }
            if self.groups.get(number).is_installing() {
                runtime::sleep(WAIT).await;
                slots = self.context.slots_of(number); // All of it will be new.
                continue;
            }
            let some = slots.start..slots.end.min(slots.start.saturating_add(AHEAD_SLOT_COUNT));
            // Nothing is shelved again of a bucket that is chosen.
            let spilled_slot = self.storage.store().base_needing_reload(&some);
            if let Some(slot) = spilled_slot {
                self.spill.reload_bucket(slot, &mut Hold::default()).await;
                continue;
            }
            let mut is_slice = false;
            let written = self.write_pages(number, |store, append| {
                let slice = store.write_slice(&some, page_count, append)?;
                is_slice = slice.is_some();
                slice.map_or_else(|| store.write_pages(&some, size_min, append), Ok)
            });
            if written.is_some() && !is_slice {
                slots.start = some.end;
            }
            match written {
                Some(0) if !is_slice => (),
                Some(_) => runtime::yield_now().await,
                None => runtime::sleep(WAIT).await,
            }
        }
    }

    /// Has the store `write` pages of a group, and returns their bytes. `None`: later.
    fn write_pages(
        &self,
        number: u32,
        write: impl FnOnce(&mut Store, &mut Append<'_>) -> Result<u64, EngineError>,
    ) -> Option<u64> {
        if self.storage.engine().is_cold_stream_busy() {
            return None;
        }
        let mut append = |page: &[u8]| append_page(&mut self.storage.engine_mut(), number, page);
        let written = write(&mut self.storage.store_mut(), &mut append);
        match written {
            Ok(bytes) => {
                self.page_bytes.set(self.page_bytes.get() + bytes);
                Some(bytes)
            }
            Err(EngineError::Busy { .. }) => None,
            Err(EngineError::Full { .. }) => {
                self.quota.grant_room(); // What fills a log up meanwhile goes when this checkpoint is in effect.
                None
            }
            Err(error) => runtime::process::fail_now(format!("cannot append a page: {error}")),
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.checkpoint_bytes = self.page_bytes.get();
    }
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

/// The ranges of slots that checkpoints are taken of.
pub(crate) fn track_changes(store: &mut Store, shard_count: u32) {
    let shards: Vec<_> = (1..=shard_count).map(|group| slots_of(group, shard_count)).collect();
    store.track_changes(&shards);
}

#[cfg(test)]
mod tests;
