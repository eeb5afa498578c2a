//! Converts a client history into parts that can be checked independently, each as small and as
//! constrained as the answers allow.
//!
//! ```text
//! set x a    ?            get x -> a proves that it had taken effect by then
//! set x b    ?            b was never read, and nothing could observe it: omitted
//! set y c    ?            c was never read, but `setnx y` could observe it: a placeholder value
//! incr z 1   ?            equivalent to any other `incr z 1` with unknown outcome
//! ```
//! Keys that no operation connects are checked separately.
//!
//! **Invariant.** A part is linearizable exactly if the operations that it was built from are.

use super::compact::{Change, Compact, Held, KEY_COUNT_MAX, Reply, Suffix, Text, is_canonical};
use super::evidence::{Evidence, answered, seen, written};
use super::{Action, Answer, HashMap, HashSet};
use crate::checkers::history_text::KeysOperation;
use crate::checkers::linearizability::register::{Access, contradiction};
use crate::checkers::linearizability::{Found, Operation, decide};

type Compiled = Operation<Vec<(u8, Change)>, Vec<Option<Reply>>>;

/// A group of connected keys and the operations on them.
pub(super) struct Part {
    kind: Kind,
    /// The history index of each operation in the part.
    origins: Vec<usize>,
}

enum Kind {
    Register(Vec<Access>),
    Other(Compact, Vec<Compiled>),
}

/// The result of checking a part, with the location of a violation.
pub(super) enum SearchResult {
    Order,
    /// The operations at these history indexes have no valid order. Those that returned before this
    /// time do.
    Nothing(Vec<usize>, u64),
    GaveUp,
}

impl Part {
    pub(super) fn verify(&self, steps: &mut u64) -> SearchResult {
        match &self.kind {
            Kind::Register(accesses) => match contradiction(accesses) {
                None => SearchResult::Order,
                Some(few) => {
                    SearchResult::Nothing(few.iter().map(|&index| self.origins[index]).collect(), 0)
                }
            },
            Kind::Other(model, operations) => match decide(model, operations, steps) {
                Found::Order => SearchResult::Order,
                Found::Nothing(reached) => SearchResult::Nothing(self.origins.clone(), reached),
                Found::GaveUp => SearchResult::GaveUp,
            },
        }
    }
}

/// Splits a history into parts. Returns `None` if it uses operations that only `Keys` supports.
pub(super) fn compile(key_count: usize, history: &[KeysOperation]) -> Option<Vec<Part>> {
    let evidence = Evidence::of(history);
    let traits = Traits::of(key_count, history, &evidence)?;
    let mut kept: Vec<(usize, Vec<usize>)> = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        let is_open = evidence.returned[index].is_none();
        // The reads of an operation with unknown outcome are never observed.
        let is_relevant =
            |step: &usize| !is_open || !matches!(operation.input[*step].1, Action::Get);
        let steps: Vec<usize> = (0..operation.input.len()).filter(is_relevant).collect();
        let is_noticed = |step: &usize| {
            let (key, action) = &operation.input[*step];
            let value = written(action);
            traits.notices[*key] || value.is_none_or(|value| !evidence.is_unseen(value))
        };
        if !is_open || steps.iter().any(is_noticed) {
            kept.push((index, steps));
        }
    }
    let compiler = Compiler { history, evidence, counts_size: traits.counts_size };
    let groups = groups(key_count, history, &kept);
    let mut parts = Vec::new();
    for keys in groups {
        let touches = |(index, steps): &&(usize, Vec<usize>)| {
            steps.iter().any(|&step| keys.contains(&history[*index].input[step].0))
        };
        let own: Vec<_> = kept.iter().filter(touches).collect();
        if !own.is_empty() {
            parts.push(compiler.part(&keys, &own)?);
        }
    }
    Some(parts)
}

/// How each key is used across the history.
struct Traits {
    /// Some operation can observe whether the key exists, regardless of its value.
    notices: Vec<bool>,
    /// Some answer contains the size of the key's value.
    counts_size: Vec<bool>,
}

