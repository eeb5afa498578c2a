//! The state on which a command is evaluated: the applied state, optionally with the leader's
//! unapplied writes on top.
//!
//! The view also records what the evaluation depended on (unapplied writes, expiries that are not
//! logged yet, spilled keys), so that the caller can decide whether the reply may be sent.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::{Found, Lookup, Rank, Store, Value};

use crate::command::Invocation;
use crate::context::TtlSettings;
use crate::evaluation::{Chunking, Seen, View};
use crate::state_machine::machine::{ABSENT, DeleteWatermarks, watch_token};
use crate::state_machine::overlay::Overlay;
use crate::storage::Hold;
use crate::types::collection::Kind;

/// Data that must be read from the log before a request can be evaluated.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The values of these keys.
    Values(Vec<Bytes>),
    /// These keys, which may be spilled or absent.
    Keys(Vec<Bytes>),
    /// Like `Keys`, for a request that needs no values.
    KeysOnly(Vec<Bytes>),
    /// All spilled keys in the bucket of this hash slot.
    Bucket(u16),
    /// The spilled key that `RANDOMKEY` picked with this random number.
    RandomKey { random: u64, slot: u16, rank: Rank },
}

/// Data that has been read from the log for a request.
#[derive(Default)]
pub(crate) struct Fetched {
    /// The values by key, each with its version.
    pub(crate) values: BTreeMap<Bytes, (u64, Bytes)>,
    /// Keeps the reloaded keys from being spilled again.
    pub(crate) hold: Hold,
    /// The number from `Missing::RandomKey`, so that the next attempt picks the same key.
    pub(crate) random: Option<u64>,
    /// See `View::random_seed`.
    pub(crate) seed: OnceCell<u64>,
    /// See `View::fetch_totals`.
    pub(crate) totals: (u32, usize),
}

/// A group's applied state. With an overlay, proposed writes are visible too.
pub(crate) struct GroupView<'a> {
    store: &'a Store,
    overlay: Option<&'a Overlay>,
    /// Values that were read from the log for this evaluation.
    fetched: &'a Fetched,
    /// The evaluation saw an unapplied write, so its reply must wait for that write to commit.
    speculative: Cell<bool>,
    saw_collection: Cell<bool>,
    chunking: Chunking,
    seed_count: Cell<u64>,
    ttls: TtlSettings,
    /// The group's current time.
    now_ms: u64,
    /// The highest time in the applied entries.
    logged_ms: u64,
    /// The evaluation saw a key that has expired at `now_ms` but not at `logged_ms`.
    unlogged_expiry: Cell<bool>,
    /// Keys that may be spilled and were treated as absent. If there are any, the result of the
    /// evaluation is invalid.
    maybe_spilled: RefCell<Vec<Bytes>>,
    needs_versions: bool,
    first_lookup: Cell<Option<Lookup>>,
}

impl Fetched {
    /// Returns the total size of the values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.values.values().map(|(_, value)| value.len()).sum()
    }
}

