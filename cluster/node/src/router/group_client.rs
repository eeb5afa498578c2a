//! HEADER

use evenkeel_wire::error::RequestError;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::reply::Reply;

use self::client_session::ClientSession;
use self::retry::RetryLoop;
use crate::api::NodeStatus;
use crate::command::{Request, Task};
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::replication::{FollowerReads, Groups};
use crate::router::local::LocalExecutor;
use crate::storage::Storage;
use crate::transport::Forwarder;

mod client_session;
pub(super) mod retry;

/// Sends requests to the leader of a group, wherever it is, and retries them.
pub(crate) struct GroupClient {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    follower_reads: Rc<FollowerReads>,
    local: Rc<LocalExecutor>,
    /// This node's session with each group.
    client_sessions: RefCell<Vec<ClientSession>>,
    forwarded: Cell<u64>,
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
            client_sessions: RefCell::new(
                (0..context.group_count()).map(|_| ClientSession::default()).collect(),
            ),
            forwarded: Cell::default(),
        })
    }

    pub(crate) async fn ask(
        self: &Rc<Self>,
        number: u32,
        task: Task,
    ) -> Result<Reply, RequestError> {
        self.call(number, task).await.into_result()
    }

    /// Whether this replica hears of a new leader as soon as anybody: it votes, is awake, and has its keys.
    pub(crate) fn learns_of_leader(&self, number: u32) -> bool {
        !self.storage.loading().prioritize(number)
            && self.placement.is_voter(number)
            && !self.groups.get(number).is_missing_accepted_entries()
    }

    /// Sends a task that needs no session and returns the reply, which may be an error.
    pub(crate) async fn call(self: &Rc<Self>, number: u32, task: Task) -> Reply {
        RetryLoop::new(self, Request::new(number, task), false).run().await
    }

    /// The node that last answered for a group in which this node is no voter.
    pub(crate) fn last_leader(&self, number: u32) -> Option<ReplicaId> {
        self.client_sessions.borrow()[number as usize].leader
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwarded = self.forwarded.get();
        status.writes_awaited =
            self.client_sessions.borrow().iter().map(ClientSession::awaited).sum();
    }
}
