//! Gives each seed of the swarm a subject, in addition to its replication mode. The run gets the
//! subject's workloads, the settings that they need, and faults at its probes.
//!
//! Independent draws would combine these too seldom. Any 30 consecutive seeds pair each subject with
//! each mode, on both Paxos and Raft.

use std::time::Duration;

use evenkeel_core::probes::Probe;

use super::families::{self, Family};
use super::{NamedWorkload, Plan, Planned, Replication, Trigger};
use crate::environment::fault::{Fault, KillMode, LinkFaults, NodeIndex, PartitionKind};
use crate::random::Random;

/// How many of its drawn faults a run keeps, and the probability of each trigger in parts per million.
const INTENSITIES: [(usize, u32); 5] =
    [(1, 300_000), (2, 1_000_000), (6, 500_000), (10, 1_000_000), (usize::MAX, 500_000)];
/// Without faults, the cluster has its leaders, keyspaces and first keys by this time.
const START_MS: u64 = 2_500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Elections,
    Transactions,
    Splits,
    Storage,
    Rebalancer,
}

impl Subject {
    pub(super) fn of(seed: u64) -> Subject {
        use Subject::{Elections, Rebalancer, Splits, Storage, Transactions};
        [Elections, Transactions, Splits, Storage, Rebalancer][(seed % 5) as usize]
    }

    pub(super) fn node_count(self, drawn: usize, random: &Random) -> usize {
        match self {
            Subject::Rebalancer => drawn.max(*random.child("subject").pick(&[4, 5, 5, 6])),
            Subject::Elections => drawn.max(3),
            _ => drawn,
        }
    }

    /// Returns whether a scenario file may replace the nodes and the faults at fixed times.
    pub(super) fn allows_scenario_files(self) -> bool {
        self != Subject::Rebalancer
    }

    pub(super) fn apply(self, mode: Replication, mut plan: Plan) -> Plan {
        let mut random = Random::new(plan.seed, "subject");
        self.configure(&mut plan, &mut random);
        if mode == Replication::PrimaryReplica && !plan.knobs.redirect {
            plan.knobs =
                plan.knobs.with_workloads(&[NamedWorkload::Appends, NamedWorkload::Tracking]);
            if Random::new(plan.seed, "leases").coin() {
                plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::Leases]);
            }
            if Random::new(plan.seed, "cached-bank").coin() {
                plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::CachedBank]);
            }
            let mut random = Random::new(plan.seed, "cached-collections");
            if random.coin() {
                plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::CachedCollections]);
                if random.coin() {
                    plan.knobs.enable("node/key-by-key".to_owned());
                }
            }
        }
        if plan.faults.is_empty() {
            return plan;
        }
        // Under many faults most clients wait, and one recovery hides the mistakes of another.
        let (timed_count, trigger_ppm) = *random.pick(&INTENSITIES);
        if timed_count != usize::MAX {
            random.shuffle(&mut plan.faults);
            plan.faults.retain(|it| Duration::from_millis(START_MS) <= it.at || is_rare(&it.fault));
            plan.faults.sort_by_key(|planned| !is_rare(&planned.fault));
            plan.faults.truncate(timed_count);
        }
        plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::Stalls]);
        if Random::new(plan.seed, "long-work").below(4) == 0 {
            plan.knobs = plan.knobs.with_workloads(&[NamedWorkload::LongWork]);
        }
        self.add_timed_faults(&mut plan, &mut random);
        for (area, count) in self.areas().iter().chain(areas_of(mode)) {
            let probes = Vec::from_iter(Probe::ALL.iter().filter(|it| it.name().starts_with(area)));
            let count = (0..*count).filter(|_| random.chance_ppm(trigger_ppm)).count();
            (0..count).for_each(|_| add_trigger(&mut plan, **random.pick(&probes), &mut random));
        }
        plan.faults.sort_by_key(|planned| planned.at);
        plan
    }

    /// Returns prefixes of the names of probes, each with its number of triggers.
    fn areas(self) -> &'static [(&'static str, usize)] {
        match self {
            Subject::Elections => {
                &[("consensus/", 6), ("consensus/elect", 4), ("raft/", 3), ("paxos/", 1)]
            }
            Subject::Transactions => &[("transaction/", 7), ("transaction/all-prepared", 2)],
            Subject::Splits => &[("split/", 4), ("split/keys-", 3), ("transaction/", 1)],
            Subject::Storage => &[("storage/", 6), ("chunks/", 3)],
            Subject::Rebalancer => &[("rebalancer/", 3), ("consensus/voter-change", 2)],
        }
    }

    fn configure(self, plan: &mut Plan, random: &mut Random) {
        use NamedWorkload::{Appends, Bank, Bursts, PaxosKeyspaces, Queues, Rebalancer, Splits};
        plan.duration = plan.duration.max(Duration::from_secs(12));
        let knobs = &mut plan.knobs;
        let workloads: &[NamedWorkload] = match self {
            Subject::Elections => &[Bursts],
            Subject::Transactions => &[Bursts, Bank, Appends],
            Subject::Splits => &[Bursts, Bank, Appends, Splits, PaxosKeyspaces],
            Subject::Storage if knobs.log_size_max != 0 => &[Bursts],
            Subject::Storage => &[Bursts, Queues],
            Subject::Rebalancer => &[Bursts, Rebalancer],
        };
        if workloads.contains(&Bank) || workloads.contains(&Queues) {
            (knobs.redirect, knobs.memory_bytes) = (false, knobs.memory_bytes.max(64 << 10));
        }
        if matches!(self, Subject::Splits | Subject::Rebalancer) {
            knobs.log_size_max = 0;
        }
        if self != Subject::Storage {
            // The time of the run goes to the subject's clients.
            plan.think = plan.think.max(Duration::from_millis(10));
            knobs.shard_count = knobs.shard_count.max(4);
            knobs.padding = knobs.padding.min(2_000);
        }
        // Snapshots and checkpoints then happen in the middle of the subject's protocol.
        if random.coin() {
            (knobs.history, knobs.retained) = (0, 16);
            knobs.enable("engine/short-replay".to_owned());
        }
        if matches!(self, Subject::Transactions | Subject::Storage) && random.coin() {
            knobs.enable("node/key-by-key".to_owned());
        }
        *knobs = knobs.clone().with_workloads(workloads);
    }

    /// Adds the faults after which the subject's recovery begins.
    fn add_timed_faults(self, plan: &mut Plan, random: &mut Random) {
        let link = LinkFaults { duplicate_ppm: 200_000, ..plan.knobs.link };
        let mut faults = vec![Fault::Network { weather: link, lasts: Duration::from_secs(1) }];
        let mut nodes = Vec::from_iter(0..plan.node_count);
        random.shuffle(&mut nodes);
        if let [one, other, _, ..] = nodes[..] {
            degrade_link(plan, (one, other), random);
        }
        match self {
            // A leader that cannot send keeps appending, so its log diverges.
            Subject::Elections => {
                faults.extend(nodes.iter().take(3).map(|node| Fault::Partition {
                    cut: PartitionKind::Mute(*node),
                    lasts: Duration::from_micros(plan.knobs.heartbeat_us * random.between(8, 24)),
                }))
            }
            // These outages outlast the delay, and may overlap.
            Subject::Rebalancer => {
                faults.extend(nodes.iter().take(2).map(|&node| Fault::Kill {
                    node,
                    death: KillMode::Process,
                    down: Duration::from_millis(random.between(3_000, 9_000)),
                    again: None,
                }));
                let decisions = [Family::Drains, Family::Moves, Family::Transfers];
                faults.extend(decisions.map(|it| families::draw_survivable(plan, it, random)));
            }
            _ => (),
        }
        for fault in faults {
            plan.faults.push(Planned { at: draw_time(plan, random), fault });
        }
    }
}

