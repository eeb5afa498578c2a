//! What a seed makes of a world, decided before it begins: topology, knobs, workload, and every fault
//! with its time. Pure, so that it can be printed, tested, and run without some of its faults.
//!
//! **Recoverable by construction.** Only *one* node, the victim, ever loses what it had flushed (a
//! wiped disk, rot, a flush that fails or lies); all others keep one good copy of everything between them. So
//! every loss that an oracle reports is real.

use std::time::Duration;

use super::file::Written;
use crate::environment::fault::script::Series;
use crate::environment::fault::{Fault, LinkWeather, NodeIndex};
use crate::random::Random;

pub use self::knobs::Knobs;

mod dns;
mod families;
mod knobs;
#[cfg(test)]
mod tests;
mod workloads;

/// A kind of weather.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// Each seed draws its own faults; some have none.
    Swarm,
    /// The world that speed is measured with: five nodes, 64 clients, 200 requests a second, a minute of the
    /// swarm's faults.
    Standard,
    /// Nothing goes wrong: latency and failures here are the product's own.
    Quiet,
    /// The network falls apart, in every way there is.
    Partition,
    /// The leader dies, again and again.
    LeaderKill,
    /// Everybody loses power at once.
    PowerCutAll,
    /// Clocks jump, drift, and stand still.
    ClockJump,
    /// Disks are slow, stall, fail.
    DiskSlow,
    /// A node loses its disk and rejoins.
    WipeAndRejoin,
    /// Little room: values move and segments are given back all the time, and nodes die meanwhile.
    SmallLog,
    /// Disks fill up without notice, and nodes die meanwhile.
    DiskFull,
    /// A disk goes bad bit by bit, under values that are in no memory.
    Rot,
    /// A disk reports flushes that it has not done, and loses power.
    FlushLies,
    /// A node is removed and comes back as a new one.
    Readmit,
    /// Machines get other addresses and each other's disks, are slow, are suspended.
    Machines,
    /// Whoever grants a lease, takes one or hands one over is in trouble: scripts in turn.
    Leases,
    /// Nodes need snapshots, and die over them: scripts in turn.
    Stragglers,
    /// Votes are given and taken while voters are away: scripts in turn.
    Voters,
    /// Whoever led comes back with what nobody chose: scripts in turn.
    Deposed,
    /// One series, again and again, and nothing else.
    Series(Series),
    /// What a file says: see `written`.
    Written,
}

impl Scenario {
    /// All there are, those first that find most of the planted bugs: a hunt goes through them in order.
    pub const ALL: &[Scenario] = &[
        Scenario::Swarm,
        Scenario::Leases,
        Scenario::Stragglers,
        Scenario::Voters,
        Scenario::PowerCutAll,
        Scenario::WipeAndRejoin,
        Scenario::Deposed,
        Scenario::LeaderKill,
        Scenario::Partition,
        Scenario::Series(Series::PowerStorm),
        Scenario::SmallLog,
        Scenario::Series(Series::SnapshotCut),
        Scenario::Series(Series::Laggard),
        Scenario::Series(Series::StaleVouch),
        Scenario::Series(Series::LateAnswers),
        Scenario::Series(Series::DeafHandOver),
        Scenario::Series(Series::VotersOnTheMove),
        Scenario::Series(Series::Ghosts),
        Scenario::Series(Series::LeaderChurn),
        Scenario::Series(Series::AbsentVoter),
        Scenario::Series(Series::LearnerTrap),
        Scenario::Series(Series::LeaseTrap),
        Scenario::Series(Series::DeafLeader),
        Scenario::Series(Series::Grace),
        Scenario::DiskSlow,
        Scenario::DiskFull,
        Scenario::Readmit,
        Scenario::Rot,
        Scenario::ClockJump,
        Scenario::Quiet,
        Scenario::Series(Series::OldVouch),
        Scenario::Series(Series::GhostChain),
        Scenario::Series(Series::Backlog),
        Scenario::Series(Series::MissedRemoval),
        Scenario::Series(Series::StaleWitness),
        Scenario::Series(Series::StaleBackup),
        Scenario::Series(Series::LonelyStart),
        Scenario::Series(Series::SplitSnapshot),
        Scenario::Machines,
        Scenario::FlushLies,
        Scenario::Standard,
    ];

