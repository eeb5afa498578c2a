use super::{Known, Pipeliner, Wish};
use crate::checkers::history::Outcome;
use crate::checkers::model::{Action, Answer, Value};
use crate::random::Random;

fn set(value: &str) -> Wish {
    Wish::Plain(Action::Set(value.into()))
}

fn append(value: &str) -> Wish {
    Wish::Plain(Action::Append(value.into()))
}

fn holds(value: &str) -> Answer {
    Answer::Holds(Some(value.into()))
}

/// Goal: commands that took effect in another order are noticed. Method: an APPEND that was answered as if the SET
/// behind it had come first, and a value that it would have left.
#[test]
fn another_order_is_noticed() {
    let get = Wish::Plain(Action::Get);
    let mut known = Known::new(0);
    assert_eq!(known.hear(&set("a."), &Answer::Done), Ok(()));
    assert_eq!(known.hear(&append("b."), &Answer::Size(2)), Err(vec![Answer::Size(4)]));
    let mut known = Known::new(0);
    assert_eq!(known.hear(&append("a."), &Answer::Size(2)), Ok(()));
    assert_eq!(known.hear(&set("b."), &Answer::Done), Ok(()));
    assert_eq!(known.hear(&get, &holds("b.a.")), Err(vec![holds("b.")]));
    assert_eq!(known.hear(&Wish::Take, &holds("b.")), Ok(()));
    assert_eq!(known.hear(&get, &Answer::Holds(None)), Ok(()));
}

/// Goal: of writes in doubt any may come, later too, but in their order and once. Method: three of them, and reads.
#[test]
fn writes_in_doubt_come_in_their_order_and_once() {
    let get = Wish::Plain(Action::Get);
    let reads = |values: &[&str]| {
        let mut known = Known::new(0);
        known.in_doubt = vec![append("a."), append("b."), set("c.")];
        values.iter().all(|value| {
            let value = Some(*value).filter(|value| !value.is_empty()).map(Value::from);
            known.hear(&get, &Answer::Holds(value)).is_ok()
        })
    };
    assert!(reads(&["", "a.", "a.b.", "c.", "c."]));
    assert!(reads(&["b.", "c."]));
    assert!(!reads(&["a.a."]) && !reads(&["b.a."]) && !reads(&["d."]));
    assert!(!reads(&["c.", "a.b."]) && !reads(&["b.", "a."]) && !reads(&["a.", ""]));
}

/// Goal: a client that is told the truth has nothing to object to, whatever became of some of its commands, and uses
/// no name twice. Method: a store that answers in order, refuses some commands, and leaves others in doubt.
#[test]
fn the_truth_is_believed() {
    [false, true].into_iter().for_each(believe);
}

fn believe(rewrites: bool) {
    let mut random = Random::new(3, "store");
    let mut client = Pipeliner::new("p:".to_owned(), 300, rewrites);
    let mut store = std::collections::BTreeMap::new();
    for _ in 0..2_000 {
        let commands = client.draw(&mut random);
        for (key, wish) in client.begin(&commands) {
            let name = client.command(key, &wish)[1].clone();
            let held: &mut Option<Value> = store.entry(name).or_default();
            let outcome = match random.below(40) {
                0 => Outcome::Refused(String::new()),
                draw @ (1 | 2) => {
                    if draw == 1 {
                        wish.act(held);
                    }
                    Outcome::Unknown(String::new())
                }
                _ => Outcome::Answered(vec![wish.act(held)]),
            };
            assert_eq!(client.hear(key, &wish, &outcome), Ok(()));
        }
    }
    assert!(store.len() > 20, "{} names", store.len());
}
