//! Local storage of the durable keyspaces: the log, their in-memory stores, and async access to both.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `range_budget` | the memory budget that the ranges of a keyspace share |
//! | `stores` | the store of each keyspace |
//! | `read` | reads of records and values from the log |
//! | `segment_scan` | sequential reads of the live values in a segment |
//! | `quota` | admission of writes by free disk space and memory |
//! | `eviction_state` | what eviction tells the admission of writes, and what other replicas tell eviction |
//! | `key_spill` | spilling keys from memory and reloading them |
//! | `checkpoint` | checkpoint requests |
//! | `damage` | segments that may be corrupt |
//! | `loading` | shards that are not loaded yet after a restart |
//! | `uncommitted` | entries that a restart would append again |
//!
//! The engine reports completed I/O as events. `Storage::complete` passes each event to the task
//! that waits for it.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{LogIndex, Micros};
use evenkeel_core::placement::catalog::KeyspaceEntry;
use evenkeel_engine::limits::{GROUP_SIZE_MAX, PENDING_SIZE_MAX};
use evenkeel_engine::store::{Eviction, Store, StoreSet};
use evenkeel_engine::{
    Engine, Event, Histogram, Piece, ReadTicket, Record, RecordKind, ScanTicket, Sequence,
};
use evenkeel_runtime as runtime;
use tokio::sync::oneshot;

use self::checkpoint::CheckpointFlags;
use self::damage::Damage;
use self::read::ReadSender;
use self::uncommitted::Uncommitted;
use crate::api::{LatencyHistogram, NodeStatus};
use crate::context::{DEFAULT_ID, NodeContext, StoreId, now};
use crate::diagnostics::counters::{Throttle, quantiles};
use crate::error::FatalError;
use crate::protocol_events::ProtocolEvent;

pub(crate) use self::key_spill::{Hold, KeySpill, RETRY_COUNT_MAX, RETRY_PAUSE};
pub(crate) use self::loading::Loading;
pub(crate) use self::quota::{Quota, WriteRefusal};
pub(crate) use self::read::{PendingRead, payload};
pub(crate) use self::segment_scan::LiveValue;
pub(crate) use self::stores::{Stores, new_store};

mod checkpoint;
mod damage;
mod eviction_state;
mod key_spill;
mod loading;
mod quota;
mod range_budget;
mod read;
mod segment_scan;
mod stores;
mod uncommitted;

/// Interval at which `drive_engine` ticks an idle engine.
const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// Total size of the unapplied entries of all groups, in bytes.
pub(crate) type UnappliedBytes = Rc<Cell<u64>>;

/// The log, the in-memory stores, and the tasks that wait for the disk.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Storage {
    context: Rc<NodeContext>,
    engine: RefCell<Engine>,
    stores: Stores,
    /// The shards whose keys are not in `stores` yet.
    loading: Loading,
    damage: Damage,
    unapplied_bytes: UnappliedBytes,
    uncommitted: RefCell<Uncommitted>,
    durable_waiters: RefCell<Vec<(Sequence, oneshot::Sender<()>)>>,
    /// When the disk last completed a flush.
    last_flush: Cell<Micros>,
    /// When the disk last completed a read.
    last_read: Cell<Micros>,
    /// Reads in flight, each with its start time.
    pending_reads: RefCell<BTreeMap<ReadTicket, (ReadSender, Micros)>>,
    scans: RefCell<BTreeMap<ScanTicket, oneshot::Sender<Piece>>>,
    checkpoint: CheckpointFlags,
    /// Signalled when the engine has closed the log.
    closed: RefCell<Option<oneshot::Sender<()>>>,
    /// Rate limit for log messages about unreadable records; a failed disk has millions of them.
    read_errors: Throttle,
    /// Read latency, including the time in the queue.
    device_read_us: RefCell<Histogram>,
    /// The same, in the buckets that are exported.
    read_latency: RefCell<LatencyHistogram>,
}

