//! The `primary-replica` keyspaces: drives `evenkeel_core::primary_replica`, holds the shards that
//! it assigns to this node, and routes client commands to their primaries.
//!
//! An object uses only those below it.
//!
//! | object | modules | responsibility |
//! | --- | --- | --- |
//! | `PrimaryReplica` | `driver`, `replica`, `messages` | background tasks and peer frames; applying batches |
//! | `FlushAll` | `flush_all` | `FLUSHALL` of the in-memory keyspaces of all nodes |
//! | `Proposer` | `proposals` | changes of the placement map |
//! | `Dispatcher` | `dispatch`, `parts`, `all_keys`, `transaction`, `wait`, `sliced`, `resharded` | the commands of this node's clients |
//! | `CacheCoordinator` | `across_shards` | their transactions across shards |
//! | `ShardCalls` | `call` | the attempts of one request |
//! | `RemotePrimaries` | `forward` | requests to other nodes |
//! | `Server` | `serve` | requests from other nodes |
//! | `Executor` | `primary`, `waiting`, `work` | executing a request, or queuing it behind a lock |
//! | `Participant` | `across_shards` | the steps of transactions across shards |
//! | `Host` | `host`, `stream`, `history`, `large_writes`, `refill`, `table_copies`, `hot_keys`, `outbox`, `value_sizes`, `observe` | the core, and the streams to the replicas |
//! | `Replies` | `replies`, `uncommitted` | replies that wait for the replicas, and responses to other nodes |
//! | `Keyspace` | `keyspace`, `incoming`, `locks`, `receipts` | this node's part of one keyspace |
//!
//! **Invariant.** With `acks sync`, no reply shows a write, or acknowledges one, before every
//! in-sync replica has applied it.

use std::rc::Rc;

use self::across_shards::CacheCoordinator;
use self::call::ShardCalls;
use self::dispatch::Dispatcher;
use self::flush_all::FlushAll;
use self::forward::RemotePrimaries;
use self::host::Host;
pub(crate) use self::hot_keys::TOUCH_COUNT;
use self::primary::Executor;
use self::proposals::Proposer;
use self::serve::Server;
use crate::api::NodeStatus;
use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::replication::Groups;
use crate::router::Router;
use crate::transport::Peers;

mod across_shards;
mod all_keys;
mod call;
mod dispatch;
mod driver;
mod flush_all;
mod forward;
mod history;
mod host;
mod hot_keys;
mod incoming;
mod key_ages;
mod keyspace;
mod large_writes;
mod locks;
mod messages;
mod observe;
mod outbox;
mod parts;
mod primary;
mod proposals;
mod receipts;
mod refill;
mod replica;
mod replies;
mod resharded;
mod serve;
mod sliced;
mod stream;
mod table_copies;
mod transaction;
mod uncommitted;
mod value_sizes;
mod wait;
mod waiting;
mod wakeup;
mod work;

/// Connects the objects that serve the `primary-replica` keyspaces.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PrimaryReplica {
    pub(crate) host: Rc<Host>,
    pub(crate) executor: Rc<Executor>,
    server: Server,
    pub(crate) remote: Rc<RemotePrimaries>,
    pub(crate) coordinator: Rc<CacheCoordinator>,
    pub(crate) dispatcher: Rc<Dispatcher>,
    proposer: Rc<Proposer>,
    pub(crate) flush_all: Rc<FlushAll>,
}

impl PrimaryReplica {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        cache: &Rc<LocalCache>,
        stores: &Rc<MemoryKeyspaces>,
        groups: &Rc<Groups>,
        router: &Rc<Router>,
    ) -> Rc<PrimaryReplica> {
        let host = Host::new(context, peers, placement, stores, groups);
        let executor = Executor::new(&host);
        let server = Server::new(&host, &executor, router);
        let remote = RemotePrimaries::new(&host, router);
        let calls = ShardCalls::new(&executor, &remote);
        let coordinator = CacheCoordinator::new(&executor, &remote, &calls);
        let dispatcher = Rc::new(Dispatcher {
            host: Rc::clone(&host),
            executor: Rc::clone(&executor),
            remote: Rc::clone(&remote),
            calls,
            coordinator: Rc::clone(&coordinator),
        });
        let proposer = Proposer::new(&host, router.client());
        let flush_all = FlushAll::new(&dispatcher, &proposer, cache);
        Rc::new(PrimaryReplica {
            host,
            executor,
            server,
            remote,
            coordinator,
            dispatcher,
            proposer,
            flush_all,
        })
    }

    /// Adds this module's counters to the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwarded += self.remote.sent_count();
        status.forwards_awaited += self.remote.in_flight_count();
    }
}
