//! What a command sees when it is evaluated: applied state, or the leader's state to be.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::store::{Found, Rank, Store, Value};
use evenkeel_wire::command::{Command, OwnedCommand};

use crate::command::{self, Seen, View};
use crate::diagnostics::bugs::{Bug, planted};
use crate::state_machine::machine::{ABSENT, DeleteWatermarks, token_of};
use crate::state_machine::overlay::Overlay;
use crate::storage::Hold;

/// Whoever asks for all keys may be told of one that has been over for so long: it is about to be deleted.
pub(crate) const EXPIRY_SLACK_MS: u64 = 50;

/// One change to one key, that outlives the command that asked for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Write {
    Put { key: Bytes, value: Bytes, expires_at_ms: u64 },
    Delete { key: Bytes },
}

/// What has to come from the log before a request can be evaluated.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The values of these keys.
    Values(Vec<Bytes>),
    /// Whether there are such keys: they may be shelved.
    Names(Vec<Bytes>),
    /// All names in the bucket of this slot.
    Bucket(u16),
    /// That of the key which this random number has drawn.
    Drawn { random: u64, slot: u16, rank: Rank },
}

/// What has come for it.
#[derive(Default)]
pub(crate) struct Fetched {
    /// By key, with the version they belong to.
    pub(crate) values: BTreeMap<Bytes, (u64, Bytes)>,
    /// Names are in the store, and stay.
    pub(crate) hold: Hold,
    /// See `Missing::Drawn`.
    pub(crate) random: Option<u64>,
}

/// The state as applied here, with the writes of the same transaction on top.
///
/// With an overlay it is the state to be: what is proposed counts as done. The version of a key that
/// an earlier command of the same transaction wrote is the one it had before the transaction.
pub(crate) struct GroupView<'a> {
    store: &'a Store,
    overlay: Option<&'a Overlay>,
    /// Values that were read from the log for this evaluation.
    fetched: &'a Fetched,
    scratch: BTreeMap<Bytes, Scratch>,
    /// Whether anything uncommitted was seen: the reply must then wait for it.
    speculative: Cell<bool>,
    ttl_jitter_percent: u8,
    /// How late it is, and how late the applied entries say that it is.
    now_ms: u64,
    said_ms: u64,
    /// Whether a key was seen that is over by now, and not by what the entries say.
    ends: Cell<bool>,
    /// Keys that may be shelved, and were taken for absent: unless there are none, what was seen means nothing.
    unknown: RefCell<Vec<Bytes>>,
}

struct Scratch {
    value: Option<(Bytes, u64)>,
    version: u64,
}

impl Write {
    /// What the evaluation of `command` came to.
    pub(crate) fn keep(write: command::Write<'_>, command: &OwnedCommand) -> Write {
        match write {
            command::Write::Put { key, value, expires_at_ms } => {
                let value = match value {
                    Cow::Borrowed(value) => command.share(value),
                    Cow::Owned(value) => Bytes::from(value),
                };
                Write::Put { key: command.share(key), value, expires_at_ms }
            }
            command::Write::Delete { key } => Write::Delete { key: command.share(key) },
        }
    }

    pub(crate) fn key(&self) -> &Bytes {
        match self {
            Write::Put { key, .. } | Write::Delete { key } => key,
        }
    }

    /// The value and its deadline; `None`: deleted.
    pub(crate) fn value(&self) -> Option<(Bytes, u64)> {
        match self {
            Write::Put { value, expires_at_ms, .. } => Some((value.clone(), *expires_at_ms)),
            Write::Delete { .. } => None,
        }
    }
}

