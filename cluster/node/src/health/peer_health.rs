//! What members tell each other about their state: their conditions, their host names, their Redis ports, and
//! the voters that lag in the groups that they lead. It travels in the reports of `settings`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_runtime::clock::{monotonic_us, wall_ms};
use prost::Message;

use crate::config::{Endpoint, NodeConfig};
use crate::diagnostics::conditions::{Condition, ReportedCondition};
use crate::diagnostics::recent::RecentEvents;
use crate::health::REPORT_AGE_US_MAX;
use crate::replication::Groups;

/// Maximum number of conditions of one kind in a report. There can be one for each member.
const SAME_KIND_COUNT_MAX: usize = 4;

#[derive(Clone, PartialEq, Message, evenkeel_derive::Tables)]
pub(super) struct Report {
    #[prost(message, repeated, tag = "1")]
    conditions: Vec<ReportedCondition>,
    /// The replica ids of the voters that lack an entry which was committed at the previous report.
    #[prost(fixed64, repeated, tag = "2")]
    lagging: Vec<u64>,
    /// The host name for clients. The map has only the address that it resolves to.
    #[prost(string, optional, tag = "3")]
    client_host: Option<String>,
    #[prost(message, optional, tag = "4")]
    redis_offer: Option<RedisOffer>,
}

/// A member is ready for clients on its `listen.redis`.
#[derive(Clone, Copy, PartialEq, Eq, Message, evenkeel_derive::Tables)]
pub(crate) struct RedisOffer {
    #[prost(uint32, tag = "1")]
    pub(crate) port: u32,
    /// Since when it has been ready without interruption, on its own wall clock.
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
}

impl Report {
    /// Removes what may differ from one second to the next while the state is the same.
    pub(super) fn without_details(mut self) -> Report {
        self.conditions.iter_mut().for_each(|it| (it.message, it.duration_us) = Default::default());
        self
    }
}

#[derive(evenkeel_derive::Tables)]
pub(crate) struct PeerHealth {
    groups: Rc<Groups>,
    /// The commit index of each group that this node led at its previous report.
    commits: RefCell<BTreeMap<u32, LogIndex>>,
    received: RecentEvents<Report>,
    /// The port of this node's `listen.redis`, if it is open.
    redis_port: Cell<Option<u16>>,
    redis_offer: Cell<Option<RedisOffer>>,
}

impl PeerHealth {
    pub(crate) fn new(groups: &Rc<Groups>) -> Rc<PeerHealth> {
        let (groups, received) = (Rc::clone(groups), RecentEvents::new(REPORT_AGE_US_MAX));
        let (redis_port, redis_offer) = Default::default();
        Rc::new(PeerHealth {
            groups,
            commits: RefCell::default(),
            received,
            redis_port,
            redis_offer,
        })
    }

    pub(crate) fn redis_port(&self) -> Option<u16> {
        self.redis_port.get()
    }

    pub(crate) fn set_redis_port(&self, port: u16) {
        self.redis_port.set(Some(port));
    }

    pub(crate) fn own_redis_offer(&self) -> Option<RedisOffer> {
        self.redis_offer.get()
    }

    /// Makes or withdraws this node's offer. Returns whether that is a change.
    pub(crate) fn offer_redis_port(&self, is_ready: bool) -> bool {
        let before = self.redis_offer.get();
        let new = |port: u16| RedisOffer { port: port.into(), since_ms: wall_ms() };
        let port = self.redis_port.get().filter(|_| is_ready);
        self.redis_offer.set(port.map(|port| before.unwrap_or_else(|| new(port))));
        self.redis_offer.get() != before
    }

    /// Returns the peers' offers, each with the peer's name.
    pub(crate) fn redis_offers(&self) -> impl Iterator<Item = (String, RedisOffer)> {
        let reports = self.received.current(monotonic_us()).into_iter();
        reports.filter_map(|(name, report)| Some((name, report.redis_offer?)))
    }

    /// Returns the peers' conditions, each with the name of the peer that reports it.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = (String, ReportedCondition)> {
        self.received.current(monotonic_us()).into_iter().flat_map(|(name, report)| {
            report.conditions.into_iter().map(move |condition| (name.clone(), condition))
        })
    }

    pub(crate) fn client_hosts(&self) -> impl Iterator<Item = (String, String)> {
        let reports = self.received.current(monotonic_us()).into_iter();
        reports.filter_map(|(name, report)| Some((name, report.client_host?)))
    }

    pub(crate) fn reporter_count(&self) -> usize {
        self.received.current(monotonic_us()).len()
    }

    pub(crate) fn is_lagging(&self, voter: ReplicaId) -> bool {
        self.received.current(monotonic_us()).iter().any(|(_, it)| it.lagging.contains(&voter.0))
    }

    /// Returns this node's next report. `conditions` are sorted by kind.
    pub(super) fn next_report(
        &self,
        conditions: &[Condition],
        client_host: Option<String>,
    ) -> Report {
        let (previous, mut lagging) = (self.commits.take(), BTreeSet::new());
        for group in self.groups.iter().filter(|group| group.is_leader()) {
            let status = group.core().status();
            let commit = previous.get(&group.number()).unwrap_or(&status.commit);
            let voters = status.progress.iter().filter(|it| Some(it.0) != status.learner);
            lagging.extend(voters.filter(|(_, matched)| matched < commit).map(|(id, _)| id.0));
            self.commits.borrow_mut().insert(group.number(), status.commit);
        }
        let kinds = conditions.chunk_by(|one, other| one.kind == other.kind);
        let listed = kinds.flat_map(|kind| kind.iter().take(SAME_KIND_COUNT_MAX));
        let conditions = listed.cloned().map(ReportedCondition::from).collect();
        let redis_offer = self.redis_offer.get();
        Report { conditions, lagging: lagging.into_iter().collect(), client_host, redis_offer }
    }

    pub(super) fn record(&self, peer: &str, report: &[u8], age_us: u64) {
        let mut report = Report::decode(report).unwrap_or_default();
        report
            .conditions
            .iter_mut()
            .for_each(|it| it.duration_us = it.duration_us.saturating_add(age_us));
        self.received.record(monotonic_us(), peer, report);
    }
}

/// Returns the client host name of each configured member that has one.
pub(crate) fn configured_hosts(config: &NodeConfig) -> BTreeMap<String, String> {
    let hosts = config.cluster.members.iter().filter_map(|member| match &member.client {
        Endpoint::Name { host, .. } => Some((member.name.clone(), host.clone())),
        Endpoint::Address(_) => None,
    });
    hosts.collect()
}
