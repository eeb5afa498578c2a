//! The node's interface for listing and changing keyspaces.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::placement::VOTER_COUNT_WANTED;
use evenkeel_core::placement::catalog::{KeyspaceEntry, Partitioner, Shard, ShardId};
use evenkeel_engine::store::{Eviction, Store};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::api::{
    KEYSPACE_CACHE, KEYSPACE_DEFAULT, KEYSPACE_NAMES, KeyspaceChange, KeyspaceInfo,
    KeyspaceOptions, KeyspaceShard, KeyspaceStatus, Leaders, Mode, PipelineOrder, RangeInfo,
    ShardState, SnapshotBegun,
};
use crate::command::unknown_keyspace_error;
use crate::context::{KeyspaceSettings, SettingsTable, Shards};
use crate::diagnostics::counters::quantiles;
use crate::placement::Route;
use crate::server::Node;

impl Node {
    /// Returns the cluster version, which every member supports.
    pub fn cluster_version(&self) -> u32 {
        self.placement.map().catalog().version()
    }

    /// Returns whether a keyspace has this number.
    pub fn has_keyspace(&self, number: u8) -> bool {
        self.placement.route(number).is_some()
    }

    /// Returns how a keyspace is replicated.
    pub fn keyspace_mode(&self, number: u8) -> Option<Mode> {
        Some(match self.placement.route(number)? {
            Route::Consensus(shards) => self
                .placement
                .map()
                .catalog()
                .get(shards.keyspace)
                .map_or(Mode::Paxos, |it| it.mode),
            Route::Cache | Route::Local(_) => Mode::Local,
            Route::PrimaryReplica(_) => Mode::PrimaryReplica,
            Route::MultiMaster(_) => Mode::MultiMaster,
        })
    }

    /// Returns whether a keyspace has an ordered index on this node, which `KEYRANGE` needs.
    pub fn is_ordered(&self, number: u8) -> bool {
        let settings = self.context.settings();
        match self.placement.route(number) {
            Some(Route::Consensus(Shards { keyspace, .. }) | Route::Local(keyspace)) => {
                settings.of(keyspace).is_ordered
            }
            Some(Route::Cache) => settings.built_in(number).is_ordered,
            Some(Route::PrimaryReplica(_) | Route::MultiMaster(_)) | None => false,
        }
    }

    /// Returns the number of the keyspace with this name.
    pub fn keyspace_number(&self, name: &str) -> Option<u8> {
        let map = self.placement.map();
        let built_in = map.keyspaces().iter().find(|keyspace| keyspace.name == name);
        built_in.map(|it| it.number).or_else(|| Some(map.catalog().named(name)?.number))
    }

    /// Returns the name of the keyspace with this number.
    pub fn keyspace_name(&self, number: u8) -> Option<String> {
        let built_in = KEYSPACE_NAMES.get(usize::from(number)).map(|name| (*name).to_owned());
        built_in.or_else(|| Some(self.placement.map().catalog().numbered(number)?.name.clone()))
    }

    /// Returns the id of a keyspace that is not built in. Unlike its number, that is never reused.
    pub fn keyspace_id(&self, number: u8) -> Option<u16> {
        Some(self.placement.map().catalog().numbered(number)?.id.0)
    }

    /// Returns the keyspaces that clients can use, sorted by number. Takes time linear in the
    /// number of shards.
    pub fn keyspaces(&self) -> Vec<KeyspaceInfo> {
        let [default, cache] = self.built_in_statuses();
        let settings = self.context.settings();
        let built_in = |number, mode, status| KeyspaceInfo {
            altered: settings.altered(number),
            ..describe(settings, number, mode, status, settings.built_in(number))
        };
        let default = KeyspaceInfo {
            replicas: VOTER_COUNT_WANTED as u8,
            shards: self.consensus_shards(self.context.default_shards()),
            leaders: Some(self.placement.map().catalog().built_in()[0].leaders()),
            ..built_in(KEYSPACE_DEFAULT, Mode::Paxos, default)
        };
        let mut keyspaces = vec![default, built_in(KEYSPACE_CACHE, Mode::Local, cache)];
        let map = self.placement.map();
        keyspaces
            .extend(map.catalog().client_keyspaces().map(|entry| self.describe_keyspace(entry)));
        keyspaces.sort_by_key(|keyspace| keyspace.number);
        for keyspace in keyspaces.iter_mut().filter(|keyspace| keyspace.mode.uses_consensus()) {
            self.add_evictions(keyspace);
        }
        keyspaces
    }

