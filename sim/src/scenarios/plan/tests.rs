use std::collections::BTreeMap;

use super::{ObjectKind, Plan, Scenario, plan};
use crate::environment::fault::Fault;
use crate::environment::fault::script::Series;

fn plans(scenario: Scenario) -> impl Iterator<Item = Plan> {
    (0..512).map(move |seed| plan(seed, scenario))
}

/// Goal: a seed is a plan. Method: draw it twice.
#[test]
fn the_same_seed_makes_the_same_plan() {
    for scenario in Scenario::ALL {
        assert_eq!(plan(11, *scenario), plan(11, *scenario));
        assert_ne!(plan(11, *scenario), plan(12, *scenario));
    }
}

/// Goal: every family of faults is reached, none is always there, and some seeds have none. Method:
/// count over 512 seeds of the swarm.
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

/// Goal: nothing is destroyed that nobody else has. Method: whatever loses flushed data hits the
/// victim, and only where there are other nodes.
#[test]
fn only_the_victim_loses_what_it_had_flushed() {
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

/// The kept seeds that found their bug before worlds had `novelty`, which a line of the file names.
fn kept_before(novelty: &str) -> String {
    let all = std::fs::read_to_string("testdata/seeds.txt").unwrap();
    let line = format!("# Found since worlds have {novelty}");
    all.split_once(&line).expect("a line parts the old ones from the new ones").0.into()
}

/// Goal: compression and encryption are met in every kind of weather, together and alone, and most worlds
/// have neither; but for one, whose snapshots must be large, and the one that speed is measured with. Method: count over 512 seeds of each.
#[test]
fn some_worlds_compress_and_encrypt() {
    let large = Scenario::Series(Series::SplitSnapshot);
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

/// Goal: replicas are read from in every kind of weather, fresh and old, by some clients and by all; and not in
/// the worlds that once found a bug, which must stay what they were. Method: count over 512 seeds of each, and
/// look at the kept ones that have a word about them.
#[test]
fn some_clients_read_from_replicas() {
    for scenario in Scenario::ALL.iter().filter(|scenario| **scenario != Scenario::Standard) {
        let mut counts = BTreeMap::new();
        for Plan { knobs, .. } in plans(*scenario) {
            *counts.entry((knobs.replica_readers, knobs.replica_staleness)).or_insert(0) += 1;
        }
        assert!(counts.len() == 5 && counts.values().all(|&count| count > 32), "{counts:?}");
    }
    let kept = kept_before("pipelines");
    let lines = kept.lines().filter(|line| !line.starts_with('#'));
    let found = lines.filter(|line| line.split(' ').count() > 2);
    let seeds: Vec<u64> =
        found.map(|line| line.split(' ').next().unwrap().parse().unwrap()).collect();
    assert!(seeds.len() >= 20, "{seeds:?}");
    for seed in seeds {
        assert_eq!(plan(seed, Scenario::Swarm).knobs.replica_readers, 0, "seed {seed}");
    }
}

/// Goal: clients page through ranges in some worlds of the swarm and in plain weather, and in none that is kept.
/// Method: count over 512 seeds, and look at the kept ones.
#[test]
fn some_clients_page_through_ranges() {
    for scenario in [Scenario::Swarm, Scenario::Partition, Scenario::LeaderKill] {
        let count = plans(scenario).filter(|plan| plan.knobs.ranges).count();
        assert!((5..100).contains(&count), "{count} worlds of {scenario:?}");
    }
    let kept = kept_before("pipelines");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        for scenario in Scenario::ALL {
            assert!(!plan(seed, *scenario).knobs.ranges, "seed {seed}");
        }
    }
}

/// Goal: counters are read in pipelines in some worlds, and locks are taken, and in none that was kept before, but for one
/// that found its bug there. Method: count over 512 seeds, and look at the kept ones.
#[test]
fn some_clients_read_tallies_and_take_locks() {
    let has_lock = |plan: &Plan| plan.objects.contains(&ObjectKind::Lock);
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.tallies).count();
    let lock_count = plans(Scenario::Swarm).filter(has_lock).count();
    assert!((8..40).contains(&count) && (60..180).contains(&lock_count), "{count} {lock_count}");
    let kept = kept_before("tallies");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let mut words = line.split(' ');
        let (seed, name) = (words.next().unwrap().parse().unwrap(), words.next());
        let all = Scenario::ALL.iter().filter(|scenario| Some(scenario.name()) == name);
        for scenario in all {
            let plan = plan(seed, *scenario);
            let is_at_home = line.starts_with("8003878 ");
            assert!(is_at_home || !plan.knobs.tallies && !has_lock(&plan), "{line}");
        }
    }
}

