//! Scatter-gather for multi-key commands: splits a command by shard and merges the replies.
//!
//! The parts run independently, so `MGET`, `MSET`, `DEL`, `EXISTS` and `TOUCH` are atomic within a
//! shard but not across shards. Commands that must be atomic (`MSETNX`, `RENAME`, `RENAMENX`,
//! `COPY`) are not split.

use std::collections::BTreeMap;

use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;

use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};

/// How a command is routed to shards.
#[derive(Debug, Clone, PartialEq)]
pub enum Split {
    /// The command has no keys. It applies to a whole keyspace, the connection or the server.
    NoKeys,
    /// All keys are in one shard, which receives the command unchanged.
    One {
        /// The target shard.
        shard: u32,
    },
    /// The keys span several shards, and each shard receives one part.
    Many {
        /// At least two parts, ordered by the position of their first key in the command.
        parts: Vec<Part>,
        /// How `merge` combines the replies.
        plan: Plan,
    },
    /// The command must be atomic, but its keys span shards. Holds the error reply.
    Refused(Reply),
}

/// The part of a command that is sent to one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The target shard.
    pub shard: u32,
    /// The command, restricted to this shard's keys in their original order.
    pub command: OwnedCommand,
}

/// How the replies of the parts are merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    /// Merges arrays into one. Holds, for each part, the positions of its elements in the result.
    Gather(Vec<Vec<u32>>),
    /// Adds up integer replies.
    Sum,
    /// Replies `OK` if every part replied `OK`.
    AllOk,
}

/// Splits a command by shard. `shard_of` must return the same shard for a key throughout the call.
pub fn split<'a>(command: &Command<'a>, shard_of: impl Fn(&[u8]) -> u32) -> Split {
    use Command as C;
    match *command {
        C::MGet { keys } => scatter(b"MGET", items_of_keys(keys), &shard_of, Plan::Gather),
        C::Del { keys } => scatter(b"DEL", items_of_keys(keys), &shard_of, |_| Plan::Sum),
        C::Exists { keys } => scatter(b"EXISTS", items_of_keys(keys), &shard_of, |_| Plan::Sum),
        C::Touch { keys } => scatter(b"TOUCH", items_of_keys(keys), &shard_of, |_| Plan::Sum),
        C::MSet { pairs } => {
            let items = pairs.iter().map(|(key, value)| Item { key, value: Some(value) });
            scatter(b"MSET", items, &shard_of, |_| Plan::AllOk)
        }
        C::MSetNx { pairs } => require_one_shard(pairs.iter().map(|(key, _)| key), &shard_of),
        C::Rename { from, to } | C::RenameNx { from, to } | C::Copy { from, to, .. } => {
            require_one_shard([from, to].into_iter(), &shard_of)
        }
        C::Get { key }
        | C::Set { key, .. }
        | C::SetNx { key, .. }
        | C::GetDel { key }
        | C::GetEx { key, .. }
        | C::Append { key, .. }
        | C::StrLen { key }
        | C::GetRange { key, .. }
        | C::SetRange { key, .. }
        | C::IncrBy { key, .. }
        | C::IncrByFloat { key, .. }
        | C::Expire { key, .. }
        | C::Ttl { key }
        | C::PTtl { key }
        | C::ExpireTime { key }
        | C::PExpireTime { key }
        | C::Persist { key }
        | C::Type { key }
        | C::Object { key, .. }
        | C::MemoryUsage { key } => Split::One { shard: shard_of(key) },
        _ => Split::NoKeys,
    }
}

/// Merges the replies to a `Split::Many`. `replies` must be in the order of the parts. If any part
/// failed, returns the first error, although the other parts may have taken effect.
///
/// # Panics
/// If the plan is `Gather` and the number of replies differs from the number of parts.
pub fn merge(plan: &Plan, replies: Vec<Reply>) -> Reply {
    if let Some(error) = replies.iter().find(|reply| reply.is_error()) {
        return error.clone();
    }
    let size = |reply: &Reply| match reply {
        Reply::Array(values) => values.iter().map(value_size).sum(),
        _ => 0,
    };
    if REPLY_SIZE_MAX < replies.iter().map(size).sum::<usize>() {
        return reply_too_large();
    }
    let merged = match plan {
        Plan::Gather(positions) => gather(positions, replies),
        Plan::Sum => replies.iter().map(as_integer).sum::<Option<i64>>().map(Reply::Integer),
        Plan::AllOk => replies.iter().all(|reply| *reply == Reply::OK).then_some(Reply::OK),
    };
    merged.unwrap_or_else(|| {
        Reply::error("ERR a shard returned a reply that does not match the command")
    })
}

