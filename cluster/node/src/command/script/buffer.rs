//! Collects the reads and the writes of a transaction with scripts, on top of a view.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use super::Environment;
use super::rights::shown;
use crate::command::{Invocation, changes, check_processed};
use crate::evaluation::{Done, Seen, Update, View, hidden_keys};
use crate::types::collection::{READ_AHEAD_ROUND_MIN, READ_AHEAD_TOTAL_MAX};
use crate::types::string::missing_chunks;

/// Maximum memory of the accessed keys and the new values, in bytes. They fit into a peer frame.
const SIZE_MAX: usize = 9 * 1024 * 1024;

/// What a transaction with scripts has done. None of it is applied yet.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) keys: BTreeMap<Bytes, KeyEffects>,
    /// The keys whose values are on disk. If there are any, all other results are invalid.
    pub(crate) missing: BTreeSet<Bytes>,
    /// The key of another shard at which the transaction stopped.
    pub(crate) foreign_key: Option<Bytes>,
    pub(crate) changes: Vec<Change>,
    /// See `Invocation::may_add`.
    pub(crate) may_add: bool,
}

#[derive(Default)]
pub(crate) struct KeyEffects {
    /// The version on which the result depends; 0 for an absent key.
    pub(crate) version_read: Option<u64>,
    /// A command could have changed the key.
    pub(crate) is_target: bool,
    /// See `command::is_use`.
    pub(crate) is_used: bool,
    /// The last value that was put, and its expiry time.
    put: Option<(Vec<u8>, u64)>,
    value_type: ValueType,
    is_deleted: bool,
}

pub(super) struct Buffer<'a> {
    pub(super) environment: &'a Environment<'a>,
    pub(super) effects: Effects,
    size: usize,
    changes_size: usize,
    processed: usize,
    seed_count: Cell<u64>,
    /// The size of all values that were written, including overwritten ones.
    pub(super) produced: usize,
}

impl Effects {
    /// Returns the writes. A put precedes the delete of a key that was written, because `WATCH` must
    /// notice a key that was created and deleted again.
    pub(crate) fn writes(&self) -> impl Iterator<Item = Update<'_>> {
        self.keys.iter().flat_map(|(key, it)| {
            let put = it.put.iter().map(|(value, expires_at_ms)| {
                Update::put(&key[..], (&value[..], it.value_type), *expires_at_ms)
            });
            put.chain(it.is_deleted.then_some(Update::delete(&key[..])))
        })
    }

    /// Discards the writes.
    pub(crate) fn roll_back(&mut self) {
        self.changes.clear();
        for it in self.keys.values_mut() {
            *it = KeyEffects { version_read: it.version_read, ..KeyEffects::default() };
        }
    }
}

