//! Admin commands that change the catalog: the keyspaces and their replicas.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::plan::{self, Moves};
use evenkeel_core::placement::catalog::{
    CatalogCommand, Change, KeyspaceEntry, KeyspaceId, KeyspaceOptions, MEMORY_AUTO, Mode,
    Partitioner, SHARDS_AUTO, SHARED_NAME, ShardId, built_in, printable,
};
use evenkeel_core::placement::{MapError, PlacementMap};
use evenkeel_engine::store::EvictionPolicy;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};

use crate::api::KeyspaceChange;
use crate::cluster::admin::{Admin, COMMAND_TIMEOUT, MapChange, POLL_INTERVAL};
use crate::config::ClusterMode;
use crate::context::{Shards, group_of};

/// How long a change waits for the connected members to learn of it.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Commits a change of the keyspaces. Returns once the connected members know it, so that a
    /// client can use a new keyspace through any of them.
    pub(crate) async fn change_keyspace(
        self: &Rc<Self>,
        change: &KeyspaceChange,
    ) -> Result<(), RequestError> {
        self.confirm_map().await?;

        match change {
            KeyspaceChange::Create { name, mode, options } => {
                self.create_keyspace(name, *mode, options).await?;
            }
            KeyspaceChange::Alter { name, options } => {
                check_eviction(options)?;
                self.change_catalog(|map| self.plan_alter(map, name, options)).await?;
            }
            KeyspaceChange::Split { name, key } => {
                self.change_catalog(|map| {
                    let entry = find(map, name, "split")?;
                    let exists = entry.ranges().skip(1).any(|(_, range)| range.start == key);
                    Ok((!exists).then(|| Change::Split(entry.id, key.clone())))
                })
                .await?;
            }
            KeyspaceChange::RenewVersions => {
                let salt = runtime::random_u64();
                self.change_catalog(|map| {
                    Ok((map.catalog().version_salt() != salt)
                        .then_some(Change::SetVersionSalt(salt)))
                })
                .await?;
            }
            KeyspaceChange::Drop { name } => {
                let id = find(&self.placement.map(), name, "dropped")?.id;
                // By id, so that a retry does not drop a later keyspace with the same name.
                self.change_catalog(|map| Ok(map.catalog().get(id).map(|_| Change::Drop(id))))
                    .await?;
            }
        }

        self.wait_for_spread().await;
        Ok(())
    }

    /// See `Node::alter_keyspaces`. If one keyspace refuses the options, none is changed.
    pub(crate) async fn alter_keyspaces(
        &self,
        changes: &[(String, KeyspaceOptions)],
    ) -> Result<(), RequestError> {
        self.confirm_map().await?;
        for (name, options) in changes {
            check_eviction(options)?;
            self.plan_alter(&self.placement.map(), name, options)?;
        }
        for (name, options) in changes {
            self.change_catalog(|map| self.plan_alter(map, name, options)).await?;
        }
        self.wait_for_spread().await;
        Ok(())
    }

    /// See `Node::declare_shared`. Several nodes may do this at once, and only the first has an effect.
    pub(crate) async fn declare_shared(
        &self,
        mode: Mode,
        options: &KeyspaceOptions,
        is_empty: impl AsyncFn(u8) -> Result<bool, RequestError>,
    ) -> Result<(), RequestError> {
        // A node that joins, or that replaces another, finds a cluster that is in use.
        if !self.placement.is_initial_member() {
            return Ok(());
        }
        self.confirm_map().await?;
        let mut map = self.placement.map().clone();
        let Some(old) = map.unaltered_shared().cloned() else {
            return Ok(());
        };
        let is_at_once = |new: KeyspaceEntry| new.resharding.target.is_none();
        let must_replace =
            mode != old.mode || !plan::alter(&map, &old, options).is_ok_and(is_at_once);
        if must_replace {
            // Settings that this cluster refuses must not leave it without the keyspace.
            let command = CatalogCommand { at_epoch: map.epoch(), change: Change::Drop(old.id) };
            map.apply_to_catalog(&command).map_err(rejected)?;
            plan::create(&map, SHARED_NAME, mode, options).map_err(rejected)?;
            self.check_routing(options)?;
            if !is_empty(old.number).await? {
                return Ok(());
            }
        }
        self.change_catalog(|map| match map.unaltered_shared() {
            Some(old) if must_replace => Ok(Some(Change::Drop(old.id))),
            Some(_) => self.plan_alter(map, SHARED_NAME, options),
            None => Ok(None),
        })
        .await
    }

    /// Begins a split, unless another has begun since the keyspace had `count` ranges.
    pub(crate) async fn split_if_unchanged(
        &self,
        id: KeyspaceId,
        count: usize,
        key: &Bytes,
    ) -> Result<(), RequestError> {
        self.change_catalog(|map| {
            let entry = map.catalog().get(id).filter(|entry| entry.shards.len() == count);
            Ok(entry.map(|_| Change::Split(id, key.clone())))
        })
        .await
    }

    pub(crate) async fn finish_split(&self, range: ShardId) -> Result<(), RequestError> {
        self.change_catalog(|map| {
            let found = map.catalog().shard(range).and_then(|shard| shard.range.as_ref());
            Ok(found.filter(|it| it.is_filling).map(|_| Change::FinishSplit(range.keyspace)))
        })
        .await?;
        tracing::info!("a split has filled {}", self.placement.describe_group(group_of(range)));
        Ok(())
    }

    /// Waits for the connected members to have this node's map, up to `SPREAD_TIMEOUT`.
    pub(super) async fn wait_for_spread(&self) {
        let epoch = self.placement.map().epoch();
        let spread = async {
            while !self.peers.have_map_epoch(epoch) {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        let _others_follow_later = runtime::timeout(SPREAD_TIMEOUT, spread).await;
    }

    /// Commits the new assignments of shards that `build` plans.
    pub(super) async fn move_catalog_shards(
        &self,
        build: impl Fn(&PlacementMap) -> Result<Moves, RequestError>,
    ) -> Result<(), RequestError> {
        self.change_catalog(|map| {
            let shards = build(map)?.shards;
            Ok((!shards.is_empty()).then_some(Change::SetReplicas(shards)))
        })
        .await
    }

    fn plan_alter(
        &self,
        map: &PlacementMap,
        name: &str,
        options: &KeyspaceOptions,
    ) -> Result<Option<Change>, RequestError> {
        if let Some(keyspace) = map.keyspaces().iter().find(|built_in| built_in.name == name) {
            let own = self.context.settings().configured(keyspace.number);
            let configured =
                built_in::Configured { is_ordered: own.is_ordered, when_full: own.when_full };
            let mut all = map.catalog().built_in().clone();
            all[usize::from(keyspace.number)] =
                built_in::alter(map, keyspace.number, configured, options).map_err(rejected)?;
            return Ok(
                (all != *map.catalog().built_in()).then(|| Change::AlterBuiltIn(Box::new(all)))
            );
        }
        let old = find(map, name, "altered")?;
        let is_eligible = |node| !self.placement.is_abandoned(node);
        let new = plan::alter_among(map, old, options, is_eligible).map_err(rejected)?;
        Ok((new != *old).then_some(Change::Alter(new)))
    }

    /// Returns the budget of a new keyspace that is given none. On a node with a memory limit it has none.
    pub(super) fn default_budget(&self) -> Option<u64> {
        self.context.settings().pool_bytes().map(|_| MEMORY_AUTO)
    }

    /// Redirected clients use all nodes anyway, and a ring needs many shards to be even.
    fn has_auto_shards_by_default(&self, options: &KeyspaceOptions) -> bool {
        self.placement.map().has_auto_shards()
            && self.context.config().mode != ClusterMode::Redirect
            && options.partitioner.unwrap_or_default() == Partitioner::Slots
    }

    fn check_routing(&self, options: &KeyspaceOptions) -> Result<(), RequestError> {
        if options.partitioner == Some(Partitioner::Range)
            && self.context.config().mode == ClusterMode::Redirect
        {
            return Err(ErrorKind::Rejected.error(
                "the range partitioner needs `cluster.mode: proxy`, because clients route by hash slot",
            ));
        }
        Ok(())
    }

    async fn create_keyspace(
        self: &Rc<Self>,
        name: &str,
        mode: Mode,
        options: &KeyspaceOptions,
    ) -> Result<(), RequestError> {
        check_eviction(options)?;
        self.check_routing(options)?;
        let mut options = options.clone();
        options.memory_bytes_max = options.memory_bytes_max.or(self.default_budget());
        if mode == Mode::PrimaryReplica && self.has_auto_shards_by_default(&options) {
            options.shards.get_or_insert(SHARDS_AUTO);
        }
        let options = &options;
        // Validate first, so that an invalid request does not raise the version.
        plan::create(&self.placement.map(), name, mode, options).map_err(rejected)?;
        self.wait_for_profiles().await;
        let mut planned: Option<KeyspaceEntry> = None;
        self.change_catalog(|map| {
            let existing = map.catalog().named(name);
            if existing.zip(planned.as_ref()).is_some_and(|(found, own)| is_same(found, own)) {
                return Ok(None); // An earlier attempt was committed, and its reply was lost.
            }
            let is_up = |node| self.placement.is_responsive(node);
            let entry = plan::create_among(map, name, mode, options, is_up).map_err(rejected)?;
            planned = Some(entry.clone());
            Ok(Some(Change::Create(entry)))
        })
        .await?;
        if let Some(entry) = planned.filter(|entry| entry.mode.uses_consensus()) {
            self.shard_states_of(Shards::of(&entry)).await; // Waits for the first elections.
        }
        Ok(())
    }

    /// Plans a change and commits it. Plans again if the map has changed meanwhile. `build` returns
    /// `None` if the map needs no change.
    pub(super) async fn change_catalog(
        &self,
        mut build: impl FnMut(&PlacementMap) -> Result<Option<Change>, RequestError>,
    ) -> Result<(), RequestError> {
        let deadline_us = runtime::clock::monotonic_us() + COMMAND_TIMEOUT.as_micros() as u64;
        loop {
            let mut map = self.placement.map().clone();
            let Some(change) = build(&map)? else { return Ok(()) };
            let command = CatalogCommand { at_epoch: map.epoch(), change };
            map.apply_to_catalog(&command).map_err(rejected)?;
            if let MapChange::Applied(_) =
                self.commit_encoded(command.encode(), deadline_us).await?
            {
                return Ok(());
            }
        }
    }

    /// Like `change_catalog`, for the command of an application. If the leader is lost, it plans once more, so
    /// `build` must recognize its own change.
    pub(super) async fn change_catalog_patiently(
        &self,
        mut build: impl FnMut(&PlacementMap) -> Result<Option<Change>, RequestError>,
    ) -> Result<(), RequestError> {
        match self.change_catalog(&mut build).await {
            Err(unknown) if unknown.kind() == ErrorKind::Timeout => {
                self.confirm_map_patiently().await.map_err(|_| unknown)?;
                self.change_catalog(build).await
            }
            result => result,
        }
    }
}

/// Returns the keyspace with this name, or the reason why it has no entry.
fn find<'a>(
    map: &'a PlacementMap,
    name: &str,
    action: &str,
) -> Result<&'a KeyspaceEntry, RequestError> {
    if map.keyspaces().iter().any(|built_in| built_in.name == name) {
        return Err(ErrorKind::Rejected
            .error(format_args!("the keyspace `{name}` is built in and cannot be {action}")));
    }
    map.catalog().named(name).ok_or_else(|| {
        ErrorKind::Rejected.error(format_args!(
            "there is no keyspace `{}`: `evenkeel keyspace list` shows the keyspaces",
            printable(name)
        ))
    })
}

/// Returns whether two entries agree apart from the placement of their shards, which changes by
/// itself.
fn is_same(found: &KeyspaceEntry, planned: &KeyspaceEntry) -> bool {
    let mut planned = planned.clone();
    let has_same_shard_count = planned.shards.len() == found.shards.len();
    planned.shards.clone_from(&found.shards);
    has_same_shard_count && planned == *found
}

fn check_eviction(options: &KeyspaceOptions) -> Result<(), RequestError> {
    let names: Vec<&str> = EvictionPolicy::all().map(EvictionPolicy::name).collect();
    match options.eviction.as_deref().filter(|name| !names.contains(name)) {
        None => Ok(()),
        Some(name) => Err(ErrorKind::Rejected.error(format_args!(
            "unknown eviction policy `{}`: use one of {}",
            printable(name),
            names.join(", ")
        ))),
    }
}

pub(super) fn rejected(refusal: MapError) -> RequestError {
    ErrorKind::Rejected.error(refusal)
}
