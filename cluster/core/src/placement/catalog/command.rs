//! Changes to the catalog, as stored in the replication log of the placement map.
//!
//! A command carries the result of planning, so applying it does not depend on the planner of the
//! release that applies it.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::built_in::AlteredSettings;
use super::redis_port::RedisState;
use super::{
    Catalog, CatalogError, KeyspaceEntry, KeyspaceId, NodeProfile, Primary, Rebalancing, Shard,
    ShardId, VERSION_KEYSPACES, invalid,
};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::{MapError, PlacementMap};

/// A change to the catalog, and the map epoch for which it was planned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogCommand {
    /// A map at any other epoch rejects the command, which makes retries safe.
    pub at_epoch: u64,
    /// The change.
    pub change: Change,
}

/// A change to the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Raises the cluster version. Above `VERSION_SERVED_MIN`, the sender has checked that every member supports it.
    RaiseVersion(u32),
    /// Adds a keyspace, whose id must be the next one.
    Create(KeyspaceEntry),
    /// Replaces the entry of a keyspace. Its name, number, mode and present shard count must be the same.
    Alter(KeyspaceEntry),
    /// Removes a keyspace.
    Drop(KeyspaceId),
    /// Assigns shards to other nodes.
    SetReplicas(Vec<(ShardId, Configuration)>),
    /// Changes the primaries or the in-sync replicas of shards.
    SetPrimaries(Vec<(ShardId, Primary)>),
    /// Increments `Catalog::flush_count`.
    CountFlush,
    /// Records that the new replicas of these multi-master shards have their data.
    FinishMoves(Vec<ShardId>),
    /// Sets the profile of the member with this name.
    SetProfile(String, NodeProfile),
    /// Replaces the rebalancer's settings.
    SetRebalancing(Rebalancing),
    /// Sets `Shard::preferred_primary`.
    PreferPrimaries(Vec<(ShardId, ReplicaId)>),
    /// Adds a range that begins at this key, and is still to be filled.
    Split(KeyspaceId, Bytes),
    /// Records that the new range has all of its keys.
    FinishSplit(KeyspaceId),
    /// Sets `Catalog::version_salt`.
    SetVersionSalt(u64),
    /// Sets `PlacementMap::voters`. Until `FinishVoterChange`, leases also need the previous voters.
    SetVoters(Configuration),
    /// Records that no node with a map from before `SetVoters` has a lease or can get one.
    FinishVoterChange,
    SetRedisState(RedisState),
    AlterBuiltIn(Box<[AlteredSettings; 2]>),
    /// Sets `Resharding::sealed`. With all shards, the keyspace takes the next step towards its target.
    Seal(KeyspaceId, BTreeSet<u16>),
}

impl PlacementMap {
    /// Returns the cluster version and the keyspaces that were created at run time.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Applies a catalog command and increments the epoch. On error the map is unchanged.
    pub fn apply_to_catalog(&mut self, command: &CatalogCommand) -> Result<(), MapError> {
        self.check_epoch(command.at_epoch)?;
        let mut next = self.clone();
        next.epoch = next.epoch.saturating_add(1);
        next.catalog.apply(&command.change, next.epoch)?;
        next.catalog.begin_moves(&self.catalog);
        if matches!(command.change, Change::SetVoters(_)) {
            next.catalog.previous_voters = self.voters().voters;
        }
        *self = next.validated()?;
        Ok(())
    }
}

impl Catalog {
    /// Applies the change that leads to the map of this epoch. The caller validates the result.
    pub(super) fn apply(&mut self, change: &Change, map_epoch: u64) -> Result<(), MapError> {
        match change {
            Change::RaiseVersion(version) => self.version = self.version.max(*version),
            _ if self.version < VERSION_KEYSPACES => {
                return Err(CatalogError::VersionTooLow { needed: VERSION_KEYSPACES }.into());
            }
            Change::Create(keyspace) => {
                if Some(keyspace.id.0) != self.last_id.0.checked_add(1) {
                    return Err(invalid("a new keyspace must have the next id"));
                }
                self.last_id = keyspace.id;
                self.keyspaces.push(keyspace.clone());
            }
            Change::Alter(new) => {
                let old = self.get_mut(new.id)?;
                let fixed = |it: &KeyspaceEntry| (it.number, it.mode, it.shards.len());
                if old.name != new.name || fixed(old) != fixed(new) {
                    return Err(invalid("the name, number, mode and shard count cannot change"));
                }
                *old = new.clone();
            }
            Change::SetProfile(name, profile) => {
                _ = self.profiles.insert(name.clone(), profile.clone())
            }
            Change::SetRebalancing(new) => self.rebalancing = new.clone(),
            Change::PreferPrimaries(shards) => {
                for (id, node) in shards {
                    self.shard_mut(*id)?.preferred_primary = Some(*node);
                }
            }
            Change::Split(id, key) => self.get_mut(*id)?.split(key)?,
            Change::FinishSplit(id) => self.get_mut(*id)?.finish_split(),
            Change::Seal(id, shards) => self.get_mut(*id)?.seal(shards, map_epoch)?,
            Change::SetVersionSalt(salt) => self.version_salt = *salt,
            Change::SetVoters(_) if !self.previous_voters.is_empty() => {
                return Err(invalid("the last change of the voters has not finished"));
            }
            Change::SetVoters(new) => self.voters.clone_from(&new.voters),
            Change::FinishVoterChange => self.previous_voters.clear(),
            Change::SetRedisState(new) => self.redis_state = new.clone(),
            Change::AlterBuiltIn(new) => self.built_in.clone_from(new),
            Change::CountFlush => self.flush_count = self.flush_count.saturating_add(1),
            Change::Drop(id) => {
                let index = self.index_of(*id).ok_or(CatalogError::UnknownKeyspace(*id))?;
                if self.keyspaces.remove(index).is_system() {
                    return Err(invalid("the system keyspace cannot be dropped"));
                }
            }
            Change::SetReplicas(shards) => {
                for (id, replicas) in shards {
                    self.shard_mut(*id)?.replicas = replicas.clone();
                }
            }
            Change::FinishMoves(shards) => {
                for id in shards {
                    self.shard_mut(*id)?.finish_move();
                }
            }
            Change::SetPrimaries(shards) => {
                for (id, new) in shards {
                    self.set_primary(*id, new)?;
                }
            }
        }
        Ok(())
    }

    fn set_primary(&mut self, id: ShardId, new: &Primary) -> Result<(), MapError> {
        self.get_mut(id.keyspace)?.resharding.sealed.clear();
        let old = self.shard_mut(id)?.primary.replace(new.clone());

        let is_fenced = |old: Primary| {
            let term = |it: &Primary| (it.epoch, it.node, it.run_id);
            old.epoch < new.epoch || term(&old) == term(new)
        };
        if !old.is_some_and(is_fenced) {
            return Err(invalid("a new primary must have a higher epoch"));
        }
        Ok(())
    }

    fn get_mut(&mut self, id: KeyspaceId) -> Result<&mut KeyspaceEntry, CatalogError> {
        let index = self.index_of(id).ok_or(CatalogError::UnknownKeyspace(id))?;
        Ok(&mut self.keyspaces[index])
    }

    fn shard_mut(&mut self, id: ShardId) -> Result<&mut Shard, MapError> {
        let shards = &mut self.get_mut(id.keyspace)?.shards;
        shards.get_mut(usize::from(id.shard)).ok_or(MapError::UnknownShard(id.shard))
    }
}
