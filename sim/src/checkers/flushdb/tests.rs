use super::{Fate, Slates};

/// A flush from 20 to 30 with this fate. On slate 0: mark 0 before it, 1 during it, 2 behind it, 3 refused, 4 sent
/// before it and never answered. On slate 1: mark 5, before it.
fn slates(flush: Fate) -> Slates {
    let mut slates = Slates::default();
    let marks = [
        (0, 10, Fate::Done(15)),
        (0, 18, Fate::Done(25)),
        (0, 35, Fate::Done(40)),
        (0, 35, Fate::Refused),
        (0, 5, Fate::Open),
        (1, 10, Fate::Done(15)),
    ];
    for (slate, sent_ns, fate) in marks {
        let number = slates.mark(slate, sent_ns);
        slates.marked(number, fate).unwrap();
    }
    let number = slates.flush(20);
    slates.flushed(number, flush);
    slates
}

fn check(flush: Fate, asked_ns: u64, found: &[usize], expected: &str) {
    let verdict = slates(flush).check_marks(0, found, asked_ns, 60).err().unwrap_or_default();
    assert_eq!(verdict, expected, "{flush:?}, {found:?}");
}

#[test]
fn a_flush_takes_what_was_there_and_nothing_that_came_later() {
    let done = Fate::Done(30);
    for good in [&[2][..], &[1, 2], &[1, 4, 2]] {
        check(done, 50, good, "");
    }
    check(done, 29, &[0, 1], "");
    check(done, 50, &[0, 2], "has mark 0, which was refused, or there before a flush");
    check(done, 50, &[2, 3], "has mark 3, which was refused, or there before a flush");
    check(done, 50, &[1], "lacks mark 2, which no flush can have taken");
    check(done, 50, &[2, 2], "has mark 2 twice");
    check(done, 50, &[2, 5], "has mark 5, which nobody left there");
    check(done, 50, &[2, 6], "has mark 6, which nobody left there");
}

#[test]
fn a_flush_in_doubt_may_take_anything_and_a_refused_one_nothing() {
    check(Fate::Open, 50, &[], "");
    check(Fate::Open, 50, &[0, 1, 2], "");
    check(Fate::Refused, 50, &[0, 1, 2], "");
    check(Fate::Refused, 50, &[1, 2], "lacks mark 0, which no flush can have taken");
}

#[test]
fn what_was_seen_is_known_to_be_there() {
    let mut slates = slates(Fate::Refused);
    assert_eq!(slates.check_marks(0, &[4, 0, 1, 2], 50, 55), Ok(()));
    assert!(slates.check_marks(0, &[0, 1, 2], 56, 60).is_err());
    assert!(slates.marked(4, Fate::Refused).is_err());
}

#[test]
fn a_list_has_what_was_there_all_the_time_and_nothing_that_was_not() {
    let slates = slates(Fate::Done(30));
    let is_right =
        |slate, is_shown, asked_ns| slates.check_listed(slate, is_shown, asked_ns).is_ok();
    assert!(is_right(0, true, 50) && !is_right(0, false, 50) && is_right(0, false, 38));
    assert!(is_right(1, false, 50) && !is_right(1, true, 50) && is_right(1, true, 28));
    assert!(!is_right(2, true, 50), "nobody ever wrote it");
}
