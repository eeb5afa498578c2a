//! The `cache` keyspace: this node's memory. No log, no peer, and no waiting, unless some of it has
//! overflowed to disk (`disk_tier`).

use evenkeel_wire::error::ErrorKind;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::flash::KeyHash;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier, Value};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, Expiry, KeyRange, OwnedCommand, SetOptions, parse};
use evenkeel_wire::reply::Reply;

use self::disk_tier::fetched::Recalled;
use self::disk_tier::{DiskTier, access};
use crate::api::{KEYSPACE_CACHE, NodeStatus};
use crate::command::{
    self, Access, Outcome, REPLY_SIZE_MAX, Seen, View, Write, refuse_transaction,
};
use crate::context::NodeContext;
use crate::pipeline::PipelineOrder;
use crate::state_machine::{ABSENT, Fetched, is_over, key_scan, look, touch_keys, unordered};

mod disk_tier;

/// How many expired keys one turn removes at most: a few milliseconds.
const EXPIRED_COUNT_MAX: usize = 2000;

/// A random key whose time is over is drawn again, so many times.
const RANDOM_TRIES_MAX: usize = 64;

/// The keyspace `cache`.
pub(crate) struct LocalCache {
    context: Rc<NodeContext>,
    store: RefCell<Store>,
    /// The version of the latest write.
    last_version: Cell<u64>,
    disk_tier: Rc<DiskTier>,
}

struct CacheView<'a> {
    store: &'a Store,
    /// What the SSD had of keys that are not in memory.
    recalled: &'a Recalled,
    ttl_jitter_percent: u8,
}

impl LocalCache {
    pub(crate) fn new(context: &Rc<NodeContext>) -> Rc<LocalCache> {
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
        Rc::new(LocalCache {
            context: Rc::clone(context),
            store: RefCell::new(store),
            last_version: Cell::default(),
            disk_tier: Rc::default(),
        })
    }

    /// A command on what is in memory, and on what was recalled for it.
    pub(crate) fn execute_in_memory(&self, command: &Command<'_>, recalled: &Recalled) -> Reply {
        let now_ms = runtime::clock::wall_ms();
        let store = &mut *self.store_mut();
        if let Command::Get { key } = *command
            && recalled.is_empty()
        {
            return cached(store, key).map_or(Reply::Null, Reply::bulk);
        }
        self.evaluate_cache(store, command, recalled, now_ms)
    }

