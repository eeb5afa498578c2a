//! Tests of the disk tier through its public interface: reads, invalidation and restarts.

use crate::model;

mod check;
mod disk_errors;
mod write_amplification;

/// Runs the model in `check` for 100 seeds of twelve process runs each.
#[test]
fn an_invalidated_value_never_reappears() {
    let mut work = check::Coverage::default();
    for seed in 1..=100 {
        let one = check::check_runs(seed).unwrap_or_else(|error| panic!("{error}"));
        work.hits += one.hits;
        work.warm_hits += one.warm_hits;
        work.warm_keys += one.warm_keys;
        work.evicted += one.evicted;
        work.reinserted += one.reinserted;
        work.invalidations += one.invalidations;
        assert_eq!(one.damaged, 0, "seed {seed}: no corruption was injected");
    }
    let has_coverage = 10_000 < work.hits.min(work.warm_keys).min(work.invalidations)
        && 1_000 < work.warm_hits.min(work.evicted).min(work.reinserted);
    assert!(has_coverage, "{work:?}");
}

/// Corruption between runs results only in misses.
#[test]
#[ignore = "ci"]
fn corruption_never_yields_a_wrong_value() {
    let mut damaged = 0;
    for seed in 1..=100 {
        let work = check::check_corruption(seed).unwrap_or_else(|error| panic!("{error}"));
        damaged += work.damaged;
    }
    assert!(100 < damaged, "{damaged}");
}

/// Reads during a restart return blank blocks or other blocks of the same file.
#[test]
fn a_misdirected_read_restores_no_invalidated_value() {
    let warm = (1..=20)
        .map(|seed| check::check_misdirected_reads(seed).unwrap_or_else(|error| panic!("{error}")));
    let warm: u64 = warm.sum();
    assert!(100 < warm, "{warm} restarts found keys");
}

#[test]
fn the_tier_survives_a_crash_during_growth() {
    check::check_growth(1).unwrap_or_else(|error| panic!("{error}"));
}

/// A segment's first tombstone block is blank after the restart.
#[test]
fn a_tier_with_lost_tombstones_starts_empty() {
    check::check_lost_tombstones(1).unwrap_or_else(|error| panic!("{error}"));
}

/// Runs all checks, including one in which only eight bits of each hash are used.
#[test]
fn a_key_has_its_own_value_or_none() {
    for seed in 1..=10 {
        for (name, check) in check::CHECKS {
            check(seed).unwrap_or_else(|error| panic!("{name}, seed {seed}: {error}"));
        }
    }
}

/// A tier in the legacy format is reused, except for its open segment. The dump holds keys 0 to 29
/// with 3,000 zero bytes each and a crash that truncated key 27, followed by a deletion of key 5,
/// keys 30 to 39 and another crash.
#[test]
fn a_tier_with_legacy_footers_opens() {
    let mut disk = model::dump::disk(include_str!("../../testdata/ring-1.txt"));
    for _ in 0..2 {
        let mut flash = write_amplification::open(&disk, 64 << 10);
        let mut read = |key| Some((key, write_amplification::read(&mut flash, key)?.value));
        let (keys, values): (Vec<u64>, Vec<_>) = (0..40).filter_map(&mut read).unzip();
        assert_eq!(keys, (0..5).chain(6..27).collect::<Vec<_>>());
        assert!(values.iter().all(|value| value[..] == [0; 3_000]));
        disk = disk.process_killed();
    }
}
