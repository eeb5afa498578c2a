use evenkeel_core::consensus::{Ballot, Configuration, LogIndex, ReplicaId, Role};
use evenkeel_node::observe::{Fact, Observation};

use super::Invariants;

fn ballot(round: u64, replica: u64) -> Ballot {
    Ballot { round, replica: ReplicaId(replica) }
}

fn voters() -> Fact {
    let voters = Configuration { voters: (1..=3).map(ReplicaId).collect() };
    Fact::Voters { slot: LogIndex(0), voters }
}

fn leads(round: u64, replica: u64) -> Fact {
    Fact::Role { role: Role::Leader, ballot: ballot(round, replica) }
}

fn promises(replica: u64) -> (u64, Fact) {
    (replica, Fact::PromiseDurable(ballot(2, 2)))
}

fn accepts(index: u64, round: u64, digest: u64) -> Fact {
    Fact::AcceptDurable { slot: LogIndex(index), ballot: ballot(round, 1), digest }
}

fn committed(index: u64, digest: u64) -> Fact {
    Fact::Chosen { slot: LogIndex(index), digest }
}

fn applied(index: u64, state: u64) -> Fact {
    Fact::Applied { slot: LogIndex(index), state }
}

fn restarted(applied: u64, state: u64, round: u64) -> Fact {
    Fact::Restarted { applied: LogIndex(applied), state, promised: ballot(round, 1) }
}

/// Returns the first invariant violated by these facts, each given with its replica.
fn first_violation(facts: Vec<(u64, Fact)>) -> Option<&'static str> {
    let mut invariants = Invariants::default();
    facts.into_iter().find_map(|(replica, fact)| {
        let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
        let node = replica as usize - 1;
        invariants.note(node, &observation).err().map(|violation| violation.invariant)
    })
}

/// Facts for one entry that is committed and applied in ballot 1 of replica 1.
fn one_write() -> Vec<(u64, Fact)> {
    let mut facts: Vec<_> = (1..=3).map(|replica| (replica, voters())).collect();
    facts.extend([1, 3].map(|replica| (replica, Fact::PromiseDurable(ballot(1, 1)))));
    facts.push((1, leads(1, 1)));
    facts.extend([(1, accepts(1, 1, 7)), (2, accepts(1, 1, 7)), (1, committed(1, 7))]);
    facts.extend([(1, applied(1, 70)), (1, Fact::LeaseServed { ballot: ballot(1, 1) })]);
    facts.extend([(3, accepts(1, 1, 7)), (2, committed(1, 7)), (2, applied(1, 70))]);
    facts
}

fn after_one_write(more: Vec<(u64, Fact)>) -> Option<&'static str> {
    first_violation([one_write(), more].concat())
}

/// A write, a restart, a new leader and another write.
#[test]
fn a_normal_run_violates_nothing() {
    let more = vec![
        (1, restarted(1, 70, 1)),
        (2, Fact::PromiseDurable(ballot(2, 2))),
        (3, Fact::PromiseDurable(ballot(2, 2))),
        (2, leads(2, 2)),
        (2, Fact::AcceptDurable { slot: LogIndex(2), ballot: ballot(2, 2), digest: 8 }),
        (3, Fact::AcceptDurable { slot: LogIndex(2), ballot: ballot(2, 2), digest: 8 }),
        (2, committed(2, 8)),
        (2, applied(2, 80)),
        (2, Fact::LeaseServed { ballot: ballot(2, 2) }),
        (3, committed(1, 7)),
        (3, applied(2, 80)),
    ];
    assert_eq!(after_one_write(more), None);
}

/// An acceptance counts for its ballot even if the replica has since accepted the entry in another
/// leader's ballot, because the first ack may arrive late.
#[test]
fn an_acceptance_counts_for_its_ballot_after_a_later_one() {
    let more = |first: u64| {
        vec![
            (1, accepts(2, 1, 9)),
            (2, accepts(2, first, 9)),
            (2, accepts(2, 2, 9)),
            (1, committed(2, 9)),
        ]
    };
    assert_eq!(after_one_write(more(1)), None);
    assert_eq!(after_one_write(more(2)), Some("chosen-on-a-quorum-of-disks"));
}

