//! The attempts of one request for a consensus group; see `request::retry`.
//!
//! **Invariant.** Once a write may be in a log, every retry uses the same request id, so the write
//! is applied at most once. From then on the client gets the write's reply or "outcome unknown",
//! never an error that says nothing was changed.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

pub(super) use self::position::Member;
use self::position::Position;
use crate::api::{Execution, PendingReply};
use crate::command::Statement;
use crate::config::ClusterMode;
use crate::context::{Deadline, Outlook, PLACEMENT_GROUP, Timeouts};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};

use crate::encoding::reply;
use crate::replication::{Attempt, ProposalResult};
use crate::request::pipeline::Caller;
use crate::request::retry::{self, Next, ShardCall};
use crate::request::split::keyspace_dropped;
use crate::router::group_client::GroupClient;
use crate::router::group_client::client_session::OpeningGuard;
use crate::router::local::read_validation::ReadVersions;
use crate::state_machine::Outcome;
use crate::task::step::conflict;
use crate::task::{Request, Task, Unserved, is_capacity_error, value_lost};
use crate::transport::ForwardResult;
use crate::work_memory::WaitingReply;

mod cold_get;
mod position;
mod saved_replies;

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A voter that knows no leader normally waits to learn of one, but asks another node once in this
/// many attempts.
const LEADER_PROBE_INTERVAL: usize = 8;

/// Pause while another request is opening the session.
const SESSION_PAUSE: Duration = Duration::from_millis(2);

/// The time that a part of a read across shards gets for its reply. After that, its keys must be validated.
const QUIET_REPLY_TIME: Duration = Duration::from_millis(100);

/// A smaller reply is held back for the earlier reads of its pipeline even if memory is short.
const DROPPED_REPLY_SIZE_MIN: usize = 4096;

/// A request in progress, with its retry state.
///
/// The request id of a write is released however the loop ends: with a reply, by timeout, or by
/// being dropped when the client disconnects. Otherwise every replica would keep the reply to this
/// write, and to all later writes of the session, for a retry that never comes.
pub(crate) struct GroupCall {
    client: Rc<GroupClient>,
    request: Request,
    /// The request is a write, which needs a request id.
    is_write: bool,
    /// An attempt for the next iteration to continue from: the one made by `try_now`, or a reply
    /// that waits for earlier reads.
    pending_attempt: Option<(Attempt, ReadVersions)>,
    /// Counts a large reply in `pending_attempt`.
    kept_reply: Option<WaitingReply>,
    /// There was no memory to hold a reply back, so the next attempt waits for the earlier reads.
    has_dropped_reply: bool,
    /// An earlier attempt may have reached a log under the current request id, so the outcome may
    /// be unknown.
    may_be_logged: bool,
    /// The most recently reported leader.
    leader_hint: Option<ReplicaId>,
    attempt_count: u32,
    pub(crate) position: Position,
}

impl Drop for GroupCall {
    fn drop(&mut self) {
        if !PlantedBug::AbandonedWriteStaysInFlight.is_planted() {
            self.release_request_id();
        }
    }
}

impl GroupCall {
    /// Creates the loop. A write gets its request id here if a session is open.
    pub(crate) fn new(client: &Rc<GroupClient>, mut request: Request, is_write: bool) -> GroupCall {
        let mut client_sessions = client.client_sessions.borrow_mut();
        let client_session = client_sessions.get_mut(request.group);
        if is_write {
            request.request_id = client_session.next_request_id();
        }
        let leader_hint = client_session.leader.filter(|it| client.placement.is_alive(*it));
        let client = Rc::clone(client);
        let position = Position::new(request.group);
        GroupCall {
            client,
            request,
            is_write,
            pending_attempt: None,
            kept_reply: None,
            has_dropped_reply: false,
            may_be_logged: false,
            leader_hint,
            attempt_count: 0,
            position,
        }
    }

    /// Associates the request with a client connection.
    pub(crate) fn with_caller(mut self, caller: Caller) -> GroupCall {
        self.request.is_run =
            matches!(self.request.task, Task::Transaction(_)) && caller.order.is_tentative();
        self.position.caller = Some(caller);
        if let Some(needed) = self.quiet_needed() {
            let quiet = 2 * (needed + QUIET_REPLY_TIME);
            self.request.quiet_ms = quiet.as_millis().try_into().unwrap_or(u32::MAX);
        }
        self
    }

