//! Small seeds: one feature on a few shards for a few seconds, with two kinds of fault. The first, or a chain of
//! faults, is repeated at one probe. The second leads to that probe, or hits other probes of the workload. Brief
//! faults come in between.
//! See docs/internals/simulator.md for the reasons.
//!
//! **Invariant.** Each choice has its own stream, and lists are drawn from by name. A new feature, probe or setting
//! therefore changes only the seeds that get it.

use std::time::Duration;

use evenkeel_core::probes::Probe;

use self::subjects::{Need, Subject};
use super::chains::Shape;
use super::families::{self, Family};
use super::{
    Knobs, NamedWorkload, ObjectKind, Plan, Planned, Replication, Scenario, Setting, Trigger, knobs,
};
use crate::environment::fault::{Fault, KillMode};
use crate::random::Random;

mod subjects;

/// The name of the scenario, and the entry that marks its plans.
pub const NAME: &str = "small";
/// Precedes the name of the feature, in an entry of the plan.
const FEATURE_PREFIX: &str = "feature/";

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

const BRIEF: [Family; 4] =
    [Family::Resets, Family::Transfers, Family::LeaderPauses, Family::SlowLinks];

/// By this time, the cluster has its leaders, keyspaces and first keys.
const START: Duration = Duration::from_millis(900);
/// No fault begins this late in a run, so that clients see what the last one has done.
const END: Duration = Duration::from_millis(500);
const REPETITION_COUNT_MAX: u32 = 12;

/// Returns whether a seed is a small one, if no scenario is chosen.
pub fn is_default(seed: u64) -> bool {
    !seed.is_multiple_of(SEEDS_PER_SWARM_SEED)
}

/// Returns the names of the faults that are paired with probes.
pub fn paired_faults() -> [&'static str; PAIRED.len()] {
    PAIRED.map(|(name, _)| name)
}

pub(crate) fn is_small(plan: &Plan) -> bool {
    plan.knobs.buggify.iter().any(|entry| entry == NAME)
}

/// Returns whether this entry of `Knobs::buggify` marks a small plan or names its feature.
pub(super) fn is_entry(entry: &str) -> bool {
    entry == NAME || entry.starts_with(FEATURE_PREFIX)
}

/// Returns the name of the feature that a small plan exercises.
pub fn feature(plan: &Plan) -> Option<&str> {
    plan.knobs.buggify.iter().find_map(|entry| entry.strip_prefix(FEATURE_PREFIX))
}

/// Generates the plan for a seed. With a mode, only the features that have it are drawn.
pub fn plan(seed: u64, mode: Option<Replication>) -> Plan {
    let random = Random::new(seed, NAME);
    let (feature, subject, probe) = subjects::draw(mode, &random);
    let needs = subject.needs(probe, &random.child("needs"));

    let mut plan = draw_cluster(seed, &needs, &random);
    plan.knobs.enable(format!("{FEATURE_PREFIX}{}", feature.name));
    needs.iter().for_each(|need| need.apply(&mut plan, &random));
    draw_settings(&mut plan, subject, &needs, &random);

    draw_faults(&mut plan, subject, probe, &needs, &random);
    if plan.faults.iter().any(|planned| matches!(planned.fault, Fault::BadReads { .. })) {
        Need::ColdValues.apply(&mut plan, &random);
    }
    super::one_failure::select(&mut plan);
    if !plan.knobs.has_workload(NamedWorkload::OneFailure) {
        add_brief_faults(&mut plan, &mut random.child("brief faults"));
    }
    plan.faults.sort_by_key(|planned| planned.at);
    plan
}

/// Draws the nodes and the knobs, with a light load on `default`.
fn draw_cluster(seed: u64, needs: &[Need], random: &Random) -> Plan {
    let node_counts: &[usize] = match needs.contains(&Need::SpareNode) {
        true => &[4, 4, 5, 5, 6],
        false => &[3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 5],
    };
    let node_count = *random.child("nodes").pick(node_counts);

    // A request times out in the middle of a long fault, and its client may wait longer than that.
    let timeout_ms = *random.child("request timeout").pick(&[150, 400, 1_000, 3_000]);
    let request_timeout = Duration::from_millis(timeout_ms);
    let client_factor = *random.child("client timeout").pick(&[1.0, 1.5, 4.0]);
    let mut knobs = Knobs {
        shard_count: *random.child("shards").pick(&[1, 1, 2]),
        heartbeat_us: *random.child("heartbeat").pick(&[20_000, 20_000, 50_000]),
        log_size_max: 0,
        cache_disk: false,
        timed_keys: 0,
        memory_bytes: 16 << 20,
        padding: 0,
        request_timeout,
        client_timeout: request_timeout.mul_f64(client_factor),
        disk_slowness: *random.child("disks").pick(&[1, 1, 1, 8]),
        reconfigured: random.child("reconfigured").below(8) == 0,
        ..knobs::draw(&mut random.child("knobs"))
    };
    knobs.link.latency_us = knobs.link.latency_us.min(5_000);
    knobs.enable(NAME.to_owned());

    Plan {
        seed,
        scenario: Scenario::Swarm,
        node_count,
        victim: random.child("victim").below(node_count as u64) as usize,
        client_count: 1,
        think: Duration::from_millis(20),
        objects: vec![ObjectKind::Register; 2],
        duration: Duration::from_secs(8),
        knobs,
        clocks: vec![(0, 0); node_count],
        faults: Vec::new(),
        written: None,
    }
}