    /// For command lines.
    pub fn name(self) -> &'static str {
        match self {
            Scenario::Swarm => "swarm",
            Scenario::Standard => "standard",
            Scenario::Quiet => "quiet",
            Scenario::Partition => "partition",
            Scenario::LeaderKill => "leader-kill",
            Scenario::PowerCutAll => "power-cut-all",
            Scenario::ClockJump => "clock-jump",
            Scenario::DiskSlow => "disk-slow",
            Scenario::WipeAndRejoin => "wipe-and-rejoin",
            Scenario::SmallLog => "small-log",
            Scenario::DiskFull => "disk-full",
            Scenario::Rot => "rot",
            Scenario::FlushLies => "flush-lies",
            Scenario::Readmit => "readmit",
            Scenario::Machines => "machines",
            Scenario::Leases => "leases",
            Scenario::Stragglers => "stragglers",
            Scenario::Voters => "voters",
            Scenario::Deposed => "deposed",
            Scenario::Series(series) => series.name(),
            Scenario::Written => "written",
        }
    }

    /// The scripts that it plays in turn, if nothing else befalls it. The first is the one that asks most of
    /// its world.
    fn scripts(self) -> Vec<Series> {
        match self {
            Scenario::Leases => vec![
                Series::LateAnswers,
                Series::LeaseTrap,
                Series::DeafHandOver,
                Series::DeafLeader,
            ],
            Scenario::Stragglers => vec![Series::SnapshotCut, Series::Laggard],
            Scenario::Voters => {
                vec![Series::AbsentVoter, Series::LearnerTrap, Series::VotersOnTheMove]
            }
            Scenario::Deposed => vec![Series::Ghosts, Series::StaleVouch, Series::LeaderChurn],
            Scenario::Series(series) => vec![series],
            _ => Vec::new(),
        }
    }
}

/// How a group of keys is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectKind {
    /// Two keys that are set, deleted, compared, and changed together.
    Register,
    /// A number that counts.
    Counter,
    /// A value that grows.
    Text,
    /// A value that does nothing but grow: whatever is missing from it was lost.
    Journal,
    /// A value that is there or not: half of those who want to set or delete it come too late.
    Lock,
}

/// A fault and its time.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Planned {
    /// Since the workload began.
    pub at: Duration,
    /// What.
    pub fault: Fault,
}

/// A world before it begins.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Plan {
    /// Everything follows from it.
    pub seed: u64,
    /// The kind of weather.
    pub scenario: Scenario,
    /// How many nodes: 1 to 7, mostly 3.
    pub node_count: usize,
    /// The only one that may lose what it had flushed.
    pub victim: NodeIndex,
    /// How many clients.
    pub client_count: usize,
    /// A client waits up to this long between two requests.
    pub think: Duration,
    /// The objects there are.
    pub objects: Vec<ObjectKind>,
    /// How long the faults and the workload last.
    pub duration: Duration,
    /// See `Knobs`.
    pub knobs: Knobs,
    /// How each node's clocks begin: wall clock ahead by so many milliseconds, drift in ppm.
    pub clocks: Vec<(i64, i32)>,
    /// In order of time.
    pub faults: Vec<Planned>,
    /// What else its file says, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<Written>,
}

impl Plan {
    /// The kind of weather, or the name of the file.
    pub fn scenario_name(&self) -> &str {
        self.written.as_ref().map_or(self.scenario.name(), |written| &written.name)
    }
}

