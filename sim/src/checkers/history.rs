//! The history of client operations, in the order in which they happened.
//!
//! **Invariant.** An operation is recorded before its first byte is sent and ended after its reply
//! is read, so each recorded interval contains the real one. An operation that ends without a reply
//! may take effect at any later time. A read with a staleness bound is treated as if it began that
//! much earlier, so it must reflect everything that had completed by then.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history_text::{KeysOperation, print};
use super::linearizability::Verdict;
use super::model::verdict::{contradicting, is_linearizable, verify, verify_brief};
use super::model::{Answer, Step};
use crate::reports::failure::marked;

mod sessions;
#[cfg(test)]
mod tests;

/// Identifies an entry of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryId(usize);

/// A position in the total order of all invocations and completions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogicalTime(u64);

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded, with one answer per step.
    Answered(Vec<Answer>),
    /// It was refused and certainly had no effect.
    Refused(String),
    /// It may or may not take effect.
    Unknown(String),
}

#[derive(Debug, Clone)]
struct Entry {
    object: usize,
    operation: KeysOperation,
    /// Virtual time of invocation and completion in nanoseconds.
    invoked_ns: u64,
    ended_ns: Option<u64>,
    /// Explanation shown in reports: why there is no answer, or the staleness bound.
    reason: Option<String>,
    is_refused: bool,
    is_final: bool,
    /// Staleness bound of a read in nanoseconds.
    staleness_ns: u64,
    /// The previous operation on the same connection.
    after: Option<EntryId>,
}

/// The client operations of one run.
#[derive(Debug, Default)]
pub struct History {
    entries: Vec<Entry>,
    /// Logical clock that counts invocations and completions.
    logical_time: u64,
    answered: u64,
    /// Number of operations with unknown outcome, per object.
    unknown_count: BTreeMap<usize, u64>,
    in_final_reads: bool,
    /// For each reply: its virtual time in nanoseconds, and the highest logical completion time so
    /// far.
    ends: Vec<(u64, u64)>,
}

/// A consistency violation found in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// "linearizability", "durability", "sessions" or "undecided".
    pub oracle: &'static str,
    /// A one-sentence description.
    pub claim: String,
    /// The entries of the counterexample, with times. Those that contradict each other begin with
    /// `*`.
    pub lines: Vec<String>,
    /// The counterexample in the `history_text` format, for adding to the test corpus.
    pub history: Vec<String>,
    /// Virtual time of the last reply among those entries. Nothing later is needed to show the
    /// violation.
    pub known: Option<Duration>,
}

/// A violation and the operations that cause it.
#[derive(Debug)]
#[cfg_attr(not(madsim), allow(dead_code, reason = "only simulated runs report events"))]
pub(crate) struct Finding {
    pub(crate) violation: Violation,
    pub(crate) object: usize,
    /// The operations that contradict each other, in the order of their invocations.
    pub(crate) conflicts: Vec<Conflict>,
}

/// An operation that contradicts others.
#[derive(Debug)]
#[cfg_attr(not(madsim), allow(dead_code, reason = "only simulated runs report events"))]
pub(crate) struct Conflict {
    pub(crate) client: u32,
    /// Virtual time of invocation and completion in nanoseconds.
    pub(crate) invoked_ns: u64,
    pub(crate) ended_ns: u64,
    /// The request and its answer, as in `get x -> a.`.
    pub(crate) text: String,
}

impl Entry {
    /// Returns the request and its answer.
    fn text(&self) -> String {
        print(&self.operation).splitn(3, "  ").nth(2).unwrap_or_default().to_owned()
    }

    fn conflict(&self) -> Conflict {
        Conflict {
            client: self.operation.client,
            invoked_ns: self.invoked_ns,
            ended_ns: self.ended_ns.unwrap_or(self.invoked_ns),
            text: self.text(),
        }
    }

    /// Returns the time at which the operation ended.
    fn known(&self) -> Option<Duration> {
        self.ended_ns.map(Duration::from_nanos)
    }
}

/// A number of operations that few runs exceed. Reserved capacity costs nothing until it is used,
/// whereas growing copies all entries.
pub(crate) const OPERATION_COUNT_USUAL: usize = 1 << 15;

impl History {
    /// Creates a history with capacity for a typical run.
    pub(crate) fn with_usual_capacity() -> History {
        History { entries: Vec::with_capacity(OPERATION_COUNT_USUAL), ..History::default() }
    }

    /// Records that a client is about to send an operation.
    pub fn invoke(&mut self, now_ns: u64, client: u32, object: usize, steps: Vec<Step>) -> EntryId {
        self.logical_time += 1;
        self.entries.push(Entry {
            object,
            operation: KeysOperation {
                client,
                invoked: self.logical_time,
                returned: None,
                input: steps,
                output: None,
            },
            invoked_ns: now_ns,
            ended_ns: None,
            reason: None,
            is_refused: false,
            is_final: self.in_final_reads,
            staleness_ns: 0,
            after: None,
        });
        EntryId(self.entries.len() - 1)
    }

