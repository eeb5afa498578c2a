//! Tells the rebalancer which members can take more work and what their clients do, and tells every member its progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId};
use evenkeel_core::placement::rebalance::{Load, MemberState, Memory};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::membership::{Message, Progress, Readiness};

use super::INTERVAL;
use super::backoff::StorageBackoff;
use super::loads::Loads;
use crate::api::{Liveness, NodeStatus, RebalancerState, RebalancerStatus};
use crate::cluster::Membership;
use crate::context::{NodeContext, PLACEMENT_GROUP, now};
use crate::diagnostics::conditions::one_line;
use crate::health::{Health, LeaderReports};
use crate::placement::Placement;
use crate::storage::Storage;
use crate::transport::Peers;

/// A report is discarded at this age. A step may wait for a request timeout.
const AGE_US_MAX: u64 = 5_000_000;
/// A node gets no replicas while live data takes this share of its disk limit. Writes fail at about 80.
const LIVE_PERCENT_MAX: u64 = 70;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct RebalancerReports {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    membership: Rc<Membership>,
    leaders: Rc<LeaderReports>,
    health: Rc<Health>,
    pub(crate) loads: Loads,
    /// The latest reports, each with the time of its arrival.
    readiness: RefCell<BTreeMap<ReplicaId, (Readiness, u64)>>,
    progress: RefCell<Option<(Progress, u64)>>,
}

