//! The protobuf encoding of the catalog and of its commands.
//!
//! The catalog follows the other fields of a map of format version 3. A command is the byte
//! `COMMAND_FORMAT` followed by a `CommandProto`.
//!
//! Decoding rejects unknown fields. A release adds a field only together with a cluster version, and
//! a node that skipped it would continue with a different map than its peers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;

use super::built_in::AlteredSettings;
use super::redis_port::RedisState;
use super::{
    Catalog, CatalogCommand, Change, KeyRange, KeyspaceEntry, KeyspaceId, Leaders, NodeProfile,
    Partitioner, Primary, Rebalancing, Resharding, Shard, ShardId, SplitCause, WhenFull,
};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::MapError;

/// The first byte of a catalog command. That of a `MapCommand` is 1.
const COMMAND_FORMAT: u8 = 2;

#[derive(Clone, PartialEq, Message)]
struct CatalogProto {
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(uint32, tag = "2")]
    last_id: u32,
    #[prost(message, repeated, tag = "3")]
    keyspaces: Vec<KeyspaceProto>,
    #[prost(uint64, tag = "4")]
    flush_count: u64,
    #[prost(message, repeated, tag = "5")]
    profiles: Vec<ProfileProto>,
    #[prost(message, optional, tag = "6")]
    rebalancing: Option<RebalancingProto>,
    #[prost(fixed64, tag = "7")]
    version_salt: u64,
    #[prost(fixed64, repeated, tag = "8")]
    voters: Vec<u64>,
    #[prost(fixed64, repeated, tag = "9")]
    previous_voters: Vec<u64>,
    #[prost(message, optional, tag = "10")]
    redis_state: Option<RedisState>,
    #[prost(message, optional, tag = "11")]
    built_in: Option<BuiltInProto>,
}

#[derive(Clone, PartialEq, Message)]
struct BuiltInProto {
    #[prost(message, repeated, tag = "1")]
    by_number: Vec<AlteredSettings>,
}