    fn add_evictions(&self, keyspace: &mut KeyspaceInfo) {
        let Some(Route::Consensus(all)) = self.placement.route(keyspace.number) else { return };
        for shards in all.by_store() {
            let evicted = self.storage.stores().get(shards.store()).evicted_keys();
            keyspace.evicted_keys += evicted.count;
            let ages_ms = keyspace.eviction_age_ms.into_iter().chain(evicted.age_ms);
            keyspace.eviction_age_ms = ages_ms.min();
        }
    }

    /// Creates, alters or drops a keyspace. Returns once the connected members know the change.
    ///
    /// # Errors
    /// The error says whether the change was not applied or its outcome is unknown.
    pub async fn change_keyspace(
        self: Rc<Node>,
        change: KeyspaceChange,
    ) -> Result<(), RequestError> {
        self.admin.change_keyspace(&change).await
    }

    /// Like `change_keyspace`, for the settings of several keyspaces, which change one after another.
    pub async fn alter_keyspaces(
        &self,
        changes: &[(String, KeyspaceOptions)],
    ) -> Result<(), RequestError> {
        self.admin.alter_keyspaces(changes).await
    }

    /// At the first start of an initial member, gives an unaltered `shared` its declared settings. If a fixed
    /// setting differs and it has no keys, drops it, so that the caller can create it.
    ///
    /// # Errors
    /// The same as for `change_keyspace`.
    pub async fn declare_shared(
        self: &Rc<Node>,
        mode: Mode,
        options: &KeyspaceOptions,
    ) -> Result<(), RequestError> {
        let is_empty = async |number: u8| {
            let count =
                self.parse_and_invoke(number, &[b"DBSIZE"], &PipelineOrder::for_estimates());
            Ok(count.reply().await.into_result()? == Reply::Integer(0))
        };
        self.admin.declare_shared(mode, options, is_empty).await
    }

    /// Returns the state of every shard of a Paxos keyspace, as reported by its leader.
    ///
    /// # Errors
    /// The keyspace does not exist or has another mode.
    pub async fn keyspace_shard_states(
        self: Rc<Node>,
        keyspace: u8,
    ) -> Result<Vec<ShardState>, RequestError> {
        Ok(self.admin.confirmed_shard_states(self.durable_shards(keyspace)?).await)
    }

    /// Returns the ranges of a keyspace in key order, with the sizes that their leaders report.
    ///
    /// # Errors
    /// The keyspace does not have the range partitioner.
    pub async fn keyspace_ranges(
        self: Rc<Node>,
        keyspace: u8,
    ) -> Result<Vec<RangeInfo>, RequestError> {
        let entry = self.placement.map().catalog().numbered(keyspace).cloned();
        let entry = entry.filter(|it| it.partitioner == Partitioner::Range).ok_or_else(|| {
            ErrorKind::Rejected.error("the keyspace does not have the range partitioner")
        })?;
        let states = entry
            .ranges()
            .map(|(shard, _)| self.splitter.describe(ShardId { keyspace: entry.id, shard }));
        let described = entry.ranges().zip(join_all(states).await);
        let mut ranges = Vec::from_iter(described.map(|((shard, range), state)| {
            let (keys, bytes) = state.ok().map(|it| (it.keys, it.bytes)).unzip();
            RangeInfo {
                shard,
                start: range.start.clone(),
                is_filling: range.is_filling,
                keys,
                bytes,
            }
        }));
        ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        Ok(ranges)
    }