impl Traits {
    fn of(key_count: usize, history: &[KeysOperation], evidence: &Evidence<'_>) -> Option<Traits> {
        let mut traits =
            Traits { notices: vec![false; key_count], counts_size: vec![false; key_count] };
        let mut grows = vec![false; key_count];
        let mut counts = vec![false; key_count];
        for (operation, returned) in history.iter().zip(&evidence.returned) {
            for ((key, action), answer) in answered(operation) {
                // An operation that may never take effect observes nothing.
                let is_plain = matches!(action, Action::Get | Action::Set(_));
                traits.notices[*key] |= !is_plain && returned.is_some();
                traits.counts_size[*key] |= matches!(answer, Some(Answer::Size(_)));
                grows[*key] |= matches!(action, Action::Append(_));
                counts[*key] |= matches!(action, Action::Increment(_));
                for value in [written(action), seen(action, answer)].into_iter().flatten() {
                    match value.parse() {
                        Ok(number) if !is_canonical(value, number) => return None,
                        Ok(_) => counts[*key] = true,
                        Err(_) => (),
                    }
                }
            }
        }
        let mixes = grows.iter().zip(&counts).any(|(grows, counts)| *grows && *counts);
        (!mixes).then_some(traits)
    }
}

/// Groups the keys that are connected, directly or transitively, by multi-key operations.
fn groups(
    key_count: usize,
    history: &[KeysOperation],
    kept: &[(usize, Vec<usize>)],
) -> Vec<Vec<usize>> {
    let mut group: Vec<usize> = (0..key_count).collect();
    for (index, steps) in kept {
        let mut keys = steps.iter().map(|&step| history[*index].input[step].0);
        let Some(first) = keys.next() else { continue };
        for key in keys {
            let from = group[key];
            let to = group[first];
            group.iter_mut().filter(|group| **group == from).for_each(|group| *group = to);
        }
    }
    let members = |of: usize| (0..key_count).filter(|&key| group[key] == of).collect::<Vec<_>>();
    (0..key_count).map(members).filter(|keys| !keys.is_empty()).collect()
}

struct Compiler<'a> {
    history: &'a [KeysOperation],
    evidence: Evidence<'a>,
    counts_size: Vec<bool>,
}

