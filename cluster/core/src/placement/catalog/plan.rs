//! Plans changes to the catalog: turns an operator's request into a keyspace entry or into new
//! assignments of shards to nodes. Planning is pure.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::{
    CatalogError, Change, KeyspaceEntry, KeyspaceId, KeyspaceOptions, Mode, NUMBER_MIN, Primary,
    SHARD_COUNT_MAX, SHARED_NAME, SYSTEM_NAME, Shard, ShardId, VERSION_KEYSPACES, check_name,
    check_unused, invalid,
};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::{MapError, PlacementMap, VOTER_COUNT_MAX, VOTER_COUNT_WANTED, score};

/// The default memory budget of a keyspace on each node, in bytes.
pub const MEMORY_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;
/// The default eviction policy.
pub const EVICTION_DEFAULT: &str = "s3-fifo";
/// The default number of shards of a Paxos keyspace. It is low because each shard has heartbeats.
pub const PAXOS_SHARD_COUNT_DEFAULT: u16 = 8;
/// The default number of shards of a primary-replica keyspace.
pub const PRIMARY_REPLICA_SHARD_COUNT_DEFAULT: u16 = 32;
/// The default number of copies in a primary-replica keyspace.
pub const PRIMARY_REPLICA_COPIES_DEFAULT: u8 = 2;
/// The default number of shards of a multi-master keyspace.
pub const MULTI_MASTER_SHARD_COUNT_DEFAULT: u16 = 16;
/// The memory budget of the system keyspace on each node, in bytes.
const SYSTEM_MEMORY_BYTES: u64 = 16 * 1024 * 1024;

/// New assignments of shards to nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Moves {
    /// The shards that change, each with all of its new replicas.
    pub shards: Vec<(ShardId, Configuration)>,
    /// The shards that should move but cannot, because every eligible node already has a replica.
    pub stuck: Vec<ShardId>,
}

/// Plans a new keyspace.
///
/// # Errors
/// The name or the number is invalid or in use, or an option is out of range or does not apply to
/// the mode.
pub fn create(
    map: &PlacementMap,
    name: &str,
    mode: Mode,
    options: &KeyspaceOptions,
) -> Result<KeyspaceEntry, MapError> {
    check_name(name)?;
    check_options(map, mode, options)?;
    let catalog = map.catalog();
    let free = (NUMBER_MIN..=u8::MAX).find(|number| catalog.numbered(*number).is_none());
    let number = options.number.or(free);
    let number = number.ok_or_else(|| invalid("all 256 keyspace numbers are in use: drop one"))?;
    check_unused(map, catalog.keyspaces(), name, number)?;
    new_entry(map, (name, number), mode, options)
}

/// Plans the system keyspace, which has one Paxos shard.
///
/// # Errors
/// No keyspace id is left.
pub fn create_system(map: &PlacementMap) -> Result<KeyspaceEntry, MapError> {
    let (shards, memory_bytes_max) = (Some(1), Some(SYSTEM_MEMORY_BYTES));
    let options = KeyspaceOptions { shards, memory_bytes_max, ..KeyspaceOptions::default() };
    new_entry(map, (SYSTEM_NAME, 0), Mode::Paxos, &options)
}

