//! Small seeds: one workload on a few shards for a few seconds, with two kinds of fault. The first is
//! repeated at one probe. The second leads to that probe, or hits other probes of the workload.
//! See docs/internals/simulator.md for the reasons.
//!
//! **Invariant.** Consecutive seeds go through all pairs of a probe and a fault of `PAIRED` before they
//! repeat one.

use std::time::Duration;

use evenkeel_core::placement::catalog::VERSION_SUPPORTED;
use evenkeel_core::probes::Probe;

use self::subjects::{Need, Subject};
use super::families::{self, Family};
use super::{
    Knobs, NamedWorkload, ObjectKind, Plan, Planned, Replication, Scenario, Setting, Trigger, knobs,
};
use crate::environment::fault::{Fault, KillMode};
use crate::random::Random;

mod subjects;

/// The name of the scenario, and the entry that marks its plans.
pub const NAME: &str = "small";

/// Without a scenario, one seed in this many is one of the swarm, which then gets about a quarter of the
/// time. It is prime, so that those seeds still take turns in their replication mode.
const SEEDS_PER_SWARM_SEED: u64 = 29;

/// The faults that are paired with probes, by the name that they have when they are injected. Those that
/// name the leader hit the node that has reached the probe.
const PAIRED: [(&str, &[Family]); 13] = [
    ("kill", &[Family::LeaderKills, Family::LeaderKills, Family::Kills]),
    ("power-cut", &[Family::LeaderKills, Family::LeaderKills, Family::PowerCuts]),
    ("kill-all", &[Family::KillAll]),
    ("pause", &[Family::LeaderPauses, Family::LeaderPauses, Family::Pauses]),
    ("terminate", &[Family::LeaderTerminations]),
    ("partition", &[Family::LeaderIsolation, Family::LeaderIsolation, Family::Halves]),
    ("one-way", &[Family::OneWay]),
    ("pair", &[Family::Pairs]),
    ("slow-link", &[Family::SlowLinks]),
    ("reset", &[Family::Resets]),
    ("disk-stall", &[Family::DiskStalls]),
    ("drain", &[Family::Drains]),
    ("transfer-leader", &[Family::Transfers]),
];
/// The usual second faults. Most branches of recovery need one of these.
const OUTAGES: [Family; 6] = [
    Family::LeaderKills,
    Family::LeaderKills,
    Family::LeaderPauses,
    Family::LeaderIsolation,
    Family::LeaderIsolation,
    Family::OneWay,
];

/// By this time, the cluster has its leaders, keyspaces and first keys.
const START: Duration = Duration::from_millis(900);
/// No fault begins this late in a run, so that clients see what the last one has done.
const END: Duration = Duration::from_millis(1_000);
const REPETITION_COUNT_MAX: u32 = 6;

/// Returns whether a seed is a small one, if no scenario is chosen.
pub fn is_default(seed: u64) -> bool {
    !seed.is_multiple_of(SEEDS_PER_SWARM_SEED)
}

/// Returns the names of the faults that are paired with probes.
pub fn paired_faults() -> [&'static str; PAIRED.len()] {
    PAIRED.map(|(name, _)| name)
}

pub(crate) fn is_small(plan: &Plan) -> bool {
    plan.knobs.buggify_points().iter().any(|entry| entry == NAME)
}

/// Generates the plan for a seed. With a mode, only its workloads and their probes take turns.
pub fn plan(seed: u64, mode: Option<Replication>) -> Plan {
    let mut probes = Probe::ALL.to_vec();
    probes.retain(|probe| !Subject::reaching(*probe, mode).is_empty());
    Random::new(0, "order of probes").shuffle(&mut probes);
    let (round, position) = (seed / probes.len() as u64, seed % probes.len() as u64);
    let (name, paired) = PAIRED[((round + position) % PAIRED.len() as u64) as usize];
    let probe = probes[position as usize];

    let mut random = Random::new(seed, NAME);
    let subject = *random.pick(&Subject::reaching(probe, mode));
    let needs = subject.needs(probe, &mut random);
    let mut plan = draw_cluster(seed, &needs, &mut random);
    needs.iter().for_each(|need| need.apply(&mut plan, &mut random));
    draw_settings(&mut plan, subject, &needs, &mut random);

    let first = Repeated { family: *random.pick(paired), name, on: &[probe.name()] };
    first.schedule(&mut plan, &mut random);
    let second = match Vec::from_iter(needs.iter().filter_map(Need::family)).last() {
        Some(family) => Repeated { family: *family, name: "", on: &[] },
        None if random.below(3) == 0 => {
            Repeated { family: families::any(&mut random), name: "", on: &[] }
        }
        None => Repeated { family: *random.pick(&OUTAGES), name: "", on: &subject.areas() },
    };
    second.schedule(&mut plan, &mut random);
    if plan.faults.iter().any(|planned| matches!(planned.fault, Fault::DiskLies { .. })) {
        Need::ColdValues.apply(&mut plan, &mut random);
    }
    super::one_failure::select(&mut plan);
    plan.faults.sort_by_key(|planned| planned.at);
    plan
}