impl Fetched {
    /// Of the values.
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
            scratch: BTreeMap::new(),
            speculative: Cell::new(false),
            ttl_jitter_percent: 0,
            now_ms: 0,
            said_ms: 0,
            ends: Cell::new(false),
            unknown: RefCell::default(),
        }
    }

    /// With times to live that are shorter than asked for by up to so many percent.
    pub(crate) fn with_ttl_jitter(self, ttl_jitter_percent: u8) -> GroupView<'a> {
        GroupView { ttl_jitter_percent, ..self }
    }

    /// As of a time, and of the time that the applied entries say.
    pub(crate) fn at(self, now_ms: u64, said_ms: u64) -> GroupView<'a> {
        GroupView { now_ms, said_ms, ..self }
    }

    /// The time by which a reply about all keys in these slots leaves out those that are over.
    ///
    /// It is the one that the entries say, if that is fresh enough: where keys end all the time, a reply by this
    /// node's clock would always be news, and never get out.
    pub(crate) fn time_for_all(&self, slots: &Range<u16>) -> u64 {
        let lately_ms = self.now_ms.saturating_sub(EXPIRY_SLACK_MS);
        let has_changed_since = self.store.has_expiries_between(slots, self.said_ms, lately_ms);
        self.ends.set(self.ends.get() || has_changed_since);
        self.said_ms
    }

    /// Whether the reply rests on a key's end that only this node's clock knows of.
    pub(crate) fn saw_unlogged_expiry(&self) -> bool {
        self.ends.get()
    }

    /// `Err`: what it was asked, it could not know.
    pub(crate) fn check(&self) -> Result<(), Missing> {
        let unknown = self.unknown.take();
        if unknown.is_empty() { Ok(()) } else { Err(Missing::Names(unknown)) }
    }

    fn knows(&self, key: &[u8]) -> bool {
        let knows =
            self.store.spilled_len() == 0 || !self.store.may_be_spilled(slots::slot(key), key);
        if !knows && !planted(Bug::ShelvedTakenForAbsent) {
            self.unknown.borrow_mut().push(Bytes::copy_from_slice(key));
        }
        knows
    }

    fn peek(&self, key: &[u8]) -> Option<Found<'a>> {
        self.knows(key).then(|| self.store.peek(slots::slot(key), key))?
    }

    pub(crate) fn was_speculative(&self) -> bool {
        self.speculative.get()
    }

    /// Lets later commands of the transaction see this one's writes.
    pub(crate) fn write(&mut self, writes: &[Write], now_ms: u64) {
        for write in writes {
            let version = self.version(write.key(), now_ms);
            let scratch = Scratch { value: write.value(), version };
            self.scratch.insert(write.key().clone(), scratch);
        }
    }

    /// What `WATCH` remembers of a key; see `token_of`. For a transaction's first look.
    pub(crate) fn token(&self, vanished: &DeleteWatermarks, key: &[u8], now_ms: u64) -> u64 {
        assert!(self.scratch.is_empty(), "what is watched is looked at before anything is written");
        match self.overlay.and_then(|overlay| overlay.newest(key)) {
            None if !self.knows(key) => ABSENT,
            None => {
                let token = token_of(self.store, vanished, key, now_ms);
                let vanishing = self.overlay.and_then(|all| all.vanishing(slots::slot(key)));
                match vanishing.filter(|_| token & ABSENT != 0) {
                    Some(slot) => {
                        self.speculative.set(true);
                        ABSENT | slot.0
                    }
                    None => token,
                }
            }
            Some(pending) => {
                self.speculative.set(true);
                match &pending.value {
                    Some((_, expires_at_ms)) if !is_over(*expires_at_ms, now_ms) => pending.slot.0,
                    Some(_) | None => ABSENT | pending.slot.0,
                }
            }
        }
    }

    /// The version a condition must name; 0 if the key is absent or has expired.
    pub(crate) fn version(&self, key: &[u8], now_ms: u64) -> u64 {
        if let Some(scratch) = self.scratch.get(key) {
            return scratch.version;
        }
        if let Some(pending) = self.overlay.and_then(|overlay| overlay.newest(key)) {
            self.speculative.set(true);
            return match &pending.value {
                Some((_, expires_at_ms)) if is_over(*expires_at_ms, now_ms) => 0,
                Some(_) => pending.slot.0,
                None => 0,
            };
        }
        match self.peek(key) {
            Some(found) if is_over(found.expires_at_ms, now_ms) => 0,
            Some(found) => found.version,
            None => 0,
        }
    }
}

impl View for GroupView<'_> {
    fn ttl_jitter_percent(&self) -> u8 {
        self.ttl_jitter_percent
    }

    fn get(&self, key: &[u8]) -> Seen<'_> {
        if let Some(Scratch { value, version }) = self.scratch.get(key) {
            return present(value.as_ref(), *version);
        }
        if let Some(pending) = self.overlay.and_then(|overlay| overlay.newest(key)) {
            self.speculative.set(true);
            return present(pending.value.as_ref(), pending.slot.0);
        }
        let Some(found) = self.peek(key) else { return Seen::Absent };
        let (version, expires_at_ms) = (found.version, found.expires_at_ms);
        if is_over(expires_at_ms, self.now_ms) && !is_over(expires_at_ms, self.said_ms) {
            self.ends.set(true);
        }
        match found.value {
            Value::Memory(value) => Seen::Present { version, expires_at_ms, value },
            Value::Log(..)
                if self.fetched.values.get(key).is_some_and(|(of, _)| *of == version) =>
            {
                Seen::Present { version, expires_at_ms, value: &self.fetched.values[key].1 }
            }
            Value::Log(..) => Seen::PresentElsewhere { version, expires_at_ms, size: found.size },
        }
    }
}

/// Notes that the values of a command's keys were asked for, and whether they were there.
pub(crate) fn touch_keys(store: &mut Store, command: &Command<'_>) {
    for key in command::keys(command) {
        let slot = slots::slot(key);
        if !store.may_be_spilled(slot, key) {
            let _found = store.get(slot, key);
        }
    }
}

pub(crate) fn is_over(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
}

fn present(value: Option<&(Bytes, u64)>, version: u64) -> Seen<'_> {
    match value {
        Some((value, expires_at_ms)) => {
            Seen::Present { version, expires_at_ms: *expires_at_ms, value }
        }
        None => Seen::Absent,
    }
}
