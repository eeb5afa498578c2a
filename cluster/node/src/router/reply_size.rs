//! Estimates reply sizes, so that the gateway and the forward server can reserve buffer space
//! before a command runs.

use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_engine::store::Value;

use crate::cache::LocalCache;
use crate::command::properties::RETURNS_PAGE;
use crate::command::string_pages::ENCODED_PAGE_SIZE_MAX;
use crate::command::{AllKeys, Invocation, Statement};
use crate::context::{NodeContext, Shards, keyspace_of};
use crate::evaluation::REPLY_SIZE_MAX;
use crate::placement::{Placement, Route};
use crate::replication::Groups;
use crate::state_machine::{PAGE_SIZE_MAX, string_size};
use crate::storage::Storage;
use crate::task::{Request, Task};
use crate::types::collection;

/// Estimates the size of a reply before the command runs.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ReplySizes {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    cache: Rc<LocalCache>,
}

impl ReplySizes {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        cache: &Rc<LocalCache>,
    ) -> Rc<ReplySizes> {
        Rc::new(ReplySizes {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            cache: Rc::clone(cache),
        })
    }

    /// Returns an upper estimate of the size of a command's reply, in bytes. Costs one lookup for
    /// each key of a command that returns values.
    ///
    /// A value that this node has no replica of counts with the maximum size. Values that must be
    /// read from the cache's disk tier count even if they are not returned.
    pub(crate) fn reply_size(&self, route: Route, command: &Invocation<'_>) -> usize {
        match command.over_all_keys() {
            Some(AllKeys::Keys { .. }) => return REPLY_SIZE_MAX,
            Some(AllKeys::KeyRange(_)) => return PAGE_SIZE_MAX,
            _ => (),
        }
        // The size of the whole strings could need all reply space. Requests that wait for the
        // coordinator's keys hold some of that space, so the page would wait for them in turn.
        if command.has(RETURNS_PAGE) {
            return ENCODED_PAGE_SIZE_MAX;
        }
        if !command.returns_values() {
            return if route == Route::Cache { self.cache.disk_read_size(command) } else { 0 };
        }
        match (route, command.returned_count()) {
            (Route::Consensus(shards), Some(count)) if !shards.are_ranges() => {
                values_size(command.keys(), |key| self.elements_size(shards, key, count))
            }
            (Route::Cache, count) => {
                values_size(command.keys(), |key| self.cache.value_size(key, count))
            }
            _ => values_size(command.keys(), |key| self.value_size(route, key)),
        }
    }

    /// Like `value_size`, for this many elements of a collection that may have chunks.
    fn elements_size(&self, shards: Shards, key: &[u8], count: usize) -> Option<usize> {
        let store = self.storage.stores().get(shards.store());
        let slot = slots::slot(key);
        if !store.value_type(slot, key).has_chunks() {
            return self.stored_size(shards, key);
        }
        let size = match store.peek_unspilled(slot, key)?.value {
            Value::Memory(root) => collection::reply_size_max(root, count)?,
            Value::Log(..) => count.saturating_mul(VALUE_SIZE_MAX),
        };
        Some(size.min(REPLY_SIZE_MAX))
    }

    /// Like `reply_size`, for a command or a transaction in a consensus group.
    pub(crate) fn of_request(&self, request: &Request) -> usize {
        let route = Route::Consensus(self.context.shards(keyspace_of(request.group)));
        let size_of = |statement: &Statement| match statement {
            Statement::Command(command) => self.reply_size(route, &command.borrowed()),
            Statement::Script(_) => {
                values_size(statement.keys(), |key| self.value_size(route, key))
            }
            Statement::Token(_) | Statement::Time | Statement::Origin(_) => 0,
        };
        match &request.task {
            Task::Command(command) => self.reply_size(route, &command.borrowed()),
            Task::Transaction(transaction) => transaction.statements.iter().map(size_of).sum(),
            _ => 0,
        }
    }

    /// Returns the size of a key's value, or an upper bound if the key is spilled. Returns `None`
    /// if this node has no replica of the key.
    pub(super) fn value_size(&self, route: Route, key: &[u8]) -> Option<usize> {
        let shards = match route {
            Route::Consensus(ranges) if ranges.are_ranges() => {
                let map = self.placement.map();
                let found = map.catalog().get(ranges.keyspace)?.find_range(|start| start <= key);
                let (shard, range) = found?;
                let size_in = |it| self.stored_size(Shards::one_range(ranges.keyspace, it), key);
                let source = range.source.filter(|_| range.is_filling);
                return Some(size_in(shard)?.max(source.map_or(Some(0), size_in)?));
            }
            Route::Consensus(shards) => shards,
            Route::Cache => return self.cache.value_size(key, None),
            Route::Local(_) | Route::PrimaryReplica(_) | Route::MultiMaster(_) => return None,
        };
        self.stored_size(shards, key)
    }

    fn stored_size(&self, shards: Shards, key: &[u8]) -> Option<usize> {
        let slot = slots::slot(key);
        let store = self.storage.stores().get(shards.store());
        let size_of = |(found, value_type)| string_size(&found, value_type) as u32;
        let found = store.peek_unspilled_typed(slot, key).map(size_of).or_else(|| {
            store.spilled_at(slot, store.rank(key)).map(|spilled| spilled.value_size_max).max()
        });
        let found = found.map(|size| size as usize);
        found.or_else(|| self.has_replica(shards.group_of(slot)).then_some(0))
    }

    /// A voter that waits for its copy of the shard cannot tell that a key does not exist.
    fn has_replica(&self, number: u32) -> bool {
        self.placement.is_voter(number) && !self.groups.get(number).awaits_keys()
    }
}

/// Returns an upper bound on the size of a command's values in its reply. `size_of` returns `None`
/// for a value of unknown size.
pub(crate) fn values_size<'a>(
    keys: impl Iterator<Item = &'a [u8]>,
    size_of: impl Fn(&[u8]) -> Option<usize>,
) -> usize {
    let sizes = keys.map(|key| size_of(key).unwrap_or(VALUE_SIZE_MAX));
    sizes.sum::<usize>().min(REPLY_SIZE_MAX)
}

#[cfg(test)]
mod tests;
