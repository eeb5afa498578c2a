//! Finds the hash slots of a transaction.

use std::collections::BTreeSet;

use evenkeel_core::placement::slots;
use evenkeel_wire::reply::Reply;

use super::dispatch::check_limits;
use crate::command::Statement;
use crate::command::transaction::Transaction;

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
