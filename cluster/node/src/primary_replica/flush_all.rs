//! `FLUSHALL` of the in-memory keyspaces.
//!
//! Primary-replica keyspaces are flushed through their primaries. For `cache` and the `local`
//! keyspaces, the command increments a counter in the placement map, and each node clears them when
//! it sees the new value. A node that is down or partitioned does so when it returns.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::{CatalogCommand, Change};
use evenkeel_core::primary_replica::Input;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::dispatch::Dispatcher;
use super::host::Host;
use super::proposals::Proposer;
use crate::cache::LocalCache;
use crate::context::{Outlook, now};
use crate::request::pipeline::{Caller, PipelineOrder};
use crate::request::split::to_completion;

/// How often `FLUSHALL` checks its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(evenkeel_derive::Tables)]
pub(crate) struct FlushAll {
    host: Rc<Host>,
    dispatcher: Rc<Dispatcher>,
    proposer: Rc<Proposer>,
    cache: Rc<LocalCache>,
    /// The flush count for which `cache` has been cleared or is being cleared.
    flush_count: Cell<u64>,
    /// The flush count for which that is complete.
    cleared_count: Cell<u64>,
}

impl FlushAll {
    pub(super) fn new(
        dispatcher: &Rc<Dispatcher>,
        proposer: &Rc<Proposer>,
        cache: &Rc<LocalCache>,
    ) -> Rc<FlushAll> {
        let host = &dispatcher.host;
        let flush_count = host.placement.map().catalog().flush_count();
        host.step(Input::LocalKeyspacesCleared(flush_count));
        Rc::new(FlushAll {
            host: Rc::clone(host),
            dispatcher: Rc::clone(dispatcher),
            proposer: Rc::clone(proposer),
            cache: Rc::clone(cache),
            flush_count: Cell::new(flush_count),
            cleared_count: Cell::new(flush_count),
        })
    }

    /// Clears every in-memory keyspace on every node that has not failed.
    pub(crate) async fn run(&self, order: &PipelineOrder) -> Reply {
        self.host.refresh();

        let Some(count) = self.count_flush().await else {
            return ErrorKind::Incomplete.reply(
                "FLUSHALL has not cleared the in-memory keyspaces, because the placement map could \
                 not be changed: try again",
            );
        };

        let ids = Vec::from_iter(self.host.keyspaces.borrow().keys().copied());
        for id in ids {
            let dispatcher = Rc::clone(&self.dispatcher);
            let caller = Caller::new(order);
            let reply = to_completion(async move { dispatcher.flush(id, &caller).await }).await;
            if reply.is_error() && self.host.keyspace(id).is_some() {
                return reply;
            }
        }

        let deadline = self.host.context.timeouts().start();
        loop {
            let behind = self.host.core.borrow().behind_flush(count, now());
            if behind.is_empty() {
                return Reply::OK;
            }
            if self.host.context.timeouts().has_passed(deadline, || Outlook::INTERNAL) {
                return ErrorKind::Incomplete.reply(format_args!(
                    "FLUSHALL got no answer from `{}`; a node clears its local keyspaces when it \
                     can be reached again",
                    self.host.placement.names(&behind).join("`, `")
                ));
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Clears `cache` if the map records a new `FLUSHALL`. `MemoryKeyspaces` clears the others.
    pub(super) fn follow_flush_count(self: &Rc<Self>) {
        let count = self.host.core.borrow().map().catalog().flush_count();
        if self.flush_count.replace(count) < count {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                this.cache.flushdb().await;
                this.cleared_count.set(count);
                this.host.step(Input::LocalKeyspacesCleared(count));
            }));
        }
    }

    /// Returns whether `cache` has been cleared for every `FLUSHALL` that the map records.
    pub(crate) fn has_cleared_cache(&self) -> bool {
        self.host.placement.map().catalog().flush_count() <= self.cleared_count.get()
    }

    /// Increments the map's flush count, and returns the new value.
    async fn count_flush(&self) -> Option<u64> {
        let deadline = self.host.context.timeouts().start();
        let mut epoch_min = 0;
        while !self.host.context.timeouts().has_passed(deadline, || Outlook::INTERNAL) {
            let (at_epoch, count) = {
                let map = self.host.placement.map();
                (map.epoch(), map.catalog().flush_count())
            };
            if at_epoch < epoch_min {
                runtime::sleep(POLL_INTERVAL).await;
                continue;
            }
            match self
                .proposer
                .change_map(&CatalogCommand { at_epoch, change: Change::CountFlush })
                .await?
            {
                Ok(_) => return Some(count + 1),
                Err(epoch) => epoch_min = epoch.max(at_epoch + 1),
            }
        }
        None
    }
}
