//! Executes commands in `cache` and local keyspaces, synchronously or after waiting, and runs the
//! disk tier's event loop.
//!
//! A command that waits takes a permit of its connection's pipeline order, so later commands cannot
//! overtake it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::EngineError;
use evenkeel_engine::flash::{Flash, Taken};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::api::Execution;
use crate::cache::disk_tier::access::{AccessIntent, intents_of};
use crate::cache::disk_tier::fetched::FetchedValues;
use crate::cache::disk_tier::{DiskTier, Stage, reads_overtake};
use crate::cache::{LocalCache, Scope};
use crate::command::transaction::Transaction;
use crate::command::{Invocation, OwnedInvocation};
use crate::config::CacheDisk;
use crate::request::pipeline::{Entry, Kind, PipelineOrder, Slots};

/// Counts a command in `DiskTier::waiting` until it is dropped.
struct WaitGuard(Rc<DiskTier>);

/// Suspends admission to the disk tier while the keyspace is cleared. Holds `None` if the tier was
/// not ready.
struct Pause(Option<Rc<DiskTier>>);

impl LocalCache {
    /// Executes a command. It completes immediately unless it, or an earlier command of its
    /// connection, needs the disk or a turn for long work.
    pub(crate) fn execute_command(
        self: &Rc<Self>,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.discard_unconfirmed();
        if let Some(request) = command.over_all_keys()
            && self.is_listed_in_steps(request)
        {
            return self.execute_listing(command.into_owned(), order);
        }
        if (self.disk_tier.is_unused()
            || !self.must_wait(command, AccessIntent::of(command), order))
            && let Some(reply) =
                self.context.long_work().run(|| self.execute_now(command, &mut |_, _| ()))
        {
            return Execution::Done(reply);
        }
        let owned = command.into_owned();
        let intents = intents_of([*command]);
        self.execute_after_prepare(
            intents,
            AccessIntent::of(command),
            order,
            move |this, fetched| this.execute_in_memory(&owned.borrowed(), fetched, &mut |_, _| ()),
        )
    }

    /// Like `execute_command`, for a transaction.
    pub(crate) fn execute_transaction(
        self: &Rc<Self>,
        transaction: Transaction,
        order: &PipelineOrder,
    ) -> Execution {
        self.discard_unconfirmed();
        if transaction.has_scripts() {
            let this = Rc::clone(self);
            return Execution::Pending(Box::pin(async move {
                this.run_scripts(&transaction).await.unwrap_or_else(|refusal| refusal)
            }));
        }
        let mut waits = false;
        for command in transaction.commands().filter(|_| !self.disk_tier.is_unused()) {
            waits |= self.must_wait(&command, AccessIntent::of(&command), order);
        }
        let run = || self.run_transaction(&transaction, Scope::ALL, &mut |_, _| ()).0;
        if !waits && let Some(reply) = self.context.long_work().run(run) {
            return Execution::Done(reply);
        }
        let intent = transaction
            .commands()
            .map(|it| AccessIntent::of(&it))
            .fold(AccessIntent::default(), AccessIntent::union);
        let intents = intents_of(transaction.commands());
        self.execute_after_prepare(intents, intent, order, move |this, fetched| {
            let evaluated =
                this.evaluate_transaction(&transaction, Scope::ALL, fetched, &|_| false);
            this.commit(&transaction, Scope::ALL, evaluated, &mut |_, _| ()).0
        })
    }

    /// Clears this keyspace on this node, for a `FLUSHALL` that was sent to another keyspace.
    pub(crate) async fn flushdb(&self) {
        let _pause = self.clear_disk_tier().await;
        self.clear_memory();
    }

    /// Opens the disk tier. Must be called before any value can change, because it marks the data
    /// on disk as invalid for later processes.
    pub(crate) async fn open_disk_tier(
        self: &Rc<Self>,
        cache_disk: CacheDisk,
    ) -> Result<(), EngineError> {
        let taken = Flash::take(cache_disk.disk, cache_disk.options).await?;
        let disk_tier = Rc::clone(&self.disk_tier);
        let context = Rc::clone(&self.context);
        disk_tier.begin_loading();
        self.store_mut().set_table_eviction_listener(Box::new(
            move |evicted, value_type, table| disk_tier.admit(&context, evicted, value_type, table),
        ));
        drop(runtime::spawn(Rc::clone(self).run_disk_tier(taken)));
        Ok(())
    }

    /// Keeps a tier that was just opened from serving keys until `release_disk_tier`.
    pub(crate) fn withhold_disk_tier(&self) {
        assert!(matches!(*self.disk_tier.stage.borrow(), Stage::Loading(_)), "no key was served");
        self.disk_tier.is_withheld.set(true);
    }

    /// Lets the tier serve the keys of the previous process, unless they were flushed.
    pub(crate) fn release_disk_tier(&self, was_flushed: bool) {
        if was_flushed {
            self.disk_tier.mark_all_dirty();
        }
        self.disk_tier.is_withheld.set(false);
    }

    /// Lets the disk tier do its periodic work.
    pub(crate) fn tick(&self) {
        self.disk_tier.tick(runtime::clock::monotonic_us());
    }

