//! `DUMP` and `RESTORE`, in the payload format of Redis.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_rdb::{self as rdb, DumpWriter, StreamId};
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use super::arguments::{argument, integer, keyword};
use super::collections::returns;
use super::payload::{Decoded, bad_data};
use super::{ADDS, READS, spec};
use crate::command::properties::{MULTI_MASTER, NO_TOUCH, TRANSFERS};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::stream::Id;
use crate::types::collection::{Collection, Edit, Element, Kind, Result};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    DataCommand::new(spec("generic", "dump", 2, READS, ("2.6.0", "Serializes a value.")), Action::OnKeys(dump)).returning(returns::all).with(NO_TOUCH | MULTI_MASTER | TRANSFERS),
    DataCommand::new(spec("generic", "restore", -4, ADDS, ("2.6.0", "Creates a key from the reply of DUMP.")), Action::OnKeys(restore)).on(Kind::List).with(TRANSFERS).notifying(RESTORED),
];

pub(super) const RESTORED: Events = &[Event::Generic("restore")];
pub(super) const KINDS: [(Kind, rdb::Kind); 5] = [
    (Kind::Hash, rdb::Kind::Hash),
    (Kind::List, rdb::Kind::List),
    (Kind::Set, rdb::Kind::Set),
    (Kind::SortedSet, rdb::Kind::SortedSet),
    (Kind::Stream, rdb::Kind::Stream),
];

pub(super) fn dump<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let Some(found) = evaluation.lookup(key) else { return Ok(Reply::Null) };
    let writer = match KINDS.into_iter().find(|it| Some(it.0) == Kind::of(found.value_type)) {
        None => {
            let mut writer = DumpWriter::new(rdb::Kind::String, false);
            writer.string(&evaluation.load_string(key, &found)?.all()?);
            Some(writer)
        }
        Some((Kind::Stream, _)) => Some(dump_stream(&mut evaluation.open(key, Kind::Stream)?)?),
        Some((own, kind)) => dump_elements(&mut evaluation.open(key, own)?, kind)?,
    };
    Ok(writer.map_or(Reply::Null, |it| Reply::Bulk(it.finish().into())))
}

/// Returns `None` if all fields have expired.
fn dump_elements(
    collection: &mut Collection<'_, '_>,
    kind: rdb::Kind,
) -> Result<Option<DumpWriter>> {
    let all = collection.all().and_then(|all| collection.with_expiries(all))?;
    let has_times = all.iter().any(|it| it.1 != 0);
    let mut writer = DumpWriter::new(kind, has_times);
    write_elements(writer.count(all.len()), kind, has_times, &all);
    Ok((!all.is_empty()).then_some(writer))
}

pub(super) fn write_elements(
    writer: &mut DumpWriter,
    kind: rdb::Kind,
    has_times: bool,
    all: &[(Element, u64)],
) {
    for (element, at_ms) in all {
        writer.string(&element.name);
        match kind {
            rdb::Kind::Hash if has_times => {
                writer.string(&element.value).time(Some(*at_ms).filter(|it| *it != 0))
            }
            rdb::Kind::Hash => writer.string(&element.value),
            rdb::Kind::SortedSet => writer.score(element.score),
            _ => continue,
        };
    }
}

fn dump_stream(stream: &mut Collection<'_, '_>) -> Result<DumpWriter> {
    // This asks for all chunks of the groups at once.
    stream.export(stream.len()..stream.item_count())?;
    let entries = entries(stream, 0..stream.len())?;
    let mut writer = stream_writer(stream)?;
    write_stream_end(writer.entries(&entries), stream).map(|()| writer)
}

pub(super) fn stream_writer(stream: &mut Collection<'_, '_>) -> Result<DumpWriter> {
    let has_consumers = stream.len() + stream.groups()?.len() < stream.item_count();
    Ok(DumpWriter::new(rdb::Kind::Stream, has_consumers))
}

pub(super) fn entries(
    stream: &mut Collection<'_, '_>,
    ranks: Range<usize>,
) -> Result<Vec<(StreamId, Vec<Bytes>)>> {
    Ok(stream.entries(ranks)?.into_iter().map(|entry| (id(entry.id), entry.fields)).collect())
}

