//! Generates pipelines on keys that only one client writes, and checks their replies.
//!
//! The commands of one connection take effect in the order sent, so each reply follows from the
//! earlier commands. A write with unknown outcome may take effect at any later time, or never; such
//! writes from one pipeline keep their order. A key with such writes has several possible states
//! until the client replaces it with a fresh key.
//!
//! **Invariant.** A key's actual state is always among its possible states, so a reply that matches
//! none of them is wrong.

use serde::{Deserialize, Serialize};

use super::history::Outcome;
use super::model::{Action, Answer, Value, act};
use crate::random::Random;
use crate::workloads::requests::Command;

#[cfg(test)]
mod tests;

/// Number of keys per client.
const KEY_COUNT: u64 = 4;
/// Maximum number of commands in a pipeline.
const COMMAND_COUNT_MAX: u64 = 12;
/// Maximum number of writes to one key in a pipeline. Each may or may not take effect, which
/// doubles the possible states.
const WRITE_COUNT_MAX: usize = 5;
/// A key with more unknown writes than this is only read, because a later write could be ordered
/// between them.
const REWRITTEN_COUNT_MAX: usize = 2;
/// A key with unknown writes is replaced after this many replies.
const REPLY_COUNT_MAX: u32 = 8;
/// Only values smaller than this many bytes are combined into an `MSET`.
const BUNDLED_SIZE_MAX: usize = 100_000;
/// One pipeline in this many has only large values.
const HEAVY_ONE_IN: u64 = 24;

/// One command of a pipeline, as stored in the decision log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PipelinedCommand {
    key: usize,
    verb: Verb,
    /// Combine this command with the following compatible ones into one multi-key command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    bundles: bool,
}

/// The kind of a command. A value is a unique number and a padding size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verb {
    Get,
    Set(u64, usize),
    SetIfAbsent(u64, usize),
    SetNumber(u64),
    Append(u64),
    Increment,
    Delete,
    Take,
}

impl Verb {
    fn key_command(self, size_max: usize) -> KeyCommand {
        let value = |number: u64, size: usize| {
            Value::from(format!("{number}.{}", "_".repeat(size.min(size_max))))
        };
        KeyCommand::Plain(match self {
            Verb::Get => Action::Get,
            Verb::Set(number, size) => Action::Set(value(number, size)),
            Verb::SetIfAbsent(number, size) => Action::SetIfAbsent(value(number, size)),
            Verb::SetNumber(number) => Action::Set(format!("{number}000").into()),
            Verb::Append(number) => Action::Append(value(number, 0)),
            Verb::Increment => Action::Increment(1),
            Verb::Delete => Action::Delete,
            Verb::Take => return KeyCommand::Take,
        })
    }
}

/// A command on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyCommand {
    /// An action that the main clients also use.
    Plain(Action),
    /// GETDEL
    Take,
}

impl KeyCommand {
    pub(crate) fn writes(&self) -> bool {
        *self != KeyCommand::Plain(Action::Get)
    }

    fn act(&self, held: &mut Option<Value>) -> Answer {
        match self {
            KeyCommand::Plain(action) => act(held, action),
            KeyCommand::Take => Answer::Holds(held.take()),
        }
    }

    /// Returns true if one multi-key command can carry both. Its writes to a shard must fit in one
    /// entry.
    fn combines_with(&self, other: &KeyCommand) -> bool {
        match (self, other) {
            (KeyCommand::Plain(Action::Set(one)), KeyCommand::Plain(Action::Set(another))) => {
                one.len().max(another.len()) < BUNDLED_SIZE_MAX
            }
            (KeyCommand::Plain(Action::Get), KeyCommand::Plain(Action::Get)) => true,
            _ => false,
        }
    }

    /// Returns the action whose reply format this command has.
    pub fn as_action(&self) -> Action {
        match self {
            KeyCommand::Plain(action) => action.clone(),
            KeyCommand::Take => Action::Get,
        }
    }
}

/// A possible value of a key, and how many of its unknown writes can no longer take effect.
type PossibleState = (Option<Value>, usize);

/// What the client knows about one key.
#[derive(Debug)]
struct KeyState {
    /// The generation, which is part of the key.
    generation: u64,
    possible: Vec<PossibleState>,
    /// The writes with unknown outcome, in the order sent.
    unknown_writes: Vec<KeyCommand>,
    /// How many of them come from earlier pipelines.
    earlier_unknown: usize,
    /// Number of replies since the last unknown write.
    reply_count: u32,
    /// Writes from several pipelines are unknown and may apply in any order, so nothing is checked
    /// until the key is replaced.
    is_untracked: bool,
}

