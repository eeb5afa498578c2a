use bytes::Bytes;
use evenkeel_node::api::Consistency;
use thrift::protocol::TMessageType;

use super::frame::{PREFIX_SIZE, Protocol};
use super::fuzzing::read_thrift;
use super::request::{Failure, Header, Method, Request, decode};
use super::response::{Encoder, code_number, message};
use crate::api::Code;
use crate::api::kv::{BATCH_COUNT_MAX, Condition, Put};

const PROTOCOLS: [Protocol; 2] = [Protocol::Binary, Protocol::Compact];

/// Returns the frame of a call whose request has the fields that `write` writes.
fn call(
    protocol: Protocol,
    name: &str,
    write: impl FnOnce(&mut Encoder<'_>) -> thrift::Result<()>,
) -> Vec<u8> {
    let header = Header { protocol, name: name.to_owned(), sequence_number: 7 };
    message(&header, TMessageType::Call, |it| it.fields(|it| it.nested(1, write)))
}

fn put_fields(encoder: &mut Encoder<'_>) -> thrift::Result<()> {
    encoder.bytes(1, Some("key"))?;
    encoder.bytes(2, Some("value"))?;
    encoder.i64(3, Some(3_000_000_000_000))?;
    encoder.nested(4, |it| it.i64(1, Some(u64::MAX / 2 + 1)))?;
    encoder.bytes(5, Some("cache"))?;
    encoder.i32(6, 3)
}

fn batch(protocol: Protocol, count: usize) -> Vec<u8> {
    call(protocol, "batch", |it| it.list(1, &vec![(); count], |it, ()| it.nested(2, put_fields)))
}

fn decoded(frame: &[u8]) -> Result<Request, Failure> {
    decode(&frame[PREFIX_SIZE..]).1
}

#[track_caller]
fn assert_malformed(frame: &[u8], reason: &str) {
    let result = decoded(frame);
    assert!(matches!(&result, Err(Failure::Malformed(it)) if it.contains(reason)), "{result:?}");
}

#[test]
fn unknown_fields_are_skipped() {
    for protocol in PROTOCOLS {
        let frame = call(protocol, "put", |it| {
            it.list(20, &[1, 2], |it, _| it.nested(1, |it| it.bool(1, true)))?;
            put_fields(it)?;
            it.i64(7, Some(1)) // Only `compare_and_set` has this field.
        });
        let put = Put {
            key: Bytes::from("key"),
            value: Bytes::from("value"),
            ttl_ms: Some(3_000_000_000_000),
            condition: Condition::Version(1 << 63),
        };
        let keyspace = "cache".to_owned();
        let consistency = Some(Consistency::All);
        assert_eq!(
            decoded(&frame),
            Ok(Request { method: Method::Put(put), keyspace, consistency })
        );
    }
}

#[test]
fn a_condition_that_cannot_be_read_does_not_make_a_write_unconditional() {
    for protocol in PROTOCOLS {
        let wrong_type = call(protocol, "put", |it| put_fields(it).and(it.i64(4, Some(1))));
        assert_malformed(&wrong_type, "has type");
        let unknown_member =
            call(protocol, "put", |it| put_fields(it).and(it.nested(4, |it| it.bool(9, true))));
        let error = Code::InvalidArgument.error("set exactly one field of `Condition`");
        assert_eq!(decoded(&unknown_member), Err(Failure::Request(error)));
    }
}

#[test]
fn sizes_depth_and_work_are_limited() {
    fn nest(encoder: &mut Encoder<'_>, depth: usize) -> thrift::Result<()> {
        if depth == 0 { Ok(()) } else { encoder.nested(9, |it| nest(it, depth - 1)) }
    }
    let get = b"\0\0\0\0\x80\x01\0\x01\0\0\0\x03get\0\0\0\x07\x0c\0\x01";
    assert_malformed(&[get, &b"\x0b\0\x01\0\x10\0\0"[..]].concat(), "exceeds");
    assert_malformed(&[get, &b"\x0f\0\x09\x03\0\x10\0\0"[..]].concat(), "exceeds");
    for protocol in PROTOCOLS {
        assert_malformed(&call(protocol, "get", |it| nest(it, 40)), "depth");
        let long = call(protocol, "get", |it| it.list(9, &[(); 300_000], |_, ()| Ok(())));
        assert_malformed(&long, "too many fields");
        assert!(decoded(&batch(protocol, BATCH_COUNT_MAX)).is_ok());
        let result = decoded(&batch(protocol, BATCH_COUNT_MAX + 1));
        assert!(matches!(result, Err(Failure::Request(error)) if error.code == Code::TooLarge));
    }
}

#[test]
fn error_codes_have_the_numbers_of_the_thrift_file() {
    use Code::*;
    let text = include_str!("../../../../proto/thrift/evenkeel.thrift");
    let codes = [
        [InvalidArgument, NotFound, KeyspaceNotFound, AlreadyExists, ConditionFailed],
        [FailedPrecondition, Unauthenticated, PermissionDenied, TooLarge, RateLimited],
        [OutOfCapacity, Unavailable, OutcomeUnknown, DeadlineExceeded, Internal],
    ];
    for code in codes.concat() {
        let line = format!("  {} = {},", code.name().to_uppercase(), code_number(code));
        assert!(text.contains(&line), "{line}");
    }
}

/// The seeds are fixed, so running the test again replays a failure.
#[test]
fn mutated_frames_get_a_well_formed_response() {
    let mut frames = Vec::new();
    for protocol in PROTOCOLS {
        let names = ["get", "put", "remove", "compare_and_set"];
        frames.extend(names.map(|name| call(protocol, name, put_fields)));
        frames.push(call(protocol, "scan", |it| it.i32(2, 10).and(it.bool(4, true))));
        frames.push(batch(protocol, 3));
    }
    assert!(frames.iter().all(|frame| decoded(frame).is_ok()));
    let mut accepted = 0;
    let mut refused = 0;
    for seed in 1..=20_000_u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let mut frame = frames[below(frames.len())].clone();
        for _ in 0..=below(3) {
            let at = below(frame.len());
            match below(4) {
                0 => frame[at] = below(256) as u8,
                1 => frame[at] ^= 1 << below(8),
                2 => frame.insert(at, [0, 0x0c, 0x7f, 0xff][below(4)]),
                _ => drop(frame.remove(at)),
            }
        }
        let run = || [&frame[..], &frame[PREFIX_SIZE..]].map(read_thrift);
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}: {}", frame.escape_ascii());
        *if decoded(&frame).is_ok() { &mut accepted } else { &mut refused } += 1;
    }
    assert!(accepted > 100 && refused > 100, "{accepted} accepted, {refused} refused");
}
