//! Executes requests on a shard's primary, and adds their writes to the replicas' batches.
//!
//! **Invariant.** After a write command, each of its keys that is absent here is deleted on the
//! replicas, even if the command changed nothing. The primary may have evicted a key that a replica
//! still has, and a failover must not bring it back after `DEL` was acknowledged.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::{Input, Round, Serving};
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{ChunkTable, Value};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::{Entry, TableChange};
use evenkeel_wire::reply::Reply;

use super::PrimaryReplica;
use super::keyspace::Keyspace;
use super::locks::KeyId;
use super::uncommitted::{Held, Recipient};
use super::waiting::Refusal::{self, Unavailable};
use super::waiting::check_unlocked;
use super::work::Work;
use crate::cache::{Scope, salt_token};
use crate::command::transaction::Transaction;
use crate::command::{AllKeys, Invocation};
use crate::context::now;
use crate::pipeline::PipelineOrder;
use crate::state_machine::{is_expired, key_scan};

/// Writes wait while a replica has not acknowledged this many bytes.
pub(super) const BACKLOG_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A request that the primary has executed.
pub(super) struct Executed {
    pub(super) reply: Reply,
    /// The reply must be held until this round is committed.
    pub(super) awaits: Option<Round>,
    is_write: bool,
}

impl PrimaryReplica {
    /// Fast path for `GET`. Returns `None` if the caller must use `execute`.
    #[inline]
    pub(crate) fn fast_get<T>(
        &self,
        id: KeyspaceId,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        let (keyspace, slot) = (self.keyspace(id)?, slots::slot(key));
        let may_run = keyspace.is_primary(slot) && order.write_may_run(slot);
        may_run.then(|| self.get_committed(&keyspace, slot, key, now(), take))?
    }

    /// Passes a key's value to `take`, if this node may reply with it at once.
    #[inline]
    pub(super) fn get_committed<T>(
        &self,
        keyspace: &Keyspace,
        slot: u16,
        key: &[u8],
        now: Micros,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        let serving = self.serving(keyspace.shard_of(slot), false, now)?;
        let is_committed = serving.committed == serving.written
            || !keyspace.is_sync()
            || self.uncommitted.borrow().last_write(slot, &serving) <= serving.committed;
        let may_read = is_committed && !keyspace.locks().blocks(key);
        let taken = may_read.then(|| keyspace.cache().get(slot, key, take))??;
        self.report_read(keyspace, &serving, slot, key);
        Some(taken)
    }

    /// Fast path for a `SET` that is acknowledged at once. Returns `false` if nothing was written
    /// and the caller must use `execute`.
    #[inline]
    pub(crate) fn fast_set(
        &self,
        id: KeyspaceId,
        key: &[u8],
        value: &[u8],
        order: &PipelineOrder,
    ) -> bool {
        let Some(keyspace) = self.keyspace(id) else { return false };
        if keyspace.waits_for_replicas() {
            return false;
        }
        let slot = slots::slot(key);
        if !keyspace.is_primary(slot) || !order.write_may_run(slot) || keyspace.locks().blocks(key)
        {
            return false;
        }
        let (id, now) = (keyspace.shard_of(slot), now());
        let Some(serving) = self.serving(id, true, now) else { return false };
        if serving.has_followers && keyspace.is_sync() || !keyspace.cache().set(slot, key, value) {
            return false;
        }
        if serving.has_followers {
            self.replicate_put(&keyspace, slot, key, value);
            self.end_write(id, now);
        }
        self.record_write(order, id, self.map_epoch.get());
        true
    }

