use super::{KeyCommand, KeyState, Pipeliner};
use crate::checkers::history::Outcome;
use crate::checkers::model::{Action, Answer, Value};
use crate::random::Random;

fn set(value: &str) -> KeyCommand {
    KeyCommand::Plain(Action::Set(value.into()))
}

fn append(value: &str) -> KeyCommand {
    KeyCommand::Plain(Action::Append(value.into()))
}

fn holds(value: &str) -> Answer {
    Answer::Holds(Some(value.into()))
}

/// An APPEND is answered as if a later SET had come first, and a read returns the value that this
/// order would leave.
#[test]
fn reordered_commands_are_detected() {
    let get = KeyCommand::Plain(Action::Get);
    let mut key_state = KeyState::new(0);
    assert_eq!(key_state.check_reply(&set("a."), &Answer::Done), Ok(()));
    assert_eq!(key_state.check_reply(&append("b."), &Answer::Size(2)), Err(vec![Answer::Size(4)]));
    let mut key_state = KeyState::new(0);
    assert_eq!(key_state.check_reply(&append("a."), &Answer::Size(2)), Ok(()));
    assert_eq!(key_state.check_reply(&set("b."), &Answer::Done), Ok(()));
    assert_eq!(key_state.check_reply(&get, &holds("b.a.")), Err(vec![holds("b.")]));
    assert_eq!(key_state.check_reply(&KeyCommand::Take, &holds("b.")), Ok(()));
    assert_eq!(key_state.check_reply(&get, &Answer::Holds(None)), Ok(()));
}

#[test]
fn unknown_writes_apply_in_order_and_at_most_once() {
    let get = KeyCommand::Plain(Action::Get);
    let reads = |values: &[&str]| {
        let mut key_state = KeyState::new(0);
        key_state.unknown_writes = vec![append("a."), append("b."), set("c.")];
        values.iter().all(|value| {
            let value = Some(*value).filter(|value| !value.is_empty()).map(Value::from);
            key_state.check_reply(&get, &Answer::Holds(value)).is_ok()
        })
    };
    assert!(reads(&["", "a.", "a.b.", "c.", "c."]));
    assert!(reads(&["b.", "c."]));
    assert!(!reads(&["a.a."]) && !reads(&["b.a."]) && !reads(&["d."]));
    assert!(!reads(&["c.", "a.b."]) && !reads(&["b.", "a."]) && !reads(&["a.", ""]));
}

/// A correct store that refuses some commands and leaves others unanswered causes no false alarm,
/// and the client moves on to fresh keys.
#[test]
fn a_correct_store_passes() {
    [false, true].into_iter().for_each(run_against_correct_store);
}

fn run_against_correct_store(rewrites: bool) {
    let mut random = Random::new(3, "store");
    let mut client = Pipeliner::new("p:".to_owned(), 300, rewrites);
    let mut store = std::collections::BTreeMap::new();
    for _ in 0..2_000 {
        let commands = client.draw(&mut random);
        for (key, key_command) in client.begin(&commands) {
            let name = client.command(key, &key_command)[1].clone();
            let held: &mut Option<Value> = store.entry(name).or_default();
            let outcome = match random.below(40) {
                0 => Outcome::Refused(String::new()),
                draw @ (1 | 2) => {
                    if draw == 1 {
                        key_command.act(held);
                    }
                    Outcome::Unknown(String::new())
                }
                _ => Outcome::Answered(vec![key_command.act(held)]),
            };
            assert_eq!(client.check_reply(key, &key_command, &outcome), Ok(()));
        }
    }
    assert!(store.len() > 20, "{} keys", store.len());
}
