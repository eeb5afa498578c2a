//! Chains: faults that follow each other, and are aimed at roles instead of nodes. A slow link leaves a step of a
//! protocol open, and the loss of one of its ends then finds that step.
//!
//! The steps are in `Plan::faults`, with roles in place of their nodes, so filters and shrinking apply to them. Like
//! a trigger, the rest of a step is stored with the named workloads, as `chain NUMBER PROBE DELAY_US FAULT`.

use std::time::Duration;

use super::{Knobs, Plan, Planned, Trigger};
use crate::environment::disk::image::Tearing;
use crate::environment::fault::{BLOCKED, Fault, KillMode, NodeIndex, PartitionKind, node_name};
use crate::random::Random;

const PREFIX: &str = "chain ";
/// Stands for the probe of a step that waits for none.
const NO_PROBE: &str = "-";

/// The node that has reached the probe of the first step.
const ACTOR: NodeIndex = 0;
/// A node that shares a shard with it.
pub(crate) const PARTNER: NodeIndex = 1;
/// A third node: if possible, the leader of the placement map.
pub(crate) const ARBITER: NodeIndex = 2;
const ROLE_NAMES: [&str; 3] = ["that node", "its partner", "the map's leader"];

/// When a fault of a chain is injected: after the previous one, then its probe, and then a delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) chain: u32,
    /// The name of a probe, or an area.
    pub(crate) on: Option<&'static str>,
    pub(crate) delay: Duration,
}

/// What the chains of one run have in common.
pub(super) struct Shape<'a> {
    /// The first step waits for this probe.
    pub(super) probe: &'static str,
    /// Later steps may wait for it again, or for one of these areas.
    pub(super) areas: &'a [&'static str],
    /// The chains end with a planned stop of all roles.
    pub(super) stops_all: bool,
}

impl Step {
    /// Returns whether this entry of `Knobs::buggify` stands for a step.
    pub(super) fn is_entry(entry: &str) -> bool {
        Step::parse(entry).is_some()
    }

    fn parse(entry: &str) -> Option<(Step, Fault)> {
        let mut parts = entry.strip_prefix(PREFIX)?.splitn(4, ' ');
        let chain = parts.next()?.parse().ok()?;
        let on = match parts.next()? {
            NO_PROBE => None,
            name => Some(Trigger::new(name, Duration::ZERO)?.on),
        };
        let delay = Duration::from_micros(parts.next()?.parse().ok()?);

        Some((Step { chain, on, delay }, serde_json::from_str(parts.next()?).ok()?))
    }

    pub(super) fn describe(self, fault: &Fault) -> String {
        let name_role = |text: String, (role, name)| text.replace(&node_name(role), name);
        let fault = ROLE_NAMES.into_iter().enumerate().fold(fault.to_string(), name_role);
        let cause = self.on.unwrap_or("its previous fault");
        format!("in chain {}, {:?} after {cause}: {fault}", self.chain, self.delay)
    }
}

impl Knobs {
    pub(crate) fn step_of(&self, fault: &Fault) -> Option<Step> {
        let mut all = self.buggify.iter().filter_map(|entry| Step::parse(entry));
        all.find(|(_, of)| of == fault).map(|(step, _)| step)
    }
}

