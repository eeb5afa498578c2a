//! Lazy loading of shards after a restart.
//!
//! Replay has verified all index pages and kept as many in memory as fit (see `replay.rs`). A shard
//! needs only its own pages and entries to serve. So the node starts serving immediately and loads
//! its shards one at a time. A shard that a request is waiting for goes first, even before a partly
//! loaded one.
//!
//! **Invariant.** An unloaded shard drops all messages, as if the network had lost them. While any
//! shard is unloaded, the index does not show which parts of the log are live, so no segment is
//! released, compacted or scrubbed.

use crate::error::FatalError;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::Input;
use evenkeel_engine::Location;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;

use crate::context::{NodeContext, shard_of};
use crate::error::NodeError;
use crate::placement::Placement;
use crate::recovery::replay::RecoveredGroup;
use crate::recovery::restore::restore_group;
use crate::replication::{Groups, UNKNOWN_LOSS};
use crate::storage::{KeySpill, Quota, RETRY_COUNT_MAX, RETRY_PAUSE, Storage, payload};

/// Maximum number of index pages that are read concurrently.
const READ_COUNT_MAX: usize = 32;

/// Loads the shards' keys into the store after a restart.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Loader {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    pending_shards: PendingShards,
}

/// The recovered state of the shards that are not loaded yet.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PendingShards {
    groups: RefCell<BTreeMap<u32, RecoveredGroup>>,

    /// Segments that must be kept until all shards are loaded: those with the checkpoint's pages,
    /// and those with each shard's values at the time it was loaded. The next restart needs them
    /// even if later writes supersede them. `None` once loading has finished.
    needed_segments: RefCell<Option<BTreeSet<u32>>>,
}