/// Draws what any workload may meet.
fn draw_settings(plan: &mut Plan, subject: &Subject, needs: &[Need], random: &Random) {
    let mut maybe = |one_in: u64, need: Need| {
        if need.stream(random).below(one_in) == 0 {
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
    if random.child("has clocks").below(4) == 0 {
        super::set_clocks(plan, &mut random.child("clocks"));
    }

    let knobs = &mut plan.knobs;
    if !knobs.flushes {
        *knobs = knobs.clone().with_workloads(&[NamedWorkload::UntouchedKeys]);
    }

    let has_room = knobs.log_size_max == 0 && !knobs.has_workload(NamedWorkload::Capacity);
    if has_room && !knobs.flushes && !knobs.redirect && random.child("guarantees").coin() {
        *knobs = knobs.clone().with_workloads(&[NamedWorkload::Guarantees]);
    }

    // Returns one of the values, in one run of this many.
    let draw = |setting: Setting, one_in: u64, values: &[u64]| {
        let mut own = random.child(setting.name());
        (own.below(one_in) == 0).then(|| (setting, *own.pick(values)))
    };
    let has_more_voters = 3 < plan.node_count
        && !needs.contains(&Need::SpareNode)
        && random.child(Setting::Voters.name()).below(4) != 0;
    // The checkers of a cache expect it to evict only at its own budget.
    let may_share_memory = subject.is_durable() && !knobs.cache_disk;
    let settings = [
        has_more_voters.then_some((Setting::Voters, plan.node_count as u64)),
        draw(Setting::ClusterVersion, 8, &[3, 6, 6])
            .filter(|_| !knobs.has_workload(NamedWorkload::WarmRestart))
            .filter(|_| !knobs.has_workload(NamedWorkload::Resharding)),
        draw(Setting::ClientsTimes, 2, &[2, 4, 8]),
        draw(Setting::PatienceMs, 5, &[40 + 8 * knobs.round_trip().as_millis() as u64]),
        draw(Setting::MemoryPoolKib, 4, &[128, 512]).filter(|_| may_share_memory),
        // Usually a failure is detected before a request is repeated. With this, it is often detected later.
        draw(Setting::FailureTimeoutMs, 6, &[400, 800]),
    ];
    settings.into_iter().flatten().for_each(|(setting, value)| knobs.set(setting, value));
}

fn draw_faults(plan: &mut Plan, subject: &Subject, probe: Probe, needs: &[Need], random: &Random) {
    let areas = subject.areas();
    let mut first = random.child("first fault");
    let stops_all = needs.contains(&Need::PlannedStops) && first.below(4) != 0;
    if stops_all || first.below(5) < 2 {
        let shape = Shape { probe: probe.name(), areas: &areas, stops_all };
        let length = draw_length(plan, false, &mut first).max(Duration::from_millis(100));
        for at in repetitions(plan, 2 * length, &mut first) {
            shape.add(plan, at, length, &mut first);
        }
    } else {
        let (name, families) = first.pick_by_name(PAIRED, |(name, _)| (*name, 1));
        let family = *first.pick(families);
        Repeated { family, name, on: &[probe.name()] }.schedule(plan, &mut first);
    }

    let mut second = random.child("second fault");
    let repeated = match needs.iter().filter_map(Need::family).next_back() {
        Some(family) => Repeated { family, name: "", on: &[] },
        None if second.below(3) == 0 => {
            Repeated { family: families::any(&second), name: "", on: &[] }
        }
        None => Repeated { family: *second.pick(&OUTAGES), name: "", on: &areas },
    };
    repeated.schedule(plan, &mut second);
}

/// Adds faults that cause retries and changes of leader, but make no client wait for long.
fn add_brief_faults(plan: &mut Plan, random: &mut Random) {
    let length = Duration::from_micros(2 * plan.knobs.heartbeat_us);
    for at in repetitions(plan, length, random) {
        let family = *random.pick(&BRIEF);
        let fault = families::draw_lasting(plan, family, length, random);
        // An equal fault of a chain or with a trigger would pass that on.
        if plan.knobs.step_of(&fault).is_none() && plan.knobs.trigger_of(&fault).is_none() {
            plan.faults.push(Planned { at, fault });
        }
    }
}

/// Draws about one of the timeouts: those of an election, a lock, a silent peer or a lost member.
fn draw_length(plan: &Plan, leads_to_probe: bool, random: &mut Random) -> Duration {
    let heartbeat = Duration::from_micros(plan.knobs.heartbeat_us);
    match random.below(9) {
        _ if leads_to_probe && plan.knobs.has_workload(NamedWorkload::Rebalancer) => {
            Duration::from_secs(3)
        }
        // Such a fault often needs to outlast every timeout.
        0..3 if leads_to_probe => Duration::from_millis(3_100),
        0 => heartbeat,
        1 | 2 => 5 * heartbeat,
        3..6 => 12 * heartbeat,
        6 => Duration::from_millis(1_100),
        7 => Duration::from_millis(2_200),
        _ => Duration::from_millis(3_100),
    }
}

/// Returns the times at which a fault of this length recurs.
fn repetitions(plan: &Plan, length: Duration, random: &mut Random) -> Vec<Duration> {
    let heartbeat = Duration::from_micros(plan.knobs.heartbeat_us);
    let span = plan.duration - START - END;
    let period = (length + 12 * heartbeat).max(span / REPETITION_COUNT_MAX);
    let first = START + period.min(span / 2).mul_f64(random.below(100) as f64 / 100.0);

    (0..).map(|number| first + number * period).take_while(|at| *at < START + span).collect()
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
        let length = draw_length(plan, self.on.is_empty(), random);
        let mut times = repetitions(plan, length, random).into_iter();
        while let Some(at) = times.next() {
            let lasts = length + Duration::from_micros(random.below(length.as_micros() as u64 / 2));
            let fault = self.draw(plan, lasts, random);
            if plan.knobs.step_of(&fault).is_some() {
                continue; // It would be taken for that step of a chain.
            }

            if !self.on.is_empty() && plan.knobs.trigger_of(&fault).is_none() {
                // At once, while the next messages and flush are under way, or a few steps later.
                let percent_max = *random.pick(&[1, 1, 100, 100, 600]);
                let share = random.below(percent_max) as f64 / 100.0;
                let delay_us = plan.knobs.round_trip().mul_f64(share).as_micros() as u64;
                let on = *random.pick(self.on);
                let trigger = Trigger::new(on, Duration::from_micros(delay_us));
                plan.knobs.add_trigger(&fault, trigger.expect("a subject names probes"));
            }

            // A fault script has its own length, the cluster must recover from a readmission, and a node serves only
            // four backups at a time.
            if matches!(fault, Fault::Script { .. } | Fault::Readmit { .. } | Fault::Backup) {
                times.nth(1);
            }
            plan.faults.push(Planned { at, fault });
        }
    }

    fn draw(&self, plan: &Plan, lasts: Duration, random: &mut Random) -> Fault {
        loop {
            let fault = families::draw_lasting(plan, self.family, lasts, random);
            let Fault::KillLeader { mode, .. } = fault else { return fault };
            let other_name = if mode == KillMode::Process { "power-cut" } else { "kill" };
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
    fn every_feature_probe_and_workload_gets_seeds() {
        let plans = Vec::from_iter((0..3_000).map(|seed| plan(seed, None)));
        for subjects::Feature { name, .. } in subjects::FEATURES {
            let count = plans.iter().filter(|plan| feature(plan) == Some(name)).count();
            assert!(50 < count, "{name}: {count}");
        }

        // The rarest probes get about one seed in 1,500.
        let mut missing = BTreeSet::from_iter(Probe::ALL.iter().map(|it| it.name()));
        let further = (3_000..15_000).map(|seed| plan(seed, None));
        for Plan { faults, knobs, .. } in plans.iter().cloned().chain(further) {
            let triggers = faults.iter().filter_map(|it| Some(knobs.trigger_of(&it.fault)?.on));
            let steps = faults.iter().filter_map(|it| knobs.step_of(&it.fault)?.on);
            triggers.chain(steps).for_each(|name| _ = missing.remove(name));
            if missing.is_empty() {
                break;
            }
        }
        assert!(missing.is_empty(), "{missing:?}");

        // `Commands` has the themes of the other workloads of the model.
        for workload in NamedWorkload::all().filter(|workload| workload.oracle() != "commands") {
            assert!(plans.iter().any(|plan| plan.knobs.has_workload(workload)), "{workload:?}");
        }
    }

    #[test]
    fn chains_have_several_steps_and_begin_at_a_probe() {
        let mut lengths = BTreeSet::new();
        for Plan { faults, knobs, .. } in (0..200).map(|seed| plan(seed, None)) {
            let steps = Vec::from_iter(faults.iter().filter_map(|it| knobs.step_of(&it.fault)));
            for chain in steps.chunk_by(|one, other| one.chain == other.chain) {
                assert!(chain[0].on.is_some());
                lengths.insert(chain.len());
            }
        }
        assert!(lengths.is_superset(&[2, 3, 4].into()), "{lengths:?}");
    }

    #[test]
    fn seeds_vary_the_voters_the_version_the_clients_and_the_buggify_places() {
        let all = Vec::from_iter((0..1000).map(|seed| plan(seed, None).knobs));
        let values = |setting| BTreeSet::from_iter(all.iter().filter_map(|it| it.setting(setting)));
        assert_eq!(values(Setting::Voters), [4, 5].into());
        assert_eq!(values(Setting::ClusterVersion), [3, 6].into());
        assert_eq!(values(Setting::ClientsTimes), [2, 4, 8].into());
        assert!(!values(Setting::PatienceMs).is_empty());
        let entries = all.iter().flat_map(|knobs| &knobs.buggify);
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