impl KeyState {
    fn new(generation: u64) -> KeyState {
        KeyState {
            generation,
            possible: vec![(None, 0)],
            unknown_writes: Vec::new(),
            earlier_unknown: 0,
            reply_count: 0,
            is_untracked: false,
        }
    }

    /// Returns the possible states at any later time, when some of the unknown writes may have
    /// taken effect.
    fn later(&self) -> Vec<PossibleState> {
        let mut all = self.possible.clone();
        let mut at = 0;
        while let Some((held, past)) = all.get(at).cloned() {
            for (index, key_command) in self.unknown_writes.iter().enumerate().skip(past) {
                let mut held = held.clone();
                key_command.act(&mut held);
                if !all.contains(&(held.clone(), index + 1)) {
                    all.push((held, index + 1));
                }
            }
            at += 1;
        }
        all
    }

    /// Keeps the possible states that match an answer. If none does, returns the answers that were
    /// possible.
    fn check_reply(
        &mut self,
        key_command: &KeyCommand,
        answer: &Answer,
    ) -> Result<(), Vec<Answer>> {
        let mut left = Vec::new();
        let mut expected = Vec::new();
        for (mut held, past) in self.later() {
            match key_command.act(&mut held) {
                right if right == *answer => left.push((held, past)),
                other => expected.push(other),
            }
        }
        self.reply_count += 1;
        if left.is_empty() {
            return Err(expected);
        }
        self.possible = left;
        Ok(())
    }
}

/// The generator and checker for one pipelining client.
#[derive(Debug)]
pub struct Pipeliner {
    prefix: String,
    keys: Vec<KeyState>,
    /// Counter that makes every value unique.
    count: u64,
    /// Maximum value size in bytes.
    size_max: usize,
    /// Maximum number of unknown writes on a key that is written again.
    unknown_max: usize,
}

impl Pipeliner {
    /// Creates a client whose keys start with `prefix` and whose values have at most `size_max`
    /// bytes of padding. With `rewrites`, it also writes keys that have unknown writes.
    pub fn new(prefix: String, size_max: usize, rewrites: bool) -> Pipeliner {
        let keys = (0..KEY_COUNT).map(|_| KeyState::new(0)).collect();
        let unknown_max = if rewrites { REWRITTEN_COUNT_MAX } else { 0 };
        Pipeliner { prefix, keys, count: 0, size_max, unknown_max }
    }

    /// Draws the next pipeline.
    pub fn draw(&mut self, random: &mut Random) -> Vec<PipelinedCommand> {
        let is_heavy = random.below(HEAVY_ONE_IN) == 0;
        let count = if is_heavy { COMMAND_COUNT_MAX } else { random.between(1, COMMAND_COUNT_MAX) };
        let favourite = random.below(KEY_COUNT) as usize;
        let command = |_| {
            // Prefer one key, so that commands depend on each other.
            let key = if random.coin() { favourite } else { random.below(KEY_COUNT) as usize };
            PipelinedCommand { key, verb: self.verb(is_heavy, random), bundles: random.coin() }
        };
        (0..count).map(command).collect()
    }

    fn verb(&mut self, is_heavy: bool, random: &mut Random) -> Verb {
        self.count += 1;
        let size = match random.below(16) {
            _ if is_heavy => self.size_max,
            0 => self.size_max,
            1..4 => self.size_max / 16,
            _ => 0,
        };
        match random.below(20) {
            0..6 => Verb::Set(self.count, size),
            6 => Verb::SetIfAbsent(self.count, size),
            7 | 8 => Verb::SetNumber(self.count),
            9..12 => Verb::Append(self.count),
            12..14 => Verb::Increment,
            14 => Verb::Delete,
            15 | 16 => Verb::Take,
            _ => Verb::Get,
        }
    }

    /// Resolves a drawn pipeline to key indexes and commands. A write becomes a read if its key
    /// would get too many possible states.
    pub fn begin(&mut self, commands: &[PipelinedCommand]) -> Vec<(usize, KeyCommand)> {
        self.replace_keys();
        let mut writes = [0; KEY_COUNT as usize];
        let key_command = |drawn: &PipelinedCommand| {
            let key = drawn.key % self.keys.len();
            let is_clear = self.keys[key].unknown_writes.len() <= self.unknown_max;
            let may_write = is_clear && writes[key] < WRITE_COUNT_MAX;
            let key_command =
                if may_write { drawn.verb } else { Verb::Get }.key_command(self.size_max);
            writes[key] += usize::from(key_command.writes());
            (key, key_command)
        };
        commands.iter().map(key_command).collect()
    }