/// Draws the plan of a seed.
pub fn plan(seed: u64, scenario: Scenario) -> Plan {
    let random = Random::new(seed, "plan");
    let mut shape = random.child("shape");
    let scripts = scripts(scenario, &mut random.child("theme"));
    let theme = scripts.first().copied();
    let node_count = match (scenario, shape.below(10)) {
        _ if theme.is_some_and(|series| Series::OF_VOTERS.contains(&series)) => {
            4 + shape.below(2) as usize
        }
        _ if theme == Some(Series::MissedRemoval) => 4,
        _ if theme.is_some() => 3,
        (Scenario::Readmit, draw) => 4 + draw as usize % 2,
        (Scenario::Standard, _) => 5,
        (Scenario::Swarm | Scenario::Quiet, 0) => 1,
        (Scenario::Swarm, 1 | 2) => 5,
        (Scenario::Swarm, 3 | 4) => 4,
        (Scenario::Swarm, _) if random.child(SIZE).below(16) == 0 => {
            *random.child(SIZE).child("which").pick(&[2, 6, 7])
        }
        _ => 3,
    };
    let duration = Duration::from_millis(shape.between(6_000, 20_000));
    let object_count = shape.between(3, 8) as usize;
    let kinds = [ObjectKind::Register, ObjectKind::Counter, ObjectKind::Text, ObjectKind::Register];
    let objects = (0..object_count).map(|index| kinds[index % kinds.len()]).collect();
    let mut plan = Plan {
        seed,
        scenario,
        node_count,
        victim: shape.below(node_count as u64) as usize,
        client_count: shape.between(2, 8) as usize,
        think: Duration::from_millis(*shape.pick(&[2, 10, 40, 100])),
        objects,
        duration,
        knobs: knobs::draw(&mut random.child("knobs")),
        clocks: vec![(0, 0); node_count],
        faults: Vec::new(),
        written: None,
    };
    furnish(&mut plan, &random);
    let mut faults = Vec::new();
    if let Some(series) = theme {
        suit(&mut plan, series, &mut random.child("suit"));
        if 1 < scripts.len() {
            // Each must have its turn, and more than one.
            (plan.knobs.heartbeat_us, plan.duration) = (50_000, Duration::from_secs(24));
        }
        families::rehearse(&plan, &scripts, &mut random.child("rehearse"), &mut faults);
    } else {
        for family in families::families(&plan, &mut random.child("families")) {
            families::schedule(&plan, family, &random, &mut faults);
        }
    }
    if scenario == Scenario::Rot {
        families::rot_at_last(&plan, &mut random.child("rot"), &mut faults);
    }
    if faults.iter().any(|planned| matches!(planned.fault, Fault::DiskLies { .. })) {
        // A disk that lies is felt by those who read from it: values must not fit into memory.
        plan.knobs.memory_bytes = 4 << 10;
        plan.knobs.padding = plan.knobs.padding.max(6_000);
    }
    let is_plain = theme.is_none() && scenario != Scenario::Standard;
    if is_plain {
        plan.knobs.names = dns::draw(&plan, &random, &mut faults);
    }
    faults.sort_by_key(|planned| planned.at);
    plan.faults = faults;
    workloads::join(&mut plan, &random, is_plain);
    plan
}

/// What a scenario asks of a world, beside its faults.
fn furnish(plan: &mut Plan, random: &Random) {
    let mut cramping = random.child("cramp");
    match plan.scenario {
        Scenario::Swarm | Scenario::ClockJump => set_clocks(plan, &mut random.child("clocks")),
        Scenario::Quiet => plan.knobs.whims.clear(),
        Scenario::Standard => {
            plan.knobs = Knobs::default();
            plan.duration = Duration::from_secs(60);
            // Each asks every 320 ms, or so.
            (plan.client_count, plan.think) = (64, Duration::from_millis(640));
            plan.objects = plan.objects.iter().copied().cycle().take(32).collect();
        }
        Scenario::SmallLog => {
            cramp(plan, &mut cramping);
            if random.child("crowd").chance_ppm(300_000) {
                crowd(plan);
            }
        }
        // Checkpoints and segments that are used again rely on flushes most.
        Scenario::FlushLies if random.child("cramped").coin() => cramp(plan, &mut cramping),
        Scenario::DiskFull => {
            cramp(plan, &mut cramping);
            plan.knobs.log_size_max = 0; // What has a limit of its own asks for little.
        }
        Scenario::Rot => {
            cramp(plan, &mut cramping);
            plan.knobs.disk_slowness = 1;
            // Many values, and most of them old: what goes bad is what nobody writes anew.
            plan.objects = vec![ObjectKind::Register; 40];
            (plan.client_count, plan.think) = (4, Duration::from_millis(40));
            plan.knobs.scrub_interval =
                Duration::from_millis(*cramping.pick(&[0, 0, 1_000, 4_000]));
        }
        _ => (),
    }
}

