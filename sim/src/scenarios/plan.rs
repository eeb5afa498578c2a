//! The plan of a run: topology, knobs, workload, and every fault with its time, all derived from
//! the seed in advance. A plan is plain data, so it can be printed, tested, and run without some of
//! its faults.
//!
//! **Invariant.** Only one node, the victim, ever loses flushed data (through a wiped disk,
//! corruption, or a failed or lost flush). The other nodes together keep an intact copy of
//! everything, so every loss that a checker reports is a real bug.

use std::time::Duration;

use super::file::ScenarioFileInfo;
use crate::environment::fault::script::FaultScript;
use crate::environment::fault::{Fault, LinkFaults, NodeIndex};
use crate::random::Random;

pub use self::knobs::Knobs;
pub(crate) use self::named_workloads::NamedWorkload;
pub use self::replication::Replication;
pub(crate) use self::settings::Setting;
pub(crate) use self::triggers::Trigger;

pub(crate) mod chains;
mod dns;
mod families;
mod knobs;
mod named_workloads;
pub(crate) mod one_failure;
mod replication;
mod settings;
pub mod small;
#[cfg(test)]
mod tests;
mod triggers;
mod workloads;

/// A built-in scenario, which selects the faults of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// Swarm testing: each seed draws its own fault families, and some have none.
    Swarm,
    /// The benchmark scenario: five nodes, 64 clients, 200 requests per second, and one minute of
    /// swarm faults.
    Standard,
    /// No faults, so any latency or failure is caused by the system itself.
    Quiet,
    /// Network partitions of various shapes.
    Partition,
    /// The leader is killed repeatedly.
    LeaderKill,
    /// All nodes lose power at once.
    PowerCutAll,
    /// Clocks jump, drift and stop.
    ClockJump,
    /// Disks are slow, stall and fail.
    DiskSlow,
    /// A node loses its disk and rejoins.
    WipeAndRejoin,
    /// A small log forces continuous compaction while nodes are killed.
    SmallLog,
    /// Disks fill up without warning while nodes are killed.
    DiskFull,
    /// A disk is gradually corrupted while values are not cached in memory.
    Rot,
    /// A disk acknowledges flushes without performing them, then loses power.
    LostFlush,
    /// A node is removed and comes back as a new one.
    Readmit,
    /// Machines change addresses, swap disks, run slowly or are suspended.
    Machines,
    /// Alternating scripts that disturb granting, holding and handing over leases.
    Leases,
    /// Alternating scripts in which lagging nodes need snapshots and nodes are killed.
    Stragglers,
    /// Alternating scripts that change the membership while voters are partitioned.
    Voters,
    /// Alternating scripts in which a deposed leader returns with uncommitted entries.
    Deposed,
    /// One script, repeated, and no other faults.
    Script(FaultScript),
    /// A scenario file; see `scenarios::file`.
    Written,
}

