//! Runs the rebalancer on the leader of the placement group. It observes the cluster, and commits the
//! steps that `evenkeel_core::placement::rebalance` plans. Each replication mode carries out the moves
//! as it does an operator's.
//!
//! **Invariant.** A step applies only to the map for which it was planned, and all other state is
//! rebuilt by a new leader. Two nodes that both believe they lead therefore do no harm.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::placement::rebalance::{Observed, Scheduler, Traffic};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use futures_util::future::join_all;

pub(crate) use self::loads::Loads;
use self::members::MemberTimers;
pub(crate) use self::reports::RebalancerReports;
use crate::cluster::Admin;
use crate::context::{NodeContext, PLACEMENT_GROUP, group_of, now, shard_of};
use crate::health::LeaderReports;
use crate::placement::Placement;
use crate::protocol_events::{ProtocolEvent, stall_at};

mod backoff;
mod loads;
mod members;
mod progress;
mod reports;

/// The interval between two steps, and between two reports.
const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of leaders that are asked for their voters at one time.
const QUERY_COUNT_MAX: usize = 256;
/// Maximum number of leader transfers in one step.
const TRANSFER_COUNT_MAX: usize = 8;
/// A shard takes no writes during a transfer, so a transfer is not repeated for this long.
const TRANSFER_PAUSE_US: u64 = 20_000_000;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Rebalancer {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    admin: Rc<Admin>,
    leaders: Rc<LeaderReports>,
    reports: Rc<RebalancerReports>,
}

/// The state that lasts for one leadership.
#[derive(Default)]
struct Term {
    scheduler: Scheduler,
    timers: MemberTimers,
    traffic: Traffic,
    observed: Observed,
    /// When each recent transfer was requested.
    transfers: BTreeMap<(ShardId, ReplicaId), u64>,
}

impl Rebalancer {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        placement: &Rc<Placement>,
        admin: &Rc<Admin>,
        leaders: &Rc<LeaderReports>,
        reports: &Rc<RebalancerReports>,
    ) -> Rc<Rebalancer> {
        Rc::new(Rebalancer {
            context: Rc::clone(context),
            placement: Rc::clone(placement),
            admin: Rc::clone(admin),
            leaders: Rc::clone(leaders),
            reports: Rc::clone(reports),
        })
    }

    pub(crate) fn start_tasks(self: &Rc<Self>) {
        drop(runtime::spawn(Rc::clone(&self.reports).run()));
        drop(runtime::spawn(Rc::clone(self).run()));
    }

    async fn run(self: Rc<Self>) {
        while !self.context.is_stopping() {
            let mut term = Term::default();
            while self.is_responsible() {
                self.run_step(&mut term).await;
                runtime::sleep(INTERVAL).await;
            }
            runtime::next_tick(INTERVAL).await;
        }
    }

    fn is_responsible(&self) -> bool {
        self.placement.map().catalog().rebalancing().is_enabled
            && !self.context.is_stopping()
            && self.leaders.leader_of(PLACEMENT_GROUP) == Some(self.context.replica())
    }

    async fn run_step(&self, term: &mut Term) {
        self.observe_groups(&mut term.observed).await;
        let (step, epoch) = {
            let map = self.placement.map();
            term.timers.update(
                &map,
                now().0,
                |node| self.reports.state_of(node),
                &mut term.observed,
            );
            term.observed.partly_connected = self.reports.partly_connected();
            term.observed.has_event_subscribers = self.reports.has_event_subscribers();
            term.observed.redirects = self.reports.loads.redirects();
            term.observed.memory = self.reports.memory();
            let loads = self.reports.keyspace_loads();
            let master = self.reports.loads.master();
            term.traffic.update(&map, now().0, &loads, master, &mut term.observed);

            let step = term.scheduler.step(&map, &term.observed);
            ProtocolEvent::RebalancerPlanned(&map, &term.observed, &step).emit();
            if step.has_too_many_down {
                term.timers.restart();
            }
            self.reports.publish(progress::describe(&map, &term.observed, &term.timers, &step));
            if map.catalog().rebalancing().is_paused || !self.is_responsible() {
                Probe::PausedWithWork.reach_if(|| !step.moves.is_empty());
                return;
            }
            (step, map.epoch())
        };
        ProtocolEvent::RebalancerActs(&self.placement.map()).emit();
        if !step.moves.is_empty() {
            stall_at(Probe::MovesProposed).await;
        }
        if let Err(error) = self.admin.commit_step(&step, epoch).await {
            tracing::debug!(%error, "cannot commit a step of the rebalancer");
        }
        self.transfer_leaders(term, step.leaders).await;
    }

    /// Asks only for the voters that are not known to be those in the map, so that a cluster at rest
    /// gets no requests.
    async fn observe_groups(&self, observed: &mut Observed) {
        let mut known = std::mem::take(&mut observed.groups);
        let mut unknown = Vec::new();
        for number in self.placement.consensus_keyspaces().into_iter().flat_map(|it| it.groups()) {
            let Some((id, leader)) = shard_of(number).zip(self.leaders.leader_of(number)) else {
                continue;
            };
            let voters = known.remove(&id).map(|(_, voters)| voters);
            if voters.as_ref().is_none_or(|it| it.voters != self.placement.wanted_voters(number)) {
                unknown.push((id, leader));
            }
            observed.groups.extend(voters.map(|voters| (id, (leader, voters))));
        }
        for batch in unknown.chunks(QUERY_COUNT_MAX) {
            let ask = async |&(id, leader): &(ShardId, ReplicaId)| {
                Some((id, (leader, self.admin.voters_of(group_of(id)).await?)))
            };
            observed.groups.extend(join_all(batch.iter().map(ask)).await.into_iter().flatten());
        }
    }

    async fn transfer_leaders(&self, term: &mut Term, mut wanted: Vec<(ShardId, ReplicaId)>) {
        term.transfers.retain(|_, at_us| now().0 < *at_us + TRANSFER_PAUSE_US);
        wanted.retain(|transfer| !term.transfers.contains_key(transfer));
        // Chosen at random, so that shards with a lagging voter do not hold up the others.
        while TRANSFER_COUNT_MAX < wanted.len() {
            wanted.swap_remove(runtime::random_u64() as usize % wanted.len());
        }
        let request = async |(id, to): (ShardId, ReplicaId)| {
            self.admin.request_transfer(group_of(id), to).await.then(|| ((id, to), now().0))
        };
        term.transfers
            .extend(join_all(wanted.into_iter().map(request)).await.into_iter().flatten());
    }
}
