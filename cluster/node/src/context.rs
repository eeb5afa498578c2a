//! State that all modules share, and the mapping between hash slots and consensus groups.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_runtime as runtime;

use crate::config::NodeConfig;

/// The consensus group that stores the placement map. Shard `n` is group `n + 1`.
pub(crate) const PLACEMENT_GROUP: u32 = 0;

/// The configuration, identity and shutdown state of this node.
pub(crate) struct NodeContext {
    config: NodeConfig,
    replica: ReplicaId,
    /// Shutdown has begun: background tasks start no new work.
    stopping: Cell<bool>,
    /// The log is being closed: nothing may be appended.
    closing: Cell<bool>,
}

impl NodeContext {
    pub(crate) fn new(config: NodeConfig, replica: ReplicaId) -> Rc<NodeContext> {
        Rc::new(NodeContext {
            config,
            replica,
            stopping: Cell::default(),
            closing: Cell::default(),
        })
    }

    /// Returns whether `replica` is this node.
    pub(crate) fn is_self(&self, replica: ReplicaId) -> bool {
        self.replica == replica
    }

    /// Returns the number of entries per group whose disk locations are cached.
    pub(crate) fn cached_locations_max(&self) -> usize {
        self.config.history_max / self.group_count() as usize
    }

    /// Returns the hash slots of a shard's group.
    pub(crate) fn slots_of(&self, group: u32) -> Range<u16> {
        slots_of(group, self.config.cluster.shard_count)
    }

    /// Returns the group that owns a hash slot.
    pub(crate) fn group_of(&self, slot: u16) -> u32 {
        group_of(slot, self.config.cluster.shard_count)
    }

    pub(crate) fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Returns this node's replica id, which is the same in every group.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Returns the number of groups: the placement group and one for each shard.
    pub(crate) fn group_count(&self) -> u32 {
        self.config.cluster.shard_count + 1
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Tells background tasks to start no new work.
    pub(crate) fn begin_stop(&self) {
        self.stopping.set(true);
    }

    /// Forbids further appends to the log.
    pub(crate) fn begin_close(&self) {
        self.closing.set(true);
    }
}

/// Returns the monotonic time in the type that the consensus core uses.
pub(crate) fn now() -> Micros {
    Micros(runtime::clock::monotonic_us())
}

/// Returns the hash slots of a shard's group. Panics for the placement group.
pub(crate) fn slots_of(group: u32, shard_count: u32) -> Range<u16> {
    assert!(group != PLACEMENT_GROUP, "the placement group owns no keys");
    let first = |shard: u32| (shard * u32::from(SLOT_COUNT)).div_ceil(shard_count) as u16;
    first(group - 1)..first(group)
}

/// Returns the group that owns a hash slot. Must agree with `PlacementMap::shard_of`.
pub(crate) fn group_of(slot: u16, shard_count: u32) -> u32 {
    u32::from(slot) * shard_count / u32::from(SLOT_COUNT) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_belongs_to_exactly_one_group() {
        for shard_count in [1, 3, 7, 64, 1000, 4096] {
            let mut next = 0;
            for group in 1..=shard_count {
                let slots = slots_of(group, shard_count);
                assert_eq!(slots.start, next, "group {group} of {shard_count}");
                assert!(slots.clone().all(|slot| group_of(slot, shard_count) == group));
                next = slots.end;
            }
            assert_eq!(next, SLOT_COUNT);
        }
    }
}
