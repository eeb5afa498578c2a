//! Node startup: validates the configuration, then bootstraps an empty data directory or recovers
//! an existing one.
//!
//! **Invariant.** A node runs only after its bootstrap record is durable. A log without that record has
//! therefore never held data or a vote, and the node starts as on an empty disk.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::VERSION_SERVED_MIN;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::disk::Disk;
use evenkeel_engine::store::{EvictionPolicy, Store};
use evenkeel_engine::{DamagedRange, Engine, EngineError, Found, Identity};
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_runtime::net::TcpListener;
use futures_util::future::OptionFuture;

use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, WhenFull};
use crate::cluster::{Bootstrap, Contacts, bootstrap_node};
use crate::config::{CacheDisk, NodeConfig, StartOptions, WarmRestartOptions};
use crate::context::{PLACEMENT_GROUP, Shards};
use crate::diagnostics::observe::{Fact, observe};
use crate::error::NodeError;
use crate::placement::initial_map;
use crate::recovery::log_repair::{self, salvage};
use crate::recovery::{KeyspaceStores, RecoveredGroup, Recovery};
use crate::server::Node;
use crate::server::wiring::assemble;
use crate::state_machine::{MetaRecord, meta_record};
use crate::storage::{new_store, to_log_record};
use crate::transport::{
    ListenerState, NodeIdentity, Phase, Security, run_listener, serve_siblings,
};

/// The opened engine and the state from which a node is built.
pub(super) struct StartupState {
    pub(super) engine: Engine,
    pub(super) replica: ReplicaId,
    pub(super) is_initial_member: bool,
    /// The placement map with which this node was bootstrapped. `map` is the current one.
    pub(super) bootstrap_map: PlacementMap,
    pub(super) map: PlacementMap,
    pub(super) known_members: Vec<(String, ReplicaId)>,
    pub(super) peer_lengths: BTreeMap<ReplicaId, u64>,
    pub(super) recovered: BTreeMap<u32, RecoveredGroup>,
    pub(super) keyspace_stores: KeyspaceStores,
    pub(super) page_segments: BTreeSet<u32>,
    /// The corrupt ranges of the log.
    damaged: Vec<DamagedRange>,
}

/// What a data directory has.
pub(super) enum Stored {
    State(Box<StartupState>),
    Nothing(Box<dyn Disk>),
}

/// What the previous process has left of the keyspaces in memory.
struct Caches {
    disk: Option<CacheDisk>,
    saved: Option<WarmRestartOptions>,
    /// That of the recovered map.
    flush_count: u64,
}

impl StartupState {
    /// Fails if the node would need peers.
    fn check_alone(&self) -> Result<(), NodeError> {
        if let count @ 2.. = self.map.nodes().len() {
            let problem = format!("the data directory is one node of a cluster of {count}");
            return Err(NodeError::Config { problem });
        }
        match self.damaged.first().cloned() {
            Some(first) => Err(EngineError::Damaged { first, count: self.damaged.len() }.into()),
            None => Ok(()),
        }
    }
}

