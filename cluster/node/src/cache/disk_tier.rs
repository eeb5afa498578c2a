//! The disk tier of the keyspace `cache`: keeps evicted values on SSD and reads them back on
//! demand.
//!
//! Memory takes precedence: a value in memory is never older than the copy on disk.
//!
//! Invariant: before any client can see a new value of a key or its absence, the disk copy is
//! invalidated and its tombstone is written. A command that changes keys therefore first
//! invalidates them (`prepare`) and then runs synchronously on memory alone. Commands on keys that
//! are not on disk, which are the majority, do not wait.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::{
    Candidate, Event, Flash, Found, KeyFilter, KeyHash, PART_COUNT, Position, ReadTicket, Status,
};
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_engine::store::{ChunkTable, Evicted};
use evenkeel_runtime as runtime;
use tokio::sync::oneshot;

use self::dirty::DirtyKeys;
use self::fetched::Changes;
use crate::context::NodeContext;
use crate::request::pipeline::PipelineOrder;
use crate::types::collection::pack;

pub(super) mod access;
mod dirty;
mod execute;
pub(super) mod fetched;
mod listing;
mod prepare;
mod scripts;

/// Number of index parts that are checked for stale keys between yields at startup.
const PARTS_PER_YIELD: u16 = 16;

/// Maximum time that shutdown waits for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A command waits at most this long for a congested disk to write anything. After that none waits,
/// until the disk has made progress.
const CONGESTION_US_MAX: u64 = 1_000_000;
/// How often a waiting command looks at the state of the tier.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

type ReadResult = Option<(Found, ValueType)>;

/// The lifecycle state of the disk tier.
#[derive(Default, evenkeel_derive::Tables)]
enum Stage {
    #[default]
    Absent,
    /// The previous process's data is being loaded. Holds the keys that have changed since startup.
    Loading(DirtyKeys),
    Ready(Box<Flash>),
}

/// The engine's `Flash` tier, and the commands that wait for it.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct DiskTier {
    stage: RefCell<Stage>,
    /// Whether `stage` is other than `Absent`. Kept separately because every command checks it.
    is_enabled: Cell<bool>,
    /// The tier stays in `Stage::Loading`, because the node may have missed a `FLUSHALL`.
    is_withheld: Cell<bool>,
    /// The tier is loaded, and knows which of its keys are in memory too.
    is_listable: Cell<bool>,
    /// A key was evicted from memory since the tier was last seen to keep up.
    is_evicting: Cell<bool>,
    /// The bytes that the tier had written when its congestion was first seen, and that time.
    congested_since: Cell<Option<(u64, u64)>>,
    /// Number of commands that wait for the disk or for their turn. Later commands of their connections
    /// must not overtake them.
    waiting: Cell<u32>,
    /// The keys that the running command changes. It may not have written all of them yet.
    changing: RefCell<BTreeSet<KeyHash>>,
    /// Lets waiting commands detect that a fetched value is stale.
    changes: Rc<Changes>,
    reads: RefCell<BTreeMap<ReadTicket, oneshot::Sender<ReadResult>>>,
    tombstone_waiters: RefCell<Vec<(u64, oneshot::Sender<()>)>>,
}

