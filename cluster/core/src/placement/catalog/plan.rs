//! Plans changes to the catalog: turns an operator's request into a keyspace entry or into new
//! assignments of shards to nodes. Planning is pure.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use super::{
    CatalogError, Change, KeyspaceEntry, KeyspaceId, KeyspaceOptions, MEMORY_AUTO, Mode,
    NUMBER_MIN, Partitioner, Primary, Resharding, SHARD_COUNT_MAX, SHARDS_AUTO, SHARED_NAME,
    SPLIT_SIZE_DEFAULT, SYSTEM_NAME, Shard, ShardId, VERSION_KEYSPACES, VERSION_REBALANCER,
    VERSION_SETTINGS, WhenFull, check_name, check_unused, invalid,
};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::plan::{ShardLeader, drained_with, spread_leaders_by_weight};
use crate::placement::planner::{Layout, Planner, Shares};
use crate::placement::{MapError, NodeInfo, PlacementMap, VOTER_COUNT_MAX, VOTER_COUNT_WANTED};

/// The default memory budget of a keyspace on each node, in bytes.
pub const MEMORY_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;
/// The default eviction policy.
pub const EVICTION_DEFAULT: &str = "s3-fifo";
/// The default number of shards of a Paxos keyspace. It is low because each shard has heartbeats.
pub(crate) const PAXOS_SHARD_COUNT_DEFAULT: u16 = 8;
/// The number of shards of a primary-replica keyspace that is spread over the nodes.
pub const PRIMARY_REPLICA_SHARD_COUNT_DEFAULT: u16 = 32;
/// The default number of copies in a primary-replica keyspace.
pub const PRIMARY_REPLICA_COPIES_DEFAULT: u8 = 2;
/// The default number of shards of a multi-master keyspace.
pub const MULTI_MASTER_SHARD_COUNT_DEFAULT: u16 = 16;
/// The default number of shards with the ring partitioner, which must be even on its own.
const RING_SHARD_COUNT_DEFAULT: u16 = 128;
/// The memory budget of the system keyspace on each node, in bytes.
const SYSTEM_MEMORY_BYTES: u64 = 16 * 1024 * 1024;

/// New assignments of shards to nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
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
    create_among(map, name, mode, options, |_| true)
}

/// Like `create`, but only the eligible nodes get more replicas because they have few so far.
///
/// # Errors
/// See `create`.
pub fn create_among(
    map: &PlacementMap,
    name: &str,
    mode: Mode,
    options: &KeyspaceOptions,
    is_eligible: impl Fn(ReplicaId) -> bool,
) -> Result<KeyspaceEntry, MapError> {
    Ok(balanced(map, client_entry(map, name, mode, options)?, is_eligible))
}

fn client_entry(
    map: &PlacementMap,
    name: &str,
    mode: Mode,
    options: &KeyspaceOptions,
) -> Result<KeyspaceEntry, MapError> {
    check_name(name)?;
    check_options(map, mode, options)?;
    options.check_partitioner(mode, options.partitioner.unwrap_or_default())?;
    options.check_order(mode, options.partitioner.unwrap_or_default())?;
    refuse_reset(options)?;
    let catalog = map.catalog();
    let free = (NUMBER_MIN..=u8::MAX).find(|number| catalog.numbered(*number).is_none());
    let number = options.number.or(free);
    let number = number.ok_or_else(|| invalid("all 256 keyspace numbers are in use: drop one"))?;
    check_unused(map, catalog.keyspaces(), name, number)?;
    new_entry(map, (name, number), mode, options)
}

