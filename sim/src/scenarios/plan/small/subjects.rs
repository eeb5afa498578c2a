//! The features that share the small seeds, their workloads, the probes that each reaches, and what the rare probes
//! need. A new probe joins through its area. It needs a row of `NEEDS` only if `cargo sim` reports that it is
//! never reached.

use std::time::Duration;

use evenkeel_core::probes::Probe;

use self::Need::{
    Cause, ColdValues, Corruption, Knob, MainClients, Paxos, PlannedStops, Shards, ShortLog,
    SmallLog, SmallSteps, Sometimes, SpareNode, Workload,
};
use super::super::NamedWorkload::{
    Bank, CachedBank, Capacity, Commands, DurableLeases, Eviction, Gossip, Instants, Leases,
    ManyKeys, MergingTypes, MultiMaster, MultiMasterCommands, Notifications, Orderings,
    PaxosCommands, PaxosKeyspaces, PrimaryReplica, PrimaryReplicaCommands, PubSub, Queues, Raft,
    Rebalancer, RedisPort, Refills, Resharding, Sequences, Splits, Tracking, Transfers,
    TypedClients, WarmRestart, Zones,
};
use super::super::families::Family;
use super::super::{NamedWorkload, ObjectKind, Plan, Planned, Replication};
use crate::environment::disk::image::Rot;
use crate::environment::fault::{Fault, KillMode};
use crate::random::Random;

pub(super) struct Feature {
    pub(super) name: &'static str,
    /// Its weight among the features.
    share: u32,
    subjects: &'static [Subject],
}

/// One way to exercise a feature.
pub(super) struct Subject {
    mode: Replication,
    /// Prefixes of the names of its probes. Of the subjects for a probe, those with the longest are used.
    probes: &'static str,
    needs: &'static [Need],
}