impl Compiler<'_> {
    fn part(&self, keys: &[usize], own: &[&(usize, Vec<usize>)]) -> Option<Part> {
        let origins = own.iter().map(|(index, _)| *index).collect();
        if let Some(accesses) = self.register(keys, own) {
            return Some(Part { kind: Kind::Register(accesses), origins });
        }
        if keys.len() > KEY_COUNT_MAX {
            return None;
        }
        let operations = own.iter().map(|(index, steps)| self.operation(keys, *index, steps));
        let kind = Kind::Other(self.model(keys, own), operations.collect());
        Some(Part { kind, origins })
    }

    /// Builds the model, with the observed transient values.
    fn model(&self, keys: &[usize], own: &[&(usize, Vec<usize>)]) -> Compact {
        let mut model = Compact::default();
        let steps = own.iter().flat_map(|(index, _)| answered(&self.history[*index]));
        for ((key, action), answer) in steps {
            let compared = match action {
                Action::CompareAndSet(expected, _) => expected.as_deref(),
                _ => None,
            };
            let before = match action {
                Action::Append(value) => {
                    let after = self.evidence.grown(*key, value);
                    after.map(|after| &after[..after.len() - value.len()])
                }
                _ => None,
            };
            for value in [compared, before, seen(action, answer)].into_iter().flatten() {
                if self.evidence.is_transient(*key, value) {
                    let id = model.transient.len();
                    let held = self.held(*key, value);
                    model.transient.entry((key_index(keys, *key), held)).or_insert(id);
                }
            }
        }
        model
    }

    /// Converts the part to register accesses if it only reads one key and writes distinct values
    /// to it.
    fn register(&self, keys: &[usize], own: &[&(usize, Vec<usize>)]) -> Option<Vec<Access>> {
        if keys.len() != 1 {
            return None;
        }
        let mut values: HashMap<&str, usize> = HashMap::default();
        let mut written = HashSet::default();
        let mut accesses = Vec::with_capacity(own.len());
        for (index, steps) in own {
            let [step] = *steps.as_slice() else { return None };
            let operation = &self.history[*index];
            let answer = operation.output.as_ref().and_then(|output| output.get(step));
            let (value, is_write) = match (&operation.input[step].1, answer) {
                (Action::Set(value), _) => (Some(&**value), true),
                (Action::Get, Some(Answer::Holds(value))) => (value.as_deref(), false),
                _ => return None,
            };
            let fresh = values.len() + 1;
            let value = value.map_or(0, |value| *values.entry(value).or_insert(fresh));
            if is_write && !written.insert(value) {
                return None;
            }
            // A read of the value proves that the write took effect, and itself bounds when.
            self.evidence.returned[*index]?;
            let returned = operation.returned.unwrap_or(u64::MAX);
            accesses.push(Access { invoked: operation.invoked, returned, value, is_write });
        }
        Some(accesses)
    }

    fn operation(&self, keys: &[usize], index: usize, steps: &[usize]) -> Compiled {
        let operation = &self.history[index];
        let change = |&step: &usize| {
            let (key, action) = &operation.input[step];
            let grown = self.growth(index, step);
            (key_index(keys, *key), grown.unwrap_or_else(|| self.change(*key, action)))
        };
        let reply = |&step: &usize| self.reply(index, step);
        let returned = self.evidence.returned[index];
        Operation {
            client: operation.client,
            invoked: self.evidence.invoked[index],
            returned,
            input: steps.iter().map(change).collect(),
            output: returned.map(|_| steps.iter().map(reply).collect()),
        }
    }

    /// An append that certainly took effect and whose result was read has only one possible
    /// position.
    fn growth(&self, index: usize, step: usize) -> Option<Change> {
        self.evidence.returned[index]?;
        let (key, Action::Append(value)) = &self.history[index].input[step] else { return None };
        let after = self.evidence.grown(*key, value)?;
        let before = &after[..after.len() - value.len()];
        let counts_size = self.counts_size[*key];
        let before = if before.is_empty() { Held::Nil } else { Held::new(before, counts_size) };
        Some(Change::Grow { before, after: Text::new(after, counts_size) })
    }

    fn change(&self, key: usize, action: &Action) -> Change {
        let held = |value: &str| self.held(key, value);
        match action {
            Action::Get => Change::Get,
            Action::Set(value) => Change::Set(held(value)),
            Action::SetIfAbsent(value) => Change::SetIfAbsent(held(value)),
            Action::CompareAndSet(expected, value) => {
                let expected = expected.as_deref().map_or(Held::Nil, held);
                Change::CompareAndSet(expected, held(value))
            }
            Action::Delete => Change::Delete,
            Action::Increment(by) => Change::Increment(*by),
            Action::Append(value) => {
                let placeholder = self.placeholder(key, value);
                let value = placeholder.as_deref().unwrap_or(value);
                Change::Append(Suffix::new(value, self.counts_size[key]))
            }
        }
    }

    fn held(&self, key: usize, value: &str) -> Held {
        let placeholder = self.placeholder(key, value);
        Held::new(placeholder.as_deref().unwrap_or(value), self.counts_size[key])
    }

    /// Replaces a value that was never read with a placeholder that keeps only its size, and only
    /// where sizes are observed. The search then need not try each such value separately.
    fn placeholder(&self, key: usize, value: &str) -> Option<String> {
        let size = if self.counts_size[key] { value.len() } else { 1 };
        self.evidence.is_unseen(value).then(|| "~".repeat(size))
    }

    /// Returns the answer to a step: the one received, or the one implied by other operations'
    /// reads.
    fn reply(&self, index: usize, step: usize) -> Option<Reply> {
        let operation = &self.history[index];
        let (key, action) = &operation.input[step];
        let answer = operation.output.as_ref().and_then(|output| output.get(step));
        let is_conditional = matches!(action, Action::SetIfAbsent(_) | Action::CompareAndSet(..));
        match answer {
            None if is_conditional && self.evidence.happened.contains(&(index, step)) => {
                Some(Reply::Happened(true))
            }
            None => match self.growth(index, step)? {
                Change::Grow { after, .. } => Some(Reply::Size(after.size())),
                _ => None,
            },
            Some(Answer::Holds(value)) => {
                let held = |value: &str| Held::new(value, self.counts_size[*key]);
                Some(Reply::Holds(value.as_deref().map_or(Held::Nil, held)))
            }
            Some(Answer::Done) => Some(Reply::Done),
            Some(Answer::Happened(happened)) => Some(Reply::Happened(*happened)),
            Some(Answer::Number(number)) => Some(Reply::Number(*number)),
            Some(Answer::Size(size)) => Some(Reply::Size(*size as u64)),
            Some(Answer::NotANumber) => Some(Reply::NotANumber),
        }
    }
}

/// Returns a key's index within its part.
fn key_index(keys: &[usize], key: usize) -> u8 {
    keys.iter().position(|&other| other == key).expect("a part has all keys of its steps") as u8
}

/// Returns true if sorting alone decides the history.
#[cfg(test)]
pub(crate) fn is_sorted(key_count: usize, history: &[KeysOperation]) -> bool {
    let parts = compile(key_count, history).unwrap_or_default();
    !parts.is_empty() && parts.iter().all(|part| matches!(part.kind, Kind::Register(_)))
}