/// Like `create_among`, for the system keyspace, which has one Paxos shard.
///
/// # Errors
/// No keyspace id is left.
pub fn create_system_among(
    map: &PlacementMap,
    is_eligible: impl Fn(ReplicaId) -> bool,
) -> Result<KeyspaceEntry, MapError> {
    let shards = Some(1);
    let memory_bytes_max = Some(SYSTEM_MEMORY_BYTES);
    let options = KeyspaceOptions { shards, memory_bytes_max, ..KeyspaceOptions::default() };
    Ok(balanced(map, new_entry(map, (SYSTEM_NAME, 0), Mode::Paxos, &options)?, is_eligible))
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
        Mode::Paxos | Mode::Raft => (VOTER_COUNT_WANTED as u8, PAXOS_SHARD_COUNT_DEFAULT),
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
        when_full: options.when_full.unwrap_or_default(),
        inherits_eviction: false,
        default_ttl_ms: options.default_ttl_ms.unwrap_or(0),
        ttl_jitter_percent: options.ttl_jitter_percent.unwrap_or(0),
        is_ordered: options.is_ordered == Some(true)
            && options.partitioner != Some(Partitioner::Range),
        acks: options.acks.unwrap_or_default(),
        conflicts: options.conflicts.unwrap_or_default(),
        consistency: options.consistency.unwrap_or_default(),
        partitioner: options.partitioner.unwrap_or_default(),
        leaders: options.leaders.unwrap_or_default(),
        split_size: 0,
        shards: Vec::new(),
        resharding: Resharding::default(),
    };

    let shard_count = match keyspace.partitioner {
        Partitioner::Slots => shard_count,
        Partitioner::Ring => RING_SHARD_COUNT_DEFAULT,
        Partitioner::Range => options.split_at.len() as u16 + 1,
    };
    keyspace.resharding.is_auto = options.shards == Some(SHARDS_AUTO);
    let shards = match keyspace.resharding.is_auto {
        true => 0..map.usable_shard_count().0,
        false => 0..options.shards.unwrap_or(shard_count),
    };
    keyspace.shards = shards.map(|shard| place(map, &keyspace, shard)).collect();
    if keyspace.partitioner == Partitioner::Range {
        keyspace.split_size = options.split_size.unwrap_or(SPLIT_SIZE_DEFAULT);
        let ranges = keyspace.shards.iter_mut().zip(options.initial_ranges());
        ranges.for_each(|(shard, range)| shard.range = Some(range));
    }

    keyspace.validate(map)?;
    Ok(keyspace)
}

/// Plans a change of a keyspace's settings. A new number of replicas adds or removes copies. A new number of shards
/// becomes the target of `Resharding`.
///
/// # Errors
/// An option is out of range, does not apply to the mode, or cannot change after creation.
pub fn alter(
    map: &PlacementMap,
    old: &KeyspaceEntry,
    options: &KeyspaceOptions,
) -> Result<KeyspaceEntry, MapError> {
    alter_among(map, old, options, |_| true)
}

