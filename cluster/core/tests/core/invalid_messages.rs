//! Messages that no correct replica sends. They could come from a bug, a misconfigured address or
//! another release. They must not compromise safety, and a replica must panic if they prove that
//! safety was already violated.

use bytes::Bytes;
use evenkeel_core::consensus::{
    Ballot, Configuration, Consensus, Effect, Entry, Input, LogIndex, Message, Micros, Payload,
    ProposalId, ReplicaId, Role, Token,
};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::paxos::timing::Timing;

const ONE: ReplicaId = ReplicaId(1);
const TWO: ReplicaId = ReplicaId(2);
const THREE: ReplicaId = ReplicaId(3);
/// A time by which every election timeout has expired.
const LATER: Micros = Micros(500_000);

fn step(replica: &mut Paxos, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    replica.step(LATER, input, &mut effects);
    effects
}

fn receive(replica: &mut Paxos, from: ReplicaId, message: Message) -> Vec<Effect> {
    step(replica, Input::Receive { from, message })
}

fn ballot(round: u64, replica: ReplicaId) -> Ballot {
    Ballot { round, replica }
}

fn value(text: &'static str) -> Payload {
    Payload::Application(Bytes::from_static(text.as_bytes()))
}

fn replica(id: ReplicaId) -> Paxos {
    let voters = Configuration::new(vec![ONE, TWO, THREE]);
    Paxos::new(id, voters, Timing::default(), 0, None, Micros(0))
}

/// Returns an `Accept` from replica 1 for the indexes starting at 1.
fn accept(payloads: &[Payload], commit: u64) -> Message {
    let payloads = payloads.to_vec();
    Message::Accept {
        ballot: ballot(1, ONE),
        after: LogIndex(0),
        payloads,
        commit: LogIndex(commit),
    }
}

/// Returns replica 2 as a follower of replica 1.
fn follower() -> Paxos {
    let mut follower = replica(TWO);
    receive(&mut follower, ONE, accept(&[value("a"), value("b")], 1));
    follower
}

/// Returns replica 1 as a candidate whose own promise is durable.
fn candidate() -> Paxos {
    let mut candidate = replica(ONE);
    step(&mut candidate, Input::Tick);
    let grant =
        Message::PrePromise { ballot: ballot(1, ONE), granted: true, promised: Ballot::default() };
    receive(&mut candidate, TWO, grant);
    step(&mut candidate, Input::Persisted(Token(1)));
    assert_eq!(candidate.status().role, Role::Candidate);
    candidate
}

fn promise(accepted: Vec<Entry>, commit: u64) -> Message {
    Message::Promise { ballot: ballot(1, ONE), accepted, commit: LogIndex(commit) }
}

#[test]
fn message_with_wrong_sender_is_ignored() {
    let before = follower();
    let others = ballot(9, THREE);
    let heartbeat = |ballot| Message::Heartbeat { ballot, commit: LogIndex(2), round: 1 };
    for (from, message) in [
        (TWO, heartbeat(ballot(9, TWO))),
        (ONE, heartbeat(others)),
        (ONE, Message::Prepare { ballot: others, from: LogIndex(1), transfer: false }),
        (THREE, Message::TakeOver { ballot: ballot(1, ONE) }),
    ] {
        let mut after = before.clone();
        assert_eq!(receive(&mut after, from, message.clone()), [], "{message:?}");
        assert_eq!(after, before, "{message:?}");
    }
}

#[test]
fn promise_that_omits_committed_entry_aborts_election() {
    let mut candidate = candidate();
    let reported = Entry { slot: LogIndex(2), ballot: ballot(0, TWO), payload: value("b") };
    receive(&mut candidate, TWO, promise(vec![reported], 2));
    assert_eq!(candidate.status().role, Role::Follower { leader: None });
}

#[test]
fn replies_to_unsent_messages_confirm_nothing() {
    let mut leader = candidate();
    receive(&mut leader, TWO, promise(Vec::new(), 0));
    assert_eq!(leader.status().role, Role::Leader);
    let before = leader.clone();
    let answer = Message::HeartbeatOk { ballot: ballot(1, ONE), round: 99, have: LogIndex(0) };
    assert_eq!(receive(&mut leader, TWO, answer), []);
    assert_eq!(leader, before);
    receive(&mut leader, TWO, Message::Accepted { ballot: ballot(1, ONE), upto: LogIndex(99) });
    let effects = step(&mut leader, Input::Propose(vec![(ProposalId(1), Bytes::new())]));
    let is_accept_to_two = |effect: &Effect| {
        matches!(effect, Effect::Send { to: TWO, message: Message::Accept { .. }, .. })
    };
    assert!(effects.iter().any(is_accept_to_two), "{effects:?}");
}

#[test]
#[should_panic(expected = "two values committed at index 1")]
fn second_value_for_committed_index_panics() {
    receive(&mut follower(), ONE, accept(&[value("other")], 1));
}

#[test]
#[should_panic(expected = "two values in one ballot at index 2")]
fn second_value_in_one_ballot_panics() {
    receive(&mut follower(), ONE, accept(&[value("a"), value("other")], 1));
}
