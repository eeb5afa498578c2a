//! Measures how long each member has been down or impaired.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::rebalance::{MemberState, Observed};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;

/// Balancing waits this long, or for the delay if that is shorter, after the running members have
/// changed. Nodes that are added or restarted one after another then cause one balance.
const STABLE_US_MAX: u64 = 10_000_000;

/// The time that a member has spent in each state since it last worked. The sums let a node that
/// crashes at every start count as lost.
#[derive(Default, Clone, Copy)]
struct Outage {
    state: Option<MemberState>,
    down_us: u64,
    impaired_us: u64,
}

impl Outage {
    fn advance(mut self, elapsed_us: u64, state: MemberState) -> Outage {
        match self.state {
            _ if PlantedBug::DelayNotRestarted.is_planted() => self.down_us += elapsed_us,
            Some(MemberState::Down) => self.down_us += elapsed_us,
            Some(MemberState::Impaired) => self.impaired_us += elapsed_us,
            _ => self = Outage::default(),
        }
        Outage { state: Some(state), ..self }
    }
}

#[derive(Default)]
pub(super) struct MemberTimers {
    outages: BTreeMap<ReplicaId, Outage>,
    /// The running members, each with whether it is excluded, and when they last changed.
    running: (Vec<(ReplicaId, bool)>, u64),
    now_us: u64,
    delay_us: u64,
}

impl MemberTimers {
    /// Records the members' states, and writes what follows from their duration to `observed`.
    pub(super) fn update(
        &mut self,
        map: &PlacementMap,
        now_us: u64,
        state_of: impl Fn(ReplicaId) -> MemberState,
        observed: &mut Observed,
    ) {
        let elapsed_us = now_us - self.now_us;
        (self.now_us, self.delay_us) = (now_us, map.catalog().rebalancing().delay_ms * 1_000);
        let previous = std::mem::take(&mut self.outages);
        let mut running = Vec::new();
        observed.members.clear();
        for node in map.nodes().iter().map(|node| node.replica) {
            let state = state_of(node);
            let outage =
                previous.get(&node).copied().unwrap_or_default().advance(elapsed_us, state);
            self.outages.insert(node, outage);
            running.extend((state != MemberState::Down).then(|| (node, map.is_excluded(node))));
            let state = match state {
                MemberState::Down if self.delay_us <= outage.down_us => MemberState::Lost,
                MemberState::Impaired if self.delay_us <= outage.impaired_us => {
                    MemberState::Stalled
                }
                _ => state,
            };
            Probe::MemberStalled.reach_if(|| state == MemberState::Stalled);
            observed.members.insert(node, state);
        }
        if running != self.running.0 {
            self.running = (running, now_us);
        }
        observed.is_stable = self.running.1 + self.delay_us.min(STABLE_US_MAX) <= now_us;
    }

    /// Begins all delays anew. After a large outage, the members return one by one.
    pub(super) fn restart(&mut self) {
        self.outages.clear();
    }

    /// Returns how much of the delay is left for a member that is down.
    pub(super) fn remaining_us(&self, node: ReplicaId) -> u64 {
        self.delay_us.saturating_sub(self.outages.get(&node).map_or(0, |it| it.down_us))
    }
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Down, Impaired, Ready};
    use super::*;

    #[test]
    fn the_time_down_adds_up_until_the_member_works_again() {
        let down_us = |states: &[MemberState]| {
            states.iter().fold(Outage::default(), |it, state| it.advance(10, *state)).down_us
        };
        assert_eq!(down_us(&[Down, Impaired, Down, Impaired, Down]), 20);
        assert_eq!(down_us(&[Down, Down, Ready, Down]), 0);
        assert_eq!(down_us(&[Impaired, Impaired, Down]), 0);
    }
}
