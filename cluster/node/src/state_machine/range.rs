//! `KEYRANGE`: keys in byte order, though every shard has some anywhere between two others.
//!
//! ```text
//!   asked node ──▶ each leader, once, for all of its shards ──▶ a part each ──▶ merged, as far as all go
//!              ──▶ shards that no part spoke for: each by itself, until it is answered
//! ```
//!
//! A leader's part has the first keys of the range in those shards that it may answer for at that moment:
//! its lease holds, or a quorum has just confirmed it. The part names them, and says how far it goes. So a
//! shard without a leader, or with another one meanwhile, makes the answer late, or an error, never wrong.
//!
//! Nothing is kept between two calls: the next page begins behind the last key of this one.
//!
//! **Invariant.** As far as a part goes, it has every key of its shards, each shard as it was at one moment
//! between question and answer. A reply without keys says that there are none left in the range.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{Found, Store, Value};
use evenkeel_wire::command::{KeyRange, OwnedCommand};
use evenkeel_wire::reply::Reply;

use crate::api::KEYSPACE_NAMES;
use crate::command::REPLY_SIZE_MAX;
use crate::state_machine::view::{Fetched, is_over};

/// Keys and values of one answer, in bytes, unless the first key has more.
pub(crate) const ANSWER_SIZE_MAX: usize = 1024 * 1024;

const _: () = assert!(ANSWER_SIZE_MAX + KEY_SIZE_MAX + VALUE_SIZE_MAX < REPLY_SIZE_MAX);

/// The beginning of a range, as somebody knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Part {
    /// With their values, if they were asked for.
    items: BTreeMap<Bytes, Option<Bytes>>,
    /// From this key on there may be more; `None`: that was all.
    rest: Option<Bytes>,
}

impl Part {
    /// Takes over what another one has of other shards. Where one does not know all, the whole does not.
    pub(crate) fn merge(&mut self, other: Part, range: &KeyRange<'_>) {
        self.items.extend(other.items);
        let nearer = if range.reverse { Bytes::max } else { Bytes::min };
        self.rest = match (self.rest.take(), other.rest) {
            (Some(one), Some(other)) => Some(nearer(one, other)),
            (one, other) => one.or(other),
        };
        if let Some(rest) = &self.rest {
            self.items.retain(|key, _| if range.reverse { rest < key } else { key < rest });
        }
        let mut bytes: usize = self.items.iter().map(size).sum();
        while range.count < self.items.len() || (ANSWER_SIZE_MAX < bytes && 1 < self.items.len()) {
            let last = if range.reverse { self.items.pop_first() } else { self.items.pop_last() };
            let (key, value) = last.expect("there is more than one");
            bytes -= size((&key, &value));
            self.rest = Some(key);
        }
    }

    /// What the client gets.
    pub(crate) fn reply(self, range: &KeyRange<'_>) -> Reply {
        let mut items: Vec<_> = self.items.into_iter().collect();
        if range.reverse {
            items.reverse();
        }
        let words = items.into_iter().flat_map(|(key, value)| [Some(key), value]);
        Reply::Array(words.flatten().map(Reply::Bulk).collect())
    }

    /// For the node that asked, with the groups that it is about.
    pub(crate) fn encode(self, groups: impl Iterator<Item = u32>, range: &KeyRange<'_>) -> Reply {
        let groups = groups.map(|group| Reply::Integer(i64::from(group))).collect();
        let rest = self.rest.clone().map_or(Reply::Null, Reply::Bulk);
        Reply::Array(vec![Reply::Array(groups), rest, self.reply(range)])
    }

