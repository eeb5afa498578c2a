//! Multi-master keyspaces. See docs/internals/multi-master.md.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `commands`, `versioned`, `all_keys` | turn client commands into reads and writes |
//! | `typed` | the commands on counters and collections |
//! | `replacement` | a write with what it replaces |
//! | `coordinator` | reads and writes a key at a consistency level |
//! | `batches` | joins the small writes of a round |
//! | `admission` | makes requests wait while many are in progress |
//! | `layout` | the replicas of a shard, and which sets of them are quorums |
//! | `transactions` | runs `MULTI` on one key |
//! | `rpc` | sends requests to replicas, on this node or another |
//! | `serve` | handles those requests |
//! | `replica`, `shard` | this node's copy of a keyspace, and its state for each shard |
//! | `local_store`, `pages` | keep that copy in the log |
//! | `hints` | writes that wait for a replica to return |
//! | `anti_entropy` | makes two replicas equal |
//! | `maintenance` | schedules anti-entropy and finishes moves |
//! | `purge` | discards expired values and purges tombstones |
//! | `unlisted` | the tombstones that are only on disk |

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceId, Mode};
use evenkeel_engine::version::typed::stable_hash;
use evenkeel_engine::version::{HybridClock, Sibling, VersionSet, VersionVector};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};

use self::admission::Admission;
use self::batches::Batches;
use self::hints::Hints;
use self::local_store::LocalStore;
use self::replica::Replica;
use self::rpc::Calls;
use self::typed::{LastProjection, Queues};
use crate::api::{KeyspaceStatus, MultiMasterStatus, keyspace_limits};
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::placement::Placement;
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::Peers;

pub(crate) use self::commands::needs_consensus;
pub(crate) use self::pages::page_key;
pub(crate) use self::shard::incomplete_shard;
pub(crate) use self::typed::{collection_of, string_siblings};

mod admission;
mod all_keys;
mod anti_entropy;
mod batches;
mod commands;
mod coordinator;
mod hints;
mod layout;
mod local_store;
mod maintenance;
mod pages;
mod purge;
mod replacement;
mod replica;
mod rpc;
mod runs;
mod serve;
mod shard;
mod transactions;
mod typed;
mod unlisted;
mod versioned;

/// Keys with this prefix hold a replica's own state.
pub(crate) const RESERVED_PREFIX: &[u8] = b"\0evenkeel\0";
/// Maximum total size and number of the siblings that one replica has written to a key. The siblings
/// of all replicas together then fit in one value.
const WRITTEN_BYTES_MAX: usize = keyspace_limits::MULTI_MASTER_VALUE_SIZE_MAX;
const WRITTEN_COUNT_MAX: usize = 16;
/// A renewal is acknowledged only until this long after the expiry time that it replaces.
const RENEWAL_DELAY_MS_MAX: u64 = 1_000;

type Result<T> = std::result::Result<T, RequestError>;

/// Serves all multi-master keyspaces of a node.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct MultiMaster {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    client: Rc<GroupClient>,
    /// Whether this node's log has ever been corrupt.
    was_damaged: bool,
    replicas: RefCell<BTreeMap<KeyspaceId, Rc<Replica>>>,
    clock: RefCell<HybridClock>,
    admission: Rc<Admission>,
    calls: Calls,
    batches: Batches,
    queues: Queues,
    last_projection: LastProjection,
    hints: RefCell<Hints>,
    counters: Cell<MultiMasterStatus>,
}

