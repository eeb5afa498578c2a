//! Giving the disk's space back, and saying so when there is none.
//!
//! One cycle after another: the values that are still needed are copied out of the segments that are
//! worth emptying, then a checkpoint makes everything before its mark superfluous for a restart. See
//! `evenkeel_engine::compaction` for what that rests on.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::compaction::{self, Plan, Planner, WriteReserve};
use evenkeel_engine::{EngineError, Piece};
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::diagnostics::bugs::{Bug, planted};
use crate::maintenance::checkpoint::Checkpointer;
use crate::snapshot::SnapshotReceiver;
use crate::storage::{Quota, Storage};

/// How often it is looked whether anything is to be done.
const PAUSE: Duration = Duration::from_millis(50);

/// The same while looking gives nothing.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The same while nothing is written, and nobody is refused: else a full log would wear its disk out for nothing.
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(600);

/// That of two cycles in a row that were in vain: one that writes the index anew gains nothing before the next.
const HOPEFUL_PAUSE_MAX: Duration = PAUSE.saturating_mul(4);

/// How long is waited for others before looking again.
const WAIT: Duration = Duration::from_millis(5);

/// So often is it looked whether what was emptied is free at last.
const PIN_WAITS_MAX: u32 = 200;

/// Frees space in the log.
pub(crate) struct Compactor {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    checkpointer: Rc<Checkpointer>,
    /// At the end of the last cycle: the bytes written to the main stream, and the most free space seen.
    record: Cell<(u64, u64)>,
    /// Bytes of values and pages copied.
    moved_bytes: Cell<u64>,
}

