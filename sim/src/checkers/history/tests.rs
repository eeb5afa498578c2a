use std::time::Duration;

use super::{Ledger, Outcome};
use crate::checkers::model::{Action, Answer};

fn answered(ledger: &mut Ledger, action: Action, answer: Answer) {
    let id = ledger.invoke(1_000_000, 1, 0, vec![(0, action)]);
    ledger.end(2_000_000, id, Outcome::Answered(vec![answer]));
}

fn holds(value: &str) -> Answer {
    Answer::Holds(Some(value.into()))
}

/// Goal: the ledger tells a loss from a disorder. Method: the same wrong read, once at the end.
#[test]
fn a_loss_is_called_durability() {
    for is_final in [false, true] {
        let mut ledger = Ledger::default();
        answered(&mut ledger, Action::Set("a.".into()), Answer::Done);
        answered(&mut ledger, Action::Set("b.".into()), Answer::Done);
        if is_final {
            ledger.begin_final_reads();
        }
        answered(&mut ledger, Action::Get, holds("a."));
        let breach = ledger.judge(1, 1, false).unwrap_err();
        assert_eq!(breach.oracle, if is_final { "durability" } else { "linearizability" });
        assert_eq!(ledger.judge(1, 1, true).unwrap_err().oracle, breach.oracle);
        assert_eq!(breach.lines.len(), 3, "{breach:#?}");
        assert!(breach.lines[2].contains("0.001..    0.002s  client 1  object 0  get x -> a."));
    }
}

/// Goal: a world can end where its clients knew enough, and looking briefly says the same of it. Method: one wrong
/// answer among right ones, to what is decided by sorting and to what needs the search.
#[test]
fn a_breach_says_when_it_was_known() {
    let register = [
        (Action::Set("a.".into()), Answer::Done),
        (Action::Get, holds("nobody's.")),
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
            let mut ledger = Ledger::default();
            for ((action, answer), at_ms) in operations.clone().into_iter().zip(1..) {
                let id = ledger.invoke(at_ms * 1_000_000, 1, 0, vec![(0, action)]);
                ledger.end(at_ms * 1_000_000 + 1_000, id, Outcome::Answered(vec![answer]));
            }
            let breach = ledger.judge(1, 1, briefly).unwrap_err();
            assert_eq!(breach.oracle, "linearizability");
            assert_eq!(breach.known, Some(Duration::from_micros(2_001)), "{breach:#?}");
        }
    }
}

/// Goal: what ended without an answer may land or not; what was refused may not. Method: read it.
#[test]
fn unknown_may_land_and_refused_may_not() {
    for (outcome, is_right) in [
        (Outcome::Unknown("timed out".to_owned()), true),
        (Outcome::Refused("READONLY".to_owned()), false),
    ] {
        let mut ledger = Ledger::default();
        let id = ledger.invoke(0, 1, 0, vec![(0, Action::Set("a.".into()))]);
        ledger.end(1, id, outcome);
        answered(&mut ledger, Action::Get, holds("a."));
        assert_eq!(ledger.judge(1, 1, false).is_ok(), is_right);
    }
}

/// Goal: what is known of an earlier moment is held against that one. Method: a read whose value is learned
/// after another write: as of before that write, the value that it wrote is from the future.
#[test]
fn an_answer_may_be_as_of_an_earlier_moment() {
    for (value, is_as_of, is_right) in
        [("a.", true, true), ("a.", false, true), ("b.", true, false), ("b.", false, true)]
    {
        let mut ledger = Ledger::default();
        answered(&mut ledger, Action::Set("a.".into()), Answer::Done);
        let id = ledger.invoke(0, 2, 0, vec![(0, Action::Get)]);
        let moment = ledger.moment();
        answered(&mut ledger, Action::Set("b.".into()), Answer::Done);
        let outcome = Outcome::Answered(vec![holds(value)]);
        match is_as_of {
            true => ledger.end_as_of(9, id, moment, outcome),
            false => ledger.end(9, id, outcome),
        }
        assert_eq!(ledger.judge(1, 1, false).is_ok(), is_right, "{value} as of then: {is_as_of}");
    }
}

