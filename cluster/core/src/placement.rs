//! The placement map, which assigns keys to shards and shards to nodes.
//!
//! ```text
//!   key ──CRC16, {tag}──▶ hash slot (16,384) ──even ranges──▶ shard ──▶ voters ──▶ addresses
//! ```
//!
//! The map is plain data, replicated by its own consensus group. Every change is a `MapCommand` in
//! that group's log and increments the epoch, so the older of two maps can always be identified and
//! rejected. The map holds the *desired* voters of each shard. The actual voters are in the shard's
//! replication log, and its leader reconciles the two, one voter at a time.
//!
//! A node's membership goes through these steps:
//!
//! ```text
//!   Expect ──▶ pending ──node starts, Admit──▶ member ──drained of replicas, Remove──▶ removed
//! ```
//!
//! **Invariant.** Every `PlacementMap` value is valid. `MapError` lists the conditions that are
//! checked.

pub mod catalog;
mod codec;
pub mod domains;
pub mod plan;
mod planner;
pub mod rebalance;
pub mod servers;
pub mod slots;
#[cfg(test)]
pub(crate) mod tests;
pub mod voters;

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::ops::Range;

use self::catalog::{Catalog, CatalogError};
use self::slots::{SLOT_COUNT, SlotLayout};
use crate::consensus::{Configuration, ReplicaId};

/// Maximum number of nodes in a cluster.
pub const NODE_COUNT_MAX: usize = 1_024;
/// Maximum length of a node or keyspace name, in bytes of UTF-8.
pub const NAME_SIZE_MAX: usize = 64;
/// Maximum number of voters of a shard.
pub const VOTER_COUNT_MAX: usize = 9;
/// Maximum number of built-in keyspaces. All others are in the `catalog`.
pub(crate) const KEYSPACE_COUNT_MAX: usize = 16;
/// The target number of voters per shard, if the cluster has enough nodes.
pub const VOTER_COUNT_WANTED: usize = 3;

const _: () = assert!(VOTER_COUNT_WANTED <= VOTER_COUNT_MAX);
const _: () = assert!(NAME_SIZE_MAX <= u8::MAX as usize);

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeInfo {
    /// The node's id. A node that loses its disk rejoins with a new id.
    pub replica: ReplicaId,
    /// The name given by the operator. It stays the same when the id changes.
    pub name: String,
    /// The address for peer connections.
    pub peer_address: SocketAddr,
    /// The address for client connections.
    pub client_address: SocketAddr,
}

/// The desired voters of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ShardPlacement {
    /// Sorted and without duplicates. Every voter is a node of the map.
    pub voters: Configuration,
}

/// How a keyspace is replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Replication {
    /// Not replicated: each node has its own data.
    None,
    /// Replicated through the shard's replication log, and linearizable.
    Consensus,
}

/// When a write to a keyspace is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Durability {
    /// As soon as it is in memory.
    None,
    /// After a group commit has flushed it to disk.
    Group,
}

/// A keyspace and its guarantees.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Keyspace {
    /// The number passed to `SELECT`.
    pub number: u8,
    /// The name used in configuration files and messages.
    pub name: String,
    /// How the keyspace is replicated.
    pub replication: Replication,
    /// When its writes are acknowledged.
    pub durability: Durability,
}

/// The nodes, shards and keyspaces of a cluster at one epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PlacementMap {
    epoch: u64,
    nodes: Vec<NodeInfo>,
    shards: Vec<ShardPlacement>,
    keyspaces: Vec<Keyspace>,
    /// The sorted names of the pending members: nodes that are allowed to join.
    expected: Vec<String>,
    catalog: Catalog,
}