    /// The common case without a `Reply` in between: hands the value of a key in `cache` to `take`.
    /// `None`: nothing was done, go the long way.
    pub(crate) fn cache_get<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        if self.disk_tier.holds_up_read(order) {
            return None;
        }
        match cached(&mut self.store_mut(), key) {
            None if self.disk_tier.has(key) => None,
            value => Some(take(value)),
        }
    }

    /// The common `SET` without a `Reply` in between. False: nothing was done, go the long way.
    pub(crate) fn cache_set(
        &self,
        key: &[u8],
        value: &[u8],
        options: SetOptions,
        order: &PipelineOrder,
    ) -> bool {
        let store = &mut *self.store_mut();
        let is_small = key.len() <= KEY_SIZE_MAX && value.len() <= VALUE_SIZE_MAX;
        let takes = is_plain(options)
            && is_small
            && store.fits(key.len(), value.len())
            && !self.disk_tier.holds_up_write(key, order);
        if takes {
            self.disk_tier.has_changed(key);
            store.put(slots::slot(key), key, value, self.next_version(), 0, None);
        }
        takes
    }

    fn evaluate_cache(
        &self,
        store: &mut Store,
        command: &Command<'_>,
        recalled: &Recalled,
        now_ms: u64,
    ) -> Reply {
        if key_scan::is_about_all_keys(command) {
            return self.sweep_cache(store, command, now_ms);
        }
        let ttl_jitter_percent = self.context.config().cache_ttl_jitter_percent;
        let view = CacheView { store, recalled, ttl_jitter_percent };
        match command::evaluate(command, &view, now_ms) {
            Outcome::NeedValues { .. } => Reply::error("ERR a value in memory was not in memory"),
            Outcome::Done { reply, writes, reads } => {
                // Somebody is told that these are not there: no value that a waiting command knows comes back.
                let absent = reads.iter().filter(|(_, version)| *version == 0);
                absent.for_each(|(key, _)| self.disk_tier.has_changed(key));
                if let Some(size) = too_large(store, &writes) {
                    store.reclaim(taken_by(&writes));
                    if too_large(store, &writes).is_some() {
                        return out_of_memory(store, size);
                    }
                }
                let has_several = 1 < writes.len();
                let write_all =
                    || writes.into_iter().for_each(|write| self.write_cache(store, write));
                match has_several {
                    true => self.disk_tier.while_changing(|| hashes(command).collect(), write_all),
                    false => write_all(),
                }
                // Behind the writes: to make room for what is used, it may go itself, as it is then.
                if command::is_use(command) && recalled.is_empty() {
                    touch_keys(store, command);
                }
                reply
            }
        }
    }

    fn write_cache(&self, store: &mut Store, write: Write<'_>) {
        match write {
            Write::Put { key, value, expires_at_ms } => {
                self.disk_tier.has_changed(key);
                let version = self.next_version();
                store.put(slots::slot(key), key, &value, version, expires_at_ms, None);
            }
            Write::Delete { key } => {
                self.disk_tier.has_changed(key);
                store.remove(slots::slot(key), key);
            }
        }
    }

    fn sweep_cache(&self, store: &mut Store, command: &Command<'_>, now_ms: u64) -> Reply {
        match command {
            Command::DbSize => Reply::Integer(store.len() as i64),
            Command::RandomKey => {
                let mut keys = (0..RANDOM_TRIES_MAX)
                    .filter_map(|_| store.random_key(runtime::random_u64()))
                    .filter(|(slot, key)| {
                        store
                            .peek(*slot, key)
                            .is_some_and(|found| !is_over(found.expires_at_ms, now_ms))
                    });
                keys.next().map_or(Reply::Null, |(_, key)| Reply::bulk(key))
            }
            Command::FlushDb | Command::FlushAll => {
                store.clear_slots(0..SLOT_COUNT);
                self.disk_tier.was_emptied();
                Reply::OK
            }
            Command::KeyRange(range) => self.key_range(store, range, now_ms),
            _ => {
                key_scan::evaluate(command, store, 0..SLOT_COUNT, now_ms, None)
                    .expect("no key of a cache is shelved")
                    .0
            }
        }
    }

    pub(crate) fn run_transaction(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
        recalled: &Recalled,
    ) -> Reply {
        if watches.iter().any(|(key, token)| !self.is_unchanged(key, *token)) {
            return Reply::NullArray;
        }
        // What was carried out stays so: the reply must fit before the first command is.
        if let Some(refusal) = self.refuse_cache_transaction(commands, recalled) {
            return refusal;
        }
        let run = |owned: &OwnedCommand| match parse(&owned.arguments()) {
            Ok(command) => self.execute_in_memory(&command, recalled),
            Err(error) => Reply::error(error.to_string()),
        };
        let run_all = || Reply::Array(commands.iter().map(run).collect());
        self.disk_tier.while_changing(|| changed_by(commands), run_all)
    }

    fn refuse_cache_transaction(
        &self,
        commands: &[OwnedCommand],
        recalled: &Recalled,
    ) -> Option<Reply> {
        let store = &*self.store();
        let view = CacheView { store, recalled, ttl_jitter_percent: 0 };
        refuse_transaction(commands, |key| view.get(key).size())
    }

    /// What `WATCH` remembers of a key: the number of the last write of all, or, of one that is not
    /// there, how many of its hash slot have vanished, so that one that came and went meanwhile does not
    /// look untouched.
    pub(crate) fn watch_token(&self, key: &[u8]) -> u64 {
        let now_ms = runtime::clock::wall_ms();
        let (store, slot) = (self.store(), slots::slot(key));
        match store.peek(slot, key) {
            Some(found) if is_over(found.expires_at_ms, now_ms) => ABSENT | found.version,
            Some(_) => self.last_version.get(),
            None => ABSENT | store.removal_counter(slot),
        }
    }

    /// Whether a key is what it was when the token was made. The store keeps 32 bits of a version: what
    /// was written longer ago than that many writes may look changed, and never the other way round.
    fn is_unchanged(&self, key: &[u8], token: u64) -> bool {
        let now_ms = runtime::clock::wall_ms();
        let found = self
            .store()
            .peek(slots::slot(key), key)
            .map(|found| (found.version as u32, is_over(found.expires_at_ms, now_ms)));
        match found {
            Some((version, false)) if token & ABSENT == 0 => {
                let now = self.last_version.get();
                let writes_since_version = (now as u32).wrapping_sub(version);
                now - token <= u64::from(writes_since_version)
            }
            _ => token & ABSENT != 0 && self.watch_token(key) == token,
        }
    }

    /// Memory is empty then; what has overflowed is `disk_tier`'s business.
    pub(crate) fn clear_memory(&self) {
        self.store_mut().clear_slots(0..SLOT_COUNT);
        self.disk_tier.was_emptied();
    }

    /// Removes keys whose time is over. Whether there may be more of them.
    pub(crate) fn expire_keys(&self) -> bool {
        let now_ms = runtime::clock::wall_ms();
        self.store_mut().expire(now_ms, EXPIRED_COUNT_MAX) == EXPIRED_COUNT_MAX
    }

    pub(crate) fn next_version(&self) -> u64 {
        let version = self.last_version.get() + 1;
        self.last_version.set(version);
        version
    }

    /// The reply to `KEYRANGE` in `cache`, which is all here.
    pub(crate) fn key_range(&self, store: &Store, range: &KeyRange<'_>, now_ms: u64) -> Reply {
        if !store.is_ordered() {
            return unordered(KEYSPACE_CACHE, &self.context.config().name);
        }
        match look(store, range, usize::MAX, &Fetched::default(), |_| Some(now_ms)) {
            Ok(part) => part.reply(range),
            Err(_) => Reply::error("ERR a value in memory was not in memory"),
        }
    }

    pub(crate) fn store(&self) -> Ref<'_, Store> {
        self.store.borrow()
    }

    pub(crate) fn store_mut(&self) -> RefMut<'_, Store> {
        self.store.borrow_mut()
    }

    /// The size of a key's value, 0 if there is none. `None` if it may be in the disk tier only.
    pub(crate) fn value_size(&self, key: &[u8]) -> Option<usize> {
        let found = self.store().peek(slots::slot(key), key).map(|found| found.size as usize);
        found.or_else(|| (!self.disk_tier.has(key)).then_some(0))
    }

    /// Bytes that a command which returns no value may still read from the disk tier.
    pub(crate) fn disk_read_size(&self, command: &Command<'_>) -> usize {
        if !access::looks(command) {
            return 0;
        }
        let is_away = |key: &&[u8]| self.value_size(key).is_none();
        REPLY_SIZE_MAX.min(command::keys(command).filter(is_away).count() * VALUE_SIZE_MAX)
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.cache_disk = self.disk_tier.status();
    }
}

