//! Asking another node to lead a request, and answering when others ask.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{ReplicaId, Slot};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    BackupPart, Busy, Forward, ForwardOutcome, ForwardReply, ForwardedCommand, NotLeader,
    StaleEpoch, UnknownSession, Watch,
};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::bugs::{Bug, planted};
use crate::entry::SessionStamp;
use crate::group::{Asked, Asker, Fate, PLACEMENT_GROUP};
use crate::lead::{Attempt, verdict};
use crate::machine::Outcome;
use crate::metrics::count;
use crate::node::Node;
use crate::reply;
use crate::request::{GONE, NotHere, Request, Task};
use crate::sessions::Seen;
use crate::sight::Sight;
use crate::space::is_refusal;

/// How long to wait for another node before asking again: its answer, or its whole self, may be lost. See also
/// `admission::HELD_US_MAX`.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_millis(1000);
/// The most forwarded requests a node works on at a time.
pub(crate) const SERVED_COUNT_MAX: usize = 16_384;

/// A request that another node was asked to lead.
pub(crate) struct PendingForward {
    group: u32,
    to: ReplicaId,
    /// Only a leader has an answer.
    needs_leader: bool,
    /// It was sent again.
    is_repeated: bool,
    sender: oneshot::Sender<(ForwardOutcome, IsLate)>,
}

/// See `ForwardReply::is_late`; also of an answer to what was sent more than once.
pub(crate) type IsLate = bool;

/// While it lives, somebody waits for the answer to a request that was sent on. A client that goes away takes
/// it along: the answer may be lost, and nobody else would forget the request.
struct Awaited<'a> {
    node: &'a Node,
    id: u64,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if !planted(Bug::LostAnswerAwaited) {
            self.node.forwards.borrow_mut().remove(&self.id);
        }
    }
}

/// What came back.
pub(crate) enum Answer {
    Reply(Reply),
    NotHere(NotHere),
    /// Nothing: whether the request was served is unknown.
    Lost,
}

impl Answer {
    /// What it says, if the request was sent more than once: that nothing was done holds for one time only.
    fn after(self, is_repeated: bool) -> Answer {
        match self {
            Answer::Reply(reply) if is_repeated && is_refusal(&reply) => Answer::Lost,
            Answer::NotHere(_) if is_repeated => Answer::Lost,
            answer => answer,
        }
    }
}

impl Node {
    /// Sends a request to the node that is thought to lead its group.
    pub(crate) async fn forward(
        &self,
        leader: ReplicaId,
        request: &Request,
        deadline: u64,
    ) -> Answer {
        self.forward_in_order(leader, request, deadline).await.0
    }

    /// The same, for whoever asks for more behind it.
    pub(crate) async fn forward_in_order(
        &self,
        leader: ReplicaId,
        request: &Request,
        deadline: u64,
    ) -> (Answer, IsLate) {
        let (awaited, mut receiver) = self.await_answer(leader, request);
        if !self.send_forward(awaited.id, leader, request, request.is_copy) {
            return (Answer::NotHere(NotHere::Busy), false);
        }
        let mut is_repeated = false;
        loop {
            let left = deadline.saturating_sub(runtime::clock::monotonic_us());
            let wait = ANSWER_TIMEOUT.min(Duration::from_micros(left));
            match runtime::timeout(wait, &mut receiver).await {
                Ok(Ok((outcome, is_late))) => {
                    return (from_outcome(outcome).after(is_repeated), is_late || is_repeated);
                }
                Ok(Err(_)) => return (Answer::Lost, false),
                // It may only be late, and then has what is not told twice, such as what `GETDEL` returned: the
                // request is repeated, and whichever answer comes first counts; see `forward_answered`.
                Err(_) if ANSWER_TIMEOUT.as_micros() < u128::from(left) => {
                    is_repeated = true;
                    if let Some(pending) = self.forwards.borrow_mut().get_mut(&awaited.id) {
                        pending.is_repeated = true;
                    }
                    if !self.peers.is_heard(leader)
                        || !self.send_forward(awaited.id, leader, request, true)
                    {
                        return (Answer::Lost, false);
                    }
                }
                Err(_) => return (Answer::Lost, false),
            }
        }
    }