impl<'a> GroupView<'a> {
    pub(crate) fn new(
        store: &'a Store,
        overlay: Option<&'a Overlay>,
        fetched: &'a Fetched,
    ) -> GroupView<'a> {
        GroupView {
            store,
            overlay,
            fetched,
            speculative: Cell::new(false),
            saw_collection: Cell::new(false),
            chunking: Chunking::default(),
            seed_count: Cell::new(0),

            ttls: TtlSettings::default(),
            now_ms: 0,
            logged_ms: 0,
            unlogged_expiry: Cell::new(false),
            maybe_spilled: RefCell::default(),
            needs_versions: true,
            first_lookup: Cell::new(None),
        }
    }

    pub(crate) fn with_ttls(self, ttls: TtlSettings) -> GroupView<'a> {
        GroupView { ttls, ..self }
    }

    pub(crate) fn with_chunking(self, chunking: Chunking) -> GroupView<'a> {
        GroupView { chunking, ..self }
    }

    /// Makes this the view of a read that is answered at once.
    pub(crate) fn without_versions(self) -> GroupView<'a> {
        GroupView { needs_versions: false, ..self }
    }

    /// Returns the first lookup in the store. If the command has only one key and is no write, it is of that key.
    pub(crate) fn first_lookup(&self) -> Option<Lookup> {
        self.first_lookup.get()
    }

    pub(crate) fn saw_collection(&self) -> bool {
        self.saw_collection.get()
    }

    /// Sets the group's current time and the highest time in its applied entries.
    pub(crate) fn at(self, now_ms: u64, logged_ms: u64) -> GroupView<'a> {
        GroupView { now_ms, logged_ms, ..self }
    }

    /// Returns the time by which a command over all keys in `slots` omits expired keys.
    ///
    /// This is the logged time, so the reply must wait for an entry if a key has expired since then.
    pub(crate) fn scan_time_ms(&self, slots: &Range<u16>) -> u64 {
        let has_expiry = self.store.has_expiries_between(slots, self.logged_ms, self.now_ms);
        self.unlogged_expiry.update(|it| it || has_expiry);
        self.logged_ms
    }

    /// Returns whether the reply depends on an expiry that no applied entry's time has reached.
    pub(crate) fn saw_unlogged_expiry(&self) -> bool {
        self.unlogged_expiry.get()
    }

    /// Fails with the possibly spilled keys that the evaluation accessed, if any.
    pub(crate) fn check(&self) -> Result<(), Missing> {
        let maybe_spilled = self.maybe_spilled.take();
        if maybe_spilled.is_empty() { Ok(()) } else { Err(Missing::Keys(maybe_spilled)) }
    }

    /// Returns whether this is the last key that was treated as absent because it may be spilled.
    pub(crate) fn was_just_missed(&self, key: &[u8]) -> bool {
        self.maybe_spilled.borrow().last().is_some_and(|last| last == key)
    }

    /// Returns whether the evaluation saw an unapplied write.
    pub(crate) fn was_speculative(&self) -> bool {
        self.speculative.get()
    }

    /// Returns the `WATCH` token of a key (see `watch_token`), including unapplied writes.
    pub(crate) fn token(
        &self,
        delete_watermarks: &DeleteWatermarks,
        key: &[u8],
        now_ms: u64,
    ) -> u64 {
        match self.overlay.and_then(|overlay| overlay.newest(key)) {
            None if !self.is_resident(slots::slot(key), key) => ABSENT,
            None => {
                let token = watch_token(self.store, delete_watermarks, key, now_ms);
                let pending_delete =
                    self.overlay.and_then(|overlay| overlay.pending_delete(slots::slot(key)));
                match pending_delete.filter(|_| token & ABSENT != 0) {
                    Some(index) => {
                        self.speculative.set(true);
                        ABSENT | index.0
                    }
                    None => token,
                }
            }
            Some(pending) => {
                self.speculative.set(true);
                match &pending.value {
                    Some((_, expires_at_ms, _)) if !is_expired(*expires_at_ms, now_ms) => {
                        pending.index.0
                    }
                    Some(_) | None => ABSENT | pending.index.0,
                }
            }
        }
    }

    #[inline]
    fn find(&self, slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        if let Some(pending) = self.overlay.and_then(|overlay| overlay.newest(key)) {
            self.speculative.set(true);
            return present(pending.value.as_ref(), pending.index.0);
        }
        let Some((found, value_type)) = self.peek(slot, key) else { return present(None, 0) };
        let version = found.version;
        let expires_at_ms = found.expires_at_ms;
        if is_expired(expires_at_ms, self.now_ms) && !is_expired(expires_at_ms, self.logged_ms) {
            self.unlogged_expiry.set(true);
        }
        let seen = match found.value {
            Value::Memory(value) => Seen::Present { version, expires_at_ms, value },
            Value::Log(..)
                if self.fetched.values.get(key).is_some_and(|(of, _)| *of == version) =>
            {
                Seen::Present { version, expires_at_ms, value: &self.fetched.values[key].1 }
            }
            Value::Log(..) => Seen::PresentElsewhere { version, expires_at_ms, size: found.size },
        };
        (seen, value_type)
    }

    #[inline]
    fn peek(&self, slot: u16, key: &[u8]) -> Option<(Found<'a>, ValueType)> {
        let lookup = self.is_resident(slot, key).then(|| self.store.look_up(slot, key))?;
        self.first_lookup.update(|first| first.or(Some(lookup)));
        self.store.found_by(lookup)
    }

    /// Returns `false` if the key may be spilled, and records it for `check`.
    fn is_resident(&self, slot: u16, key: &[u8]) -> bool {
        let is_resident = self.store.spilled_len() == 0 || !self.store.may_be_spilled(slot, key);
        if !is_resident && !PlantedBug::SpilledKeyTreatedAsAbsent.is_planted() {
            self.maybe_spilled.borrow_mut().push(Bytes::copy_from_slice(key));
        }
        is_resident
    }
}

impl View for GroupView<'_> {
    fn ttl_jitter_percent(&self) -> u8 {
        self.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.ttls.default_ms
    }

    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.get_in_slot(slots::slot(key), key)
    }

    fn get_in_slot(&self, slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        let (seen, value_type) = self.find(slot, key);
        self.saw_collection.update(|it| it || Kind::of(value_type).is_some());
        (seen, value_type)
    }

    fn chunking(&self) -> Chunking {
        self.chunking
    }

    fn needs_versions(&self) -> bool {
        self.needs_versions
    }

    fn observe_expiry(&self, at_ms: u64) {
        self.unlogged_expiry.update(|it| it || self.logged_ms < at_ms);
    }

    fn frequency(&self, key: &[u8]) -> Option<u8> {
        self.store.frequency(key)
    }

    fn fetch_totals(&self) -> (u32, usize) {
        self.fetched.totals
    }

    fn random_seed(&self) -> u64 {
        self.seed_count.update(|it| it + 1);
        self.fetched
            .seed
            .get_or_init(evenkeel_runtime::random_u64)
            .wrapping_add(self.seed_count.get())
    }
}

/// Records an access to each key of a command, for the eviction policy and the hit and miss
/// counters. `first_lookup` is the first one of its evaluation, if the store has not changed since.
#[inline]
pub(crate) fn touch_keys(
    store: &mut Store,
    command: &Invocation<'_>,
    first_lookup: Option<Lookup>,
) {
    if let Some(lookup) = first_lookup.filter(|_| command.only_key().is_some()) {
        return store.record_read(lookup);
    }

    for key in command.keys() {
        let slot = command.slot_of(key);
        if !store.may_be_spilled(slot, key) {
            store.record_read(store.look_up(slot, key));
        }
    }
}

/// Returns whether a key with this expiry time has expired. 0 means no expiry.
pub(crate) fn is_expired(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
}

fn present(value: Option<&(Bytes, u64, ValueType)>, version: u64) -> (Seen<'_>, ValueType) {
    match value {
        Some((value, expires_at_ms, value_type)) => {
            (Seen::Present { version, expires_at_ms: *expires_at_ms, value }, *value_type)
        }
        None => (Seen::Absent, ValueType::STRING),
    }
}
