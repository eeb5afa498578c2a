//! What members tell each other about their state: their conditions, their host names, their Redis ports, and
//! the voters that lag in the groups that they lead. It travels in the reports of `settings`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_runtime::clock::monotonic_us;
use prost::Message;

use crate::config::{Endpoint, NodeConfig};
use crate::diagnostics::conditions::{Condition, ReportedCondition};
use crate::diagnostics::recent::RecentEvents;
use crate::health::REPORT_AGE_US_MAX;
use crate::health::redis_offer::{Failover, OwnOffer, RedisOffer};
use crate::replication::Groups;
use crate::storage::Storage;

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
    #[prost(message, optional, tag = "5")]
    failover: Option<Failover>,
    /// See `Engine::is_device_too_small`.
    #[prost(bool, tag = "6")]
    is_device_too_small: bool,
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
    storage: Rc<Storage>,
    groups: Rc<Groups>,
    /// The commit index of each group that this node led at its previous report.
    commits: RefCell<BTreeMap<u32, LogIndex>>,
    received: RecentEvents<Report>,
    own_offer: OwnOffer,
}

impl PeerHealth {
    pub(crate) fn new(storage: &Rc<Storage>, groups: &Rc<Groups>) -> Rc<PeerHealth> {
        let storage = Rc::clone(storage);
        let groups = Rc::clone(groups);
        let received = RecentEvents::new(REPORT_AGE_US_MAX);
        let own_offer = OwnOffer::default();
        Rc::new(PeerHealth { storage, groups, commits: RefCell::default(), received, own_offer })
    }

    pub(crate) fn own_offer(&self) -> &OwnOffer {
        &self.own_offer
    }

    /// Returns the offers of all members, each with the member's name, beginning with the oldest.
    pub(crate) fn redis_offers(&self, own_name: &str) -> Vec<(String, RedisOffer)> {
        let reports = self.received.current(monotonic_us()).into_iter();
        let of_peers = reports.filter_map(|(name, report)| Some((name, report.redis_offer?)));
        let own = self.own_offer.current().map(|offer| (own_name.to_owned(), offer));

        let mut offers = Vec::from_iter(of_peers.chain(own));
        offers.sort_by(|one, other| (one.1.since_ms, &one.0).cmp(&(other.1.since_ms, &other.0)));
        offers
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

    /// Returns the names of the peers whose devices are too small for a log.
    pub(crate) fn peers_without_room(&self) -> BTreeSet<String> {
        let reports = self.received.current(monotonic_us()).into_iter();
        reports.filter(|(_, report)| report.is_device_too_small).map(|(name, _)| name).collect()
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
        let previous = self.commits.take();
        let mut lagging = BTreeSet::new();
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
        Report {
            conditions,
            lagging: lagging.into_iter().collect(),
            client_host,
            redis_offer: self.own_offer.current(),
            failover: self.own_offer.sent_failover(),
            is_device_too_small: self.storage.engine().is_device_too_small(),
        }
    }

    pub(super) fn record(&self, peer: &str, report: &[u8], age_us: u64) {
        let mut report = Report::decode(report).unwrap_or_default();
        report
            .conditions
            .iter_mut()
            .for_each(|it| it.duration_us = it.duration_us.saturating_add(age_us));
        self.own_offer.receive_failover(report.failover);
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