/// A change to the map, as stored in the map's replication log.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MapCommand {
    /// Replaces a node that lost its disk. Its new id takes over all replicas of the old id.
    ReplaceNode {
        /// The node's name.
        name: String,
        /// Its previous id.
        old: ReplicaId,
        /// Its new id.
        new: ReplicaId,
        /// Its new peer address.
        peer_address: SocketAddr,
        /// Its new client address.
        client_address: SocketAddr,
    },
    /// Changes the addresses of a node.
    SetAddresses {
        /// As in `SetVoters`. Logs written by earlier releases have 0, which skips the check.
        at_epoch: u64,
        /// The node's id.
        node: ReplicaId,
        /// Its new peer address.
        peer_address: SocketAddr,
        /// Its new client address.
        client_address: SocketAddr,
    },
    /// Changes the voters of several shards atomically.
    SetVoters {
        /// The epoch that the change was planned for. A map at any other epoch rejects it. This
        /// makes retries safe and keeps two operators from overwriting each other's changes.
        at_epoch: u64,
        /// The shards and their new voters, sorted by shard.
        shards: Vec<(u16, Configuration)>,
    },
    /// Adds a pending member: allows a node with this name to join.
    Expect {
        /// As in `SetVoters`.
        at_epoch: u64,
        /// The node's name.
        name: String,
    },
    /// Turns a pending member into a member. It has no replicas yet.
    Admit {
        /// As in `SetVoters`. A node may receive this change from a peer before its own log reaches
        /// it.
        at_epoch: u64,
        /// The node's name.
        name: String,
        /// Its id.
        replica: ReplicaId,
        /// Its peer address.
        peer_address: SocketAddr,
        /// Its client address.
        client_address: SocketAddr,
    },
    /// Permanently removes a pending member, or a node that has no replicas. A server leaves with all of its members.
    Remove {
        /// As in `SetVoters`.
        at_epoch: u64,
        /// The node's name.
        name: String,
    },
}

/// The reason why a map, a command or its encoding was rejected. The map is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MapError {
    /// No node has this id.
    UnknownNode(ReplicaId),
    /// No node has this name and id, for example because it was already replaced.
    NotTheNode {
        /// The node's name.
        name: String,
        /// The id that was to be replaced.
        old: ReplicaId,
    },
    /// The map has changed since the command was planned.
    StaleEpoch {
        /// The epoch in the command.
        at: u64,
        /// The current epoch.
        now: u64,
    },
    /// No member or pending member has this name.
    UnknownName(String),
    /// No pending member has this name.
    NotExpected(String),
    /// The node cannot be replaced, because it holds the only replica of some shards.
    OnlyCopy {
        /// The node's name.
        name: String,
        /// The number of such shards.
        shards: usize,
    },
    /// The node cannot be removed, because it still has replicas.
    HasVotes {
        /// The node's name.
        name: String,
        /// The number of shards that it is a voter of.
        shards: usize,
    },
    /// The map has no such shard.
    UnknownShard(u16),
    /// A node id or name, a keyspace number or name, or a shard's voter would appear twice.
    Duplicate(String),
    /// The server with this name would have two replicas of a shard, or two votes on the map.
    SameServer(String),
    /// A count would be zero or above its limit.
    Count {
        /// The items being counted.
        what: &'static str,
        /// The resulting count.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// A shard would have fewer voters, and so tolerate fewer failures, than the cluster's size
    /// allows.
    TooFewVoters {
        /// The requested number of voters.
        count: usize,
        /// The minimum for this cluster.
        least: usize,
    },
    /// A name is empty or longer than `NAME_SIZE_MAX` bytes.
    Name(String),
    /// A keyspace or a change to the catalog is invalid.
    Catalog(CatalogError),
    /// The bytes are not a valid encoding.
    Malformed {
        /// A description of the expected field.
        expected: &'static str,
        /// The byte offset of the error.
        offset: usize,
    },
}

impl PlacementMap {
    /// Creates the bootstrap map at epoch 1, with `shard_count` shards (1 to 16,384) and the
    /// keyspaces `default` (0) and `cache` (1).
    ///
    /// Each shard is placed on all nodes if there are at most three, and otherwise on three nodes
    /// selected by rendezvous hashing of their names.
    pub fn initial(mut nodes: Vec<NodeInfo>, shard_count: u16) -> Result<PlacementMap, MapError> {
        nodes.sort_unstable_by_key(|node| node.replica);
        if nodes.is_empty() {
            return Err(MapError::Count { what: "nodes", count: 0, max: NODE_COUNT_MAX });
        }
        let shards = (0..shard_count).map(|shard| ShardPlacement { voters: rank(&nodes, shard) });
        let shards = shards.collect();
        let keyspaces = Vec::from([
            Keyspace {
                number: 0,
                name: "default".to_owned(),
                replication: Replication::Consensus,
                durability: Durability::Group,
            },
            Keyspace {
                number: 1,
                name: "cache".to_owned(),
                replication: Replication::None,
                durability: Durability::None,
            },
        ]);
        let expected = Vec::new();
        let catalog = Catalog::default();
        PlacementMap { epoch: 1, nodes, shards, keyspaces, expected, catalog }.validated()
    }

