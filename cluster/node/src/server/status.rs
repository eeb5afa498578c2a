//! Reports the status of this node and the topology of its cluster.

use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{Configuration, LogIndex, ReplicaId};
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;
use smallvec::SmallVec;

use crate::api::{
    Colocation, Condition, Execution, Liveness, MemoryUsage, NodeMetrics, NodeStatus, PeerSummary,
    ReportedCondition, SummarySource, Topology, TopologyMember, TopologyShard,
};
use crate::command::Invocation;
use crate::command::properties::{DELETES, WRITES_ARGUMENTS};
use crate::command::scan::is_listed;
use crate::config::{ClusterMode, NodeProfile};
use crate::context::Shards;
use crate::health::configured_hosts;
use crate::placement::{Route, initial_replica_id};
use crate::server::Node;
use crate::storage::Hold;

/// The peak memory usage may miss this much for each keyspace.
const PEAK_STEP_BYTES: u64 = 8 * 1024;
/// This many writes of this size add less than that.
const UNRECORDED_WRITE_COUNT_MAX: u8 = 24;
const SMALL_WRITE_SIZE_MAX: usize = 256;

impl Node {
    /// Returns by how many bytes the process can grow before work must wait.
    pub fn free_memory_bytes(&self) -> u64 {
        self.context.work_memory().free_bytes()
    }

    /// Measures the process, and returns whether it can grow by this much before work must wait.
    pub fn has_memory_for(&self, bytes: u64) -> bool {
        self.context.work_memory().has_room(bytes, 0)
    }

    /// Returns whether the process is near `node.memory_max`, and eviction can do no more about that.
    pub fn is_memory_exhausted(&self) -> bool {
        self.context.work_memory().is_exhausted()
    }

    /// Returns the cluster topology as known to this node. Takes time linear in the number of
    /// shards.
    pub fn topology(&self) -> Topology {
        let map = self.placement.map();
        let members: Vec<TopologyMember> = map
            .nodes()
            .iter()
            .map(|node| TopologyMember {
                name: node.name.clone(),
                id: self.member_id(&node.name),
                client_address: node.client_address,
                peer_address: node.peer_address,
                connected: node.replica == self.context.replica()
                    || self.peers.is_connected(&node.name),
            })
            .collect();
        let index_of =
            |replica: ReplicaId| map.nodes().iter().position(|node| node.replica == replica);
        let shards = map.shards().iter().enumerate().map(|(shard, placement)| TopologyShard {
            slots: self.context.slots_of(shard as u32 + 1),
            leader: self.leader_reports.leader_of(shard as u32 + 1).and_then(index_of),
            voters: placement.voters.voters.iter().filter_map(|voter| index_of(*voter)).collect(),
        });
        Topology {
            epoch: map.epoch(),
            generation: self.topology_generation(),
            me: index_of(self.context.replica()).unwrap_or(0),
            shards: shards.collect(),
            members,
            redirect: self.context.config().mode == ClusterMode::Redirect,
        }
    }

    /// Like `topology`, with the shards of a keyspace. A keyspace without shards has those of
    /// `default`.
    pub fn keyspace_topology(&self, keyspace: u8) -> Topology {
        let topology = self.topology();
        let map = self.placement.map();
        let entry = map.catalog().numbered(keyspace).filter(|entry| !entry.shards.is_empty());
        let Some(entry) = entry else { return topology };
        let index_of = |replica| map.nodes().iter().position(|node| node.replica == replica);
        let shards = (0..).zip(&entry.shards).map(|(number, shard)| {
            let primary = shard.primary.as_ref().map(|primary| primary.node);
            let leader = match primary {
                Some(node) => self.placement.is_responsive(node).then_some(node),
                None => {
                    let group = Shards::of(entry).groups().start + u32::from(number);
                    self.leader_reports.leader_of(group)
                }
            };
            let unlisted = primary.filter(|node| !shard.replicas.contains(*node));
            let voters = shard.replicas.voters.iter().copied().chain(unlisted);
            TopologyShard {
                slots: entry.slots_of(number),
                leader: leader.and_then(index_of),
                voters: voters.filter_map(index_of).collect(),
            }
        });
        Topology { shards: shards.collect(), ..topology }
    }

    /// Returns how many replicas have each acknowledged write of a primary-replica keyspace, or
    /// `None` for any other keyspace.
    pub fn in_sync_replicas(&self, keyspace: u8) -> Option<usize> {
        match self.placement.route(keyspace)? {
            Route::PrimaryReplica(id) => Some(self.primary_replica.dispatcher.replicas_in_sync(id)),
            _ => None,
        }
    }

