use evenkeel_core::consensus::LogIndex;

use super::*;

#[test]
fn records_round_trip_and_truncated_ones_are_rejected() {
    let ballot = Ballot { round: 3, replica: ReplicaId(9) };
    let mut machine =
        StateMachine { applied: LogIndex(8), time_ms: 5, digest: 6, ..StateMachine::default() };
    machine.sessions.open(7);
    for record in [
        MetaRecord::Promised(ballot),
        MetaRecord::KnownMember { name: "node-2".to_string(), replica: ReplicaId(4) },
        MetaRecord::Snapshot {
            id: 11,
            promised: ballot,
            configuration: Configuration { voters: vec![ReplicaId(1), ReplicaId(2)] },
            machine,
            map: Some(b"map".to_vec()),
        },
        MetaRecord::Part { index: 1, count: 3, bytes: Vec::new() },
    ] {
        let bytes = record.encode();
        assert_eq!(MetaRecord::decode(&bytes), Some(record));
        for len in 0..bytes.len() {
            assert_eq!(MetaRecord::decode(&bytes[..len]), None, "truncated at byte {len}");
        }
    }
}

#[test]
fn reassembly_needs_all_parts_in_order() {
    let record = MetaRecord::Bootstrap { is_initial_member: true, map: (0..=255).collect() };
    assert_eq!(record.payloads(1_000), [record.encode()], "small enough for one record");
    let payloads = record.payloads(100);
    assert_eq!(payloads.len(), 3);
    let parts: Vec<_> = payloads
        .iter()
        .map(|payload| match MetaRecord::decode(payload) {
            Some(MetaRecord::Part { index, count, bytes }) => (index, count, bytes),
            other => panic!("{other:?} is not a part"),
        })
        .collect();
    let mut assembler = Parts::default();
    let mut add =
        |(index, count, bytes): &(u32, u32, Vec<u8>)| assembler.add(*index, *count, bytes);
    assert_eq!(add(&parts[1]), None, "the first one is missing");
    assert_eq!(add(&parts[0]), Some(None));
    assert_eq!(add(&parts[2]), None, "the second one is missing");
    assert_eq!(add(&parts[0]), Some(None), "a first part restarts the record");
    assert_eq!(add(&parts[1]), Some(None));
    assert_eq!(add(&parts[2]), Some(Some(record.encode())));
    assert_eq!(add(&parts[1]), None, "the record is already complete");
}
