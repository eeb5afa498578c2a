use super::*;

/// Of a segment, in bytes.
const SIZE: u64 = 100;

/// So many files, of which the first are claimed, in a limit of so many bytes.
fn files(claimed: u32, count: u32, size_max: u64) -> Segments {
    let sizes = (1..=count).map(|segment| (segment, SIZE)).collect();
    Segments::new(sizes, (1..=claimed).map(|segment| (segment, 7)).collect(), SIZE, size_max)
}

fn full() -> io::Result<()> {
    Err(io::ErrorKind::StorageFull.into())
}

/// What is asked of a disk that answers so, until nothing is, while so much of the last claimed segment is used.
fn work(segments: &mut Segments, used: u64, result: fn() -> io::Result<()>) -> String {
    let mut asked = Vec::new();
    while let Some((segment, operation)) = segments.work(segments.frontier(), used) {
        asked.push(match operation {
            Operation::Create { .. } => format!("make {segment}"),
            Operation::Rename { area: Area::Segment(from), .. } => format!("{from} to {segment}"),
            Operation::Commit { .. } => format!("blank {segment}"),
            Operation::Remove { .. } => format!("remove {segment}"),
            other => panic!("{other:?}"),
        });
        segments.done(segment, result()).unwrap();
        assert!(asked.len() < 20, "{asked:?}");
    }
    asked.join(", ")
}

fn rest(segments: &mut Segments) -> String {
    work(segments, 0, || Ok(()))
}

/// After how many looks a full disk is tried again.
fn looks(segments: &mut Segments, result: fn() -> io::Result<()>) -> Option<(u32, String)> {
    (1..200).find_map(|count| {
        segments.look_again();
        Some((count, work(segments, 0, result))).filter(|(_, asked)| !asked.is_empty())
    })
}

#[test]
fn it_knows_what_there_is() {
    let mut segments = files(6, 9, 0);
    segments.pass(7);
    segments.set_aside(3);
    segments.mark_recycled(4);
    segments.reclaim(&[1, 2]);
    segments.add(10);
    segments.mark_recycled(9);
    assert!(segments.fresh().eq([8, 10]));
    assert!(segments.claimed(0).eq((3..=6).map(|segment| (segment, SIZE))));
    assert_eq!((segments.claimed(5).count(), segments.claimed_bytes()), (2, 4 * SIZE));
    assert!(segments.used().eq(3..=7) && segments.newest().eq([7, 6, 5, 4]));
    assert_eq!((segments.count(), segments.free_count(), segments.bytes()), (10, 2, 1_000));
    assert_eq!((segments.frontier(), segments.size_min(), segments.room()), (7, SIZE, u64::MAX));
    let of = |number| {
        (segments.incarnation(number), segments.is_aside(number), segments.is_recycled(number))
    };
    assert_eq!(
        [2, 3, 4].map(of),
        [(None, false, false), (Some(7), true, false), (Some(7), false, true)]
    );
}

#[test]
fn the_next_one_is_made_when_half_is_used_and_a_reserve_as_the_log_grows() {
    let at = |used| work(&mut files(1, 1, 0), used, || Ok(()));
    assert_eq!([50, 51].map(at), ["", "make 2"]);
    assert_eq!(rest(&mut files(5, 5, 0)), "make 6, make 7");
    assert_eq!(rest(&mut files(5, 5, 600)), "make 6");
    assert_eq!(rest(&mut files(20, 24, 0)), "make 25");
    assert_eq!(rest(&mut files(1, 0, 0)), "make 1", "it was claimed, and is not there");
}

#[test]
fn room_is_what_is_spare_free_or_allowed_and_not_claimed() {
    let mut segments = files(3, 5, 850);
    segments.release(1);
    for (segment, room) in (4..).zip([600, 500, 400, 300, 200, 100]) {
        assert_eq!((segments.room(), segments.claim(8).unwrap()), (room, segment));
    }
    assert!(matches!(segments.claim(8), Err(EngineError::Full { used: 500, max: 0 })));
    assert!(!segments.is_full());
    assert_eq!(rest(&mut segments), "1 to 6, blank 6, make 7, make 8, make 9");
    for _ in 0..2 {
        assert!(matches!(segments.claim(8), Err(EngineError::Full { used: 800, max: 850 })));
        assert!(segments.is_full() && segments.is_recycled(6) && !segments.is_recycled(7));
    }
    segments.release(2);
    assert_eq!(work(&mut segments, 99, || Ok(())), "2 to 10, blank 10");
    assert!(!segments.is_full());
}

