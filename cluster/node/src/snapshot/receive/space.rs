//! Makes space for incoming snapshots when the log is nearly full.
//!
//! A snapshot is stored beside the shard's old keys until it is complete, and its size is not known
//! in advance. Compaction normally keeps only a few segments free, so concurrent snapshots could
//! fill the log, be abandoned and restart together forever. When a snapshot is abandoned for lack
//! of space, the receiver therefore:
//!
//! 1. has compaction free twice the size that had arrived, and refuses snapshots meanwhile;
//! 2. accepts only one snapshot at a time for a while;
//! 3. discards the shard's old keys if compaction cannot free enough and a snapshot fails again.
//!
//! **Invariant.** The old keys are discarded only if the snapshot's index is higher than any that
//! this replica has accepted. A majority then committed that index without this replica, and each
//! of its members has all earlier entries.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::compaction::{self, HEADROOM_LOW_SEGMENTS, Plan};
use evenkeel_runtime as runtime;

use crate::context::PLACEMENT_GROUP;
use crate::snapshot::receive::{Inbound, SnapshotReceiver};

/// Snapshots are accepted one at a time until this long after the last chunk or the last compaction
/// for them.
const SERIAL_PERIOD_US: u64 = 60_000_000;

/// Compaction for a snapshot stops after this many cycles that gained no space. One is not
/// conclusive, because clients write meanwhile.
const FAILED_CYCLES_MAX: u32 = 3;

/// The state of making space for snapshots.
#[derive(Default)]
pub(super) struct SpaceReservation {
    /// Until this time on the monotonic clock, snapshots are accepted one at a time.
    until_us: Cell<u64>,
    /// The headroom in bytes that compaction should reach, or 0. No snapshot is accepted until it
    /// is 0.
    headroom_wanted: Cell<u64>,
    /// Number of compaction cycles that gained no space since the headroom was requested.
    failed_cycles: Cell<u32>,
    /// Compaction could not reach the headroom that was last requested.
    is_exhausted: Cell<bool>,
}

impl SnapshotReceiver {
    /// Whether a snapshot of this group may start now.
    pub(super) fn admits_snapshot(&self, number: u32) -> bool {
        let has_others = || {
            self.are_snapshots_arriving()
                && self.inbound.borrow().keys().any(|other| *other != number)
        };
        !self.reservation.is_active() || !self.needs_space() && !has_others()
    }

    /// Handles an abandoned snapshot. If space is low, starts to make space for the next attempt.
    pub(super) fn note_abandoned(self: &Rc<Self>, inbound: &Inbound) {
        if !self.quota.is_low_on_space() || PlantedBug::SnapshotSpaceNotReserved.is_planted() {
            return;
        }
        let number = inbound.begin.shard;
        let index = LogIndex(inbound.begin.slot);
        tracing::warn!(
            group = number,
            arrived_bytes = inbound.bytes,
            "an incoming snapshot does not fit in the log; compacting to make space. If this \
             persists, raise `disk_bytes_max`"
        );
        let headroom =
            HEADROOM_LOW_SEGMENTS * self.storage.engine().segment_size() + 2 * inbound.bytes;
        if self.reservation.is_active()
            && self.reservation.is_exhausted.get()
            && number != PLACEMENT_GROUP
        {
            drop(runtime::spawn(Rc::clone(self).discard_old_keys(number, index, headroom)));
        }
        self.reservation.request(headroom);
    }

    /// Plans a compaction cycle that frees space for a snapshot. Returns `None` if none is needed
    /// or possible, and ends the request once it is met or has failed.
    pub(crate) fn plan_compaction(&self, corrupt_segments: &BTreeSet<u32>) -> Option<Plan> {
        let wanted = Some(self.reservation.headroom_wanted.get()).filter(|wanted| *wanted != 0)?;
        let engine = self.storage.engine();
        let store = self.storage.all_stores();
        let missing = wanted.saturating_sub(self.quota.headroom().to_put);
        if missing == 0 || FAILED_CYCLES_MAX <= self.reservation.failed_cycles.get() {
            // Retired segments become free space when their pins are released.
            self.reservation.finish(0 < missing && engine.retired_count() == 0);
            return None;
        }
        let victims = compaction::victims(
            &engine,
            store,
            corrupt_segments,
            self.quota.reserved_bytes(),
            missing,
        );
        if victims.is_empty() {
            self.reservation.note_failed_cycle();
            return None; // The regular planner may still find a plan.
        }
        Some(Plan { victims, is_short: self.quota.is_low_on_space(), ..Plan::default() })
    }

    /// Whether the log can take another chunk of the group's snapshot.
    ///
    /// Unapplied entries that wait for the snapshot reserve space until it is installed, so each
    /// could wait for the other forever. To prevent that, space is granted beyond the limit until
    /// the grant covers their reservation.
    pub(super) fn has_space_for_snapshot(&self, number: u32) -> bool {
        if !self.storage.is_backlogged() && self.quota.is_out_of_space() {
            let reserved = 2 * self.groups.get(number).unapplied().bytes();
            if self.storage.engine().granted_space() < reserved {
                self.quota.grant_space_plus(compaction::HEADROOM_DELETE_SEGMENTS + 1);
            }
        }
        !self.storage.is_backlogged() && !self.quota.is_out_of_space()
    }

    /// Whether compaction should free space for a snapshot.
    pub(crate) fn needs_space(&self) -> bool {
        self.reservation.needs_space()
    }

    /// Whether a snapshot has recently found no space.
    pub(crate) fn has_lacked_space(&self) -> bool {
        self.reservation.is_active()
    }

    /// Records a compaction cycle for a snapshot that gained no space.
    pub(crate) fn note_failed_cycle(&self) {
        self.reservation.note_failed_cycle();
    }

    /// Discards the shard's old keys if a snapshot at `index` covers all that this replica has
    /// accepted, then requests `headroom` bytes again.
    async fn discard_old_keys(self: Rc<Self>, number: u32, index: LogIndex, headroom: u64) {
        let (applied, last) = {
            let group = self.groups.get(number);
            (group.machine().applied, group.core().status().last)
        };
        if LogIndex(0) < applied && last < index {
            self.discard_replica(number, last).await;
            self.reservation.request(headroom);
        }
    }
}

impl SpaceReservation {
    fn needs_space(&self) -> bool {
        self.headroom_wanted.get() != 0
    }

    /// Counts a cycle that gained no space or could not be planned.
    fn note_failed_cycle(&self) {
        self.failed_cycles.set(self.failed_cycles.get() + 1);
    }

    /// Extends the one-at-a-time period when a chunk arrives, because a transfer can take minutes.
    pub(super) fn note_arrival(&self) {
        if self.is_active() {
            self.extend();
        }
    }

    /// Whether snapshots are being refused or accepted one at a time.
    fn is_active(&self) -> bool {
        self.needs_space() || runtime::clock::monotonic_us() < self.until_us.get()
    }

    fn extend(&self) {
        self.until_us.set(runtime::clock::monotonic_us() + SERIAL_PERIOD_US);
    }

    fn request(&self, headroom: u64) {
        self.headroom_wanted.set(self.headroom_wanted.get().max(headroom));
        self.failed_cycles.set(0);
        self.is_exhausted.set(false);
    }

    /// Ends the request for headroom, so that the next snapshot is accepted.
    fn finish(&self, is_exhausted: bool) {
        self.headroom_wanted.set(0);
        self.is_exhausted.set(is_exhausted);
        self.extend();
    }
}
