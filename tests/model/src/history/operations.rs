//! Divides pipelines into atomic operations, and says which must precede which. By default, the rules are those
//! of one Redis: each command is atomic, and follows the earlier ones of its connection.

use std::collections::{BTreeMap, BTreeSet};

use super::{Exchange, History, LISTINGS, Outcome, Tolerance};
use crate::commands::{covers_keyspace, info_of, is_write, keys_of};
use crate::{Command, Interval, Reply, Time, script};

/// The commands that `Tolerance::separates_shards` splits, with the number of words for each key.
const SPLIT: [(&str, usize); 6] =
    [("mget", 1), ("mset", 2), ("del", 1), ("unlink", 1), ("exists", 1), ("touch", 1)];
/// The blocking pops that take several keys. They try keys in different hash slots one after the other.
const BLOCKING_POPS: [&str; 6] = ["blpop", "brpop", "bzpopmin", "bzpopmax", "blmpop", "bzmpop"];
/// The model takes a part of the effect of these from their replies.
const CHOSEN_BY_SERVER: [&str; 7] =
    ["spop", "incrbyfloat", "hincrbyfloat", "hexpire", "hpexpire", "hexpireat", "hpexpireat"];
/// A write with an unknown outcome takes effect within this time, which is longer than any run.
const LATEST_MS: i64 = 3_600_000;

/// A command, a transaction, a script, or the part of a command for one key.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) steps: Vec<(Command, Outcome)>,
    /// The number of its pipeline, and when that was sent.
    pub(super) pipeline: usize,
    pub(super) pipeline_ns: u64,
    pub(super) sent_ns: u64,
    /// `None` if it may take effect at any later time, or never.
    pub(super) ended_ns: Option<u64>,
    pub(super) time: Time,
    /// Its keys, including those that its `EXEC` depends on.
    pub(super) keys: BTreeSet<Vec<u8>>,
    pub(super) writes: bool,
    /// It is a script, which is atomic even if its only command is split elsewhere.
    is_in_script: bool,
    /// It is the part of a listing for one key, and has no order among the others.
    is_listing_part: bool,
    /// It depends on the watches of its pipeline, or changes them.
    pub(super) uses_watches: bool,
    /// The earlier operations of its pipeline that it cannot overtake.
    pub(super) after: Vec<usize>,
}

/// Returns the operations in the order in which they were sent.
pub(super) fn of(history: &History, tolerance: Tolerance) -> Vec<Operation> {
    let mut operations = Vec::new();
    for (number, pipeline) in history.pipelines.iter().enumerate() {
        divide(number, pipeline, &mut operations);
    }
    // Until then, each command finds the keys as the one before has left them.
    let unknown_ns = operations.iter().filter(|it| it.ended_ns.is_none()).map(|it| it.sent_ns);
    let alone_until_ns = match history.clients.len() {
        1 => unknown_ns.chain(tolerance.loses_keys_since).min().unwrap_or(u64::MAX),
        _ => 0,
    };
    let mut operations = Vec::from_iter(operations.into_iter().flat_map(|operation| {
        let is_alone = operation.ended_ns.is_some_and(|ended_ns| ended_ns < alone_until_ns);
        if is_alone { vec![operation] } else { operation.into_atomic_parts(history, tolerance) }
    }));
    operations.sort_by_key(|operation| operation.sent_ns);
    remove_unpredictable(&mut operations, tolerance);
    link(&mut operations, tolerance);
    operations
}

