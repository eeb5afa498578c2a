//! Checks the history of one object and produces a small counterexample.

use std::cmp::Reverse;
use std::hash::BuildHasher as _;

use super::compile::{SearchResult, compile};
use super::evidence::{Token, answered, seen, tokens, written};
use super::{Action, Answer, Keys, Step};
use crate::checkers::history_text::KeysOperation;
use crate::checkers::linearizability::shrink::{Names, Subject, first_broken, shrink, until};
use crate::checkers::linearizability::{Found, Model, STEPS_MAX, Verdict, decide};

/// Budget for shrinking a counterexample, in search steps and in operations examined. When it runs
/// out, the counterexample is only less minimal.
const SHRINK_STEPS_MAX: u64 = 4_000_000;
const SHRINK_OPERATIONS_MAX: u64 = 4_000_000;
/// Budget of `contradicting`: the answers that it examines, and the search steps for each.
const WITHDRAWAL_COUNT_MAX: usize = 64;
const WITHDRAWAL_STEPS_MAX: u64 = 200_000;
/// With more writes of unknown outcome, some order of them explains almost any answer by chance.
const WITHDRAWN_WRITE_COUNT_MAX: usize = 4;
/// Processing this many bytes of values costs about as much as one operation.
const TEXT_SIZE: u64 = 16;

/// Checks the history of one object whose key indexes are below `key_count`.
pub fn verify(key_count: usize, history: &[KeysOperation]) -> Verdict<Vec<Step>, Vec<Answer>> {
    match search(key_count, history, STEPS_MAX) {
        SearchResult::Order => Verdict::Linearizable,
        SearchResult::GaveUp => Verdict::Undecided(STEPS_MAX),
        SearchResult::Nothing(few, reached) => {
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

/// Like `verify`, but skips the expensive shrinking. Instead of a counterexample it returns the
/// operation whose answer first made the violation visible.
pub(crate) fn verify_brief(
    key_count: usize,
    history: &[KeysOperation],
) -> Verdict<Vec<Step>, Vec<Answer>> {
    match search(key_count, history, STEPS_MAX) {
        SearchResult::Order => Verdict::Linearizable,
        SearchResult::GaveUp => Verdict::Undecided(STEPS_MAX),
        SearchResult::Nothing(few, reached) => {
            let few: Vec<KeysOperation> = few.iter().map(|&index| history[index].clone()).collect();
            let mut attempt = Attempt { key_count, steps: STEPS_MAX, operations: 0 };
            let end = first_broken(&mut attempt, &few, reached);
            let is_last = |operation: &KeysOperation| operation.returned == Some(end);
            Verdict::Broken(few.into_iter().filter(is_last).collect())
        }
    }
}

/// Returns the operations of a non-linearizable history that contradict each other.
///
/// The first is the one whose answer made the violation visible. Earlier answers on its keys are
/// then withdrawn, from the newest to the oldest. One that the violation depends on is part of the
/// result, and any other stays withdrawn. If it depends on none of the last few writes, the answer
/// fits none of them, and they are the result.
///
/// This needs the whole history. A counterexample can have contradictions of its own, if shrinking
/// has removed a write that explained a length or a deletion.
pub(crate) fn contradicting(key_count: usize, history: &[KeysOperation]) -> Vec<KeysOperation> {
    let Verdict::Broken(mut needed) = verify_brief(key_count, history) else { return Vec::new() };
    let Some((end, steps)) =
        needed.last().and_then(|last| Some((last.returned?, last.input.clone())))
    else {
        return needed;
    };
    let mut prefix = until(history, end);
    let is_candidate = |operation: &KeysOperation| {
        operation.returned.is_some_and(|returned| returned < end)
            && operation.input.iter().any(|(key, _)| steps.iter().any(|(other, _)| key == other))
    };
    let mut candidates: Vec<usize> =
        (0..prefix.len()).filter(|&index| is_candidate(&prefix[index])).collect();
    candidates.sort_by_key(|&index| Reverse(prefix[index].returned));
    let mut withdrawn_writes = Vec::new();
    for index in candidates.into_iter().take(WITHDRAWAL_COUNT_MAX) {
        let operation = prefix[index].clone();
        (prefix[index].returned, prefix[index].output) = (None, None);
        let is_write = !answered(&operation).all(|(step, answer)| is_read(&step.1, answer));
        match search(key_count, &prefix, WITHDRAWAL_STEPS_MAX) {
            SearchResult::Nothing(..) => withdrawn_writes.extend(is_write.then_some(operation)),
            SearchResult::Order => {
                prefix[index] = operation.clone();
                needed.push(operation);
            }
            SearchResult::GaveUp => break,
        }
        if withdrawn_writes.len() == WITHDRAWN_WRITE_COUNT_MAX {
            break;
        }
    }
    if needed.len() == 1 {
        needed.extend(withdrawn_writes);
    }
    needed
}

/// Returns true if the history is certainly linearizable.
pub fn is_linearizable(key_count: usize, history: &[KeysOperation]) -> bool {
    matches!(search(key_count, history, STEPS_MAX), SearchResult::Order)
}

/// A violation in any part decides the result, even if other parts are undecided.
fn search(key_count: usize, history: &[KeysOperation], steps_max: u64) -> SearchResult {
    let mut result = SearchResult::Order;
    let Some(parts) = compile(key_count, history) else {
        let mut steps = steps_max;
        return match decide(&Keys { count: key_count }, history, &mut steps) {
            Found::Order => SearchResult::Order,
            Found::Nothing(reached) => SearchResult::Nothing((0..history.len()).collect(), reached),
            Found::GaveUp => SearchResult::GaveUp,
        };
    };
    for part in parts {
        match part.verify(&mut steps_max.clone()) {
            SearchResult::Order => (),
            SearchResult::GaveUp => result = SearchResult::GaveUp,
            broken @ SearchResult::Nothing(..) => return broken,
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
        parts.iter().any(|part| matches!(part.verify(&mut self.steps), SearchResult::Nothing(..)))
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

/// Hashes a token. A collision only makes a counterexample less minimal or less clear.
fn name(token: Token<'_>) -> u64 {
    foldhash::fast::FixedState::default().hash_one(token)
}

/// Returns the average size of an operation's values in bytes.
fn text_size(history: &[KeysOperation]) -> u64 {
    let steps = history.iter().flat_map(answered);
    let values = steps.flat_map(|(step, answer)| [written(&step.1), seen(&step.1, answer)]);
    let size: usize = values.flatten().map(str::len).sum();
    (size / history.len().max(1)) as u64
}

/// Returns true if the step left the key unchanged.
fn is_read(action: &Action, answer: Option<&Answer>) -> bool {
    match answer {
        Some(Answer::Happened(false) | Answer::NotANumber | Answer::Holds(_)) => true,
        Some(_) => false,
        None => matches!(action, Action::Get),
    }
}
