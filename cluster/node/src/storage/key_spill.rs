//! Keys whose names leave memory, and how they come back; `evenkeel_engine::store` says which ones go, and why.
//!
//! ```text
//! a request, an entry (`stall`)      the record of each key that it may mean
//! a scan, a cut, a base, a scrub     the pages of a bucket
//! ```
//!
//! Either is the other's spare: the log has each name in both.
//!
//! **Invariant.** Whoever waits for names holds their slots meanwhile, and nothing is shelved there: all that he has asked
//! for is there when he goes on.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::slots;
use evenkeel_engine::Located;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::{Rank, Spilled};
use evenkeel_runtime as runtime;
use tokio::sync::Semaphore;

use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::counters::count;
use crate::storage::Storage;
use crate::storage::read::payload;

/// So many names are looked at before others have their turn: about a millisecond.
const STEP_COUNT: usize = 4_096;

/// After a look at all of them that was not enough, a pause of so much for each: some twenty times what the look took.
const REST_US: u64 = 4;

/// But new names may come meanwhile.
const REST_MAX: Duration = Duration::from_millis(500);

/// So many records are read side by side for one who waits,
const READ_COUNT_MAX: usize = 32;

/// or fewer, that have so many bytes.
const READ_BYTES_MAX: u32 = 1024 * 1024;

/// So many buckets get their names back at a time.
const BUCKET_COUNT_MAX: usize = 2;

/// What cannot be read is asked for again after this,
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// so many times.
pub(crate) const RETRY_COUNT_MAX: u32 = 40;

/// Moves keys out of memory and reads them back.
pub(crate) struct KeySpill {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    held: Held,
    /// Limits how many buckets are reloaded at a time.
    turns: Semaphore,
    is_running: Cell<bool>,
    /// The checkpoint count and key count at the last pass that did not free enough. No pass runs until one changes.
    futile_at: Cell<Option<(u64, usize)>>,
    /// That pass skipped a held slot, so another one may still help.
    met_held: Cell<bool>,
    on_unreadable: OnceCell<Box<dyn Fn(u32)>>,
    record_reads: Cell<u64>,
    strangers: Cell<u64>,
    bucket_reads: Cell<u64>,
}

/// How many wait for names of each slot.
type Held = Rc<RefCell<BTreeMap<u16, u32>>>;

/// As long as it is there, no key of some slots is shelved.
#[derive(Debug, Default)]
pub(crate) struct Hold(Option<Box<(Held, BTreeSet<u16>)>>);

/// Hears of a key that has its name back: the name, the version, the value.
pub(crate) type Take<'a> = dyn FnMut(&[u8], u64, &[u8]) + 'a;

impl KeySpill {
    pub(crate) fn new(context: &Rc<NodeContext>, storage: &Rc<Storage>) -> Rc<KeySpill> {
        Rc::new(KeySpill {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            held: Held::default(),
            turns: Semaphore::new(BUCKET_COUNT_MAX),
            is_running: Cell::default(),
            futile_at: Cell::default(),
            met_held: Cell::default(),
            on_unreadable: OnceCell::default(),
            record_reads: Cell::default(),
            strangers: Cell::default(),
            bucket_reads: Cell::default(),
        })
    }

