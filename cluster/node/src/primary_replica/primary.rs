//! Executes requests on a shard's primary.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::Serving;
use evenkeel_wire::peer::primary_replica::Entry;
use evenkeel_wire::reply::Reply;

use super::across_shards::{Participant, leave_transactions};
use super::host::Host;
use super::keyspace::Keyspace;
use super::locks::KeyId;
use super::receipts::Origin;
use super::replies::{Executed, resharded};
use super::waiting::NotExecuted::{self, MustWait, Unavailable};
use super::waiting::check_unlocked;
use super::work::Work;
use crate::cache::{Scope, salt_token};
use crate::command::transaction::Transaction;
use crate::command::{AllKeys, Invocation};
use crate::context::now;
use crate::protocol_events::Subject;
use crate::request::pipeline::PipelineOrder;
use crate::state_machine::key_scan;

/// Runs the requests of local clients, other nodes and coordinators.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Executor {
    pub(super) host: Rc<Host>,
    pub(super) participant: Participant,
}

impl Executor {
    pub(super) fn new(host: &Rc<Host>) -> Rc<Executor> {
        Rc::new(Executor { host: Rc::clone(host), participant: Participant::new(host) })
    }

    /// Fast path for `GET`. Returns `None` if the caller must use `execute`.
    #[inline]
    pub(crate) fn fast_get<T>(
        &self,
        id: KeyspaceId,
        slot: u16,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        let keyspace = self.host.keyspace(id)?;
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
        let serving = self.host.serving(keyspace.shard_of(slot), false, now)?;
        let is_committed = serving.committed == serving.written
            || !keyspace.is_sync()
            || self.host.replies.uncommitted().last_write(slot, &serving) <= serving.committed;
        let may_read = is_committed && !keyspace.locks().blocks(key);
        let taken = may_read.then(|| keyspace.cache().get(slot, key, take))??;
        self.host.report_read(keyspace, &serving, slot, key);
        self.host.observe_reply(
            keyspace,
            keyspace.shard_of(slot),
            [Subject::Key(key.into())],
            None,
        );
        Some(taken)
    }

    /// Fast path for a `SET` that is acknowledged at once. Returns `false` if nothing was written
    /// and the caller must use `execute`.
    #[inline]
    pub(crate) fn fast_set(
        &self,
        id: KeyspaceId,
        slot: u16,
        key: &[u8],
        value: &[u8],
        order: &PipelineOrder,
    ) -> bool {
        let Some(keyspace) = self.host.keyspace(id) else { return false };
        if keyspace.waits_for_replicas() {
            return false;
        }
        if !keyspace.is_primary(slot) || !order.write_may_run(slot) || keyspace.locks().blocks(key)
        {
            return false;
        }
        let id = keyspace.shard_of(slot);
        let now = now();
        let Some(serving) = self.host.serving(id, true, now) else { return false };
        if serving.has_followers && keyspace.is_sync() || !keyspace.cache().set(slot, key, value) {
            return false;
        }
        if serving.has_followers {
            self.host.replicate_put(&keyspace, slot, key, value);
            self.host.end_write(id, now);
        }
        self.host.record_write(order, id, self.host.map_epoch.get());
        true
    }

    /// Executes a request that arrived before `now`. A write with an origin leaves a receipt.
    pub(super) fn execute_work(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        work: &Work,
        origin: Option<&Origin>,
        now: Micros,
    ) -> Result<Executed, NotExecuted> {
        let executed = match self.host.earlier_result(keyspace, id, origin, now)? {
            Some(executed) => executed,
            None => self.execute_new_work(keyspace, id, work, origin, now)?,
        };
        self.host.observe_work(keyspace, id, work, &executed);
        Ok(executed)
    }