fn new_entry(
    map: &PlacementMap,
    (name, number): (&str, u8),
    mode: Mode,
    options: &KeyspaceOptions,
) -> Result<KeyspaceEntry, MapError> {
    let id = map.catalog().last_id.0.checked_add(1);
    let id = id.ok_or_else(|| invalid("the cluster has used all of its 65535 keyspace ids"))?;
    let (replicas, shard_count) = match mode {
        Mode::Paxos => (VOTER_COUNT_WANTED as u8, PAXOS_SHARD_COUNT_DEFAULT),
        Mode::PrimaryReplica => {
            (PRIMARY_REPLICA_COPIES_DEFAULT, PRIMARY_REPLICA_SHARD_COUNT_DEFAULT)
        }
        Mode::Local => (1, 0),
        Mode::MultiMaster => (VOTER_COUNT_WANTED as u8, MULTI_MASTER_SHARD_COUNT_DEFAULT),
    };
    let mut keyspace = KeyspaceEntry {
        id: KeyspaceId(id),
        number,
        name: name.to_owned(),
        mode,
        replicas: options.replicas.unwrap_or(replicas),
        memory_bytes_max: options.memory_bytes_max.unwrap_or(MEMORY_BYTES_DEFAULT),
        eviction: options.eviction.as_deref().unwrap_or(EVICTION_DEFAULT).to_owned(),
        default_ttl_ms: options.default_ttl_ms.unwrap_or(0),
        acks: options.acks.unwrap_or_default(),
        conflicts: options.conflicts.unwrap_or_default(),
        consistency: options.consistency.unwrap_or_default(),
        shards: Vec::new(),
    };
    let shards = 0..options.shards.unwrap_or(shard_count);
    keyspace.shards = shards.map(|shard| place(map, &keyspace, shard)).collect();
    keyspace.validate(map)?;
    Ok(keyspace)
}

/// Plans a change of a keyspace's settings. A new number of replicas adds or removes copies.
///
/// # Errors
/// An option is out of range, does not apply to the mode, or cannot change after creation.
pub fn alter(
    map: &PlacementMap,
    old: &KeyspaceEntry,
    options: &KeyspaceOptions,
) -> Result<KeyspaceEntry, MapError> {
    check_options(map, old.mode, options)?;
    let fixed = [
        ("number", options.number.is_some_and(|number| number != old.number)),
        ("shard count", options.shards.is_some_and(|count| usize::from(count) != old.shards.len())),
        ("eviction policy", options.eviction.as_ref().is_some_and(|name| *name != old.eviction)),
        ("conflicts setting", options.conflicts.is_some_and(|it| it != old.conflicts)),
    ];
    if let Some((what, _)) = fixed.into_iter().find(|(_, differs)| *differs) {
        return Err(invalid(format!(
            "the {what} of a keyspace cannot be changed: create another keyspace"
        )));
    }
    let mut new = old.clone();
    new.replicas = options.replicas.unwrap_or(old.replicas);
    new.memory_bytes_max = options.memory_bytes_max.unwrap_or(old.memory_bytes_max);
    new.default_ttl_ms = options.default_ttl_ms.unwrap_or(old.default_ttl_ms);
    new.acks = options.acks.unwrap_or(old.acks);
    new.consistency = options.consistency.unwrap_or(old.consistency);
    if new.replicas != old.replicas {
        resize(map, &mut new, &mut Load::of(map, old, |_| true));
    }
    new.validate(map)?;
    Ok(new)
}

/// Plans to move every replica of `node` to another node for which `is_eligible` is true.
pub fn drain(
    map: &PlacementMap,
    node: ReplicaId,
    is_eligible: impl Fn(ReplicaId) -> bool,
) -> Moves {
    let mut moves = Moves::default();
    for keyspace in map.catalog().keyspaces() {
        let mut load = Load::of(map, keyspace, &is_eligible);
        for (shard, placed) in (0..).zip(&keyspace.shards) {
            let (id, mut replicas) =
                (ShardId { keyspace: keyspace.id, shard }, placed.replicas.clone());
            if !replicas.contains(node) {
                continue;
            }
            // A cache may have fewer copies than its target, so it does not block the drain.
            let may_shrink = !keyspace.mode.is_durable() && 1 < replicas.voters.len();
            if load.add_replica(map, shard, &mut replicas) || may_shrink {
                load.remove_replica(node, &mut replicas);
                moves.shards.push((id, replicas));
            } else {
                moves.stuck.push(id);
            }
        }
    }
    moves
}

