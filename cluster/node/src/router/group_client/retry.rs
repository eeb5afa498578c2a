//! One request on its way to whoever leads its group: asked, asked again, and answered within its time.

use evenkeel_wire::error::ErrorKind;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::command::{GONE, Request, Task, Unserved, is_refusal, slots_named};
use crate::config::ClusterMode;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::pipeline::{Caller, Moment, Permit, ReadInterval};
use crate::replication::Attempt;
use crate::router::dispatch::transaction_slot;
use crate::router::group_client::GroupClient;
use crate::router::group_client::client_session::Opening;
use crate::router::local::read_validation::ReadSet;
use crate::transport::Answer;

/// How long to wait before asking again who leads.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Who will hear of a new leader asks others after so many tries nevertheless.
const HEARS_WITHIN: usize = 8;

/// How long to wait for a session that somebody else is opening.
const SESSION_PAUSE: Duration = Duration::from_millis(2);

/// A request that is being served, and what has become of it so far.
///
/// However it ends, with an answer, out of time or dropped because its client went away, its write's
/// number counts as answered from then on: otherwise every replica would keep the reply to it, and to
/// every later write of the session, for somebody who never asks.
pub(crate) struct RetryLoop {
    client: Rc<GroupClient>,
    request: Request,
    /// It needs a session.
    writes: bool,
    /// The try that was made before there was time to wait.
    first: Option<(Attempt, ReadSet)>,
    /// Somebody may have put it into a log, with its present stamp: its outcome may be unknown.
    tried: bool,
    /// Who was last said to lead.
    hint: Option<ReplicaId>,
    tries: u32,
    /// When it was looked up last, among the reads of its connection.
    span: ReadInterval,
    /// It has been asked again before those ahead of it had ended.
    was_hasty: bool,
    /// Its place among its connection's commands, if it has one of its own.
    pub(crate) turn: Option<Permit>,
    /// Whose it is; nobody's: this node's own.
    caller: Option<Caller>,
}

impl Drop for RetryLoop {
    fn drop(&mut self) {
        if !planted(Bug::GoneClientAwaited) {
            self.answered();
        }
    }
}

impl RetryLoop {
    pub(crate) fn new(client: &Rc<GroupClient>, mut request: Request, writes: bool) -> RetryLoop {
        let mut client_sessions = client.client_sessions.borrow_mut();
        let client_session = &mut client_sessions[request.group as usize];
        if writes {
            request.stamp = client_session.stamp();
        }
        let hint = client_session.leader;
        let (client, span) = (Rc::clone(client), ReadInterval::at(request.group, 0));
        RetryLoop {
            client,
            request,
            writes,
            first: None,
            tried: false,
            hint,
            tries: 0,
            span,
            was_hasty: false,
            turn: None,
            caller: None,
        }
    }

    /// The same, for a connection.
    pub(crate) fn of(mut self, caller: Caller) -> RetryLoop {
        self.caller = Some(caller);
        self
    }

    /// The first try, without waiting. `None`: `run` goes on from it.
    pub(crate) fn try_now(&mut self) -> Option<Reply> {
        if self.writes && self.request.stamp.is_none() {
            return None;
        }
        match self.attempt() {
            Attempt::Answered(reply) if self.writes || !self.has_reads_before() => {
                self.answered();
                Some(reply)
            }
            attempt => {
                self.note_place(matches!(attempt, Attempt::Proposed { is_final: true, .. }));
                let read_set = self.client.local.read_set(&self.request, &attempt);
                self.first = Some((attempt, read_set));
                None
            }
        }
    }

    /// One try at this node.
    fn attempt(&mut self) -> Attempt {
        self.note_asked();
        self.request.is_behind = self.writes && self.is_behind();
        self.client.local.attempt(&self.request)
    }

    /// Whether the log of this node has it now: those behind it on its connection want to know.
    fn note_place(&self, is_logged: bool) {
        if let Some(turn) = &self.turn {
            turn.set_logged(is_logged);
        }
    }

    fn now(&self) -> Moment {
        self.caller.as_ref().map_or(0, |caller| caller.order.now())
    }

    /// It is about to be answered from what is there now.
    fn note_asked(&mut self) {
        self.span = ReadInterval::at(self.request.group, self.now());
    }

    /// Its answer is of any moment from its asking until now.
    fn note_late(&mut self) {
        self.span.last = self.now();
        if planted(Bug::LateTakenForNew) {
            self.span.first = self.span.last;
        }
    }

    /// Whether earlier reads of its connection are still under way.
    fn has_reads_before(&self) -> bool {
        self.turn.as_ref().is_some_and(Permit::has_reads_before)
    }

