//! Fuzzes the RESP reply decoder used by the client and by request forwarding. After one decode and
//! encode, another round trip must give the same bytes. The reply itself may change, because a
//! carriage return in an error text is encoded as a space.
#![no_main]

use evenkeel_wire::reply::{Limits, Protocol, decode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let limits = Limits::default();
    let Ok(Some((reply, consumed))) = decode(bytes, &limits) else { return };
    assert!(0 < consumed && consumed <= bytes.len());
    let mut encoded = Vec::new();
    reply.encode(Protocol::Resp3, &mut encoded);
    let Ok(Some((again, size))) = decode(&encoded, &limits) else {
        panic!("{reply:?} does not decode after encoding");
    };
    assert_eq!(size, encoded.len());
    let mut encoded_again = Vec::new();
    again.encode(Protocol::Resp3, &mut encoded_again);
    assert_eq!(encoded_again, encoded);
});
