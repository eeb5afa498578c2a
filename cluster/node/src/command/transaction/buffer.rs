//! Collects the reads and the writes of a transaction, on top of a view.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use super::limits::Usage;
use super::prediction::Prediction;
use super::{Environment, lacks_values};
use crate::command::Invocation;
use crate::evaluation::hidden_keys::{self, CombineRequest, CopyRequest, is_hidden};
use crate::evaluation::{Chunking, Seen, Update, View, Write, WrittenBytes, value_size};
use crate::long_work;
use crate::types::collection::{READ_AHEAD_ROUND_MIN, READ_AHEAD_TOTAL_MAX};
use crate::types::string::missing_chunks;

/// Maximum memory of the accessed keys, new values and messages of a transaction's scripts, or of a
/// whole transaction across shards, in bytes.
const SIZE_MAX: usize = 32 * 1024 * 1024;
/// A declared key is read from disk before a script asks for it, unless its value is larger.
const DECLARED_SIZE_MAX: u32 = 16 * 1024;

/// What an accessed key counts against that, besides its bytes.
const KEY_OVERHEAD: usize = 88;

/// What a transaction has done. None of it is applied yet.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) keys: BTreeMap<Bytes, KeyEffects>,
    /// The changed and deleted chunks of tables, by id and number.
    table_chunks: BTreeMap<(u64, u64), Option<Vec<u8>>>,
    /// A keyspace in memory loses all of its keys before the writes.
    pub(crate) is_flushed: bool,
    /// The keys whose values are on disk. If there are any, all other results are invalid.
    pub(crate) missing: BTreeSet<Bytes>,
    /// The key of another shard at which the transaction stopped.
    pub(crate) foreign_key: Option<Bytes>,
    pub(crate) changes: Vec<Change>,
    /// See `Invocation::may_add`.
    pub(crate) may_add: bool,
    /// A command outside the scripts has replied with elements that it removed.
    pub(crate) has_popped: bool,
    /// The latest reply to `TIME`, or 0.
    pub(crate) time_us: u64,
}

#[derive(Default)]
pub(crate) struct KeyEffects {
    /// The version on which the result depends; 0 for an absent key.
    pub(crate) version_read: Option<u64>,
    /// A command could have changed the key.
    pub(crate) is_target: bool,
    /// See `Invocation::is_use`.
    pub(crate) is_used: bool,
    /// The last put, as in `Write::value`. Its value is empty if a delete has followed.
    put: Option<(Bytes, u64, ValueType)>,
    is_deleted: bool,
    /// The position of the last write among those of the transaction.
    pub(crate) position: usize,
}

impl KeyEffects {
    pub(crate) fn is_put(&self) -> bool {
        self.put.is_some() && !self.is_deleted
    }

    /// Returns `None` if the key was not written.
    pub(super) fn exists_after_write(&self, now_ms: u64) -> Option<bool> {
        match self.put {
            _ if self.is_deleted => Some(false),
            Some((_, expires_at_ms, _)) => Some(expires_at_ms == 0 || now_ms < expires_at_ms),
            None => None,
        }
    }
}

pub(crate) struct Buffer<'a> {
    pub(crate) environment: &'a Environment<'a>,
    pub(crate) effects: Effects,
    pub(super) usage: Usage,
    /// What is held counts against `SIZE_MAX`.
    pub(super) is_limited: bool,
    limited_size: usize,
    pub(super) prediction: Prediction,
    /// A script got a reply that may be wrong.
    pub(super) has_predicted: bool,
    pub(super) origin: u64,
    changes_size: usize,
    seed_count: Cell<u64>,
}

impl Effects {
    /// Returns the writes. A put precedes the delete of a key that was written, because `WATCH` must
    /// notice a key that was created and deleted again.
    pub(crate) fn writes(&self) -> impl Iterator<Item = Write> {
        self.keys.iter().flat_map(|(key, it)| {
            let put = it.put.clone().map(|(value, expires_at_ms, value_type)| Write::Put {
                key: key.clone(),
                value,
                value_type,
                expires_at_ms,
            });
            put.into_iter().chain(it.is_deleted.then(|| Write::Delete { key: key.clone() }))
        })
    }

