//! Evaluates a transaction into the writes and conditions of one entry.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use bytes::Bytes;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::reply::Reply;
use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::Draft;
use crate::command::properties::PLAIN_SET;
use crate::command::transaction::{Destination, Environment, StoredKeys, Transaction};
use crate::command::{OwnedInvocation, Statement};
use crate::encoding::bounds::has_key;
use crate::encoding::refusal::Limit;
use crate::evaluation::hidden_keys::is_hidden;
use crate::evaluation::{REPLY_SIZE_MAX, View, Write};
use crate::replication::group::Group;
use crate::state_machine::{GroupView, Missing, ShardKeys};

/// Maximum size of the values that one transaction reads from disk. They stay in memory until it
/// finishes, regardless of the memory budget.
const FETCHED_BYTES_MAX: usize = 2 * REPLY_SIZE_MAX;

impl Draft<'_> {
    pub(super) fn run_transaction(
        &mut self,
        group: &Group,
        transaction: &Transaction,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let watches = transaction.watches.iter();
        let salt = self.token_salt(group);

        // `count` visits every key, so that all spilled ones are reloaded in one batch.
        if watches.clone().filter(|(key, token)| self.token(group, key, view) != *token).count()
            != 0
        {
            return Ok(Reply::NullArray);
        }
        self.conditions.extend(watches.rev().map(|(key, token)| (key.clone(), token ^ salt)));

        let mapping = self.time_mapping;
        let only_reads = transaction.only_reads();
        // The shards of a keyspace share a store, so the view itself accepts any key.
        let is_in_shard = |key: &[u8]| match &self.bounds {
            Some(bounds) => has_key(if only_reads { &bounds.held } else { &bounds.writable }, key),
            None => self.slots.contains(&slots::slot(key)),
        };
        let time_ms = || view.scan_time_ms(&(0..SLOT_COUNT));
        let keys = ShardKeys::new(self.store, Some(group.proposals.overlay()), &time_ms);
        let has_all_keys = self.bounds.is_none() && self.slots == (0..SLOT_COUNT) && !only_reads;

        let environment = Environment {
            view: &mapping.view(view),
            destination: Destination::Log,
            is_in_shard: &is_in_shard,
            is_unread: &|key| view.was_just_missed(key),
            stored_keys: has_all_keys.then_some(&keys as &dyn StoredKeys),
            subscriptions: self.feed.broker(),
            wants_changes: self.feed.is_wanted(),
            now_ms: mapping.wall_ms(),
            time_us: &|| self.script_clock.next_us(mapping.wall_ms()),
        };

        let (mut reply, effects) = transaction.evaluate(&environment);
        keys.check()?;
        if !effects.missing.is_empty() && !PlantedBug::ColdValueTreatedAsAbsent.is_planted() {
            return self.fetch_or_refuse(effects.missing);
        }

        if let Some(targets) = &mut self.targets {
            targets.extend(effects.targets().map(Bytes::copy_from_slice));
        }
        let keys = effects.keys.iter();
        self.conditions.extend(keys.filter_map(|(key, it)| Some((key.clone(), it.version_read?))));
        self.add_writes(effects.writes());
        self.move_chunks_ahead(group);
        transaction.fill_in_tokens(&mut reply, |key| self.token(group, key, view));
        self.has_popped = effects.has_popped;
        (self.changes, self.may_add) = (effects.changes, effects.may_add);
        Ok(reply)
    }

    /// Commands on distinct keys need no buffer.
    pub(super) fn run_batch(
        &mut self,
        group: &Group,
        batch: &Transaction,
        view: &GroupView<'_>,
    ) -> Result<Reply, Missing> {
        let mut hashes = SmallVec::<u64, 32>::new();
        for command in batch.commands() {
            let Some(key) = command.single_key() else {
                return self.run_transaction(group, batch, view);
            };
            hashes.push(FixedState::default().hash_one(key));
        }
        hashes.sort_unstable();
        if hashes.windows(2).any(|it| it[0] == it[1]) {
            return self.run_transaction(group, batch, view);
        }

        let has_plain_puts =
            view.default_ttl_ms() == 0 && self.targets.is_none() && !self.feed.is_wanted();
        self.writes.reserve(hashes.len());
        let mut replies = Vec::with_capacity(hashes.len());
        for statement in &batch.statements {
            let Statement::Command(command) = statement else { continue };
            if let Some(put) = plain_put(command).filter(|_| has_plain_puts) {
                self.writes.push(put);
                self.may_add = true;
                replies.push(Reply::OK);
            } else {
                replies.push(self.run(command, view)?);
            }
        }
        Ok(Reply::Array(replies))
    }

    fn fetch_or_refuse(&mut self, missing: BTreeSet<Bytes>) -> Result<Reply, Missing> {
        let size_of = |key: &Bytes| self.store.peek(slots::slot(key), key).map(|found| found.size);
        let size = self.fetched.bytes()
            + missing.iter().filter_map(size_of).map(|size| size as usize).sum::<usize>();
        if FETCHED_BYTES_MAX < size {
            return Ok(self.refuse(Limit::Transaction.reply(format_args!(
                "needs {size} bytes of values that are not in memory, but the \
                 limit is {FETCHED_BYTES_MAX}"
            ))));
        }
        Err(Missing::Values(missing.into_iter().collect()))
    }
}

/// Returns the write of a `SET` without options, unless its handler must check the key or divide the value.
#[inline]
fn plain_put(command: &OwnedInvocation) -> Option<Write> {
    let [_, key, value] = command.arguments() else { return None };
    let is_plain =
        command.borrowed().has(PLAIN_SET) && !is_hidden(key) && value.len() <= VALUE_SIZE_MAX;
    is_plain.then(|| Write::Put {
        key: key.clone(),
        value: value.clone(),
        value_type: ValueType::STRING,
        expires_at_ms: 0,
    })
}
