//! The rebalancer's settings, and the operator's decisions that it must not undo.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use super::{CatalogError, VERSION_REBALANCER, invalid};
use crate::consensus::ReplicaId;
use crate::placement::{MapError, PlacementMap};

const DELAY_MS_DEFAULT: u64 = 5 * 60_000;
const DELAY_MS_MIN: u64 = 1_000;
const DELAY_MS_MAX: u64 = 30 * 24 * 3_600_000;
const MOVE_COUNT_DEFAULT: u32 = 4;
const MOVE_COUNT_MAX: u32 = 256;

/// The part of the catalog that controls the rebalancer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rebalancing {
    /// False in a cluster that was created without a rebalancer, until an operator turns it on.
    pub is_enabled: bool,
    /// A paused rebalancer plans and reports, but changes nothing.
    pub is_paused: bool,
    /// A member is lost once it has been down for this long.
    pub delay_ms: u64,
    /// Maximum number of shards that move at one time.
    pub moves_max: u32,
    /// The members that were drained or left out of a balance. They get no replicas or leaders.
    pub excluded: BTreeSet<String>,
    /// The shards of `default` whose voters an operator has chosen.
    pub pinned_shards: BTreeSet<u16>,
    /// The leaders that an operator has chosen for shards of `default`.
    pub pinned_leaders: BTreeMap<u16, ReplicaId>,
}

impl Default for Rebalancing {
    fn default() -> Rebalancing {
        Rebalancing {
            is_enabled: false,
            is_paused: false,
            delay_ms: DELAY_MS_DEFAULT,
            moves_max: MOVE_COUNT_DEFAULT,
            excluded: BTreeSet::new(),
            pinned_shards: BTreeSet::new(),
            pinned_leaders: BTreeMap::new(),
        }
    }
}

impl Rebalancing {
    pub(super) fn validate(&self, map: &PlacementMap) -> Result<(), MapError> {
        let Rebalancing { delay_ms, moves_max, .. } = self;
        let mut pinned = self.pinned_shards.iter().chain(self.pinned_leaders.keys());
        if map.catalog.version < VERSION_REBALANCER && *self != Rebalancing::default() {
            Err(CatalogError::VersionTooLow { needed: VERSION_REBALANCER }.into())
        } else if !(DELAY_MS_MIN..=DELAY_MS_MAX).contains(delay_ms) {
            Err(invalid(format!("the delay must be 1 second to 30 days, not {delay_ms} ms")))
        } else if !(1..=MOVE_COUNT_MAX).contains(moves_max) {
            Err(invalid(format!(
                "the limit on moves must be 1 to {MOVE_COUNT_MAX}, not {moves_max}"
            )))
        } else if let Some(name) = self.excluded.iter().find(|it| map.node_named(it).is_none()) {
            Err(MapError::UnknownName(name.clone()))
        } else if let Some(shard) = pinned.find(|it| map.shards().len() <= usize::from(**it)) {
            Err(MapError::UnknownShard(*shard))
        } else {
            Ok(())
        }
    }
}

impl PlacementMap {
    /// Returns whether a member or its server is in `Rebalancing::excluded`.
    pub fn is_excluded(&self, node: ReplicaId) -> bool {
        let mut excluded = self.catalog.rebalancing.excluded.iter();
        self.node(node).is_some_and(|node| excluded.any(|name| self.is_part_of(&node.name, name)))
    }

    /// Returns whether a member should hold a replica of any shard.
    pub fn has_replicas(&self, node: ReplicaId) -> bool {
        self.replica_sets().any(|replicas| replicas.contains(node))
    }
}
