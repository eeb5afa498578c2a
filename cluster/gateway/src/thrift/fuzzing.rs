//! Entry point for fuzzing the decoder of Thrift requests.

use evenkeel_wire::limits::COMMAND_SIZE_MAX;

use super::frame::{self, Framing, PREFIX_SIZE};
use super::request::{self, Header};
use super::response::{self, Response};

/// Treats `bytes` as a connection's input, and also as one message. Panics if the response is not
/// one whole frame with the protocol, the name and the sequence number of the call.
pub fn read_thrift(bytes: &[u8]) {
    match frame::inspect(bytes, COMMAND_SIZE_MAX) {
        Framing::Complete { size } => answer(&bytes[PREFIX_SIZE..size]),
        Framing::Partial { missing } => assert!((1..=COMMAND_SIZE_MAX).contains(&missing)),
        Framing::Foreign(foreign) => assert!(!foreign.answer(bytes).is_empty()),
        Framing::TooLarge => (),
    }
    answer(bytes);
}

fn answer(message: &[u8]) {
    let (header, request) = request::decode(message);
    let frame = response::encode(&header, &request.map(|_| Response::Void));
    assert_eq!(frame::inspect(&frame, COMMAND_SIZE_MAX), Framing::Complete { size: frame.len() });
    assert_eq!(Header::read(&frame[PREFIX_SIZE..]), Ok(header));
}
