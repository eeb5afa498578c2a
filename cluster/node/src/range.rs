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

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{ReplicaId, Slot};
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{Found, Store, Value};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, KeyRange, OwnedCommand, parse};
use evenkeel_wire::limits::KEY_RANGE_COUNT_MAX;
use evenkeel_wire::reply::Reply;

use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, KEYSPACE_NAMES};
use crate::bugs::{Bug, planted};
use crate::command::REPLY_SIZE_MAX;
use crate::driver::now;
use crate::errand::Errand;
use crate::group::Group;
use crate::lead::{Attempt, Known};
use crate::node::Node;
use crate::order::Caller;
use crate::request::{Request, Task};
use crate::requests::gone;
use crate::views::{ENDS_LATE_MS, Fetched, Lacking, is_over};

/// Keys and values of one answer, in bytes, unless the first key has more.
pub(crate) const ANSWER_SIZE_MAX: usize = 1024 * 1024;
/// So many keys a node looks at for one answer: others may lead most of them.
const LOOKED_COUNT_MAX: usize = KEY_RANGE_COUNT_MAX;
/// So many questions about one range are under way at a time.
const ASKED_COUNT_MAX: usize = 16;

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
    fn merge(&mut self, other: Part, range: &KeyRange<'_>) {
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
    fn reply(self, range: &KeyRange<'_>) -> Reply {
        let mut items: Vec<_> = self.items.into_iter().collect();
        if range.reverse {
            items.reverse();
        }
        let words = items.into_iter().flat_map(|(key, value)| [Some(key), value]);
        Reply::Array(words.flatten().map(Reply::Bulk).collect())
    }

    /// For the node that asked, with the groups that it is about.
    fn encode(self, groups: impl Iterator<Item = u32>, range: &KeyRange<'_>) -> Reply {
        let groups = groups.map(|group| Reply::Integer(i64::from(group))).collect();
        let rest = self.rest.clone().map_or(Reply::Null, Reply::Bulk);
        Reply::Array(vec![Reply::Array(groups), rest, self.reply(range)])
    }

    /// `None`: that is no such answer.
    fn decode(reply: Reply, range: &KeyRange<'_>) -> Option<(Vec<u32>, Part)> {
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

/// The same range without what lies before `rest`.
fn from_there_on(range: &KeyRange<'_>, rest: &[u8]) -> OwnedCommand {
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

/// Nobody has asked for an order of these keys.
pub(crate) fn unordered(keyspace: u8, node: &str) -> Reply {
    let name = KEYSPACE_NAMES[usize::from(keyspace)];
    Reply::error(format!(
        "ERR the node `{node}` does not keep the keys of `{name}` in order: set \
         `keyspaces.{name}.ordered: true` on every node and restart it"
    ))
}

impl Node {
    /// The reply to `KEYRANGE` in `cache`, which is all here.
    pub(crate) fn cache_range(&self, store: &Store, range: &KeyRange<'_>, now_ms: u64) -> Reply {
        if !store.is_ordered() {
            return unordered(KEYSPACE_CACHE, &self.config.name);
        }
        match look(store, range, usize::MAX, &Fetched::default(), |_| Some(now_ms)) {
            Ok(part) => part.reply(range),
            Err(_) => Reply::error("ERR a value in memory was not in memory"),
        }
    }

    /// The leader's side: a part, of as many of these groups as it may answer for now.
    pub(crate) fn attempt_range(
        self: &Rc<Node>,
        group: &mut Group,
        task: &Task,
        known: &Known,
    ) -> Attempt<Slot> {
        let Known { confirmed, ref fetched, since_ms } = *known;
        let Task::Range { command, groups } = task else { unreachable!("asked for ranges only") };
        let arguments = command.arguments();
        let Ok(Command::KeyRange(range)) = parse(&arguments) else {
            return Attempt::Answered(Reply::error("ERR another node asked for a strange range"));
        };
        if !confirmed {
            if !group.lease_holds(now()) {
                return self.confirm(group);
            }
            self.observe_lease(group);
        }
        let Some(time_ms) = self.time_for_range(group, since_ms) else {
            return self.say_time(group, self.time_ms(group));
        };
        let mut times = BTreeMap::from([(group.number, time_ms)]);
        for number in groups.iter().filter(|number| **number != group.number) {
            let other = self.groups.get(*number as usize).map(RefCell::borrow);
            // One that would have to say its time first is asked for by itself.
            if let Some(other) = other.filter(|other| other.lease_holds(now()))
                && let Some(time_ms) = self.time_for_range(&other, u64::MAX)
            {
                self.observe_lease(&other);
                times.insert(*number, time_ms);
            }
        }
        let store = self.store.borrow();
        if !store.is_ordered() {
            return Attempt::Answered(unordered(KEYSPACE_DEFAULT, &self.config.name));
        }
        let time_of = |slot| times.get(&self.group_of(slot)).copied();
        match look(&store, &range, LOOKED_COUNT_MAX, fetched, time_of) {
            Err(keys) => Attempt::Fetch(Lacking::Values(keys)),
            Ok(part) if planted(Bug::RangeSkipsAShard) => {
                Attempt::Answered(part.encode(groups.iter().copied(), &range))
            }
            Ok(part) => Attempt::Answered(part.encode(times.into_keys(), &range)),
        }
    }

    /// By what time a range leaves out keys of a group that are over, as `GroupView::time_for_all`. `None`: the log
    /// has to say first how late it is.
    fn time_for_range(&self, group: &Group, since_ms: u64) -> Option<u64> {
        let (slots, said_ms) = (self.slots_of(group.number), group.machine.time_ms);
        let lately_ms = self.time_of_read(group, since_ms).saturating_sub(ENDS_LATE_MS);
        match self.store.borrow().has_ends_between(&slots, said_ms, lately_ms) {
            false => Some(said_ms),
            true => self.is_out_of_room().then(|| self.time_ms(group)),
        }
    }

    /// The asked node's side: the beginning of a range in all shards.
    pub(crate) async fn range(self: Rc<Node>, mut command: OwnedCommand, caller: Caller) -> Reply {
        loop {
            let next = {
                let arguments = command.arguments();
                let Ok(Command::KeyRange(range)) = parse(&arguments) else {
                    return Reply::error("ERR this is no range of keys");
                };
                let part = match self.ask_all(&command, &range, &caller).await {
                    Ok(part) => part,
                    Err(error) => return error,
                };
                match &part.rest {
                    // Whatever was looked at has expired: an empty reply would say that this is the end.
                    Some(rest) if part.items.is_empty() => from_there_on(&range, rest),
                    _ => return part.reply(&range),
                }
            };
            command = next;
        }
    }

    async fn ask_all(
        self: &Rc<Node>,
        command: &OwnedCommand,
        range: &KeyRange<'_>,
        caller: &Caller,
    ) -> Result<Part, Reply> {
        let mut whole = Part::default();
        let mut left: BTreeSet<u32> = (1..=self.config.cluster.shard_count).collect();
        let mut parties = self.by_leader(&left);
        while !left.is_empty() {
            for some in parties.chunks(ASKED_COUNT_MAX) {
                let ask = |groups: &Vec<u32>| {
                    let task = Task::Range { command: command.clone(), groups: groups.clone() };
                    let request = Request::new(groups[0], task);
                    let errand = Errand::new(self, request, false).of(caller.clone());
                    runtime::spawn(errand.run())
                };
                for answer in some.iter().map(ask).collect::<Vec<_>>() {
                    let reply = answer.await.unwrap_or_else(gone);
                    if reply.is_error() {
                        return Err(reply);
                    }
                    let (groups, part) = Part::decode(reply, range)
                        .ok_or_else(|| Reply::error("ERR another node sent a strange range"))?;
                    whole.merge(part, range);
                    left.retain(|group| !groups.contains(group));
                }
            }
            // Who was asked did not lead these, or may not have been sure of it: a leader answers at least
            // for the one that it was asked about first.
            parties = left.iter().map(|group| vec![*group]).collect();
        }
        Ok(whole)
    }

    /// The groups that the same node is thought to lead, together; those of which nobody knows, each alone.
    fn by_leader(&self, groups: &BTreeSet<u32>) -> Vec<Vec<u32>> {
        let (mut led, mut others) = (BTreeMap::<ReplicaId, Vec<u32>>::new(), Vec::new());
        for number in groups {
            let group = self.groups[*number as usize].borrow();
            let leader = if group.is_leader() { Some(self.replica) } else { group.leader() };
            match leader.or(self.origins.borrow()[*number as usize].leader) {
                Some(leader) => led.entry(leader).or_default().push(*number),
                None => others.push(vec![*number]),
            }
        }
        led.into_values().chain(others).collect()
    }
}

#[cfg(test)]
mod tests;