/// Every third seed of the swarm plays one series again and again, and nothing else befalls it: what
/// needs one exact order of events drowns in other weather.
fn scripts(scenario: Scenario, random: &mut Random) -> Vec<Series> {
    match scenario {
        Scenario::Swarm if random.below(3) == 0 => vec![*random.pick(Series::ALL)],
        Scenario::Swarm if random.below(10) == 0 => vec![*random.pick(Series::OF_VOTERS)],
        _ => scenario.scripts(),
    }
}

/// A world in which a series comes out as it was meant: three nodes, busy clients, quick disks.
fn suit(plan: &mut Plan, series: Series, random: &mut Random) {
    let knobs = &mut plan.knobs;
    knobs.shard_count = 1;
    knobs.whims.clear();
    // Whoever restarts must be dialled before the lease is over that it had granted.
    let beats: &[u64] = if series == Series::Grace { &[100_000] } else { &[50_000, 100_000] };
    knobs.heartbeat_us = *random.pick(beats);
    // A disk that is hardly ever idle loses power in the middle of a large write.
    let is_slow = matches!(series, Series::PowerStorm | Series::SnapshotCut);
    knobs.disk_slowness = if is_slow { 20 } else { 1 };
    knobs.link = LinkWeather { latency_us: 200, ..LinkWeather::default() };
    knobs.padding = match series {
        // The leader's log must outgrow what it keeps for laggards.
        Series::Laggard | Series::SnapshotCut | Series::AbsentVoter => {
            knobs.history = 0;
            20_000
        }
        // Several sectors and several records a write, so that it is torn between and within them.
        Series::PowerStorm => 1_000,
        Series::VotersOnTheMove => *random.pick(&[0, 0, 20_000]),
        _ => 0,
    };
    if series == Series::PowerStorm {
        // Or hardly a record a write, and many writes a flush.
        knobs.chunk_size = *random.pick(&[4 << 10, 2 << 20]);
    }
    if series == Series::Ghosts {
        // What a ghost does to a value shows where everybody adds to the same ones.
        plan.objects = vec![ObjectKind::Text; 2];
    }
    let is_crowded = matches!(series, Series::PowerStorm | Series::Ghosts);
    plan.client_count = if is_crowded { 8 } else { 5 };
    plan.think = Duration::from_millis(4);
    plan.duration = Duration::from_secs(16);
    if Series::APART.contains(&series) {
        suit_apart(plan, series);
    }
}

