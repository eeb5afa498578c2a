//! Decodes a stream. A number in parentheses is the first stream version that has the field.
//!
//! | Part | Fields |
//! | --- | --- |
//! | stream | nodes, state, groups, idempotent producers (4) |
//! | node | base ID, and a listpack of: live count, deleted count, shared names, 0, entries |
//! | entry | flags, ID minus base ID, values or counted pairs of name and value, item count |
//! | state | length, last ID, first ID (2), highest deleted ID (2), added count (2) |
//! | group | name, last ID, read count (2), pending list, consumers, released IDs (5) |
//! | consumer | name, seen time, active time (3), pending IDs |

use crate::cursor::big_endian;
use crate::error::{Cause, Result, check};
use crate::packed::{Format, Items};
use crate::reader::Reader;
use crate::{Element, STRING_BYTES_MAX, Skip, StreamId};

const FLAG_DELETED: u64 = 1;
const FLAG_SHARED_NAMES: u64 = 2;

pub(crate) fn read(reader: &mut Reader<'_>, version: u8) -> Result<()> {
    reader.repeat(read_node)?;
    let length = reader.length()?;
    let last_id = read_id(reader)?;
    let (max_deleted_id, added_count) = if version >= 2 {
        read_id(reader)?;
        (read_id(reader)?, reader.length()?)
    } else {
        (StreamId::default(), length)
    };
    reader.emit(Element::StreamState { last_id, added_count, max_deleted_id })?;
    reader.repeat(|reader| read_group(reader, version))?;
    if version >= 4 { skip_producers(reader) } else { Ok(()) }
}

fn read_node(reader: &mut Reader<'_>) -> Result<()> {
    let base = reader.string()?;
    let bytes = reader.string()?;
    if reader.is_skipping() {
        return Ok(());
    }
    let base = base.try_into().map_err(|_| Cause::Corrupt("a stream node has an invalid ID"))?;
    let base = raw_id(base);
    let mut items = Items::new(Format::Listpack, &bytes)?;
    items.skip(2)?;
    let shared_count = items.integer()?;
    let shared_names = items.clone();
    items.skip(shared_count)?;
    check(items.integer()? == 0, "a stream node has an invalid header")?;
    while items.has_more()? && !reader.is_skipping() {
        let flags = items.integer()?;
        let ms = base.ms.wrapping_add(items.integer()?);
        let id = StreamId::new(ms, base.sequence.wrapping_add(items.integer()?));
        let mut names = (flags & FLAG_SHARED_NAMES != 0).then(|| shared_names.clone());
        let count = if names.is_some() { shared_count } else { items.integer()? };
        let item_count = if names.is_some() { count } else { count.saturating_mul(2) };
        // A short field takes much more memory in a vector than in the listpack.
        let size = count.saturating_mul(2 * size_of::<Vec<u8>>() as u64);
        if flags & FLAG_DELETED != 0 {
            items.skip(item_count)?;
        } else if size > STRING_BYTES_MAX {
            items.skip(item_count)?;
            reader.skip_value(Skip::TooLarge { size });
        } else {
            let mut fields = Vec::new();
            for _ in 0..count {
                fields.push(names.as_mut().unwrap_or(&mut items).bytes()?);
                fields.push(items.bytes()?);
            }
            reader.emit(Element::Entry { id, fields })?;
        }
        items.skip(1)?;
    }
    Ok(())
}

fn read_group(reader: &mut Reader<'_>, version: u8) -> Result<()> {
    let name = reader.string()?;
    let last_id = read_id(reader)?;
    let read_count = if version >= 2 { Some(reader.length()?) } else { None };
    let read_count = read_count.filter(|count| *count != u64::MAX);
    reader.emit(Element::Group { name, last_id, read_count })?;
    let mut pending = PendingList::read(reader)?;
    reader.repeat(|reader| {
        let name = reader.string()?;
        let seen_ms = reader.time()?.unwrap_or(0);
        let active_ms = if version >= 3 { reader.time()? } else { None };
        reader.emit(Element::Consumer { name, seen_ms, active_ms })?;
        reader.repeat(|reader| pending.read_reference(reader))
    })?;
    let released_count = if version >= 5 { reader.length()? } else { 0 };
    if released_count > 0 {
        reader.emit(Element::Consumer { name: Vec::new(), seen_ms: 0, active_ms: None })?;
    }
    (0..released_count).try_for_each(|_| pending.read_reference(reader))?;
    let is_complete = pending.0.iter().all(|delivery| delivery.is_reported);
    check(is_complete || reader.is_skipping(), "a pending entry has no consumer")
}

/// A group's pending entries, sorted by ID. Consumers store only the IDs.
struct PendingList(Vec<Delivery>);

struct Delivery {
    id: StreamId,
    ms: u64,
    count: u64,
    is_reported: bool,
}

impl PendingList {
    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        let mut deliveries = Vec::new();
        reader.repeat(|reader| {
            let id = raw_id(reader.input.array()?);
            let ms = reader.time()?.unwrap_or(0);
            let count = reader.length()?;
            if !reader.is_skipping() {
                deliveries.push(Delivery { id, ms, count, is_reported: false });
            }
            Ok(())
        })?;
        deliveries.sort_unstable_by_key(|delivery| delivery.id);
        Ok(Self(deliveries))
    }

    /// Reads an ID and reports the pending entry that has it.
    fn read_reference(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        let id = raw_id(reader.input.array()?);
        if reader.is_skipping() {
            return Ok(());
        }
        let Ok(index) = self.0.binary_search_by_key(&id, |delivery| delivery.id) else {
            return Err(Cause::Corrupt("a consumer's pending entry is missing from its group"));
        };
        let Delivery { ms, count, is_reported, .. } = &mut self.0[index];
        check(!*is_reported, "a pending entry has two consumers")?;
        *is_reported = true;
        reader.emit(Element::Pending { id, delivered_ms: *ms, delivery_count: *count })
    }
}

/// Passes over the state of `XADD IDMP`: two settings, each producer's messages, and two counters.
fn skip_producers(reader: &mut Reader<'_>) -> Result<()> {
    reader.skip_lengths(2)?;
    reader.repeat(|reader| {
        reader.skip_string()?;
        reader.repeat(|reader| {
            reader.skip_string()?;
            read_id(reader).map(drop)
        })
    })?;
    reader.skip_lengths(2)
}

fn read_id(reader: &mut Reader<'_>) -> Result<StreamId> {
    Ok(StreamId::new(reader.length()?, reader.length()?))
}

fn raw_id(bytes: [u8; 16]) -> StreamId {
    StreamId::new(big_endian(&bytes[..8]), big_endian(&bytes[8..]))
}