impl Compactor {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        snapshot_receiver: &Rc<SnapshotReceiver>,
        checkpointer: &Rc<Checkpointer>,
    ) -> Rc<Compactor> {
        Rc::new(Compactor {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            snapshot_receiver: Rc::clone(snapshot_receiver),
            checkpointer: Rc::clone(checkpointer),
            record: Cell::default(),
            moved_bytes: Cell::default(),
        })
    }

    /// Runs for as long as the node.
    pub(crate) async fn run_compaction(self: Rc<Self>) {
        let (mut pause, mut planner) = (PAUSE, Planner::default());
        let mut has_cycled = false;
        loop {
            match std::mem::take(&mut has_cycled) {
                // All of the pause: in a full log that is when clients have room to write.
                true => self.pause_while_idle(pause).await,
                false => runtime::next_tick(pause.min(PAUSE_MAX)).await,
            }
            self.wait_for_pins().await;
            if self.context.is_stopping() {
                return;
            }
            let corrupt_segments = self.storage.damage().corrupt_segments();
            let plan = self.snapshot_receiver.plan_compaction(&corrupt_segments).or_else(|| {
                let (engine, store) = (self.storage.engine(), self.storage.store());
                planner.plan(&engine, &store, &corrupt_segments, self.quota.reserved_bytes())
            });
            let plan = match plan {
                Some(plan) => plan,
                None if self.storage.is_checkpoint_requested() => self.repair(),
                None => {
                    self.quota.set_exhausted(self.quota.is_low_on_space());
                    self.shorten_replay().await;
                    continue;
                }
            };
            let is_short = plan.is_short;
            let Some(is_in_vain) = self.cycle(plan).await else { return };
            pause = if is_in_vain && is_short { IDLE_PAUSE_MAX.min(2 * pause) } else { PAUSE };
            self.quota.set_exhausted(HOPEFUL_PAUSE_MAX < pause);
            has_cycled = true;
        }
    }

    /// Whether it was in vain. `None`: the node stops.
    async fn cycle(&self, plan: Plan) -> Option<bool> {
        let (before, makes_way) = (self.room_to_exceed(), self.snapshot_receiver.needs_space());
        let excess = self.storage.engine().granted_space();
        let written = || self.storage.engine().status().chunk_bytes;
        let written_before = written();
        self.quota.set_share(WriteReserve::of(
            &self.storage.engine(),
            &self.storage.store(),
            &plan,
        ));
        self.quota.grant(&plan);
        self.note_cycle("begins", &plan.victims);
        for &victim in &plan.victims {
            if !self.empty(victim).await {
                break; // What is not empty is not given up.
            }
            if self.storage.holds_live_bytes(victim) {
                self.storage.damage().suspect(victim); // Something in it could not be copied.
            }
        }
        if self.context.is_stopping() {
            return None; // Nothing may be appended to a log that is being closed.
        }
        self.storage.clear_checkpoint_request(); // Who wishes for one from here on needs the next.
        self.checkpointer.checkpoint(plan).await;
        // Large values leave ends of segments that look like room to be had, and are none.
        let has_shrunk = self.storage.engine().granted_space() < excess;
        let has_gained = |taken: u64| before < self.own_room().saturating_add(taken) || has_shrunk;
        if makes_way && !has_gained(0) {
            self.snapshot_receiver.note_futile();
        }
        self.note_cycle("has ended", &[]);
        self.record.set((written(), before.max(self.own_room())));
        // Clients may have taken what it gained; a little is the checkpoint's own.
        let own = self.storage.engine().segment_size() / 8;
        Some(!has_gained((written() - written_before).saturating_sub(own)))
    }

    /// Waits for so long; for no more than `PAUSE_MAX` once there is anything that a cycle might help with.
    async fn pause_while_idle(&self, mut pause: Duration) {
        let is_wanted = || {
            self.storage.is_checkpoint_requested()
                || self.snapshot_receiver.needs_space()
                || self.context.is_stopping()
        };
        let traffic = || (self.storage.engine().durable(), self.quota.pressure());
        let before = traffic();
        while !pause.is_zero() {
            runtime::sleep(pause.min(PAUSE_MAX)).await;
            pause = pause.saturating_sub(PAUSE_MAX);
            if is_wanted() || traffic() != before {
                return;
            }
        }
    }

    /// Takes a checkpoint if a restart would have much to replay, or many names wait for one to leave memory: between two cycles, and between two pieces of a segment,
    /// which takes seconds where clients write much. Compaction does not wait for a quiet moment for that, and where room
    /// is short it needs what there is.
    async fn shorten_replay(&self) {
        let is_worth_it = {
            let store = self.storage.store();
            compaction::is_replay_long(&self.storage.engine(), &store)
                || store.wants_pages()
                || store.change_count() != 0 && buggify_sometimes(BuggifyPoint::SpillAll)
        };
        if is_worth_it && self.checkpointer.is_quiet() && !self.quota.is_low_on_space() {
            self.checkpointer.checkpoint(Plan::default()).await;
        }
    }

    /// What was emptied is free as soon as nobody holds it back, and whoever does gives way to clients. Another
    /// cycle would find nothing more until then, and write again what is not applied: a full log has no room for
    /// many of those.
    async fn wait_for_pins(&self) {
        for _ in 0..PIN_WAITS_MAX {
            if !self.quota.is_blocked_by_pins() || self.context.is_stopping() {
                return;
            }
            runtime::sleep(WAIT).await;
        }
    }

    /// A checkpoint that somebody wishes for.
    fn repair(&self) -> Plan {
        let (engine, store) = (self.storage.engine(), self.storage.store());
        let grant =
            compaction::repair_size(&store, self.quota.reserved_bytes(), engine.segment_size());
        Plan { grant, ..Plan::default() }
    }

    /// What there is to move with, within the limit, once pins have gone. Without what is left aside it would come in whole
    /// segments, and most cycles with one victim would seem to gain nothing.
    fn own_room(&self) -> u64 {
        let engine = self.storage.engine();
        let unseen =
            engine.cold_free_space() + engine.retired_count() as u64 * engine.segment_size();
        let unseen = if planted(Bug::GainsUnseen) { 0 } else { unseen };
        self.quota.room().to_move.saturating_add(unseen).saturating_sub(engine.granted_space())
    }

    /// What a cycle has to leave if it is not to be in vain. The rest of the segment aside goes up and down by a large value
    /// though nothing is gained; so while nobody writes, it is the most that there was lately.
    fn room_to_exceed(&self) -> u64 {
        let (engine, room) = (self.storage.engine(), self.own_room());
        match self.record.get() {
            (written, most) if written == engine.status().chunk_bytes => {
                most.clamp(room, room.saturating_add(engine.segment_size() / 4))
            }
            _ => room,
        }
    }

    fn note_cycle(&self, what: &str, victims: &[u32]) {
        let (room, engine, store) =
            (self.quota.room(), self.storage.engine(), self.storage.store());
        tracing::debug!(
            node = self.context.config().name,
            ?victims,
            to_move = room.to_move,
            to_put = room.to_put,
            aside = engine.cold_free_space(),
            reserved_bytes = self.quota.reserved_bytes(),
            changes = store.change_bytes(),
            bucket = store.bucket_bytes_max(),
            live = store.live_total().bytes,
            start = engine.start_segment(),
            log = engine.log_segment(),
            leaving = engine.retired_count(),
            free = engine.status().segments_free,
            "a cycle of compaction {what}"
        );
    }

    /// Copies what is needed of a segment to elsewhere. `false`: there is no room for more.
    async fn empty(&self, victim: u32) -> bool {
        let mut next = Some(0);
        // What the index refers to no more need not be read.
        let holds = |at: &u64| {
            *at < self.storage.engine().durable_end(victim) && self.storage.holds_live_bytes(victim)
        };
        loop {
            self.shorten_replay().await;
            let Some(offset) = next.filter(holds) else { return true };
            let Ok(piece) = self.storage.begin_scan(victim, offset).await else { return false };
            loop {
                let least =
                    compaction::HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size();
                if self.quota.room().to_move < least || self.context.is_stopping() {
                    return false;
                }
                match self.relocate(&piece) {
                    Ok(bytes) => {
                        self.moved_bytes.set(self.moved_bytes.get() + bytes);
                        break;
                    }
                    Err(EngineError::Busy { .. }) => runtime::sleep(WAIT).await,
                    Err(_) => return false,
                }
            }
            next = piece.next;
        }
    }

    fn relocate(&self, piece: &Piece) -> Result<u64, EngineError> {
        let (mut engine, mut store) = (self.storage.engine_mut(), self.storage.store_mut());
        let mut result = Ok(0);
        piece.records(|record, location| {
            let is_shard = (1..self.context.group_count()).contains(&record.stream);
            let Ok(so_far) = result.as_ref().copied() else { return };
            if is_shard {
                let slots = self.context.slots_of(record.stream);
                let slot_of = evenkeel_core::placement::slots::slot;
                let moved = compaction::relocate(
                    &mut engine,
                    &mut store,
                    record,
                    location,
                    &slots,
                    slot_of,
                );
                result = moved.map(|bytes| so_far + bytes);
            }
        });
        result
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.compaction_bytes = self.moved_bytes.get();
    }
}

#[cfg(test)]
mod tests;