/// Like `alter`, but other nodes get a replica only if every eligible node has one.
///
/// # Errors
/// See `alter`.
pub fn alter_among(
    map: &PlacementMap,
    old: &KeyspaceEntry,
    options: &KeyspaceOptions,
    is_eligible: impl Fn(ReplicaId) -> bool,
) -> Result<KeyspaceEntry, MapError> {
    check_options(map, old.mode, options)?;
    refuse_reset(options)?;

    let is_ordered = old.is_ordered || old.partitioner == Partitioner::Range;
    let fixed = [
        ("number", options.number.is_some_and(|number| number != old.number)),
        ("ordered index", options.is_ordered.is_some_and(|wanted| wanted != is_ordered)),
        ("partitioner", options.partitioner.is_some_and(|it| it != old.partitioner)),
        ("conflicts setting", options.conflicts.is_some_and(|it| it != old.conflicts)),
    ];
    if let Some((what, _)) = fixed.into_iter().find(|(_, differs)| *differs) {
        return Err(invalid(format!(
            "the {what} of a keyspace cannot be changed: create another keyspace"
        )));
    }

    let changes_shards = options.shards.is_some_and(|count| usize::from(count) != old.shards.len());
    if changes_shards && old.mode != Mode::PrimaryReplica {
        return Err(invalid(format!(
            "the shard count of a {} keyspace cannot be changed: create another keyspace",
            old.mode
        )));
    }
    options.check_partitioner(old.mode, old.partitioner)?;
    if !options.split_at.is_empty() {
        return Err(invalid(
            "use `evenkeel keyspace split` to add a range to an existing keyspace",
        ));
    }

    let mut new = old.clone();
    new.when_full = options.when_full.unwrap_or(old.when_full);
    new.inherits_eviction &= options.when_full.is_none();
    new.split_size = options.split_size.unwrap_or(old.split_size);
    new.replicas = options.replicas.unwrap_or(old.replicas);
    new.memory_bytes_max = options.memory_bytes_max.unwrap_or(old.memory_bytes_max);
    new.default_ttl_ms = options.default_ttl_ms.unwrap_or(old.default_ttl_ms);
    new.ttl_jitter_percent = options.ttl_jitter_percent.unwrap_or(old.ttl_jitter_percent);
    new.eviction = options.eviction.clone().unwrap_or(new.eviction);
    if new.eviction != old.eviction && map.catalog().version() < VERSION_SETTINGS {
        return Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into());
    }
    new.acks = options.acks.unwrap_or(old.acks);
    new.leaders = options.leaders.unwrap_or(old.leaders);
    new.consistency = options.consistency.unwrap_or(old.consistency);
    match options.shards {
        None => (),
        Some(SHARDS_AUTO) => new.resharding.is_auto = true,
        Some(count) => {
            new.request_shard_count(count);
            new.resharding.is_auto = false;
            new.resharding.cause = None;
        }
    }

    if new.replicas != old.replicas {
        let layout = resized(map, &new, &mut Planner::new(map, is_eligible).or_any(|_| true));
        new.shards.iter_mut().zip(layout.replicas(map)).for_each(|(it, nodes)| it.replicas = nodes);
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
    let drained = drained_with(map, node);
    let is_eligible = |other| is_eligible(other) && !drained.contains(&other);
    let mut planner = Planner::new(map, is_eligible).or_any(is_eligible);

    let mut moves = Moves::default();
    for keyspace in map.catalog().keyspaces() {
        let mut layout = Layout::of_keyspace(map, keyspace);
        for member in &drained {
            // A cache may have fewer copies than its target, so it does not block the drain.
            let stuck = planner.drain(&mut layout, *member, !keyspace.mode.is_durable());
            let ids = stuck.into_iter().map(|shard| ShardId { keyspace: keyspace.id, shard });
            moves.stuck.extend(ids);
        }
        moves.add(map, keyspace, &layout);
    }
    moves
}

/// Plans to give every shard its target number of replicas, and to spread each keyspace over all
/// nodes except those in `without`.
pub fn balance(map: &PlacementMap, without: &[ReplicaId]) -> Moves {
    let mut planner = Planner::new(map, |node| !without.contains(&node));
    let keyspaces = map.catalog().keyspaces();
    let mut moves = Moves::default();
    let mut layouts = Vec::from_iter(keyspaces.iter().map(|it| resized(map, it, &mut planner)));
    for shares in [Shares::Keyspace, Shares::All] {
        while layouts
            .iter_mut()
            .fold(false, |has_moved, it| planner.balance(it, shares) | has_moved)
        {}
    }
    keyspaces.iter().zip(&layouts).for_each(|(keyspace, layout)| moves.add(map, keyspace, layout));
    moves
}

impl Moves {
    fn add(&mut self, map: &PlacementMap, keyspace: &KeyspaceEntry, layout: &Layout) {
        for ((shard, old), new) in (0..).zip(&keyspace.shards).zip(layout.replicas(map)) {
            let id = ShardId { keyspace: keyspace.id, shard };
            self.shards.extend((old.replicas != new).then_some((id, new)));
        }
    }
}

impl PlacementMap {
    /// Returns `shared` if it has the settings with which a cluster starts.
    pub fn unaltered_shared(&self) -> Option<&KeyspaceEntry> {
        let found = self.catalog.named(SHARED_NAME).filter(|it| it.id == KeyspaceId(1))?;
        let name = (SHARED_NAME, NUMBER_MIN);
        let memory_bytes_max = Some(found.memory_bytes_max).filter(|bytes| *bytes == MEMORY_AUTO);
        let shards = found.resharding.is_auto.then_some(SHARDS_AUTO);
        let options = KeyspaceOptions { shards, memory_bytes_max, ..KeyspaceOptions::default() };
        let initial = new_entry(self, name, Mode::PrimaryReplica, &options).ok()?;
        let is_same = (shards.is_some() || initial.shards.len() == found.shards.len())
            && *found == KeyspaceEntry { id: found.id, shards: found.shards.clone(), ..initial };
        is_same.then_some(found)
    }

