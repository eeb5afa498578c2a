use super::*;

static CONDITIONS: [(Bytes, u64); 2] =
    [(Bytes::from_static(b"key"), 9), (Bytes::from_static(b"other"), 0)];

fn write() -> WriteContext<'static> {
    WriteContext {
        attachment: None,
        term_of_evaluation: LeaderTerm {
            ballot: Ballot { round: 3, replica: ReplicaId(8) },
            start_index: 4,
        },
        time_ms: 7,
        request_id: RequestId { session: 1, sequence: 2, acknowledged_below: 2 },
        reply: b"+OK\r\n",
        conditions: Conditions::Borrowed(&CONDITIONS),
    }
}

#[test]
fn a_truncated_context_is_rejected() {
    let full = write();
    let bytes = full.encode();
    assert_eq!(context(&bytes), Some(Context::Write(full)));
    for len in 0..bytes.len() {
        assert_eq!(context(&bytes[..len]), None, "truncated at byte {len}");
    }
}

/// Earlier releases wrote `KIND_WRITE`, which has the same layout without the leader's term.
#[test]
fn a_write_from_an_earlier_release_decodes_with_the_default_term() {
    let new = write();
    let mut bytes = new.encode();
    bytes.drain(1..25);
    bytes[0] = KIND_WRITE;
    let old = WriteContext { term_of_evaluation: LeaderTerm::default(), ..new };
    assert_eq!(context(&bytes), Some(Context::Write(old)));
}

#[test]
fn every_consensus_payload_round_trips() {
    let voters = Configuration { voters: vec![ReplicaId(3), ReplicaId(9)] };
    for payload in [
        Payload::Noop,
        Payload::Configuration(voters),
        Payload::Application(open_session(5, 77, None)),
        Payload::Application(open_session(5, 77, Some(33))),
        Payload::Application(placement(b"command")),
    ] {
        assert_eq!(decode(encode(&payload)), Some(payload));
    }
}

#[test]
fn unsorted_voters_are_rejected() {
    let mut bytes = Vec::new();
    put_voters(&mut bytes, &Configuration { voters: vec![ReplicaId(9), ReplicaId(3)] });
    assert_eq!(voters(&mut Reader::new(&bytes)), None);
}
