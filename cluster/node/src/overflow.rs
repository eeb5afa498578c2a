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
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::flash::{
    Candidate, Crowd, Event, Flash, Found, KeyHash, PART_COUNT, Position, ReadTicket, Status, Taken,
};
use evenkeel_engine::store::{Evicted, Store};
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, OwnedCommand, parse};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use self::changed::Changed;
use self::recalled::Changes;
pub(crate) use self::recalled::Recalled;
use self::wish::{Wish, wishes_of};
use crate::api::{Execution, Order};
use crate::bugs::{Bug, planted};
use crate::command;
use crate::node::Node;
use crate::order::{Entry, Kind, Slots};
use crate::views::is_over;

mod changed;
mod recalled;
mod settle;
pub(crate) mod wish;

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
pub(crate) struct Overflow {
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

impl Overflow {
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
    pub(crate) fn holds_up_read(&self, order: &Order) -> bool {
        self.awaited.get() != 0 && !order.is_free() && !(order.reads_may_run() && overtakes())
    }

    /// Whether a change to a key must wait, for an earlier command of its connection or for the SSD.
    #[inline]
    pub(crate) fn holds_up_write(&self, key: &[u8], order: &Order) -> bool {
        if !self.is_there.get() {
            return false;
        }
        self.will_change(key);
        self.awaited.get() != 0 && !order.is_free() || self.position(key).is_some()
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
                flash.forget_crowd(part, &crowd);
                if part.is_multiple_of(SIFTED_PARTS) {
                    runtime::yield_now().await;
                    // What others have changed meanwhile is few: it need not become another crowd.
                    let _at_once = flash.forget_hashed(self.last_changed().into_iter());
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
            let _at_once = flash.forget_hashed(changed.last.iter().copied());
            *stage = Stage::There(Box::new(flash));
        } // Else the node has stopped meanwhile.
    }

    fn last_changed(&self) -> BTreeSet<KeyHash> {
        match &mut *self.stage.borrow_mut() {
            Stage::Loading(changed) => std::mem::take(&mut changed.last),
            Stage::Absent | Stage::There(_) => BTreeSet::new(),
        }
    }

