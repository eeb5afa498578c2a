//! The `primary-replica` keyspaces: drives `evenkeel_core::primary_replica`, holds the shards that
//! it assigns to this node, and routes client commands to their primaries.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `driver` | background tasks, peer frames, and the core's effects |
//! | `dispatch`, `all_keys` | client commands: splitting by shard, pipeline order, retries |
//! | `parts` | running the parts of a split command |
//! | `transaction`, `wait` | `EXEC` and `WATCH`; `WAIT` |
//! | `across_shards` | transactions across shards |
//! | `locks`, `waiting` | their locks; the requests that wait for those |
//! | `forward`, `serve` | requests to other primaries; requests from other nodes |
//! | `work` | what a request asks of a shard |
//! | `value_sizes` | bounds on the size of replies |
//! | `primary` | executing a request on the primary |
//! | `uncommitted` | replies that wait for the replicas |
//! | `large_writes` | the entries of a write, in one batch or in parts |
//! | `refill`, `table_copies` | copying a shard's keys; copying the chunks of a large value |
//! | `replica`, `incoming` | applying batches; what arrives over several entries |
//! | `hot_keys` | telling replicas which keys are read |
//! | `proposals` | changes of the placement map |
//! | `flush_all` | `FLUSHALL` of the in-memory keyspaces of all nodes |
//! | `keyspace` | this node's part of one keyspace |
//! | `outbox` | what is sent to each peer at the end of a round |
//! | `messages` | the core's messages to and from their wire form |
//!
//! **Invariant.** With `acks sync`, no reply shows a write, or acknowledges one, before every
//! in-sync replica has applied it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{
    CatalogCommand, KeyspaceId, Primary, Shard, ShardId, VERSION_CACHE,
};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::{Input, Process, Replicator};
use evenkeel_engine::store::Hint;
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use self::across_shards::Coordination;
use self::forward::Forwards;
use self::keyspace::Keyspace;
use self::large_writes::{LargeWrites, WriteEntries};
use self::outbox::Outbox;
use self::refill::Refills;
use self::serve::Served;
use self::table_copies::TableCopies;
use self::uncommitted::Uncommitted;
use self::value_sizes::ValueSizes;
use crate::api::NodeStatus;
use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::context::{NodeContext, now};
use crate::placement::Placement;
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::transport::Peers;

mod across_shards;
mod all_keys;
mod dispatch;
mod driver;
mod flush_all;
mod forward;
mod hot_keys;
mod incoming;
mod keyspace;
mod large_writes;
mod locks;
mod messages;
mod outbox;
mod parts;
mod primary;
mod proposals;
mod refill;
mod replica;
mod serve;
mod table_copies;
mod transaction;
mod uncommitted;
mod value_sizes;
mod wait;
mod waiting;
mod work;

/// Serves the `primary-replica` keyspaces.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PrimaryReplica {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    cache: Rc<LocalCache>,
    stores: Rc<MemoryKeyspaces>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    me: Process,
    core: RefCell<Replicator>,
    /// The epoch of the map that `core` and `keyspaces` reflect.
    map_epoch: Cell<u64>,
    keyspaces: RefCell<BTreeMap<KeyspaceId, Rc<Keyspace>>>,
    outbox: RefCell<Outbox>,
    uncommitted: RefCell<Uncommitted>,
    forwards: Forwards,
    served: Served,
    coordination: Coordination,
    value_sizes: ValueSizes,
    /// See `round_time`.
    round_time: Cell<Option<Micros>>,
    refills: RefCell<Refills>,
    table_copies: RefCell<TableCopies>,
    write_entries: RefCell<WriteEntries>,
    large_writes: RefCell<LargeWrites>,
    /// A change of the map that the background task is about to propose.
    proposal: Cell<Option<CatalogCommand>>,
    /// The nodes whose proposal this node is repeating.
    proposing_for: RefCell<BTreeSet<ReplicaId>>,
    /// The flush count for which `cache` has been cleared or is being cleared.
    flush_count: Cell<u64>,
    /// Wakes the background task. The flag saves an atomic operation for each write.
    wakeup: Notify,
    is_woken: Cell<bool>,
}