    /// Comes when they have ended, or one of them is asked again.
    fn reads_before(&self) -> Option<oneshot::Receiver<()>> {
        self.turn.as_ref().and_then(Permit::reads_before)
    }

    /// Whether the answer may be told, now that earlier reads have ended: see `Permit::ends_in_order`.
    fn ends_in_order(&self) -> bool {
        // Of a part, the whole sees to that.
        if let Some(parts) = self.caller.as_ref().and_then(|caller| caller.parts.as_ref()) {
            let groups = match &self.request.task {
                Task::Range { groups, .. } => groups.as_slice(),
                _ => &[self.request.group],
            };
            parts
                .borrow_mut()
                .extend(groups.iter().map(|&group| ReadInterval { group, ..self.span }));
        }
        self.writes || self.turn.as_ref().is_none_or(|turn| turn.ends_in_order(self.span))
    }

    /// Keeps an answer until earlier reads have ended, unless it is known that it will not do then. That only once: else
    /// each read of a long pipeline might have all behind it asked again.
    fn keep_answer(&mut self, reply: Reply) {
        let is_overtaken = |turn: &Permit| turn.is_overtaken(self.span);
        if !self.was_hasty && self.turn.as_ref().is_some_and(is_overtaken) {
            self.was_hasty = true;
        } else {
            self.first = Some((Attempt::Answered(reply), ReadSet::Enough));
        }
    }

    /// Whether a try could overtake an earlier write of the same connection, which is still to be repeated.
    fn is_behind(&self) -> bool {
        self.turn.as_ref().is_some_and(Permit::is_behind)
    }