#[derive(Clone, PartialEq, Message)]
struct VotersProto {
    #[prost(fixed64, repeated, tag = "1")]
    voters: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct RebalancingProto {
    #[prost(bool, tag = "1")]
    is_enabled: bool,
    #[prost(bool, tag = "2")]
    is_paused: bool,
    #[prost(uint64, tag = "3")]
    delay_ms: u64,
    #[prost(uint32, tag = "4")]
    moves_max: u32,
    #[prost(string, repeated, tag = "5")]
    excluded: Vec<String>,
    #[prost(uint32, repeated, tag = "6")]
    pinned_shards: Vec<u32>,
    #[prost(btree_map = "uint32, fixed64", tag = "7")]
    pinned_leaders: BTreeMap<u32, u64>,
}

#[derive(Clone, PartialEq, Message)]
struct ProfileProto {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, optional, tag = "2")]
    zone: Option<String>,
    #[prost(string, optional, tag = "3")]
    host: Option<String>,
    #[prost(uint32, tag = "4")]
    weight: u32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyspaceProto {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    number: u32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    mode: String,
    #[prost(uint32, tag = "5")]
    replicas: u32,
    #[prost(uint64, tag = "6")]
    memory_bytes_max: u64,
    #[prost(string, tag = "7")]
    eviction: String,
    #[prost(uint64, tag = "8")]
    default_ttl_ms: u64,
    #[prost(string, tag = "9")]
    acks: String,
    #[prost(message, repeated, tag = "10")]
    shards: Vec<ShardProto>,
    #[prost(string, tag = "11")]
    conflicts: String,
    #[prost(string, tag = "12")]
    consistency: String,
    /// Absent for the default.
    #[prost(string, optional, tag = "13")]
    partitioner: Option<String>,
    #[prost(uint64, tag = "14")]
    split_size: u64,
    #[prost(uint32, tag = "15")]
    ttl_jitter_percent: u32,
    #[prost(bool, tag = "16")]
    is_ordered: bool,
    #[prost(bool, tag = "17")]
    evicts_when_full: bool,
    #[prost(bool, tag = "18")]
    inherits_eviction: bool,
    #[prost(bool, optional, tag = "19")]
    has_home: Option<bool>,
    #[prost(uint32, optional, tag = "20")]
    shard_count_target: Option<u32>,
    #[prost(uint32, repeated, tag = "21")]
    sealed_shards: Vec<u32>,
    #[prost(uint64, tag = "22")]
    layout_epoch: u64,
    #[prost(bool, tag = "23")]
    has_auto_shards: bool,
    /// An index of `SplitCause::ALL`.
    #[prost(uint32, optional, tag = "24")]
    split_cause: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct ShardProto {
    #[prost(fixed64, repeated, tag = "1")]
    replicas: Vec<u64>,
    #[prost(fixed64, repeated, tag = "2")]
    initial_voters: Vec<u64>,
    #[prost(message, optional, tag = "3")]
    primary: Option<PrimaryProto>,
    #[prost(fixed64, repeated, tag = "4")]
    previous_replicas: Vec<u64>,
    #[prost(uint64, tag = "5")]
    generation: u64,
    #[prost(fixed64, optional, tag = "6")]
    preferred_primary: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    range_start: Option<Bytes>,
    #[prost(uint32, optional, tag = "8")]
    range_source: Option<u32>,
    #[prost(bool, tag = "9")]
    is_filling: bool,
}

#[derive(Clone, PartialEq, Message)]
struct SplitProto {
    #[prost(uint32, tag = "1")]
    keyspace: u32,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PrimaryProto {
    #[prost(fixed64, tag = "1")]
    node: u64,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(fixed64, repeated, tag = "3")]
    in_sync: Vec<u64>,
    #[prost(fixed64, tag = "4")]
    run_id: u64,
    #[prost(uint64, tag = "5")]
    inherited_epoch: u64,
}

#[derive(Clone, PartialEq, Message)]
struct CommandProto {
    #[prost(uint64, tag = "1")]
    at_epoch: u64,
    #[prost(
        oneof = "ChangeProto",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20"
    )]
    change: Option<ChangeProto>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum ChangeProto {
    #[prost(uint32, tag = "2")]
    RaiseVersion(u32),
    #[prost(message, tag = "3")]
    Create(KeyspaceProto),
    #[prost(message, tag = "4")]
    Alter(KeyspaceProto),
    #[prost(uint32, tag = "5")]
    Drop(u32),
    #[prost(message, tag = "6")]
    SetReplicas(UpdatesProto),
    #[prost(message, tag = "7")]
    SetPrimaries(UpdatesProto),
    #[prost(message, tag = "8")]
    CountFlush(()),
    #[prost(message, tag = "9")]
    FinishMoves(UpdatesProto),
    #[prost(message, tag = "10")]
    SetProfile(ProfileProto),
    #[prost(message, tag = "11")]
    SetRebalancing(RebalancingProto),
    #[prost(message, tag = "12")]
    PreferPrimaries(UpdatesProto),
    #[prost(message, tag = "13")]
    Split(SplitProto),
    #[prost(uint32, tag = "14")]
    FinishSplit(u32),
    #[prost(fixed64, tag = "15")]
    SetVersionSalt(u64),
    #[prost(message, tag = "16")]
    SetVoters(VotersProto),
    #[prost(message, tag = "17")]
    FinishVoterChange(()),
    #[prost(message, tag = "18")]
    SetRedisState(RedisState),
    #[prost(message, tag = "19")]
    AlterBuiltIn(BuiltInProto),
    #[prost(message, tag = "20")]
    Seal(SealProto),
}

