//! The keyspace catalog: the part of the placement map that holds the cluster version, the nodes'
//! profiles, the rebalancer's settings and the keyspaces that were created at run time.
//!
//! The built-in keyspaces `default` and `cache` have no entry. Their settings are in each node's
//! configuration, until they are altered (`built_in`).
//!
//! **Invariant.** A keyspace id is never reused, so a message or a log record of a dropped keyspace
//! cannot be mistaken for one of a later keyspace with the same name or number.

use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

pub use self::auto_shards::{SHARDS_AUTO, SplitCause};
use self::built_in::AlteredSettings;
pub use self::command::{CatalogCommand, Change};
pub use self::error::CatalogError;
pub use self::leaders::Leaders;
pub use self::mode::{Acks, Mode};
pub use self::multi_master::{Conflicts, Consistency};
pub use self::options::KeyspaceOptions;
pub use self::partitioner::Partitioner;
pub use self::profile::NodeProfile;
pub(crate) use self::ranges::SPLIT_SIZE_DEFAULT;
pub use self::ranges::{
    Boundary, KeyRange, RANGE_COUNT_MAX, RANGE_TOTAL_MAX, SPLIT_KEY_SIZE_MAX, SPLIT_SIZE_MIN,
};
pub use self::rebalancing::Rebalancing;
use self::redis_port::{RedisState, VERSION_REDIS_PORT};
pub use self::resharding::Resharding;
pub use self::when_full::WhenFull;
use super::slots::SlotLayout;
use super::{MapError, NAME_SIZE_MAX, NodeInfo, PlacementMap, VOTER_COUNT_MAX};
use crate::consensus::{Configuration, ReplicaId};

mod auto_shards;
pub mod built_in;
mod codec;
mod command;
mod error;
mod leaders;
mod mode;
mod multi_master;
mod options;
mod partitioner;
pub mod plan;
mod profile;
mod ranges;
mod rebalancing;
pub mod redis_port;
mod resharding;
#[cfg(test)]
mod tests;
mod when_full;

/// The cluster version of release 0.1.0, which has only the built-in keyspaces.
pub const VERSION_FIRST: u32 = 1;
/// The cluster version that adds the catalog.
pub(crate) const VERSION_KEYSPACES: u32 = 2;
/// The cluster version that adds node profiles, and allows more than seven nodes.
pub(crate) const VERSION_PROFILES: u32 = 3;
/// The cluster version that adds the rebalancer.
pub(crate) const VERSION_REBALANCER: u32 = 3;
/// The cluster version that adds `Partitioner::Ring`.
pub(crate) const VERSION_RING: u32 = 3;
/// The cluster version that adds `Mode::Raft`.
pub(crate) const VERSION_RAFT: u32 = 3;
/// The cluster version that adds `Partitioner::Range`.
pub(crate) const VERSION_RANGES: u32 = 3;
/// The cluster version from which only some members vote on the map.
pub(crate) const VERSION_LEARNERS: u32 = 3;
/// The first cluster version in which the built-in keyspaces and the eviction policy can be altered, and
/// in which other keyspaces can have TTL jitter and an ordered index.
pub(crate) const VERSION_SETTINGS: u32 = 5;
/// The first cluster version that has `KeyspaceEntry::inherits_eviction`.
pub(crate) const VERSION_INHERITED_EVICTION: u32 = 6;
/// The cluster version from which a server can run several members; see `servers`.
pub(crate) const VERSION_SERVERS: u32 = 6;
/// The lowest cluster version at which a node serves. It raises an older map first, and refuses older peers.
pub const VERSION_SERVED_MIN: u32 = 6;
/// The cluster version from which a node stores how far the logs of its peers were durable.
pub const VERSION_PEER_LENGTHS: u32 = 7;
/// The cluster version from which a flush is one log record, and a coordinator can lock all keys of a cache.
pub const VERSION_WHOLE_KEYSPACE: u32 = 7;
/// The cluster version from which a keyspace can have a home; see `Leaders`.
pub(crate) const VERSION_HOMES: u32 = 7;
/// The cluster version from which a primary-replica keyspace can get another number of shards.
pub(crate) const VERSION_RESHARDING: u32 = 7;
/// The highest cluster version that this release supports.
pub const VERSION_SUPPORTED: u32 = 7;

