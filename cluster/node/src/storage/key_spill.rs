//! Key spilling: drops keys from memory and reloads them from the log. `evenkeel_engine::store`
//! decides which keys to spill.
//!
//! ```text
//! reload for                         reads
//! a request or a committed entry     the record of each spilled key with a matching tag
//! a scan, snapshot, base or scrub    the index pages of a bucket
//! ```
//!
//! The log has each spilled key in both places, so each is the fallback for the other.
//!
//! Invariant: a task that waits for a reload keeps a `Hold` on the hash slots of its keys, and no
//! key is spilled from a held slot, in any keyspace. All requested keys are therefore in memory when the task
//! resumes.

use crate::error::FatalError;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::slots;
use evenkeel_engine::Located;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::{Rank, Spilled, Store};
use evenkeel_runtime as runtime;
use tokio::sync::Semaphore;

use crate::api::NodeStatus;
use crate::context::{NodeContext, keyspace_of, shard_of};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::diagnostics::counters::count;
use crate::storage::Storage;
use crate::storage::read::payload;

/// Number of keys examined between yields, about a millisecond of work.
const KEYS_PER_YIELD: usize = 4_096;

/// Pause per remaining key after a full pass that did not free enough memory, about twenty times
/// the cost of the pass.
const PAUSE_PER_KEY_US: u64 = 4;

/// Upper bound on that pause, because new keys may be written during it.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Maximum number of records that one reload reads concurrently.
const READ_COUNT_MAX: usize = 32;

/// A reload starts no further concurrent read once its reads total this many bytes.
const READ_BYTES_MAX: u32 = 1024 * 1024;

/// Maximum number of buckets that are reloaded concurrently.
const BUCKET_COUNT_MAX: usize = 2;

/// Pause between attempts to read unreadable data.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Maximum number of attempts to read unreadable data.
pub(crate) const RETRY_COUNT_MAX: u32 = 40;

/// Spills keys from memory and reloads them. A parameter `group` selects the store that has this group.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct KeySpill {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    held: HoldCounts,
    /// Limits the number of concurrent bucket reloads.
    bucket_permits: Semaphore,
    is_running: Cell<bool>,
    /// The checkpoint count and key count after the last pass that did not free enough memory. No
    /// pass runs until one of them changes.
    futile_at: Cell<Option<(u64, usize)>>,
    /// The last pass skipped a held slot, so another pass may still free memory.
    skipped_held: Cell<bool>,
    on_unreadable: OnceCell<Box<dyn Fn(u32)>>,
    record_reads: Cell<u64>,
    false_positives: Cell<u64>,
    bucket_reads: Cell<u64>,
}

/// Number of holds on each hash slot.
type HoldCounts = Rc<RefCell<BTreeMap<u16, u32>>>;

/// A guard that prevents spilling in a set of hash slots until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Hold(Option<Box<(HoldCounts, BTreeSet<u16>)>>);

/// Callback that receives the key, version and value of a reloaded key.
pub(crate) type OnValue<'a> = dyn FnMut(&[u8], u64, &[u8]) + 'a;

impl KeySpill {
    pub(crate) fn new(context: &Rc<NodeContext>, storage: &Rc<Storage>) -> Rc<KeySpill> {
        Rc::new(KeySpill {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            held: HoldCounts::default(),
            bucket_permits: Semaphore::new(BUCKET_COUNT_MAX),
            is_running: Cell::default(),
            futile_at: Cell::default(),
            skipped_held: Cell::default(),
            on_unreadable: OnceCell::default(),
            record_reads: Cell::default(),
            false_positives: Cell::default(),
            bucket_reads: Cell::default(),
        })
    }