/// Goal: keys are renewed in some worlds, and in none that was kept before, but for one that found its bug there. Method: count
/// over 512 seeds, and look at the kept ones.
#[test]
fn some_clients_renew_keys() {
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.renewals).count();
    assert!((30..100).contains(&count), "{count}");
    let kept = kept_before("tallies");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        let is_at_home = line.starts_with("10018569 ");
        assert!(is_at_home || !plan(seed, Scenario::Swarm).knobs.renewals, "{line}");
    }
}

/// Goal: keys are flushed in some worlds, where nobody else needs his, and in none that was kept before. Method: count over 512
/// seeds, and look at the kept ones.
#[test]
fn some_clients_flush() {
    let flushed: Vec<Plan> = plans(Scenario::Swarm).filter(|plan| plan.knobs.flushes).collect();
    assert!((12..50).contains(&flushed.len()), "{}", flushed.len());
    for Plan { knobs, .. } in flushed {
        assert!(!(knobs.ranges || knobs.pipelines || knobs.tallies || knobs.renewals));
        assert!(knobs.timed_keys == 0 && !knobs.redirect);
    }
    let kept = kept_before("tallies");
    for line in kept.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        assert!(line.contains("flush") || !plan(seed, Scenario::Swarm).knobs.flushes, "{line}");
    }
}

/// Goal: clusters of every size are met, and the seeds that are kept have what they had: no trouble of machines, and
/// no unusual size, but for those that found their bug there. Method: count over 512 seeds, and look at the kept ones.
#[test]
fn every_size_is_met_and_kept_seeds_stay_what_they_were() {
    let mut counts = BTreeMap::new();
    plans(Scenario::Swarm).for_each(|plan| *counts.entry(plan.node_count).or_insert(0) += 1);
    assert!(
        counts.len() == 7 && [2, 6, 7].iter().map(|size| counts[size]).sum::<i32>() < 32,
        "{counts:?}"
    );
    let kept = kept_before("pipelines");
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

/// Goal: a quiet scenario is quiet. Method: look for faults.
#[test]
fn quiet_is_quiet() {
    assert!(plans(Scenario::Quiet).all(|plan| plan.faults.is_empty()));
}

/// Goal: some worlds go by host names, and none that was kept before. Method: count over 512 seeds, and look at the kept
/// ones.
#[test]
fn some_worlds_go_by_names() {
    let count = plans(Scenario::Swarm).filter(|plan| plan.knobs.names).count();
    assert!((20..100).contains(&count), "{count}");
    let kept = kept_before("names");
    for line in kept.lines().filter(|line| line.split(' ').nth(1) == Some("swarm")) {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        assert!(!plan(seed, Scenario::Swarm).knobs.names, "{line}");
    }
}

/// Goal: flushes lie in no world that was kept before they could. Method: look at them.
#[test]
fn flushes_do_not_lie_to_seeds_kept_before() {
    let kept = kept_before("flushes that lie");
    for line in kept.lines().filter(|line| line.split(' ').nth(1) == Some("swarm")) {
        let plan = plan(line.split(' ').next().unwrap().parse().unwrap(), Scenario::Swarm);
        assert!(plan.faults.iter().all(|planned| planned.fault.family() != "flush-lies"), "{line}");
    }
}