/// The lowest keyspace number in the catalog. The built-in keyspaces have the lower ones.
pub const NUMBER_MIN: u8 = 2;
/// Maximum number of shards of one keyspace.
pub const SHARD_COUNT_MAX: u16 = 256;
/// Maximum number of shards of all keyspaces in the catalog together.
pub const SHARD_TOTAL_MAX: usize = 8_192;
/// The smallest memory budget of a keyspace, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 64 * 1024;
/// In place of a budget: the keyspace shares the memory of each node that has a limit.
pub const MEMORY_AUTO: u64 = 0;
/// The longest default TTL, in milliseconds: 100 years.
pub const DEFAULT_TTL_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;
/// More jitter would change a TTL too much.
pub const TTL_JITTER_PERCENT_MAX: u8 = 50;
/// The name of the primary-replica keyspace that a new cluster starts with.
pub const SHARED_NAME: &str = "shared";
/// The name of the system keyspace, which holds the cluster's own data. `check_name` rejects it, so
/// no other keyspace can have it.
pub(crate) const SYSTEM_NAME: &str = "_system";

/// Identifies a keyspace for the lifetime of the cluster. 0 is the keyspace `default`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct KeyspaceId(pub u16);

/// Identifies a shard of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ShardId {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The shard's number within the keyspace.
    pub shard: u16,
}

/// Orders by keyspace and then shard. It compares once, because each request searches such maps.
impl Ord for ShardId {
    #[inline]
    fn cmp(&self, other: &ShardId) -> core::cmp::Ordering {
        let number = |id: &ShardId| u32::from(id.keyspace.0) << 16 | u32::from(id.shard);
        number(self).cmp(&number(other))
    }
}

impl PartialOrd for ShardId {
    #[inline]
    fn partial_cmp(&self, other: &ShardId) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// The cluster version and the keyspaces that were created at run time.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Catalog {
    version: u32,
    /// The id of the latest keyspace that was created.
    last_id: KeyspaceId,
    flush_count: u64,
    version_salt: u64,
    /// Sorted by id.
    keyspaces: Vec<KeyspaceEntry>,
    /// By the name of a member.
    profiles: BTreeMap<String, NodeProfile>,
    rebalancing: Rebalancing,
    redis_state: RedisState,
    built_in: [AlteredSettings; 2],
    /// The members that should vote on the map, sorted. Empty if all should.
    pub(super) voters: Vec<ReplicaId>,
    /// During a change of `voters`, those before it, sorted. Empty otherwise.
    pub(super) previous_voters: Vec<ReplicaId>,
}

/// A keyspace and the placement of its shards.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeyspaceEntry {
    /// The keyspace's id.
    pub id: KeyspaceId,
    /// The number passed to `SELECT`. The system keyspace has none, and stores 0.
    pub number: u8,
    /// The name, which starts with a letter or is `SYSTEM_NAME`.
    pub name: String,
    /// How the keyspace is replicated.
    pub mode: Mode,
    /// The target number of copies of each shard. A cluster with fewer nodes has fewer.
    pub replicas: u8,
    /// The memory budget on each node, in bytes, or 0 if the keyspace shares the node's memory.
    pub memory_bytes_max: u64,
    /// The name of the eviction policy.
    pub eviction: String,
    /// What a Paxos or Raft keyspace does when it is full.
    pub when_full: WhenFull,
    /// The keyspace is a database that has copied `when_full: evict` from its database 0, and evicts
    /// only while that one does. See `in_effect`.
    pub inherits_eviction: bool,
    /// The TTL of a key that is written without one, in milliseconds, or 0 for none.
    pub default_ttl_ms: u64,
    /// The percentage by which a relative TTL is shortened at most.
    pub ttl_jitter_percent: u8,
    /// Whether the keyspace has an ordered index without having the range partitioner.
    pub is_ordered: bool,
    /// When a write is acknowledged, in a primary-replica keyspace.
    pub acks: Acks,
    /// What a client sees of concurrent writes, in a multi-master keyspace.
    pub conflicts: Conflicts,
    /// The default consistency level, in a multi-master keyspace.
    pub consistency: Consistency,
    /// How the shards are assigned to nodes.
    pub partitioner: Partitioner,
    /// Where the leaders or the primaries are.
    pub leaders: Leaders,
    /// The size in bytes above which a range splits, or 0 for none.
    pub split_size: u64,
    /// The shards, in hash slot order unless they are ranges. A local keyspace has none.
    pub shards: Vec<Shard>,
    /// In a primary-replica keyspace, the changes of the number of shards.
    pub resharding: Resharding,
}