    /// Executes a request that arrived before `now`.
    pub(super) fn execute_work(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        work: &Work,
        now: Micros,
    ) -> Result<Executed, Refusal> {
        match work {
            Work::Command(command) => self.execute_command(keyspace, id, &command.borrowed(), now),
            Work::Transaction(transaction) => self.execute_transaction(keyspace, id, transaction),
            Work::Watch(key) => {
                let epoch = self.serving(id, false, now).ok_or(Unavailable)?.epoch;
                check_unlocked(keyspace, [&key[..]])?;
                let token = salt_token(keyspace.cache().watch(key), epoch);
                Ok(Executed::at_once(Reply::Array(vec![Reply::Integer(token as i64)])))
            }
            Work::AwaitCommit => {
                Ok(Executed::once_committed(&self.serving(id, false, now).ok_or(Unavailable)?))
            }
            Work::ReadWithAge(command) => {
                let mut executed = self.execute_command(keyspace, id, &command.borrowed(), now)?;
                let times =
                    command.borrowed().keys().map(|key| keyspace.locks().last_commit_us(key));
                let age = Reply::Integer(now.0.saturating_sub(times.max().unwrap_or(0)) as i64);
                if !executed.reply.is_error() {
                    executed.reply = Reply::Array(vec![age, executed.reply]);
                }
                Ok(executed)
            }
            Work::Step(_) => unreachable!("a step is not for one shard"),
        }
    }

    /// Like `execute_work`, for a command.
    pub(super) fn execute_command(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        command: &Invocation<'_>,
        now: Micros,
    ) -> Result<Executed, Refusal> {
        let (is_write, cache) = (command.is_write(), keyspace.cache());
        let serving = self.serving(id, is_write, now).ok_or(Unavailable)?;
        assert!(serving.epoch == keyspace.epoch_of(id.shard), "only the current epoch is served");
        check_unlocked(keyspace, command.keys())?;
        if let Some((key, value)) = command.as_plain_set()
            && serving.has_followers
        {
            let slot = slots::slot(key);
            if cache.set(slot, key, value) {
                self.replicate_put(keyspace, slot, key, value);
                return Ok(self.finish_write(keyspace, id, Reply::OK, now));
            }
        }
        let version_before = cache.last_version();
        let reply = match command.over_all_keys() {
            Some(AllKeys::FlushDb | AllKeys::FlushAll) => {
                self.leave_transactions(id, true);
                self.discard(id);
                cache.record_clear();
                self.replicate(id, &Entry::Clear { shard: id.shard });
                Reply::OK
            }
            Some(scan) => {
                let (slots, now_ms) = (keyspace.slots_of(id.shard), runtime::clock::wall_ms());
                let evaluate = || key_scan::evaluate(scan, &cache.store(), slots, now_ms, None);
                let evaluated = self.context.long_work().run(evaluate).ok_or(Unavailable)?;
                evaluated.expect("keys of an in-memory keyspace are never spilled").0
            }
            None => self
                .context
                .long_work()
                .run(|| {
                    cache.execute_now(command, &mut self.table_listener(keyspace, id, &serving))
                })
                .ok_or(Unavailable)?,
        };
        if !serving.has_followers {
            return Ok(Executed::at_once(reply));
        }
        if is_write {
            match command.keys().nth(1) {
                None => self.replicate_keys(keyspace, id, command.keys(), version_before),
                Some(_) => self.replicate_keys(
                    keyspace,
                    id,
                    BTreeSet::from_iter(command.keys()),
                    version_before,
                ),
            }
            return Ok(self.finish_write(keyspace, id, reply, now));
        }
        let uncommitted = self.uncommitted.borrow();
        let rounds = command.keys().map(|key| {
            let slot = slots::slot(key);
            self.report_read(keyspace, &serving, slot, key);
            uncommitted.last_write(slot, &serving)
        });
        let round = rounds.max().unwrap_or(serving.written);
        let awaits = (keyspace.is_sync() && serving.committed < round).then_some(round);
        Ok(Executed { reply, awaits, is_write })
    }

    /// Holds a reply until its round is committed.
    pub(super) fn hold(&self, id: ShardId, executed: Executed, recipient: Recipient) {
        let Executed { reply, awaits, is_write } = executed;
        let Some(round) = awaits else { return self.deliver(recipient, reply) };
        let deadline_us = self.deadline_from(self.round_time().0);
        Probe::ReplyHeld.reach();
        Probe::ReadAwaitsWrite.reach_if(|| !is_write);
        let held = Held { reply, recipient, round, is_write, deadline_us };
        self.uncommitted.borrow_mut().hold(id, held);
    }

    /// Sends the replies that waited for a shard's writes up to `round`.
    pub(super) fn release_replies(&self, id: ShardId, round: Round) {
        let next = || self.uncommitted.borrow_mut().pop_if(id, |held| held.round <= round);
        while let Some(held) = next() {
            self.deliver(held.recipient, held.reply);
        }
    }

