//! `KEYRANGE`: returns keys in byte order. Where keys are distributed by hash, every range spans
//! all shards.
//!
//! ```text
//!   coordinator ──▶ each leader once, for all its shards ──▶ one part each ──▶ merged
//!               ──▶ each shard that no part covered, separately, until it is answered
//! ```
//!
//! A leader's part holds the first keys of the range from the shards that it may serve at that
//! moment, because its lease holds or a quorum has just confirmed it. The part lists those shards
//! and the key at which it stops, and the merged result stops at the earliest such key. A missing
//! or changing leader can therefore delay the reply or cause an error, but cannot make the reply
//! wrong.
//!
//! No state is kept between calls: the next page starts after the last key of this one.
//!
//! **Invariant.** Up to the key at which it stops, a part has every key of its shards, each shard
//! as of one moment between request and reply. An empty reply means that the range has no more
//! keys.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::KEY_SIZE_MAX;
use evenkeel_engine::store::{Found, Store, Value};
use evenkeel_wire::command::{KeyRange, OwnedCommand};
use evenkeel_wire::reply::Reply;

use crate::api::KEYSPACE_NAMES;
use crate::evaluation::{REPLY_SIZE_MAX, STRING_SIZE_MAX};
use crate::state_machine::view::{Fetched, GroupView, Missing, is_expired};
use crate::types::collection::{large_string, pack};
use crate::types::string::read_string;

/// Maximum size of the keys and values in one page, in bytes. The first key may exceed it.
pub(crate) const PAGE_SIZE_MAX: usize = 1024 * 1024;

const _: () = assert!(PAGE_SIZE_MAX + KEY_SIZE_MAX + STRING_SIZE_MAX < REPLY_SIZE_MAX);

/// A prefix of a range, for some or all shards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Part {
    /// The keys, with their values if those were requested and are strings.
    items: BTreeMap<Bytes, Option<Bytes>>,
    /// The first key that this part does not cover, or `None` if it reaches the end of the range.
    resume_key: Option<Bytes>,
}

impl Part {
    /// Merges a part from other shards. The result covers only the prefix that both parts cover,
    /// and is trimmed to the count and size limits.
    pub(crate) fn merge(&mut self, other: Part, range: &KeyRange<'_>) {
        self.items.extend(other.items);
        let nearer = if range.reverse { Bytes::max } else { Bytes::min };
        self.resume_key = match (self.resume_key.take(), other.resume_key) {
            (Some(one), Some(other)) => Some(nearer(one, other)),
            (one, other) => one.or(other),
        };
        if let Some(resume_key) = &self.resume_key {
            self.items
                .retain(|key, _| if range.reverse { resume_key < key } else { key < resume_key });
        }
        let mut bytes: usize = self.items.iter().map(size).sum();
        while range.count < self.items.len() || (PAGE_SIZE_MAX < bytes && 1 < self.items.len()) {
            let last = if range.reverse { self.items.pop_first() } else { self.items.pop_last() };
            let (key, value) = last.expect("the part is not empty");
            bytes -= size((&key, &value));
            self.resume_key = Some(key);
        }
    }

    /// Returns whether later keys could not be added.
    pub(crate) fn is_full(&self, range: &KeyRange<'_>) -> bool {
        self.resume_key.is_some() || range.count <= self.items.len()
    }

    /// Converts the part to the reply for the client.
    pub(crate) fn reply(self, range: &KeyRange<'_>) -> Reply {
        let mut items: Vec<_> = self.items.into_iter().collect();
        if range.reverse {
            items.reverse();
        }
        let elements = items.into_iter().flat_map(|(key, value)| {
            [
                Some(Reply::Bulk(key)),
                range.with_values.then(|| value.map_or(Reply::Null, Reply::Bulk)),
            ]
        });
        Reply::Array(elements.flatten().collect())
    }

    /// Encodes the part for the coordinator, with the groups that it covers.
    pub(crate) fn encode(self, groups: impl Iterator<Item = u32>, range: &KeyRange<'_>) -> Reply {
        let groups = groups.map(|group| Reply::Integer(i64::from(group))).collect();
        let resume_key = self.resume_key.clone().map_or(Reply::Null, Reply::Bulk);
        Reply::Array(vec![Reply::Array(groups), resume_key, self.reply(range)])
    }

    /// Decodes the result of `encode`. Returns `None` if the reply is malformed.
    pub(crate) fn decode(reply: Reply, range: &KeyRange<'_>) -> Option<(Vec<u32>, Part)> {
        let Reply::Array(parts) = reply else { return None };
        let [Reply::Array(groups), resume_key, Reply::Array(elements)] =
            <[Reply; 3]>::try_from(parts).ok()?
        else {
            return None;
        };
        let group = |group: &Reply| match group {
            Reply::Integer(group) => u32::try_from(*group).ok(),
            _ => None,
        };
        let mut elements = elements.into_iter().map(bulk);
        let mut items = BTreeMap::new();
        while let Some(key) = elements.next() {
            let value = if range.with_values { elements.next()? } else { None };
            items.insert(key?, value);
        }
        let resume_key = if resume_key == Reply::Null { None } else { Some(bulk(resume_key)?) };
        Some((groups.iter().map(group).collect::<Option<_>>()?, Part { items, resume_key }))
    }

    /// Returns the key to continue from if the part is empty but incomplete, for example because
    /// all examined keys had expired. An empty reply would mean the end of the range.
    pub(crate) fn continuation(&self) -> Option<&Bytes> {
        self.resume_key.as_ref().filter(|_| self.items.is_empty())
    }
}

