//! Shortcuts for the gateway: reads that need no task, `GET` without allocating a reply, and prefetching keys into
//! the CPU cache.

use std::cell::Ref;

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_engine::store::{self, Value};
use evenkeel_wire::reply::Reply;

use crate::api::{Hint, KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::command::Invocation;
use crate::context::Shards;
use crate::replication::Group;
use crate::request::pipeline::PipelineOrder;
use crate::router::cold_value::ValueLocation;
use crate::router::dispatch::Router;
use crate::state_machine::{Moment, is_expired};

/// What a `GET` has found without an evaluation.
pub(crate) enum Lookup<T> {
    /// The caller has got the value, or has learned that the key is absent.
    Taken(T),
    OnDisk(ValueLocation),
}

impl Router {
    /// Serves `GET` without building a `Reply`: passes the value, or `None` for an
    /// absent key, to `take`.
    ///
    /// Returns `None` unless this node may serve the read at once and the value is in memory. The
    /// caller then uses `execute`.
    pub(crate) fn get_now<T>(
        &self,
        shards: Shards,
        slot: u16,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        let group = self.group_to_read(shards, slot, key, order)?;
        let found = match self.time_under_lease(&group) {
            Some(now_ms) => self.look_up(&group, slot, key, now_ms, take)?,
            None => {
                let now_ms = self.follower_reads.stale_read_time_ms(&group, order)?;
                let found = self.look_up(&group, slot, key, now_ms, take)?;
                if matches!(found, Lookup::Taken(_)) {
                    self.follower_reads.count_local_read();
                }
                found
            }
        };
        if let Lookup::Taken(taken) = found { Some(taken) } else { None }
    }

    /// Answers a read on the arguments as they have arrived. Returns `None` unless its keys are in one hash slot, and
    /// this node may serve it as the leader without waiting.
    #[inline]
    pub(crate) fn read_now(
        &self,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Reply> {
        let slot =
            command.only_slot().filter(|_| !command.is_write() && !command.is_on_leases())?;
        let key = if shards.are_ranges() { command.single_key()? } else { &[] };
        let group = self.group_to_read(shards, slot, key, order)?;

        let is_within_limits = command.arguments.size() <= VALUE_SIZE_MAX;
        is_within_limits.then(|| self.leader.read_at_once(&group, slot, command))?
    }

    /// Returns the group of a key, unless a read of it must take its place in the pipeline, or the key is moving.
    #[inline]
    fn group_to_read(
        &self,
        shards: Shards,
        slot: u16,
        key: &[u8],
        order: &PipelineOrder,
    ) -> Option<Ref<'_, Group>> {
        let number = self.group_of_key(shards, slot, key);
        if !order.may_read_at_once(number) {
            return None; // This read must finish after earlier commands, which may be retried.
        }

        let group = self.groups.get(number);
        if shards.are_ranges() {
            let held = group.bounds(&self.context)?.held;
            (!held.start.is_after(key) && held.end.is_after(key)).then_some(())?;
        }
        Some(group)
    }

    /// Returns the group's time if this node may serve its reads as the leader.
    #[inline]
    pub(super) fn time_under_lease(&self, group: &Group) -> Option<u64> {
        let now = group.is_leader().then(Moment::now)?;
        group.lease_holds(now.micros()).then(|| {
            self.leader.observe_lease(group);
            group.time_ms_at(now)
        })
    }

    /// Looks up a string in the applied state. Returns `None` if the `GET` needs an evaluation.
    #[inline]
    pub(super) fn look_up<T>(
        &self,
        group: &Group,
        slot: u16,
        key: &[u8],
        now_ms: u64,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<Lookup<T>> {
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
                if is_expired(found.expires_at_ms, now_ms)
                    && !PlantedBug::ExpiredKeyServed.is_planted() =>
            {
                return None; // The expiry must be logged first; see `Leader::propose_time_advance`.
            }
            Some(found) => match found.value {
                Value::Memory(value) => Some(value),
                Value::Log(record, operation) => {
                    let group = group.number();
                    return Some(Lookup::OnDisk(ValueLocation::new(
                        group, record, operation, &found,
                    )));
                }
            },
        };
        Some(Lookup::Taken(take(value)))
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