impl Scenario {
    /// All built-in scenarios. `cargo sim bugs` tries them in this order, so those that find the
    /// most planted bugs come first.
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
        Scenario::Script(FaultScript::PowerStorm),
        Scenario::SmallLog,
        Scenario::Script(FaultScript::SnapshotCut),
        Scenario::Script(FaultScript::LaggingFollower),
        Scenario::Script(FaultScript::StaleAck),
        Scenario::Script(FaultScript::LateAnswers),
        Scenario::Script(FaultScript::DeafHandOver),
        Scenario::Script(FaultScript::VotersOnTheMove),
        Scenario::Script(FaultScript::Ghosts),
        Scenario::Script(FaultScript::LeaderChurn),
        Scenario::Script(FaultScript::AbsentVoter),
        Scenario::Script(FaultScript::LearnerTrap),
        Scenario::Script(FaultScript::LeaseTrap),
        Scenario::Script(FaultScript::DeafLeader),
        Scenario::Script(FaultScript::Grace),
        Scenario::DiskSlow,
        Scenario::DiskFull,
        Scenario::Readmit,
        Scenario::Rot,
        Scenario::ClockJump,
        Scenario::Quiet,
        Scenario::Script(FaultScript::OldAck),
        Scenario::Script(FaultScript::GhostChain),
        Scenario::Script(FaultScript::Backlog),
        Scenario::Script(FaultScript::MissedRemoval),
        Scenario::Script(FaultScript::StaleWitness),
        Scenario::Script(FaultScript::StaleBackup),
        Scenario::Script(FaultScript::LonelyStart),
        Scenario::Script(FaultScript::SplitSnapshot),
        Scenario::Machines,
        Scenario::LostFlush,
        Scenario::Standard,
    ];

    /// Returns the scenario's name on the command line.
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
            Scenario::LostFlush => "lost-flush",
            Scenario::Readmit => "readmit",
            Scenario::Machines => "machines",
            Scenario::Leases => "leases",
            Scenario::Stragglers => "stragglers",
            Scenario::Voters => "voters",
            Scenario::Deposed => "deposed",
            Scenario::Script(script) => script.name(),
            Scenario::Written => "written",
        }
    }

    /// Returns the scripts that this scenario alternates between, if any. The first one has the
    /// strictest requirements on the plan.
    fn scripts(self) -> Vec<FaultScript> {
        match self {
            Scenario::Leases => vec![
                FaultScript::LateAnswers,
                FaultScript::LeaseTrap,
                FaultScript::DeafHandOver,
                FaultScript::DeafLeader,
            ],
            Scenario::Stragglers => vec![FaultScript::SnapshotCut, FaultScript::LaggingFollower],
            Scenario::Voters => {
                vec![
                    FaultScript::AbsentVoter,
                    FaultScript::LearnerTrap,
                    FaultScript::VotersOnTheMove,
                ]
            }
            Scenario::Deposed => {
                vec![FaultScript::Ghosts, FaultScript::StaleAck, FaultScript::LeaderChurn]
            }
            Scenario::Script(script) => vec![script],
            _ => Vec::new(),
        }
    }
}

/// How the keys of an object are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectKind {
    /// Two keys that are set, deleted, compared and updated together.
    Register,
    /// A counter.
    Counter,
    /// A value that is appended to, set and deleted.
    Text,
    /// An append-only value, so any missing part is a lost write.
    Journal,
    /// A key that is present or absent. About half of the attempts to set or delete it have no
    /// effect.
    Lock,
}

/// A scheduled fault.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Planned {
    /// Time since the start of the workload.
    pub at: Duration,
    /// The fault.
    pub fault: Fault,
}

/// Everything that is decided before a run starts.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Plan {
    /// The seed of all random streams.
    pub seed: u64,
    /// The scenario that the plan was generated for.
    pub scenario: Scenario,
    /// Number of nodes: 1 to 128, usually 3.
    pub node_count: usize,
    /// The only node that may lose flushed data.
    pub victim: NodeIndex,
    /// Number of main clients.
    pub client_count: usize,
    /// Maximum pause between two requests of a client.
    pub think: Duration,
    /// The kind of each object.
    pub objects: Vec<ObjectKind>,
    /// Duration of the workload and the fault phase.
    pub duration: Duration,
    /// Node, workload and environment settings.
    pub knobs: Knobs,
    /// Each node's initial wall clock offset in milliseconds and drift in ppm.
    pub clocks: Vec<(i64, i32)>,
    /// The faults, in time order.
    pub faults: Vec<Planned>,
    /// Additional data, if the plan comes from a scenario file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<ScenarioFileInfo>,
}

impl Plan {
    /// Returns the name of the built-in scenario or of the scenario file.
    pub fn scenario_name(&self) -> &str {
        match &self.written {
            Some(written) => &written.name,
            None if small::is_small(self) => small::NAME,
            None => self.scenario.name(),
        }
    }
}

/// Returns whether an entry of `Knobs::buggify` is no buggify point, but another part of a plan.
pub(crate) fn is_plan_entry(entry: &str) -> bool {
    small::is_entry(entry)
        || chains::Step::is_entry(entry)
        || NamedWorkload::is_entry(entry)
        || Trigger::is_entry(entry)
        || Setting::is_entry(entry)
}

