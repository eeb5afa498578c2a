//! The unfinished commands of a connection for each hash slot, in the order of sending.
//!
//! **Invariant.** In each queue, the running commands precede the waiting ones, and are either all
//! reads or all writes.

use evenkeel_core::planted::PlantedBug;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use smallvec::SmallVec;

use super::{Kind, Slots};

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
pub(super) struct SlotQueues {
    queues: HashTable<Queue>,
    /// The number of places behind the first of a queue.
    shared_count: usize,
}

#[derive(Debug)]
struct Queue {
    slot: u16,
    /// By ascending id. Never empty.
    commands: SmallVec<(u64, Stage), 1>,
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
            (Stage::Logged, _) if matches!(slots, Slots::One(_) | Slots::Shard(_)) => true,
            (Stage::Logged | Stage::Writing, _) => PlantedBug::WriteOvertakes.is_planted(),
        };
        self.of(slots).all(|queue| queue.commands[..queue.position(id)].iter().rev().all(allows))
    }

    #[inline]
    pub(super) fn has_earlier(&self, id: u64, slots: &Slots) -> bool {
        self.shared_count != 0 && self.of(slots).any(|queue| queue.commands[0].0 < id)
    }

    pub(super) fn has_waiting(&self, slot: u16) -> bool {
        let is_waiting = |queue: &Queue| matches!(queue.commands.last(), Some((_, Stage::Waiting)));
        self.of(&Slots::One(slot)).any(is_waiting)
    }

    /// Returns whether a further write of a hash slot is certain to wait.
    pub(super) fn is_stalled(&self, slot: u16) -> bool {
        let is_stalled = |queue: &Queue| {
            matches!(queue.commands.last(), Some((_, Stage::Waiting | Stage::Writing)))
        };
        self.of(&Slots::One(slot)).any(is_stalled)
    }

    /// Returns the oldest waiting command of each slot.
    pub(super) fn first_waiting(&self, slots: &Slots) -> impl Iterator<Item = u64> {
        self.of(slots).filter_map(|Queue { commands, .. }| {
            Some(commands.get(commands.partition_point(|(_, it)| *it != Stage::Waiting))?.0)
        })
    }

    /// Adds a command if its hash slot has no other, and returns whether it did.
    #[inline]
    pub(super) fn add_first(&mut self, id: u64, slot: u16, stage: Stage) -> bool {
        let entry = self.queues.entry(hash(slot), |it| it.slot == slot, |it| hash(it.slot));
        let Entry::Vacant(entry) = entry else { return false };
        entry.insert(Queue { slot, commands: SmallVec::inline([(id, stage)]) });
        true
    }

    /// Changes the stage of a command, or appends a new command. Returns the stage of the one before it.
    pub(super) fn set(&mut self, id: u64, slots: &Slots, stage: Stage) -> Option<Stage> {
        let mut previous = None;
        for &slot in slots.as_slice() {
            let Some(queue) = self.queues.find_mut(hash(slot), |it| it.slot == slot) else {
                self.add_first(id, slot, stage);
                previous = None;
                continue;
            };

            let position = queue.position(id);
            previous = queue.commands[..position].last().map(|it| it.1);
            if let Some(command) = queue.commands.get_mut(position) {
                command.1 = stage;
            } else {
                queue.commands.push((id, stage));
                self.shared_count += 1;
            }
        }
        previous
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u64, slots: &Slots) {
        for &slot in slots.as_slice() {
            let entry = self.queues.find_entry(hash(slot), |it| it.slot == slot);
            let mut entry = entry.expect("an unfinished command is in its queues");
            let queue = entry.get_mut();
            if 1 < queue.commands.len() {
                queue.commands.remove(queue.position(id));
                self.shared_count -= 1;
            } else {
                entry.remove();
            }
        }
        if self.queues.is_empty() && RETAINED_SLOT_COUNT < self.queues.capacity() {
            self.queues = HashTable::new();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.queues.iter().map(|queue| queue.commands.len()).sum()
    }

    fn of(&self, slots: &Slots) -> impl Iterator<Item = &Queue> {
        slots
            .as_slice()
            .iter()
            .filter_map(|&slot| self.queues.find(hash(slot), |it| it.slot == slot))
    }
}

impl Queue {
    #[inline]
    fn position(&self, id: u64) -> usize {
        match &self.commands[..] {
            [(only, _)] => usize::from(*only < id),
            all => all.partition_point(|(earlier, _)| *earlier < id),
        }
    }
}

/// The rotation moves the well-mixed high bits to the low ones, which choose the bucket.
fn hash(slot: u16) -> u64 {
    u64::from(slot).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26)
}
