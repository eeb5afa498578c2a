//! Read-only access to a node's internal state, for tests and the simulator's oracles.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::{Configuration, LogIndex, Micros, Role, Status};
use evenkeel_core::paxos::timing::Limits;
use evenkeel_core::placement::catalog::{Primary, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Process;
use evenkeel_engine::limits::{CHUNK_SIZE_MAX, PENDING_SIZE_MAX};
use evenkeel_engine::store::{Found, Rank, UnspilledKey, Value};

use crate::context::Shards;
use crate::diagnostics::observe::{KeyState, KeysAtRank, Memory, Queue};
use crate::router::SERVED_COUNT_MAX;
use crate::server::Node;
use crate::transport::SendQueue;
use crate::types::collection::pack;

impl Node {
    /// Returns how often a peer's clock rate differed from this node's by more than leases allow.
    pub fn clock_alarms(&self) -> u64 {
        self.peers.clock_alarms()
    }

    /// Returns whether this node leads a group with a valid lease, and no disk operation has been
    /// pending for longer than `wait_max`. `now` is on this node's clock.
    pub fn leads_well(&self, group: u32, now: Micros, wait_max: Micros) -> bool {
        let oldest_write = self.groups.oldest_unflushed();
        let oldest_read = self.storage.oldest_read();
        let is_disk_responsive =
            oldest_write.into_iter().chain(oldest_read).all(|since| now.since(since) <= wait_max);
        is_disk_responsive && self.groups.get(group).lease_holds(now)
    }

    /// Returns the groups of the Paxos keyspaces in the catalog, each with its voters according to
    /// the map.
    pub fn catalog_groups(&self) -> Vec<(u32, Configuration)> {
        let groups =
            self.placement.consensus_keyspaces().into_iter().skip(1).flat_map(Shards::groups);
        groups.map(|it| (it, Configuration { voters: self.placement.wanted_voters(it) })).collect()
    }

    /// Returns whether the map assigns a shard of this keyspace to fewer nodes than its `replicas`.
    pub fn is_under_replicated(&self, keyspace: u8) -> bool {
        self.placement.map().catalog().numbered(keyspace).is_some_and(|entry| {
            entry.shards.iter().any(|shard| shard.replicas.voters.len() < entry.replicas.into())
        })
    }

    /// Returns each shard of a primary-replica keyspace: its primary in this node's map, and this
    /// process if it has a copy.
    pub fn cache_shards(&self, keyspace: u8) -> Vec<(Primary, Option<Process>)> {
        let map = self.placement.map();
        let shards = map.catalog().shards().filter(|(_, entry, _)| entry.number == keyspace);
        shards
            .filter_map(|(id, _, it)| {
                Some((it.primary.clone()?, self.primary_replica.host.holder(id)))
            })
            .collect()
    }

    /// Returns this node's copy of a primary-replica shard, if it has one: each key with a digest of its
    /// value and its expiry time.
    pub fn cached_items(&self, shard: ShardId) -> Option<BTreeMap<Vec<u8>, (u64, u64)>> {
        self.primary_replica.host.items(shard)
    }

    /// Returns whether a shard that this node leads has chunks of a deleted collection, and space to delete them.
    pub fn has_chunks_to_sweep(&self) -> bool {
        self.sweep_backlog() != 0
    }

    /// Returns the number of shards in which this node has chunks to free.
    pub fn sweep_backlog(&self) -> usize {
        self.context.groups().filter(|number| self.sweeper.has_work(*number)).count()
    }

    /// Returns the epoch of this node's placement map.
    pub fn map_epoch(&self) -> u64 {
        self.placement.map().epoch()
    }

    /// Returns the applied index and all keys of a shard's group. Replicas with the same applied
    /// index have the same keys. Takes time linear in the number of keys.
    pub fn keys_of(&self, group: u32) -> (LogIndex, BTreeMap<(u16, Rank), KeysAtRank>) {
        let applied = self.groups.get(group).machine().applied;
        let store = self.storage.store_of(group);
        let mut keys: BTreeMap<(u16, Rank), KeysAtRank> = BTreeMap::new();
        for slot in self.context.slots_of(group).filter(|slot| store.len_in(*slot) != 0) {
            for (rank, unspilled) in store.all_from(slot, Rank::default()) {
                let at_rank = keys.entry((slot, rank)).or_default();
                at_rank.count += 1;
                if let Ok(UnspilledKey {
                    key,
                    found: Found { version, expires_at_ms, size, .. },
                    ..
                }) = unspilled
                {
                    let state = KeyState { version, expires_at_ms, size };
                    at_rank.named.insert(Bytes::copy_from_slice(key), state);
                }
            }
        }
        (applied, keys)
    }

    /// Returns this node's copy of a key, if it has one. The value is `None` unless it is in memory.
    pub fn stored_value(&self, keyspace: u8, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let slot = slots::slot(key);
        self.with_stores(keyspace, |store| {
            match store.peek_unspilled(slot, key).map(|it| it.value) {
                Some(Value::Memory(root)) if let Some(table) = store.table_of(slot, key) => {
                    Some(pack(root, store.value_type(slot, key), table))
                }
                Some(Value::Memory(value)) => Some(Some(value.to_vec())),
                Some(Value::Log(..)) => Some(None),
                None => store.may_be_spilled(slot, key).then_some(None),
            }
        })
        .flatten()
        .next()
    }

    /// Returns the sequence number up to which the engine reports the log as durable.
    pub fn log_durable(&self) -> u64 {
        self.storage.engine().durable().0
    }

    /// Returns the queues that grow while a peer or the disk is slow. Excludes replies that wait
    /// for a peer and requests that are held back.
    pub fn queues(&self) -> Vec<Queue> {
        let queue = |what, length: usize, max: usize| Queue {
            what,
            length: length as u64,
            max: max as u64,
        };
        let pending = self.storage.engine().pending_bytes();
        let mut queues = vec![
            queue("bytes queued for the disk", pending, PENDING_SIZE_MAX + CHUNK_SIZE_MAX),
            queue(
                "forwarded requests in flight",
                self.forward_server.in_flight(),
                SERVED_COUNT_MAX,
            ),
            queue("bytes queued for one peer", self.peers.queued_bytes_max(), SendQueue::BYTES_MAX),
        ];
        for group in self.groups.iter() {
            let Status { first, commit, last, role, .. } = group.core().status();
            let length = (group.machine().applied.min(commit).0 + 1).saturating_sub(first.0);
            let max = self.context.config().retained_max;
            queues.push(Queue { what: "applied entries of a group in memory", length, max });
            if role == Role::Leader {
                // The limit does not apply to entries that the leader inherited at its election.
                let length = last.0.saturating_sub(commit.0.max(group.term().start_index));
                let max = Limits::default().window_count_max;
                queues.push(Queue { what: "uncommitted proposals of a group", length, max });
            }
        }
        queues
    }

    /// Like `memory_pool_excess`, as if the pool had at most `bytes_max`.
    pub fn memory_excess_over(&self, bytes_max: u64) -> Option<u64> {
        self.memory_pool.avoidable_excess(bytes_max)
    }

    /// Returns the memory usage of each built-in keyspace, indexed by keyspace number.
    pub fn memory(&self) -> [Memory; 2] {
        // The pool lowers a limit at any time, and eviction follows.
        let has_pool = self.context.settings().pool_bytes().is_some();
        [self.storage.store(), self.cache.store()].map(|store| {
            let max = if store.has_keys_only() {
                u64::MAX
            } else if has_pool {
                store.enforced_bytes_max()
            } else {
                store.memory_bytes_max()
            };
            Memory { used: store.bytes_used(), max, allocated: store.allocated_bytes() }
        })
    }
}