/// The placement of one shard of a keyspace in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Shard {
    /// The nodes that should hold a copy.
    pub replicas: Configuration,
    /// With consensus, the voters at creation, which apply until the shard's replication log
    /// names others. Empty in other keyspaces.
    pub initial_voters: Configuration,
    /// In a primary-replica keyspace, the node that serves the shard.
    pub primary: Option<Primary>,
    /// The node that should be the primary whenever it is an in-sync replica.
    pub preferred_primary: Option<ReplicaId>,
    /// While a multi-master shard moves, the nodes that had its data before. They may have left the
    /// map since. Empty otherwise.
    pub previous_replicas: Configuration,
    /// In a multi-master keyspace, the number of changes to `replicas` and `previous_replicas`.
    pub generation: u64,
    /// With the range partitioner, the keys of the shard.
    pub range: Option<KeyRange>,
}

/// The primary of a shard. It and the in-sync replicas may have left the map since.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Primary {
    /// The node that serves the shard.
    pub node: ReplicaId,
    /// The node's process, or 0 in a new keyspace, whose shards no process serves yet.
    pub run_id: u64,
    /// The map epoch at which that process became the primary, or 1 in a new keyspace.
    pub epoch: u64,
    /// The earlier epoch in which the primary's node had every write and whose data it keeps, or 0
    /// if it starts empty.
    pub inherited_epoch: u64,
    /// The other replicas that have every acknowledged write.
    pub in_sync: Configuration,
}

impl Default for Catalog {
    fn default() -> Catalog {
        Catalog {
            version: VERSION_FIRST,
            last_id: KeyspaceId(0),
            flush_count: 0,
            version_salt: 0,
            keyspaces: Vec::new(),
            profiles: BTreeMap::new(),
            rebalancing: Rebalancing::default(),
            redis_state: RedisState::default(),
            built_in: Default::default(),
            voters: Vec::new(),
            previous_voters: Vec::new(),
        }
    }
}

impl Catalog {
    /// Returns the cluster version. Every member supports it.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the number of `FLUSHALL` commands so far. A node clears its local keyspaces whenever
    /// it increases.
    pub fn flush_count(&self) -> u64 {
        self.flush_count
    }

    /// Returns the number that a restore replaces, so that no earlier version of a key matches.
    pub fn version_salt(&self) -> u64 {
        self.version_salt
    }

    /// Returns the profile that a member has published.
    pub fn profile(&self, name: &str) -> Option<&NodeProfile> {
        self.profiles.get(name)
    }

    /// Returns the rebalancer's settings.
    pub fn rebalancing(&self) -> &Rebalancing {
        &self.rebalancing
    }

    /// Returns all keyspaces, including the system keyspace, sorted by id.
    pub fn keyspaces(&self) -> &[KeyspaceEntry] {
        &self.keyspaces
    }

    /// Iterates over the keyspaces that clients can use, sorted by id.
    pub fn client_keyspaces(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.keyspaces.iter().filter(|keyspace| !keyspace.is_system())
    }

    /// Returns the system keyspace, once it has been created.
    pub fn system(&self) -> Option<&KeyspaceEntry> {
        self.keyspaces.iter().find(|keyspace| keyspace.is_system())
    }

