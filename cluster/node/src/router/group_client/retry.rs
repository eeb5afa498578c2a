//! The retry loop of one request: tries this node, forwards to the presumed leader, and repeats
//! until there is a reply or the request times out.
//!
//! **Invariant.** Once a write may be in a log, every retry uses the same request id, so the write
//! is applied at most once. From then on the client gets the write's reply or "outcome unknown",
//! never an error that says nothing was changed.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

pub(super) use self::position::Member;
use self::position::Position;
use crate::api::{Execution, PendingReply};
use crate::command::Statement;
use crate::config::ClusterMode;
use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::diagnostics::bugs::{Bug, planted};

use crate::encoding::reply;
use crate::long_work;
use crate::pipeline::Caller;
use crate::replication::{Attempt, ProposalResult};
use crate::router::group_client::GroupClient;
use crate::router::group_client::client_session::OpeningGuard;
use crate::router::local::read_validation::ReadSet;
use crate::state_machine::Outcome;
use crate::task::step::conflict;
use crate::task::{Request, Task, Unserved, is_capacity_error, value_lost};
use crate::transport::ForwardResult;

mod cold_get;
mod position;

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A voter that knows no leader normally waits to learn of one, but asks another node once in this
/// many attempts.
const LEADER_PROBE_INTERVAL: usize = 8;

/// Pause while another request is opening the session.
const SESSION_PAUSE: Duration = Duration::from_millis(2);

/// A request in progress, with its retry state.
///
/// The request id of a write is released however the loop ends: with a reply, by timeout, or by
/// being dropped when the client disconnects. Otherwise every replica would keep the reply to this
/// write, and to all later writes of the session, for a retry that never comes.
pub(crate) struct RetryLoop {
    client: Rc<GroupClient>,
    request: Request,
    /// The request is a write, which needs a request id.
    is_write: bool,
    /// An attempt for the next iteration to continue from: the one made by `try_now`, or a reply
    /// that waits for earlier reads.
    pending_attempt: Option<(Attempt, ReadSet)>,
    /// An earlier attempt may have reached a log under the current request id, so the outcome may
    /// be unknown.
    may_be_logged: bool,
    /// The most recently reported leader.
    leader_hint: Option<ReplicaId>,
    attempt_count: u32,
    /// The last local attempt was stopped by `long_work`.
    awaits_turn: bool,
    is_extended: bool,
    pub(crate) position: Position,
}

impl Drop for RetryLoop {
    fn drop(&mut self) {
        if !planted(Bug::AbandonedWriteStaysInFlight) {
            self.release_request_id();
        }
    }
}

impl RetryLoop {
    /// Creates the loop. A write gets its request id here if a session is open.
    pub(crate) fn new(client: &Rc<GroupClient>, mut request: Request, is_write: bool) -> RetryLoop {
        let mut client_sessions = client.client_sessions.borrow_mut();
        let client_session = client_sessions.get_mut(request.group);
        if is_write {
            request.request_id = client_session.next_request_id();
        }
        let leader_hint = client_session.leader.filter(|it| client.placement.is_alive(*it));
        let (client, position) = (Rc::clone(client), Position::new(request.group));
        RetryLoop {
            client,
            request,
            is_write,
            pending_attempt: None,
            may_be_logged: false,
            leader_hint,
            attempt_count: 0,
            awaits_turn: false,
            is_extended: false,
            position,
        }
    }

    /// Associates the request with a client connection.
    pub(crate) fn with_caller(mut self, caller: Caller) -> RetryLoop {
        self.position.caller = Some(caller);
        if let Some(needed) = self.quiet_needed() {
            let quiet = 2 * (needed + self.client.context.config().request_timeout);
            self.request.quiet_ms = quiet.as_millis().try_into().unwrap_or(u32::MAX);
        }
        self
    }

