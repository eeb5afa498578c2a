//! The subcommands of `XINFO`.

use super::groups::existing;
use super::lag::lag;
use super::{NO_KEY, Words, array, entries_reply, entry_reply, id_reply, idle_reply, is, load};
use crate::commands::{Outcome, Rejected, integer};
use crate::reply::Expected;
use crate::state::{Evaluation, OldBehaviour};
use crate::value::stream::{Group, Stream};

const FULL_COUNT_DEFAULT: usize = 10;
/// A point in time, or a number that depends on how the server stores a stream.
const ANY_NUMBER: Expected = Expected::Between(0..=i64::MAX);

pub(super) fn stream(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let full_count = match &words[1..] {
        [] => None,
        [full] if is(full, "FULL") => Some(FULL_COUNT_DEFAULT),
        [full, word, count] if is(full, "FULL") && is(word, "COUNT") => match integer(count)? {
            0 => Some(usize::MAX),
            count => Some(count.try_into().unwrap_or(FULL_COUNT_DEFAULT)),
        },
        _ => return Err(Rejected),
    };
    let stream = &load(it, &words[0])?.ok_or(NO_KEY)?;
    let mut fields = vec![
        ("length", Expected::count(stream.entries.len())),
        ("radix-tree-keys", ANY_NUMBER),
        ("radix-tree-nodes", ANY_NUMBER),
        ("last-generated-id", id_reply(stream.last_id)),
        ("max-deleted-entry-id", id_reply(stream.max_deleted_id)),
        ("entries-added", Expected::integer(stream.added_count)),
        ("recorded-first-entry-id", id_reply(stream.first_id())),
    ];
    if let Some(count) = full_count {
        let groups = stream.groups.keys().map(|name| full_group(it, stream, name, count));
        fields.push(("entries", entries_reply(stream, stream.ids().take(count))));
        fields.push(("groups", array(groups)));
    } else {
        let entry = |id| entry_reply(stream, id);
        fields.push(("groups", Expected::count(stream.groups.len())));
        fields.push(("first-entry", stream.ids().next().map_or(Expected::NULL, entry)));
        fields.push(("last-entry", stream.ids().next_back().map_or(Expected::NULL, entry)));
    }
    Ok(map(fields))
}

pub(super) fn groups(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let stream = load(it, &words[0])?.ok_or(NO_KEY)?;
    Ok(array(stream.groups.iter().map(|(name, group)| {
        let fields = [
            ("name", Expected::bulk(&name[..])),
            ("consumers", Expected::count(group.consumers.len())),
            ("pending", Expected::count(group.pending.len())),
        ];
        map(fields.into_iter().chain(progress(it, &stream, group)))
    })))
}

pub(super) fn consumers(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (_, group) = existing(it, words)?;
    Ok(array(group.consumers.iter().map(|(name, was_active)| {
        let mut fields = vec![
            ("name", Expected::bulk(&name[..])),
            ("pending", Expected::count(group.pending_of(name).count())),
            ("idle", idle_reply(0)),
        ];
        if !it.has_old(OldBehaviour::NoActiveTime) {
            fields.push((
                "inactive",
                if *was_active { idle_reply(0) } else { Expected::integer(-1) },
            ));
        }
        map(fields)
    })))
}

fn full_group(it: &mut Evaluation<'_>, stream: &Stream, name: &[u8], count: usize) -> Expected {
    let group = &stream.groups[name];
    let pending = group.pending.iter().take(count).map(|(id, pending)| {
        let consumer = Expected::bulk(&pending.consumer[..]);
        array([id_reply(*id), consumer, ANY_NUMBER, Expected::integer(pending.delivery_count)])
    });
    let mut fields = vec![("name", Expected::bulk(name))];
    fields.extend(progress(it, stream, group));
    let consumers = group.consumers.keys().map(|name| full_consumer(it, group, name, count));
    fields.push(("pel-count", Expected::count(group.pending.len())));
    fields.extend([("pending", array(pending)), ("consumers", array(consumers))]);
    map(fields)
}

fn full_consumer(it: &mut Evaluation<'_>, group: &Group, name: &[u8], count: usize) -> Expected {
    let pending = group.pending_of(name).take(count).map(|(id, pending)| {
        array([id_reply(*id), ANY_NUMBER, Expected::integer(pending.delivery_count)])
    });
    let mut fields = vec![("name", Expected::bulk(name)), ("seen-time", ANY_NUMBER)];
    if !it.has_old(OldBehaviour::NoActiveTime) {
        let time = if group.consumers[name] { ANY_NUMBER } else { Expected::integer(-1) };
        fields.push(("active-time", time));
    }
    fields.push(("pel-count", Expected::count(group.pending_of(name).count())));
    fields.push(("pending", array(pending)));
    map(fields)
}

fn progress(
    it: &mut Evaluation<'_>,
    stream: &Stream,
    group: &Group,
) -> [(&'static str, Expected); 3] {
    [
        ("last-delivered-id", id_reply(group.last_id)),
        ("entries-read", group.read_count.map_or(Expected::NULL, Expected::integer)),
        ("lag", lag(it, stream, group).map_or(Expected::NULL, Expected::integer)),
    ]
}

fn map(fields: impl IntoIterator<Item = (&'static str, Expected)>) -> Expected {
    array(fields.into_iter().flat_map(|(name, value)| [Expected::bulk(name), value]))
}
