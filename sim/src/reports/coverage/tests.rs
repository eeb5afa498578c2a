use std::collections::BTreeSet;

use super::{Count, Coverage, Kind};
use crate::environment::fault::Fault;
use crate::environment::fault::script::FaultScript;
use crate::scenarios::plan::{Scenario, plan};

#[test]
fn injections_and_effects_are_counted_separately() {
    let mut coverage = Coverage::default();
    coverage.reach(Kind::Kill);
    coverage.reach(Kind::Kill);
    coverage.activate(Kind::Kill, 1);
    coverage.reach(Kind::RotFlip);
    assert_eq!(coverage.count(Kind::Kill), Count { reached: 2, activated: 1 });
    assert_eq!(coverage.count(Kind::RotFlip), Count { reached: 1, activated: 0 });
    assert_eq!(coverage.count(Kind::Inbound), Count::default());
    assert_eq!(coverage.to_string(), "coverage: kill=2/1 rot-flip=1/0");
}

#[test]
fn kind_names_are_unique_and_parsable() {
    let names: BTreeSet<&str> = Kind::ALL.iter().map(|kind| kind.name()).collect();
    assert_eq!(names.len(), Kind::ALL.len());
    assert!(names.iter().all(|name| !name.contains([' ', '=', '/'])), "{names:?}");
    assert!(Kind::ALL.len() >= 45 + FaultScript::ALL.len(), "{}", Kind::ALL.len());
}

/// Every fault in the swarm maps to a kind, and 512 plans cover every kind. The exceptions are
/// counted at run time: the effects of power loss, half-open and hanging connections, scrubbing and
/// log repair.
#[test]
fn the_swarm_injects_every_kind() {
    let mut injected = BTreeSet::from([
        Kind::HalfOpen,
        Kind::ConnectHangs,
        Kind::ClockOffset,
        Kind::Scrub,
        Kind::LogRepair,
    ]);
    for seed in 0..512 {
        let plan = plan(seed, Scenario::Swarm);
        for planned in &plan.faults {
            let kinds = planned.fault.kinds(&plan.knobs.link);
            let is_power = matches!(planned.fault, Fault::Kill { .. });
            let is_nothing = match &planned.fault {
                Fault::Network { .. } | Fault::ClockDrift { .. } => true,
                Fault::DiskErrors { .. } | Fault::BadReads { .. } => true,
                _ => is_power,
            };
            assert!(is_nothing || !kinds.is_empty(), "{}", planned.fault);
            injected.extend(kinds);
        }
    }
    let of_power = [Kind::PowerLoseAll, Kind::PowerKeepAll, Kind::PowerPrefix, Kind::PowerShuffled];
    injected.extend(of_power);
    let missing: Vec<_> = Kind::ALL.iter().filter(|kind| !injected.contains(kind)).collect();
    assert!(missing.is_empty(), "never injected: {missing:?}");
}

#[test]
fn scripts_are_counted_under_their_names() {
    for script in FaultScript::ALL.iter().chain(FaultScript::MEMBERSHIP_CHANGES) {
        assert_eq!(script.kind().name(), script.name());
    }
}