    /// Returns for how long the keys must have been quiet by now; see `Caller::quiet_since_us`.
    fn quiet_needed(&self) -> Option<Duration> {
        let since_us = self.position.caller.as_ref()?.quiet_since_us?;
        let elapsed = Duration::from_micros(runtime::clock::monotonic_us() - since_us);
        Some(elapsed + self.client.context.config().replica_staleness_max)
    }

    /// Returns whether a reply comes too late for `Request::quiet_ms`, with a margin for clock drift.
    fn has_outlasted_quiet(&self) -> bool {
        self.quiet_needed()
            .is_some_and(|it| u128::from(self.request.quiet_ms) < it.as_millis() * 4 / 3)
    }

    /// Makes the first attempt at once, so a lease read is answered without creating a future.
    pub(crate) fn start(mut self) -> Execution {
        if let Some(reply) = self.try_now() {
            return Execution::Done(reply);
        }
        if self.is_write && self.has_proposal() {
            return Execution::Pending(Box::pin(async move { self.await_proposal().await }));
        }
        let cold = self.begin_cold_get();
        if cold.is_some() || self.has_reply() && self.key_of_get().is_some() {
            return Execution::Pending(Box::pin(async move { self.finish_read(cold).await }));
        }
        Execution::Pending(Box::pin(self.run()))
    }

    /// Like `start`, for a batch. It is returned with the reply, in case it was declined.
    pub(super) fn start_batch(
        mut self,
        members: Vec<Member>,
    ) -> impl Future<Output = (Reply, Vec<Statement>, Vec<Member>)> {
        self.position.members = members;
        let reply = self.try_now().inspect(|_| self.position.set_logged(false));
        async move {
            let reply = if let Some(reply) = reply { reply } else { self.await_proposal().await };
            let Task::Transaction(batch) = &mut self.request.task else {
                unreachable!("a batch is a transaction")
            };
            (
                reply,
                std::mem::take(&mut batch.statements),
                std::mem::take(&mut self.position.members),
            )
        }
    }

    /// Like `start`, for a caller that awaits the reply in any case.
    pub(crate) fn start_pending(self) -> PendingReply {
        match self.start() {
            Execution::Done(reply) => Box::pin(std::future::ready(reply)),
            Execution::Pending(reply) => reply,
        }
    }

    /// Makes the first attempt without waiting. If that gives no reply, `run` continues from it.
    fn try_now(&mut self) -> Option<Reply> {
        if self.is_write && self.request.request_id.is_none() {
            self.position.set_logged(false);
            return None;
        }
        match self.attempt() {
            Attempt::Answered(reply) if self.is_write || !self.position.has_earlier_reads() => {
                self.release_request_id();
                Some(reply)
            }
            Attempt::Answered(reply) if !self.may_keep(&reply) => None,
            attempt => {
                self.position
                    .set_logged(matches!(attempt, Attempt::Proposed { is_final: true, .. }));
                let read_set = self.client.local.read_set(&self.request, &attempt);
                self.pending_attempt = Some((attempt, read_set));
                None
            }
        }
    }

    /// Waits for a write that `try_now` has proposed. Only one that is not applied at once pays for
    /// the large future of `run`.
    async fn await_proposal(&mut self) -> Reply {
        let deadline = self.deadline();
        if let Some((Attempt::Proposed { result, .. }, _)) = &mut self.pending_attempt {
            let outlook = || self.position.outlook(&self.client.placement);
            let timeouts = self.client.context.timeouts();
            if let Some(received) = timeouts.wait(deadline, outlook, &mut *result).await {
                if let Ok(ProposalResult::Applied(Outcome::Applied(bytes))) = &received {
                    self.release_request_id();
                    self.record_saved_reply(bytes.len());
                    return reply::decode(bytes);
                }
                let sender;
                (sender, *result) = oneshot::channel();
                let _is_open = sender.send(received.unwrap_or(ProposalResult::Unknown));
            }
        }
        Box::pin(self.retry_until(deadline)).await
    }

    fn has_proposal(&self) -> bool {
        matches!(self.pending_attempt, Some((Attempt::Proposed { .. }, _)))
    }

