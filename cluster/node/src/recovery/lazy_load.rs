//! Shards on their way back into memory.
//!
//! After a restart the log has been read, and all of it that an index is made of is checked, and in memory unless there
//! is too much of it: see `recovery`. A shard needs no more than its own part to serve. So the node serves at once, and its shards
//! wake one after the other; one that somebody waits for goes before all others, also before one that is half awake.
//!
//! **Invariant.** A shard that sleeps hears nothing, as if the network had lost it. And as long as one does, the
//! index does not say what of the log is needed: nothing is given back, emptied, or held against the index.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::Input;
use evenkeel_engine::Location;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::placement::Placement;
use crate::recovery::replay::RecoveredGroup;
use crate::recovery::restore::restore_group;
use crate::replication::{Groups, UNKNOWN_LOSS};
use crate::storage::{KeySpill, Quota, RETRY_COUNT_MAX, RETRY_PAUSE, Storage, payload};

/// So many pages that were not kept are read side by side.
const READ_COUNT_MAX: usize = 32;

/// Loads the shards' keys into the store after a restart.
pub(crate) struct Loader {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    pending_shards: PendingShards,
}

/// See the module's text.

pub(crate) struct PendingShards {
    groups: RefCell<BTreeMap<u32, RecoveredGroup>>,

    /// Until all shards are awake, the segments with the checkpoint's pages, and with the values of each shard as it
    /// woke: the next restart comes to the same, whatever makes them superfluous meanwhile.
    needed: RefCell<Option<BTreeSet<u32>>>,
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

    /// Wakes all shards, in small steps, with requests in between. Then it is known what of the log is needed.
    pub(crate) async fn load_all(&self) {
        self.wake_each(false).await;
    }

    /// The same before the node runs.
    pub(crate) async fn load_all_before_start(&self) {
        self.wake_each(true).await;
    }

    async fn wake_each(&self, is_alone: bool) {
        let (count, begun_us) = (self.storage.loading().count(), runtime::clock::monotonic_us());
        while let Some(number) = self.storage.loading().next() {
            if !self.pending_shards.pages_to_read(number).is_empty() {
                match is_alone {
                    true => drop(
                        runtime::either(
                            self.read_again(number),
                            Rc::clone(&self.groups).run_engine(),
                        )
                        .await,
                    ),
                    false => self.read_again(number).await,
                }
                if self.context.is_closing() {
                    return;
                }
                continue;
            }
            let awake = self.pending_shards.step(
                number,
                &mut self.storage.store_mut(),
                self.context.history_max(),
            );
            match awake {
                Some(awake) => {
                    self.storage.loading().finish(number);
                    self.take_part(number, awake);
                    let lens =
                        self.context.slots_of(number).map(|slot| self.storage.store().len_in(slot));
                    self.spill.shelve(2 * lens.sum::<usize>()).await;
                }
                None => runtime::yield_now().await,
            }
            if self.context.is_closing() {
                return;
            }
        }
        let Some(needed) = self.pending_shards.needed.take() else { return };
        let store = self.storage.store();
        self.storage.engine_mut().release_unneeded(|segment| {
            needed.contains(&segment) || store.live().contains_key(&segment)
        });
        if 0 < count {
            let ms = (runtime::clock::monotonic_us() - begun_us) / 1_000;
            tracing::info!(keys = store.len(), ms, "all keys are in the index");
        }
        drop(store);
        self.quota.grant_room();
    }

    /// Reads the next pages of a group, which were not kept. They were sound a moment ago; if they are no more, the next
    /// start knows what to do.
    async fn read_again(&self, number: u32) {
        for _ in 0..RETRY_COUNT_MAX {
            let wanted = self.pending_shards.pages_to_read(number);
            let reads: Vec<_> = wanted.iter().map(|page| self.storage.begin_read(*page)).collect();
            let mut pages = Vec::new();
            for read in reads {
                let Some(page) = payload(read).await else { break };
                pages.push(page);
            }
            // Two tasks may wake shards.
            if self.context.is_closing()
                || wanted.is_empty()
                || wanted != self.pending_shards.pages_to_read(number)
            {
                return;
            }
            if !pages.is_empty() {
                let mut groups = self.pending_shards.groups.borrow_mut();
                return groups.get_mut(&number).expect("it has pages").take_pages(pages);
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
        let shard = number - 1;
        runtime::process::fail_now(format!(
            "the disk failed: the index of shard {shard} cannot be read"
        ));
    }

    /// All that the log says of this group is in the index.
    fn take_part(&self, number: u32, awake: RecoveredGroup) {
        let voters = self.placement.first_voters(number);
        let total = self.storage.unapplied_counter();
        let group = restore_group(
            number,
            self.context.replica(),
            voters,
            self.context.config(),
            Some(awake),
            total,
        );
        *self.groups.get_mut(number) = group;
        // Whoever is alone leads at once, and writes that down. Where room is short, there may be none before it is
        // known what of the log is needed; nobody is served until then.
        if self.storage.engine().free_space() == u64::MAX {
            self.groups.step(number, Input::Tick);
        }
    }

    /// The unloaded groups that do not know what they have lost.
    pub(crate) fn groups_with_unknown_loss(&self) -> Vec<u32> {
        self.pending_shards.groups_with_unknown_loss()
    }
}

impl PendingShards {
    pub(crate) fn new(
        groups: BTreeMap<u32, RecoveredGroup>,
        page_segments: BTreeSet<u32>,
    ) -> PendingShards {
        let needed = RefCell::new(Some(page_segments));
        PendingShards { groups: RefCell::new(groups), needed }
    }

    /// Those of them that do not know what they have lost.
    pub(crate) fn groups_with_unknown_loss(&self) -> Vec<u32> {
        let groups = self.groups.borrow();
        let forgetful =
            groups.iter().filter(|(_, group)| group.machine.discarded_upto == UNKNOWN_LOSS);
        forgetful.map(|(number, _)| *number).collect()
    }

    fn pages_to_read(&self, number: u32) -> Vec<Location> {
        let groups = self.groups.borrow();
        groups.get(&number).map_or(Vec::new(), |group| group.pages_to_read(READ_COUNT_MAX))
    }

    /// Brings a group a step closer to being awake; with the last one it leaves.
    fn step(&self, number: u32, store: &mut Store, history_count: usize) -> Option<RecoveredGroup> {
        let mut groups = self.groups.borrow_mut();
        let has_more =
            groups.get_mut(&number)?.wake(store, history_count).unwrap_or_else(|place| {
                let (segment, offset) = (place.segment, place.offset);
                runtime::process::give_up(NodeError::Foreign { segment, offset }.to_string())
            });
        if has_more {
            return None;
        }

        if let Some(needed) = &mut *self.needed.borrow_mut() {
            needed.extend(store.live().keys());
        }
        groups.remove(&number)
    }
}

#[cfg(test)]
mod tests;
