//! The leader's side of a request: evaluate, propose, wait for its fate, answer.
//!
//! A write is evaluated on top of what is proposed and not yet applied, and proposed with the versions
//! it relied on as conditions. If they do not hold when its slot is applied, it has no effect on any
//! replica, and is evaluated again. A read is answered from the applied state, once the lease or a
//! quorum says that nobody else can have acknowledged anything newer.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Consensus, Input, LogIndex, ReplicaId};
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::api::NodeStatus;
use crate::command::{Request, Task, Unserved};
use crate::context::{NodeContext, now};
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::entry::{self, Conditions, RequestId, WriteContext};
use crate::encoding::reply;
use crate::replication::evaluate::{Evaluated, Evaluator};
use crate::replication::follower_read::ReadIndex;
use crate::replication::group::{Group, ProposalResult, Proposed, ReadOutcome, Recipient, Waiter};
use crate::replication::groups::Groups;
use crate::state_machine::{Fetched, Missing, Outcome, PendingWrite, Seen, VERSION_OF_NONE, Write};
use crate::storage::{Quota, Storage, WriteRefusal};

mod range;

/// Serves requests in the groups that this node leads.
pub(crate) struct Leader {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    evaluator: Rc<Evaluator>,
    proposals: Cell<u64>,
}

/// One try at a request, as far as it gets without waiting.
pub(crate) enum Attempt<P = oneshot::Receiver<ProposalResult>> {
    Answered(Reply),
    /// Proposed: the reply comes with its fate. If `is_final`, it takes effect where it stands in the log, unless
    /// another node leads by then; else it may have to be tried again, behind what came after it.
    Proposed {
        result: P,
        is_final: bool,
    },
    /// A quorum is being asked; then try again, `confirmed`.
    Confirming(oneshot::Receiver<ReadOutcome>),
    /// What others rely on has come to nothing, and so will they: try again when that is over.
    Later(oneshot::Receiver<()>),
    /// This is in the log: fetch it, then try again.
    Fetch(Missing),
    /// Something is being read from the log: it is the reply.
    Part(oneshot::Receiver<Reply>),
    Unserved(Unserved),
}

/// What a leader puts into the log, and what it remembers of that until it is applied.
pub(crate) struct Proposal<'a> {
    pub(crate) payload: Bytes,
    pub(crate) writes: &'a [Write],
    /// The reply, if it is too long for the log.
    pub(crate) reply: Option<Bytes>,
    /// Nothing but another leader can be in its way.
    pub(crate) is_final: bool,
}

/// What earlier tries of a request have come to.
pub(crate) struct Known {
    /// A quorum has just confirmed this leader.
    pub(crate) confirmed: bool,
    /// Values that had to be read from the log.
    pub(crate) fetched: Fetched,
    /// When a read was first tried, by its group's time.
    pub(crate) since_ms: u64,
}

