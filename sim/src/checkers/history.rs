//! What clients asked and were told, in the order in which it happened.
//!
//! **Invariant.** An operation is entered before its first byte leaves, and ended after its answer is
//! read, so the ledger's intervals contain the real ones. Whatever ended without an answer may still
//! take effect, for ever. What may be old is a read that began so much earlier: it must know of everything that
//! had ended by then.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history_text::{KeysOperation, print};
use super::linearizability::Verdict;
use super::model::verdict::{glance, is_explained, judge};
use super::model::{Answer, Step};

mod sessions;
#[cfg(test)]
mod tests;

/// Names an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryId(usize);

/// A place in the order of all invocations and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment(u64);

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With these answers, one for each step.
    Answered(Vec<Answer>),
    /// Refused: it certainly has no effect.
    Refused(String),
    /// Nobody knows.
    Unknown(String),
}

#[derive(Debug, Clone)]
struct Entry {
    object: usize,
    operation: KeysOperation,
    /// Virtual time of invocation and of the end, in nanoseconds, for people.
    invoked_ns: u64,
    ended_ns: Option<u64>,
    /// Why there is no answer.
    reason: Option<String>,
    is_refused: bool,
    is_final: bool,
    /// What it was told may be so old, in nanoseconds.
    staleness_ns: u64,
    /// What was asked before it on the same connection.
    after: Option<EntryId>,
}

/// See the module's text.
#[derive(Debug, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
    /// Counts invocations and ends: a clock that orders them all.
    moment: u64,
    answered: u64,
    /// Operations that nobody knows the end of, by object.
    unsettled: BTreeMap<usize, u64>,
    in_final_reads: bool,
    /// When operations were answered, in nanoseconds, and the last moment at which one was by then.
    ends: Vec<(u64, u64)>,
}

/// A claim that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Breach {
    /// "linearizability", "durability" or "sessions".
    pub oracle: &'static str,
    /// In a sentence.
    pub claim: String,
    /// The entries that contradict each other, with times.
    pub lines: Vec<String>,
    /// The same in the format of `history`, to be kept in the corpus.
    pub history: Vec<String>,
    /// When the last of these had its answer, in virtual time: whatever came after was not needed.
    pub known: Option<Duration>,
}

impl Entry {
    /// When its answer was there.
    fn known(&self) -> Option<Duration> {
        self.ended_ns.map(Duration::from_nanos)
    }
}

/// Operations that few worlds exceed. Room for them costs nothing until it is used; to grow to it, a copy of all.
pub const OPERATION_COUNT_USUAL: usize = 1 << 15;

impl Ledger {
    /// For a whole world.
    pub fn roomy() -> Ledger {
        Ledger { entries: Vec::with_capacity(OPERATION_COUNT_USUAL), ..Ledger::default() }
    }

