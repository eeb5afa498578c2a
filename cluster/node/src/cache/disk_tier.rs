//! The keyspace `cache` beyond its memory: what has to go may overflow to this node's SSD, and is read back
//! from there when somebody asks.
//!
//! Memory has the last word: what it has of a key is never older than what the SSD has.
//!
//! **Invariant.** Before anybody can see another value of a key, or hear that it is gone, the SSD has
//! forgotten the key, on record. So a command that changes keys first sees to it that none of them is there
//! (`settle`), and then runs in one go, as if memory were all there is. Commands on other keys, which is
//! most of them, do not notice.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::flash::{
    Candidate, Event, Flash, Found, KeyFilter, KeyHash, PART_COUNT, Position, ReadTicket, Status,
};
use evenkeel_engine::store::Evicted;
use evenkeel_runtime as runtime;
use tokio::sync::oneshot;

use self::dirty::Changed;
use self::fetched::Changes;
use crate::diagnostics::bugs::{Bug, planted};
use crate::pipeline::PipelineOrder;
use crate::state_machine::is_over;

pub(super) mod access;
mod dirty;
mod execute;
pub(super) mod fetched;
mod prepare;

/// What an earlier process has left is sifted in steps of so many parts.
const SIFTED_PARTS: u16 = 16;

/// How long a stopping node waits for the disk.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// What there is of an SSD.
#[derive(Default)]
enum Stage {
    #[default]
    Absent,
    /// What an earlier process has left is being read; these keys have changed since.
    Loading(Changed),
    There(Box<Flash>),
}

/// See the module's text.
#[derive(Default)]
pub(crate) struct DiskTier {
    stage: RefCell<Stage>,
    /// Whether the stage is another one than `Absent`: what every command asks.
    is_there: Cell<bool>,
    /// Commands that wait for the disk: others of their connections must not overtake them.
    awaited: Cell<u32>,
    /// What runs now changes these keys, and has not come to all of them yet.
    changing: RefCell<BTreeSet<KeyHash>>,
    /// For commands that wait: what they know may not be true any more.
    changes: Rc<Changes>,
    reads: RefCell<BTreeMap<ReadTicket, oneshot::Sender<Option<Found>>>>,
    notes: RefCell<Vec<(u64, oneshot::Sender<()>)>>,
}