    /// Returns the epoch, which increases by one with every change.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns all nodes, sorted by id.
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    /// Returns all shards, in hash slot order.
    pub fn shards(&self) -> &[ShardPlacement] {
        &self.shards
    }

    /// Iterates over the desired replicas of every shard of every keyspace.
    fn replica_sets(&self) -> impl Iterator<Item = &Configuration> {
        let others = self.catalog.shards().map(|(.., shard)| &shard.replicas);
        self.shards.iter().map(|shard| &shard.voters).chain(others)
    }

    /// Returns the built-in keyspaces, sorted by number.
    pub fn keyspaces(&self) -> &[Keyspace] {
        &self.keyspaces
    }

    /// Returns the sorted names of the pending members.
    pub fn expected(&self) -> &[String] {
        &self.expected
    }

    /// Returns true if `name` is a pending member.
    pub fn expects(&self, name: &str) -> bool {
        self.expected.iter().any(|expected| expected == name)
    }

    /// Returns the node with this id.
    pub fn node(&self, replica: ReplicaId) -> Option<&NodeInfo> {
        let index = self.nodes.binary_search_by_key(&replica, |node| node.replica).ok()?;
        Some(&self.nodes[index])
    }

    /// Returns the node with this name.
    pub fn node_named(&self, name: &str) -> Option<&NodeInfo> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Returns the number of shards whose only voter is the named node.
    pub fn only_copies(&self, name: &str) -> usize {
        let Some(node) = self.node_named(name) else { return 0 };
        let is_sole_voter = |shard: &&ShardPlacement| shard.voters.voters == [node.replica];
        self.shards.iter().filter(is_sole_voter).count() + self.catalog.only_copies(node.replica)
    }