fn divide(number: usize, pipeline: &[Exchange], operations: &mut Vec<Operation>) {
    let mut steps = Vec::new();
    let mut watched = BTreeSet::new();
    let mut sent_ns = 0;
    for exchange in pipeline {
        // An unanswered command has the time at which its pipeline began.
        sent_ns = exchange.sent_ns.max(sent_ns);
        let name = name_of(&exchange.command);
        let is_queued = !steps.is_empty() || name == "multi";
        match (script::unwrap(&exchange.command), &exchange.outcome) {
            (Some(_), _) if script::is_stopped(&exchange.command) => continue,
            (Some(commands), Outcome::Replied(reply)) => {
                // A reply of another shape fails the check at the first command.
                let replies = reply.elements().iter().chain(std::iter::repeat(reply));
                steps.extend(commands.into_iter().zip(replies.cloned().map(Outcome::Replied)));
            }
            (Some(commands), outcome) => {
                steps.extend(commands.into_iter().map(|command| (command, outcome.clone())));
            }
            (None, outcome) => steps.push((exchange.command.clone(), outcome.clone())),
        }
        if is_queued && !matches!(name, "exec" | "discard") {
            continue;
        }
        let mut operation =
            Operation::new(std::mem::take(&mut steps), (number, pipeline), exchange);
        operation.sent_ns = sent_ns;
        if name == "watch" {
            watched.extend(operation.keys.iter().cloned());
        } else if operation.uses_watches {
            // Without watches, a transaction is ordered like any other command on its keys.
            operation.uses_watches = !watched.is_empty();
            operation.keys.extend(watched.iter().cloned());
            watched.retain(|_| !is_queued && name != "unwatch");
        }
        if exchange.outcome != Outcome::Unknown {
            operations.push(operation);
            continue;
        }
        if operation.uses_watches {
            // Whatever else it does, it ends or fails the watches.
            let last =
                if name == "watch" { exchange.command.clone() } else { vec![b"EXEC".to_vec()] };
            let end = Operation::new(vec![(last, Outcome::Refused)], (number, pipeline), exchange);
            let ended_ns = pipeline.iter().map(|it| it.ended_ns).max();
            operations.push(Operation { sent_ns, ended_ns, ..end });
        }
        if operation.writes {
            let now = Interval {
                latest_ms: exchange.time.now.latest_ms + LATEST_MS,
                ..exchange.time.now
            };
            let time = Time { now, ..exchange.time };
            operations.push(Operation { ended_ns: None, uses_watches: false, time, ..operation });
        }
    }
}

impl Operation {
    /// `last` is the command with which the steps take effect.
    fn new(
        steps: Vec<(Command, Outcome)>,
        (pipeline, exchanges): (usize, &[Exchange]),
        last: &Exchange,
    ) -> Operation {
        let commands = || steps.iter().map(|(command, _)| command);
        Operation {
            pipeline,
            pipeline_ns: exchanges[0].sent_ns,
            sent_ns: last.sent_ns,
            ended_ns: Some(last.ended_ns),
            time: last.time,
            keys: commands().flat_map(|command| keys_of(command)).map(Vec::from).collect(),
            writes: commands().any(|command| is_write(command)),
            uses_watches: matches!(
                name_of(&last.command),
                "watch" | "unwatch" | "exec" | "discard"
            ),
            is_in_script: script::unwrap(&last.command).is_some(),
            is_listing_part: false,
            after: Vec::new(),
            steps,
        }
    }

    /// Divides a command that is not atomic into one for each key. Their counts are not checked.
    fn into_atomic_parts(self, history: &History, tolerance: Tolerance) -> Vec<Operation> {
        let ([(command, outcome)], false) = (&self.steps[..], self.is_in_script) else {
            return vec![self];
        };
        if covers_keyspace(command) {
            return self.parts_of_listing(history, (command, outcome), tolerance);
        }
        if name_of(command) == "xreadgroup" && self.ended_ns.is_some() {
            let early = self.early_consumers(command);
            return early.into_iter().chain([self]).collect();
        }
        let tags = BTreeSet::from_iter(self.keys.iter().map(|key| hash_tag(key, tolerance)));
        if 1 < tags.len() && BLOCKING_POPS.contains(&name_of(command)) {
            return self.parts_of_blocking_pop(command, outcome).unwrap_or_else(|| vec![self]);
        }
        let width =
            SPLIT.iter().find(|(name, _)| *name == name_of(command)).map(|(_, width)| *width);
        let is_valid = |width: &usize| (command.len() - 1).is_multiple_of(*width);
        let Some(width) =
            width.filter(is_valid).filter(|_| tolerance.separates_shards && 1 < tags.len())
        else {
            return vec![self];
        };
        let part = |(index, words): (usize, &[Vec<u8>])| {
            let outcome = match outcome {
                Outcome::Replied(Reply::Array(replies)) => Outcome::Replied(Reply::Array(
                    replies.get(index).into_iter().cloned().collect(),
                )),
                Outcome::Replied(Reply::Integer(_)) => Outcome::Unknown,
                other => other.clone(),
            };
            let steps = vec![([&command[..1], words].concat(), outcome)];
            Operation { steps, keys: [words[0].clone()].into(), after: Vec::new(), ..self }
        };
        command[1..].chunks(width).enumerate().map(part).collect()
    }