#[derive(Clone, PartialEq, Message)]
struct SealProto {
    #[prost(uint32, tag = "1")]
    keyspace: u32,
    #[prost(uint32, repeated, tag = "2")]
    shards: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct UpdatesProto {
    #[prost(message, repeated, tag = "1")]
    shards: Vec<UpdateProto>,
}

/// The new replicas or the new primary of one shard.
#[derive(Clone, PartialEq, Message)]
struct UpdateProto {
    #[prost(uint32, tag = "1")]
    keyspace: u32,
    #[prost(uint32, tag = "2")]
    shard: u32,
    #[prost(fixed64, repeated, tag = "3")]
    replicas: Vec<u64>,
    #[prost(message, optional, tag = "4")]
    primary: Option<PrimaryProto>,
}

impl Catalog {
    pub(in crate::placement) fn encode(&self) -> Vec<u8> {
        let keyspaces = self.keyspaces.iter().map(KeyspaceProto::of).collect();
        let Catalog { version, flush_count, version_salt, .. } = *self;
        let profiles = self.profiles.iter().map(|(name, it)| ProfileProto::of(name, it)).collect();
        let rebalancing = Some(&self.rebalancing).filter(|it| **it != Rebalancing::default());
        let last_id = self.last_id.0.into();
        let rebalancing = rebalancing.map(RebalancingProto::of);
        CatalogProto {
            version,
            last_id,
            keyspaces,
            flush_count,
            profiles,
            rebalancing,
            version_salt,
            redis_state: Some(self.redis_state.clone())
                .filter(|state| *state != RedisState::default()),
            built_in: (self.built_in != <[AlteredSettings; 2]>::default())
                .then(|| BuiltInProto { by_number: self.built_in.to_vec() }),
            voters: self.voters.iter().map(|it| it.0).collect(),
            previous_voters: self.previous_voters.iter().map(|it| it.0).collect(),
        }
        .encode_to_vec()
    }

    /// Decodes a catalog. The caller validates it.
    pub(in crate::placement) fn decode(bytes: &[u8]) -> Option<Catalog> {
        let CatalogProto {
            version,
            last_id,
            keyspaces,
            flush_count,
            profiles,
            rebalancing,
            version_salt,
            voters,
            previous_voters,
            redis_state,
            built_in,
        } = CatalogProto::decode(bytes).ok()?;
        let keyspaces = keyspaces.into_iter().map(KeyspaceProto::parse).collect::<Option<_>>()?;
        let profiles = profiles.into_iter().map(ProfileProto::parse).collect();
        let rebalancing = rebalancing.map(RebalancingProto::parse).unwrap_or_default();
        let last_id = keyspace_id(last_id)?;
        let catalog = Catalog {
            version,
            last_id,
            flush_count,
            keyspaces,
            profiles,
            rebalancing,
            version_salt,
            redis_state: redis_state.unwrap_or_default(),
            built_in: built_in
                .map_or(Some(Default::default()), |it| it.by_number.try_into().ok())?,
            voters: nodes(voters).voters,
            previous_voters: nodes(previous_voters).voters,
        };
        (catalog.encode() == bytes).then_some(catalog)
    }
}

impl CatalogCommand {
    /// Returns whether an encoded placement command is a `CatalogCommand` and not a `MapCommand`.
    pub fn matches(bytes: &[u8]) -> bool {
        bytes.first() == Some(&COMMAND_FORMAT)
    }

