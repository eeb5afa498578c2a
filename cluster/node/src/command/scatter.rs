//! Scatter-gather for multi-key commands: splits a command by shard and merges the replies.
//!
//! The parts run independently, so the caller must check that those of a read saw one state. It runs a write as
//! a transaction instead, wherever the keyspace has those.

use std::collections::BTreeMap;

use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;

use super::Invocation;
use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};

/// The same text as in Redis. Cluster clients match on the error code in front of it.
pub(crate) const CROSS_SLOT: &str = "Keys in request don't hash to the same slot";

/// How a command is routed to shards.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Split {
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
pub(crate) struct Part {
    /// The target shard.
    pub shard: u32,
    /// The command, restricted to this shard's keys in their original order.
    pub command: OwnedCommand,
}

/// How the replies of the parts are merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Merges arrays into one. Holds, for each part, the positions of its elements in the result.
    Gather(Vec<Vec<u32>>),
    /// Adds up integer replies.
    Sum,
    /// Replies `OK` if every part replied `OK`.
    AllOk,
}

/// The kind of `Plan` that a row has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Merge {
    Gather,
    Sum,
    AllOk,
}

impl Invocation<'_> {
    /// Splits the command by shard. `shard_of` must return the same shard for a key throughout the call.
    #[inline]
    pub(crate) fn split(&self, shard_of: impl Fn(&[u8]) -> u32) -> Split {
        match self.only_key() {
            Some(key) => Split::One { shard: shard_of(key) },
            None => self.split_keys(shard_of),
        }
    }

    #[inline(never)]
    fn split_keys(&self, shard_of: impl Fn(&[u8]) -> u32) -> Split {
        let mut shards = self.keys().map(shard_of);
        let Some(first) = shards.next() else { return Split::NoKeys };
        let others = Vec::from_iter(shards);
        if others.iter().all(|shard| *shard == first) {
            return Split::One { shard: first };
        }
        let Some(merge) = self.merge() else {
            return Split::Refused(ErrorKind::CrossSlot.reply(CROSS_SLOT));
        };
        let mut by_shard = BTreeMap::<u32, Vec<u32>>::new();
        for (position, shard) in (0..).zip([first].into_iter().chain(others)) {
            by_shard.entry(shard).or_default().push(position);
        }
        let mut by_shard = Vec::from_iter(by_shard);
        by_shard.sort_by_key(|(_, positions)| positions[0]);
        let part = |(shard, positions): &(u32, Vec<u32>)| Part {
            shard: *shard,
            command: self.part(positions),
        };
        let parts = by_shard.iter().map(part).collect();
        let plan = match merge {
            Merge::Gather => {
                Plan::Gather(by_shard.into_iter().map(|(_, positions)| positions).collect())
            }
            Merge::Sum => Plan::Sum,
            Merge::AllOk => Plan::AllOk,
        };
        Split::Many { parts, plan }
    }

    /// Returns the command with only the keys at these positions, and their values.
    fn part(&self, positions: &[u32]) -> OwnedCommand {
        let step = self.row.spec().keys.step;
        let of_key =
            |at: &u32| self.arguments.skip(1 + at * u32::from(step)).iter().take(step.into());
        let name = self.arguments.get(0).into_iter();
        OwnedCommand::of(&Vec::from_iter(name.chain(positions.iter().flat_map(of_key))))
    }
}

/// Merges the replies to a `Split::Many`. `replies` must be in the order of the parts. If any part
/// failed, returns the first error, although the other parts may have taken effect.
///
/// # Panics
/// If the plan is `Gather` and the number of replies differs from the number of parts.
pub(crate) fn merge(plan: &Plan, replies: Vec<Reply>) -> Reply {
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
