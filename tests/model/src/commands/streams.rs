//! The syntax of the commands on streams, and what their models have in common.
//!
//! **Invariant.** `WATCH` must notice a new stream and a change of its entries. It may or may not
//! notice any other write.

use super::Failure::{self, Code};
use super::{Model, Rejected, read, typed, write};
use crate::reply::Expected;
use crate::state::{Entry, Evaluation, OldBehaviour};
use crate::value::Value;
use crate::value::stream::{Group, Id, Stream};

mod entries;
mod groups;
mod ids;
mod info;
mod lag;
mod pending;
mod reads;

pub(super) const MODELS: &[Model] = &[
    write("xack", -4, "key group ids", pending::acknowledge),
    write("xadd", -5, "key xadd-options new-id field-values", entries::add),
    write("xautoclaim", -6, "key group consumer min-idle start-id", pending::auto_claim)
        .with(pending::AUTO_CLAIM_OPTIONS),
    write("xclaim", -6, "key group consumer min-idle ids", pending::claim)
        .with(pending::CLAIM_OPTIONS),
    write("xdel", -3, "key ids", entries::delete),
    write("xgroup|create", -5, "key any-group group-id", groups::create)
        .keys(2, 2)
        .with(groups::CREATE_OPTIONS),
    write("xgroup|createconsumer", 5, "key group consumer", groups::create_consumer).keys(2, 2),
    write("xgroup|delconsumer", 5, "key group consumer", groups::delete_consumer).keys(2, 2),
    write("xgroup|destroy", 4, "key any-group", groups::destroy).keys(2, 2),
    write("xgroup|setid", -5, "key group group-id", groups::set_id)
        .keys(2, 2)
        .with(groups::SET_ID_OPTIONS),
    read("xinfo|consumers", 4, "key group", info::consumers).keys(2, 2),
    read("xinfo|groups", 3, "key", info::groups).keys(2, 2),
    read("xinfo|stream", -3, "key | key FULL | key FULL COUNT count", info::stream).keys(2, 2),
    read("xlen", 2, "key", |it, words| {
        Ok(Expected::count(load(it, &words[0])?.unwrap_or_default().entries.len()))
    }),
    read("xpending", -3, "key group pending-range", pending::list),
    read("xrange", -4, "key start-id end-id", |it, words| entries::range(it, words, false))
        .with(entries::RANGE_OPTIONS),
    read("xread", -4, "xread-option xread-option STREAMS xread-streams", reads::read),
    write("xreadgroup", -7, "xreadgroup-options STREAMS xreadgroup-streams", reads::read_group),
    read("xrevrange", -4, "key end-id start-id", |it, words| entries::range(it, words, true))
        .with(entries::RANGE_OPTIONS),
    write("xsetid", -3, "key last-id", entries::set_id).with(entries::SET_ID_OPTIONS),
    write("xtrim", -4, "key exact-trim | key approximate-trim", entries::trim),
];

const NO_KEY: Failure = Code("ERR");
const NO_GROUP: Failure = Code("NOGROUP");

/// How far an idle time may be from that of the model. It exceeds the duration of a run plus any
/// clock skew.
const IDLE_ERROR_MS: i64 = 100_000_000;

type Words = [Vec<u8>];

/// Returns the keys of `XREAD` or `XREADGROUP`, and `None` for other commands.
pub(super) fn keys_of(command: &Words) -> Option<&Words> {
    let name = command.first()?;
    (is(name, "XREAD") || is(name, "XREADGROUP")).then(|| {
        let rest = command.splitn(2, |word| is(word, "STREAMS")).nth(1).unwrap_or_default();
        &rest[..rest.len() / 2]
    })
}

fn load(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Option<Stream>, Failure> {
    Ok(typed(it, key)?.map(|entry| entry.value))
}

/// Writes a stream. The key keeps its expiry time.
fn store(it: &mut Evaluation<'_>, key: &[u8], value: Stream) {
    let deadline = it.state.keys.get(key).and_then(|old| old.deadline);
    it.put(key, Entry { value, deadline });
}

/// Returns a stream and a copy of one of its groups.
fn load_group(
    it: &mut Evaluation<'_>,
    key: &[u8],
    name: &[u8],
) -> Result<(Stream, Group), Failure> {
    let stream = load(it, key)?.ok_or(NO_GROUP)?;
    let group = stream.groups.get(name).ok_or(NO_GROUP)?.clone();
    Ok((stream, group))
}

fn store_group(it: &mut Evaluation<'_>, key: &[u8], name: &[u8], group: Group) {
    if let Some(Value::Stream(stream)) = it.metadata_mut(key) {
        stream.groups.insert(name.to_vec(), group);
    }
}

/// Creates the consumer of a read or a claim, even if it got no entry.
fn register(it: &mut Evaluation<'_>, group: &mut Group, consumer: &[u8]) {
    if !group.consumers.contains_key(consumer) && !it.has_old(OldBehaviour::ConsumerNeedsDelivery) {
        group.add_consumer(consumer);
    }
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

fn require(is_valid: bool) -> Result<(), Failure> {
    is_valid.then_some(()).ok_or(Rejected)
}

fn array(all: impl IntoIterator<Item = Expected>) -> Expected {
    Expected::Array(all.into_iter().collect())
}

fn id_reply(id: Id) -> Expected {
    Expected::bulk(id.to_string())
}

/// A deleted entry has null in place of its fields.
fn entry_reply(stream: &Stream, id: Id) -> Expected {
    let fields = stream.entries.get(&id).map(|fields| Expected::bulks(fields.to_vec()));
    array([id_reply(id), fields.unwrap_or(Expected::NULL)])
}

fn entries_reply(stream: &Stream, ids: impl IntoIterator<Item = Id>) -> Expected {
    array(ids.into_iter().map(|id| entry_reply(stream, id)))
}

fn idle_reply(idle_ms: i64) -> Expected {
    Expected::Between((idle_ms - IDLE_ERROR_MS).max(0)..=idle_ms + IDLE_ERROR_MS)
}
