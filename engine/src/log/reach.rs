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
