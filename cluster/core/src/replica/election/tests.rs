use alloc::vec;

use super::*;
use crate::consensus::{Configuration, Input};
use crate::paxos::timing::Timing;
use crate::raft::Terms;

/// The other voter grants two pre-votes but never promises. The second attempt must wait longer,
/// because promises may be large and slow to arrive.
#[test]
fn second_election_attempt_has_longer_timeout() {
    let id = ReplicaId(1);
    let other = ReplicaId(2);
    let timing = Timing::default();
    let configuration = Configuration::new(vec![id, other]);
    let mut replica = Replica::new(id, configuration, timing, 7, None, Micros(0));
    let mut run_election = || {
        loop {
            let now = replica.due_at();
            let mut effects = Effects::default();
            replica.step(now, Input::Tick, Terms::None, &mut effects);
            if let State::PreVote(vote) = &replica.state {
                let ballot = vote.ballot;
                let promised = Ballot::default();
                let message = Message::PrePromise { ballot, granted: true, promised };
                replica.step(
                    now,
                    Input::Receive { from: other, message },
                    Terms::None,
                    &mut effects,
                );
                return replica.election_at.since(now);
            }
        }
    };
    let first = run_election();
    let second = run_election();
    assert!(first < timing.election_max);
    let more = Micros(RETRY_EXTRA_TIMEOUTS * timing.election_max.0);
    assert!(more.plus(timing.election_min) <= second, "{second:?}");
    assert!(second < more.plus(timing.election_max), "{second:?}");
}
