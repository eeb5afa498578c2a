//! One request on its way to whoever leads its group: asked, asked again, and answered within its time.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::bugs::{Bug, planted};
use crate::config::ClusterMode;
use crate::forward::Answer;
use crate::lead::Attempt;
use crate::metrics::count;
use crate::node::Node;
use crate::order::{Caller, Moment, Span, Turn};
use crate::origin::Opening;
use crate::request::{GONE, NotHere, Request, Task};
use crate::requests::slots_named;
use crate::sight::Sight;
use crate::space::is_refusal;
use crate::whims::{Whim, now_and_then};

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
pub(crate) struct Errand {
    node: Rc<Node>,
    request: Request,
    /// It needs a session.
    writes: bool,
    /// The try that was made before there was time to wait.
    first: Option<(Attempt, Sight)>,
    /// Somebody may have put it into a log, with its present stamp: its outcome may be unknown.
    tried: bool,
    /// Who was last said to lead.
    hint: Option<ReplicaId>,
    tries: u32,
    /// When it was looked up last, among the reads of its connection.
    span: Span,
    /// It has been asked again before those ahead of it had ended.
    was_hasty: bool,
    /// Its place among its connection's commands, if it has one of its own.
    pub(crate) turn: Option<Turn>,
    /// Whose it is; nobody's: this node's own.
    caller: Option<Caller>,
}

impl Drop for Errand {
    fn drop(&mut self) {
        if !planted(Bug::GoneClientAwaited) {
            self.answered();
        }
    }
}

impl Errand {
    pub(crate) fn new(node: &Rc<Node>, mut request: Request, writes: bool) -> Errand {
        let mut origins = node.origins.borrow_mut();
        let origin = &mut origins[request.group as usize];
        if writes {
            request.stamp = origin.stamp();
        }
        let hint = origin.leader;
        let (node, span) = (Rc::clone(node), Span::at(request.group, 0));
        Errand {
            node,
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
    pub(crate) fn of(mut self, caller: Caller) -> Errand {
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
                self.note_place(matches!(attempt, Attempt::Proposed { is_sure: true, .. }));
                let sight = self.node.sight(&self.request, &attempt);
                self.first = Some((attempt, sight));
                None
            }
        }
    }

    /// One try at this node.
    fn attempt(&mut self) -> Attempt {
        self.note_asked();
        self.request.is_behind = self.writes && self.is_behind();
        self.node.attempt(&self.request)
    }

    /// Whether the log of this node has it now: those behind it on its connection want to know.
    fn note_place(&self, has_place: bool) {
        if let Some(turn) = &self.turn {
            turn.set_place(has_place);
        }
    }

    fn now(&self) -> Moment {
        self.caller.as_ref().map_or(0, |caller| caller.order.now())
    }

    /// It is about to be answered from what is there now.
    fn note_asked(&mut self) {
        self.span = Span::at(self.request.group, self.now());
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
        self.turn.as_ref().is_some_and(Turn::has_reads_before)
    }

    /// Comes when they have ended, or one of them is asked again.
    fn reads_before(&self) -> Option<oneshot::Receiver<()>> {
        self.turn.as_ref().and_then(Turn::reads_before)
    }

    /// Whether the answer may be told, now that earlier reads have ended: see `Turn::ends_in_order`.
    fn ends_in_order(&self) -> bool {
        // Of a part, the whole sees to that.
        if let Some(parts) = self.caller.as_ref().and_then(|caller| caller.parts.as_ref()) {
            let groups = match &self.request.task {
                Task::Range { groups, .. } => groups.as_slice(),
                _ => &[self.request.group],
            };
            parts.borrow_mut().extend(groups.iter().map(|&group| Span { group, ..self.span }));
        }
        self.writes || self.turn.as_ref().is_none_or(|turn| turn.ends_in_order(self.span))
    }

    /// Keeps an answer until earlier reads have ended, unless it is known that it will not do then. That only once: else
    /// each read of a long pipeline might have all behind it asked again.
    fn keep_answer(&mut self, reply: Reply) {
        let is_overtaken = |turn: &Turn| turn.is_overtaken(self.span);
        if !self.was_hasty && self.turn.as_ref().is_some_and(is_overtaken) {
            self.was_hasty = true;
        } else {
            self.first = Some((Attempt::Answered(reply), Sight::Enough));
        }
    }

