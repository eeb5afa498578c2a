use std::time::Duration;

use super::{History, Outcome};
use crate::checkers::model::{Action, Answer};

fn answered(history: &mut History, action: Action, answer: Answer) {
    let id = history.invoke(1_000_000, 1, 0, vec![(0, action)]);
    history.end(2_000_000, id, Outcome::Answered(vec![answer]));
}

fn holds(value: &str) -> Answer {
    Answer::Holds(Some(value.into()))
}

/// The same wrong read violates durability in the check phase, and linearizability before it.
#[test]
fn a_wrong_final_read_is_a_durability_violation() {
    for is_final in [false, true] {
        let mut history = History::default();
        answered(&mut history, Action::Set("a.".into()), Answer::Done);
        answered(&mut history, Action::Set("b.".into()), Answer::Done);
        if is_final {
            history.begin_final_reads();
        }
        answered(&mut history, Action::Get, holds("a."));
        let violation = history.verify(1, 1, false).unwrap_err();
        assert_eq!(violation.oracle, if is_final { "durability" } else { "linearizability" });
        assert_eq!(history.verify(1, 1, true).unwrap_err().oracle, violation.oracle);
        assert_eq!(violation.lines.len(), 3, "{violation:#?}");
        assert!(violation.lines[2].contains("0.001..    0.002s  client 1  object 0  get x -> a."));
    }
}

/// Returns the marked lines of the violation, without their times.
fn marked_operations(history: &History) -> Vec<String> {
    let finding = history.examine(1, 1, false).unwrap_err();
    let marked = finding.violation.lines.iter().filter(|line| line.starts_with('*'));
    let marked: Vec<String> =
        marked.map(|line| line.split_once("object 0  ").unwrap().1.to_owned()).collect();
    assert!(finding.conflicts.iter().map(|conflict| &conflict.text).eq(&marked), "{finding:#?}");
    marked
}

/// A counterexample cannot drop increments, because each one explains the answer of the next.
#[test]
fn a_stale_read_and_the_first_write_that_it_missed_are_marked() {
    let mut history = History::default();
    (1..=20).for_each(|sum| answered(&mut history, Action::Increment(1), Answer::Number(sum)));
    answered(&mut history, Action::Get, holds("18"));
    assert_eq!(history.verify(1, 1, false).unwrap_err().lines.len(), 21);
    assert_eq!(marked_operations(&history), ["incr x 1 -> 19", "get x -> 18"]);
}

/// The last append is too long, as if an earlier one had been applied twice. The counterexample may
/// lack the first write, but the deletion that this write explains must not be marked.
#[test]
fn an_answer_that_nothing_explains_is_marked_with_the_last_writes() {
    let mut history = History::default();
    answered(&mut history, Action::Set("first.".into()), Answer::Done);
    answered(&mut history, Action::Delete, Answer::Happened(true));
    for (text, size) in ["a.", "b.", "c.", "d.", "e.", "f."].into_iter().zip([2, 4, 6, 8, 10, 14]) {
        answered(&mut history, Action::Append(text.into()), Answer::Size(size));
    }
    let wanted = ["b. -> 4", "c. -> 6", "d. -> 8", "e. -> 10", "f. -> 14"];
    assert_eq!(marked_operations(&history), wanted.map(|rest| format!("append x {rest}")));
}

/// Covers the sorting and the search algorithm, each with and without `briefly`.
#[test]
fn a_violation_reports_when_it_became_visible() {
    let register = [
        (Action::Set("a.".into()), Answer::Done),
        (Action::Get, holds("unwritten.")),
        (Action::Set("b.".into()), Answer::Done),
        (Action::Get, holds("b.")),
    ];
    let text = [
        (Action::Append("a.".into()), Answer::Size(2)),
        (Action::Append("b.".into()), Answer::Size(2)),
        (Action::Append("c.".into()), Answer::Size(4)),
        (Action::Delete, Answer::Happened(true)),
    ];
    for operations in [register, text] {
        for briefly in [false, true] {
            let mut history = History::default();
            for ((action, answer), at_ms) in operations.clone().into_iter().zip(1..) {
                let id = history.invoke(at_ms * 1_000_000, 1, 0, vec![(0, action)]);
                history.end(at_ms * 1_000_000 + 1_000, id, Outcome::Answered(vec![answer]));
            }
            let violation = history.verify(1, 1, briefly).unwrap_err();
            assert_eq!(violation.oracle, "linearizability");
            assert_eq!(violation.known, Some(Duration::from_micros(2_001)), "{violation:#?}");
        }
    }
}

