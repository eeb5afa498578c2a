//! Tests of the `multi-master` workload. None depends on what a particular seed does.

use crate::seeds::run;
use crate::simulator::value;

/// The search for a bug ends at the first seed that finds it, which is usually among the first few.
/// Only about one seed in 30 finds `node/no-write-back`.
const SEED_COUNT: u64 = 300;

#[test]
fn the_checkers_find_every_planted_multi_master_bug() {
    for (bug, scenario) in [
        ("node/ahead-clock-wins", "multi-master-clock-skew"),
        ("node/dot-reused", "multi-master-long-absence"),
        ("node/hint-counts-toward-quorum", "multi-master-split-brain"),
        ("node/merkle-leaf-missed", "multi-master-long-absence"),
        ("node/new-layout-only", "multi-master-moves"),
        ("node/no-write-back", "multi-master-split-brain"),
        ("node/lost-actor-not-retired", "multi-master-lost-disk"),
        ("node/oldest-sibling-wins", "multi-master-split-brain"),
        ("node/renewed-key-purged", "multi-master-lost-disk"),
        ("node/tombstone-purged-early", "multi-master-long-absence"),
    ] {
        let is_found = (1..=SEED_COUNT).any(|seed| {
            let (_, text) = run(&[&seed.to_string(), "--scenario", scenario, "--planted", bug]);
            value(&text, "oracle") == "multi-master"
        });
        assert!(is_found, "{SEED_COUNT} seeds did not find {bug}");
    }
}

/// Every third seed of the swarm is for multi-master keyspaces.
#[test]
fn the_swarm_finds_the_bugs_with_ttls_and_full_logs() {
    for (bug, oracle) in [
        ("node/renewal-rewrites-value", "multi-master"),
        ("node/tombstone-refused-when-full", "capacity"),
    ] {
        let is_found = |seed: u64| {
            value(&run(&[&(3 * seed).to_string(), "--planted", bug]).1, "oracle") == oracle
        };
        assert!((1..=SEED_COUNT).any(is_found), "{SEED_COUNT} seeds did not find {bug}");
    }
}
