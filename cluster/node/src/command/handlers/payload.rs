//! Decodes the payload of `RESTORE`, whole or into parts, with bounded work and memory.

use std::ops::ControlFlow;

use evenkeel_rdb::{self as rdb, StreamId};
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::resp;

use super::dump::KINDS;
use super::restore::{PartBuilder, StringParts};
use crate::evaluation::{EvalError, announce, past_limit, rejected};
use crate::long_work;
use crate::types::collection::{Kind, Result};

/// Bounds the memory of a string, or of the elements of a whole value. A payload may be compressed.
const DECODED_SIZE_MAX: usize = 128 * 1024 * 1024;
/// The same for elements that go into parts.
const PARTS_SIZE_MAX: usize = 256 * 1024 * 1024;
/// What an element takes besides its bytes, in a whole value and in a part.
const ELEMENT_COST: usize = 96;
const PART_ELEMENT_COST: usize = 12;
/// LZF compresses a string by less than this factor.
const EXPANSION_MAX: usize = 100;
/// A string of this size is decoded without asking for memory first.
const UNANNOUNCED_SIZE_MAX: usize = 1024 * 1024;

/// The value in a payload.
#[derive(Default)]
pub(super) struct Decoded<'k> {
    pub(super) string: Vec<u8>,
    pub(super) collection: Option<(Kind, PartBuilder)>,
    /// The key of the parts, unless the value is kept whole.
    key: Option<&'k [u8]>,
    parts: Vec<Part>,
    count: usize,
    size: usize,
    last_id: StreamId,
}

/// A `RESTOREPART` command as compressed RESP, so that all parts together take about as much memory as their payload.
pub(crate) struct Part(Vec<u8>);

/// Returns whether the value in a payload has more than `size_max` bytes. It decodes little more than that.
pub(crate) fn expands_beyond(payload: &[u8], size_max: usize) -> bool {
    if payload.len() <= size_max / EXPANSION_MAX {
        return false;
    }

    let mut size = string_size(payload);
    let _stopped_or_invalid = rdb::read_bounded_dump(payload, 0, &mut |event| {
        if let rdb::Event::Element(element) = event {
            size += element.size() + PART_ELEMENT_COST;
        }
        if size <= size_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    size_max < size
}

/// Returns the size of the string in a payload without decoding it, or 0 for another value.
fn string_size(payload: &[u8]) -> usize {
    let mut string_size = 0;
    let _stopped_or_invalid = rdb::read_bounded_dump(payload, 0, &mut |event| match event {
        rdb::Event::Begin(_, rdb::Kind::String) => ControlFlow::Continue(()),
        rdb::Event::Skipped(rdb::Skip::TooLarge { size }) => {
            string_size = size as usize;
            ControlFlow::Break(())
        }
        _ => ControlFlow::Break(()),
    });
    string_size
}

/// Returns the parts that write a payload's value to `key`. A hash whose fields have all expired has none.
pub(crate) fn parts_of(payload: &[u8], key: &[u8], now_ms: u64) -> Result<Vec<Part>> {
    let Decoded { string, collection, mut parts, .. } =
        Decoded { key: Some(key), ..Decoded::default() }.read(payload, now_ms)?;
    match collection {
        Some((_, mut builder)) => parts.extend(builder.take(true).iter().map(Part::new)),
        None => parts.extend(StringParts::new(key, string, 0, false).map(|part| Part::new(&part))),
    }
    Ok(parts)
}

impl Decoded<'_> {
    pub(super) fn whole(payload: &[u8], now_ms: u64) -> Result<Self> {
        Decoded::default().read(payload, now_ms)
    }

    fn read(mut self, payload: &[u8], now_ms: u64) -> Result<Self> {
        if !long_work::allows(payload.len()) {
            return Err(rejected(long_work::STOPPED));
        } else if !rdb::has_valid_footer(payload) {
            return Err(rejected("ERR DUMP payload version or checksum are wrong"));
        }

        if UNANNOUNCED_SIZE_MAX / EXPANSION_MAX < payload.len() {
            let size = Some(string_size(payload)).filter(|size| *size <= DECODED_SIZE_MAX);
            let size = size.unwrap_or(0);
            let copied_size = if self.key.is_some() { size.min(2 * payload.len()) } else { size };
            announce(size + copied_size)?;
        }

        let mut result = Ok(());
        let read = rdb::read_bounded_dump(payload, DECODED_SIZE_MAX as u64, &mut |event| {
            result = self.visit(event, now_ms);
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result.and(read.map_err(bad_data)).map(|()| self)
    }

    fn visit(&mut self, event: rdb::Event, now_ms: u64) -> Result<()> {
        match event {
            rdb::Event::Begin(_, kind) => {
                let kind = KINDS.into_iter().find(|it| it.1 == kind);
                let key = self.key.unwrap_or_default();
                self.collection = kind
                    .and_then(|(it, _)| Some((it, PartBuilder::new(key, it.name(), 0, false)?)));
                Ok(())
            }
            rdb::Event::Element(element) => self.add(element, now_ms),
            rdb::Event::End if self.count == 0 => Err(bad_data("the collection is empty")),
            rdb::Event::End => Ok(()),
            rdb::Event::Skipped(rdb::Skip::TooLarge { .. }) if self.collection.is_none() => {
                Err(too_large(DECODED_SIZE_MAX))
            }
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

        let (cost, size_max) = match self.key {
            Some(_) => (PART_ELEMENT_COST, PARTS_SIZE_MAX),
            None => (ELEMENT_COST, DECODED_SIZE_MAX),
        };
        let size = element.size() + cost;
        self.size += size;

        if !is_valid {
            return Err(bad_data("the stream is inconsistent"));
        }
        builder.add_decoded(element, now_ms);

        if size_max < self.size {
            return Err(too_large(size_max));
        } else if self.key.is_some() {
            self.parts.extend(builder.take(false).iter().map(Part::new));
        }
        long_work::allows(size).then_some(()).ok_or_else(|| rejected(long_work::STOPPED))
    }
}

pub(super) fn bad_data(cause: impl std::fmt::Display) -> EvalError<'static> {
    rejected(format!("ERR Bad data format: {cause}"))
}

fn too_large(size_max: usize) -> EvalError<'static> {
    past_limit(format!("ERR the value needs more than {size_max} bytes: use `evenkeel import`"))
}

impl Part {
    fn new(command: &OwnedCommand) -> Part {
        let arguments = Vec::from_iter(command.arguments.iter().map(|it| &it[..]));
        let mut bytes = Vec::new();
        resp::write_command(&arguments, &mut bytes);

        // The copy has no spare capacity.
        Part(lz4_flex::block::compress_prepend_size(&bytes).as_slice().to_vec())
    }

    pub(crate) fn into_resp(self) -> Vec<u8> {
        lz4_flex::block::decompress_size_prepended(&self.0).expect("the part was compressed here")
    }
}
