//! State that all modules share: the configuration, the identity, and the open Paxos keyspaces.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{Boundary, Catalog, KeyspaceEntry, KeyspaceId, Mode};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::replica::Algorithm;
use evenkeel_runtime as runtime;

pub(crate) use self::deadline::{Deadline, Outlook, Timeouts};
pub(crate) use self::majority_clock::{MajorityClock, Offset};
pub(crate) use self::script_clock::ScriptClock;
pub(crate) use self::settings::{KeyspaceSettings, SettingsTable, TtlSettings};
pub(crate) use self::shards::{
    DEFAULT_ID, PLACEMENT_GROUP, Shards, StoreId, group_of, keyspace_of, shard_of,
};
pub(crate) use self::tables::{CellMap, PerGroup};
use crate::config::{NodeConfig, PipelineOrdering};
use crate::diagnostics::counters::LeaseCounters;
use crate::diagnostics::observe;
use crate::long_work::LongWork;
use crate::work_memory::WorkMemory;

mod deadline;
mod majority_clock;
mod script_clock;
mod settings;
mod shards;
mod tables;

/// The configuration, identity and shutdown state of this node.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct NodeContext {
    config: NodeConfig,
    replica: ReplicaId,
    /// Shutdown has begun: background tasks start no new work.
    stopping: Cell<bool>,
    /// The node has started with a map below `VERSION_SERVED_MIN`, and runs only the placement group so far.
    awaits_raise: Cell<bool>,
    /// The log is being closed: nothing may be appended.
    closing: Cell<bool>,
    /// The Paxos keyspaces of the catalog whose groups this node runs.
    keyspaces: RefCell<BTreeMap<KeyspaceId, OpenKeyspace>>,
    /// The number of their groups.
    catalog_group_count: Cell<usize>,
    pipeline_ordering: Cell<PipelineOrdering>,
    /// The configured number of members of this node's server.
    member_count: Cell<u8>,
    /// That of the placement map.
    cluster_version: Cell<u32>,
    settings: SettingsTable,
    timeouts: Timeouts,
    long_work: Rc<LongWork>,
    clock: Rc<MajorityClock>,
    script_clock: ScriptClock,
    lease_counters: LeaseCounters,
}

#[derive(evenkeel_derive::Tables)]
struct OpenKeyspace {
    shards: Shards,
    name: String,
    mode: Mode,
    intervals: Vec<Range<Boundary>>,
}