/// Returns whether a reply is an error that guarantees that nothing was changed.
pub(crate) fn is_unapplied(reply: &Reply) -> bool {
    reply.error_kind().is_some_and(|kind| kind.outcome() == Outcome::NotApplied)
}

/// Removes that guarantee from the reply of one part, because another part may have taken effect.
pub(crate) fn after_partial_write(reply: Reply) -> Reply {
    match reply.into_result() {
        Err(error) if error.outcome() == Outcome::NotApplied => ErrorKind::Incomplete
            .reply(format_args!("{}; other shards may have changed", error.detail())),
        Err(error) => error.into(),
        Ok(reply) => reply,
    }
}

/// A key argument and, for `MSET`, its value.
struct Item<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
}

fn items_of_keys<'a>(keys: List<'a>) -> impl Iterator<Item = Item<'a>> {
    keys.iter().map(|key| Item { key, value: None })
}

/// A `Part` under construction.
struct PartBuilder<'a> {
    shard: u32,
    arguments: Vec<&'a [u8]>,
    /// Positions of this part's keys among the keys of the command.
    positions: Vec<u32>,
}

fn scatter<'a>(
    name: &'static [u8],
    items: impl Iterator<Item = Item<'a>>,
    shard_of: &impl Fn(&[u8]) -> u32,
    plan: impl Fn(Vec<Vec<u32>>) -> Plan,
) -> Split {
    let mut builders: Vec<PartBuilder<'_>> = Vec::new();
    let mut index_of: BTreeMap<u32, usize> = BTreeMap::new();
    for (position, item) in items.enumerate() {
        let shard = shard_of(item.key);
        let index = *index_of.entry(shard).or_insert(builders.len());
        if index == builders.len() {
            builders.push(PartBuilder { shard, arguments: vec![name], positions: Vec::new() });
        }
        let builder = &mut builders[index];
        builder.arguments.push(item.key);
        builder.arguments.extend(item.value);
        builder.positions.push(position as u32);
    }
    match &builders[..] {
        [] => Split::NoKeys,
        [only] => Split::One { shard: only.shard },
        _ => {
            let parts = builders.iter().map(PartBuilder::build).collect();
            Split::Many { parts, plan: plan(builders.into_iter().map(|it| it.positions).collect()) }
        }
    }
}

impl PartBuilder<'_> {
    fn build(&self) -> Part {
        Part { shard: self.shard, command: OwnedCommand::of(&self.arguments) }
    }
}

/// Routes a command whose keys must all be in one shard.
pub(super) fn require_one_shard<'a>(
    mut keys: impl Iterator<Item = &'a [u8]>,
    shard_of: &impl Fn(&[u8]) -> u32,
) -> Split {
    let Some(shard) = keys.next().map(shard_of) else { return Split::NoKeys };
    if keys.all(|key| shard_of(key) == shard) {
        Split::One { shard }
    } else {
        Split::Refused(Reply::error("CROSSSLOT Keys in request don't hash to the same slot"))
    }
}

/// Merges array replies in key order. Returns `None` if a reply is not an array of the expected
/// length.
fn gather(positions: &[Vec<u32>], replies: Vec<Reply>) -> Option<Reply> {
    assert!(positions.len() == replies.len(), "one reply per part");
    let mut merged = vec![Reply::Null; positions.iter().map(Vec::len).sum()];
    for (positions, reply) in positions.iter().zip(replies) {
        let Reply::Array(values) = reply else { return None };
        if values.len() != positions.len() {
            return None;
        }
        for (&position, value) in positions.iter().zip(values) {
            merged[position as usize] = value;
        }
    }
    if PlantedBug::MgetInShardOrder.is_planted() {
        merged = positions.iter().flatten().map(|&at| merged[at as usize].clone()).collect();
    }
    Some(Reply::Array(merged))
}

fn as_integer(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
