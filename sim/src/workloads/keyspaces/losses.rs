//! Tracks when a shard of `shared` has lost all of its in-sync copies. The workload never fills that
//! keyspace, so nothing else may make a key disappear.
//!
//! The nodes' maps are sampled. A change of primary that cannot be traced counts as a loss.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::Primary;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::primary_replica::Process;

use super::primary_replica::SHARED;
use crate::simulation::World;

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The map epoch of each running node at the last sample.
    map_epochs: Vec<u64>,
    newest_map_epoch: u64,
    shards: Vec<Shard>,
    /// When a transaction last left each key in doubt, in logical time.
    doubts: BTreeMap<Vec<u8>, u64>,
}

#[derive(Debug, Default)]
struct Shard {
    epoch: u64,
    /// The processes that had a copy while the map listed their node.
    holders: Vec<Process>,
    /// The latest epoch whose primary was not among the holders.
    lost_epoch: u64,
    /// The logical time since which all nodes know that epoch.
    known_since: Option<u64>,
}

impl Losses {
    /// Returns the logical time after which a write to a key must be kept, if there is one.
    pub(super) fn kept_since(&self, key: u32) -> Option<u64> {
        let key = format!("key:{key}").into_bytes();
        let shard = self
            .shards
            .get(usize::from(slots::slot(&key)) * self.shards.len() / usize::from(SLOT_COUNT))?;
        Some(shard.known_since?).max(self.doubts.get(&key).copied())
    }
}

pub(crate) fn excuse(world: &World, key: &[u8]) {
    let super::Shared { losses, checker, .. } = &mut *world.keyspaces.borrow_mut();
    losses.doubts.insert(key.to_vec(), checker.tick());
}

pub(super) fn sample(world: &World) {
    let nodes = Vec::from_iter(world.hosts.iter().filter_map(|it| it.node.borrow().upgrade()));
    let map_epochs = Vec::from_iter(nodes.iter().map(|node| node.map_epoch()));
    let super::Shared { losses, checker, .. } = &mut *world.keyspaces.borrow_mut();
    if map_epochs == losses.map_epochs {
        return;
    }
    let views = Vec::from_iter(nodes.iter().map(|node| node.cache_shards(SHARED)));
    let newest = map_epochs.iter().zip(&views).max_by_key(|(epoch, _)| **epoch);
    if let Some((epoch, view)) = newest.filter(|(epoch, _)| losses.newest_map_epoch <= **epoch) {
        losses.newest_map_epoch = *epoch;
        losses.shards.resize_with(view.len(), Shard::default);
        for (index, shard) in losses.shards.iter_mut().enumerate() {
            shard.update(&view[index].0, views.iter().filter_map(|view| view.get(index)?.1));
            // Until then, the former primary may acknowledge writes.
            if map_epochs.iter().all(|epoch| shard.lost_epoch <= *epoch) {
                shard.known_since.get_or_insert_with(|| checker.tick());
            }
        }
    }
    losses.map_epochs = map_epochs;
}

impl Shard {
    fn update(&mut self, primary: &Primary, holders: impl Iterator<Item = Process>) {
        let is_inherited =
            primary.inherited_epoch == self.epoch && self.holders.contains(&Process::of(primary));
        if primary.epoch != self.epoch && !is_inherited {
            (self.lost_epoch, self.known_since) = (primary.epoch, None);
        }
        self.epoch = primary.epoch;
        for holder in holders {
            if !self.holders.contains(&holder) {
                self.holders.push(holder);
            }
        }
        self.holders.retain(|it| *it == Process::of(primary) || primary.in_sync.contains(it.node));
    }
}
