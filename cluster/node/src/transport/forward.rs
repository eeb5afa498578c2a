//! Asking another node to lead a request, and answering when others ask.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{ForwardOutcome, ForwardReply};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use self::wire::{encode_request, from_outcome};
use crate::api::NodeStatus;
use crate::command::{Request, Unserved, is_refusal};
use crate::diagnostics::bugs::{Bug, planted};
use crate::transport::link::Peers;

pub(super) mod wire;

/// How long to wait for another node before asking again: its answer, or its whole self, may be lost. See also
/// `admission::HELD_US_MAX`.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_millis(1000);

/// Sends requests to other nodes and matches their answers.
pub(crate) struct Forwarder {
    peers: Rc<Peers>,
    /// Requests in flight, by id.
    forwards: RefCell<BTreeMap<u64, PendingForward>>,
    /// Starts at random, so that an answer to an earlier process is not taken for one to this process.
    next_forward: Cell<u64>,
}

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
    forwarder: &'a Forwarder,
    id: u64,
}

/// What came back.
pub(crate) enum Answer {
    Reply(Reply),
    Unserved(Unserved),
    /// Nothing: whether the request was served is unknown.
    Lost,
}

impl Forwarder {
    pub(crate) fn new(peers: &Rc<Peers>) -> Rc<Forwarder> {
        Rc::new(Forwarder {
            peers: Rc::clone(peers),
            forwards: RefCell::default(),
            next_forward: Cell::new(runtime::random_u64()),
        })
    }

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
            return (Answer::Unserved(Unserved::Busy), false);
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
                    if !self.peers.is_responsive(leader)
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
        (Awaited { forwarder: self, id }, receiver)
    }

    /// Puts a request on its way. (Not part of `forward` itself, which would then carry the whole frame for as
    /// long as it waits.)
    fn send_forward(&self, id: u64, leader: ReplicaId, request: &Request, is_copy: bool) -> bool {
        let mut forward = Box::new(encode_request(id, request, self.peers.map_epoch()));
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

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwards_awaited = self.forwards.borrow().len();
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if !planted(Bug::LostAnswerAwaited) {
            self.forwarder.forwards.borrow_mut().remove(&self.id);
        }
    }
}

impl Answer {
    /// What it says, if the request was sent more than once: that nothing was done holds for one time only.
    fn after(self, is_repeated: bool) -> Answer {
        match self {
            Answer::Reply(reply) if is_repeated && is_refusal(&reply) => Answer::Lost,
            Answer::Unserved(_) if is_repeated => Answer::Lost,
            answer => answer,
        }
    }
}
