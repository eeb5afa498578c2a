//! Writes `Requests` and `Responses` one item at a time, without building those messages. Protobuf
//! allows that, because the encodings of two messages concatenate to that of their merge.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use prost::Message as _;

use super::{Message, REQUESTS, RESPONSES, Relayed, Request, Requests, Responses};
use crate::arguments::{Arguments, List};
use crate::peer::{PeerError, encode_frame};

/// The protobuf wire types.
pub(super) const VARINT: u8 = 0;
pub(super) const LENGTH_DELIMITED: u8 = 2;

const INITIAL_CAPACITY: usize = 1024;
/// The four numbers of a `Request` fit into this many bytes.
const HEADER_SIZE_MAX: usize = 32;

/// The `arguments`, `commands` and `watches` of a `Request`.
#[derive(Debug)]
pub struct EncodedWork(Vec<u8>);

/// The body of a `Requests` or `Responses` frame.
#[derive(Debug)]
pub struct FrameBuilder {
    kind: u8,
    body: Vec<u8>,
}

impl EncodedWork {
    /// Encodes one command.
    #[inline]
    pub fn of_command(arguments: &Arguments<'_>) -> EncodedWork {
        EncodedWork::of_list(arguments.list(0))
    }

    #[inline]
    pub fn of_list(arguments: List<'_>) -> EncodedWork {
        let size = |argument: &[u8]| field_size(argument.len() as u64) + argument.len();
        let mut bytes = Vec::with_capacity(arguments.iter().map(size).sum());
        EncodedWork::append_list(arguments, &mut bytes);
        EncodedWork(bytes)
    }

    /// Like `of_list`, into a buffer.
    #[inline]
    pub fn append_list(arguments: List<'_>, target: &mut Vec<u8>) {
        arguments.for_each(|argument| {
            put_field(5, LENGTH_DELIMITED, argument.len() as u64, target);
            target.extend_from_slice(argument);
        });
    }

    /// The inverse of `append_list`.
    pub fn arguments_of(encoded: &[u8]) -> Vec<Bytes> {
        EncodedWork(encoded.to_vec()).decode().arguments
    }

    /// Encodes the command or the transaction of a request.
    pub fn of(Request { arguments, commands, watches, .. }: Request) -> EncodedWork {
        EncodedWork(Request { arguments, commands, watches, ..Request::default() }.encode_to_vec())
    }

    /// Puts further arguments in front.
    #[must_use]
    pub fn after(&self, arguments: List<'_>) -> EncodedWork {
        let mut work = EncodedWork::of_list(arguments);
        work.0.extend_from_slice(&self.0);
        work
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the size of the encoding, in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns a request with this work and no other field.
    pub fn decode(self) -> Request {
        Request::decode(Bytes::from(self.0)).expect("this type holds a valid encoding")
    }
}

impl FrameBuilder {
    /// Starts a `Requests` frame.
    pub fn requests(run_id: u64) -> FrameBuilder {
        FrameBuilder::new(REQUESTS, &Requests { run_id, ..Requests::default() })
    }

    /// Starts a `Responses` frame.
    pub fn responses(run_id: u64) -> FrameBuilder {
        FrameBuilder::new(RESPONSES, &Responses { run_id, ..Responses::default() })
    }

    #[cfg(test)]
    pub(crate) fn add_request(
        &mut self,
        id: u64,
        keyspace: u16,
        shard: u16,
        epoch: u64,
        work: &EncodedWork,
    ) {
        self.add_encoded_request(id, keyspace, shard, epoch, &work.0);
    }

    /// Adds a `Request` with the bytes of an `EncodedWork` to a `Requests` frame.
    #[inline]
    pub fn add_encoded_request(
        &mut self,
        id: u64,
        keyspace: u16,
        shard: u16,
        epoch: u64,
        work: &[u8],
    ) {
        let mut header = [0; HEADER_SIZE_MAX];
        let mut size = write_field(1, id, &mut header, 0);
        size = write_field(2, keyspace.into(), &mut header, size);
        size = write_field(3, shard.into(), &mut header, size);
        size = write_field(4, epoch, &mut header, size);

        put_field(2, LENGTH_DELIMITED, (size + work.len()) as u64, &mut self.body);
        self.body.extend_from_slice(&header[..size]);
        self.body.extend_from_slice(work);
    }

    /// Adds a `Response` to a `Responses` frame.
    #[inline]
    pub fn add_response(&mut self, id: u64, reply: &[u8]) {
        let size = field_size(id) + field_size(reply.len() as u64) + reply.len();
        put_field(3, LENGTH_DELIMITED, size as u64, &mut self.body);
        put_field(1, VARINT, id, &mut self.body);
        put_field(2, LENGTH_DELIMITED, reply.len() as u64, &mut self.body);
        self.body.extend_from_slice(reply);
    }

    /// Sets `Responses::map_epoch`.
    pub fn set_map_epoch(&mut self, map_epoch: u64) {
        put_field(2, VARINT, map_epoch, &mut self.body);
    }

    /// Sets `Requests::settled_below` in a complete frame.
    pub fn set_settled_below(&mut self, id: u64) {
        put_field(3, VARINT, id, &mut self.body);
    }

    /// Returns whether this is a `Responses` frame.
    pub fn has_responses(&self) -> bool {
        self.kind == RESPONSES
    }

    /// Returns the size of the body, in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.body.len()
    }

    /// Like `Message::encode`.
    ///
    /// # Errors
    ///
    /// See there.
    pub fn encode(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        encode_frame(self.kind, self.size(), |target| target.extend_from_slice(&self.body), target)
    }

    /// Wraps the frame, so that a third node can pass it on.
    pub fn into_relayed(self, from: u64, to: u64) -> Message {
        Message::Relayed(Relayed { from, to, kind: self.kind.into(), body: self.body.into() })
    }

    fn new(kind: u8, start: &impl prost::Message) -> FrameBuilder {
        let mut body = Vec::with_capacity(INITIAL_CAPACITY);
        start.encode_raw(&mut body);
        FrameBuilder { kind, body }
    }
}

/// Appends a field's key, whose tag must be below 16, and its value or length.
#[inline]
fn put_field(tag: u8, wire_type: u8, mut value: u64, target: &mut Vec<u8>) {
    target.push(tag << 3 | wire_type);
    while 0x80 <= value {
        target.push(value as u8 | 0x80);
        value >>= 7;
    }
    target.push(value as u8);
}

/// Like `put_field`, for a number at an offset in an array. Returns the offset of its end.
#[inline]
fn write_field(
    tag: u8,
    mut value: u64,
    target: &mut [u8; HEADER_SIZE_MAX],
    mut at: usize,
) -> usize {
    target[at] = tag << 3 | VARINT;
    while 0x80 <= value {
        at += 1;
        target[at] = value as u8 | 0x80;
        value >>= 7;
    }
    target[at + 1] = value as u8;
    at + 2
}

/// Returns the number of bytes that `put_field` appends.
#[inline]
fn field_size(value: u64) -> usize {
    2 + (value | 1).ilog2() as usize / 7
}
