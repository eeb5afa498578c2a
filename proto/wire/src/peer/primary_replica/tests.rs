use alloc::vec;

use super::*;
use crate::peer::{AnyMessage, decode, decode_any};

const ENTRIES: [Entry<'static>; 6] = [
    Entry::Put { key: b"k", value: b"vv", expires_at_ms: 0 },
    Entry::Put { key: b"", value: b"", expires_at_ms: 0x0102 },
    Entry::Delete { key: b"k" },
    Entry::Clear { shard: 3 },
    Entry::Refill { shard: 3, epoch: 9 },
    Entry::Touch { key: b"k" },
];

const ENCODED: [&[u8]; 6] = [
    b"\x01\x07\0\x01\0k\x02\0\0\0vv",
    b"\x02\x07\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0",
    b"\x03\x07\0\x01\0k",
    b"\x04\x07\0\x03\0",
    b"\x05\x07\0\x03\0\x09\0\0\0\0\0\0\0",
    b"\x06\x07\0\x01\0k",
];

#[test]
fn entries_have_the_documented_encoding() {
    let mut bytes = BytesMut::new();
    ENTRIES.iter().for_each(|entry| entry.encode(7, &mut bytes));
    assert_eq!(bytes, ENCODED.concat());
    let decoded: Vec<_> = Entries::new(&bytes).collect();
    assert_eq!(decoded, ENTRIES.map(|entry| Ok((7, entry))));
}

#[test]
fn a_truncated_or_unknown_entry_is_an_error() {
    let truncated = ENCODED.iter().flat_map(|bytes| (1..bytes.len()).map(|size| &bytes[..size]));
    for bytes in truncated.chain([&b"\x07\x07\0\x03\0"[..]]) {
        assert_eq!(Entries::new(bytes).collect::<Vec<_>>(), [Err(MalformedEntry)], "{bytes:?}");
    }
}

#[test]
fn entries_of_large_values_and_transactions_decode_only_when_whole() {
    let changes = [
        TableChange::Open { version: 3 },
        TableChange::Put { number: 4, bytes: b"new" },
        TableChange::Splice { number: 4, start: 1, end: 2, bytes: b"x" },
        TableChange::Delete { number: 5 },
        TableChange::BeginCopy { version: 6 },
        TableChange::EndCopy { version: 7 },
        TableChange::CancelCopy,
    ];
    let others = [
        Entry::EndIntent { shard: 1, transaction: 8 },
        Entry::Receipt { shard: 1, node: 2, run_id: 3, id: 5, floor: 4, reply: b":1\r\n" },
        Entry::History { shard: 1, since_epoch: 6 },
        Entry::Intent { shard: 1, transaction: 8, piece: b"writes" },
        Entry::Decision { shard: 1, transaction: 8, shards: &[[2, 0], [3, 0]] },
    ];
    let part = Entry::Part { shard: 1, index: 2, is_last: true, entries: ENCODED[0] };
    for entry in changes
        .map(|change| Entry::Table { shard: 1, id: 2, change })
        .into_iter()
        .chain([part])
        .chain(others)
    {
        let mut bytes = BytesMut::new();
        entry.encode(7, &mut bytes);
        assert_eq!(Vec::from_iter(Entries::new(&bytes)), [Ok((7, entry))]);
        assert!(
            (1..bytes.len()).all(|size| Entries::new(&bytes[..size]).eq([Err(MalformedEntry)]))
        );
    }
}