#[test]
fn an_unknown_write_may_take_effect_and_a_refused_one_may_not() {
    for (outcome, is_right) in [
        (Outcome::Unknown("timed out".to_owned()), true),
        (Outcome::Refused("READONLY".to_owned()), false),
    ] {
        let mut history = History::default();
        let id = history.invoke(0, 1, 0, vec![(0, Action::Set("a.".into()))]);
        history.end(1, id, outcome);
        answered(&mut history, Action::Get, holds("a."));
        assert_eq!(history.verify(1, 1, false).is_ok(), is_right);
    }
}

/// A read that ends as of a time before a write must not return that write's value.
#[test]
fn an_answer_may_be_as_of_an_earlier_time() {
    for (value, is_as_of, is_right) in
        [("a.", true, true), ("a.", false, true), ("b.", true, false), ("b.", false, true)]
    {
        let mut history = History::default();
        answered(&mut history, Action::Set("a.".into()), Answer::Done);
        let id = history.invoke(0, 2, 0, vec![(0, Action::Get)]);
        let logical_time = history.logical_time();
        answered(&mut history, Action::Set("b.".into()), Answer::Done);
        let outcome = Outcome::Answered(vec![holds(value)]);
        match is_as_of {
            true => history.end_as_of(9, id, logical_time, outcome),
            false => history.end(9, id, outcome),
        }
        assert_eq!(history.verify(1, 1, false).is_ok(), is_right, "{value} as of then: {is_as_of}");
    }
}