impl Loader {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        pending_shards: PendingShards,
    ) -> Rc<Loader> {
        Rc::new(Loader {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            pending_shards,
        })
    }

    /// Loads all shards in small steps, so that requests can run in between. Then releases the
    /// segments that are no longer needed.
    pub(crate) async fn load_all(&self) {
        self.load_shards(false).await;
    }

    /// Like `load_all`, for use before the node's background tasks run.
    pub(crate) async fn load_all_before_start(&self) {
        self.load_shards(true).await;
    }

    /// Returns the unloaded groups that have lost an unknown amount of state.
    pub(super) fn groups_with_unknown_loss(&self) -> Vec<u32> {
        self.pending_shards.groups_with_unknown_loss()
    }

    /// If `drives_engine` is set, the engine's task is not running yet, so reads must poll it.
    async fn load_shards(&self, drives_engine: bool) {
        let count = self.storage.loading().count();
        let started_us = runtime::clock::monotonic_us();

        while let Some(number) = self.storage.loading().next() {
            if !self.pending_shards.pages_to_read(number).is_empty() {
                match drives_engine {
                    true => drop(
                        runtime::either(
                            self.reread_pages(number),
                            Rc::clone(&self.groups).run_engine(),
                        )
                        .await,
                    ),
                    false => self.reread_pages(number).await,
                }
                if self.context.is_closing() {
                    return;
                }
                continue;
            }

            let loaded = self.pending_shards.step(
                number,
                &mut self.storage.store_of_mut(number),
                self.context.cached_locations_max(),
            );
            match loaded {
                Some(loaded) => {
                    self.storage.loading().finish(number);
                    self.activate_group(number, loaded);
                    let key_counts = self
                        .context
                        .slots_of(number)
                        .map(|slot| self.storage.store_of(number).len_in(slot));
                    self.spill.spill_up_to(number, 2 * key_counts.sum::<usize>()).await;
                }
                None => {
                    self.spill_loaded_buckets(number);
                    runtime::yield_now().await;
                }
            }

            if self.context.is_closing() {
                return;
            }
        }

        let Some(needed_segments) = self.pending_shards.needed_segments.take() else { return };
        self.storage.engine_mut().release_unneeded(|segment| {
            needed_segments.contains(&segment) || self.storage.holds_live_bytes(segment)
        });
        if 0 < count {
            let ms = (runtime::clock::monotonic_us() - started_us) / 1_000;
            let keys = self.storage.all_stores().sum(|store| store.len() as u64);
            tracing::info!(keys, ms, "all shards are loaded");
        }
        self.quota.grant_checkpoint_space();
    }

    /// Spills keys of a partly loaded group, which may have far more of them than fit in memory.
    fn spill_loaded_buckets(&self, number: u32) {
        let mut groups = self.pending_shards.groups.borrow_mut();
        let Some(group) = groups.get_mut(&number) else { return };
        let slots = self.context.slots_of(number);
        let count = group.take_completed_count(&self.storage.store_of(number), slots);
        if count != 0 && self.spill.wants_spill(number) {
            let is_final = group.final_keys(&self.storage.store_of(number));
            self.spill.spill_now(number, 2 * count, is_final);
        }
    }

    /// Reads a group's next pages that replay did not keep in memory. They were intact during
    /// replay. If they stay unreadable, the process exits and the next start handles the
    /// corruption.
    async fn reread_pages(&self, number: u32) {
        for _ in 0..RETRY_COUNT_MAX {
            let locations = self.pending_shards.pages_to_read(number);
            let reads: Vec<_> =
                locations.iter().map(|page| self.storage.begin_read(*page)).collect();
            let mut pages = Vec::new();
            for read in reads {
                let Some(page) = payload(read).await else { break };
                pages.push(page);
            }
            // Another task may have loaded these pages meanwhile.
            if self.context.is_closing()
                || locations.is_empty()
                || locations != self.pending_shards.pages_to_read(number)
            {
                return;
            }
            if !pages.is_empty() {
                let mut groups = self.pending_shards.groups.borrow_mut();
                return groups
                    .get_mut(&number)
                    .expect("a group with pages to read is pending")
                    .set_page_contents(pages);
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
        let shard = shard_of(number).map_or(0, |id| id.shard.into());
        runtime::process::fail_with(FatalError::UnreadableIndex { shard });
    }

    /// Replaces the placeholder of a fully loaded group.
    fn activate_group(&self, number: u32, loaded: RecoveredGroup) {
        let voters = self.placement.first_voters(number);
        let unapplied_bytes = self.storage.unapplied_counter();
        let group = restore_group(number, &self.context, voters, Some(loaded), unapplied_bytes);
        self.groups.replace(group);
        // A single voter becomes leader on this tick and appends to the log. If disk space is
        // limited, there may be none until all shards are loaded, and no request is served before
        // then anyway.
        if self.storage.engine().free_space() == u64::MAX {
            self.groups.step(number, Input::Tick);
        }
    }
}

impl PendingShards {
    pub(crate) fn new(
        groups: BTreeMap<u32, RecoveredGroup>,
        page_segments: BTreeSet<u32>,
    ) -> PendingShards {
        let needed_segments = RefCell::new(Some(page_segments));
        PendingShards { groups: RefCell::new(groups), needed_segments }
    }

    /// Returns the groups that have lost an unknown amount of state.
    pub(super) fn groups_with_unknown_loss(&self) -> Vec<u32> {
        let groups = self.groups.borrow();
        let affected =
            groups.iter().filter(|(_, group)| group.machine.discarded_upto == UNKNOWN_LOSS);
        affected.map(|(number, _)| *number).collect()
    }

    fn pages_to_read(&self, number: u32) -> Vec<Location> {
        let groups = self.groups.borrow();
        groups.get(&number).map_or(Vec::new(), |group| group.pages_to_read(READ_COUNT_MAX))
    }

    /// Performs one loading step for a group. After the last step, removes the group and returns
    /// it.
    fn step(
        &self,
        number: u32,
        store: &mut Store,
        cached_locations_max: usize,
    ) -> Option<RecoveredGroup> {
        let mut groups = self.groups.borrow_mut();
        let has_more = groups
            .get_mut(&number)?
            .load_step(store, cached_locations_max)
            .unwrap_or_else(|location| {
                let segment = location.segment;
                let offset = location.offset;
                runtime::process::give_up_with(NodeError::Foreign { segment, offset })
            });
        if has_more {
            return None;
        }

        if let Some(needed_segments) = &mut *self.needed_segments.borrow_mut() {
            needed_segments.extend(store.live().keys());
        }
        groups.remove(&number)
    }
}

#[cfg(test)]
mod tests;
