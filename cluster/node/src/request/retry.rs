//! The retry loop of a request for one shard, in Paxos, Raft and primary-replica keyspaces: try this
//! node, find the node that serves the shard, forward, and repeat until the deadline.
//!
//! The mode decides whether a request may be repeated after an unknown outcome.

use evenkeel_wire::reply::Reply;

use crate::context::{Deadline, Outlook, Timeouts};

/// A request in progress, with the state that its replication mode keeps between attempts.
pub(crate) trait ShardCall {
    /// A node that may serve the shard.
    type Target;

    fn timeouts(&self) -> &Timeouts;

    fn outlook(&self) -> Outlook;

    /// Returns whether the request has a reply that it must hold back. The deadline then does not apply.
    fn has_reply(&self) -> bool {
        false
    }

    /// Makes an attempt on this node. Returns `None` if another node must serve the request.
    async fn try_local(&mut self, deadline: &Deadline) -> Option<Next>;

    /// Returns where to forward the request, or else what to do instead.
    fn route(&mut self) -> Result<Self::Target, Next>;

    async fn forward(&mut self, to: Self::Target, deadline: &Deadline) -> Next;

    async fn pause(&mut self);

    /// Returns the error for a request whose deadline has passed.
    fn timeout_error(&self) -> Reply;
}

/// What follows an attempt.
pub(crate) enum Next {
    Reply(Reply),
    RetryAtOnce,
    RetryAfterPause,
}

/// Repeats a request until it has a reply or its deadline has passed.
pub(crate) async fn run(call: &mut impl ShardCall, deadline: &Deadline) -> Reply {
    loop {
        if !call.has_reply() && call.timeouts().has_passed(*deadline, || call.outlook()) {
            return call.timeout_error();
        }
        let next = match call.try_local(deadline).await {
            Some(next) => next,
            None => match call.route() {
                Ok(target) => call.forward(target, deadline).await,
                Err(next) => next,
            },
        };
        match next {
            Next::Reply(reply) => return reply,
            Next::RetryAtOnce => (),
            Next::RetryAfterPause => call.pause().await,
        }
    }
}