    /// Like `Operation::SnapshotBegin`, for a shard of any Paxos keyspace. The token works with
    /// `Operation::SnapshotNext` and `Operation::SnapshotEnd`. All key ranges together are shard 0.
    ///
    /// # Errors
    /// The keyspace or the shard does not exist, the keyspace is in memory only, or no leader
    /// answers.
    pub async fn begin_backup(
        self: Rc<Node>,
        keyspace: u8,
        shard: u16,
    ) -> Result<SnapshotBegun, RequestError> {
        self.backup_client.begin_backup(self.durable_shards(keyspace)?, shard).await
    }

    /// Like `begin_backup`, for all shards of these keyspaces at one instant. Writes wait meanwhile. The snapshots
    /// are in the order of the keyspaces, and ending the last one ends all.
    ///
    /// # Errors
    /// The same as for `begin_backup`.
    pub async fn begin_keyspace_backup(
        self: Rc<Node>,
        keyspaces: Vec<u8>,
    ) -> Result<Vec<SnapshotBegun>, RequestError> {
        if BTreeSet::from_iter(&keyspaces).len() < keyspaces.len() {
            return Err(ErrorKind::Rejected.error("a keyspace is named twice"));
        }
        let all = keyspaces
            .iter()
            .map(|number| self.durable_shards(*number))
            .collect::<Result<Vec<_>, _>>()?;
        let begun =
            evenkeel_runtime::spawn(async move { self.backup_client.begin_keyspaces(&all).await });
        begun.await.unwrap_or_else(|| Err(ErrorKind::Stopping.error("")))
    }

    /// Returns the status of `default` and of `cache`.
    pub(super) fn built_in_statuses(&self) -> [KeyspaceStatus; 2] {
        [
            keyspace_status(KEYSPACE_NAMES[0], &self.storage.store()),
            keyspace_status(KEYSPACE_NAMES[1], &self.cache.store()),
        ]
    }

    fn durable_shards(&self, keyspace: u8) -> Result<Shards, RequestError> {
        match self.placement.route(keyspace) {
            Some(Route::Consensus(shards)) => Ok(shards),
            Some(Route::Cache | Route::Local(_) | Route::PrimaryReplica(_)) => {
                Err(ErrorKind::Rejected
                    .error(format_args!("keyspace {keyspace} is in memory only and has no log")))
            }
            Some(Route::MultiMaster(_)) => Err(ErrorKind::Rejected
                .error(format_args!("keyspace {keyspace} is multi-master and has no leaders"))),
            None => Err(unknown_keyspace_error(keyspace.into())),
        }
    }

    fn describe_keyspace(&self, entry: &KeyspaceEntry) -> KeyspaceInfo {
        let (shards, status) = match entry.mode {
            Mode::Paxos | Mode::Raft => {
                (self.consensus_shards(Shards::of(entry)), self.consensus_status(entry))
            }
            Mode::MultiMaster => (
                entry.shards.iter().map(|shard| self.multi_master_shard(shard)).collect(),
                self.multi_master.report(
                    entry.id,
                    keyspace_status(&entry.name, &self.storage.stores().get(entry.id)),
                ),
            ),
            _ => (
                entry.shards.iter().map(|shard| self.primary_replica_shard(shard)).collect(),
                keyspace_status(&entry.name, &self.memory_keyspace(entry.id).store()),
            ),
        };

        KeyspaceInfo {
            id: Some(entry.id.0),
            replicas: entry.replicas,

            acks: (entry.mode == Mode::PrimaryReplica).then_some(entry.acks),
            conflicts: (entry.mode == Mode::MultiMaster).then_some(entry.conflicts),
            consistency: (entry.mode == Mode::MultiMaster).then_some(entry.consistency),
            partitioner: (entry.mode != Mode::Local).then_some(entry.partitioner),
            leaders: Leaders::applies_to(entry.mode).then_some(entry.leaders),
            split_size: (entry.partitioner == Partitioner::Range).then_some(entry.split_size),
            shards,
            shard_count_target: entry.resharding.target,
            has_auto_shards: entry.resharding.is_auto,
            shards_explanation: self.rebalancer_reports.explain_shards(entry),
            ..describe(
                self.context.settings(),
                entry.number,
                entry.mode,
                status,
                self.context.settings().of(entry.id),
            )
        }
    }

