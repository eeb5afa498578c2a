//! Where one answer turns into another.

use super::*;

#[test]
fn space_is_made_below_a_limit_and_not_at_it() {
    let cramped = |room, live| situation(30_000, live, room).wanted(0);
    assert_eq!(cramped(5_000, 25_000), 0);
    assert_eq!(cramped(4_999, 25_000), 1_001);
    // One segment's worth of garbage is worth it, and less is not.
    assert_eq!([29_000, 29_001].map(|live| cramped(4_999, live)), [1_001, 0]);
    // Three segments more on a log of four hundred.
    assert_eq!(situation(400_000, 390_000, 4_000).wanted(0), 4_000);
}

#[test]
fn more_than_a_quarter_of_garbage_is_worth_a_cycle() {
    let roomy = |used, live| situation(used, live, u64::MAX).wanted(0);
    assert_eq!([6_000, 5_999].map(|live| roomy(8_000, live)), [0, 401]);
    assert_eq!(roomy(7_999, 0), 0);
}

#[test]
fn many_changes_call_for_a_checkpoint_above_a_limit() {
    let quiet = situation(9_000, 9_000, u64::MAX);
    let many = |changed| Situation { changed, ..quiet }.wants_checkpoint();
    assert_eq!([100_000, 100_001].map(many), [false, true]);
    let large = |changed_bytes| Situation { changed_bytes, ..quiet }.wants_checkpoint();
    assert_eq!([1_000, 1_001].map(large), [false, true]);
}

#[test]
fn what_costs_nothing_goes_before_what_pays_best() {
    let (dead, old) = (candidate(2, 0, 0), candidate(1, 500, 1_000_000));
    assert_eq!(choose(&[old, dead], 1, 5_000), [2]);
    let halves = [1, 2, 3].map(|segment| candidate(segment, 500, 1));
    assert_eq!(choose(&halves, 1_000, 5_000), [1, 2], "each gives half of its size");
}

#[test]
fn a_segment_is_worth_moving_up_to_a_limit() {
    assert_eq!(choose(&[candidate(1, 950, 1)], 1, 5_000), [1]);
}

#[test]
fn of_two_that_give_as_much_the_one_goes_first_that_takes_less() {
    let chatty = Candidate { index: 300, ..candidate(1, 100, 0) };
    // 900 for 1,400 is a little less than 790 for 1,210, and a little more than 780 for 1,220.
    assert_eq!(choose(&[chatty, candidate(2, 210, 0)], 1, 5_000), [2]);
    assert_eq!(choose(&[chatty, candidate(2, 220, 0)], 1, 5_000), [1]);
}