impl Storage {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        engine: Engine,
        store: Store,
        loading: Loading,
    ) -> Rc<Storage> {
        Rc::new(Storage {
            context: Rc::clone(context),
            engine: RefCell::new(engine),
            stores: Stores::new(store),
            loading,
            damage: Damage::default(),
            unapplied_bytes: UnappliedBytes::default(),
            uncommitted: RefCell::default(),
            durable_waiters: RefCell::default(),
            last_flush: Cell::default(),
            last_read: Cell::default(),
            pending_reads: RefCell::default(),
            scans: RefCell::default(),
            checkpoint: CheckpointFlags::default(),
            closed: RefCell::default(),
            read_errors: Throttle::default(),
            device_read_us: RefCell::default(),
            read_latency: RefCell::default(),
        })
    }

    /// Appends a record to the log. Terminates the process on failure, because the node could no
    /// longer provide the durability that consensus relies on.
    pub(crate) fn append(&self, record: &Record<'_>) -> (Sequence, evenkeel_engine::Location) {
        match self.engine_mut().append(record) {
            Ok((sequence, location)) => {
                self.uncommitted.borrow_mut().note(record, location.size);
                if record.kind == RecordKind::Entry {
                    let Record { stream: group, position: index, commit, .. } = *record;
                    ProtocolEvent::EntryAppended { group, index, commit }.emit();
                }
                (sequence, location)
            }
            Err(error) => runtime::process::fail_with(FatalError::Append(error)),
        }
    }

    /// Waits until the log is durable up to `sequence`.
    pub(crate) async fn wait_durable(&self, sequence: Sequence) {
        if sequence <= self.engine().durable() {
            return;
        }
        let (sender, receiver) = oneshot::channel();
        self.durable_waiters.borrow_mut().push((sequence, sender));
        let _ended = receiver.await;
    }

    /// Returns whether the index refers to any data in `segment`.
    pub(crate) fn holds_live_bytes(&self, segment: u32) -> bool {
        self.all_stores().live_in(segment).is_some()
    }

    /// Returns the live bytes of the keyspaces that evict to make room.
    pub(crate) fn cached_bytes(&self) -> u64 {
        let caches = self.stores.ids().filter(|id| self.context.evicts(id.keyspace));
        caches.map(|id| self.stores.get(id).live_total().bytes).sum()
    }

    /// Returns whether the write backlog is so large that optional appends must wait. Otherwise the
    /// engine could refuse a mandatory append, which terminates the process, use up its reserve,
    /// or outgrow the memory limit.
    pub(crate) fn is_backlogged(&self) -> bool {
        let engine = self.engine();
        let pending_bytes = engine.pending_bytes();
        let is_too_large =
            || PENDING_SIZE_MAX / 2 < pending_bytes || self.context.work_memory().free_bytes() == 0;
        2 * GROUP_SIZE_MAX < pending_bytes && is_too_large() || engine.is_reserve_short()
    }

    pub(crate) fn engine(&self) -> Ref<'_, Engine> {
        self.engine.borrow()
    }

    pub(crate) fn engine_mut(&self) -> RefMut<'_, Engine> {
        self.engine.borrow_mut()
    }

    /// Returns the store of `default`.
    pub(crate) fn store(&self) -> Ref<'_, Store> {
        self.stores.get(DEFAULT_ID)
    }

    #[cfg(test)]
    pub(crate) fn store_mut(&self) -> RefMut<'_, Store> {
        self.stores.get_mut(DEFAULT_ID)
    }

    /// Returns the store that holds the keys of a group.
    pub(crate) fn store_of(&self, group: u32) -> Ref<'_, Store> {
        self.stores.get(self.stores.id_of(group))
    }

    pub(crate) fn store_of_mut(&self, group: u32) -> RefMut<'_, Store> {
        self.stores.get_mut(self.stores.id_of(group))
    }

    /// Adds the store of a keyspace or of one of its ranges.
    pub(crate) fn add_store(&self, entry: &KeyspaceEntry, id: StoreId, mut store: Store) {
        if entry.is_ordered {
            store.build_ordered_index();
        }
        self.stores.insert(id, store);
    }

    /// Gives each store the current settings of its keyspace.
    pub(crate) fn apply_settings(&self) {
        for id in self.stores.ids() {
            let mut settings = self.context.settings().of(id.keyspace);
            // Any value may leave memory, whichever keys the policy spares.
            let eviction = settings.eviction.eviction();
            settings.eviction = eviction.into();
            let spares_read_keys = settings.evicts_from_log() && eviction != Eviction::Fifo;
            self.stores.get_mut(id).track_reads(spares_read_keys);
            match id.range {
                None => self.context.settings().apply(&settings, &mut self.stores.get_mut(id)),
                // `share_range_budgets` divides the budget.
                Some(_) => self.stores.get_mut(id).set_eviction_policy(settings.eviction),
            }
        }
    }

    pub(crate) fn stores(&self) -> &Stores {
        &self.stores
    }

    /// Returns all stores, for totals. None of them may be borrowed mutably.
    pub(crate) fn all_stores(&self) -> &dyn StoreSet {
        &self.stores
    }

    pub(crate) fn loading(&self) -> &Loading {
        &self.loading
    }

    pub(crate) fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Returns the total size of the unapplied entries of all groups, in bytes.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.unapplied_bytes.get()
    }

    /// Returns the total size of the entries that a restart would append again, in bytes.
    pub(crate) fn uncommitted_bytes(&self) -> u64 {
        self.uncommitted.borrow().bytes().max(self.unapplied_bytes())
    }

    /// Notes that a checkpoint supersedes the entries that a group has appended so far.
    pub(crate) fn clear_uncommitted(&self, group: u32) {
        self.uncommitted.borrow_mut().clear(group);
    }

    /// Returns the counter behind `unapplied_bytes`, which each group keeps up to date.
    pub(crate) fn unapplied_counter(&self) -> UnappliedBytes {
        Rc::clone(&self.unapplied_bytes)
    }

    /// Returns when the disk last completed a flush.
    pub(crate) fn last_flush(&self) -> Micros {
        self.last_flush.get()
    }

    /// Returns when the disk last completed a flush or a read.
    pub(crate) fn last_completion(&self) -> Micros {
        self.last_flush.get().max(self.last_read.get())
    }

    /// Handles one engine event. For a flush, calls `on_durable` before waking the tasks that wait
    /// for it. Returns `false` once the log is closed.
    pub(crate) fn complete(&self, event: Event, on_durable: impl FnOnce(Sequence)) -> bool {
        match event {
            Event::Durable(sequence) => {
                self.last_flush.set(now());
                on_durable(sequence);
                self.wake_durable(sequence);
            }
            Event::Scanned { ticket, piece } => {
                if let Some(sender) = self.scans.borrow_mut().remove(&ticket) {
                    let _gone = sender.send(piece);
                }
            }
            Event::Housekeeping => (),
            Event::Closed => {
                if let Some(sender) = self.closed.borrow_mut().take() {
                    let _gone = sender.send(());
                }
                return false;
            }
            Event::Read { ticket, result } => {
                if let Some(ReadSender::Payload(sender)) =
                    self.end_read(ticket, result.as_ref().err())
                {
                    let _gone = sender.send(result);
                }
            }
            Event::Located { ticket, result } => {
                if let Some(ReadSender::Record(sender)) =
                    self.end_read(ticket, result.as_ref().err())
                {
                    let _gone = sender.send(result);
                }
            }
        }

        true
    }

    /// Drives the engine before the node's tasks run. No consensus group learns of the flushes.
    pub(crate) async fn drive_engine(&self) {
        let mut events = Vec::new();
        loop {
            let polled =
                std::future::poll_fn(|context| self.engine_mut().poll(context, &mut events));
            match runtime::timeout(TICK_INTERVAL, polled).await {
                Ok(Ok(())) => (),
                Ok(Err(error)) => runtime::process::fail_with(FatalError::Disk(error)),
                Err(_) => self.engine_mut().tick(),
            }
            for event in events.drain(..) {
                self.complete(event, |_| ());
            }
        }
    }

    /// Begins to close the log. The receiver completes when everything appended is durable.
    pub(crate) fn close(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *self.closed.borrow_mut() = Some(sender);
        self.context.begin_close();
        self.engine_mut().begin_close();
        receiver
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let engine = self.engine().status();
        status.shards_loading = self.loading.count();
        status.log_bytes = engine.segment_bytes;
        status.log_segments = engine.segments;
        status.log_segments_free = engine.segments_free;
        status.log_live_bytes = self.live_log_bytes();
        status.log_room_bytes = engine.room_bytes;
        status.checkpoints = engine.checkpoints;
        status.flushes = engine.flushes;
        status.device_reads = engine.device_reads;
        status.device_read_us = quantiles(&self.device_read_us.borrow());
        status.log_payload_bytes = engine.payload_bytes;
        status.log_stored_bytes = engine.stored_bytes;
        status.log_compressed = engine.compressed;
        status.log_incompressible = engine.incompressible;
        status.log_encryption_key = engine.key.map(|key| key.to_string()).unwrap_or_default();
        status.disk_backend = engine.disk.to_string();
    }

    pub(crate) fn live_log_bytes(&self) -> u64 {
        self.all_stores().live_total().bytes
    }

    pub(crate) fn read_latency(&self) -> LatencyHistogram {
        self.read_latency.borrow().clone()
    }

    fn wake_durable(&self, sequence: Sequence) {
        let mut waiters = self.durable_waiters.borrow_mut();
        for (_, sender) in waiters.extract_if(.., |(upto, _)| *upto <= sequence) {
            let _gone = sender.send(());
        }
    }
}

/// Wraps an encoded `MetaRecord` of a group in a log record.
pub(crate) fn to_log_record(group: u32, commit: LogIndex, payload: &[u8]) -> Record<'_> {
    Record {
        kind: RecordKind::State,
        stream: group,
        position: 0,
        stamp: [0, 0],
        commit: commit.0,
        payload,
    }
}
