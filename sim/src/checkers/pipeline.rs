//! Keys that one client alone writes, in pipelines, and what it must be told of them.
//!
//! What one connection asks for takes effect in the order in which it was asked, so each answer follows from what
//! was asked before. A write of which nobody knows the end may take effect at any later moment, or never; those of
//! one pipeline do so in their order. A key of which that is in doubt has several chances, until it gets another name.
//!
//! **Invariant.** What is the case is among a key's chances: when an answer leaves none, it was wrong.

use serde::{Deserialize, Serialize};

use super::history::Outcome;
use super::model::{Action, Answer, Value, act};
use crate::random::Random;
use crate::workloads::requests::Command;

#[cfg(test)]
mod tests;

/// How many keys a client has.
const KEY_COUNT: u64 = 4;
/// Commands of one pipeline, at most.
const COMMAND_COUNT_MAX: u64 = 12;
/// Writes of one key in one pipeline, at most: each may have taken effect or not, and doubles the chances.
const WRITE_COUNT_MAX: usize = 5;
/// A key of which more writes are in doubt is only read: whatever comes after them may come between them.
const REWRITTEN_COUNT_MAX: usize = 2;
/// A key in doubt gets another name after so many looks at it.
const LOOK_COUNT_MAX: u32 = 8;
/// Only smaller values are set several at a time, in bytes.
const BUNDLED_SIZE_MAX: usize = 100_000;
/// One pipeline in so many has large values only.
const HEAVY_ONE_IN: u64 = 24;

/// One command of a pipeline, as the decision log has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piped {
    key: usize,
    verb: Verb,
    /// One command with those behind it, as far as they are alike.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    bundles: bool,
}

/// A value is a number that is never used twice, and so many bytes of padding.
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
    fn wish(self, size_max: usize) -> Wish {
        let value = |number: u64, size: usize| {
            Value::from(format!("{number}.{}", "_".repeat(size.min(size_max))))
        };
        Wish::Plain(match self {
            Verb::Get => Action::Get,
            Verb::Set(number, size) => Action::Set(value(number, size)),
            Verb::SetIfAbsent(number, size) => Action::SetIfAbsent(value(number, size)),
            Verb::SetNumber(number) => Action::Set(format!("{number}000").into()),
            Verb::Append(number) => Action::Append(value(number, 0)),
            Verb::Increment => Action::Increment(1),
            Verb::Delete => Action::Delete,
            Verb::Take => return Wish::Take,
        })
    }
}

/// What is asked of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// As other clients ask.
    Plain(Action),
    /// GETDEL
    Take,
}

impl Wish {
    fn writes(&self) -> bool {
        *self != Wish::Plain(Action::Get)
    }

    fn act(&self, held: &mut Option<Value>) -> Answer {
        match self {
            Wish::Plain(action) => act(held, action),
            Wish::Take => Answer::Holds(held.take()),
        }
    }

    /// Whether one command can ask for both: what it writes to a shard must fit into one entry.
    fn goes_with(&self, other: &Wish) -> bool {
        match (self, other) {
            (Wish::Plain(Action::Set(one)), Wish::Plain(Action::Set(another))) => {
                one.len().max(another.len()) < BUNDLED_SIZE_MAX
            }
            (Wish::Plain(Action::Get), Wish::Plain(Action::Get)) => true,
            _ => false,
        }
    }

    /// What a reply to it has to be read as a reply to.
    pub fn as_action(&self) -> Action {
        match self {
            Wish::Plain(action) => action.clone(),
            Wish::Take => Action::Get,
        }
    }
}

/// What a key may hold, and how many of the writes in doubt cannot come any more.
type Chance = (Option<Value>, usize);

/// What is known of one key.
#[derive(Debug)]
struct Known {
    /// Which of its names it has.
    name: u64,
    chances: Vec<Chance>,
    /// Writes of unknown end, in their order.
    in_doubt: Vec<Wish>,
    /// How many of them are of earlier pipelines.
    was_in_doubt: usize,
    /// How often it was looked at since.
    looks: u32,
    /// Writes of several pipelines are in doubt, which may come in any order: nothing is known until it has another name.
    is_lost: bool,
}

impl Known {
    fn new(name: u64) -> Known {
        Known {
            name,
            chances: vec![(None, 0)],
            in_doubt: Vec::new(),
            was_in_doubt: 0,
            looks: 0,
            is_lost: false,
        }
    }

    /// The chances as of any later moment: some of the writes in doubt have come.
    fn later(&self) -> Vec<Chance> {
        let mut all = self.chances.clone();
        let mut at = 0;
        while let Some((held, past)) = all.get(at).cloned() {
            for (index, wish) in self.in_doubt.iter().enumerate().skip(past) {
                let mut held = held.clone();
                wish.act(&mut held);
                if !all.contains(&(held.clone(), index + 1)) {
                    all.push((held, index + 1));
                }
            }
            at += 1;
        }
        all
    }

    /// Holds an answer against what may be; what was to be expected, if it is none of that.
    fn hear(&mut self, wish: &Wish, answer: &Answer) -> Result<(), Vec<Answer>> {
        let (mut left, mut expected) = (Vec::new(), Vec::new());
        for (mut held, past) in self.later() {
            match wish.act(&mut held) {
                right if right == *answer => left.push((held, past)),
                other => expected.push(other),
            }
        }
        self.looks += 1;
        if left.is_empty() {
            return Err(expected);
        }
        self.chances = left;
        Ok(())
    }
}

/// One client with its keys.
#[derive(Debug)]
pub struct Pipeliner {
    prefix: String,
    keys: Vec<Known>,
    /// Values: none is used twice.
    count: u64,
    /// The largest value, in bytes.
    size_max: usize,
    /// Of a key so many writes may be in doubt when it is written again.
    in_doubt_max: usize,
}

