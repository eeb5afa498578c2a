//! Measures how long each member has been in its state.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::rebalance::{MemberState, Observed};

use crate::diagnostics::membership_bugs::MembershipBug;

/// Balancing waits this long, or for the delay if that is shorter, after the running members have
/// changed. Nodes that are added or restarted one after another then cause one balance.
const STABLE_US_MAX: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct MemberTimers {
    /// Each member's state, and since when it has had it.
    states: BTreeMap<ReplicaId, (MemberState, u64)>,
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
        (self.now_us, self.delay_us) = (now_us, map.catalog().rebalancing().delay_ms * 1_000);
        let (previous, mut running) = (std::mem::take(&mut self.states), Vec::new());
        observed.members.clear();
        for node in map.nodes().iter().map(|node| node.replica) {
            let state = state_of(node);
            let same = previous
                .get(&node)
                .filter(|it| it.0 == state || MembershipBug::DelayNotRestarted.is_planted());
            self.states.insert(node, (state, same.map_or(now_us, |(_, since_us)| *since_us)));
            running.extend((state != MemberState::Down).then(|| (node, map.is_excluded(node))));
            let state = match (state, self.remaining_us(node)) {
                (MemberState::Down, 0) => MemberState::Lost,
                (MemberState::Impaired, 0) => MemberState::Stalled,
                _ => state,
            };
            observed.members.insert(node, state);
        }
        if running != self.running.0 {
            self.running = (running, now_us);
        }
        observed.is_stable = self.running.1 + self.delay_us.min(STABLE_US_MAX) <= now_us;
    }

    /// Begins all delays anew. After a large outage, the members return one by one.
    pub(super) fn restart(&mut self) {
        self.states.clear();
    }

    /// Returns how much of the delay is left since a member's state last changed.
    pub(super) fn remaining_us(&self, node: ReplicaId) -> u64 {
        let since_us = self.states.get(&node).map_or(self.now_us, |(_, since_us)| *since_us);
        (since_us + self.delay_us).saturating_sub(self.now_us)
    }
}
