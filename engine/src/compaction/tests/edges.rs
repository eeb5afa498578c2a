//! Tests of the planner at the boundaries of its thresholds.

use super::*;

#[test]
fn compaction_starts_below_the_threshold_and_not_at_it() {
    let low = |headroom, live| state(30_000, live, headroom).wanted(0);
    assert_eq!(low(5_000, 25_000), 0);
    assert_eq!(low(4_999, 25_000), 1_001);
    // One segment of garbage is enough; less is not.
    assert_eq!([29_000, 29_001].map(|live| low(4_999, live)), [1_001, 0]);
    // A log of 400 segments reclaims three extra segments.
    assert_eq!(state(400_000, 390_000, 4_000).wanted(0), 4_000);
}

#[test]
fn more_than_a_quarter_of_garbage_is_worth_a_cycle() {
    let unlimited = |used, live| state(used, live, u64::MAX).wanted(0);
    assert_eq!([6_000, 5_999].map(|live| unlimited(8_000, live)), [0, 401]);
    assert_eq!(unlimited(7_999, 0), 0);
}

#[test]
fn many_changes_call_for_a_checkpoint_above_a_limit() {
    let quiet = state(9_000, 9_000, u64::MAX);
    let many = |changed| LogState { changed, ..quiet }.wants_checkpoint();
    assert_eq!([100_000, 100_001].map(many), [false, true]);
    let large = |changed_bytes| LogState { changed_bytes, ..quiet }.wants_checkpoint();
    assert_eq!([1_000, 1_001].map(large), [false, true]);
}

#[test]
fn a_dead_segment_beats_the_best_cost_benefit_ratio() {
    let dead = candidate(2, 0, 0);
    let old = candidate(1, 500, 1_000_000);
    assert_eq!(choose(&[old, dead], 1, 5_000), [2]);
    let halves = [1, 2, 3].map(|segment| candidate(segment, 500, 1));
    assert_eq!(choose(&halves, 1_000, 5_000), [1, 2], "each frees half of its size");
}

#[test]
fn a_segment_is_worth_moving_up_to_a_limit() {
    assert_eq!(choose(&[candidate(1, 950, 1)], 1, 5_000), [1]);
}

#[test]
fn index_cost_lowers_a_segments_priority() {
    let with_index = Candidate { index: 300, ..candidate(1, 100, 0) };
    // A ratio of 900/1,400 is just below 790/1,210 and just above 780/1,220.
    assert_eq!(choose(&[with_index, candidate(2, 210, 0)], 1, 5_000), [2]);
    assert_eq!(choose(&[with_index, candidate(2, 220, 0)], 1, 5_000), [1]);
}
