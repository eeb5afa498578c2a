//! Searches depth first for an order of the operations, and remembers the states that it has tried
//! (Wing and Gong, 1993; Lowe, 2017). It tries the operations in the order of their replies, so a correct
//! history usually needs one evaluation of each.

use std::collections::BTreeSet;

use super::operations::Operation;
use super::{Outcome, Tolerance, Verdict, Violation, executed};
use crate::commands::{self, info_of};
use crate::reply::Expected;
use crate::state::{Choices, Context, Evaluation, State};
use crate::value::Value;
use crate::value::stream::Id;
use crate::{Command, Reply, Server, text};

/// A claim shows this many characters of each command and reply.
const CHARACTER_COUNT_MAX: usize = 300;
/// The commands that remove a range of a sorted set.
const RANGE_REMOVALS: [&str; 9] = [
    "zremrangebylex",
    "zremrangebyrank",
    "zremrangebyscore",
    "zpopmin",
    "zpopmax",
    "zmpop",
    "bzpopmin",
    "bzpopmax",
    "bzmpop",
];

struct Search<'a> {
    operations: &'a [Operation],
    /// The indexes of those with unknown outcomes.
    optional: Vec<usize>,
    tolerance: Tolerance,
    /// Without and with the loss of keys.
    contexts: [Context; 2],
    steps_left: usize,
    seen: BTreeSet<(Vec<u64>, State)>,
    /// The failure after the most operations, and their number.
    deepest: Option<(usize, Violation)>,
}

/// The state after some of the operations.
struct Node {
    /// A bit for each operation that is in the order, or can no longer join it.
    done: Vec<u64>,
    /// The number of answered operations among them, and the first one that is not.
    answered_count: usize,
    first: usize,
    state: State,
    /// The operations that may come next and have not been tried, the most likely last.
    candidates: Vec<usize>,
    /// The untried results of the last candidate.
    results: Vec<(usize, State)>,
}

/// For each evaluation, the position of the step that it cannot explain, and the replies that it allows.
type Mismatches = Vec<(usize, Expected)>;

/// The search cannot go on.
struct Undecided;

pub(super) fn run(
    prefix: &[u8],
    operations: &[Operation],
    tolerance: Tolerance,
    step_count_max: usize,
) -> Verdict {
    let context = |is_cache| Context {
        server: Server::Evenkeel,
        prefix: prefix.to_vec(),
        unknown: BTreeSet::new(),
        is_cache,
    };
    let mut search = Search {
        operations,
        optional: (0..operations.len()).filter(|it| operations[*it].ended_ns.is_none()).collect(),
        tolerance,
        contexts: [false, true].map(context),
        steps_left: operations.len() + step_count_max,
        seen: BTreeSet::new(),
        deepest: None,
    };
    search.run().unwrap_or(Verdict::Undecided)
}

