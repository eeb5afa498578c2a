use super::{FlushChecker, WriteStatus};

/// Builds a checker with one `FLUSHDB` from time 20 to 30. On key 0, mark 0 precedes it, 1 overlaps
/// it, 2 follows it, 3 is refused, and 4 is sent before it and never answered. On key 1, mark 5
/// precedes it.
fn flush_checker(flush: WriteStatus) -> FlushChecker {
    let mut flush_checker = FlushChecker::default();
    let marks = [
        (0, 10, WriteStatus::Done(15)),
        (0, 18, WriteStatus::Done(25)),
        (0, 35, WriteStatus::Done(40)),
        (0, 35, WriteStatus::Refused),
        (0, 5, WriteStatus::Open),
        (1, 10, WriteStatus::Done(15)),
    ];
    for (key, sent_ns, status) in marks {
        let number = flush_checker.mark(key, sent_ns);
        flush_checker.marked(number, status).unwrap();
    }
    let number = flush_checker.flush(20);
    flush_checker.flushed(number, flush);
    flush_checker
}

fn check(flush: WriteStatus, asked_ns: u64, found: &[usize], expected: &str) {
    let verdict =
        flush_checker(flush).check_marks(0, found, asked_ns, 60).err().unwrap_or_default();
    assert_eq!(verdict, expected, "{flush:?}, {found:?}");
}

#[test]
fn flushdb_removes_earlier_marks_and_no_later_ones() {
    let done = WriteStatus::Done(30);
    for good in [&[2][..], &[1, 2], &[1, 4, 2]] {
        check(done, 50, good, "");
    }
    check(done, 29, &[0, 1], "");
    check(done, 50, &[0, 2], "has mark 0, which was refused or precedes a FLUSHDB");
    check(done, 50, &[2, 3], "has mark 3, which was refused or precedes a FLUSHDB");
    check(done, 50, &[1], "lacks mark 2, which no FLUSHDB can have removed");
    check(done, 50, &[2, 2], "has mark 2 twice");
    check(done, 50, &[2, 5], "has mark 5, which was never written to it");
    check(done, 50, &[2, 6], "has mark 6, which was never written to it");
}

#[test]
fn an_unanswered_flushdb_may_remove_anything_and_a_refused_one_nothing() {
    check(WriteStatus::Open, 50, &[], "");
    check(WriteStatus::Open, 50, &[0, 1, 2], "");
    check(WriteStatus::Refused, 50, &[0, 1, 2], "");
    check(WriteStatus::Refused, 50, &[1, 2], "lacks mark 0, which no FLUSHDB can have removed");
}

#[test]
fn a_mark_that_was_read_counts_as_applied() {
    let mut flush_checker = flush_checker(WriteStatus::Refused);
    assert_eq!(flush_checker.check_marks(0, &[4, 0, 1, 2], 50, 55), Ok(()));
    assert!(flush_checker.check_marks(0, &[0, 1, 2], 56, 60).is_err());
    assert!(flush_checker.marked(4, WriteStatus::Refused).is_err());
}

#[test]
fn a_listing_has_the_keys_that_existed_throughout_and_no_absent_ones() {
    let flush_checker = flush_checker(WriteStatus::Done(30));
    let is_right =
        |key, is_listed, asked_ns| flush_checker.check_listed(key, is_listed, asked_ns).is_ok();
    assert!(is_right(0, true, 50) && !is_right(0, false, 50) && is_right(0, false, 38));
    assert!(is_right(1, false, 50) && !is_right(1, true, 50) && is_right(1, true, 28));
    assert!(!is_right(2, true, 50), "the key was never written");
}