    /// Turns a bootstrap map into that of a cluster that starts at `VERSION_KEYSPACES`, with
    /// the primary-replica keyspace `shared`. The epoch stays the same.
    ///
    /// # Errors
    /// The map already has that keyspace.
    pub fn with_shared_keyspace(mut self) -> Result<PlacementMap, MapError> {
        // Not balanced: every release must derive the same bootstrap map from the names alone.
        let shared =
            client_entry(&self, SHARED_NAME, Mode::PrimaryReplica, &KeyspaceOptions::default())?;
        self.catalog.apply(&Change::RaiseVersion(VERSION_KEYSPACES), self.epoch)?;
        self.catalog.apply(&Change::Create(shared), self.epoch)?;
        self.validated()
    }

    /// Turns a bootstrap map into that of a cluster that starts at this cluster version. The epoch
    /// stays the same.
    ///
    /// # Errors
    /// This release does not support the version.
    pub fn starting_at(self, version: u32) -> Result<PlacementMap, MapError> {
        let mut map = if version < VERSION_KEYSPACES { self } else { self.with_shared_keyspace()? };
        map.catalog.apply(&Change::RaiseVersion(version), map.epoch)?;
        map.catalog.rebalancing.is_enabled = VERSION_REBALANCER <= version;
        map.choose_first_voters();
        map.validated()
    }
}

fn refuse_reset(options: &KeyspaceOptions) -> Result<(), MapError> {
    if options.resets {
        return Err(invalid("only `default` and `cache` can be reset to the configuration"));
    }
    Ok(())
}

pub(super) fn check_options(
    map: &PlacementMap,
    mode: Mode,
    options: &KeyspaceOptions,
) -> Result<(), MapError> {
    if mode == Mode::Local && (options.replicas.is_some() || options.shards.is_some()) {
        return Err(invalid("a local keyspace has no replicas or shards: omit these options"));
    }
    if mode == Mode::Local && options.partitioner.is_some() {
        return Err(invalid("a local keyspace has no shards, so `partitioner` does not apply"));
    }
    if options.when_full.is_some() {
        WhenFull::check_mode(mode)?;
    }
    if mode != Mode::PrimaryReplica && options.acks.is_some() {
        return Err(invalid("`acks` applies only to a primary-replica keyspace"));
    }
    if mode != Mode::MultiMaster && (options.conflicts.is_some() || options.consistency.is_some()) {
        return Err(invalid("`conflicts` and `consistency` apply only to a multi-master keyspace"));
    }

    if options.shards == Some(SHARDS_AUTO) && mode != Mode::PrimaryReplica {
        return Err(invalid(format!(
            "a {mode} keyspace has 1 to {SHARD_COUNT_MAX} shards, not 0 or auto: only a primary-replica \
             one splits by itself"
        )));
    } else if let Some(count) = options.shards.filter(|count| SHARD_COUNT_MAX < *count) {
        return Err(invalid(format!("a keyspace has 1 to {SHARD_COUNT_MAX} shards, not {count}")));
    }

    let Some(replicas) = options.replicas else { return Ok(()) };
    let nodes = map.servers().count();
    if nodes < usize::from(replicas) {
        return Err(CatalogError::TooFewNodes { replicas, nodes }.into());
    }

    // With fewer voters, a node that loses its disk could be neither repaired nor replaced.
    let least = if mode.uses_consensus() { VOTER_COUNT_WANTED.min(nodes) } else { 1 };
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
    let mut nodes = in_turn(map, ShardId { keyspace: keyspace.id, shard });
    let count = nodes.len();
    let turn = usize::from(keyspace.id.0) + usize::from(shard);
    nodes[1..].rotate_left(turn / count % (count - 1).max(1));

    let mut servers = BTreeSet::new();
    let separate = nodes.iter().filter(|node| servers.insert(map.server_of(&node.name)));
    let chosen = Vec::from_iter(separate.take(keyspace.replicas.into()).map(|node| node.replica));

    let replicas = Configuration::new(chosen.clone());
    let none = Configuration { voters: Vec::new() };
    let primary =
        Primary { node: chosen[0], run_id: 0, epoch: 1, inherited_epoch: 0, in_sync: none.clone() };
    Shard {
        initial_voters: if keyspace.mode.uses_consensus() {
            replicas.clone()
        } else {
            none.clone()
        },
        replicas,
        primary: (!keyspace.mode.is_durable()).then_some(primary),
        preferred_primary: None,
        previous_replicas: none,
        generation: 0,
        range: None,
    }
}