    /// For a Paxos keyspace, returns a function that estimates how many followers have the writes
    /// that are committed now. A connected follower counts unless this node knows that it lags.
    pub fn follower_counter(&self, keyspace: u8) -> Option<impl Fn() -> usize> {
        let Route::Consensus(shards) = self.placement.route(keyspace)? else { return None };
        let led = move || {
            let groups = self.groups.iter().filter(|group| group.is_leader());
            let groups = groups.filter(move |group| shards.groups().any(|it| it == group.number()));
            groups.map(|group| (group.number(), group.core().status()))
        };
        let commits: BTreeMap<u32, LogIndex> = led().map(|(id, it)| (id, it.commit)).collect();
        Some(move || {
            let topology = self.keyspace_topology(keyspace);
            let voters = topology.shards.iter().map(|shard| shard.voters.len()).min().unwrap_or(0);
            let connected = topology.members.iter().filter(|member| member.connected).count();
            let lagging = led().map(|(id, status)| {
                let voting = status.progress.iter().filter(|it| Some(it.0) != status.learner);
                voting.filter(|(_, matched)| Some(matched) < commits.get(&id)).count()
            });
            // A committed write is on a majority.
            let holders = voters.saturating_sub(lagging.max().unwrap_or(0)).max(voters / 2 + 1);
            holders.min(connected).saturating_sub(1)
        })
    }

    /// Returns the host names under which clients reach the members, by member name.
    pub fn client_hosts(&self) -> BTreeMap<String, String> {
        let mut hosts = configured_hosts(self.context.config());
        hosts.extend(self.peer_health.client_hosts());
        hosts
    }

    /// Returns the zone, host and weight by which a member gets its replicas.
    pub fn profile_of(&self, name: &str) -> Option<NodeProfile> {
        let map = self.placement.map();
        Some(map.profile_of(map.node_named(name)?))
    }

    /// Returns what gossip says about the member with this name.
    pub fn liveness_of(&self, name: &str) -> Option<Liveness> {
        Some(self.gossip.liveness(self.placement.map().node_named(name)?.replica))
    }

    /// Returns the zones and hosts to which the map assigns several replicas of a shard.
    pub fn colocations(&self) -> Vec<Colocation> {
        self.placement.colocations()
    }

    /// Returns whether a member should vote on the placement map. The others are learners.
    pub fn is_placement_voter(&self, name: &str) -> Option<bool> {
        let map = self.placement.map();
        map.node_named(name).map(|node| map.voters().contains(node.replica))
    }

    /// Returns the map's epoch and each group's voters according to the map, indexed by group
    /// number.
    pub fn placement(&self) -> (u64, Vec<Configuration>) {
        let map = self.placement.map();
        let shards = map.shards().iter().map(|shard| shard.voters.clone());
        (map.epoch(), std::iter::once(map.voters()).chain(shards).collect())
    }

    /// Returns the voters with which the built-in groups began, indexed by group number. A node that has joined later
    /// returns none.
    pub fn first_voters(&self) -> Vec<Configuration> {
        let groups = 0..self.context.default_shards().groups().end;
        let known = groups.filter(|_| self.placement.is_initial_member());
        known.map(|number| self.placement.first_voters(number)).collect()
    }

    /// Returns a value that changes whenever the result of `topology` does.
    pub fn topology_generation(&self) -> u64 {
        let changes = self.peers.liveness_fingerprint().rotate_left(16)
            ^ self.leader_reports.changes() as u32;
        self.peers.map_epoch() << 32 | u64::from(changes)
    }

    /// Returns this node's counters and gauges.
    pub fn status(&self) -> NodeStatus {
        let name = &self.context.config().name;
        let mut status = NodeStatus {
            name: name.clone(),
            id: self.member_id(name),
            // The simulator's checkers call this with their own clock, which may be behind this
            // node's.
            uptime_us: runtime::clock::monotonic_us().saturating_sub(self.started_us),
            keyspaces: self.built_in_statuses().into(),
            shards_in_repair: self.log_repair.repair_count(),
            clock_alarms: self.peers.clock_alarms(),
            scrub: self.scrubber.status(),
            ..NodeStatus::default()
        };

        self.storage.report(&mut status);
        self.quota.report(&mut status);
        self.spill.report(&mut status);
        self.forwarder.report(&mut status);
        self.cache.report(&mut status);
        self.groups.report(&mut status);
        self.leader.report(&mut status);
        self.fetcher.report(&mut status);
        self.follower_reads.report(&mut status);
        self.snapshot_sender.report(&mut status);
        self.snapshot_receiver.report(&mut status);
        self.backups.report(&mut status);
        self.checkpointer.report(&mut status);
        self.compactor.report(&mut status);
        self.client.report(&mut status);
        self.primary_replica.report(&mut status);
        self.replica_gc.report(&mut status);

        let has_leader = |number: &u32| self.leader_reports.leader_of(*number).is_some();
        status.shards_with_leader =
            self.context.default_shards().groups().filter(has_leader).count();
        status
    }

