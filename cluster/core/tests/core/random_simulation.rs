//! Runs the random simulation in `common::simulation` over many seeds.

use evenkeel_core::replica::Algorithm;

use crate::common::simulation::{Statistics, run_seed};

#[test]
fn paxos_keeps_the_invariants_under_random_faults() {
    run(Algorithm::Paxos);
}

#[test]
fn raft_keeps_the_invariants_under_random_faults() {
    run(Algorithm::Raft);
}

/// Runs 400 seeds, or as many as `SEEDS` says. `SEED=7` runs a single seed.
#[expect(clippy::print_stdout, reason = "it prints the statistics and how to replay a failure")]
fn run(algorithm: Algorithm) {
    let single_seed: Option<u64> = std::env::var("SEED").ok().map(|seed| seed.parse().unwrap());
    let count: u64 = std::env::var("SEEDS").map_or(400, |count| count.parse().unwrap());
    let seeds = single_seed.map_or(0..count, |seed| seed..seed + 1);
    let mut total = Statistics::default();
    for seed in seeds {
        let result = std::panic::catch_unwind(|| run_seed(algorithm, seed));
        match result {
            Ok(statistics) => total.add(statistics),
            Err(panic) => {
                println!(
                    "replay: SEED={seed} cargo test -p evenkeel-core --test core random_simulation"
                );
                std::panic::resume_unwind(panic);
            }
        }
    }
    println!("{total:?}");
    if single_seed.is_none() {
        assert!(count < total.commits, "too few commits: {total:?}");
        assert!(0 < total.lease_reads && 0 < total.quorum_reads, "no reads: {total:?}");
        assert!(0 < total.snapshots && 0 < total.crashes, "no snapshots or no crashes: {total:?}");
        assert!(0 < total.log_fetches, "no log fetches: {total:?}");
        assert!(
            0 < total.reconfigurations && 0 < total.transfers,
            "no reconfigurations or no transfers: {total:?}"
        );
    }
}