#[test]
fn only_decode_any_accepts_these_frames() {
    let request = Request { id: 1, arguments: vec![Bytes::from("GET")], ..Request::default() };
    let response = Response { id: 1, reply: Bytes::from("+OK\r\n") };
    let messages = [
        Message::Heartbeat(Heartbeat { fence: 4, suspects: vec![8], ..Heartbeat::default() }),
        Message::Batch(Batch { round: 2, entries: ENCODED[0].into(), ..Batch::default() }),
        Message::Ack(Ack { round: 2, is_gap: true, ..Ack::default() }),
        Message::Requests(Requests { run_id: 5, requests: vec![request], settled_below: None }),
        Message::Responses(Responses { run_id: 5, map_epoch: 3, responses: vec![response] }),
        Message::Proposal(Bytes::from("change")),
        Message::ValueSize(1024),
        FrameBuilder::requests(5).into_relayed(1, 2),
        Message::MissingTables(MissingTables { keyspace: 2, ids: vec![9], bytes_max: 1 }),
    ];
    for (kind, message) in (15..20).chain(23..26).chain(34..).zip(messages) {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes).unwrap();
        assert_eq!(decode(&mut bytes.clone()), Err(PeerError::Kind { found: kind }));
        assert_eq!(decode_any(&mut bytes), Ok(Some(AnyMessage::PrimaryReplica(message))));
    }
}

#[test]
fn built_frames_decode_to_their_messages() {
    let mut built = [FrameBuilder::requests(5), FrameBuilder::responses(5)];
    let mut requests = vec![];
    let mut responses = vec![];
    for (id, size) in [(0, 0), (127, 127), (128, 128), (u64::MAX, 16_384)] {
        let arguments = vec![Bytes::from("GET"), vec![b'k'; size].into()];
        let work = EncodedWork::of_command(&crate::arguments::Arguments::from_bytes(&arguments));
        built[0].add_request(id, 300, 0, 7, &work);
        built[1].add_response(id, &arguments[1]);
        assert_eq!(work.decode().arguments, arguments);
        responses.push(Response { id, reply: arguments[1].clone() });
        requests.push(Request { id, keyspace: 300, epoch: 7, arguments, ..Request::default() });
    }
    built[1].set_map_epoch(3);
    let expected = [
        Message::Requests(Requests { run_id: 5, requests, settled_below: None }),
        Message::Responses(Responses { run_id: 5, map_epoch: 3, responses }),
    ];
    for (frame, message) in built.iter().zip(expected) {
        let mut bytes = BytesMut::new();
        frame.encode(&mut bytes).unwrap();
        assert_eq!(decode_any(&mut bytes), Ok(Some(AnyMessage::PrimaryReplica(message))));
    }
}

#[test]
fn a_frame_with_settled_requests_decodes_to_its_own_message() {
    let transaction = Request { commands: vec![QueuedCommand::default()], ..Request::default() };
    let arguments = vec![Bytes::from("REPEAT")];
    let work = EncodedWork::of(transaction.clone()).after(crate::arguments::List::of(&arguments));
    let mut frame = FrameBuilder::requests(5);
    frame.add_request(9, 0, 0, 0, &work);
    frame.set_settled_below(8);
    let requests = vec![Request { id: 9, arguments, ..transaction }];
    let message = Message::Requests(Requests { run_id: 5, requests, settled_below: Some(8) });
    let mut bytes = BytesMut::new();
    frame.encode(&mut bytes).unwrap();
    message.encode(&mut bytes).unwrap();
    for _ in 0..2 {
        assert_eq!(decode_any(&mut bytes), Ok(Some(AnyMessage::PrimaryReplica(message.clone()))));
    }
}

#[test]
fn the_frames_of_a_stream_arrive_unchanged_through_a_relay() {
    for message in [
        Message::Batch(Batch {
            round: 2,
            entries: ENCODED[0].into(),
            map_epoch: 9,
            ..Batch::default()
        }),
        Message::Ack(Ack { round: 2, ..Ack::default() }),
        Message::MissingTables(MissingTables { keyspace: 2, ids: vec![9], bytes_max: 1 }),
    ] {
        let Message::Relayed(relayed) = message.to_relayed(1, 2) else { panic!() };
        assert_eq!((relayed.from, relayed.to), (1, 2));
        assert_eq!(relayed.into_message(), Some(message));
    }
}
