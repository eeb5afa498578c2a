//! Handing shards out to a client that makes a backup of them, while everybody else works on.
//!
//! ```text
//! asked node                       the shard's leader, from then on the holder
//!   begin(shard)   ── errand ───▶  has its lease or a quorum confirm it, takes a cut and a pin
//!   next(token, 0) ── straight ─▶  a part of the cut, made when it is asked for
//!   next(token, 1) ── to it ────▶  …
//!   end(token)     ─────────────▶  gives both back
//! ```
//!
//! The client asks for each part when it has the one before, so a slow one holds up nobody and nothing
//! piles up. The holder goes on when it leads no more: what it holds is what the shard was at that slot.
//! It keeps one part, so that asking for the same one again does no harm.
//!
//! **Invariant.** Every write that was acknowledged before `begin` was asked is in what the holder hands
//! out, and nothing that was written behind the cut's slot is. What cannot be kept up (the client is
//! silent, the disk is short of what the pin holds back, too much changes) is given up as a whole, and
//! the client hears `NOSNAPSHOT`.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::error::RequestError;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::{Pin, limits};
use evenkeel_runtime as runtime;
use evenkeel_wire::backup::{BODY_SIZE_MAX, ENTRY_OVERHEAD, Entry, PART_SIZE, PartBuilder};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::api::NodeStatus;
use crate::command::{Task, Unserved};
use crate::context::{NodeContext, now};
use crate::diagnostics::bugs::{Bug, planted};
use crate::replication::{Attempt, Groups, Leader, ValueFetcher};
use crate::state_machine::{SnapshotView, ViewEntry, is_over};
use crate::storage::{Quota, Storage};

/// So many snapshots one replica hands out at a time.
const BACKUP_COUNT_MAX: usize = 4;

/// A client that asks for nothing for so long has gone.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How often it is looked whether one has gone, and whether the disk is short of room.
const PAUSE: Duration = Duration::from_millis(100);

/// What may be noted, in bytes, of keys that change while a snapshot of their shard is under way.
const NOTE_BYTES_MAX: usize = 128 * 1024 * 1024;

const _: () = {
    assert!(limits::KEY_SIZE_MAX + limits::VALUE_SIZE_MAX + ENTRY_OVERHEAD + 8 <= BODY_SIZE_MAX);
};

/// Serves shard snapshots to clients that take a backup.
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
pub(crate) struct Backup {
    group: u32,
    view: Rc<SnapshotView>,
    pin: Cell<Option<Pin>>,
    position: LogIndex,
    taken_ms: u64,
    asked_us: Cell<u64>,
    making: RefCell<Making>,
}

/// The part that was made last, and the next one.
#[derive(Default)]
struct Making {
    made_count: u64,
    last: Option<Reply>,
    /// Who waits for the next one; nobody: it is not being made.
    waiting: Vec<oneshot::Sender<Reply>>,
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

    /// The leader's part of `begin`. `confirmed`: a quorum has just confirmed it.
    pub(crate) fn begin_backup(
        self: &Rc<Self>,
        number: u32,
        id: u64,
        confirmed: bool,
    ) -> Attempt<LogIndex> {
        let group = &mut *self.groups.get_mut(number);
        if !group.is_leader() {
            return Attempt::Unserved(Unserved::Leader(group.leader()));
        }
        let known = self.backups.borrow().get(&id).cloned();
        if let Some(backup) = known {
            return Attempt::Answered(self.introduced(&backup)); // The answer was lost.
        }
        if BACKUP_COUNT_MAX <= self.backups.borrow().len() {
            return Attempt::Answered(ErrorKind::Busy.reply(format_args!(
                "{BACKUP_COUNT_MAX} snapshots are being fetched from this node, which is all it \
                 hands out at a time: try again later"
            )));
        }
        if !self.quota.has_space_for_put() {
            return Attempt::Answered(ErrorKind::Busy.reply("the disk of the node that leads this shard is short of room, which a snapshot would \
                 hold back: try again later"));
        }
        let leads = confirmed || group.lease_holds(now()) || planted(Bug::BackupUnconfirmed);
        if !leads {
            return self.leader.confirm(group);
        }
        if !confirmed {
            self.leader.observe_lease(group);
        }
        // Before the cut: what it refers to must stay.
        let pin = match planted(Bug::BackupNotPinned) {
            true => None,
            false => Some(self.storage.engine_mut().pin()),
        };
        let view = group.open_view(self.context.slots_of(number), NOTE_BYTES_MAX);
        let backup = Rc::new(Backup {
            group: group.number(),
            view,
            pin: Cell::new(pin),
            position: group.machine().applied,
            taken_ms: group.time_ms(),
            asked_us: Cell::new(runtime::clock::monotonic_us()),
            making: RefCell::default(),
        });
        self.backups.borrow_mut().insert(id, Rc::clone(&backup));
        drop(runtime::spawn(Rc::clone(self).watch_backup(id)));
        Attempt::Answered(self.introduced(&backup))
    }