    /// Returns the keyspace with this id.
    pub fn get(&self, id: KeyspaceId) -> Option<&KeyspaceEntry> {
        self.index_of(id).map(|index| &self.keyspaces[index])
    }

    /// Returns the keyspace that clients know by this name.
    pub fn named(&self, name: &str) -> Option<&KeyspaceEntry> {
        self.client_keyspaces().find(|keyspace| keyspace.name == name)
    }

    /// Returns the keyspace with this `SELECT` number.
    pub fn numbered(&self, number: u8) -> Option<&KeyspaceEntry> {
        self.client_keyspaces().find(|keyspace| keyspace.number == number)
    }

    /// Returns a shard's placement.
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.get(id.keyspace)?.shards.get(usize::from(id.shard))
    }

    /// Iterates over the shards of all keyspaces, each with its keyspace.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, &KeyspaceEntry, &Shard)> {
        self.keyspaces.iter().flat_map(|entry| {
            let shards = (0..).zip(&entry.shards);
            shards
                .map(move |(shard, placed)| (ShardId { keyspace: entry.id, shard }, entry, placed))
        })
    }

    /// Returns the number of durable shards of which `node` should hold a copy, or has held
    /// one before an unfinished move.
    pub fn vote_count(&self, node: ReplicaId) -> usize {
        let has_copy =
            |it: &&Shard| it.replicas.contains(node) || it.previous_replicas.contains(node);
        self.durable_shards().filter(has_copy).count()
    }

    /// Iterates over the shards of the Paxos and Raft keyspaces.
    pub fn paxos_shards(&self) -> impl Iterator<Item = &Shard> {
        self.keyspaces.iter().filter(|it| it.mode.uses_consensus()).flat_map(|it| &it.shards)
    }

    fn durable_shards(&self) -> impl Iterator<Item = &Shard> {
        self.keyspaces.iter().filter(|it| it.mode.is_durable()).flat_map(|it| &it.shards)
    }

    /// Returns the number of durable shards whose only copy is on `node`.
    pub(super) fn only_copies(&self, node: ReplicaId) -> usize {
        self.durable_shards().filter(|shard| shard.replicas.voters == [node]).count()
    }

    /// Takes the cache shards away from a removed node. One that has no other replica goes to one
    /// of the `remaining` nodes. A cache may forget keys, so it does not block a removal.
    pub(super) fn remove_node(&mut self, node: ReplicaId, remaining: &[NodeInfo]) {
        let remains = |name: &String| remaining.iter().any(|node| node.name == *name);
        self.profiles.retain(|name, _| remains(name));
        self.rebalancing.excluded.retain(remains);
        self.voters.retain(|voter| *voter != node);
        self.previous_voters.retain(|voter| *voter != node);
        let mut successors = remaining.iter().map(|node| node.replica).cycle();
        for shard in self.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.shards) {
            shard.replicas.voters.retain(|replica| *replica != node);
            if shard.replicas.voters.is_empty() {
                shard.replicas.voters.extend(successors.next());
            }
        }
    }

    /// Assigns the shards of `old` to `new`. The primaries stay, because `new` has no data yet.
    pub(super) fn replace_node(&mut self, old: ReplicaId, new: ReplicaId) {
        for voters in [&mut self.voters, &mut self.previous_voters] {
            voters.iter_mut().filter(|it| **it == old).for_each(|it| *it = new);
            voters.sort_unstable();
        }
        let shards = self.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.shards);
        for shard in shards.filter(|shard| shard.replicas.contains(old)) {
            let others = shard.replicas.voters.iter().copied().filter(|node| *node != old);
            shard.replicas = Configuration::new(others.chain([new]).collect());
        }
    }

    /// Checks the invariants of the catalog of `map`.
    pub(super) fn validate(&self, map: &PlacementMap) -> Result<(), MapError> {
        if !(VERSION_FIRST..=VERSION_SUPPORTED).contains(&self.version) {
            return Err(CatalogError::UnsupportedVersion(self.version).into());
        }
        if self.version < VERSION_KEYSPACES && self.last_id != KeyspaceId(0) {
            return Err(CatalogError::VersionTooLow { needed: VERSION_KEYSPACES }.into());
        }

        let names = BTreeSet::from_iter(map.nodes().iter().map(|node| &node.name));
        for (name, profile) in &self.profiles {
            if self.version < VERSION_PROFILES {
                return Err(CatalogError::VersionTooLow { needed: VERSION_PROFILES }.into());
            }
            names.get(name).ok_or_else(|| MapError::UnknownName(name.clone()))?;
            profile.validate()?;
        }

        self.rebalancing.validate(map)?;
        for (altered, mode) in self.built_in.iter().zip(built_in::BUILT_IN_MODES) {
            altered.validate(mode, self.version)?;
        }
        if self.version < VERSION_REDIS_PORT && self.redis_state != RedisState::default() {
            return Err(CatalogError::VersionTooLow { needed: VERSION_REDIS_PORT }.into());
        }

        for voters in [&self.voters, &self.previous_voters] {
            if !voters.is_empty() && self.version < VERSION_LEARNERS {
                return Err(CatalogError::VersionTooLow { needed: VERSION_LEARNERS }.into());
            } else if !voters.is_sorted_by(|a, b| a < b)
                || voters.iter().any(|it| map.node(*it).is_none())
            {
                return Err(invalid("the voters of the map must be distinct members"));
            }
        }

        let mut previous = KeyspaceId(0);
        for (index, keyspace) in self.keyspaces.iter().enumerate() {
            if keyspace.id <= previous || self.last_id < keyspace.id {
                return Err(invalid("keyspace ids must increase"));
            }
            previous = keyspace.id;
            let earlier = &self.keyspaces[..index];
            if !keyspace.is_system() {
                check_name(&keyspace.name)?;
                check_unused(map, earlier, &keyspace.name, keyspace.number)?;
            } else if earlier.iter().any(KeyspaceEntry::is_system) {
                return Err(CatalogError::NameInUse(SYSTEM_NAME.to_owned()).into());
            } else if (keyspace.number, keyspace.mode) != (0, Mode::Paxos) {
                return Err(invalid("the system keyspace is a Paxos keyspace without a number"));
            }
            keyspace.validate(map)?;
        }

        match self.keyspaces.iter().map(KeyspaceEntry::peak_shard_count).sum() {
            count if SHARD_TOTAL_MAX < count => Err(invalid(format!(
                "the keyspaces would have {count} shards in total, but the maximum is \
                 {SHARD_TOTAL_MAX}: use fewer shards, or drop a keyspace"
            ))),
            _ => Ok(()),
        }
    }

    fn index_of(&self, id: KeyspaceId) -> Option<usize> {
        self.keyspaces.binary_search_by_key(&id, |keyspace| keyspace.id).ok()
    }
}

