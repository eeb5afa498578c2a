//! Compares the settings that must be the same on all nodes.
//!
//! Once a second, each node sends a `NodeMessage::Settings` to the peers that report their
//! leaderships. The names `summary` and `health` carry the node's
//! load and health, and are not compared.
//!
//! **Invariant.** Only names that both nodes know are compared, so a later release can add names.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::Forward;
use prost::Message as _;

use crate::config::ClusterMode;
use crate::context::{DEFAULT_ID, NodeContext};
use crate::diagnostics::conditions::{Condition, ConditionKind, Finding};
use crate::diagnostics::recent::RecentEvents;
use crate::health::peer_health::Report;
use crate::health::{
    LeaderReports, PeerHealth, REPORT_AGE_US_MAX, Summaries, configured_hosts, next_report_us,
};
use crate::placement::Placement;
use crate::transport::{NodeMessage, Peers};

/// The names of the pairs that are not settings. Part of the wire format.
const SUMMARY: &str = "summary";
const HEALTH: &str = "health";

/// Maximum length of a peer's value in a message, in bytes.
const VALUE_SIZE_MAX: usize = 128;

/// Gossip updates the messages of lasting conditions at this interval.
const DETAILS_INTERVAL_US: u64 = 60_000_000;

/// A setting's configuration key and value.
type Setting = (&'static str, String);

/// Sends this node's settings to its peers, and compares theirs.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct SettingsReports {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    leaders: Rc<LeaderReports>,
    summaries: Rc<Summaries>,
    health: Rc<PeerHealth>,
    /// The settings that are not in `NodeConfig`.
    security: RefCell<Vec<Setting>>,
    /// For each peer, a description of each setting that differed in its latest report.
    differences: RecentEvents<Vec<String>>,
    next_report_us: Cell<u64>,
    /// The state in the last report for `ReportGossip`, and the interval in which it was made.
    gossiped: Cell<Option<(Vec<Setting>, Report, u64)>>,
    unsent: Cell<Option<Forward>>,
}

