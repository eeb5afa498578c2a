//! HEADER

use evenkeel_wire::error::ErrorKind;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    Busy, Forward, ForwardOutcome, ForwardReply, NotLeader, StaleEpoch, UnknownSession,
};
use evenkeel_wire::reply::Reply;

use self::admission::{Asked, Queue};
use crate::command::{GONE, Request, Task, Unserved};
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::encoding::reply;
use crate::replication::{Attempt, Groups, ProposalResult, Recipient, to_response};
use crate::router::local::LocalExecutor;
use crate::router::local::read_validation::ReadSet;
use crate::router::reply_size::ReplySizes;
use crate::state_machine::{Outcome, Seen};
use crate::transport::{Peers, decode_request};

mod admission;

/// The most forwarded requests a node works on at a time.
pub(crate) const SERVED_COUNT_MAX: usize = 16_384;

/// Serves the requests that other nodes forward to this one.
pub(crate) struct ForwardServer {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    groups: Rc<Groups>,
    local: Rc<LocalExecutor>,
    reply_sizes: Rc<ReplySizes>,
    /// Requests that are running or queued.
    served: Cell<usize>,
    /// Queued requests, by sender.
    held: RefCell<BTreeMap<ReplicaId, Queue>>,
}

impl ForwardServer {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        groups: &Rc<Groups>,
        local: &Rc<LocalExecutor>,
        reply_sizes: &Rc<ReplySizes>,
    ) -> Rc<ForwardServer> {
        Rc::new(ForwardServer {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            groups: Rc::clone(groups),
            local: Rc::clone(local),
            reply_sizes: Rc::clone(reply_sizes),
            served: Cell::default(),
            held: RefCell::default(),
        })
    }

    /// Another node asks: lead the request here, or say who might.
    pub(crate) fn serve_forward(self: &Rc<Self>, from: ReplicaId, forward: Forward) {
        let id = forward.id;
        let early = if SERVED_COUNT_MAX <= self.served.get() {
            Some(ForwardOutcome::Busy(Busy {}))
        } else if forward.map_epoch < self.peers.map_epoch() {
            let epoch = self.peers.map_epoch();
            Some(ForwardOutcome::StaleEpoch(StaleEpoch { epoch }))
        } else {
            None
        };
        let request = decode_request(forward).filter(|request| {
            let of_the_map = matches!(request.task, Task::Place(_));
            let of_any = matches!(request.task, Task::Progress);
            let fits = of_any || of_the_map == (request.group == PLACEMENT_GROUP);
            fits && request.group < self.context.group_count()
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
    pub(crate) fn serve_admitted(self: &Rc<Self>, asked: Asked) {
        let attempt = match self.local.first_try(&asked.request) {
            Attempt::Answered(reply) => return self.answer_forward(&asked, Ok(reply)),
            Attempt::Unserved(unserved) => return self.answer_forward(&asked, Err(unserved)),
            Attempt::Proposed { result: slot, .. } => {
                let mut group = self.groups.get_mut(asked.request.group);
                if !group.is_pending(slot) {
                    // It was applied within the step, and its outcome is in the session table.
                    return self.answer_forward(&asked, Err(Unserved::Unsure));
                }
                // Weak, because the group belongs to a module that this one holds.
                let this = Rc::downgrade(self);
                let answer = move |result| {
                    if let Some(this) = this.upgrade() {
                        this.answer_with_result(asked, result);
                    }
                };
                group.set_recipient(slot, Recipient::Peer(Box::new(answer)));
                return;
            }
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::Later(receiver) => Attempt::Later(receiver),
            Attempt::Fetch(missing) => Attempt::Fetch(missing),
            Attempt::Part(receiver) => Attempt::Part(receiver),
        };
        let read_set = self.local.read_set(&asked.request, &attempt);
        drop(runtime::spawn(Rc::clone(self).lead_at_length(asked, Some((attempt, read_set)))));
    }

    /// The long way; `first` is the try that was made already.
    async fn lead_at_length(self: Rc<Self>, mut asked: Asked, first: Option<(Attempt, ReadSet)>) {
        let (first, read_set) =
            first.unwrap_or_else(|| (self.local.attempt(&asked.request), ReadSet::Unsure));
        let led = self.local.lead(&asked.request, first);
        let led = runtime::timeout(self.context.config().request_timeout, led).await;
        asked.is_late = asked.request.stamp.is_none()
            && self.local.has_changed_since(&asked.request, &read_set);
        self.answer_forward(&asked, led.unwrap_or(Err(Unserved::Unsure)));
    }

    /// What another node asked for has been proposed, and this became of it.
    pub(crate) fn answer_with_result(self: &Rc<Self>, mut asked: Asked, result: ProposalResult) {
        if let ProposalResult::Settled(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) = result
        {
            return self.send_outcome(&asked, ForwardOutcome::Reply(bytes), false);
        }
        match to_response(result) {
            Some(led) => self.answer_forward(&asked, led),
            None => {
                // The sender of a write may have sent a copy by now, which may come first: then this one does nothing.
                asked.request.is_copy = asked.request.stamp.is_some();
                drop(runtime::spawn(Rc::clone(self).lead_at_length(asked, None)));
            }
        }
    }

    /// Says what became of a request that another node had us lead.
    pub(crate) fn answer_forward(&self, asked: &Asked, led: Result<Reply, Unserved>) {
        let Request { group, stamp, is_copy, .. } = asked.request;
        let is_new = |stamp| {
            let group = self.groups.get(group);
            group.machine().sessions.look(stamp) == Seen::New
        };
        let may_still_come = led.is_ok() && !is_copy && stamp.is_some_and(is_new);
        let outcome = match led {
            Ok(answer) => ForwardOutcome::Reply(Bytes::from(reply::encode(&answer))),
            Err(Unserved::Leader(leader)) => {
                let leader = leader.map(|leader| leader.0);
                ForwardOutcome::NotLeader(NotLeader { leader })
            }
            Err(Unserved::NoSession) => ForwardOutcome::UnknownSession(UnknownSession {}),
            // Not "not the leader": that would say that nothing was done.
            Err(Unserved::Gone) => ForwardOutcome::Failed(GONE.to_string()),
            Err(Unserved::Busy | Unserved::Damaged | Unserved::Unsure) => {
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
            let error = ErrorKind::ReplyTooLarge.error(": ask for less");
            let failed = answer(ForwardOutcome::Failed(error.into()));
            self.peers.answer(&asked.promise, &failed).expect("a sentence fits into a frame");
        }
    }

    /// The number of forwarded requests that are running or queued.
    pub(crate) fn in_flight(&self) -> usize {
        self.served.get()
    }
}
