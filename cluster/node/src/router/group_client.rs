//! The client side of a consensus group: gets a request served by the group's leader, on this node
//! or another.
//!
//! `call` makes the attempts of one request. `client_session` assigns the request ids that make
//! retried writes idempotent. `batches` joins simple writes into one request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::error::RequestError;
use evenkeel_wire::reply::Reply;

use self::call::GroupCall;
use self::client_session::ClientSession;
use crate::api::{NodeStatus, PendingReply};
use crate::context::{NodeContext, PerGroup, now};
use crate::placement::Placement;
use crate::replication::{FollowerReads, Groups};
use crate::request::pipeline::{Caller, PipelineOrder};
use crate::router::local::LocalExecutor;
use crate::storage::Storage;
use crate::task::{Request, Task, WriteClass};
use crate::transport::Forwarder;

mod batches;
pub(super) mod call;
mod client_session;

/// Sends requests to the leader of a group, wherever it is, and retries them.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct GroupClient {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    follower_reads: Rc<FollowerReads>,
    local: Rc<LocalExecutor>,
    /// This node's session with each group.
    client_sessions: RefCell<PerGroup<ClientSession>>,
    forwarded: Cell<u64>,
    batches: batches::Batches,
}

impl GroupClient {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        forwarder: &Rc<Forwarder>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        follower_reads: &Rc<FollowerReads>,
        local: &Rc<LocalExecutor>,
    ) -> Rc<GroupClient> {
        Rc::new(GroupClient {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            forwarder: Rc::clone(forwarder),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            follower_reads: Rc::clone(follower_reads),
            local: Rc::clone(local),
            client_sessions: RefCell::default(),
            forwarded: Cell::default(),
            batches: Default::default(),
        })
    }

    /// Sends a task that needs no session and returns the reply, which may be an error.
    pub(crate) async fn call(self: &Rc<Self>, number: u32, task: Task) -> Reply {
        GroupCall::new(self, Request::new(number, task), false).run().await
    }

    /// Like `call`, but keeps trying for as long as the request of a connected client does.
    pub(crate) async fn call_patiently(self: &Rc<Self>, number: u32, task: Task) -> Reply {
        let order = PipelineOrder::new();
        order.set_never_redirects();
        let call = GroupCall::new(self, Request::new(number, task), false);
        Box::pin(call.with_caller(Caller::new(&order)).run()).await
    }

    /// Like `call`, for a write, which is applied at most once.
    pub(crate) fn write(
        self: &Rc<Self>,
        number: u32,
        task: Task,
        put_class: WriteClass,
    ) -> PendingReply {
        GroupCall::new(self, Request { put_class, ..Request::new(number, task) }, true)
            .start_pending()
    }

    /// Returns whether this node may serve reads of the group from its applied state.
    pub(crate) fn has_lease(&self, number: u32) -> bool {
        !self.context.is_closing() && self.groups.get(number).lease_holds(now())
    }

    /// Like `call`, but returns an error reply as `Err`.
    pub(crate) async fn try_call(
        self: &Rc<Self>,
        number: u32,
        task: Task,
    ) -> Result<Reply, RequestError> {
        self.call(number, task).await.into_result()
    }

    /// Returns the node that served the last request forwarded for this group, or `None` if that
    /// request failed.
    pub(crate) fn last_leader(&self, number: u32) -> Option<ReplicaId> {
        self.client_sessions.borrow_mut().get_mut(number).leader
    }

    /// Like `last_leader`, unless that node has failed.
    pub(crate) fn last_live_leader(&self, number: u32) -> Option<ReplicaId> {
        self.last_leader(number).filter(|leader| self.placement.is_alive(*leader))
    }

    /// Forgets the sessions with the groups of dropped keyspaces.
    pub(crate) fn forget_dropped(&self) {
        let mut sessions = self.client_sessions.borrow_mut();
        sessions.retain(|number, session| {
            session.in_flight() != 0 || !self.placement.is_dropped(number)
        });
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwarded = self.forwarded.get();
        status.writes_awaited =
            self.client_sessions.borrow().values().map(ClientSession::in_flight).sum::<usize>()
                + self.batches.shared_count.get();
    }

    /// Returns whether the local replica learns of a new leader through the consensus protocol: the
    /// group is loaded, this node is a voter, and it is missing no entries. An unloaded group is
    /// moved to the front of the loading queue.
    fn learns_of_leader(&self, number: u32) -> bool {
        !self.storage.loading().prioritize(number)
            && self.placement.is_voter(number)
            && !self.groups.get(number).is_missing_accepted_entries()
    }
}