/// Generates the plan for a seed. Consecutive seeds of the swarm take turns in their replication mode.
/// Every second one has Raft in place of Paxos.
pub fn plan(seed: u64, scenario: Scenario) -> Plan {
    match scenario {
        Scenario::Swarm if seed.is_multiple_of(2) => {
            Replication::of_seed(seed).swarm_plan(seed).on_raft()
        }
        Scenario::Swarm => Replication::of_seed(seed).swarm_plan(seed),
        _ => draw(seed, scenario, Replication::Paxos),
    }
}

fn draw_node_count(
    scenario: Scenario,
    main_script: Option<FaultScript>,
    shape: &mut Random,
    random: &Random,
) -> usize {
    match (scenario, shape.below(10)) {
        _ if main_script
            .is_some_and(|script| FaultScript::MEMBERSHIP_CHANGES.contains(&script)) =>
        {
            4 + shape.below(2) as usize
        }
        _ if main_script == Some(FaultScript::MissedRemoval) => 4,
        _ if main_script.is_some() => 3,
        (Scenario::Readmit, draw) => 4 + draw as usize % 2,
        (Scenario::Standard, _) => 5,
        // Above seven nodes, links open on demand and reports travel by gossip.
        (Scenario::Swarm, draw) if random.child("sparse").below(12) == 0 => {
            9 + draw as usize % 2 * 3
        }
        (Scenario::Swarm | Scenario::Quiet, 0) => 1,
        (Scenario::Swarm, 1 | 2) => 5,
        (Scenario::Swarm, 3 | 4) => 4,
        (Scenario::Swarm, _) if random.child(SIZE).below(8) == 0 => {
            *random.child(SIZE).child("which").pick(&[2, 6, 7])
        }
        _ => 3,
    }
}

fn draw(seed: u64, scenario: Scenario, replication: Replication) -> Plan {
    let random = Random::new(seed, "plan");
    let mut shape = random.child("shape");
    let mut scripts = scripts(scenario, &mut random.child("theme"));
    scripts.retain(|_| replication == Replication::Paxos); // They aim at a shard of `default`.
    let main_script = scripts.first().copied();
    let node_count = draw_node_count(scenario, main_script, &mut shape, &random);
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
    apply_scenario_settings(&mut plan, &random);
    let mut faults = Vec::new();
    if let Some(script) = main_script {
        adapt_to_script(&mut plan, script, &mut random.child("suit"));
        if 1 < scripts.len() {
            // Long enough for each script to run more than once.
            (plan.knobs.heartbeat_us, plan.duration) = (50_000, Duration::from_secs(24));
        }
        families::schedule_scripts(&plan, &scripts, &mut random.child("rehearse"), &mut faults);
    } else {
        for family in families::families(&plan, &mut random.child("families")) {
            families::schedule(&plan, family, &random, &mut faults);
        }
    }
    if scenario == Scenario::Rot {
        families::schedule_final_corruption(&plan, &mut random.child("rot"), &mut faults);
    }
    if faults.iter().any(|planned| matches!(planned.fault, Fault::BadReads { .. })) {
        // Bad reads take effect only if values are read from disk, so they must not fit in memory.
        plan.knobs.memory_bytes = 4 << 10;
        plan.knobs.padding = plan.knobs.padding.max(6_000);
    }
    let is_unscripted = main_script.is_none() && scenario != Scenario::Standard;
    if is_unscripted {
        plan.knobs.names = dns::draw(&plan, &random, &mut faults);
    }
    faults.sort_by_key(|planned| planned.at);
    plan.faults = faults;
    workloads::select(&mut plan, &random, is_unscripted);
    plan
}