    /// Whether a try could overtake an earlier write of the same connection, which is still to be repeated.
    fn is_behind(&self) -> bool {
        self.turn.as_ref().is_some_and(Turn::is_behind)
    }

    /// Gets the request answered by whoever leads its group, within the request's time.
    #[expect(
        clippy::manual_async_fn,
        reason = "an async function keeps its argument beside what it makes of it: the errand twice"
    )]
    pub(crate) fn run(mut self) -> impl Future<Output = Reply> {
        async move {
            let limit = self.node.config.request_timeout.as_micros() as u64;
            let now = runtime::clock::monotonic_us();
            let group = self.request.group;
            let deadline =
                limit + self.caller.as_ref().map_or(now, |caller| caller.begins_us(group, now));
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
                    Answer::NotHere(NotHere::Leader(leader)) => self.hint = leader,
                    Answer::NotHere(NotHere::Gone) => break Reply::error(GONE),
                    Answer::NotHere(NotHere::Busy | NotHere::Damaged | NotHere::Unsure)
                    | Answer::Lost => {
                        self.hint = None;
                    }
                    Answer::NotHere(NotHere::NoSession) => {
                        if let Some(reply) = self.session_gone() {
                            break reply;
                        }
                    }
                }
                if planted(Bug::RepeatedUnderNewNumber) {
                    self.answered();
                }
                self.note_place(false);
                match self.node.sleepers.count() {
                    0 => runtime::sleep(RETRY_PAUSE).await,
                    _ => Box::pin(self.node.sleepers.pause(RETRY_PAUSE)).await,
                }
            };
            self.answered();
            reply
        }
    }

    /// Nobody will ask for the request again under the number that it has.
    fn answered(&mut self) {
        if let Some(stamp) = self.request.stamp.take() {
            self.node.origins.borrow_mut()[self.request.group as usize].answered(stamp);
        }
    }

    /// Here if this node leads, else wherever the leader is thought to be.
    async fn try_once(&mut self, deadline: u64) -> Answer {
        self.tries += 1;
        self.request.is_copy = self.writes && self.tried;
        let (attempt, sight) = self.first.take().unwrap_or_else(|| {
            let attempt = self.attempt();
            let sight = self.node.sight(&self.request, &attempt);
            (attempt, sight)
        });
        // From here on, with this stamp, somebody may have put it into a log.
        let proposed = matches!(attempt, Attempt::Proposed { .. });
        if matches!(attempt, Attempt::Proposed { is_sure: true, .. }) {
            self.note_place(true);
        }
        let leader = match self.lead_within(attempt, deadline).await {
            Ok(reply) => {
                if !self.writes && self.node.is_news(&self.request, &sight) {
                    // What has not been through the log was looked up this very moment. But a quorum vouches for when it
                    // was asked: the next leader may have told this connection more since.
                    if proposed || self.has_heard() { self.note_late() } else { self.note_asked() }
                }
                return Answer::Reply(reply);
            }
            Err(NotHere::Leader(leader)) => leader.or(self.hint),
            // Nothing was put into a log.
            Err(not_here @ (NotHere::NoSession | NotHere::Busy)) if !self.tried && !proposed => {
                return Answer::NotHere(not_here);
            }
            Err(other) => {
                self.tried = true;
                return Answer::NotHere(other);
            }
        };
        self.tried |= proposed;
        if self.is_behind() {
            return Answer::NotHere(NotHere::Leader(leader));
        }
        if let Some(reply) = self.read_here(deadline).await {
            return Answer::Reply(reply);
        }
        let is_guess = leader.is_none();
        let Some(leader) = self.whom_to_ask(leader) else {
            return Answer::NotHere(NotHere::Leader(None));
        };
        // To a client `MOVED` says that nothing was done. What may be in a log is repeated under its number. And
        // whoever is only thought to lead, or will soon, would send the client back.
        let may_be_done = self.writes && self.tried;
        let may_be_wrong =
            is_guess || self.node.groups[self.request.group as usize].borrow().is_leader();
        if self.node.config.mode == ClusterMode::Redirect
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
        count(&self.node.metrics.forwarded);
        self.note_asked(); // This node may have taken its time to find out that it cannot answer.
        let forwarded = self.node.forward_in_order(leader, &self.request, deadline);
        let answer = match forwarded.await {
            (Answer::Reply(_), _) if now_and_then(Whim::AnswerLost) => Answer::Lost,
            (answer, is_late) => {
                let dawdles = !self.writes && now_and_then(Whim::AnswerLate);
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
        self.node.origins.borrow_mut()[self.request.group as usize].leader = led;
        // Whoever says that it does not lead, or does not know the session, has done nothing.
        let untouched = matches!(answer, Answer::NotHere(NotHere::Leader(_) | NotHere::NoSession));
        self.tried |= !untouched;
        answer
    }

    /// This node's own answer as a replica, if its client takes that and nothing is in the way.
    async fn read_here(&mut self, deadline: u64) -> Option<Reply> {
        let caller = self.caller.as_mut()?;
        // Once: if it comes to nothing, the leader is asked from then on.
        // Nor behind reads that a leader has answered: it would have to be asked there all the same.
        if !std::mem::take(&mut caller.reads_replicas)
            || caller.order.reads_elsewhere(self.request.group)
        {
            return None;
        }
        let heard_us = caller.order.heard_us();
        self.note_asked(); // This node may have led until now, and have taken its time.
        let sight = self.node.look(&self.request);
        let reading = self.node.read_as_replica(&self.request, heard_us, deadline);
        let reply = Box::pin(reading).await?; // On the heap: every request that waits would be as large.
        if self.node.is_news(&self.request, &sight) {
            // It is behind all that this replica has told, but may be older than what a leader has told meanwhile.
            let has_heard = self.has_heard() && !planted(Bug::CaughtUpTakenForNew);
            if has_heard { self.note_late() } else { self.note_asked() }
        }
        Some(reply)
    }

    /// Whether a leader elsewhere has answered this connection since this was asked.
    fn has_heard(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.order.has_heard_since(self.span.first))
    }

    /// Whoever is said to lead; if nobody is, somebody who should know.
    fn whom_to_ask(&self, leader: Option<ReplicaId>) -> Option<ReplicaId> {
        let (group, tries) = (self.request.group, self.tries as usize);
        match leader {
            Some(leader) => Some(leader).filter(|leader| !self.node.is_self(*leader)),
            None if !self.node.will_hear(group) => self.node.somebody_of(group, tries),
            // The map may promise this node a vote for which it has to learn first, and nobody teaches it yet.
            None if tries.is_multiple_of(HEARS_WITHIN) => {
                self.node.somebody_of(group, tries / HEARS_WITHIN)
            }
            None => None,
        }
    }

    async fn lead_within(&self, attempt: Attempt, deadline: u64) -> Result<Reply, NotHere> {
        let left = deadline.saturating_sub(runtime::clock::monotonic_us());
        let led = pin!(self.node.lead(&self.request, attempt));
        match runtime::timeout(Duration::from_micros(left), led).await {
            Ok(result) => result,
            Err(_) => Err(NotHere::Unsure),
        }
    }

    /// The group has forgotten the session. `Some`: the client must hear that nobody knows.
    fn session_gone(&mut self) -> Option<Reply> {
        let session = self.request.stamp?.session;
        self.answered();
        self.node.origins.borrow_mut()[self.request.group as usize].forget(session);
        self.tried.then(|| timed_out(true))
    }

    /// Numbers the write, opening a session first if there is none. Whether it has a number now.
    async fn number(&mut self, deadline: u64) -> bool {
        let group = self.request.group;
        self.request.stamp = self.node.origins.borrow_mut()[group as usize].stamp();
        if self.request.stamp.is_some() {
            return true;
        }
        if self.node.origins.borrow()[group as usize].opening {
            runtime::sleep(SESSION_PAUSE).await;
            return false;
        }
        let opening = Opening::begin(&self.node, group);
        let task = Task::OpenSession { nonce: runtime::random_u64() };
        let request = Request::new(group, task);
        let left = deadline.saturating_sub(runtime::clock::monotonic_us());
        let opened = Box::pin(Errand::new(&self.node, request, false).run());
        let opened = runtime::timeout(Duration::from_micros(left), opened).await;
        opening.answered();
        if let Ok(Reply::Integer(id)) = opened {
            let mut origins = self.node.origins.borrow_mut();
            let origin = &mut origins[group as usize];
            origin.session = Some(id as u64);
            self.request.stamp = origin.stamp();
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
                let slot = self.node.transaction_slot(commands, watches).ok()?;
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
        let address = self.node.client_address(leader)?;
        // No brackets around IPv6: clients cut at the last colon.
        Some(Reply::error(format!("MOVED {slot} {}:{}", address.ip(), address.port())))
    }
}

pub(crate) fn timed_out(maybe_done: bool) -> Reply {
    Reply::error(if maybe_done && !planted(Bug::TimeoutReportedAsFailure) {
        "TIMEOUT no quorum answered in time; the outcome is unknown: the write may or may not happen"
    } else {
        "CLUSTERDOWN no leader answered in time; nothing was changed: try again"
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_core::consensus::Configuration;
    use evenkeel_core::placement::MapCommand;
    use evenkeel_engine::disk::memory::MemoryDisk;
    use evenkeel_wire::command::OwnedCommand;

    use super::*;
    use crate::common;
    use crate::group::ReadOutcome;
    use crate::order::Order;

    fn future_size<F>(_: impl FnOnce(Errand) -> F) -> usize {
        size_of::<F>()
    }

    /// Goal: whoever is to have a vote serves clients before anybody has taught him, though none of the future voters
    /// knows who leads. Method: the map of the one node that has no vote gives it the only one.
    #[test]
    fn a_promised_vote_stops_nobody() {
        runtime::block_on(async {
            let cluster = common::cluster(4, 1);
            let starting = [0, 1, 2, 3].map(|index| {
                let config = common::config(&cluster, index);
                runtime::spawn(Node::start(config, Box::new(MemoryDisk::new())))
            });
            let mut nodes = Vec::new();
            for node in starting {
                nodes.push(node.await.unwrap().unwrap());
            }
            let promised = nodes.iter().find(|node| !node.is_voter(1)).unwrap();
            let voters = Configuration { voters: vec![promised.replica] };
            let at_epoch = promised.map.borrow().epoch();
            let command = MapCommand::SetVoters { at_epoch, shards: vec![(0, voters)] };
            promised.map.borrow_mut().apply(&command).unwrap();
            assert_eq!(common::run(promised, &["SET", "key", "value"]).await, Reply::OK);
        });
    }

    /// Goal: a read that a quorum has confirmed is not taken for newer than what another leader has told its connection
    /// meanwhile; without that it counts from its answer, or each read of a pipeline would take a round of its own.
    #[test]
    fn a_confirmed_read_is_as_old_as_its_question() {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 1), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            common::run(&node, &["SET", "key", "value"]).await;
            for hears in [false, true] {
                let order = Order::new();
                let caller =
                    Caller { order: order.clone(), reads_replicas: false, came_us: 0, parts: None };
                let read = Request::new(1, Task::Command(OwnedCommand::of(&[b"GET", b"key"])));
                let mut errand = Errand::new(&node, read, false).of(caller);
                let (confirm, confirmed) = oneshot::channel();
                errand.note_asked();
                errand.first = Some((Attempt::Confirming(confirmed), Sight::Unsure));
                let meanwhile = order.now();
                if hears {
                    order.hear();
                }
                assert!(confirm.send(ReadOutcome::Ready).is_ok());
                let answer = errand.try_once(runtime::clock::monotonic_us() + 1_000_000).await;
                assert!(matches!(answer, Answer::Reply(reply) if reply == Reply::bulk("value")));
                assert_eq!(errand.span.first < meanwhile, hears);
            }
        });
    }

    /// Goal: a client that waits costs less than 1 KiB, which the allocator has at hand.
    #[test]
    fn a_pending_request_is_small() {
        let size = future_size(Errand::run);
        assert!(size <= 1024, "{size} bytes");
    }
}
