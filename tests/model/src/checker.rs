//! Checks the replies on one connection, which must be the only writer of its keys.
//!
//! **Invariant.** The checker keeps every state that explains the replies so far, and reports a
//! mismatch only if none remains. A write with an unknown outcome may take effect at any later
//! time, so no later reply that depends on its keys is checked.

use std::collections::BTreeSet;
use std::fmt;

use crate::commands::{self, info_of, is_write, keys_of, transactions};
use crate::state::{Choices, Connection, Context, Evaluation, State};
use crate::{Command, Reply, Server, Time, text};

#[cfg(test)]
mod tests;

/// With more possible states than this, the keys in which they differ become unknown.
const STATE_COUNT_MAX: usize = 256;

/// The model of one connection and its keys.
#[derive(Debug)]
pub struct Checker {
    context: Context,
    /// Never empty. All states have the same queued commands and watched keys.
    states: BTreeSet<State>,
    checked_count: u64,
}

/// A reply that the model does not allow.
#[derive(Debug)]
pub struct Mismatch {
    command: Command,
    reply: Reply,
    expected: BTreeSet<String>,
}

impl Checker {
    /// Creates a checker for the keys that start with `prefix`, all of which must be absent.
    pub fn new(server: Server, prefix: &[u8]) -> Checker {
        let context =
            Context { server, prefix: prefix.to_vec(), unknown: BTreeSet::new(), is_cache: false };
        Checker { context, states: BTreeSet::from([State::default()]), checked_count: 0 }
    }

    /// Checks a reply and applies the command to the model.
    ///
    /// # Errors
    /// No possible state explains the reply. The model is then unchanged.
    pub fn check(&mut self, command: &Command, reply: &Reply, time: Time) -> Result<(), Mismatch> {
        if self.depends_on_unknown_key(command) {
            self.record_unknown(command);
            return Ok(());
        }
        let mut states = BTreeSet::new();
        let mut others = Vec::new();
        for state in &self.states {
            let mut choices = Choices::default();
            loop {
                let state = state.clone();
                let context = &self.context;
                let choices = &mut choices;
                let observed = reply;
                let is_unspecified = false;
                let mut evaluation =
                    Evaluation { state, context, time, observed, choices, is_unspecified };
                let expected = commands::receive(&mut evaluation, command);
                if evaluation.is_unspecified {
                    self.record_unknown(command);
                    return Ok(());
                }
                if expected.allows(reply) {
                    states.insert(evaluation.state);
                } else if states.is_empty() {
                    others.push(expected);
                }
                if !choices.advance() {
                    break;
                }
            }
        }
        if states.is_empty() {
            let command = command.clone();
            let reply = reply.clone();
            let expected = others.iter().map(ToString::to_string).collect();
            return Err(Mismatch { command, reply, expected });
        }
        self.states = states;
        self.checked_count += 1;
        if STATE_COUNT_MAX < self.states.len() {
            self.forget_uncertain_keys();
        }
        Ok(())
    }

    /// Records that the server refused a command without applying it.
    pub fn record_refusal(&mut self, command: &Command) {
        let name = info_of(command).map_or("", |info| info.name);
        self.update(|state| state.connection.refuse(name));
    }

    /// Records a command that may have been applied, or may be applied later. It must not be a write
    /// to the whole keyspace.
    pub fn record_unknown(&mut self, command: &Command) {
        let executed = self.executed_by(command);
        let written = executed.iter().filter(|command| is_write(command));
        self.forget(written.flat_map(|command| keys_of(command)).map(<[u8]>::to_vec).collect());
        self.record_refusal(command);
    }

    /// Records that the connection closed. Any of `unanswered` may have been applied.
    pub fn record_disconnect(&mut self, unanswered: &[Command]) {
        let queued = self.connection().queue.clone().unwrap_or_default();
        self.update(|state| state.connection = Connection::default());
        queued.iter().chain(unanswered).for_each(|command| self.record_unknown(command));
        self.update(|state| state.connection = Connection::default());
    }

    /// Returns whether replies that depend on this key are no longer checked.
    pub(crate) fn is_unknown(&self, key: &[u8]) -> bool {
        self.context.unknown.contains(key)
    }

    /// Returns the number of replies that were compared with the model.
    pub fn checked_count(&self) -> u64 {
        self.checked_count
    }

    fn connection(&self) -> &Connection {
        &self.states.first().expect("there is always a state").connection
    }

    /// Returns the commands that the server executes when it receives `command`.
    fn executed_by<'a>(&'a self, command: &'a Command) -> &'a [Command] {
        match (&self.connection().queue, info_of(command)) {
            (Some(queue), Some(info)) if info.name == "exec" => queue,
            (None, Some(info)) if transactions::is_queued(info) => std::slice::from_ref(command),
            _ => &[],
        }
    }

    fn depends_on_unknown_key(&self, command: &Command) -> bool {
        let Connection { queue, watch, .. } = self.connection();
        let is_exec = queue.is_some() && info_of(command).is_some_and(|info| info.name == "exec");
        let mut keys = self.executed_by(command).iter().flat_map(|command| keys_of(command));
        keys.any(|key| self.is_unknown(key))
            || is_exec && watch.keys.iter().any(|key| self.is_unknown(key))
    }

    fn forget_uncertain_keys(&mut self) {
        let is_certain = |key: &[u8], one: &State| {
            self.states.iter().all(|other| {
                one.keys.get(key) == other.keys.get(key)
                    && one.expired.contains(key) == other.expired.contains(key)
            })
        };
        let mut uncertain = Vec::new();
        for state in &self.states {
            let keys = state.keys.keys().chain(&state.expired);
            uncertain.extend(keys.filter(|key| !is_certain(key, state)).map(|key| key.to_vec()));
        }
        self.forget(uncertain);
    }

    fn forget(&mut self, keys: Vec<Vec<u8>>) {
        self.update(|state| {
            for key in &keys {
                state.keys.remove(key.as_slice());
                state.expired.remove(key.as_slice());
            }
        });
        self.context.unknown.extend(keys);
    }

    fn update(&mut self, change: impl Fn(&mut State)) {
        for mut state in std::mem::take(&mut self.states) {
            change(&mut state);
            self.states.insert(state);
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected: Vec<&str> = self.expected.iter().map(String::as_str).collect();
        let command = text::print_command(&self.command);
        let expected = expected.join(" or ");
        write!(formatter, "`{command}` returned {}, but the model expects {expected}", self.reply)
    }
}

impl std::error::Error for Mismatch {}
