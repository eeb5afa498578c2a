//! The superblock says how far the log may get, before it gets there: so a restart need not read all that is empty
//! to know that no hole hides more ([0041](../../../docs/decisions/0041-the-superblock-says-how-far.md)).
//!
//! Invariant: nothing is written beyond a reach that is durable in both copies, so that one write of the superblock
//! may be lost; and the reach only grows.

use super::gather::Cursor;
use super::segments::Segments;
use super::{Engine, Side};
use crate::bugs::{Bug, planted};
use crate::format::superblock::Reach;

/// The reach goes beyond what was appended by so many of the largest chunks. It is renewed when one is left, so that
/// commits seldom wait for it.
const CHUNK_COUNT: u64 = 3;

/// Up to so many bytes behind the cursor, and to this segment at least.
pub(super) fn reach(cursor: Cursor, more: u64, frontier: u32, segments: &Segments) -> Reach {
    let frontier = frontier.max(segments.frontier());
    let offset = u32::try_from(cursor.offset + more).expect("segments and chunks have bounds");
    let behind = segments.fresh().filter_map(|segment| segment.checked_sub(frontier + 1));
    let fresh = behind.map(|bit| 1_u32.unbounded_shl(bit)).sum();
    Reach { frontier, segment: cursor.segment, offset, fresh }
}

impl Engine {
    /// Where in this segment a lane's chunks may end at the latest, for now.
    pub(super) fn end_max(&self, side: Side, segment: u32) -> u64 {
        let [reach, _] = self.reaches;
        match side {
            _ if planted(Bug::ReachNotAwaited) => u64::MAX,
            _ if reach.frontier < segment => 0,
            Side::Log if reach.segment < segment => 0,
            Side::Log if reach.segment == segment => u64::from(reach.offset),
            Side::Log | Side::Aside => u64::MAX,
        }
    }

    /// Whether it is time to say more.
    pub(super) fn wants_reach(&self) -> bool {
        let ([reach, _], gather) = (self.reaches, &self.log.gather);
        let Cursor { segment, offset, .. } = gather.cursor();
        let is_near = !reach.covers(segment, offset + gather.chunk_size_max() as u64);
        is_near && !gather.is_idle() || reach.frontier < self.segments.frontier()
    }

    /// What the next superblock says.
    pub(super) fn next_reach(&self) -> Reach {
        let more = CHUNK_COUNT * self.log.gather.chunk_size_max() as u64;
        reach(self.log.gather.cursor(), more, self.reaches[1].frontier, &self.segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{MemoryDisk, finish};
    use crate::{Identity, Options, Record, RecordKind};

    const CHUNK_SIZE: u32 = 8_192;

    /// With a record that waits for the disk, or without.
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

    /// Goal: no lane writes beyond what the older copy of the superblock says. Method: each segment around that.
    #[test]
    fn lanes_end_where_the_older_copy_says() {
        let mut engine = engine(false);
        let older = Reach { frontier: 4, segment: 3, offset: 4_096, fresh: 0 };
        engine.reaches = [older, Reach { frontier: 9, segment: 9, ..older }];
        let ends = |side| [2, 3, 4, 5].map(|segment| engine.end_max(side, segment));
        assert_eq!(ends(Side::Log), [u64::MAX, 4_096, 0, 0]);
        assert_eq!(ends(Side::Aside), [u64::MAX, u64::MAX, u64::MAX, 0]);
    }

    /// Goal: the reach is renewed, by three chunks, when less than one is left and somebody writes; so an idle log writes
    /// nothing, and a busy one does not wait. Method: both sides of that.
    #[test]
    fn the_reach_is_renewed_a_chunk_ahead() {
        for is_busy in [false, true] {
            let mut engine = engine(is_busy);
            let Cursor { segment, offset, .. } = engine.log.gather.cursor();
            let near = u32::try_from(offset).unwrap() + CHUNK_SIZE;
            assert_eq!(engine.next_reach().offset, near + 2 * CHUNK_SIZE);
            let wants = [near - 1, near].map(|offset| {
                engine.reaches[0] = Reach { frontier: 9, segment, offset, fresh: 0 };
                engine.wants_reach()
            });
            assert_eq!(wants, [is_busy, false]);
        }
    }
}