/// Returns whether so few runs allow a fault that one which has drawn it should keep it.
fn is_rare(fault: &Fault) -> bool {
    matches!(fault, Fault::FlushLies { .. } | Fault::Readmit { .. } | Fault::NewAddresses { .. })
}

/// One bad link leaves every quorum intact, so it can outlast all timeouts under full load. It breaks, or
/// slows down so gradually that its connection stays open.
fn degrade_link(plan: &mut Plan, (from, to): (NodeIndex, NodeIndex), random: &mut Random) {
    let (at, lasts) =
        (draw_time(plan, random) * 2 / 3, Duration::from_millis(random.between(3_000, 4_500)));
    let slowdown = |step: u32| Planned {
        at: at + step * Duration::from_millis(200),
        fault: Fault::SlowLink { from, to, latency: Duration::from_millis(450), lasts },
    };
    match random.below(3) {
        0 => plan.faults.push(Planned {
            at,
            fault: Fault::Partition { cut: PartitionKind::Pair(from, to), lasts },
        }),
        draw if draw == 1 || plan.knobs.has_workload(NamedWorkload::Tracking) => {
            plan.faults.extend((0..6).map(slowdown))
        }
        _ => (),
    }
}

fn areas_of(mode: Replication) -> &'static [(&'static str, usize)] {
    match mode {
        Replication::Paxos => &[("consensus/", 2), ("storage/", 1)],
        Replication::PrimaryReplica => &[
            ("primary-replica/", 3),
            ("primary-replica/in-sync", 2),
            ("tracking/", 1),
            ("leases/", 1),
        ],
        Replication::MultiMaster => &[("multi-master/", 4)],
    }
}

fn add_trigger(plan: &mut Plan, probe: Probe, random: &mut Random) {
    let fault = families::draw_triggered(plan, random);
    // At once, or while the messages and the flush that follow the probe are under way.
    let round_trip_us = 2 * plan.knobs.link.latency_us + 500 * u64::from(plan.knobs.disk_slowness);
    let delay =
        Duration::from_micros(if random.coin() { 0 } else { random.below(2 * round_trip_us) });
    if plan.faults.iter().all(|planned| planned.fault != fault) {
        plan.knobs.add_trigger(&fault, Trigger { probe, delay });
        plan.faults.push(Planned { at: draw_time(plan, random), fault });
    }
}

fn draw_time(plan: &Plan, random: &mut Random) -> Duration {
    Duration::from_millis(random.between(START_MS, plan.duration.as_millis() as u64 * 3 / 4))
}
