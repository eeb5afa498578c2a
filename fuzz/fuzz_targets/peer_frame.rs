//! Fuzzes the peer frame decoder. Checksums reject nearly all random input, so each input is tried
//! twice: as is, and as the body of a frame with valid checksums.
#![no_main]

use bytes::BytesMut;
use evenkeel_wire::peer::{self, Message};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut raw = BytesMut::from(bytes);
    while let Ok(Some(message)) = peer::decode(&mut raw) {
        round_trip(&message);
    }
    if let Some((&kind, body)) = bytes.split_first() {
        let mut framed = frame(kind, body);
        if let Ok(Some(message)) = peer::decode(&mut framed) {
            assert!(framed.is_empty(), "decoding left part of the frame");
            round_trip(&message);
        }
    }
});

/// Builds a frame with valid checksums. Header fields, as offset, size and meaning:
///
/// ```text
/// 0  2  magic     3  1  kind         8  4  checksum of the body
/// 2  1  version   4  4  body size   12  4  checksum of the header
/// ```
fn frame(kind: u8, body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    let any = Message::MapRequest(Default::default());
    peer::encode(&any, &mut frame).expect("an empty message fits");
    frame.truncate(3); // Keep only the magic and version.
    frame.extend_from_slice(&[kind]);
    frame.extend_from_slice(&(body.len() as u32).to_le_bytes());
    frame.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
    let header_checksum = crc32fast::hash(&frame);
    frame.extend_from_slice(&header_checksum.to_le_bytes());
    frame.extend_from_slice(body);
    frame
}

fn round_trip(message: &Message) {
    let mut encoded = BytesMut::new();
    peer::encode(message, &mut encoded).expect("a decoded message fits in a frame");
    let again = peer::decode(&mut encoded).expect("an encoded frame decodes");
    assert_eq!(format!("{:?}", again.as_ref()), format!("{:?}", Some(message)));
}
