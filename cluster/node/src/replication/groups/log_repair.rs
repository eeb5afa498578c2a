//! HEADER

use std::rc::Rc;

use evenkeel_core::consensus::Input;
use evenkeel_runtime as runtime;

use crate::diagnostics::observe::{Fact, observe};
use crate::replication::follower_read::ReadIndex;
use crate::replication::groups::Groups;

/// A fence is so many rounds above a leader's at least: each candidacy adds one, and days of them would have to fail
/// without a quorum hearing of any.
const FENCE_ROUNDS: u64 = 1 << 20;

/// Another node's fence is the one thing that jumps further. So fences grow with the wall clock, too, by this much a
/// millisecond, up to the year 6400.
const ROUNDS_PER_MS: u64 = 1 << 14;

const WALL_MS_MAX: u64 = 1 << 47;

impl Groups {
    pub(crate) fn advance_repair(self: &Rc<Self>, number: u32, told: ReadIndex) {
        let mut group = self.get_mut(number);
        if group.installing || self.context.is_closing() || !group.has_unknown_loss() {
            return;
        }
        match group.repair.fence {
            None => {
                let by_time = runtime::clock::wall_ms().min(WALL_MS_MAX) * ROUNDS_PER_MS;
                let fence = told.ballot.round.saturating_add(FENCE_ROUNDS).max(by_time);
                let fence = fence.max(group.core.promised().round + 1);
                group.repair.fence = Some(fence);
                self.step_group(&mut group, Input::Fence(fence));
            }
            Some(fence) if fence < told.ballot.round => {
                group.machine.discarded_upto = told.chosen;
                observe(self.context.replica(), number, || Fact::Reminded);
                // Until a checkpoint says so, a restart would begin all this anew.
                self.storage.request_checkpoint();
            }
            Some(_) => (),
        }
    }
}
