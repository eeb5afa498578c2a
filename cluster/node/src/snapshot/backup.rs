//! Serves shard snapshots to backup clients without blocking other requests.
//!
//! ```text
//! client's node                     holder (the shard's leader at `begin`)
//!   begin(shard)   ── routed ────▶  checks its lease or a quorum, pins the log, opens a view
//!   next(token, 0) ── direct ────▶  builds a part on demand
//!   next(token, 1) ── direct ────▶  …
//!   end(token)     ── direct ────▶  releases the view and the pin
//! ```
//!
//! The client requests each part after it has received the previous one, so a slow client needs no
//! buffering. The holder keeps the last part, which makes a repeated request safe. It continues
//! after it loses leadership, because the snapshot is of a fixed log index.
//!
//! **Invariant.** A snapshot contains every write that was acknowledged before `begin` was sent,
//! and no write after its log index. If the client is idle, the pin holds space that the log needs,
//! or too many keys change, the whole snapshot is dropped and the client gets `NOSNAPSHOT`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::{Pin, ValueType, limits};
use evenkeel_runtime as runtime;
use evenkeel_runtime::memory::scaled;
use evenkeel_wire::backup::{BODY_SIZE_MAX, ENTRY_OVERHEAD, Entry, PART_SIZE, PartBuilder};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::api::NodeStatus;
use crate::context::{NodeContext, now, shard_of};
use crate::encoding::bounds::Bounds;
use crate::replication::{Attempt, Groups, Leader, ValueFetcher};
use crate::state_machine::{Moment, SnapshotView, TimeMapping, ViewEntry, is_expired};
use crate::storage::{Quota, Storage};
use crate::task::{Task, Unserved};
use crate::types::collection::{without_compact, without_indexes};

/// Maximum number of sets of snapshots that are open on one node.
const BACKUP_COUNT_MAX: usize = 4;

/// A snapshot is dropped if its client requests nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often to check for an idle client and for low disk space.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum memory that a set may use for the old state of keys that change before they are read.
const COPY_ON_WRITE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// A part takes this many changed keys before others.
const EARLY_KEY_COUNT: usize = 4096;

const _: () = {
    assert!(limits::KEY_SIZE_MAX + limits::VALUE_SIZE_MAX + ENTRY_OVERHEAD + 8 <= BODY_SIZE_MAX);
};

/// Marks the id of a snapshot that belongs to a set. The ids of a set differ only in `MEMBER_BITS`.
const IN_SET: u64 = 1 << 63;
const MEMBER_BITS: u64 = 0xffff;

/// Returns the ids for a new set. Its snapshots count as one, a request for any of them keeps all open,
/// and ending the last id ends all.
pub(crate) fn new_set() -> RangeInclusive<u64> {
    set_of(runtime::random_u64() | IN_SET)
}

/// Returns the ids of a snapshot's set, which may be only its own.
pub(crate) fn set_of(id: u64) -> RangeInclusive<u64> {
    if id & IN_SET == 0 { id..=id } else { id & !MEMBER_BITS..=id | MEMBER_BITS }
}

/// Serves shard snapshots to clients that take a backup.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Backups {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    fetcher: Rc<ValueFetcher>,
    /// Open snapshots, by id.
    backups: RefCell<BTreeMap<u64, Rc<Backup>>>,
}

/// A snapshot that a client fetches from this replica.
struct Backup {
    group: u32,
    view: Rc<SnapshotView>,
    pin: Cell<Option<Pin>>,
    /// The applied index at which the snapshot was taken.
    log_index: LogIndex,
    /// The bounds at that index, if the shard is a key range.
    bounds: Option<Bounds>,
    /// The group's time when it was taken. Keys that had expired by then are left out.
    taken_ms: u64,
    /// A backup holds wall times, so that it can be restored into any cluster.
    time_mapping: TimeMapping,
    last_request_us: Cell<u64>,
    parts: RefCell<PartState>,
}