#[test]
fn the_staleness_bound_is_exact_to_the_nanosecond() {
    const ALLOWED: Duration = Duration::from_millis(5);
    let replaced_ns = 3_000_000;
    for (older_ns, is_right) in [(0, true), (1, false)] {
        for (value, is_newest) in [("a.", false), ("b.", true)] {
            let mut history = History::default();
            answered(&mut history, Action::Set("a.".into()), Answer::Done);
            let write = history.invoke(2_500_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
            history.end(replaced_ns, write, Outcome::Answered(vec![Answer::Done]));
            let asked_ns = replaced_ns + ALLOWED.as_nanos() as u64 + older_ns;
            let read = history.invoke(asked_ns, 2, 0, vec![(0, Action::Get)]);
            history.allow_stale(read, ALLOWED);
            history.end(asked_ns + 9_000_000, read, Outcome::Answered(vec![holds(value)]));
            let verdict = history.verify(1, 1, false);
            assert_eq!(verdict.is_ok(), is_right || is_newest, "{value} {older_ns} ns too old");
            if let Err(violation) = verdict {
                assert_eq!(violation.lines.len(), 3, "{violation:#?}");
                assert!(
                    violation.lines[2].ends_with("get x -> a.  (may be 5ms stale)"),
                    "{violation:#?}"
                );
            }
        }
    }
}

/// A read within the staleness bound must still reflect its own connection's earlier writes and
/// reads.
#[test]
fn a_stale_read_does_not_go_back_on_its_connection() {
    for (is_own, is_same) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut history = History::default();
        answered(&mut history, Action::Set("a.".into()), Answer::Done);
        let write = history.invoke(3_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
        history.end(4_000_000, write, Outcome::Answered(vec![Answer::Done]));
        let other_read = history.invoke(4_000_000, 2, 0, vec![(0, Action::Get)]);
        history.end(4_500_000, other_read, Outcome::Answered(vec![holds("b.")]));
        let read = history.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
        history.follows(read, is_same.then_some(if is_own { write } else { other_read }));
        history.allow_stale(read, Duration::from_secs(1));
        history.end(6_000_000, read, Outcome::Answered(vec![holds("a.")]));
        let oracle = history.verify(1, 1, false).err().map(|violation| violation.oracle);
        assert_eq!(oracle, is_same.then_some("sessions"), "its own: {is_own}");
    }
}

/// A probe client's retry writes the same text twice, which must not cause a false alarm.
#[test]
fn a_text_written_twice_is_ignored() {
    let mut history = History::default();
    let begun = history.invoke(1_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
    history.end(2_000_000, begun, Outcome::Unknown("no answer".to_owned()));
    let other_read = history.invoke(3_000_000, 2, 0, vec![(0, Action::Get)]);
    history.end(3_500_000, other_read, Outcome::Answered(vec![holds("b.")]));
    let between = history.invoke(4_000_000, 3, 0, vec![(0, Action::Set("a.".into()))]);
    history.end(4_500_000, between, Outcome::Answered(vec![Answer::Done]));
    let read = history.invoke(5_000_000, 2, 0, vec![(0, Action::Get)]);
    history.follows(read, Some(other_read));
    history.allow_stale(read, Duration::from_secs(1));
    history.end(5_500_000, read, Outcome::Answered(vec![holds("a.")]));
    let again = history.invoke(6_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
    history.end(6_500_000, again, Outcome::Answered(vec![Answer::Done]));
    assert!(history.verify(1, 1, false).is_ok());
}

#[test]
fn session_guarantees_cover_every_kind_of_write() {
    let set = |value: &str| Action::Set(value.into());
    let happened = || Answer::Happened(true);
    let guarded = Action::CompareAndSet(Some("a.".into()), "b.".into());
    let was = |action, answer| vec![(action, answer)];
    for (before, change, answer, returned, is_wrong) in [
        (was(set("a."), Answer::Done), Action::Delete, happened(), holds("a."), true),
        (vec![], Action::SetIfAbsent("b.".into()), happened(), Answer::Holds(None), true),
        (was(set("a."), Answer::Done), guarded, happened(), holds("a."), true),
        (
            was(set("a."), Answer::Done),
            Action::Append("b.".into()),
            Answer::Size(4),
            holds("a."),
            true,
        ),
        (
            was(Action::Increment(7), Answer::Number(7)),
            Action::Increment(1),
            Answer::Number(8),
            holds("7"),
            true,
        ),
        (was(set("a."), Answer::Done), Action::Delete, happened(), Answer::Holds(None), false),
    ] {
        for is_same in [false, true] {
            let mut history = History::default();
            before
                .iter()
                .cloned()
                .for_each(|(action, answer)| answered(&mut history, action, answer));
            let id = history.invoke(3_000_000, 1, 0, vec![(0, change.clone())]);
            history.end(4_000_000, id, Outcome::Answered(vec![answer.clone()]));
            let read = history.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
            history.follows(read, is_same.then_some(id));
            history.allow_stale(read, Duration::from_secs(1));
            history.end(6_000_000, read, Outcome::Answered(vec![returned.clone()]));
            let oracle = history.verify(1, 1, false).err().map(|violation| violation.oracle);
            assert_eq!(oracle, (is_same && is_wrong).then_some("sessions"), "{change:?}");
        }
    }
}

/// A counter may restart, and a key may be absent, after a concurrent delete with unknown outcome.
/// A delete that completed earlier does not explain that.
#[test]
fn a_possible_delete_explains_a_missing_key() {
    for (is_known, returned) in
        [(true, holds("1")), (false, holds("1")), (false, Answer::Holds(None))]
    {
        let mut history = History::default();
        answered(&mut history, Action::Increment(1), Answer::Number(1));
        if is_known {
            answered(&mut history, Action::Delete, Answer::Happened(true));
            answered(&mut history, Action::Increment(1), Answer::Number(1));
        }
        let count = history.invoke(3_000_000, 1, 0, vec![(0, Action::Increment(1))]);
        history.end(4_000_000, count, Outcome::Answered(vec![Answer::Number(2)]));
        if !is_known {
            let delete = history.invoke(4_000_000, 2, 0, vec![(0, Action::Delete)]);
            history.end(4_500_000, delete, Outcome::Unknown(String::new()));
            let again = history.invoke(4_000_000, 2, 0, vec![(0, Action::Increment(1))]);
            history.end(4_500_000, again, Outcome::Unknown(String::new()));
        }
        let read = history.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
        history.follows(read, Some(count));
        history.allow_stale(read, Duration::from_secs(1));
        history.end(6_000_000, read, Outcome::Answered(vec![returned]));
        assert_eq!(history.verify(1, 1, false).is_err(), is_known);
    }
}

#[test]
fn a_falsified_answer_is_detected() {
    let mut history = History::default();
    answered(&mut history, Action::Set("a.".into()), Answer::Done);
    answered(&mut history, Action::Get, holds("a."));
    assert_eq!(history.verify(1, 1, false), Ok(()));
    history.falsify();
    assert!(history.verify(1, 1, false).is_err());
}

/// Refusals, unknown outcomes and final reads do not count as replies.
#[test]
fn silence_is_the_longest_time_without_an_answer() {
    let ms = |ms: u64| ms * 1_000_000;
    let millis = Duration::from_millis;
    let mut history = History::default();
    assert_eq!(history.longest_silence(ms(9_000)), None);
    let end = |history: &mut History, at: u64, outcome: Outcome| {
        let id = history.invoke(ms(at) - 1, 1, 0, vec![(0, Action::Get)]);
        history.end(ms(at), id, outcome);
    };
    let nil = || Outcome::Answered(vec![Answer::Holds(None)]);
    end(&mut history, 400, Outcome::Refused("not yet".to_owned()));
    end(&mut history, 1_000, nil());
    end(&mut history, 1_200, nil());
    end(&mut history, 1_500, Outcome::Refused("no leader".to_owned()));
    end(&mut history, 1_700, Outcome::Unknown("timed out".to_owned()));
    end(&mut history, 2_000, nil());
    history.begin_final_reads();
    end(&mut history, 2_100, nil());
    assert_eq!(history.longest_silence(ms(2_100)), Some((millis(800), millis(1_200))));
    assert_eq!(history.longest_silence(ms(3_000)), Some((millis(1_000), millis(2_000))));
}
