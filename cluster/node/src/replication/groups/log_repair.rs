//! Advances a replica through the recovery from a corrupt log. `recovery::log_repair` describes the
//! protocol and queries the leaders.

use std::rc::Rc;

use evenkeel_core::consensus::Input;
use evenkeel_runtime as runtime;

use crate::diagnostics::observe::{Fact, observe};
use crate::replication::follower_read::ReadIndex;
use crate::replication::groups::Groups;

/// Minimum distance from the leader's round to the fence. A candidacy raises the round by one, so a
/// lost promise could be higher only after days of failed elections that no quorum saw.
const FENCE_ROUNDS: u64 = 1 << 20;

/// Only another node's fence raises the round by more than that. To order fences, each is at least
/// the wall clock in milliseconds times this factor.
const ROUNDS_PER_MS: u64 = 1 << 14;

/// Cap on the wall clock in that product, which prevents overflow. It is about the year 6400.
const WALL_MS_MAX: u64 = 1 << 47;

impl Groups {
    /// Handles the leader's answer to a repair query.
    ///
    /// The first answer sets the fence, which forces an election without this replica. A leader
    /// with a ballot above the fence has every committed entry, so its commit index bounds what
    /// this replica has lost.
    pub(crate) fn advance_repair(self: &Rc<Self>, number: u32, read_index: ReadIndex) {
        let mut group = self.get_mut(number);
        if group.installing || self.context.is_closing() || !group.has_unknown_loss() {
            return;
        }
        match group.repair.fence {
            None => {
                let by_time = runtime::clock::wall_ms().min(WALL_MS_MAX) * ROUNDS_PER_MS;
                let fence = read_index.ballot.round.saturating_add(FENCE_ROUNDS).max(by_time);
                let fence = fence.max(group.core.promised().round + 1);
                group.repair.fence = Some(fence);
                self.step_group(&mut group, Input::Fence(fence));
            }
            Some(fence) if fence < read_index.ballot.round => {
                group.machine.discarded_upto = read_index.commit;
                observe(self.context.replica(), number, || Fact::LossBounded);
                // Until a checkpoint records this, a restart would repeat the repair.
                self.storage.request_checkpoint();
            }
            Some(_) => (),
        }
    }
}
