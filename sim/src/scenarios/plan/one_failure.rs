//! Plans whose faults harm one node at a time; see `checkers::one_failure`.

use std::time::Duration;

use super::{NamedWorkload, Plan, Planned, Setting};
use crate::environment::fault::{Fault, LinkFaults, NodeIndex, PartitionKind};
use crate::random::Random;

/// A reply may be this late.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of a node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_800);

/// These move replicas, fill a budget, or have keyspaces to which the promise does not apply.
const EXCLUDED: [NamedWorkload; 4] = [
    NamedWorkload::Rebalancer,
    NamedWorkload::Capacity,
    NamedWorkload::MultiMaster,
    NamedWorkload::MultiMasterCommands,
];

/// Returns the only node that a fault harms, and for how long. A bad network applies to the links of `victim`.
pub(crate) fn harm_of(fault: &Fault, victim: NodeIndex) -> Option<(NodeIndex, Duration)> {
    use PartitionKind::{Deaf, Halves, Mute, Pair};
    match *fault {
        Fault::Kill { node, down, again: None, .. } | Fault::Terminate { node, down } => {
            Some((node, down))
        }
        Fault::Pause { node, lasts }
        | Fault::Suspend { node, lasts }
        | Fault::SlowProcessor { node, lasts, .. }
        | Fault::DiskStall { node, lasts, .. }
        | Fault::Partition { cut: Mute(node) | Deaf(node), lasts } => Some((node, lasts)),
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

/// Enables the workload in some of the small plans that allow it, and gives half of those packet loss.
pub(super) fn select(plan: &mut Plan) {
    let (knobs, mut random) =
        (&plan.knobs, Random::new(plan.seed, NamedWorkload::OneFailure.name()));
    let harms_one = |planned: &Planned| harm_of(&planned.fault.on_node(0), 0).is_some();
    let is_allowed = plan.faults.iter().all(harms_one)
        && !EXCLUDED.iter().any(|workload| knobs.has_workload(*workload))
        && knobs.setting(Setting::ClusterVersion).or(knobs.setting(Setting::PatienceMs)).is_none()
        && knobs.log_size_max == 0;
    if !is_allowed || random.coin() {
        return;
    }
    plan.knobs = knobs.clone().with_workloads(&[NamedWorkload::OneFailure]);
    (plan.knobs.client_timeout, plan.knobs.request_timeout) = (CLIENT_TIMEOUT, REQUEST_TIMEOUT);
    // Spikes of latency on all links can cost a second node its lease.
    plan.knobs.link.tail_ppm = 0;
    if random.coin() {
        let (loss_ppm, reset_ppm) = *random.pick(&[(200_000, 0), (50_000, 0), (20_000, 5_000)]);
        let weather = LinkFaults { loss_ppm, reset_ppm, ..plan.knobs.link };
        let at = Duration::from_millis(1_000 + random.below(2_000));
        plan.faults
            .push(Planned { at, fault: Fault::Network { weather, lasts: Duration::from_secs(2) } });
    }
}
