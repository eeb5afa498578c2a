use super::*;

const A: ReplicaId = ReplicaId(1);
const B: ReplicaId = ReplicaId(2);

fn leads(group: u32, round: u64, replica: ReplicaId) -> BTreeMap<u32, Ballot> {
    BTreeMap::from([(group, Ballot { round, replica })])
}

#[test]
fn the_higher_ballot_wins_in_any_order_of_arrival() {
    let mut claims = Claims::default();
    assert!(claims.record(A, leads(1, 8, A), 0));
    assert!(claims.record(B, leads(1, 7, B), 1));
    assert_eq!((claims.leader_of(1), claims.leader_of(2)), (Some(A), None));
    assert!(!claims.record(B, leads(1, 7, B), 2));
    assert!(claims.record(B, leads(1, 9, B), 3));
    assert_eq!(claims.leader_of(1), Some(B));
}

#[test]
fn a_claim_ends_when_it_is_withdrawn_or_old_or_its_sender_is_silent() {
    let mut claims = Claims::default();
    claims.record(A, leads(1, 1, A), 0);
    claims.record(A, leads(2, 1, A), 0);
    claims.record(B, leads(3, 1, B), 0);
    assert_eq!(claims.leader_of(1), None);
    assert!(!claims.expire(1, |_| true));
    assert!(claims.expire(1, |peer| peer == A));
    assert_eq!((claims.leader_of(2), claims.leader_of(3)), (Some(A), None));
    assert!(claims.expire(REPORT_AGE_US_MAX, |_| true));
    assert_eq!(claims.leader_of(2), None);
}