    fn may_be_applied(&self) -> bool {
        self.is_write && (self.may_be_logged || self.has_proposal())
    }

    fn deadline(&self) -> Deadline {
        self.timeouts().start_at(runtime::clock::monotonic_us(), self.position.queued_us())
    }

    /// Retries until the request has a reply or its deadline has passed.
    pub(crate) fn run(self) -> impl Future<Output = Reply> {
        let deadline = self.deadline();
        self.run_until(deadline)
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn would store `self` twice in its future, as argument and as local"
    )]
    pub(crate) fn run_until(mut self, deadline: Deadline) -> impl Future<Output = Reply> {
        async move {
            let reply = retry::run(&mut self, &deadline).await;
            self.finish(reply)
        }
    }

    async fn retry_until(&mut self, deadline: Deadline) -> Reply {
        let reply = retry::run(self, &deadline).await;
        self.finish(reply)
    }

    fn finish(&mut self, reply: Reply) -> Reply {
        self.release_request_id();
        if self.is_write {
            self.record_saved_reply(saved_replies::size_of(&reply));
        }
        if self.has_outlasted_quiet() && !reply.is_error() { conflict() } else { reply }
    }

    /// Decides what follows the result of an attempt.
    fn settle(&mut self, result: ForwardResult) -> Next {
        let unserved = match result {
            // This attempt was rejected, but an earlier one may have taken effect.
            ForwardResult::Reply(reply) if self.request.is_retry && is_capacity_error(&reply) => {
                return Next::Reply(timed_out(true));
            }
            ForwardResult::Reply(reply) if self.position.has_earlier_reads() => {
                self.buffer_reply(reply);
                return Next::RetryAtOnce;
            }
            ForwardResult::Reply(reply) => {
                let is_in_order = self.position.finish_read(&self.request.task, self.is_write);
                return if is_in_order { Next::Reply(reply) } else { Next::RetryAtOnce };
            }
            ForwardResult::Unserved(unserved) => unserved,
            ForwardResult::Lost => Unserved::OutcomeUnknown,
        };
        match unserved {
            Unserved::NotLeader(leader) => self.leader_hint = leader,
            Unserved::Busy | Unserved::Damaged | Unserved::OutcomeUnknown => {
                self.leader_hint = None
            }
            Unserved::ValueLost => return Next::Reply(value_lost().into()),
            Unserved::NoSession => {
                return self.handle_unknown_session().map_or(Next::RetryAfterPause, Next::Reply);
            }
        }
        Next::RetryAfterPause
    }

    /// Makes one attempt on this node, without waiting.
    fn attempt(&mut self) -> Attempt {
        self.position.restart_interval();
        self.request.has_earlier_write = self.is_write && self.position.has_earlier_write();
        self.client.local.attempt(&self.request)
    }

    /// Completes the pending attempt, or a new one, as the leader.
    async fn lead(&mut self, deadline: &Deadline) -> Result<Reply, Unserved> {
        self.attempt_count += 1;
        self.kept_reply = None;
        self.request.is_retry = self.is_write && self.may_be_logged;

        let (attempt, read_versions) = self.pending_attempt.take().unwrap_or_else(|| {
            let attempt = self.attempt();
            let read_versions = self.client.local.read_set(&self.request, &attempt);
            (attempt, read_versions)
        });
        // A proposal may be committed under this request id even if the attempt fails.
        let is_proposed = matches!(attempt, Attempt::Proposed { .. });
        if matches!(attempt, Attempt::Proposed { is_final: true, .. }) {
            self.position.set_logged(true);
        }

        let result = {
            let leading = pin!(self.client.local.lead(&self.request, attempt));
            let result = self.timeouts().wait(*deadline, || self.outlook(), leading).await;
            result.unwrap_or(Err(Unserved::OutcomeUnknown))
        };

        match result {
            Ok(_) if self.is_write => (),
            Ok(_) if !self.client.local.has_changed_since(&self.request, &read_versions) => (),
            // The keys may have changed while the read waited. If it did not go through the log, it
            // was looked up just now. However, a quorum confirms leadership only as of the time of
            // asking, so if a remote leader has replied to this connection since, this reply may be
            // the older one.
            Ok(_) if is_proposed || self.position.has_remote_reply() => {
                self.position.extend_interval();
            }
            Ok(_) => self.position.restart_interval(),
            Err(Unserved::NotLeader(_) | Unserved::NoSession | Unserved::Busy) => {
                self.may_be_logged |= is_proposed;
            }
            Err(_) => self.may_be_logged = true,
        }
        result
    }

    /// Serves a read from the local replica, if the client allows follower reads. Returns `None` if
    /// the leader must serve it.
    async fn follower_read(&mut self) -> Option<Reply> {
        let caller = self.position.caller.as_mut()?;
        // A follower read is tried only once; later attempts go to the leader. It is skipped after
        // a remote leader has served earlier reads of the group, because the pipeline order check
        // would then force a retry at the leader anyway.
        if !std::mem::take(&mut caller.reads_replicas)
            || caller.order.has_remote_reads(self.request.group)
        {
            return None;
        }
        let last_remote_reply_us = caller.order.last_remote_reply_us();
        self.position.restart_interval(); // The attempt as leader may have taken a while to fail.
        let read_set = self.client.local.current_read_set(&self.request);
        let reading =
            self.client.follower_reads.try_follower_read(&self.request, last_remote_reply_us);
        let reply = Box::pin(reading).await?; // Boxed to keep the future of `run` small.
        if self.client.local.has_changed_since(&self.request, &read_set) {
            // The reply is at least as new as all earlier replies of this replica, but may be older
            // than one that a remote leader has sent in the meantime.
            let has_remote_reply = self.position.has_remote_reply()
                && !PlantedBug::ReplicaReplyTreatedAsFresh.is_planted();
            if has_remote_reply {
                self.position.extend_interval()
            } else {
                self.position.restart_interval()
            }
        }
        Some(reply)
    }

    /// Returns the node to forward to: the reported leader or, if there is none, a node that may
    /// know the leader. Returns `None` to wait and try this node again.
    fn forward_target(&self, leader: Option<ReplicaId>) -> Option<ReplicaId> {
        let group = self.request.group;
        let attempt_count = self.attempt_count as usize;
        match leader {
            Some(leader) => Some(leader).filter(|leader| !self.client.context.is_self(*leader)),
            None if !self.client.learns_of_leader(group) => {
                self.client.placement.node_to_ask(group, attempt_count)
            }
            // The map may list this node as a voter before the leader replicates to it. It then
            // gets no heartbeats, so it has to ask another node occasionally.
            None if attempt_count.is_multiple_of(LEADER_PROBE_INTERVAL) => {
                self.client.placement.node_to_ask(group, attempt_count / LEADER_PROBE_INTERVAL)
            }
            None => None,
        }
    }

    /// Returns a `MOVED` reply, if the task has a key and the leader's client address is known.
    fn moved(&self, leader: ReplicaId) -> Option<Reply> {
        let slot = match &self.request.task {
            _ if self.request.is_batch || self.client.placement.is_range(self.request.group) => {
                return None;
            }
            Task::Command(command) => command.borrowed().keys().map(slots::slot).min()?,
            Task::Transaction(transaction) => transaction.keys().map(slots::slot).min()?,
            Task::Versions(keys) => slots::slot(keys.first()?),
            // The other tasks are always forwarded.
            _ => return None,
        };
        self.client.placement.moved(slot, leader)
    }

    /// Assigns a request id to the write, opening a session if necessary. Returns whether it
    /// succeeded.
    async fn assign_request_id(&mut self, deadline: &Deadline) -> bool {
        let group = self.request.group;
        self.request.request_id =
            self.client.client_sessions.borrow_mut().get_mut(group).next_request_id();
        if self.request.request_id.is_some() {
            return true;
        }
        if self.client.client_sessions.borrow_mut().get_mut(group).is_opening {
            runtime::sleep(SESSION_PAUSE).await;
            return false;
        }
        let opening = OpeningGuard::begin(&self.client, group);
        let task = Task::OpenSession { nonce: runtime::random_u64() };
        let request = Request::new(group, task);
        let opened = Box::pin(GroupCall::new(&self.client, request, false).run());
        let opened = self.timeouts().wait(*deadline, || self.outlook(), opened).await;
        opening.finish();
        if let Some(Reply::Integer(id)) = opened {
            let mut client_sessions = self.client.client_sessions.borrow_mut();
            let client_session = client_sessions.get_mut(group);
            client_session.session = Some(id as u64);
            self.request.request_id = client_session.next_request_id();
        }
        self.request.request_id.is_some()
    }

    /// Releases the request id, which will not be sent again.
    fn release_request_id(&mut self) {
        if let Some(request_id) = self.request.request_id.take() {
            self.client
                .client_sessions
                .borrow_mut()
                .get_mut(self.request.group)
                .complete(request_id);
        }
    }

    /// Handles a session that the group no longer knows. Returns "outcome unknown" if the write may
    /// have been applied, or `None` if it can be retried in a new session.
    fn handle_unknown_session(&mut self) -> Option<Reply> {
        let session = self.request.request_id?.session;
        self.release_request_id();
        self.client.client_sessions.borrow_mut().get_mut(self.request.group).forget(session);
        self.may_be_logged.then(|| timed_out(true))
    }

    /// Buffers a reply until the earlier reads have finished, unless the read is retried.
    fn buffer_reply(&mut self, reply: Reply) {
        if !self.position.retries_early() && self.may_keep(&reply) {
            self.pending_attempt = Some((Attempt::Answered(reply), ReadVersions::NotNeeded));
        }
    }

    /// Returns whether there is memory to buffer a reply. If not, the next attempt waits for the earlier reads.
    ///
    /// The gateway has counted only its estimate, which is too low if the local replica was behind.
    fn may_keep(&mut self, reply: &Reply) -> bool {
        let size = saved_replies::size_of(reply);
        let is_forced = buggify_sometimes(BuggifyPoint::AnswerLost, "reply-dropped");
        if self.is_write || size < DROPPED_REPLY_SIZE_MIN && !is_forced {
            return true;
        }

        self.kept_reply = None;
        self.kept_reply = self.client.context.work_memory().keep_reply(size).filter(|_| !is_forced);
        self.has_dropped_reply = self.kept_reply.is_none();
        !self.has_dropped_reply
    }
}