impl Node {
    /// Starts a node: recovers its state from the disk, or bootstraps if the disk is empty.
    ///
    /// Returns once peers can connect. The cluster may need longer before it serves requests. With
    /// a map below `VERSION_SERVED_MIN`, it first waits until a quorum has raised the version.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn start(config: NodeConfig, disk: Box<dyn Disk>) -> Result<Rc<Node>, NodeError> {
        Node::start_with(config, disk, None).await
    }

    /// Like [`Node::start`], with an optional disk tier for the `cache` keyspace.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn start_with(
        config: NodeConfig,
        disk: Box<dyn Disk>,
        cache_disk: Option<CacheDisk>,
    ) -> Result<Rc<Node>, NodeError> {
        let options = StartOptions { cache_disk, ..StartOptions::default() };
        Node::start_with_options(config, disk, options).await
    }

    /// Like [`Node::start`], with the optional parts of a node.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn start_with_options(
        config: NodeConfig,
        disk: Box<dyn Disk>,
        mut options: StartOptions,
    ) -> Result<Rc<Node>, NodeError> {
        validate_config(&config)?;
        options.profile.validate().map_err(|it| NodeError::Config { problem: it.to_string() })?;
        let (listener_state, security) = listen(&config, &mut options).await?;
        let listening_end_us = monotonic_us() + options.listening_time.as_micros() as u64;
        let mut all_loaded = options.siblings.map(|siblings| {
            drop(runtime::spawn(serve_siblings(Rc::clone(&listener_state), siblings.listener)));
            siblings.all_loaded
        });

        let member_count = options.member_count.max(1);
        let pool_bytes = options.memory_pool_bytes;
        let mut store = default_store(&config, pool_bytes.map(|it| it / u64::from(member_count)));
        let stored = recover(&config, disk, &mut store).await?;
        let is_new = matches!(stored, Stored::Nothing(_));
        let mut state = match stored {
            Stored::State(state) => *state,
            Stored::Nothing(_) if options.needs_data => return Err(EngineError::Empty.into()),
            Stored::Nothing(disk) => {
                let encoded_map = initial_map(&config.cluster)?.encode().into();
                listener_state.set_phase(Phase::Forming(encoded_map));
                // A sibling that this node needs in order to join may be waiting for it.
                OptionFuture::from(all_loaded.take()).await;
                let contacts = Contacts {
                    join: &options.join,
                    added_nodes: &options.added_nodes,
                    callers: &listener_state.callers,
                    listening_end_us,
                };
                let bootstrap = bootstrap_node(&config, contacts, &security).await?;
                initialize(&config, disk, bootstrap).await?
            }
        };
        if options.is_alone {
            state.check_alone()?;
        }

        let damaged = std::mem::take(&mut state.damaged);
        let node = assemble(config, state, store, &security, options.profile, pool_bytes);
        if let Some(process) = options.process_memory {
            node.memory_pool.steer_by(process);
        }
        node.is_new.set(is_new);
        node.context.set_member_count(member_count);
        node.context.set_pipeline_ordering(options.pipeline_ordering);
        node.configure_built_in(options.default_ttls_ms, options.cache_policy);
        node.configure_default(options.default_policy, options.default_when_full);
        node.make_room(damaged.is_empty()).await;
        let flush_count = node.placement.map().catalog().flush_count();
        let caches = Caches { disk: options.cache_disk, saved: options.warm_restart, flush_count };

        if node.cluster_version() < VERSION_SERVED_MIN {
            node.context.set_awaits_raise(true);
            OptionFuture::from(all_loaded).await;
            drop(runtime::spawn(Rc::clone(&node.groups).run_engine()));
            node.start_tasks(&listener_state, damaged).await;
            Box::pin(node.raise_old_map(&security)).await;

            Box::pin(node.restore_caches(caches)).await?;
            node.warm_restart.invalidate_file().await;
            node.context.set_awaits_raise(false);
        } else {
            node.restore_caches(caches).await?;
            OptionFuture::from(all_loaded).await;
            drop(runtime::spawn(Rc::clone(&node.groups).run_engine()));
            node.warm_restart.invalidate_file().await;
            node.start_tasks(&listener_state, damaged).await;
        }
        if !options.without_rebalancer {
            node.rebalancer.start_tasks();
        }
        Ok(node)
    }

    /// Returns whether the cluster has no other server.
    pub fn is_only_server(&self) -> bool {
        self.placement.map().servers().count() == 1
    }

    /// Returns whether this process found no data, and has bootstrapped the node.
    pub fn is_new(&self) -> bool {
        self.is_new.get()
    }

    /// Compacts a log with a limit. Its usable free space is unknown until all shards are loaded.
    async fn make_room(&self, is_intact: bool) {
        if self.storage.engine().free_space() != u64::MAX {
            self.loader.load_all_before_start().await;
            if is_intact {
                self.compactor.reclaim_before_start().await;
            }
        }
    }

    /// Opens the disk tier of `cache`, and loads the save file.
    async fn restore_caches(&self, caches: Caches) -> Result<(), NodeError> {
        if let Some(disk) = caches.disk {
            self.cache.open_disk_tier(disk).await.map_err(NodeError::CacheDisk)?;
            self.warm_restart.withhold_disk_tier(&self.cache, caches.flush_count);
        }
        if let Some(options) = caches.saved {
            self.warm_restart.load(options).await;
        }
        Ok(())
    }

    /// Accepts peers, and spawns the background tasks. These repair the corrupt ranges unless their loss is accepted.
    async fn start_tasks(
        self: &Rc<Node>,
        listener: &ListenerState<Node>,
        damaged: Vec<DamagedRange>,
    ) {
        self.memory_pool.tick();
        listener.set_phase(Phase::Running(Rc::clone(self)));
        if self.context.config().engine.serve_with_holes {
            self.spawn_background_tasks(Vec::new());
            self.loader.load_all().await;
            self.paxos_keyspaces.reconcile(); // The record that opened a key range may be lost.
            self.log_repair.accept_data_loss(&damaged).await;
        } else {
            self.spawn_background_tasks(damaged);
        }
    }

    fn configure_default(&self, policy: Option<EvictionPolicy>, when_full: WhenFull) {
        self.context.settings().configure(KEYSPACE_DEFAULT, |settings| {
            settings.eviction = policy.unwrap_or(settings.eviction);
            settings.when_full = when_full;
        });
        self.storage.apply_settings();
    }

    /// Applies the settings of `default` and `cache` that `NodeConfig` lacks.
    fn configure_built_in(&self, default_ttls_ms: [u64; 2], cache_policy: Option<EvictionPolicy>) {
        let table = self.context.settings();
        for (number, ms) in (0..).zip(default_ttls_ms) {
            table.configure(number, |settings| settings.ttls.default_ms = ms);
        }
        if let Some(policy) = cache_policy {
            table.configure(KEYSPACE_CACHE, |settings| settings.eviction = policy);
            self.cache.apply_settings();
        }
    }
}

