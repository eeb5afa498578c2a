//! Routes a transaction: finds the hash slots of its keys, or splits it by shard.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::slots;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::dispatch::check_limits;
use crate::command::Statement;
use crate::command::scatter::{CROSS_SLOT, Part, Plan, Split};
use crate::command::transaction::Transaction;

/// The commands of a transaction for each shard, in their original order.
pub(crate) type Parts = BTreeMap<u32, Vec<Statement>>;

/// For each command of a split transaction: its shards, and how to merge their replies.
pub(crate) struct Layout(Vec<(Vec<u32>, Option<Plan>)>);

/// Returns the hash slots of a transaction's keys. Fails if an argument is too large.
pub(crate) fn slots_of(
    transaction: &Transaction,
    argument_size_max: usize,
) -> Result<BTreeSet<u16>, Reply> {
    check_limits(transaction.statements.iter().flat_map(Statement::sizes), argument_size_max)?;
    // A command over all keys is in a keyspace with one shard, to which any hash slot leads.
    Ok(transaction
        .keys()
        .map(slots::slot)
        .chain(transaction.covers_all_keys().then_some(0))
        .collect())
}

/// Splits a transaction by shard. Fails if a statement that must be atomic has keys in several.
pub(crate) fn split(
    statements: Vec<Statement>,
    shard_of: impl Fn(&[u8]) -> u32,
) -> Result<(Parts, Layout), Reply> {
    let mut by_shard = Parts::new();
    let mut layout = Vec::with_capacity(statements.len());
    let first = statements.iter().flat_map(Statement::keys).next().map(&shard_of);
    for statement in statements {
        let mut shards = Vec::from_iter(statement.keys().map(&shard_of));
        shards.dedup();
        shards.extend(first.filter(|_| shards.is_empty()));
        if let [shard] = shards[..] {
            layout.push((shards, None));
            by_shard.entry(shard).or_default().push(statement);
        } else if let Some(whole) = statement.command()
            && let Split::Many { parts, plan } = whole.split(&shard_of)
        {
            layout.push((parts.iter().map(|part| part.shard).collect(), Some(plan)));
            for Part { shard, command } in parts {
                by_shard
                    .entry(shard)
                    .or_default()
                    .push(Statement::Command(whole.with_arguments(command)));
            }
        } else {
            return Err(ErrorKind::CrossSlot.reply(CROSS_SLOT));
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