    /// Returns the optional first effects of an `XREADGROUP` with `BLOCK`: it creates its consumers when it blocks,
    /// whatever ends the wait.
    fn early_consumers(&self, command: &Command) -> Vec<Operation> {
        let position =
            |keyword: &[u8]| command.iter().position(|it| it.eq_ignore_ascii_case(keyword));
        let group = position(b"GROUP").filter(|_| position(b"BLOCK").is_some());
        let Some(names) = group.and_then(|index| command.get(index + 1..index + 3)) else {
            return Vec::new();
        };

        let part = |key: &Vec<u8>| {
            let head = [b"XGROUP".to_vec(), b"CREATECONSUMER".to_vec(), key.clone()];
            let steps = vec![([&head, names].concat(), Outcome::Unknown)];
            Operation {
                steps,
                keys: [key.clone()].into(),
                ended_ns: None,
                after: Vec::new(),
                ..*self
            }
        };
        self.keys.iter().map(part).collect()
    }

    /// Returns a pop for each key up to the one in the reply. All but the last have found nothing.
    fn parts_of_blocking_pop(
        &self,
        command: &Command,
        outcome: &Outcome,
    ) -> Option<Vec<Operation>> {
        let has_count = name_of(command).ends_with("mpop");
        let keys = if has_count {
            let count: usize = str::from_utf8(command.get(2)?).ok()?.parse().ok()?;
            command[3..].get(..count)?
        } else {
            &command[1..command.len() - 1]
        };
        let tried_count = match outcome {
            Outcome::Replied(Reply::Null) => keys.len(),
            Outcome::Replied(Reply::Array(reply)) => {
                let popped = reply.first()?.as_bulk()?;
                1 + keys.iter().position(|key| key == popped)?
            }
            _ => return None,
        };

        let part = |(index, key): (usize, &Vec<u8>)| {
            let words = if has_count {
                [&command[..2], &[b"1".to_vec(), key.clone()], &command[3 + keys.len()..]].concat()
            } else {
                [&command[..1], std::slice::from_ref(key), &command[1 + keys.len()..]].concat()
            };
            let is_last = index + 1 == tried_count;
            let outcome = if is_last { outcome.clone() } else { Outcome::Replied(Reply::Null) };
            let steps = vec![(words, outcome)];
            Operation { steps, keys: [key.clone()].into(), after: Vec::new(), ..*self }
        };
        Some(keys[..tried_count].iter().enumerate().map(part).collect())
    }

    /// Returns an `EXISTS` for each key if the command is one of `LISTINGS`. Those of `KEYS` are one operation. Other
    /// commands over all keys are not checked.
    fn parts_of_listing(
        &self,
        history: &History,
        (command, outcome): (&Command, &Outcome),
        tolerance: Tolerance,
    ) -> Vec<Operation> {
        let text = String::from_utf8_lossy(&command.join(&b' ')).into_owned();
        let prefix = String::from_utf8_lossy(&history.prefix);
        let is_listing = LISTINGS.iter().any(|template| template.replace('$', &prefix) == text);
        let (Outcome::Replied(Reply::Array(reply)), true) = (outcome, is_listing) else {
            return Vec::new();
        };
        let listed = if name_of(command) == "scan" { reply[1].elements() } else { reply };
        let exists = |key: &Vec<u8>| {
            let count = listed.iter().filter(|it| it.as_bulk() == Some(key)).count();
            (vec![b"EXISTS".to_vec(), key.clone()], Outcome::Replied(Reply::Integer(count as i64)))
        };
        let part = |keys: BTreeSet<Vec<u8>>| {
            let steps = keys.iter().map(exists).collect();
            Operation { steps, keys, after: Vec::new(), is_listing_part: true, ..*self }
        };

        match name_of(command) == "keys" && !tolerance.separates_shards && !history.keys.is_empty()
        {
            true => vec![part(history.keys.iter().cloned().collect())],
            false => history.keys.iter().map(|key| part([key.clone()].into())).collect(),
        }
    }

