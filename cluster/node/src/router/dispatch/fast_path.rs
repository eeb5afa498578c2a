//! Shortcuts for the gateway: `GET` without allocating a reply, and prefetching keys into the CPU
//! cache.

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::{self, Value};

use crate::api::{Hint, KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::context::Shards;
use crate::diagnostics::bugs::{Bug, planted};
use crate::request::pipeline::PipelineOrder;
use crate::router::dispatch::Router;
use crate::state_machine::{Moment, is_expired};

impl Router {
    /// Serves `GET` without building a `Reply`: passes the value, or `None` for an
    /// absent key, to `take`.
    ///
    /// Returns `None` unless this node may serve the read at once and the value is in memory. The
    /// caller then uses `execute`.
    pub(crate) fn get_now<T>(
        &self,
        shards: Shards,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        if !order.is_idle() {
            return None; // This read must finish after earlier commands, which may be retried.
        }
        let slot = slots::slot(key);
        let group = self.groups.get(self.group_of_key(shards, slot, key));
        if shards.are_ranges() {
            let held = group.bounds(&self.context)?.held;
            (!held.start.is_after(key) && held.end.is_after(key)).then_some(())?;
        }
        let now = Moment::now();
        let has_lease = group.lease_holds(now.micros());
        let now_ms = match has_lease {
            true => group.time_ms_at(now),
            false => self.follower_reads.stale_read_time_ms(&group, order)?,
        };
        let mut store = self.storage.store_of_mut(group.number());
        if store.may_be_spilled(slot, key) || group.machine().transactions.blocks_read(slot) {
            return None;
        }
        let (found, value_type) = store.get_typed(slot, key).unzip();
        let value = match found {
            None => None,
            Some(_) if value_type != Some(ValueType::STRING) => return None,
            Some(found) if is_expired(found.expires_at_ms, group.machine().time_ms) => None,
            Some(found)
                if is_expired(found.expires_at_ms, now_ms) && !planted(Bug::ExpiredKeyServed) =>
            {
                return None; // The expiry must be logged first; see `Leader::propose_time_advance`.
            }
            Some(found) => match found.value {
                Value::Memory(value) => Some(value),
                Value::Log(..) => return None,
            },
        };
        if has_lease {
            self.leader.observe_lease(&group);
        } else {
            self.follower_reads.count_local_read();
        }
        Some(take(value))
    }

    #[inline]
    pub(crate) fn group_of_key(&self, shards: Shards, slot: u16, key: &[u8]) -> u32 {
        match shards.are_ranges() {
            true => self.locate(shards.keyspace, |start| start <= key),
            false => shards.group_of(slot),
        }
    }

    /// Returns the prefetch hint for a key, or `None` if this node does not execute commands for
    /// it.
    #[inline]
    pub(crate) fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        let slot = slots::slot(key);
        let is_local = match keyspace {
            KEYSPACE_CACHE => true,
            KEYSPACE_DEFAULT => {
                self.groups.get(self.context.default_shards().group_of(slot)).is_leader()
            }
            _ => false,
        };
        is_local.then(|| Hint { keyspace, hint: store::Hint::new(slot, key) })
    }

    /// Prefetches the hinted keys into the CPU cache. Changes no state.
    pub(crate) fn warm(&self, hints: &[Hint]) {
        for (keyspace, store) in
            [(KEYSPACE_CACHE, self.cache.store()), (KEYSPACE_DEFAULT, self.storage.store())]
        {
            let in_keyspace = hints.iter().filter(|hint| hint.keyspace == keyspace);
            store.prefetch(in_keyspace.map(|hint| hint.hint));
        }
    }
}