/// Opens the peer port, unless the node is alone. Takes `options.peer_security`.
async fn listen(
    config: &NodeConfig,
    options: &mut StartOptions,
) -> Result<(Rc<ListenerState<Node>>, Security), NodeError> {
    let cluster = config.cluster.id;
    let me = NodeIdentity { cluster, replica: ReplicaId(0), name: config.name.clone() };
    let connector = options.siblings.as_ref().map(|siblings| Rc::clone(&siblings.connect));
    let security = Security::new(std::mem::take(&mut options.peer_security));
    let security = security.with_siblings(connector);
    let state = Rc::new(ListenerState::new(me, security.clone()));

    if !options.is_alone {
        let address = config.listen_peer;
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|source| NodeError::Listen { address, source })?;
        drop(runtime::spawn(run_listener(Rc::clone(&state), listener)));
    }
    Ok((state, security))
}

/// Returns the empty store of `default`. Without a budget, it may take `pool_bytes` until the pool is divided.
fn default_store(config: &NodeConfig, pool_bytes: Option<u64>) -> Store {
    let pool_bytes = pool_bytes.filter(|_| config.default_memory_bytes == 0);
    let mut store = new_store(
        Shards::of_default(config.cluster.shard_count),
        pool_bytes.unwrap_or(config.default_memory_bytes),
        config.default_eviction,
    );
    if config.default_ordered {
        store.enable_ordered_index(); // Must precede recovery, which inserts keys.
    }
    store
}

/// Initializes an empty disk, and waits until the bootstrap record is durable.
async fn initialize(
    config: &NodeConfig,
    disk: Box<dyn Disk>,
    bootstrap: Bootstrap,
) -> Result<StartupState, NodeError> {
    let Bootstrap { replica, is_initial_member, map, known_members } = bootstrap;
    let identity =
        Identity { cluster: config.cluster.id, node: replica.0, name: config.name.clone() };
    let mut engine = Engine::create(disk, config.engine.clone(), identity).await?;

    let known = known_members
        .iter()
        .cloned()
        .map(|(name, replica)| MetaRecord::KnownMember { name, replica });
    // The bootstrap record comes last, so that its presence shows that initialization completed.
    let records = known.chain([MetaRecord::Bootstrap { is_initial_member, map: map.encode() }]);
    let part_size = meta_record::part_size(engine.segment_size());
    let mut sequence = engine.durable();
    for payload in records.flat_map(|record| record.payloads(part_size)) {
        sequence = engine.append(&to_log_record(PLACEMENT_GROUP, LogIndex(0), &payload))?.0;
    }

    let mut events = Vec::new();
    while engine.durable() < sequence {
        std::future::poll_fn(|context| engine.poll(context, &mut events)).await?;
    }

    let recovered = BTreeMap::new();
    let page_segments = BTreeSet::new();
    let bootstrap_map = map.clone();
    let damaged = Vec::new();
    Ok(StartupState {
        engine,
        replica,
        is_initial_member,
        bootstrap_map,
        map,
        known_members,
        peer_lengths: BTreeMap::new(),
        recovered,
        keyspace_stores: KeyspaceStores::new(),
        page_segments,
        damaged,
    })
}