impl ShardCall for GroupCall {
    type Target = ReplicaId;

    fn timeouts(&self) -> &Timeouts {
        self.client.context.timeouts()
    }

    fn outlook(&self) -> Outlook {
        self.position.outlook(&self.client.placement)
    }

    fn has_reply(&self) -> bool {
        matches!(self.pending_attempt, Some((Attempt::Answered(_), _)))
    }

    /// Tries as the leader, and then as a follower if the client allows that.
    async fn try_local(&mut self, deadline: &Deadline) -> Option<Next> {
        if std::mem::take(&mut self.has_dropped_reply) || self.has_reply() {
            if let Some(earlier) = self.position.wait_for_earlier_reads() {
                let _woken = earlier.await;
            }
        } else if self.client.placement.is_dropped(self.request.group) {
            return Some(Next::Reply(keyspace_dropped(self.may_be_applied())));
        }
        if 0 < self.attempt_count && self.position.is_given_up() {
            return Some(Next::Reply(timed_out(self.may_be_applied())));
        } else if 0 < self.attempt_count && self.position.has_earlier_write() {
            return Some(Next::RetryAfterPause);
        }
        let needs_id = self.is_write && self.request.request_id.is_none();
        if needs_id && !Box::pin(self.assign_request_id(deadline)).await {
            return Some(Next::RetryAtOnce);
        }
        match self.lead(deadline).await {
            Ok(reply) => return Some(self.settle(ForwardResult::Reply(reply))),
            Err(Unserved::NotLeader(leader)) => self.leader_hint = leader.or(self.leader_hint),
            Err(other) => return Some(self.settle(ForwardResult::Unserved(other))),
        }
        if self.position.has_earlier_write() {
            return Some(Next::RetryAfterPause);
        }
        let reply = self.follower_read().await?;
        Some(self.settle(ForwardResult::Reply(reply)))
    }