impl Search<'_> {
    fn run(&mut self) -> Result<Verdict, Undecided> {
        let done = vec![0; self.operations.len().div_ceil(64)];
        let mut path = vec![self.node(done, (0, 0), State::default())];
        while let Some(node) = path.last_mut() {
            if node.first == self.operations.len() {
                return Ok(Verdict::Explained(node.answered_count));
            } else if let Some((index, state)) = node.results.pop() {
                let next = self.after(node, index, state);
                path.extend(next);
            } else if let Some(index) = node.candidates.pop() {
                self.try_candidate(node, index)?;
            } else {
                path.pop();
            }
        }
        let (_, violation) = self.deepest.take().expect("some reply was not explained");
        Ok(Verdict::Violated(violation))
    }

    fn node(&self, done: Vec<u64>, (answered_count, from): (usize, usize), state: State) -> Node {
        let is_open = |index: &usize| !has(&done, *index);
        let mut open = (from..self.operations.len())
            .filter(is_open)
            .filter_map(|index| Some((self.operations[index].ended_ns?, index)))
            .peekable();
        let first = open.peek().map_or(self.operations.len(), |(_, index)| *index);
        // An operation cannot come next if another had ended before it was sent.
        let mut answered = Vec::new();
        let mut limit_ns = u64::MAX;
        for (ended_ns, index) in open {
            if limit_ns < self.operations[index].sent_ns {
                break;
            }
            limit_ns = limit_ns.min(ended_ns);
            answered.push((ended_ns, index));
        }
        answered.sort_unstable();
        let optional = self.optional.iter().copied().filter(is_open);
        let all = answered.into_iter().map(|(_, index)| index).chain(optional);
        let is_ready = |index: &usize| {
            let Operation { sent_ns, after, .. } = &self.operations[*index];
            let is_awaited = |it: &usize| is_open(it) && self.operations[*it].ended_ns.is_some();
            *sent_ns <= limit_ns && !after.iter().any(is_awaited)
        };
        let mut candidates = Vec::from_iter(all.filter(is_ready));
        // A read that fits now loses nothing by coming first, so the reads are tried first.
        candidates.sort_by_key(|index| !self.only_reads(*index));
        candidates.reverse();
        Node { done, answered_count, first, state, candidates, results: Vec::new() }
    }

    /// Returns the node after an operation, unless it has been tried.
    fn after(&mut self, node: &Node, index: usize, state: State) -> Option<Node> {
        let mut done = node.done.clone();
        let operation = &self.operations[index];
        // Writes of one pipeline with unknown outcomes keep their order, so the earlier ones are now lost.
        let skipped = operation.after.iter().filter(|_| operation.ended_ns.is_none());
        skipped.chain([&index]).for_each(|index| done[index / 64] |= 1 << (index % 64));
        let answered_count = node.answered_count + usize::from(operation.ended_ns.is_some());
        let is_new = self.seen.insert((done.clone(), state.clone()));
        is_new.then(|| self.node(done, (answered_count, node.first), state))
    }

    fn only_reads(&self, index: usize) -> bool {
        let Operation { writes, steps, .. } = &self.operations[index];
        let is_refused = |(_, outcome): &(_, Outcome)| *outcome == Outcome::Refused;
        !self.operations[index].uses_watches && (!writes || steps.iter().all(is_refused))
    }

    fn try_candidate(&mut self, node: &mut Node, index: usize) -> Result<(), Undecided> {
        let operation = &self.operations[index];
        let mut results = match self.evaluate(operation, &node.state)? {
            Ok(results) => results,
            Err(mismatches) => {
                let ended_ns = operation.ended_ns.unwrap_or(u64::MAX);
                let rank = |count, ended_ns| (count, std::cmp::Reverse(ended_ns));
                let deepest = self.deepest.as_ref().map(|(count, it)| rank(*count, it.ended_ns));
                if deepest < Some(rank(node.answered_count, ended_ns)) {
                    let claim = describe(operation, mismatches);
                    let key = operation.keys.first().cloned().unwrap_or_default();
                    let violation =
                        Violation { claim, key, sent_ns: operation.pipeline_ns, ended_ns };
                    self.deepest = Some((node.answered_count, violation));
                }
                return Ok(());
            }
        };
        if self.only_reads(index)
            && (self.tolerance.missed_keys_return || results.contains(&node.state))
        {
            (results, node.candidates) = (vec![node.state.clone()], Vec::new());
        } else if self.tolerance.missed_keys_return {
            let restored = results.iter().filter_map(|it| with_missed_keys(it, &node.state));
            results.splice(..0, Vec::from_iter(restored));
        }
        results.retain(|state| operation.ended_ns.is_some() || *state != node.state);
        node.results = results.into_iter().rev().map(|state| (index, state)).collect();
        Ok(())
    }

    /// Returns the states in which an operation can end, or why there is none.
    fn evaluate(
        &mut self,
        operation: &Operation,
        state: &State,
    ) -> Result<Result<Vec<State>, Mismatches>, Undecided> {
        let since_ns = self.tolerance.loses_keys_since;
        let may_lose = since_ns.is_some_and(|ns| operation.ended_ns.is_none_or(|end| ns <= end));
        let context = &self.contexts[usize::from(may_lose)];
        let time = operation.time;
        let mut results = Vec::new();
        let mut mismatches = Vec::new();
        let mut choices = Choices::default();
        loop {
            self.steps_left = self.steps_left.checked_sub(1).ok_or(Undecided)?;
            let mut state = state.clone();
            if operation.uses_watches {
                let mut watch = state.other_watches.remove(&operation.pipeline).unwrap_or_default();
                watch.may_abort |= self.tolerance.loses_watches && !watch.keys.is_empty();
                watch.may_abort |= self.tolerance.purges_sorted_sets
                    && watch.keys.iter().any(|key| is_sorted_set(&state, key))
                    && self.follows_range_removal(operation);
                state.connection.watch = watch;
            }
            let observed = &Reply::Null;
            let is_unspecified = false;
            let mut evaluation = Evaluation {
                state,
                context,
                time,
                observed,
                choices: &mut choices,
                is_unspecified,
            };
            let mismatch =
                operation.steps.iter().enumerate().find_map(|(position, (command, outcome))| {
                    let reply = match outcome {
                        Outcome::Replied(reply) => Some(reply),
                        Outcome::Unknown => None,
                        Outcome::Refused => {
                            let name = info_of(command).map_or("", |info| info.name);
                            evaluation.state.connection.refuse(name);
                            return None;
                        }
                    };
                    evaluation.observed = reply.unwrap_or(&Reply::Null);
                    let expected = commands::receive(&mut evaluation, command);
                    let is_allowed = evaluation.is_unspecified
                        || expected.allows(reply?)
                        || explains_awaited_entries(&mut evaluation, command, reply?)
                            && self.overlaps_write(operation);
                    (!is_allowed).then_some((position, expected))
                });
            let Evaluation { mut state, is_unspecified, .. } = evaluation;
            if is_unspecified && operation.writes {
                return Err(Undecided);
            }
            let watch = std::mem::take(&mut state.connection).watch;
            state
                .other_watches
                .extend((watch != Default::default()).then_some((operation.pipeline, watch)));
            match mismatch {
                Some(mismatch) => mismatches.push(mismatch),
                None if results.contains(&state) => (),
                None => results.push(state),
            }
            if !choices.advance() {
                break;
            }
        }
        Ok(if results.is_empty() { Err(mismatches) } else { Ok(results) })
    }

    /// Returns whether a write to one of an operation's keys may have taken effect while it ran.
    fn overlaps_write(&self, operation: &Operation) -> bool {
        self.sent_before_end_of(operation).any(|other| {
            other.writes
                && other.ended_ns.is_none_or(|ended_ns| operation.sent_ns <= ended_ns)
                && !other.keys.is_disjoint(&operation.keys)
        })
    }

    /// Returns whether a sorted set may have members to purge. They move with it to any other key.
    fn follows_range_removal(&self, operation: &Operation) -> bool {
        let steps = self.sent_before_end_of(operation).flat_map(|other| &other.steps);
        let mut commands = steps.flat_map(|(command, _)| executed(command));
        commands.any(|command| {
            info_of(&command).is_some_and(|info| RANGE_REMOVALS.contains(&info.name))
        })
    }

    fn sent_before_end_of(&self, operation: &Operation) -> impl Iterator<Item = &Operation> {
        let ended_ns = operation.ended_ns.unwrap_or(u64::MAX);
        self.operations.iter().take_while(move |other| other.sent_ns <= ended_ns)
    }
}

