use bytes::Bytes;

use super::*;

#[test]
fn every_consensus_message_round_trips() {
    let ballot = Ballot { round: 7, replica: ReplicaId(3) };
    let promised = Ballot { round: 8, replica: ReplicaId(1) };
    let voters = Configuration { voters: vec![ReplicaId(1), ReplicaId(3)] };
    let payloads = vec![
        Payload::Noop,
        Payload::Application(entry::open_session(1, 2, None)),
        Payload::Configuration(voters),
    ];
    let entry =
        |index| Entry { slot: LogIndex(index), ballot, payload: payloads[index as usize].clone() };
    let messages = [
        Message::PrePrepare { ballot, last: LogIndex(1), commit: LogIndex(2), transfer: true },
        Message::PrePromise { ballot, granted: true, promised },
        Message::Prepare { ballot, from: LogIndex(4), transfer: false },
        Message::Promise {
            ballot,
            accepted: vec![entry(0), entry(1), entry(2)],
            commit: LogIndex(0),
        },
        Message::Reject { promised },
        Message::Accept {
            ballot,
            after: LogIndex(3),
            payloads: payloads.clone(),
            commit: LogIndex(3),
        },
        Message::Accepted { ballot, upto: LogIndex(6) },
        Message::Gap { ballot, have: LogIndex(2) },
        Message::Heartbeat { ballot, commit: LogIndex(1), round: 9 },
        Message::HeartbeatOk { ballot, round: 9, have: LogIndex(1) },
        Message::TakeOver { ballot },
    ];
    for message in messages {
        assert_eq!(from_wire(to_wire(message.clone())), Some(message));
    }
}

/// Bytes that are not a valid entry never reach a log.
#[test]
fn an_invalid_payload_is_rejected() {
    let payload = wire::Payload { kind: Some(PayloadKind::Application(Bytes::from_static(b"x"))) };
    let body = wire::Accept {
        ballot: Some(wire::Ballot { round: 1, replica: 1 }),
        after: 0,
        payloads: vec![payload],
        commit: 0,
    };
    assert_eq!(from_wire(ConsensusMessage::Accept(body)), None);
}
