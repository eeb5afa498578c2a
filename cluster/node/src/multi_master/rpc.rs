//! Sends a request to a replica, on this node or another, and waits for the response.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_runtime::{self as runtime, Either, Task};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::multi_master::{
    Merge, Message, Operation, Request, Response, TypedOperation, TypedRequest,
};
use futures_util::FutureExt;
use tokio::sync::Mutex;

use super::batches::first_operation;
use super::layout::Layout;
use super::{MultiMaster, Result};
use crate::context::{Deadline, Outlook, now};
use crate::transport::PendingRequests;

/// Maximum number of requests that a node serves at one time. It refuses further ones.
const SERVED_COUNT_MAX: usize = 8_192;
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(10);
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Number of received writes that are remembered in order to ignore a duplicated frame.
const RECENT_WRITE_COUNT: usize = 256;

/// What a replica is asked to do.
#[derive(Clone)]
pub(super) enum Action {
    Basic(Operation),
    Typed(TypedOperation),
    /// The merge of a delta. `source` has the whole key.
    Delta {
        merge: Merge,
        source: ReplicaId,
    },
}

impl From<Operation> for Action {
    fn from(operation: Operation) -> Action {
        Action::Basic(operation)
    }
}

impl Action {
    pub(super) fn read_whole(key: &Bytes) -> Action {
        Action::Typed(TypedOperation::ReadWhole(key.clone()))
    }

    /// Returns whether this is a merge, or a batch of them.
    pub(super) fn is_merge(&self) -> bool {
        match self {
            Action::Typed(TypedOperation::Batch(batch)) => {
                matches!(first_operation(batch), Some(Operation::Merge(_)))
            }
            _ => self.as_merge().is_some(),
        }
    }

    pub(super) fn as_merge(&self) -> Option<&Merge> {
        match self {
            Action::Basic(Operation::Merge(merge)) | Action::Delta { merge, .. } => Some(merge),
            Action::Basic(_) | Action::Typed(_) => None,
        }
    }
}

/// The requests in flight.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Calls {
    waiting: PendingRequests<(), Response>,
    served_count: Cell<usize>,
    /// Orders the requests, and separately the responses, that wait for room in a peer's send queue.
    turns: RefCell<BTreeMap<ReplicaId, Rc<[Mutex<()>; 2]>>>,
    /// The senders and ids of the latest `Write` and `Evaluate` requests, which are not idempotent.
    recent_writes: RefCell<VecDeque<(ReplicaId, u64)>>,
}

impl Calls {
    /// Records a received request, and returns whether it is a write that was received before.
    fn is_duplicate_write(
        &self,
        from: ReplicaId,
        request: &Request,
        typed: Option<&TypedOperation>,
    ) -> bool {
        if !matches!(request.operation, Some(Operation::Write(_)))
            && !matches!(typed, Some(TypedOperation::Evaluate(_)))
        {
            return false;
        }
        let mut recent = self.recent_writes.borrow_mut();
        if recent.contains(&(from, request.id)) {
            return true;
        }
        recent.truncate(RECENT_WRITE_COUNT - 1);
        recent.push_front((from, request.id));
        false
    }
}

impl MultiMaster {
    pub(crate) fn receive(self: &Rc<Self>, from: ReplicaId, name: &str, message: Message) {
        let (request, typed) = match message {
            Message::Request(request) => (request, None),
            Message::TypedRequest(typed) => (typed.request, typed.operation),
            Message::Response(response) => {
                self.placement.compare_maps(from, name, response.map_epoch);
                return self.calls.waiting.complete(response.id, response);
            }
        };
        if self.calls.is_duplicate_write(from, &request, typed.as_ref()) {
            return;
        }
        self.placement.compare_maps(from, name, request.map_epoch);
        let this = Rc::clone(self);
        drop(start(is_read(&request), async move {
            let response = this.respond(request, typed, true).await;
            let deadline = this.deadline();
            this.send(from, Message::Response(response), deadline).await;
        }));
    }

    /// Returns the deadline of a request to the replicas that starts now.
    pub(super) fn deadline(&self) -> Deadline {
        self.context.timeouts().start()
    }

    pub(super) fn has_passed(&self, deadline: Deadline) -> bool {
        self.context.timeouts().has_passed(deadline, || Outlook::INTERNAL)
    }

    pub(super) fn is_reachable(&self, node: ReplicaId) -> bool {
        self.context.is_self(node) || self.peers.is_responsive(node)
    }

    /// Returns whether a replica has left a request unanswered, and sent nothing else, for this long.
    pub(super) fn is_silent_for(&self, node: ReplicaId, time: Micros) -> bool {
        time.0 <= self.peers.unanswered_us(node, now().0)
    }

    /// Completes when a replica that has a request has probably failed.
    pub(super) async fn until_silent(&self, node: ReplicaId) {
        let timing = &self.context.config().timing;
        runtime::sleep(Duration::from_micros(timing.election_max.0)).await;
        while !self.is_silent_for(node, timing.election_max) {
            self.peers.expect_answer(node, now().0);
            runtime::sleep(Duration::from_micros(timing.heartbeat.0)).await;
        }
    }

    pub(super) fn not_reachable(&self, node: ReplicaId) -> RequestError {
        let name = self.placement.name_of(node);
        ErrorKind::NoReplicas.error(format_args!("`{name}` is not reachable"))
    }

