//! HEADER

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::{Consensus, LogIndex, Micros, Role, Status};
use evenkeel_core::paxos::timing::Limits;
use evenkeel_engine::limits::{CHUNK_SIZE_MAX, PENDING_SIZE_MAX};
use evenkeel_engine::store::{Found, Rank, UnspilledKey};

use crate::diagnostics::observe::{Alike, KeyState, Memory, Queue};
use crate::router::SERVED_COUNT_MAX;
use crate::server::Node;
use crate::transport::SendQueue;

impl Node {
    /// How often it has found that a peer's clock and its own differ by more than leases allow for.
    pub fn clock_alarms(&self) -> u64 {
        self.peers.clock_alarms()
    }

    /// Whether it leads a group with a lease, and nothing has waited for its disk for so long. `now` is by its own clock.
    pub fn leads_well(&self, group: u32, now: Micros, wait_max: Micros) -> bool {
        let written = self.groups.oldest_unflushed();
        let read = self.storage.oldest_read();
        let is_prompt = written.into_iter().chain(read).all(|since| now.since(since) <= wait_max);
        is_prompt && self.groups.get(group).lease_holds(now)
    }

    /// Of the placement map, as this node knows it.
    pub fn map_epoch(&self) -> u64 {
        self.placement.map().epoch()
    }

    /// All keys of a shard's group as this replica has them, and the last slot that it has applied. Replicas that
    /// have applied the same slots have the same keys. Costs a walk over all of them.
    pub fn keys_of(&self, group: u32) -> (LogIndex, BTreeMap<(u16, Rank), Alike>) {
        let (applied, store) = (self.groups.get(group).machine().applied, self.storage.store());
        let mut keys: BTreeMap<(u16, Rank), Alike> = BTreeMap::new();
        for slot in self.context.slots_of(group) {
            for (rank, known) in store.all_from(slot, Rank::default()) {
                let alike = keys.entry((slot, rank)).or_default();
                alike.count += 1;
                if let Ok(UnspilledKey {
                    key,
                    found: Found { version, expires_at_ms, size, .. },
                    ..
                }) = known
                {
                    let state = KeyState { version, expires_at_ms, size };
                    alike.named.insert(Bytes::copy_from_slice(key), state);
                }
            }
        }
        (applied, keys)
    }

    /// The sequence up to which the engine says that all records of the log are durable.
    pub fn log_durable(&self) -> u64 {
        self.storage.engine().durable().0
    }

    /// What grows while a peer or the disk is slow; not answers that wait for a peer, nor requests that are held back.
    pub fn queues(&self) -> Vec<Queue> {
        let queue = |what, length: usize, max: usize| Queue {
            what,
            length: length as u64,
            max: max as u64,
        };
        let pending = self.storage.engine().pending_bytes();
        let mut queues = vec![
            queue("bytes that wait for its disk", pending, PENDING_SIZE_MAX + CHUNK_SIZE_MAX),
            queue("requests of peers under way", self.forward_server.in_flight(), SERVED_COUNT_MAX),
            queue(
                "bytes that wait for one peer",
                self.peers.waiting_bytes_max(),
                SendQueue::BYTES_MAX,
            ),
        ];
        for group in self.groups.iter() {
            let Status { first, commit, last, role, .. } = group.core().status();
            let length = (group.machine().applied.min(commit).0 + 1).saturating_sub(first.0);
            let max = self.context.config().retained_max;
            queues.push(Queue { what: "applied entries of a group in memory", length, max });
            if role == Role::Leader {
                // What it found when it was elected, it could not refuse.
                let length = last.0.saturating_sub(commit.0.max(group.term().opening));
                let max = Limits::default().window_count_max;
                queues.push(Queue { what: "proposals of a group open", length, max });
            }
        }
        queues
    }

    /// Of each keyspace, by their numbers.
    pub fn memory(&self) -> [Memory; 2] {
        [self.storage.store(), self.cache.store()].map(|store| {
            let max = if store.has_keys_only() { u64::MAX } else { store.memory_bytes_max() };
            Memory { used: store.bytes_used(), max, allocated: store.allocated_bytes() }
        })
    }
}
