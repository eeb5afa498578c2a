//! Divides a keyspace's memory budget among the stores of its ranges.

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_engine::store::Store;

use super::Storage;

/// This fraction of the budget is divided evenly, so that a small range can cache its values.
const EVEN_DIVISOR: u64 = 8;

impl Storage {
    /// Gives each range a share in proportion to its data on this node. What the keys of one range
    /// need beyond its share is taken from the values of the others.
    pub(crate) fn share_range_budgets(&self) {
        for ranges in self.context.keyspaces().into_iter().filter(|it| it.are_ranges()) {
            let Some(budget) = self.budget_of_ranges(ranges.keyspace) else { continue };
            let stores = || ranges.by_store().map(|it| self.stores.get_mut(it.store()));
            let excess = stores().map(|it| it.bytes_used().saturating_sub(it.enforced_bytes_max()));
            let budget = budget.saturating_sub(excess.sum());
            let even = budget / EVEN_DIVISOR;
            let weight = |store: &Store| u128::from(store.ordered_data_bytes()) + 1;
            let total: u128 = stores().map(|it| weight(&it)).sum();
            for mut store in stores() {
                let share = (u128::from(budget - even) * weight(&store) / total) as u64;
                store.resize(share + even / u64::from(ranges.count));
            }
        }
    }

    /// Returns the memory that a keyspace uses on this node, and its budget. A range counts only if
    /// it has no more values to evict.
    pub(crate) fn memory_use(&self, keyspace: KeyspaceId) -> (u64, u64) {
        let shards = self.context.shards(keyspace);
        if !shards.are_ranges() {
            let store = self.stores.get(keyspace);
            // A store that is shrinking to a lower budget still has values to evict.
            return (needed_bytes(&store), store.enforced_bytes_max());
        }
        let stores = shards.by_store().map(|it| self.stores.get(it.store()));
        let Some(budget) = self.budget_of_ranges(keyspace) else {
            let uses = stores.map(|it| (needed_bytes(&it), it.enforced_bytes_max()));
            return uses.max_by_key(|(used, max)| (max < used, *used)).unwrap_or_default();
        };
        let full = stores.filter(|it| it.enforced_bytes_max() < needed_bytes(it));
        (full.map(|it| needed_bytes(&it)).sum(), budget)
    }

    /// Returns `None` if the memory pool treats each range like a keyspace.
    pub(crate) fn budget_of_ranges(&self, keyspace: KeyspaceId) -> Option<u64> {
        let table = self.context.settings();
        let settings = table.of(keyspace);
        match table.pool_bytes() {
            Some(pool) => settings.budget.filter(|budget| *budget < pool),
            None => Some(table.memory_bytes_max(&settings)),
        }
    }
}

/// Returns the memory of a store, without an excess that its next write removes by evicting values. A checkpoint, for
/// one, makes the store grow without a write.
fn needed_bytes(store: &Store) -> u64 {
    let used_bytes = store.bytes_used();
    let bytes_max = store.enforced_bytes_max();
    if used_bytes <= bytes_max {
        return used_bytes;
    }
    bytes_max.max(used_bytes - store.usage().evictable_bytes)
}
