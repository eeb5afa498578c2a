//! The values that a waiting command has fetched from the disk tier.
//!
//! Invariant: a fetched value is valid exactly until its key is changed, regardless of where the
//! value is stored by then. It may not fit into memory, and its disk copy may be invalidated.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::{Found, KeyHash, Position};

use crate::evaluation::Seen;

/// The version reported for fetched values, since the disk tier stores none. Version 0 would mean
/// that the key is absent.
const VERSION: u64 = 1;

/// Change counters of the keys that have a `ChangeWatch`.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Changes(RefCell<BTreeMap<KeyHash, Count>>);

#[derive(Default)]
struct Count {
    watchers: u32,
    changes: u64,
}

impl Changes {
    /// Records that a key was written or deleted. Usually no key is watched.
    pub(super) fn record_change(&self, key: &[u8]) {
        let counts = &mut *self.0.borrow_mut();
        if !counts.is_empty()
            && let Some(count) = counts.get_mut(&KeyHash::of(key))
        {
            count.changes += 1;
        }
    }

    /// Records that all keys were deleted.
    pub(super) fn record_clear(&self) {
        self.0.borrow_mut().values_mut().for_each(|count| count.changes += 1);
    }
}

/// Detects whether a key has changed since the watch was created.
pub(super) struct ChangeWatch {
    changes: Rc<Changes>,
    key: KeyHash,
    before: u64,
}

impl ChangeWatch {
    pub(super) fn new(changes: &Rc<Changes>, key: &[u8]) -> ChangeWatch {
        let key = KeyHash::of(key);
        let mut counts = changes.0.borrow_mut();
        let count = counts.entry(key).or_default();
        count.watchers += 1;
        ChangeWatch { changes: Rc::clone(changes), key, before: count.changes }
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.changes.0.borrow().get(&self.key).is_some_and(|count| count.changes == self.before)
    }
}

impl Drop for ChangeWatch {
    fn drop(&mut self) {
        let mut counts = self.changes.0.borrow_mut();
        let count = counts.get_mut(&self.key).expect("a watched key has a counter");
        count.watchers -= 1;
        if count.watchers == 0 {
            counts.remove(&self.key);
        }
    }
}

/// The results of one command's disk lookups, by key.
#[derive(Default)]
pub(crate) struct FetchedValues {
    keys: BTreeMap<Bytes, Lookup>,
    /// Total size of the values, in bytes.
    size: usize,
    /// The number of evaluations that have lacked values.
    pub(crate) round_count: u32,
}

struct Lookup {
    watch: ChangeWatch,
    /// The key's position on disk at the time of the lookup.
    position: Position,
    found: Option<Item>,
}

struct Item {
    value_type: ValueType,
    expires_at_ms: u64,
    size: usize,
    /// `None` if no command reads the value.
    value: Option<Bytes>,
}

impl FetchedValues {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the total size of the values, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Stores the result of a lookup that started after `watch` was created. Keeps the value itself
    /// only if `reads` is set.
    pub(super) fn insert(
        &mut self,
        key: Bytes,
        watch: ChangeWatch,
        position: Position,
        found: Option<(Found, ValueType)>,
        reads: bool,
    ) {
        let found = found.map(|(Found { value, expires_at_ms }, value_type)| Item {
            value_type,
            expires_at_ms,
            size: value.len(),
            value: reads.then_some(value),
        });
        let lookup = Lookup { watch, position, found };
        self.size += lookup.size();
        self.size -= self.keys.insert(key, lookup).map_or(0, |old| old.size());
    }

    /// Returns whether a lookup of `key` at `position` is unnecessary. A miss is valid only for its
    /// position, because the value may have been moving to another one.
    pub(super) fn has(&self, key: &[u8], position: Position) -> bool {
        let is_valid = |lookup: &Lookup| {
            lookup.watch.is_unchanged() && (lookup.found.is_some() || lookup.position == position)
        };
        self.keys.get(key).is_some_and(is_valid)
    }

    pub(super) fn expires_at_ms(&self, key: &[u8]) -> Option<u64> {
        self.item(key).map(|item| item.expires_at_ms)
    }

    /// Returns the state of a key that is not in memory, as a command sees it.
    pub(crate) fn seen(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        let item = self.item(key);
        let seen = match item {
            None => Seen::Absent,
            Some(&Item { expires_at_ms, value: Some(ref value), .. }) => {
                Seen::Present { version: VERSION, expires_at_ms, value }
            }
            Some(&Item { expires_at_ms, size, value: None, .. }) => {
                Seen::PresentElsewhere { version: VERSION, expires_at_ms, size: size as u32 }
            }
        };
        (seen, item.map_or(ValueType::STRING, |it| it.value_type))
    }

    /// Returns the keys that were found and are unchanged.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.keys().filter(|key| self.item(key).is_some())
    }

    /// Returns the fetched values that are still valid.
    pub(super) fn values(&self) -> impl Iterator<Item = (&Bytes, (Found, ValueType))> {
        self.keys.keys().filter_map(|key| {
            let item = self.item(key)?;
            Some((
                key,
                (
                    Found { value: item.value.clone()?, expires_at_ms: item.expires_at_ms },
                    item.value_type,
                ),
            ))
        })
    }

    fn item(&self, key: &[u8]) -> Option<&Item> {
        self.keys.get(key).filter(|lookup| lookup.watch.is_unchanged())?.found.as_ref()
    }
}

impl Lookup {
    fn size(&self) -> usize {
        self.found.as_ref().and_then(|item| item.value.as_ref()).map_or(0, Bytes::len)
    }
}
