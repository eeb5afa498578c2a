use super::*;
use crate::compaction::HEADROOM_DELETE_SEGMENTS;

/// Segment size in bytes.
const SIZE: u64 = 100;

/// Creates a table of `count` files, of which the first `allocated` are allocated, with a limit of
/// `size_max` bytes.
fn files(allocated: u32, count: u32, size_max: u64) -> Segments {
    let sizes = (1..=count).map(|segment| (segment, SIZE)).collect();
    Segments::new(sizes, (1..=allocated).map(|segment| (segment, 7)).collect(), SIZE, size_max)
}

fn full() -> io::Result<()> {
    Err(io::ErrorKind::StorageFull.into())
}

/// Runs `work` until it is idle, completing each operation with `result`, and returns the
/// operations. `used` is the offset in the last allocated segment.
fn work(segments: &mut Segments, used: u64, result: fn() -> io::Result<()>) -> String {
    let mut operations = Vec::new();
    while let Some((segment, operation)) = segments.work(segments.frontier(), used) {
        operations.push(match operation {
            Operation::Create { .. } => format!("make {segment}"),
            Operation::Rename { area: Area::Segment(from), .. } => format!("{from} to {segment}"),
            Operation::Commit { .. } => format!("blank {segment}"),
            Operation::Remove { .. } => format!("remove {segment}"),
            other => panic!("{other:?}"),
        });
        segments.done(segment, result()).unwrap();
        assert!(operations.len() < 20, "{operations:?}");
    }
    operations.join(", ")
}

fn work_idle(segments: &mut Segments) -> String {
    work(segments, 0, || Ok(()))
}

/// Returns the number of ticks until a full disk is retried, and the resulting operations.
fn ticks_until_retry(
    segments: &mut Segments,
    result: fn() -> io::Result<()>,
) -> Option<(u32, String)> {
    (1..200).find_map(|count| {
        segments.tick();
        Some((count, work(segments, 0, result))).filter(|(_, operations)| !operations.is_empty())
    })
}

#[test]
fn the_table_reports_the_state_of_each_segment() {
    let mut segments = files(6, 9, 0);
    segments.skip_to(7);
    segments.mark_cold(3);
    segments.mark_recycled(4);
    segments.reclaim(&[1, 2]);
    segments.add(10);
    segments.mark_recycled(9);
    assert!(segments.fresh().eq([8, 10]));
    assert!(segments.allocated(0).eq((3..=6).map(|segment| (segment, SIZE))));
    assert_eq!((segments.allocated(5).count(), segments.allocated_bytes()), (2, 4 * SIZE));
    assert!(segments.used().eq(3..=7) && segments.newest().eq([7, 6, 5, 4]));
    assert_eq!((segments.count(), segments.free_count(), segments.bytes()), (10, 2, 1_000));
    assert_eq!(
        (segments.frontier(), segments.size_min(), segments.free_space()),
        (7, SIZE, u64::MAX)
    );
    let of = |number| {
        (segments.incarnation(number), segments.is_cold(number), segments.is_recycled(number))
    };
    assert_eq!(
        [2, 3, 4].map(of),
        [(None, false, false), (Some(7), true, false), (Some(7), false, true)]
    );
}

#[test]
fn a_spare_is_created_at_half_full_and_a_reserve_as_the_log_grows() {
    let at = |used| work(&mut files(1, 1, 0), used, || Ok(()));
    assert_eq!([50, 51].map(at), ["", "make 2"]);
    assert_eq!(work_idle(&mut files(5, 5, 0)), "make 6, make 7");
    assert_eq!(work_idle(&mut files(5, 5, 600)), "make 6");
    assert_eq!(work_idle(&mut files(20, 24, 0)), "make 25");
    assert_eq!(work_idle(&mut files(1, 0, 0)), "make 1", "an allocated segment lacks its file");
}

#[test]
fn free_space_counts_spare_free_and_creatable_segments() {
    let mut segments = files(3, 5, 850);
    segments.release(1);
    for (segment, free_space) in (4..).zip([600, 500, 400, 300, 200, 100]) {
        assert_eq!((segments.free_space(), segments.allocate(8).unwrap()), (free_space, segment));
    }
    assert!(matches!(segments.allocate(8), Err(EngineError::Full { used: 500, max: 0 })));
    assert!(!segments.is_full());
    assert_eq!(work_idle(&mut segments), "1 to 6, blank 6, make 7, make 8, make 9");
    for _ in 0..2 {
        assert!(matches!(segments.allocate(8), Err(EngineError::Full { used: 800, max: 850 })));
        assert!(segments.is_full() && segments.is_recycled(6) && !segments.is_recycled(7));
    }
    segments.release(2);
    assert_eq!(work(&mut segments, 99, || Ok(())), "2 to 10, blank 10");
    assert!(!segments.is_full());
}