    /// A client is about to ask for this.
    pub fn invoke(&mut self, now_ns: u64, client: u32, object: usize, steps: Vec<Step>) -> EntryId {
        self.moment += 1;
        self.entries.push(Entry {
            object,
            operation: KeysOperation {
                client,
                invoked: self.moment,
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

    /// This was asked on the connection on which another was asked before.
    pub fn follows(&mut self, id: EntryId, before: Option<EntryId>) {
        self.entries[id.0].after = before;
    }

    /// This read may be told of a state that is so old, but of none before what its connection knows.
    pub fn may_be_old(&mut self, id: EntryId, staleness: Duration) {
        let entry = &mut self.entries[id.0];
        entry.staleness_ns = staleness.as_nanos() as u64;
        entry.reason = Some(format!("may be {staleness:?} old"));
    }

    /// A moment between what was entered before and what will be.
    pub fn moment(&mut self) -> Moment {
        self.moment += 1;
        Moment(self.moment)
    }

    /// The client knows more.
    pub fn end(&mut self, now_ns: u64, id: EntryId, outcome: Outcome) {
        let moment = self.moment();
        self.end_as_of(now_ns, id, moment, outcome);
    }

    /// The client knows more, and that it was so by that moment already.
    pub fn end_as_of(&mut self, now_ns: u64, id: EntryId, moment: Moment, outcome: Outcome) {
        let entry = &mut self.entries[id.0];
        assert!(entry.ended_ns.is_none(), "an operation ends once");
        entry.ended_ns = Some(now_ns);
        match outcome {
            Outcome::Answered(answers) => {
                assert!(entry.operation.invoked < moment.0, "an operation ends after it began");
                if entry.staleness_ns > 0 {
                    let since_ns = entry.invoked_ns.saturating_sub(entry.staleness_ns);
                    let ended_before = self.ends.partition_point(|&(at_ns, _)| at_ns < since_ns);
                    let last = ended_before.checked_sub(1).map_or(0, |index| self.ends[index].1);
                    entry.operation.invoked = entry.operation.invoked.min(last + 1);
                }
                entry.operation.returned = Some(moment.0);
                entry.operation.output = Some(answers);
                self.answered += 1;
                let last = self.ends.last().map_or(0, |&(_, last)| last);
                self.ends.push((now_ns, last.max(moment.0)));
            }
            Outcome::Refused(reason) => {
                entry.is_refused = true;
                entry.reason = Some(reason);
            }
            Outcome::Unknown(reason) => {
                entry.reason = Some(reason);
                *self.unsettled.entry(entry.object).or_default() += 1;
            }
        }
    }

    /// What is asked from now on only looks at what is left.
    pub fn begin_final_reads(&mut self) {
        self.in_final_reads = true;
    }

    /// Operations asked for.
    pub fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Operations answered.
    pub fn answered(&self) -> u64 {
        self.answered
    }

    /// Operations answered to one client.
    pub fn answered_by(&self, client: u32) -> u64 {
        let is_answer =
            |entry: &&Entry| entry.operation.client == client && entry.operation.returned.is_some();
        self.entries.iter().filter(is_answer).count() as u64
    }

    /// The longest time without an answer to anybody, from the first answer to this moment, and when it
    /// began; `None`: nobody was ever answered.
    pub fn longest_silence(&self, until_ns: u64) -> Option<(Duration, Duration)> {
        let is_answer = |entry: &&Entry| entry.operation.returned.is_some() && !entry.is_final;
        let answers = self.entries.iter().filter(is_answer);
        let mut moments: Vec<u64> = answers.filter_map(|entry| entry.ended_ns).collect();
        moments.sort_unstable();
        let ends = moments.iter().skip(1).chain([&until_ns]);
        let silences = moments.iter().zip(ends);
        let longest = silences.map(|(&from, &to)| (to.saturating_sub(from), from)).max();
        longest.map(|(silence, from)| (Duration::from_nanos(silence), Duration::from_nanos(from)))
    }

    /// Operations without an answer, refused ones apart.
    pub fn unknown(&self) -> u64 {
        let is_unknown = |entry: &&Entry| entry.operation.returned.is_none() && !entry.is_refused;
        self.entries.iter().filter(is_unknown).count() as u64
    }

    /// Operations on one object that nobody knows the end of. Each may have happened or not, in any
    /// order with the others: with many of them a verdict takes for ever.
    pub fn unsettled(&self, object: usize) -> u64 {
        self.unsettled.get(&object).copied().unwrap_or(0)
    }

    /// Falsifies one answer, for the canary: the last one that holds a value.
    pub fn falsify(&mut self) {
        let answers =
            self.entries.iter_mut().rev().filter_map(|entry| entry.operation.output.as_mut());
        for answer in answers.flatten() {
            if let Answer::Holds(Some(value)) = answer {
                *value = format!("{value}never-written.").into();
                return;
            }
        }
    }

    /// Holds the whole ledger against the model, object by object. `briefly`: of an example there is only its end.
    ///
    /// # Errors
    /// The first object whose history no order explains.
    pub fn judge(
        &self,
        object_count: usize,
        key_count: usize,
        briefly: bool,
    ) -> Result<(), Breach> {
        self.check_sessions()?;
        let judge = if briefly { glance } else { judge };
        let mut histories = vec![Vec::new(); object_count];
        let counts = |entry: &&Entry| entry.object < object_count && !entry.is_refused;
        for entry in self.entries.iter().filter(counts) {
            histories[entry.object].push(&entry.operation);
        }
        for (object, history) in histories.into_iter().enumerate() {
            let all: Vec<KeysOperation> = history.into_iter().cloned().collect();
            match judge(key_count, &all) {
                Verdict::Linearizable => (),
                Verdict::Broken(example) => {
                    return Err(self.breach(object, key_count, &example));
                }
                Verdict::Undecided(steps) => {
                    return Err(Breach {
                        oracle: "undecided",
                        claim: format!("object {object}: no verdict after {steps} steps"),
                        lines: Vec::new(),
                        history: all.iter().map(print).collect(),
                        known: None,
                    });
                }
            }
        }
        Ok(())
    }

    fn history(&self, object: usize, keeps: impl Fn(&Entry) -> bool) -> Vec<KeysOperation> {
        self.entries
            .iter()
            .filter(|entry| entry.object == object && !entry.is_refused && keeps(entry))
            .map(|entry| entry.operation.clone())
            .collect()
    }

    fn breach(&self, object: usize, key_count: usize, example: &[KeysOperation]) -> Breach {
        let involved = self.entries.iter().filter(|entry| {
            entry.object == object
                && example.iter().any(|other| {
                    // What may be old can have begun, as it counts, when something else did.
                    (other.invoked, other.returned)
                        == (entry.operation.invoked, entry.operation.returned)
                })
        });
        let involved: Vec<&Entry> = involved.collect();
        // Fine until the final reads, and they disagree: something acknowledged is gone.
        let is_loss = match involved.iter().max_by_key(|entry| entry.operation.returned) {
            Some(last) => last.is_final,
            None => is_explained(key_count, &self.history(object, |entry| !entry.is_final)),
        };
        let (oracle, claim) = if is_loss {
            ("durability", format!("object {object}: what was acknowledged is not what is left"))
        } else {
            ("linearizability", format!("object {object}: no order explains these answers"))
        };
        Breach {
            oracle,
            claim,
            lines: involved.iter().map(|entry| describe(entry)).collect(),
            history: example.iter().map(print).collect(),
            known: involved.iter().filter_map(|entry| entry.known()).max(),
        }
    }

    /// The last entries of an object, for a story.
    pub fn tail(&self, count: usize) -> Vec<String> {
        let skipped = self.entries.len().saturating_sub(count);
        self.entries[skipped..].iter().map(describe).collect()
    }
}

fn describe(entry: &Entry) -> String {
    let seconds = |ns: u64| ns as f64 / 1e9;
    let ended = entry.ended_ns.map_or("        ?".to_owned(), |ns| format!("{:>9.3}", seconds(ns)));
    let line = print(&entry.operation);
    let what = line.splitn(3, "  ").nth(2).unwrap_or_default();
    let reason = entry.reason.as_deref().map_or(String::new(), |reason| format!("  ({reason})"));
    format!(
        "{:>9.3}..{ended}s  client {}  object {}  {what}{reason}",
        seconds(entry.invoked_ns),
        entry.operation.client,
        entry.object,
    )
}
