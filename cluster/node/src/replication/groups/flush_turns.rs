//! Lets the shards of a large keyspace apply its flush one after another, so that other requests run in between.
//!
//! Removing the keys of one shard among several takes time for each key. All shards would otherwise do that in one
//! round. A shard's keys stay locked while it waits.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::Groups;
use crate::diagnostics::thresholds;
use crate::replication::group::Group;
use crate::replication::stall::FlushTurn;

/// A shard with no more keys needs no turn. Their removal takes about a millisecond.
const KEY_COUNT_MAX: usize = 4096;
/// The time for other requests before each turn.
const PAUSE: Duration = Duration::from_millis(10);

impl Groups {
    /// Returns whether the group must not apply its next entry yet. A task then applies it in its turn.
    #[inline]
    pub(super) fn awaits_flush_turn(self: &Rc<Self>, group: &mut Group) -> bool {
        let Some(flush) = group.machine.transactions.prepared_flush() else { return false };
        let key_count = || {
            let store = self.storage.store_of(group.number);
            flush.slots().map(|slot| store.len_in(slot)).sum::<usize>()
        };

        if group.stall.flush_turn == FlushTurn::None
            && thresholds::FLUSH_TURN.or(KEY_COUNT_MAX) < key_count()
        {
            group.stall.flush_turn = FlushTurn::Awaited;
            drop(runtime::spawn(Rc::clone(self).apply_in_turn(group.number)));
        }
        group.stall.flush_turn == FlushTurn::Awaited
    }

    async fn apply_in_turn(self: Rc<Self>, number: u32) {
        let _turn = self.flush_turn.lock().await;
        runtime::sleep(PAUSE).await;

        let group = &mut *self.get_mut(number);
        group.stall.flush_turn = FlushTurn::Granted;
        self.resume_applying(group);
        group.stall.flush_turn = FlushTurn::None;
    }
}
