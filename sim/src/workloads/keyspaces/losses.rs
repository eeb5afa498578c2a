//! Tracks when a shard of `shared` or of the command model's cache has lost all of its in-sync copies.
//! Unless the keyspace is full, nothing else may make a key disappear.
//!
//! The nodes' maps are sampled. A change of primary that cannot be traced counts as a loss.

use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_core::placement::catalog::Primary;
use evenkeel_core::placement::slots::{self, SlotLayout};
use evenkeel_core::primary_replica::Process;
use evenkeel_runtime::simulated;

use super::primary_replica::SHARED;
use crate::simulation::World;

/// The number of the primary-replica keyspace of the command model.
pub(crate) const MODEL: u8 = 7;

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The map epoch of each running node at the last sample.
    map_epochs: Vec<u64>,
    newest_map_epoch: u64,
    sampled_ns: u64,
    /// The shards of each keyspace, by its number.
    shards: BTreeMap<u8, Vec<Shard>>,
    /// When a transaction last left each key in doubt, in logical time.
    doubts: BTreeMap<Vec<u8>, u64>,
}

#[derive(Debug, Default, Clone)]
struct Shard {
    epoch: u64,
    /// The processes that had a copy while the map listed their node.
    holders: Vec<Process>,
    /// The latest epoch whose primary was not among the holders.
    lost_epoch: u64,
    /// The logical time since which all nodes know that epoch.
    known_since: Option<u64>,
    /// For each loss, the time from the last sample before it until all nodes knew of it.
    losses_ns: Vec<Range<u64>>,
}

impl Losses {
    /// Returns the logical time after which a write to a key must be kept, if there is one.
    pub(super) fn kept_since(&self, key: u32) -> Option<u64> {
        let key = format!("key:{key}").into_bytes();
        Some(self.shard_of(SHARED, &key)?.known_since?).max(self.doubts.get(&key).copied())
    }

    fn shard_of(&self, keyspace: u8, key: &[u8]) -> Option<&Shard> {
        let shards = self.shards.get(&keyspace).filter(|shards| !shards.is_empty())?;
        Some(&shards[usize::from(SlotLayout::equal(shards.len()).shard_of(slots::slot(key)))])
    }
}

/// Returns the time from which a key of `MODEL` that was written after `since_ns` may be missing.
pub(crate) fn first_loss_ns(world: &World, key: &[u8], since_ns: u64) -> Option<u64> {
    let losses = &world.keyspaces.borrow().losses;

    if losses.doubts.contains_key(key) {
        return Some(since_ns);
    }
    let shard = losses.shard_of(MODEL, key)?;
    shard.losses_ns.iter().find(|loss| since_ns <= loss.end).map(|loss| loss.start)
}

pub(crate) fn excuse(world: &World, key: &[u8]) {
    let super::Shared { losses, checker, .. } = &mut *world.keyspaces.borrow_mut();
    losses.doubts.insert(key.to_vec(), checker.tick());
}

pub(crate) fn sample(world: &World) {
    let nodes = Vec::from_iter(world.hosts.iter().filter_map(|it| it.node.borrow().upgrade()));
    let map_epochs = Vec::from_iter(nodes.iter().map(|node| node.map_epoch()));
    let super::Shared { losses, checker, .. } = &mut *world.keyspaces.borrow_mut();
    let now_ns = simulated::now_ns();
    let before_ns = std::mem::replace(&mut losses.sampled_ns, now_ns);
    if map_epochs == losses.map_epochs {
        return;
    }
    for keyspace in [SHARED, MODEL] {
        let views = Vec::from_iter(nodes.iter().map(|node| node.cache_shards(keyspace)));
        let newest = map_epochs.iter().zip(&views).max_by_key(|(epoch, _)| **epoch);
        let Some((epoch, view)) = newest.filter(|(epoch, _)| losses.newest_map_epoch <= **epoch)
        else {
            continue;
        };
        losses.newest_map_epoch = *epoch;
        let shards = losses.shards.entry(keyspace).or_default();
        if shards.len() != view.len() {
            *shards = renumber(shards, view.len());
        }
        let views = views.iter().filter(|other| other.len() == view.len());

        for (index, shard) in shards.iter_mut().enumerate() {
            shard.update(&view[index].0, views.clone().filter_map(|view| view[index].1), before_ns);
            // Until then, the former primary may acknowledge writes.
            if map_epochs.iter().all(|epoch| shard.lost_epoch <= *epoch) {
                shard.known_since.get_or_insert_with(|| checker.tick());
                shard.losses_ns.iter_mut().for_each(|loss| loss.end = loss.end.min(now_ns));
            }
        }
    }
    losses.map_epochs = map_epochs;
}

/// Returns what is known of the shards of another layout.
fn renumber(shards: &[Shard], count: usize) -> Vec<Shard> {
    if shards.is_empty() || count == 0 {
        return vec![Shard::default(); count];
    }
    let [old, new] = [shards.len(), count].map(SlotLayout::equal);
    let merge = |shard| {
        let sources =
            old.shards_of(new.slots_of(shard)).map(|source| shards[usize::from(source)].clone());
        sources.reduce(Shard::merge).expect("each slot had a shard")
    };
    (0..new.shard_count()).map(merge).collect()
}

impl Shard {
    fn merge(mut self, other: Shard) -> Shard {
        self.epoch = self.epoch.max(other.epoch);
        self.holders.retain(|holder| other.holders.contains(holder));
        self.lost_epoch = self.lost_epoch.max(other.lost_epoch);
        self.known_since =
            self.known_since.zip(other.known_since).map(|(one, other)| one.max(other));

        self.losses_ns.extend(other.losses_ns);
        self.losses_ns.sort_by_key(|loss| (loss.start, loss.end));
        self.losses_ns.dedup();
        self
    }

    fn update(
        &mut self,
        primary: &Primary,
        holders: impl Iterator<Item = Process>,
        before_ns: u64,
    ) {
        let is_inherited =
            primary.inherited_epoch == self.epoch && self.holders.contains(&Process::of(primary));
        if primary.epoch != self.epoch && !is_inherited {
            (self.lost_epoch, self.known_since) = (primary.epoch, None);
            self.losses_ns.push(before_ns..u64::MAX);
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
