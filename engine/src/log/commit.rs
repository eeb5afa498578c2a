//! Group commit: what has gathered in a lane is written, flushed, and vouched for. The invariant is the log's.

use super::{Engine, Event, Group, Purpose, Side};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Operation};
use crate::record::Sequence;

/// A bug is planted between a group's writes and its flush.
fn is_planted_between() -> bool {
    [Bug::FlushErrorIgnored, Bug::CompletionsOutOfOrder, Bug::DurableBeforeFlush]
        .into_iter()
        .any(planted)
}

impl Engine {
    pub(super) fn start_group(&mut self, side: Side, segment: u32) {
        let (durable, hurry) = (self.log.durable, self.checkpoint.is_some() || self.closing);
        let lane = self.lane(side);
        let awaited = side == Side::Log || lane.gather.is_ample() || hurry;
        if !awaited || lane.group.is_some() || !self.segments.exists(segment) {
            return;
        }
        let (recycled, end_max) = (self.segments.is_recycled(segment), self.end_max(side, segment));
        self.groups += 1;
        let number = self.groups;
        let mut writes = std::mem::take(&mut self.writes);
        let lane = self.lane(side);
        lane.gather.start_group(durable, recycled, end_max, &mut writes);
        if writes.is_empty() {
            self.writes = writes;
            return;
        }
        let one_step = writes.len() == 1 && !is_planted_between();
        lane.group = Some(Group { number, writes_left: writes.len(), flushing: one_step });
        if side == Side::Log {
            self.replay_weight += (writes.len() * BLOCK_SIZE) as u64;
        }
        for write in writes.drain(..) {
            if let Operation::Write { buffer, .. } = &write {
                let (chunks, bytes) = match side {
                    Side::Log => (&mut self.status.chunks, &mut self.status.chunk_bytes),
                    Side::Aside => (&mut self.status.aside_chunks, &mut self.status.aside_bytes),
                };
                *chunks += 1;
                *bytes += buffer.len() as u64;
            }
            match write {
                Operation::Write { area, offset, buffer } if one_step => {
                    let commit = Operation::Commit { area, offset, buffer };
                    self.submit(commit, Purpose::Commit { side, segment });
                }
                write => self.submit(write, Purpose::Write { side, group: number, segment }),
            }
        }
        self.writes = writes;
    }

    pub(super) fn on_written(&mut self, side: Side, number: u64, segment: u32) {
        let lane = self.lane(side);
        let Some(group) = lane.group.as_mut().filter(|group| group.number == number) else {
            return;
        };
        group.writes_left -= 1;
        let written = group.writes_left == 0 || planted(Bug::CompletionsOutOfOrder);
        if written && !group.flushing {
            group.flushing = true;
            if planted(Bug::DurableBeforeFlush) {
                self.vouch(side);
            }
            let flush = Operation::Flush { area: Area::Segment(segment) };
            self.submit(flush, Purpose::Flush { side, segment });
        }
    }

    pub(super) fn on_flushed(&mut self, side: Side) {
        let lane = self.lane(side);
        let group = lane.group.take().expect("a flush belongs to a group");
        assert!(group.flushing, "the writes come before the flush");
        let before = lane.durable;
        self.vouch(side);
        let lane = self.lane(side);
        lane.gather.end_group();
        let records = lane.durable - before;
        if side == Side::Log {
            let bucket = (u64::BITS - records.leading_zeros()) as usize;
            let last = self.status.flush_records.len() - 1;
            self.status.flush_records[bucket.min(last)] += 1;
            self.status.flushes += 1;
        }
    }

    /// The group's records would survive a power cut.
    fn vouch(&mut self, side: Side) {
        let lane = self.lane(side);
        let (_, last) = lane.gather.group().expect("a group was written");
        if lane.durable < last {
            lane.durable = last;
            self.events.push(match side {
                Side::Log => Event::Durable(Sequence(last)),
                Side::Aside => Event::Housekeeping,
            });
        }
    }
}