    /// Encodes the command.
    pub fn encode(&self) -> Vec<u8> {
        let change = match &self.change {
            Change::RaiseVersion(version) => ChangeProto::RaiseVersion(*version),
            Change::Create(keyspace) => ChangeProto::Create(KeyspaceProto::of(keyspace)),
            Change::Alter(keyspace) => ChangeProto::Alter(KeyspaceProto::of(keyspace)),
            Change::SetProfile(name, it) => ChangeProto::SetProfile(ProfileProto::of(name, it)),
            Change::SetRebalancing(it) => ChangeProto::SetRebalancing(RebalancingProto::of(it)),
            Change::PreferPrimaries(shards) => {
                ChangeProto::PreferPrimaries(UpdatesProto::of(shards, |it| ([it.0].into(), None)))
            }
            Change::Split(id, key) => {
                ChangeProto::Split(SplitProto { keyspace: id.0.into(), key: key.clone() })
            }
            Change::FinishSplit(id) => ChangeProto::FinishSplit(id.0.into()),
            Change::Seal(id, shards) => ChangeProto::Seal(SealProto {
                keyspace: id.0.into(),
                shards: shards.iter().copied().map(u32::from).collect(),
            }),
            Change::SetVersionSalt(salt) => ChangeProto::SetVersionSalt(*salt),
            Change::SetVoters(it) => ChangeProto::SetVoters(VotersProto { voters: ids(it) }),
            Change::FinishVoterChange => ChangeProto::FinishVoterChange(()),
            Change::SetRedisState(state) => ChangeProto::SetRedisState(state.clone()),
            Change::AlterBuiltIn(all) => {
                ChangeProto::AlterBuiltIn(BuiltInProto { by_number: all.to_vec() })
            }
            Change::CountFlush => ChangeProto::CountFlush(()),
            Change::Drop(id) => ChangeProto::Drop(id.0.into()),
            Change::SetReplicas(shards) => {
                ChangeProto::SetReplicas(UpdatesProto::of(shards, |nodes| (ids(nodes), None)))
            }
            Change::FinishMoves(shards) => {
                let shards: Vec<_> = shards.iter().map(|id| (*id, ())).collect();
                ChangeProto::FinishMoves(UpdatesProto::of(&shards, |()| (Vec::new(), None)))
            }
            Change::SetPrimaries(shards) => {
                let fields = |primary: &Primary| (Vec::new(), Some(PrimaryProto::of(primary)));
                ChangeProto::SetPrimaries(UpdatesProto::of(shards, fields))
            }
        };
        let command = CommandProto { at_epoch: self.at_epoch, change: Some(change) };
        [COMMAND_FORMAT].into_iter().chain(command.encode_to_vec()).collect()
    }

    /// Decodes a command that occupies all of `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<CatalogCommand, MapError> {
        let command = bytes.get(1..).and_then(|body| CommandProto::decode(body).ok()?.parse());
        let command = command.filter(|command| command.encode() == bytes);
        command.ok_or(MapError::Malformed { expected: "a catalog command", offset: 0 })
    }
}

impl CommandProto {
    fn parse(self) -> Option<CatalogCommand> {
        let change = match self.change? {
            ChangeProto::RaiseVersion(version) => Change::RaiseVersion(version),
            ChangeProto::Create(keyspace) => Change::Create(keyspace.parse()?),
            ChangeProto::Alter(keyspace) => Change::Alter(keyspace.parse()?),
            ChangeProto::SetProfile(profile) => {
                let (name, profile) = profile.parse();
                Change::SetProfile(name, profile)
            }
            ChangeProto::SetRebalancing(it) => Change::SetRebalancing(it.parse()),
            ChangeProto::PreferPrimaries(updates) => {
                Change::PreferPrimaries(updates.parse(|it| nodes(it.replicas).voters.pop())?)
            }
            ChangeProto::Split(it) => Change::Split(keyspace_id(it.keyspace)?, it.key),
            ChangeProto::FinishSplit(id) => Change::FinishSplit(keyspace_id(id)?),
            ChangeProto::Seal(seal) => {
                Change::Seal(keyspace_id(seal.keyspace)?, shard_set(seal.shards)?)
            }
            ChangeProto::SetVersionSalt(salt) => Change::SetVersionSalt(salt),
            ChangeProto::SetVoters(it) => Change::SetVoters(nodes(it.voters)),
            ChangeProto::FinishVoterChange(()) => Change::FinishVoterChange,
            ChangeProto::SetRedisState(state) => Change::SetRedisState(state),
            ChangeProto::AlterBuiltIn(all) => Change::AlterBuiltIn(all.by_number.try_into().ok()?),
            ChangeProto::CountFlush(()) => Change::CountFlush,
            ChangeProto::Drop(id) => Change::Drop(keyspace_id(id)?),
            ChangeProto::SetReplicas(updates) => {
                Change::SetReplicas(updates.parse(|update| Some(nodes(update.replicas)))?)
            }
            ChangeProto::FinishMoves(updates) => {
                Change::FinishMoves(updates.parse(|_| Some(()))?.iter().map(|it| it.0).collect())
            }
            ChangeProto::SetPrimaries(updates) => {
                Change::SetPrimaries(updates.parse(|update| Some(update.primary?.parse()))?)
            }
        };
        Some(CatalogCommand { at_epoch: self.at_epoch, change })
    }
}