    /// Sends a request, and repeats it while the replica is not ready and the layout is current.
    pub(super) async fn call(
        self: &Rc<Self>,
        node: ReplicaId,
        layout: &Layout,
        action: impl Into<Action>,
        deadline: Deadline,
    ) -> Result<Response> {
        let (operation, typed) = match action.into() {
            Action::Basic(operation) => (Some(operation), None),
            Action::Typed(typed) => (None, Some(typed)),
            Action::Delta { merge, .. } => (Some(Operation::Merge(merge)), None),
        };
        let request = request_to(layout, operation);
        loop {
            match self.call_once(node, request.clone(), typed.clone(), deadline).await {
                Err(error)
                    if matches!(error.kind(), ErrorKind::TryAgain | ErrorKind::Busy)
                        && self.is_current(layout) =>
                {
                    runtime::sleep(RETRY_PAUSE).await;
                    if self.has_passed(deadline) {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    pub(super) fn is_current(&self, layout: &Layout) -> bool {
        let map = self.placement.map();
        map.catalog().shard(layout.shard).is_some_and(|it| it.generation == layout.generation)
    }

    async fn call_once(
        self: &Rc<Self>,
        node: ReplicaId,
        request: Request,
        typed: Option<TypedOperation>,
        deadline: Deadline,
    ) -> Result<Response> {
        let request = Request { map_epoch: self.peers.map_epoch(), ..request };
        let waiting = &self.calls.waiting;
        let timeouts = self.context.timeouts();

        let response = if self.context.is_self(node) {
            // In its own task, so that a timeout does not interrupt a write.
            let this = Rc::clone(self);
            match start(is_read(&request), async move { this.respond(request, typed, false).await })
            {
                Either::Left(response) => Some(response),
                Either::Right(task) => {
                    timeouts.wait(deadline, || Outlook::INTERNAL, task).await.flatten()
                }
            }
        } else {
            let (id, receiver) = waiting.register(());
            let _guard = waiting.guard(id);
            let request = Request { id, ..request };
            let message = match typed {
                None => Message::Request(request),
                operation => Message::TypedRequest(Box::new(TypedRequest { request, operation })),
            };
            if !self.send(node, message, deadline).await {
                return Err(self.not_reachable(node));
            }
            self.peers.expect_answer(node, now().0);
            timeouts
                .wait(deadline, || Outlook::INTERNAL, receiver)
                .await
                .and_then(|reply| reply.ok())
        };

        match response {
            Some(response) if response.error.is_empty() => Ok(response),
            Some(response) => Err(RequestError::decode(response.error)),
            None => {
                let name = self.placement.name_of(node);
                Err(ErrorKind::Timeout.error(format_args!("`{name}` did not answer in time")))
            }
        }
    }

    /// Queues a message once the peer's send queue has room. Returns `false` if it was not sent.
    async fn send(self: &Rc<Self>, to: ReplicaId, message: Message, deadline: Deadline) -> bool {
        let turn = Rc::clone(self.calls.turns.borrow_mut().entry(to).or_default());
        let is_response = matches!(message, Message::Response(_));
        // Responses go first, and some room stays for the frames that cannot wait.
        let (lane, percent) = if is_response { (1, 75) } else { (0, 25) };
        let is_waited_for = 2 < Rc::strong_count(&turn);
        if !is_waited_for && !self.peers.is_filled_to(to, percent) {
            return !self.has_passed(deadline) && self.peers.send_multi_master(to, &message);
        }
        // In its own task, so that a caller which is not being polled cannot keep the turn.
        let this = Rc::clone(self);
        let task = runtime::spawn(async move {
            let _turn = turn[lane].lock().await;
            while this.peers.is_filled_to(to, percent) {
                if this.has_passed(deadline) || !this.is_reachable(to) {
                    return false;
                }
                runtime::sleep(QUEUE_POLL_INTERVAL).await;
            }
            !this.has_passed(deadline) && this.peers.send_multi_master(to, &message)
        });
        task.await.unwrap_or(false)
    }

    async fn respond(
        self: &Rc<Self>,
        request: Request,
        typed: Option<TypedOperation>,
        is_remote: bool,
    ) -> Response {
        let id = request.id;
        let served_count = &self.calls.served_count;
        let own_count = match &typed {
            Some(TypedOperation::Batch(batch)) => batch.requests.len(),
            _ => 1,
        };
        served_count.update(|count| count + own_count);
        let result = match typed {
            _ if SERVED_COUNT_MAX < served_count.get() => {
                Err(ErrorKind::Busy.error("a replica has too many requests in progress"))
            }
            Some(TypedOperation::Batch(batch)) => {
                Box::pin(self.serve_batch(batch, is_remote)).await
            }
            typed => self.serve(request, typed, is_remote).await,
        };
        served_count.update(|count| count - own_count);
        let failed =
            |error: RequestError| Response { error: error.to_string(), ..Response::default() };
        Response { id, map_epoch: self.peers.map_epoch(), ..result.unwrap_or_else(failed) }
    }
}

pub(super) fn request_to(layout: &Layout, operation: Option<Operation>) -> Request {
    Request {
        keyspace: layout.shard.keyspace.0.into(),
        shard: layout.shard.shard.into(),
        generation: layout.generation,
        is_unfenced: layout.is_unfenced,
        operation,
        ..Request::default()
    }
}

fn is_read(request: &Request) -> bool {
    matches!(request.operation, Some(Operation::Read(_)))
}

/// Spawns `work`. If it `may_be_ready`, it is polled first, and needs a task only if it has to wait.
fn start<T: 'static>(
    may_be_ready: bool,
    work: impl Future<Output = T> + 'static,
) -> Either<T, Task<T>> {
    let mut work = Box::pin(work);
    match may_be_ready.then(|| work.as_mut().now_or_never()).flatten() {
        Some(output) => Either::Left(output),
        None => Either::Right(runtime::spawn(work)),
    }
}