/// A part of a plan.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Need {
    Workload(NamedWorkload),
    /// The main clients are busy.
    MainClients,
    /// The knob with this name enables a workload.
    Knob(&'static str),
    /// `default` has several shards.
    Shards,
    /// A node has no replica of some shards.
    SpareNode,
    /// The second kind of fault.
    Cause(Family),
    Paxos,
    /// Followers soon need snapshots, and checkpoints are frequent.
    ShortLog,
    /// Large values fill a log of limited size.
    SmallLog,
    /// Values and keys are read from disk.
    ColdValues,
    /// Small data is handled like large data.
    SmallSteps,
    /// A node restarts with a corrupt log.
    Corruption,
    /// Chains of faults end with a planned stop of several nodes.
    PlannedStops,
    /// One run in this many has the part.
    Sometimes(u64, &'static Need),
}

const TYPED: Need = Sometimes(3, &Workload(TypedClients));
const REDIRECT: Need = Sometimes(8, &Knob("redirect"));
const CONSENSUS: &str = "consensus/ paxos/ raft/";
const RESHARDING: &str = "resharding/ primary-replica/";
const CACHE_TRANSACTIONS: &str = "primary-replica/ primary-replica/table- primary-replica/keys- primary-replica/co \
    primary-replica/marked- primary-replica/locked- primary-replica/receipt-";

const fn durable(probes: &'static str, needs: &'static [Need]) -> Subject {
    Subject { mode: Replication::Paxos, probes, needs }
}

const fn cached(probes: &'static str, needs: &'static [Need]) -> Subject {
    Subject { mode: Replication::PrimaryReplica, probes, needs }
}

const fn multi_master(probes: &'static str, needs: &'static [Need]) -> Subject {
    Subject { mode: Replication::MultiMaster, probes, needs }
}

const fn feature(name: &'static str, share: u32, subjects: &'static [Subject]) -> Feature {
    Feature { name, share, subjects }
}

#[rustfmt::skip]
pub(super) const FEATURES: &[Feature] = &[
    feature("consensus", 4, &[
        durable(CONSENSUS, &[MainClients, TYPED, REDIRECT]),
        durable("consensus/ paxos/ raft/ consensus/batch- consensus/writes-",
            &[Workload(Commands), Sometimes(3, &Knob("ranges")), REDIRECT]),
        durable(CONSENSUS, &[Workload(PaxosKeyspaces), TYPED, REDIRECT]),
        durable("consensus/ paxos/ raft/ storage/", &[Knob("flushes")]),
    ]),
    feature("recovery", 4, &[
        durable("storage/ storage/write-", &[MainClients, TYPED, REDIRECT]),
        durable("storage/", &[Workload(Commands), Sometimes(3, &Knob("ranges"))]),
        durable("storage/", &[Workload(PaxosKeyspaces)]),
        durable("storage/", &[Workload(ManyKeys), ShortLog]),
    ]),
    feature("corruption", 2, &[
        durable("storage/ storage/damaged-", &[MainClients, Corruption, Sometimes(2, &Knob("scrub"))]),
        durable("storage/", &[Workload(Commands), Corruption, ShortLog]),
    ]),
    feature("membership", 2, &[
        durable("consensus/ storage/", &[Workload(PaxosKeyspaces), SpareNode, Cause(Family::Readmissions)]),
        cached("primary-replica/", &[Workload(PrimaryReplica), SpareNode, Cause(Family::Readmissions)]),
        multi_master("multi-master/", &[Workload(MultiMaster), SpareNode, Cause(Family::Readmissions)]),
    ]),
    feature("spill", 3, &[
        durable("storage/ storage/expiring-", &[Knob("timed_keys"), ColdValues, ShortLog]),
        durable("storage/ transaction/", &[Workload(Commands), Shards, ColdValues, ShortLog]),
        multi_master("multi-master/", &[Workload(MultiMasterCommands), ColdValues, ShortLog]),
    ]),
    feature("disk-tier", 2, &[durable("storage/", &[Knob("cache_disk")])]),
    feature("eviction", 3, &[
        durable("eviction/", &[Workload(Eviction)]),
        cached("primary-replica/", &[Workload(PrimaryReplicaCommands), Workload(Capacity)]),
    ]),
    feature("transactions", 3, &[
        durable("transaction/ chunks/ storage/", &[Workload(Commands), Shards]),
        durable("transaction/ transaction/intent- transaction/reply-", &[Workload(Bank), Shards]),
    ]),
    feature("splits", 2, &[
        durable("transaction/ split/ split/transaction-", &[Workload(Bank), Workload(Splits)]),
        durable("split/", &[Workload(PaxosKeyspaces), Workload(Splits), TYPED]),
        durable("split/", &[Workload(PaxosCommands), Workload(Splits)]),
    ]),
    feature("collections", 3, &[
        durable("chunks/ chunks/sta chunks/large- storage/", &[Workload(Queues), Shards]),
        durable("consensus/ storage/",
            &[Workload(Refills), Sometimes(2, &Workload(Commands)), Sometimes(2, &Workload(Orderings))]),
        durable("consensus/ storage/", &[Workload(Transfers), SmallSteps]),
        durable("consensus/ storage/", &[Workload(Instants), Sometimes(2, &SmallSteps)]),
        durable("consensus/ storage/", &[Workload(Sequences), Sometimes(2, &SmallSteps)]),
        cached("primary-replica/", &[Workload(Refills), Workload(Transfers), Sometimes(2, &SmallSteps)]),
    ]),
    feature("messages", 2, &[
        durable(CONSENSUS, &[Workload(PubSub), Workload(Notifications)]),
        durable("consensus/", &[Workload(RedisPort)]),
        durable("tracking/ consensus/", &[Workload(Tracking), Shards]),
        cached("tracking/", &[Workload(Tracking), Workload(PrimaryReplica)]),
    ]),
    feature("leases", 1, &[
        durable("leases/", &[Workload(Leases), Workload(DurableLeases), Shards]),
        cached("leases/", &[Workload(Leases)]),
    ]),
    feature("rebalancer", 2, &[
        durable("rebalancer/", &[Workload(PaxosKeyspaces), Shards]),
        cached("rebalancer/", &[Workload(PrimaryReplica)]),
        multi_master("rebalancer/", &[Workload(MultiMaster)]),
    ]),
    feature("primary-replica", 4, &[
        cached("primary-replica/", &[Workload(PrimaryReplica), TYPED, REDIRECT]),
        cached("primary-replica/ primary-replica/table- primary-replica/write- primary-replica/receipt-",
            &[Workload(PrimaryReplicaCommands)]),
    ]),
    feature("cache-transactions", 2, &[cached(CACHE_TRANSACTIONS, &[Workload(CachedBank)])]),
    feature("resharding", 3, &[
        cached(RESHARDING, &[Workload(Resharding), Workload(PrimaryReplica), TYPED, REDIRECT,
            Sometimes(3, &Workload(Tracking)), Sometimes(4, &Workload(Rebalancer))]),
        cached(RESHARDING, &[Workload(Resharding), Workload(PrimaryReplicaCommands),
            Sometimes(3, &Workload(Leases)), Sometimes(3, &SmallSteps)]),
        cached(RESHARDING, &[Workload(Resharding), Workload(CachedBank), Sometimes(3, &Workload(Instants))]),
        cached(RESHARDING, &[Workload(Resharding), Workload(WarmRestart),
            Workload(PrimaryReplicaCommands), PlannedStops]),
    ]),
    feature("warm-restart", 3, &[
        cached("primary-replica/", &[Workload(WarmRestart), Workload(PrimaryReplicaCommands),
            PlannedStops, Sometimes(3, &Knob("cache_disk"))]),
        cached(CACHE_TRANSACTIONS, &[Workload(WarmRestart), Workload(CachedBank), PlannedStops]),
    ]),
    feature("multi-master", 3, &[
        multi_master("multi-master/", &[Workload(MultiMaster), TYPED]),
        multi_master("multi-master/", &[Workload(MultiMasterCommands)]),
    ]),
    feature("merging-types", 3, &[
        multi_master("multi-master/", &[Workload(MergingTypes), Sometimes(3, &SmallSteps)]),
    ]),
];

const MOVES: &[Need] = &[SpareNode, Cause(Family::Moves)];
const DRAINS: &[Need] = &[SpareNode, Cause(Family::Drains)];

/// What the probes with these prefixes need besides their workload.
const NEEDS: &[(&str, &[Need])] = &[
    ("paxos/", &[Paxos]),
    ("raft/", &[Workload(Raft)]),
    ("paxos/ raft/divergent- raft/previous- raft/log-", &[Cause(Family::LeaderIsolation)]),
    ("consensus/transfer-", &[Cause(Family::Transfers)]),
    ("consensus/voter-change- consensus/elected-in- consensus/removed- storage/replica-", MOVES),
    (
        "storage/snapshot- raft/snapshot- storage/checkpoint- transaction/intent-restored",
        &[ShortLog, Sometimes(2, &SmallSteps)],
    ),
    ("storage/write- storage/segments-", &[SmallLog]),
    ("storage/write-", &[Cause(Family::FullDisks)]),
    ("storage/apply- storage/damaged- storage/expiring- chunks/chunk-read-", &[ColdValues]),
    ("storage/damaged-", &[Cause(Family::DiskLies)]),
    (
        "consensus/batch- consensus/writes- transaction/intent-ext transaction/intent-cont \
         transaction/reply- chunks/sta chunks/large- chunks/long- chunks/garbage- \
         primary-replica/refill-paused primary-replica/table- primary-replica/write-",
        &[SmallSteps],
    ),
    ("primary-replica/handover- primary-replica/saved-", &[Cause(Family::Terminations)]),
    ("primary-replica/batch", &[Cause(Family::Resets)]),
    (
        "consensus/link- primary-replica/request-relayed tracking/peer- tracking/subs",
        &[Cause(Family::Pairs)],
    ),
    ("multi-master/move- multi-master/keys-handed- multi-master/layout-", DRAINS),
    ("multi-master/actor-", &[Cause(Family::Wipes)]),
    (
        "rebalancer/",
        &[
            Workload(Rebalancer),
            SpareNode,
            Cause(Family::Kills),
            Sometimes(3, &Workload(Zones)),
            Sometimes(4, &Workload(Gossip)),
        ],
    ),
];

/// Draws a feature, one of its subjects, and a probe that this reaches.
pub(super) fn draw(
    mode: Option<Replication>,
    random: &Random,
) -> (&'static Feature, &'static Subject, Probe) {
    let has_mode = |subject: &&Subject| mode.is_none_or(|mode| mode == subject.mode);
    let features = FEATURES.iter().filter(|it| it.subjects.iter().any(|it| has_mode(&it)));
    let feature = random.child("feature").pick_by_name(features, |it| (it.name, it.share));

    let subjects = feature.subjects.iter().filter(has_mode);
    let subject =
        random.child("subject").pick_by_name(subjects, |it| (format!("{:?}", it.needs), 1));

    let probe = random.child("probe").pick_by_name(subject.probes(), |it| (it.name(), 1));
    (feature, subject, probe)
}

impl Subject {
    /// Returns the probes that no other subject reaches more readily.
    fn probes(&self) -> impl Iterator<Item = Probe> {
        Probe::ALL.iter().copied().filter(|probe| {
            let fit = |subject: &Subject| longest_prefix(subject.probes, *probe);
            let mut all = FEATURES.iter().flat_map(|feature| feature.subjects);
            fit(self).is_some() && all.all(|other| fit(other) <= fit(self))
        })
    }

    pub(super) fn is_durable(&self) -> bool {
        self.mode != Replication::PrimaryReplica
    }

    /// Returns the whole areas among its probes.
    pub(super) fn areas(&self) -> Vec<&'static str> {
        let is_own = |area: &&str| !["paxos/", "raft/", "rebalancer/"].contains(area);
        let areas = self.probes.split(' ').filter(|it| it.ends_with('/')).filter(is_own);
        // Every run has consensus.
        areas.chain((self.probes == "rebalancer/").then_some("consensus/")).collect()
    }

    /// Draws the parts of a plan in which this subject reaches a probe.
    pub(super) fn needs(&self, probe: Probe, random: &Random) -> Vec<Need> {
        let rows = NEEDS.iter().filter(|(prefixes, _)| longest_prefix(prefixes, probe).is_some());
        let draw = |need: &Need| match *need {
            Sometimes(one_in, need) => (need.stream(random).below(one_in) == 0).then_some(*need),
            need => Some(need),
        };
        self.needs.iter().chain(rows.flat_map(|(_, needs)| *needs)).filter_map(draw).collect()
    }
}

