//! Keyspaces in memory, with no log: the built-in `cache`, and those of the catalog (`keyspaces`).
//! A `LocalCache` knows nothing of other nodes; `primary_replica` uses one for its shards.
//!
//! Commands run synchronously, unless they need the optional disk tier (`disk_tier`), which keeps
//! evicted values on SSD, or are long and must wait for their turn.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId};
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::KeyHash;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{
    ChunkTable, Found, Removal, RemovalListener, Store, StoreOptions, Tier, Value,
};
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

pub(crate) use self::all_keys::no_key_range_error;
use self::disk_tier::fetched::FetchedValues;
use self::disk_tier::{DiskTier, access};
pub(crate) use self::keyspaces::MemoryKeyspaces;
use crate::api::{KEYSPACE_CACHE, KEYSPACE_NAMES, NodeStatus};
use crate::command::Invocation;
use crate::context::{KeyspaceSettings, NodeContext, TtlSettings};
use crate::diagnostics::observe::digest;
use crate::evaluation::events::Event;
use crate::evaluation::{Chunking, Done, REPLY_SIZE_MAX, hidden_keys};
use crate::leases::Leases;
use crate::long_work;
use crate::pubsub::ChangeFeed;
use crate::request::pipeline::{Entry, Kind, PipelineOrder, Slots};

use self::table_writes::TableWrites;
pub(crate) use self::table_writes::{TableListener, edit_table};
pub(crate) use self::transactions::Scope;
use self::view::CacheView;
use crate::state_machine::{ABSENT, is_expired, string_size, touch_keys};
use crate::types::collection::{large_string, reply_size_max};

mod all_keys;
mod disk_tier;
mod keyspaces;
mod leases;
mod saved_keys;
mod table_writes;
mod transactions;
mod view;
mod writes;

/// Maximum number of expired keys removed per call, a few milliseconds of work.
const EXPIRED_COUNT_MAX: usize = 2000;

/// The keys of one in-memory keyspace on this node.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct LocalCache {
    context: Rc<NodeContext>,
    origin: Origin,
    number: u8,
    feed: Rc<ChangeFeed>,
    /// See `limit_expiry`.
    expiry_limit_ms: Cell<Option<u64>>,
    /// The memory pool may soon evict keys, however far the store is from its budget.
    is_pool_short: Cell<bool>,
    /// The keys are from the save file, and a `FLUSHALL` may have removed them since.
    is_unconfirmed: Cell<bool>,
    store: RefCell<Store>,
    leases: RefCell<Leases>,
    /// The version of the latest write.
    last_version: Cell<u64>,
    /// The size of the largest value that was ever stored or forwarded.
    value_size_max: Cell<usize>,
    disk_tier: Rc<DiskTier>,
}

/// Where a keyspace's settings come from.
#[derive(evenkeel_derive::Tables)]
enum Origin {
    /// The configuration of the node with this name. This is the keyspace `cache`.
    Configuration { node: String },
    Catalog {
        id: KeyspaceId,
        name: String,
        /// A copy, which saves each write a lookup.
        ttls: Cell<TtlSettings>,
    },
}

impl LocalCache {
    /// Creates the keyspace `cache`.
    pub(crate) fn new(context: &Rc<NodeContext>, feed: &Rc<ChangeFeed>) -> Rc<LocalCache> {
        let origin = Origin::Configuration { node: context.config().name.clone() };
        LocalCache::with_settings(
            context,
            KEYSPACE_CACHE,
            origin,
            context.settings().built_in(KEYSPACE_CACHE),
            feed,
        )
    }

    /// Creates the store of a keyspace of the catalog.
    fn of_catalog(
        context: &Rc<NodeContext>,
        entry: &KeyspaceEntry,
        feed: &Rc<ChangeFeed>,
    ) -> Rc<LocalCache> {
        let settings = KeyspaceSettings::of(entry);
        let origin = Origin::Catalog {
            id: entry.id,
            name: entry.name.clone(),
            ttls: Cell::new(settings.ttls),
        };
        LocalCache::with_settings(context, entry.number, origin, settings, feed)
    }