impl NodeContext {
    pub(crate) fn new(
        config: NodeConfig,
        replica: ReplicaId,
        pool_bytes: Option<u64>,
    ) -> Rc<NodeContext> {
        Rc::new(NodeContext {
            timeouts: Timeouts::new(config.request_timeout, config.timing.heartbeat.0),
            settings: SettingsTable::new(&config, pool_bytes),
            config,
            replica,
            stopping: Cell::default(),
            awaits_raise: Cell::default(),
            closing: Cell::default(),
            keyspaces: RefCell::default(),
            catalog_group_count: Cell::default(),
            pipeline_ordering: Cell::default(),
            member_count: Cell::new(1),
            cluster_version: Cell::default(),
            long_work: Rc::default(),
            clock: Rc::default(),
            script_clock: ScriptClock::default(),
            lease_counters: LeaseCounters::default(),
        })
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    pub(crate) fn work_memory(&self) -> &Rc<WorkMemory> {
        self.long_work.memory()
    }

    pub(crate) fn long_work(&self) -> &Rc<LongWork> {
        &self.long_work
    }

    pub(crate) fn lease_counters(&self) -> &LeaseCounters {
        &self.lease_counters
    }

    pub(crate) fn clock(&self) -> &Rc<MajorityClock> {
        &self.clock
    }

    /// Returns the time by which the keys of in-memory keyspaces expire, in Unix milliseconds.
    #[inline]
    pub(crate) fn wall_ms(&self) -> u64 {
        if PlantedBug::CacheTrustsOwnClock.is_planted() {
            return runtime::clock::wall_ms();
        }
        self.clock.now_ms()
    }

    /// Returns whether an expiry time has passed by `wall_ms`. Reads no clock for a key without one.
    #[inline]
    pub(crate) fn has_expired(&self, expires_at_ms: u64) -> bool {
        expires_at_ms != 0 && expires_at_ms <= self.wall_ms()
    }

    pub(crate) fn script_clock(&self) -> &ScriptClock {
        &self.script_clock
    }

    pub(crate) fn member_count(&self) -> u8 {
        self.member_count.get()
    }

    pub(crate) fn set_member_count(&self, count: u8) {
        self.member_count.set(count);
    }

    pub(crate) fn set_pipeline_ordering(&self, ordering: PipelineOrdering) {
        self.pipeline_ordering.set(ordering);
    }

    /// Takes the cluster version and the keyspaces' settings from a new placement map.
    pub(crate) fn follow_catalog(&self, catalog: &Catalog) {
        self.cluster_version.set(catalog.version());
        self.settings.follow(catalog);
    }

    #[inline]
    pub(crate) fn settings(&self) -> &SettingsTable {
        &self.settings
    }

    /// Returns whether the cluster version allows what `catalog::VERSION_*` stands for.
    #[inline]
    pub(crate) fn has_version(&self, version: u32) -> bool {
        version <= self.cluster_version.get()
    }

    /// Returns whether a durable keyspace deletes keys to make room.
    pub(crate) fn evicts(&self, keyspace: KeyspaceId) -> bool {
        let settings = self.settings().of(keyspace);
        settings.evicts_from_log() || PlantedBug::RefusingKeyspaceEvicted.is_planted()
    }

    /// Returns whether the strings of a keyspace may get chunks.
    pub(crate) fn chunks_strings(&self, keyspace: KeyspaceId) -> bool {
        let is_suited = |it: &OpenKeyspace| it.mode != Mode::MultiMaster && !it.shards.are_ranges();
        keyspace == DEFAULT_ID || self.keyspaces.borrow().get(&keyspace).is_some_and(is_suited)
    }

    /// Returns whether a pipelined read is ordered only against commands on its own hash slots.
    pub(crate) fn orders_reads_by_key(&self) -> bool {
        self.pipeline_ordering.get() == PipelineOrdering::Key
            || PlantedBug::KeyOrderByDefault.is_planted()
    }

    /// Returns whether a replica read may return an older state than the leader would.
    pub(crate) fn allows_stale_reads(&self) -> bool {
        !self.config().replica_staleness_max.is_zero()
    }

    /// Returns whether `replica` is this node.
    pub(crate) fn is_self(&self, replica: ReplicaId) -> bool {
        self.replica == replica
    }

    /// Returns the number of entries per group whose disk locations are cached.
    pub(crate) fn cached_locations_max(&self) -> usize {
        let built_in = self.config.cluster.shard_count as usize + 1;
        self.config.history_max / (built_in + self.catalog_group_count.get())
    }

    /// Returns the hash slots of a group. The placement group and a closed group have none.
    pub(crate) fn slots_of(&self, group: u32) -> Range<u16> {
        self.shards(keyspace_of(group)).slots_of(group)
    }

    /// Returns the shards of `default`.
    pub(crate) fn default_shards(&self) -> Shards {
        Shards::of_default(self.config.cluster.shard_count)
    }

    /// Returns the shards of a keyspace. One that is not open has none.
    pub(crate) fn shards(&self, keyspace: KeyspaceId) -> Shards {
        if keyspace == DEFAULT_ID {
            return self.default_shards();
        }
        self.keyspaces.borrow().get(&keyspace).map_or(Shards::by_hash(keyspace, 0), |it| it.shards)
    }

    /// Returns the open Paxos keyspaces of the catalog.
    pub(crate) fn keyspaces(&self) -> Vec<Shards> {
        self.keyspaces.borrow().values().map(|keyspace| keyspace.shards).collect()
    }

    /// Returns the shards of each store that is kept in the log.
    pub(crate) fn shards_by_store(&self) -> impl Iterator<Item = Shards> + use<> {
        let all = std::iter::once(self.default_shards()).chain(self.keyspaces());
        all.flat_map(Shards::by_store)
    }

    pub(crate) fn is_open(&self, keyspace: KeyspaceId) -> bool {
        self.shards(keyspace).count != 0
    }

    pub(crate) fn algorithm_of(&self, group: u32) -> Algorithm {
        let is_raft = match keyspace_of(group) {
            DEFAULT_ID => group != PLACEMENT_GROUP && observe::is_default_on_raft(),
            id => self.keyspaces.borrow().get(&id).is_some_and(|it| it.mode == Mode::Raft),
        };
        if is_raft { Algorithm::Raft } else { Algorithm::Paxos }
    }

    /// Returns the name of an open keyspace.
    pub(crate) fn keyspace_name(&self, keyspace: KeyspaceId) -> String {
        self.keyspaces.borrow().get(&keyspace).map_or("default", |it| &it.name).to_owned()
    }

    /// Returns how an operator raises the memory of an open keyspace, which now has `bytes_max`.
    pub(crate) fn budget_setting(&self, keyspace: KeyspaceId, bytes_max: u64) -> String {
        if self.settings.is_limited_by_pool(&self.settings.of(keyspace), bytes_max) {
            return "`node.memory_max`".to_owned();
        }
        if keyspace == DEFAULT_ID && self.settings.altered(0).memory_bytes_max.is_none() {
            return "`keyspaces.default.memory_max`".to_owned();
        }
        format!("`evenkeel keyspace alter {} --memory-max`", self.keyspace_name(keyspace))
    }

    /// Returns the keys that a range held when it was created, or `None` for any other group.
    pub(crate) fn initial_interval(&self, group: u32) -> Option<Range<Boundary>> {
        let id = shard_of(group).filter(|id| id.keyspace != DEFAULT_ID)?;
        self.keyspaces.borrow().get(&id.keyspace)?.intervals.get(usize::from(id.shard)).cloned()
    }

    /// Records that the shards of a keyspace are open up to the end of `open`.
    pub(crate) fn set_keyspace(&self, entry: &KeyspaceEntry, open: Shards) {
        self.remove_keyspace(entry.id);
        let all = Shards::of(entry);
        let shards = Shards { count: open.groups().end - all.groups().start, ..all };
        if entry.mode == Mode::MultiMaster {
            observe::ignore_group(shards.groups().start);
        }
        let keyspace = OpenKeyspace {
            shards,
            name: entry.name.clone(),
            mode: entry.mode,

            intervals: entry.initial_intervals(),
        };
        self.catalog_group_count.update(|count| count + shards.count as usize);
        self.keyspaces.borrow_mut().insert(entry.id, keyspace);
    }

    pub(crate) fn remove_keyspace(&self, keyspace: KeyspaceId) {
        if let Some(removed) = self.keyspaces.borrow_mut().remove(&keyspace) {
            self.catalog_group_count.update(|count| count - removed.shards.count as usize);
        }
    }

    pub(crate) fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Returns this node's replica id, which is the same in every group.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Returns the numbers of all groups that this node runs, in order.
    pub(crate) fn groups(&self) -> impl Iterator<Item = u32> + Clone + use<> {
        let others = self.keyspaces().into_iter().flat_map(Shards::groups);
        (PLACEMENT_GROUP..self.default_shards().groups().end).chain(others)
    }

    /// Returns whether this node runs a group.
    pub(crate) fn has_group(&self, group: u32) -> bool {
        group == PLACEMENT_GROUP || self.shards(keyspace_of(group)).groups().contains(&group)
    }

    pub(crate) fn awaits_raise(&self) -> bool {
        self.awaits_raise.get()
    }

    pub(crate) fn set_awaits_raise(&self, awaits: bool) {
        self.awaits_raise.set(awaits);
    }

    /// Returns whether a group takes no ticks and no messages, so that it gets no leader.
    #[inline]
    pub(crate) fn is_suspended(&self, group: u32) -> bool {
        self.awaits_raise() && group != PLACEMENT_GROUP
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Tells background tasks to start no new work.
    pub(crate) fn begin_stop(&self) {
        self.stopping.set(true);
        self.timeouts.begin_stop();
    }

    /// Forbids further appends to the log.
    pub(crate) fn begin_close(&self) {
        self.closing.set(true);
        self.timeouts.begin_stop();
    }
}

/// Returns the monotonic time in the type that the consensus core uses.
pub(crate) fn now() -> Micros {
    Micros(runtime::clock::monotonic_us())
}