impl MultiMaster {
    #[expect(clippy::too_many_arguments, reason = "one for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Groups,
        client: &Rc<GroupClient>,
    ) -> Rc<MultiMaster> {
        Rc::new(MultiMaster {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            client: Rc::clone(client),
            was_damaged: groups.get(PLACEMENT_GROUP).machine().discarded_upto.0 != 0,
            replicas: RefCell::default(),
            clock: RefCell::default(),
            admission: Admission::new(context.config().request_timeout),
            calls: Calls::default(),
            batches: Batches::default(),
            queues: Queues::default(),
            last_projection: LastProjection::default(),
            hints: RefCell::default(),
            counters: Cell::default(),
        })
    }

    /// Follows the keyspaces that this node has opened or closed.
    pub(crate) fn reconcile(self: &Rc<Self>) {
        let map = self.placement.map();
        let mut replicas = self.replicas.borrow_mut();
        replicas.retain(|id, _| self.context.is_open(*id));
        for entry in map.catalog().keyspaces().iter().filter(|it| it.mode == Mode::MultiMaster) {
            if self.context.is_open(entry.id) && !replicas.contains_key(&entry.id) {
                let store = LocalStore::new(
                    &self.context,
                    &self.storage,
                    &self.spill,
                    &self.client,
                    entry.id,
                );
                let replica = Rc::new(Replica::new(entry, store, self.was_damaged));
                replicas.insert(entry.id, Rc::clone(&replica));
                drop(runtime::spawn(purge::discard_expired(Rc::clone(self), Rc::clone(&replica))));
                drop(runtime::spawn(Rc::clone(self).maintain(replica)));
            }
        }
    }

    pub(crate) fn status(&self) -> MultiMasterStatus {
        let mut status = self.counters.get();
        (status.hints, status.hint_bytes) = self.hints.borrow().totals();
        let now_ms = self.now_ms();
        status.tombstones = self.replicas.borrow().values().map(|it| it.dead_count(now_ms)).sum();
        status
    }

    /// Turns the status of a keyspace's store into that of the clients' keys.
    pub(crate) fn report(
        &self,
        keyspace: KeyspaceId,
        mut status: KeyspaceStatus,
    ) -> KeyspaceStatus {
        if let Some(replica) = self.replica(keyspace) {
            replica.report(self.now_ms(), &mut status);
        }
        status
    }

    /// Returns this node's keys in a hash slot.
    pub(crate) async fn keys_in_slot(&self, keyspace: KeyspaceId, slot: u16) -> Result<Vec<Bytes>> {
        let Some(replica) = self.replica(keyspace) else { return Ok(Vec::new()) };
        replica.live_keys_in(slot, self.now_ms()).await
    }

    pub(crate) fn count_keys_in_slot(&self, keyspace: KeyspaceId, slot: u16) -> usize {
        self.replica(keyspace).map_or(0, |replica| replica.live_count_in(slot, self.now_ms()))
    }

    fn replica(&self, keyspace: KeyspaceId) -> Option<Rc<Replica>> {
        self.replicas.borrow().get(&keyspace).cloned()
    }

    fn count(&self, change: impl FnOnce(&mut MultiMasterStatus)) {
        let mut counters = self.counters.get();
        change(&mut counters);
        self.counters.set(counters);
    }

    /// Counts the removal of a key that had no value from `dead_from_ms` on.
    fn count_purged(&self, replica: &Replica, dead_from_ms: u64) {
        self.count(|counters| counters.tombstones_purged += 1);
        if (1..=self.now_ms()).contains(&dead_from_ms) {
            replica.count_expired();
        }
    }

    /// Returns the wall time, or that of the majority if this node's clock is wrong.
    fn now_ms(&self) -> u64 {
        self.context.clock().now_ms()
    }
}

/// Returns a hash of a key, its entries and the states of its siblings, or 0 if it has none. It is sent to
/// other nodes. The state of a sibling is its dot alone, until it is renewed or its value is discarded.
fn digest(key: &[u8], versions: &VersionSet) -> u64 {
    if versions.siblings().is_empty() {
        return 0;
    }
    let numbers = versions.siblings().iter().flat_map(|it| {
        let renewal =
            versions.renewed_at(it.dot).into_iter().flat_map(|at| [at.0, it.expires_at_ms]);
        let discard = (it.value.is_none() && !it.is_delete()).then_some(0);
        [it.dot.actor, it.dot.counter].into_iter().chain(renewal).chain(discard)
    });
    let numbers = numbers.chain(versions.entries_digest());
    stable_hash(key.iter().copied().chain(numbers.flat_map(u64::to_le_bytes)))
}

/// Returns whether `EXISTS` finds the key.
fn exists(versions: &VersionSet, now_ms: u64) -> bool {
    match versions.has_edits() {
        true => versions.current(now_ms).is_some(),
        false => versions.latest().is_some_and(|sibling| sibling.value_at(now_ms).is_some()),
    }
}

/// Returns whether a delete would change nothing. An expired value does not count as deleted, because
/// another replica may have renewed it.
fn is_deleted(versions: &VersionSet) -> bool {
    versions.siblings().iter().all(Sibling::is_delete)
}

fn encode_set(versions: &VersionSet) -> Bytes {
    versions.encode(&VersionVector::default()).into()
}

fn decode_set(bytes: &Bytes) -> Result<VersionSet> {
    VersionSet::decode(bytes.clone(), &VersionVector::default()).ok_or_else(malformed)
}

fn encode_vector(vector: &VersionVector) -> Bytes {
    let mut bytes = Vec::new();
    vector.encode(&mut bytes);
    bytes.into()
}

fn decode_vector(mut bytes: &[u8]) -> Result<VersionVector> {
    VersionVector::decode(&mut bytes).ok_or_else(malformed)
}

fn malformed() -> RequestError {
    ErrorKind::InvalidPeerReply.error("malformed versions")
}

fn dropped() -> RequestError {
    ErrorKind::FailedPrecondition.error("the keyspace was dropped")
}

/// Runs futures concurrently, and returns their results in order.
async fn join_all<T: 'static>(
    futures: impl IntoIterator<Item = impl Future<Output = Result<T>> + 'static>,
) -> Vec<Result<T>> {
    let mut futures: Vec<_> = futures.into_iter().collect();
    let Some(last) = futures.pop() else { return Vec::new() };
    let tasks: Vec<_> = futures.into_iter().map(runtime::spawn).collect();
    let last = last.await;
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.unwrap_or_else(|| Err(ErrorKind::Stopping.error(""))));
    }
    results.push(last);
    results
}
