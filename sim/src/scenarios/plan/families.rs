//! Selects and schedules the faults of a seed. Faults come in families, each of which is enabled or
//! disabled as a whole.

use std::time::Duration;

use super::{Plan, Planned, Scenario, any_drift};
use crate::environment::disk::image::{Rot, Tearing};
use crate::environment::fault::script::FaultScript;
use crate::environment::fault::{Fault, KillMode, LinkFaults, NodeIndex, PartitionKind};
use crate::random::Random;

/// A family of faults. The variant names seed random streams (see `stream_name`), so renaming one
/// changes the plans of existing seeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Kills,
    PowerCuts,
    CrashInRecovery,
    LeaderKills,
    KillAll,
    Pauses,
    LeaderPauses,
    Terminations,
    LeaderTerminations,
    Series(FaultScript),
    Wipes,
    Halves,
    OneWay,
    Bridges,
    Pairs,
    LeaderIsolation,
    BadNetwork,
    Resets,
    ClockJumps,
    ClockDrifts,
    ClockFreezes,
    SlowDisks,
    DiskStalls,
    DiskErrors,
    Rots,
    Transfers,
    Moves,
    Drains,
    CutClients,
    FullDisks,
    Readmissions,
    Backups,
    Rings,
    Swizzles,
    SlowLinks,
    DiskLies,
    NewAddresses,
    DiskSwaps,
    SlowProcessors,
    Suspensions,
    LyingFlushes,
}

const SWARM: &[Family] = &[
    Family::Kills,
    Family::PowerCuts,
    Family::CrashInRecovery,
    Family::LeaderKills,
    Family::KillAll,
    Family::Pauses,
    Family::LeaderPauses,
    Family::Terminations,
    Family::LeaderTerminations,
    Family::Series(FaultScript::LeaseTrap),
    Family::Series(FaultScript::LeaderChurn),
    Family::Series(FaultScript::DeafLeader),
    Family::Series(FaultScript::PowerStorm),
    Family::Series(FaultScript::LateAnswers),
    Family::Series(FaultScript::Grace),
    Family::Series(FaultScript::DeafHandOver),
    Family::Series(FaultScript::StaleAck),
    Family::Series(FaultScript::LaggingFollower),
    Family::Series(FaultScript::SnapshotCut),
    Family::Wipes,
    Family::Halves,
    Family::OneWay,
    Family::Bridges,
    Family::Pairs,
    Family::LeaderIsolation,
    Family::BadNetwork,
    Family::Resets,
    Family::ClockJumps,
    Family::ClockDrifts,
    Family::ClockFreezes,
    Family::SlowDisks,
    Family::DiskStalls,
    Family::DiskErrors,
    Family::Rots,
    Family::Transfers,
    Family::Moves,
    Family::Drains,
    Family::Series(FaultScript::VotersOnTheMove),
    Family::Series(FaultScript::LearnerTrap),
    Family::Series(FaultScript::Ghosts),
    Family::Rings,
    Family::Swizzles,
    Family::SlowLinks,
    Family::DiskLies,
    Family::Series(FaultScript::AbsentVoter),
];

/// The machine-level families, each with the stream that enables it.
const MACHINE_FAMILIES: &[(&str, Family)] = &[
    ("new addresses 984", Family::NewAddresses),
    ("disk swaps 1561", Family::DiskSwaps),
    ("slow processors 168", Family::SlowProcessors),
    ("suspensions 769", Family::Suspensions),
];

/// The stream that enables lost flushes.
const LOST_FLUSHES: &str = "lying flushes 443";