    #[inline]
    fn execute_new_work(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        work: &Work,
        origin: Option<&Origin>,
        now: Micros,
    ) -> Result<Executed, NotExecuted> {
        match work {
            Work::Command(command) => {
                self.execute_command(keyspace, id, &command.borrowed(), origin, now)
            }
            Work::Transaction(transaction) => {
                self.execute_transaction(keyspace, id, transaction, origin)
            }
            Work::Watch(key) => {
                let epoch = self.host.serving(id, false, now).ok_or(Unavailable)?.epoch;
                check_unlocked(keyspace, [&key[..]])?;
                let token = salt_token(keyspace.cache().watch(key), epoch);
                Ok(Executed::at_once(Reply::Array(vec![Reply::Integer(token as i64)])))
            }
            Work::AwaitCommit => {
                Ok(Executed::once_committed(&self.host.serving(id, false, now).ok_or(Unavailable)?))
            }
            Work::ReadWithAge(command) => {
                let mut executed =
                    self.execute_command(keyspace, id, &command.borrowed(), None, now)?;

                // `now` may precede the latest write.
                let now_us = crate::context::now().0;
                let age_of = |key| keyspace.key_ages().age_us(keyspace.cache(), key, now_us);
                let age =
                    Reply::Integer(command.borrowed().keys().map(age_of).min().unwrap_or(0) as i64);
                if !executed.reply.is_error() {
                    executed.reply = Reply::Array(vec![age, executed.reply]);
                }
                Ok(executed)
            }
            Work::ShardStep(step) => {
                self.participant.execute_shard_step(keyspace, id, step, origin, now)
            }
            Work::Recall => Ok(Executed::at_once(resharded())),
            Work::Step(_) => unreachable!("a step is not for one shard"),
        }
    }

    /// Like `execute_work`, for a command.
    pub(super) fn execute_command(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        command: &Invocation<'_>,
        origin: Option<&Origin>,
        now: Micros,
    ) -> Result<Executed, NotExecuted> {
        let is_write = command.is_write();
        let cache = keyspace.cache();
        let serving = self.host.serving(id, is_write, now).ok_or(Unavailable)?;
        assert!(serving.epoch == keyspace.epoch_of(id.shard), "only the current epoch is served");
        check_unlocked(keyspace, command.keys())?;

        if let Some((key, value)) = command.as_plain_set()
            && serving.has_followers
        {
            let slot = command.slot_of(key);
            if cache.set(slot, key, value) {
                self.host.replicate_put(keyspace, slot, key, value);
                let replicate = |entry: &Entry<'_>| self.host.replicate(id, entry);
                Host::keep_receipt(keyspace, id, origin, &Reply::OK, replicate);
                return Ok(self.host.finish_write(keyspace, id, Reply::OK, now));
            }
        }

        let version_before = cache.last_version();
        let reply = match command.over_all_keys() {
            Some(AllKeys::FlushDb | AllKeys::FlushAll) => {
                leave_transactions(&self.host, id, true);
                keyspace.discard(id.shard);
                cache.record_clear();
                self.host.replicate(id, &Entry::Clear { shard: id.shard });
                Reply::OK
            }
            Some(scan) => {
                let slots = keyspace.slots_of(id.shard);
                let now_ms = self.host.context.wall_ms();
                let evaluate = || key_scan::evaluate(scan, &cache.store(), slots, now_ms, None);
                let evaluated = self.host.context.long_work().run(evaluate).ok_or(MustWait)?;
                evaluated.expect("keys of an in-memory keyspace are never spilled").0
            }
            None => self
                .host
                .context
                .long_work()
                .run(|| {
                    cache
                        .execute_now(command, &mut self.host.table_listener(keyspace, id, &serving))
                })
                .ok_or(MustWait)?,
        };

        if !serving.has_followers {
            Host::keep_receipt(keyspace, id, origin.filter(|_| is_write), &reply, |_| ());
            return Ok(Executed::at_once(reply));
        } else if !is_write {
            return Ok(self.finish_read(keyspace, &serving, command, reply));
        }

        self.host.add_receipt(keyspace, id, origin, &reply);
        if command.keys().nth(1).is_none() {
            self.host.replicate_keys(keyspace, id, command.keys(), version_before);
        } else {
            let distinct = BTreeSet::from_iter(command.keys());
            self.host.replicate_keys(keyspace, id, distinct, version_before);
        }
        Ok(self.host.finish_write(keyspace, id, reply, now))
    }

