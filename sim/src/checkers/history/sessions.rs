//! Whoever may be told of an old state is told of none before what the same connection has written, or was told of.
//!
//! Every text that clients write ends with a full stop and is written once, so the last part of a value names the write
//! that made it what it is; but for those of visitors, who ask again if nobody answers, and such a text says nothing.
//! Numbers do not say whose they are; but they only grow until they are deleted.

use std::collections::HashMap;

use super::{Breach, Entry, Ledger, describe};
use crate::checkers::model::{Action, Answer};

/// An object and one of its keys.
type Place = (usize, usize);

/// What an answer says of a key.
#[derive(Clone, Copy)]
enum State<'a> {
    /// Nothing that could be held against anything.
    Unknown,
    /// It is not there, says this entry.
    Absent(&'a Entry),
    /// It is as this write has left it.
    Left(&'a Entry),
    /// It is this number, says this entry.
    Counts(i64, &'a Entry),
}

/// What all entries together say of writes.
struct Writes<'a> {
    /// By the last part of a value; `None`: it was written twice.
    writers: HashMap<(Place, &'a str), Option<&'a Entry>>,
    /// By when those had ended that may have taken a key away; `None`: nobody knows.
    deletes: HashMap<Place, Vec<Option<u64>>>,
}

impl Ledger {
    pub(super) fn check_sessions(&self) -> Result<(), Breach> {
        if self.entries.iter().all(|entry| entry.staleness_ns == 0) {
            return Ok(());
        }
        let writes = Writes::of(&self.entries);
        // Each entry's connection, by the number of its first entry; and what each connection knows of a key.
        let mut connections: Vec<usize> = Vec::with_capacity(self.entries.len());
        let mut known: HashMap<(usize, Place), (State<'_>, &Entry)> = HashMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let connection = entry.after.map_or(index, |after| connections[after.0]);
            connections.push(connection);
            let Some(answers) = &entry.operation.output else { continue };
            for ((key, action), answer) in entry.operation.input.iter().zip(answers) {
                let place = (entry.object, *key);
                let state = writes.state(entry, place, action, answer);
                if matches!(state, State::Unknown) {
                    continue;
                }
                let last = known.insert((connection, place), (state, entry));
                let Some((last, told)) = last.filter(|_| entry.staleness_ns != 0) else { continue };
                if let Some(contradicted) = writes.contradiction(place, state, last) {
                    let claim = format!(
                        "object {}: client {} is told what was there before a change that it knows of",
                        entry.object, entry.operation.client
                    );
                    let mut lines = [contradicted, told, entry].map(describe).to_vec();
                    lines.dedup();
                    let (history, known) = (Vec::new(), entry.known());
                    return Err(Breach { oracle: "sessions", claim, lines, history, known });
                }
            }
        }
        Ok(())
    }
}

impl<'a> Writes<'a> {
    fn of(entries: &'a [Entry]) -> Writes<'a> {
        let mut writes = Writes { writers: HashMap::new(), deletes: HashMap::new() };
        for entry in entries.iter().filter(|entry| !entry.is_refused) {
            for (index, (key, action)) in entry.operation.input.iter().enumerate() {
                let place = (entry.object, *key);
                let answer = entry.operation.output.as_ref().and_then(|output| output.get(index));
                match action {
                    Action::Set(value)
                    | Action::SetIfAbsent(value)
                    | Action::CompareAndSet(_, value)
                    | Action::Append(value) => {
                        let writer = writes.writers.entry((place, last_part(value)));
                        writer.and_modify(|writer| *writer = None).or_insert(Some(entry));
                    }
                    Action::Delete if answer != Some(&Answer::Happened(false)) => {
                        writes.deletes.entry(place).or_default().push(entry.operation.returned);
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
        place: Place,
        action: &Action,
        answer: &'a Answer,
    ) -> State<'a> {
        match answer {
            Answer::Holds(None) => State::Absent(entry),
            Answer::Holds(Some(value)) => match value.parse() {
                Ok(number) => State::Counts(number, entry),
                Err(_) => {
                    let writer = self.writers.get(&(place, last_part(value))).copied().flatten();
                    writer.map_or(State::Unknown, State::Left)
                }
            },
            Answer::Happened(true) if *action == Action::Delete => State::Absent(entry),
            Answer::Done | Answer::Size(_) | Answer::Happened(true) => State::Left(entry),
            Answer::Number(number) => State::Counts(*number, entry),
            Answer::Happened(false) | Answer::NotANumber => State::Unknown,
        }
    }

    /// The entry from which the connection knows better, if the state is from before what it knew last.
    fn contradiction(&self, place: Place, now: State<'a>, last: State<'a>) -> Option<&'a Entry> {
        let may_be_gone_since = |entry: &Entry| {
            let deletes = self.deletes.get(&place).into_iter().flatten();
            let since = entry.operation.invoked;
            deletes.copied().any(|ended| ended.is_none_or(|ended| since <= ended))
        };
        match (now, last) {
            // Whoever has seen that a key is gone has seen it later than it was written.
            (State::Left(writer), State::Left(last) | State::Absent(last)) => {
                let ended = writer.operation.returned;
                ended.is_some_and(|ended| ended < last.operation.invoked).then_some(last)
            }
            (State::Counts(now, _), State::Counts(before, last)) => {
                (now < before && !may_be_gone_since(last)).then_some(last)
            }
            (State::Absent(_), State::Left(last) | State::Counts(_, last)) => {
                (!may_be_gone_since(last)).then_some(last)
            }
            _ => None,
        }
    }
}

fn last_part(value: &str) -> &str {
    value.split_inclusive('.').next_back().unwrap_or_default()
}