/// Returns the families of a scenario. The swarm enables a random subset, so that no family always
/// masks another; one seed in sixteen has none.
fn of_scenario(scenario: Scenario, random: &mut Random) -> Vec<Family> {
    match scenario {
        Scenario::Quiet => Vec::new(),
        Scenario::Swarm if random.below(16) == 0 => Vec::new(),
        Scenario::Swarm | Scenario::Standard => {
            let chance_ppm = *random.pick(&[80_000, 200_000, 400_000]);
            let selected = SWARM.iter().filter(|_| random.chance_ppm(chance_ppm));
            let selected: Vec<Family> = selected.copied().collect();
            if selected.is_empty() { vec![*random.pick(SWARM)] } else { selected }
        }
        Scenario::Partition => vec![
            Family::Halves,
            Family::OneWay,
            Family::Bridges,
            Family::Pairs,
            Family::Swizzles,
            Family::SlowLinks,
            Family::LeaderIsolation,
            Family::Series(FaultScript::LeaseTrap),
            Family::Series(FaultScript::DeafLeader),
        ],
        Scenario::LeaderKill => vec![
            Family::LeaderKills,
            Family::LeaderPauses,
            Family::LeaderTerminations,
            Family::Series(FaultScript::LeaderChurn),
        ],
        Scenario::PowerCutAll => vec![Family::KillAll, Family::Series(FaultScript::PowerStorm)],
        Scenario::ClockJump => {
            vec![Family::ClockJumps, Family::ClockDrifts, Family::ClockFreezes, Family::Pauses]
        }
        Scenario::DiskSlow => {
            vec![Family::SlowDisks, Family::DiskStalls, Family::DiskErrors, Family::DiskLies]
        }
        Scenario::WipeAndRejoin => vec![Family::Wipes],
        Scenario::SmallLog => vec![
            Family::Kills,
            Family::PowerCuts,
            Family::KillAll,
            Family::LeaderIsolation,
            Family::Series(FaultScript::SnapshotCut),
            Family::Series(FaultScript::LaggingFollower),
        ],
        Scenario::DiskFull => {
            vec![Family::FullDisks, Family::Kills, Family::PowerCuts, Family::LeaderKills]
        }
        Scenario::Rot => vec![Family::Rots, Family::Kills, Family::LeaderKills, Family::Pauses],
        Scenario::LostFlush => {
            vec![Family::LyingFlushes, Family::Kills, Family::LeaderKills, Family::Halves]
        }
        Scenario::Readmit => vec![Family::Readmissions, Family::Kills, Family::LeaderIsolation],
        Scenario::Machines => vec![
            Family::NewAddresses,
            Family::DiskSwaps,
            Family::SlowProcessors,
            Family::Suspensions,
            Family::Kills,
        ],
        _ => Vec::new(), // The faults come from scripts or from a file.
    }
}

/// Returns the families of this seed: those of its scenario plus optional extras.
pub(super) fn families(plan: &Plan, random: &mut Random) -> Vec<Family> {
    let selected = of_scenario(plan.scenario, random);
    let has_swarm_faults =
        matches!(plan.scenario, Scenario::Swarm | Scenario::Standard) && !selected.is_empty();
    // Each extra has its own stream, so adding one does not change a seed's other families.
    let also = |name: &str| has_swarm_faults && random.child(name).chance_ppm(200_000);
    let client_kills = also("cut-clients").then_some(Family::CutClients);
    let full = also("full-disks").then_some(Family::FullDisks);
    let readmitted = also("readmissions").then_some(Family::Readmissions);
    let is_usual = match plan.scenario {
        Scenario::SmallLog | Scenario::Partition | Scenario::LeaderKill => {
            random.child("backups").coin()
        }
        _ => also("backups"),
    };
    let backed_up = is_usual.then_some(Family::Backups);
    let selected =
        selected.into_iter().chain(client_kills).chain(full).chain(readmitted).chain(backed_up);
    let selected =
        selected.chain(MACHINE_FAMILIES.iter().filter(|(name, _)| also(name)).map(|(_, of)| *of));
    let lost_flushes = has_swarm_faults && Random::new(plan.seed, LOST_FLUSHES).below(8) == 0;
    let selected = selected.chain(lost_flushes.then_some(Family::LyingFlushes));
    selected.filter(|family| is_survivable(plan, *family)).collect()
}

/// Returns true if the cluster has enough nodes for this family.
fn is_survivable(plan: &Plan, family: Family) -> bool {
    let needs_copies = matches!(
        family,
        Family::Wipes | Family::Rots | Family::DiskErrors | Family::DiskLies | Family::LyingFlushes
    );
    let needs_peers = matches!(
        family,
        Family::Halves
            | Family::OneWay
            | Family::Bridges
            | Family::Pairs
            | Family::LeaderIsolation
            | Family::Swizzles
            | Family::SlowLinks
            | Family::Series(_)
            | Family::Transfers
            | Family::Drains
    );
    let is_membership_change = |script: &FaultScript| family == Family::Series(*script);
    // In a ring of three nodes, all are neighbours.
    let needs_a_spare = matches!(family, Family::Moves | Family::Rings | Family::Readmissions)
        || FaultScript::MEMBERSHIP_CHANGES.iter().any(is_membership_change);
    if needs_a_spare && plan.node_count < 4 {
        return false;
    }
    // A node that lost its disk must be readmitted by a majority of the remaining nodes, and a
    // two-node cluster cannot tolerate the loss of either.
    let needs_a_majority = needs_copies || matches!(family, Family::Series(_) | Family::DiskSwaps);
    match plan.node_count {
        1 => !(needs_a_majority || needs_peers),
        2 => !needs_a_majority,
        _ => true,
    }
}