/// Reads a prefix of a range from the store, examining at most `examined_max` keys.
///
/// `time_of` returns the current time of a hash slot's shard, or `None` to skip that slot. Fails
/// with the keys or values that must be fetched from the log first.
pub(crate) fn read_range(
    store: &Store,
    range: &KeyRange<'_>,
    examined_max: usize,
    fetched: &Fetched,
    time_of: impl Fn(u16) -> Option<u64>,
) -> Result<Part, Missing> {
    let mut part = Part::default();
    let mut missing = Vec::new();
    let mut spilled = Vec::new();
    let mut examined = 0;
    let mut bytes = 0;

    store.walk_range((range.min, range.max), range.reverse, |slot, key| {
        if part.items.len() == range.count || examined == examined_max {
            part.resume_key = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        examined += 1;
        let Some(now_ms) = time_of(slot) else { return ControlFlow::Continue(()) };

        // A spilled key counts as a string until it is reloaded.
        let found = match store.may_be_spilled(slot, key) {
            true => store.peek_unspilled(slot, key).map(|it| (it, store.value_type(slot, key))),
            false => Some(store.peek_typed(slot, key).expect("an ordered key is in the store")),
        };
        if found.is_some_and(|(found, _)| is_expired(found.expires_at_ms, now_ms)) {
            return ControlFlow::Continue(());
        }

        let key = Bytes::copy_from_slice(key);
        let value_type = found.map_or(ValueType::STRING, |(_, value_type)| value_type);
        let has_value = range.with_values && value_type.with_chunks(false) == ValueType::STRING;
        bytes += key.len()
            + match found {
                _ if !has_value => 0,
                Some((found, _)) => string_size(&found, value_type).min(STRING_SIZE_MAX),
                None => store.value_size_bound(slot, &key).unwrap_or(0) as usize,
            };
        if PAGE_SIZE_MAX < bytes && !part.items.is_empty() {
            part.resume_key = Some(key);
            return ControlFlow::Break(());
        }

        let Some((found, _)) = found else {
            if has_value || store.may_be_spilled_with_expiry(slot, &key) {
                spilled.push(key.clone());
            }
            part.items.insert(key, None);
            return ControlFlow::Continue(());
        };

        let value = match value_type.has_chunks() {
            _ if !has_value => Ok(None),
            true if let (Some(table), Value::Memory(root)) =
                (store.table_of(slot, &key), found.value) =>
            {
                Ok(pack(root, value_type, table).map(Bytes::from))
            }
            true => read_string(&GroupView::new(store, None, fetched), &key)
                .map(|it| it.map(Bytes::from)),
            false => value_of(&found, fetched.values.get(&key))
                .map(Some)
                .ok_or_else(|| vec![key.to_vec()]),
        };
        let value = value
            .map_err(|keys| missing.extend(keys.into_iter().map(Bytes::from)))
            .unwrap_or_default();
        part.items.insert(key, value);
        ControlFlow::Continue(())
    });

    if !spilled.is_empty() {
        return Err(Missing::Keys(spilled));
    }
    if missing.is_empty() { Ok(part) } else { Err(Missing::Values(missing)) }
}

/// Returns the size of a value. For a string in chunks, that is a bound if its root is on disk.
pub(crate) fn string_size(found: &Found<'_>, value_type: ValueType) -> usize {
    match found.value {
        _ if value_type != large_string::VALUE_TYPE => found.size as usize,
        Value::Memory(root) => large_string::size_in(root).unwrap_or_default(),
        Value::Log(..) => large_string::size_max(found.size as usize),
    }
}

/// Returns the value if it is in memory or has been fetched at this version.
pub(crate) fn value_of(found: &Found<'_>, fetched: Option<&(u64, Bytes)>) -> Option<Bytes> {
    match found.value {
        Value::Memory(value) => Some(Bytes::copy_from_slice(value)),
        Value::Log(..) => {
            let value = fetched.filter(|(version, _)| *version == found.version);
            value.map(|(_, value)| value.clone())
        }
    }
}

fn size((key, value): (&Bytes, &Option<Bytes>)) -> usize {
    key.len() + value.as_ref().map_or(0, Bytes::len)
}

fn bulk(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes),
        _ => None,
    }
}

/// Returns the error for `KEYRANGE` on a keyspace without an ordered index.
pub(crate) fn no_ordered_index_error(keyspace: u8, node: &str) -> Reply {
    let name = KEYSPACE_NAMES[usize::from(keyspace)];
    Reply::error(format!(
        "ERR the node `{node}` does not keep the keys of `{name}` in order: set \
         `keyspaces.{name}.ordered: true` on every node and restart it"
    ))
}

/// Returns the `KEYRANGE` command for the remainder of `range`, starting at `resume_key`.
pub(crate) fn range_from(range: &KeyRange<'_>, resume_key: &[u8]) -> OwnedCommand {
    let end = |bound: Bound<&[u8]>, open: &[u8]| match bound {
        Bound::Included(key) => [b"[", key].concat(),
        Bound::Excluded(key) => [b"(", key].concat(),
        Bound::Unbounded => open.to_vec(),
    };
    let resume_key = Bound::Included(resume_key);
    let (min, max) = if range.reverse { (range.min, resume_key) } else { (resume_key, range.max) };
    let min = end(min, b"-");
    let max = end(max, b"+");
    let count = range.count.to_string();
    let mut elements: Vec<&[u8]> = vec![b"KEYRANGE", &min, &max, b"COUNT", count.as_bytes()];
    elements.extend(range.reverse.then_some(&b"REV"[..]));
    elements.extend(range.with_values.then_some(&b"WITHVALUES"[..]));
    OwnedCommand::of(&elements)
}

#[cfg(test)]
mod tests;