impl Leader {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        evaluator: &Rc<Evaluator>,
    ) -> Rc<Leader> {
        Rc::new(Leader {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            evaluator: Rc::clone(evaluator),
            proposals: Cell::default(),
        })
    }

    /// One try, without waiting.
    pub(crate) fn try_with(&self, request: &Request, known: &Known) -> Attempt<LogIndex> {
        let Known { confirmed, ref fetched, since_ms } = *known;
        let mut group = self.groups.get_mut(request.group);
        let group = &mut *group;
        let is_read = request.stamp.is_none() && matches!(request.task, Task::Command(_));
        let anywhere = is_read && planted(Bug::ReadAnywhere);
        if anywhere
            && let Ok(Some(reply)) = self.evaluator.read(group, request, fetched, group.time_ms())
        {
            return Attempt::Answered(reply);
        }
        if !group.is_leader() {
            return Attempt::Unserved(Unserved::Leader(group.leader()));
        }
        if let Some(attempt) = self.attempt_control(group, &request.task) {
            return attempt;
        }
        match request.task {
            Task::Progress => return self.answer_read(group, self.told(group), confirmed),
            Task::Range { .. } => {
                return self.attempt_range(group, &request.task, known);
            }
            _ => (),
        }
        if let Some(stamp) = request.stamp
            && let Some(attempt) = self.look_up(group, stamp, confirmed)
        {
            return attempt;
        }
        let now_ms = match request.stamp {
            Some(_) => group.time_ms(),
            None => group.time_of_read(since_ms),
        };
        let evaluated = match self.evaluator.evaluate_task(group, request, fetched, now_ms) {
            Ok(evaluated) => evaluated,
            Err(missing) => return Attempt::Fetch(missing),
        };
        if evaluated.writes.is_empty() && !self.needs_log(request, &evaluated) {
            if !self.evaluator.is_valid_after_failover(request, &evaluated) {
                return self.propose_time_advance(group, now_ms);
            }
            let attempt = self.answer_read(group, evaluated.reply, confirmed);
            if matches!(attempt, Attempt::Answered(_)) {
                self.evaluator.record_access(request, fetched);
            }
            return attempt;
        }
        let Some(stamp) = request.stamp else {
            // A command that only reads never gets here: it is evaluated on applied state.
            return Attempt::Answered(Reply::error("ERR a write came without its session"));
        };
        if let Some(refused) = self.refused(&evaluated.writes) {
            return refused;
        }
        match self.evaluator.write_proposal(group, &evaluated, (stamp, request.is_copy), now_ms) {
            Ok(proposal) => {
                let attempt = self.propose_at(group, now_ms, proposal);
                if planted(Bug::ReplyBeforeCommit) && matches!(attempt, Attempt::Proposed { .. }) {
                    return Attempt::Answered(evaluated.reply);
                }
                attempt
            }
            // Once those before it have ended, it may need no entry.
            Err(_) if request.is_behind => Attempt::Unserved(Unserved::Busy),
            Err(refusal) => Attempt::Answered(refusal),
        }
    }

    /// Whether the answer must be in the log though there is nothing to write.
    fn needs_log(&self, request: &Request, evaluated: &Evaluated) -> bool {
        // What a key's end has made of a write keeps its place: others are behind it on its connection.
        let tells_an_end = request.stamp.is_some()
            && !self.evaluator.is_valid_after_failover(request, evaluated)
            && !planted(Bug::UnsurePlaceCounts);
        let is_behind = request.is_behind && !planted(Bug::NoOpOvertakes);
        let needs_log = evaluated.speculative || request.is_copy || is_behind || tells_an_end;
        needs_log && !planted(Bug::SpeculativeReply)
    }

    /// What there is to say to these writes if the log has no room for them.
    fn refused(&self, writes: &[Write]) -> Option<Attempt<LogIndex>> {
        if writes.is_empty() && self.quota.is_out_of_space() {
            // Only a reply would be written, as large as what was read. Once that is applied it need not be.
            self.quota.count_deferred(1);
            return Some(Attempt::Unserved(Unserved::Busy));
        }
        if writes.is_empty() {
            return None;
        }
        let puts = writes.iter().any(|write| matches!(write, Write::Put { .. }));
        self.quota.check_write(puts).map(|refusal| match refusal {
            WriteRefusal::Wait => Attempt::Unserved(Unserved::Busy),
            WriteRefusal::Error(error) => Attempt::Answered(error),
        })
    }

    /// What there is to say to a write before it is evaluated. `None`: it is new.
    fn look_up(
        &self,
        group: &mut Group,
        stamp: RequestId,
        confirmed: bool,
    ) -> Option<Attempt<LogIndex>> {
        // What earlier leaders have left is not applied yet: a write that relied on what is there now would have to be
        // evaluated again, and be overtaken by those behind it.
        let is_early = !confirmed && group.machine.applied.0 < group.term.opening;
        if is_early && !planted(Bug::EvaluatedTooEarly) {
            return Some(self.confirm(group));
        }
        match group.machine.sessions.look(stamp) {
            Seen::New => group.wait_for_barrier().map(Attempt::Later),
            Seen::Applied(reply) => Some(Attempt::Answered(reply::decode(&reply))),
            Seen::NoSession => Some(Attempt::Unserved(Unserved::NoSession)),
        }
    }

    /// Puts into the log how late it is; then the request is tried again.
    ///
    /// A key is over by this leader's clock, and the next one may have another. Once a client has heard that
    /// it is gone it must not come back; so an entry says first that it is so late. That happens seldom:
    /// soon after its time, the key is deleted.
    pub(crate) fn propose_time_advance(&self, group: &mut Group, now_ms: u64) -> Attempt<LogIndex> {
        let context = WriteContext {
            term_of_evaluation: group.term,
            time_ms: now_ms,
            session: RequestId::default(),
            reply: b"+OK\r\n",
            // It never holds, which is what has the request tried again.
            conditions: Conditions::Given(&[(Bytes::new(), VERSION_OF_NONE)]),
        };
        let payload = BatchBuilder::new(&context.encode()).finish();
        self.propose_at(group, now_ms, Proposal::of(payload))
    }

    /// A reply that rests on applied state alone: may it go out?
    fn answer_read(&self, group: &mut Group, reply: Reply, confirmed: bool) -> Attempt<LogIndex> {
        if confirmed {
            return Attempt::Answered(reply);
        }
        if group.lease_holds(now()) || planted(Bug::LeaseNotChecked) {
            self.observe_lease(group);
            return Attempt::Answered(reply);
        }
        self.confirm(group)
    }

    /// Asks a quorum whether this node still leads.
    pub(crate) fn confirm(&self, group: &mut Group) -> Attempt<LogIndex> {
        let id = group.next_read();
        let (sender, receiver) = oneshot::channel();
        group.reads.insert(id, sender);
        self.groups.step_group(group, Input::Read(id));
        Attempt::Confirming(receiver)
    }

    pub(crate) fn observe_lease(&self, group: &Group) {
        observe(self.context.replica(), group.number, || Fact::LeaseServed {
            ballot: group.core.promised(),
        });
    }

    /// Proposes an entry that says how late it is: what is evaluated next must not think that it is earlier.
    pub(crate) fn propose_at(
        &self,
        group: &mut Group,
        time_ms: u64,
        proposal: Proposal<'_>,
    ) -> Attempt<LogIndex> {
        if !(planted(Bug::OwnTimeUnheard) && proposal.writes.is_empty()) {
            group.clock.hear(time_ms, now().0);
        }
        self.propose(group, proposal)
    }

    pub(crate) fn propose(&self, group: &mut Group, proposal: Proposal<'_>) -> Attempt<LogIndex> {
        let Proposal { payload, writes, reply, is_final } = proposal;
        // The others may be a quorum without this node's disk, and would go on until its memory is full.
        if self.storage.is_backlogged() || self.groups.is_far_behind(group) {
            if self.groups.is_disk_stalled() {
                // Without a write of its own the group would not notice.
                self.groups.step_group(group, Input::Transfer(None));
            }
            return Attempt::Unserved(Unserved::Busy);
        }
        count(&self.proposals);
        let id = group.next_proposal();
        self.groups.step_group(group, Input::Propose(vec![(id, payload.clone())]));
        match group.proposed.take().expect("the core answers a proposal within the step") {
            Proposed::Refused { busy: true, .. } => Attempt::Unserved(Unserved::Busy),
            Proposed::Refused { leader, .. } => Attempt::Unserved(Unserved::Leader(leader)),
            Proposed::At(slot) => {
                let may_fail = !is_final && !planted(Bug::UnsurePlaceCounts);
                let is_final = !may_fail && group.has_no_speculation();
                if may_fail && !writes.is_empty() {
                    group.speculative_index = slot;
                }
                if group.machine.applied < slot && group.is_leader() {
                    for write in writes {
                        let pending = PendingWrite { slot, value: write.value() };
                        group.overlay.push(write.key().clone(), pending);
                    }
                    let (changes, recipient) = (!writes.is_empty(), Recipient::Nobody);
                    group.waiting.insert(slot.0, Waiter { payload, reply, changes, recipient });
                }
                Attempt::Proposed { result: slot, is_final }
            }
        }
    }

    /// The leader's part: what is not evaluated on keys. `None`: something that is.
    pub(crate) fn attempt_control(
        &self,
        group: &mut Group,
        task: &Task,
    ) -> Option<Attempt<LogIndex>> {
        match task {
            Task::OpenSession { nonce } => {
                let payload = entry::open_session(group.time_ms(), *nonce);
                Some(self.propose(group, Proposal::of(payload)))
            }
            Task::Place(command) => {
                Some(self.propose(group, Proposal::of(entry::placement(command))))
            }
            Task::Transfer(to) => {
                self.groups.step_group(group, Input::Transfer(*to));
                Some(Attempt::Answered(Reply::OK))
            }
            Task::Describe => Some(Attempt::Answered(self.description(group))),
            Task::Command(_)
            | Task::Transaction { .. }
            | Task::Flush { .. }
            | Task::Range { .. }
            | Task::Versions(_)
            | Task::Progress
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => None,
        }
    }

    fn description(&self, group: &Group) -> Reply {
        let status = group.core.status();
        let lag = |(_, acknowledged): &(ReplicaId, LogIndex)| {
            status.commit.0.saturating_sub(acknowledged.0)
        };
        let lag_max = status.progress.iter().map(lag).max().unwrap_or_default();
        let head =
            [self.context.replica().0, status.learner.map_or(0, |learner| learner.0), lag_max];
        // Until a change of voters is chosen, those of before have a say, too.
        let chosen = group.core.configuration_at(status.commit);
        let voters = chosen.into_iter().chain([&status.configuration]);
        let voters: BTreeSet<u64> =
            voters.flat_map(|voters| &voters.voters).map(|voter| voter.0).collect();
        let numbers = head.into_iter().chain(voters);
        Reply::Array(numbers.map(|number| Reply::Integer(number as i64)).collect())
    }

    /// The leader's part: how far it is, and what time.
    pub(crate) fn told(&self, group: &Group) -> Reply {
        let (ballot, chosen) = (group.term.ballot, group.machine.applied);
        ReadIndex { ballot, chosen, time_ms: group.time_ms() }.reply()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.proposals = self.proposals.get();
    }
}

