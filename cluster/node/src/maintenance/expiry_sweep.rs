//! Reloads spilled keys shortly before they expire, so that `replication::expiry` finds and deletes them.
//!
//! Every replica sweeps, because it needs a key in memory to apply its deletion. A segment in which most keys are due
//! is read at once. Other segments are read at a limited rate, so their expired keys may stay for a while. Reads
//! never return them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{Due, DueSegment};
use evenkeel_runtime as runtime;

use crate::context::{NodeContext, StoreId};
use crate::replication::Groups;
use crate::storage::Storage;

/// Keys are reloaded this long before they expire.
const LEAD_MS: u64 = 1_000;
/// The rate of the sweeps that are not urgent.
const PACED_BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;
/// A sweep pauses after each piece while this many keys wait for their deletion, so that they are not spilled again.
const BACKLOG_COUNT_MAX: usize = 2_048;
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);
/// Maximum number of such pauses for one piece. A shard without a leader deletes nothing.
const BACKLOG_PAUSES_MAX: usize = 100;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct ExpirySweep {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    groups: Rc<Groups>,
    is_running: Cell<bool>,
    /// The monotonic time before which only urgent sweeps start.
    paced_until_us: Cell<u64>,
}

/// For each store, the expiry time up to which its keys belong in memory.
type Horizons = BTreeMap<StoreId, u64>;

impl ExpirySweep {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        groups: &Rc<Groups>,
    ) -> Rc<ExpirySweep> {
        Rc::new(ExpirySweep {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            groups: Rc::clone(groups),
            is_running: Cell::default(),
            paced_until_us: Cell::default(),
        })
    }

    /// Starts to sweep a segment if one is due. Called periodically.
    pub(crate) fn tick(self: &Rc<Self>) {
        let horizons = self.update_horizons();
        if self.is_running.get()
            || self.storage.loading().count() != 0
            || PlantedBug::ExpirySweepOff.is_planted()
        {
            return;
        }
        let Some(due) = self.next_segment(&horizons) else { return };
        let now_us = runtime::clock::monotonic_us();
        if !due.is_urgent && now_us < self.paced_until_us.get() {
            return;
        }
        self.is_running.set(true);
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let bytes = this.sweep(due.segment, &horizons).await;
            if !due.is_urgent {
                this.paced_until_us.set(now_us + bytes * 1_000_000 / PACED_BYTES_PER_SECOND);
            }
            this.is_running.set(false);
        }));
    }

    fn update_horizons(&self) -> Horizons {
        let mut horizons = Horizons::new();
        for shards in self.context.shards_by_store() {
            if self.storage.stores().get(shards.store()).volatile_len() == 0 {
                continue;
            }
            let times_ms = shards.groups().map(|number| self.groups.get(number).time_ms());
            let horizon_ms = times_ms.max().unwrap_or(0) + LEAD_MS;
            self.storage.stores().get_mut(shards.store()).keep_keys_due_by(horizon_ms + LEAD_MS);
            horizons.insert(shards.store(), horizon_ms);
        }
        horizons
    }

    fn next_segment(&self, horizons: &Horizons) -> Option<DueSegment> {
        let order = |due: &DueSegment| (!due.is_urgent, due.earliest_ms);
        let first_of_each = horizons.iter().filter_map(|(id, horizon_ms)| {
            self.storage.stores().get(*id).due_segments(*horizon_ms).min_by_key(order)
        });
        first_of_each.min_by_key(order)
    }

    /// Reloads the due keys of a segment. Returns the number of bytes read.
    async fn sweep(&self, segment: u32, horizons: &Horizons) -> u64 {
        let stores = self.storage.stores();
        horizons.keys().for_each(|id| stores.get_mut(*id).begin_expiry_sweep(segment));
        let mut next = Some(0);
        let mut bytes = 0;
        while let Some(offset) = next
            && let Some(piece) = self.storage.read_piece(segment, offset).await
        {
            self.storage.visit_live_values(&piece, |store, value| {
                if value.expires_at_ms == 0 || store.peek_unspilled(value.slot, value.key).is_some()
                {
                    return;
                }
                let horizon_ms = horizons.get(&stores.id_of(value.group));
                if horizon_ms.is_some_and(|horizon_ms| value.expires_at_ms <= *horizon_ms) {
                    Probe::ExpiringKeyReloaded.reach();
                    value.reload(store);
                } else {
                    store.note_spilled_expiry(segment, value.expires_at_ms);
                }
            });
            (next, bytes) = (piece.next, bytes + piece.size() as u64);
            self.wait_for_deletions(horizons).await;
        }
        bytes
    }

    async fn wait_for_deletions(&self, horizons: &Horizons) {
        let has_backlog = |(id, horizon_ms): (&StoreId, &u64)| {
            let store = self.storage.stores().get(*id);
            store.due(Due::default(), horizon_ms - LEAD_MS).nth(BACKLOG_COUNT_MAX).is_some()
        };
        for _ in 0..BACKLOG_PAUSES_MAX {
            if self.context.is_stopping() || !horizons.iter().any(has_backlog) {
                return;
            }
            runtime::sleep(BACKLOG_PAUSE).await;
        }
    }
}
