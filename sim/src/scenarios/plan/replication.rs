//! Gives each replication mode its share of the swarm.

use std::time::Duration;

use super::{Knobs, NamedWorkload, Plan, Scenario};
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::scenarios::file::ScenarioFile;

/// The scenario files whose faults half of a mode's seeds use, with the knobs of the seed.
const PRIMARY_REPLICA_FILES: &[&str] = &[
    include_str!("../../../scenarios/crash-after-handover.yaml"),
    include_str!("../../../scenarios/drain-in-partition.yaml"),
    include_str!("../../../scenarios/lease-voters-changed.yaml"),
    include_str!("../../../scenarios/lost-batches.yaml"),
    include_str!("../../../scenarios/primary-failover.yaml"),
    include_str!("../../../scenarios/primary-partitioned.yaml"),
    include_str!("../../../scenarios/multi-master-moves.yaml"),
];
const MULTI_MASTER_FILES: &[&str] = &[
    include_str!("../../../scenarios/multi-master-clock-skew.yaml"),
    include_str!("../../../scenarios/multi-master-long-absence.yaml"),
    include_str!("../../../scenarios/multi-master-lost-disk.yaml"),
    include_str!("../../../scenarios/multi-master-moves.yaml"),
    include_str!("../../../scenarios/multi-master-split-brain.yaml"),
];

/// The replication mode that a run concentrates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// `default` and other Paxos keyspaces.
    Paxos,
    /// `shared` and other primary-replica keyspaces.
    PrimaryReplica,
    /// Multi-master keyspaces.
    MultiMaster,
}

impl Replication {
    /// All modes, with their names in commands.
    pub const ALL: &[(&str, Replication)] = &[
        ("multi-master", Replication::MultiMaster),
        ("paxos", Replication::Paxos),
        ("primary-replica", Replication::PrimaryReplica),
    ];

    /// Returns the plan that the seed and the scenario of `plan` have in this mode.
    pub fn apply(self, plan: Plan) -> Plan {
        match (plan.scenario, self) {
            (Scenario::Swarm, _) => self.swarm_plan(plan.seed),
            (_, Replication::Paxos) => plan,
            _ => self.with_workloads(plan),
        }
    }

    /// Returns the workload that sends every command to a keyspace of this mode.
    pub(crate) fn commands(self) -> NamedWorkload {
        match self {
            Replication::Paxos => NamedWorkload::PaxosCommands,
            Replication::PrimaryReplica => NamedWorkload::PrimaryReplicaCommands,
            Replication::MultiMaster => NamedWorkload::MultiMasterCommands,
        }
    }

    pub(super) fn of_seed(seed: u64) -> Replication {
        Replication::ALL[(seed % Replication::ALL.len() as u64) as usize].1
    }

    pub(super) fn swarm_plan(self, seed: u64) -> Plan {
        let mut plan = super::draw(seed, Scenario::Swarm, self);
        let mut random = Random::new(seed, "replication");
        let is_scripted =
            !super::scripts(plan.scenario, &mut Random::new(seed, "plan").child("theme"))
                .is_empty();
        let files = match self {
            Replication::Paxos if is_scripted || plan.knobs.flushes => return plan,
            Replication::Paxos => &[],
            Replication::PrimaryReplica => PRIMARY_REPLICA_FILES,
            Replication::MultiMaster => MULTI_MASTER_FILES,
        };
        if !files.is_empty() {
            // `default` keeps a light load, which shares the log and the links.
            (plan.client_count, plan.think) = (2, plan.think.max(Duration::from_millis(40)));
            if random.coin() {
                let file = ScenarioFile::parse("swarm", random.pick::<&str>(files));
                plan = with_faults_of(
                    plan,
                    file.and_then(|it| it.plan(seed)).expect("the file is valid"),
                );
            }
        }
        // Filling the memory of a durable keyspace takes much longer than the rest of a run.
        if plan.knobs.log_size_max != 0
            || self == Replication::PrimaryReplica
            || random.below(16) == 0
        {
            plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::Capacity]);
        }
        self.with_workloads(plan)
    }

    fn with_workloads(self, mut plan: Plan) -> Plan {
        let workload = match self {
            Replication::Paxos => NamedWorkload::PaxosKeyspaces,
            Replication::PrimaryReplica => NamedWorkload::PrimaryReplica,
            Replication::MultiMaster => {
                // After a lost flush, a node may use a version number for a second write.
                plan.faults.retain(|it| !matches!(it.fault, Fault::LostFlush { .. }));
                NamedWorkload::MultiMaster
            }
        };
        let knobs = Knobs { flushes: false, ..plan.knobs };
        Plan { knobs: knobs.with_workloads(&[workload, self.commands()]), ..plan }
    }
}

impl Plan {
    /// Returns this plan with Raft in place of Paxos.
    #[must_use]
    pub fn on_raft(mut self) -> Plan {
        // Only a replica that lacks entries reaches a quorum there, so Raft must wait for the end.
        if let Some(file) = self.written.as_mut().filter(|it| it.name == "constrained-election") {
            file.promises = Default::default();
        }
        Plan { knobs: self.knobs.with_workloads(&[NamedWorkload::Raft]), ..self }
    }
}

fn with_faults_of(plan: Plan, file: Plan) -> Plan {
    let Plan { node_count, victim, duration, clocks, faults, knobs, .. } = file;
    // The times in a file assume the usual timeouts and disks.
    let Knobs { heartbeat_us, disk_slowness, .. } = knobs;
    let knobs = Knobs { heartbeat_us, disk_slowness, ..plan.knobs };
    Plan { node_count, victim, duration, clocks, faults, knobs, ..plan }
}
