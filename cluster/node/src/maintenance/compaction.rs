//! The compaction task: frees space in the log, and tells `Quota` when no more can be freed.
//!
//! Each cycle copies the live values out of the victim segments and then takes a checkpoint, after
//! which recovery no longer needs the victims. `evenkeel_engine::compaction` states the invariants.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::compaction::{self, Plan, Planner, WriteReserve};
use evenkeel_engine::{EngineError, Piece, RecordKind};
use evenkeel_runtime as runtime;

use crate::api::NodeStatus;
use crate::context::{NodeContext, keyspace_of};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::maintenance::checkpoint::Checkpointer;
use crate::snapshot::SnapshotReceiver;
use crate::storage::{Quota, Storage};

/// Interval between checks for compaction work.
const PAUSE: Duration = Duration::from_millis(50);

/// Maximum interval while the checks find no work.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Maximum pause after futile cycles while nothing is written or refused. Without this backoff, a
/// full log would wear out its disk.
const IDLE_PAUSE_MAX: Duration = Duration::from_secs(600);

/// The pause after two consecutive futile cycles. Compaction counts as exhausted only beyond it,
/// because a cycle that rewrites the index frees nothing until the next one.
const EXHAUSTED_AFTER_PAUSE: Duration = PAUSE.saturating_mul(4);

/// Pause before a condition is checked again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of polls for pins on retired segments to be released.
const PIN_POLLS_MAX: u32 = 200;

/// Segments granted for the copies of the first cycle after a restart.
const RESTART_MOVE_SEGMENTS: u64 = 2;