    /// Returns whether the model cannot tell what it would write.
    fn is_unpredictable(&self, tolerance: Tolerance) -> bool {
        let is_chosen = |(command, _): &(Command, Outcome)| match name_of(command) {
            "xadd" => command.contains(&b"*".to_vec()),
            name if name.contains("expire") => {
                let compares =
                    |word: &Vec<u8>| matches!(&word.to_ascii_uppercase()[..], b"GT" | b"LT");
                CHOSEN_BY_SERVER.contains(&name) && command.iter().any(compares)
            }
            name => CHOSEN_BY_SERVER.contains(&name),
        };
        self.ended_ns.is_none() && (tolerance.loses_updates || self.steps.iter().any(is_chosen))
    }

    /// Returns whether it is a transaction that has not run. Its connection answers that without a place in the
    /// pipeline.
    fn is_discarded(&self) -> bool {
        self.steps.last().is_some_and(|(command, outcome)| {
            let is_aborted = matches!(outcome, Outcome::Replied(Reply::Error(text)) if text.starts_with("EXECABORT"));
            is_aborted || name_of(command) == "discard"
        })
    }

    /// Returns whether it is one command that a node runs in a phase of reads.
    fn is_plain_read(&self) -> bool {
        !self.writes && !self.uses_watches && self.steps.len() == 1 && !self.is_in_script
    }
}

/// Removes the unpredictable writes, and every later operation that depends on their keys.
fn remove_unpredictable(operations: &mut Vec<Operation>, tolerance: Tolerance) {
    let mut unknown_since = BTreeMap::<Vec<u8>, u64>::new();
    loop {
        let is_affected = |operation: &Operation| {
            let mut times = operation.keys.iter().filter_map(|key| unknown_since.get(key));
            operation.is_unpredictable(tolerance)
                || times.any(|since_ns| operation.ended_ns.is_none_or(|ns| *since_ns <= ns))
        };
        let removed = Vec::from_iter(operations.extract_if(.., |it| is_affected(it)));
        if removed.is_empty() {
            return;
        }
        for operation in removed.into_iter().filter(|it| it.writes) {
            for key in operation.keys {
                let since_ns = unknown_since.entry(key).or_insert(u64::MAX);
                *since_ns = operation.sent_ns.min(*since_ns);
            }
        }
    }
}

/// Fills `Operation::after`.
fn link(operations: &mut [Operation], tolerance: Tolerance) {
    let mut by_pipeline = BTreeMap::<usize, Vec<usize>>::new();
    for index in 0..operations.len() {
        let later = &operations[index];
        let earlier = by_pipeline.entry(operations[index].pipeline).or_default();
        let precedes = |earlier: &Operation| {
            let changes_phase =
                earlier.writes && later.is_plain_read() || earlier.is_plain_read() && later.writes;
            let is_ordered = changes_phase
                || !(tolerance.separates_shards
                    || earlier.is_listing_part && later.is_listing_part);
            !earlier.keys.is_disjoint(&later.keys) && !earlier.is_discarded()
                || earlier.uses_watches && later.uses_watches
                || is_ordered && !tolerance.orders_by_key && earlier.ended_ns.is_some()
        };
        let after = earlier.iter().copied().filter(|it| precedes(&operations[*it])).collect();
        earlier.push(index);
        operations[index].after = after;
    }
}

fn name_of(command: &Command) -> &'static str {
    info_of(command).map_or("", |info| info.name)
}

/// Returns the part of a key that selects its shard.
fn hash_tag(key: &[u8], tolerance: Tolerance) -> &[u8] {
    let tag = key.split(|byte| b"{}".contains(byte)).nth(1);
    tag.filter(|_| !tolerance.separates_tags).unwrap_or(key)
}
