//! Checks the commands that any number of connections have sent on one group of keys: some order of them
//! must respect real time and the order of each pipeline, and explain every reply.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `operations` | divides the pipelines into atomic operations, and says which precede which |
//! | `search` | looks for an order of those |
//!
//! **Invariant.** `Verdict::Violated` is a proof. A write with an unknown outcome may take effect at any
//! later time, or never, and its keys are still checked.

use std::collections::BTreeSet;

use crate::commands::{is_write, keys_of};
use crate::{Command, Generator, Reply, Time, script};

mod operations;
mod search;
#[cfg(test)]
mod tests;

/// The commands that list all keys with the prefix `$`. They are checked beside concurrent writes too.
pub(crate) const LISTINGS: [&str; 5] = [
    "KEYS $*",
    "SCAN 0 MATCH $* COUNT 20",
    "SCAN 0 MATCH $* COUNT 1000",
    "KEYRANGE [$ ($~",
    "KEYRANGE [$ ($~ REV",
];

/// What a keyspace may lose or reorder. The default is a Paxos or Raft keyspace with hash slots.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tolerance {
    /// Any key may be missing in a reply after this time, in nanoseconds.
    pub loses_keys_since: Option<u64>,
    /// A key that was found expired or missing may be found again, because the replicas decide alone.
    pub missed_keys_return: bool,
    /// A write with an unknown outcome may store a result that rests on an earlier value.
    pub loses_updates: bool,
    /// `EXEC` may abort although no watched key has changed.
    pub loses_watches: bool,
    /// `EXEC` may abort while a sorted set is watched after a range removal, because the purge of the
    /// removed members changes it.
    pub purges_sorted_sets: bool,
    /// Pipelined commands keep their order only on the same key.
    pub orders_by_key: bool,
    /// Nothing coordinates the shards. A command on several keys takes effect in each by itself, and consecutive
    /// writes to different keys take any order, as do consecutive reads.
    pub separates_shards: bool,
    /// Keys with the same hash tag may be in different shards.
    pub separates_tags: bool,
}

/// One command of a pipeline.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// The command.
    pub command: Command,
    /// What became of it.
    pub outcome: Outcome,
    /// When the client sent it, in nanoseconds.
    pub sent_ns: u64,
    /// When the client read the reply, or gave up.
    pub ended_ns: u64,
    /// The server's clock between the two.
    pub time: Time,
}

/// What a client knows about a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The model must explain this reply, which may be an error.
    Replied(Reply),
    /// It had no effect.
    Refused,
    /// It may have had an effect, or may still have one.
    Unknown,
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// An order explains this many operations.
    Explained(usize),
    /// The search took too long, or Redis does not specify the result of a write.
    Undecided,
    /// No order does.
    Violated(Violation),
}

/// The operation that no order could be continued with, after the most other operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its reply, and those that the model allows.
    pub claim: String,
    /// One of its keys.
    pub key: Vec<u8>,
    /// When its pipeline was sent.
    pub sent_ns: u64,
    /// When it was answered.
    pub ended_ns: u64,
}

/// The pipelines on the keys with one prefix, all of which were absent at first.
#[derive(Debug)]
pub struct History {
    prefix: Vec<u8>,
    /// Each leaves no transaction open and no key watched.
    pipelines: Vec<Vec<Exchange>>,
    clients: BTreeSet<u32>,
    keys: BTreeSet<Vec<u8>>,
    unknown_count: usize,
}

impl History {
    /// Creates an empty history.
    pub fn new(prefix: &[u8]) -> History {
        let (pipelines, clients, keys) = Default::default();
        History { prefix: prefix.to_vec(), pipelines, clients, keys, unknown_count: 0 }
    }

    /// Adds a pipeline that is about to be sent, and returns its number. Its commands have unknown outcomes
    /// until `end` is called.
    pub fn begin(&mut self, client: u32, pipeline: Vec<Exchange>) -> usize {
        let commands = Vec::from_iter(pipeline.iter().flat_map(|it| executed(&it.command)));
        let keys = commands.iter().flat_map(|command| keys_of(command));
        self.keys.extend(keys.filter(|key| key.starts_with(&self.prefix)).map(Vec::from));
        self.clients.insert(client);
        self.unknown_count += unknown_count(&pipeline);
        self.pipelines.push(pipeline);
        self.pipelines.len() - 1
    }

    /// Replaces a pipeline by the same commands with their outcomes.
    pub fn end(&mut self, number: usize, pipeline: Vec<Exchange>) {
        self.unknown_count += unknown_count(&pipeline);
        self.unknown_count -= unknown_count(&self.pipelines[number]);
        self.pipelines[number] = pipeline;
    }

    /// Returns the number of writes whose outcome is unknown so far. Each can double the time of a check.
    pub fn unknown_count(&self) -> usize {
        self.unknown_count
    }

    /// Returns the keys that any command has named.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().map(Vec::as_slice)
    }

    /// Returns when the first pipeline was sent.
    pub fn begun_ns(&self) -> u64 {
        self.pipelines.iter().flatten().next().map_or(0, |exchange| exchange.sent_ns)
    }

    /// Searches for an order. It evaluates at most this many operations beyond one for each.
    pub fn check(&self, tolerance: Tolerance, step_count_max: usize) -> Verdict {
        // A server frees an expired field a little later, which counts as a change of its hash.
        let mut commands = self.pipelines.iter().flatten().flat_map(|it| executed(&it.command));
        let loses_watches = tolerance.loses_watches || commands.any(|it| it[0] == b"HPEXPIRE");
        let tolerance = Tolerance { loses_watches, ..tolerance };
        let operations = operations::of(self, tolerance);
        search::run(&self.prefix, &operations, tolerance, step_count_max)
    }
}

/// Returns a command that reads all of a key whose `TYPE` is this, if the model can check its reply.
pub fn read_all(key: &[u8], kind: &Reply) -> Option<Command> {
    let Reply::Simple(kind) = kind else { return None };
    let (name, rest): (_, &[&str]) = match kind.as_str() {
        "string" => ("GET", &[]),
        "hash" => ("HGETALL", &[]),
        "list" => ("LRANGE", &["0", "-1"]),
        "set" => ("SMEMBERS", &[]),
        "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        "stream" => ("XRANGE", &["-", "+"]),
        _ => return None,
    };
    let words = [name.as_bytes(), key].into_iter().chain(rest.iter().map(|word| word.as_bytes()));
    Generator::is_readable(key).then(|| words.map(Vec::from).collect())
}

/// Returns the commands of a script, or else the command itself.
fn executed(command: &Command) -> Vec<Command> {
    script::unwrap(command).unwrap_or_else(|| vec![command.clone()])
}

fn unknown_count(pipeline: &[Exchange]) -> usize {
    let writes = |command: &Command| match script::unwrap(command) {
        Some(commands) => commands.iter().any(|it| is_write(it)),
        None => is_write(command),
    };
    pipeline.iter().filter(|it| it.outcome == Outcome::Unknown && writes(&it.command)).count()
}