/// Applies the settings that a scenario needs in addition to its faults.
fn apply_scenario_settings(plan: &mut Plan, random: &Random) {
    let mut log_random = random.child("cramp");
    match plan.scenario {
        Scenario::Swarm | Scenario::ClockJump => set_clocks(plan, &mut random.child("clocks")),
        Scenario::Quiet => plan.knobs.buggify.clear(),
        Scenario::Standard => {
            plan.knobs = Knobs::default();
            plan.duration = Duration::from_secs(60);
            // Each client sends a request about every 320 ms.
            (plan.client_count, plan.think) = (64, Duration::from_millis(640));
            plan.objects = plan.objects.iter().copied().cycle().take(32).collect();
        }
        Scenario::SmallLog => {
            use_small_log(plan, &mut log_random);
            if random.child("crowd").chance_ppm(300_000) {
                overload(plan);
            }
        }
        // Checkpoints and recycled segments depend most on flushes.
        Scenario::LostFlush if random.child("cramped").coin() => {
            use_small_log(plan, &mut log_random)
        }
        Scenario::DiskFull => {
            use_small_log(plan, &mut log_random);
            plan.knobs.log_size_max = 0; // A log with a size limit rarely allocates space.
        }
        Scenario::Rot => {
            use_small_log(plan, &mut log_random);
            plan.knobs.disk_slowness = 1;
            // Many values, most of them old, because corruption persists only in data that is not
            // rewritten.
            plan.objects = vec![ObjectKind::Register; 40];
            (plan.client_count, plan.think) = (4, Duration::from_millis(40));
            plan.knobs.scrub_interval =
                Duration::from_millis(*log_random.pick(&[0, 0, 1_000, 4_000]));
        }
        _ => (),
    }
}

/// Returns the scripts of a plan. About a third of the swarm seeds repeat one script with no other
/// faults, because those would disturb the exact order of events that it needs.
fn scripts(scenario: Scenario, random: &mut Random) -> Vec<FaultScript> {
    match scenario {
        Scenario::Swarm if random.below(3) == 0 => vec![*random.pick(FaultScript::ALL)],
        Scenario::Swarm if random.below(10) == 0 => {
            vec![*random.pick(FaultScript::MEMBERSHIP_CHANGES)]
        }
        _ => scenario.scripts(),
    }
}

/// Adjusts a plan so that a script has its intended effect: one shard, busy clients, fast disks.
fn adapt_to_script(plan: &mut Plan, script: FaultScript, random: &mut Random) {
    let knobs = &mut plan.knobs;
    knobs.shard_count = 1;
    knobs.buggify.clear();
    // A restarted node must be reconnected before the lease that it granted expires.
    let heartbeats: &[u64] =
        if script == FaultScript::Grace { &[100_000] } else { &[50_000, 100_000] };
    knobs.heartbeat_us = *random.pick(heartbeats);
    // A slow disk is rarely idle, so power is lost in the middle of a large write.
    let is_slow = matches!(script, FaultScript::PowerStorm | FaultScript::SnapshotCut);
    knobs.disk_slowness = if is_slow { 20 } else { 1 };
    knobs.link = LinkFaults { latency_us: 200, ..LinkFaults::default() };
    knobs.padding = match script {
        // The leader's log must outgrow the entries that it retains for lagging followers.
        FaultScript::LaggingFollower | FaultScript::SnapshotCut | FaultScript::AbsentVoter => {
            knobs.history = 0;
            20_000
        }
        // Several sectors and records per write, so that writes are torn between and within
        // records.
        FaultScript::PowerStorm => 1_000,
        FaultScript::VotersOnTheMove => *random.pick(&[0, 0, 20_000]),
        _ => 0,
    };
    if script == FaultScript::PowerStorm {
        // Alternatively about one record per write, and many writes per flush.
        knobs.chunk_size = *random.pick(&[4 << 10, 2 << 20]);
    }
    if script == FaultScript::Ghosts {
        // A revived uncommitted entry is visible when all clients append to the same values.
        plan.objects = vec![ObjectKind::Text; 2];
    }
    let is_busy = matches!(script, FaultScript::PowerStorm | FaultScript::Ghosts);
    plan.client_count = if is_busy { 8 } else { 5 };
    plan.think = Duration::from_millis(4);
    plan.duration = Duration::from_secs(16);
    if FaultScript::STANDALONE.contains(&script) {
        adapt_to_standalone_script(plan, script);
    }
}