    /// Returns the built-in keyspace with this number.
    pub fn keyspace(&self, number: u8) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.number == number)
    }

    /// Returns the shard that owns a hash slot. Panics unless `slot < SLOT_COUNT`.
    pub fn shard_of(&self, slot: u16) -> u16 {
        assert!(slot < SLOT_COUNT, "hash slot {slot} is out of range");
        SlotLayout::equal(self.shards.len()).shard_of(slot)
    }

    /// Returns the hash slots of a shard. Panics if the shard does not exist.
    pub fn slots_of(&self, shard: u16) -> Range<u16> {
        SlotLayout::equal(self.shards.len()).slots_of(shard)
    }

    /// Applies a command and increments the epoch. On error the map is unchanged.
    pub fn apply(&mut self, command: &MapCommand) -> Result<(), MapError> {
        let mut next = self.clone();
        match command {
            MapCommand::ReplaceNode { name, old, new, peer_address, client_address } => {
                let node = next.nodes.iter_mut().find(|node| node.name == *name);
                let Some(node) = node.filter(|node| node.replica == *old) else {
                    return Err(MapError::NotTheNode { name: name.clone(), old: *old });
                };
                let shards = self.only_copies(name);
                if shards != 0 {
                    return Err(MapError::OnlyCopy { name: name.clone(), shards });
                }

                node.replica = *new;
                node.peer_address = *peer_address;
                node.client_address = *client_address;
                next.nodes.sort_unstable_by_key(|node| node.replica);
                next.shards.iter_mut().for_each(|shard| shard.replace(*old, *new));
                next.catalog.replace_node(*old, *new);
            }
            MapCommand::SetAddresses { at_epoch, node, peer_address, client_address } => {
                if *at_epoch != 0 {
                    self.check_epoch(*at_epoch)?;
                }
                let found = next.nodes.iter_mut().find(|known| known.replica == *node);
                let found = found.ok_or(MapError::UnknownNode(*node))?;
                found.peer_address = *peer_address;
                found.client_address = *client_address;
            }
            MapCommand::SetVoters { at_epoch, shards } => {
                self.check_epoch(*at_epoch)?;
                for (shard, voters) in shards {
                    let found = next.shards.get_mut(usize::from(*shard));
                    found.ok_or(MapError::UnknownShard(*shard))?.voters = voters.clone();
                }
            }
            MapCommand::Expect { at_epoch, name } => {
                self.check_epoch(*at_epoch)?;
                next.expected.push(name.clone());
                next.expected.sort_unstable();
            }
            MapCommand::Admit { at_epoch, name, replica, peer_address, client_address } => {
                self.check_epoch(*at_epoch)?;
                next.remove_expected(name).ok_or(MapError::NotExpected(name.clone()))?;
                next.keep_voters_without(name);
                next.nodes.push(NodeInfo {
                    replica: *replica,
                    name: name.clone(),
                    peer_address: *peer_address,
                    client_address: *client_address,
                });
                next.nodes.sort_unstable_by_key(|node| node.replica);
            }
            MapCommand::Remove { at_epoch, name } => {
                self.check_epoch(*at_epoch)?;
                if next.remove_expected(name).is_none() {
                    next.remove(name)?;
                }
            }
        }

        next.catalog.begin_moves(&self.catalog);
        next.epoch = next.epoch.saturating_add(1);
        *self = next.validated()?;
        Ok(())
    }

    fn check_epoch(&self, at: u64) -> Result<(), MapError> {
        let now = self.epoch;
        if at == now { Ok(()) } else { Err(MapError::StaleEpoch { at, now }) }
    }

    fn remove_expected(&mut self, name: &str) -> Option<String> {
        let index = self.expected.iter().position(|expected| expected == name)?;
        Some(self.expected.remove(index))
    }

    /// Removes a node, and with a server also its further members.
    fn remove(&mut self, name: &str) -> Result<(), MapError> {
        self.node_named(name).ok_or(MapError::UnknownName(name.to_owned()))?;
        let removed = Vec::from_iter(self.members_of(name).map(|node| node.replica));

        let count_replicas = |replica: &ReplicaId| {
            let in_default = self.shards.iter().filter(|shard| shard.voters.contains(*replica));
            in_default.count() + self.catalog.vote_count(*replica)
        };
        let replica_count = removed.iter().map(count_replicas).sum();
        if replica_count != 0 {
            return Err(MapError::HasVotes { name: name.to_owned(), shards: replica_count });
        }

        let pending = core::mem::take(&mut self.expected).into_iter();
        self.expected = pending.filter(|member| !self.is_part_of(member, name)).collect();
        self.nodes.retain(|node| !removed.contains(&node.replica));
        for replica in removed {
            self.catalog.remove_node(replica, &self.nodes);
        }
        Ok(())
    }

    /// Checks the invariants that every map must satisfy, whether it was built or decoded.
    fn validated(self) -> Result<PlacementMap, MapError> {
        check_count(
            "nodes",
            self.nodes.len(),
            NODE_COUNT_MAX - self.expected.len().min(NODE_COUNT_MAX),
        )?;
        check_count("shards", self.shards.len(), usize::from(SLOT_COUNT))?;
        check_count("keyspaces", self.keyspaces.len(), KEYSPACE_COUNT_MAX)?;

        let mut names = BTreeSet::new();
        for (index, node) in self.nodes.iter().enumerate() {
            check_name(&node.name)?;
            let is_sorted = self.nodes[..index].last().is_none_or(|it| it.replica < node.replica);
            if !is_sorted || !names.insert(&node.name) {
                return Err(MapError::Duplicate(node.name.clone()));
            }
        }

        for (index, name) in self.expected.iter().enumerate() {
            check_name(name)?;
            let is_duplicate = self.expected[..index].last().is_some_and(|before| name <= before);
            if is_duplicate || self.node_named(name).is_some() {
                return Err(MapError::Duplicate(name.clone()));
            }
        }

        for (index, keyspace) in self.keyspaces.iter().enumerate() {
            check_name(&keyspace.name)?;
            let mut others = self.keyspaces[..index].iter();
            if others.any(|other| other.name == keyspace.name || keyspace.number <= other.number) {
                return Err(MapError::Duplicate(keyspace.name.clone()));
            }
        }

        for shard in &self.shards {
            let voters = &shard.voters.voters;
            check_count("voters of a shard", voters.len(), VOTER_COUNT_MAX)?;
            if let Some(&unknown) = voters.iter().find(|&&voter| self.node(voter).is_none()) {
                return Err(MapError::UnknownNode(unknown));
            }
            if !voters.is_sorted_by(|left, right| left < right) {
                return Err(MapError::Duplicate("a voter of a shard".to_owned()));
            }
        }

        self.catalog.validate(&self)?;
        self.validate_servers()?;
        Ok(self)
    }
}