    /// Reports a command's reads to the replicas, and finds the write that its reply must wait for.
    fn finish_read(
        &self,
        keyspace: &Keyspace,
        serving: &Serving,
        command: &Invocation<'_>,
        reply: Reply,
    ) -> Executed {
        let uncommitted = self.host.replies.uncommitted();
        let rounds = command.keys().map(|key| {
            let slot = command.slot_of(key);
            self.host.report_read(keyspace, serving, slot, key);
            uncommitted.last_write(slot, serving)
        });
        let round = rounds.max().unwrap_or(serving.written);
        let awaits = (keyspace.is_sync() && serving.committed < round).then_some(round);
        let awaits = awaits.filter(|_| !PlantedBug::ReadNotHeld.is_planted());
        Executed { reply, awaits, is_write: false }
    }

    pub(super) fn execute_transaction(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        transaction: &Transaction,
        origin: Option<&Origin>,
    ) -> Result<Executed, NotExecuted> {
        let now = now();
        let cache = keyspace.cache();
        let is_write = !transaction.only_reads();

        let serving = self
            .host
            .serving(id, is_write, now)
            .filter(|_| !transaction.must_wait())
            .ok_or(Unavailable)?;
        check_unlocked(keyspace, transaction.keys())?;
        let has_all_keys = keyspace.slots_of(id.shard) == (0..SLOT_COUNT);
        if has_all_keys && !keyspace.locks().is_empty() && transaction.covers_all_keys() {
            return Err(Unavailable);
        }

        // As part of the write, so that a replica applies both or neither.
        let replicate_flush = || {
            if serving.has_followers && !PlantedBug::FlushNotReplicated.is_planted() {
                self.host.write_entries.borrow_mut().add(id, &Entry::Clear { shard: id.shard });
            }
        };

        let version_before = cache.last_version();
        let is_in_shard = |key: &[u8]| keyspace.shard_of(slots::slot(key)) == id;
        let has_key = &|key: &[u8]| is_in_shard(key) && !keyspace.locks().blocks(key);
        // A token of another epoch turns into a random number, which matches no key.
        let scope = Scope {
            has_key,
            token_mask: salt_token(0, serving.epoch),
            on_flush: has_all_keys.then_some(&replicate_flush as &dyn Fn()),
        };

        let (reply, effects) = self
            .host
            .context
            .long_work()
            .run(|| {
                cache.run_transaction(
                    transaction,
                    scope,
                    &mut self.host.table_listener(keyspace, id, &serving),
                )
            })
            .ok_or(MustWait)?;

        if let Some(key) = effects.foreign_key.as_ref().filter(|key| is_in_shard(key)) {
            return Err(NotExecuted::Locked(KeyId::of(key)));
        } else if effects.foreign_key.is_some() {
            return Ok(Executed::at_once(reply));
        } else if !serving.has_followers {
            Host::keep_receipt(keyspace, id, origin.filter(|_| is_write), &reply, |_| ());
            return Ok(Executed::at_once(reply));
        }

        for (key, _) in effects.keys.iter().filter(|(_, it)| !it.is_target) {
            self.host.report_read(keyspace, &serving, slots::slot(key), key);
        }
        if !is_write {
            let must_wait = keyspace.is_sync() && serving.committed < serving.written;
            return Ok(Executed { reply, awaits: must_wait.then_some(serving.written), is_write });
        }
        self.host.add_receipt(keyspace, id, origin, &reply);
        self.host.replicate_keys(keyspace, id, effects.targets(), version_before);
        Ok(self.host.finish_write(keyspace, id, reply, now))
    }
}
