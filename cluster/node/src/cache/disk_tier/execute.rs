//! HEADER

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::EngineError;
use evenkeel_engine::flash::{Flash, Taken};
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use crate::api::Execution;
use crate::cache::LocalCache;
use crate::cache::disk_tier::access::{AccessIntent, intents_of};
use crate::cache::disk_tier::dirty::Changed;
use crate::cache::disk_tier::fetched::Recalled;
use crate::cache::disk_tier::{DiskTier, Stage, is_past, overtakes};
use crate::command;
use crate::config::CacheDisk;
use crate::pipeline::{Entry, Kind, PipelineOrder, Slots};

/// A command that waits for the disk, as the others see it.
struct Awaited(Rc<DiskTier>);

/// Nothing overflows while somebody empties the keyspace. `None`: nothing did anyway.
struct Pause(Option<Rc<DiskTier>>);

impl LocalCache {
    /// Runs for as long as the node, if it has an SSD for the keyspace.
    pub(crate) async fn run_disk_tier(self: Rc<Self>, taken: Taken) {
        let flash = taken.load().await;
        tracing::info!(
            keys = flash.status().keys_at_start,
            "the keyspace `cache` overflows to disk"
        );
        self.disk_tier.begin(flash).await;
        let mut events = Vec::new();
        loop {
            let polled = poll_fn(|context| match &mut *self.disk_tier.stage.borrow_mut() {
                Stage::There(flash) => flash.poll(context, &mut events).map(|()| true),
                Stage::Absent | Stage::Loading(_) => Poll::Ready(false),
            });
            if !polled.await {
                return;
            }
            events.drain(..).for_each(|event| self.disk_tier.tell(event));
        }
    }

    /// A command in `cache`: at once, unless it needs the SSD, or an earlier one of its connection does.
    pub(crate) fn execute_command(
        self: &Rc<Self>,
        command: &Command<'_>,
        keep: impl FnOnce() -> OwnedCommand,
        order: &PipelineOrder,
    ) -> Execution {
        if !self.disk_tier.is_there.get()
            || !self.must_wait(command, AccessIntent::of(command), order)
        {
            return Execution::Done(self.execute_in_memory(command, &Recalled::default()));
        }
        let run = |this: &Self, commands: &[OwnedCommand], recalled: &Recalled| match commands
            .first()
            .map(|owned| owned.arguments())
        {
            Some(arguments) => match parse(&arguments) {
                Ok(command) => this.execute_in_memory(&command, recalled),
                Err(error) => Reply::error(error.to_string()),
            },
            None => Reply::Null,
        };
        self.begin_settled(vec![keep()], AccessIntent::of(command), order, run)
    }

    /// The same for a transaction.
    pub(crate) fn execute_transaction(
        self: &Rc<Self>,
        commands: Vec<OwnedCommand>,
        watches: Vec<(Bytes, u64)>,
        order: &PipelineOrder,
    ) -> Execution {
        let mut intent = AccessIntent::default();
        let mut waits = false;
        for owned in &commands {
            if let Ok(command) = parse(&owned.arguments()) {
                intent = intent.and(AccessIntent::of(&command));
                waits |= self.disk_tier.is_there.get()
                    && self.must_wait(&command, AccessIntent::of(&command), order);
            }
        }
        if !waits {
            let reply = self.run_transaction(&commands, &watches, &Recalled::default());
            return Execution::Done(reply);
        }
        self.begin_settled(commands, intent, order, move |this, commands, recalled| {
            this.run_transaction(commands, &watches, recalled)
        })
    }

    fn must_wait(
        &self,
        command: &Command<'_>,
        intent: AccessIntent,
        order: &PipelineOrder,
    ) -> bool {
        let disk_tier = &self.disk_tier;
        if intent.changes || intent.clears {
            let mut waits = disk_tier.awaited.get() != 0 && !order.is_idle();
            for key in command::keys(command) {
                waits |= disk_tier.holds_up_write(key, order);
            }
            return waits || intent.clears;
        }
        let store = self.store();
        // What is over is as good as away: before anybody hears of it, the SSD forgets it.
        let is_away = |key: &[u8]| disk_tier.has(key) && !is_alive(&store, key);
        disk_tier.holds_up_read(order) || command::keys(command).any(is_away)
    }