impl Proposal<'_> {
    /// Of an entry that changes no key.
    pub(crate) fn of(payload: Bytes) -> Proposal<'static> {
        Proposal { payload, writes: &[], reply: None, is_final: false }
    }
}

impl Default for Known {
    /// Nothing: it is tried for the first time.
    fn default() -> Known {
        Known { confirmed: false, fetched: Fetched::default(), since_ms: u64::MAX }
    }
}

/// What its fate says of a proposal. `None`: it had no effect, and is to be tried again.
pub(crate) fn to_response(result: ProposalResult) -> Option<Result<Reply, Unserved>> {
    match result {
        ProposalResult::Settled(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) => {
            Some(Ok(reply::decode(&bytes)))
        }
        ProposalResult::Settled(Outcome::SessionOpened(id)) => Some(Ok(Reply::Integer(id as i64))),
        ProposalResult::Settled(Outcome::NoSession) => Some(Err(Unserved::NoSession)),
        ProposalResult::Settled(Outcome::Placement(_) | Outcome::Nothing) => Some(Ok(Reply::OK)),
        ProposalResult::Settled(Outcome::ConditionFailed) | ProposalResult::Displaced => None,
        ProposalResult::Unknown => Some(Err(Unserved::Unsure)),
    }
}

#[cfg(test)]
mod tests;
