use std::collections::{BTreeMap, BTreeSet};

use super::{NamedWorkload, ObjectKind, Plan, Replication, Scenario, plan};
use crate::environment::fault::Fault;
use crate::environment::fault::script::FaultScript;

fn plans(scenario: Scenario) -> impl Iterator<Item = Plan> {
    (0..512).map(move |seed| Replication::Paxos.apply(plan(seed, scenario)))
}

#[test]
fn every_replication_mode_has_a_third_of_the_swarm_with_moves_and_full_disks() {
    for (name, mode) in Replication::ALL {
        let all = (0..900).map(|seed| plan(seed, Scenario::Swarm));
        let own: Vec<Plan> = all
            .filter(|plan| plan.clone().on_raft() == mode.apply(plan.clone()).on_raft())
            .collect();
        let on_raft = own.iter().filter(|plan| plan.knobs.has_workload(NamedWorkload::Raft));
        assert_eq!(on_raft.count(), 150);
        assert_eq!(own.len(), 300, "{name}");
        let has = |test: fn(&Fault) -> bool| {
            own.iter().flat_map(|plan| &plan.faults).any(|it| test(&it.fault))
        };
        assert!(has(|it| matches!(it, Fault::Drain { .. })), "{name}");
        assert!(has(|it| matches!(it, Fault::Wipe { .. })), "{name}");
        assert!(has(|it| matches!(it, Fault::DiskFull { .. })), "{name}");
        assert!(own.iter().any(|plan| plan.knobs.has_workload(NamedWorkload::Capacity)), "{name}");
    }
}

/// A multi-master replica is not safe from a lost flush.
#[test]
fn every_fault_meets_every_mode_on_both_algorithms() {
    let mut turns = BTreeMap::<_, BTreeSet<u64>>::new();
    for plan in (0..2_000).map(|seed| plan(seed, Scenario::Swarm)) {
        for planned in &plan.faults {
            turns.entry(planned.fault.family()).or_default().insert(plan.seed % 6);
        }
    }
    turns.retain(|_, turns| turns.len() < 6);
    assert_eq!(turns, [("lost-flush", [1, 2, 4, 5].into())].into());
}

#[test]
fn the_same_seed_makes_the_same_plan() {
    for scenario in Scenario::ALL {
        assert_eq!(plan(11, *scenario), plan(11, *scenario));
        assert_ne!(plan(11, *scenario), plan(12, *scenario));
    }
}

/// Over 512 swarm seeds, every fault family occurs, none occurs always, and some seeds have no
/// faults.
#[test]
fn the_swarm_reaches_every_fault() {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    let mut quiet = 0;
    for plan in plans(Scenario::Swarm) {
        let mut families: Vec<_> =
            plan.faults.iter().map(|planned| planned.fault.family()).collect();
        families.sort_unstable();
        families.dedup();
        quiet += u32::from(families.is_empty());
        for family in families {
            *counts.entry(family).or_default() += 1;
        }
    }
    assert!(counts.len() >= 28, "{counts:?}");
    assert!(counts.values().all(|&count| (15..400).contains(&count)), "{counts:?}");
    assert!(quiet >= 16, "{quiet} seeds without faults");
}

/// Faults that lose flushed data hit only the victim, and only in clusters of three or more.
#[test]
fn only_the_victim_loses_flushed_data() {
    let small = (0..512).map(|seed| super::small::plan(seed, None));
    for plan in Scenario::ALL.iter().flat_map(|scenario| plans(*scenario)).chain(small) {
        for planned in &plan.faults {
            if let Fault::Wipe { node, .. }
            | Fault::Rot { node, .. }
            | Fault::LostFlush { node, .. }
            | Fault::DiskErrors { node, .. } = planned.fault
            {
                assert_eq!(node, plan.victim, "seed {}", plan.seed);
                assert!(plan.node_count >= 3, "seed {}", plan.seed);
            }
        }
    }
}

/// Compression and encryption occur alone and together, and most runs have neither. The exceptions
/// are `split-snapshot`, which needs large snapshots, and the benchmark scenario.
#[test]
fn some_runs_compress_and_encrypt() {
    let large = Scenario::Script(FaultScript::SplitSnapshot);
    let is_ordinary = |scenario: &&Scenario| ![large, Scenario::Standard].contains(*scenario);
    for scenario in Scenario::ALL.iter().filter(is_ordinary) {
        let mut counts = BTreeMap::new();
        for Plan { knobs, .. } in plans(*scenario) {
            *counts.entry((knobs.compress, knobs.encrypt)).or_insert(0) += 1;
        }
        assert!(counts.len() == 4 && counts.values().all(|&count| count > 32), "{counts:?}");
        assert!(counts[&(false, false)] > 256, "{counts:?}");
    }
}

/// Every scenario covers all replica read settings.
#[test]
fn some_clients_read_from_replicas() {
    for scenario in Scenario::ALL.iter().filter(|scenario| **scenario != Scenario::Standard) {
        let mut counts = BTreeMap::new();
        for Plan { knobs, .. } in plans(*scenario) {
            *counts.entry((knobs.replica_readers, knobs.replica_staleness)).or_insert(0) += 1;
        }
        assert!(counts.len() == 5 && counts.values().all(|&count| count > 32), "{counts:?}");
    }
}

#[test]
fn some_clients_take_locks() {
    let has_lock = |plan: &Plan| plan.objects.contains(&ObjectKind::Lock);
    let count = plans(Scenario::Swarm).filter(has_lock).count();
    assert!((60..180).contains(&count), "{count}");
}

/// Some runs have the `FLUSHDB` workload, without other workloads that need their keys to persist.
#[test]
fn some_clients_run_flushdb() {
    let flushed: Vec<Plan> = plans(Scenario::Swarm).filter(|plan| plan.knobs.flushes).collect();
    assert!((12..50).contains(&flushed.len()), "{}", flushed.len());
    for Plan { knobs, .. } in flushed {
        assert!(!(knobs.ranges || knobs.pipelines || knobs.counters || knobs.renewals));
        assert!(knobs.timed_keys == 0 && !knobs.redirect);
    }
}

#[test]
fn every_cluster_size_occurs() {
    let mut counts = BTreeMap::new();
    plans(Scenario::Swarm).for_each(|plan| *counts.entry(plan.node_count).or_insert(0) += 1);
    assert!(
        counts.len() == 9 && [2, 7].iter().map(|size| counts[size]).sum::<i32>() < 32,
        "{counts:?}"
    );
}

#[test]
fn the_quiet_scenario_has_no_faults() {
    assert!(plans(Scenario::Quiet).all(|plan| plan.faults.is_empty()));
}

/// Some runs use host names.
#[test]
fn some_runs_use_host_names() {
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.names).count();
    assert!((20..100).contains(&count), "{count}");
}
