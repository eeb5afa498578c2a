use super::*;

mod edges;
mod logs;

const SIZE: u64 = 1000;

fn candidate(segment: u32, live: u64, age: u64) -> Candidate {
    Candidate { segment, size: SIZE, live, index: 0, age }
}

fn state(used: u64, live: u64, headroom: u64) -> LogState {
    let segment_size = SIZE;
    let stale = 0;
    let replay = 0;
    let changed = 0;
    let changed_bytes = 0;
    LogState {
        segment_size,
        pacing_unit: SIZE,
        used,
        live,
        stale,
        headroom,
        replay,
        changed,
        changed_bytes,
    }
}

#[test]
fn segments_without_live_data_are_always_chosen_first() {
    let candidates = [candidate(1, 0, 9), candidate(2, 500, 8), candidate(3, 0, 1)];
    assert_eq!(choose(&candidates, 1, 0), [1, 3]);
    assert_eq!(choose(&candidates, 5000, 5000), [1, 3, 2]);
}

#[test]
fn an_old_half_full_segment_beats_a_young_emptier_one() {
    let old = candidate(1, 600, 90);
    let young = candidate(2, 300, 2);
    assert_eq!(choose(&[old, young], 1, 5000), [1]);
    // At equal age, the emptier segment wins.
    assert_eq!(choose(&[candidate(1, 600, 5), candidate(2, 300, 5)], 1, 5000), [2]);
}

#[test]
fn copies_stay_within_the_headroom() {
    let candidates = [candidate(1, 600, 9), candidate(2, 700, 8), candidate(3, 200, 1)];
    assert_eq!(choose(&candidates, 5000, 900), [3, 1]);
    assert_eq!(choose(&candidates, 5000, 100), [0_u32; 0]);
}

#[test]
fn headroom_is_kept_for_bases_once_half_a_segment_is_stale() {
    let kept = |stale, headroom, bucket_bytes| {
        LogState { stale, ..state(30_000, 25_000, headroom) }.kept_for_bases(bucket_bytes)
    };
    assert_eq!(kept(499, 4_000, 100), None);
    // With segments this small, pages take 9/4 of their size.
    assert_eq!(kept(500, 4_000, 100), Some(3_000 + 1_124));
    assert_eq!(kept(500, 2_000, 800), Some(3_000 + 1_800), "a large bucket");
    assert_eq!(kept(500, 4_700, 800), Some(700 + 3_000 + 1_800), "clients can still put 700 bytes");
}

#[test]
fn a_shortened_cycle_keeps_its_best_victim() {
    let candidates = [candidate(1, 600, 9), candidate(2, 700, 8), candidate(4, 200, 1)];
    let within = |moves_max| {
        let mut victims = vec![4, 1, 2];
        shorten(&mut victims, &candidates, moves_max);
        victims
    };
    assert_eq!([1_500, 1_499, 799, 0].map(within), [vec![4, 1, 2], vec![4, 1], vec![4], vec![4]]);
}

#[test]
fn full_segments_are_not_compacted() {
    assert_eq!(
        choose(&[candidate(1, 951, 1000), candidate(2, 1200, 1000)], 5000, 5000),
        [0_u32; 0]
    );
}

#[test]
fn index_entries_of_copies_count_against_the_headroom() {
    let with_index = |segment, index| Candidate { index, ..candidate(segment, 500, 9) };
    assert_eq!(choose(&[with_index(1, 400), with_index(2, 100)], 5000, 700), [2]);
    assert_eq!(choose(&[with_index(1, 400), with_index(2, 100)], 5000, 2000), [2, 1]);
    // Copying would take as much space as it frees.
    assert_eq!(choose(&[with_index(1, 500)], 5000, 5000), [0_u32; 0]);
}

#[test]
fn a_log_with_headroom_and_little_garbage_is_not_compacted() {
    let wanted = |used, live, headroom| state(used, live, headroom).wanted(0);
    assert_eq!(wanted(100_000, 80_000, u64::MAX), 0);
    assert_eq!(wanted(7_000, 0, u64::MAX), 0);
    assert_eq!(wanted(100_000, 60_000, u64::MAX), 5_000);
    assert_eq!(wanted(30_000, 28_000, 4_500), 1_500);
    // A full log with nothing to reclaim is not compacted.
    assert_eq!(wanted(30_000, 29_500, 500), 0);
}

/// An unproductive cycle is not repeated until there is more garbage, unless headroom is limited.
#[test]
fn unproductive_cycles_are_not_repeated() {
    let wanted = |headroom, futile| state(100_000, 60_000, headroom).wanted(futile);
    assert_eq!([wanted(25_000, 0), wanted(25_000, 1)], [5_000, 0]);
    assert_eq!([wanted(24_999, 7), wanted(24_999, 8)], [5_000, 0], "headroom is limited");
    assert_eq!(LogState { changed: 1, ..state(100_000, 60_000, 24_999) }.wanted(99), 5_000);
    assert_eq!(wanted(4_000, 8), 2_000, "headroom is low");
}

/// The count of unproductive cycles resets when the garbage falls by half a segment or rises by
/// two.
#[test]
fn the_futile_count_resets_when_the_garbage_changes() {
    let after = |garbage: u64| {
        let mut planner = Planner { level: 40_000, futile: 3 };
        (planner.count_futile(&state(100_000, 100_000 - garbage, u64::MAX)), planner.level)
    };
    assert_eq!([after(39_501), after(41_999)], [(3, 40_000); 2]);
    assert_eq!([after(39_500), after(42_000)], [(0, 39_500), (0, 42_000)]);
}

#[test]
fn long_replays_many_changes_and_stale_pages_call_for_a_checkpoint() {
    let quiet = state(20_000, 19_000, u64::MAX);
    assert!(!quiet.wants_checkpoint());
    assert!(LogState { replay: 17_000, ..quiet }.wants_checkpoint());
    assert!(LogState { changed: 200_000, ..quiet }.wants_checkpoint());
    assert!(LogState { changed_bytes: 1_001, ..quiet }.wants_checkpoint());
    assert!(
        !LogState { replay: 16_000, changed: 10, changed_bytes: 900, ..quiet }.wants_checkpoint()
    );
    // A few stale pages justify a checkpoint only if headroom is low.
    assert!(!LogState { stale: 900, ..quiet }.wants_checkpoint());
    assert!(LogState { stale: 900, headroom: 3_000, ..quiet }.wants_checkpoint());
    assert!(!LogState { stale: 400, headroom: 3_000, ..quiet }.wants_checkpoint());
}

/// Copies leave clients what they could still put, up to one segment, plus the headroom for
/// deletes. There is no reserve if clients can put nothing or are unlimited.
#[test]
fn copies_leave_the_write_reserve_to_clients() {
    let log = |headroom| state(256_000, 210_000, headroom);
    let shares = [4_000, 4_001, 4_999, 9_000, u64::MAX].map(|headroom| log(headroom).share());
    assert_eq!(shares, [0, 1, 999, 1_000, 0]);
    let moves = |headroom, to_move| log(headroom).moves_max_for_reserve(to_move, 300);
    assert_eq!([moves(4_000, 9_000), moves(u64::MAX, u64::MAX)], [None; 2]);
    assert_eq!([moves(4_500, 5_499), moves(4_500, 5_500)], [Some(1_050), Some(2_050)]);
}
