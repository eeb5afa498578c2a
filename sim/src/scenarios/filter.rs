//! Implements `--faults` and `--mode`, which reduce the plan of a seed.
//!
//! **Invariant.** Nothing is redrawn. The remaining faults hit the same nodes at the same times, so
//! a seed that still fails shows which faults its failure needs.

use std::time::Duration;

use super::plan::Plan;
use crate::environment::fault::{Fault, LinkFaults};

/// A category of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultCategory {
    /// Processes and machines that are killed, paused or slow.
    Crash,
    /// Links and addresses.
    Network,
    /// Clocks that jump, drift or stop.
    Clock,
    /// Disks that are slow, full, faulty or swapped.
    Disk,
    /// Admin commands.
    Operator,
    /// Fault scripts of any kind.
    Script,
}

/// The feature that clients exercise. An unfiltered run mixes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Multi-Paxos, with every request served by the leader.
    Paxos,
    /// Multi-Paxos, with reads served by any replica within the staleness bound.
    Replica,
    /// The `cache` keyspace with its disk tier.
    Cache,
}

/// Command-line names of the categories. Names of the same category are adjacent.
pub const FAULT_CATEGORIES: &[(&str, FaultCategory)] = &[
    ("crash", FaultCategory::Crash),
    ("network", FaultCategory::Network),
    ("partition", FaultCategory::Network),
    ("clock", FaultCategory::Clock),
    ("skew", FaultCategory::Clock),
    ("disk", FaultCategory::Disk),
    ("operator", FaultCategory::Operator),
    ("script", FaultCategory::Script),
];

/// Command-line names of the modes.
pub const MODES: &[(&str, Mode)] =
    &[("paxos", Mode::Paxos), ("replica", Mode::Replica), ("cache", Mode::Cache)];

/// Staleness bound for replica reads if the plan has no replica readers of its own.
const STALENESS: Duration = Duration::from_millis(300);

/// A filter on a plan. The default changes nothing.
#[derive(Debug, Clone, Default)]
pub struct PlanFilter {
    /// Keep only the faults of these categories.
    pub faults: Option<Vec<FaultCategory>>,
    /// Exercise only this feature.
    pub mode: Option<Mode>,
}

/// Looks up a value by its command-line name.
///
/// # Errors
/// The name is unknown; the error lists the valid names.
pub fn named<T: Copy>(all: &[(&str, T)], name: &str) -> Result<T, String> {
    let found = all.iter().find(|(other, _)| *other == name).map(|(_, one)| *one);
    found.ok_or_else(|| {
        let names: Vec<_> = all.iter().map(|(name, _)| *name).collect();
        format!("`{name}` is not one of {}", names.join(", "))
    })
}

impl PlanFilter {
    /// Removes everything from `plan` that the filter excludes.
    pub fn narrow(&self, plan: &mut Plan) {
        if let Some(wanted) = &self.faults {
            plan.faults.retain(|planned| wanted.contains(&category(&planned.fault)));
            if !wanted.contains(&FaultCategory::Network) {
                plan.knobs.link = LinkFaults::default();
            }
            if !wanted.contains(&FaultCategory::Clock) {
                plan.clocks.fill((0, 0));
            }
            if !wanted.contains(&FaultCategory::Disk) {
                plan.knobs.disk_slowness = 1;
            }
        }
        let knobs = &mut plan.knobs;
        match self.mode {
            None => (),
            Some(Mode::Paxos) => (knobs.replica_readers, knobs.cache_disk) = (0, false),
            Some(Mode::Replica) => {
                if knobs.replica_readers == 0 {
                    knobs.replica_staleness = STALENESS;
                }
                (knobs.replica_readers, knobs.cache_disk) = (plan.client_count, false);
            }
            Some(Mode::Cache) => {
                (knobs.replica_readers, knobs.cache_disk) = (0, true);
                plan.client_count = 1;
            }
        }
    }
}

fn category(fault: &Fault) -> FaultCategory {
    match fault {
        Fault::Kill { .. }
        | Fault::KillLeader { .. }
        | Fault::KillAll { .. }
        | Fault::Pause { .. }
        | Fault::PauseLeader { .. }
        | Fault::Terminate { .. }
        | Fault::TerminateLeader { .. }
        | Fault::SlowProcessor { .. }
        | Fault::Suspend { .. }
        | Fault::SuspendLeader { .. } => FaultCategory::Crash,
        Fault::Partition { .. }
        | Fault::Swizzle { .. }
        | Fault::SlowLink { .. }
        | Fault::IsolateLeader { .. }
        | Fault::Network { .. }
        | Fault::Reset { .. }
        | Fault::Names { .. }
        | Fault::NewAddress { .. }
        | Fault::NewAddresses { .. } => FaultCategory::Network,
        Fault::ClockJump { .. } | Fault::ClockDrift { .. } | Fault::ClockFreeze { .. } => {
            FaultCategory::Clock
        }
        Fault::Wipe { .. }
        | Fault::DiskSlow { .. }
        | Fault::DiskStall { .. }
        | Fault::DiskErrors { .. }
        | Fault::BadReads { .. }
        | Fault::LostFlush { .. }
        | Fault::DiskFull { .. }
        | Fault::Rot { .. }
        | Fault::SwapDisks { .. } => FaultCategory::Disk,
        Fault::TransferLeader { .. }
        | Fault::MoveShard { .. }
        | Fault::Drain { .. }
        | Fault::Readmit { .. }
        | Fault::CutClients
        | Fault::Backup => FaultCategory::Operator,
        Fault::Script { .. } => FaultCategory::Script,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::plan::{Scenario, plan};

    /// Filtering a plan by each category in turn yields exactly its original faults.
    #[test]
    fn filtering_does_not_change_the_remaining_faults() {
        let mut categories: Vec<FaultCategory> =
            FAULT_CATEGORIES.iter().map(|(_, category)| *category).collect();
        categories.dedup();
        let mut counts = vec![0; categories.len()];
        for seed in 1..=100 {
            let whole = plan(seed, Scenario::Swarm);
            let mut parts = Vec::new();
            for (count, category) in counts.iter_mut().zip(&categories) {
                let mut narrowed = whole.clone();
                PlanFilter { faults: Some(vec![*category]), mode: None }.narrow(&mut narrowed);
                *count += narrowed.faults.len();
                parts.extend(narrowed.faults);
            }
            parts.sort_by_key(|planned| planned.at);
            assert_eq!(parts.len(), whole.faults.len(), "seed {seed}");
            assert!(whole.faults.iter().all(|planned| parts.contains(planned)), "seed {seed}");
        }
        assert!(counts.iter().all(|count| 0 < *count), "{counts:?}");
    }

    #[test]
    fn a_mode_overrides_the_drawn_knobs() {
        for seed in 1..=50 {
            let narrowed = |mode| {
                let mut plan = plan(seed, Scenario::Swarm);
                PlanFilter { faults: None, mode: Some(mode) }.narrow(&mut plan);
                (plan.knobs.replica_readers, plan.knobs.cache_disk, plan.client_count)
            };
            assert!(matches!(narrowed(Mode::Paxos), (0, false, _)));
            assert!(
                matches!(narrowed(Mode::Replica), (readers, false, clients) if readers == clients)
            );
            assert_eq!(narrowed(Mode::Cache), (0, true, 1));
        }
        assert_eq!(named(MODES, "cache"), Ok(Mode::Cache));
        assert_eq!(
            named(MODES, "raft"),
            Err("`raft` is not one of paxos, replica, cache".to_owned())
        );
    }
}
