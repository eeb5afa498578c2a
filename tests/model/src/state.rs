//! The modelled state, and one evaluation of a command on it.
//!
//! The model cannot know the server's exact time. Where the result depends on it, an evaluation
//! calls `choose`, and `Choices` repeats the evaluation for every combination of results.
//!
//! **Invariant.** Every change of a key goes through `put` or `remove`, so `WATCH` notices it even
//! if the old value is restored. The exception is `metadata_mut`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::value::Value;
use crate::{Command, Difference, Reply, Server};

/// A point in time that is known only within bounds, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interval {
    /// The inclusive lower bound.
    pub earliest_ms: i64,
    /// The inclusive upper bound.
    pub latest_ms: i64,
}

/// What the client knows about the server's clock during a command.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// The time at which the server evaluated the command.
    pub now: Interval,
    /// How far a stored expiry time may move, because the clocks of successive leaders disagree.
    pub skew_ms: i64,
}

/// The value and the expiry time of a key or a hash field.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry<T = Value> {
    pub(crate) value: T,
    pub(crate) deadline: Option<Interval>,
}

/// One possible state of the keys and of the connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct State {
    pub(crate) keys: BTreeMap<Rc<[u8]>, Rc<Entry>>,
    /// Keys that have expired. The server may still store and count them.
    pub(crate) expired: BTreeSet<Rc<[u8]>>,
    pub(crate) connection: Connection,
    /// The keys that other connections watch, by the numbers of their pipelines.
    pub(crate) other_watches: BTreeMap<usize, Watch>,
    /// The value that the last `DUMP` found.
    pub(crate) last_dump: Option<Rc<Value>>,
    /// The results of `has_old`.
    old_behaviours: BTreeMap<OldBehaviour, bool>,
}

/// A behaviour of streams that Redis 7.0 has, and Valkey 9 and Evenkeel do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OldBehaviour {
    /// A claim or a read of new entries creates its consumer only if it returns an entry.
    ConsumerNeedsDelivery,
    /// `entries-read` and `lag` ignore that unread entries before the first entry were removed.
    LagIgnoresTrimming,
    /// `XSETID` accepts an id below that of a deleted entry.
    LastIdBelowDeleted,
    /// `XINFO` has neither `inactive` nor `active-time`.
    NoActiveTime,
    /// `XREAD` rejects the id `+`.
    NoReadOfLastEntry,
}

/// The transaction state of the connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Connection {
    /// The queued commands, after `MULTI`.
    pub(crate) queue: Option<Vec<Command>>,
    /// A command was rejected after `MULTI`.
    pub(crate) has_rejected_command: bool,
    pub(crate) watch: Watch,
}

/// The state that `UNWATCH` resets.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watch {
    pub(crate) keys: BTreeSet<Vec<u8>>,
    /// A watched key was written or removed.
    pub(crate) must_abort: bool,
    /// Both results of `EXEC` are correct, unless `must_abort` is set.
    pub(crate) may_abort: bool,
    /// A `WATCH` got an error.
    pub(crate) has_failed: bool,
}

/// What the model knows about the server, apart from its state.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) server: Server,
    /// Keys without this prefix belong to other clients.
    pub(crate) prefix: Vec<u8>,
    /// Keys that a write with an unknown outcome may change at any time.
    pub(crate) unknown: BTreeSet<Vec<u8>>,
    /// The keyspace is a cache, in which any key may disappear at any time.
    pub(crate) is_cache: bool,
}

/// Enumerates all sequences of binary choices, depth first.
#[derive(Debug, Default)]
pub(crate) struct Choices {
    path: Vec<bool>,
    used: usize,
}

/// One evaluation of a command.
pub(crate) struct Evaluation<'a> {
    pub(crate) state: State,
    pub(crate) context: &'a Context,
    pub(crate) time: Time,
    /// The server's reply, for commands in which the server is free to choose part of it.
    pub(crate) observed: &'a Reply,
    pub(crate) choices: &'a mut Choices,
    /// Redis does not specify the result, so the command counts as one with an unknown outcome.
    pub(crate) is_unspecified: bool,
}

impl State {
    fn watches_of(&mut self, key: &[u8]) -> impl Iterator<Item = &mut Watch> {
        let all = self.other_watches.values_mut().chain([&mut self.connection.watch]);
        all.filter(move |watch| watch.keys.contains(key))
    }
}

impl Connection {
    /// Records that the server refused a command with this name.
    pub(crate) fn refuse(&mut self, name: &str) {
        match name {
            "exec" => *self = Connection::default(),
            _ if self.queue.is_some() => self.has_rejected_command = true,
            "watch" => self.watch.has_failed = true,
            _ => (),
        }
    }
}