    /// Replaces each key with unknown writes once it has been read often enough.
    fn replace_keys(&mut self) {
        for key_state in &mut self.keys {
            key_state.earlier_unknown = key_state.unknown_writes.len();
            if key_state.is_untracked
                || !key_state.unknown_writes.is_empty() && REPLY_COUNT_MAX <= key_state.reply_count
            {
                *key_state = KeyState::new(key_state.generation + 1);
            }
        }
    }

    /// Encodes one command.
    pub fn command(&self, key: usize, key_command: &KeyCommand) -> Command {
        let name = format!("{}{key}:{}", self.prefix, self.keys[key].generation);
        let words: Vec<&str> = match key_command {
            KeyCommand::Take => vec!["GETDEL", &name],
            KeyCommand::Plain(Action::Get) => vec!["GET", &name],
            KeyCommand::Plain(Action::Set(value) | Action::CompareAndSet(_, value)) => {
                vec!["SET", &name, value]
            }
            KeyCommand::Plain(Action::SetIfAbsent(value)) => vec!["SET", &name, value, "NX"],
            KeyCommand::Plain(Action::Delete) => vec!["DEL", &name],
            KeyCommand::Plain(Action::Append(value)) => vec!["APPEND", &name, value],
            KeyCommand::Plain(Action::Increment(_)) => vec!["INCR", &name],
        };
        words.into_iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    /// Encodes a pipeline, combining some commands into `MSET` or `MGET`. Returns each wire command
    /// with the number of commands that it carries.
    pub fn bundle(
        &self,
        commands: &[PipelinedCommand],
        key_commands: &[(usize, KeyCommand)],
    ) -> Vec<(Command, usize)> {
        let mut bundles: Vec<(Command, usize)> = Vec::new();
        let mut rest = key_commands;
        while let Some((key, key_command)) = rest.first() {
            let alike = rest.iter().take_while(|(_, other)| key_command.combines_with(other));
            let mut keys = Vec::new();
            let count = alike.take_while(|(key, _)| {
                let is_new = !keys.contains(key);
                keys.push(*key);
                is_new
            });
            let (bundled, after) = match count.count() {
                count @ 2.. if commands[key_commands.len() - rest.len()].bundles => {
                    rest.split_at(count)
                }
                _ => rest.split_at(1),
            };
            let command = match bundled.len() {
                1 => self.command(*key, key_command),
                _ => self.encode_multi_key(bundled),
            };
            bundles.push((command, bundled.len()));
            rest = after;
        }
        bundles
    }

    fn encode_multi_key(&self, bundled: &[(usize, KeyCommand)]) -> Command {
        let commands = bundled.iter().map(|(key, key_command)| self.command(*key, key_command));
        let words = commands.flat_map(|command| command.into_iter().skip(1));
        let name = if bundled[0].1.writes() { "MSET" } else { "MGET" };
        std::iter::once(name.as_bytes().to_vec()).chain(words).collect()
    }

    /// Checks the outcome of one command. Outcomes must be passed in pipeline order.
    ///
    /// # Errors
    /// The answer matches no possible state of the key.
    pub fn check_reply(
        &mut self,
        key: usize,
        key_command: &KeyCommand,
        outcome: &Outcome,
    ) -> Result<(), String> {
        let key_state = &mut self.keys[key];
        match outcome {
            _ if key_state.is_untracked => Ok(()),
            Outcome::Refused(_) => Ok(()),
            Outcome::Unknown(_) => {
                if key_command.writes() {
                    key_state.is_untracked = key_state.earlier_unknown != 0;
                    key_state.unknown_writes.push(key_command.clone());
                    key_state.reply_count = 0;
                }
                Ok(())
            }
            Outcome::Answered(answers) => answers.iter().try_for_each(|answer| {
                key_state
                    .check_reply(key_command, answer)
                    .map_err(|expected| format!("{}, expected {}", short(answer), list(&expected)))
            }),
        }
    }
}

fn list(answers: &[Answer]) -> String {
    let mut words: Vec<String> = answers.iter().map(short).collect();
    words.sort_unstable();
    words.dedup();
    words.join(" or ")
}

/// Formats a value for a report. A long value is cut to its beginning, which identifies it.
pub fn short(what: &impl std::fmt::Debug) -> String {
    const CHARACTER_COUNT_MAX: usize = 40;
    let text = format!("{what:?}").replace("__", "");
    text.chars().take(CHARACTER_COUNT_MAX).collect()
}