fn longest_prefix(prefixes: &str, probe: Probe) -> Option<usize> {
    prefixes.split(' ').filter(|prefix| probe.name().starts_with(prefix)).map(str::len).max()
}

impl Need {
    pub(super) fn family(&self) -> Option<Family> {
        if let Cause(family) = self { Some(*family) } else { None }
    }

    /// Returns the stream for the draws that concern this part.
    pub(super) fn stream(self, random: &Random) -> Random {
        random.child(&format!("{self:?}"))
    }

    pub(super) fn apply(self, plan: &mut Plan, random: &Random) {
        let mut random = self.stream(&random.child("values"));
        let knobs = &mut plan.knobs;
        match self {
            Workload(workload) => {
                *knobs = knobs.clone().with_workloads(&[workload]);
                if workload == Rebalancer {
                    plan.duration = Duration::from_secs(9); // An outage must outlast the delay.
                } else if workload == Eviction {
                    (knobs.segment_size, knobs.log_size_max) = (256 << 10, 10 << 20);
                    knobs.reconfigured = false;
                }
            }
            MainClients => {
                use ObjectKind::{Counter, Lock, Register, Text};
                plan.objects = vec![Register, Counter, Text, Lock];
                plan.client_count = *random.pick(&[3, 6, 16, 40]);
                plan.think = Duration::from_millis(6) * plan.client_count as u32;
                knobs.padding = *random.pick(&[0, 0, 6_000]);
            }
            Knob("redirect") => knobs.redirect = true,
            Knob("ranges") => knobs.ranges = true,
            Knob("timed_keys") => knobs.timed_keys = 3,
            Knob("flushes") => knobs.flushes = true,
            Knob("cache_disk") => knobs.cache_disk = true,
            Knob("scrub") => knobs.scrub_interval = Duration::from_millis(500),
            Knob(name) => unreachable!("no subject has the knob {name}"),
            Shards => knobs.shard_count = *random.pick(&[2, 3, 4]),
            ShortLog => {
                (knobs.history, knobs.retained, knobs.segment_size) = (0, 16, 256 << 10);
                knobs.enable_everywhere("engine/short-replay");
            }
            SmallLog => {
                (knobs.segment_size, knobs.padding) = (256 << 10, 6_000);
                knobs.log_size_max = if plan.client_count == 1 { 0 } else { 5 << 20 };
            }
            ColdValues => {
                knobs.memory_bytes = 64 << 10;
                knobs.enable_everywhere("node/shelve-all");
            }
            Corruption => {
                let mut at = Duration::from_millis(random.between(1_500, 4_500));
                for &rot in Rot::ALL {
                    let sectors = random.below(20) as u32;
                    let fault = Fault::Rot { node: plan.victim, rot, sectors };
                    plan.faults.push(Planned { at, fault });
                }

                at += Duration::from_millis(random.below(300));
                let down = Duration::from_millis(random.between(10, 500));
                let fault =
                    Fault::Kill { node: plan.victim, mode: KillMode::Process, down, again: None };
                plan.faults.push(Planned { at, fault });
            }
            SmallSteps => knobs.enable_everywhere("node/key-by-key"),
            SpareNode | Cause(_) | Paxos | PlannedStops | Sometimes(..) => (),
        }
    }
}