    /// Records that `id` follows `before` on the same connection.
    pub fn follows(&mut self, id: EntryId, before: Option<EntryId>) {
        self.entries[id.0].after = before;
    }

    /// Allows this read to return state that is up to `staleness` old, but not older than what its
    /// connection has seen.
    pub(crate) fn allow_stale(&mut self, id: EntryId, staleness: Duration) {
        let entry = &mut self.entries[id.0];
        entry.staleness_ns = staleness.as_nanos() as u64;
        entry.reason = Some(format!("may be {staleness:?} stale"));
    }

    /// Returns a logical time after all recorded events and before all future ones.
    pub(crate) fn logical_time(&mut self) -> LogicalTime {
        self.logical_time += 1;
        LogicalTime(self.logical_time)
    }

    /// Records the outcome of an operation.
    pub fn end(&mut self, now_ns: u64, id: EntryId, outcome: Outcome) {
        let logical_time = self.logical_time();
        self.end_as_of(now_ns, id, logical_time, outcome);
    }

    /// Records the outcome of an operation that had already taken effect at `logical_time`.
    pub(crate) fn end_as_of(
        &mut self,
        now_ns: u64,
        id: EntryId,
        logical_time: LogicalTime,
        outcome: Outcome,
    ) {
        let entry = &mut self.entries[id.0];
        assert!(entry.ended_ns.is_none(), "an operation ends once");
        entry.ended_ns = Some(now_ns);
        match outcome {
            Outcome::Answered(answers) => {
                assert!(
                    entry.operation.invoked < logical_time.0,
                    "an operation ends after it began"
                );
                if entry.staleness_ns > 0 {
                    let since_ns = entry.invoked_ns.saturating_sub(entry.staleness_ns);
                    let ended_before = self.ends.partition_point(|&(at_ns, _)| at_ns < since_ns);
                    let last = ended_before.checked_sub(1).map_or(0, |index| self.ends[index].1);
                    entry.operation.invoked = entry.operation.invoked.min(last + 1);
                }
                entry.operation.returned = Some(logical_time.0);
                entry.operation.output = Some(answers);
                self.answered += 1;
                let last = self.ends.last().map_or(0, |&(_, last)| last);
                self.ends.push((now_ns, last.max(logical_time.0)));
            }
            Outcome::Refused(reason) => {
                entry.is_refused = true;
                entry.reason = Some(reason);
            }
            Outcome::Unknown(reason) => {
                entry.reason = Some(reason);
                *self.unknown_count.entry(entry.object).or_default() += 1;
            }
        }
    }

    /// Marks all later operations as final reads, which belong to the check phase.
    pub(crate) fn begin_final_reads(&mut self) {
        self.in_final_reads = true;
    }

    /// Number of operations invoked.
    pub fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Number of operations answered.
    pub fn answered(&self) -> u64 {
        self.answered
    }

    /// Number of operations answered to one client.
    pub(crate) fn answered_by(&self, client: u32) -> u64 {
        let is_answer =
            |entry: &&Entry| entry.operation.client == client && entry.operation.returned.is_some();
        self.entries.iter().filter(is_answer).count() as u64
    }

    /// Returns the length and start of the longest period without any reply, between the first
    /// reply and `until_ns`. Returns `None` if nothing was ever answered.
    pub(crate) fn longest_silence(&self, until_ns: u64) -> Option<(Duration, Duration)> {
        let is_answer = |entry: &&Entry| entry.operation.returned.is_some() && !entry.is_final;
        let answers = self.entries.iter().filter(is_answer);
        let mut moments: Vec<u64> = answers.filter_map(|entry| entry.ended_ns).collect();
        moments.sort_unstable();
        let ends = moments.iter().skip(1).chain([&until_ns]);
        let silences = moments.iter().zip(ends);
        let longest = silences.map(|(&from, &to)| (to.saturating_sub(from), from)).max();
        longest.map(|(silence, from)| (Duration::from_nanos(silence), Duration::from_nanos(from)))
    }

    /// Number of operations that were neither answered nor refused.
    pub fn unknown(&self) -> u64 {
        let is_unknown = |entry: &&Entry| entry.operation.returned.is_none() && !entry.is_refused;
        self.entries.iter().filter(is_unknown).count() as u64
    }

    /// Number of operations on one object that ended with unknown outcome. Each may or may not have
    /// taken effect, in any order, so many of them make the check very slow.
    pub(crate) fn unknown_count(&self, object: usize) -> u64 {
        self.unknown_count.get(&object).copied().unwrap_or(0)
    }

