//! The unfinished commands of a connection for each hash slot, in the order of sending.
//!
//! **Invariant.** In each queue, the running commands precede the waiting ones, and are either all
//! reads or all writes.

use evenkeel_core::planted::PlantedBug;
use hashbrown::HashTable;
use smallvec::SmallVec;

use super::{Kind, Slots};
use crate::diagnostics::bugs::{Bug, planted};

/// An idle connection keeps room for this many hash slots.
const RETAINED_SLOT_COUNT: usize = 128;

/// How far a command has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Waiting,
    Reading,
    /// A write, a run or a `Kind::SerialRead`.
    Writing,
    /// A write that has a position in this node's replication log.
    Logged,
    /// See `Kind::Batched`.
    Batched(u64),
}

#[derive(Debug, Default)]
pub(super) struct SlotQueues(HashTable<Queue>);

#[derive(Debug)]
struct Queue {
    slot: u16,
    /// By ascending id. Never empty.
    commands: SmallVec<[(u64, Stage); 1]>,
}

impl SlotQueues {
    /// Returns whether the commands before `id` allow it to run.
    pub(super) fn allow(&self, id: u64, kind: Kind, slots: &Slots) -> bool {
        let allows = |(_, stage): &(u64, Stage)| match (stage, kind) {
            (Stage::Waiting, _) | (_, Kind::Run) => false,
            (Stage::Batched(batch), _) => kind == Kind::Batched(*batch),
            (Stage::Reading, _) => kind == Kind::Read,
            (Stage::Logged, Kind::Read) => PlantedBug::ReadOvertakesLoggedWrite.is_planted(),
            (Stage::Writing, Kind::Read) => false,
            (Stage::Logged, _) if matches!(slots, Slots::One(_)) => true,
            (Stage::Logged | Stage::Writing, _) => planted(Bug::WriteOvertakes),
        };
        self.of(slots).all(|queue| queue.commands[..queue.position(id)].iter().rev().all(allows))
    }

    pub(super) fn has_earlier(&self, id: u64, slots: &Slots) -> bool {
        self.of(slots).any(|queue| queue.commands[0].0 < id)
    }

    pub(super) fn has_waiting(&self, slot: u16) -> bool {
        let is_waiting = |queue: &Queue| matches!(queue.commands.last(), Some((_, Stage::Waiting)));
        self.of(&Slots::One(slot)).any(is_waiting)
    }

    /// Returns the oldest waiting command of each slot.
    pub(super) fn first_waiting(&self, slots: &Slots) -> impl Iterator<Item = u64> {
        self.of(slots).filter_map(|Queue { commands, .. }| {
            Some(commands.get(commands.partition_point(|(_, it)| *it != Stage::Waiting))?.0)
        })
    }

    /// Changes the stage of a command, or appends a new command. Returns the stage of the one before it.
    pub(super) fn set(&mut self, id: u64, slots: &Slots, stage: Stage) -> Option<Stage> {
        let mut previous = None;
        for &slot in slots.as_slice() {
            let entry = self.0.entry(hash(slot), |it| it.slot == slot, |it| hash(it.slot));
            let queue = entry.or_insert(Queue { slot, commands: SmallVec::new() }).into_mut();
            let position = queue.position(id);
            previous = queue.commands[..position].last().map(|it| it.1);
            match queue.commands.get_mut(position) {
                Some(command) => command.1 = stage,
                None => queue.commands.push((id, stage)),
            }
        }
        previous
    }

    pub(super) fn remove(&mut self, id: u64, slots: &Slots) {
        for &slot in slots.as_slice() {
            let entry = self.0.find_entry(hash(slot), |it| it.slot == slot);
            let mut entry = entry.expect("an unfinished command is in its queues");
            match entry.get_mut() {
                queue if 1 < queue.commands.len() => _ = queue.commands.remove(queue.position(id)),
                _ => _ = entry.remove(),
            }
        }
        if self.0.is_empty() && RETAINED_SLOT_COUNT < self.0.capacity() {
            self.0 = HashTable::new();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|queue| queue.commands.len()).sum()
    }

    fn of(&self, slots: &Slots) -> impl Iterator<Item = &Queue> {
        slots.as_slice().iter().filter_map(|&slot| self.0.find(hash(slot), |it| it.slot == slot))
    }
}

impl Queue {
    fn position(&self, id: u64) -> usize {
        self.commands.partition_point(|(earlier, _)| *earlier < id)
    }
}

/// The rotation moves the well-mixed high bits to the low ones, which choose the bucket.
fn hash(slot: u16) -> u64 {
    u64::from(slot).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26)
}