impl ProfileProto {
    fn of(name: &str, profile: &NodeProfile) -> ProfileProto {
        let NodeProfile { zone, host, weight } = profile.clone();
        ProfileProto { name: name.into(), zone, host, weight }
    }

    fn parse(self) -> (String, NodeProfile) {
        (self.name, NodeProfile { zone: self.zone, host: self.host, weight: self.weight })
    }
}

impl RebalancingProto {
    fn of(settings: &Rebalancing) -> RebalancingProto {
        let leaders = settings.pinned_leaders.iter();
        RebalancingProto {
            is_enabled: settings.is_enabled,
            is_paused: settings.is_paused,
            delay_ms: settings.delay_ms,
            moves_max: settings.moves_max,
            excluded: settings.excluded.iter().cloned().collect(),
            pinned_shards: settings.pinned_shards.iter().copied().map(u32::from).collect(),
            pinned_leaders: leaders.map(|(shard, node)| (u32::from(*shard), node.0)).collect(),
        }
    }

    /// The caller encodes the result again, which detects a truncated shard number.
    fn parse(self) -> Rebalancing {
        let leaders = self.pinned_leaders.into_iter();
        Rebalancing {
            is_enabled: self.is_enabled,
            is_paused: self.is_paused,
            delay_ms: self.delay_ms,
            moves_max: self.moves_max,
            excluded: self.excluded.into_iter().collect(),
            pinned_shards: self.pinned_shards.into_iter().map(|shard| shard as u16).collect(),
            pinned_leaders: leaders.map(|(shard, node)| (shard as u16, ReplicaId(node))).collect(),
        }
    }
}

impl UpdatesProto {
    fn of<T>(
        shards: &[(ShardId, T)],
        fields: impl Fn(&T) -> (Vec<u64>, Option<PrimaryProto>),
    ) -> UpdatesProto {
        let update = |(id, value): &(ShardId, T)| {
            let (replicas, primary) = fields(value);
            UpdateProto {
                keyspace: id.keyspace.0.into(),
                shard: id.shard.into(),
                replicas,
                primary,
            }
        };
        UpdatesProto { shards: shards.iter().map(update).collect() }
    }

    fn parse<T>(self, value: impl Fn(UpdateProto) -> Option<T>) -> Option<Vec<(ShardId, T)>> {
        let parse = |update: UpdateProto| {
            let keyspace = keyspace_id(update.keyspace)?;
            let shard = update.shard.try_into().ok()?;
            Some((ShardId { keyspace, shard }, value(update)?))
        };
        self.shards.into_iter().map(parse).collect()
    }
}

impl KeyspaceProto {
    fn of(keyspace: &KeyspaceEntry) -> KeyspaceProto {
        let shard = |shard: &Shard| ShardProto {
            replicas: ids(&shard.replicas),
            initial_voters: ids(&shard.initial_voters),
            primary: shard.primary.as_ref().map(PrimaryProto::of),
            preferred_primary: shard.preferred_primary.map(|node| node.0),
            previous_replicas: ids(&shard.previous_replicas),
            range_start: shard.range.as_ref().map(|it| it.start.clone()),
            range_source: shard.range.as_ref().and_then(|it| it.source).map(u32::from),
            is_filling: shard.range.as_ref().is_some_and(|it| it.is_filling),
            generation: shard.generation,
        };

        KeyspaceProto {
            id: keyspace.id.0.into(),
            number: keyspace.number.into(),
            name: keyspace.name.clone(),
            mode: keyspace.mode.name().into(),
            replicas: keyspace.replicas.into(),
            memory_bytes_max: keyspace.memory_bytes_max,
            eviction: keyspace.eviction.clone(),
            default_ttl_ms: keyspace.default_ttl_ms,
            acks: keyspace.acks.name().into(),
            conflicts: keyspace.conflicts.name().into(),
            consistency: keyspace.consistency.name().into(),
            partitioner: (keyspace.partitioner != Partitioner::Slots)
                .then(|| keyspace.partitioner.name().into()),
            split_size: keyspace.split_size,
            ttl_jitter_percent: keyspace.ttl_jitter_percent.into(),
            is_ordered: keyspace.is_ordered,
            evicts_when_full: keyspace.when_full == WhenFull::Evict,
            inherits_eviction: keyspace.inherits_eviction,
            has_home: keyspace.leaders.encode(),
            shard_count_target: keyspace.resharding.target.map(u32::from),
            sealed_shards: keyspace.resharding.sealed.iter().copied().map(u32::from).collect(),
            layout_epoch: keyspace.resharding.layout_epoch,
            has_auto_shards: keyspace.resharding.is_auto,
            split_cause: keyspace.resharding.cause.map(|cause| cause as u32),
            shards: keyspace.shards.iter().map(shard).collect(),
        }
    }

