//! The high-water mark: the superblock records in advance how far the log may be written. Without
//! it, recovery would have to read all unused space to rule out acknowledged records after a range
//! of zeros.
//!
//! Invariant: the mark only grows, and nothing is written beyond the mark that is durable in both
//! copies, so one lost superblock write is harmless.

use super::segments::Segments;
use super::write_buffer::Cursor;
use super::{Engine, StreamKind};
use crate::bugs::{Bug, planted};
use crate::format::superblock::HighWaterMark;

/// The mark is set this many maximum-size chunks ahead of the cursor. It is advanced when one chunk
/// remains, so commits rarely wait for it.
const CHUNK_COUNT: u64 = 3;

/// Returns a mark that extends `more` bytes past `cursor` and covers at least segment `frontier`.
pub(super) fn mark_ahead_of(
    cursor: Cursor,
    more: u64,
    frontier: u32,
    segments: &Segments,
) -> HighWaterMark {
    let frontier = frontier.max(segments.frontier());
    let offset = u32::try_from(cursor.offset + more).expect("segment and chunk sizes are bounded");
    let later = segments.fresh().filter_map(|segment| segment.checked_sub(frontier + 1));
    let fresh = later.map(|bit| 1_u32.unbounded_shl(bit)).sum();
    HighWaterMark { frontier, segment: cursor.segment, offset, fresh }
}

impl Engine {
    /// Returns the highest offset in `segment` at which a stream's chunks may currently end.
    pub(super) fn end_max(&self, kind: StreamKind, segment: u32) -> u64 {
        let [high_water, _] = self.high_water_marks;
        match kind {
            _ if planted(Bug::HighWaterMarkNotAwaited) => u64::MAX,
            _ if high_water.frontier < segment => 0,
            StreamKind::Main if high_water.segment < segment => 0,
            StreamKind::Main if high_water.segment == segment => u64::from(high_water.offset),
            StreamKind::Main | StreamKind::Cold => u64::MAX,
        }
    }

    /// Returns whether the mark must be advanced.
    pub(super) fn wants_high_water(&self) -> bool {
        let [high_water, _] = self.high_water_marks;
        let write_buffer = &self.log.write_buffer;
        let Cursor { segment, offset, .. } = write_buffer.cursor();
        let is_near = !high_water.covers(segment, offset + write_buffer.chunk_size_max() as u64);
        is_near && !write_buffer.is_idle() || high_water.frontier < self.segments.frontier()
    }

    /// Returns the mark for the next superblock update.
    pub(super) fn next_high_water(&self) -> HighWaterMark {
        let more = CHUNK_COUNT * self.log.write_buffer.chunk_size_max() as u64;
        mark_ahead_of(
            self.log.write_buffer.cursor(),
            more,
            self.high_water_marks[1].frontier,
            &self.segments,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{MemoryDisk, finish};
    use crate::{Identity, Options, Record, RecordKind};

    const CHUNK_SIZE: u32 = 8_192;

    /// Creates an engine, with one non-durable record if `is_busy`.
    fn engine(is_busy: bool) -> Engine {
        let chunk_size = CHUNK_SIZE as usize;
        let options = Options { segment_size: 1 << 20, chunk_size, ..Options::default() };
        let identity = Identity { cluster: 1, node: 1, name: "one".to_owned() };
        let mut engine =
            finish(Engine::create(Box::new(MemoryDisk::new()), options, identity)).unwrap();
        if is_busy {
            let kind = RecordKind::State;
            let record =
                Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload: b"" };
            engine.append(&record).unwrap();
            engine.mark();
        }
        engine
    }

    /// Neither stream may write beyond the mark in the older superblock copy.
    #[test]
    fn streams_stop_at_the_mark_of_the_older_copy() {
        let mut engine = engine(false);
        let older = HighWaterMark { frontier: 4, segment: 3, offset: 4_096, fresh: 0 };
        engine.high_water_marks = [older, HighWaterMark { frontier: 9, segment: 9, ..older }];
        let ends = |kind| [2, 3, 4, 5].map(|segment| engine.end_max(kind, segment));
        assert_eq!(ends(StreamKind::Main), [u64::MAX, 4_096, 0, 0]);
        assert_eq!(ends(StreamKind::Cold), [u64::MAX, u64::MAX, u64::MAX, 0]);
    }

    /// The mark advances by three chunks when less than one remains and a write is pending. An idle
    /// log thus writes nothing and a busy one does not wait.
    #[test]
    fn the_mark_advances_one_chunk_early() {
        for is_busy in [false, true] {
            let mut engine = engine(is_busy);
            let Cursor { segment, offset, .. } = engine.log.write_buffer.cursor();
            let near = u32::try_from(offset).unwrap() + CHUNK_SIZE;
            assert_eq!(engine.next_high_water().offset, near + 2 * CHUNK_SIZE);
            let wants = [near - 1, near].map(|offset| {
                engine.high_water_marks[0] =
                    HighWaterMark { frontier: 9, segment, offset, fresh: 0 };
                engine.wants_high_water()
            });
            assert_eq!(wants, [is_busy, false]);
        }
    }
}
