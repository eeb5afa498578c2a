//! Keyspaces in memory, with no log: the built-in `cache`, and those of the catalog (`keyspaces`).
//! A `LocalCache` knows nothing of other nodes; `primary_replica` uses one for its shards.
//!
//! Commands run synchronously, unless they need the optional disk tier (`disk_tier`), which keeps
//! evicted values on SSD.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceEntry;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::KeyHash;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{Found, Removal, RemovalListener, Store, StoreOptions, Tier, Value};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, Expiry, KeyRange, OwnedCommand, SetOptions};
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use self::disk_tier::fetched::FetchedValues;
use self::disk_tier::{DiskTier, access};
pub(crate) use self::keyspaces::MemoryKeyspaces;
use crate::api::{KEYSPACE_CACHE, KEYSPACE_NAMES, NodeStatus};
use crate::command::{self, Access, Invocation, changes, check_transaction_reply_size};
use crate::context::{NodeContext, eviction_of};
use crate::diagnostics::observe::digest;
use crate::evaluation::events::Event;
use crate::evaluation::{
    Done, REPLY_SIZE_MAX, Seen, View, hidden_keys, reply_too_large, value_size,
};
use crate::pipeline::{Entry, Kind, PipelineOrder, Slots};
use crate::pubsub::ChangeFeed;
use crate::state_machine::{
    ABSENT, Fetched, is_expired, key_scan, no_ordered_index_error, read_range, touch_keys,
};
use crate::task::is_token_query;

mod disk_tier;
mod keyspaces;
mod scripts;
mod writes;

/// Maximum number of expired keys removed per call, a few milliseconds of work.
const EXPIRED_COUNT_MAX: usize = 2000;

/// Maximum number of keys that `RANDOMKEY` draws to find one that has not expired.
const RANDOM_TRIES_MAX: usize = 64;

/// The keys of one in-memory keyspace on this node.
pub(crate) struct LocalCache {
    origin: Origin,
    number: u8,
    feed: Rc<ChangeFeed>,
    ttl_jitter_percent: u8,
    default_ttl_ms: Cell<u64>,
    store: RefCell<Store>,
    /// The version of the latest write.
    last_version: Cell<u64>,
    /// The size of the largest value that was ever stored or forwarded.
    value_size_max: Cell<usize>,
    /// What commands have read of collections since the last transaction began, in bytes.
    processed: Cell<usize>,
    disk_tier: Rc<DiskTier>,
}

/// Where a keyspace's settings come from.
enum Origin {
    /// The configuration of the node with this name. This is the keyspace `cache`.
    Configuration {
        node: String,
    },
    Catalog {
        name: String,
    },
}

struct CacheView<'a> {
    store: &'a Store,
    /// Values fetched from the disk tier for keys that are not in memory.
    fetched: &'a FetchedValues,
    ttl_jitter_percent: u8,
    default_ttl_ms: u64,
}

