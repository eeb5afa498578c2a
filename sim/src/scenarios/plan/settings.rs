//! Numeric settings of a run that `Knobs` has no field for. Like the named workloads, they are stored in
//! its list of buggify points, as `NAME = VALUE`.

use std::ops::RangeInclusive;

use evenkeel_core::placement::catalog::{VERSION_FIRST, VERSION_SUPPORTED};

use super::Knobs;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Setting {
    /// The number of voters that an operator gives each shard of `default` at the start.
    Voters,
    /// The cluster version at the start. An operator raises it during the run.
    ClusterVersion,
    /// The named workloads have this many times their clients, each as many times slower. Requests then
    /// keep arriving while earlier ones wait.
    ClientsTimes,
    /// Until healing, their clients close a connection after this many milliseconds without a reply.
    PatienceMs,
    /// All keyspaces of a node share this much memory.
    MemoryPoolKib,
    /// `cluster.failure_timeout_ms`.
    FailureTimeoutMs,
    /// After healing, the zones become this many milliseconds apart, in each direction.
    ZoneLatencyMs,
    /// One of those zones is then cut off for this many seconds.
    ZoneOutageS,
    /// With 0, nodes send no live copies, as during an upgrade from a release that has none.
    LiveCopies,
}

impl Setting {
    const ALL: [Setting; 9] = [
        Setting::Voters,
        Setting::ClusterVersion,
        Setting::ClientsTimes,
        Setting::PatienceMs,
        Setting::MemoryPoolKib,
        Setting::FailureTimeoutMs,
        Setting::ZoneLatencyMs,
        Setting::ZoneOutageS,
        Setting::LiveCopies,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Setting::Voters => "voters",
            Setting::ClusterVersion => "cluster_version",
            Setting::ClientsTimes => "clients_times",
            Setting::PatienceMs => "patience_ms",
            Setting::MemoryPoolKib => "memory_pool_kib",
            Setting::FailureTimeoutMs => "failure_timeout_ms",
            Setting::ZoneLatencyMs => "zone_latency_ms",
            Setting::ZoneOutageS => "zone_outage_s",
            Setting::LiveCopies => "live_copies",
        }
    }

    pub(crate) fn allowed(self, node_count: usize) -> RangeInclusive<u64> {
        match self {
            Setting::Voters => 3..=node_count.min(7) as u64,
            Setting::ClusterVersion => VERSION_FIRST.into()..=VERSION_SUPPORTED.into(),
            Setting::ClientsTimes => 1..=16,
            Setting::PatienceMs => 1..=60_000,
            Setting::MemoryPoolKib => 16..=1 << 20,
            Setting::FailureTimeoutMs => 250..=5_000,
            Setting::ZoneLatencyMs => 20..=150,
            Setting::ZoneOutageS => 1..=3_600,
            Setting::LiveCopies => 0..=1,
        }
    }

    pub(super) fn is_entry(entry: &str) -> bool {
        Setting::ALL.iter().any(|setting| setting.value_in(entry).is_some())
    }

    fn value_in(self, entry: &str) -> Option<u64> {
        entry.strip_prefix(self.name())?.strip_prefix(" = ")?.parse().ok()
    }
}

impl Knobs {
    pub(crate) fn setting(&self, setting: Setting) -> Option<u64> {
        self.buggify_points().iter().find_map(|entry| setting.value_in(entry))
    }

    /// Returns by how much the failure timeout lengthens the waits of the failure detectors.
    #[cfg(madsim)]
    pub(crate) fn detection_factor(&self) -> u32 {
        let timeout_us = self.setting(Setting::FailureTimeoutMs).unwrap_or(0) * 1_000;
        timeout_us.div_ceil(5 * self.heartbeat_us).max(1) as u32
    }

    pub(crate) fn set(&mut self, setting: Setting, value: u64) {
        assert_eq!(self.setting(setting), None, "a setting is set once");
        self.enable(format!("{} = {value}", setting.name()));
    }
}
