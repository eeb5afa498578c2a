use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::messages::{MapReply, StatusRequest};
use super::*;
use samples::samples;

mod samples;

fn framed(message: &Message) -> BytesMut {
    let mut bytes = BytesMut::new();
    encode(message, &mut bytes).expect("small enough");
    bytes
}

#[test]
fn all_messages_round_trip_when_received_byte_by_byte() {
    let samples = samples();
    let mut sent = BytesMut::new();
    for message in &samples {
        encode(message, &mut sent).expect("small enough");
    }
    let mut arrived = BytesMut::new();
    let mut read = Vec::new();
    for byte in sent {
        arrived.put_u8(byte);
        if let Some(message) = decode(&mut arrived).expect("a valid frame") {
            read.push(message);
        }
    }
    assert_eq!(read, samples);
    assert!(arrived.is_empty());
}

#[test]
fn a_relay_frame_round_trips_and_is_no_ordinary_message() {
    let relay = relay::Relay { from: "node-1".into(), to: "node-2".into(), ..Default::default() };
    let mut frame = BytesMut::new();
    relay.encode_frame(&mut frame).unwrap();

    assert!(matches!(decode(&mut frame.clone()), Err(PeerError::Kind { found: 36 })));
    assert!(
        matches!(decode_any(&mut frame), Ok(Some(AnyMessage::Relay(found))) if *found == relay)
    );
}

#[test]
fn every_bit_flip_is_detected() {
    for message in samples() {
        let good = framed(&message);
        for bit in 0..8 * good.len() {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let result = decode(&mut bad);
            assert!(result.is_err(), "bit {bit} of {message:?}: {result:?}");
        }
    }
}

#[test]
fn decode_errors_state_the_cause() {
    fn check(change: impl FnOnce(&mut [u8]), expected: &str) {
        let mut bytes = framed(&Message::StatusRequest(StatusRequest { id: 1 }));
        change(&mut bytes);
        let header_checksum = crc32fast::hash(&bytes[..12]);
        bytes[12..16].copy_from_slice(&header_checksum.to_le_bytes());
        assert_eq!(decode(&mut bytes).expect_err(expected).to_string(), expected);
    }
    check(
        |bytes| bytes[..4].copy_from_slice(b"GET "),
        "not an Evenkeel peer: frame magic is 0x4547, expected 0x4b45",
    );
    check(|bytes| bytes[2] = 2, "the peer uses protocol version 2, but this node supports up to 1");
    check(|bytes| bytes[3] = 99, "unknown frame kind 99");
    check(
        |bytes| bytes[4..8].copy_from_slice(&(16 * 1024 * 1024 + 1u32).to_le_bytes()),
        "the frame's body is 16777217 bytes, at most 16777216 are allowed",
    );
    check(|bytes| bytes[17] = 2, "the frame's body checksum does not match");
    check(
        |bytes| {
            bytes[16] = 0xFF;
            let checksum = crc32fast::hash(&bytes[16..]);
            bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
        },
        "the frame's body, of kind 13, is malformed",
    );
    let mut short = BytesMut::from(&b"GE"[..]);
    assert!(decode(&mut short).is_err(), "two bytes suffice to detect another protocol");
}

#[test]
fn oversized_message_is_rejected_without_output() {
    let fits = |size: usize| {
        let mut bytes = BytesMut::from(&b"before"[..]);
        let placement = Bytes::from(vec![7; size]);
        let result = encode(&Message::MapReply(MapReply { epoch: 0, placement }), &mut bytes);
        if result.is_err() {
            assert_eq!(&bytes[..], b"before", "nothing was appended");
        }
        result.is_ok()
    };
    assert!(fits(FRAME_BODY_SIZE_MAX - 5), "the field tag and length take five bytes");
    assert!(!fits(FRAME_BODY_SIZE_MAX - 4));
}

#[test]
fn byte_fields_are_views_of_the_frame() {
    let placement = Bytes::from(vec![7; 1000]);
    let mut bytes = framed(&Message::MapReply(MapReply { epoch: 1, placement }));
    let memory = bytes.as_ptr_range();
    let Ok(Some(Message::MapReply(reply))) = decode(&mut bytes) else {
        panic!("expected a MapReply")
    };
    assert!(memory.contains(&reply.placement.as_ptr()));
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(kind in 0u8..20, body in proptest::collection::vec(any::<u8>(), 0..300)) {
        let mut bytes = BytesMut::from(&body[..]);
        let _ = decode(&mut bytes);
        // Repeat with the same bytes in a frame that has valid checksums.
        let mut frame = framed(&Message::MapReply(MapReply::default()));
        frame[3] = kind;
        frame[4..8].copy_from_slice(&(body.len() as u32).to_le_bytes());
        frame[8..12].copy_from_slice(&crc32fast::hash(&body).to_le_bytes());
        let checksum = crc32fast::hash(&frame[..12]);
        frame[12..16].copy_from_slice(&checksum.to_le_bytes());
        frame.truncate(HEADER_SIZE);
        frame.extend_from_slice(&body);
        match decode(&mut frame) {
            Ok(Some(_)) => prop_assert!(frame.is_empty()),
            Ok(None) => prop_assert!(false, "the frame is complete"),
            Err(PeerError::Body { .. } | PeerError::Kind { .. }) => (),
            Err(error) => prop_assert!(false, "{}", error),
        }
    }
}
