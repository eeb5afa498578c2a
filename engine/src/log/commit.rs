//! Group commit: writes and flushes a stream's buffered chunks, then reports them durable. The
//! invariant is stated in `log`.

use super::{Engine, Event, Group, Purpose, StreamKind};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::record::Sequence;

/// A commit of up to this many bytes in a new segment may be padded. For a larger one, the file system's work is small
/// next to that of writing its blocks twice.
const PADDED_COMMIT_SIZE_MAX: usize = 16 * 1024;
/// Padding begins after this many small commits in a row. A large commit would overwrite the zeros at once.
const SMALL_COMMIT_COUNT_MIN: u32 = 4;
/// The size of a commit with its padding, in bytes.
const PADDED_SIZE: u64 = 256 * 1024;

/// Returns whether a planted bug needs a group's writes and flush to be separate operations.
fn bug_needs_separate_flush() -> bool {
    [Bug::FlushErrorIgnored, Bug::CompletionsOutOfOrder, Bug::DurableBeforeFlush]
        .into_iter()
        .any(planted)
}

impl Engine {
    pub(super) fn start_group(&mut self, kind: StreamKind, segment: u32) {
        let durable = self.log.durable;
        let is_urgent = self.checkpoint.is_some() || self.closing;
        let stream = self.stream(kind);
        let is_due =
            kind == StreamKind::Main || stream.write_buffer.is_worth_writing() || is_urgent;
        if !is_due || stream.group.is_some() || !self.segments.exists(segment) {
            return;
        }

        let recycled = self.segments.is_recycled(segment);
        let end_max = self.end_max(kind, segment);
        self.groups += 1;
        let number = self.groups;
        let mut writes = std::mem::take(&mut self.writes);
        let stream = self.stream(kind);
        stream.write_buffer.start_group(durable, recycled, end_max, &mut writes);

        if writes.is_empty() {
            self.writes = writes;
            return;
        }

        let one_step = writes.len() == 1 && !bug_needs_separate_flush();
        stream.group = Some(Group { number, writes_left: writes.len(), flushing: one_step });
        if kind == StreamKind::Main {
            self.replay_weight += (writes.len() * BLOCK_SIZE) as u64;
        }

        for write in writes.drain(..) {
            if let Operation::Write { buffer, .. } = &write {
                let (chunks, bytes) = match kind {
                    StreamKind::Main => (&mut self.status.chunks, &mut self.status.chunk_bytes),
                    StreamKind::Cold => (&mut self.status.cold_chunks, &mut self.status.cold_bytes),
                };
                *chunks += 1;
                *bytes += buffer.len() as u64;
            }
            match write {
                Operation::Write { area, offset, mut buffer } if one_step => {
                    if kind == StreamKind::Main && !recycled {
                        buffer = self.pad(buffer, (segment, offset), end_max);
                    }
                    let commit = Operation::Commit { area, offset, buffer };
                    self.submit(commit, Purpose::Commit { kind, segment });
                }
                write => self.submit(write, Purpose::Write { kind, group: number, segment }),
            }
        }

        self.writes = writes;
    }

    /// Extends a small commit with zeros, so that the following ones need no change to the file system's metadata.
    /// Those blocks read as zeros anyway, and no other write to the segment is in flight.
    fn pad(&mut self, chunk: Buffer, (segment, offset): (u32, u64), end_max: u64) -> Buffer {
        let is_small = chunk.len() <= PADDED_COMMIT_SIZE_MAX;
        let small_count = if is_small { self.log.small_commit_count.saturating_add(1) } else { 0 };
        self.log.small_commit_count = small_count;

        let chunk_end = offset + chunk.len() as u64;
        let end = (offset + PADDED_SIZE).min(self.segments.size(segment)).min(end_max);
        let end = end - end % BLOCK_SIZE as u64;
        if small_count <= SMALL_COMMIT_COUNT_MIN
            || (segment, chunk_end) <= self.log.padded_until
            || end <= chunk_end
            || !self.disk_io.disk.has_slow_first_writes()
        {
            return chunk;
        }
        self.log.padded_until = (segment, end);
        chunk.padded((end - offset) as usize)
    }

    pub(super) fn on_written(&mut self, kind: StreamKind, number: u64, segment: u32) {
        let stream = self.stream(kind);
        let Some(group) = stream.group.as_mut().filter(|group| group.number == number) else {
            return;
        };
        group.writes_left -= 1;
        let written = group.writes_left == 0 || planted(Bug::CompletionsOutOfOrder);
        if written && !group.flushing {
            group.flushing = true;
            if planted(Bug::DurableBeforeFlush) {
                self.mark_durable(kind);
            }
            let flush = Operation::Flush { area: Area::Segment(segment) };
            self.submit(flush, Purpose::Flush { kind, segment });
        }
    }

    pub(super) fn on_flushed(&mut self, kind: StreamKind) {
        let stream = self.stream(kind);
        let group = stream.group.take().expect("a flush belongs to a group");
        assert!(group.flushing, "the writes come before the flush");
        let before = stream.durable;
        self.mark_durable(kind);
        let stream = self.stream(kind);
        stream.write_buffer.end_group();
        let records = stream.durable - before;
        if kind == StreamKind::Main {
            let bucket = (u64::BITS - records.leading_zeros()) as usize;
            let last = self.status.flush_records.len() - 1;
            self.status.flush_records[bucket.min(last)] += 1;
            self.status.flushes += 1;
        }
    }

    /// Advances the stream's durable sequence to the end of the current group and emits the event.
    fn mark_durable(&mut self, kind: StreamKind) {
        let stream = self.stream(kind);
        let (_, last) = stream.write_buffer.group().expect("a group was written");
        if stream.durable < last {
            stream.durable = last;
            self.events.push(match kind {
                StreamKind::Main => Event::Durable(Sequence(last)),
                StreamKind::Cold => Event::Housekeeping,
            });
        }
    }
}