impl Pipeliner {
    /// Its keys begin with this prefix; values have so many bytes at most. `rewrites`: also keys in doubt.
    pub fn new(prefix: String, size_max: usize, rewrites: bool) -> Pipeliner {
        let keys = (0..KEY_COUNT).map(|_| Known::new(0)).collect();
        let in_doubt_max = if rewrites { REWRITTEN_COUNT_MAX } else { 0 };
        Pipeliner { prefix, keys, count: 0, size_max, in_doubt_max }
    }

    /// What it would like to ask for next, all at once.
    pub fn draw(&mut self, random: &mut Random) -> Vec<Piped> {
        let is_heavy = random.below(HEAVY_ONE_IN) == 0;
        let count = if is_heavy { COMMAND_COUNT_MAX } else { random.between(1, COMMAND_COUNT_MAX) };
        let favourite = random.below(KEY_COUNT) as usize;
        let command = |_| {
            // What one command leaves of a key the next one builds upon.
            let key = if random.coin() { favourite } else { random.below(KEY_COUNT) as usize };
            Piped { key, verb: self.verb(is_heavy, random), bundles: random.coin() }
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

    /// What it does ask for: keys by their places, each with what is asked of it. One that would have too many
    /// chances is only read.
    pub fn begin(&mut self, commands: &[Piped]) -> Vec<(usize, Wish)> {
        self.rename();
        let mut writes = [0; KEY_COUNT as usize];
        let wish = |piped: &Piped| {
            let key = piped.key % self.keys.len();
            let is_clear = self.keys[key].in_doubt.len() <= self.in_doubt_max;
            let may_write = is_clear && writes[key] < WRITE_COUNT_MAX;
            let wish = if may_write { piped.verb } else { Verb::Get }.wish(self.size_max);
            writes[key] += usize::from(wish.writes());
            (key, wish)
        };
        commands.iter().map(wish).collect()
    }

    /// A key in doubt is done with when it was looked at for a while.
    fn rename(&mut self) {
        for known in &mut self.keys {
            known.was_in_doubt = known.in_doubt.len();
            if known.is_lost || !known.in_doubt.is_empty() && LOOK_COUNT_MAX <= known.looks {
                *known = Known::new(known.name + 1);
            }
        }
    }

    /// A command as it goes over the wire.
    pub fn command(&self, key: usize, wish: &Wish) -> Command {
        let name = format!("{}{key}:{}", self.prefix, self.keys[key].name);
        let words: Vec<&str> = match wish {
            Wish::Take => vec!["GETDEL", &name],
            Wish::Plain(Action::Get) => vec!["GET", &name],
            Wish::Plain(Action::Set(value) | Action::CompareAndSet(_, value)) => {
                vec!["SET", &name, value]
            }
            Wish::Plain(Action::SetIfAbsent(value)) => vec!["SET", &name, value, "NX"],
            Wish::Plain(Action::Delete) => vec!["DEL", &name],
            Wish::Plain(Action::Append(value)) => vec!["APPEND", &name, value],
            Wish::Plain(Action::Increment(_)) => vec!["INCR", &name],
        };
        words.into_iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    /// The commands of a pipeline as they go over the wire, each with how many it is: some say together what several
    /// keys are to have, or what they hold.
    pub fn bundle(&self, commands: &[Piped], wishes: &[(usize, Wish)]) -> Vec<(Command, usize)> {
        let mut bundles: Vec<(Command, usize)> = Vec::new();
        let mut rest = wishes;
        while let Some((key, wish)) = rest.first() {
            let alike = rest.iter().take_while(|(_, other)| wish.goes_with(other));
            let mut keys = Vec::new();
            let count = alike.take_while(|(key, _)| {
                let is_new = !keys.contains(key);
                keys.push(*key);
                is_new
            });
            let (bundled, after) = match count.count() {
                count @ 2.. if commands[wishes.len() - rest.len()].bundles => rest.split_at(count),
                _ => rest.split_at(1),
            };
            let command = match bundled.len() {
                1 => self.command(*key, wish),
                _ => self.together(bundled),
            };
            bundles.push((command, bundled.len()));
            rest = after;
        }
        bundles
    }

    fn together(&self, bundled: &[(usize, Wish)]) -> Command {
        let commands = bundled.iter().map(|(key, wish)| self.command(*key, wish));
        let words = commands.flat_map(|command| command.into_iter().skip(1));
        let name = if bundled[0].1.writes() { "MSET" } else { "MGET" };
        std::iter::once(name.as_bytes().to_vec()).chain(words).collect()
    }

    /// How one of the commands ended; they must be told in their order.
    ///
    /// # Errors
    /// The answer, and what was to be expected instead.
    pub fn hear(&mut self, key: usize, wish: &Wish, outcome: &Outcome) -> Result<(), String> {
        let known = &mut self.keys[key];
        match outcome {
            _ if known.is_lost => Ok(()),
            Outcome::Refused(_) => Ok(()),
            Outcome::Unknown(_) => {
                if wish.writes() {
                    known.is_lost = known.was_in_doubt != 0;
                    known.in_doubt.push(wish.clone());
                    known.looks = 0;
                }
                Ok(())
            }
            Outcome::Answered(answers) => answers.iter().try_for_each(|answer| {
                known.hear(wish, answer).map_err(|expected| {
                    format!("{} where {} was to be expected", short(answer), list(&expected))
                })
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

/// Words for people: of a long value its beginning, which names it.
pub fn short(what: &impl std::fmt::Debug) -> String {
    const CHARACTER_COUNT_MAX: usize = 40;
    let text = format!("{what:?}").replace("__", "");
    text.chars().take(CHARACTER_COUNT_MAX).collect()
}