    /// Returns for how long the shard must have been quiet by now; see `Caller::quiet_since_us`.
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
        Execution::Pending(match self.is_write && self.has_proposal() {
            true => Box::pin(async move { self.await_proposal().await }),
            false
                if let cold = self.begin_cold_get()
                    && (cold.is_some() || self.has_reply() && self.key_of_get().is_some()) =>
            {
                Box::pin(async move { self.finish_read(cold).await })
            }
            false => Box::pin(self.run()),
        })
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
        if let Some((Attempt::Proposed { result, .. }, _)) = &mut self.pending_attempt
            && let Ok(received) = self.client.deadlines.timeout_at(deadline, &mut *result).await
        {
            if let Ok(ProposalResult::Applied(Outcome::Applied(bytes))) = &received {
                self.release_request_id();
                return reply::decode(bytes);
            }
            let sender;
            (sender, *result) = oneshot::channel();
            let _is_open = sender.send(received.unwrap_or(ProposalResult::Unknown));
        }
        Box::pin(self.retry_until(deadline)).await
    }

    fn has_reply(&self) -> bool {
        matches!(self.pending_attempt, Some((Attempt::Answered(_), _)))
    }

    fn has_proposal(&self) -> bool {
        matches!(self.pending_attempt, Some((Attempt::Proposed { .. }, _)))
    }

    fn may_be_applied(&self) -> bool {
        self.is_write && (self.may_be_logged || self.has_proposal())
    }

    fn deadline(&self) -> u64 {
        let (now, group) = (runtime::clock::monotonic_us(), self.request.group);
        let start = self.position.caller.as_ref().map_or(now, |it| it.timeout_start_us(group, now));
        start + self.client.context.config().request_timeout.as_micros() as u64
    }

    /// Gives a request one more timeout if long work, perhaps its own, has used up the first.
    fn extend(&mut self, deadline: &mut u64, now: u64) -> bool {
        let is_due = !self.is_extended && self.client.forwarder.was_busy_lately();
        if is_due {
            (*deadline, self.is_extended) =
                (now + self.client.context.config().request_timeout.as_micros() as u64, true);
        }
        is_due
    }

    /// Retries until the request has a reply or `request_timeout` has passed.
    pub(crate) fn run(self) -> impl Future<Output = Reply> {
        let deadline = self.deadline();
        self.run_until(deadline)
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn would store `self` twice in its future, as argument and as local"
    )]
    pub(crate) fn run_until(mut self, deadline: u64) -> impl Future<Output = Reply> {
        async move { self.retry_until(deadline).await }
    }

    async fn retry_until(&mut self, mut deadline: u64) -> Reply {
        let group = self.request.group;
        let reply = loop {
            let has_reply = self.has_reply();
            if has_reply && let Some(earlier) = self.position.wait_for_earlier_reads() {
                let _woken = earlier.await;
            }
            let now = runtime::clock::monotonic_us();
            if deadline <= now && !has_reply && !self.extend(&mut deadline, now) {
                self.position.record_timeout(now);
                break self.timeout_error();
            }
            if !has_reply && self.client.placement.is_dropped(group) {
                break keyspace_dropped(self.may_be_applied());
            }
            if 0 < self.attempt_count && self.position.has_earlier_write() {
                runtime::sleep(RETRY_PAUSE).await;
                continue;
            }
            if self.is_write
                && self.request.request_id.is_none()
                && !Box::pin(self.assign_request_id(deadline)).await
            {
                continue;
            }
            let may_be_logged = self.may_be_logged;
            match self.try_once(&mut deadline).await {
                // This attempt was rejected, but an earlier one may have taken effect.
                ForwardResult::Reply(reply) if may_be_logged && is_capacity_error(&reply) => {
                    break timed_out(true);
                }
                ForwardResult::Reply(reply) if self.position.has_earlier_reads() => {
                    self.buffer_reply(reply);
                    continue;
                }
                ForwardResult::Reply(reply)
                    if self.position.finish_read(&self.request.task, self.is_write) =>
                {
                    break reply;
                }
                ForwardResult::Reply(_) => continue,
                ForwardResult::Unserved(Unserved::NotLeader(leader)) => self.leader_hint = leader,
                ForwardResult::Unserved(Unserved::ValueLost) => break value_lost().into(),
                ForwardResult::Unserved(
                    Unserved::Busy | Unserved::Damaged | Unserved::OutcomeUnknown,
                )
                | ForwardResult::Lost => {
                    self.leader_hint = None;
                }
                ForwardResult::Unserved(Unserved::NoSession) => {
                    if let Some(reply) = self.handle_unknown_session() {
                        break reply;
                    }
                }
            }
            if planted(Bug::RepeatedUnderNewNumber) {
                self.release_request_id();
            }
            self.position.set_logged(false);
            match self.client.storage.loading().count() {
                0 => runtime::sleep(RETRY_PAUSE).await,
                _ => Box::pin(self.client.groups.wait_for_election(RETRY_PAUSE)).await,
            }
        };
        self.release_request_id();
        if self.has_outlasted_quiet() && !reply.is_error() { conflict() } else { reply }
    }

    /// Makes one full attempt: as the leader, as a follower if the client allows it, or by
    /// redirecting or forwarding to the presumed leader.
    async fn try_once(&mut self, deadline: &mut u64) -> ForwardResult {
        self.attempt_count += 1;
        self.request.is_retry = self.is_write && self.may_be_logged;
        let (attempt, read_set) = self.attempt_in_turn(deadline).await;
        let deadline = *deadline;
        // A proposal may be committed under this request id even if the attempt fails.
        let proposed = matches!(attempt, Attempt::Proposed { .. });
        if matches!(attempt, Attempt::Proposed { is_final: true, .. }) {
            self.position.set_logged(true);
        }
        let leader = match self.complete_local_attempt(attempt, deadline).await {
            Ok(reply) => {
                if !self.is_write && self.client.local.has_changed_since(&self.request, &read_set) {
                    // The keys may have changed while the read waited. If it did not go through the
                    // log, it was looked up just now. However, a quorum confirms leadership only as
                    // of the time of asking, so if a remote leader has replied to this connection
                    // since, this reply may be the older one.
                    if proposed || self.position.has_remote_reply() {
                        self.position.extend_interval()
                    } else {
                        self.position.restart_interval()
                    }
                }
                return ForwardResult::Reply(reply);
            }
            Err(Unserved::NotLeader(leader)) => leader.or(self.leader_hint),
            // No attempt has reached a log.
            Err(unserved @ (Unserved::NoSession | Unserved::Busy))
                if !self.may_be_logged && !proposed =>
            {
                return ForwardResult::Unserved(unserved);
            }
            Err(other) => {
                self.may_be_logged = true;
                return ForwardResult::Unserved(other);
            }
        };
        self.may_be_logged |= proposed;
        if self.position.has_earlier_write() {
            return ForwardResult::Unserved(Unserved::NotLeader(leader));
        }
        if let Some(reply) = self.follower_read(deadline).await {
            return ForwardResult::Reply(reply);
        }
        let is_guess = leader.is_none();
        let Some(leader) = self.forward_target(leader) else {
            return ForwardResult::Unserved(Unserved::NotLeader(None));
        };
        // `MOVED` tells the client that nothing was done, so a write that may be in a log is
        // forwarded under its request id instead. Nor is the client redirected if the target is a
        // guess or this node has become the leader: the target would redirect it back.
        let may_be_applied = self.is_write && self.may_be_logged;
        let may_bounce_back = is_guess || self.client.groups.get(self.request.group).is_leader();
        if self.client.context.config().mode == ClusterMode::Redirect
            && !self.position.caller.as_ref().is_some_and(|caller| caller.order.never_redirects())
            && !may_be_applied
            && !may_bounce_back
            && let Some(moved) = self.moved(leader)
        {
            return ForwardResult::Reply(moved);
        }
        self.forward(leader, deadline).await
    }

    /// Makes one attempt on this node, without waiting.
    fn attempt(&mut self) -> Attempt {
        self.position.restart_interval();
        self.request.has_earlier_write = self.is_write && self.position.has_earlier_write();
        let stop_count = self.client.context.long_work().stop_count();
        let attempt = self.client.local.attempt(&self.request);
        self.awaits_turn = stop_count != self.client.context.long_work().stop_count();
        attempt
    }

    /// Returns the pending attempt or a new one. A long request first waits for its turn.
    async fn attempt_in_turn(&mut self, deadline: &mut u64) -> (Attempt, ReadSet) {
        loop {
            let turn = match self.pending_attempt.take().unwrap_or_else(|| {
                let attempt = self.attempt();
                let read_set = self.client.local.read_set(&self.request, &attempt);
                (attempt, read_set)
            }) {
                (Attempt::AwaitingBarrier(turn), _) if self.awaits_turn => turn,
                other => return other,
            };
            *deadline += long_work::time_until(turn).await;
        }
    }

    /// Completes a local attempt. If the deadline passes first, the outcome is unknown.
    async fn complete_local_attempt(
        &self,
        attempt: Attempt,
        deadline: u64,
    ) -> Result<Reply, Unserved> {
        let attempt_result = pin!(self.client.local.lead(&self.request, attempt));
        match self.client.deadlines.timeout_at(deadline, attempt_result).await {
            Ok(result) => result,
            Err(_) => Err(Unserved::OutcomeUnknown),
        }
    }

    /// Serves a read from the local replica, if the client allows follower reads. Returns `None` if
    /// the leader must serve it.
    async fn follower_read(&mut self, deadline: u64) -> Option<Reply> {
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
        let reading = self.client.follower_reads.try_follower_read(
            &self.request,
            last_remote_reply_us,
            deadline,
        );
        let reply = Box::pin(reading).await?; // Boxed to keep the future of `run` small.
        if self.client.local.has_changed_since(&self.request, &read_set) {
            // The reply is at least as new as all earlier replies of this replica, but may be older
            // than one that a remote leader has sent in the meantime.
            let has_remote_reply =
                self.position.has_remote_reply() && !planted(Bug::ReplicaReplyTreatedAsFresh);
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
        let (group, attempt_count) = (self.request.group, self.attempt_count as usize);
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

    /// Forwards the request to the presumed leader.
    async fn forward(&mut self, leader: ReplicaId, deadline: u64) -> ForwardResult {
        // The node itself changes the placement map after a failover, which is no client's command.
        if self.request.group != PLACEMENT_GROUP {
            self.client.forwarded.update(|count| count + self.request.command_count());
        }
        self.position.restart_interval(); // The local attempt may have taken a while to fail.
        let forwarded = self.client.forwarder.forward_in_order(leader, &self.request, deadline);
        let answer = match forwarded.await {
            (ForwardResult::Reply(_), _) if buggify_sometimes(BuggifyPoint::AnswerLost) => {
                ForwardResult::Lost
            }
            (answer, is_late) => {
                let is_delayed = !self.is_write && buggify_sometimes(BuggifyPoint::AnswerLate);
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
        for caller in self.position.callers().filter(|_| served_by.is_some()) {
            caller.order.record_remote_reply();
        }
        self.client.client_sessions.borrow_mut().get_mut(self.request.group).leader = served_by;
        // Only these two replies guarantee that the other node did not log the request.
        let had_no_effect =
            matches!(answer, ForwardResult::Unserved(Unserved::NotLeader(_) | Unserved::NoSession));
        self.may_be_logged |= !had_no_effect;
        answer
    }

    /// Assigns a request id to the write, opening a session if necessary. Returns whether it
    /// succeeded.
    async fn assign_request_id(&mut self, deadline: u64) -> bool {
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
        let remaining_us = deadline.saturating_sub(runtime::clock::monotonic_us());
        let opened = Box::pin(RetryLoop::new(&self.client, request, false).run());
        let opened = runtime::timeout(Duration::from_micros(remaining_us), opened).await;
        opening.finish();
        if let Ok(Reply::Integer(id)) = opened {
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

    fn timeout_error(&self) -> Reply {
        let (placement, context) = (&self.client.placement, &self.client.context);
        let is_up = |node: ReplicaId| context.is_self(node) || placement.is_alive(node);
        let are_all_up = placement.map().nodes().iter().all(|it| is_up(it.replica));
        explain_timeout(self.may_be_applied(), are_all_up)
    }

    /// Buffers a reply until the earlier reads have finished, unless the read is retried at once.
    fn buffer_reply(&mut self, reply: Reply) {
        if !self.position.retries_early() {
            self.pending_attempt = Some((Attempt::Answered(reply), ReadSet::NotNeeded));
        }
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
    if may_be_applied && !planted(Bug::TimeoutReportedAsFailure) {
        ErrorKind::Timeout.reply(
            "no quorum answered in time; the outcome is unknown: the write may or may not happen",
        )
    } else {
        ErrorKind::NoLeader.reply("no leader answered in time; nothing was changed: try again")
    }
}

/// Returns the error for a request whose keyspace was dropped while it ran.
fn keyspace_dropped(may_be_applied: bool) -> Reply {
    let kind = if may_be_applied { ErrorKind::Incomplete } else { ErrorKind::FailedPrecondition };
    kind.reply("the keyspace was dropped")
}

#[cfg(test)]
mod tests;
