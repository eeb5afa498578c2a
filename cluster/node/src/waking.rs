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
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Configuration, Input, ReplicaId};
use evenkeel_core::placement::PlacementMap;
use evenkeel_engine::Location;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use crate::amnesia::UNKNOWN;
use crate::error::NodeError;
use crate::genesis::placement_voters;
use crate::group::PLACEMENT_GROUP;
use crate::node::{Node, revive};
use crate::recovery::RecoveredGroup;
use crate::shelving::{RETRY_COUNT_MAX, RETRY_PAUSE};
use crate::values::payload;

/// So many pages that were not kept are read side by side.
const READ_COUNT_MAX: usize = 32;

/// See the module's text.
#[derive(Default)]
pub(crate) struct Sleepers {
    groups: RefCell<BTreeMap<u32, RecoveredGroup>>,
    /// Somebody waits for these.
    wanted: RefCell<BTreeSet<u32>>,
    /// Until all shards are awake, the segments with the checkpoint's pages, and with the values of each shard as it
    /// woke: the next restart comes to the same, whatever makes them superfluous meanwhile.
    needed: RefCell<Option<BTreeSet<u32>>>,
    /// Another group is led by this node.
    pub(crate) elected: Notify,
}

impl Sleepers {
    pub(crate) fn new(
        groups: BTreeMap<u32, RecoveredGroup>,
        page_segments: BTreeSet<u32>,
    ) -> Sleepers {
        let needed = RefCell::new(Some(page_segments));
        Sleepers { groups: RefCell::new(groups), needed, ..Sleepers::default() }
    }

    /// How many shards are not awake.
    pub(crate) fn count(&self) -> usize {
        self.groups.borrow().len()
    }

    pub(crate) fn has(&self, number: u32) -> bool {
        self.groups.borrow().contains_key(&number)
    }

    /// Those of them that do not know what they have lost.
    pub(crate) fn with_amnesia(&self) -> Vec<u32> {
        let groups = self.groups.borrow();
        let forgetful = groups.iter().filter(|(_, group)| group.machine.given_up == UNKNOWN);
        forgetful.map(|(number, _)| *number).collect()
    }

    /// Somebody waits for this group. Whether it sleeps.
    pub(crate) fn want(&self, number: u32) -> bool {
        let sleeps = self.has(number);
        if sleeps {
            self.wanted.borrow_mut().insert(number);
        }
        sleeps
    }

    /// Waits for so long, or until a shard that has woken is led here: that takes less than a request's usual pause.
    pub(crate) async fn pause(&self, time: Duration) {
        let _either = runtime::timeout(time, pin!(self.elected.notified())).await;
    }

    /// Whose turn it is.
    fn next(&self) -> Option<u32> {
        let wanted = self.wanted.borrow().first().copied();
        wanted.or_else(|| self.groups.borrow().keys().next().copied())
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
        self.wanted.borrow_mut().remove(&number);
        if let Some(needed) = &mut *self.needed.borrow_mut() {
            needed.extend(store.live().keys());
        }
        groups.remove(&number)
    }
}

impl Node {
    /// Wakes all shards, in small steps, with requests in between. Then it is known what of the log is needed.
    pub(crate) async fn wake_all(self: &Rc<Node>) {
        self.wake_each(false).await;
    }

    /// The same before the node runs.
    pub(crate) async fn wake_all_alone(self: &Rc<Node>) {
        self.wake_each(true).await;
    }

    async fn wake_each(self: &Rc<Node>, is_alone: bool) {
        let (count, begun_us) = (self.sleepers.count(), runtime::clock::monotonic_us());
        while let Some(number) = self.sleepers.next() {
            if !self.sleepers.pages_to_read(number).is_empty() {
                match is_alone {
                    true => drop(
                        runtime::either(self.read_again(number), Rc::clone(self).run_engine())
                            .await,
                    ),
                    false => self.read_again(number).await,
                }
                if self.closing.get() {
                    return;
                }
                continue;
            }
            let awake =
                self.sleepers.step(number, &mut self.store.borrow_mut(), self.history_max());
            match awake {
                Some(awake) => {
                    self.take_part(number, awake);
                    let lens = self.slots_of(number).map(|slot| self.store.borrow().len_in(slot));
                    self.shelve(2 * lens.sum::<usize>()).await;
                }
                None => runtime::yield_now().await,
            }
            if self.closing.get() {
                return;
            }
        }
        let Some(needed) = self.sleepers.needed.take() else { return };
        let store = self.store.borrow();
        self.engine.borrow_mut().give_up_unneeded(|segment| {
            needed.contains(&segment) || store.live().contains_key(&segment)
        });
        if 0 < count {
            let ms = (runtime::clock::monotonic_us() - begun_us) / 1_000;
            tracing::info!(keys = store.len(), ms, "all keys are in the index");
        }
        drop(store);
        self.grant_room();
    }

    /// Reads the next pages of a group, which were not kept. They were sound a moment ago; if they are no more, the next
    /// start knows what to do.
    async fn read_again(&self, number: u32) {
        for _ in 0..RETRY_COUNT_MAX {
            let wanted = self.sleepers.pages_to_read(number);
            let reads: Vec<_> = wanted.iter().map(|page| self.begin_read(*page)).collect();
            let mut pages = Vec::new();
            for read in reads {
                let Some(page) = payload(read).await else { break };
                pages.push(page);
            }
            // Two tasks may wake shards.
            if self.closing.get()
                || wanted.is_empty()
                || wanted != self.sleepers.pages_to_read(number)
            {
                return;
            }
            if !pages.is_empty() {
                let mut groups = self.sleepers.groups.borrow_mut();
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
    fn take_part(self: &Rc<Node>, number: u32, awake: RecoveredGroup) {
        let voters = first_voters(&self.genesis, self.founder, self.replica, number);
        let total = Rc::clone(&self.unapplied_bytes);
        let group = revive(number, self.replica, voters, &self.config, Some(awake), total);
        *self.groups[number as usize].borrow_mut() = group;
        // Whoever is alone leads at once, and writes that down. Where room is short, there may be none before it is
        // known what of the log is needed; nobody is served until then.
        if self.engine.borrow().room() == u64::MAX {
            self.step(number, Input::Tick);
        }
    }
}

/// Who votes in a group until its log says otherwise, as far as this node may know.
pub(crate) fn first_voters(
    genesis: &PlacementMap,
    founder: bool,
    replica: ReplicaId,
    number: u32,
) -> Configuration {
    let mut voters = match number {
        PLACEMENT_GROUP => placement_voters(genesis),
        shard => genesis.shards()[shard as usize - 1].voters.clone(),
    };
    if !founder {
        voters.voters.retain(|voter| *voter != replica); // It waits to be added.
    }
    voters
}

#[cfg(test)]
mod tests;
