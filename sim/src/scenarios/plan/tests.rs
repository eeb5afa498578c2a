use std::collections::BTreeMap;

use super::{ObjectKind, Plan, Scenario, plan};
use crate::environment::fault::Fault;
use crate::environment::fault::script::FaultScript;

fn plans(scenario: Scenario) -> impl Iterator<Item = Plan> {
    (0..512).map(move |seed| plan(seed, scenario))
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
    assert!(counts.values().all(|&count| (20..400).contains(&count)), "{counts:?}");
    assert!(quiet >= 16, "{quiet} seeds without faults");
}

/// Faults that lose flushed data hit only the victim, and only in clusters of three or more.
#[test]
fn only_the_victim_loses_flushed_data() {
    for plan in Scenario::ALL.iter().flat_map(|scenario| plans(*scenario)) {
        for planned in &plan.faults {
            if let Fault::Wipe { node, .. }
            | Fault::Rot { node, .. }
            | Fault::FlushLies { node, .. }
            | Fault::DiskErrors { node, .. } = planned.fault
            {
                assert_eq!(node, plan.victim, "seed {}", plan.seed);
                assert!(plan.node_count >= 3, "seed {}", plan.seed);
            }
        }
    }
}

/// Returns the lines of `testdata/seeds.txt` above the marker line for `feature`.
fn regression_seeds_before(feature: &str) -> String {
    let all = std::fs::read_to_string("testdata/seeds.txt").unwrap();
    let line = format!("# Added after the simulator gained {feature}");
    all.split_once(&line).expect("the marker line exists").0.into()
}

/// Compression and encryption occur alone and together, and most runs have neither. The exceptions
/// are `split-snapshot`, which needs large snapshots, and the benchmark scenario.
#[test]
fn some_runs_compress_and_encrypt() {
    let large = Scenario::Series(FaultScript::SplitSnapshot);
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

/// Every scenario covers all replica read settings, and the older regression seeds have none.
#[test]
fn some_clients_read_from_replicas() {
    for scenario in Scenario::ALL.iter().filter(|scenario| **scenario != Scenario::Standard) {
        let mut counts = BTreeMap::new();
        for Plan { knobs, .. } in plans(*scenario) {
            *counts.entry((knobs.replica_readers, knobs.replica_staleness)).or_insert(0) += 1;
        }
        assert!(counts.len() == 5 && counts.values().all(|&count| count > 32), "{counts:?}");
    }
    let kept = regression_seeds_before("pipelines");
    let lines = kept.lines().filter(|line| !line.starts_with('#'));
    let found = lines.filter(|line| line.split(' ').count() > 2);
    let seeds: Vec<u64> =
        found.map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect();
    assert!(seeds.len() >= 20, "{seeds:?}");
    for seed in seeds {
        assert_eq!(plan(seed, Scenario::Swarm).knobs.replica_readers, 0, "seed {seed}");
    }
}

/// Some runs have the range workload, but no older regression seed does.
#[test]
fn some_clients_page_through_ranges() {
    for scenario in [Scenario::Swarm, Scenario::Partition, Scenario::LeaderKill] {
        let count = plans(scenario).filter(|plan| plan.knobs.ranges).count();
        assert!((5..100).contains(&count), "{count} runs of {scenario:?}");
    }
    let kept = regression_seeds_before("pipelines");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        for scenario in Scenario::ALL {
            assert!(!plan(seed, *scenario).knobs.ranges, "seed {seed}");
        }
    }
}

/// Some runs have the counter workload or a lock. Of the older regression seeds, only the one that
/// found its bug that way does.
#[test]
fn some_clients_read_counters_and_take_locks() {
    let has_lock = |plan: &Plan| plan.objects.contains(&ObjectKind::Lock);
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.tallies).count();
    let lock_count = plans(Scenario::Swarm).filter(has_lock).count();
    assert!((8..40).contains(&count) && (60..180).contains(&lock_count), "{count} {lock_count}");
    let kept = regression_seeds_before("counters");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let mut words = line.split(' ');
        let (seed, name) = (words.next().unwrap().parse().unwrap(), words.next());
        let all = Scenario::ALL.iter().filter(|scenario| Some(scenario.name()) == name);
        for scenario in all {
            let plan = plan(seed, *scenario);
            let is_exempt = line.starts_with("8003878 ");
            assert!(is_exempt || !plan.knobs.tallies && !has_lock(&plan), "{line}");
        }
    }
}