#[test]
fn each_invariant_detects_its_violation() {
    let cases = [
        ("one-leader-per-ballot", vec![(2, leads(1, 1))]),
        ("ballot-used-once", vec![(1, restarted(1, 70, 1)), (1, leads(1, 1))]),
        (
            "promises-never-regress",
            vec![(2, Fact::PromiseDurable(ballot(5, 3))), (2, Fact::PromiseDurable(ballot(4, 3)))],
        ),
        (
            "promises-never-regress",
            vec![(2, Fact::PromiseDurable(ballot(5, 3))), (2, restarted(0, 0, 4))],
        ),
        ("promises-are-kept", vec![(2, Fact::PromiseDurable(ballot(5, 3))), (2, accepts(2, 4, 9))]),
        ("leads-by-a-quorum-of-disks", vec![(2, leads(2, 2))]),
        ("chosen-stays-chosen", vec![(3, committed(1, 9))]),
        (
            "chosen-on-a-quorum-of-disks",
            vec![(1, accepts(2, 1, 9)), (2, accepts(2, 2, 9)), (1, committed(2, 9))],
        ),
        ("chosen-on-a-quorum-of-disks", vec![(1, accepts(2, 1, 9)), (1, committed(2, 9))]),
        (
            "chosen-on-a-quorum-of-disks",
            vec![(1, accepts(2, 1, 9)), (2, accepts(2, 1, 8)), (1, committed(2, 9))],
        ),
        ("applied-in-order", vec![(1, applied(0, 70))]),
        ("only-chosen-is-applied", vec![(1, applied(2, 80))]),
        ("same-slot-same-state", vec![(3, applied(1, 71))]),
        ("same-slot-same-state", vec![(3, restarted(1, 71, 1))]),
        (
            "one-lease-at-a-time",
            vec![
                promises(2),
                promises(3),
                (2, leads(2, 2)),
                (1, Fact::LeaseServed { ballot: ballot(1, 1) }),
            ],
        ),
    ];
    for (invariant, facts) in cases {
        assert_eq!(after_one_write(facts), Some(invariant));
    }
}

#[test]
fn a_lagging_voter_prevents_convergence() {
    let mut invariants = Invariants::default();
    let mut note = |replica, fact| {
        let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
        invariants.note(replica as usize - 1, &observation).unwrap();
    };
    one_write().into_iter().for_each(|(replica, fact)| note(replica, fact));
    assert!(invariants.has_converged(1).unwrap_err().contains("replica 3 has applied 0 of 1"));
    let observation = Observation { replica: ReplicaId(3), shard: 1, fact: applied(1, 70) };
    invariants.note(2, &observation).unwrap();
    assert_eq!(invariants.has_converged(1), Ok(()));
    assert_eq!(invariants.leader(1), Some(0));
}

/// A wiped disk excuses a lost promise only if no member can have counted it.
#[test]
fn only_an_unknown_incarnation_may_restart_without_its_promises() {
    let restart_wiped = |was_known: bool| {
        let mut invariants = Invariants::default();
        let mut note = |replica: u64, fact: Fact| {
            let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
            invariants.note(replica as usize - 1, &observation)
        };
        for replica in 1..=3 {
            note(replica, restarted(0, 0, 0)).unwrap();
        }
        let (replica, promise) = promises(3);
        note(replica, promise).unwrap();
        if was_known {
            note(1, Fact::Met(ReplicaId(3))).unwrap();
        }
        invariants.wiped(2);
        let begun = Observation { replica: ReplicaId(3), shard: 1, fact: restarted(0, 0, 0) };
        invariants.note(2, &begun).err().map(|violation| violation.invariant)
    };
    assert_eq!(restart_wiped(false), None);
    assert_eq!(restart_wiped(true), Some("promises-never-regress"));
}

/// This holds even if the next incarnation has the same id.
#[test]
fn acceptances_on_a_wiped_disk_do_not_count() {
    let mut invariants = Invariants::default();
    let mut note = |replica: u64, fact: Fact| {
        let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
        invariants.note(replica as usize - 1, &observation)
    };
    for (replica, fact) in (1..=3).flat_map(|id| [(id, restarted(0, 0, 0)), (id, voters())]) {
        note(replica, fact).unwrap();
    }
    note(1, accepts(1, 1, 7)).unwrap();
    note(3, accepts(1, 1, 7)).unwrap();
    invariants.wiped(2);
    let mut note = |replica: u64, fact: Fact| {
        let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
        invariants.note(replica as usize - 1, &observation)
    };
    note(3, restarted(0, 0, 0)).unwrap();
    let violation = note(1, committed(1, 7)).unwrap_err();
    assert_eq!(violation.invariant, "chosen-on-a-quorum-of-disks");
}

/// Its earlier acceptances no longer count towards a quorum.
#[test]
fn a_replica_that_drops_its_data_keeps_its_promise() {
    let restart = |promised| vec![(1, Fact::DataDiscarded), (1, restarted(0, 0, promised))];
    assert_eq!(after_one_write(restart(1)), None);
    assert_eq!(after_one_write(restart(0)), Some("promises-never-regress"));
    let vote = vec![(1, accepts(2, 1, 8)), (2, accepts(2, 1, 8)), (1, Fact::DataDiscarded)];
    let committed = [vote, vec![(2, committed(2, 8))]].concat();
    assert_eq!(after_one_write(committed), Some("chosen-on-a-quorum-of-disks"));
}