impl LocalCache {
    /// Creates the keyspace `cache`.
    pub(crate) fn new(context: &Rc<NodeContext>, feed: &Rc<ChangeFeed>) -> Rc<LocalCache> {
        let config = context.config();
        let mut store = Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: config.cache_memory_bytes,
            eviction: config.cache_eviction,
            slot_of: slots::slot,
        });
        if config.cache_ordered {
            store.enable_ordered_index();
        }
        let origin = Origin::Configuration { node: config.name.clone() };
        LocalCache::with_store(
            store,
            (KEYSPACE_CACHE, origin),
            config.cache_ttl_jitter_percent,
            feed,
        )
    }

    /// Creates the store of a keyspace of the catalog.
    fn of_catalog(entry: &KeyspaceEntry, feed: &Rc<ChangeFeed>) -> Rc<LocalCache> {
        let store = Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: entry.memory_bytes_max,
            eviction: eviction_of(entry),
            slot_of: slots::slot,
        });
        let origin = Origin::Catalog { name: entry.name.clone() };
        LocalCache::with_store(store, (entry.number, origin), 0, feed)
    }

    fn with_store(
        mut store: Store,
        (number, origin): (u8, Origin),
        ttl_jitter_percent: u8,
        feed: &Rc<ChangeFeed>,
    ) -> Rc<LocalCache> {
        let disk_tier = Rc::default();
        store.set_removal_listener(removal_listener(
            number,
            Rc::clone(feed),
            Rc::clone(&disk_tier),
        ));
        Rc::new(LocalCache {
            origin,
            number,
            feed: Rc::clone(feed),
            ttl_jitter_percent,
            default_ttl_ms: Cell::default(),
            store: RefCell::new(store),
            last_version: Cell::default(),
            value_size_max: Cell::default(),
            processed: Cell::default(),
            disk_tier,
        })
    }

    /// Applies the settings of a keyspace of the catalog.
    fn alter(&self, entry: &KeyspaceEntry) {
        self.default_ttl_ms.set(entry.default_ttl_ms);
        if self.store().memory_bytes_max() != entry.memory_bytes_max {
            self.store_mut().resize(entry.memory_bytes_max);
        }
    }

    pub(crate) fn name(&self) -> &str {
        match &self.origin {
            Origin::Configuration { .. } => KEYSPACE_NAMES[usize::from(KEYSPACE_CACHE)],
            Origin::Catalog { name } => name,
        }
    }

    /// Fast path for `GET`: passes the value to `take` without building a `Reply`. Returns `None`
    /// if the caller must use `execute_command`.
    pub(crate) fn cache_get<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        if self.disk_tier.blocks_read(order) {
            return None;
        }
        match get_unexpired(&mut self.store_mut(), slots::slot(key), key)? {
            None if self.disk_tier.has(key) => None,
            value => Some(take(value)),
        }
    }

    /// Fast path for a `SET` without options. Returns `false` if nothing was written and the caller
    /// must use `execute_command`.
    pub(crate) fn cache_set(
        &self,
        key: &[u8],
        value: &[u8],
        options: SetOptions,
        order: &PipelineOrder,
    ) -> bool {
        let is_accepted =
            self.accepts(key, value, options) && !self.disk_tier.blocks_write(key, order);
        if is_accepted {
            self.disk_tier.record_change(key);
            self.put(slots::slot(key), key, value, 0);
        }
        is_accepted
    }

    /// Like `cache_get`, for a keyspace without a disk tier.
    #[inline]
    pub(crate) fn get<T>(
        &self,
        slot: u16,
        key: &[u8],
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        get_unexpired(&mut self.store_mut(), slot, key).map(take)
    }

    /// Like `cache_set`, for a keyspace without a disk tier.
    #[inline]
    pub(crate) fn set(&self, slot: u16, key: &[u8], value: &[u8], options: SetOptions) -> bool {
        let is_accepted = self.accepts(key, value, options);
        if is_accepted {
            self.put(slot, key, value, 0);
        }
        is_accepted
    }

    /// Stores a key in memory. If it does not fit, its old value is removed.
    #[inline]
    pub(crate) fn put(&self, slot: u16, key: &[u8], value: &[u8], expires_at_ms: u64) {
        self.store_mut().put(slot, key, value, self.record_put(value), expires_at_ms, None);
    }

    /// Like `put`, for a replica: without eviction, the key is stored even beyond the budget.
    /// Returns `false` if that failed; see `Store::put_beyond_budget`.
    #[inline]
    pub(crate) fn put_copy(
        &self,
        slot: u16,
        key: &[u8],
        value: (&[u8], ValueType),
        expires_at_ms: u64,
    ) -> bool {
        self.store_mut().put_beyond_budget(
            slot,
            key,
            value,
            self.record_put(value.0),
            expires_at_ms,
        )
    }

    /// Executes a command in a keyspace without a disk tier.
    pub(crate) fn execute_now(&self, command: &Invocation<'_>) -> Reply {
        self.execute_in_memory(command, &FetchedValues::default())
    }

    /// Executes a transaction in a keyspace without a disk tier.
    pub(crate) fn execute_transaction_now(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
    ) -> Reply {
        self.run_transaction(commands, watches, &FetchedValues::default())
    }

    #[inline]
    pub(crate) fn record_value_size(&self, size: usize) {
        self.value_size_max.update(|known| known.max(size.min(VALUE_SIZE_MAX)));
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
    fn accepts(&self, key: &[u8], value: &[u8], options: SetOptions) -> bool {
        is_plain(options)
            && !self.feed.is_wanted()
            && self.default_ttl_ms.get() == 0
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
        let now_ms = runtime::clock::wall_ms();
        let (store, slot) = (self.store(), slots::slot(key));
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
        remove_if_expired(&mut self.store_mut(), key);
        self.watch_token(key)
    }

    /// Returns the token of each key for `WATCH`, after the connection's earlier writes.
    pub(crate) async fn watch_keys(
        self: &Rc<Self>,
        keys: &[Bytes],
        order: &PipelineOrder,
    ) -> Vec<u64> {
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
        let now_ms = runtime::clock::wall_ms();
        self.store_mut().expire(now_ms, EXPIRED_COUNT_MAX) == EXPIRED_COUNT_MAX
    }

    pub(crate) fn store(&self) -> Ref<'_, Store> {
        self.store.borrow()
    }

    pub(crate) fn store_mut(&self) -> RefMut<'_, Store> {
        self.store.borrow_mut()
    }

    /// Returns the size of a key's value, 0 if the key is absent, or `None` if it may be on disk
    /// only.
    pub(crate) fn value_size(&self, key: &[u8]) -> Option<usize> {
        let found = self.store().peek(slots::slot(key), key).map(|found| found.size as usize);
        found.or_else(|| (!self.disk_tier.has(key)).then_some(0))
    }

    /// Returns an upper bound on the bytes that a command reads from the disk tier, even if its
    /// reply contains no value.
    pub(crate) fn disk_read_size(&self, command: &Invocation<'_>) -> usize {
        if !access::inspects(command) {
            return 0;
        }
        let is_on_disk = |key: &&[u8]| self.value_size(key).is_none();
        REPLY_SIZE_MAX.min(command.keys().filter(is_on_disk).count() * VALUE_SIZE_MAX)
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.cache_disk = self.disk_tier.status();
    }

    /// Executes a command on the keys in memory and the values that were fetched for it from disk.
    fn execute_in_memory(&self, command: &Invocation<'_>, fetched: &FetchedValues) -> Reply {
        let now_ms = runtime::clock::wall_ms();
        let store = &mut *self.store_mut();
        if let Invocation::Table(Command::Get { key }) = *command
            && fetched.is_empty()
            && let Some(value) = get_unexpired(store, slots::slot(key), key)
        {
            return value.map_or(Reply::Null, Reply::bulk);
        }
        self.evaluate(store, command, fetched, now_ms)
    }

    fn evaluate(
        &self,
        store: &mut Store,
        command: &Invocation<'_>,
        fetched: &FetchedValues,
        now_ms: u64,
    ) -> Reply {
        if let Some(command) = command.over_all_keys() {
            return self.evaluate_on_all_keys(store, command, now_ms);
        }
        match command.evaluate(&self.view(store, fetched), now_ms) {
            Err(_) => Reply::error("ERR internal error: a cached value is not in memory"),
            Ok(Done { reply, writes, reads, processed }) => {
                self.processed.update(|it| it.wrapping_add(processed));
                // The client sees these keys as absent, so values that waiting commands have
                // fetched for them must not be promoted later.
                let absent = reads.iter().filter(|(_, version)| *version == 0);
                absent.for_each(|(key, _)| self.disk_tier.record_change(key));
                let changes = self.feed.is_wanted().then(|| changes::changes(command, &writes));
                let changes = Vec::from_iter(changes.into_iter().flatten());
                if let Err(refusal) = self.apply_writes(store, writes, || hashes(command).collect())
                {
                    return refusal;
                }
                self.feed.report(self.number, &changes);
                // Touch after the writes: touching a key can evict it, and the evicted value must
                // be the new one.
                if command.is_use() && fetched.is_empty() {
                    touch_keys(store, command);
                }
                reply
            }
        }
    }

    fn view<'a>(&self, store: &'a Store, fetched: &'a FetchedValues) -> CacheView<'a> {
        let default_ttl_ms = self.default_ttl_ms.get();
        CacheView { store, fetched, ttl_jitter_percent: self.ttl_jitter_percent, default_ttl_ms }
    }

    fn evaluate_on_all_keys(&self, store: &mut Store, command: &Command<'_>, now_ms: u64) -> Reply {
        match command {
            Command::DbSize => Reply::Integer(store.len() as i64),
            Command::RandomKey => {
                let mut keys = (0..RANDOM_TRIES_MAX)
                    .filter_map(|_| store.random_key(runtime::random_u64()))
                    .filter(|(slot, key)| {
                        store
                            .peek(*slot, key)
                            .is_some_and(|found| !is_expired(found.expires_at_ms, now_ms))
                    });
                keys.next().map_or(Reply::Null, |(_, key)| Reply::bulk(key))
            }
            Command::FlushDb | Command::FlushAll => {
                store.clear_slots(0..SLOT_COUNT);
                self.record_clear();
                Reply::OK
            }
            Command::KeyRange(range) => self.key_range(store, range, now_ms),
            _ => {
                key_scan::evaluate(command, store, 0..SLOT_COUNT, now_ms, None)
                    .expect("keys of `cache` are never spilled")
                    .0
            }
        }
    }

    fn run_transaction(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
        fetched: &FetchedValues,
    ) -> Reply {
        if watches.iter().any(|(key, token)| self.watch_token(key) != *token) {
            return Reply::NullArray;
        }
        // There is no rollback, so check the reply size before executing the first command.
        if let Some(refusal) = self.check_reply_size(commands, fetched) {
            return refusal;
        }
        let reply_size = Cell::new(0);
        self.processed.set(0);
        let run = |owned: &OwnedCommand| match Invocation::parse(&owned.arguments()) {
            Ok(_) if is_token_query(owned) => {
                Reply::Integer(self.watch_token(&owned.arguments[1]) as i64)
            }
            Ok(command) if command.is_on_collections() => {
                self.execute_within(&command, fetched, &reply_size)
            }
            Ok(command) => self.execute_in_memory(&command, fetched),
            Err(error) => Reply::error(error.to_string()),
        };
        let run_all = || Reply::Array(commands.iter().map(run).collect());
        self.disk_tier.while_changing(|| changed_by(commands), run_all)
    }

    /// Executes a transaction's command on collections, unless that exceeds a limit of the transaction.
    fn execute_within(
        &self,
        command: &Invocation<'_>,
        fetched: &FetchedValues,
        size: &Cell<usize>,
    ) -> Reply {
        if let Err(refusal) = command::check_processed(self.processed.get()) {
            return refusal;
        } else if REPLY_SIZE_MAX / if command.is_write() { 2 } else { 1 } < size.get() {
            return reply_too_large();
        }
        let reply = self.execute_in_memory(command, fetched);
        size.update(|it| it + value_size(&reply));
        if size.get() <= REPLY_SIZE_MAX || command.is_write() { reply } else { reply_too_large() }
    }

    fn check_reply_size(
        &self,
        commands: &[OwnedCommand],
        fetched: &FetchedValues,
    ) -> Option<Reply> {
        let store = &*self.store();
        let view = self.view(store, fetched);
        check_transaction_reply_size(commands, |key| view.get(key).size())
    }

    /// Removes all keys from memory. The caller clears the disk tier.
    fn clear_memory(&self) {
        self.store_mut().clear_slots(0..SLOT_COUNT);
        self.record_clear();
    }

    /// Records that all keys, or those of a shard, were deleted.
    pub(crate) fn record_clear(&self) {
        self.disk_tier.record_clear();
        self.feed.report(self.number, &[Change::of_all_keys()]);
    }

    /// Returns the version for a new value.
    #[inline]
    fn record_put(&self, value: &[u8]) -> u64 {
        self.record_value_size(value.len());
        self.next_version()
    }

    fn next_version(&self) -> u64 {
        let version = self.last_version.get() + 1;
        self.last_version.set(version);
        version
    }

    /// Returns the reply to `KEYRANGE`. All keys of `cache` are local.
    fn key_range(&self, store: &Store, range: &KeyRange<'_>, now_ms: u64) -> Reply {
        if !store.is_ordered() {
            return match &self.origin {
                Origin::Configuration { node } => no_ordered_index_error(KEYSPACE_CACHE, node),
                Origin::Catalog { name } => no_key_range_error(name),
            };
        }
        match read_range(store, range, usize::MAX, &Fetched::default(), |_| Some(now_ms)) {
            Ok(part) => part.reply(range),
            Err(_) => Reply::error("ERR internal error: a cached value is not in memory"),
        }
    }
}

