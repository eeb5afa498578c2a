//! The superblock says how far the log may get, before it gets there: so a restart need not read all that is empty
//! to know that no hole hides more ([0041](../../../docs/decisions/0041-the-superblock-says-how-far.md)).
//!
//! Invariant: nothing is written beyond a reach that is durable, and the reach only grows.

use super::{Engine, Side};
use crate::bugs::{Bug, planted};
use crate::format::superblock::Reach;

impl Engine {
    /// Where in this segment a lane's chunks may end at the latest, for now.
    pub(super) fn end_max(&self, side: Side, segment: u32) -> u64 {
        let is_bounded = side == Side::Log && self.reach.segment <= segment;
        if planted(Bug::ReachNotAwaited) || segment <= self.reach.frontier && !is_bounded {
            u64::MAX
        } else if segment <= self.reach.frontier && segment == self.reach.segment {
            u64::from(self.reach.offset)
        } else {
            0
        }
    }

    /// Whether it is time to say more: while there is still room for a chunk, so that commits seldom wait for it.
    pub(super) fn wants_reach(&self) -> bool {
        let Reach { frontier, segment, offset } = self.reach_by(1);
        let is_near = !self.log.gather.is_idle() && !self.reach.covers(segment, offset.into());
        is_near || self.reach.frontier < frontier
    }

    /// What the next superblock says.
    pub(super) fn next_reach(&self) -> Reach {
        self.reach_by(2)
    }

    /// All that was appended, and so many of the largest chunks.
    fn reach_by(&self, chunk_count: u64) -> Reach {
        let cursor = self.log.gather.cursor();
        let end = cursor.offset + chunk_count * self.log.gather.chunk_size_max() as u64;
        Reach {
            frontier: self.reach.frontier.max(self.segments.frontier()),
            segment: cursor.segment,
            offset: u32::try_from(end).expect("segments and chunks have bounds"),
        }
    }
}
