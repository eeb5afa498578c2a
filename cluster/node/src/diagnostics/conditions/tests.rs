use super::*;

const SECOND_US: u64 = 1_000_000;

fn down(peer: &str) -> Finding {
    Finding::new(ConditionKind::PeerDown, "down").about(peer)
}

fn peers(tracker: &ConditionTracker) -> Vec<String> {
    tracker.active(0).into_iter().filter_map(|condition| condition.peer).collect()
}

#[test]
fn only_an_uninterrupted_finding_becomes_a_condition() {
    let mut tracker = ConditionTracker::default();
    tracker.update(0, [down("a"), down("b")]);
    tracker.update(SECOND_US, [down("a")]);
    tracker.update(2 * SECOND_US, [down("a"), down("b")]);
    assert_eq!(tracker.active(0), []);
    tracker.update(3 * SECOND_US, [down("a"), down("b")]);
    assert_eq!(peers(&tracker), ["a"]);
    assert_eq!(tracker.active(4 * SECOND_US)[0].duration_us, 4 * SECOND_US);
    tracker.update(5 * SECOND_US, [down("b")]);
    assert_eq!(peers(&tracker), ["b"]);
}

#[test]
fn an_immediate_condition_lasts_while_it_is_found_and_has_the_latest_message() {
    let mut tracker = ConditionTracker::default();
    tracker.update(0, [Finding::new(ConditionKind::DiskFull, "first").immediate()]);
    tracker.update(1, [Finding::new(ConditionKind::DiskFull, "second\r\nline")]);
    assert_eq!(tracker.active(1)[0].message, "second  line");
    tracker.update(2, []);
    assert_eq!(tracker.active(2), []);
}