    /// Falsifies the last answer that contains a value. Used by the canary bug.
    pub(crate) fn falsify(&mut self) {
        let answers =
            self.entries.iter_mut().rev().filter_map(|entry| entry.operation.output.as_mut());
        for answer in answers.flatten() {
            if let Answer::Holds(Some(value)) = answer {
                *value = format!("{value}never-written.").into();
                return;
            }
        }
    }

    /// Checks the history against the model, object by object. With `briefly`, a counterexample
    /// contains only its last operation.
    ///
    /// # Errors
    /// A session guarantee is violated, an object is not linearizable, or the search gives up.
    pub fn verify(
        &self,
        object_count: usize,
        key_count: usize,
        briefly: bool,
    ) -> Result<(), Violation> {
        self.examine(object_count, key_count, briefly).map_err(|finding| finding.violation)
    }

    /// Like `verify`, and also returns the operations that contradict each other.
    pub(crate) fn examine(
        &self,
        object_count: usize,
        key_count: usize,
        briefly: bool,
    ) -> Result<(), Box<Finding>> {
        self.check_sessions()?;
        let verify = if briefly { verify_brief } else { verify };
        let mut histories = vec![Vec::new(); object_count];
        let counts = |entry: &&Entry| entry.object < object_count && !entry.is_refused;
        for entry in self.entries.iter().filter(counts) {
            histories[entry.object].push(&entry.operation);
        }
        for (object, operations) in histories.into_iter().enumerate() {
            let all: Vec<KeysOperation> = operations.into_iter().cloned().collect();
            match verify(key_count, &all) {
                Verdict::Linearizable => (),
                Verdict::Broken(example) => {
                    let needed =
                        if briefly { example.clone() } else { contradicting(key_count, &all) };
                    return Err(Box::new(self.finding(object, key_count, &example, &needed)));
                }
                Verdict::Undecided(steps) => {
                    let violation = Violation {
                        oracle: "undecided",
                        claim: format!("object {object}: no verdict after {steps} steps"),
                        lines: Vec::new(),
                        history: all.iter().map(print).collect(),
                        known: None,
                    };
                    return Err(Box::new(Finding { violation, object, conflicts: Vec::new() }));
                }
            }
        }
        Ok(())
    }

    fn operations_of(&self, object: usize, keeps: impl Fn(&Entry) -> bool) -> Vec<KeysOperation> {
        self.entries
            .iter()
            .filter(|entry| entry.object == object && !entry.is_refused && keeps(entry))
            .map(|entry| entry.operation.clone())
            .collect()
    }

    fn finding(
        &self,
        object: usize,
        key_count: usize,
        example: &[KeysOperation],
        needed: &[KeysOperation],
    ) -> Finding {
        // The adjusted start of a stale read can equal that of another operation.
        let is_same = |entry: &Entry, other: &KeysOperation| {
            (other.invoked, other.returned) == (entry.operation.invoked, entry.operation.returned)
        };
        let involved = self.entries.iter().filter(|entry| {
            entry.object == object
                && example.iter().chain(needed).any(|other| is_same(entry, other))
        });
        let involved: Vec<&Entry> = involved.collect();
        // If the history is valid up to the final reads and they contradict it, acknowledged data
        // was lost.
        let is_loss = match involved.iter().max_by_key(|entry| entry.operation.returned) {
            Some(last) => last.is_final,
            None => {
                is_linearizable(key_count, &self.operations_of(object, |entry| !entry.is_final))
            }
        };
        let (oracle, claim) = if is_loss {
            ("durability", format!("object {object}: acknowledged writes were lost"))
        } else {
            ("linearizability", format!("object {object}: the history is not linearizable"))
        };
        let contradicts = |entry: &Entry| needed.iter().any(|other| is_same(entry, other));
        let conflicts = involved.iter().filter(|entry| contradicts(entry));
        let conflicts = conflicts.map(|entry| entry.conflict()).collect();
        let line = |entry: &&Entry| marked(contradicts(entry), &describe(entry));
        let violation = Violation {
            oracle,
            claim,
            lines: involved.iter().map(line).collect(),
            history: example.iter().map(print).collect(),
            known: involved.iter().filter_map(|entry| entry.known()).max(),
        };
        Finding { violation, object, conflicts }
    }

    /// Formats the last `count` entries for a failure report.
    pub(crate) fn tail(&self, count: usize) -> Vec<String> {
        let skipped = self.entries.len().saturating_sub(count);
        self.entries[skipped..].iter().map(describe).collect()
    }
}

fn describe(entry: &Entry) -> String {
    let seconds = |ns: u64| ns as f64 / 1e9;
    let ended = entry.ended_ns.map_or("        ?".to_owned(), |ns| format!("{:>9.3}", seconds(ns)));
    let what = entry.text();
    let reason = entry.reason.as_deref().map_or(String::new(), |reason| format!("  ({reason})"));
    format!(
        "{:>9.3}..{ended}s  client {}  object {}  {what}{reason}",
        seconds(entry.invoked_ns),
        entry.operation.client,
        entry.object,
    )
}
