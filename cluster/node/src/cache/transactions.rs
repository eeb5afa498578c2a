//! Runs a transaction in memory. Its writes are applied together, after the last statement.

use evenkeel_core::placement::slots;
use evenkeel_engine::flash::KeyHash;
use evenkeel_engine::store::Store;
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use super::disk_tier::fetched::FetchedValues;
use super::table_writes::{TableListener, TableWrites};
use super::writes::fit_in_place;
use super::{LocalCache, not_in_memory};
use crate::command::transaction::{Destination, Effects, Environment, StoredKeys, Transaction};
use crate::evaluation::{Update, Write};
use crate::state_machine::ShardKeys;

/// The part of a keyspace in which a transaction runs.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) has_key: &'a dyn Fn(&[u8]) -> bool,
    /// The transaction's watch tokens differ from those of the store in these bits.
    pub(crate) token_mask: u64,
    /// Is called before a flush takes effect. `None` unless the scope has all keys of the keyspace.
    pub(crate) on_flush: Option<&'a dyn Fn()>,
}

impl Scope<'_> {
    pub(super) const ALL: Scope<'static> =
        Scope { has_key: &|_| true, token_mask: 0, on_flush: Some(&|| ()) };
}

impl LocalCache {
    /// Runs a transaction that needs nothing of the disk tier.
    pub(crate) fn run_transaction(
        &self,
        transaction: &Transaction,
        scope: Scope<'_>,
        listener: &mut TableListener<'_>,
    ) -> (Reply, Effects) {
        let evaluated =
            self.evaluate_transaction(transaction, scope, &FetchedValues::default(), &|_| false);
        self.commit(transaction, scope, evaluated, listener)
    }

    pub(super) fn evaluate_transaction(
        &self,
        transaction: &Transaction,
        scope: Scope<'_>,
        fetched: &FetchedValues,
        is_unread: &dyn Fn(&[u8]) -> bool,
    ) -> (Reply, Effects) {
        let mut watches = transaction.watches.iter();
        if watches.any(|(key, token)| self.watch_token(key) ^ scope.token_mask != *token) {
            return (Reply::NullArray, Effects::default());
        }
        let store = self.store();
        let now_ms = self.context.wall_ms();
        let time_ms = || now_ms;
        let keys = ShardKeys::new(&store, None, &time_ms);
        let has_all_keys = scope.on_flush.is_some() && !self.has_disk_tier();
        let (reply, effects) = transaction.evaluate(&Environment {
            view: &self.view(&store, fetched),
            destination: Destination::Memory { budget: store.memory_bytes_max() },
            is_in_shard: scope.has_key,
            is_unread,
            stored_keys: has_all_keys.then_some(&keys as &dyn StoredKeys),
            subscriptions: self.feed.broker(),
            wants_changes: self.feed.is_wanted(),
            now_ms,
            time_us: &|| self.context.script_clock().next_us(now_ms),
        });
        match effects.missing.is_empty() {
            true => (reply, effects),
            false => (not_in_memory(), Effects::default()),
        }
    }

    /// Applies the effects in the same way as `execute_in_memory` does for one command.
    pub(super) fn commit(
        &self,
        transaction: &Transaction,
        scope: Scope<'_>,
        (mut reply, mut effects): (Reply, Effects),
        listener: &mut TableListener<'_>,
    ) -> (Reply, Effects) {
        let absent = effects.keys.iter().filter(|(_, it)| it.version_read == Some(0));
        for (key, state) in absent {
            self.disk_tier.record_change(key);
            if state.is_used {
                // The lookup below follows the writes, which may have created the key.
                self.store_mut().assume_miss(slots::slot(key), key);
            }
        }
        if let Err(refusal) = self.apply_effects(&mut effects, scope, listener) {
            effects.roll_back();
            return (refusal, effects);
        }
        self.end_leases(effects.targets());
        self.feed.report(self.number, &effects.changes);
        transaction.fill_in_tokens(&mut reply, |key| self.watch_token(key) ^ scope.token_mask);
        let store = &mut *self.store_mut();
        for (key, _) in effects.keys.iter().filter(|(_, it)| it.is_used) {
            store.record_read(store.look_up(slots::slot(key), key));
        }
        (reply, effects)
    }

    fn apply_effects(
        &self,
        effects: &mut Effects,
        scope: Scope<'_>,
        listener: &mut TableListener<'_>,
    ) -> Result<(), Reply> {
        let writes = Vec::from_iter(effects.writes());
        let mut writes = Vec::from_iter(writes.iter().map(Write::borrowed));
        let key_count = writes.len();
        writes.extend(effects.take_table_writes());
        let tables = TableWrites::of(&writes);
        if effects.is_flushed {
            self.check_space_after_flush(&mut self.store_mut(), &writes, &tables)?;
            scope.on_flush.expect("only a scope with all keys can flush")();
            self.clear_memory();
        } else {
            self.check_all(&mut self.store_mut(), (&writes, &tables), effects.may_add)?;
        }
        let store = &mut *self.store_mut();
        // The order of the commands decides which keys are evicted.
        writes[..key_count].sort_by_cached_key(|write| effects.keys[&*write.key].position);
        self.apply_writes(store, &writes, None, (tables, listener), || {
            effects.targets().map(KeyHash::of).collect()
        });
        reclaim_excess(store);
        Ok(())
    }

    /// Fails with the error reply unless the writes of a transaction across shards fit into the budget.
    pub(crate) fn check_prepared(&self, writes: &[Update<'_>], may_add: bool) -> Result<(), Reply> {
        self.check_all(&mut self.store_mut(), (writes, &TableWrites::of(writes)), may_add)
    }

    /// Applies such writes, even if they no longer fit.
    pub(crate) fn apply_prepared(
        &self,
        writes: Vec<Update<'_>>,
        changes: &[Change],
        listener: &mut TableListener<'_>,
    ) {
        let store = &mut *self.store_mut();
        let tables = TableWrites::of(&writes);
        for write in tables.apply(store, &writes, listener) {
            self.apply_write(store, slots::slot(&write.key), write);
        }
        tables.finish(store);
        reclaim_excess(store);
        self.feed.report(self.number, changes);
    }

    fn check_all(
        &self,
        store: &mut Store,
        (writes, tables): (&[Update<'_>], &TableWrites),
        may_add: bool,
    ) -> Result<(), Reply> {
        match self.check_space(store, writes, tables, || may_add) {
            Err(_) if fit_in_place(store, writes, tables) => Ok(()),
            result => result,
        }
    }
}

fn reclaim_excess(store: &mut Store) {
    if let Some(free @ ..0) = store.bytes_free() {
        store.reclaim(-free as u64);
    }
}