/// Goal: an answer may be as old as is allowed, and not by a nanosecond older. Method: a value that was
/// replaced when the allowance begins, and just before.
#[test]
fn an_answer_may_be_old_and_not_older() {
    const ALLOWED: Duration = Duration::from_millis(5);
    let replaced_ns = 3_000_000;
    for (older_ns, is_right) in [(0, true), (1, false)] {
        for (value, is_newest) in [("a.", false), ("b.", true)] {
            let mut ledger = Ledger::default();
            answered(&mut ledger, Action::Set("a.".into()), Answer::Done);
            let write = ledger.invoke(2_500_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
            ledger.end(replaced_ns, write, Outcome::Answered(vec![Answer::Done]));
            let asked_ns = replaced_ns + ALLOWED.as_nanos() as u64 + older_ns;
            let read = ledger.invoke(asked_ns, 2, 0, vec![(0, Action::Get)]);
            ledger.may_be_old(read, ALLOWED);
            ledger.end(asked_ns + 9_000_000, read, Outcome::Answered(vec![holds(value)]));
            let verdict = ledger.judge(1, 1, false);
            assert_eq!(verdict.is_ok(), is_right || is_newest, "{value} {older_ns} ns too old");
            if let Err(breach) = verdict {
                assert_eq!(breach.lines.len(), 3, "{breach:#?}");
                assert!(breach.lines[2].ends_with("get x -> a.  (may be 5ms old)"), "{breach:#?}");
            }
        }
    }
}

/// Goal: whoever may be told of an old state is not told what was there before a write that its connection has
/// made, or was told of. Method: a read within its allowance, after such a write or read, on the same connection and
/// on another.
#[test]
fn no_connection_is_told_of_a_state_before_what_it_knows() {
    for (is_own, is_same) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut ledger = Ledger::default();
        answered(&mut ledger, Action::Set("a.".into()), Answer::Done);
        let write = ledger.invoke(3_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
        ledger.end(4_000_000, write, Outcome::Answered(vec![Answer::Done]));
        let look = ledger.invoke(4_000_000, 2, 0, vec![(0, Action::Get)]);
        ledger.end(4_500_000, look, Outcome::Answered(vec![holds("b.")]));
        let read = ledger.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
        ledger.follows(read, is_same.then_some(if is_own { write } else { look }));
        ledger.may_be_old(read, Duration::from_secs(1));
        ledger.end(6_000_000, read, Outcome::Answered(vec![holds("a.")]));
        let oracle = ledger.judge(1, 1, false).err().map(|breach| breach.oracle);
        assert_eq!(oracle, is_same.then_some("sessions"), "its own: {is_own}");
    }
}

/// Goal: a visitor who asked again, with the same text, makes nobody a liar: what came in between was there after the
/// first of the two writes.
#[test]
fn a_text_that_was_written_twice_says_nothing() {
    let mut ledger = Ledger::default();
    let begun = ledger.invoke(1_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
    ledger.end(2_000_000, begun, Outcome::Unknown("no answer".to_owned()));
    let look = ledger.invoke(3_000_000, 2, 0, vec![(0, Action::Get)]);
    ledger.end(3_500_000, look, Outcome::Answered(vec![holds("b.")]));
    let between = ledger.invoke(4_000_000, 3, 0, vec![(0, Action::Set("a.".into()))]);
    ledger.end(4_500_000, between, Outcome::Answered(vec![Answer::Done]));
    let read = ledger.invoke(5_000_000, 2, 0, vec![(0, Action::Get)]);
    ledger.follows(read, Some(look));
    ledger.may_be_old(read, Duration::from_secs(1));
    ledger.end(5_500_000, read, Outcome::Answered(vec![holds("a.")]));
    let again = ledger.invoke(6_000_000, 1, 0, vec![(0, Action::Set("b.".into()))]);
    ledger.end(6_500_000, again, Outcome::Answered(vec![Answer::Done]));
    assert!(ledger.judge(1, 1, false).is_ok());
}

/// Goal: it is the same with every kind of change, and a key that was deleted may be gone. Method: what was there before
/// the change, within the allowance, on the connection that made it and on another.
#[test]
fn every_change_that_a_connection_knows_of_counts() {
    let (set, happened) = (|value: &str| Action::Set(value.into()), || Answer::Happened(true));
    let guarded = Action::CompareAndSet(Some("a.".into()), "b.".into());
    let was = |action, answer| vec![(action, answer)];
    for (before, change, answer, told, is_wrong) in [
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
            let mut ledger = Ledger::default();
            before
                .iter()
                .cloned()
                .for_each(|(action, answer)| answered(&mut ledger, action, answer));
            let id = ledger.invoke(3_000_000, 1, 0, vec![(0, change.clone())]);
            ledger.end(4_000_000, id, Outcome::Answered(vec![answer.clone()]));
            let read = ledger.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
            ledger.follows(read, is_same.then_some(id));
            ledger.may_be_old(read, Duration::from_secs(1));
            ledger.end(6_000_000, read, Outcome::Answered(vec![told.clone()]));
            let oracle = ledger.judge(1, 1, false).err().map(|breach| breach.oracle);
            assert_eq!(oracle, (is_same && is_wrong).then_some("sessions"), "{change:?}");
        }
    }
}

/// Goal: a counter may begin again, and a key may be gone, once somebody may have deleted it. Method: a delete of
/// unknown end between what a connection knows and what it is told; and one that had ended before.
#[test]
fn what_may_have_been_deleted_may_be_gone() {
    for (is_known, told) in [(true, holds("1")), (false, holds("1")), (false, Answer::Holds(None))]
    {
        let mut ledger = Ledger::default();
        answered(&mut ledger, Action::Increment(1), Answer::Number(1));
        if is_known {
            answered(&mut ledger, Action::Delete, Answer::Happened(true));
            answered(&mut ledger, Action::Increment(1), Answer::Number(1));
        }
        let count = ledger.invoke(3_000_000, 1, 0, vec![(0, Action::Increment(1))]);
        ledger.end(4_000_000, count, Outcome::Answered(vec![Answer::Number(2)]));
        if !is_known {
            let delete = ledger.invoke(4_000_000, 2, 0, vec![(0, Action::Delete)]);
            ledger.end(4_500_000, delete, Outcome::Unknown(String::new()));
            let again = ledger.invoke(4_000_000, 2, 0, vec![(0, Action::Increment(1))]);
            ledger.end(4_500_000, again, Outcome::Unknown(String::new()));
        }
        let read = ledger.invoke(5_000_000, 3, 0, vec![(0, Action::Get)]);
        ledger.follows(read, Some(count));
        ledger.may_be_old(read, Duration::from_secs(1));
        ledger.end(6_000_000, read, Outcome::Answered(vec![told]));
        assert_eq!(ledger.judge(1, 1, false).is_err(), is_known);
    }
}

/// Goal: the canary is noticed. Method: falsify a right ledger.
#[test]
fn a_falsified_answer_is_noticed() {
    let mut ledger = Ledger::default();
    answered(&mut ledger, Action::Set("a.".into()), Answer::Done);
    answered(&mut ledger, Action::Get, holds("a."));
    assert_eq!(ledger.judge(1, 1, false), Ok(()));
    ledger.falsify();
    assert!(ledger.judge(1, 1, false).is_err());
}

/// Goal: the longest silence is that between two answers, or after the last one; refusals, what nobody knows
/// and the final reads do not end it. Method: a few entries, milliseconds apart.
#[test]
fn silence_is_the_longest_time_without_an_answer() {
    let ms = |ms: u64| ms * 1_000_000;
    let millis = Duration::from_millis;
    let mut ledger = Ledger::default();
    assert_eq!(ledger.longest_silence(ms(9_000)), None);
    let end = |ledger: &mut Ledger, at: u64, outcome: Outcome| {
        let id = ledger.invoke(ms(at) - 1, 1, 0, vec![(0, Action::Get)]);
        ledger.end(ms(at), id, outcome);
    };
    let nil = || Outcome::Answered(vec![Answer::Holds(None)]);
    end(&mut ledger, 400, Outcome::Refused("not yet".to_owned()));
    end(&mut ledger, 1_000, nil());
    end(&mut ledger, 1_200, nil());
    end(&mut ledger, 1_500, Outcome::Refused("no leader".to_owned()));
    end(&mut ledger, 1_700, Outcome::Unknown("timed out".to_owned()));
    end(&mut ledger, 2_000, nil());
    ledger.begin_final_reads();
    end(&mut ledger, 2_100, nil());
    assert_eq!(ledger.longest_silence(ms(2_100)), Some((millis(800), millis(1_200))));
    assert_eq!(ledger.longest_silence(ms(3_000)), Some((millis(1_000), millis(2_000))));
}