impl<'a> Buffer<'a> {
    pub(super) fn new(environment: &'a Environment<'a>) -> Buffer<'a> {
        Buffer {
            environment,
            effects: Effects::default(),
            size: 0,
            changes_size: 0,
            processed: 0,
            seed_count: Cell::new(0),
            produced: 0,
        }
    }

    /// Evaluates a command on individual keys. An error ends the transaction.
    pub(super) fn execute(&mut self, command: &Invocation<'_>) -> Result<Reply, Reply> {
        for (key, permissions) in command.key_permissions() {
            self.add_key(key)?;
            let it = self.key_mut(key);
            it.is_target |= command.is_write() && permissions.may_change();
            it.is_used |= command.is_use();
        }
        match command.evaluate(self, self.environment.now_ms) {
            // The script continues, so that most of its values are found now and read concurrently.
            Err(keys) => {
                self.effects.missing.extend(keys.iter().map(|key| Bytes::copy_from_slice(key)));
                Ok(Reply::Null)
            }
            Ok(Done { reply, writes, reads, processed }) => {
                self.processed += processed;
                self.effects.may_add |= !writes.is_empty() && command.may_add();
                for (key, version) in reads {
                    let it = self.key_mut(key);
                    if it.put.is_none() && !it.is_deleted {
                        it.version_read = Some(version);
                    }
                }
                if self.environment.wants_changes {
                    changes::changes(command, &writes).for_each(|it| self.add_change(it));
                }
                check_processed(self.processed)?;
                writes.into_iter().try_for_each(|write| self.write(write)).map(|()| reply)
            }
        }
    }

    /// Also asks for the large strings among the declared keys, if a script finds its values one by one.
    pub(super) fn read_ahead(&mut self, keys: &[Bytes]) {
        let view = self.environment.view;
        if let (READ_AHEAD_ROUND_MIN.., size @ ..READ_AHEAD_TOTAL_MAX) = view.fetch_totals()
            && !self.effects.missing.is_empty()
        {
            let unread =
                keys.iter().filter(|it| !self.effects.keys.contains_key(*it)).map(|it| &it[..]);
            let missing = missing_chunks(view, unread, READ_AHEAD_TOTAL_MAX - size);
            self.effects.missing.extend(missing.into_iter().map(Bytes::from));
        }
    }

    /// Counts memory that is held until the transaction ends.
    pub(super) fn reserve(&mut self, size: usize) -> Result<(), Reply> {
        self.size += size;
        if self.size <= SIZE_MAX {
            return Ok(());
        }
        Err(ErrorKind::FailedPrecondition.reply(format_args!(
            "the transaction or script exceeded its limit of {SIZE_MAX} bytes of keys, written values \
             and messages"
        )))
    }

    /// Too many changes are summed up, because other clients' subscriptions must not fail a script.
    fn add_change(&mut self, change: Change) {
        if self.changes_size <= SIZE_MAX {
            self.changes_size += size_of::<Change>() + change.key.as_ref().map_or(0, Bytes::len);
            let fits = self.changes_size <= SIZE_MAX;
            self.effects.changes.push(if fits { change } else { Change::of_all_keys() });
        }
    }

    fn add_key(&mut self, key: &[u8]) -> Result<(), Reply> {
        if self.effects.keys.contains_key(key) {
            return Ok(());
        } else if !(self.environment.is_in_shard)(key) {
            self.effects.foreign_key = Some(Bytes::copy_from_slice(key));
            return Err(ErrorKind::CrossSlot.reply(format_args!(
                "the script accessed `{}`, which is in another shard; nothing was changed: give \
                 its keys the same {{tag}}, or use a keyspace with one shard",
                shown(key)
            )));
        }
        self.effects.keys.insert(Bytes::copy_from_slice(key), KeyEffects::default());
        self.reserve(key.len() + size_of::<(Bytes, KeyEffects)>())
    }

    fn write(
        &mut self,
        Update { key, value, value_type, expires_at_ms, .. }: Update<'_>,
    ) -> Result<(), Reply> {
        self.add_key(&key)?;
        let it = self.key_mut(&key);
        let freed = it.put.as_mut().map_or(0, |(value, _)| std::mem::take(value).len());
        it.is_deleted = value.is_none();
        if let Some(value) = value {
            it.value_type = value_type;
            it.put = Some((value.into_owned(), expires_at_ms));
        }
        let size = it.put.as_ref().map_or(0, |(value, _)| value.len());
        if it.is_deleted && it.put.is_some() && hidden_keys::is_chunk(&key) {
            self.effects.keys.remove(&*key);
            self.size -= key.len() + size_of::<(Bytes, KeyEffects)>();
        }
        self.size -= freed;
        self.produced += size;
        self.reserve(size)
    }

    fn key_mut(&mut self, key: &[u8]) -> &mut KeyEffects {
        self.effects.keys.get_mut(key).expect("a command accesses only the keys that it names")
    }
}

impl View for Buffer<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.effects.keys.get(key) {
            Some(KeyEffects { is_deleted: true, .. }) => (Seen::Absent, ValueType::STRING),
            // The version of a buffered value is never used.
            Some(KeyEffects { put: Some((value, expires_at_ms)), value_type, .. }) => {
                (Seen::Present { version: 1, expires_at_ms: *expires_at_ms, value }, *value_type)
            }
            _ => self.environment.view.get_typed(key),
        }
    }

    fn chunks_strings(&self) -> bool {
        self.environment.view.chunks_strings()
    }

    fn stores_chunks(&self) -> bool {
        self.environment.view.stores_chunks()
    }

    fn fetch_totals(&self) -> (u32, usize) {
        self.environment.view.fetch_totals()
    }

    fn random_seed(&self) -> u64 {
        self.seed_count.update(|it| it + 1);
        self.environment.view.random_seed().wrapping_add(self.seed_count.get())
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.environment.view.ttl_jitter_percent()
    }

    fn default_ttl_ms(&self) -> u64 {
        self.environment.view.default_ttl_ms()
    }
}
