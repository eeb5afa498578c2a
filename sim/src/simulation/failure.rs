//! Records the first failure of a run, and assembles its report.
//!
//! **Invariant.** The panic hook calls this too, so state that is borrowed is left out of the report
//! instead of causing a second panic.

use super::{World, now_s};
use crate::checkers::history::{Conflict, Finding, Violation};
use crate::environment::fault::NodeIndex;
use crate::reports::events::Focus;
use crate::reports::failure::Failure;
use crate::reports::keyspace;
use crate::workloads::backup::shard_of;
use crate::workloads::clients::{Choice, Decision};

/// The number of recent client operations that are shown if the checker names none.
const OPERATION_COUNT: usize = 6;

impl World {
    /// Records a failure with its report. Only the first failure is kept.
    pub(crate) fn fail(&self, oracle: &str, claim: String, operations: Vec<String>) {
        let ledger = match (operations.is_empty(), self.history.try_borrow()) {
            (true, Ok(history)) => history.tail(OPERATION_COUNT),
            _ => operations,
        };
        let failure = Failure { oracle: oracle.to_owned(), claim, ledger, ..Failure::default() };
        self.record_failure(failure, &Focus::Now);
    }

    /// Like `fail`, for a violation in a keyspace other than `default`, and in a key if one is known.
    pub(crate) fn fail_keyspace(
        &self,
        oracle: &str,
        claim: String,
        (number, key): (u8, Option<&[u8]>),
        ledger: Vec<String>,
    ) {
        let info = keyspace::find(self, number);
        let replicas = match &info {
            Some(info) => keyspace::replicas(self, info, key),
            None => vec![format!("keyspace {number} is on no running node")],
        };
        let paxos_id = info.filter(|it| it.mode.uses_consensus()).and_then(|it| it.id);
        let failure =
            Failure { oracle: oracle.to_owned(), claim, ledger, replicas, ..Failure::default() };
        self.record_failure(failure, &Focus::Keyspace { paxos_id });
    }

    /// Like `fail`, for a violation by the last observation of a replica.
    pub(super) fn fail_observation(&self, oracle: &str, claim: String) {
        let failure = Failure { oracle: oracle.to_owned(), claim, ..Failure::default() };
        self.record_failure(failure, &Focus::LastObservation);
    }

    /// Like `fail`, for a violation in the history.
    pub(super) fn fail_history(&self, finding: Finding) {
        let Finding { violation, object, conflicts } = finding;
        let Violation { oracle, claim, lines: ledger, history, .. } = violation;
        let with_node = |conflict| {
            let node = self.node_asked(object, &conflict);
            (conflict, node)
        };
        let focus = if conflicts.is_empty() {
            Focus::Now
        } else {
            let conflicts = conflicts.into_iter().map(with_node).collect();
            Focus::Operations { shard: u32::from(shard_of(self, object)) + 1, conflicts }
        };
        let oracle = oracle.to_owned();
        self.record_failure(
            Failure { oracle, claim, ledger, history, ..Failure::default() },
            &focus,
        );
    }

    /// Completes `failure` with the state of the run, unless an earlier failure is recorded.
    fn record_failure(&self, failure: Failure, focus: &Focus) {
        let Ok(mut first_failure) = self.first_failure.try_borrow_mut() else { return };
        if first_failure.is_some() {
            return;
        }
        self.has_failed.set();
        let invariants = self.invariants.try_borrow();
        let (names, replicas) =
            invariants.map(|checker| (checker.names.clone(), checker.table())).unwrap_or_default();
        let notes = self.notes.try_borrow();
        let faults = notes.iter().flat_map(|notes| notes.iter()).map(|note| names.substitute(note));
        let events = self.events.try_borrow().map(|events| events.around(focus, &names));
        *first_failure = Some(Failure {
            claim: names.substitute(&failure.claim),
            at_s: now_s(),
            faults: faults.collect(),
            events: events.unwrap_or_default(),
            replicas: if failure.replicas.is_empty() { replicas } else { failure.replicas },
            seed: self.plan.seed,
            ..failure
        });
    }

    /// Returns the node that a main client sent an operation to. The requests of the check phase
    /// and of backups are not in the decision log.
    fn node_asked(&self, object: usize, conflict: &Conflict) -> Option<NodeIndex> {
        let is_earlier = |other: &&Decision| {
            other.client == conflict.client && other.due_ns <= conflict.invoked_ns
        };
        let is_request =
            |other: &&Decision| matches!(other.choice, Choice::Ask(of, _) if of == object);
        let decisions = self.decision_log.borrow();
        decisions.iter().filter(is_earlier).rfind(is_request).map(|decision| decision.node)
    }
}
