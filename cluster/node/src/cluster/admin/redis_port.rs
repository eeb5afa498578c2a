//! Changes the catalog for `listen.redis`: creates its databases, and records its state.

use std::rc::Rc;

use evenkeel_core::placement::catalog::redis_port::{DATABASE_COUNT, RedisState, database_name};
use evenkeel_core::placement::catalog::{
    Change, KeyspaceOptions, MEMORY_BYTES_MIN, Mode, NUMBER_MIN, Partitioner, WhenFull, plan,
};
use evenkeel_core::placement::{PlacementMap, VOTER_COUNT_WANTED};
use evenkeel_wire::error::RequestError;

use super::Admin;
use super::keyspaces::rejected;
use crate::api::KeyspaceInfo;

impl Admin {
    /// Creates those of databases 1 to 15 that are missing, with the settings of database 0. Several
    /// nodes may do this at once.
    pub(crate) async fn create_databases(
        self: &Rc<Self>,
        first: &KeyspaceInfo,
    ) -> Result<(), RequestError> {
        self.confirm_map().await?;
        self.wait_for_profiles().await;
        let (mode, mut options) = database_settings(first, &self.placement.map());
        options.memory_bytes_max = options.memory_bytes_max.or(self.default_budget());
        // With one shard for each member, a database costs little while it is idle, and can use all cores of a server.
        options.shards = Some(self.context.member_count().into());
        // The numbers count down, so they are in the order of the databases.
        for name in (1..DATABASE_COUNT).rev().map(|database| database_name(&first.name, database)) {
            self.change_catalog(|map| {
                if map.catalog().named(&name).is_some() {
                    return Ok(None);
                }
                let is_free = |number: &u8| map.catalog().numbered(*number).is_none();
                options.number = (NUMBER_MIN..=u8::MAX).rfind(is_free);
                let is_up = |node| self.placement.is_responsive(node);
                let mut entry =
                    plan::create_among(map, &name, mode, &options, is_up).map_err(rejected)?;
                entry.inherits_eviction = entry.when_full == WhenFull::Evict;
                Ok(Some(Change::Create(entry)))
            })
            .await?;
        }
        self.wait_for_spread().await;
        Ok(())
    }

    /// Commits a change, and returns once the connected members know it. `change` gets the state
    /// from before the command as well, because it may run again after it has taken effect.
    pub(crate) async fn change_redis_state(
        &self,
        change: impl Fn(&RedisState, &mut RedisState),
    ) -> Result<(), RequestError> {
        self.confirm_map_patiently().await?;
        let before = self.placement.map().catalog().redis_state().clone();
        self.change_catalog_patiently(|map| {
            let mut state = map.catalog().redis_state().clone();
            change(&before, &mut state);
            Ok((state != *map.catalog().redis_state()).then_some(Change::SetRedisState(state)))
        })
        .await?;
        self.wait_for_spread().await;
        Ok(())
    }
}

/// A database is never local, because all nodes must agree on its keys.
fn database_settings(first: &KeyspaceInfo, map: &PlacementMap) -> (Mode, KeyspaceOptions) {
    let mode = if first.mode == Mode::Local { Mode::PrimaryReplica } else { first.mode };
    let least = if mode.uses_consensus() { VOTER_COUNT_WANTED } else { 1 };
    let keeps_replicas =
        mode == first.mode && (least..=map.servers().count()).contains(&first.replicas.into());
    let mut options = KeyspaceOptions {
        replicas: keeps_replicas.then_some(first.replicas),
        memory_bytes_max: first.has_budget.then_some(first.status.bytes_max.max(MEMORY_BYTES_MIN)),
        ..KeyspaceOptions::default()
    };
    // `default` may have a `volatile-*` policy without evicting, which no other keyspace can.
    let policy = first.status.eviction;
    let is_allowed = first.when_full.unwrap_or_default().check_policy(mode, policy).is_ok();
    options.eviction = is_allowed.then(|| policy.to_owned());
    options.default_ttl_ms = Some(first.default_ttl_ms);
    (options.acks, options.conflicts, options.consistency) =
        (first.acks, first.conflicts, first.consistency);
    options.ttl_jitter_percent = Some(first.ttl_jitter_percent);
    options.when_full = first.when_full;
    let has_ranges = first.partitioner == Some(Partitioner::Range);
    options.is_ordered = Some(first.is_ordered && mode.uses_consensus() && !has_ranges);
    (mode, options)
}
