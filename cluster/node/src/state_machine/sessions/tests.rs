use super::*;

fn request_id(session: u64, sequence: u64, acknowledged_below: u64) -> RequestId {
    RequestId { session, sequence, acknowledged_below }
}

#[test]
fn a_retried_write_gets_its_original_reply() {
    let mut sessions = Sessions::default();
    sessions.open(4);
    assert_eq!(sessions.lookup(request_id(4, 1, 0)), SessionLookup::New);
    sessions.applied(request_id(4, 1, 0), 5, b":1\r\n");
    assert_eq!(sessions.lookup(request_id(4, 1, 0)), SessionLookup::Applied(b":1\r\n".to_vec()));
    assert_eq!(sessions.lookup(request_id(4, 2, 0)), SessionLookup::New);
}

#[test]
fn acknowledged_writes_are_forgotten_but_never_applied_again() {
    let mut sessions = Sessions::default();
    sessions.open(4);
    sessions.applied(request_id(4, 1, 0), 5, b"+OK\r\n");
    sessions.applied(request_id(4, 2, 2), 6, b"+OK\r\n");
    assert_eq!(sessions.sessions[&4].applied.len(), 1);
    assert_eq!(sessions.lookup(request_id(4, 1, 0)), SessionLookup::Applied(Vec::new()));
}

#[test]
fn the_least_recently_used_session_is_evicted_and_reported_unknown() {
    let mut sessions = Sessions::default();
    for index in 1..=SESSION_COUNT_MAX as u64 {
        sessions.open(index);
    }
    sessions.applied(request_id(1, 1, 0), 5000, b"");
    sessions.open(6000);
    assert_eq!(sessions.sessions.len(), SESSION_COUNT_MAX);
    assert_eq!(sessions.lookup(request_id(2, 1, 0)), SessionLookup::NoSession);
    assert_eq!(sessions.lookup(request_id(1, 1, 0)), SessionLookup::Applied(Vec::new()));
}

/// Simulates 100 process runs that each leave about 100 replies and one write that never arrived,
/// then opens sessions that write nothing. Old replies are dropped, but applied and unapplied
/// writes stay distinguishable.
#[test]
fn old_sessions_keep_no_replies() {
    let mut sessions = Sessions::default();
    for session in (1..=100).map(|run| run * 1_000) {
        sessions.open(session);
        for sequence in (1..=100).filter(|sequence| *sequence != 98) {
            sessions.applied(request_id(session, sequence, 1), session + sequence, b":1\r\n");
        }
    }
    (200_000..200_020).for_each(|index| sessions.open(index));
    assert_eq!(sessions.sessions[&1_000].applied.len(), 2, "only the writes after the gap remain");
    let seen = |session| {
        [1, 97, 98, 99, 101].map(|number| sessions.lookup(request_id(session, number, 1)))
    };
    let expected = |reply: &[u8]| {
        let applied = || SessionLookup::Applied(reply.to_vec());
        [applied(), applied(), SessionLookup::New, applied(), SessionLookup::New]
    };
    assert_eq!(seen(92_000), expected(b""));
    assert_eq!(seen(93_000), expected(b":1\r\n"));
}

#[test]
fn the_table_round_trips_and_truncation_is_rejected() {
    let mut sessions = Sessions::default();
    sessions.open(4);
    sessions.open(9);
    sessions.applied(request_id(9, 3, 1), 11, b":7\r\n");
    let mut bytes = Vec::new();
    sessions.encode(&mut bytes);
    assert_eq!(Sessions::decode(&mut Reader::new(&bytes)), Some(sessions));
    for len in 0..bytes.len() {
        assert_eq!(Sessions::decode(&mut Reader::new(&bytes[..len])), None, "truncated at {len}");
    }
}

#[test]
fn every_node_of_a_large_cluster_keeps_its_replies() {
    let first_write = |session| RequestId { session, sequence: 0, acknowledged_below: 0 };
    for (kept_count, reply) in [(None, &b""[..]), (Some(33), b":1\r\n")] {
        let mut sessions = Sessions::default();
        for session in 1..=32 {
            sessions.open_keeping(session, kept_count);
            sessions.applied(first_write(session), session, b":1\r\n");
        }
        assert_eq!(sessions.lookup(first_write(1)), SessionLookup::Applied(reply.to_vec()));
    }
}
