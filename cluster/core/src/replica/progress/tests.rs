use super::*;

/// Returns a peer that has acknowledged index 9 and has entry 10 in flight.
fn peer() -> Progress {
    let mut peer = Progress::new(LogIndex(10), Micros(0));
    peer.flow = Flow::Stream;
    peer.record_ack(LogIndex(9));
    peer.next = LogIndex(11);
    peer.record_sent(5);
    peer
}

#[test]
fn rewind_resends_only_missing_entries() {
    let mut peer = peer();
    peer.rewind(LogIndex(10), 1);
    assert_eq!((peer.next, peer.sent_bytes), (LogIndex(11), 5));
    peer.rewind(LogIndex(9), 1);
    assert_eq!((peer.next, peer.sent_bytes), (LogIndex(10), 0));
}

/// The peer twice reports a match index that it has not acknowledged.
#[test]
fn lost_ack_is_detected_on_second_heartbeat_reply() {
    let detected =
        |mut peer: Progress| [1, 2].map(|round| peer.detect_lost_ack(LogIndex(10), round));
    assert_eq!(detected(peer()), [false, true]);
    let none_in_flight = Progress { sent: VecDeque::new(), ..peer() };
    assert_eq!(detected(none_in_flight), [false, true], "nothing is in flight");
    let repeated = Progress { acked: LogIndex(10), ..peer() };
    assert_eq!(detected(repeated), [false, true], "acknowledged before a restart");
    let mut fully_acked = peer();
    fully_acked.record_ack(LogIndex(10));
    assert_eq!(detected(fully_acked), [false, false]);
}