impl View for CacheView<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        match self.store.peek(slots::slot(key), key) {
            Some(found) => match found.value {
                Value::Memory(value) => Seen::Present {
                    version: found.version,
                    expires_at_ms: found.expires_at_ms,
                    value,
                },
                Value::Log(..) => Seen::Absent, // Nothing of this keyspace is in the log.
            },
            None => self.recalled.seen(key),
        }
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttl_jitter_percent
    }
}

/// Touches the key, and hides it when its time is over.
fn cached<'a>(store: &'a mut Store, key: &[u8]) -> Option<&'a [u8]> {
    let found = store.get(slots::slot(key), key)?;
    // Most keys never expire: for them nobody asks for the time.
    let is_over =
        found.expires_at_ms != 0 && is_over(found.expires_at_ms, runtime::clock::wall_ms());
    match found.value {
        Value::Memory(value) if !is_over => Some(value),
        Value::Memory(_) | Value::Log(..) => None,
    }
}

fn hashes<'a>(command: &Command<'a>) -> impl Iterator<Item = KeyHash> + use<'a> {
    command::keys(command).map(KeyHash::of)
}

/// The keys that a transaction may change.
fn changed_by(commands: &[OwnedCommand]) -> BTreeSet<KeyHash> {
    let mut changed = BTreeSet::new();
    for owned in commands {
        if let Ok(command) = parse(&owned.arguments())
            && command::access(&command) == Access::Write
        {
            changed.extend(hashes(&command));
        }
    }
    changed
}

/// The bytes of what would not be kept, if something would not. If nobody has to go for others, there must be
/// room for all of it.
fn too_large(store: &Store, writes: &[Write<'_>]) -> Option<usize> {
    let puts = puts(writes);
    if let Some((key_size, value_size)) =
        puts.clone().find(|(key, value)| !store.fits(*key, *value))
    {
        return Some(key_size + value_size);
    }
    let left = store.memory_bytes_max().saturating_sub(store.bytes_used());
    let is_kept = store.eviction() != Eviction::None || taken_by(writes) <= left;
    (!is_kept).then(|| puts.map(|(key_size, value_size)| key_size + value_size).sum())
}

/// The most that they take of the budget, in bytes.
fn taken_by(writes: &[Write<'_>]) -> u64 {
    puts(writes).map(|(key_size, value_size)| Store::item_size_max(key_size, value_size)).sum()
}

/// The sizes of each key and its value.
fn puts(writes: &[Write<'_>]) -> impl Iterator<Item = (usize, usize)> + Clone {
    writes.iter().filter_map(|write| match write {
        Write::Put { key, value, .. } => Some((key.len(), value.len())),
        Write::Delete { .. } => None,
    })
}

fn out_of_memory(store: &Store, size: usize) -> Reply {
    let memory_bytes_max = store.memory_bytes_max();
    match store.eviction() {
        // As Redis begins it: clients look for these words.
        Eviction::None => ErrorKind::OutOfMemory.reply(format_args!(
            "command not allowed when used memory > 'maxmemory': the keyspace `cache` has \
             {memory_bytes_max} bytes (`keyspaces.cache.memory_max`) and evicts nothing \
             (`keyspaces.cache.eviction`)"
        )),
        _ => ErrorKind::OutOfMemory.reply(format_args!(
            "key and value are {size} bytes, the keyspace `cache` has {memory_bytes_max} in all \
             (`keyspaces.cache.memory_max`)"
        )),
    }
}

fn is_plain(options: SetOptions) -> bool {
    options == SetOptions { condition: None, get: false, expiry: Expiry::default() }
}