impl PrimaryReplica {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        cache: &Rc<LocalCache>,
        stores: &Rc<MemoryKeyspaces>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
    ) -> Rc<PrimaryReplica> {
        let me = Process { node: context.replica(), run_id: runtime::random_u64().max(1) };
        let map = placement.map();
        let this = Rc::new(PrimaryReplica {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            cache: Rc::clone(cache),
            stores: Rc::clone(stores),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            me,
            core: RefCell::new(Replicator::new(me, context.config().timing, &map, now())),
            map_epoch: Cell::default(),
            keyspaces: RefCell::default(),
            outbox: RefCell::default(),
            uncommitted: RefCell::default(),
            forwards: Forwards::default(),
            served: Served::default(),
            coordination: Coordination::default(),
            value_sizes: ValueSizes::default(),
            round_time: Cell::default(),
            refills: RefCell::default(),
            table_copies: RefCell::default(),
            write_entries: RefCell::default(),
            large_writes: RefCell::default(),
            proposal: Cell::default(),
            proposing_for: RefCell::default(),
            flush_count: Cell::new(map.catalog().flush_count()),
            wakeup: Notify::new(),
            is_woken: Cell::default(),
        });
        this.step(Input::LocalKeyspacesCleared(map.catalog().flush_count()));
        this
    }

    /// Starts to hand this node's shards over, for a shutdown.
    pub(crate) fn begin_stop(&self) {
        self.step(Input::Stop);
    }

    /// Returns whether a shutdown should wait for a handover.
    pub(crate) fn is_needed(&self) -> bool {
        self.core.borrow().is_needed(now())
    }

    /// Returns whether this node is copying a shard to another.
    pub(crate) fn is_refilling(&self) -> bool {
        !self.refills.borrow().is_empty()
    }

    /// Returns this process if it has a copy of a shard.
    pub(crate) fn holder(&self, id: ShardId) -> Option<Process> {
        self.core.borrow().holds(id).then_some(self.me)
    }

    /// See `Node::cached_items`.
    pub(crate) fn items(&self, id: ShardId) -> Option<BTreeMap<Vec<u8>, (u64, u64)>> {
        self.holder(id).and(self.keyspaces.borrow().get(&id.keyspace)).map(|it| it.items(id.shard))
    }

    /// Returns whether this process is a shard's primary or an in-sync replica.
    pub(crate) fn is_in_sync(&self, id: ShardId) -> bool {
        let core = self.core.borrow();
        let is_listed =
            |it: &Primary| Process::of(it) == self.me || it.in_sync.contains(self.me.node);
        core.holds(id) && core.primary_of(id).is_some_and(is_listed)
    }

    /// Returns a shard's primary, if its process is running.
    pub(crate) fn running_primary(&self, shard: &Shard) -> Option<ReplicaId> {
        let is_running =
            |primary: &&Primary| self.core.borrow().is_running(Process::of(primary), now());
        shard.primary.as_ref().filter(is_running).map(|primary| primary.node)
    }

    pub(crate) fn is_primary(&self, id: KeyspaceId, slot: u16) -> bool {
        self.keyspaces.borrow().get(&id).is_some_and(|it| it.is_primary(slot))
    }

    /// Returns the prefetch hint for a key, or `None` if its commands are forwarded.
    #[inline]
    pub(crate) fn hint(&self, id: KeyspaceId, key: &[u8]) -> Option<Hint> {
        let slot = slots::slot(key);
        self.keyspaces.borrow().get(&id)?.is_primary(slot).then(|| Hint::new(slot, key))
    }

    /// Adds this module's counters to the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwarded += self.forwards.sent_count();
    }

    /// Returns this node's part of a keyspace, or `None` if the keyspace was dropped.
    #[inline]
    fn keyspace(&self, id: KeyspaceId) -> Option<Rc<Keyspace>> {
        self.refresh();
        self.keyspaces.borrow().get(&id).cloned()
    }

    /// Returns whether every member supports `VERSION_CACHE`.
    fn is_upgraded(&self) -> bool {
        VERSION_CACHE <= self.placement.map().catalog().version()
    }

    /// Deletes this node's keys of a shard.
    fn discard(&self, id: ShardId) {
        if let Some(keyspace) = self.keyspaces.borrow().get(&id.keyspace) {
            keyspace.discard(id.shard);
        }
    }

    /// Prefetches the keys of a frame, each given with its keyspace id. Only one keyspace is
    /// covered, and a single key gains nothing.
    fn prefetch<'a>(&self, keys: impl Iterator<Item = (u16, &'a [u8])> + Clone) {
        if let Some((id, _)) = keys.clone().nth(1)
            && let Some(keyspace) = self.keyspaces.borrow().get(&KeyspaceId(id))
        {
            let hints =
                keys.filter(|it| it.0 == id).map(|(_, key)| Hint::new(slots::slot(key), key));
            keyspace.cache().store().prefetch(hints);
        }
    }

    /// Returns a time in the current round, which saves a reading of the clock for each request. It
    /// serves deadlines and routing, but never a lease check.
    #[inline]
    fn round_time(&self) -> Micros {
        self.round_time.get().unwrap_or_else(|| {
            let now = now();
            self.round_time.set(Some(now));
            self.wake();
            now
        })
    }

    /// Makes the background task end the round.
    #[inline]
    fn wake(&self) {
        if !self.is_woken.replace(true) {
            self.wakeup.notify_one();
        }
    }
}