/// See [`Series::APART`].
fn suit_apart(plan: &mut Plan, series: Series) {
    let knobs = &mut plan.knobs;
    match series {
        Series::GhostChain => {
            // Each write builds on the one before, and none waits for the next leader.
            plan.objects = vec![ObjectKind::Journal; 1];
            (plan.client_count, plan.think) = (8, Duration::from_millis(40));
            // Once: with many writes of which nobody knows the end, a verdict takes for ever.
            plan.duration = Duration::from_secs(4);
            knobs.client_timeout = Duration::from_millis(500);
            knobs.request_timeout = Duration::from_millis(100);
        }
        // So little is written that whoever was away needs no snapshot.
        Series::MissedRemoval => plan.think = Duration::from_millis(100),
        Series::Backlog => {
            // What is in flight fills segments, and there are few.
            plan.objects = vec![ObjectKind::Register; 12];
            (plan.client_count, plan.think) = (40, Duration::from_millis(40));
            plan.duration = Duration::from_secs(6);
            (knobs.memory_bytes, knobs.padding) = (4 << 10, 60_000);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 5 << 20);
            // No longer than followers wait for their leader.
            knobs.heartbeat_us = 100_000;
        }
        Series::StaleWitness => {
            // Values are read from the disk, and a disk that is full is soon felt.
            plan.objects = vec![ObjectKind::Register; 12];
            (knobs.memory_bytes, knobs.padding) = (4 << 10, 6_000);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 0);
        }
        Series::LonelyStart => {
            // Many sessions to ask for, and clients enough that some are with that node.
            (knobs.shard_count, knobs.heartbeat_us) = (8, 50_000);
            plan.objects = vec![ObjectKind::Register; 16];
            (plan.client_count, plan.think) = (40, Duration::from_millis(40));
            plan.duration = Duration::from_secs(5);
            knobs.client_timeout = Duration::from_millis(500);
            knobs.request_timeout = Duration::from_secs(2);
        }
        Series::SplitSnapshot => {
            // It arrives key by key and is many segments, and after the first a checkpoint is taken.
            plan.objects = vec![ObjectKind::Register; 40];
            // The keys of so many stay in memory, and no value does.
            (knobs.memory_bytes, knobs.padding, knobs.compress) = (8 << 10, 20_000, false);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 0);
            knobs.heartbeat_us = 100_000;
            let whims = ["node/hasty-checkpoint", "node/key-by-key", "engine/short-replay"];
            knobs.whims = whims.map(str::to_owned).to_vec();
        }
        _ => (),
    }
}

/// Large values in a log of small segments, none of which stay in memory; many keys, so that some of them
/// are old when their segment has to go, and two of them in many a record.
fn cramp(plan: &mut Plan, random: &mut Random) {
    let knobs = &mut plan.knobs;
    knobs.shard_count = *random.pick(&[1, 2]);
    knobs.segment_size = 256 << 10;
    knobs.log_size_max = *random.pick(&[0, 5 << 20]);
    knobs.memory_bytes = 4 << 10;
    knobs.padding = 6_000;
    // What is free and what is not yet: a slow disk makes that moment long.
    knobs.disk_slowness = *random.pick(&[1, 40]);
    plan.client_count = 8;
    plan.think = Duration::from_millis(4);
    plan.objects = vec![ObjectKind::Register; 12];
}

/// More at once than there is room for: what is in flight, and must be written again by a checkpoint, is a
/// good part of the log.
fn crowd(plan: &mut Plan) {
    plan.knobs.log_size_max = 5 << 20;
    plan.knobs.padding = 20_000;
    plan.client_count = 60;
    plan.think = Duration::from_millis(2);
}

/// In every other seed no two clocks agree.
fn set_clocks(plan: &mut Plan, random: &mut Random) {
    if random.coin() {
        return;
    }
    let drift_ppm = plan.knobs.drift_ppm;
    for (offset_ms, ppm) in &mut plan.clocks {
        *offset_ms = *random.pick(&[0, 3, -40, 700, -9_000, 3_600_000]);
        *ppm = any_drift(random, drift_ppm);
    }
}

/// Anywhere within what leases allow for, and often at its ends.
fn any_drift(random: &mut Random, bound_ppm: u32) -> i32 {
    let bound = i64::from(bound_ppm);
    let ppm = match random.below(4) {
        0 => bound,
        1 => -bound,
        _ => random.below(2 * bound as u64 + 1) as i64 - bound,
    };
    ppm as i32
}

/// The stream that says which worlds have an unusual number of nodes: of a name for which the seeds that are kept
/// have three.
const SIZE: &str = "size 2";