    fn changed_crowd(&self) -> Option<Crowd> {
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
        let is_noted = self.with(|flash| flash.is_noted(number)).unwrap_or(true);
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

/// A command that waits for the disk, as the others see it.
struct Awaited(Rc<Overflow>);

impl Awaited {
    fn new(overflow: &Rc<Overflow>) -> Awaited {
        overflow.awaited.set(overflow.awaited.get() + 1);
        Awaited(Rc::clone(overflow))
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        self.0.awaited.set(self.0.awaited.get() - 1);
    }
}

/// Nothing overflows while somebody empties the keyspace. `None`: nothing did anyway.
struct Pause(Option<Rc<Overflow>>);

impl Pause {
    fn new(overflow: &Rc<Overflow>) -> Pause {
        let is_there = overflow.with(Flash::pause).is_some();
        Pause(is_there.then(|| Rc::clone(overflow)))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(overflow) = &self.0 {
            overflow.with(Flash::resume);
        }
    }
}

impl Node {
    /// Runs for as long as the node, if it has an SSD for the keyspace.
    pub(crate) async fn run_overflow(self: Rc<Node>, taken: Taken) {
        let flash = taken.load().await;
        tracing::info!(
            keys = flash.status().keys_at_start,
            "the keyspace `cache` overflows to disk"
        );
        self.overflow.begin(flash).await;
        let mut events = Vec::new();
        loop {
            let polled = poll_fn(|context| match &mut *self.overflow.stage.borrow_mut() {
                Stage::There(flash) => flash.poll(context, &mut events).map(|()| true),
                Stage::Absent | Stage::Loading(_) => Poll::Ready(false),
            });
            if !polled.await {
                return;
            }
            events.drain(..).for_each(|event| self.overflow.tell(event));
        }
    }

    /// A command in `cache`: at once, unless it needs the SSD, or an earlier one of its connection does.
    pub(crate) fn begin_cache(
        self: &Rc<Node>,
        command: &Command<'_>,
        keep: impl FnOnce() -> OwnedCommand,
        order: &Order,
    ) -> Execution {
        if !self.overflow.is_there.get() || !self.must_wait(command, Wish::of(command), order) {
            return Execution::Done(self.execute_cache(command, &Recalled::default()));
        }
        let run = |node: &Node, commands: &[OwnedCommand], recalled: &Recalled| match commands
            .first()
            .map(|owned| owned.arguments())
        {
            Some(arguments) => match parse(&arguments) {
                Ok(command) => node.execute_cache(&command, recalled),
                Err(error) => Reply::error(error.to_string()),
            },
            None => Reply::Null,
        };
        self.begin_settled(vec![keep()], Wish::of(command), order, run)
    }

    /// The same for a transaction.
    pub(crate) fn begin_cache_transaction(
        self: &Rc<Node>,
        commands: Vec<OwnedCommand>,
        watches: Vec<(Bytes, u64)>,
        order: &Order,
    ) -> Execution {
        let mut wish = Wish::default();
        let mut waits = false;
        for owned in &commands {
            if let Ok(command) = parse(&owned.arguments()) {
                wish = wish.and(Wish::of(&command));
                waits |= self.overflow.is_there.get()
                    && self.must_wait(&command, Wish::of(&command), order);
            }
        }
        if !waits {
            let reply = self.transaction_cache(&commands, &watches, &Recalled::default());
            return Execution::Done(reply);
        }
        self.begin_settled(commands, wish, order, move |node, commands, recalled| {
            node.transaction_cache(commands, &watches, recalled)
        })
    }

    fn must_wait(&self, command: &Command<'_>, wish: Wish, order: &Order) -> bool {
        let overflow = &self.overflow;
        if wish.changes || wish.clears {
            let mut waits = overflow.awaited.get() != 0 && !order.is_free();
            for key in command::keys(command) {
                waits |= overflow.holds_up_write(key, order);
            }
            return waits || wish.clears;
        }
        let store = self.cache.borrow();
        // What is over is as good as away: before anybody hears of it, the SSD forgets it.
        let is_away = |key: &[u8]| overflow.has(key) && !is_alive(&store, key);
        overflow.holds_up_read(order) || command::keys(command).any(is_away)
    }

    /// Runs when its turn has come, and memory has all that it needs.
    fn begin_settled(
        self: &Rc<Node>,
        commands: Vec<OwnedCommand>,
        wish: Wish,
        order: &Order,
        run: impl FnOnce(&Node, &[OwnedCommand], &Recalled) -> Reply + 'static,
    ) -> Execution {
        let awaited = Awaited::new(&self.overflow);
        let kind = if wish.changes || wish.clears { Kind::Alone } else { Kind::Read };
        let entry = order.enter(kind, Slots::None);
        let node = Rc::clone(self);
        Execution::Pending(Box::pin(async move {
            let _awaited = awaited;
            let turn = match entry {
                Entry::Now(turn) => Some(turn),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            let _pause = match wish.clears {
                true => Some(node.empty_overflow().await),
                false => None,
            };
            let reads = turn.as_ref().filter(|_| kind == Kind::Read && !overtakes());
            match node.settle_in_turn(&wishes_of(&commands), reads).await {
                Ok(recalled) => {
                    let reply = run(&node, &commands, &recalled);
                    node.give_back(&recalled);
                    reply
                }
                Err(refusal) => refusal,
            }
        }))
    }

    /// Ends when the SSD has nothing, and takes nothing as long as what this returns is kept.
    async fn empty_overflow(&self) -> Pause {
        if let Stage::Loading(changed) = &mut *self.overflow.stage.borrow_mut() {
            *changed = Changed { are_all: true, ..Changed::default() };
        }
        let pause = Pause::new(&self.overflow);
        while let Some(number) = self.overflow.with(Flash::clear).flatten() {
            self.overflow.noted(number).await;
        }
        pause
    }

    /// `FLUSHALL` in another keyspace: this one is emptied too, on this node.
    pub(crate) async fn flush_cache(&self) {
        let _pause = self.empty_overflow().await;
        self.clear_cache();
    }
}

fn overtakes() -> bool {
    planted(Bug::CachedReadOvertakes)
}

fn is_alive(store: &Store, key: &[u8]) -> bool {
    let found = store.peek(slots::slot(key), key);
    found.is_some_and(|found| !is_past(found.expires_at_ms))
}

/// Most keys never expire: for them nobody asks for the time.
fn is_past(expires_at_ms: u64) -> bool {
    expires_at_ms != 0 && is_over(expires_at_ms, runtime::clock::wall_ms())
}