    fn introduced(&self, backup: &Backup) -> Reply {
        let numbers = [self.context.replica().0, backup.position.0, backup.taken_ms];
        Reply::Array(numbers.map(|number| Reply::Integer(number as i64)).to_vec())
    }

    /// What only the holder can do, whoever leads. `None`: something else was asked for.
    pub(crate) fn attempt_backup(self: &Rc<Self>, task: &Task) -> Option<Attempt<LogIndex>> {
        match *task {
            Task::BackupNext { id, index } => Some(match self.part_of_backup(id, index) {
                Ok(attempt) => attempt,
                Err(refusal) => Attempt::Answered(refusal.into()),
            }),
            Task::BackupEnd { id } => {
                self.give_up_backup(id);
                Some(Attempt::Answered(Reply::OK))
            }
            _ => None,
        }
    }

    fn part_of_backup(
        self: &Rc<Self>,
        id: u64,
        index: u64,
    ) -> Result<Attempt<LogIndex>, RequestError> {
        let backup = self.backups.borrow().get(&id).cloned();
        let backup = backup.ok_or_else(|| {
            gone(
                "it is not held any more: nobody asked for its parts for too long, the shard changed \
                 too much, or the disk was short of room",
            )
        })?;
        backup.asked_us.set(runtime::clock::monotonic_us());
        let mut making = backup.making.borrow_mut();
        if index + 1 == making.made_count
            && let Some(last) = &making.last
        {
            return Ok(Attempt::Answered(last.clone()));
        }
        if index != making.made_count {
            let due = making.made_count;
            return Err(gone(&format!("part {index} was asked for, and part {due} is due")));
        }
        let (sender, receiver) = oneshot::channel();
        making.waiting.push(sender);
        if making.waiting.len() == 1 {
            let (this, backup) = (Rc::clone(self), Rc::clone(&backup));
            drop(runtime::spawn(async move { this.make_part(id, &backup).await }));
        }
        Ok(Attempt::Part(receiver))
    }

    /// Makes the next part, for everybody who waits for it.
    async fn make_part(&self, id: u64, backup: &Backup) {
        let reply = match self.next_part(backup).await {
            Ok(reply) => reply,
            Err(reason) => {
                self.give_up_backup(id);
                reason.into()
            }
        };
        let mut making = backup.making.borrow_mut();
        making.made_count += 1;
        making.last = Some(reply.clone());
        for waiting in making.waiting.drain(..) {
            let _gone = waiting.send(reply.clone());
        }
    }

    async fn next_part(&self, backup: &Backup) -> Result<Reply, RequestError> {
        let mut part = PartBuilder::new(backup.group - 1);
        while part.count() == 0 {
            let Some(view_entry) = self.fetcher.next_view_keys(&backup.view, PART_SIZE).await
            else {
                return Err(gone("the shard has changed too much since it was begun"));
            };
            if view_entry.is_empty() && backup.view.is_over() {
                return Ok(Reply::Null);
            }
            let take = |view_entry: &ViewEntry, value: &[u8]| {
                if !is_over(view_entry.expires_at_ms, backup.taken_ms) {
                    let ViewEntry { key, expires_at_ms, .. } = view_entry;
                    part.push(&Entry { key, value, expires_at_ms: *expires_at_ms });
                }
            };
            if let Err(key) = self.fetcher.read_view_values(view_entry, take).await {
                if backup.view.is_broken() || self.context.is_closing() {
                    // It was given up meanwhile, and its pin with it: nothing is known of the value.
                    return Err(gone("it is not held any more"));
                }
                let _moved_on = self.fetcher.damaged(&key);
                let key = key.escape_ascii();
                return Err(gone(&format!(
                    "the value of `{key}` is damaged on the disk of the node that holds it (if that stays so, write it anew, or delete it)"
                )));
            }
            runtime::yield_now().await;
        }
        Ok(Reply::Bulk(part.finish()))
    }

    /// Waits until a snapshot is given up, or has to be.
    async fn watch_backup(self: Rc<Self>, id: u64) {
        loop {
            runtime::sleep(PAUSE).await;
            let Some(backup) = self.backups.borrow().get(&id).cloned() else { return };
            let silent_us = runtime::clock::monotonic_us().saturating_sub(backup.asked_us.get());
            let is_silent =
                SILENCE_MAX.as_micros() as u64 <= silent_us && !planted(Bug::BackupHeldForEver);
            if is_silent
                || backup.view.is_broken()
                || self.quota.is_pressed_by_pins()
                || self.context.is_closing()
            {
                let shard = backup.group - 1;
                tracing::info!(shard, is_silent, "a snapshot for a backup was given up");
                self.give_up_backup(id);
            }
        }
    }

    fn give_up_backup(&self, id: u64) {
        let backup = self.backups.borrow_mut().remove(&id);
        if let Some(backup) = backup {
            backup.view.invalidate();
            if let Some(pin) = backup.pin.take() {
                self.storage.engine_mut().unpin(pin);
            }
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_held = self.backups.borrow().len();
    }
}

/// What the client hears when it has to begin again.
pub(crate) fn gone(why: &str) -> RequestError {
    ErrorKind::SnapshotGone.error(format_args!("{why}: begin again"))
}
