//! Superblock updates while the engine runs, one at a time: the durable sequence, the high-water
//! mark, the start of replay and the clean-stop marker.
//!
//! Invariant: a checkpoint is recorded only when everything it refers to is durable, and its victim
//! segments are released only when both copies record it.

use super::recovery;
use super::space::Mark;
use super::{Engine, Event, Purpose};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::format::superblock::Start;
use crate::record::Sequence;

/// The argument of `Engine::commit_checkpoint`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The position of the checkpoint's first record, where replay will start.
    pub start: Mark,
    /// The checkpoint's last record in the main stream.
    pub upto: Sequence,
    /// The last cold-stream record that the checkpoint depends on, including values copied by
    /// compaction.
    pub cold_upto: u64,
    /// Segments that are unreferenced once the checkpoint takes effect.
    pub victims: Vec<u32>,
}

/// The reason for a superblock update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SuperblockUpdate {
    Watermark,
    HighWaterMark,
    ForgetStop,
    Checkpoint(Vec<u32>),
    Close,
}

/// Updates that must survive the loss of either copy are written to both.
const COPIES: u8 = 2;

impl Engine {
    /// Performs periodic maintenance; call it about every 50 to 100 ms. It costs nothing if there
    /// is no work.
    ///
    /// While the log is idle, it records the durable sequence in the superblock, so that later
    /// corruption of the last chunks is not mistaken for a torn tail. If the log is full, it
    /// retries allocation.
    pub fn tick(&mut self) {
        if self.failed {
            return;
        }
        let new = self.superblock.durable_upto < self.durable_upto();
        if (new || self.rewrite_superblock)
            && self.log.write_buffer.is_idle()
            && self.superblock_update.is_none()
        {
            let copies = if self.rewrite_superblock { COPIES } else { 1 };
            self.rewrite_superblock = false;
            self.superblock_update = Some((SuperblockUpdate::Watermark, copies));
            self.write_super();
            self.wake();
        }
        self.segments.set_device_space(self.disk_io.disk.available_bytes().unwrap_or(0));
        let has_new_target = self.segments.adjust_reserve();
        self.segments.tick();
        if self.segments.is_full() || has_new_target {
            self.wake();
        }
    }

    /// Schedules a rewrite of both superblock copies for when the log is idle, so that scrubbing
    /// need not verify them.
    pub fn renew_superblock(&mut self) {
        self.rewrite_superblock = true;
    }

    /// Begins to reset `stop_generation` in both copies, unless another update is in progress. Returns
    /// whether the reset is durable; call it until then.
    pub fn forget_stop(&mut self) -> bool {
        if self.superblock.stop_generation == 0 {
            return !matches!(self.superblock_update, Some((SuperblockUpdate::ForgetStop, _)));
        }
        if self.superblock_update.is_none() && !self.failed {
            self.superblock.stop_generation = 0;
            self.superblock_update = Some((SuperblockUpdate::ForgetStop, COPIES));
            self.write_super();
            self.wake();
        }
        false
    }

    /// Commits a checkpoint. Once all records up to `upto` and `cold_upto` are durable, the start
    /// of replay moves to `start`, the victims are released, and `Event::Housekeeping` is emitted.
    /// After a power loss before that point, the previous checkpoint applies.
    ///
    /// # Panics
    /// If another checkpoint is being committed, or if replay from `start` would need a victim.
    pub fn commit_checkpoint(&mut self, checkpoint: Checkpoint) {
        assert!(self.checkpoint.is_none(), "one checkpoint is committed at a time");
        let is_not_replayed =
            |victim: &u32| *victim < checkpoint.start.segment || self.is_cold(*victim);
        assert!(checkpoint.victims.iter().all(is_not_replayed), "replay does not need a victim");
        let mut checkpoint = checkpoint;
        if planted(Bug::VictimFreedEarly) {
            self.retire(std::mem::take(&mut checkpoint.victims));
        }
        self.replay_weight = self.replay_weight.saturating_sub(checkpoint.start.weight);
        self.checkpoint = Some(checkpoint);
        self.wake();
    }

    /// Returns whether a checkpoint is being committed.
    pub fn is_committing(&self) -> bool {
        self.checkpoint.is_some()
            || matches!(self.superblock_update, Some((SuperblockUpdate::Checkpoint(_), _)))
    }

    pub(super) fn start_superblock_update(&mut self) {
        if self.superblock_update.is_some() || self.failed {
            return;
        }

        let is_durable = |checkpoint: &mut Checkpoint| {
            let durable =
                checkpoint.upto.0 <= self.log.durable && checkpoint.cold_upto <= self.cold.durable;
            durable || planted(Bug::CheckpointAheadOfLog)
        };

        if let Some(Checkpoint { start, victims, .. }) = self.checkpoint.take_if(is_durable) {
            self.superblock.provisional = None;
            self.superblock.start = Some(Start {
                segment: start.segment,
                offset: start.offset,
                sequence: start.sequence.0,
            });
            self.superblock_update = Some((SuperblockUpdate::Checkpoint(victims), COPIES));
            self.write_super();
        } else if self.wants_high_water() {
            self.superblock_update = Some((SuperblockUpdate::HighWaterMark, 1));
            self.write_super();
        } else if self.closing
            && self.log.write_buffer.is_idle()
            && self.cold.write_buffer.is_idle()
        {
            assert!(
                self.log.durable == self.log.write_buffer.cursor().sequence,
                "nothing is left to flush"
            );
            self.superblock.provisional = None;
            self.superblock.tail = Some(recovery::tail_of(self.log.write_buffer.cursor()));
            self.superblock_update = Some((SuperblockUpdate::Close, COPIES));
            self.write_super();
        }
    }

    pub(super) fn continue_superblock_update(&mut self) {
        let (superblock_update, left) =
            self.superblock_update.take().expect("a superblock update is in progress");
        self.high_water_marks = [
            self.high_water_marks[1],
            self.superblock.high_water.expect("every update sets the high-water mark"),
        ];
        if 1 < left {
            self.superblock_update = Some((superblock_update, left - 1));
            self.write_super();
            return;
        }
        match superblock_update {
            SuperblockUpdate::Watermark => self.status.watermarks += 1,
            SuperblockUpdate::HighWaterMark | SuperblockUpdate::ForgetStop => (),
            SuperblockUpdate::Checkpoint(victims) => {
                self.status.checkpoints += 1;
                self.segments.release_reservation();
                self.retire(victims);
                self.events.push(Event::Housekeeping);
            }
            SuperblockUpdate::Close => {
                self.failed = true; // Nothing may be written after the clean-stop marker.
                self.events.push(Event::Closed);
            }
        }
    }

    /// Returns the `durable_upto` of the next superblock generation.
    fn durable_upto(&self) -> u64 {
        match self.superblock.provisional {
            Some(_) => self.superblock.durable_upto,
            None => self.superblock.durable_upto.max(self.log.durable),
        }
    }

    /// Submits the write of the next superblock generation.
    fn write_super(&mut self) {
        self.superblock.durable_upto = self.durable_upto();
        self.superblock.high_water = Some(self.next_high_water());
        self.superblock.generation += 1;
        let memory = self.super_buffer.take().unwrap_or_else(|| Buffer::zeroed(BLOCK_SIZE));
        let offset = self.superblock.offset();
        let buffer = self.superblock.encode_into(memory);
        let write = Operation::Write { area: Area::Super, offset, buffer };
        self.submit(write, Purpose::SuperWrite);
    }
}