/// Returns the name of a family's random stream. Existing seeds depend on these names.
fn stream_name(family: Family) -> String {
    match family {
        Family::Series(FaultScript::StaleAck) => "Series(StaleVouch)".to_owned(),
        Family::Series(FaultScript::OldAck) => "Series(OldVouch)".to_owned(),
        Family::Series(FaultScript::LaggingFollower) => "Series(Laggard)".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Draws the times and parameters of a family's faults.
pub(super) fn schedule(plan: &Plan, family: Family, random: &Random, faults: &mut Vec<Planned>) {
    let mut random = random.child(&stream_name(family));
    let count = match family {
        Family::Wipes | Family::KillAll | Family::Readmissions => random.between(1, 2),
        Family::Series(_) | Family::LyingFlushes => random.between(1, 3),
        // A quarter of the seeds get many faults of this family, the rest only a few.
        _ => match random.below(4) {
            0 => random.between(6, 20),
            _ => random.between(1, 6),
        },
    };
    for _ in 0..count {
        let at = Duration::from_millis(random.below(plan.duration.as_millis() as u64));
        faults.push(Planned { at, fault: draw(plan, family, None, &mut random) });
    }
}

/// Returns any family, including those that the swarm adds on their own.
pub(super) fn any(random: &Random) -> Family {
    let extras = [Family::CutClients, Family::FullDisks, Family::Readmissions, Family::Backups];
    let machines = MACHINE_FAMILIES.iter().map(|(_, family)| *family);
    let all = SWARM.iter().copied().chain(extras).chain(machines);
    random.pick_by_name(all, |family| (stream_name(*family), 1))
}

/// Draws a fault of a family that has about this length, or a crash if the cluster is too small for it.
pub(super) fn draw_lasting(
    plan: &Plan,
    family: Family,
    length: Duration,
    random: &mut Random,
) -> Fault {
    let family = if is_survivable(plan, family) { family } else { Family::Kills };
    draw(plan, family, Some(length), random)
}

/// Corrupts many sectors just before the workload ends, when they will no longer be rewritten.
pub(super) fn schedule_final_corruption(
    plan: &Plan,
    random: &mut Random,
    faults: &mut Vec<Planned>,
) {
    for &rot in Rot::ALL {
        let at = plan.duration - Duration::from_millis(random.between(1, 200));
        let sectors = random.between(0, 40) as u32;
        faults.push(Planned { at, fault: Fault::Rot { node: plan.victim, rot, sectors } });
    }
}

/// Schedules the scripts in rotation, each after the previous one has ended.
pub(super) fn schedule_scripts(
    plan: &Plan,
    scripts: &[FaultScript],
    random: &mut Random,
    faults: &mut Vec<Planned>,
) {
    let mut at = millis(random, 500, 3_000);
    for script in scripts.iter().cycle() {
        if plan.duration <= at {
            break;
        }
        let fault = draw_script(plan, *script, random);
        let Fault::Script { step, lasts, .. } = fault else {
            unreachable!("`draw_script` returns a script")
        };
        faults.push(Planned { at, fault });
        at += step + 3 * lasts / 2 + millis(random, 200, 1_500);
    }
}

fn draw(plan: &Plan, family: Family, length: Option<Duration>, random: &mut Random) -> Fault {
    let any_node = |random: &mut Random| random.below(plan.node_count as u64) as usize;
    let node = any_node(random);
    let down = length.unwrap_or(millis(random, 10, 3_000));
    let lasts = length.unwrap_or(millis(random, 50, 4_000));
    let tearing = *random.pick(Tearing::ALL);
    let power = KillMode::Power(tearing);
    match family {
        Family::Kills => Fault::Kill { node, mode: KillMode::Process, down, again: None },
        Family::PowerCuts => Fault::Kill { node, mode: power, down, again: None },
        Family::CrashInRecovery => {
            let again = Some(Duration::from_micros(random.between(100, 60_000)));
            Fault::Kill { node, mode: power, down, again }
        }
        Family::LeaderKills => {
            let mode = if random.coin() { KillMode::Process } else { power };
            Fault::KillLeader { mode, down }
        }
        Family::KillAll => Fault::KillAll { tearing, down },
        Family::Pauses => Fault::Pause { node, lasts },
        Family::LeaderPauses => {
            Fault::PauseLeader { lasts: length.unwrap_or(millis(random, 50, 1_500)) }
        }
        Family::Terminations => Fault::Terminate { node, down },
        Family::LeaderTerminations => Fault::TerminateLeader { down },
        Family::Wipes => Fault::Wipe { node: plan.victim, down },
        Family::Halves => {
            let mut order: Vec<NodeIndex> = (0..plan.node_count).collect();
            random.shuffle(&mut order);
            let size = random.between(1, plan.node_count as u64 - 1) as usize;
            Fault::Partition { cut: PartitionKind::Halves(order[..size].to_vec()), lasts }
        }
        Family::OneWay => {
            let kind = if random.coin() { PartitionKind::Outbound } else { PartitionKind::Inbound };
            Fault::Partition { cut: kind(node), lasts }
        }
        Family::Bridges => Fault::Partition { cut: PartitionKind::Bridge(node), lasts },
        Family::Pairs => {
            let step = random.between(1, plan.node_count as u64 - 1) as usize;
            let cut = PartitionKind::Pair(node, (node + step) % plan.node_count);
            Fault::Partition { cut, lasts }
        }
        Family::Rings => Fault::Partition { cut: PartitionKind::Ring, lasts },
        Family::Swizzles => {
            let mut order: Vec<NodeIndex> = (0..plan.node_count).collect();
            random.shuffle(&mut order);
            order.truncate(random.between(1, plan.node_count as u64) as usize);
            Fault::Swizzle { order, lasts }
        }
        Family::SlowLinks => {
            let step = random.between(1, plan.node_count as u64 - 1) as usize;
            let to = (node + step) % plan.node_count;
            Fault::SlowLink { from: node, to, latency: millis(random, 5, 500), lasts }
        }
        Family::LeaderIsolation => Fault::IsolateLeader { lasts },
        Family::BadNetwork => Fault::Network { faults: bad_network(random), lasts },
        Family::Resets => Fault::Reset { left: node, right: any_node(random) },
        Family::Series(script) => draw_script(plan, script, random),
        Family::Transfers => {
            Fault::TransferLeader { to: if random.coin() { Some(node) } else { None } }
        }
        Family::Moves => Fault::MoveShard { voters: three_of(plan.node_count, random) },
        Family::Drains => Fault::Drain { node, lasts },
        Family::CutClients => Fault::CutClients,
        Family::Readmissions => {
            // Readmission wipes the disk, so it must use the victim.
            Fault::Readmit { node: plan.victim, away: millis(random, 50, 4_000) }
        }
        Family::Backups => Fault::Backup,
        other => draw_local(plan, other, node, lasts, random),
    }
}

/// Picks three voters. With only two, the shard could not recover if one is the victim and loses
/// its disk.
fn three_of(node_count: usize, random: &mut Random) -> Vec<NodeIndex> {
    let mut order: Vec<NodeIndex> = (0..node_count).collect();
    random.shuffle(&mut order);
    order.truncate(3);
    order.sort_unstable();
    order
}

/// Draws a script's durations, scaled to the heartbeat interval.
fn draw_script(plan: &Plan, script: FaultScript, random: &mut Random) -> Fault {
    let [step, lasts] = script.timing_ranges().map(|(least, most)| {
        Duration::from_micros(plan.knobs.heartbeat_us * random.between(least, most) / 4)
    });
    Fault::Script { script, step, lasts }
}

/// Draws clock and disk faults.
fn draw_local(
    plan: &Plan,
    family: Family,
    node: NodeIndex,
    lasts: Duration,
    random: &mut Random,
) -> Fault {
    match family {
        Family::ClockJumps => {
            let by_ms = *random.pick(&[20, 500, 10_000, 3_600_000]);
            Fault::ClockJump { node, by_ms: if random.coin() { by_ms } else { -by_ms } }
        }
        Family::ClockDrifts => {
            Fault::ClockDrift { node, ppm: any_drift(random, plan.knobs.drift_ppm) }
        }
        Family::ClockFreezes => Fault::ClockFreeze { node, lasts },
        Family::SlowDisks => Fault::DiskSlow { node, times: *random.pick(&[3, 20, 200]), lasts },
        Family::DiskStalls => {
            let stall = Duration::from_millis(*random.pick(&[100, 1_000, 3_600_000]));
            Fault::DiskStall { node, stall, lasts }
        }
        Family::DiskErrors => {
            let mut ppm = || *random.pick(&[0, 0, 2_000, 100_000]);
            let read_ppm = ppm();
            let write_ppm = ppm();
            let flush_ppm = ppm();
            // A failed flush can lose acknowledged data, so it must use the victim.
            Fault::DiskErrors { node: plan.victim, read_ppm, write_ppm, flush_ppm, lasts }
        }
        Family::DiskLies => {
            // A serving node rarely reads from disk, unless it has very little memory.
            let ppm = *random.pick(&[100_000, 1_000_000]);
            let (flips_ppm, misdirected_ppm) = *random.pick(&[(ppm, 0), (0, ppm), (ppm, ppm)]);
            let lasts = millis(random, 500, 10_000);
            // No data is lost, so any node can be used.
            Fault::BadReads { node, flips_ppm, misdirected_ppm, lasts }
        }
        Family::LyingFlushes => {
            let tearing = *random.pick(&[Tearing::LoseAll, Tearing::Prefix, Tearing::Shuffled]);
            let lasts = millis(random, 5, 2_000);
            let down = millis(random, 10, 2_000);
            Fault::LostFlush { node: plan.victim, lasts, tearing, down }
        }
        // Long enough for the log to need another segment.
        Family::FullDisks => Fault::DiskFull { node, lasts: millis(random, 500, 10_000) },
        Family::Rots => {
            let rot = *random.pick(Rot::ALL);
            let sectors = random.between(1, 4) as u32;
            Fault::Rot { node: plan.victim, rot, sectors }
        }
        other => draw_machine(plan, other, node, lasts, random),
    }
}

/// Draws address changes, disk swaps, slow CPUs and suspensions.
fn draw_machine(
    plan: &Plan,
    family: Family,
    node: NodeIndex,
    lasts: Duration,
    random: &mut Random,
) -> Fault {
    match family {
        Family::NewAddresses => {
            let down = millis(random, 10, 1_000);
            match random.below(4) {
                0 => Fault::NewAddresses { down, shuffled: random.coin() },
                _ => Fault::NewAddress { node, down },
            }
        }
        Family::DiskSwaps => {
            // Exclude the victim, whose disk may be lost meanwhile.
            let mut others: Vec<NodeIndex> = (0..plan.node_count).collect();
            others.retain(|other| *other != plan.victim);
            random.shuffle(&mut others);
            Fault::SwapDisks { left: others[0], right: others[1], lasts }
        }
        Family::SlowProcessors => {
            // From slightly slow to almost unresponsive.
            let turn = Duration::from_micros(*random.pick(&[20, 100, 500]));
            Fault::SlowProcessor { node, turn, lasts }
        }
        Family::Suspensions if random.coin() => Fault::SuspendLeader { lasts },
        Family::Suspensions => Fault::Suspend { node, lasts },
        _ => unreachable!("`draw` handles the other families"),
    }
}

fn bad_network(random: &mut Random) -> LinkFaults {
    let mut some = |values: &[u32]| if random.coin() { 0 } else { *random.pick(values) };
    LinkFaults {
        loss_ppm: some(&[1_000, 20_000, 200_000]),
        duplicate_ppm: some(&[10_000, 300_000]),
        corrupt_ppm: some(&[1_000, 20_000]),
        reset_ppm: some(&[1_000, 20_000]),
        fragment_ppm: some(&[100_000, 800_000]),
        tail_ppm: some(&[10_000, 200_000]),
        tail_us: 50_000,
        latency_us: u64::from(some(&[2_000, 20_000, 100_000])),
        bytes_per_second: u64::from(some(&[200_000, 2_000_000])),
        window_bytes: u64::from(some(&[500, 5_000])),
    }
}

fn millis(random: &mut Random, least: u64, most: u64) -> Duration {
    // Log-uniform, because short faults find different bugs than long ones.
    let span = (most as f64 / least as f64).ln();
    let exponent = random.below(1 << 20) as f64 / f64::from(1 << 20) * span;
    Duration::from_millis((least as f64 * exponent.exp()) as u64)
}
