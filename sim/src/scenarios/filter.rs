//! What a person wants to look at: `--faults` and `--mode` narrow the world of a seed.
//!
//! **Invariant.** Nothing is drawn anew: what stays happens to the same nodes at the same time, so that a seed
//! that still fails has shown what its failure needs.

use std::time::Duration;

use super::plan::Plan;
use crate::environment::fault::{Fault, LinkWeather};

/// Faults of one origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Processes and machines that end, stand still or are late.
    Crash,
    /// Links and addresses.
    Network,
    /// Clocks that jump, drift or stand.
    Clock,
    /// Disks that are slow, full, wrong, or another's.
    Disk,
    /// What operators do.
    Operator,
    /// Scripts of several steps, of whatever kind.
    Series,
}

/// What clients rely on. Worlds mix these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Multi-Paxos, and every request goes by its leader.
    Paxos,
    /// The same, and whichever node is asked answers reads itself, as old as it may.
    Replica,
    /// Values that memory has no room for go to a disk that may forget them.
    Cache,
}

/// For command lines; names of the same one stand together.
pub const ORIGINS: &[(&str, Origin)] = &[
    ("crash", Origin::Crash),
    ("network", Origin::Network),
    ("partition", Origin::Network),
    ("clock", Origin::Clock),
    ("skew", Origin::Clock),
    ("disk", Origin::Disk),
    ("operator", Origin::Operator),
    ("series", Origin::Series),
];

/// For command lines.
pub const MODES: &[(&str, Mode)] =
    &[("paxos", Mode::Paxos), ("replica", Mode::Replica), ("cache", Mode::Cache)];

/// What clients are told as replicas may be so old, in a world that has not drawn anything about it.
const STALENESS: Duration = Duration::from_millis(300);

/// What was asked for; nothing changes nothing.
#[derive(Debug, Clone, Default)]
pub struct Focus {
    /// Only these.
    pub faults: Option<Vec<Origin>>,
    /// Only this.
    pub mode: Option<Mode>,
}

/// One of these by its name.
///
/// # Errors
/// The names there are.
pub fn named<T: Copy>(all: &[(&str, T)], name: &str) -> Result<T, String> {
    let found = all.iter().find(|(other, _)| *other == name).map(|(_, one)| *one);
    found.ok_or_else(|| {
        let names: Vec<_> = all.iter().map(|(name, _)| *name).collect();
        format!("`{name}` is none of {}", names.join(", "))
    })
}

impl Focus {
    /// Takes from a plan what nobody wants to look at.
    pub fn narrow(&self, plan: &mut Plan) {
        if let Some(wanted) = &self.faults {
            plan.faults.retain(|planned| wanted.contains(&origin(&planned.fault)));
            if !wanted.contains(&Origin::Network) {
                plan.knobs.link = LinkWeather::default();
            }
            if !wanted.contains(&Origin::Clock) {
                plan.clocks.fill((0, 0));
            }
            if !wanted.contains(&Origin::Disk) {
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

fn origin(fault: &Fault) -> Origin {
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
        | Fault::SuspendLeader { .. } => Origin::Crash,
        Fault::Partition { .. }
        | Fault::Swizzle { .. }
        | Fault::SlowLink { .. }
        | Fault::IsolateLeader { .. }
        | Fault::Network { .. }
        | Fault::Reset { .. }
        | Fault::Names { .. }
        | Fault::NewAddress { .. }
        | Fault::NewAddresses { .. } => Origin::Network,
        Fault::ClockJump { .. } | Fault::ClockDrift { .. } | Fault::ClockFreeze { .. } => {
            Origin::Clock
        }
        Fault::Wipe { .. }
        | Fault::DiskSlow { .. }
        | Fault::DiskStall { .. }
        | Fault::DiskErrors { .. }
        | Fault::DiskLies { .. }
        | Fault::FlushLies { .. }
        | Fault::DiskFull { .. }
        | Fault::Rot { .. }
        | Fault::SwapDisks { .. } => Origin::Disk,
        Fault::TransferLeader { .. }
        | Fault::MoveShard { .. }
        | Fault::Drain { .. }
        | Fault::Readmit { .. }
        | Fault::CutClients
        | Fault::Backup => Origin::Operator,
        Fault::Series { .. } => Origin::Series,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::plan::{Scenario, plan};

    /// Goal: what stays is what was there, and nothing else. Method: a hundred plans, each narrowed to each
    /// origin; together they must make the whole.
    #[test]
    fn faults_stay_as_they_were() {
        let mut origins: Vec<Origin> = ORIGINS.iter().map(|(_, origin)| *origin).collect();
        origins.dedup();
        let mut counts = vec![0; origins.len()];
        for seed in 1..=100 {
            let whole = plan(seed, Scenario::Swarm);
            let mut parts = Vec::new();
            for (count, origin) in counts.iter_mut().zip(&origins) {
                let mut narrowed = whole.clone();
                Focus { faults: Some(vec![*origin]), mode: None }.narrow(&mut narrowed);
                *count += narrowed.faults.len();
                parts.extend(narrowed.faults);
            }
            parts.sort_by_key(|planned| planned.at);
            assert_eq!(parts.len(), whole.faults.len(), "seed {seed}");
            assert!(whole.faults.iter().all(|planned| parts.contains(planned)), "seed {seed}");
        }
        assert!(counts.iter().all(|count| 0 < *count), "{counts:?}");
    }

    /// Goal: each mode is what its clients get, whatever the seed had drawn.
    #[test]
    fn modes_decide_what_clients_rely_on() {
        for seed in 1..=50 {
            let narrowed = |mode| {
                let mut plan = plan(seed, Scenario::Swarm);
                Focus { faults: None, mode: Some(mode) }.narrow(&mut plan);
                (plan.knobs.replica_readers, plan.knobs.cache_disk, plan.client_count)
            };
            assert!(matches!(narrowed(Mode::Paxos), (0, false, _)));
            assert!(
                matches!(narrowed(Mode::Replica), (readers, false, clients) if readers == clients)
            );
            assert_eq!(narrowed(Mode::Cache), (0, true, 1));
        }
        assert_eq!(named(MODES, "cache"), Ok(Mode::Cache));
        assert_eq!(named(MODES, "raft"), Err("`raft` is none of paxos, replica, cache".to_owned()));
    }
}