    fn consensus_status(&self, entry: &KeyspaceEntry) -> KeyspaceStatus {
        let stores = Shards::of(entry).by_store().map(|it| self.storage.stores().get(it.store()));
        let add = |sum: KeyspaceStatus, range: KeyspaceStatus| KeyspaceStatus {
            keys: sum.keys + range.keys,
            volatile_keys: sum.volatile_keys + range.volatile_keys,
            bytes_used: sum.bytes_used + range.bytes_used,
            hits: sum.hits + range.hits,
            misses: sum.misses + range.misses,
            evicted: sum.evicted + range.evicted,
            expired: sum.expired + range.expired,
            // Quantiles cannot be added.
            ..if sum.expired < range.expired { range } else { sum }
        };
        stores.map(|it| keyspace_status(&entry.name, &it)).reduce(add).unwrap_or_default()
    }

    fn consensus_shards(&self, shards: Shards) -> Vec<KeyspaceShard> {
        let describe = |number| KeyspaceShard {
            leader: self.leader_reports.leader_of(number).map(|it| self.placement.name_of(it)),
            replicas: self.placement.names(&self.placement.wanted_voters(number)),
            in_sync: Vec::new(),
        };
        shards.groups().map(describe).collect()
    }

    fn multi_master_shard(&self, shard: &Shard) -> KeyspaceShard {
        let holders = if shard.is_moving() { &shard.previous_replicas } else { &shard.replicas };
        KeyspaceShard {
            leader: None,
            replicas: self.placement.names(&shard.replicas.voters),
            in_sync: self.placement.names(&holders.voters),
        }
    }

    fn primary_replica_shard(&self, shard: &Shard) -> KeyspaceShard {
        let primary = shard.primary.as_ref();
        let leader = self.primary_replica.host.running_primary(shard);
        KeyspaceShard {
            leader: leader.map(|node| self.placement.name_of(node)),
            replicas: self.placement.names(&shard.replicas.voters),
            in_sync: primary.map_or(Vec::new(), |it| self.placement.names(&it.in_sync.voters)),
        }
    }
}

fn describe(
    table: &SettingsTable,
    number: u8,
    mode: Mode,
    mut status: KeyspaceStatus,
    settings: KeyspaceSettings,
) -> KeyspaceInfo {
    // The store may not be open yet, or may not have the latest settings.
    status.bytes_max = table.memory_bytes_max(&settings);
    status.eviction = settings.eviction.name();
    KeyspaceInfo {
        default_ttl_ms: settings.ttls.default_ms,
        ttl_jitter_percent: settings.ttls.jitter_percent,
        is_ordered: settings.is_ordered,
        has_budget: settings.budget.is_some(),
        when_full: mode.uses_consensus().then_some(settings.when_full),
        pool_bytes: table.pool_bytes(),
        ..KeyspaceInfo::new(number, mode, status)
    }
}

fn keyspace_status(name: &str, store: &Store) -> KeyspaceStatus {
    let stats = store.stats();
    let lag = store.expiry_lag();
    KeyspaceStatus {
        name: name.to_owned(),
        keys: (store.len() - store.internal_len(0..u16::MAX)) as u64,
        volatile_keys: store.volatile_len() as u64,
        bytes_used: store.bytes_used(),
        bytes_max: store.memory_bytes_max(),
        eviction: store.eviction_policy().name(),
        eviction_now: match store.eviction() {
            Eviction::Auto => store.eviction_now().name(),
            _ => store.eviction_policy().name(),
        },
        hits: stats.hits + stats.hits_log,
        misses: stats.misses,
        evicted: stats.evicted,
        expired: stats.expired,
        expiry_lag_ms: quantiles(lag),
    }
}