    /// The answer to a request that is about to be sent arrives here.
    fn await_answer(
        &self,
        leader: ReplicaId,
        request: &Request,
    ) -> (Awaited<'_>, oneshot::Receiver<(ForwardOutcome, IsLate)>) {
        let id = self.next_forward.get();
        self.next_forward.set(id.wrapping_add(1));
        let (sender, receiver) = oneshot::channel();
        let needs_leader = request.task.needs_leader();
        let pending = PendingForward {
            group: request.group,
            to: leader,
            needs_leader,
            is_repeated: false,
            sender,
        };
        self.forwards.borrow_mut().insert(id, pending);
        (Awaited { node: self, id }, receiver)
    }

    /// Puts a request on its way. (Not part of `forward` itself, which would then carry the whole frame for as
    /// long as it waits.)
    fn send_forward(&self, id: u64, leader: ReplicaId, request: &Request, is_copy: bool) -> bool {
        let mut forward = Box::new(to_wire(id, request, self.peers.map_epoch.get()));
        forward.is_copy = is_copy && 0 < forward.session;
        self.peers.send(leader, &Frame::Forward(forward))
    }

    pub(crate) fn forward_answered(&self, answer: ForwardReply) {
        let mut forwards = self.forwards.borrow_mut();
        let is_repeated = |pending: &PendingForward| pending.is_repeated;
        if answer.may_still_come
            && forwards.get(&answer.id).is_some_and(is_repeated)
            && !planted(Bug::FirstAnswerCounts)
        {
            return; // The copy is on its way, and what is said to that one is the last word.
        }
        let waiting = forwards.remove(&answer.id);
        drop(forwards);
        if let (Some(pending), Some(outcome)) = (waiting, answer.outcome) {
            let _gone = pending.sender.send((outcome, answer.is_late));
        }
    }

    /// Somebody else leads a group now: whoever was asked before may never answer. What it did with the
    /// request is unknown.
    pub(crate) fn leader_changed(&self, group: u32, leader: ReplicaId) {
        let mut forwards = self.forwards.borrow_mut();
        forwards.retain(|_, pending| {
            !pending.needs_leader || pending.group != group || pending.to == leader
        });
    }

    /// Another node asks: lead the request here, or say who might.
    pub(crate) fn serve_forward(self: &Rc<Node>, from: ReplicaId, forward: Forward) {
        let id = forward.id;
        let early = if SERVED_COUNT_MAX <= self.served.get() {
            Some(ForwardOutcome::Busy(Busy {}))
        } else if forward.map_epoch < self.peers.map_epoch.get() {
            let epoch = self.peers.map_epoch.get();
            Some(ForwardOutcome::StaleEpoch(StaleEpoch { epoch }))
        } else {
            None
        };
        let request = from_wire(forward).filter(|request| {
            let of_the_map = matches!(request.task, Task::Place(_));
            let of_any = matches!(request.task, Task::Progress);
            let fits = of_any || of_the_map == (request.group == PLACEMENT_GROUP);
            fits && (request.group as usize) < self.groups.len()
        });
        let (Some(request), None) = (request, &early) else {
            let strange = || ForwardOutcome::Failed("ERR a request for no shard".to_string());
            let outcome = Some(early.unwrap_or_else(strange));
            let answer = ForwardReply { id, outcome, ..ForwardReply::default() };
            self.peers.send(from, &Frame::ForwardReply(answer));
            return;
        };
        self.admit(from, id, request);
    }

    /// Leads a request of another node, which is told as soon as the fate of what was proposed is known:
    /// only what needs more than one try has a task that waits.
    pub(crate) fn lead_for(self: &Rc<Node>, asked: Asked) {
        let attempt = match self.first_try(&asked.request) {
            Attempt::Answered(reply) => return self.answer_forward(&asked, Ok(reply)),
            Attempt::NotHere(not_here) => return self.answer_forward(&asked, Err(not_here)),
            Attempt::Proposed { fate: slot, .. } => {
                let mut group = self.groups[asked.request.group as usize].borrow_mut();
                match group.waiting.get_mut(slot.0) {
                    Some(waiter) => waiter.asker = Asker::Peer(asked),
                    // Settled within the step: its outcome is in the session table.
                    None => self.answer_forward(&asked, Err(NotHere::Unsure)),
                }
                return;
            }
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::Later(receiver) => Attempt::Later(receiver),
            Attempt::Fetch(lacking) => Attempt::Fetch(lacking),
            Attempt::Part(receiver) => Attempt::Part(receiver),
        };
        let sight = self.sight(&asked.request, &attempt);
        drop(runtime::spawn(Rc::clone(self).lead_at_length(asked, Some((attempt, sight)))));
    }

