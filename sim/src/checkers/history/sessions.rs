//! Checks session guarantees: a stale read must not return state older than what the same
//! connection has written or read.
//!
//! Every text that clients write is unique and ends with a full stop, so the last token of a value
//! identifies the write that produced it. The exception is a probe client's retry, which repeats a
//! text; such texts are ignored. Numbers do not identify their writer, but they only grow until the
//! key is deleted.

use std::collections::HashMap;

use super::{Entry, Finding, History, Violation, describe};
use crate::checkers::model::{Action, Answer};
use crate::reports::failure::marked;

/// An object and one of its keys.
type KeyId = (usize, usize);

/// What an answer reveals about a key.
#[derive(Clone, Copy)]
enum State<'a> {
    /// Nothing that can be checked.
    Unknown,
    /// According to this entry, the key does not exist.
    Absent(&'a Entry),
    /// The key has the value that this write produced.
    WrittenBy(&'a Entry),
    /// According to this entry, the key holds this number.
    Number(i64, &'a Entry),
}

/// An index of all writes in the history.
struct Writes<'a> {
    /// The writer of each last token; `None` if it was written twice.
    writers: HashMap<(KeyId, &'a str), Option<&'a Entry>>,
    /// The completion times of operations that may have deleted each key; `None` if unknown.
    deletes: HashMap<KeyId, Vec<Option<u64>>>,
}

impl History {
    pub(super) fn check_sessions(&self) -> Result<(), Box<Finding>> {
        if self.entries.iter().all(|entry| entry.staleness_ns == 0) {
            return Ok(());
        }
        let writes = Writes::of(&self.entries);
        // Each entry's connection, identified by its first entry, and the last state that each
        // connection saw of each key.
        let mut connections: Vec<usize> = Vec::with_capacity(self.entries.len());
        let mut known: HashMap<(usize, KeyId), (State<'_>, &Entry)> = HashMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let connection = entry.after.map_or(index, |after| connections[after.0]);
            connections.push(connection);
            let Some(answers) = &entry.operation.output else { continue };
            for ((key, action), answer) in entry.operation.input.iter().zip(answers) {
                let key_id = (entry.object, *key);
                let state = writes.state(entry, key_id, action, answer);
                if matches!(state, State::Unknown) {
                    continue;
                }
                let last = known.insert((connection, key_id), (state, entry));
                let Some((last, previous)) = last.filter(|_| entry.staleness_ns != 0) else {
                    continue;
                };
                if let Some(contradicted) = writes.contradiction(key_id, state, last) {
                    return Err(Box::new(finding([contradicted, previous, entry])));
                }
            }
        }
        Ok(())
    }
}

/// Describes a read, the last of `entries`, that returned an older state than the other two show.
fn finding(entries: [&Entry; 3]) -> Finding {
    let read = entries[2];
    let mut entries = entries.to_vec();
    entries.dedup_by(|one, other| std::ptr::eq(*one, *other));
    let violation = Violation {
        oracle: "sessions",
        claim: format!(
            "object {}: client {} read a state older than one that it had already seen",
            read.object, read.operation.client
        ),
        lines: entries.iter().map(|entry| marked(true, &describe(entry))).collect(),
        history: Vec::new(),
        known: read.known(),
    };
    let conflicts = entries.iter().map(|entry| entry.conflict()).collect();
    Finding { violation, object: read.object, conflicts }
}

impl<'a> Writes<'a> {
    fn of(entries: &'a [Entry]) -> Writes<'a> {
        let mut writes = Writes { writers: HashMap::new(), deletes: HashMap::new() };
        for entry in entries.iter().filter(|entry| !entry.is_refused) {
            for (index, (key, action)) in entry.operation.input.iter().enumerate() {
                let key_id = (entry.object, *key);
                let answer = entry.operation.output.as_ref().and_then(|output| output.get(index));
                match action {
                    Action::Set(value)
                    | Action::SetIfAbsent(value)
                    | Action::CompareAndSet(_, value)
                    | Action::Append(value) => {
                        let writer = writes.writers.entry((key_id, last_part(value)));
                        writer.and_modify(|writer| *writer = None).or_insert(Some(entry));
                    }
                    Action::Delete if answer != Some(&Answer::Happened(false)) => {
                        writes.deletes.entry(key_id).or_default().push(entry.operation.returned);
                    }
                    Action::Get | Action::Delete | Action::Increment(_) => (),
                }
            }
        }
        writes
    }

    fn state(
        &self,
        entry: &'a Entry,
        key_id: KeyId,
        action: &Action,
        answer: &'a Answer,
    ) -> State<'a> {
        match answer {
            Answer::Holds(None) => State::Absent(entry),
            Answer::Holds(Some(value)) => match value.parse() {
                Ok(number) => State::Number(number, entry),
                Err(_) => {
                    let writer = self.writers.get(&(key_id, last_part(value))).copied().flatten();
                    writer.map_or(State::Unknown, State::WrittenBy)
                }
            },
            Answer::Happened(true) if *action == Action::Delete => State::Absent(entry),
            Answer::Done | Answer::Size(_) | Answer::Happened(true) => State::WrittenBy(entry),
            Answer::Number(number) => State::Number(*number, entry),
            Answer::Happened(false) | Answer::NotANumber => State::Unknown,
        }
    }

    /// If `now` is older than the state that the connection saw last, returns the entry that shows
    /// this.
    fn contradiction(&self, key_id: KeyId, now: State<'a>, last: State<'a>) -> Option<&'a Entry> {
        let may_be_gone_since = |entry: &Entry| {
            let deletes = self.deletes.get(&key_id).into_iter().flatten();
            let since = entry.operation.invoked;
            deletes.copied().any(|ended| ended.is_none_or(|ended| since <= ended))
        };
        match (now, last) {
            // A key is observed as absent only after the write that it is compared with.
            (State::WrittenBy(writer), State::WrittenBy(last) | State::Absent(last)) => {
                let ended = writer.operation.returned;
                ended.is_some_and(|ended| ended < last.operation.invoked).then_some(last)
            }
            (State::Number(now, _), State::Number(before, last)) => {
                (now < before && !may_be_gone_since(last)).then_some(last)
            }
            (State::Absent(_), State::WrittenBy(last) | State::Number(_, last)) => {
                (!may_be_gone_since(last)).then_some(last)
            }
            _ => None,
        }
    }
}

fn last_part(value: &str) -> &str {
    value.split_inclusive('.').next_back().unwrap_or_default()
}