    fn with_settings(
        context: &Rc<NodeContext>,
        number: u8,
        origin: Origin,
        settings: KeyspaceSettings,
        feed: &Rc<ChangeFeed>,
    ) -> Rc<LocalCache> {
        let mut store = new_store(context, &settings);
        let disk_tier = Rc::default();
        store.set_removal_listener(removal_listener(
            number,
            Rc::clone(feed),
            Rc::clone(&disk_tier),
        ));
        Rc::new(LocalCache {
            context: Rc::clone(context),
            origin,
            number,
            feed: Rc::clone(feed),

            expiry_limit_ms: Cell::default(),
            is_pool_short: Cell::default(),
            is_unconfirmed: Cell::default(),
            store: RefCell::new(store),
            leases: RefCell::default(),
            last_version: Cell::default(),
            value_size_max: Cell::default(),
            disk_tier,
        })
    }

    /// Adopts the current settings of the keyspace.
    pub(crate) fn apply_settings(&self) {
        let settings = self.settings();
        if let Origin::Catalog { ttls, .. } = &self.origin {
            ttls.set(settings.ttls);
        }
        self.context.settings().apply(&settings, &mut self.store_mut());
    }

    pub(crate) fn settings(&self) -> KeyspaceSettings {
        match &self.origin {
            Origin::Configuration { .. } => self.context.settings().built_in(KEYSPACE_CACHE),
            Origin::Catalog { id, .. } => self.context.settings().of(*id),
        }
    }

    #[inline]
    pub(crate) fn is_pool_short(&self) -> bool {
        self.is_pool_short.get()
    }

    pub(crate) fn set_pool_short(&self, is_short: bool) {
        self.is_pool_short.set(is_short);
    }

    pub(crate) fn name(&self) -> &str {
        match &self.origin {
            Origin::Configuration { .. } => KEYSPACE_NAMES[usize::from(KEYSPACE_CACHE)],
            Origin::Catalog { name, .. } => name,
        }
    }

    /// Fast path for `GET`: passes the value to `take` without building a `Reply`. Returns `None`
    /// if the caller must use `execute_command`.
    pub(crate) fn cache_get<T>(
        &self,
        slot: u16,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.discard_unconfirmed();
        if self.disk_tier.blocks_read(order) {
            return None;
        }
        match get_unexpired(&self.context, &mut self.store_mut(), slot, key)? {
            None if self.disk_tier.has(key) => None,
            value => Some(take(value)),
        }
    }

    /// Fast path for a `SET` without options. Returns `false` if nothing was written and the caller
    /// must use `execute_command`.
    pub(crate) fn cache_set(
        &self,
        slot: u16,
        key: &[u8],
        value: &[u8],
        order: &PipelineOrder,
    ) -> bool {
        self.discard_unconfirmed();
        let is_accepted = self.accepts(key, value) && !self.disk_tier.blocks_write(key, order);
        if is_accepted {
            self.disk_tier.record_change(key);
            self.end_leases([key]);
            self.put(slot, key, value, 0);
        }
        is_accepted
    }

    /// Like `cache_get`, for a primary.
    #[inline]
    pub(crate) fn get<T>(
        &self,
        slot: u16,
        key: &[u8],
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        get_unexpired(&self.context, &mut self.store_mut(), slot, key).map(take)
    }

    /// Like `cache_set`, for a primary.
    #[inline]
    pub(crate) fn set(&self, slot: u16, key: &[u8], value: &[u8]) -> bool {
        let is_accepted = self.accepts(key, value);
        if is_accepted {
            self.end_leases([key]);
            self.put(slot, key, value, 0);
        }
        is_accepted
    }

    /// Stores a key in memory. If it does not fit, its old value is removed.
    #[inline]
    pub(crate) fn put(&self, slot: u16, key: &[u8], value: &[u8], expires_at_ms: u64) {
        self.store_mut().put(
            slot,
            key,
            value,
            self.record_put((value, ValueType::STRING)),
            expires_at_ms,
            None,
        );
    }

    /// Like `put`, for a replica: a key that must not be evicted is stored even beyond the budget.
    /// Returns `false` if that failed; see `Store::put_beyond_budget`.
    #[inline]
    pub(crate) fn put_copy(
        &self,
        slot: u16,
        key: &[u8],
        value: (&[u8], ValueType),
        expires_at_ms: u64,
    ) -> bool {
        let mut store = self.store_mut();
        store.assume_miss(slot, key);
        store.put_beyond_budget(slot, key, value, self.record_put(value), expires_at_ms)
    }