impl DiskTier {
    /// Returns whether a key may be on disk.
    #[inline]
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.is_enabled.get() && self.position(key).is_some()
    }

    /// Returns whether there is neither a disk nor a waiting command.
    #[inline]
    fn is_unused(&self) -> bool {
        !self.is_enabled.get() && self.waiting.get() == 0
    }

    /// Returns whether a read must wait for an earlier command of its connection.
    #[inline]
    pub(super) fn blocks_read(&self, order: &PipelineOrder) -> bool {
        self.waiting.get() != 0 && !order.is_idle() && !(order.reads_may_run() && reads_overtake())
    }

    /// Returns whether a write to `key` must wait for an earlier command of its connection or for
    /// the disk.
    #[inline]
    pub(super) fn blocks_write(&self, key: &[u8], order: &PipelineOrder) -> bool {
        if self.is_unused() {
            return false;
        }
        self.mark_dirty(key);
        self.waiting.get() != 0 && !order.is_idle()
            || self.position(key).is_some()
            || self.is_congested()
    }

    /// Returns whether commands must slow down, so that the tier can take all keys that they evict.
    fn is_congested(&self) -> bool {
        if !self.is_evicting.get() {
            return false;
        }
        let congested = self.with(|flash| flash.is_congested().then(|| flash.status())).flatten();
        let Some(written_bytes) = congested.map(|it| it.written_bytes + it.disk_bytes) else {
            self.is_evicting.set(false);
            self.congested_since.set(None);
            return false;
        };
        let now_us = runtime::clock::monotonic_us();
        let unchanged = self.congested_since.get().filter(|(bytes, _)| *bytes == written_bytes);
        let (_, since_us) = unchanged.unwrap_or((written_bytes, now_us));
        self.congested_since.set(Some((written_bytes, since_us)));
        now_us < since_us + CONGESTION_US_MAX
    }

    /// Records that a key was written or deleted.
    #[inline]
    pub(super) fn record_change(&self, key: &[u8]) {
        self.changes.record_change(key);
    }

    /// Records that all keys were deleted.
    pub(super) fn record_clear(&self) {
        self.changes.record_clear();
    }

    /// Runs `run`, which changes `keys` one by one, and admits none of them meanwhile. An early
    /// write may evict a key that is written later.
    pub(super) fn while_changing<T>(
        &self,
        keys: impl FnOnce() -> BTreeSet<KeyHash>,
        run: impl FnOnce() -> T,
    ) -> T {
        // Inside a transaction, `changing` already holds the keys of all its commands.
        if !self.is_enabled.get() || !self.changing.borrow().is_empty() {
            return run();
        }
        self.changing.replace(keys());
        let result = run();
        self.changing.take();
        result
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.get()
    }

    /// Returns `None` if no disk tier is configured.
    pub(super) fn status(&self) -> Option<Status> {
        match &*self.stage.borrow() {
            Stage::Absent => None,
            Stage::Loading(_) => Some(Status::default()),
            Stage::Ready(flash) => Some(flash.status()),
        }
    }

    fn position(&self, key: &[u8]) -> Option<Position> {
        match &*self.stage.borrow() {
            Stage::Ready(flash) => flash.position(key),
            Stage::Absent | Stage::Loading(_) => None,
        }
    }

    /// Records that a key is about to change, so that the previous process's copy is discarded.
    fn mark_dirty(&self, key: &[u8]) {
        if let Stage::Loading(dirty) = &mut *self.stage.borrow_mut() {
            dirty.add(key);
        }
    }

    /// Offers an item that was evicted from memory to the disk tier. A root is packed with its table.
    fn admit(
        &self,
        context: &NodeContext,
        evicted: &Evicted<'_>,
        value_type: ValueType,
        table: Option<&ChunkTable>,
    ) {
        let Evicted { key, value, expires_at_ms, was_read } = *evicted;
        self.is_evicting.set(true);
        if context.has_expired(expires_at_ms) {
            return; // A client may have seen it expired; a clock step back must not revive it.
        }
        let changing = self.changing.borrow();
        if !changing.is_empty() && changing.contains(&KeyHash::of(key)) {
            return; // The key is about to change, and nothing would invalidate this copy.
        }
        let table = table.filter(|table| table.bytes() <= 2 * VALUE_SIZE_MAX as u64);
        let packed = table
            .and_then(|table| pack(value, value_type, table))
            .filter(|it| it.len() <= VALUE_SIZE_MAX);
        if let Some(value) = if value_type.has_chunks() { packed.as_deref() } else { Some(value) }
            && let Stage::Ready(flash) = &mut *self.stage.borrow_mut()
        {
            flash.admit_typed(
                &Candidate { key, value, expires_at_ms, was_read },
                value_type.with_chunks(false),
            );
        }
    }

    /// Enters the `Loading` stage, in which changed keys are recorded.
    fn begin_loading(&self) {
        *self.stage.borrow_mut() = Stage::Loading(DirtyKeys::default());
        self.is_enabled.set(true);
    }

    /// Records that no key of the previous process counts, if the tier is still loading.
    fn mark_all_dirty(&self) {
        if let Stage::Loading(dirty) = &mut *self.stage.borrow_mut() {
            *dirty = DirtyKeys { is_cleared: true, ..DirtyKeys::default() };
        }
    }

    /// Invalidates the keys that changed during loading and enters the `Ready` stage. No other
    /// process can reuse the tier yet, so there is no need to wait for tombstones.
    async fn finish_loading(&self, mut flash: Flash) {
        while self.is_withheld.get() {
            runtime::sleep(10 * POLL_INTERVAL).await;
        }
        while let Some(filter) = self.take_dirty_filter() {
            for part in 0..PART_COUNT {
                flash.invalidate_matching(part, &filter);
                if part.is_multiple_of(PARTS_PER_YIELD) {
                    runtime::yield_now().await;
                    // Few keys change during one yield. Invalidate them now, before they need
                    // another filter.
                    let _no_wait = flash.invalidate_hashed(self.take_recent_dirty().into_iter());
                }
            }
        }
        let stage = &mut *self.stage.borrow_mut();
        if let Stage::Loading(dirty) = stage {
            if dirty.is_cleared {
                flash.pause();
                let _no_wait = flash.clear();
                flash.resume();
            }
            let _no_wait = flash.invalidate_hashed(dirty.recent.iter().copied());
            *stage = Stage::Ready(Box::new(flash));
        } // Otherwise the node has stopped in the meantime.
    }

    fn take_recent_dirty(&self) -> BTreeSet<KeyHash> {
        match &mut *self.stage.borrow_mut() {
            Stage::Loading(dirty) => std::mem::take(&mut dirty.recent),
            Stage::Absent | Stage::Ready(_) => BTreeSet::new(),
        }
    }

    fn take_dirty_filter(&self) -> Option<KeyFilter> {
        match &mut *self.stage.borrow_mut() {
            Stage::Loading(dirty) => dirty.filter.take(),
            Stage::Absent | Stage::Ready(_) => None,
        }
    }

    fn tick(&self, now_us: u64) {
        if let Stage::Ready(flash) = &mut *self.stage.borrow_mut() {
            flash.tick(now_us);
        }
    }

    fn with<T>(&self, action: impl FnOnce(&mut Flash) -> T) -> Option<T> {
        match &mut *self.stage.borrow_mut() {
            Stage::Ready(flash) => Some(action(flash)),
            Stage::Absent | Stage::Loading(_) => None,
        }
    }

    /// Starts to read a key's value. Returns `None` if the key is not on disk.
    fn read(&self, key: &[u8]) -> Option<oneshot::Receiver<ReadResult>> {
        self.begin_read(|flash| flash.read(key))
    }

    fn begin_read(
        &self,
        read: impl FnOnce(&mut Flash) -> Option<ReadTicket>,
    ) -> Option<oneshot::Receiver<ReadResult>> {
        let ticket = self.with(read)??;
        let (sender, receiver) = oneshot::channel();
        self.reads.borrow_mut().insert(ticket, sender);
        Some(receiver)
    }

    /// Waits until the tombstones of invalidation `number` are written.
    async fn wait_for_tombstones(&self, number: u64) {
        let is_written = self.with(|flash| flash.is_invalidated(number)).unwrap_or(true);
        if !is_written {
            let (sender, receiver) = oneshot::channel();
            self.tombstone_waiters.borrow_mut().push((number, sender));
            let _ended = receiver.await;
        }
    }

    fn dispatch(&self, event: Event) {
        match event {
            Event::Read { ticket, found } => {
                let found = found.zip(self.with(|flash| flash.take_type(ticket)));
                if let Some(sender) = self.reads.borrow_mut().remove(&ticket) {
                    let _gone = sender.send(found);
                }
            }
            Event::Noted(upto) => {
                let mut tombstone_waiters = self.tombstone_waiters.borrow_mut();
                for (_, sender) in tombstone_waiters.extract_if(.., |(number, _)| *number <= upto) {
                    let _gone = sender.send(());
                }
            }
        }
    }

    /// Writes and flushes all buffered data.
    async fn close(&self) {
        // A tier that is still loading is invalid for the next process.
        let loaded = async {
            while matches!(*self.stage.borrow(), Stage::Loading(_)) {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        let _or_lost = runtime::timeout(CLOSE_TIMEOUT, loaded).await;

        self.is_enabled.set(false);
        if let Stage::Ready(flash) = self.stage.take() {
            let mut closing = Box::pin(flash.close());
            if runtime::timeout(CLOSE_TIMEOUT, closing.as_mut()).await.is_err() {
                // Dropping a disk waits for its pending I/O, which hangs here. The process exits
                // soon.
                std::mem::forget(closing);
            }
        }
    }
}

fn reads_overtake() -> bool {
    PlantedBug::CachedReadOvertakes.is_planted()
}
