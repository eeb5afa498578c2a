//! Checkpoints: what a restart must know of every group, so that it need not read the log before.
//!
//! **Invariant.** What a checkpoint says of a group (its state, its keys' places, its open entries) is
//! read and appended without waiting in between. Between the mark and a group's turn nothing of that
//! group may be half way: no snapshot is being installed, and one that is arriving is given up.
//! What is large of it is written before that turn, which then says only what has changed since: everybody
//! waits while it lasts, and a shard may have millions of keys.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::{Consensus, ReplicaId};
use evenkeel_engine::compaction::{self, Plan};
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_engine::store::{Append, Store};
use evenkeel_engine::{Checkpoint, Engine, EngineError, Location, Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;

use crate::bugs::{Bug, planted};
use crate::driver::state_record;
use crate::entry;
use crate::group::{Group, PLACEMENT_GROUP, slots_of};
use crate::node::Node;
use crate::shelving::Hold;
use crate::space::WAIT;
use crate::state::{self, CheckpointState, State};
use crate::whims::{Whim, whim};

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

impl Node {
    /// Takes a checkpoint of all groups, and waits until it is in effect.
    pub(crate) async fn checkpoint(self: &Rc<Node>, plan: Plan) {
        self.wait_for_quiet().await;
        if self.stopping.get() {
            return;
        }
        self.checkpointing.set(true);
        self.checkpoint_from_here(plan).await;
        self.checkpointing.set(false);
    }

    async fn checkpoint_from_here(self: &Rc<Node>, plan: Plan) {
        self.grant(&plan); // Others may have given it back while this waited.
        let mut start = self.engine.borrow_mut().mark();
        let mut upto = Sequence(0);
        {
            let mut store = self.store.borrow_mut();
            let engine = self.engine.borrow();
            let allowance = compaction::allowance(&engine, &store, self.owed(), &plan);
            store.choose_bases(allowance);
        }
        let mut victims = plan.victims;
        for number in 0..self.groups.len() as u32 {
            loop {
                self.write_ahead(number).await;
                if self.stopping.get() {
                    return; // Nothing may be appended to a log that is being closed.
                }
                // What a turn appends is not small if much is open, and the log takes only so much at once.
                let must_wait = self.groups[number as usize].borrow().installing
                    || self.is_backlogged()
                    || !self.can_write_open_again(number);
                let weight = self.engine.borrow().replay_weight();
                match if must_wait { None } else { self.checkpoint_group(number) } {
                    Some(sequence) => {
                        upto = sequence;
                        start.weight += self.engine.borrow().replay_weight() - weight;
                        break;
                    }
                    None => runtime::sleep(WAIT).await,
                }
            }
            // A restart reads the pages that this group has now, and the values that they name, whatever makes them
            // superfluous meanwhile.
            let is_named =
                |victim| self.holds_live_bytes(victim) && !planted(Bug::VictimNotAskedAgain);
            if !victims.is_empty() {
                let with_pages = self.page_segments(number);
                victims.retain(|victim| !with_pages.contains(victim) && !is_named(*victim));
            }
            if whim(Whim::ShelveAll) {
                self.shelve_all();
            }
            runtime::yield_now().await;
            if self.stopping.get() {
                return;
            }
        }
        // What was applied, or installed, before its group's turn may lie in a victim; what was not applied
        // then has been written again, and lies elsewhere.
        let open = self.open_segments();
        let is_needed = |victim: &u32| self.holds_live_bytes(*victim) || open.contains(victim);
        victims.retain(|victim| !is_needed(victim) || planted(Bug::VictimNotAskedAgain));
        let aside_upto = self.engine.borrow().aside_appended();
        let checkpoint = Checkpoint { start, upto, aside_upto, victims };
        self.engine.borrow_mut().commit_checkpoint(checkpoint);
        while self.engine.borrow().is_committing() && !self.stopping.get() {
            runtime::sleep(WAIT).await;
        }
    }

    /// Waits until what a checkpoint appends again is little, and until snapshots have arrived.
    async fn wait_for_quiet(&self) {
        let is_hasty = whim(Whim::HastyCheckpoint);
        let waits_max = if is_hasty { 40 } else { WAITS_MAX };
        for waits in 0.. {
            let are_arriving = self.are_snapshots_arriving();
            // A shard may take minutes to arrive; given up, it would begin anew, and again be given up.
            let may_go_on = are_arriving && !is_hasty && !self.is_low_on_room();
            let is_patient = waits < waits_max || may_go_on;
            // Nothing is accepted any more then, so nothing would be applied either.
            // Nor while the snapshot that it needs waits for the room that this makes.
            let may_wait = is_patient && !self.is_out_of_room() && !self.crowding.is_making_way();
            if self.is_quiet() || !may_wait || self.stopping.get() {
                break;
            }
            // Entries that are open for long may be open for want of a snapshot: that one must come.
            self.awaits_snapshots.set(self.is_little_open() && SNAPSHOT_WAITS_MAX <= waits);
            runtime::sleep(WAIT).await;
        }
        self.awaits_snapshots.set(false);
    }

    /// Whether a checkpoint would append little again, and give up no snapshot.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_little_open() && !self.are_snapshots_arriving()
    }

    fn is_little_open(&self) -> bool {
        self.unapplied_bytes.get() <= self.engine.borrow().segment_size() / 4
    }

    /// Those with entries that are not applied yet.
    fn open_segments(&self) -> BTreeSet<u32> {
        let mut segments = BTreeSet::new();
        self.groups.iter().for_each(|group| segments.extend(group.borrow().unapplied.segments()));
        segments
    }

    fn page_segments(&self, number: u32) -> BTreeSet<u32> {
        let slots = if number == PLACEMENT_GROUP { 0..0 } else { self.slots_of(number) };
        self.store.borrow().page_segments(&slots).collect()
    }

    /// What a restart must know of a group, as of now. `None`: later.
    fn checkpoint_group(self: &Rc<Node>, number: u32) -> Option<Sequence> {
        let mut group = self.groups[number as usize].borrow_mut();
        // What is arriving has its items before the group's new beginning.
        if let Some(inbound) = self.inbound.borrow_mut().remove(&number) {
            self.note_crowded_out(&inbound);
        }
        group.checkpoints += 1;
        let mut pages = Vec::new();
        if number != PLACEMENT_GROUP {
            let slots = self.slots_of(number);
            let size_min = if planted(Bug::SmallChangesLeftOut) { AHEAD_SIZE_MIN } else { 0 };
            self.write_pages(number, |store, append| store.write_pages(&slots, size_min, append))?;
            pages = self.store.borrow().page_list(&slots);
        }
        let slot = group.machine.applied;
        let configuration = group.core.configuration_at(slot)?.clone();
        let is_placement = number == PLACEMENT_GROUP;
        let state = CheckpointState {
            promised: group.core.status().promised,
            configuration,
            machine: group.machine.clone(),
            pages,
            map: if is_placement { self.map.borrow().encode() } else { Vec::new() },
            genesis: if is_placement { self.genesis.encode() } else { Vec::new() },
            founder: self.founder,
            met: if is_placement { self.everybody_met() } else { Vec::new() },
        };
        let bytes = state.encode();
        let part_size = state::part_size(self.engine.borrow().segment_size());
        let parts: Vec<&[u8]> = bytes.chunks(part_size).collect();
        let sizes = parts.iter().map(|part| (part.len() + 2 * RECORD_OVERHEAD_MAX) as u32);
        self.grant_room_for_turn(sizes.clone().map(u64::from).sum(), group.unapplied.bytes());
        if self.engine.borrow().device_lacks_room_for(sizes.chain(group.unapplied.sizes())) {
            return None; // The pages may have taken the last segment.
        }
        let mut upto = None;
        for (index, part) in (0..).zip(&parts) {
            let part = State::Checkpoint { index, count: parts.len() as u32, bytes: part.to_vec() };
            let part = part.encode();
            upto = Some(self.append(&state_record(number, slot, &part)).0);
        }
        upto.max(self.append_open(&mut group))
    }

    fn everybody_met(&self) -> Vec<(String, ReplicaId)> {
        let (met, meeting) = (self.met.borrow(), self.meeting.borrow());
        met.iter().chain(meeting.iter()).cloned().collect()
    }

    /// Writes what is large of a group's pages: see the module's text.
    async fn write_ahead(self: &Rc<Node>, number: u32) {
        if number == PLACEMENT_GROUP {
            return;
        }
        let (size_min, page_count) =
            if whim(Whim::KeyByKey) { (0, 0) } else { (AHEAD_SIZE_MIN, AHEAD_PAGE_COUNT) };
        let mut slots = self.slots_of(number);
        while !slots.is_empty() {
            if self.stopping.get() {
                return;
            }
            if self.groups[number as usize].borrow().installing {
                runtime::sleep(WAIT).await;
                slots = self.slots_of(number); // All of it will be new.
                continue;
            }
            let some = slots.start..slots.end.min(slots.start.saturating_add(AHEAD_SLOT_COUNT));
            // Nothing is shelved again of a bucket that is chosen.
            let nameless = self.store.borrow().nameless_base(&some);
            if let Some(slot) = nameless {
                self.unshelve_around(slot, &mut Hold::default()).await;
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
        if self.engine.borrow().is_busy_aside() {
            return None;
        }
        let mut append = |page: &[u8]| append_page(&mut self.engine.borrow_mut(), number, page);
        let written = write(&mut self.store.borrow_mut(), &mut append);
        match written {
            Ok(bytes) => {
                self.metrics.page_bytes.set(self.metrics.page_bytes.get() + bytes);
                Some(bytes)
            }
            Err(EngineError::Busy { .. }) => None,
            Err(EngineError::Full { .. }) => {
                self.grant_room(); // What fills a log up meanwhile goes when this checkpoint is in effect.
                None
            }
            Err(error) => runtime::process::fail_now(format!("cannot append a page: {error}")),
        }
    }

    /// Appends again what is accepted and not applied.
    fn append_open(&self, group: &mut Group) -> Option<Sequence> {
        let last = group.core.status().last;
        let mut slot = group.machine.applied.next();
        let mut upto = None;
        while slot <= last {
            if let Some(entry) = group.core.entry(slot) {
                let payload = entry::encode(&entry.payload);
                let record = Record {
                    kind: RecordKind::Entry,
                    stream: group.number,
                    position: slot.0,
                    stamp: [entry.ballot.round, entry.ballot.replica.0],
                    commit: group.machine.applied.0,
                    payload: &payload,
                };
                let (sequence, location) = self.append(&record);
                upto = Some(sequence);
                group.unapplied.insert(slot, location);
            }
            slot = slot.next();
        }
        upto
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
    engine.append_aside(&record).map(|(_, location)| location)
}

/// The ranges of slots that checkpoints are taken of.
pub(crate) fn track_changes(store: &mut Store, shard_count: u32) {
    let shards: Vec<_> = (1..=shard_count).map(|group| slots_of(group, shard_count)).collect();
    store.track_changes(&shards);
}

#[cfg(test)]
mod tests;
