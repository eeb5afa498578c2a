//! Snapshots that arrive where room is short.
//!
//! A shard's new keys lie beside its old ones until all of them are there, and nobody says beforehand how many they
//! are. Several that arrive at once may use up the room before one is whole, be given up, and begin again together; and
//! compaction by itself keeps only a few segments free. So when one is given up for want of room, more is made than it
//! had got, and for a while they come one after the other. If no more can be made, the old keys go first.
//!
//! **Invariant.** Old keys go only if the state that is being sent is of a slot beyond all that this replica has accepted:
//! then a majority has chosen that slot without it, and each of them has all slots before.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::{Consensus, LogIndex};
use evenkeel_engine::compaction::{self, HEADROOM_LOW_SEGMENTS, Plan};
use evenkeel_runtime as runtime;

use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::bugs::{Bug, planted};
use crate::snapshot::receive::{Inbound, SnapshotReceiver};

/// They come one after the other until none has come, and no room was made, for so long.
const ONE_BY_ONE_US: u64 = 60_000_000;

/// After so many cycles that left no more room there is none to be made. One says little: clients write meanwhile.
const FUTILE_COUNT_MAX: u32 = 3;

/// See the module's text.
#[derive(Default)]
pub(crate) struct SpaceReservation {
    /// Until then they come one after the other, by this node's monotonic clock.
    until_us: Cell<u64>,
    /// The room that is being made for the next one, in bytes; none may begin meanwhile.
    room_wanted: Cell<u64>,
    /// Cycles that were to make it, and did not.
    futile: Cell<u32>,
    /// Less was made than was wanted, the last time.
    is_exhausted: Cell<bool>,
}

impl SnapshotReceiver {
    /// Whether a snapshot of this group may begin to arrive now.
    pub(crate) fn admits_snapshot(&self, number: u32) -> bool {
        let has_others = || {
            self.are_snapshots_arriving() && self.inbound.borrow().keys().any(|of| *of != number)
        };
        !self.reservation.is_on() || !self.needs_space() && !has_others()
    }

    /// One that was arriving is given up; perhaps for want of room.
    pub(crate) fn note_abandoned(self: &Rc<Self>, inbound: &Inbound) {
        if !self.quota.is_low_on_space() || planted(Bug::ArrivalsCrowd) {
            return;
        }
        let (number, slot) = (inbound.begin.shard, LogIndex(inbound.begin.slot));
        tracing::warn!(
            group = number,
            arrived_bytes = inbound.bytes,
            "a shard that this node is being sent does not fit: room is made for it; if this goes on, give the log \
             more (`disk_bytes_max`)"
        );
        let room = HEADROOM_LOW_SEGMENTS * self.storage.engine().segment_size() + 2 * inbound.bytes;
        if self.reservation.is_on()
            && self.reservation.is_exhausted.get()
            && number != PLACEMENT_GROUP
        {
            drop(runtime::spawn(Rc::clone(self).clear_way(number, slot, room)));
        }
        self.reservation.want(room);
    }

    /// Gives up the old keys of a shard whose state at `slot` somebody has, and has so much room made.
    async fn clear_way(self: Rc<Self>, number: u32, slot: LogIndex, room: u64) {
        let (applied, last) = {
            let group = self.groups.get(number);
            (group.machine().applied, group.core().status().last)
        };
        if LogIndex(0) < applied && last < slot {
            self.give_up(number, last).await;
            self.reservation.want(room);
        }
    }

    /// A cycle of compaction that makes room for the next one, if that is wanted and there is any to be made.
    pub(crate) fn plan_compaction(&self, corrupt_segments: &BTreeSet<u32>) -> Option<Plan> {
        let wanted = Some(self.reservation.room_wanted.get()).filter(|wanted| *wanted != 0)?;
        let (engine, store) = (self.storage.engine(), self.storage.store());
        let missing = wanted.saturating_sub(self.quota.room().to_put);
        if missing == 0 || FUTILE_COUNT_MAX <= self.reservation.futile.get() {
            // What waits for a pin will be room.
            self.reservation.open(0 < missing && engine.retired_count() == 0);
            return None;
        }
        let victims = compaction::victims(
            &engine,
            &store,
            corrupt_segments,
            self.quota.reserved_bytes(),
            missing,
        );
        if victims.is_empty() {
            self.reservation.note_futile();
            return None; // The planner may know another way.
        }
        Some(Plan { victims, is_short: self.quota.is_low_on_space(), ..Plan::default() })
    }

    /// Whether another part of a group's snapshot fits. Entries that are open for want of it hold back room, which
    /// they give back when it is there: so much may be had beyond the limit. Both would wait for the other else.
    pub(crate) fn has_space_for_snapshot(&self, number: u32) -> bool {
        if !self.storage.is_backlogged() && self.quota.is_out_of_space() {
            let held_back = 2 * self.groups.get(number).unapplied().bytes();
            if self.storage.engine().granted_space() < held_back {
                self.quota.grant_space_plus(compaction::HEADROOM_DELETE_SEGMENTS + 1);
            }
        }
        !self.storage.is_backlogged() && !self.quota.is_out_of_space()
    }

    /// Whether compaction is to free space for a snapshot.
    pub(crate) fn needs_space(&self) -> bool {
        self.reservation.needs_space()
    }

    /// Records a compaction cycle that was to free space for a snapshot and freed none.
    pub(crate) fn note_futile(&self) {
        self.reservation.note_futile();
    }
}

impl SpaceReservation {
    pub(crate) fn needs_space(&self) -> bool {
        self.room_wanted.get() != 0
    }

    /// A cycle that was to make room has left no more than there was, or there was none to be planned.
    pub(crate) fn note_futile(&self) {
        self.futile.set(self.futile.get() + 1);
    }

    /// Something has arrived: a shard may take minutes.
    pub(crate) fn note_arrival(&self) {
        if self.is_on() {
            self.go_on();
        }
    }

    fn is_on(&self) -> bool {
        self.needs_space() || runtime::clock::monotonic_us() < self.until_us.get()
    }

    fn go_on(&self) {
        self.until_us.set(runtime::clock::monotonic_us() + ONE_BY_ONE_US);
    }

    fn want(&self, room: u64) {
        self.room_wanted.set(self.room_wanted.get().max(room));
        self.futile.set(0);
        self.is_exhausted.set(false);
    }

    /// The next one may come.
    fn open(&self, is_exhausted: bool) {
        self.room_wanted.set(0);
        self.is_exhausted.set(is_exhausted);
        self.go_on();
    }
}