/// The last part of a backup, and the requests for the next one.
#[derive(Default)]
struct PartState {
    built_count: u64,
    last: Option<Reply>,
    /// The entries that were read from the view, but are in no reply yet.
    unsent: Vec<PartBuilder>,
    /// Requests that wait for the next part. It is being built if there are any.
    waiting: Vec<oneshot::Sender<Reply>>,
}

impl Backup {
    fn shard(&self) -> u32 {
        shard_of(self.group).map_or(0, |id| id.shard.into())
    }
}

impl Backups {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<Backups> {
        Rc::new(Backups {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            fetcher: Rc::clone(fetcher),
            backups: RefCell::default(),
        })
    }

    /// Opens a snapshot on the leader. `confirmed` means that a quorum has just confirmed the
    /// leader.
    pub(crate) fn begin_backup(
        self: &Rc<Self>,
        number: u32,
        id: u64,
        confirmed: bool,
    ) -> Attempt<LogIndex> {
        let group = &mut *self.groups.get_mut(number);
        if !group.is_leader() {
            return Attempt::Unserved(Unserved::NotLeader(group.leader()));
        }

        let existing = self.backups.borrow().get(&id).cloned();
        if let Some(backup) = existing {
            return Attempt::Answered(self.begin_reply(&backup)); // A retry: the reply was lost.
        }

        let sets = BTreeSet::from_iter(self.backups.borrow().keys().map(|id| *set_of(*id).end()));
        let is_new_set = !sets.contains(set_of(id).end());
        if is_new_set && BACKUP_COUNT_MAX <= sets.len() {
            return Attempt::Answered(ErrorKind::Busy.reply(format_args!(
                "this node is already serving its maximum of {BACKUP_COUNT_MAX} snapshots: try \
                 again later"
            )));
        }
        if !self.quota.has_space_for_put() {
            return Attempt::Answered(ErrorKind::Busy.reply(
                "the shard's leader is low on disk space, and a snapshot would keep it from \
                 freeing more: try again later",
            ));
        }

        if let Some(wait) = group.wait_for_intents() {
            return Attempt::AwaitingBarrier(wait);
        }
        let leads =
            confirmed || group.lease_holds(now()) || PlantedBug::BackupUnconfirmed.is_planted();
        if !leads {
            return self.leader.confirm(group);
        }
        if !confirmed {
            self.leader.observe_lease(group);
        }

        // Pin before opening the view, so that every value it refers to stays in the log.
        let pin = match PlantedBug::BackupNotPinned.is_planted() {
            true => None,
            false => Some(self.storage.engine_mut().pin()),
        };
        let view = group.open_view(self.context.slots_of(number), scaled(COPY_ON_WRITE_BYTES_MAX));
        let taken_ms = group.time_ms();
        let backup = Rc::new(Backup {
            group: group.number(),
            view,
            pin: Cell::new(pin),
            bounds: group.bounds(&self.context),
            log_index: group.machine().applied,
            taken_ms,
            time_mapping: group.time_mapping(taken_ms, Moment::now()),
            last_request_us: Cell::new(runtime::clock::monotonic_us()),
            parts: RefCell::default(),
        });

        self.backups.borrow_mut().insert(id, Rc::clone(&backup));
        if is_new_set {
            drop(runtime::spawn(Rc::clone(self).watch_set(id)));
        }
        Attempt::Answered(self.begin_reply(&backup))
    }