    /// Starts a background spill pass if keys use too much memory. Called periodically.
    pub(crate) fn spill_if_needed(self: &Rc<Self>) {
        if self.is_running.get() {
            return;
        }
        let due = self.due_stores();
        let checkpoints = self.storage.engine().status().checkpoints;
        let key_count: usize = due.values().sum();
        if due.is_empty() || self.futile_at.get() == Some((checkpoints, key_count)) {
            return;
        }
        self.is_running.set(true);
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            this.skipped_held.set(false);
            let mut remaining = None;
            for (group, count) in due {
                let spilled = this.spill_up_to(group, count).await;
                if this.wants_spill(group) {
                    *remaining.get_or_insert(0) += count - spilled;
                }
            }
            if let Some(remaining) = remaining {
                this.futile_at.set((!this.skipped_held.get()).then_some((checkpoints, remaining)));
                let pause = Duration::from_micros(PAUSE_PER_KEY_US * remaining as u64);
                runtime::sleep(pause.min(PAUSE_MAX)).await;
            }
            this.is_running.set(false);
        }));
    }

    /// Examines up to `count` keys and spills them until keys no longer use too much memory.
    /// Returns the number spilled.
    pub(crate) async fn spill_up_to(&self, group: u32, mut count: usize) -> usize {
        let mut spilled = 0;
        while count != 0 && self.wants_spill(group) && !self.context.is_closing() {
            let step = count.min(KEYS_PER_YIELD);
            spilled += self.spill_now(group, step, |_, _| false);
            count -= step;
            runtime::yield_now().await;
        }
        spilled
    }

    /// Evicts every value and spills every eligible key. Returns the number spilled.
    pub(crate) fn spill_all(&self) -> usize {
        let spill = |group: u32| {
            let budget = self.storage.store_of(group).memory_bytes_max();
            self.storage.store_of_mut(group).set_memory_bytes_max(0);
            self.storage.store_of_mut(group).set_memory_bytes_max(budget);
            self.spill_now(group, usize::MAX, |_, _| false)
        };
        self.context.shards_by_store().map(|shards| shards.groups().start).map(spill).sum()
    }

    /// Examines up to `count` keys without yielding. Returns the number spilled. Of the shards that
    /// are loading, it spills only the keys for which `is_final` says that loading will not look them up.
    pub(crate) fn spill_now(
        &self,
        group: u32,
        count: usize,
        is_final: impl Fn(u16, Rank) -> bool,
    ) -> usize {
        let held = self.held.borrow();
        let shards = self.context.shards(keyspace_of(group));
        let is_held = |slot, rank| {
            let owner = if shards.are_ranges() { group } else { shards.group_of(slot) };
            let is_held = held.contains_key(&slot)
                || self.storage.loading().contains(owner)
                    && !(owner == group && is_final(slot, rank));
            self.skipped_held.update(|skipped| skipped || is_held);
            is_held
        };
        self.storage.store_of_mut(group).spill_except(count, is_held)
    }

    /// Returns whether the keys of a store use too much memory.
    pub(crate) fn wants_spill(&self, group: u32) -> bool {
        self.storage.store_of(group).wants_spill() || buggify_at(BuggifyPoint::SpillAll, "spill")
    }

    /// Adds hash slots to `hold`.
    pub(crate) fn hold(&self, hold: &mut Hold, slots: impl IntoIterator<Item = u16>) {
        let new = || Box::new((Rc::clone(&self.held), BTreeSet::new()));
        let (held, own) = &mut **hold.0.get_or_insert_with(new);
        for slot in slots.into_iter().filter(|slot| own.insert(*slot)) {
            *held.borrow_mut().entry(slot).or_default() += 1;
        }
    }

    /// Reloads every spilled key that may be one of `keys`. Calls `on_value` for each of `keys`
    /// whose value was read in the process. Returns `None` if the node is shutting down.
    pub(crate) async fn reload_keys(
        &self,
        group: u32,
        keys: &[impl AsRef<[u8]>],
        hold: &mut Hold,
        on_value: &mut OnValue<'_>,
    ) -> Option<()> {
        let keys: BTreeSet<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let ranks =
            keys.iter().map(|key| (slots::slot(key), self.storage.store_of(group).rank(key)));
        let mut on_value = |key: &[u8], version, value: &[u8]| match keys.contains(key) {
            true => on_value(key, version, value),
            false => count(&self.false_positives),
        };
        self.reload_ranks(group, ranks.collect(), hold, &mut on_value).await
    }

    /// Like `reload_keys`, for all keys at the given index positions.
    pub(crate) async fn reload_ranks(
        &self,
        group: u32,
        ranks: BTreeSet<(u16, Rank)>,
        hold: &mut Hold,
        on_value: &mut OnValue<'_>,
    ) -> Option<()> {
        self.hold(hold, ranks.iter().map(|(slot, _)| *slot));
        let remaining = || -> Vec<Spilled> {
            let store = self.storage.store_of(group);
            ranks.iter().flat_map(|(slot, rank)| store.spilled_at(*slot, *rank)).collect()
        };
        self.read_records(group, remaining(), on_value).await;
        while let Some(&Spilled { slot, .. }) = remaining().first() {
            // Boxed because this path is rare and would enlarge the future of every waiting
            // request.
            Box::pin(self.reload_bucket(group, slot, hold)).await?;
        }
        Some(())
    }

    /// Reloads all spilled keys in the bucket of `slot`. Returns `None` if the node is shutting
    /// down.
    ///
    /// Terminates the process if a key is unreadable in both its record and its page, because an
    /// unknown key cannot be requested from another replica. After the restart, recovery finds the
    /// corrupt page and log repair fetches the whole shard from the other replicas.
    pub(crate) async fn reload_bucket(&self, group: u32, slot: u16, hold: &mut Hold) -> Option<()> {
        self.hold(hold, self.storage.store_of(group).bucket_slots(slot));
        let remaining = || self.storage.store_of(group).spilled_in_bucket(slot);
        for attempt in 0..RETRY_COUNT_MAX {
            let permit =
                self.bucket_permits.acquire().await.expect("the semaphore is never closed");
            self.spill_up_to(group, 2 * remaining()).await; // Free memory for the reloaded keys.
            // With few spilled keys, reading their records is cheaper than reading the pages.
            if attempt != 0 || self.storage.store_of(group).bucket_pages(slot).len() < remaining() {
                self.read_pages(group, slot).await;
            }
            self.read_records(group, self.spilled_in_bucket(group, slot), &mut |_, _, _| ()).await;
            drop(permit);
            if self.context.is_closing() || remaining() == 0 {
                return (remaining() == 0).then_some(());
            }
            if attempt != 0 {
                self.on_unreadable.get().inspect(|notify| notify(group));
                runtime::sleep(RETRY_PAUSE).await;
            }
        }
        let shard = shard_of(group).map_or(0, |id| id.shard.into());
        runtime::process::fail_with(FatalError::UnreadableKeys { shard, count: remaining() })
    }

    /// Registers a callback that receives the number of a group whose spilled keys are unreadable.
    pub(crate) fn on_unreadable(&self, notify: impl Fn(u32) + 'static) {
        assert!(self.on_unreadable.set(Box::new(notify)).is_ok(), "registered once");
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let stores = self.storage.stores();
        let spill = &mut status.key_spill;
        spill.keys = self.storage.all_stores().sum(|store| store.spilled_len() as u64);
        spill.index_bytes = self.storage.all_stores().sum(Store::index_bytes);
        let free_entries = stores.ids().map(|id| stores.get(id).spill_groups_left() as u64);
        spill.free_entries = free_entries.min().unwrap_or_default();
        spill.record_reads = self.record_reads.get();
        spill.false_positives = self.false_positives.get();
        spill.bucket_reads = self.bucket_reads.get();
    }

    /// Returns a group of each store that should spill, with the number of its keys without values.
    fn due_stores(&self) -> BTreeMap<u32, usize> {
        let groups = self.context.shards_by_store().map(|shards| shards.groups().start);
        let due = groups.filter(|group| self.wants_spill(*group));
        due.map(|group| (group, self.storage.store_of(group).key_only_len())).collect()
    }

    fn spilled_in_bucket(&self, group: u32, slot: u16) -> Vec<Spilled> {
        let store = self.storage.store_of(group);
        let all = store.bucket_slots(slot).flat_map(|slot| store.all_from(slot, Rank::default()));
        all.filter_map(|(_, entry)| entry.err()).take(store.spilled_in_bucket(slot)).collect()
    }

    async fn read_pages(&self, group: u32, slot: u16) {
        count(&self.bucket_reads);
        let pages = self.storage.store_of(group).bucket_pages(slot);
        // Read the newest pages first: they are few and may contain all remaining keys.
        for chunk in pages.rchunks(READ_COUNT_MAX / 4) {
            if self.storage.store_of(group).spilled_in_bucket(slot) == 0 {
                return;
            }
            let reads: Vec<_> =
                chunk.iter().map(|page| (page, self.storage.begin_read(*page))).collect();
            for (page, read) in reads {
                let bytes = payload(read).await;
                if bytes
                    .and_then(|bytes| self.storage.store_of_mut(group).reload_page(&bytes))
                    .is_none()
                {
                    self.storage.damage().suspect(page.segment);
                }
                runtime::yield_now().await;
            }
        }
    }

    /// Reloads `keys` from their records. Reads each record once, and several concurrently.
    async fn read_records(&self, group: u32, mut keys: Vec<Spilled>, on_value: &mut OnValue<'_>) {
        keys.sort_unstable();
        let location = |key: &Spilled| (key.vicinity.segment, key.vicinity.offset);
        // Another task may have reloaded the key, and its segment may have been freed since.
        let is_spilled = |key: &Spilled| {
            self.storage.store_of(group).spilled_at(key.slot, key.rank).next().is_some()
        };
        let records = keys.chunk_by(|one, other| location(one) == location(other));
        let mut records = records.filter(|same_record| same_record.iter().any(is_spilled));
        loop {
            let mut reads = Vec::new();
            let mut bytes = 0;
            while reads.len() < READ_COUNT_MAX
                && bytes < READ_BYTES_MAX
                && let Some(same_record) = records.next()
            {
                count(&self.record_reads);
                bytes += same_record[0].vicinity.size_max;
                reads.push((same_record, self.storage.begin_locate(same_record[0].vicinity)));
            }
            if reads.is_empty() {
                return;
            }
            for (same_record, read) in reads {
                match payload(read).await {
                    Some(record) => self.reload_from_record(group, same_record, &record, on_value),
                    None => self.storage.damage().suspect(same_record[0].vicinity.segment),
                }
            }
        }
    }

    /// Reloads `keys`, which all belong to `record`.
    fn reload_from_record(
        &self,
        group: u32,
        keys: &[Spilled],
        record: &Located,
        on_value: &mut OnValue<'_>,
    ) {
        let batch = Batch::decode(&record.payload).ok();
        let operations: Vec<Operation<'_>> = batch.iter().flat_map(Batch::operations).collect();
        for &Spilled { slot, operation, .. } in keys {
            if let Some(&Operation::Put { key, value, expires_at_ms }) =
                operations.get(operation as usize)
            {
                let pointer = (record.location, operation);
                self.storage.store_of_mut(group).reload_expiring(
                    slot,
                    key,
                    value.len(),
                    record.position,
                    expires_at_ms,
                    pointer,
                );
                if self.storage.store_of(group).refers_to(slot, key, pointer) {
                    on_value(key, record.position, value);
                }
            }
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let Some((held, slots)) = self.0.as_deref() else { return };
        let mut held = held.borrow_mut();
        for slot in slots {
            let count = held.remove(slot).expect("a held slot has a count");
            held.extend((1 < count).then(|| (*slot, count - 1)));
        }
    }
}

#[cfg(test)]
mod tests;