    /// The long way; `first` is the try that was made already.
    async fn lead_at_length(self: Rc<Node>, mut asked: Asked, first: Option<(Attempt, Sight)>) {
        let (first, sight) = first.unwrap_or_else(|| (self.attempt(&asked.request), Sight::Unsure));
        let led = self.lead(&asked.request, first);
        let led = runtime::timeout(self.config.request_timeout, led).await;
        asked.is_late = asked.request.stamp.is_none() && self.is_news(&asked.request, &sight);
        self.answer_forward(&asked, led.unwrap_or(Err(NotHere::Unsure)));
    }

    /// What another node asked for has been proposed, and this became of it.
    pub(crate) fn tell_peer(self: &Rc<Node>, mut asked: Asked, fate: Fate) {
        if let Fate::Settled(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) = fate {
            return self.send_outcome(&asked, ForwardOutcome::Reply(bytes), false);
        }
        match verdict(fate) {
            Some(led) => self.answer_forward(&asked, led),
            None => {
                count(&self.metrics.retried);
                // The sender of a write may have sent a copy by now, which may come first: then this one does nothing.
                asked.request.is_copy = asked.request.stamp.is_some();
                drop(runtime::spawn(Rc::clone(self).lead_at_length(asked, None)));
            }
        }
    }

    /// Says what became of a request that another node had us lead.
    pub(crate) fn answer_forward(&self, asked: &Asked, led: Result<Reply, NotHere>) {
        let Request { group, stamp, is_copy, .. } = asked.request;
        let is_new = |stamp| {
            let group = self.groups[group as usize].borrow();
            group.machine.sessions.look(stamp) == Seen::New
        };
        let may_still_come = led.is_ok() && !is_copy && stamp.is_some_and(is_new);
        let outcome = match led {
            Ok(answer) => ForwardOutcome::Reply(Bytes::from(reply::encode(&answer))),
            Err(NotHere::Leader(leader)) => {
                let leader = leader.map(|leader| leader.0);
                ForwardOutcome::NotLeader(NotLeader { leader })
            }
            Err(NotHere::NoSession) => ForwardOutcome::UnknownSession(UnknownSession {}),
            // Not "not the leader": that would say that nothing was done.
            Err(NotHere::Gone) => ForwardOutcome::Failed(GONE.to_string()),
            Err(NotHere::Busy | NotHere::Damaged | NotHere::Unsure) => {
                ForwardOutcome::Busy(Busy {})
            }
        };
        self.send_outcome(asked, outcome, may_still_come);
    }

    /// The last word about a request of another node; unless another copy of it may still do something.
    fn send_outcome(&self, asked: &Asked, outcome: ForwardOutcome, may_still_come: bool) {
        self.served.set(self.served.get() - 1);
        let id = asked.id;
        let is_late = asked.is_late;
        let answer = |outcome| {
            let outcome = Some(outcome);
            Frame::ForwardReply(ForwardReply { id, outcome, may_still_come, is_late })
        };
        if self.peers.answer(&asked.promise, &answer(outcome)).is_err() {
            let text = "ERR the reply is too large to be sent on by another node: ask for less";
            let failed = answer(ForwardOutcome::Failed(text.to_string()));
            self.peers.answer(&asked.promise, &failed).expect("a sentence fits into a frame");
        }
    }
}

fn from_outcome(outcome: ForwardOutcome) -> Answer {
    match outcome {
        ForwardOutcome::Reply(bytes) => Answer::Reply(reply::decode(&bytes)),
        ForwardOutcome::NotLeader(NotLeader { leader }) => {
            Answer::NotHere(NotHere::Leader(leader.map(ReplicaId)))
        }
        ForwardOutcome::StaleEpoch(_) | ForwardOutcome::Busy(_) => Answer::NotHere(NotHere::Busy),
        ForwardOutcome::UnknownSession(_) => Answer::NotHere(NotHere::NoSession),
        ForwardOutcome::Failed(text) => Answer::Reply(Reply::error(text)),
    }
}

