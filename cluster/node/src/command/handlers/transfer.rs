//! The internal commands with which `server::transfers` dumps and restores a value that exceeds one request.
//!
//! A *transfer key* holds such a value meanwhile. It is in the hash slot of the value's own key, and expires soon.

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::store::TRANSFER_PREFIX;
use evenkeel_rdb::{self as rdb, DumpWriter};
use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;
use prost::Message as _;

use super::arguments::{argument, at_least};
use super::collections::returns;
use super::dump::{self, KINDS, RESTORED};
use super::keys::copy_value;
use super::{ADDS, READS, spec};
use crate::command::properties::NO_TOUCH;
use crate::command::registry::{Action, DataCommand, Handler};
use crate::diagnostics::observe::digest;
use crate::diagnostics::thresholds;
use crate::evaluation::events::Event;
use crate::evaluation::{
    EvalError, EvalResult, Evaluation, LiveKey, STRING_SIZE_MAX, Seen, Update, hidden_keys,
    rejected,
};
use crate::types::collection::{Collection, Kind, Result};

/// A transfer key expires this long after its last write.
pub(super) const TRANSFER_TTL_MS: u64 = 120_000;
/// The bytes of a string that go into one page.
const STRING_PAGE_SIZE: usize = 4 * 1024 * 1024;
/// Bounds what an element adds to a payload besides its bytes.
const ELEMENT_FRAMING_SIZE: usize = 24;

/// `key position count`: replies as `DUMP` does, or with an array that has one `Page`.
pub(in crate::command) static DUMP_PAGE: DataCommand =
    row("\0dumppage", 4, READS, dump_page).returning(returns::all).with(NO_TOUCH);
/// `key transfer-key`: copies a value that keeps changing. Replies with the number of copied keys.
pub(in crate::command) static DUMP_COPY: DataCommand =
    row("\0dumpcopy", 3, ADDS, dump_copy).keys(1, 2).notifying(&[]);
/// `transfer-key key ttl stage options…`: `RESTORE` with the value of the transfer key. `stage` is one of the
/// three below.
pub(in crate::command) static RESTORE_FROM: DataCommand =
    row("\0restorefrom", -5, ADDS, restore_from).keys(1, 2).on(Kind::List).notifying(RESTORED);
pub(crate) const CHECK_ONLY: &[u8] = b"check";
pub(crate) const WITH_VALUE: &[u8] = b"value";
pub(crate) const WITHOUT_VALUE: &[u8] = b"empty";

/// A part of a payload.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Page {
    /// Changes with the value.
    #[prost(fixed64, tag = "1")]
    pub(crate) stamp: u64,
    /// See `DumpWriter::join`.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) piece: Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) count: u64,
    /// The position of the next page, or 0 after the last.
    #[prost(uint64, tag = "4")]
    pub(crate) next: u64,
}

/// Returns a new transfer key for `key`.
pub(crate) fn transfer_key(key: &[u8]) -> Vec<u8> {
    let id = format!("{:016x}", evenkeel_runtime::random_u64());
    [TRANSFER_PREFIX, &hidden_keys::hash_tag(slots::slot(key)), id.as_bytes()].concat()
}

pub(crate) fn is_transfer_key(key: &[u8]) -> bool {
    key.starts_with(TRANSFER_PREFIX)
}

const fn row(name: &'static str, arity: i8, flags: u16, handler: Handler) -> DataCommand {
    DataCommand::new(spec("generic", name, arity, flags, ("", "")), Action::OnKeys(handler))
}