/// Frees space in the log.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Compactor {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    snapshot_receiver: Rc<SnapshotReceiver>,
    checkpointer: Rc<Checkpointer>,
    /// At the end of the last cycle: the bytes written to the main stream, and the most free space
    /// seen.
    last_cycle: Cell<(u64, u64)>,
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
            last_cycle: Cell::default(),
            moved_bytes: Cell::default(),
        })
    }

    /// Runs compaction cycles until the node stops.
    pub(crate) async fn run_compaction(self: Rc<Self>) {
        let mut pause = PAUSE;
        let mut planner = Planner::default();
        let mut has_cycled = false;

        loop {
            match std::mem::take(&mut has_cycled) {
                // Sleep for the full pause: in a full log, this is when clients have space to
                // write.
                true => self.pause_while_idle(pause).await,
                false => runtime::next_tick(pause.min(PAUSE_MAX)).await,
            }
            self.wait_for_pins().await;
            if self.context.is_stopping() {
                return;
            }

            self.quota.size_reserve();
            let corrupt_segments = self.storage.damage().corrupt_segments();
            let plan = {
                let engine = self.storage.engine();
                let store = self.storage.all_stores();
                planner.plan(&engine, store, &corrupt_segments, self.quota.reserved_bytes())
            };
            let plan = match plan {
                _ if self.quota.is_blocked_by_open_segment() => self.close_open_segment(),
                Some(plan) => plan,
                None if self.storage.is_checkpoint_requested() => self.repair_plan(),
                None if self.quota.is_pressed_by_uncommitted() => Plan::default(),
                None => {
                    self.quota.set_exhausted(self.quota.is_low_on_space());
                    self.shorten_replay().await;
                    continue;
                }
            };

            let is_short = plan.is_short;
            let Some(is_futile) = self.cycle(plan).await else { return };
            pause = if is_futile && is_short { IDLE_PAUSE_MAX.min(2 * pause) } else { PAUSE };
            self.quota.set_exhausted(EXHAUSTED_AFTER_PAUSE < pause);
            has_cycled = true;
        }
    }

    /// On a full device, regains the segments that the last stop left partly unused. A crash during
    /// this cycle uses no space, so no number of crashes exhausts the reserve.
    ///
    /// Call it when all shards are loaded and before any other task runs: the cycle's records are
    /// provisional, so nothing else may be appended.
    pub(crate) async fn reclaim_before_start(&self) {
        if !self.storage.engine().is_using_reserve() || self.storage.loading().count() != 0 {
            return;
        }
        self.quota.size_reserve();
        if !self.quota.is_low_on_space() || self.storage.engine().has_appended() {
            return;
        }
        let Some(plan) = self.plan_after_restart() else { return };
        let cycle = async {
            self.log_cycle("started", &plan.victims);
            self.evacuate_all(&plan.victims).await;
            self.checkpointer.checkpoint_now(plan).await;
            self.log_cycle("finished", &[]);
        };
        runtime::either(cycle, self.storage.drive_engine()).await;
        self.quota.grant_checkpoint_space();
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.compaction_bytes = self.moved_bytes.get();
    }

    /// Runs one cycle. Returns whether it freed no space, or `None` if the node is stopping.
    async fn cycle(&self, plan: Plan) -> Option<bool> {
        let before = self.baseline_headroom();
        let granted_before = self.storage.engine().granted_space();
        let written = || self.storage.engine().status().chunk_bytes;
        let written_before = written();

        self.quota.set_write_reserve(WriteReserve::of(
            &self.storage.engine(),
            self.storage.all_stores(),
            &plan,
        ));
        self.quota.grant(&plan);

        self.log_cycle("started", &plan.victims);
        self.evacuate_all(&plan.victims).await;
        if self.context.is_stopping() {
            return None; // Nothing may be appended while the log is closing.
        }

        // A request after this point needs the next checkpoint.
        self.storage.clear_checkpoint_request();
        self.checkpointer.checkpoint(plan).await;

        // Large values leave unused segment ends, which look reclaimable but are not. Measure the
        // gain.
        let has_shrunk = self.storage.engine().granted_space() < granted_before;
        let has_gained =
            |taken: u64| before < self.effective_headroom().saturating_add(taken) || has_shrunk;

        self.log_cycle("finished", &[]);
        self.last_cycle.set((written(), before.max(self.effective_headroom())));
        // Clients may have used the freed space. Subtract an estimate of the checkpoint's own
        // writes.
        let checkpoint_overhead = self.storage.engine().segment_size() / 8;
        Some(!has_gained((written() - written_before).saturating_sub(checkpoint_overhead)))
    }

    /// Sleeps for `pause`, but returns within `PAUSE_MAX` of any activity that a cycle could help
    /// with.
    async fn pause_while_idle(&self, mut pause: Duration) {
        let is_wanted = || {
            self.storage.is_checkpoint_requested()
                || self.quota.is_blocked_by_open_segment()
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

    /// Takes a checkpoint if replay would be long, if many keys need one before they can be spilled,
    /// or if a live copy does. Called between cycles and between the pieces of a segment, because
    /// emptying a segment takes seconds under heavy writes. Skips the checkpoint if it would have to
    /// wait for a quiet moment, or if space is low and compaction needs it.
    async fn shorten_replay(&self) {
        let is_needed = {
            let store = self.storage.all_stores();
            compaction::is_replay_long(&self.storage.engine(), store)
                || self.storage.stores().wants_pages()
                || self.snapshot_receiver.awaits_checkpoint()
                || store.change_count() != 0
                    && buggify_sometimes(BuggifyPoint::SpillAll, "extra-checkpoint")
        };
        if is_needed && self.checkpointer.is_quiet() && !self.quota.is_low_on_space() {
            self.checkpointer.checkpoint(Plan::default()).await;
        }
    }

    /// Waits for pins on retired segments to be released, which their holders do when clients are
    /// blocked. Until then another cycle would free nothing and would re-append the unapplied
    /// entries, for which a full log has little space.
    async fn wait_for_pins(&self) {
        for _ in 0..PIN_POLLS_MAX {
            if !self.quota.is_blocked_by_pins() || self.context.is_stopping() {
                return;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the plan for a checkpoint that starts a new segment.
    fn close_open_segment(&self) -> Plan {
        let open = self.storage.engine().log_segment();
        self.storage.engine_mut().exclude_from_replay(open);
        self.repair_plan()
    }

    /// Returns the plan for a requested checkpoint: no victims, and space for repairs.
    fn repair_plan(&self) -> Plan {
        let engine = self.storage.engine();
        let store = self.storage.all_stores();
        let grant =
            compaction::repair_size(store, self.quota.reserved_bytes(), engine.segment_size());
        Plan { grant, ..Plan::default() }
    }

    /// Returns the headroom for compaction within the size limit, counting pinned segments as free.
    /// It includes the rest of the cold stream's segment. Otherwise it would change only by whole
    /// segments, and most cycles with one victim would appear futile.
    fn effective_headroom(&self) -> u64 {
        let engine = self.storage.engine();
        let uncounted =
            engine.cold_free_space() + engine.retired_count() as u64 * engine.segment_size();
        let uncounted =
            if PlantedBug::CompactionGainUndercounted.is_planted() { 0 } else { uncounted };
        self.quota
            .headroom()
            .to_move
            .saturating_add(uncounted)
            .saturating_sub(engine.granted_space())
    }

    /// Returns the headroom that a cycle must exceed to count as a gain. The rest of the cold
    /// stream's segment varies by the size of a large value even without a gain, so while there are
    /// no writes the recent maximum is used.
    fn baseline_headroom(&self) -> u64 {
        let engine = self.storage.engine();
        let headroom = self.effective_headroom();
        match self.last_cycle.get() {
            (written, most) if written == engine.status().chunk_bytes => {
                most.clamp(headroom, headroom.saturating_add(engine.segment_size() / 4))
            }
            _ => headroom,
        }
    }

    fn log_cycle(&self, event: &str, victims: &[u32]) {
        let headroom = self.quota.headroom();
        let engine = self.storage.engine();
        let store = self.storage.all_stores();
        tracing::debug!(
            node = self.context.config().name,
            ?victims,
            to_move = headroom.to_move,
            to_put = headroom.to_put,
            cold_free = engine.cold_free_space(),
            reserved_bytes = self.quota.reserved_bytes(),
            changes = store.change_bytes(),
            bucket = store.bucket_bytes_max(),
            live = store.live_total().bytes,
            start = engine.start_segment(),
            log = engine.log_segment(),
            retired = engine.retired_count(),
            free = engine.status().segments_free,
            "compaction cycle {event}"
        );
    }

    /// Grants the reserve and plans the first cycle after a restart. Returns `None` if not even its
    /// checkpoint fits.
    fn plan_after_restart(&self) -> Option<Plan> {
        let mut engine = self.storage.engine_mut();
        let store = self.storage.all_stores();
        let segment = engine.segment_size();
        let reserved = self.quota.reserved_bytes();
        let checkpoint = compaction::checkpoint_size(store, reserved, segment);
        let grant = checkpoint + RESTART_MOVE_SEGMENTS * segment;
        engine.grant_space(grant);
        // Each stream starts a segment, which also holds a small checkpoint. The size of the
        // checkpoint counts the unapplied entries twice, to be safe.
        if engine.free_space() < 2 * segment + (checkpoint - reserved).saturating_sub(segment / 2) {
            return None;
        }
        engine.begin_provisional();
        let victims = compaction::victims_after_restart(&engine, store, reserved);
        Some(Plan { victims, grant, ..Plan::default() })
    }

    async fn evacuate_all(&self, victims: &[u32]) {
        for &victim in victims {
            if !self.evacuate(victim).await {
                break; // The checkpoint keeps victims that are not empty.
            }
            if self.storage.holds_live_bytes(victim) {
                self.storage.damage().suspect(victim); // Some data could not be copied.
            }
        }
    }

    /// Copies the live data out of a segment. Returns `false` if it had to stop early, for lack of
    /// space or on shutdown.
    async fn evacuate(&self, victim: u32) -> bool {
        let mut next = Some(0);
        // Stop reading once the index no longer refers to the segment.
        let has_live_data = |at: &u64| {
            *at < self.storage.engine().durable_end(victim) && self.storage.holds_live_bytes(victim)
        };
        loop {
            self.shorten_replay().await;
            let Some(offset) = next.filter(has_live_data) else { return true };
            let Ok(piece) = self.storage.begin_scan(victim, offset).await else { return false };
            loop {
                let headroom_min =
                    compaction::HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size();
                if self.quota.headroom().to_move < headroom_min || self.context.is_stopping() {
                    return false;
                }
                if self.storage.engine().is_reserve_short() {
                    runtime::sleep(POLL_INTERVAL).await;
                    continue;
                }
                match self.relocate(&piece) {
                    Ok(bytes) => {
                        self.moved_bytes.set(self.moved_bytes.get() + bytes);
                        break;
                    }
                    Err(EngineError::Busy { .. }) => runtime::sleep(POLL_INTERVAL).await,
                    Err(_) => return false,
                }
            }
            next = piece.next;
        }
    }

    fn relocate(&self, piece: &Piece) -> Result<u64, EngineError> {
        let mut engine = self.storage.engine_mut();
        let mut result = Ok(0);
        piece.records(|record, location| {
            let slots = self.context.slots_of(record.stream);
            let Ok(so_far) = result.as_ref().copied() else { return };
            if !slots.is_empty() {
                let store = &mut self.storage.store_of_mut(record.stream);
                let slot_of = evenkeel_core::placement::slots::slot;
                let moved =
                    compaction::relocate(&mut engine, store, record, location, &slots, slot_of);
                let has_copied_value = matches!(moved, Ok(1..)) && record.kind != RecordKind::Page;
                if has_copied_value && self.context.evicts(keyspace_of(record.stream)) {
                    self.quota.eviction().note_copied(location.segment, engine.cold_segment());
                }
                result = moved.map(|bytes| so_far + bytes);
            }
        });
        result
    }
}

#[cfg(test)]
mod tests;