    /// Removes and returns the writes to tables, which `writes` leaves out.
    pub(crate) fn take_table_writes<'w>(&mut self) -> impl Iterator<Item = Update<'w>> {
        std::mem::take(&mut self.table_chunks).into_iter().map(|((id, number), chunk)| Update {
            value: chunk.map(WrittenBytes::Owned),
            ..Update::delete(hidden_keys::table_chunk(id, number))
        })
    }

    /// Returns the keys that a command could have changed.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().filter(|(_, it)| it.is_target).map(|(key, _)| &key[..])
    }

    /// Discards the writes.
    pub(crate) fn roll_back(&mut self) {
        self.changes.clear();
        self.table_chunks.clear();
        self.is_flushed = false;
        for it in self.keys.values_mut() {
            *it = KeyEffects { version_read: it.version_read, ..KeyEffects::default() };
        }
    }
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(environment: &'a Environment<'a>) -> Buffer<'a> {
        Buffer {
            environment,
            effects: Effects::default(),
            usage: Usage::default(),
            is_limited: false,
            limited_size: 0,
            prediction: Prediction::new(environment.view.fetch_totals().0),
            has_predicted: false,
            origin: 0,
            changes_size: 0,
            seed_count: Cell::new(0),
        }
    }

    /// Evaluates a command of a script. An error ends the transaction.
    pub(crate) fn call(
        &mut self,
        command: &Invocation<'_>,
        words: &[Bytes],
    ) -> Result<Reply, Reply> {
        let (reply, is_known) = self.execute(command, &Bytes::copy_from_slice)?;
        let name = command.row.spec().name;
        if self.prediction.is_idle(self.effects.keys.len() + self.effects.missing.len()) {
            return Err(lacks_values());
        } else if is_known || PlantedBug::ColdValueTreatedAsAbsent.is_planted() {
            self.prediction.record(name, words, &reply);
            return Ok(reply);
        }
        self.has_predicted = true;

        self.prediction.predict(name, words, reply).ok_or_else(lacks_values)
    }

    /// Like `call`, for a caller that keeps the reply, and can go on as if an unread key were absent.
    pub(crate) fn call_without_prediction(
        &mut self,
        command: &Invocation<'_>,
    ) -> Result<Reply, Reply> {
        let (reply, is_known) = self.execute(command, &Bytes::copy_from_slice)?;
        self.has_predicted |= !is_known;
        self.reserve(value_size(&reply)).map(|()| reply)
    }

    /// Evaluates a command on individual keys, and tells whether it had all of its values. `keep`
    /// converts bytes of its arguments. An error ends the transaction.
    pub(super) fn execute(
        &mut self,
        command: &Invocation<'_>,
        keep: &dyn Fn(&[u8]) -> Bytes,
    ) -> Result<(Reply, bool), Reply> {
        for (key, permissions) in command.key_permissions() {
            let effects = self.add_key(key, keep)?;
            effects.is_target |= command.is_write() && permissions.may_change();
            effects.is_used |= command.is_use();
        }

        let done = match command.evaluate(self, self.environment.now_ms) {
            Ok(done) => done,
            // Evaluation continues, so that most missing values are found now and read concurrently.
            Err(keys) => {
                self.effects.missing.extend(keys.iter().map(|key| Bytes::copy_from_slice(key)));
                return Ok((Reply::Null, false));
            }
        };
        if !long_work::allows(0) {
            return Err(Reply::error(long_work::STOPPED));
        }

        self.usage.add_elements_of(command, done.processed)?;
        if !done.writes.is_empty() {
            self.effects.may_add = self.usage.add_growth(command, &done);
        }

        let is_unread = self.environment.is_unread;
        let mut is_known = true;
        for (key, version) in &done.reads {
            let effects = self.key_mut(key);
            if effects.put.is_none() && !effects.is_deleted {
                effects.version_read = Some(*version);
                is_known &= *version != 0 || !is_unread(key);
            }
        }

        if done.is_past_limit {
            return Err(done.reply);
        }

        if self.environment.wants_changes {
            done.changes().for_each(|change| self.add_change(change));
        }
        for update in done.writes {
            match hidden_keys::decode_table_chunk(&update.key) {
                Some(place) => self.write_table_chunk(place, update)?,
                None => self.write(Write::of(update, keep))?,
            }
        }
        Ok((done.reply, is_known))
    }

    /// If values are missing, also asks for the small ones of the declared keys. Large strings follow if
    /// the script finds its values one by one.
    pub(crate) fn read_ahead(&mut self, keys: &[Bytes]) {
        let view = self.environment.view;
        if !self.effects.missing.is_empty() && view.fetch_totals().0 == 0 {
            let is_small = |key: &&Bytes| {
                !is_hidden(key)
                    && matches!(
                        view.get(key),
                        Seen::PresentElsewhere { size: ..=DECLARED_SIZE_MAX, .. }
                    )
            };
            let count = (READ_AHEAD_TOTAL_MAX / 2 / DECLARED_SIZE_MAX as usize)
                .saturating_sub(self.effects.missing.len());
            self.effects.missing.extend(keys.iter().filter(is_small).take(count).cloned());
        }
        if let (READ_AHEAD_ROUND_MIN.., size @ ..READ_AHEAD_TOTAL_MAX) = view.fetch_totals()
            && !self.effects.missing.is_empty()
        {
            let unread =
                keys.iter().filter(|it| !self.effects.keys.contains_key(*it)).map(|it| &it[..]);
            let missing = missing_chunks(view, unread, READ_AHEAD_TOTAL_MAX - size);
            self.effects.missing.extend(missing.into_iter().map(Bytes::from));
        }
    }

    /// Discards the writes so far, and hides all stored keys.
    pub(super) fn flush_memory(&mut self) {
        self.effects.is_flushed = true;
        self.effects.table_chunks.clear();
        for effects in self.effects.keys.values_mut() {
            (effects.put, effects.is_deleted) = (None, false);
        }
        self.usage.release_all();
    }

    /// Deletes these keys, which must be all that exist, without an event for each.
    pub(super) fn flush_by_deletes(&mut self, keys: Vec<Bytes>) -> Result<(), Reply> {
        self.effects.changes.push(Change::of_all_keys());
        keys.into_iter().try_for_each(|key| self.write(Write::Delete { key }))
    }

    pub(crate) fn next_time_us(&mut self) -> u64 {
        self.effects.time_us = (self.environment.time_us)().max(self.effects.time_us + 1);
        self.effects.time_us
    }

    /// Counts memory that is held until the transaction ends.
    pub(crate) fn reserve(&mut self, size: usize) -> Result<(), Reply> {
        self.limited_size += if self.is_limited { size } else { 0 };
        if self.limited_size <= SIZE_MAX {
            return Ok(());
        }
        Err(ErrorKind::FailedPrecondition.reply(format_args!(
            "the transaction or script exceeded its limit of {SIZE_MAX} bytes of keys, written values \
             and messages"
        )))
    }

    /// Too many changes are summed up, because other clients' subscriptions must not fail a script.
    fn add_change(&mut self, mut change: Change) {
        change.origin = self.origin;
        if self.changes_size <= SIZE_MAX {
            let size = size_of::<Change>() + change.key.as_ref().map_or(0, Bytes::len);
            self.changes_size += if self.is_limited { size } else { 0 };
            let fits = self.changes_size <= SIZE_MAX;
            self.effects.changes.push(if fits { change } else { Change::of_lost_events() });
        }
    }

    fn add_key(
        &mut self,
        key: &[u8],
        keep: &dyn Fn(&[u8]) -> Bytes,
    ) -> Result<&mut KeyEffects, Reply> {
        if self.effects.keys.contains_key(key) {
            return Ok(self.key_mut(key));
        }
        self.reserve(key.len() + KEY_OVERHEAD)?;
        Ok(self.effects.keys.entry(keep(key)).or_default())
    }

    fn write(&mut self, write: Write) -> Result<(), Reply> {
        let key = write.key().clone();
        let position = self.usage.write_count;
        let effects = self.add_key(&key, &|_| key.clone())?;
        let freed = effects.put.as_mut().map_or(0, |(value, ..)| std::mem::take(value).len());
        let put = write.value();
        let mut released = freed;
        let size = put.as_ref().map_or(0, |(value, ..)| value.len());
        (effects.is_deleted, effects.position) = (put.is_none(), position);
        effects.put = put.or(effects.put.take());
        if effects.is_deleted && effects.put.is_some() && hidden_keys::is_chunk(&key) {
            self.effects.keys.remove(&key);
            released += key.len() + KEY_OVERHEAD;
        }
        self.limited_size = self.limited_size.saturating_sub(released);
        self.usage.add_write(&key, size, freed);
        self.reserve(size)
    }

    /// These are not sent in one frame, so only the keyspace's budget limits them.
    fn write_table_chunk(
        &mut self,
        place: (u64, u64),
        Update { key, value, .. }: Update<'_>,
    ) -> Result<(), Reply> {
        let size = value.as_ref().map_or(0, |chunk| chunk.len());
        let old =
            self.effects.table_chunks.insert(place, value.map(WrittenBytes::into_owned)).flatten();
        self.usage.add_write(&key, size, old.map_or(0, |chunk| chunk.len()));
        self.usage.check_memory(self.environment.destination)
    }

    fn key_mut(&mut self, key: &[u8]) -> &mut KeyEffects {
        self.effects.keys.get_mut(key).expect("a command accesses only the keys that it names")
    }
}

