use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::consensus::Input;
use crate::paxos::timing::{Limits, Timing};
use crate::raft::Terms;

const LEADER: ReplicaId = ReplicaId(1);
const LEARNER: ReplicaId = ReplicaId(2);

/// Steps the replica with `input` and completes all of its writes immediately.
fn drive(replica: &mut Replica, now: Micros, input: Input) {
    let mut inputs = Vec::from([input]);
    while let Some(input) = inputs.pop() {
        let mut effects = Effects::default();
        replica.step(now, input, Terms::None, &mut effects);
        inputs.extend(effects.drain().filter_map(|(effect, _)| match effect {
            Effect::Persist { token, .. } => Some(Input::Persisted(token)),
            _ => None,
        }));
    }
}

/// A learner has caught up if it lags by few entries, or if it reaches an earlier commit index
/// within one election timeout. The leader keeps writing during the test.
#[test]
fn learner_is_caught_up_when_close_or_keeping_pace() {
    let timing = Timing::default();
    let configuration = Configuration::new(Vec::from([LEADER]));
    let replica = Replica::new(LEADER, configuration, timing, 7, None, Micros(0));
    let mut replica = replica.with_limits(Limits { learner_lag_max: 2, ..Limits::default() });
    drive(&mut replica, Micros(0), Input::Tick);
    let mut has_caught_up = |now: u64, commit: u64, acked: u64| {
        while replica.log.commit() < LogIndex(commit) {
            let proposal = (ProposalId(commit), Bytes::new());
            drive(&mut replica, Micros(now), Input::Propose(Vec::from([proposal])));
        }
        if let State::Leader(leadership) = &mut replica.state
            && let Some(progress) = leadership.peers.get_mut(&LEARNER)
        {
            progress.record_ack(LogIndex(acked));
        }
        let has_caught_up = replica.catch_up_learner(Micros(now), LEARNER, &mut Effects::default());
        assert_eq!(replica.status().learner, Some(LEARNER));
        has_caught_up
    };
    assert!(!has_caught_up(0, 1, 0), "no acknowledgement yet");
    assert!(has_caught_up(100, 10, 7), "past the target");
    assert!(!has_caught_up(200_000, 50, 9), "the target is 10");
    assert!(!has_caught_up(250_100, 50, 9));
    assert!(has_caught_up(250_100, 50, 10), "just in time");
    assert!(!has_caught_up(250_100, 100, 50), "no time has passed");
    assert!(!has_caught_up(600_000, 200, 100), "too late");
    assert!(!has_caught_up(900_000, 300, 297));
    assert!(has_caught_up(900_000, 300, 298), "within the allowed lag");
}

#[test]
fn a_permanent_learner_outlasts_commits_and_an_abandoned_promotion() {
    let alone = Configuration::new(Vec::from([LEADER]));
    let mut replica = Replica::new(LEADER, alone, Timing::default(), 7, None, Micros(0));
    drive(&mut replica, Micros(0), Input::Tick);
    replica.set_learners([LEADER, LEARNER].into());
    drive(&mut replica, Micros(50_000), Input::Tick);
    assert!(!replica.catch_up_learner(Micros(50_000), LEARNER, &mut Effects::default()));
    drive(&mut replica, Micros(9_000_000), Input::Tick);
    drive(&mut replica, Micros(9_000_000), Input::Propose([(ProposalId(1), Bytes::new())].into()));
    let status = replica.status();
    assert_eq!((status.commit, status.learner), (LogIndex(2), None));
    assert_eq!(status.progress, [(LEARNER, LogIndex(0)), (LEADER, LogIndex(2))]);
    replica.set_learners([].into());
    assert_eq!(replica.status().progress.len(), 1);
}