impl Context {
    pub(crate) fn is_modelled(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && !self.unknown.contains(key)
    }
}

impl Choices {
    /// Moves to the next sequence. Returns false if there is none.
    pub(crate) fn advance(&mut self) -> bool {
        self.used = 0;
        while self.path.pop_if(|choice| *choice).is_some() {}
        self.path.last_mut().map(|choice| *choice = true).is_some()
    }

    fn next(&mut self) -> bool {
        if self.used == self.path.len() {
            self.path.push(false);
        }
        self.used += 1;
        self.path[self.used - 1]
    }
}

impl Evaluation<'_> {
    /// Returns false in one evaluation and true in another.
    pub(crate) fn choose(&mut self) -> bool {
        self.choices.next()
    }

    /// Returns whether the server has this behaviour. The argument documents the call site.
    pub(crate) fn has(&self, _: Difference) -> bool {
        self.context.server == Server::Evenkeel
    }

    /// Like `choose`, but always false for Evenkeel. It allows a behaviour that Redis and Valkey have
    /// only in some releases or at some times.
    pub(crate) fn choose_for_redis(&mut self) -> bool {
        self.context.server == Server::Redis && self.choose()
    }

    /// Like `choose_for_redis`, but the state keeps the result. A behaviour that only later replies
    /// reveal would otherwise double the number of states with each command.
    pub(crate) fn has_old(&mut self, behaviour: OldBehaviour) -> bool {
        let known = self.state.old_behaviours.get(&behaviour).copied();
        let result = known.unwrap_or_else(|| self.choose_for_redis());
        self.state.old_behaviours.insert(behaviour, result);
        result
    }

    /// Returns whether `one` is strictly before `other`.
    pub(crate) fn is_before(&mut self, one: Interval, other: Interval) -> bool {
        one.latest_ms < other.earliest_ms || one.earliest_ms < other.latest_ms && self.choose()
    }

    /// Returns a key's entry, after removing the key or its fields if they have expired.
    pub(crate) fn get(&mut self, key: &[u8]) -> Option<Entry> {
        let mut entry = Entry::clone(self.state.keys.get(key)?);
        let is_gone = self.is_expired(&entry) || self.context.is_cache && self.choose();
        // A hash without fields exists until its leader has freed them.
        if is_gone || self.remove_expired_fields(key, &mut entry) && self.choose() {
            self.remove(key);
            self.state.expired.insert(key.into());
            return None;
        }
        Some(entry)
    }

    pub(crate) fn put(&mut self, key: &[u8], entry: Entry<impl Into<Value>>) {
        let entry = Entry { value: entry.value.into(), deadline: entry.deadline };
        if !self.is_expired(&entry) {
            self.record_change(key);
            self.state.expired.remove(key);
            self.state.keys.insert(key.into(), Rc::new(entry));
            return;
        }
        // A server may store an entry that has already expired, or skip the write.
        self.allow_abort(key);
        self.remove(key);
        self.state.expired.insert(key.into());
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if self.state.keys.remove(key).is_some() {
            self.record_change(key);
        }
    }

    /// Returns a key's value, for a change that `WATCH` may or may not notice.
    pub(crate) fn metadata_mut(&mut self, key: &[u8]) -> Option<&mut Value> {
        self.allow_abort(key);
        self.state.keys.get_mut(key).map(|entry| &mut Rc::make_mut(entry).value)
    }

    /// Records a command that the server may or may not count as a change of the key.
    pub(crate) fn allow_abort(&mut self, key: &[u8]) {
        self.state.watches_of(key).for_each(|watch| watch.may_abort = true);
    }

    fn record_change(&mut self, key: &[u8]) {
        self.state.watches_of(key).for_each(|watch| watch.must_abort = true);
    }

    /// Returns true if the entry is a hash and no field remains.
    fn remove_expired_fields(&mut self, key: &[u8], entry: &mut Entry) -> bool {
        let Value::Hash(hash) = &mut entry.value else { return false };
        let count = hash.len();
        hash.retain(|_, field| !self.is_expired(field));
        let has_changed = hash.len() < count;
        let is_empty = hash.is_empty();
        if has_changed {
            self.allow_abort(key);
            self.state.keys.insert(key.into(), Rc::new(entry.clone()));
        }
        is_empty
    }

    fn is_expired<T>(&mut self, entry: &Entry<T>) -> bool {
        entry.deadline.is_some_and(|deadline| !self.is_before(self.time.now, deadline))
    }
}