impl Buffer<'_> {
    /// A coordinator can copy or combine only what is stored.
    #[cold]
    fn has_changed_source_of(&self, request: &[u8]) -> bool {
        if let Some(CopyRequest { from, root, .. }) = CopyRequest::decode(request) {
            return !matches!(self.environment.view.get(from), Seen::Present { value, .. } if value == root);
        }
        let is_written = |key: &[u8]| {
            self.effects.keys.get(key).is_some_and(|own| own.is_deleted || own.put.is_some())
        };
        let sources = CombineRequest::of_key(request).map_or(Vec::new(), |it| it.sources);
        sources.iter().any(|source| is_written(&source.key))
    }
}

impl View for Buffer<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.get_in_slot(slots::slot(key), key)
    }

    fn get_in_slot(&self, slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.effects.keys.get(key) {
            Some(KeyEffects { is_deleted: true, .. }) => (Seen::Absent, ValueType::STRING),
            // The version of a buffered value is never used.
            Some(KeyEffects { put: Some((value, expires_at_ms, value_type)), .. }) => {
                (Seen::Present { version: 1, expires_at_ms: *expires_at_ms, value }, *value_type)
            }
            _ if self.effects.is_flushed => (Seen::Absent, ValueType::STRING),
            None if hidden_keys::is_request(key) && self.has_changed_source_of(key) => {
                (Seen::Absent, ValueType::STRING)
            }
            _ => self.environment.view.get_in_slot(slot, key),
        }
    }

    fn table_chunk(&self, id: u64, number: u64) -> Option<&[u8]> {
        match self.effects.table_chunks.get(&(id, number)) {
            Some(chunk) => chunk.as_deref(),
            None if self.effects.is_flushed => None,
            None => self.environment.view.table_chunk(id, number),
        }
    }

    fn chunking(&self) -> Chunking {
        self.environment.view.chunking()
    }

    fn field_time_ms(&self, key: &[u8]) -> Option<u64> {
        self.environment.view.field_time_ms(key)
    }

    fn observe_expiry(&self, at_ms: u64) {
        self.environment.view.observe_expiry(at_ms);
    }

    fn frequency(&self, key: &[u8]) -> Option<u8> {
        self.environment.view.frequency(key)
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
