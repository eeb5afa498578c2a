//! The ring on SSD, from outside: what it finds, what it forgets, and what a restart makes of it.

#[allow(dead_code, reason = "most of it is about the log")]
#[path = "../model/mod.rs"]
mod model;

mod check;
mod economy;
mod refusals;

/// Goal: whatever becomes of the process and the machine, a value that is found is the last one that was
/// acknowledged. Method: see `check`; a hundred seeds of twelve lives each.
#[test]
fn nothing_that_was_forgotten_comes_back() {
    let mut work = check::Work::default();
    for seed in 1..=100 {
        let one = check::check_lives(seed).unwrap_or_else(|error| panic!("{error}"));
        work.hits += one.hits;
        work.warm_hits += one.warm_hits;
        work.warm_keys += one.warm_keys;
        work.evicted += one.evicted;
        work.reinserted += one.reinserted;
        work.noted += one.noted;
        assert_eq!(one.damaged, 0, "seed {seed}: nothing was damaged");
    }
    let is_worth_it = 10_000 < work.hits.min(work.warm_keys).min(work.noted)
        && 1_000 < work.warm_hits.min(work.evicted).min(work.reinserted);
    assert!(is_worth_it, "{work:?}");
}

/// Goal: damage is a miss. Method: the same lives on disks that rot in between.
#[test]
fn a_ring_that_rots_shows_no_wrong_value() {
    let mut damaged = 0;
    for seed in 1..=100 {
        let work = check::check_rot(seed).unwrap_or_else(|error| panic!("{error}"));
        damaged += work.damaged;
    }
    assert!(100 < damaged, "{damaged}");
}

/// Goal: a disk that returns another block than it was asked for does not bring back what has died. Method: restarts
/// in which one read after the other finds a blank block, or it and all that follow find other blocks of their files.
#[test]
fn a_read_that_goes_astray_brings_nothing_back() {
    let warm =
        (1..=20).map(|seed| check::check_astray(seed).unwrap_or_else(|error| panic!("{error}")));
    let warm: u64 = warm.sum();
    assert!(100 < warm, "{warm} restarts found keys");
}

#[test]
fn a_ring_is_found_again_although_it_was_growing() {
    check::check_growth(1).unwrap_or_else(|error| panic!("{error}"));
}

/// Goal: without notes nothing is believed. Method: a segment's first block of them is blank after the restart.
#[test]
fn a_ring_that_has_lost_notes_begins_anew() {
    check::check_lost_notes(1).unwrap_or_else(|error| panic!("{error}"));
}

/// Goal: keys are told apart. Method: only eight bits of their hashes count.
#[test]
fn a_key_has_its_own_value_or_none() {
    for seed in 1..=10 {
        for (name, check) in check::CHECKS {
            check(seed).unwrap_or_else(|error| panic!("{name}, seed {seed}: {error}"));
        }
    }
}

/// Goal: a ring of the release before is warm, but for the segment that was being filled. Method: one that it wrote:
/// keys 0 to 29 with 3,000 zeros each and a crash, which cut 27 short; then key 5 deleted, 30 to 39, and a crash.
#[test]
fn a_ring_with_footers_of_eight_bytes_opens() {
    let mut disk = model::dump::disk(include_str!("../../testdata/ring-1.txt"));
    for _ in 0..2 {
        let mut flash = economy::open(&disk, 64 << 10);
        let mut read = |key| Some((key, economy::read(&mut flash, key)?.value));
        let (keys, values): (Vec<u64>, Vec<_>) = (0..40).filter_map(&mut read).unzip();
        assert_eq!(keys, (0..5).chain(6..27).collect::<Vec<_>>());
        assert!(values.iter().all(|value| value[..] == [0; 3_000]));
        disk = disk.process_killed();
    }
}