impl KeyspaceEntry {
    /// Returns whether this is the system keyspace, which no client can use.
    pub fn is_system(&self) -> bool {
        self.name == SYSTEM_NAME
    }

    /// Returns how the hash slots are divided. A local keyspace counts as one shard.
    pub fn layout(&self) -> SlotLayout {
        SlotLayout::equal(self.shards.len().max(1))
    }

    /// Returns the shard that owns a hash slot. Returns 0 in a local keyspace.
    pub fn shard_of(&self, slot: u16) -> u16 {
        self.layout().shard_of(slot)
    }

    /// Returns the hash slots of a shard. Panics if the shard does not exist.
    pub fn slots_of(&self, shard: u16) -> Range<u16> {
        self.layout().slots_of(shard)
    }

    fn validate(&self, map: &PlacementMap) -> Result<(), MapError> {
        options::check_memory(self.memory_bytes_max)?;
        if (self.ttl_jitter_percent != 0 || self.is_ordered || self.memory_bytes_max == MEMORY_AUTO)
            && map.catalog.version < VERSION_SETTINGS
        {
            return Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into());
        }
        if self.partitioner == Partitioner::Ring && map.catalog.version < VERSION_RING {
            return Err(CatalogError::VersionTooLow { needed: VERSION_RING }.into());
        }
        if self.mode == Mode::Raft && map.catalog.version < VERSION_RAFT {
            return Err(CatalogError::VersionTooLow { needed: VERSION_RAFT }.into());
        }
        self.validate_ranges(&map.catalog)?;
        options::check_ttls(self.default_ttl_ms, self.ttl_jitter_percent.into())?;
        options::check_eviction(&self.eviction, map.catalog.version)?;
        self.when_full.check_policy(self.mode, &self.eviction)?;
        self.when_full.validate(self.mode, map.catalog.version)?;
        self.leaders.validate(self.mode, map.catalog.version)?;
        if self.inherits_eviction && map.catalog.version < VERSION_INHERITED_EVICTION {
            return Err(CatalogError::VersionTooLow { needed: VERSION_INHERITED_EVICTION }.into());
        }
        if self.shards.is_empty() != (self.mode == Mode::Local)
            || usize::from(SHARD_COUNT_MAX) < self.shards.len()
        {
            return Err(invalid(format!("a keyspace has 1 to {SHARD_COUNT_MAX} shards")));
        }
        self.validate_resharding(map.catalog.version)?;
        super::check_count("replicas of a shard", self.replicas.into(), VOTER_COUNT_MAX)?;
        self.shards.iter().try_for_each(|shard| shard.validate(self.mode, map))
    }
}