    /// Writes and flushes the disk tier.
    pub(crate) async fn close(&self) {
        self.disk_tier.close().await;
    }

    /// Loads the disk tier and then dispatches its events until it is closed.
    async fn run_disk_tier(self: Rc<Self>, taken: Taken) {
        let flash = taken.load().await;
        tracing::info!(
            keys = flash.status().keys_at_start,
            "loaded the disk tier of the keyspace `cache`"
        );
        self.disk_tier.finish_loading(flash).await;
        drop(runtime::spawn(Rc::clone(&self).mark_keys_in_memory()));
        let mut events = Vec::new();
        loop {
            let polled = poll_fn(|context| match &mut *self.disk_tier.stage.borrow_mut() {
                Stage::Ready(flash) => flash.poll(context, &mut events).map(|()| true),
                Stage::Absent | Stage::Loading(_) => Poll::Ready(false),
            });
            if !polled.await {
                return;
            }
            events.drain(..).for_each(|event| self.disk_tier.dispatch(event));
        }
    }

    fn must_wait(
        &self,
        command: &Invocation<'_>,
        intent: AccessIntent,
        order: &PipelineOrder,
    ) -> bool {
        let disk_tier = &self.disk_tier;
        if intent.changes || intent.clears {
            let mut waits = disk_tier.waiting.get() != 0 && !order.is_idle();
            for key in command.keys() {
                waits |= disk_tier.blocks_write(key, order);
            }
            return waits || intent.clears;
        }
        // An expired key counts as not in memory: its disk copy must be invalidated before a client
        // sees it as expired.
        let needs_disk = |key: &[u8]| disk_tier.has(key) && !self.is_live_in_memory(key);
        disk_tier.blocks_read(order) || command.keys().any(needs_disk)
    }

    pub(super) fn is_live_in_memory(&self, key: &[u8]) -> bool {
        let store = self.store();
        let found = store.peek(slots::slot(key), key);
        found.is_some_and(|found| !self.context.has_expired(found.expires_at_ms))
    }

    fn execute_listing(
        self: &Rc<Self>,
        command: OwnedInvocation,
        order: &PipelineOrder,
    ) -> Execution {
        let waiting = WaitGuard::new(&self.disk_tier);
        let entry = order.enter(Kind::Exclusive, Slots::None);
        let this = Rc::clone(self);
        Execution::Pending(Box::pin(async move {
            let _waiting = waiting;
            let _permit = match entry {
                Entry::Now(permit) => Some(permit),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            this.list(&command.borrowed()).await
        }))
    }

    /// Returns a future that waits for a pipeline permit, prepares the keys, and calls `run`.
    fn execute_after_prepare(
        self: &Rc<Self>,
        intents: BTreeMap<Bytes, AccessIntent>,
        intent: AccessIntent,
        order: &PipelineOrder,
        run: impl Fn(&Self, &FetchedValues) -> Reply + 'static,
    ) -> Execution {
        let waiting = WaitGuard::new(&self.disk_tier);
        let kind = if intent.changes || intent.clears { Kind::Exclusive } else { Kind::Read };
        let entry = order.enter(kind, Slots::None);
        let this = Rc::clone(self);
        Execution::Pending(Box::pin(async move {
            let _waiting = waiting;
            let permit = match entry {
                Entry::Now(permit) => Some(permit),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            let _pause = match intent.clears {
                true => Some(this.clear_disk_tier().await),
                false => None,
            };
            let read_permit = permit.as_ref().filter(|_| kind == Kind::Read && !reads_overtake());
            let mut prepared = this.prepare_in_order(&intents, read_permit).await;
            loop {
                let fetched = match prepared {
                    Ok(fetched) => fetched,
                    Err(refusal) => return refusal,
                };
                let reply = this.context.long_work().run(|| run(&this, &fetched));
                this.promote_unchanged(&fetched);
                if let Some(reply) = reply {
                    return reply;
                }
                let _turn = this.context.long_work().wait().await;
                prepared = this.prepare(&intents, fetched).await;
            }
        }))
    }

    /// Clears the disk tier. It admits nothing until the returned guard is dropped.
    async fn clear_disk_tier(&self) -> Pause {
        self.disk_tier.mark_all_dirty();
        let pause = Pause::new(&self.disk_tier);
        while let Some(number) = self.disk_tier.with(Flash::clear).flatten() {
            self.disk_tier.wait_for_tombstones(number).await;
        }
        pause
    }
}

impl WaitGuard {
    fn new(disk_tier: &Rc<DiskTier>) -> WaitGuard {
        disk_tier.waiting.set(disk_tier.waiting.get() + 1);
        WaitGuard(Rc::clone(disk_tier))
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.0.waiting.set(self.0.waiting.get() - 1);
    }
}

impl Pause {
    fn new(disk_tier: &Rc<DiskTier>) -> Pause {
        let is_enabled = disk_tier.with(Flash::pause).is_some();
        Pause(is_enabled.then(|| Rc::clone(disk_tier)))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(disk_tier) = &self.0 {
            disk_tier.with(Flash::resume);
        }
    }
}
