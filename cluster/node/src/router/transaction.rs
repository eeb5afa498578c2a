//! Routes a transaction: finds the hash slots of its keys, or splits it by shard.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::dispatch::check_limits;
use crate::command::Invocation;
use crate::command::scatter::{Part, Plan, Split};

/// The commands of a transaction for each shard, in their original order.
pub(crate) type Parts = BTreeMap<u32, Vec<OwnedCommand>>;

/// For each command of a split transaction: its shards, and how to merge their replies.
pub(crate) struct Layout(Vec<(Vec<u32>, Option<Plan>)>);

/// Returns the hash slots of a transaction's keys. Fails if a command is not allowed in one.
pub(crate) fn slots_of(
    commands: &[OwnedCommand],
    watches: &[(Bytes, u64)],
    argument_size_max: usize,
) -> Result<BTreeSet<u16>, Reply> {
    let mut slots: BTreeSet<u16> = watches.iter().map(|(key, _)| slots::slot(key)).collect();
    for owned in commands {
        let arguments = owned.arguments();
        let command =
            Invocation::parse(&arguments).map_err(|error| Reply::error(error.to_string()))?;
        if command.over_all_keys().is_some() {
            return Err(not_routable());
        }
        check_limits(&arguments, argument_size_max)?;
        slots.extend(command.key_slots());
    }
    Ok(slots)
}

/// Splits a transaction by shard. Fails if a command that must be atomic has keys in several.
pub(crate) fn split(
    commands: &[OwnedCommand],
    shard_of: impl Fn(&[u8]) -> u32,
) -> Result<(Parts, Layout), Reply> {
    let (mut by_shard, mut layout) = (Parts::new(), Vec::with_capacity(commands.len()));
    for owned in commands {
        let arguments = owned.arguments();
        let command =
            Invocation::parse(&arguments).map_err(|error| Reply::error(error.to_string()))?;
        let (parts, plan) = match command.split(&shard_of) {
            Split::One { shard } => (vec![Part { shard, command: owned.clone() }], None),
            Split::Many { parts, plan } => (parts, Some(plan)),
            Split::Refused(error) => return Err(error),
            Split::NoKeys => return Err(not_routable()),
        };
        layout.push((parts.iter().map(|part| part.shard).collect(), plan));
        for Part { shard, command } in parts {
            by_shard.entry(shard).or_default().push(command);
        }
    }
    Ok((by_shard, Layout(layout)))
}

impl Layout {
    /// Builds the reply to `EXEC` from each shard's array of replies. `merge` combines the replies to
    /// the parts of one command.
    pub(crate) fn assemble(
        &self,
        replies: impl Iterator<Item = (u32, Reply)>,
        merge: impl Fn(&Plan, Vec<Reply>) -> Reply,
    ) -> Reply {
        let mut replies = BTreeMap::from_iter(replies.filter_map(|(shard, reply)| match reply {
            Reply::Array(replies) => Some((shard, replies.into_iter())),
            _ => None,
        }));
        let assembled = self.0.iter().map(|(shards, plan)| {
            let mut parts = shards.iter().map(|shard| replies.get_mut(shard)?.next());
            match plan {
                Some(plan) => Some(merge(plan, parts.collect::<Option<_>>()?)),
                None => parts.next()?,
            }
        });
        match assembled.collect() {
            Some(replies) => Reply::Array(replies),
            None => ErrorKind::InvalidPeerReply.reply("an invalid reply to a transaction"),
        }
    }
}

fn not_routable() -> Reply {
    Reply::error("ERR a command over all keys cannot be part of a transaction")
}