    /// Executes a command that needs nothing of the disk tier.
    pub(crate) fn execute_now(
        &self,
        command: &Invocation<'_>,
        listener: &mut TableListener<'_>,
    ) -> Reply {
        self.execute_in_memory(command, &FetchedValues::default(), listener)
    }

    #[inline]
    pub(crate) fn record_value_size(&self, size: usize) {
        self.value_size_max.update(|known| known.max(size.min(VALUE_SIZE_MAX)));
    }

    /// Returns the time by which the keys expire.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.context.wall_ms()
    }

    pub(crate) fn value_size_max(&self) -> usize {
        self.value_size_max.get()
    }

    /// Returns the version of the latest write.
    pub(crate) fn last_version(&self) -> u64 {
        self.last_version.get()
    }

    /// Returns whether a `SET` can take the fast path.
    #[inline]
    fn accepts(&self, key: &[u8], value: &[u8]) -> bool {
        !self.feed.is_wanted()
            && self.ttls().default_ms == 0
            && key.len() <= KEY_SIZE_MAX
            && !hidden_keys::is_hidden(key)
            && value.len() <= VALUE_SIZE_MAX
            && self.store().fits(key.len(), value.len())
    }

    /// Returns the token that `WATCH` stores for a key. For an existing key it is the key's
    /// version. For an absent key it is the removal counter of its hash slot, so that a key which is
    /// created and deleted in between counts as changed.
    ///
    /// The store keeps only 32 bits of a version, so a key's token also changes after every 2^32
    /// writes to the keyspace. A changed key never gets an earlier token again.
    fn watch_token(&self, key: &[u8]) -> u64 {
        let now_ms = self.context.wall_ms();
        let store = self.store();
        let slot = slots::slot(key);
        match store.peek(slot, key) {
            Some(found) if is_expired(found.expires_at_ms, now_ms) => ABSENT | found.version,
            Some(found) => {
                let latest = self.last_version.get();
                let writes_since = (latest as u32).wrapping_sub(found.version as u32);
                latest.wrapping_sub(writes_since.into()) & !ABSENT
            }
            None => ABSENT | store.removal_counter(slot),
        }
    }

    /// Returns the token for a new `WATCH`. Removes the key first if it has expired, because its later
    /// removal would count as a change.
    pub(crate) fn watch(&self, key: &[u8]) -> u64 {
        remove_if_expired(&mut self.store_mut(), key, self.context.wall_ms());
        self.watch_token(key)
    }

    /// Returns the token of each key for `WATCH`, after the connection's earlier writes.
    pub(crate) async fn watch_keys(
        self: &Rc<Self>,
        keys: &[Bytes],
        order: &PipelineOrder,
    ) -> Vec<u64> {
        self.discard_unconfirmed();
        let _permit = match order.enter(Kind::Read, Slots::None) {
            Entry::Later(receiver) => receiver.await.ok(),
            Entry::Now(permit) => Some(permit),
        };
        let mut tokens = Vec::with_capacity(keys.len());
        for key in keys {
            self.promote_for_watch(key).await;
            tokens.push(self.watch(key));
        }
        tokens
    }

    /// Removes a batch of expired keys. Returns whether more may remain.
    pub(crate) fn expire_keys(&self) -> bool {
        let now_ms = self.context.wall_ms().min(self.expiry_limit_ms.get().unwrap_or(u64::MAX));
        let has_more = self.store_mut().expire(now_ms, EXPIRED_COUNT_MAX) == EXPIRED_COUNT_MAX;
        if !has_more {
            self.feed.record_sweep(self.number, now_ms);
        }
        self.expire_leases(EXPIRED_COUNT_MAX) || has_more
    }

    /// Keeps `expire_keys` from removing keys that expire after this time. A transaction may be renewing them.
    pub(crate) fn limit_expiry(&self, limit_ms: Option<u64>) {
        self.expiry_limit_ms.set(limit_ms);
    }

    #[inline]
    pub(crate) fn ttls(&self) -> TtlSettings {
        match &self.origin {
            Origin::Configuration { .. } => self.context.settings().built_in(KEYSPACE_CACHE).ttls,
            Origin::Catalog { ttls, .. } => ttls.get(),
        }
    }

    pub(crate) fn store(&self) -> Ref<'_, Store> {
        self.store.borrow()
    }

    pub(crate) fn store_mut(&self) -> RefMut<'_, Store> {
        self.store.borrow_mut()
    }

    /// Returns the size of a key's value, 0 if the key is absent, or `None` if it may be on disk
    /// only. Of a large collection, only `count` elements are counted.
    pub(crate) fn value_size(&self, key: &[u8], count: Option<usize>) -> Option<usize> {
        self.value_size_in_slot(slots::slot(key), key, count)
    }

    pub(crate) fn value_size_in_slot(
        &self,
        slot: u16,
        key: &[u8],
        count: Option<usize>,
    ) -> Option<usize> {
        let size_of = |(found, value_type): (Found<'_>, ValueType)| match found.value {
            Value::Memory(root)
                if value_type.has_chunks() && value_type != large_string::VALUE_TYPE =>
            {
                let size =
                    count.and_then(|count| reply_size_max(root, count)).unwrap_or(VALUE_SIZE_MAX);
                let table = self.store().table_of(slot, key).map_or(0, ChunkTable::bytes);
                size.min(table as usize).min(REPLY_SIZE_MAX)
            }
            _ => string_size(&found, value_type),
        };
        let found = self.store().peek_typed(slot, key).map(size_of);
        found.or_else(|| (!self.disk_tier.has(key)).then_some(0))
    }

    /// Returns an upper bound on the bytes that a command reads from the disk tier, even if its
    /// reply contains no value.
    pub(crate) fn disk_read_size(&self, command: &Invocation<'_>) -> usize {
        if !access::inspects(command) {
            return 0;
        }
        let is_on_disk = |key: &&[u8]| self.value_size(key, None).is_none();
        REPLY_SIZE_MAX.min(command.keys().filter(is_on_disk).count() * VALUE_SIZE_MAX)
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.cache_disk = self.disk_tier.status();
    }

    /// Executes a command on the keys in memory and the values that were fetched for it from disk.
    fn execute_in_memory(
        &self,
        command: &Invocation<'_>,
        fetched: &FetchedValues,
        listener: &mut TableListener<'_>,
    ) -> Reply {
        if command.is_on_leases() {
            return self.execute_on_lease(command, fetched, listener);
        }
        let now_ms = self.context.wall_ms();
        let store = &mut *self.store_mut();
        if let Some(key) = command.as_get()
            && fetched.is_empty()
            && let Some(value) = get_unexpired(&self.context, store, command.slot_of(key), key)
        {
            return value.map_or(Reply::Null, Reply::bulk);
        }

        if let Some(command) = command.over_all_keys() {
            return self.evaluate_on_all_keys(store, command, now_ms);
        }
        let mut view = self.view(store, fetched);
        view.chunking.splices = true;
        let Ok(done) = command.evaluate(&view, now_ms) else {
            return not_in_memory();
        };
        let is_skipped = done.writes.is_empty() && PlantedBug::NoOpKeepsLease.is_planted();
        if self.has_leases() && command.is_write() && !long_work::is_stopped() && !is_skipped {
            self.end_leases(
                command.key_permissions().filter(|it| it.1.may_change()).map(|it| it.0),
            );
        }
        // The client sees these keys as absent, so values that waiting commands have fetched for
        // them must not be promoted later.
        let absent = done.reads.iter().filter(|(_, version)| *version == 0);
        absent.for_each(|(key, _)| self.disk_tier.record_change(key));

        let mut lookup = view.first_lookup.get();
        if !done.writes.is_empty() {
            lookup = None;
            if let Err(refusal) = self.apply_command(store, command, &done, listener) {
                return refusal;
            }
        }

        // Touch after the writes: touching a key can evict it, and the evicted value must be the
        // new one.
        if command.is_use() && fetched.is_empty() {
            touch_keys(store, command, lookup);
        }
        done.reply
    }

    /// Applies the writes of a command, or fails with the reply if they do not fit.
    fn apply_command(
        &self,
        store: &mut Store,
        command: &Invocation<'_>,
        done: &Done<'_>,
        listener: &mut TableListener<'_>,
    ) -> Result<(), Reply> {
        let tables = TableWrites::of(&done.writes);
        self.check_space(store, &done.writes, &tables, || command.may_add(done))?;

        let changes = if self.feed.is_wanted() { done.changes().collect() } else { Vec::new() };
        let hashes = || command.keys().map(KeyHash::of).collect();
        self.apply_writes(store, &done.writes, command.only_slot(), (tables, listener), hashes);
        self.feed.report(self.number, &changes);
        Ok(())
    }

    fn view<'a>(&self, store: &'a Store, fetched: &'a FetchedValues) -> CacheView<'a> {
        let chunking = Chunking::IN_MEMORY;
        CacheView { store, fetched, chunking, ttls: self.ttls(), first_lookup: Cell::new(None) }
    }

    /// Removes all keys from memory. The caller clears the disk tier.
    fn clear_memory(&self) {
        self.store_mut().flush_slots(0..SLOT_COUNT);
        self.record_clear();
    }

    /// Records that all keys, or those of a shard, were deleted.
    pub(crate) fn record_clear(&self) {
        self.end_leases_in(0..SLOT_COUNT);
        self.disk_tier.record_clear();
        self.feed.report(self.number, &[Change::of_all_keys()]);
    }

    /// Returns the version for a new value.
    #[inline]
    fn record_put(&self, (value, value_type): (&[u8], ValueType)) -> u64 {
        self.record_value_size(if value_type.has_chunks() { VALUE_SIZE_MAX } else { value.len() });
        self.next_version()
    }

    fn next_version(&self) -> u64 {
        let version = self.last_version.get() + 1;
        self.last_version.set(version);
        version
    }
}

