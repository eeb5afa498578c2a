//! Faults that wait for a probe, or for any probe of an area, from their planned time on.
//!
//! Such a fault is in `Plan::faults` like any other, so filters and shrinking apply to it. `Planned`
//! cannot get new fields, so its trigger is stored with the named workloads, as
//! `trigger PROBE DELAY_US FAULT`.

use std::time::Duration;

use evenkeel_core::probes::Probe;

use super::{Knobs, Plan};
use crate::environment::fault::Fault;

const PREFIX: &str = "trigger ";

/// When a fault is injected. One that names the leader hits the node that has reached the probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trigger {
    /// The name of a probe, or an area such as `split/`.
    pub(crate) on: &'static str,
    pub(crate) delay: Duration,
}

impl Trigger {
    /// Returns `None` unless `on` names a probe or an area.
    pub(crate) fn new(on: &str, delay: Duration) -> Option<Trigger> {
        let name = Probe::ALL.iter().map(|probe| probe.name()).find(|name| covers(on, name))?;
        Some(Trigger { on: &name[..on.len()], delay })
    }

    #[cfg(madsim)]
    pub(crate) fn is_on(self, probe: Probe) -> bool {
        covers(self.on, probe.name())
    }

    /// Returns whether this entry of `Knobs::buggify` stands for a trigger.
    pub(super) fn is_entry(entry: &str) -> bool {
        Trigger::parse(entry).is_some()
    }

    fn parse(entry: &str) -> Option<(Trigger, Fault)> {
        let mut parts = entry.strip_prefix(PREFIX)?.splitn(3, ' ');
        let on = parts.next()?;
        let delay = Duration::from_micros(parts.next()?.parse().ok()?);
        Some((Trigger::new(on, delay)?, serde_json::from_str(parts.next()?).ok()?))
    }
}

fn covers(on: &str, name: &str) -> bool {
    name == on || on.ends_with('/') && name.starts_with(on)
}

impl Knobs {
    /// Makes every fault that equals this one wait for the trigger.
    pub(crate) fn add_trigger(&mut self, fault: &Fault, Trigger { on, delay }: Trigger) {
        let fault = serde_json::to_string(fault).expect("a fault is plain data");
        self.enable(format!("{PREFIX}{on} {} {fault}", delay.as_micros()));
    }

    pub(crate) fn trigger_of(&self, fault: &Fault) -> Option<Trigger> {
        let mut all = self.buggify.iter().filter_map(|entry| Trigger::parse(entry));
        all.find(|(_, of)| of == fault).map(|(trigger, _)| trigger)
    }
}

impl Plan {
    /// Describes a fault, with its trigger if it has one.
    pub fn describe(&self, fault: &Fault) -> String {
        if let Some(step) = self.knobs.step_of(fault) {
            return step.describe(fault);
        }
        let Some(Trigger { on, delay }) = self.knobs.trigger_of(fault) else {
            return fault.to_string();
        };
        let fault = fault.to_string().replace("the leader", "that node");
        let any = if on.ends_with('/') { "a probe of " } else { "" };
        format!("{delay:?} after a node reaches {any}{on}: {fault}")
    }
}

impl Fault {
    /// Returns the fault as it applies to the node that has reached its probe.
    pub(crate) fn on_node(&self, node: usize) -> Fault {
        use crate::environment::fault::PartitionKind::Halves;
        match *self {
            Fault::KillLeader { mode, down } => Fault::Kill { node, mode, down, again: None },
            Fault::TerminateLeader { down } => Fault::Terminate { node, down },
            Fault::PauseLeader { lasts } => Fault::Pause { node, lasts },
            Fault::SuspendLeader { lasts } => Fault::Suspend { node, lasts },
            Fault::IsolateLeader { lasts } => Fault::Partition { cut: Halves(vec![node]), lasts },
            _ => self.clone(),
        }
    }
}