    /// Gets the request answered by whoever leads its group, within the request's time.
    #[expect(
        clippy::manual_async_fn,
        reason = "an async function keeps its argument beside what it makes of it: the errand twice"
    )]
    pub(crate) fn run(mut self) -> impl Future<Output = Reply> {
        async move {
            let limit = self.client.context.config().request_timeout.as_micros() as u64;
            let now = runtime::clock::monotonic_us();
            let group = self.request.group;
            let deadline = limit
                + self.caller.as_ref().map_or(now, |caller| caller.timeout_start_us(group, now));
            let reply = loop {
                let has_answer = matches!(self.first, Some((Attempt::Answered(_), _)));
                if has_answer && let Some(earlier) = self.reads_before() {
                    let _ended = earlier.await;
                }
                let now = runtime::clock::monotonic_us();
                if deadline <= now && !has_answer {
                    self.caller.iter().for_each(|caller| caller.order.give_up(group, now));
                    break timed_out(self.writes && self.tried);
                }
                if 0 < self.tries && self.is_behind() {
                    runtime::sleep(RETRY_PAUSE).await;
                    continue;
                }
                if self.writes
                    && self.request.stamp.is_none()
                    && !Box::pin(self.number(deadline)).await
                {
                    continue;
                }
                let tried = self.tried;
                match self.try_once(deadline).await {
                    // It says that nothing was done now; what an earlier try did, nobody knows.
                    Answer::Reply(reply) if tried && is_refusal(&reply) => break timed_out(true),
                    Answer::Reply(reply) if self.has_reads_before() => {
                        self.keep_answer(reply);
                        continue;
                    }
                    Answer::Reply(reply) if self.ends_in_order() => break reply,
                    Answer::Reply(_) => continue,
                    Answer::Unserved(Unserved::Leader(leader)) => self.hint = leader,
                    Answer::Unserved(Unserved::Gone) => break Reply::error(GONE),
                    Answer::Unserved(Unserved::Busy | Unserved::Damaged | Unserved::Unsure)
                    | Answer::Lost => {
                        self.hint = None;
                    }
                    Answer::Unserved(Unserved::NoSession) => {
                        if let Some(reply) = self.session_gone() {
                            break reply;
                        }
                    }
                }
                if planted(Bug::RepeatedUnderNewNumber) {
                    self.answered();
                }
                self.note_place(false);
                match self.client.storage.loading().count() {
                    0 => runtime::sleep(RETRY_PAUSE).await,
                    _ => Box::pin(self.client.groups.wait_for_election(RETRY_PAUSE)).await,
                }
            };
            self.answered();
            reply
        }
    }

    /// Nobody will ask for the request again under the number that it has.
    fn answered(&mut self) {
        if let Some(stamp) = self.request.stamp.take() {
            self.client.client_sessions.borrow_mut()[self.request.group as usize].answered(stamp);
        }
    }

    /// Here if this node leads, else wherever the leader is thought to be.
    async fn try_once(&mut self, deadline: u64) -> Answer {
        self.tries += 1;
        self.request.is_copy = self.writes && self.tried;
        let (attempt, read_set) = self.first.take().unwrap_or_else(|| {
            let attempt = self.attempt();
            let read_set = self.client.local.read_set(&self.request, &attempt);
            (attempt, read_set)
        });
        // From here on, with this stamp, somebody may have put it into a log.
        let proposed = matches!(attempt, Attempt::Proposed { .. });
        if matches!(attempt, Attempt::Proposed { is_final: true, .. }) {
            self.note_place(true);
        }
        let leader = match self.lead_within(attempt, deadline).await {
            Ok(reply) => {
                if !self.writes && self.client.local.has_changed_since(&self.request, &read_set) {
                    // What has not been through the log was looked up this very moment. But a quorum vouches for when it
                    // was asked: the next leader may have told this connection more since.
                    if proposed || self.has_heard() { self.note_late() } else { self.note_asked() }
                }
                return Answer::Reply(reply);
            }
            Err(Unserved::Leader(leader)) => leader.or(self.hint),
            // Nothing was put into a log.
            Err(unserved @ (Unserved::NoSession | Unserved::Busy)) if !self.tried && !proposed => {
                return Answer::Unserved(unserved);
            }
            Err(other) => {
                self.tried = true;
                return Answer::Unserved(other);
            }
        };
        self.tried |= proposed;
        if self.is_behind() {
            return Answer::Unserved(Unserved::Leader(leader));
        }
        if let Some(reply) = self.read_here(deadline).await {
            return Answer::Reply(reply);
        }
        let is_guess = leader.is_none();
        let Some(leader) = self.whom_to_ask(leader) else {
            return Answer::Unserved(Unserved::Leader(None));
        };
        // To a client `MOVED` says that nothing was done. What may be in a log is repeated under its number. And
        // whoever is only thought to lead, or will soon, would send the client back.
        let may_be_done = self.writes && self.tried;
        let may_be_wrong = is_guess || self.client.groups.get(self.request.group).is_leader();
        if self.client.context.config().mode == ClusterMode::Redirect
            && !may_be_done
            && !may_be_wrong
            && let Some(moved) = self.moved(leader)
        {
            return Answer::Reply(moved);
        }
        self.ask(leader, deadline).await
    }

    /// Another node, which is thought to lead.
    async fn ask(&mut self, leader: ReplicaId, deadline: u64) -> Answer {
        count(&self.client.forwarded);
        self.note_asked(); // This node may have taken its time to find out that it cannot answer.
        let forwarded = self.client.forwarder.forward_in_order(leader, &self.request, deadline);
        let answer = match forwarded.await {
            (Answer::Reply(_), _) if buggify_sometimes(BuggifyPoint::AnswerLost) => Answer::Lost,
            (answer, is_late) => {
                let dawdles = !self.writes && buggify_sometimes(BuggifyPoint::AnswerLate);
                if dawdles {
                    runtime::sleep(2 * RETRY_PAUSE).await;
                }
                if is_late || dawdles {
                    self.note_late();
                }
                self.span.answered = Some((leader, self.now()));
                answer
            }
        };
        let led = matches!(answer, Answer::Reply(_)).then_some(leader);
        if let (Some(caller), Some(_)) = (&self.caller, led) {
            caller.order.hear();
        }
        self.client.client_sessions.borrow_mut()[self.request.group as usize].leader = led;
        // Whoever says that it does not lead, or does not know the session, has done nothing.
        let untouched =
            matches!(answer, Answer::Unserved(Unserved::Leader(_) | Unserved::NoSession));
        self.tried |= !untouched;
        answer
    }

    /// This node's own answer as a replica, if its client takes that and nothing is in the way.
    async fn read_here(&mut self, deadline: u64) -> Option<Reply> {
        let caller = self.caller.as_mut()?;
        // Once: if it comes to nothing, the leader is asked from then on.
        // Nor behind reads that a leader has answered: it would have to be asked there all the same.
        if !std::mem::take(&mut caller.reads_replicas)
            || caller.order.has_remote_reads(self.request.group)
        {
            return None;
        }
        let last_remote_reply_us = caller.order.last_remote_reply_us();
        self.note_asked(); // This node may have led until now, and have taken its time.
        let read_set = self.client.local.look(&self.request);
        let reading = self.client.follower_reads.read_as_replica(
            &self.request,
            last_remote_reply_us,
            deadline,
        );
        let reply = Box::pin(reading).await?; // On the heap: every request that waits would be as large.
        if self.client.local.has_changed_since(&self.request, &read_set) {
            // It is behind all that this replica has told, but may be older than what a leader has told meanwhile.
            let has_heard = self.has_heard() && !planted(Bug::CaughtUpTakenForNew);
            if has_heard { self.note_late() } else { self.note_asked() }
        }
        Some(reply)
    }

    /// Whether a leader elsewhere has answered this connection since this was asked.
    fn has_heard(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.order.has_remote_reply_since(self.span.first))
    }

    /// Whoever is said to lead; if nobody is, somebody who should know.
    fn whom_to_ask(&self, leader: Option<ReplicaId>) -> Option<ReplicaId> {
        let (group, tries) = (self.request.group, self.tries as usize);
        match leader {
            Some(leader) => Some(leader).filter(|leader| !self.client.context.is_self(*leader)),
            None if !self.client.learns_of_leader(group) => {
                self.client.placement.node_to_ask(group, tries)
            }
            // The map may promise this node a vote for which it has to learn first, and nobody teaches it yet.
            None if tries.is_multiple_of(HEARS_WITHIN) => {
                self.client.placement.node_to_ask(group, tries / HEARS_WITHIN)
            }
            None => None,
        }
    }

    async fn lead_within(&self, attempt: Attempt, deadline: u64) -> Result<Reply, Unserved> {
        let left = deadline.saturating_sub(runtime::clock::monotonic_us());
        let led = pin!(self.client.local.lead(&self.request, attempt));
        match runtime::timeout(Duration::from_micros(left), led).await {
            Ok(result) => result,
            Err(_) => Err(Unserved::Unsure),
        }
    }

    /// The group has forgotten the session. `Some`: the client must hear that nobody knows.
    fn session_gone(&mut self) -> Option<Reply> {
        let session = self.request.stamp?.session;
        self.answered();
        self.client.client_sessions.borrow_mut()[self.request.group as usize].forget(session);
        self.tried.then(|| timed_out(true))
    }

    /// Numbers the write, opening a session first if there is none. Whether it has a number now.
    async fn number(&mut self, deadline: u64) -> bool {
        let group = self.request.group;
        self.request.stamp = self.client.client_sessions.borrow_mut()[group as usize].stamp();
        if self.request.stamp.is_some() {
            return true;
        }
        if self.client.client_sessions.borrow()[group as usize].opening {
            runtime::sleep(SESSION_PAUSE).await;
            return false;
        }
        let opening = Opening::begin(&self.client, group);
        let task = Task::OpenSession { nonce: runtime::random_u64() };
        let request = Request::new(group, task);
        let left = deadline.saturating_sub(runtime::clock::monotonic_us());
        let opened = Box::pin(RetryLoop::new(&self.client, request, false).run());
        let opened = runtime::timeout(Duration::from_micros(left), opened).await;
        opening.answered();
        if let Ok(Reply::Integer(id)) = opened {
            let mut client_sessions = self.client.client_sessions.borrow_mut();
            let client_session = &mut client_sessions[group as usize];
            client_session.session = Some(id as u64);
            self.request.stamp = client_session.stamp();
        }
        self.request.stamp.is_some()
    }

    /// `MOVED`, if the leader is a member whose client address is known.
    fn moved(&self, leader: ReplicaId) -> Option<Reply> {
        let slot = match &self.request.task {
            Task::Command(owned) => {
                let arguments = owned.arguments();
                let command = evenkeel_wire::command::parse(&arguments).ok()?;
                *slots_named(&command).first()?
            }
            Task::Transaction { commands, watches } => {
                let slot = transaction_slot(commands, watches).ok()?;
                slot?
            }
            Task::Versions(keys) => slots::slot(keys.first()?),
            // The node that was asked sees to it.
            Task::Flush { .. }
            | Task::Range { .. }
            | Task::OpenSession { .. }
            | Task::Place(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::Progress
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => return None,
        };
        let address = self.client.placement.client_address(leader)?;
        // No brackets around IPv6: clients cut at the last colon.
        Some(ErrorKind::Moved.reply(format_args!("{slot} {}:{}", address.ip(), address.port())))
    }
}

pub(crate) fn timed_out(maybe_done: bool) -> Reply {
    if maybe_done && !planted(Bug::TimeoutReportedAsFailure) {
        ErrorKind::Timeout.reply(
            "no quorum answered in time; the outcome is unknown: the write may or may not happen",
        )
    } else {
        ErrorKind::NoLeader.reply("no leader answered in time; nothing was changed: try again")
    }
}

#[cfg(test)]
mod tests;