impl DiskTier {
    /// Whether a key may be on the SSD.
    #[inline]
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.is_there.get() && self.position(key).is_some()
    }

    pub(crate) fn position(&self, key: &[u8]) -> Option<Position> {
        match &*self.stage.borrow() {
            Stage::There(flash) => flash.position(key),
            Stage::Absent | Stage::Loading(_) => None,
        }
    }

    /// Whether a read of this connection must wait for an earlier command.
    #[inline]
    pub(crate) fn holds_up_read(&self, order: &PipelineOrder) -> bool {
        self.awaited.get() != 0 && !order.is_idle() && !(order.reads_may_run() && overtakes())
    }

    /// Whether a change to a key must wait, for an earlier command of its connection or for the SSD.
    #[inline]
    pub(crate) fn holds_up_write(&self, key: &[u8], order: &PipelineOrder) -> bool {
        if !self.is_there.get() {
            return false;
        }
        self.will_change(key);
        self.awaited.get() != 0 && !order.is_idle() || self.position(key).is_some()
    }

    /// A key is about to change: what an earlier process has left of it does not count.
    fn will_change(&self, key: &[u8]) {
        if let Stage::Loading(changed) = &mut *self.stage.borrow_mut() {
            changed.add(key);
        }
    }

    /// A key has another value from now on, or none.
    #[inline]
    pub(crate) fn has_changed(&self, key: &[u8]) {
        self.changes.note(key);
    }

    /// Nothing is left of the keyspace.
    pub(crate) fn was_emptied(&self) {
        self.changes.note_all();
    }

    /// Memory has no room for a key.
    pub(crate) fn admit(&self, evicted: &Evicted<'_>) {
        let Evicted { key, value, expires_at_ms, was_read } = *evicted;
        if is_past(expires_at_ms) {
            return; // Somebody may have heard so, and must not see it again if the clock goes back.
        }
        let changing = self.changing.borrow();
        if !changing.is_empty() && changing.contains(&KeyHash::of(key)) {
            return; // It may have another value in a moment, and nobody would have this one forgotten.
        }
        if let Stage::There(flash) = &mut *self.stage.borrow_mut() {
            flash.admit(&Candidate { key, value, expires_at_ms, was_read });
        }
    }

    /// Runs what changes these keys one after the other. What it does first may need the memory of those that
    /// come later.
    pub(crate) fn while_changing<T>(
        &self,
        keys: impl FnOnce() -> BTreeSet<KeyHash>,
        run: impl FnOnce() -> T,
    ) -> T {
        // A transaction has named the keys of all its commands.
        if !self.is_there.get() || !self.changing.borrow().is_empty() {
            return run();
        }
        self.changing.replace(keys());
        let result = run();
        self.changing.take();
        result
    }

    /// There will be an SSD, as soon as it is known what is on it.
    pub(crate) fn expect(&self) {
        *self.stage.borrow_mut() = Stage::Loading(Changed::default());
        self.is_there.set(true);
    }

    /// Has what is not true any more forgotten. Nobody else could take the ring yet, so nothing has to be waited for.
    async fn begin(&self, mut flash: Flash) {
        while let Some(crowd) = self.changed_crowd() {
            for part in 0..PART_COUNT {
                flash.invalidate_matching(part, &crowd);
                if part.is_multiple_of(SIFTED_PARTS) {
                    runtime::yield_now().await;
                    // What others have changed meanwhile is few: it need not become another crowd.
                    let _at_once = flash.invalidate_hashed(self.last_changed().into_iter());
                }
            }
        }
        let stage = &mut *self.stage.borrow_mut();
        if let Stage::Loading(changed) = stage {
            if changed.are_all {
                flash.pause();
                let _at_once = flash.clear();
                flash.resume();
            }
            let _at_once = flash.invalidate_hashed(changed.last.iter().copied());
            *stage = Stage::There(Box::new(flash));
        } // Else the node has stopped meanwhile.
    }

    fn last_changed(&self) -> BTreeSet<KeyHash> {
        match &mut *self.stage.borrow_mut() {
            Stage::Loading(changed) => std::mem::take(&mut changed.last),
            Stage::Absent | Stage::There(_) => BTreeSet::new(),
        }
    }

    fn changed_crowd(&self) -> Option<KeyFilter> {
        match &mut *self.stage.borrow_mut() {
            Stage::Loading(changed) => changed.crowd.take(),
            Stage::Absent | Stage::There(_) => None,
        }
    }

    pub(crate) fn tick(&self, now_us: u64) {
        if let Stage::There(flash) = &mut *self.stage.borrow_mut() {
            flash.tick(now_us);
        }
    }

    /// `None`: there is no SSD for this keyspace.
    pub(crate) fn status(&self) -> Option<Status> {
        match &*self.stage.borrow() {
            Stage::Absent => None,
            Stage::Loading(_) => Some(Status::default()),
            Stage::There(flash) => Some(flash.status()),
        }
    }

    fn with<T>(&self, ask: impl FnOnce(&mut Flash) -> T) -> Option<T> {
        match &mut *self.stage.borrow_mut() {
            Stage::There(flash) => Some(ask(flash)),
            Stage::Absent | Stage::Loading(_) => None,
        }
    }

    /// Asks for a value.
    fn read(&self, key: &[u8]) -> Option<oneshot::Receiver<Option<Found>>> {
        let ticket = self.with(|flash| flash.read(key))??;
        let (sender, receiver) = oneshot::channel();
        self.reads.borrow_mut().insert(ticket, sender);
        Some(receiver)
    }

    async fn noted(&self, number: u64) {
        let is_noted = self.with(|flash| flash.is_invalidated(number)).unwrap_or(true);
        if !is_noted {
            let (sender, receiver) = oneshot::channel();
            self.notes.borrow_mut().push((number, sender));
            let _ended = receiver.await;
        }
    }

    fn tell(&self, event: Event) {
        match event {
            Event::Read { ticket, found } => {
                if let Some(sender) = self.reads.borrow_mut().remove(&ticket) {
                    let _gone = sender.send(found);
                }
            }
            Event::Noted(upto) => {
                let mut notes = self.notes.borrow_mut();
                for (_, sender) in notes.extract_if(.., |(number, _)| *number <= upto) {
                    let _gone = sender.send(());
                }
            }
        }
    }

    /// Writes and flushes what there is.
    pub(crate) async fn close(&self) {
        self.is_there.set(false);
        if let Stage::There(flash) = self.stage.take() {
            let mut closing = Box::pin(flash.close());
            if runtime::timeout(CLOSE_MAX, closing.as_mut()).await.is_err() {
                // A disk that is dropped waits for what it is doing, and this one hangs. The process ends soon.
                std::mem::forget(closing);
            }
        }
    }
}

fn overtakes() -> bool {
    planted(Bug::CachedReadOvertakes)
}

/// Most keys never expire: for them nobody asks for the time.
fn is_past(expires_at_ms: u64) -> bool {
    expires_at_ms != 0 && is_over(expires_at_ms, runtime::clock::wall_ms())
}