/// Adjusts a plan for a script in [`FaultScript::STANDALONE`].
fn adapt_to_standalone_script(plan: &mut Plan, script: FaultScript) {
    let knobs = &mut plan.knobs;
    match script {
        FaultScript::GhostChain => {
            // Each write depends on the previous one, and none waits for the next leader.
            plan.objects = vec![ObjectKind::Journal; 1];
            (plan.client_count, plan.think) = (8, Duration::from_millis(40));
            // Run the script only once: many writes with unknown outcome make the check too slow.
            plan.duration = Duration::from_secs(4);
            knobs.client_timeout = Duration::from_millis(500);
            knobs.request_timeout = Duration::from_millis(100);
        }
        // Write so little that the partitioned node needs no snapshot.
        FaultScript::MissedRemoval => plan.think = Duration::from_millis(100),
        FaultScript::Backlog => {
            // In-flight entries fill whole segments of a log that has few.
            plan.objects = vec![ObjectKind::Register; 12];
            (plan.client_count, plan.think) = (40, Duration::from_millis(40));
            plan.duration = Duration::from_secs(6);
            (knobs.memory_bytes, knobs.padding) = (4 << 10, 60_000);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 5 << 20);
            // The leader is blocked for less than the followers' election timeout.
            knobs.heartbeat_us = 100_000;
        }
        FaultScript::StaleWitness => {
            // Values are read from disk, and a full disk soon takes effect.
            plan.objects = vec![ObjectKind::Register; 12];
            (knobs.memory_bytes, knobs.padding) = (4 << 10, 6_000);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 0);
        }
        FaultScript::LonelyStart => {
            // Many sessions to open, and enough clients that some use the isolated node.
            (knobs.shard_count, knobs.heartbeat_us) = (8, 50_000);
            plan.objects = vec![ObjectKind::Register; 16];
            (plan.client_count, plan.think) = (40, Duration::from_millis(40));
            plan.duration = Duration::from_secs(5);
            knobs.client_timeout = Duration::from_millis(500);
            knobs.request_timeout = Duration::from_secs(2);
        }
        FaultScript::SplitSnapshot => {
            // The snapshot arrives key by key and spans many segments, and a checkpoint is taken
            // after the first.
            plan.objects = vec![ObjectKind::Register; 40];
            // The keys of that many objects fit in memory, but no value does.
            (knobs.memory_bytes, knobs.padding, knobs.compress) = (8 << 10, 20_000, false);
            (knobs.segment_size, knobs.log_size_max) = (256 << 10, 0);
            knobs.heartbeat_us = 100_000;
            let points = ["node/hasty-checkpoint", "node/key-by-key", "engine/short-replay"];
            knobs.buggify = points.map(str::to_owned).to_vec();
        }
        _ => (),
    }
}

/// Configures large values that do not fit in memory, in a log of small segments. With many keys,
/// some are still live when their segment is compacted, and many records contain two keys.
fn use_small_log(plan: &mut Plan, random: &mut Random) {
    let knobs = &mut plan.knobs;
    knobs.shard_count = *random.pick(&[1, 2]);
    knobs.segment_size = 256 << 10;
    knobs.log_size_max = *random.pick(&[0, 5 << 20]);
    knobs.memory_bytes = 4 << 10;
    knobs.padding = 6_000;
    // A slow disk widens the window in which a segment is about to be freed.
    knobs.disk_slowness = *random.pick(&[1, 40]);
    plan.client_count = 8;
    plan.think = Duration::from_millis(4);
    plan.objects = vec![ObjectKind::Register; 12];
}

/// Adds enough clients that the in-flight entries, which a checkpoint must rewrite, take a large
/// part of the log.
fn overload(plan: &mut Plan) {
    plan.knobs.log_size_max = 5 << 20;
    plan.knobs.padding = 20_000;
    plan.client_count = 60;
    plan.think = Duration::from_millis(2);
}

/// Gives each node a clock offset and drift, for half of the seeds.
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

/// Returns a drift within the lease bound, often exactly at the bound.
fn any_drift(random: &mut Random, bound_ppm: u32) -> i32 {
    let bound = i64::from(bound_ppm);
    let ppm = match random.below(4) {
        0 => bound,
        1 => -bound,
        _ => random.below(2 * bound as u64 + 1) as i64 - bound,
    };
    ppm as i32
}

/// The stream that selects unusual cluster sizes.
const SIZE: &str = "size 2";
