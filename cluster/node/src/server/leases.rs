//! Routes the commands on leases, and repeats a `GETLEASE` that waits for another client's fill.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, LeaseCounters};
use crate::command::leases::{LeaseOptions, refusal};
use crate::command::{Invocation, OwnedInvocation, unknown_keyspace};
use crate::context::Shards;
use crate::placement::Route;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;

/// A pause is a quarter of the time waited so far, within these limits.
const PAUSE_US_MIN: u64 = 2_000;
const PAUSE_US_MAX: u64 = 100_000;

impl Node {
    pub fn lease_counters(&self) -> LeaseCounters {
        self.context.lease_counters().clone()
    }

    /// Like `fast_get`, for a `GETLEASE` that hits.
    #[inline]
    pub(crate) fn fast_hit(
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
    pub async fn await_fill(
        &self,
        (keyspace, command): (u8, &Invocation<'_>),
        order: &PipelineOrder,
        first: Execution,
        is_wanted: impl Fn() -> bool,
    ) -> Reply {
        let route = self.placement.route(keyspace);
        let mut reply = first.reply().await;
        let start_us = monotonic_us();
        let options = LeaseOptions::of(command);
        while let Some(ticket) = ticket_to_wait(&reply) {
            let waited_us = monotonic_us() - start_us;
            let left_us @ 1.. = (1000 * options.block_ms).saturating_sub(waited_us) else {
                break;
            };
            let pause_us = (waited_us / 4).clamp(PAUSE_US_MIN, PAUSE_US_MAX).min(left_us);
            runtime::sleep(Duration::from_micros(pause_us)).await;
            if self.context.is_stopping() || self.placement.route(keyspace) != route || !is_wanted()
            {
                break;
            }
            let repeated = with_option(command, b"TICKET", &ticket);
            reply = self.invoke_on_lease(keyspace, &repeated.borrowed(), order).reply().await;
        }
        if let (Reply::Array(parts), None) = (&mut reply, options.ticket) {
            parts.truncate(3);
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
                self.primary_replica.dispatcher.execute(id, command, order).into()
            }
            Some(Route::Consensus(shards)) => self.invoke_on_leader(shards, command, order),
            Some(Route::MultiMaster(_)) => Execution::Done(refusal().into()),
            None => Execution::Done(unknown_keyspace(keyspace.into())),
        }
    }

    fn invoke_on_leader(
        &self,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        if !command.returns_values() || LeaseOptions::of(command).request_id.is_some() {
            return self.router.execute(shards, command, order).into();
        }
        // The router may repeat a read, and the client would then wait for its own lease.
        let id = (runtime::random_u64() >> 1).to_string();
        self.router
            .execute(shards, &with_option(command, b"ID", id.as_bytes()).borrowed(), order)
            .into()
    }
}

/// Returns the ticket for the next request if the reply is `wait`.
fn ticket_to_wait(reply: &Reply) -> Option<Bytes> {
    let Reply::Array(parts) = reply else { return None };
    match &parts[..] {
        [_, Reply::Null, Reply::Null, Reply::Bulk(ticket)] => Some(ticket.clone()),
        [_, Reply::Null, Reply::Null] => Some(Bytes::from_static(b"0")),
        _ => None,
    }
}

/// Appends an option to a `GETLEASE`. It replaces an earlier one of that name.
fn with_option(command: &Invocation<'_>, name: &[u8], number: &[u8]) -> OwnedInvocation {
    OwnedInvocation::of(&Vec::from_iter(command.arguments.iter().chain([name, number])))
}