/// Opens an existing data directory and replays its log.
pub(super) async fn recover(
    config: &NodeConfig,
    disk: Box<dyn Disk>,
    store: &mut Store,
) -> Result<Stored, NodeError> {
    let mut recovery = Recovery::new(store, config.cluster.shard_count, config.history_max);
    recovery.repair_from_peers = !config.engine.serve_with_holes;
    let started_us = monotonic_us();
    let owner = Some((config.cluster.id, config.name.clone()));
    let owner = owner.filter(|_| !PlantedBug::ForeignDirectoryOpened.is_planted());
    let options = evenkeel_engine::Options { owner, ..config.engine.clone() };
    let found = Engine::find(disk, options, &mut recovery).await;
    let (engine, opened) = match found.map_err(|error| open_error(config, error))? {
        Found::Log(engine, opened) => (*engine, opened),
        Found::Nothing(disk) => return Ok(Stored::Nothing(disk)),
    };

    check_recovered(config, &recovery)?;

    tracing::info!(
        records = opened.records,
        clean = opened.clean,
        torn = opened.torn,
        ms = (monotonic_us() - started_us) / 1_000,
        "the log has been read"
    );

    recovery.discard_dropped();
    let replica = ReplicaId(opened.identity.node);
    let damaged = opened.damaged;
    if !damaged.is_empty() {
        observe(replica, PLACEMENT_GROUP, || Fact::LogDamaged);
        let assess_damage = if recovery.repair_from_peers {
            log_repair::assess_damage
        } else {
            salvage::assess_damage
        };
        assess_damage(&mut recovery, &damaged);
    }

    let Recovery {
        groups: recovered,
        stores,
        bootstrap_map,
        map,
        known_members,
        peer_lengths,
        page_segments,
        has_incomplete_index,
        ..
    } = recovery;
    let page_segments = match has_incomplete_index {
        true => engine.segments().map(|(segment, _)| segment).chain(page_segments).collect(),
        false => page_segments,
    };

    let (is_initial_member, bootstrap_map) = bootstrap_map.ok_or(NodeError::MapLost)?;
    let map = map.unwrap_or_else(|| bootstrap_map.clone());
    Ok(Stored::State(Box::new(StartupState {
        engine,
        replica,
        is_initial_member,
        bootstrap_map,
        map,
        known_members,
        peer_lengths,
        recovered,
        keyspace_stores: stores.others,
        page_segments,
        damaged,
    })))
}

/// Refuses a log with another shard count, or with a record that this release cannot read.
fn check_recovered(config: &NodeConfig, recovery: &Recovery<'_>) -> Result<(), NodeError> {
    if let Some(count) = recovery.mismatched_shard_count() {
        let configured = config.cluster.shard_count;
        let problem = format!(
            "the cluster has {count} shards, but `cluster.shards` is {configured}: the shard \
             count cannot be changed"
        );
        return Err(NodeError::Config { problem });
    }
    if let Some(location) = recovery.unreadable_record {
        let segment = location.segment;
        let offset = location.offset;
        return Err(NodeError::Foreign { segment, offset });
    }
    Ok(())
}

/// Converts an error from opening the engine. An ownership error names both the actual and the
/// configured owner.
fn open_error(config: &NodeConfig, error: EngineError) -> NodeError {
    let found = match error {
        EngineError::Strange { found } => found,
        error => return NodeError::Engine(error),
    };
    let describe = |name: &str, cluster: u64| format!("node `{name}` of cluster {cluster}");
    NodeError::Identity {
        found: describe(&found.name, found.cluster),
        wanted: describe(&config.name, config.cluster.id),
    }
}

fn validate_config(config: &NodeConfig) -> Result<(), NodeError> {
    let problem = if config.cluster.member(&config.name).is_none() {
        Some(format!("the node name `{}` is not in `cluster.nodes`", config.name))
    } else if crate::config::NODE_COUNT_MAX < config.cluster.members.len() {
        Some(format!(
            "the cluster has {} members, but the maximum is {}",
            config.cluster.members.len(),
            crate::config::NODE_COUNT_MAX
        ))
    } else if !(1..=crate::config::SHARD_COUNT_MAX).contains(&config.cluster.shard_count) {
        Some(format!(
            "the shard count is {}, but must be between 1 and {}",
            config.cluster.shard_count,
            crate::config::SHARD_COUNT_MAX
        ))
    } else {
        config.timing.problem().map(str::to_string)
    };
    problem.map_or(Ok(()), |problem| Err(NodeError::Config { problem }))
}