impl Shape<'_> {
    /// Adds a chain whose faults last about `length`.
    pub(super) fn add(&self, plan: &mut Plan, at: Duration, length: Duration, random: &mut Random) {
        let chain = plan.faults.len() as u32;
        for (position, fault) in self.draw_faults(length, random).into_iter().enumerate() {
            let is_stop = self.stops_all && matches!(fault, Fault::Terminate { .. });
            let on = match random.below(4) {
                _ if position == 0 => self.probe,
                0 if !is_stop => self.probe,
                1 if !is_stop => *random.pick(self.areas),
                _ => NO_PROBE,
            };
            // While the next messages are under way, before a timeout, or at any time of the previous fault.
            let round_trip = plan.knobs.round_trip();
            let delays = [round_trip / 100, round_trip, 6 * round_trip, length / 3, length];
            let count = if position == 0 {
                2
            } else if is_stop {
                4
            } else {
                delays.len()
            };
            let delay_max = *random.pick(&delays[..count]);
            let delay_us = random.below(1 + delay_max.as_micros() as u64);

            // Steps are told apart by their faults.
            if plan.faults.iter().all(|planned| planned.fault != fault) {
                let text = serde_json::to_string(&fault).expect("a fault is plain data");
                plan.knobs.enable(format!("{PREFIX}{chain} {on} {delay_us} {text}"));
                plan.faults.push(Planned { at, fault });
            }
        }
    }

    fn draw_faults(&self, length: Duration, random: &mut Random) -> Vec<Fault> {
        let other = *random.pick(&[PARTNER, PARTNER, ARBITER]);
        let third = PARTNER + ARBITER - other;
        let mut faults = vec![draw_delay(other, length, random)];

        if self.stops_all {
            let mut roles = [ACTOR, PARTNER, ARBITER];
            random.shuffle(&mut roles);
            faults.extend(roles.map(|node| Fault::Terminate { node, down: vary(length, random) }));
            return faults;
        }

        if random.below(3) == 0 {
            faults.push(draw_delay(third, length, random));
        }
        let lost = *random.pick(&[ACTOR, ACTOR, other, other, third]);
        faults.push(draw_loss(lost, length, random));
        if faults.len() == 2 && random.below(3) == 0 {
            let next = (lost + 1 + random.below(2) as NodeIndex) % ROLE_NAMES.len();
            faults.push(draw_loss(next, length, random));
        }
        faults
    }
}

/// Draws a fault that keeps the actor or another role waiting.
fn draw_delay(other: NodeIndex, length: Duration, random: &mut Random) -> Fault {
    let lasts = vary(length, random);
    let (from, to) = *random.pick(&[(ACTOR, other), (other, ACTOR)]);
    match random.below(8) {
        0..3 => Fault::SlowLink { from, to, latency: lasts / *random.pick(&[2, 4, 8]), lasts },
        3..5 => Fault::SlowLink { from, to, latency: BLOCKED, lasts },
        5 => Fault::Partition { cut: PartitionKind::Pair(from, to), lasts },
        6 => Fault::DiskStall { node: from, stall: lasts, lasts },
        _ => Fault::Pause { node: other, lasts },
    }
}

/// Draws the loss of a role, or of its connections.
fn draw_loss(node: NodeIndex, length: Duration, random: &mut Random) -> Fault {
    let lasts = vary(length, random);
    let power = KillMode::Power(*random.pick(Tearing::ALL));
    match random.below(8) {
        0 | 1 => Fault::Kill { node, mode: KillMode::Process, down: lasts, again: None },
        2 => Fault::Kill { node, mode: power, down: lasts, again: None },
        3 => Fault::Terminate { node, down: lasts },
        4 => Fault::Pause { node, lasts },
        5 => Fault::Reset { left: ACTOR, right: node.max(PARTNER) },
        _ => Fault::Partition { cut: PartitionKind::Halves(vec![node]), lasts },
    }
}

fn vary(length: Duration, random: &mut Random) -> Duration {
    length + Duration::from_micros(random.below(length.as_micros() as u64 / 2))
}

impl Fault {
    /// Returns a step of a chain as it applies to the nodes that have the roles.
    #[cfg(madsim)]
    pub(crate) fn on_roles(mut self, nodes: [NodeIndex; 3]) -> Fault {
        let roles = match &mut self {
            Fault::Kill { node, .. }
            | Fault::Terminate { node, .. }
            | Fault::Pause { node, .. }
            | Fault::DiskStall { node, .. } => vec![node],
            Fault::SlowLink { from, to, .. }
            | Fault::Reset { left: from, right: to }
            | Fault::Partition { cut: PartitionKind::Pair(from, to), .. } => vec![from, to],
            Fault::Partition { cut: PartitionKind::Halves(side), .. } => Vec::from_iter(side),
            _ => Vec::new(),
        };
        for role in roles {
            *role = nodes[*role % nodes.len()];
        }
        self
    }
}