/// Some runs have the renewal workload. Of the older regression seeds, only the one that found its
/// bug that way does.
#[test]
fn some_clients_renew_keys() {
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.renewals).count();
    assert!((30..100).contains(&count), "{count}");
    let kept = regression_seeds_before("counters");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        let is_exempt = line.starts_with("10018569 ");
        assert!(is_exempt || !plan(seed, Scenario::Swarm).knobs.renewals, "{line}");
    }
}

/// Some runs have the `FLUSHDB` workload, without other workloads that need their keys to persist.
/// No older regression seed has it.
#[test]
fn some_clients_run_flushdb() {
    let flushed: Vec<Plan> = plans(Scenario::Swarm).filter(|plan| plan.knobs.flushes).collect();
    assert!((12..50).contains(&flushed.len()), "{}", flushed.len());
    for Plan { knobs, .. } in flushed {
        assert!(!(knobs.ranges || knobs.pipelines || knobs.tallies || knobs.renewals));
        assert!(knobs.timed_keys == 0 && !knobs.redirect);
    }
    let kept = regression_seeds_before("counters");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        assert!(line.contains("flush") || !plan(seed, Scenario::Swarm).knobs.flushes, "{line}");
    }
}

/// All cluster sizes occur. The older regression seeds have no machine-level faults and no unusual
/// size.
#[test]
fn every_cluster_size_occurs_and_regression_seeds_are_unchanged() {
    let mut counts = BTreeMap::new();
    plans(Scenario::Swarm).for_each(|plan| *counts.entry(plan.node_count).or_insert(0) += 1);
    assert!(
        counts.len() == 7 && [2, 6, 7].iter().map(|size| counts[size]).sum::<i32>() < 32,
        "{counts:?}"
    );
    let kept = regression_seeds_before("pipelines");
    let swarm = kept.lines().filter(|line| line.split(' ').nth(1) == Some("swarm"));
    for line in swarm.filter(|line| !line.starts_with('#')) {
        let plan = plan(line.split(' ').next().unwrap().parse().unwrap(), Scenario::Swarm);
        assert!([1, 3, 4, 5].contains(&plan.node_count), "{line}");
        let of_machines = [
            "new-address",
            "new-addresses",
            "swap-disks",
            "slow-processor",
            "suspend",
            "suspend-leader",
        ];
        let families = plan.faults.iter().map(|planned| planned.fault.family());
        assert!(!families.into_iter().any(|family| of_machines.contains(&family)), "{line}");
    }
}

#[test]
fn the_quiet_scenario_has_no_faults() {
    assert!(plans(Scenario::Quiet).all(|plan| plan.faults.is_empty()));
}

/// Some runs use host names, but no older regression seed does.
#[test]
fn some_runs_use_host_names() {
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.names).count();
    assert!((20..100).contains(&count), "{count}");
    let kept = regression_seeds_before("host names");
    for line in kept.lines().filter(|line| line.split(' ').nth(1) == Some("swarm")) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        assert!(!plan(seed, Scenario::Swarm).knobs.names, "{line}");
    }
}

#[test]
fn older_regression_seeds_have_no_lost_flushes() {
    let kept = regression_seeds_before("lost flushes");
    for line in kept.lines().filter(|line| line.split(' ').nth(1) == Some("swarm")) {
        let plan = plan(line.split(' ').next().unwrap().parse().unwrap(), Scenario::Swarm);
        assert!(plan.faults.iter().all(|planned| planned.fault.family() != "flush-lies"), "{line}");
    }
}
