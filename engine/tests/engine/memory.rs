//! Tests of the memory tier through its public interface.

mod check;

/// Runs every check in `check` for ten seeds.
#[test]
fn the_memory_tier_passes_all_checks() {
    for seed in 1..=10 {
        for (name, check) in check::CHECKS {
            check(seed).unwrap_or_else(|error| panic!("{name}, seed {seed}: {error}"));
        }
    }
}