impl SettingsReports {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        leaders: &Rc<LeaderReports>,
        summaries: &Rc<Summaries>,
        health: &Rc<PeerHealth>,
    ) -> Rc<SettingsReports> {
        Rc::new(SettingsReports {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            leaders: Rc::clone(leaders),
            summaries: Rc::clone(summaries),
            health: Rc::clone(health),
            security: RefCell::default(),
            differences: RecentEvents::new(REPORT_AGE_US_MAX),
            next_report_us: Cell::default(),
            gossiped: Cell::default(),
            unsent: Cell::default(),
        })
    }

    /// Compares the report of the peer named `peer` with this node's settings.
    pub(crate) fn on_report(&self, peer: &str, theirs: &[Bytes], age_us: u64) {
        let found = differences((&self.context.config().name, &self.settings()), (peer, theirs));
        self.differences.record(runtime::clock::monotonic_us(), peer, found);
        if let Some(summary) = value_of(SUMMARY, theirs) {
            self.summaries.record(peer, summary);
        }
        self.health.record(peer, value_of(HEALTH, theirs).unwrap_or_default(), age_us);
    }

    pub(crate) fn set_security_settings(&self, settings: Vec<Setting>) {
        self.security.replace(settings);
    }

    /// Makes the next report due at once.
    pub(crate) fn report_soon(&self) {
        self.next_report_us.set(0);
    }

    /// Sends this node's report if it is due.
    pub(super) fn tick(&self, conditions: impl FnOnce() -> Vec<Condition>) {
        let now_us = runtime::clock::monotonic_us();
        let config = self.context.config();
        if now_us < self.next_report_us.get() {
            return;
        }
        self.next_report_us.set(next_report_us(now_us));
        let peers = self.leaders.reporting_peers();
        let mut pairs = self.settings();
        let health =
            self.health.next_report(&conditions(), configured_hosts(config).remove(&config.name));
        if self.placement.map().is_sparse() {
            let state = Some((
                pairs.clone(),
                health.clone().without_details(),
                now_us / DETAILS_INTERVAL_US,
            ));
            if self.gossiped.replace(state.clone()) != state {
                self.unsent.set(Some(encode_report(pairs, &health, 0)));
            }
        } else if !peers.is_empty() {
            pairs.extend(self.summaries.own().map(|summary| (SUMMARY, summary)));
            let report =
                Frame::Forward(Box::new(encode_report(pairs, &health, self.peers.map_epoch())));
            for peer in peers {
                self.peers.send(peer, &report);
            }
        }
    }

    /// Returns a new report for `ReportGossip` to send.
    pub(super) fn take_unsent(&self) -> Option<Forward> {
        self.unsent.take()
    }

    pub(super) fn check(&self, now_us: u64) -> impl Iterator<Item = Finding> {
        let peers = self.differences.current(now_us).into_iter();
        peers.filter(|(_, found)| !found.is_empty()).map(|(peer, found)| {
            let message = format!("{}: use the same values on all nodes", found.join("; "));
            Finding::new(ConditionKind::SettingsDiffer, message).about(&peer).immediate()
        })
    }

    /// Returns the settings with which a reply would depend on the node that a client connects to,
    /// or on the node that leads the shard.
    fn settings(&self) -> Vec<Setting> {
        let config = self.context.config();
        let mode = match config.mode {
            ClusterMode::Proxy => "proxy",
            ClusterMode::Redirect => "redirect",
        };
        let staleness_ms = config.replica_staleness_max.as_millis();
        let default = self.context.settings().of(DEFAULT_ID);
        let own = [
            ("cluster.mode", mode.to_owned()),
            ("cluster.request_timeout_ms", config.request_timeout.as_millis().to_string()),
            ("cluster.failure_timeout_ms", (config.timing.election_min.0 / 1_000).to_string()),
            ("cluster.replica_staleness_ms_max", staleness_ms.to_string()),
            (
                "keyspaces.default.memory_max",
                default.budget.map_or("auto".to_owned(), |bytes| bytes.to_string()),
            ),
            ("keyspaces.default.when_full", default.when_full.name().to_owned()),
            ("keyspaces.default.ordered", config.default_ordered.to_string()),
            ("keyspaces.default.ttl_jitter_percent", default.ttls.jitter_percent.to_string()),
            ("keyspaces.default.default_ttl", format!("{}ms", default.ttls.default_ms)),
        ];
        own.into_iter().chain(self.security.borrow().iter().cloned()).collect()
    }
}

fn encode_report(settings: Vec<Setting>, health: &Report, map_epoch: u64) -> Forward {
    let pairs = settings.into_iter().map(|(name, value)| [name.into(), value.into()]);
    let health =
        (*health != Report::default()).then(|| [HEALTH.into(), health.encode_to_vec().into()]);
    NodeMessage::Settings(&Vec::from_iter(pairs.chain(health).flatten())).encode(0, map_epoch)
}

fn value_of<'a>(name: &str, pairs: &'a [Bytes]) -> Option<&'a [u8]> {
    let [_, value] = pairs.as_chunks().0.iter().find(|[key, _]| key == name.as_bytes())?;
    Some(value)
}

/// Describes each setting that the two nodes both know and that differs.
fn differences((me, ours): (&str, &[Setting]), (peer, theirs): (&str, &[Bytes])) -> Vec<String> {
    let describe = |(name, our_value): &Setting| {
        let their_value = value_of(name, theirs)?;
        let shown = String::from_utf8_lossy(&their_value[..their_value.len().min(VALUE_SIZE_MAX)]);
        (their_value != our_value.as_bytes())
            .then(|| format!("`{name}` is {our_value} on `{me}` and {shown} on `{peer}`"))
    };
    ours.iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests;
