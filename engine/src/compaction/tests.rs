use super::*;

mod edges;
mod logs;

const SIZE: u64 = 1000;

fn candidate(segment: u32, live: u64, age: u64) -> Candidate {
    Candidate { segment, size: SIZE, live, index: 0, age }
}

fn situation(used: u64, live: u64, room: u64) -> Situation {
    let (segment_size, stale, replay, changed, changed_bytes) = (SIZE, 0, 0, 0, 0);
    Situation { segment_size, used, live, stale, room, replay, changed, changed_bytes }
}

#[test]
fn what_is_dead_goes_first_and_always() {
    let candidates = [candidate(1, 0, 9), candidate(2, 500, 8), candidate(3, 0, 1)];
    assert_eq!(choose(&candidates, 1, 0), [1, 3]);
    assert_eq!(choose(&candidates, 5000, 5000), [1, 3, 2]);
}

#[test]
fn old_and_half_full_goes_before_young_and_emptier() {
    let old = candidate(1, 600, 90);
    let young = candidate(2, 300, 2);
    assert_eq!(choose(&[old, young], 1, 5000), [1]);
    // Of equal age the emptier one.
    assert_eq!(choose(&[candidate(1, 600, 5), candidate(2, 300, 5)], 1, 5000), [2]);
}

#[test]
fn no_more_is_moved_than_there_is_room_for() {
    let candidates = [candidate(1, 600, 9), candidate(2, 700, 8), candidate(3, 200, 1)];
    assert_eq!(choose(&candidates, 5000, 900), [3, 1]);
    assert_eq!(choose(&candidates, 5000, 100), [0_u32; 0]);
}

#[test]
fn room_is_kept_for_bases_once_half_a_segment_is_stale() {
    let kept = |stale, room, bucket_bytes| {
        Situation { stale, ..situation(30_000, 25_000, room) }.kept_for_bases(bucket_bytes)
    };
    assert_eq!(kept(499, 4_000, 100), None);
    // In segments so small, pages take nine quarters of their bytes.
    assert_eq!(kept(500, 4_000, 100), Some(3_000 + 1_124));
    assert_eq!(kept(500, 2_000, 800), Some(3_000 + 1_800), "a large bucket");
    assert_eq!(kept(500, 4_700, 800), Some(700 + 3_000 + 1_800), "what clients may still put");
}

#[test]
fn a_cycle_that_leaves_room_for_bases_still_has_its_best_victim() {
    let candidates = [candidate(1, 600, 9), candidate(2, 700, 8), candidate(4, 200, 1)];
    let within = |moves_max| {
        let mut victims = vec![4, 1, 2];
        shorten(&mut victims, &candidates, moves_max);
        victims
    };
    assert_eq!([1_500, 1_499, 799, 0].map(within), [vec![4, 1, 2], vec![4, 1], vec![4], vec![4]]);
}

#[test]
fn full_segments_are_left_alone() {
    assert_eq!(
        choose(&[candidate(1, 951, 1000), candidate(2, 1200, 1000)], 5000, 5000),
        [0_u32; 0]
    );
}

#[test]
fn what_the_index_says_of_copies_takes_room_too() {
    let chatty = |segment, index| Candidate { index, ..candidate(segment, 500, 9) };
    assert_eq!(choose(&[chatty(1, 400), chatty(2, 100)], 5000, 700), [2]);
    assert_eq!(choose(&[chatty(1, 400), chatty(2, 100)], 5000, 2000), [2, 1]);
    // It would take as much as it gives.
    assert_eq!(choose(&[chatty(1, 500)], 5000, 5000), [0_u32; 0]);
}

#[test]
fn a_log_with_room_and_little_garbage_is_left_alone() {
    let wanted = |used, live, room| situation(used, live, room).wanted(0);
    assert_eq!(wanted(100_000, 80_000, u64::MAX), 0);
    assert_eq!(wanted(7_000, 0, u64::MAX), 0);
    assert_eq!(wanted(100_000, 60_000, u64::MAX), 5_000);
    assert_eq!(wanted(30_000, 28_000, 4_500), 1_500);
    // Full, and nothing to gain: whoever asks again and again gets nothing done.
    assert_eq!(wanted(30_000, 29_500, 500), 0);
}

/// Goal: a cycle that has gained nothing is not repeated before there is more, unless others stand on it.
#[test]
fn what_was_in_vain_is_left_alone() {
    let wanted = |room, futile| situation(100_000, 60_000, room).wanted(futile);
    assert_eq!([wanted(25_000, 0), wanted(25_000, 1)], [5_000, 0]);
    assert_eq!([wanted(24_999, 7), wanted(24_999, 8)], [5_000, 0], "there is little room");
    assert_eq!(Situation { changed: 1, ..situation(100_000, 60_000, 24_999) }.wanted(99), 5_000);
    assert_eq!(wanted(4_000, 8), 2_000, "room is short");
}

/// Goal: cycles count as futile until there is less garbage, or much more. Method: what is garbage after three.
#[test]
fn cycles_were_in_vain_while_as_much_is_left() {
    let after = |garbage: u64| {
        let mut planner = Planner { level: 40_000, futile: 3 };
        (planner.learn(&situation(100_000, 100_000 - garbage, u64::MAX)), planner.level)
    };
    assert_eq!([after(39_501), after(41_999)], [(3, 40_000); 2]);
    assert_eq!([after(39_500), after(42_000)], [(0, 39_500), (0, 42_000)]);
}

#[test]
fn long_replays_many_changes_and_stale_pages_call_for_a_checkpoint() {
    let quiet = situation(20_000, 19_000, u64::MAX);
    assert!(!quiet.wants_checkpoint());
    assert!(Situation { replay: 17_000, ..quiet }.wants_checkpoint());
    assert!(Situation { changed: 200_000, ..quiet }.wants_checkpoint());
    assert!(Situation { changed_bytes: 1_001, ..quiet }.wants_checkpoint());
    assert!(
        !Situation { replay: 16_000, changed: 10, changed_bytes: 900, ..quiet }.wants_checkpoint()
    );
    // Only where room is short are a few stale pages worth one.
    assert!(!Situation { stale: 900, ..quiet }.wants_checkpoint());
    assert!(Situation { stale: 900, room: 3_000, ..quiet }.wants_checkpoint());
    assert!(!Situation { stale: 400, room: 3_000, ..quiet }.wants_checkpoint());
}

/// Goal: moves leave clients what they could still put, up to a segment, and what deletes need; where they can put
/// nothing, or anything, moves have it all.
#[test]
fn moves_leave_clients_their_share() {
    let log = |room| situation(256_000, 210_000, room);
    let shares = [4_000, 4_001, 4_999, 9_000, u64::MAX].map(|room| log(room).share());
    assert_eq!(shares, [0, 1, 999, 1_000, 0]);
    let moves = |room, to_move| log(room).moves_beside_clients(to_move, 300);
    assert_eq!([moves(4_000, 9_000), moves(u64::MAX, u64::MAX)], [None; 2]);
    assert_eq!([moves(4_500, 5_499), moves(4_500, 5_500)], [Some(1_050), Some(2_050)]);
}
