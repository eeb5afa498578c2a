//! Infers facts about operations from the answers to *other* operations: a value that was read must
//! have been written.
//!
//! **Invariant.** Only tokens with a single possible source are used. A token that two operations
//! wrote proves nothing about either, and neither does a number, which an increment may have
//! produced.

use super::{Action, Answer, HashMap, HashSet, Step};
use crate::checkers::history_text::KeysOperation;

/// A part of a value, and the key that holds it.
pub(super) type Token<'a> = (usize, &'a str);

/// Splits a value into tokens. Appended values end with a full stop, so the tokens show how a value
/// grew.
pub(super) fn tokens(key: usize, value: &str) -> impl Iterator<Item = Token<'_>> {
    value.split_inclusive('.').map(move |token| (key, token))
}

/// Returns the value that a step writes if it takes effect.
pub(super) fn written(action: &Action) -> Option<&str> {
    match action {
        Action::Set(value)
        | Action::SetIfAbsent(value)
        | Action::CompareAndSet(_, value)
        | Action::Append(value) => Some(value),
        Action::Get | Action::Delete | Action::Increment(_) => None,
    }
}

/// Returns the value that the key held before or after a step, according to its answer.
pub(super) fn seen<'a>(action: &'a Action, answer: Option<&'a Answer>) -> Option<&'a str> {
    match (action, answer) {
        (_, Some(Answer::Holds(Some(value)))) => Some(value),
        (Action::CompareAndSet(Some(expected), _), Some(Answer::Happened(true))) => Some(expected),
        _ => None,
    }
}

/// Returns the steps of an operation, each with its answer if there is one.
pub(super) fn answered(
    operation: &KeysOperation,
) -> impl Iterator<Item = (&Step, Option<&Answer>)> {
    let answers = operation.output.as_ref();
    let answer = move |index: usize| answers.and_then(|answers| answers.get(index));
    operation.input.iter().enumerate().map(move |(index, step)| (step, answer(index)))
}

/// Returns true if the value is not a number, so that no increment can have produced it.
pub(super) fn is_text(value: &str) -> bool {
    value.parse::<i64>().is_err()
}

/// The facts that the answers of a history prove.
pub(super) struct Evidence<'a> {
    /// For each operation, the earliest time at which it can have taken effect.
    pub(super) invoked: Vec<u64>,
    /// For each operation, the time by which it had certainly taken effect, if it did.
    pub(super) returned: Vec<Option<u64>>,
    /// The conditional steps that certainly took effect, as operation and step indexes.
    pub(super) happened: HashSet<(usize, usize)>,
    /// Tokens that appear in an answer or a comparison, and so must be distinguished.
    shown: HashSet<&'a str>,
    /// The possible source of each token.
    sources: Sources<'a>,
    /// For each token with a single source, the prefix up to and including it in the values that
    /// contain it; `None` if those prefixes differ.
    prefixes: HashMap<Token<'a>, Option<&'a str>>,
    is_tokenised: bool,
}

impl<'a> Evidence<'a> {
    /// Analyzes a history.
    pub(super) fn of(history: &'a [KeysOperation]) -> Evidence<'a> {
        let mut evidence = Evidence {
            invoked: history.iter().map(|operation| operation.invoked).collect(),
            returned: history.iter().map(|operation| operation.returned).collect(),
            happened: HashSet::default(),
            shown: shown(history),
            sources: Sources::default(),
            prefixes: HashMap::default(),
            is_tokenised: is_tokenised(history),
        };
        if evidence.is_tokenised {
            evidence.conclude(history);
        }
        evidence
    }

    /// Returns true if this value is interchangeable with any other value that was never read.
    pub(super) fn is_unseen(&self, value: &str) -> bool {
        self.is_tokenised
            && is_text(value)
            && value.split_inclusive('.').all(|token| !self.shown.contains(token))
    }

    /// Returns true if the key holds this value at most once, because part of it was written by
    /// only one step.
    pub(super) fn is_transient(&self, key: usize, value: &str) -> bool {
        tokens(key, value).any(|token| self.sources.get(&token).is_some_and(Option::is_some))
    }

    /// Returns the key's value right after this append, if a read revealed it.
    pub(super) fn grown(&self, key: usize, appended: &str) -> Option<&'a str> {
        *self.prefixes.get(&(key, appended))?
    }

    /// Tightens the intervals: a write took effect before any read of it returned, and such a read
    /// took effect after the write was invoked.
    fn conclude(&mut self, history: &'a [KeysOperation]) {
        let sources = sources(history);
        for (reader, operation) in history.iter().enumerate() {
            let Some(answer_time) = operation.returned else { continue };
            for ((key, action), answer) in answered(operation) {
                let Some(value) = seen(action, answer) else { continue };
                let mut size = 0;
                for token in tokens(*key, value) {
                    size += token.1.len();
                    let Some(&Some((writer, step))) = sources.get(&token) else { continue };
                    let prefix = self.prefixes.entry(token).or_insert(Some(&value[..size]));
                    *prefix = prefix.filter(|prefix| *prefix == &value[..size]);
                    let asked = history[writer].invoked;
                    // Such a history is invalid, which the search will report.
                    if writer == reader || answer_time <= asked {
                        continue;
                    }
                    let returned = &mut self.returned[writer];
                    *returned = Some(returned.map_or(answer_time, |other| other.min(answer_time)));
                    self.happened.insert((writer, step));
                    let invoked = &mut self.invoked[reader];
                    *invoked = (*invoked).max(asked);
                }
            }
        }
        self.sources = sources;
        // Combined inferences can leave an empty interval. In that case keep the original
        // invocation time.
        for (index, operation) in history.iter().enumerate() {
            if self.returned[index].is_some_and(|returned| returned <= self.invoked[index]) {
                self.invoked[index] = operation.invoked;
            }
        }
    }
}

/// For each token, the only operation and step that can have written it; `None` if there are
/// several.
type Sources<'a> = HashMap<Token<'a>, Option<(usize, usize)>>;

fn sources(history: &[KeysOperation]) -> Sources<'_> {
    let mut sources = Sources::default();
    for (index, operation) in history.iter().enumerate() {
        for (step, (key, action)) in operation.input.iter().enumerate() {
            let Some(value) = written(action).filter(|value| is_text(value)) else { continue };
            for token in tokens(*key, value) {
                let source = sources.entry(token).or_insert(Some((index, step)));
                if *source != Some((index, step)) {
                    *source = None;
                }
            }
        }
    }
    sources
}

fn shown(history: &[KeysOperation]) -> HashSet<&str> {
    let mut shown = HashSet::default();
    for (step, answer) in history.iter().flat_map(answered) {
        if let (_, Action::CompareAndSet(Some(expected), _)) = step {
            shown.extend(expected.split_inclusive('.'));
        }
        if let Some(value) = seen(&step.1, answer) {
            shown.extend(value.split_inclusive('.'));
        }
    }
    shown
}

/// Returns true if every value that was appended to can be split back into its parts.
fn is_tokenised(history: &[KeysOperation]) -> bool {
    let mut actions = history.iter().flat_map(|operation| &operation.input).map(|step| &step.1);
    let grows = actions.clone().any(|action| matches!(action, Action::Append(_)));
    let is_whole = |action: &Action| {
        !matches!(action, Action::Increment(_))
            && written(action).is_none_or(|value| value.ends_with('.'))
    };
    !grows || actions.all(is_whole)
}
