//! Numeric settings of a run that `Knobs` has no field for. Like the named workloads, they are stored in
//! its list of buggify points, as `NAME = VALUE`.

use std::ops::RangeInclusive;

use evenkeel_core::placement::catalog::{VERSION_FIRST, VERSION_SUPPORTED};
use evenkeel_core::placement::servers::MEMBER_COUNT_MAX;

use super::{Knobs, Plan};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Setting {
    /// The number of voters that an operator gives each shard of `default` at the start.
    Voters,
    /// The cluster version of the first map. The nodes raise it to 6, and an operator further during the run.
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
    /// The nodes are the members of servers that have this many each.
    Members,
    /// Until healing, a server has this many at every second start.
    MembersAfterRestart,
}

impl Setting {
    const ALL: [Setting; 10] = [
        Setting::Voters,
        Setting::ClusterVersion,
        Setting::ClientsTimes,
        Setting::PatienceMs,
        Setting::MemoryPoolKib,
        Setting::FailureTimeoutMs,
        Setting::ZoneLatencyMs,
        Setting::ZoneOutageS,
        Setting::Members,
        Setting::MembersAfterRestart,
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
            Setting::Members => "members",
            Setting::MembersAfterRestart => "members_after_restart",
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
            Setting::Members => 2..=node_count.min(MEMBER_COUNT_MAX.into()) as u64,
            Setting::MembersAfterRestart => 1..=node_count.min(MEMBER_COUNT_MAX.into()) as u64 - 1,
        }
    }

    pub(super) fn is_entry(entry: &str) -> bool {
        Setting::ALL.iter().any(|setting| setting.value_in(entry).is_some())
    }

    fn value_in(self, entry: &str) -> Option<u64> {
        entry.strip_prefix(self.name())?.strip_prefix(" = ")?.parse().ok()
    }
}

impl Plan {
    /// Returns the number of processes, which is that of the nodes without `Setting::Members`.
    pub(crate) fn server_count(&self) -> usize {
        self.node_count / self.knobs.setting(Setting::Members).unwrap_or(1) as usize
    }

    /// Checks that the settings for members fit the nodes and each other.
    pub(crate) fn check_members(&self) -> Result<(), String> {
        let count = self.knobs.setting(Setting::Members).unwrap_or(1);
        if self.server_count() * count as usize != self.node_count {
            return Err(format!("`nodes` must be a multiple of `members`, which is {count}"));
        }
        match self.knobs.setting(Setting::MembersAfterRestart) {
            Some(later) if count <= later => {
                Err("`members_after_restart` must be less than `members`".to_owned())
            }
            _ => Ok(()),
        }
    }
}

impl Knobs {
    pub(crate) fn setting(&self, setting: Setting) -> Option<u64> {
        self.buggify.iter().find_map(|entry| setting.value_in(entry))
    }

    /// Returns whether Paxos, Raft and primary-replica keyspaces must look like one Redis, whatever their shards.
    #[cfg(madsim)]
    pub(crate) fn promises_one_redis(&self) -> bool {
        !self.redirect && self.setting(Setting::ClusterVersion).is_none()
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