    fn route(&mut self) -> Result<ReplicaId, Next> {
        let known = self.leader_hint.take();
        let leader = self.forward_target(known).ok_or(Next::RetryAfterPause)?;
        // `MOVED` tells the client that nothing was done, so a write that may be in a log is
        // forwarded under its request id instead. Nor is the client redirected if the target is a
        // guess or this node has become the leader: the target would redirect it back.
        let may_bounce_back =
            known.is_none() || self.client.groups.get(self.request.group).is_leader();
        if self.client.context.config().mode == ClusterMode::Redirect
            && !self.position.caller.as_ref().is_some_and(|caller| caller.order.never_redirects())
            && !self.may_be_applied()
            && !may_bounce_back
            && let Some(moved) = self.moved(leader)
        {
            return Err(self.settle(ForwardResult::Reply(moved)));
        }
        Ok(leader)
    }

    async fn forward(&mut self, leader: ReplicaId, deadline: &Deadline) -> Next {
        // The node itself changes the placement map after a failover, which is no client's command.
        if self.request.group != PLACEMENT_GROUP {
            self.client.forwarded.update(|count| count + self.request.command_count());
        }

        self.position.restart_interval(); // The local attempt may have taken a while to fail.
        let forwarded = {
            let sending = self.client.forwarder.forward_in_order(leader, &self.request, u64::MAX);
            self.timeouts().wait(*deadline, || self.outlook(), pin!(sending)).await
        };

        let answer = match forwarded.unwrap_or((ForwardResult::Lost, false)) {
            (ForwardResult::Reply(_), _)
                if buggify_sometimes(BuggifyPoint::AnswerLost, "answer-lost") =>
            {
                ForwardResult::Lost
            }
            (answer, is_late) => {
                let is_delayed =
                    !self.is_write && buggify_sometimes(BuggifyPoint::AnswerLate, "answer-late");
                if is_delayed {
                    runtime::sleep(2 * RETRY_PAUSE).await;
                }
                if is_late || is_delayed {
                    self.position.extend_interval();
                }
                self.position.record_reply_of(leader);
                answer
            }
        };

        let served_by = matches!(answer, ForwardResult::Reply(_)).then_some(leader);
        if served_by.is_some() {
            let now_us = runtime::clock::monotonic_us();
            self.position.callers().for_each(|caller| caller.order.record_remote_reply(now_us));
        }
        self.client.client_sessions.borrow_mut().get_mut(self.request.group).leader = served_by;

        // Only these two replies guarantee that the other node did not log the request.
        let had_no_effect =
            matches!(answer, ForwardResult::Unserved(Unserved::NotLeader(_) | Unserved::NoSession));
        self.may_be_logged |= !had_no_effect;
        self.settle(answer)
    }