#[test]
fn files_that_are_too_short_or_too_many_are_removed() {
    let mut segments = files(1, 2, 0);
    segments.has_come(3, SIZE - 1);
    segments.give_up_odd();
    assert_eq!([(); 2].map(|()| segments.claim(8).unwrap()), [2, 4]);
    assert_eq!(rest(&mut segments), "make 4, remove 3, make 5");
    for (claimed, removed) in [(10, "remove 1, remove 2, remove 3"), (55, "remove 1")] {
        let mut segments = files(claimed, claimed, 0);
        segments.reclaim(&[1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(rest(&mut segments), removed);
    }
    for (size_max, removed) in [(1_500, "remove 1, remove 2, remove 3"), (1_900, "remove 1")] {
        let mut segments = files(20, 20, size_max);
        segments.reclaim(&[1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(rest(&mut segments), removed, "enough stays to give space back with");
    }
}

#[test]
fn no_file_is_renamed_and_removed_at_once() {
    let mut segments = files(10, 10, 0);
    segments.reclaim(&[1, 2, 3, 4, 5, 6]);
    let [renamed, removed] = [(); 2].map(|()| segments.work(10, 99).unwrap().0);
    assert_eq!((renamed, removed), (11, 2));
    segments.done(11, Ok(())).unwrap();
    segments.claim(8).unwrap();
    assert_eq!(work(&mut segments, 99, || Ok(())), "blank 11, 3 to 12, blank 12");
}

#[test]
fn a_full_disk_is_tried_again_and_sooner_if_somebody_waits() {
    let mut segments = files(2, 2, 0);
    assert_eq!(work(&mut segments, 0, full), "make 3");
    assert_eq!((segments.is_full(), segments.room()), (true, 0));
    assert_eq!(looks(&mut segments, full), Some((64, "make 3".to_owned())));
    segments.claim(8).unwrap_err();
    assert_eq!(looks(&mut segments, full), Some((8, "make 3".to_owned())));
    segments.release(1);
    segments.claim(8).unwrap();
    assert_eq!(work(&mut segments, 0, full), "1 to 3");
    assert_eq!(looks(&mut segments, full), Some((8, "1 to 3".to_owned())));
    assert_eq!(looks(&mut segments, || Ok(())), Some((8, "1 to 3, blank 3".to_owned())));
    assert!(segments.is_full(), "another name says nothing of the room");
    assert_eq!(looks(&mut segments, || Ok(())), Some((64, "make 4".to_owned())));
    assert_eq!((segments.is_full(), looks(&mut segments, full)), (false, None));
    let mut limited = files(20, 20, 2_000);
    limited.refuse(true);
    limited.exceed_limit(0);
    assert_eq!((limited.room(), work(&mut limited, 0, full)), (0, "make 21".to_owned()));
    limited.exceed_limit(0);
    assert_eq!(rest(&mut limited), "", "only if more is granted");
    let mut young = files(1, 1, 0);
    young.refuse(true);
    assert_eq!(
        looks(&mut young, || Ok(())),
        Some((64, "make 2".to_owned())),
        "though none is needed"
    );
}

#[test]
fn a_file_that_had_no_room_for_its_zeros_is_not_renamed_twice() {
    let mut segments = files(2, 2, 0);
    segments.release(1);
    let (renamed, _) = segments.work(2, 99).unwrap();
    segments.done(renamed, Ok(())).unwrap();
    segments.claim(8).unwrap();
    assert_eq!(work(&mut segments, 0, full), "blank 3");
    assert_eq!(looks(&mut segments, || Ok(())), Some((8, "blank 3".to_owned())));
    assert!(segments.exists(3) && segments.count() == 2);
}

#[test]
fn other_errors_are_given_back() {
    let mut segments = files(2, 2, 0);
    segments.work(2, 0).unwrap();
    assert!(segments.done(3, Err(io::ErrorKind::Other.into())).is_err());
}

#[test]
fn the_limit_is_exceeded_by_what_is_needed_and_for_as_long() {
    let excess = |count, size_max, owed| {
        let mut segments = files(count, count, size_max);
        segments.exceed_limit(owed);
        segments.excess()
    };
    let least = ROOM_DELETE_SEGMENTS * SIZE;
    assert_eq!([excess(20, 2_000, 0), excess(19, 2_000, 150)], [least, least + 100]);
    assert_eq!([excess(22, 2_000, 0), excess(10, 2_000, 0)], [least + 200, 0]);
    assert_eq!([excess(5, 500, 0), excess(5, 0, 0)], [0, 0], "too small a limit, and none");
    let mut segments = files(20, 20, 2_000);
    segments.refuse(false);
    segments.exceed_limit(200);
    assert_eq!(segments.room(), least + 200, "at once");
    assert_eq!(work(&mut segments, 99, || Ok(())), "make 21");
    segments.reclaim(&[1, 2, 3, 4]);
    assert_eq!((rest(&mut segments), segments.excess()), (String::new(), least + 200));
    segments.settle();
    assert_eq!((rest(&mut segments), segments.excess()), (String::new(), 100));
    segments.release(5);
    assert_eq!((rest(&mut segments), segments.excess()), ("remove 1".to_owned(), 0));
}

#[test]
fn nothing_is_granted_on_a_disk_that_is_known_to_be_full() {
    assert!(!files(5, 5, 500).may_exceed_limit());
    let mut segments = files(20, 20, 2_000);
    segments.exceed_limit(0);
    segments.refuse(true);
    segments.reclaim(&[1, 2, 3, 4]);
    assert_eq!((rest(&mut segments), segments.may_exceed_limit()), (String::new(), false));
    segments.release(5);
    assert_eq!((rest(&mut segments), segments.may_exceed_limit()), (String::new(), true));
}

/// Goal: a segment that was claimed is made. Method: a log with larger files than are wanted now, five of them spare, and a
/// new limit that the others reach by themselves.
#[test]
fn a_lowered_limit_leaves_room_for_what_it_has_promised() {
    let sizes = (1..=15).map(|segment| (segment, 16 * SIZE)).collect();
    let claimed = (1..=10).map(|segment| (segment, 7)).collect();
    let mut segments = Segments::new(sizes, claimed, SIZE, 160 * SIZE);
    segments.give_up_odd();
    segments.exceed_limit(0);
    let segment = segments.claim(8).unwrap();
    let asked = rest(&mut segments);
    assert!(asked.contains(&format!("make {segment}")), "{asked}");
}