    /// Returns the counters and histograms that `status` does not have.
    pub fn metrics(&self) -> NodeMetrics {
        NodeMetrics { read_latency: self.storage.read_latency(), ..self.groups.metrics() }
    }

    /// Returns the number of members that this node reaches only through another.
    pub fn relayed_member_count(&self) -> usize {
        self.peers.relayed_count()
    }

    /// Returns `None` if the node has started without a save file.
    pub fn warm_start(&self) -> Option<crate::api::WarmStart> {
        self.warm_restart.start()
    }

    /// Returns the size to which the limit and the device let the log grow, if that is known.
    pub fn log_capacity_bytes(&self) -> Option<u64> {
        self.storage.engine().capacity()
    }

    /// Returns the live bytes of the caches on disk.
    pub fn log_cached_bytes(&self) -> u64 {
        self.storage.cached_bytes()
    }

    /// Sets the source of the summary that this node sends its peers.
    pub fn set_summary_source(&self, source: SummarySource) {
        self.summaries.set_source(source);
    }

    /// Brings `peer_summaries` up to date. Above seven nodes, members send them only on request.
    pub async fn refresh_peer_summaries(&self) {
        self.summaries.refresh().await;
    }

    /// Returns the latest summary of each other member that has sent one, sorted by name.
    pub fn peer_summaries(&self) -> Vec<PeerSummary> {
        self.summaries.of_peers()
    }

    /// Returns the states of this node and its cluster that currently need an operator.
    pub fn conditions(&self) -> Vec<Condition> {
        self.health.conditions()
    }

    /// Returns the conditions of this node and of the members that it hears from, each with the name
    /// of the node that reports it.
    pub fn cluster_conditions(&self) -> Vec<(String, ReportedCondition)> {
        let name = &self.context.config().name;
        let own = self.conditions().into_iter().map(|it| (name.clone(), it.into()));
        own.chain(self.peer_health.conditions()).collect()
    }