    async fn pause(&mut self) {
        if PlantedBug::RepeatedUnderNewNumber.is_planted() {
            self.release_request_id();
        }
        self.position.set_logged(false);
        match self.client.storage.loading().count() {
            0 => runtime::sleep(RETRY_PAUSE).await,
            _ => Box::pin(self.client.groups.wait_for_election(RETRY_PAUSE)).await,
        }

        if let Some(request_id) = &mut self.request.request_id {
            self.client.client_sessions.borrow_mut().get_mut(self.request.group).renew(request_id);
        }
    }

    fn timeout_error(&self) -> Reply {
        let placement = &self.client.placement;
        let context = &self.client.context;
        let is_up = |node: ReplicaId| context.is_self(node) || placement.is_alive(node);
        let are_all_up = placement.map().nodes().iter().all(|it| is_up(it.replica));
        explain_timeout(self.may_be_applied(), are_all_up)
    }
}

/// Like `timed_out`, but suggests overload if nothing was changed and no node is down.
fn explain_timeout(may_be_applied: bool, are_all_up: bool) -> Reply {
    if may_be_applied || !are_all_up {
        return timed_out(may_be_applied);
    }
    ErrorKind::NoLeader.reply(
        "no leader answered in time; nothing was changed: try again. No node is known to be down, \
         so the cluster may be overloaded",
    )
}

/// Returns the timeout error: "outcome unknown" if a write may have been applied, otherwise
/// "nothing was changed".
pub(crate) fn timed_out(may_be_applied: bool) -> Reply {
    if may_be_applied && !PlantedBug::TimeoutReportedAsFailure.is_planted() {
        ErrorKind::Timeout.reply(
            "no quorum answered in time; the outcome is unknown: the write may or may not happen",
        )
    } else {
        ErrorKind::NoLeader.reply("no leader answered in time; nothing was changed: try again")
    }
}

#[cfg(test)]
mod tests;