impl ShardPlacement {
    fn replace(&mut self, old: ReplicaId, new: ReplicaId) {
        if self.voters.contains(old) {
            let voters = self.voters.voters.iter();
            let voters = voters.map(|&voter| if voter == old { new } else { voter });
            self.voters = Configuration::new(voters.collect());
        }
    }
}

impl fmt::Display for MapError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MapError::UnknownNode(node) => write!(f, "the map has no node {:016x}", node.0),
            MapError::NotTheNode { name, old } => {
                write!(f, "the map has no node `{name}` with id {:016x}", old.0)
            }
            MapError::StaleEpoch { at, now } => {
                write!(f, "the change was planned for epoch {at}, but the map is at {now}: retry")
            }
            MapError::UnknownName(name) => write!(f, "the map has no node `{name}`"),
            MapError::NotExpected(name) => write!(f, "`{name}` is not a pending member"),
            MapError::OnlyCopy { name, shards } => {
                write!(f, "`{name}` holds the only replica of {shards} shards")
            }
            MapError::HasVotes { name, shards } => {
                write!(f, "`{name}` has replicas of {shards} shards: drain it first")
            }
            MapError::UnknownShard(shard) => write!(f, "the map has no shard {shard}"),
            MapError::Duplicate(what) => write!(f, "`{what}` would be in the map twice"),
            MapError::SameServer(name) => write!(
                f,
                "the members of the server `{name}` fail together, so only one of them can have a \
                 replica of a shard, and only `{name}` itself can vote on the placement map"
            ),
            MapError::Count { what, count, max } => {
                write!(f, "the map would have {count} {what}; the allowed range is 1 to {max}")
            }
            MapError::TooFewVoters { count, least } => {
                write!(f, "a shard of this cluster needs at least {least} voters, got {count}")
            }
            MapError::Name(name) => {
                write!(f, "invalid name `{name}`: must be 1 to {NAME_SIZE_MAX} bytes")
            }
            MapError::Catalog(error) => error.fmt(f),
            MapError::Malformed { expected, offset } => {
                write!(f, "not a placement map: expected {expected} at byte {offset}")
            }
        }
    }
}

impl core::error::Error for MapError {}

fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), MapError> {
    let fits = 0 < count && count <= max;
    if fits { Ok(()) } else { Err(MapError::Count { what, count, max }) }
}

fn check_name(name: &str) -> Result<(), MapError> {
    let fits = !name.is_empty() && name.len() <= NAME_SIZE_MAX;
    if fits { Ok(()) } else { Err(MapError::Name(name.to_owned())) }
}

/// Selects a shard's voters by rendezvous hashing (Thaler & Ravishankar 1998). Scores depend on the
/// name and not the id, so a node that loses its disk keeps its shards.
fn rank(nodes: &[NodeInfo], shard: u16) -> Configuration {
    assert!(!nodes.is_empty(), "a map needs at least one node");
    let mut ranked: Vec<(u64, ReplicaId)> =
        nodes.iter().map(|node| (score(&node.name, shard), node.replica)).collect();
    ranked.sort_unstable_by(|left, right| right.cmp(left));
    let voters = ranked.into_iter().take(VOTER_COUNT_WANTED).map(|(_, replica)| replica);
    Configuration::new(voters.collect())
}

/// Returns the rendezvous score: FNV-1a of the name, mixed with the shard number.
fn score(name: &str, shard: u16) -> u64 {
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    crate::scramble::scramble(hash ^ (u64::from(shard) << 48))
}