/// A blocking `XREAD` replaces each `$` by an id when it begins, and reads later. Returns whether the reply
/// is that of the later read, for the ids just below the returned entries.
fn explains_awaited_entries(
    evaluation: &mut Evaluation<'_>,
    command: &Command,
    reply: &Reply,
) -> bool {
    let position_of =
        |word: &str| command.iter().position(|other| other.eq_ignore_ascii_case(word.as_bytes()));
    let (Some(0), Some(_), Some(streams_at)) =
        (position_of("xread"), position_of("block"), position_of("streams"))
    else {
        return false;
    };

    let mut resolved = command.clone();
    let key_count = (command.len() - streams_at - 1) / 2;
    let (keys, ids) = resolved[streams_at + 1..].split_at_mut(key_count);
    for (key, id) in keys.iter().zip(ids).filter(|(_, id)| *id == b"$") {
        if let Some(previous) = first_id_in(reply, key).and_then(Id::previous) {
            *id = previous.to_string().into_bytes();
        }
    }
    commands::receive(evaluation, &resolved).allows(reply)
}

/// Returns the lowest id that a reply to `XREAD` has for a key.
fn first_id_in(reply: &Reply, key: &[u8]) -> Option<Id> {
    fn elements(reply: &Reply) -> &[Reply] {
        if let Reply::Array(elements) = reply { elements } else { &[] }
    }

    let first_id = |stream: &Reply| {
        let [Reply::Bulk(name), entries] = elements(stream) else { return None };
        let [Reply::Bulk(id), ..] = elements(elements(entries).first()?) else { return None };
        let (ms, sequence) = str::from_utf8(id).ok()?.split_once('-')?;
        (name == key).then_some(Id::new(ms.parse().ok()?, sequence.parse().ok()?))
    };
    elements(reply).iter().filter_map(first_id).min()
}

fn is_sorted_set(state: &State, key: &[u8]) -> bool {
    state.keys.get(key).is_some_and(|entry| matches!(entry.value, Value::SortedSet(_)))
}

/// Returns the state with the keys that the last operation has only missed, if there are any.
fn with_missed_keys(state: &State, before: &State) -> Option<State> {
    let mut restored = state.clone();
    for (key, entry) in &before.keys {
        if !state.keys.contains_key(key) && restored.expired.remove(key) {
            restored.keys.insert(key.clone(), entry.clone());
        }
    }
    (restored.keys.len() != state.keys.len()).then_some(restored)
}

fn describe(operation: &Operation, mut mismatches: Mismatches) -> String {
    let short = |text: String| String::from_iter(text.chars().take(CHARACTER_COUNT_MAX));
    let position = mismatches.iter().map(|(position, _)| *position).max().unwrap_or(0);
    mismatches.retain(|(other, _)| *other == position);
    let commands = Vec::from_iter(operation.steps[..=position].iter().map(|(it, _)| it.clone()));
    let Outcome::Replied(reply) = &operation.steps[position].1 else {
        unreachable!("only a reply can be a mismatch")
    };

    // The difference in a long reply may lie beyond the text that is shown.
    let is_long = CHARACTER_COUNT_MAX < reply.to_string().len();
    let describe = |expected: &Expected| match expected.first_difference(reply) {
        (path, expected, found) if is_long && !path.is_empty() => {
            short(format!("{expected} instead of {found} at the indexes {path:?}"))
        }
        _ => short(expected.to_string()),
    };
    let expected = BTreeSet::from_iter(mismatches.iter().map(|(_, it)| describe(it)));
    format!(
        "`{}` returned {}, but the model expects {}",
        short(text::print(&commands)),
        short(reply.to_string()),
        Vec::from_iter(expected).join(" or ")
    )
}

fn has(bits: &[u64], index: usize) -> bool {
    bits[index / 64] >> (index % 64) & 1 == 1
}