/// Plans to give every shard its target number of replicas, and to spread each keyspace evenly over
/// all nodes except those in `without`.
pub fn balance(map: &PlacementMap, without: &[ReplicaId]) -> Moves {
    let mut moves = Moves::default();
    for old in map.catalog().keyspaces() {
        let (mut new, mut load) =
            (old.clone(), Load::of(map, old, |node| !without.contains(&node)));
        resize(map, &mut new, &mut load);
        while let Some((most, fewest)) = load.extremes() {
            let mut all = new.shards.iter_mut().map(|shard| &mut shard.replicas);
            let Some(replicas) = all.find(|it| it.contains(most) && !it.contains(fewest)) else {
                break;
            };
            load.remove_replica(most, replicas);
            load.assign(fewest, replicas);
        }
        let shards = (0..).zip(old.shards.iter().zip(new.shards));
        let changed = shards.filter(|(_, (old, new))| old.replicas != new.replicas);
        let id = |shard| ShardId { keyspace: old.id, shard };
        moves.shards.extend(changed.map(|(shard, (_, new))| (id(shard), new.replicas)));
    }
    moves
}

impl PlacementMap {
    /// Turns a bootstrap map into that of a cluster that starts at `VERSION_KEYSPACES`, with
    /// the primary-replica keyspace `shared`. The epoch stays the same.
    ///
    /// # Errors
    /// The map already has that keyspace.
    pub fn with_shared_keyspace(mut self) -> Result<PlacementMap, MapError> {
        let shared = create(&self, SHARED_NAME, Mode::PrimaryReplica, &KeyspaceOptions::default())?;
        self.catalog.apply(&Change::RaiseVersion(VERSION_KEYSPACES))?;
        self.catalog.apply(&Change::Create(shared))?;
        self.validated()
    }

    /// Turns a bootstrap map into that of a cluster that starts at this cluster version. The epoch
    /// stays the same.
    ///
    /// # Errors
    /// This release does not support the version.
    pub fn starting_at(self, version: u32) -> Result<PlacementMap, MapError> {
        let mut map = if version < VERSION_KEYSPACES { self } else { self.with_shared_keyspace()? };
        map.catalog.apply(&Change::RaiseVersion(version))?;
        map.validated()
    }
}

fn check_options(
    map: &PlacementMap,
    mode: Mode,
    options: &KeyspaceOptions,
) -> Result<(), MapError> {
    if mode == Mode::Local && (options.replicas.is_some() || options.shards.is_some()) {
        return Err(invalid("a local keyspace has no replicas or shards: omit these options"));
    }
    if mode != Mode::PrimaryReplica && options.acks.is_some() {
        return Err(invalid("`acks` applies only to a primary-replica keyspace"));
    }
    if mode != Mode::MultiMaster && (options.conflicts.is_some() || options.consistency.is_some()) {
        return Err(invalid("`conflicts` and `consistency` apply only to a multi-master keyspace"));
    }
    if let Some(count) = options.shards.filter(|count| !(1..=SHARD_COUNT_MAX).contains(count)) {
        return Err(invalid(format!("a keyspace has 1 to {SHARD_COUNT_MAX} shards, not {count}")));
    }
    let (Some(replicas), nodes) = (options.replicas, map.nodes().len()) else { return Ok(()) };
    if nodes < usize::from(replicas) {
        return Err(CatalogError::TooFewNodes { replicas, nodes }.into());
    }
    // With fewer voters, a node that loses its disk could be neither repaired nor replaced.
    let least = if mode == Mode::Paxos { VOTER_COUNT_WANTED.min(nodes) } else { 1 };
    if !(least..=VOTER_COUNT_MAX).contains(&usize::from(replicas)) {
        return Err(invalid(format!(
            "a {mode} keyspace of this cluster needs {least} to {} replicas, not {replicas}",
            nodes.min(VOTER_COUNT_MAX)
        )));
    }
    Ok(())
}