impl Shard {
    fn validate(&self, mode: Mode, map: &PlacementMap) -> Result<(), MapError> {
        let replicas = &self.replicas.voters;
        super::check_count("replicas of a shard", replicas.len(), VOTER_COUNT_MAX)?;
        if let Some(unknown) = replicas.iter().find(|node| map.node(**node).is_none()) {
            return Err(MapError::UnknownNode(*unknown));
        }
        let in_sync = self.primary.as_ref().map(|primary| &primary.in_sync);
        let is_set = |nodes: &Configuration| {
            nodes.voters.len() <= 2 * VOTER_COUNT_MAX && nodes.voters.is_sorted_by(|a, b| a < b)
        };
        let is_valid = [&self.replicas, &self.initial_voters, &self.previous_replicas]
            .into_iter()
            .chain(in_sync)
            .all(is_set)
            && self.initial_voters.voters.is_empty() != mode.uses_consensus()
            && (mode == Mode::MultiMaster || !self.is_moving() && self.generation == 0)
            && self.primary.is_some() == (mode == Mode::PrimaryReplica)
            && self.primary.as_ref().is_none_or(|primary| !primary.in_sync.contains(primary.node));
        if is_valid { Ok(()) } else { Err(invalid("invalid placement of a shard")) }
    }
}

/// Checks that a name is valid for a keyspace. A name cannot be confused with a number, and needs no
/// quoting in `INFO`, a URL or a configuration key.
pub fn check_name(name: &str) -> Result<(), CatalogError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_valid = name.len() <= NAME_SIZE_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(CatalogError::InvalidName(printable(name))) }
}

/// Shortens a user's text and escapes its control characters, for use in a message.
pub fn printable(text: &str) -> String {
    text.chars().take(NAME_SIZE_MAX + 1).flat_map(char::escape_debug).collect()
}

/// Checks that neither a built-in keyspace nor one of `others` has this name or number.
fn check_unused(
    map: &PlacementMap,
    others: &[KeyspaceEntry],
    name: &str,
    number: u8,
) -> Result<(), CatalogError> {
    let built_in = map.keyspaces().iter().map(|keyspace| (&*keyspace.name, keyspace.number));
    let mut taken = built_in.chain(others.iter().map(|other| (&*other.name, other.number)));
    if taken.clone().any(|(other, _)| other == name) {
        return Err(CatalogError::NameInUse(name.to_owned()));
    }
    match taken.find(|(_, other)| *other == number) {
        Some((owner, _)) => Err(CatalogError::NumberInUse { number, owner: owner.to_owned() }),
        None => Ok(()),
    }
}

fn invalid(problem: impl Into<String>) -> MapError {
    CatalogError::Invalid(problem.into()).into()
}