    /// Runs when its turn has come, and memory has all that it needs.
    fn begin_settled(
        self: &Rc<Self>,
        commands: Vec<OwnedCommand>,
        intent: AccessIntent,
        order: &PipelineOrder,
        run: impl FnOnce(&Self, &[OwnedCommand], &Recalled) -> Reply + 'static,
    ) -> Execution {
        let awaited = Awaited::new(&self.disk_tier);
        let kind = if intent.changes || intent.clears { Kind::Alone } else { Kind::Read };
        let entry = order.enter(kind, Slots::None);
        let this = Rc::clone(self);
        Execution::Pending(Box::pin(async move {
            let _awaited = awaited;
            let turn = match entry {
                Entry::Now(turn) => Some(turn),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            let _pause = match intent.clears {
                true => Some(this.empty_overflow().await),
                false => None,
            };
            let reads = turn.as_ref().filter(|_| kind == Kind::Read && !overtakes());
            match this.settle_in_turn(&intents_of(&commands), reads).await {
                Ok(recalled) => {
                    let reply = run(&this, &commands, &recalled);
                    this.give_back(&recalled);
                    reply
                }
                Err(refusal) => refusal,
            }
        }))
    }

    /// Ends when the SSD has nothing, and takes nothing as long as what this returns is kept.
    async fn empty_overflow(&self) -> Pause {
        if let Stage::Loading(changed) = &mut *self.disk_tier.stage.borrow_mut() {
            *changed = Changed { are_all: true, ..Changed::default() };
        }
        let pause = Pause::new(&self.disk_tier);
        while let Some(number) = self.disk_tier.with(Flash::clear).flatten() {
            self.disk_tier.noted(number).await;
        }
        pause
    }

    /// `FLUSHALL` in another keyspace: this one is emptied too, on this node.
    pub(crate) async fn flushdb(&self) {
        let _pause = self.empty_overflow().await;
        self.clear_memory();
    }

    /// Opens the disk tier. Must be called before any value can change: from here on, no later
    /// process trusts what an earlier one left on the disk.
    pub(crate) async fn open_disk_tier(
        self: &Rc<Self>,
        cache_disk: CacheDisk,
    ) -> Result<(), EngineError> {
        let taken = Flash::take(cache_disk.disk, cache_disk.options).await?;
        let disk_tier = Rc::clone(&self.disk_tier);
        disk_tier.expect();
        self.store_mut().set_eviction_listener(Box::new(move |evicted| disk_tier.admit(evicted)));
        drop(runtime::spawn(Rc::clone(self).run_disk_tier(taken)));
        Ok(())
    }

    /// Lets the disk tier do its periodic work.
    pub(crate) fn tick(&self) {
        self.disk_tier.tick(runtime::clock::monotonic_us());
    }

    /// Writes and flushes the disk tier.
    pub(crate) async fn close(&self) {
        self.disk_tier.close().await;
    }
}

impl Awaited {
    fn new(disk_tier: &Rc<DiskTier>) -> Awaited {
        disk_tier.awaited.set(disk_tier.awaited.get() + 1);
        Awaited(Rc::clone(disk_tier))
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        self.0.awaited.set(self.0.awaited.get() - 1);
    }
}

impl Pause {
    fn new(disk_tier: &Rc<DiskTier>) -> Pause {
        let is_there = disk_tier.with(Flash::pause).is_some();
        Pause(is_there.then(|| Rc::clone(disk_tier)))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(disk_tier) = &self.0 {
            disk_tier.with(Flash::resume);
        }
    }
}

fn is_alive(store: &Store, key: &[u8]) -> bool {
    let found = store.peek(slots::slot(key), key);
    found.is_some_and(|found| !is_past(found.expires_at_ms))
}
