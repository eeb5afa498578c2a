//! Reads `Requests` and `Responses` in the field order of `FrameBuilder`, which is faster than the
//! generated decoder. For any other body, such as one with a transaction, the result is `None`.

use alloc::vec::Vec;

use bytes::Bytes;

use super::builder::{LENGTH_DELIMITED, VARINT};
use super::{Request, Requests, Response, Responses};

const FIXED_64: u8 = 1;

/// The unread fields of a message.
#[derive(Clone)]
struct Fields<'a>(&'a [u8]);

pub(super) fn requests(body: &Bytes) -> Option<Requests> {
    let mut frame = Fields(body);
    let run_id = frame.run_id()?;
    let count = frame.count(2);
    let mut requests = Vec::with_capacity(count);
    for _ in 0..count {
        let mut fields = Fields(frame.bytes(2)?);
        let id = fields.number(1)?;
        let keyspace = fields.number(2)?.try_into().ok()?;
        let shard = fields.number(3)?.try_into().ok()?;
        let epoch = fields.number(4)?;
        let mut arguments = Vec::with_capacity(fields.count(5));
        while !fields.0.is_empty() {
            arguments.push(body.slice_ref(fields.bytes(5)?));
        }
        let commands = Vec::new();
        let watches = Vec::new();
        requests.push(Request { id, keyspace, shard, epoch, arguments, commands, watches });
    }
    let settled_below = if frame.0.is_empty() { None } else { Some(frame.number(3)?) };
    frame.0.is_empty().then_some(Requests { run_id, requests, settled_below })
}

pub(super) fn responses(body: &Bytes) -> Option<Responses> {
    let mut frame = Fields(body);
    let run_id = frame.run_id()?;
    let count = frame.count(3);
    let mut responses = Vec::with_capacity(count);
    for _ in 0..count {
        let mut fields = Fields(frame.bytes(3)?);
        let id = fields.number(1)?;
        let reply = fields.bytes(2)?;
        responses.push(fields.0.is_empty().then(|| Response { id, reply: body.slice_ref(reply) })?);
    }
    let map_epoch = frame.number(2)?;
    frame.0.is_empty().then_some(Responses { run_id, map_epoch, responses })
}

impl<'a> Fields<'a> {
    fn run_id(&mut self) -> Option<u64> {
        let run_id;
        (run_id, self.0) = self.0.strip_prefix(&[1 << 3 | FIXED_64])?.split_first_chunk()?;
        Some(u64::from_le_bytes(*run_id))
    }

    /// Counts the consecutive length-delimited fields with this tag.
    #[inline]
    fn count(&self, tag: u8) -> usize {
        let mut rest = self.clone();
        core::iter::from_fn(|| rest.bytes(tag)).count()
    }

    #[inline]
    fn number(&mut self, tag: u8) -> Option<u64> {
        self.varint_after(tag << 3 | VARINT)
    }

    #[inline]
    fn bytes(&mut self, tag: u8) -> Option<&'a [u8]> {
        let size = self.varint_after(tag << 3 | LENGTH_DELIMITED)?;
        self.0.split_off(..usize::try_from(size).ok()?)
    }

    #[inline]
    fn varint_after(&mut self, key: u8) -> Option<u64> {
        self.0.split_off_first().filter(|it| **it == key)?;
        prost::encoding::decode_varint(&mut self.0).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::List;
    use crate::peer::primary_replica::{EncodedWork, FrameBuilder, Message};

    /// Checks a built frame, each of its prefixes, and each change of one byte.
    fn check<T: prost::Message + Default + PartialEq + core::fmt::Debug>(
        frame: FrameBuilder,
        read: fn(&Bytes) -> Option<T>,
    ) {
        let Message::Relayed(relayed) = frame.into_relayed(1, 2) else { unreachable!() };
        let body = relayed.body;
        assert_eq!(read(&body).unwrap(), T::decode(body.clone()).unwrap());
        for at in 0..body.len() {
            let changed = |byte| Bytes::from([&body[..at], &[byte], &body[at + 1..]].concat());
            for other in (0..=u8::MAX).map(changed).chain([body.slice(..at)]) {
                if let Some(message) = read(&other) {
                    assert_eq!(Ok(message), T::decode(other));
                }
            }
        }
    }

    #[test]
    fn a_result_equals_that_of_the_generated_decoder() {
        let mut asked = FrameBuilder::requests(7);
        let mut answered = FrameBuilder::responses(7);
        for (id, value) in [(0, &b""[..]), (300, b"value"), (u64::MAX, &[1; 130])] {
            let arguments = [&b"SET"[..], b"key", value].map(Bytes::from_static);
            asked.add_request(id, 2, id as u16, id, &EncodedWork::of_list(List::of(&arguments)));
            answered.add_response(id, value);
        }
        answered.set_map_epoch(9);
        asked.set_settled_below(200);
        check(asked, requests);
        check(answered, responses);
    }
}
