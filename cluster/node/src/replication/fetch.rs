//! Reads values and spilled keys from the log, for requests and for snapshot views.
//!
//! A value that is corrupt on this node is fetched from another replica (see `repair`).

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::Input;
use evenkeel_core::placement::slots;
use evenkeel_engine::scrub::Lost;
use evenkeel_engine::store::{Found, Value};
use evenkeel_runtime as runtime;
use evenkeel_runtime::Either;

use self::repair::PeerValue;
use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::replication::groups::Groups;
use crate::state_machine::{Fetched, Missing, SnapshotView, ViewEntry};
use crate::storage::{Hold, KeySpill, Quota, Storage};
use crate::task::Unserved;
use crate::transport::Forwarder;
use crate::work_memory::Reservation;

pub(super) mod repair;

/// Maximum number of concurrent record reads for a snapshot view. It is low to leave the disk free
/// for client reads.
const READS_AHEAD_MAX: usize = 16;
/// A snapshot reads more records at once if they are small, because on a busy node each batch takes a whole round.
const VIEW_READS_MAX: usize = 128;
const VIEW_READ_BYTES: usize = 1024 * 1024;

/// Maximum number of concurrent record reads for one request.
const REQUEST_READ_COUNT_MAX: usize = 32;

/// Reloading a spilled key also yields its value, which the request may not need. A request keeps
/// such values only up to this total size.
const RELOADED_VALUE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A request reads fewer bytes than this without a reservation of memory.
const UNRESERVED_BYTES_MAX: usize = 256 * 1024;

/// Reads values from the log, and repairs corrupt ones from other replicas.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ValueFetcher {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    damaged_reads: Cell<u64>,
}

