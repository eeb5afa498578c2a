//! Records the first failure of a run, and assembles its report.
//!
//! **Invariant.** The panic hook calls this too, so state that is borrowed is left out of the report
//! instead of causing a second panic.

use evenkeel_core::placement::catalog::{KeyspaceId, Mode};
use evenkeel_runtime::simulated;

use super::{World, now_s};
use crate::checkers::history::{Conflict, Finding, Violation};
use crate::environment::fault::NodeIndex;
use crate::reports::commands::Subject;
use crate::reports::events::{Focus, KeyFocus, is_stall};
use crate::reports::failure::Failure;
use crate::reports::keyspace;
use crate::reports::text::word;
use crate::workloads::backup::shard_of;
use crate::workloads::clients::{Choice, Decision};

/// The number of recent client operations that are shown if the checker names none.
const OPERATION_COUNT: usize = 6;

/// The section of faults leaves out stalls, which are many, and the clients' statistics. The events around
/// the violation have the stalls that matter.
fn is_shown(note: &str) -> bool {
    !is_stall(note) && !note.contains("s  client ")
}

impl World {
    /// Records a failure with its report. Only the first failure is kept. Without `operations`, the report
    /// has those on the keys that the claim names, or that the calling client has last used.
    pub(crate) fn fail(&self, oracle: &str, claim: String, operations: Vec<String>) {
        let failure =
            Failure { oracle: oracle.to_owned(), claim, ledger: operations, ..Failure::default() };
        // A panic may have left any state borrowed.
        match (
            self.subject(&failure.claim, None).filter(|_| oracle != "panic"),
            self.history.try_borrow(),
        ) {
            (Some(subject), _) => self.record_key_failure(failure, subject, None),
            (None, Ok(history)) if failure.ledger.is_empty() => {
                let ledger = history.tail(OPERATION_COUNT);
                self.record_failure(Failure { ledger, ..failure }, &Focus::Now);
            }
            (None, _) => self.record_failure(failure, &Focus::Now),
        }
    }

    /// Like `fail`, for a violation in a known keyspace, and in a key if one is known.
    pub(crate) fn fail_keyspace(
        &self,
        oracle: &str,
        claim: String,
        (number, key): (u8, Option<&[u8]>),
        ledger: Vec<String>,
    ) {
        let replicas = match keyspace::find(self, number) {
            _ if number == 0 => Vec::new(),
            Some(info) => keyspace::replicas(self, &info, key),
            None => vec![format!("keyspace {number} is on no running node")],
        };
        let subject =
            self.subject(&format!("{claim} {}", word(key.unwrap_or_default())), Some(number));
        let failure =
            Failure { oracle: oracle.to_owned(), claim, ledger, replicas, ..Failure::default() };
        self.record_key_failure(failure, subject.unwrap_or_default(), None);
    }

    /// Like `fail`, for a violation of an internal rule in a shard of any mode.
    pub(crate) fn fail_rule(&self, oracle: &str, claim: String, group: u32) {
        let id = KeyspaceId((group >> 16) as u16);
        let number = self.rules.borrow().map().and_then(|map| Some(map.catalog().get(id)?.number));
        let subject = self.subject(&claim, number.or(Some(0))).unwrap_or_default();
        let failure = Failure { oracle: oracle.to_owned(), claim, ..Failure::default() };
        self.record_key_failure(failure, subject, Some(group));
    }

    /// Like `fail`, for a fault in one node's storage or tables.
    pub(crate) fn fail_node(&self, oracle: &str, claim: String, node: NodeIndex) {
        self.fail_node_at(oracle, claim, node, simulated::now_ns());
    }

    /// Like `fail_node`, for a state at an earlier time.
    pub(crate) fn fail_node_at(&self, oracle: &str, claim: String, node: NodeIndex, at_ns: u64) {
        let failure = Failure { oracle: oracle.to_owned(), claim, ..Failure::default() };
        self.record_failure(failure, &Focus::Node { node, at_ns });
    }

    fn subject(&self, claim: &str, keyspace: Option<u8>) -> Option<Subject> {
        let log =
            self.command_log.try_borrow().ok().filter(|_| !self.briefly && !self.has_failed.get());
        log?.subject(claim, keyspace)
    }

    fn record_key_failure(&self, mut failure: Failure, subject: Subject, group: Option<u32>) {
        let Subject { keyspace, keys, ledger, marked_ns: mut times_ns } = subject;
        let Ok(rules) = self.rules.try_borrow() else {
            return self.record_failure(failure, &Focus::Now);
        };
        let in_catalog = rules.map().and_then(|map| Some(map.catalog().numbered(keyspace)?.id.0));
        let keyspace_id = in_catalog.or((keyspace == 0).then_some(0));
        let of_keys =
            keys.iter().filter_map(|key| rules.group_of_key(keyspace_id?, key.as_bytes()));
        let is_in_log = of_keys.clone().next().is_none();
        let groups = of_keys.chain(group).collect();
        if failure.replicas.is_empty() {
            let is_shown =
                |it: u32| group.map_or(Some((it >> 16) as u16) == keyspace_id, |of| of == it);
            // During a rule's check the node's groups may be borrowed, but not in the other modes.
            failure.replicas = match (!is_in_log).then(|| keyspace::find(self, keyspace)).flatten()
            {
                Some(info) => keyspace::replicas(self, &info, keys.first().map(String::as_bytes)),
                None => {
                    self.invariants.try_borrow().map(|it| it.table_of(is_shown)).unwrap_or_default()
                }
            };
        }
        times_ns.extend(times_ns.is_empty().then(simulated::now_ns));
        if failure.ledger.is_empty() {
            failure.ledger = ledger;
        }
        let areas: &[&str] = match rules.map().and_then(|map| map.catalog().numbered(keyspace)) {
            Some(entry) if entry.mode == Mode::MultiMaster => &["multi-master/"],
            Some(entry) if entry.mode == Mode::PrimaryReplica => &["primary-replica/"],
            _ => &["consensus/", "transaction/", "split/", "chunks/"],
        };
        let focus = KeyFocus { keyspace_id, keys, groups, areas, times_ns };
        self.record_failure(failure, &Focus::Keys(focus));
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
        let faults = notes.iter().flat_map(|notes| notes.iter()).filter(|note| is_shown(note));
        let faults = faults.map(|note| names.substitute(note));
        let events = self.events.try_borrow().map(|events| events.around(focus, &names));
        let claim = match self.failed_step.take().filter(|it| it.0 == simulated::now_ns()) {
            Some((_, step)) => format!("{}; the check's last step was {step}", failure.claim),
            None => failure.claim,
        };
        *first_failure = Some(Failure {
            claim: names.substitute(&claim),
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