fn to_wire(id: u64, request: &Request, map_epoch: u64) -> Forward {
    let stamp = request.stamp.unwrap_or_default();
    let mut forward = Forward {
        id,
        map_epoch,
        shard: request.group,
        session: stamp.session,
        sequence: stamp.sequence,
        acknowledged_below: stamp.acknowledged_below,
        ..Forward::default()
    };
    let kept = |command: &OwnedCommand| ForwardedCommand { arguments: command.arguments.clone() };
    match &request.task {
        Task::Command(command) => forward.commands = vec![kept(command)],
        Task::Transaction { commands, watches } => {
            forward.transaction = true;
            forward.commands = commands.iter().map(kept).collect();
            let watch =
                |(key, version): &(Bytes, u64)| Watch { key: key.clone(), version: *version };
            forward.watches = watches.iter().map(watch).collect();
        }
        Task::Flush { upto, from } => {
            (forward.flush_upto, forward.flush_from) = (Some(upto.0), *from);
            forward
                .commands
                .push(ForwardedCommand { arguments: vec![Bytes::from_static(b"FLUSHDB")] });
        }
        Task::Range { command, groups } => {
            forward.commands.push(kept(command));
            forward.range_of.clone_from(groups);
        }
        Task::Versions(keys) => forward.versions_of.clone_from(keys),
        Task::OpenSession { nonce } => forward.open_session = Some(*nonce),
        Task::Place(command) => forward.placement = Some(command.clone()),
        Task::Transfer(to) => forward.transfer = Some(to.map_or(0, |to| to.0)),
        Task::Describe => forward.describe = true,
        Task::Progress => forward.progress = true,
        Task::BackupBegin { id } => forward.backup_begin = Some(*id),
        Task::BackupNext { id, index } => {
            forward.backup_next = Some(BackupPart { id: *id, index: *index });
        }
        Task::BackupEnd { id } => forward.backup_end = Some(*id),
        Task::Value { key, version } => {
            forward.value_of = Some(Watch { key: key.clone(), version: *version });
        }
    }
    forward
}

/// `None`: not a request that this release knows.
fn from_wire(forward: Forward) -> Option<Request> {
    let stamp = (forward.session != 0).then_some(SessionStamp {
        session: forward.session,
        sequence: forward.sequence,
        acknowledged_below: forward.acknowledged_below,
    });
    let mut commands: Vec<OwnedCommand> = forward
        .commands
        .into_iter()
        .map(|command| OwnedCommand { arguments: command.arguments })
        .collect();
    let task = if let Some(nonce) = forward.open_session {
        Task::OpenSession { nonce }
    } else if let Some(command) = forward.placement {
        Task::Place(command)
    } else if let Some(to) = forward.transfer {
        Task::Transfer(Some(ReplicaId(to)).filter(|to| *to != ReplicaId(0)))
    } else if forward.describe {
        Task::Describe
    } else if forward.progress {
        Task::Progress
    } else if let Some(id) = forward.backup_begin {
        Task::BackupBegin { id }
    } else if let Some(BackupPart { id, index }) = forward.backup_next {
        Task::BackupNext { id, index }
    } else if let Some(id) = forward.backup_end {
        Task::BackupEnd { id }
    } else if let Some(Watch { key, version }) = forward.value_of {
        Task::Value { key, version }
    } else if let Some(upto) = forward.flush_upto {
        Task::Flush { upto: Slot(upto), from: forward.flush_from }
    } else if !forward.versions_of.is_empty() {
        Task::Versions(forward.versions_of)
    } else if forward.transaction {
        let watches = forward.watches.into_iter().map(|watch| (watch.key, watch.version));
        Task::Transaction { commands, watches: watches.collect() }
    } else if commands.len() == 1 && !forward.range_of.is_empty() {
        Task::Range { command: commands.remove(0), groups: forward.range_of }
    } else if commands.len() == 1 {
        Task::Command(commands.remove(0))
    } else {
        return None;
    };
    Some(Request { stamp, is_copy: forward.is_copy, ..Request::new(forward.shard, task) })
}
