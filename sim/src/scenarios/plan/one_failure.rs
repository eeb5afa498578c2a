//! Plans whose faults harm one node at a time; see `checkers::one_failure`.

use std::time::Duration;

use super::{NamedWorkload, Plan, Planned, Setting};
use crate::environment::fault::{BLOCKED, Fault, KillMode, LinkFaults, NodeIndex, PartitionKind};
use crate::random::Random;

/// A reply may be this late.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of a node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_800);

/// An outage that a node without a replica would notice only by its timeouts.
const OUTAGE: Duration = Duration::from_millis(2_500);
/// A link is broken for longer than a client may wait, or at times for longer than a node keeps trying.
const BROKEN_LINK: [Duration; 2] = [Duration::from_secs(6), Duration::from_secs(34)];
/// The time after the other faults in which the cluster recovers.
const RECOVERY: Duration = Duration::from_secs(3);
/// The time after an added fault in which the waiting clients get their replies.
const EPILOGUE: Duration = Duration::from_millis(300);

/// These move replicas, fill a budget, or have keyspaces to which the promise does not apply.
const EXCLUDED: [NamedWorkload; 3] =
    [NamedWorkload::Rebalancer, NamedWorkload::Capacity, NamedWorkload::MultiMaster];

/// Returns the only node that a fault harms, and for how long. A bad network applies to the links of `victim`.
pub(crate) fn harm_of(fault: &Fault, victim: NodeIndex) -> Option<(NodeIndex, Duration)> {
    use PartitionKind::{Halves, Inbound, Outbound, Pair};
    match *fault {
        Fault::Kill { node, down, again: None, .. } | Fault::Terminate { node, down } => {
            Some((node, down))
        }
        Fault::Pause { node, lasts }
        | Fault::Suspend { node, lasts }
        | Fault::SlowProcessor { node, lasts, .. }
        | Fault::DiskStall { node, lasts, .. }
        | Fault::Partition { cut: Outbound(node) | Inbound(node), lasts } => Some((node, lasts)),
        Fault::Partition { cut: Halves(ref side), lasts } if side.len() == 1 => {
            Some((side[0], lasts))
        }
        Fault::Partition { cut: Pair(one, other), lasts }
        | Fault::SlowLink { from: one, to: other, lasts, .. } => {
            Some((if other == victim { other } else { one }, lasts))
        }
        Fault::Reset { left, right } => {
            Some((if right == victim { right } else { left }, Duration::ZERO))
        }
        Fault::Network { lasts, .. } => Some((victim, lasts)),
        _ => None,
    }
}

/// Returns whether a fault breaks one link, in one direction or both, and leaves both nodes a third.
#[cfg(madsim)]
pub(crate) fn breaks_one_link(fault: &Fault) -> bool {
    match fault {
        Fault::Partition { cut: PartitionKind::Pair(..), .. } => true,
        Fault::SlowLink { latency, .. } => BLOCKED <= *latency,
        _ => false,
    }
}

/// Enables the workload in some of the small plans that allow it. Most of those get one further fault:
/// packet loss, a broken link, or an outage among up to seven nodes.
pub(super) fn select(plan: &mut Plan) {
    let knobs = &plan.knobs;
    let mut random = Random::new(plan.seed, NamedWorkload::OneFailure.name());
    let harms_one = |Planned { fault, .. }: &Planned| {
        harm_of(&fault.on_node(0), 0).is_some() && knobs.step_of(fault).is_none()
    };
    let is_allowed = plan.faults.iter().all(harms_one)
        && !EXCLUDED.iter().any(|workload| knobs.has_workload(*workload))
        && knobs.setting(Setting::ClusterVersion).or(knobs.setting(Setting::PatienceMs)).is_none()
        && knobs.setting(Setting::FailureTimeoutMs).is_none()
        && knobs.log_size_max == 0;
    if !is_allowed || random.coin() {
        return;
    }
    plan.knobs = knobs.clone().with_workloads(&[NamedWorkload::OneFailure]);
    (plan.knobs.client_timeout, plan.knobs.request_timeout) = (CLIENT_TIMEOUT, REQUEST_TIMEOUT);
    // Longer spikes on all links can cost a second node its lease.
    plan.knobs.link.tail_us = plan.knobs.link.tail_us.min(plan.knobs.heartbeat_us / 4);
    if !plan.knobs.flushes && !plan.knobs.redirect {
        plan.knobs = plan.knobs.clone().with_workloads(&[NamedWorkload::Swaps]);
    }
    match random.below(8) {
        0..3 => add_packet_loss(plan, &mut random),
        3 | 4 => add_broken_link(plan, &mut random),
        5 | 6 => add_outage(plan, &mut random),
        _ => (),
    }
}

fn add_packet_loss(plan: &mut Plan, random: &mut Random) {
    let (loss_ppm, reset_ppm) = *random.pick(&[(200_000, 0), (50_000, 0), (20_000, 5_000)]);
    let faults = LinkFaults { loss_ppm, reset_ppm, ..plan.knobs.link };
    let at = Duration::from_millis(1_000 + random.below(2_000));
    let fault = Fault::Network { faults, lasts: Duration::from_secs(2) };
    plan.faults.push(Planned { at, fault });
}

fn add_broken_link(plan: &mut Plan, random: &mut Random) {
    let count = plan.node_count as u64;
    let from = random.below(count) as NodeIndex;
    let to = (from + 1 + random.below(count - 1) as NodeIndex) % plan.node_count;
    let lasts = BROKEN_LINK[usize::from(random.below(12) == 0)];
    let fault = match random.coin() {
        true => Fault::Partition { cut: PartitionKind::Pair(from, to), lasts },
        false => Fault::SlowLink { from, to, latency: BLOCKED, lasts },
    };
    append(plan, fault, lasts);
}

fn add_outage(plan: &mut Plan, random: &mut Random) {
    plan.node_count = plan.node_count.max(*random.pick(&[4, 5, 5, 7]));
    plan.clocks.resize(plan.node_count, (0, 0));
    // That point leaves room for the sessions of only six nodes.
    plan.knobs.buggify.retain(|point| point != "node/few-sessions");
    let fault = match random.below(3) {
        0 => Fault::KillLeader { mode: KillMode::Process, down: OUTAGE },
        1 => Fault::PauseLeader { lasts: OUTAGE },
        _ => Fault::IsolateLeader { lasts: OUTAGE },
    };
    append(plan, fault, OUTAGE);
}

/// Lengthens a run by a fault, which then neither waits for the other faults nor delays them.
fn append(plan: &mut Plan, fault: Fault, lasts: Duration) {
    plan.faults.push(Planned { at: plan.duration + RECOVERY, fault });
    plan.duration += RECOVERY + lasts + EPILOGUE;
}
