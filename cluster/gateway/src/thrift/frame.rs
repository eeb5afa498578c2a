//! The framed transport, and the detection of clients that do not use it.
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 4 | the size of the message, big-endian |
//! | size | the message; its first byte is `0x80` (binary protocol) or `0x82` (compact protocol) |
//!
//! A frame is smaller than 16 MiB, so its first byte is 0. One byte thus identifies a client that
//! speaks another protocol.

use bytes::{Buf, BufMut};
use evenkeel_wire::limits::COMMAND_SIZE_MAX;

use super::request::{Failure, Header};
use super::response;

/// The size of a frame's prefix, in bytes.
pub(super) const PREFIX_SIZE: usize = 4;

const HTTP_ANSWER: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    connection: close\r\n\r\nThis port serves Thrift. Use the port of `listen.http`.\n";
const RESP_ANSWER: &[u8] = b"-ERR this port serves Thrift: use the port of `listen.resp`\r\n";

/// The encoding of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Binary,
    Compact,
}

/// What the start of a connection's input holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// A whole frame of `size` bytes, including the prefix.
    Complete {
        size: usize,
    },
    /// The start of a frame, which needs at least `missing` more bytes.
    Partial {
        missing: usize,
    },
    TooLarge,
    Foreign(Foreign),
}

/// Input that is not framed Thrift.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Foreign {
    Unframed,
    /// A frame in another protocol, such as JSON or the header protocol.
    UnknownProtocol,
    Http,
    Resp,
}

impl Protocol {
    /// Detects the protocol of a message.
    pub(super) fn of(message: &[u8]) -> Option<Protocol> {
        match message.first() {
            Some(0x80) => Some(Protocol::Binary),
            Some(0x82) => Some(Protocol::Compact),
            _ => None,
        }
    }
}

impl Foreign {
    /// Returns an error in a form that the sender of `input` can read.
    pub(super) fn answer(self, input: &[u8]) -> Vec<u8> {
        let exception = |message: &[u8], reason: &str| {
            let (Ok(header) | Err(header)) = Header::read(message);
            response::encode(&header, &Err(Failure::Malformed(reason.to_owned())))
        };
        match self {
            Foreign::Unframed => {
                exception(input, "use the framed transport").split_off(PREFIX_SIZE)
            }
            Foreign::UnknownProtocol => {
                exception(&[], "use the strict binary protocol or the compact protocol")
            }
            Foreign::Http => HTTP_ANSWER.to_vec(),
            Foreign::Resp => RESP_ANSWER.to_vec(),
        }
    }
}

/// Examines the start of `input`. A message may have up to `size_max` bytes.
pub(super) fn inspect(input: &[u8], size_max: usize) -> Framing {
    match input.first() {
        None | Some(0) => (),
        Some(b'*') => return Framing::Foreign(Foreign::Resp),
        Some(b'A'..=b'Z') => return Framing::Foreign(Foreign::Http),
        Some(_) if Protocol::of(input).is_some() => return Framing::Foreign(Foreign::Unframed),
        Some(_) => return Framing::TooLarge,
    }
    let Some((mut prefix, message)) = input.split_at_checked(PREFIX_SIZE) else {
        return Framing::Partial { missing: PREFIX_SIZE - input.len() };
    };
    let size = prefix.get_u32() as usize;
    if size_max < size {
        Framing::TooLarge
    } else if size == 0 || !message.is_empty() && Protocol::of(message).is_none() {
        Framing::Foreign(Foreign::UnknownProtocol)
    } else if message.len() < size {
        Framing::Partial { missing: size - message.len() }
    } else {
        Framing::Complete { size: PREFIX_SIZE + size }
    }
}

/// Returns a frame with the message that `write` appends.
pub(super) fn build(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut frame = Vec::with_capacity(128);
    frame.put_u32(0);
    write(&mut frame);
    let size = u32::try_from(frame.len() - PREFIX_SIZE).expect("the API limits a response's size");
    (&mut frame[..PREFIX_SIZE]).put_u32(size);
    frame
}

const _: () = assert!(COMMAND_SIZE_MAX < 1 << 24);