impl ValueFetcher {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        forwarder: &Rc<Forwarder>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
    ) -> Rc<ValueFetcher> {
        Rc::new(ValueFetcher {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            forwarder: Rc::clone(forwarder),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            damaged_reads: Cell::default(),
        })
    }

    /// Like `fetch`, but fails as soon as this node loses leadership. A leader with a hung disk
    /// transfers leadership, and the request must then move to the new leader instead of timing
    /// out.
    pub(crate) async fn fetch_while_leading(
        &self,
        number: u32,
        missing: Missing,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        // Leadership may have been lost between the first attempt and this call.
        let deposed = Some(self.groups.get(number))
            .filter(|group| group.is_leader())
            .map(|group| Rc::clone(&group.deposed));
        let deposed = deposed.ok_or(Unserved::NotLeader(None))?;
        match runtime::either(self.fetch(number, missing, fetched), deposed.notified()).await {
            Either::Left(result) => result,
            Either::Right(()) => Err(Unserved::NotLeader(None)),
        }
    }

    /// Reads the data that a request is missing from the log into `fetched`.
    pub(super) async fn fetch(
        &self,
        number: u32,
        missing: Missing,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        let mut bytes = fetched.bytes();
        fetched.totals = (fetched.totals.0 + 1, bytes);
        let Fetched { values, hold, random: saved_random, .. } = fetched;
        let mut take = |key: &[u8], version, value: &[u8]| {
            self.storage.store_of_mut(number).fill(slots::slot(key), key, version, value);
            bytes += value.len();
            if bytes <= RELOADED_VALUE_BYTES_MAX {
                values
                    .insert(Bytes::copy_from_slice(key), (version, Bytes::copy_from_slice(value)));
            }
        };
        let reloaded = match missing {
            Missing::Values(keys) => return self.fetch_values(number, keys, fetched).await,
            Missing::Keys(keys) => self.spill.reload_keys(number, &keys, hold, &mut take).await,
            Missing::KeysOnly(keys) => {
                self.spill.reload_keys(number, &keys, hold, &mut |_, _, _| ()).await
            }
            Missing::Bucket(slot) => Box::pin(self.spill.reload_bucket(number, slot, hold)).await,
            Missing::RandomKey { random, slot, rank } => {
                *saved_random = Some(random);
                self.spill
                    .reload_ranks(number, BTreeSet::from([(slot, rank)]), hold, &mut |_, _, _| ())
                    .await
            }
        };
        reloaded.ok_or(Unserved::Busy)
    }

    /// Calls `SnapshotView::next`, after reloading the bucket of the next hash slot if it has
    /// spilled keys. Returns `None` if the view is invalid or the node is shutting down.
    pub(crate) async fn next_view_keys(
        &self,
        number: u32,
        view: &SnapshotView,
        bytes_max: usize,
    ) -> Option<Vec<ViewEntry>> {
        let spilled_slot = view.spilled_slot(&self.storage.store_of(number));
        if let Some(slot) = spilled_slot {
            view.set_hold(Hold::default());
            let mut hold = Hold::default();
            self.spill.reload_bucket(number, slot, &mut hold).await?;
            view.set_hold(hold);
        }
        view.next(&self.storage.store_of(number), bytes_max)
    }

    /// Passes the value of each entry to `take`, in no particular order. A value comes from memory
    /// if its version is still current, and otherwise from the log. The caller must hold a pin that
    /// is older than the view.
    ///
    /// # Errors
    /// Returns the first key whose value neither this node nor another replica can supply. That
    /// also happens when the node is shutting down.
    pub(crate) async fn read_view_values(
        &self,
        number: u32,
        entries: Vec<ViewEntry>,
        mut take: impl FnMut(&ViewEntry, &[u8]),
    ) -> Result<(), Bytes> {
        let mut on_disk = Vec::new();
        {
            let store = self.storage.store_of(number);
            for entry in entries {
                if let Some(value) = &entry.value {
                    take(&entry, value);
                    continue;
                }
                match store.peek_unspilled(entry.slot, &entry.key) {
                    Some(Found { version, value: Value::Memory(value), .. })
                        if version == entry.version =>
                    {
                        take(&entry, value);
                    }
                    _ => on_disk.push(entry),
                }
            }
        }

        on_disk.sort_unstable_by_key(|entry| entry.pointer);
        let largest = on_disk.iter().map(|entry| entry.pointer.0.size as usize).max().unwrap_or(1);
        let count = (VIEW_READ_BYTES / largest.max(1)).clamp(READS_AHEAD_MAX, VIEW_READS_MAX);

        let mut on_disk = on_disk.iter().map(|entry| (entry.pointer, entry));
        while on_disk.len() != 0 {
            for read in self.storage.begin_reads(&mut on_disk, count) {
                for (entry, value) in read.values().await {
                    let value = match value {
                        Some(value) => value,
                        None => match self.fetch_from_replicas(number, entry.to_lost()).await {
                            PeerValue::Value(value) => value,
                            PeerValue::AllCorrupt | PeerValue::Inconclusive => {
                                return Err(entry.key.clone());
                            }
                        },
                    };
                    take(entry, &value);
                }
            }
        }
        Ok(())
    }

    /// Handles a value that is corrupt here and that no other replica has supplied. One of them may
    /// still have it, so leadership is transferred.
    pub(crate) fn transfer_after_corruption(&self, number: u32) -> Unserved {
        self.groups.step(number, Input::Transfer(None));
        Unserved::Damaged
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.damaged_reads = self.damaged_reads.get();
    }

    /// Reads the values of `keys` in concurrent batches. Skips those that are in memory by now.
    async fn fetch_values(
        &self,
        number: u32,
        mut keys: Vec<Bytes>,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        keys.sort_by_cached_key(|key| {
            self.storage.store_of(number).value_pointer(slots::slot(key), key)
        });
        let mut room = self.reserve_for(number, &keys).await?;

        // Look each key up just before its read, because compaction may move it while earlier
        // batches are read.
        let mut on_disk =
            keys.iter().filter_map(|key| self.locate(number, key)).map(|lost| (lost.pointer, lost));
        loop {
            let reads = self.storage.begin_reads(&mut on_disk, REQUEST_READ_COUNT_MAX);
            if reads.is_empty() {
                return Ok(());
            }
            for read in reads {
                for (lost, value) in read.values().await {
                    let key = Bytes::copy_from_slice(&lost.key);
                    let version = lost.version;
                    let value = match value {
                        Some(value) => value,
                        // Boxed, so that this rare path does not enlarge every request's future.
                        None => Box::pin(self.fetch_corrupt_value(number, lost)).await?,
                    };
                    self.storage.store_of_mut(number).fill(
                        slots::slot(&key),
                        &key,
                        version,
                        &value,
                    );
                    room.iter_mut().for_each(|room| room.spend(value.len()));
                    fetched.values.insert(key, (version, value));
                }
            }
        }
    }

    /// Waits for the memory of these values, if they are large.
    async fn reserve_for(
        &self,
        number: u32,
        keys: &[Bytes],
    ) -> Result<Option<Reservation>, Unserved> {
        let memory = self.context.work_memory();
        if !memory.has_limit() {
            return Ok(None);
        }

        let size_of = |key: &Bytes| {
            let store = self.storage.store_of(number);
            store.peek_unspilled(slots::slot(key), key).map_or(0, |found| found.size as usize)
        };
        match keys.iter().map(size_of).sum() {
            ..UNRESERVED_BYTES_MAX => Ok(None),
            size => memory.reserve(size).await.map(Some).ok_or(Unserved::Busy),
        }
    }

    /// Returns where the log has the key's value. `None` if the value is in memory, or the key is
    /// absent or spilled.
    fn locate(&self, number: u32, key: &[u8]) -> Option<Lost> {
        let slot = slots::slot(key);
        let store = self.storage.store_of(number);
        let found = store.peek_unspilled(slot, key)?;
        let Value::Log(location, index) = found.value else { return None };
        Some(Lost { slot, key: key.into(), version: found.version, pointer: (location, index) })
    }

    /// Fetches a value that is unreadable here from another replica, and maps a failure to the
    /// request's error.
    async fn fetch_corrupt_value(&self, number: u32, lost: Lost) -> Result<Bytes, Unserved> {
        match self.fetch_from_replicas(number, lost).await {
            PeerValue::Value(value) => Ok(value),
            PeerValue::AllCorrupt
                if self.placement.map().servers().count() == 1
                    || self.placement.is_private(number) =>
            {
                Err(Unserved::ValueLost)
            }
            // Read errors can be transient even on several disks, so allow a retry.
            PeerValue::AllCorrupt => Err(Unserved::Damaged),
            PeerValue::Inconclusive => Err(self.transfer_after_corruption(number)),
        }
    }
}