    /// A chore: has keys shelved, if names take too much.
    pub(crate) fn spill_if_needed(self: &Rc<Self>) {
        let state = |this: &Self| {
            (this.storage.engine().status().checkpoints, this.storage.store().key_only_len())
        };
        let is_due = self.wants_shelving() && self.futile_at.get() != Some(state(self));
        if !is_due || self.is_running.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let (checkpoints, count) = state(&this);
            this.met_held.set(false);
            let left = count - this.shelve(count).await;
            if this.wants_shelving() {
                this.futile_at.set((!this.met_held.get()).then_some((checkpoints, left)));
                runtime::sleep(Duration::from_micros(REST_US * left as u64).min(REST_MAX)).await;
            }
            this.is_running.set(false);
        }));
    }

    /// Looks at up to so many names, for as long as they take too much. Returns how many have gone.
    pub(crate) async fn shelve(&self, mut count: usize) -> usize {
        let mut shelved = 0;
        while count != 0 && self.wants_shelving() && !self.context.is_closing() {
            let step = count.min(STEP_COUNT);
            (shelved, count) = (shelved + self.spill_now(step), count - step);
            runtime::yield_now().await;
        }
        shelved
    }

    pub(crate) fn spill_now(&self, count: usize) -> usize {
        let held = self.held.borrow();
        // Pages and entries of a shard that wakes find each other by name.
        let is_held = |slot| {
            let is_held = held.contains_key(&slot)
                || self.storage.loading().contains(self.context.group_of(slot));
            self.met_held.update(|met| met || is_held);
            is_held
        };
        self.storage.store_mut().spill(count, is_held)
    }

    fn wants_shelving(&self) -> bool {
        self.storage.store().wants_spill() || buggify(BuggifyPoint::SpillAll)
    }

    /// Evicts every value, and shelves every key that may be.
    pub(crate) fn spill_all(&self) -> usize {
        let budget = self.storage.store().memory_bytes_max();
        self.storage.store_mut().set_memory_bytes_max(0);
        self.storage.store_mut().set_memory_bytes_max(budget);
        self.spill_now(usize::MAX)
    }

    pub(crate) fn hold(&self, hold: &mut Hold, slots: impl IntoIterator<Item = u16>) {
        let new = || Box::new((Rc::clone(&self.held), BTreeSet::new()));
        let (held, own) = &mut **hold.0.get_or_insert_with(new);
        for slot in slots.into_iter().filter(|slot| own.insert(*slot)) {
            *held.borrow_mut().entry(slot).or_default() += 1;
        }
    }

    /// Ends when none of these keys may be shelved. `take` hears of those whose values came along. `None`: the node ends.
    pub(crate) async fn reload_keys(
        &self,
        keys: &[impl AsRef<[u8]>],
        hold: &mut Hold,
        take: &mut Take<'_>,
    ) -> Option<()> {
        let keys: BTreeSet<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let ranks = keys.iter().map(|key| (slots::slot(key), self.storage.store().rank(key)));
        let mut take = |key: &[u8], version, value: &[u8]| match keys.contains(key) {
            true => take(key, version, value),
            false => count(&self.strangers),
        };
        self.reload_ranks(ranks.collect(), hold, &mut take).await
    }

    /// The same for all keys at these places of the index.
    pub(crate) async fn reload_ranks(
        &self,
        ranks: BTreeSet<(u16, Rank)>,
        hold: &mut Hold,
        take: &mut Take<'_>,
    ) -> Option<()> {
        self.hold(hold, ranks.iter().map(|(slot, _)| *slot));
        let left = || -> Vec<Spilled> {
            let store = self.storage.store();
            ranks.iter().flat_map(|(slot, rank)| store.spilled_at(*slot, *rank)).collect()
        };
        self.read_names(left(), take).await;
        while let Some(&Spilled { slot, .. }) = left().first() {
            // On the heap: it is rare, and every request that waits would be as large.
            Box::pin(self.reload_bucket(slot, hold)).await?;
        }
        Some(())
    }

    /// Ends when no key of a slot's bucket is shelved. `None`: the node ends.
    ///
    /// If a name is in neither place, so does the process. Nobody can be asked for a key that has none; but a start finds
    /// the page damaged, and has all of the shard from the others (`amnesia`).
    pub(crate) async fn reload_bucket(&self, slot: u16, hold: &mut Hold) -> Option<()> {
        self.hold(hold, self.storage.store().bucket_slots(slot));
        let left = || self.storage.store().spilled_in_bucket(slot);
        for tries in 0..RETRY_COUNT_MAX {
            let turn = self.turns.acquire().await.expect("it is never closed");
            self.shelve(2 * left()).await; // Room for them.
            // For a few keys, their records are less to read.
            if tries != 0 || self.storage.store().bucket_pages(slot).len() < left() {
                self.read_pages(slot).await;
            }
            self.read_names(self.shelved_around(slot), &mut |_, _, _| ()).await;
            drop(turn);
            if self.context.is_closing() || left() == 0 {
                return (left() == 0).then_some(());
            }
            if tries != 0 {
                self.on_unreadable.get().inspect(|notify| notify(self.context.group_of(slot)));
                runtime::sleep(RETRY_PAUSE).await;
            }
        }
        let (count, shard) = (left(), self.context.group_of(slot) - 1);
        runtime::process::fail_now(format!(
            "the disk failed: {count} keys of shard {shard} are in no memory, and both their values and the index that \
             names them cannot be read"
        ))
    }

    fn shelved_around(&self, slot: u16) -> Vec<Spilled> {
        let store = self.storage.store();
        let all = store.bucket_slots(slot).flat_map(|slot| store.all_from(slot, Rank::default()));
        all.filter_map(|(_, known)| known.err()).take(store.spilled_in_bucket(slot)).collect()
    }

    async fn read_pages(&self, slot: u16) {
        count(&self.bucket_reads);
        let pages = self.storage.store().bucket_pages(slot);
        // The newest first: they are few, and may be all that is needed.
        for some in pages.rchunks(READ_COUNT_MAX / 4) {
            if self.storage.store().spilled_in_bucket(slot) == 0 {
                return;
            }
            let reads: Vec<_> =
                some.iter().map(|page| (page, self.storage.begin_read(*page))).collect();
            for (page, read) in reads {
                let bytes = payload(read).await;
                if bytes.and_then(|bytes| self.storage.store_mut().reload_page(&bytes)).is_none() {
                    self.storage.damage().suspect(page.segment);
                }
                runtime::yield_now().await;
            }
        }
    }

    /// Reads the records of these keys, some side by side, each once.
    async fn read_names(&self, mut keys: Vec<Spilled>, take: &mut Take<'_>) {
        keys.sort_unstable();
        let place = |key: &Spilled| (key.vicinity.segment, key.vicinity.offset);
        // Others may have been quicker, and its segment be gone by now.
        let is_left =
            |key: &Spilled| self.storage.store().spilled_at(key.slot, key.rank).next().is_some();
        let records = keys.chunk_by(|one, other| place(one) == place(other));
        let mut records = records.filter(|together| together.iter().any(is_left));
        loop {
            let (mut reads, mut bytes) = (Vec::new(), 0);
            while reads.len() < READ_COUNT_MAX
                && bytes < READ_BYTES_MAX
                && let Some(together) = records.next()
            {
                count(&self.record_reads);
                bytes += together[0].vicinity.size_max;
                reads.push((together, self.storage.begin_locate(together[0].vicinity)));
            }
            if reads.is_empty() {
                return;
            }
            for (together, read) in reads {
                match payload(read).await {
                    Some(record) => self.name(together, &record, take),
                    None => self.storage.damage().suspect(together[0].vicinity.segment),
                }
            }
        }
    }

    /// These keys are of this record.
    fn name(&self, keys: &[Spilled], record: &Located, take: &mut Take<'_>) {
        let batch = Batch::decode(&record.payload).ok();
        let operations: Vec<Operation<'_>> = batch.iter().flat_map(Batch::operations).collect();
        for &Spilled { slot, operation, .. } in keys {
            if let Some(&Operation::Put { key, value, .. }) = operations.get(operation as usize) {
                let home = (record.location, operation);
                self.storage.store_mut().reload(slot, key, value.len(), record.position, home);
                if self.storage.store().refers_to(slot, key, home) {
                    take(key, record.position, value);
                }
            }
        }
    }

    /// Registers the function that is called with a group whose spilled keys cannot be read.
    pub(crate) fn on_unreadable(&self, notify: impl Fn(u32) + 'static) {
        assert!(self.on_unreadable.set(Box::new(notify)).is_ok(), "registered once");
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let (store, spill) = (self.storage.store(), &mut status.shelving);
        spill.keys = store.spilled_len() as u64;
        spill.index_bytes = store.index_bytes();
        spill.shelves_left = store.spill_groups_left() as u64;
        spill.record_reads = self.record_reads.get();
        spill.strangers = self.strangers.get();
        spill.bucket_reads = self.bucket_reads.get();
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let Some((held, slots)) = self.0.as_deref() else { return };
        let mut held = held.borrow_mut();
        for slot in slots {
            let count = held.remove(slot).expect("counted when it was taken");
            held.extend((1 < count).then(|| (*slot, count - 1)));
        }
    }
}

#[cfg(test)]
mod tests;
