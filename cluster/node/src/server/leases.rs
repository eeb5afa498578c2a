//! Routes the commands on leases, and repeats a `GETLEASE` that waits for another client's fill.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, LeaseCounters};
use crate::command::leases::{Times, refusal};
use crate::command::{Invocation, unknown_keyspace};
use crate::pipeline::PipelineOrder;
use crate::placement::Route;
use crate::server::Node;

/// A pause is a quarter of the time waited so far, within these limits.
const PAUSE_US_MIN: u64 = 2_000;
const PAUSE_US_MAX: u64 = 100_000;

impl Node {
    #[doc(hidden)]
    pub fn lease_counters(&self) -> LeaseCounters {
        self.context.lease_counters().clone()
    }

    /// Like `fast_get`, for a `GETLEASE` that hits.
    #[doc(hidden)]
    #[inline]
    pub fn fast_hit(
        &self,
        keyspace: u8,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(&[u8]),
    ) -> bool {
        !matches!(self.placement.route(keyspace), Some(Route::Consensus(_)))
            && self.fast_get(keyspace, key, order, |value| value.map(take)).flatten().is_some()
    }

    /// Repeats a `GETLEASE` with `BLOCK` while it has to wait and `is_wanted` holds. Later commands of the connection
    /// run meanwhile, because one of them may be the fill.
    #[doc(hidden)]
    pub async fn await_fill(
        &self,
        (keyspace, command): (u8, &Invocation<'_>),
        order: &PipelineOrder,
        first: Execution,
        is_wanted: impl Fn() -> bool,
    ) -> Reply {
        let (route, mut reply) = (self.placement.route(keyspace), first.reply().await);
        let start_us = monotonic_us();
        while must_wait(&reply) {
            let waited_us = monotonic_us() - start_us;
            let left_us @ 1.. = (1000 * Times::of(command).block_ms).saturating_sub(waited_us)
            else {
                break;
            };
            let pause_us = (waited_us / 4).clamp(PAUSE_US_MIN, PAUSE_US_MAX).min(left_us);
            runtime::sleep(Duration::from_micros(pause_us)).await;
            if self.context.is_stopping() || self.placement.route(keyspace) != route || !is_wanted()
            {
                break;
            }
            reply = self.invoke_on_lease(keyspace, command, order).reply().await;
        }
        reply
    }

    pub(super) fn invoke_on_lease(
        &self,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        match self.placement.route(keyspace) {
            Some(Route::Cache) => self.cache.execute_command(command, order),
            Some(Route::Local(id)) => self.memory_keyspace(id).execute_command(command, order),
            Some(Route::PrimaryReplica(id)) => {
                self.primary_replica.dispatcher.execute(id, command, order)
            }
            Some(Route::Consensus(_) | Route::MultiMaster(_)) => Execution::Done(refusal().into()),
            None => Execution::Done(unknown_keyspace(keyspace.into())),
        }
    }
}

fn must_wait(reply: &Reply) -> bool {
    matches!(reply, Reply::Array(parts) if matches!(parts[..], [_, Reply::Null, Reply::Null]))
}
