//! Faults that wait for a probe, from their planned time on.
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
    pub(crate) probe: Probe,
    pub(crate) delay: Duration,
}

impl Trigger {
    /// Returns whether this entry of `Knobs::buggify_points` stands for a trigger.
    pub(crate) fn is_entry(entry: &str) -> bool {
        Trigger::parse(entry).is_some()
    }

    fn parse(entry: &str) -> Option<(Trigger, Fault)> {
        let mut parts = entry.strip_prefix(PREFIX)?.splitn(3, ' ');
        let probe = Probe::named(parts.next()?)?;
        let delay = Duration::from_micros(parts.next()?.parse().ok()?);
        Some((Trigger { probe, delay }, serde_json::from_str(parts.next()?).ok()?))
    }
}

impl Knobs {
    /// Makes every fault that equals this one wait for the trigger.
    pub(crate) fn add_trigger(&mut self, fault: &Fault, Trigger { probe, delay }: Trigger) {
        let fault = serde_json::to_string(fault).expect("a fault is plain data");
        self.enable(format!("{PREFIX}{} {} {fault}", probe.name(), delay.as_micros()));
    }

    pub(crate) fn trigger_of(&self, fault: &Fault) -> Option<Trigger> {
        let mut all = self.buggify_points().iter().filter_map(|entry| Trigger::parse(entry));
        all.find(|(_, of)| of == fault).map(|(trigger, _)| trigger)
    }
}

impl Plan {
    /// Describes a fault, with its trigger if it has one.
    #[doc(hidden)]
    pub fn describe(&self, fault: &Fault) -> String {
        let Some(Trigger { probe, delay }) = self.knobs.trigger_of(fault) else {
            return fault.to_string();
        };
        let fault = fault.to_string().replace("the leader", "that node");
        format!("{delay:?} after a node reaches {}: {fault}", probe.name())
    }
}