/// Appends what follows the nodes of a stream.
pub(super) fn write_stream_end(
    writer: &mut DumpWriter,
    stream: &mut Collection<'_, '_>,
) -> Result<()> {
    let state = stream.state();
    let groups = stream.groups()?;
    let first = if stream.len() == 0 { Id::MIN } else { stream.id_at(0)? };

    writer.count(stream.len()).id(id(state.last_id)).id(id(first)).id(id(state.max_deleted_id));
    writer.number(state.added_count).count(groups.len());

    for group in &groups {
        let ranks = stream.pending_ranks(group, None, Id::MIN..=Id::MAX)?;
        let mut pending = stream.pending_at(group, ranks)?;
        let consumers = stream.consumers(group)?;

        writer
            .string(&group.name)
            .id(id(group.last_id))
            .number(group.read_count.unwrap_or(u64::MAX))
            .count(pending.len());
        for it in &pending {
            writer.raw_id(id(it.id)).time(Some(it.delivered_ms)).number(it.delivery_count);
        }

        pending.sort_by(|one, other| one.consumer.cmp(&other.consumer));
        writer.count(consumers.len());
        for consumer in consumers {
            let own = &pending[pending.partition_point(|it| it.consumer < consumer.name)..];
            let own = &own[..own.partition_point(|it| it.consumer == consumer.name)];
            writer
                .string(&consumer.name)
                .time(Some(consumer.seen_ms))
                .time(consumer.active_ms)
                .count(own.len());
            own.iter().for_each(|it| _ = writer.raw_id(id(it.id)));
        }
    }
    Ok(())
}

fn id(id: Id) -> StreamId {
    StreamId::new(id.ms(), id.0 as u64)
}

/// Checks the arguments of `RESTORE` and its key, and returns the expiry time of the new value.
pub(super) fn check_target<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> Result<u64> {
    let key = argument(arguments, 0)?;
    let [replaces, is_absolute] = parse_options(arguments)?;
    if evaluation.lookup(key).is_some() && !replaces {
        return Err(rejected("BUSYKEY Target key name already exists."));
    }
    match integer(arguments, 1)? {
        ..0 => Err(rejected("ERR Invalid TTL value, must be >= 0")),
        0 => Ok(evaluation.default_expiry(key)),
        ms => Ok(ms.saturating_add(if is_absolute { 0 } else { evaluation.now_ms as i64 }) as u64),
    }
}

fn restore<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let expires_at_ms = check_target(evaluation, arguments)?;
    let Decoded { string, collection, .. } =
        Decoded::whole(argument(arguments, 2)?, evaluation.now_ms)?;
    let is_live = expires_at_ms == 0 || evaluation.now_ms < expires_at_ms;
    let Some((kind, builder)) = collection.filter(|_| is_live) else {
        evaluation.check_size(string.len())?;
        return evaluation.put(key, string, expires_at_ms).map(|()| Reply::OK);
    };
    let mut new = evaluation.create(key, kind);
    let mut all = builder.into_elements();
    new.put_all(all.len(), |at| (&all[at].0.name, &all[at].0.value, all[at].0.score))?;
    if new.item_count() + usize::from(kind == Kind::Stream) != all.len() {
        return Err(bad_data("an element occurs twice"));
    }
    all.retain(|it| it.1 != 0);
    if !all.is_empty() {
        new.edit_ttls(all.iter().map(|it| &it.0.name[..]), |at, _| Edit::Put(all[at].1))?;
    }
    new.expires_at_ms = expires_at_ms;
    evaluation.save(new, RESTORED).map(|()| Reply::OK)
}

/// Returns whether `REPLACE` and `ABSTTL` are given. The options for eviction have no effect.
fn parse_options(arguments: List<'_>) -> Result<[bool; 2]> {
    let mut flags = [false; 2];
    let mut usage = None;
    let mut at = 3;
    while at < arguments.count() {
        match keyword(arguments, at, &["replace", "absttl", "idletime", "freq"])? {
            flag @ ("replace" | "absttl") => flags[usize::from(flag == "absttl")] = true,
            option if *usage.get_or_insert(option) != option => {
                return Err(CommandError::Syntax.into());
            }
            option => match (option, integer(arguments, at + 1)?) {
                ("idletime", ..0) => {
                    return Err(rejected("ERR Invalid IDLETIME value, must be >= 0"));
                }
                ("freq", ..0 | 256..) => {
                    return Err(rejected("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                }
                _ => at += 1,
            },
        }
        at += 1;
    }
    Ok(flags)
}