    fn parse(self) -> Option<KeyspaceEntry> {
        let shard = |shard: ShardProto| Shard {
            replicas: nodes(shard.replicas),
            initial_voters: nodes(shard.initial_voters),
            primary: shard.primary.map(PrimaryProto::parse),
            preferred_primary: shard.preferred_primary.map(ReplicaId),
            previous_replicas: nodes(shard.previous_replicas),
            range: shard.range_start.map(|start| KeyRange {
                start,
                source: shard.range_source.map(|it| it as u16),
                is_filling: shard.is_filling,
            }),
            generation: shard.generation,
        };

        Some(KeyspaceEntry {
            id: keyspace_id(self.id)?,
            number: self.number.try_into().ok()?,
            name: self.name,
            mode: self.mode.parse().ok()?,
            replicas: self.replicas.try_into().ok()?,
            memory_bytes_max: self.memory_bytes_max,
            eviction: self.eviction,
            default_ttl_ms: self.default_ttl_ms,
            acks: self.acks.parse().ok()?,
            conflicts: self.conflicts.parse().ok()?,
            consistency: self.consistency.parse().ok()?,
            partitioner: self.partitioner.map_or(Ok(Partitioner::Slots), |it| it.parse()).ok()?,
            split_size: self.split_size,
            ttl_jitter_percent: self.ttl_jitter_percent.try_into().ok()?,
            is_ordered: self.is_ordered,
            when_full: WhenFull::of(self.evicts_when_full),
            inherits_eviction: self.inherits_eviction,
            leaders: Leaders::decode(self.has_home),
            shards: self.shards.into_iter().map(shard).collect(),
            resharding: Resharding {
                target: self.shard_count_target.map(u16::try_from).transpose().ok()?,
                sealed: shard_set(self.sealed_shards)?,
                layout_epoch: self.layout_epoch,
                is_auto: self.has_auto_shards,
                cause: self
                    .split_cause
                    .and_then(|index| SplitCause::ALL.get(index as usize).copied()),
            },
        })
    }
}

impl PrimaryProto {
    fn of(primary: &Primary) -> PrimaryProto {
        PrimaryProto {
            node: primary.node.0,
            run_id: primary.run_id,
            epoch: primary.epoch,
            inherited_epoch: primary.inherited_epoch,
            in_sync: ids(&primary.in_sync),
        }
    }

    fn parse(self) -> Primary {
        Primary {
            node: ReplicaId(self.node),
            run_id: self.run_id,
            epoch: self.epoch,
            inherited_epoch: self.inherited_epoch,
            in_sync: nodes(self.in_sync),
        }
    }
}

fn keyspace_id(id: u32) -> Option<KeyspaceId> {
    id.try_into().ok().map(KeyspaceId)
}

fn shard_set(shards: Vec<u32>) -> Option<BTreeSet<u16>> {
    shards.into_iter().map(|shard| shard.try_into().ok()).collect()
}

fn ids(nodes: &Configuration) -> Vec<u64> {
    nodes.voters.iter().map(|node| node.0).collect()
}

fn nodes(ids: Vec<u64>) -> Configuration {
    Configuration { voters: ids.into_iter().map(ReplicaId).collect() }
}