    /// Sets further configuration keys and values that must be the same on all members. They are
    /// sent to the peers, so they must not be secret.
    pub fn set_security_settings(&self, settings: Vec<(&'static str, String)>) {
        self.settings_reports.set_security_settings(settings);
    }

    /// Sets the causes of the condition `certificate_expiring`. Without any, it ends.
    pub fn set_certificate_warnings(&self, warnings: &[String]) {
        self.health.set_certificate_warnings(warnings);
    }

    /// Returns how far the time of any shard is ahead of the wall clock, in milliseconds.
    pub fn time_ahead_ms(&self) -> u64 {
        self.groups.time_ahead_ms()
    }

    /// Returns the current and the peak memory usage of all keyspaces.
    pub fn memory_usage(&self) -> MemoryUsage {
        MemoryUsage { bytes: self.record_memory_usage(), bytes_peak: self.memory_bytes_peak.get() }
    }

    /// Updates the peak before a command that may free memory. That visits all stores, so it is
    /// skipped unless the command's keyspace has grown.
    pub(super) fn record_memory_growth(&self, keyspace: u8) {
        self.unrecorded_write_count.set(0);
        let bytes = self.with_stores(keyspace, Store::bytes_used).sum();
        let recorded = &self.recorded_memory_bytes[usize::from(keyspace)];
        if recorded.get() + PEAK_STEP_BYTES < bytes {
            self.record_memory_usage();
            recorded.set(bytes);
        } else {
            recorded.update(|it| it.min(bytes));
        }
    }

    /// Like `record_memory_growth`, but only now and then in a series of small strings.
    #[inline]
    pub(super) fn record_memory_growth_before(&self, keyspace: u8, write: &Invocation<'_>) {
        let is_small = write.has(WRITES_ARGUMENTS)
            && !write.has(DELETES)
            && write.arguments.size() <= SMALL_WRITE_SIZE_MAX;
        let skipped_count = self.unrecorded_write_count.get();
        if is_small && skipped_count != 0 {
            return self.unrecorded_write_count.set(skipped_count - 1);
        }

        self.record_memory_growth(keyspace);
        self.unrecorded_write_count.set(if is_small { UNRECORDED_WRITE_COUNT_MAX } else { 0 });
    }

    /// Updates the peak memory usage and returns the current one. Called periodically.
    pub(super) fn record_memory_usage(&self) -> u64 {
        let bytes = self.storage.all_stores().sum(Store::bytes_used)
            + self.cache.store().bytes_used()
            + self.memory_keyspaces.bytes_used();
        self.memory_bytes_peak.update(|peak| peak.max(bytes));
        bytes
    }

    /// Returns whether this node knows a leader for the placement group and every shard of `default`.
    pub fn is_serving(&self) -> bool {
        let has_leader = |number| self.leader_reports.leader_of(number).is_some();
        (0..self.context.default_shards().groups().end).all(has_leader)
    }

    /// Replies with an array of up to `limit` keys that this node has in a hash slot.
    pub fn keys_in_slot(self: &Rc<Node>, keyspace: u8, slot: u16, limit: usize) -> Execution {
        let node = Rc::clone(self);
        let route = self.placement.route(keyspace);

        if let Some(Route::MultiMaster(id)) = route {
            let mut reply = Box::pin(async move {
                match node.multi_master.keys_in_slot(id, slot).await {
                    Ok(keys) => {
                        Reply::Array(keys.into_iter().take(limit).map(Reply::Bulk).collect())
                    }
                    Err(error) => error.into(),
                }
            });
            // `MULTI` accepts the command only if it needs no disk.
            return reply
                .as_mut()
                .now_or_never()
                .map_or(Execution::Pending(reply), Execution::Done);
        }

        let list = move |store: &Store| {
            Vec::from_iter(
                store
                    .keys_in(slot)
                    .filter(|(key, _)| is_listed(key, None))
                    .take(limit)
                    .map(|(key, _)| Reply::bulk(key)),
            )
        };

        let has_spilled =
            self.with_stores(keyspace, |it| it.spilled_in_bucket(slot)).any(|count| count != 0);
        let Some(Route::Consensus(shards)) = route.filter(|_| has_spilled) else {
            let keys = self.with_stores(keyspace, list).flatten().take(limit);
            return Execution::Done(Reply::Array(keys.collect()));
        };

        Execution::Pending(Box::pin(async move {
            let mut keys = Vec::new();
            for group in shards.by_store().map(|shards| shards.group_of(slot)) {
                if node.spill.reload_bucket(group, slot, &mut Hold::default()).await.is_none() {
                    return ErrorKind::TryAgain
                        .reply("this node is shutting down: try another node");
                }
                keys.extend(list(&node.storage.store_of(group)));
                keys.truncate(limit);
            }
            Reply::Array(keys)
        }))
    }

    /// Returns the number of keys that this node has in a hash slot.
    pub fn count_keys_in_slot(&self, keyspace: u8, slot: u16) -> usize {
        match self.placement.route(keyspace) {
            Some(Route::MultiMaster(id)) => self.multi_master.count_keys_in_slot(id, slot),
            _ => self
                .with_stores(keyspace, |store| {
                    store.len_in(slot) - store.internal_len(slot..slot + 1)
                })
                .sum(),
        }
    }

    /// Returns random numbers, of which two nodes of this cluster share at least one, and those of other clusters none.
    pub fn cluster_tokens(&self) -> Vec<u64> {
        self.members.first_tokens()
    }

    /// Returns a member's 40-digit id. It is derived from the name, so it survives the loss of a
    /// disk. The last eight digits identify the cluster.
    fn member_id(&self, name: &str) -> String {
        let cluster = self.context.config().cluster.id;
        let id = initial_replica_id(cluster, name).0;
        let second_id = initial_replica_id(id, name).0;
        format!("{id:016x}{second_id:016x}{:08x}", cluster as u32)
    }

    /// Calls `read` with each store that this node has of a keyspace.
    pub(super) fn with_stores<T>(
        &self,
        keyspace: u8,
        read: impl Fn(&Store) -> T,
    ) -> impl Iterator<Item = T> {
        let stores = self.storage.stores();
        let results: Option<SmallVec<T, 1>> =
            self.placement.route(keyspace).map(|route| match route {
                Route::Consensus(shards) => {
                    shards.by_store().map(|it| read(&stores.get(it.store()))).collect()
                }
                Route::Cache => SmallVec::inline([read(&self.cache.store())]),
                Route::MultiMaster(id) => SmallVec::inline([read(&stores.get(id))]),
                Route::Local(id) | Route::PrimaryReplica(id) => {
                    SmallVec::inline([read(&self.memory_keyspace(id).store())])
                }
            });
        results.into_iter().flatten()
    }
}