fn dump_page<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let number = |index| at_least(arguments, index, 0, "ERR invalid page");
    let start = number(1)?;
    let count = number(2)?;

    let Some(found) = evaluation.lookup(key) else { return Ok(Reply::Null) };
    let is_whole = |size: usize| start == 0 && size <= thresholds::WHOLE_DUMP.or(STRING_SIZE_MAX);
    let (writer, count, next) =
        match KINDS.into_iter().find(|it| Some(it.0) == Kind::of(found.value_type)) {
            None => {
                let string = evaluation.load_string(key, &found)?;
                if is_whole(string.size()) {
                    return dump::dump(evaluation, arguments);
                }
                let bytes = string.read(start..start + STRING_PAGE_SIZE)?;
                let mut writer = DumpWriter::new(rdb::Kind::String, false);
                writer.compressed(&bytes);
                (writer, bytes.len(), Some(start + bytes.len()).filter(|end| *end < string.size()))
            }
            Some((own, kind)) => {
                let mut collection = evaluation.open(key, own)?;
                if is_whole(
                    collection.item_count()
                        * (collection.element_size_max() + ELEMENT_FRAMING_SIZE),
                ) {
                    return dump::dump(evaluation, arguments);
                }
                elements_page(&mut collection, kind, start, count)?
            }
        };

    let Seen::Present { version, value, .. } = evaluation.view.get(key) else {
        unreachable!("the key's value was loaded");
    };
    let stamp = digest(version, value);
    let piece = writer.into_piece().into();
    let page = Page { stamp, piece, count: count as u64, next: next.unwrap_or(0) as u64 };
    Ok(Reply::Array(vec![Reply::Bulk(page.encode_to_vec().into())]))
}

/// Returns the piece, the number of its elements or nodes, and the next rank. The groups of a stream are a page
/// of their own.
fn elements_page(
    collection: &mut Collection<'_, '_>,
    kind: rdb::Kind,
    start: usize,
    count: usize,
) -> Result<(DumpWriter, usize, Option<usize>)> {
    let len = collection.len();
    let ranks = start.min(len)..start.saturating_add(count).min(len);
    if kind != rdb::Kind::Stream {
        let elements =
            collection.read(ranks.clone()).and_then(|all| collection.without_expired(all))?;
        let elements = collection.with_expiries(elements)?;
        let has_times = collection.earliest_expiry() != 0;
        let mut writer = DumpWriter::new(kind, has_times);
        dump::write_elements(&mut writer, kind, has_times, &elements);
        return Ok((writer, elements.len(), Some(ranks.end).filter(|end| *end < len)));
    }
    let mut writer = dump::stream_writer(collection)?;
    if ranks.is_empty() {
        collection.export(len..collection.item_count())?;
        return dump::write_stream_end(&mut writer, collection).map(|()| (writer, 0, None));
    }
    writer.nodes(&dump::entries(collection, ranks.clone())?);
    Ok((writer, DumpWriter::node_count(ranks.len()), Some(ranks.end)))
}

fn dump_copy<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let transfer = argument(arguments, 1)?;
    let Some(found) = evaluation.lookup(key) else { return Ok(Reply::Integer(0)) };
    let expires_at_ms = evaluation.now_ms + TRANSFER_TTL_MS;
    copy_value(evaluation, [key, transfer], &LiveKey { expires_at_ms, ..found }, false)?;
    Ok(Reply::Integer(1))
}

fn restore_from<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let transfer = argument(arguments, 0)?;
    let key = argument(arguments, 1)?;
    let stage = argument(arguments, 3)?;
    let expires_at_ms = dump::check_target(evaluation, arguments.skip(1))?;
    match stage {
        CHECK_ONLY => (),
        WITH_VALUE => take_value(evaluation, [transfer, key], expires_at_ms)?,
        _ => delete_expired(evaluation, key),
    }
    Ok(Reply::OK)
}

/// Moves the value of a transfer key to `key`, and gives it an expiry time.
#[cold]
pub(super) fn take_value<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    [transfer, key]: [&'a [u8]; 2],
    expires_at_ms: u64,
) -> std::result::Result<(), EvalError<'a>> {
    let found = evaluation.lookup(transfer).ok_or_else(lost)?;
    evaluation.events.delete = &[];
    if expires_at_ms == 0 || evaluation.now_ms < expires_at_ms {
        copy_value(evaluation, [transfer, key], &LiveKey { expires_at_ms, ..found }, true)?;
    } else {
        delete_expired(evaluation, key);
    }
    evaluation.delete(transfer);
    Ok(())
}

/// Deletes a key whose new value has expired already.
fn delete_expired<'a>(evaluation: &mut Evaluation<'_, 'a>, key: &'a [u8]) {
    if evaluation.lookup(key).is_some() {
        evaluation.writes.push(Update { events: &[Event::Generic("del")], ..Update::delete(key) });
    }
}

pub(super) fn lost() -> EvalError<'static> {
    rejected("ERR the parts of the value were evicted or flushed before it was complete")
}
