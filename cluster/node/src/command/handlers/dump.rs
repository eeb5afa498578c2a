//! `DUMP` and `RESTORE`, in the payload format of Redis.

use std::ops::ControlFlow;

use evenkeel_core::placement::catalog::VERSION_BULK_WORK;
use evenkeel_rdb::{self as rdb, DumpWriter, StreamId};
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use super::arguments::{argument, integer, keyword};
use super::collections::returns;
use super::restore::PartBuilder;
use super::{ADDS, READS, spec};
use crate::command::properties::{MULTI_MASTER, NO_TOUCH};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalError, EvalResult, Evaluation, rejected};
use crate::long_work;
use crate::types::collection::stream::Id;
use crate::types::collection::{Collection, Edit, Kind, Result};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    DataCommand::new(spec("generic", "dump", 2, READS, ("2.6.0", "Serializes a value.")), VERSION_BULK_WORK, Action::OnKeys(dump)).returning(returns::all).with(NO_TOUCH | MULTI_MASTER),
    DataCommand::new(spec("generic", "restore", -4, ADDS, ("2.6.0", "Creates a key from the reply of DUMP.")), VERSION_BULK_WORK, Action::OnKeys(restore)).on(Kind::List).notifying(RESTORED),
];

const RESTORED: Events = &[Event::Generic("restore")];
const KINDS: [(Kind, rdb::Kind); 5] = [
    (Kind::Hash, rdb::Kind::Hash),
    (Kind::List, rdb::Kind::List),
    (Kind::Set, rdb::Kind::Set),
    (Kind::SortedSet, rdb::Kind::SortedSet),
    (Kind::Stream, rdb::Kind::Stream),
];
/// Bounds the memory of a payload's elements, which may be compressed. Each counts `ELEMENT_COST` more.
const DECODED_SIZE_MAX: usize = 128 * 1024 * 1024;
const ELEMENT_COST: usize = 96;

/// The value in a payload.
#[derive(Default)]
struct Decoded {
    string: Vec<u8>,
    collection: Option<(Kind, PartBuilder)>,
    count: usize,
    last_id: StreamId,
}

fn dump<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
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
    writer.count(all.len());
    for (element, at_ms) in &all {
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
    Ok((!all.is_empty()).then_some(writer))
}

fn dump_stream(stream: &mut Collection<'_, '_>) -> Result<DumpWriter> {
    let (id, state) = (|id: Id| StreamId::new(id.ms(), id.0 as u64), stream.state());
    // This asks for all chunks of the groups at once.
    stream.export(stream.len()..stream.item_count())?;
    let entries = Vec::from_iter(
        stream.entries(0..stream.len())?.into_iter().map(|it| (id(it.id), it.fields)),
    );
    let groups = stream.groups()?;
    let has_consumers = stream.len() + groups.len() < stream.item_count();
    let mut writer = DumpWriter::new(rdb::Kind::Stream, has_consumers);
    writer.entries(&entries).count(entries.len()).id(id(state.last_id));
    writer.id(entries.first().map(|it| it.0).unwrap_or_default()).id(id(state.max_deleted_id));
    writer.number(state.added_count).count(groups.len());
    for group in &groups {
        let ranks = stream.pending_ranks(group, None, Id::MIN..=Id::MAX)?;
        let (mut pending, consumers) = (stream.pending_at(group, ranks)?, stream.consumers(group)?);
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
    Ok(writer)
}

fn restore<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let (key, [replaces, is_absolute]) = (argument(arguments, 0)?, parse_options(arguments)?);
    if evaluation.lookup(key).is_some() && !replaces {
        return Err(rejected("BUSYKEY Target key name already exists."));
    }
    let expires_at_ms = match integer(arguments, 1)? {
        ..0 => return Err(rejected("ERR Invalid TTL value, must be >= 0")),
        0 => evaluation.default_expiry(key),
        ms => ms.saturating_add(if is_absolute { 0 } else { evaluation.now_ms as i64 }) as u64,
    };
    let Decoded { string, collection, .. } =
        Decoded::of(argument(arguments, 2)?, evaluation.now_ms)?;
    let is_live = expires_at_ms == 0 || evaluation.now_ms < expires_at_ms;
    let Some((kind, builder)) = collection.filter(|_| is_live) else {
        evaluation.check_size(string.len())?;
        return evaluation.put(key, string, expires_at_ms).map(|()| Reply::OK);
    };
    let (mut new, mut all) = (evaluation.create(key, kind), builder.into_elements());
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
    let (mut flags, mut usage, mut at) = ([false; 2], None, 3);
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

impl Decoded {
    fn of(payload: &[u8], now_ms: u64) -> Result<Decoded> {
        if !rdb::has_valid_footer(payload) {
            return Err(rejected("ERR DUMP payload version or checksum are wrong"));
        }
        let (mut value, mut result) = (Decoded::default(), Ok(()));
        let read = rdb::read_dump(payload, rdb::Key::new(0, Vec::new(), None), &mut |event| {
            result = value.visit(event, now_ms);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result.and(read.map_err(bad_data)).map(|()| value)
    }

    fn visit(&mut self, event: rdb::Event, now_ms: u64) -> Result<()> {
        match event {
            rdb::Event::Begin(_, kind) => {
                let kind = KINDS.into_iter().find(|it| it.1 == kind).map(|it| it.0);
                self.collection =
                    kind.and_then(|it| Some((it, PartBuilder::new(&[], it.name(), 0, false)?)));
                Ok(())
            }
            rdb::Event::Element(element) => self.add(element, now_ms),
            rdb::Event::End if self.count == 0 => Err(bad_data("the collection is empty")),
            rdb::Event::End => Ok(()),
            rdb::Event::Skipped(rdb::Skip::TooLarge { size }) => {
                Err(bad_data(format_args!("an element has {size} bytes")))
            }
            _ => Err(bad_data("the type is not supported")),
        }
    }

    fn add(&mut self, element: rdb::Element, now_ms: u64) -> Result<()> {
        let counts = self.count as u64..=i64::MAX as u64;
        let is_valid = match element {
            rdb::Element::Entry { id, ref fields } => {
                std::mem::replace(&mut self.last_id, id) < id && !fields.is_empty()
            }
            rdb::Element::StreamState { last_id, added_count, .. } => {
                self.last_id <= last_id && counts.contains(&added_count)
            }
            rdb::Element::Group { read_count: Some(count), .. }
            | rdb::Element::Pending { delivery_count: count, .. } => count <= *counts.end(),
            _ => true,
        };
        self.count += 1;
        let Some((_, builder)) = &mut self.collection else {
            if let rdb::Element::Bytes(bytes) = element {
                self.string = bytes;
            }
            return Ok(());
        };
        let size_before = builder.size();
        if !is_valid || !builder.add_decoded(element, now_ms) {
            Err(bad_data("the stream is inconsistent"))
        } else if DECODED_SIZE_MAX < builder.size() + self.count * ELEMENT_COST {
            Err(rejected(format!(
                "ERR the elements need more than {DECODED_SIZE_MAX} bytes: use `evenkeel import`"
            )))
        } else {
            long_work::allows(builder.size() - size_before + ELEMENT_COST)
                .then_some(())
                .ok_or_else(|| rejected(long_work::STOPPED))
        }
    }
}

fn bad_data(cause: impl std::fmt::Display) -> EvalError<'static> {
    rejected(format!("ERR Bad data format: {cause}"))
}