/// Returns the nodes in the order in which a shard prefers them as its primary.
fn in_turn(map: &PlacementMap, id: ShardId) -> Vec<&NodeInfo> {
    let mut nodes: Vec<_> = map.nodes().iter().collect();
    nodes.sort_unstable_by_key(|node| &node.name);
    nodes.rotate_left((usize::from(id.keyspace.0) + usize::from(id.shard)) % map.nodes().len());
    nodes
}

/// Adds or removes replicas until each shard has the keyspace's target number, as far as the nodes
/// allow. A primary is never removed.
fn resized(map: &PlacementMap, keyspace: &KeyspaceEntry, planner: &mut Planner<'_>) -> Layout {
    let least = if keyspace.mode.uses_consensus() { VOTER_COUNT_WANTED } else { 1 };
    let target = usize::from(keyspace.replicas).max(least);
    let mut layout = Layout::of_keyspace(map, keyspace);
    planner.grow(&mut layout, target);
    for (number, shard) in keyspace.shards.iter().enumerate() {
        planner.shrink(&mut layout, number, target, shard.primary.as_ref().map(|it| it.node));
    }
    layout
}

/// Adapts the placement of a new keyspace to the nodes' zones, hosts, weights and other replicas.
fn balanced(
    map: &PlacementMap,
    mut keyspace: KeyspaceEntry,
    is_eligible: impl Fn(ReplicaId) -> bool,
) -> KeyspaceEntry {
    // A node that is down and still has replicas is expected to return.
    let stays_empty =
        |it: &ReplicaId| map.is_excluded(*it) || !is_eligible(*it) && !map.has_replicas(*it);
    let is_ring = keyspace.partitioner == Partitioner::Ring;
    let mut planner = if is_ring {
        keyspace.shards.iter_mut().for_each(|shard| shard.replicas.voters.clear());
        Planner::new(map, |node| !stays_empty(&node)).or_any(|_| true)
    } else {
        Planner::new(map, &is_eligible)
    };
    let mut layout = Layout::of_keyspace(map, &keyspace);
    planner.include(&layout);
    for node in map.nodes().iter().map(|node| node.replica).filter(stays_empty) {
        planner.drain(&mut layout, node, false);
    }
    planner.grow(&mut layout, keyspace.replicas.into());
    planner.balance(&mut layout, Shares::All);
    for ((number, shard), replicas) in (0..).zip(&mut keyspace.shards).zip(layout.replicas(map)) {
        // Any other node would hand the shard over at once.
        if let Some(primary) = shard.primary.as_mut().filter(|it| !replicas.contains(it.node)) {
            let nodes = in_turn(map, ShardId { keyspace: keyspace.id, shard: number });
            let first = nodes.iter().find(|node| replicas.contains(node.replica));
            primary.node = first.expect("a shard has a replica").replica;
        }
        if keyspace.mode.uses_consensus() {
            shard.initial_voters = replicas.clone();
        }
        shard.replicas = replicas;
    }
    if is_ring {
        spread_primaries(map, &mut keyspace.shards);
    }
    keyspace
}

fn spread_primaries(map: &PlacementMap, shards: &mut [Shard]) {
    let candidate = |it: &Shard| {
        Some(ShardLeader {
            leader: it.primary.as_ref()?.node,
            successors: it.replicas.voters.clone(),
        })
    };
    let mut leaders = Vec::from_iter(shards.iter().filter_map(candidate));
    spread_leaders_by_weight(map, &mut leaders);
    for (shard, ShardLeader { leader, .. }) in shards.iter_mut().zip(leaders) {
        shard.preferred_primary = Some(leader);
        shard.primary.iter_mut().for_each(|primary| primary.node = leader);
    }
}