    /// Serves `Task::BackupNext` and `Task::BackupEnd`, whether or not this node is still the
    /// leader. Returns `None` for any other task.
    pub(crate) fn attempt_backup(self: &Rc<Self>, task: &Task) -> Option<Attempt<LogIndex>> {
        match *task {
            Task::BackupNext { id, index } => Some(match self.request_part(id, index) {
                Ok(attempt) => attempt,
                Err(refusal) => Attempt::Answered(refusal.into()),
            }),
            Task::BackupEnd { id } => {
                self.close_backup(id);
                Some(Attempt::Answered(Reply::OK))
            }
            _ => None,
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_held = self.backups.borrow().len();
    }

    /// Builds the reply to `Task::BackupBegin`: the holder, the log index, the time and any bounds.
    fn begin_reply(&self, backup: &Backup) -> Reply {
        let numbers = [self.context.replica().0, backup.log_index.0, backup.time_mapping.wall_ms()];
        let bounds = backup.bounds.iter().map(|bounds| Reply::bulk(bounds.encode()));
        Reply::Array(numbers.iter().map(|it| Reply::Integer(*it as i64)).chain(bounds).collect())
    }

    /// Lets a set of snapshots keep old values with a quarter of its memory. Drops it when its client is idle, a view
    /// is invalid, it holds memory or disk space that the node needs, or the node shuts down.
    async fn watch_set(self: Rc<Self>, id: u64) {
        loop {
            runtime::sleep(POLL_INTERVAL).await;
            let all = self.members(id);
            let Some(backup) = all.iter().max_by_key(|it| it.last_request_us.get()) else { return };
            let copied: usize = all.iter().map(|it| it.view.pre_image_bytes()).sum();
            let value_room = (scaled(COPY_ON_WRITE_BYTES_MAX) / 4).saturating_sub(copied);
            all.iter().for_each(|it| {
                it.view.keep_values(it.view.pre_image_bytes() + value_room / all.len())
            });

            let idle_us =
                runtime::clock::monotonic_us().saturating_sub(backup.last_request_us.get());
            let is_idle = IDLE_TIMEOUT.as_micros() as u64 <= idle_us
                && !PlantedBug::BackupHeldForEver.is_planted();
            if is_idle
                || all.iter().any(|it| it.view.is_invalidated())
                || scaled(COPY_ON_WRITE_BYTES_MAX) < copied
                || self.context.work_memory().must_stop(copied)
                || self.quota.is_pressed_by_pins()
                || self.context.is_closing()
            {
                tracing::info!(shard = backup.shard(), is_idle, "dropped a backup snapshot");
                self.close_backup(*set_of(id).end());
            }
        }
    }

    fn members(&self, id: u64) -> Vec<Rc<Backup>> {
        self.backups.borrow().range(set_of(id)).map(|(_, it)| Rc::clone(it)).collect()
    }

    fn close_backup(&self, id: u64) {
        let ids = if id == *set_of(id).end() { set_of(id) } else { id..=id };
        for (_, backup) in self.backups.borrow_mut().extract_if(ids, |_, _| true) {
            backup.view.invalidate();
            if let Some(pin) = backup.pin.take() {
                self.storage.engine_mut().unpin(pin);
            }
        }
    }

    /// Returns the last part again, or starts to build the next one. Fails for any other `index`.
    fn request_part(
        self: &Rc<Self>,
        id: u64,
        index: u64,
    ) -> Result<Attempt<LogIndex>, RequestError> {
        let now_us = runtime::clock::monotonic_us();
        self.members(id).iter().for_each(|it| it.last_request_us.set(now_us));
        let backup = self.backups.borrow().get(&id).cloned();
        let backup = backup.ok_or_else(|| {
            snapshot_gone(
                "the snapshot was dropped because the client was idle for too long, the shard \
                 changed too much, or disk space was low",
            )
        })?;
        let mut parts = backup.parts.borrow_mut();
        if parts.built_count.checked_sub(1) == Some(index)
            && let Some(last) = &parts.last
        {
            return Ok(Attempt::Answered(last.clone()));
        }
        if index != parts.built_count {
            let expected = parts.built_count;
            return Err(snapshot_gone(&format!(
                "part {index} was requested, but part {expected} is next"
            )));
        }
        let (sender, receiver) = oneshot::channel();
        parts.waiting.push(sender);
        if parts.waiting.len() == 1 {
            let this = Rc::clone(self);
            let backup = Rc::clone(&backup);
            drop(runtime::spawn(async move { this.build_part(id, &backup).await }));
        }
        Ok(Attempt::AwaitingDisk(receiver))
    }

    /// Builds the next part and sends it to all requests that wait for it.
    async fn build_part(&self, id: u64, backup: &Backup) {
        let reply = match self.next_part(backup).await {
            Ok(reply) => reply,
            Err(reason) => {
                self.close_backup(id);
                reason.into()
            }
        };
        let mut parts = backup.parts.borrow_mut();
        parts.built_count += 1;
        parts.last = Some(reply.clone());
        for waiting in parts.waiting.drain(..) {
            let _gone = waiting.send(reply.clone());
        }
    }

    /// Reads the next non-empty part from the view. Returns a null reply after the last part.
    async fn next_part(&self, backup: &Backup) -> Result<Reply, RequestError> {
        let mut parts = std::mem::take(&mut backup.parts.borrow_mut().unsent);
        while parts.is_empty() {
            backup.view.advance_pre_images(&self.storage.store_of(backup.group), EARLY_KEY_COUNT);
            let Some(entries) =
                self.fetcher.next_view_keys(backup.group, &backup.view, PART_SIZE).await
            else {
                return Err(snapshot_gone(
                    "the shard has changed too much since the snapshot began",
                ));
            };
            if entries.is_empty() && backup.view.is_finished() {
                return Ok(Reply::Null);
            }

            let take = |entry: &ViewEntry, value: &[u8]| {
                if !is_expired(entry.expires_at_ms, backup.taken_ms) {
                    let expires_at_ms = backup.time_mapping.to_wall(entry.expires_at_ms);
                    let saved = Entry { key: &entry.key, value, expires_at_ms };
                    append_to_parts(&mut parts, backup.shard(), &saved, entry.value_type);
                }
            };

            if let Err(key) = self.fetcher.read_view_values(backup.group, entries, take).await {
                if backup.view.is_invalidated() || self.context.is_closing() {
                    // The snapshot was dropped and its pin released, so the failed read does not
                    // imply corruption.
                    return Err(snapshot_gone("the snapshot was dropped"));
                }
                let _unserved = self.fetcher.transfer_after_corruption(backup.group);
                let key = key.escape_ascii();
                return Err(snapshot_gone(&format!(
                    "the value of `{key}` is damaged on the node that holds the snapshot (if this \
                     persists, overwrite or delete the key)"
                )));
            }
            runtime::yield_now().await;
        }

        let part = parts.remove(0);
        backup.parts.borrow_mut().unsent = parts;
        Ok(Reply::Bulk(part.finish()))
    }
}

/// Adds an entry to the last of a backup's parts, or to a new one. A collection is saved as trees without indexes,
/// so that the tools of earlier releases can restore it.
pub(crate) fn append_to_parts(
    parts: &mut Vec<PartBuilder>,
    shard: u32,
    entry: &Entry<'_>,
    value_type: ValueType,
) {
    let trees = without_compact(entry.value, value_type)
        .or_else(|| without_indexes(entry.value, value_type));
    let (value, value_type) =
        trees.as_ref().map_or((entry.value, value_type), |(value, of_trees)| (value, *of_trees));
    let last = parts.pop_if(|part| part.has_space(entry.key.len(), value.len()));
    let mut part = last.unwrap_or_else(|| PartBuilder::new(shard));
    part.push_typed(&Entry { value, ..*entry }, value_type.to_byte());
    parts.push(part);
}

/// Returns the `NOSNAPSHOT` error, which tells the client to restart the shard's backup.
pub(crate) fn snapshot_gone(reason: &str) -> RequestError {
    ErrorKind::SnapshotGone.error(format_args!("{reason}: start a new snapshot"))
}
