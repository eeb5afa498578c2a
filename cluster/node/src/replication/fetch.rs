//! HEADER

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

use self::repair::Asked;
use crate::api::NodeStatus;
use crate::command::Unserved;
use crate::context::{NodeContext, group_of};
use crate::placement::Placement;
use crate::replication::groups::Groups;
use crate::state_machine::{Fetched, Missing, SnapshotView, ViewEntry};
use crate::storage::{Hold, KeySpill, Quota, Storage};
use crate::transport::Forwarder;

pub(super) mod repair;

/// So many records are read from the log side by side: reads for clients must find the disk free.
const READS_AHEAD_MAX: usize = 16;

/// So many records are read side by side for one request.
const FETCHED_COUNT_MAX: usize = 32;

/// Values that come along with names are kept for who asked up to so many bytes: he may not want them.
const ALONG_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Reads values from the log, and repairs corrupt ones from other replicas.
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

    /// The bytes of a key are damaged here, and no other replica has answered with them. One of them may
    /// have them all the same: let it lead.
    pub(crate) fn damaged(&self, key: &[u8]) -> Unserved {
        let slot = slots::slot(key);
        let group = group_of(slot, self.context.config().cluster.shard_count);
        self.groups.step(group, Input::Transfer(None));
        Unserved::Damaged
    }

    /// As `SnapshotView::next`, which gets no further than names are in memory. `None` too if the node ends.
    pub(crate) async fn next_view_keys(
        &self,
        view: &SnapshotView,
        bytes_max: usize,
    ) -> Option<Vec<ViewEntry>> {
        let spilled_slot = view.spilled_slot(&self.storage.store());
        if let Some(slot) = spilled_slot {
            view.set_hold(Hold::default());
            let mut hold = Hold::default();
            self.spill.reload_bucket(slot, &mut hold).await?;
            view.set_hold(hold);
        }
        view.next(&self.storage.store(), bytes_max)
    }

    /// Hands the values that these keys had to `take`, in no particular order: from memory if they are
    /// still what they were, else from the log. An engine's pin must be older than the cut.
    ///
    /// # Errors
    /// The first key of which the value is damaged here and no other replica has it, or the node is
    /// stopping.
    pub(crate) async fn read_view_values(
        &self,
        view_entry: Vec<ViewEntry>,
        mut take: impl FnMut(&ViewEntry, &[u8]),
    ) -> Result<(), Bytes> {
        let mut away = Vec::new();
        {
            let store = self.storage.store();
            for view_entry in view_entry {
                match store.peek_unspilled(view_entry.slot, &view_entry.key) {
                    Some(Found { version, value: Value::Memory(value), .. })
                        if version == view_entry.version =>
                    {
                        take(&view_entry, value);
                    }
                    _ => away.push(view_entry),
                }
            }
        }
        away.sort_unstable_by_key(|view_entry| view_entry.home);
        let mut away = away.iter().map(|view_entry| (view_entry.home, view_entry));
        while away.len() != 0 {
            for read in self.storage.begin_reads(&mut away, READS_AHEAD_MAX) {
                for (view_entry, value) in read.values().await {
                    let value = match value {
                        Some(value) => value,
                        None => match self.fetch_from_replicas(view_entry.wanted()).await {
                            Asked::Value(value) => value,
                            Asked::Nobody | Asked::Unsure => return Err(view_entry.key.clone()),
                        },
                    };
                    take(view_entry, &value);
                }
            }
        }
        Ok(())
    }

    /// A leader whose disk hangs hands over: who waits for that disk must follow, and not sit its time out.
    pub(crate) async fn fetch_while_leading(
        &self,
        number: u32,
        missing: Missing,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        // It may have been deposed between the first try and the task that goes on from it.
        let deposed = Some(self.groups.get(number))
            .filter(|group| group.is_leader())
            .map(|group| Rc::clone(&group.deposed));
        let deposed = deposed.ok_or(Unserved::Leader(None))?;
        match runtime::either(self.fetch(missing, fetched), deposed.notified()).await {
            Either::Left(result) => result,
            Either::Right(()) => Err(Unserved::Leader(None)),
        }
    }

    /// Reads what a request lacks from the log.
    pub(crate) async fn fetch(
        &self,
        missing: Missing,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        let mut bytes = fetched.bytes();
        let Fetched { values, hold, random: drawn } = fetched;
        let mut take = |key: &[u8], version, value: &[u8]| {
            self.storage.store_mut().fill(slots::slot(key), key, version, value);
            bytes += value.len();
            if bytes <= ALONG_BYTES_MAX {
                values
                    .insert(Bytes::copy_from_slice(key), (version, Bytes::copy_from_slice(value)));
            }
        };
        let named = match missing {
            Missing::Values(keys) => return self.fetch_values(keys, fetched).await,
            Missing::Names(keys) => self.spill.reload_keys(&keys, hold, &mut take).await,
            Missing::Bucket(slot) => Box::pin(self.spill.reload_bucket(slot, hold)).await,
            Missing::Drawn { random, slot, rank } => {
                *drawn = Some(random);
                self.spill
                    .reload_ranks(BTreeSet::from([(slot, rank)]), hold, &mut |_, _, _| ())
                    .await
            }
        };
        named.ok_or(Unserved::Busy)
    }

    /// Some of them side by side. Those that are in memory by now are left out.
    async fn fetch_values(
        &self,
        mut keys: Vec<Bytes>,
        fetched: &mut Fetched,
    ) -> Result<(), Unserved> {
        keys.sort_by_cached_key(|key| self.storage.store().value_pointer(slots::slot(key), key));
        // Each is looked up when its turn has come: by then its segment may have been emptied.
        let mut away = keys.iter().filter_map(|key| self.away(key)).map(|lost| (lost.home, lost));
        loop {
            let reads = self.storage.begin_reads(&mut away, FETCHED_COUNT_MAX);
            if reads.is_empty() {
                return Ok(());
            }
            for read in reads {
                for (wanted, value) in read.values().await {
                    let (key, version) = (Bytes::copy_from_slice(&wanted.key), wanted.version);
                    let value = match value {
                        Some(value) => value,
                        // On the heap: it is rare, and every request that waits would be as large.
                        None => Box::pin(self.fetch_from_others(wanted)).await?,
                    };
                    self.storage.store_mut().fill(slots::slot(&key), &key, version, &value);
                    fetched.values.insert(key, (version, value));
                }
            }
        }
    }

    /// `None`: there is nothing to be read, since it is in memory, or gone; or its name has to come first.
    fn away(&self, key: &[u8]) -> Option<Lost> {
        let (slot, store) = (slots::slot(key), self.storage.store());
        let found = store.peek_unspilled(slot, key)?;
        let Value::Log(location, index) = found.value else { return None };
        Some(Lost { slot, key: key.into(), version: found.version, home: (location, index) })
    }

    async fn fetch_from_others(&self, wanted: Lost) -> Result<Bytes, Unserved> {
        let key = wanted.key.clone();
        match self.fetch_from_replicas(wanted).await {
            Asked::Value(value) => Ok(value),
            Asked::Nobody if self.placement.map().nodes().len() == 1 => Err(Unserved::Gone),
            // Several disks that are wrong at once may be right the next moment.
            Asked::Nobody => Err(Unserved::Damaged),
            Asked::Unsure => Err(self.damaged(&key)),
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.damaged_reads = self.damaged_reads.get();
    }
}