/// Places a shard of a new keyspace. Primaries go round the nodes in name order, and the other
/// copies of one node's shards are spread over all remaining nodes, so that they share its load when
/// it fails.
fn place(map: &PlacementMap, keyspace: &KeyspaceEntry, shard: u16) -> Shard {
    let mut nodes: Vec<_> = map.nodes().iter().collect();
    nodes.sort_unstable_by_key(|node| &node.name);
    let (count, turn) = (nodes.len(), usize::from(keyspace.id.0) + usize::from(shard));
    nodes.rotate_left(turn % count);
    nodes[1..].rotate_left(turn / count % (count - 1).max(1));
    let chosen = nodes.iter().take(keyspace.replicas.into()).map(|node| node.replica);
    let chosen: Vec<ReplicaId> = chosen.collect();
    let replicas = Configuration::new(chosen.clone());
    let none = Configuration { voters: Vec::new() };
    let primary =
        Primary { node: chosen[0], run_id: 0, epoch: 1, inherited_epoch: 0, in_sync: none.clone() };
    Shard {
        initial_voters: if keyspace.mode == Mode::Paxos { replicas.clone() } else { none.clone() },
        replicas,
        primary: (!keyspace.mode.is_durable()).then_some(primary),
        previous_replicas: none,
        generation: 0,
    }
}

/// Adds or removes replicas until each shard has the keyspace's target number, as far as the nodes
/// allow. A primary is never removed.
fn resize(map: &PlacementMap, keyspace: &mut KeyspaceEntry, load: &mut Load) {
    let least = if keyspace.mode == Mode::Paxos { VOTER_COUNT_WANTED } else { 1 };
    let target = usize::from(keyspace.replicas).max(least);
    for (number, Shard { replicas, primary, .. }) in (0..).zip(&mut keyspace.shards) {
        while replicas.voters.len() < target && load.add_replica(map, number, replicas) {}
        while target < replicas.voters.len() {
            let is_primary = |node: &ReplicaId| primary.as_ref().is_some_and(|it| it.node == *node);
            let others = replicas.voters.iter().copied().filter(|node| !is_primary(node));
            let busiest = others.max_by_key(|node| load.0.get(node).copied().unwrap_or(usize::MAX));
            load.remove_replica(busiest.expect("there are at least two replicas"), replicas);
        }
    }
}

/// The number of replicas of one keyspace on each node that may receive more.
struct Load(BTreeMap<ReplicaId, usize>);

impl Load {
    fn of(
        map: &PlacementMap,
        keyspace: &KeyspaceEntry,
        is_eligible: impl Fn(ReplicaId) -> bool,
    ) -> Load {
        let count = |node| keyspace.shards.iter().filter(|it| it.replicas.contains(node)).count();
        let nodes = map.nodes().iter().map(|node| node.replica).filter(|node| is_eligible(*node));
        Load(nodes.map(|node| (node, count(node))).collect())
    }

    /// Adds the least loaded node that is not in `replicas`. Returns `false` if there is none.
    fn add_replica(
        &mut self,
        map: &PlacementMap,
        shard: u16,
        replicas: &mut Configuration,
    ) -> bool {
        let free = map.nodes().iter().filter(|node| !replicas.contains(node.replica));
        let ranked = free.filter_map(|node| {
            Some((*self.0.get(&node.replica)?, score(&node.name, shard), node.replica))
        });
        ranked.min().map(|(_, _, node)| self.assign(node, replicas)).is_some()
    }

    fn assign(&mut self, node: ReplicaId, replicas: &mut Configuration) {
        self.0.entry(node).and_modify(|count| *count += 1);
        *replicas = Configuration::new(replicas.voters.iter().copied().chain([node]).collect());
    }

    fn remove_replica(&mut self, node: ReplicaId, replicas: &mut Configuration) {
        self.0.entry(node).and_modify(|count| *count -= 1);
        replicas.voters.retain(|other| *other != node);
    }

    /// Returns the nodes with the most and the fewest replicas, unless they differ by at most one.
    fn extremes(&self) -> Option<(ReplicaId, ReplicaId)> {
        let (most, high) = self.0.iter().max_by_key(|(_, count)| **count)?;
        let (fewest, low) = self.0.iter().min_by_key(|(_, count)| **count)?;
        (low + 1 < *high).then_some((*most, *fewest))
    }
}