fn new_store(context: &NodeContext, settings: &KeyspaceSettings) -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: context.settings().memory_bytes_max(settings),
        eviction: settings.eviction.eviction(),
        slot_of: slots::slot,
    });
    store.set_eviction_policy(settings.eviction);
    if settings.is_ordered {
        store.enable_ordered_index();
    }
    store
}

fn remove_if_expired(store: &mut Store, key: &[u8], now_ms: u64) {
    let slot = slots::slot(key);
    if store.peek(slot, key).is_some_and(|found| is_expired(found.expires_at_ms, now_ms)) {
        store.remove_expired(slot, key, now_ms);
    }
}

fn removal_listener(
    keyspace: u8,
    feed: Rc<ChangeFeed>,
    disk_tier: Rc<DiskTier>,
) -> RemovalListener {
    Box::new(move |key, removal| match removal {
        _ if !feed.is_wanted() => (),
        Removal::Expired => feed.report_removal(keyspace, key, Event::Expired),
        // The key still exists, but the disk tier will not report its end.
        _ if disk_tier.has(key) => feed.report_removal(keyspace, key, Event::Silent),
        _ => feed.report_removal(keyspace, key, Event::Evicted),
    })
}

/// Ties a `WATCH` token to `salt`, or unties it again. With another salt, the result is a random
/// number and the key counts as changed.
pub(crate) fn salt_token(token: u64, salt: u64) -> u64 {
    token ^ (digest(0, &salt.to_le_bytes()) & !ABSENT)
}

/// Returns a key's value and records the access. Returns `Some(None)` if the key is absent or has
/// expired, and `None` if it is no string.
fn get_unexpired<'a>(
    context: &NodeContext,
    store: &'a mut Store,
    slot: u16,
    key: &[u8],
) -> Option<Option<&'a [u8]>> {
    let Some((found, value_type)) = store.get_typed(slot, key) else { return Some(None) };
    let is_expired = context.has_expired(found.expires_at_ms);
    match found.value {
        Value::Memory(value) if !is_expired => {
            (value_type == ValueType::STRING).then_some(Some(value))
        }
        Value::Memory(_) | Value::Log(..) => Some(None),
    }
}

fn not_in_memory() -> Reply {
    Reply::error("ERR internal error: a cached value is not in memory")
}