impl View for CacheView<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.store.peek_typed(slots::slot(key), key) {
            Some((
                Found { value: Value::Memory(value), version, expires_at_ms, .. },
                value_type,
            )) => (Seen::Present { version, expires_at_ms, value }, value_type),
            _ => self.fetched.seen(key),
        }
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttl_jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.default_ttl_ms
    }
}

fn remove_if_expired(store: &mut Store, key: &[u8]) {
    let (slot, now_ms) = (slots::slot(key), runtime::clock::wall_ms());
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

/// Returns the reply to `KEYRANGE` in a keyspace of the catalog.
pub(crate) fn no_key_range_error(name: &str) -> Reply {
    Reply::error(format!("ERR the keyspace `{name}` does not keep its keys in order: use SCAN"))
}

/// Returns a key's value and records the access. Returns `Some(None)` if the key is absent or has
/// expired, and `None` if it is no string.
fn get_unexpired<'a>(store: &'a mut Store, slot: u16, key: &[u8]) -> Option<Option<&'a [u8]>> {
    let Some((found, value_type)) = store.get_typed(slot, key) else { return Some(None) };
    // Most keys have no expiry, so avoid reading the clock for them.
    let is_expired =
        found.expires_at_ms != 0 && is_expired(found.expires_at_ms, runtime::clock::wall_ms());
    match found.value {
        Value::Memory(value) if !is_expired => {
            (value_type == ValueType::STRING).then_some(Some(value))
        }
        Value::Memory(_) | Value::Log(..) => Some(None),
    }
}

fn hashes<'a>(command: &Invocation<'a>) -> impl Iterator<Item = KeyHash> + use<'a> {
    command.keys().map(KeyHash::of)
}

/// Returns the hashes of the keys that a transaction may change.
fn changed_by(commands: &[OwnedCommand]) -> BTreeSet<KeyHash> {
    let mut changed = BTreeSet::new();
    for owned in commands {
        if let Ok(command) = Invocation::parse(&owned.arguments())
            && command.access() == Access::Write
        {
            changed.extend(hashes(&command));
        }
    }
    changed
}

fn is_plain(options: SetOptions) -> bool {
    options == SetOptions { condition: None, get: false, expiry: Expiry::default() }
}
