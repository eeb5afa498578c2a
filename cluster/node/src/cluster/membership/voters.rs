//! On the leader of the placement group: keeps all members following its log, and replaces its voters.

use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_core::placement::voters::{self, Health};

use super::Membership;
use crate::context::{PLACEMENT_GROUP, now};

const PLAN_INTERVAL_US: u64 = 1_000_000;
/// A voter is replaced after this time. No data moves, so it is far below the rebalancer's delay.
const LOST_AFTER_US: u64 = 10_000_000;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Timers {
    planned_us: u64,
    /// The commit index at that time. A ready member has reached it.
    commit: LogIndex,
    unready_since_us: BTreeMap<ReplicaId, u64>,
}

impl Membership {
    /// Call it before `reconcile`, so that a voter that leaves keeps getting entries.
    pub(crate) fn manage_placement_voters(self: &Rc<Self>) {
        let mut timers = self.voter_timers.borrow_mut();
        if !self.groups.get(PLACEMENT_GROUP).is_leader() {
            *timers = None;
            return;
        }
        let map = self.placement.map();
        let now_us = now().0;
        let members = map.nodes().iter().map(|node| node.replica);
        let has_learners = map.voters().voters.len() < members.len();
        self.groups.set_learners(PLACEMENT_GROUP, members.clone().filter(|_| has_learners));

        let timers = timers.get_or_insert_with(|| Timers {
            planned_us: now_us,
            commit: LogIndex(1),
            unready_since_us: BTreeMap::new(),
        });
        if now_us < timers.planned_us + PLAN_INTERVAL_US {
            return;
        }
        let status = self.groups.get(PLACEMENT_GROUP).core().status();
        let matched = BTreeMap::from_iter(status.progress);
        let unready = members.filter(|it| {
            matched.get(it) < Some(&timers.commit) || !self.placement.is_responsive(*it)
        });
        let unready_since_us =
            unready.map(|it| (it, *timers.unready_since_us.get(&it).unwrap_or(&now_us))).collect();
        *timers = Timers { planned_us: now_us, commit: status.commit, unready_since_us };
        let health = |node| match timers.unready_since_us.get(&node) {
            None => Health::Ready,
            Some(since_us) if now_us < since_us + LOST_AFTER_US => Health::Away,
            Some(_) => Health::Lost,
        };
        if let Some(command) = voters::plan(&map, health) {
            self.propose(command.encode());
        }
    }
}