    /// Replaces a shard's held replies whose deadline is at or before `until_us` by errors.
    pub(super) fn fail_replies(&self, id: ShardId, until_us: u64) {
        let next = || self.uncommitted.borrow_mut().pop_if(id, |it| it.deadline_us <= until_us);
        while let Some(held) = next() {
            Probe::HeldReplyFailed.reach_if(|| held.is_write);
            self.deliver(held.recipient, unanswered(held.is_write));
        }
    }

    /// Returns the deadline of a request that starts at `start_us`.
    pub(super) fn deadline_from(&self, start_us: u64) -> u64 {
        start_us + self.context.config().request_timeout.as_micros() as u64
    }

    pub(super) fn deliver(&self, recipient: Recipient, reply: Reply) {
        match recipient {
            Recipient::Client(sender) => drop(sender.send(reply)),
            Recipient::Shared(shared) => {
                if (reply.is_error() || Rc::strong_count(&shared) == 1)
                    && let Some(recipient) = shared.take()
                {
                    self.deliver(recipient, reply);
                }
            }
            Recipient::Peer(to, id) => self.respond(to, id, Some(&reply)),
        }
    }

    fn execute_transaction(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        transaction: &Transaction,
    ) -> Result<Executed, Refusal> {
        let (now, cache, is_write) = (now(), keyspace.cache(), !transaction.only_reads());
        let serving = self
            .serving(id, is_write, now)
            .filter(|_| !transaction.must_wait())
            .ok_or(Unavailable)?;
        check_unlocked(keyspace, transaction.keys())?;
        let version_before = cache.last_version();
        let is_in_shard = |key: &[u8]| keyspace.shard_of(slots::slot(key)) == id;
        let has_key = &|key: &[u8]| is_in_shard(key) && !keyspace.locks().blocks(key);
        // A token of another epoch turns into a random number, which matches no key.
        let scope = Scope { has_key, token_mask: salt_token(0, serving.epoch) };
        let (reply, effects) = self
            .context
            .long_work()
            .run(|| {
                cache.run_transaction(
                    transaction,
                    scope,
                    &mut self.table_listener(keyspace, id, &serving),
                )
            })
            .ok_or(Unavailable)?;
        if let Some(key) = effects.foreign_key.as_ref().filter(|key| is_in_shard(key)) {
            return Err(Refusal::Locked(KeyId::of(key)));
        } else if !serving.has_followers
            || effects.foreign_key.is_some() && self.context.has_bulk_work()
        {
            return Ok(Executed::at_once(reply));
        }
        for (key, _) in effects.keys.iter().filter(|(_, it)| !it.is_target) {
            self.report_read(keyspace, &serving, slots::slot(key), key);
        }
        if !is_write {
            let must_wait = keyspace.is_sync() && serving.committed < serving.written;
            return Ok(Executed { reply, awaits: must_wait.then_some(serving.written), is_write });
        }
        self.replicate_keys(keyspace, id, effects.targets(), version_before);
        Ok(self.finish_write(keyspace, id, reply, now))
    }

    /// Returns a shard's state if this node may execute a read or a write in it now.
    #[inline]
    pub(super) fn serving(&self, id: ShardId, is_write: bool, now: Micros) -> Option<Serving> {
        let serving = self.core.borrow().serving(id, now)?;
        let must_wait = self.uncommitted.borrow().is_full()
            || is_write && !serving.accepts_writes
            || is_write && serving.has_followers && self.has_backlog(id, BACKLOG_BYTES_MAX);
        (!must_wait).then_some(serving)
    }

    /// Returns whether a replica of a shard has not acknowledged this many bytes.
    #[inline]
    pub(super) fn has_backlog(&self, id: ShardId, bytes: usize) -> bool {
        self.core.borrow().followers(id).any(|node| bytes <= self.outbox.borrow().backlog(node))
    }

    /// Collects the changes to tables for `replicate_keys`.
    pub(super) fn table_listener(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        serving: &Serving,
    ) -> impl FnMut(u64, TableChange<'_>) {
        move |table, change| {
            if serving.has_followers {
                keyspace.reported_reads().record_change(change);
                self.write_entries.borrow_mut().add_change(id, table, change);
            }
        }
    }