impl RebalancerReports {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        membership: &Rc<Membership>,
        leaders: &Rc<LeaderReports>,
        health: &Rc<Health>,
        loads: Loads,
    ) -> Rc<RebalancerReports> {
        Rc::new(RebalancerReports {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            membership: Rc::clone(membership),
            leaders: Rc::clone(leaders),
            health: Rc::clone(health),
            loads,
            readiness: RefCell::default(),
            progress: RefCell::default(),
        })
    }

    pub(crate) fn receive(&self, from: ReplicaId, message: Message) {
        match message {
            Message::Readiness(report) => {
                _ = self.readiness.borrow_mut().insert(from, (report, now().0))
            }
            Message::Progress(report) => _ = self.progress.replace(Some((report, now().0))),
            _ => (),
        }
    }

    pub(crate) fn status(&self) -> RebalancerStatus {
        let map = self.placement.map();
        let settings = map.catalog().rebalancing().clone();
        let report = self.progress.borrow().clone();
        let Progress { map_epoch, moving, pending, blocked, state, message, .. } =
            report.unwrap_or_default().0;
        let mut liveness = map.nodes().iter().map(|node| self.placement.liveness(node.replica));
        let (state, message) = match RebalancerState::ALL.iter().find(|it| it.name() == state) {
            _ if !settings.is_enabled => {
                (RebalancerState::Off, "`evenkeel cluster rebalancer resume` turns it on")
            }
            _ if settings.is_paused => {
                (RebalancerState::Paused, "`evenkeel cluster rebalancer resume` continues")
            }
            None => {
                (RebalancerState::Waiting, "the leader of the placement group has sent no report")
            }
            Some(RebalancerState::Idle) if map_epoch < map.epoch() => {
                (RebalancerState::Waiting, "the placement map has just changed")
            }
            Some(RebalancerState::Idle) if liveness.any(|it| it == Liveness::Suspect) => {
                (RebalancerState::Waiting, "a member is suspect")
            }
            Some(state) => (*state, &*message),
        };
        RebalancerStatus { state, message: one_line(message), moving, pending, blocked, settings }
    }

    /// Says why a cache has split, or why it has not.
    pub(crate) fn explain_shards(&self, entry: &KeyspaceEntry) -> Option<String> {
        let progress = self.progress.borrow();
        let obstacle =
            progress.as_ref().and_then(|(report, _)| report.unsplit.get(&entry.id.0.into()));
        let rebalancing = self.placement.map().catalog().rebalancing().clone();

        Some(match (obstacle, entry.resharding.cause) {
            (Some(obstacle), _) => one_line(obstacle),
            _ if !entry.resharding.is_auto => return None,
            (None, Some(cause)) => format!("has split, because {}", cause.describe()),
            _ if !rebalancing.is_enabled || rebalancing.is_paused => {
                "does not split while the rebalancer is off or paused".to_owned()
            }
            _ => "has not split, because more shards would only cost CPU".to_owned(),
        })
    }

    /// Reports this node's readiness until the log is closed.
    pub(super) async fn run(self: Rc<Self>) {
        let mut backoff = StorageBackoff::default();
        while !self.context.is_closing() {
            self.readiness.borrow_mut().retain(|_, (_, at_us)| is_recent(*at_us));
            self.progress.borrow_mut().take_if(|(_, at_us)| !is_recent(*at_us));
            if self.placement.map().catalog().rebalancing().is_enabled
                && let Some(leader) = self.leaders.leader_of(PLACEMENT_GROUP)
            {
                self.send(leader, &Message::Readiness(self.own_readiness(&mut backoff)));
            }
            runtime::next_tick(INTERVAL).await;
        }
    }

    pub(super) fn publish(&self, progress: Progress) {
        let map = self.placement.map();
        let is_new = self.progress.borrow().as_ref().is_none_or(|it| it.0.state != progress.state);
        if is_new && !map.catalog().rebalancing().is_paused {
            tracing::info!("the rebalancer is {}: {}", progress.state, progress.message);
        }
        let message = Message::Progress(progress);
        map.nodes().iter().for_each(|node| self.send(node.replica, &message));
    }

    /// Returns a member's state at this moment.
    pub(super) fn state_of(&self, node: ReplicaId) -> MemberState {
        match self.readiness.borrow().get(&node) {
            _ if self.placement.is_down(node) => MemberState::Down,
            _ if self.is_in_doubt(node) => MemberState::Impaired,
            None | Some((Readiness { is_impaired: true, .. }, _)) => MemberState::Impaired,
            Some((Readiness { is_full: true, .. }, _)) => MemberState::Full,
            Some(_) => MemberState::Ready,
        }
    }

    pub(super) fn partly_connected(&self) -> Vec<ReplicaId> {
        self.readiness.borrow().iter().filter(|(_, it)| it.0.lacks_link).map(|it| *it.0).collect()
    }

    /// Returns what the members have reported about their keyspaces.
    pub(super) fn keyspace_loads(&self) -> Vec<Load> {
        let mut loads = Vec::new();
        for (member, (readiness, _)) in &*self.readiness.borrow() {
            loads.extend(readiness.loads.iter().filter_map(|load| {
                Some(Load {
                    member: *member,
                    keyspace: KeyspaceId(load.id.try_into().ok()?),
                    requests_per_s: load.requests_per_s,
                    is_large: load.is_large,
                })
            }));
        }
        loads
    }

    pub(super) fn memory(&self) -> Memory {
        let mut memory = Memory::default();
        for (member, (readiness, _)) in &*self.readiness.borrow() {
            let ids = readiness.nearly_full_caches.iter().filter_map(|id| (*id).try_into().ok());
            memory.nearly_full.extend(ids.map(|id| (KeyspaceId(id), *member)));
            memory.without_room.extend(readiness.lacks_memory.then_some(*member));
        }
        memory
    }

    pub(super) fn has_event_subscribers(&self) -> bool {
        self.readiness.borrow().values().any(|(readiness, _)| readiness.has_event_subscribers)
    }

    /// Returns whether a member is suspect, or alive without a link to this node.
    fn is_in_doubt(&self, node: ReplicaId) -> bool {
        !self.placement.is_alive(node) || !self.placement.is_responsive(node)
    }

    fn own_readiness(&self, backoff: &mut StorageBackoff) -> Readiness {
        let mut status = NodeStatus::default();
        let mut readiness = Readiness::default();
        self.storage.report(&mut status);
        let limit = self.storage.engine().size_max();
        // A cache on disk makes room for new replicas.
        let kept_bytes = status.log_live_bytes - self.storage.cached_bytes();
        readiness.is_full = limit != 0 && limit / 100 * LIVE_PERCENT_MAX < kept_bytes;
        let map = self.placement.map();
        let has_fault = self.health.has_storage_fault();
        readiness.is_full |=
            backoff.update(now().0, map.catalog().rebalancing().delay_ms * 1_000, has_fault);
        let lacks_link = |it| self.placement.is_alive(it) && !self.placement.is_responsive(it);
        readiness.lacks_link = self.peers.relayed_count() != 0
            || map.nodes().iter().any(|node| lacks_link(node.replica));
        readiness.is_impaired = status.shards_loading != 0
            || self.context.is_stopping()
            || !self.membership.is_published()
            || has_fault;
        self.loads.add_to(&mut readiness);
        readiness
    }

    fn send(&self, to: ReplicaId, message: &Message) {
        match self.context.is_self(to) {
            true => self.receive(to, message.clone()),
            false => self.peers.send_membership(to, message),
        }
    }
}

fn is_recent(at_us: u64) -> bool {
    now().0 < at_us + AGE_US_MAX
}