#[test]
fn files_that_are_too_short_or_too_many_are_removed() {
    let mut segments = files(1, 2, 0);
    segments.add_file(3, SIZE - 1);
    segments.release_wrong_size();
    assert_eq!([(); 2].map(|()| segments.allocate(8).unwrap()), [2, 4]);
    assert_eq!(work_idle(&mut segments), "make 4, remove 3, make 5");
    for (allocated, removed) in [(10, "remove 1, remove 2, remove 3"), (55, "remove 1")] {
        let mut segments = files(allocated, allocated, 0);
        segments.reclaim(&[1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(work_idle(&mut segments), removed);
    }
    for (size_max, removed) in [(1_500, "remove 1, remove 2, remove 3"), (1_900, "remove 1")] {
        let mut segments = files(20, 20, size_max);
        segments.reclaim(&[1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(work_idle(&mut segments), removed, "enough files remain for compaction");
    }
}

#[test]
fn no_file_is_renamed_and_removed_at_once() {
    let mut segments = files(10, 10, 0);
    segments.reclaim(&[1, 2, 3, 4, 5, 6]);
    let [renamed, removed] = [(); 2].map(|()| segments.work(10, 99).unwrap().0);
    assert_eq!((renamed, removed), (11, 2));
    segments.done(11, Ok(())).unwrap();
    segments.allocate(8).unwrap();
    assert_eq!(work(&mut segments, 99, || Ok(())), "blank 11, 3 to 12, blank 12");
}

#[test]
fn a_full_disk_is_retried_sooner_if_an_append_waits() {
    let mut segments = files(2, 2, 0);
    assert_eq!(work(&mut segments, 0, full), "make 3");
    assert_eq!((segments.is_full(), segments.free_space()), (true, 0));
    assert_eq!(ticks_until_retry(&mut segments, full), Some((64, "make 3".to_owned())));
    segments.allocate(8).unwrap_err();
    assert_eq!(ticks_until_retry(&mut segments, full), Some((8, "make 3".to_owned())));
    segments.release(1);
    segments.allocate(8).unwrap();
    assert_eq!(work(&mut segments, 0, full), "1 to 3");
    assert_eq!(ticks_until_retry(&mut segments, full), Some((8, "1 to 3".to_owned())));
    assert_eq!(
        ticks_until_retry(&mut segments, || Ok(())),
        Some((8, "1 to 3, blank 3".to_owned()))
    );
    assert!(segments.is_full(), "a rename does not show that there is space");
    assert_eq!(ticks_until_retry(&mut segments, || Ok(())), Some((64, "make 4".to_owned())));
    assert_eq!((segments.is_full(), ticks_until_retry(&mut segments, full)), (false, None));
    let mut limited = files(20, 20, 2_000);
    limited.mark_exhausted(true);
    limited.exceed_limit(0);
    assert_eq!((limited.free_space(), work(&mut limited, 0, full)), (0, "make 21".to_owned()));
    limited.exceed_limit(0);
    assert_eq!(work_idle(&mut limited), "", "a retry needs a new grant");
    let mut young = files(1, 1, 0);
    young.mark_exhausted(true);
    assert_eq!(
        ticks_until_retry(&mut young, || Ok(())),
        Some((64, "make 2".to_owned())),
        "the disk is probed although no segment is needed"
    );
}

#[test]
fn a_file_whose_zeroing_failed_is_not_renamed_twice() {
    let mut segments = files(2, 2, 0);
    segments.release(1);
    let (renamed, _) = segments.work(2, 99).unwrap();
    segments.done(renamed, Ok(())).unwrap();
    segments.allocate(8).unwrap();
    assert_eq!(work(&mut segments, 0, full), "blank 3");
    assert_eq!(ticks_until_retry(&mut segments, || Ok(())), Some((8, "blank 3".to_owned())));
    assert!(segments.exists(3) && segments.count() == 2);
}

#[test]
fn other_errors_are_returned() {
    let mut segments = files(2, 2, 0);
    segments.work(2, 0).unwrap();
    assert!(segments.done(3, Err(io::ErrorKind::Other.into())).is_err());
}

#[test]
fn the_limit_is_raised_only_as_far_and_as_long_as_needed() {
    let excess = |count, size_max, reserved| {
        let mut segments = files(count, count, size_max);
        segments.exceed_limit(reserved);
        segments.excess()
    };
    let least = HEADROOM_DELETE_SEGMENTS * SIZE;
    assert_eq!([excess(20, 2_000, 0), excess(19, 2_000, 150)], [least, least + 100]);
    assert_eq!([excess(22, 2_000, 0), excess(10, 2_000, 0)], [least + 200, 0]);
    assert_eq!([excess(5, 500, 0), excess(5, 0, 0)], [0, 0], "the limit is too small or absent");
    let mut segments = files(20, 20, 2_000);
    segments.mark_exhausted(false);
    segments.exceed_limit(200);
    assert_eq!(segments.free_space(), least + 200, "at once");
    assert_eq!(work(&mut segments, 99, || Ok(())), "make 21");
    segments.reclaim(&[1, 2, 3, 4]);
    assert_eq!((work_idle(&mut segments), segments.excess()), (String::new(), least + 200));
    segments.release_reservation();
    assert_eq!((work_idle(&mut segments), segments.excess()), (String::new(), 100));
    segments.release(5);
    assert_eq!((work_idle(&mut segments), segments.excess()), ("remove 1".to_owned(), 0));
}

#[test]
fn nothing_is_granted_on_a_disk_that_is_known_to_be_full() {
    assert!(!files(5, 5, 500).may_exceed_limit());
    let mut segments = files(20, 20, 2_000);
    segments.exceed_limit(0);
    segments.mark_exhausted(true);
    segments.reclaim(&[1, 2, 3, 4]);
    assert_eq!((work_idle(&mut segments), segments.may_exceed_limit()), (String::new(), false));
    segments.release(5);
    assert_eq!((work_idle(&mut segments), segments.may_exceed_limit()), (String::new(), true));
}

/// After the segment size and the limit are lowered, an allocated segment still gets its file,
/// although the old files alone reach the limit.
#[test]
fn an_allocated_segment_is_created_after_the_limit_is_lowered() {
    let sizes = (1..=15).map(|segment| (segment, 16 * SIZE)).collect();
    let allocated = (1..=10).map(|segment| (segment, 7)).collect();
    let mut segments = Segments::new(sizes, allocated, SIZE, 160 * SIZE);
    segments.release_wrong_size();
    segments.exceed_limit(0);
    let segment = segments.allocate(8).unwrap();
    let operations = work_idle(&mut segments);
    assert!(operations.contains(&format!("make {segment}")), "{operations}");
}