    /// Sends the replicas each key of a write command that is absent, or was written after
    /// `version_before`. The keys must be distinct: copies of a large value could overflow the batch.
    pub(super) fn replicate_keys<'a>(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        keys: impl IntoIterator<Item = &'a [u8]>,
        version_before: u64,
    ) {
        let (store, round) = (keyspace.cache().store(), self.core.borrow().round());
        let write_count = keyspace.cache().last_version() - version_before;
        // The store keeps 32 bits of a version. Taking an old key for a new one does no harm.
        let is_new = |version: u64| {
            u64::from((version as u32).wrapping_sub(version_before as u32).wrapping_sub(1))
                < write_count
        };
        let is_live = |at_ms: u64| at_ms == 0 || !is_expired(at_ms, runtime::clock::wall_ms());
        for key in keys {
            let slot = slots::slot(key);
            let entry =
                match store.peek_typed(slot, key).filter(|(found, _)| is_live(found.expires_at_ms))
                {
                    Some((found, _)) if !is_new(found.version) => continue,
                    Some((found, value_type)) => match found.value {
                        Value::Memory(value) => {
                            if let Some(table) = ChunkTable::id_in(value, value_type) {
                                self.refill_if_renamed(id, &store, table);
                            }
                            keyspace.reported_reads().record_write(key, value);
                            Entry::put(key, value, value_type.to_byte(), found.expires_at_ms)
                        }
                        Value::Log(..) => unreachable!("an in-memory keyspace has no log"),
                    },
                    None => Entry::Delete { key },
                };
            self.write_entries.borrow_mut().add(id, &entry);
            self.uncommitted.borrow_mut().record_write(slot, round);
        }
        self.send_write(id);
    }

    #[inline]
    fn replicate_put(&self, keyspace: &Keyspace, slot: u16, key: &[u8], value: &[u8]) {
        keyspace.reported_reads().record_write(key, value);
        self.replicate(keyspace.shard_of(slot), &Entry::Put { key, value, expires_at_ms: 0 });
        self.uncommitted.borrow_mut().record_write(slot, self.core.borrow().round());
    }

    #[inline]
    pub(super) fn replicate(&self, id: ShardId, entry: &Entry<'_>) {
        assert!(!self.large_writes.borrow().has(id), "no entry is sent between a write's parts");
        let mut outbox = self.outbox.borrow_mut();
        self.core.borrow().followers(id).for_each(|to| outbox.add_entry(to, id.keyspace, entry));
    }

    fn finish_write(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        reply: Reply,
        now: Micros,
    ) -> Executed {
        let round = self.core.borrow().round();
        self.end_write(id, now);
        let serving = self.core.borrow().serving(id, now).expect("it served this write at `now`");
        assert!(round <= serving.written, "a reply waits for the round that has its write");
        assert!(
            serving.committed < serving.written || !self.large_writes.borrow().has(id),
            "a write is not committed before its last part is sent"
        );
        let must_wait = keyspace.is_sync() && serving.committed < serving.written;
        Executed { reply, awaits: must_wait.then_some(serving.written), is_write: true }
    }

    /// Tells the core of a write. A round ends only here, so a replica applies all of a write or
    /// nothing.
    #[inline]
    pub(super) fn end_write(&self, id: ShardId, now: Micros) {
        self.step_at(now, Input::Wrote(id));
        self.end_round_soon();
    }
}

impl Executed {
    /// Replies `OK` when a shard's writes so far are committed.
    pub(super) fn once_committed(&Serving { committed, written, .. }: &Serving) -> Executed {
        Executed {
            reply: Reply::OK,
            awaits: (committed < written).then_some(written),
            is_write: false,
        }
    }

    fn at_once(reply: Reply) -> Executed {
        Executed { reply, awaits: None, is_write: false }
    }
}

/// Returns the error for a request that got no result in time, or whose primary was replaced.
pub(super) fn unanswered(may_be_applied: bool) -> Reply {
    match may_be_applied {
        true => ErrorKind::Timeout.reply(
            "the primary or a replica did not answer; the outcome is unknown: the write may or may \
             not happen",
        ),
        false => {
            ErrorKind::NoLeader.reply("no primary answered in time; nothing was changed: try again")
        }
    }
}