/// Draws the nodes and the knobs, with a light load on `default`.
fn draw_cluster(seed: u64, needs: &[Need], random: &mut Random) -> Plan {
    let node_count = match needs.contains(&Need::SpareNode) {
        true => *random.pick(&[4, 4, 5, 5, 6]),
        false => *random.pick(&[3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 5]),
    };
    let drawn = knobs::draw(&mut random.child("knobs"));
    // A request times out in the middle of a long fault, and its client may wait longer than that.
    let request_timeout = Duration::from_millis(*random.pick(&[150, 400, 1_000, 3_000]));
    let mut knobs = Knobs {
        shard_count: *random.pick(&[1, 1, 2]),
        heartbeat_us: *random.pick(&[20_000, 20_000, 50_000]),
        log_size_max: 0,
        cache_disk: false,
        timed_keys: 0,
        memory_bytes: 16 << 20,
        padding: 0,
        request_timeout,
        client_timeout: request_timeout.mul_f64(*random.pick(&[1.0, 1.5, 4.0])),
        disk_slowness: *random.pick(&[1, 1, 1, 8]),
        reconfigured: random.below(8) == 0,
        ..drawn
    };
    knobs.link.latency_us = knobs.link.latency_us.min(5_000);
    knobs.enable(NAME.to_owned());
    Plan {
        seed,
        scenario: Scenario::Swarm,
        node_count,
        victim: random.below(node_count as u64) as usize,
        client_count: 1,
        think: Duration::from_millis(200),
        objects: vec![ObjectKind::Register; 2],
        duration: Duration::from_secs(6),
        knobs,
        clocks: vec![(0, 0); node_count],
        faults: Vec::new(),
        written: None,
    }
}

/// Draws what any workload may meet.
fn draw_settings(plan: &mut Plan, subject: &Subject, needs: &[Need], random: &mut Random) {
    let mut maybe = |one_in: u64, need: Need| {
        if random.below(one_in) == 0 {
            need.apply(plan, random);
        }
    };
    maybe(2, Need::Workload(NamedWorkload::Stalls));
    maybe(2, Need::Workload(NamedWorkload::Bursts));
    maybe(4, Need::Workload(NamedWorkload::KeyOrder));
    maybe(8, Need::Workload(NamedWorkload::LongWork));
    maybe(3, Need::ShortLog);
    maybe(6, Need::ColdValues);
    if !needs.contains(&Need::Paxos) {
        maybe(2, Need::Workload(NamedWorkload::Raft));
    }
    if random.below(4) == 0 {
        super::set_clocks(plan, random);
    }
    let knobs = &mut plan.knobs;
    if !knobs.flushes {
        *knobs = knobs.clone().with_workloads(&[NamedWorkload::UntouchedKeys]);
    }
    if 3 < plan.node_count && !needs.contains(&Need::SpareNode) && random.below(4) != 0 {
        knobs.set(Setting::Voters, plan.node_count as u64);
    }
    if random.below(5) == 0 {
        let version = *random.pick(&[1, 2, 3, 3, 4, 5]);
        let version = version.max(3 * u64::from(knobs.has_workload(NamedWorkload::TypedClients)));
        if subject.version_min < VERSION_SUPPORTED.into() {
            knobs.set(Setting::ClusterVersion, version.max(subject.version_min));
        }
    }
    if random.coin() {
        knobs.set(Setting::ClientsTimes, *random.pick(&[2, 4, 8]));
    }
    if random.below(5) == 0 {
        knobs.set(Setting::PatienceMs, 40 + 8 * knobs.round_trip().as_millis() as u64);
    }
    // The checkers of a cache expect it to evict only at its own budget.
    let mut pool = Random::new(plan.seed, "memory pool");
    if subject.is_durable() && !knobs.cache_disk && pool.below(4) == 0 {
        knobs.set(Setting::MemoryPoolKib, *pool.pick(&[128, 512]));
    }
}

/// One kind of fault that recurs through a run.
struct Repeated<'a> {
    family: Family,
    /// Its name in `PAIRED`, if that matters.
    name: &'a str,
    /// Each repetition waits for one of these probes or areas, if there are any.
    on: &'a [&'static str],
}

