//! The sources of the metrics that have labels other than `keyspace`.

use std::collections::BTreeMap;

use evenkeel_node::api::{ConditionKind, Liveness, RebalancerState};

use super::exposition::{Family, Scrape};
use super::info::{self, EVENKEEL_VERSION};
use crate::metrics::CommandCounters;
use crate::metrics::requests::Series;

/// The conditions that have a series even while they are not active.
const CONDITION_KINDS: [ConditionKind; 13] = [
    ConditionKind::NoQuorum,
    ConditionKind::NoLeader,
    ConditionKind::PeerDown,
    ConditionKind::PeerRefused,
    ConditionKind::WaitingForMember,
    ConditionKind::JoinBlocked,
    ConditionKind::DiskFull,
    ConditionKind::DiskStalled,
    ConditionKind::MemoryFull,
    ConditionKind::DataDamaged,
    ConditionKind::ClockSkew,
    ConditionKind::SettingsDiffer,
    ConditionKind::CertificateExpiring,
];

pub(super) fn build(family: &mut Family<'_>, _: &Scrape<'_>) {
    family.sample(&[("version", EVENKEEL_VERSION)], 1);
}

pub(super) fn node(family: &mut Family<'_>, Scrape { info, .. }: &Scrape<'_>) {
    let name = &*info.status.name;
    let backend = &*info.status.disk_backend;
    let mode = info::cluster_mode(info);
    family.sample(&[("node", name), ("cluster_mode", mode), ("disk_backend", backend)], 1);
}

pub(super) fn thread_times(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for (name, used_us) in crate::process::thread_times(scrape.info.usage.process_id) {
        family.sample(&[("thread", &name)], used_us);
    }
}

pub(super) fn keyspaces(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for keyspace in scrape.info.keyspaces {
        let name = &*keyspace.name;
        let mode = &*keyspace.mode.to_string();
        let eviction = keyspace.status.eviction;
        family.sample(&[("keyspace", name), ("replication", mode), ("eviction", eviction)], 1);
    }
}

pub(super) fn members(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for member in &scrape.info.topology.members {
        family.sample(&[("member", &member.name)], member.connected.into());
    }
}

pub(super) fn liveness(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for member in &scrape.info.topology.members {
        let current = scrape.shared.service.liveness_of(&member.name);
        for state in Liveness::ALL {
            let labels = [("member", &*member.name), ("state", state.name())];
            family.sample(&labels, (current == Some(*state)).into());
        }
    }
}

pub(super) fn rebalancer(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for state in RebalancerState::ALL {
        family.sample(&[("state", state.name())], (*state == scrape.info.rebalancer.state).into());
    }
}

/// The peer is no label, because any process that connects can choose a name.
pub(super) fn conditions(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    let mut counts = BTreeMap::from(CONDITION_KINDS.map(|kind| (kind, 0)));
    for condition in scrape.info.conditions {
        *counts.entry(condition.kind).or_default() += 1;
    }
    for (kind, count) in counts {
        family.sample(&[("kind", kind.name())], count);
    }
}

pub(super) fn requests(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for_each_series(scrape, |labels, series| family.sample(&labels, series.latency.count()));
}

pub(super) fn request_errors(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for_each_series(scrape, |[protocol, class, keyspace], series| {
        for (code, count) in &series.errors {
            family.sample(&[protocol, class, keyspace, ("code", code)], *count);
        }
    });
}

pub(super) fn request_durations(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for_each_series(scrape, |labels, series| family.histogram(&labels, &series.latency));
}

pub(super) fn command_calls(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    commands(family, scrape, |counters| counters.calls.get());
}

pub(super) fn command_durations(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    commands(family, scrape, |counters| counters.duration_us.get());
}

pub(super) fn denials(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    let denials = &scrape.shared.security.denials;
    for (reason, counter) in [
        ("connection", &denials.connection),
        ("unauthenticated", &denials.unauthenticated),
        ("login_failed", &denials.login_failed),
        ("forbidden", &denials.forbidden),
        ("rate_limited", &denials.rate_limited),
    ] {
        family.sample(&[("reason", reason)], counter.get());
    }
}

pub(super) fn certificate_expiries(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    // Of several certificates with one name, the first to expire matters.
    let mut earliest = BTreeMap::new();
    for (name, expiry_s) in scrape.shared.security.tls.certificate_expiries() {
        let known_s = earliest.entry(name).or_insert(expiry_s);
        *known_s = expiry_s.min(*known_s);
    }
    for (name, expiry_s) in earliest {
        family.sample(&[("certificate", name)], expiry_s.try_into().unwrap_or(0));
    }
}

pub(super) fn dropped_log_lines(family: &mut Family<'_>, scrape: &Scrape<'_>) {
    for (sink, count) in scrape.shared.logs.dropped_lines() {
        family.sample(&[("sink", sink)], count);
    }
}

/// Visits the request series with their labels, except those of dropped keyspaces.
fn for_each_series(scrape: &Scrape<'_>, mut visit: impl FnMut([(&str, &str); 3], &Series)) {
    scrape.shared.requests.for_each(|key, series| {
        let name_of = |number| scrape.info.keyspaces.iter().find(|it| it.number == number);
        let Some(keyspace) = key.keyspace.map_or(Some(""), |it| Some(&name_of(it)?.name)) else {
            return;
        };
        let protocol = key.front_end.name();
        let class = key.class.name();
        visit([("protocol", protocol), ("class", class), ("keyspace", keyspace)], series);
    });
}

fn commands(family: &mut Family<'_>, scrape: &Scrape<'_>, read: fn(&CommandCounters) -> u64) {
    for (name, counters) in scrape.info.command_names.iter().zip(&scrape.info.metrics.commands) {
        if counters.calls.get() != 0 {
            family.sample(&[("command", name)], read(counters));
        }
    }
}