/// A replica may recover more entries than it reported, but never fewer.
#[test]
fn recovered_entries_count_as_accepted() {
    let entry = |round: u64, digest: u64| (LogIndex(2), ballot(round, 1), digest);
    let restart = |found: Vec<(LogIndex, Ballot, u64)>| {
        let begun = [(2, restarted(1, 70, 1)), (2, Fact::Recovered(found))];
        let then = [(1, accepts(2, 1, 8)), (1, committed(2, 8))];
        after_one_write(begun.into_iter().chain(then).collect())
    };
    assert_eq!(restart(vec![entry(1, 8)]), None, "it crashed before it could report");
    assert_eq!(restart(vec![]), Some("chosen-on-a-quorum-of-disks"));
    let reported = |found: Vec<(LogIndex, Ballot, u64)>| {
        let facts =
            vec![(2, accepts(2, 1, 8)), (2, restarted(1, 70, 1)), (2, Fact::Recovered(found))];
        after_one_write(facts)
    };
    assert_eq!(reported(vec![entry(2, 9)]), None, "a newer ballot came last");
    assert_eq!(reported(vec![]), Some("accepted-stays-accepted"));
    assert_eq!(reported(vec![entry(1, 9)]), Some("accepted-stays-accepted"));
}

/// Returns the fact that these are the voters from `index` on.
fn voters_from(index: u64, voters: [u64; 3]) -> Fact {
    let voters = Configuration { voters: voters.map(ReplicaId).to_vec() };
    Fact::Voters { slot: LogIndex(index), voters }
}

/// Facts that remove replica 1 at index 2, accepted by the given replicas.
fn voted_out(accepted_by: &[u64]) -> Vec<(u64, Fact)> {
    let mut facts: Vec<_> =
        accepted_by.iter().map(|replica| (*replica, accepts(2, 1, 8))).collect();
    facts.extend([(1, voters_from(2, [2, 3, 4])), (1, committed(2, 8)), (1, applied(2, 80))]);
    facts
}

/// A membership change needs quorums of both the old and the new voters. Afterwards the removed
/// replica neither counts towards a quorum nor serves reads, and all replicas agree on the voters.
#[test]
fn a_removed_voter_no_longer_counts() {
    let with = |more: Vec<(u64, Fact)>| after_one_write([voted_out(&[1, 2, 3]), more].concat());
    let next = |by: [u64; 2]| {
        let accepted = by.map(|replica| (replica, accepts(3, 1, 9))).to_vec();
        [accepted, vec![(1, committed(3, 9))]].concat()
    };
    assert_eq!(with(next([2, 3])), None);
    assert_eq!(after_one_write(voted_out(&[1, 2])), Some("chosen-on-a-quorum-of-disks"));
    assert_eq!(with(next([1, 2])), Some("chosen-on-a-quorum-of-disks"));
    let lease = Fact::LeaseServed { ballot: ballot(1, 1) };
    assert_eq!(with(vec![(1, lease)]), Some("only-voters-serve"));
    let other = |voters| with([next([2, 3]), vec![(3, voters_from(2, voters))]].concat());
    assert_eq!(other([2, 3, 4]), None);
    assert_eq!(other([1, 2, 3]), Some("one-electorate-per-slot"));
}

/// Starts from one write that all three replicas have, and breaks each condition in turn.
#[test]
fn a_node_is_safe_to_lose_only_when_the_others_have_everything() {
    let safe_to_lose = |facts: Vec<(u64, Fact)>| {
        let mut invariants = Invariants::default();
        for (replica, fact) in facts {
            let observation = Observation { replica: ReplicaId(replica), shard: 1, fact };
            invariants.note(replica as usize - 1, &observation).unwrap();
        }
        [0, 1, 2].map(|node| invariants.is_safe_to_lose(node, &[(1, LogIndex(1))].into()))
    };
    let and = |fact| [one_write(), vec![fact]].concat();
    assert_eq!(safe_to_lose(one_write()), [false, true, true], "all but the leader");
    assert_eq!(
        safe_to_lose(and(promises(2))),
        [false, false, true],
        "a candidate may count on the promise"
    );
    assert_eq!(
        safe_to_lose(and((3, accepts(2, 1, 8)))),
        [false, true, false],
        "the leader may count on the ack"
    );
    let fewer = Configuration::new(vec![ReplicaId(1), ReplicaId(2)]);
    let moved = (1, Fact::Voters { slot: LogIndex(2), voters: fewer });
    assert_eq!(safe_to_lose(and(moved)), [false; 3], "voters have changed meanwhile");
    let mut without_third = one_write();
    without_third.retain(|fact| *fact != (3, accepts(1, 1, 7)));
    assert_eq!(
        safe_to_lose(without_third),
        [false, false, true],
        "replica 2 is part of the only quorum"
    );
}