impl Repeated<'_> {
    fn schedule(&self, plan: &mut Plan, random: &mut Random) {
        // About as long as one of the timeouts: those of an election, a lock, a silent peer or a lost member.
        let heartbeat = Duration::from_micros(plan.knobs.heartbeat_us);
        let length = match random.below(9) {
            _ if self.on.is_empty() && plan.knobs.has_workload(NamedWorkload::Rebalancer) => {
                Duration::from_secs(3)
            }
            // A fault that has to lead to a probe often needs to outlast every timeout.
            0..3 if self.on.is_empty() => Duration::from_millis(3_100),
            0 => heartbeat,
            1 | 2 => 5 * heartbeat,
            3..6 => 12 * heartbeat,
            6 => Duration::from_millis(1_100),
            7 => Duration::from_millis(2_200),
            _ => Duration::from_millis(3_100),
        };
        let span = plan.duration - START - END;
        let period = (length + 20 * heartbeat).max(span / REPETITION_COUNT_MAX);
        let mut at = START + period.min(span / 2).mul_f64(random.below(100) as f64 / 100.0);
        while at < START + span {
            let lasts = length + Duration::from_micros(random.below(length.as_micros() as u64 / 2));
            let fault = self.draw(plan, lasts, random);
            if !self.on.is_empty() && plan.knobs.trigger_of(&fault).is_none() {
                // At once, while the next messages and flush are under way, or a few steps later.
                let percent_max = *random.pick(&[1, 1, 100, 100, 600]);
                let share = random.below(percent_max) as f64 / 100.0;
                let delay_us = plan.knobs.round_trip().mul_f64(share).as_micros() as u64;
                let on = *random.pick(self.on);
                let trigger = Trigger::new(on, Duration::from_micros(delay_us));
                plan.knobs.add_trigger(&fault, trigger.expect("a subject names probes"));
            }
            // A fault script has its own length, and the cluster must recover from a readmission.
            let is_long = matches!(fault, Fault::Series { .. } | Fault::Readmit { .. });
            plan.faults.push(Planned { at, fault });
            at += if is_long { 3 * period } else { period };
        }
    }

    fn draw(&self, plan: &Plan, lasts: Duration, random: &mut Random) -> Fault {
        loop {
            let fault = families::draw_lasting(plan, self.family, lasts, random);
            let Fault::KillLeader { death, .. } = fault else { return fault };
            let other_name = if death == KillMode::Process { "power-cut" } else { "kill" };
            if self.name != other_name {
                return fault;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn consecutive_seeds_have_every_pair_of_a_probe_and_a_fault() {
        let count = Probe::ALL.len() * PAIRED.len();
        let mut pairs = BTreeSet::new();
        for plan in (5_000..5_000 + count as u64).map(|seed| plan(seed, None)) {
            let trigger = |fault| plan.knobs.trigger_of(fault).filter(|it| !it.on.ends_with('/'));
            let first = plan.faults.iter().find_map(|it| Some((trigger(&it.fault)?.on, &it.fault)));
            let (probe, fault) = first.expect("a fault waits for a probe");
            pairs.insert((probe, fault.on_node(0).family()));
        }
        assert_eq!(pairs.len(), count);
        assert!(pairs.iter().all(|(_, fault)| paired_faults().contains(fault)));
    }

    #[test]
    fn seeds_vary_the_voters_the_version_the_clients_and_the_buggify_places() {
        let all = Vec::from_iter((0..1000).map(|seed| plan(seed, None).knobs));
        let values = |setting| BTreeSet::from_iter(all.iter().filter_map(|it| it.setting(setting)));
        assert_eq!(values(Setting::Voters), [4, 5].into());
        assert_eq!(values(Setting::ClusterVersion), [1, 2, 3, 4, 5].into());
        assert_eq!(values(Setting::ClientsTimes), [2, 4, 8].into());
        assert!(!values(Setting::PatienceMs).is_empty());
        let entries = all.iter().flat_map(Knobs::buggify_points);
        let places = BTreeSet::from_iter(entries.filter(|it| it.starts_with("node/key-by-key")));
        assert!(50 < places.len() && places.contains(&"node/key-by-key".to_owned()));
    }

    #[test]
    fn a_mode_gets_only_its_own_workloads() {
        for seed in 0..40 {
            let knobs = plan(seed, Some(Replication::MultiMaster)).knobs;
            let own = [
                NamedWorkload::MultiMaster,
                NamedWorkload::MultiMasterCommands,
                NamedWorkload::MergingTypes,
            ];
            assert!(own.iter().any(|workload| knobs.has_workload(*workload)), "seed {seed}");
        }
    }
}