    /// `None`: that is no such answer.
    pub(crate) fn decode(reply: Reply, range: &KeyRange<'_>) -> Option<(Vec<u32>, Part)> {
        let Reply::Array(parts) = reply else { return None };
        let [Reply::Array(groups), rest, Reply::Array(words)] =
            <[Reply; 3]>::try_from(parts).ok()?
        else {
            return None;
        };
        let group = |group: &Reply| match group {
            Reply::Integer(group) => u32::try_from(*group).ok(),
            _ => None,
        };
        let mut words = words.into_iter().map(bulk);
        let mut items = BTreeMap::new();
        while let Some(key) = words.next() {
            let value = if range.with_values { Some(words.next()??) } else { None };
            items.insert(key?, value);
        }
        let rest = if rest == Reply::Null { None } else { Some(bulk(rest)?) };
        Some((groups.iter().map(group).collect::<Option<_>>()?, Part { items, rest }))
    }

    /// Where to go on if every key examined has expired. An empty reply would mean the end of the range.
    pub(crate) fn continuation(&self) -> Option<&Bytes> {
        self.rest.as_ref().filter(|_| self.items.is_empty())
    }
}

/// The beginning of a range in a store, of those slots for which `time_of` has a time, after a look at
/// `looked_count_max` keys at most. `Err`: the values of these keys have to be fetched first.
pub(crate) fn look(
    store: &Store,
    range: &KeyRange<'_>,
    looked_count_max: usize,
    fetched: &Fetched,
    time_of: impl Fn(u16) -> Option<u64>,
) -> Result<Part, Vec<Bytes>> {
    let (mut part, mut missing) = (Part::default(), Vec::new());
    let (mut looked_count, mut bytes) = (0, 0);
    store.walk_range((range.min, range.max), range.reverse, |slot, key| {
        if part.items.len() == range.count || looked_count == looked_count_max {
            part.rest = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        looked_count += 1;
        let Some(now_ms) = time_of(slot) else { return ControlFlow::Continue(()) };
        let found = store.peek(slot, key).expect("what is in order is in the index");
        if is_over(found.expires_at_ms, now_ms) {
            return ControlFlow::Continue(());
        }
        let key = Bytes::copy_from_slice(key);
        bytes += key.len() + if range.with_values { found.size as usize } else { 0 };
        if ANSWER_SIZE_MAX < bytes && !part.items.is_empty() {
            part.rest = Some(key);
            return ControlFlow::Break(());
        }
        let value =
            if range.with_values { value_of(&found, fetched.values.get(&key)) } else { None };
        if range.with_values && value.is_none() {
            missing.push(key.clone());
        }
        part.items.insert(key, value);
        ControlFlow::Continue(())
    });
    if missing.is_empty() { Ok(part) } else { Err(missing) }
}

/// `None`: it is neither in memory nor fetched.
fn value_of(found: &Found<'_>, fetched: Option<&(u64, Bytes)>) -> Option<Bytes> {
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

/// Nobody has asked for an order of these keys.
pub(crate) fn unordered(keyspace: u8, node: &str) -> Reply {
    let name = KEYSPACE_NAMES[usize::from(keyspace)];
    Reply::error(format!(
        "ERR the node `{node}` does not keep the keys of `{name}` in order: set \
         `keyspaces.{name}.ordered: true` on every node and restart it"
    ))
}

/// The same range without what lies before `rest`.
pub(crate) fn range_from(range: &KeyRange<'_>, rest: &[u8]) -> OwnedCommand {
    let end = |bound: Bound<&[u8]>, open: &[u8]| match bound {
        Bound::Included(key) => [b"[", key].concat(),
        Bound::Excluded(key) => [b"(", key].concat(),
        Bound::Unbounded => open.to_vec(),
    };
    let rest = Bound::Included(rest);
    let (min, max) = if range.reverse { (range.min, rest) } else { (rest, range.max) };
    let (min, max, count) = (end(min, b"-"), end(max, b"+"), range.count.to_string());
    let mut words: Vec<&[u8]> = vec![b"KEYRANGE", &min, &max, b"COUNT", count.as_bytes()];
    words.extend(range.reverse.then_some(&b"REV"[..]));
    words.extend(range.with_values.then_some(&b"WITHVALUES"[..]));
    OwnedCommand::of(&words)
}

#[cfg(test)]
mod tests;
