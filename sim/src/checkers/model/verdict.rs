//! The verdict about one object, and the few operations that show why.

use std::hash::BuildHasher as _;

use super::compile::{Judgement, compile};
use super::evidence::{Token, answered, seen, tokens, written};
use super::{Action, Answer, Keys, Step};
use crate::checkers::history_text::KeysOperation;
use crate::checkers::linearizability::shrink::{Names, Subject, first_broken, shrink};
use crate::checkers::linearizability::{Found, Model, STEPS_MAX, Verdict, decide};

/// What shrinking a counter-example may cost: steps of the search, and operations looked at. What
/// is left then is merely less small.
const SHRINK_STEPS_MAX: u64 = 4_000_000;
const SHRINK_OPERATIONS_MAX: u64 = 4_000_000;
/// So many bytes of values take as long to look at as an operation itself.
const TEXT_SIZE: u64 = 16;

/// Judges the history of one object with keys below `key_count`.
pub fn judge(key_count: usize, history: &[KeysOperation]) -> Verdict<Vec<Step>, Vec<Answer>> {
    match search(key_count, history, STEPS_MAX) {
        Judgement::Order => Verdict::Linearizable,
        Judgement::GaveUp => Verdict::Undecided(STEPS_MAX),
        Judgement::Nothing(few, reached) => {
            let few: Vec<KeysOperation> = few.iter().map(|&index| history[index].clone()).collect();
            let mut attempt = Attempt {
                key_count,
                steps: SHRINK_STEPS_MAX,
                operations: SHRINK_OPERATIONS_MAX / (1 + text_size(&few) / TEXT_SIZE),
            };
            Verdict::Broken(shrink(&mut attempt, &few, reached))
        }
    }
}

/// The same verdict. Instead of an example, which takes longer to find than all the rest: the operation with whose
/// answer it could be known.
pub fn glance(key_count: usize, history: &[KeysOperation]) -> Verdict<Vec<Step>, Vec<Answer>> {
    match search(key_count, history, STEPS_MAX) {
        Judgement::Order => Verdict::Linearizable,
        Judgement::GaveUp => Verdict::Undecided(STEPS_MAX),
        Judgement::Nothing(few, reached) => {
            let few: Vec<KeysOperation> = few.iter().map(|&index| history[index].clone()).collect();
            let mut attempt = Attempt { key_count, steps: STEPS_MAX, operations: 0 };
            let end = first_broken(&mut attempt, &few, reached);
            let is_last = |operation: &KeysOperation| operation.returned == Some(end);
            Verdict::Broken(few.into_iter().filter(is_last).collect())
        }
    }
}

/// Whether some order certainly explains the history.
pub fn is_explained(key_count: usize, history: &[KeysOperation]) -> bool {
    matches!(search(key_count, history, STEPS_MAX), Judgement::Order)
}

/// A contradiction anywhere is a contradiction, whatever remains undecided elsewhere.
fn search(key_count: usize, history: &[KeysOperation], steps_max: u64) -> Judgement {
    let mut result = Judgement::Order;
    let Some(parts) = compile(key_count, history) else {
        let mut steps = steps_max;
        return match decide(&Keys { count: key_count }, history, &mut steps) {
            Found::Order => Judgement::Order,
            Found::Nothing(reached) => Judgement::Nothing((0..history.len()).collect(), reached),
            Found::GaveUp => Judgement::GaveUp,
        };
    };
    for part in parts {
        match part.judge(&mut steps_max.clone()) {
            Judgement::Order => (),
            Judgement::GaveUp => result = Judgement::GaveUp,
            broken @ Judgement::Nothing(..) => return broken,
        }
    }
    result
}

struct Attempt {
    key_count: usize,
    steps: u64,
    operations: u64,
}

impl Subject for Attempt {
    type Input = Vec<Step>;
    type Output = Vec<Answer>;

    fn affords(&mut self, operations: usize) -> bool {
        let left = self.operations.checked_sub(operations as u64);
        self.operations = left.unwrap_or(0);
        left.is_some() && 0 < self.steps
    }

    fn is_broken(&mut self, history: &[KeysOperation]) -> bool {
        let Some(parts) = compile(self.key_count, history) else {
            let keys = Keys { count: self.key_count };
            return matches!(decide(&keys, history, &mut self.steps), Found::Nothing(_));
        };
        parts.iter().any(|part| matches!(part.judge(&mut self.steps), Judgement::Nothing(..)))
    }

    fn is_removable(&self, operation: &KeysOperation) -> bool {
        let footprint = Keys { count: self.key_count }.footprint(&operation.input);
        footprint.touched == footprint.overwritten
            || operation.output.is_none()
            || answered(operation).all(|(step, answer)| is_read(&step.1, answer))
    }

    fn names(&self, operation: &KeysOperation) -> Names {
        let mut names = Names::default();
        let named =
            |key: usize, value: &str| -> Vec<u64> { tokens(key, value).map(name).collect() };
        for ((key, action), answer) in answered(operation) {
            names.provided.extend(written(action).into_iter().flat_map(|value| named(*key, value)));
            match action {
                Action::Delete => names.provided.push(name((*key, ""))),
                Action::CompareAndSet(Some(expected), _) => {
                    names.shown.extend(named(*key, expected));
                }
                _ => (),
            }
            match answer {
                Some(Answer::Holds(Some(value))) => names.shown.extend(named(*key, value)),
                Some(Answer::Holds(None)) => names.shown.push(name((*key, ""))),
                _ => (),
            }
        }
        names
    }
}

/// Two tokens hardly ever have the same, and then an example is merely less small, or less telling.
fn name(token: Token<'_>) -> u64 {
    foldhash::fast::FixedState::default().hash_one(token)
}

/// What an operation says on average, in bytes.
fn text_size(history: &[KeysOperation]) -> u64 {
    let steps = history.iter().flat_map(answered);
    let said = steps.flat_map(|(step, answer)| [written(&step.1), seen(&step.1, answer)]);
    let size: usize = said.flatten().map(str::len).sum();
    (size / history.len().max(1)) as u64
}

/// Whether the key is afterwards as it was before.
fn is_read(action: &Action, answer: Option<&Answer>) -> bool {
    match answer {
        Some(Answer::Happened(false) | Answer::NotANumber | Answer::Holds(_)) => true,
        Some(_) => false,
        None => matches!(action, Action::Get),
    }
}
