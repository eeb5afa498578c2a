//! Checks the wall clocks of the members, and the shards' time.

use std::cell::Cell;
use std::rc::Rc;

use crate::context::NodeContext;
use crate::diagnostics::conditions::{ConditionKind, Finding};
use crate::replication::Groups;
use crate::transport::Peers;

/// Wall clocks may differ by this much. Synchronized clocks differ by far less.
const SKEW_MS_MAX: u64 = 1_000;

/// A shard's time counts as ahead above this lead, and until the lead is within `SKEW_MS_MAX`.
const LEAD_MS_MAX: u64 = 5_000;

/// The checks of the clocks.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ClockChecks {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    groups: Rc<Groups>,
    is_time_ahead: Cell<bool>,
}

impl ClockChecks {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        groups: &Rc<Groups>,
    ) -> ClockChecks {
        ClockChecks {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            groups: Rc::clone(groups),
            is_time_ahead: Cell::default(),
        }
    }

    pub(super) fn check(&self) -> impl Iterator<Item = Finding> {
        self.log_time_ahead();
        let me = &self.context.config().name;
        let offsets = self.peers.clock_offsets_ms().into_iter();
        offsets.filter_map(|(peer, offset_ms)| skew(me, &peer, offset_ms))
    }

    /// Logs when the shards' time gets ahead of the wall clock, and when it no longer is. This is
    /// not a condition, because it can last for months and an operator has nothing to do.
    fn log_time_ahead(&self) {
        let ahead_ms = self.groups.time_ahead_ms();
        let was_ahead = self.is_time_ahead.get();
        if !was_ahead && LEAD_MS_MAX < ahead_ms {
            self.is_time_ahead.set(true);
            tracing::warn!(
                ahead_ms,
                "a shard's time is ahead of the wall clock, because most clocks were ahead or \
                 have been set back: keys may have expired early; new deadlines are correct"
            );
        } else if was_ahead && ahead_ms <= SKEW_MS_MAX {
            self.is_time_ahead.set(false);
            tracing::info!("the wall clock has caught up with the time of all shards");
        }
    }
}

/// Returns a finding if the wall clock of `peer`, which is `offset_ms` ahead, differs too much.
fn skew(me: &str, peer: &str, offset_ms: i64) -> Option<Finding> {
    let size_ms = offset_ms.unsigned_abs();
    let side = if offset_ms < 0 { "behind" } else { "ahead of" };
    (SKEW_MS_MAX < size_ms).then(|| {
        let message = format!(
            "the wall clock of `{peer}` is {size_ms} ms {side} that of `{me}`: synchronize the \
             clocks, for example with NTP"
        );
        Finding::new(ConditionKind::ClockSkew, message).about(peer)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::conditions::ConditionTracker;

    #[test]
    fn skew_in_either_direction_names_both_nodes() {
        let offsets = [("b", 1_000), ("c", 1_001), ("d", -60_000)];
        let findings = offsets.iter().filter_map(|(peer, ms)| skew("a", peer, *ms));
        let mut tracker = ConditionTracker::default();
        tracker.update(0, findings.map(Finding::immediate));
        let [ahead, behind] = &tracker.active(0)[..] else { panic!("{tracker:?}") };
        assert!(ahead.message.contains("`c` is 1001 ms ahead of that of `a`"), "{ahead:?}");
        assert!(behind.message.contains("`d` is 60000 ms behind that of `a`"), "{behind:?}");
    }
}
