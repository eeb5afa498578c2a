//! Decodes the payload of `RESTORE`, whole or into parts, with bounded work and memory.

use std::ops::ControlFlow;

use evenkeel_rdb::{self as rdb, StreamId};
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::resp;

use super::dump::KINDS;
use super::restore::{PartBuilder, StringParts};
use crate::evaluation::{EvalError, rejected};
use crate::long_work;
use crate::types::collection::{Kind, Result};

/// Bounds the memory of a string, or of the elements of a whole value. A payload may be compressed.
const DECODED_SIZE_MAX: usize = 128 * 1024 * 1024;
/// The same for elements that go into parts.
const PARTS_SIZE_MAX: usize = 256 * 1024 * 1024;
/// What an element takes besides its bytes, in a whole value and in a part.
const ELEMENT_COST: usize = 96;
const PART_ELEMENT_COST: usize = 12;

/// The value in a payload.
#[derive(Default)]
pub(super) struct Decoded<'k> {
    pub(super) string: Vec<u8>,
    pub(super) collection: Option<(Kind, PartBuilder)>,
    /// The key of the parts, unless the value is kept whole.
    key: Option<&'k [u8]>,
    parts: Vec<Vec<u8>>,
    count: usize,
    size: usize,
    last_id: StreamId,
}

/// Returns the `RESTOREPART` commands that write a payload's value to `key`. They are encoded as RESP, which takes
/// far less memory than their arguments would. A hash whose fields have all expired has none.
pub(crate) fn parts_of(payload: &[u8], key: &[u8], now_ms: u64) -> Result<Vec<Vec<u8>>> {
    let Decoded { string, collection, mut parts, .. } =
        Decoded { key: Some(key), ..Decoded::default() }.read(payload, now_ms)?;
    match collection {
        Some((_, mut builder)) => parts.extend(builder.take(true).iter().map(encode)),
        None => parts.extend(StringParts::new(key, string, 0, false).map(|part| encode(&part))),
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
                let (kind, key) =
                    (KINDS.into_iter().find(|it| it.1 == kind), self.key.unwrap_or_default());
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
        if !is_valid || !builder.add_decoded(element, now_ms) {
            return Err(bad_data("the stream is inconsistent"));
        } else if size_max < self.size {
            return Err(too_large(size_max));
        } else if self.key.is_some() {
            self.parts.extend(builder.take(false).iter().map(encode));
        }
        long_work::allows(size).then_some(()).ok_or_else(|| rejected(long_work::STOPPED))
    }
}

pub(super) fn bad_data(cause: impl std::fmt::Display) -> EvalError<'static> {
    rejected(format!("ERR Bad data format: {cause}"))
}

fn too_large(size_max: usize) -> EvalError<'static> {
    rejected(format!("ERR the value needs more than {size_max} bytes: use `evenkeel import`"))
}

fn encode(command: &OwnedCommand) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::write_command(&Vec::from_iter(command.arguments.iter().map(|it| &it[..])), &mut bytes);
    bytes.shrink_to_fit();
    bytes
}
