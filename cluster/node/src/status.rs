//! What there is to tell about this node and its cluster.

use std::net::SocketAddr;

use std::cell::RefCell;
use std::rc::Rc;

use evenkeel_core::consensus::{Configuration, Consensus, ReplicaId};
use evenkeel_engine::Histogram;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::api::{
    Execution, KEYSPACE_NAMES, KeyspaceStatus, NodeStatus, Topology, TopologyMember, TopologyShard,
};
use crate::config::ClusterMode;
use crate::genesis::{founder_id, placement_voters};
use crate::node::Node;
use crate::origin::Origin;
use crate::shelving::Hold;

impl Node {
    /// Who serves what, as far as this node knows. Costs a walk over all shards.
    pub fn topology(&self) -> Topology {
        let map = self.map.borrow();
        let members: Vec<TopologyMember> = map
            .nodes()
            .iter()
            .map(|node| TopologyMember {
                name: node.name.clone(),
                id: self.member_id(&node.name),
                client_address: node.client_address,
                peer_address: node.peer_address,
                connected: node.replica == self.replica || self.peers.is_connected(&node.name),
            })
            .collect();
        let place =
            |replica: ReplicaId| map.nodes().iter().position(|node| node.replica == replica);
        let shards = map.shards().iter().enumerate().map(|(shard, placement)| TopologyShard {
            slots: self.slots_of(shard as u32 + 1),
            leader: self.leader_of(shard as u32 + 1).and_then(place),
            voters: placement.voters.voters.iter().filter_map(|voter| place(*voter)).collect(),
        });
        Topology {
            epoch: map.epoch(),
            generation: self.topology_generation(),
            me: place(self.replica).unwrap_or(0),
            shards: shards.collect(),
            members,
            redirect: self.config.mode == ClusterMode::Redirect,
        }
    }

    /// The map's epoch, and who should vote on each group: the placement group first, then the shards.
    pub fn placement(&self) -> (u64, Vec<Configuration>) {
        let map = self.map.borrow();
        let shards = map.shards().iter().map(|shard| shard.voters.clone());
        (map.epoch(), std::iter::once(placement_voters(&map)).chain(shards).collect())
    }

    /// Changes whenever `topology` would.
    pub fn topology_generation(&self) -> u64 {
        let changes =
            self.peers.presence().rotate_left(16) ^ self.metrics.role_changes.get() as u32;
        self.peers.map_epoch.get() << 32 | u64::from(changes)
    }

    /// Everything that a person or a metric may ask for.
    pub fn status(&self) -> NodeStatus {
        let engine = self.engine.borrow().status();
        let shards = self.groups.iter().skip(1);
        let mut status = NodeStatus {
            name: self.config.name.clone(),
            id: self.member_id(&self.config.name),
            // The simulator's oracles ask by a clock of their own, which may be behind this node's.
            uptime_us: runtime::clock::monotonic_us().saturating_sub(self.started_us),
            shard_count: self.groups.len() - 1,
            shards_loading: self.sleepers.count(),
            shards_in_repair: self.repair_count(),
            leader_changes: self.metrics.leader_changes.get(),
            keyspaces: vec![
                keyspace_status(0, &self.store.borrow()),
                keyspace_status(1, &self.cache.borrow()),
            ],
            log_bytes: engine.segment_bytes,
            log_segments: engine.segments,
            log_segments_free: engine.segments_free,
            log_live_bytes: self.store.borrow().live_total().bytes,
            log_room_bytes: engine.room_bytes,
            compaction_bytes: self.metrics.moved_bytes.get(),
            checkpoints: engine.checkpoints,
            checkpoint_bytes: self.metrics.page_bytes.get(),
            full_refusals: self.metrics.full_refusals.get(),
            room_waits: self.metrics.room_waits.get(),
            memory_refusals: self.metrics.memory_refusals.get(),
            shelving: self.shelving_status(),
            flushes: engine.flushes,
            device_reads: engine.device_reads,
            commit_us: quantiles(&self.metrics.commit_us.borrow()),
            device_read_us: quantiles(&self.metrics.device_read_us.borrow()),
            log_payload_bytes: engine.payload_bytes,
            log_stored_bytes: engine.stored_bytes,
            log_compressed: engine.compressed,
            log_compressed_in_vain: engine.compressed_in_vain,
            log_encryption_key: engine.key.map(|key| key.to_string()).unwrap_or_default(),
            disk_backend: engine.disk.to_string(),
            proposals: self.metrics.proposals.get(),
            forwarded: self.metrics.forwarded.get(),
            forwards_awaited: self.forwards.borrow().len(),
            replica_reads: self.metrics.replica_reads.get(),
            replica_reads_at_once: self.metrics.replica_reads_at_once.get(),
            replica_questions: self.metrics.replica_questions.get(),
            clock_alarms: self.metrics.clock_alarms.get(),
            writes_awaited: self.origins.borrow().iter().map(Origin::awaited).sum(),
            snapshots_held: self.backups.borrow().len(),
            snapshots_sent: self.metrics.snapshots_sent.get(),
            snapshots_installed: self.metrics.snapshots_installed.get(),
            snapshots_arriving: self.inbound.borrow().len(),
            snapshots_arrived_bytes: self.inbound.borrow().values().map(|it| it.bytes).sum(),
            cache_disk: self.overflow.status(),
            damaged_reads: self.metrics.damaged_reads.get(),
            scrub: self.scrub.status(),
            ..NodeStatus::default()
        };
        let moved = (1..self.groups.len() as u32).filter(|number| self.has_moved_away(*number));
        status.shards_left_over = moved.count();
        for group in shards {
            let group = group.borrow();
            let core = group.core.status();
            status.shards_led += usize::from(group.is_leader());
            let led = group.is_leader() || group.leader().is_some();
            status.shards_with_leader += usize::from(led);
            for (_, vouched) in &core.progress {
                status.lag_max = status.lag_max.max(core.last.0.saturating_sub(vouched.0));
            }
        }
        status
    }

