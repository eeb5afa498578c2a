//! `FLUSHALL` of the in-memory keyspaces.
//!
//! Primary-replica keyspaces are flushed through their primaries. For `cache` and the `local`
//! keyspaces, the command increments a counter in the placement map, and each node clears them when
//! it sees the new value. A node that is down or partitioned does so when it returns.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::{CatalogCommand, Change, VERSION_KEYSPACES};
use evenkeel_core::primary_replica::Input;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::dispatch::caller;
use crate::context::now;
use crate::pipeline::PipelineOrder;

/// How often `FLUSHALL` checks its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl PrimaryReplica {
    /// Clears every in-memory keyspace on every node that has not failed. At cluster version 1 it
    /// does nothing, because the other nodes may not understand it.
    pub(crate) async fn flush_all(self: &Rc<Self>, order: &PipelineOrder) -> Reply {
        self.refresh();
        if self.placement.map().catalog().version() < VERSION_KEYSPACES {
            return Reply::OK;
        }
        let Some(count) = self.count_flush().await else {
            return ErrorKind::Incomplete.reply(
                "FLUSHALL has not cleared the in-memory keyspaces, because the placement map could \
                 not be changed: try again",
            );
        };
        let keyspaces: Vec<_> = self.keyspaces.borrow().values().cloned().collect();
        for keyspace in keyspaces {
            let reply = self.flush(&keyspace, &caller(order)).await;
            let id = keyspace.shard(0).keyspace;
            if reply.is_error() && self.keyspace(id).is_some() {
                return reply;
            }
        }
        let deadline_us = self.deadline_from(now().0);
        loop {
            let behind = self.core.borrow().behind_flush(count, now());
            if behind.is_empty() {
                return Reply::OK;
            }
            if deadline_us <= now().0 {
                return ErrorKind::Incomplete.reply(format_args!(
                    "FLUSHALL got no answer from `{}`; a node clears its local keyspaces when it \
                     can be reached again",
                    self.placement.names(&behind).join("`, `")
                ));
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Clears `cache` if the map records a new `FLUSHALL`. `MemoryKeyspaces` clears the others.
    pub(super) fn follow_flush_count(self: &Rc<Self>) {
        let count = self.core.borrow().map().catalog().flush_count();
        if self.flush_count.replace(count) < count {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                this.cache.flushdb().await;
                this.step(Input::LocalKeyspacesCleared(count));
            }));
        }
    }

    /// Increments the map's flush count, and returns the new value.
    async fn count_flush(&self) -> Option<u64> {
        let (deadline_us, mut epoch_min) = (self.deadline_from(now().0), 0);
        while now().0 < deadline_us {
            let (at_epoch, count) = {
                let map = self.placement.map();
                (map.epoch(), map.catalog().flush_count())
            };
            if at_epoch < epoch_min {
                runtime::sleep(POLL_INTERVAL).await;
                continue;
            }
            match self.change_map(&CatalogCommand { at_epoch, change: Change::CountFlush }).await? {
                Ok(_) => return Some(count + 1),
                Err(epoch) => epoch_min = epoch.max(at_epoch + 1),
            }
        }
        None
    }
}