    /// Whether every shard has a leader that this node knows of.
    pub fn is_serving(&self) -> bool {
        let led = |number| self.leader_of(number).is_some();
        (0..self.groups.len() as u32).all(led)
    }

    /// Keys on this node in one hash slot, at most `limit` of them: an array.
    pub fn keys_in_slot(self: &Rc<Node>, keyspace: u8, slot: u16, limit: usize) -> Execution {
        let list = move |store: &Store| {
            Reply::Array(store.keys_in(slot).take(limit).map(|(key, _)| Reply::bulk(key)).collect())
        };
        let store = self.store_of(keyspace).borrow();
        if store.shelved_around(slot) == 0 {
            return Execution::Done(list(&store));
        }
        let node = Rc::clone(self);
        Execution::Pending(Box::pin(async move {
            match node.unshelve_around(slot, &mut Hold::default()).await {
                Some(()) => list(&node.store.borrow()),
                None => Reply::error("TRYAGAIN this node is stopping: ask another one"),
            }
        }))
    }

    /// How many there are.
    pub fn count_keys_in_slot(&self, keyspace: u8, slot: u16) -> usize {
        self.store_of(keyspace).borrow().len_in(slot)
    }

    fn store_of(&self, keyspace: u8) -> &RefCell<Store> {
        if keyspace == 0 { &self.store } else { &self.cache }
    }

    /// Changes the memory budget of a keyspace, in bytes; takes effect with the next write.
    pub fn set_memory_budget(&self, keyspace: u8, bytes: u64) {
        self.store_of(keyspace).borrow_mut().set_memory_bytes_max(bytes);
    }

    pub(crate) fn leader_of(&self, number: u32) -> Option<ReplicaId> {
        let group = self.groups[number as usize].borrow();
        if group.is_leader() { Some(self.replica) } else { group.leader() }
    }

    /// Where clients reach a member, once it has said so.
    pub(crate) fn client_address(&self, replica: ReplicaId) -> Option<SocketAddr> {
        let address = self.map.borrow().node(replica)?.client_address;
        (!address.ip().is_unspecified()).then_some(address)
    }

    /// Whether this node has a vote in a group.
    pub(crate) fn is_voter(&self, number: u32) -> bool {
        let map = self.map.borrow();
        let shard = map.shards().get((number as usize).wrapping_sub(1));
        shard.is_none_or(|shard| shard.voters.voters.contains(&self.replica))
    }

    /// Whether this replica hears of a new leader as soon as anybody: it votes, is awake, and has its keys.
    pub(crate) fn will_hear(&self, number: u32) -> bool {
        !self.sleepers.want(number)
            && self.is_voter(number)
            && !self.groups[number as usize].borrow().is_short_of_what_it_had()
    }

    /// Somebody who may know a group's leader, another one each time: its voters by the map, and between two
    /// rounds of them one of the other members. Who is to vote may have to learn first, and know nobody.
    pub(crate) fn somebody_of(&self, number: u32, tries: usize) -> Option<ReplicaId> {
        let map = self.map.borrow();
        let shard = (number as usize).checked_sub(1).and_then(|shard| map.shards().get(shard));
        let votes = |replica: &ReplicaId| shard.is_none_or(|shard| shard.voters.contains(*replica));
        let everybody = map.nodes().iter().map(|node| node.replica);
        let there =
            everybody.filter(|replica| !self.is_self(*replica) && self.peers.is_heard(*replica));
        let (voters, others): (Vec<_>, Vec<_>) = there.partition(votes);
        let (round, place) = (tries / (voters.len() + 1), tries % (voters.len() + 1));
        voters.get(place).or_else(|| others.get(round % others.len().max(1))).copied()
    }

    /// A member's forty digits: of its name, so that they stay when it comes back without its disk. By the last
    /// eight, clients tell its cluster from another.
    fn member_id(&self, name: &str) -> String {
        let cluster = self.config.cluster.id;
        let id = founder_id(cluster, name).0;
        let more = founder_id(id, name).0;
        format!("{id:016x}{more:016x}{:08x}", cluster as u32)
    }
}

/// The median, the 99th percentile, the highest.
fn quantiles(histogram: &Histogram) -> [u64; 3] {
    [histogram.quantile(500), histogram.quantile(990), histogram.max()]
}

fn keyspace_status(number: usize, store: &Store) -> KeyspaceStatus {
    let (stats, lag) = (store.stats(), store.expiry_lag());
    KeyspaceStatus {
        name: KEYSPACE_NAMES[number].to_string(),
        keys: store.len() as u64,
        volatile_keys: store.volatile_len() as u64,
        bytes_used: store.bytes_used(),
        bytes_max: store.memory_bytes_max(),
        eviction: store.eviction().name(),
        eviction_now: store.eviction_now().name(),
        hits: stats.hits + stats.hits_log,
        misses: stats.misses,
        evicted: stats.evicted,
        expired: stats.expired,
        expiry_lag_ms: quantiles(lag),
    }
}
