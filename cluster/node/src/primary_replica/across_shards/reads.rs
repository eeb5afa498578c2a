//! Locks keys for a coordinator, and returns their values.

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Input;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::{ChunkTable, Store, Value};
use evenkeel_wire::reply::Reply;

use super::participant::{Participant, Participation};
use super::step::{LockAll, PIECE_SIZE, Query, Read, Values};
use crate::cache::salt_token;
use crate::command::codec::decode_command;
use crate::context::now;
use crate::diagnostics::buggify::batch_limit;
use crate::encoding::transaction::KeyWrite;
use crate::evaluation::hidden_keys;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::locks::KeyId;
use crate::primary_replica::replies::unanswered;
use crate::primary_replica::waiting::NotExecuted;
use crate::primary_replica::work::Work;
use crate::request::coordination::{EARLY_BYTES_MAX, EARLY_VALUE_SIZE};
use crate::task::step::{KeyState, KeyStates, conflict, encode_reply};
use crate::types::collection::links;

/// What a reply has of the values that the coordinator has not asked for.
struct Early {
    budget: usize,
    chunks: Vec<KeyWrite>,
}

impl Participant {
    pub(super) fn lock_and_read(
        &self,
        keyspace: &Keyspace,
        own: &mut Participation,
        read: &Read,
    ) -> Result<Reply, NotExecuted> {
        // The holder of all keys may be waiting for this transaction on another node.
        let is_guest = keyspace.locks().is_guest(own.id);
        if own.keys.is_empty() && keyspace.locks().are_all_locked() && !is_guest {
            return Ok(conflict());
        }

        let ids = Vec::from_iter(read.keys.iter().map(|key| KeyId::of(key)));
        let now = now();

        let is_taken = |key: &&KeyId| match read.has_priority || is_guest {
            true => keyspace.locks().holder(**key).is_some_and(|holder| holder != own.id),
            false => keyspace.locks().blocks_id(**key),
        };
        if let Some(key) = ids.iter().find(is_taken) {
            return if read.waits { Err(NotExecuted::Locked(*key)) } else { Ok(conflict()) };
        }

        let cache = keyspace.cache();
        let wall_ms = self.host.context.wall_ms();
        let mut early =
            Early { budget: batch_limit(EARLY_BYTES_MAX, "early-reads"), chunks: Vec::new() };
        let mut keys = Vec::with_capacity(ids.len());

        for key in &read.keys {
            let slot = slots::slot(key);
            let shard = keyspace.shard_of(slot);
            let Some(serving) = self.host.serving(shard, false, now) else {
                // A long evaluation lets the lease of its node expire, so a new attempt would not help.
                let is_brief = read.has_priority && keyspace.is_primary(slot);
                return if is_brief {
                    Err(NotExecuted::Unavailable)
                } else {
                    Ok(unanswered(false))
                };
            };
            own.shards.insert(shard.shard);
            cache.store_mut().touch(slot, key);
            let token = salt_token(cache.watch(key), serving.epoch);
            keys.push(KeyState { token, ..early.state_of(&cache.store(), slot, key) });
            self.host.report_read(keyspace, &serving, slot, key);
        }

        keyspace.locks().lock(&ids, own.id);
        own.keys.extend(ids);
        let Some(wanted) = values_of(&cache.store(), &read.wanted) else { return Ok(conflict()) };

        let time_us = self.host.context.script_clock().next_us(wall_ms);
        let states = KeyStates { keys, wall_ms, time_us, ..KeyStates::default() };
        Ok(encode_reply(&Values { states, wanted, early: early.chunks }))
    }

    pub(super) fn lock_all(
        &self,
        keyspace: &Keyspace,
        own: &mut Participation,
        lock: &LockAll,
    ) -> Reply {
        let is_primary = |(shard, epoch): (&u32, &u64)| {
            let shard = u16::try_from(*shard).ok().filter(|shard| *shard < keyspace.shard_count());
            shard.is_some_and(|shard| {
                keyspace.is_primary_of(shard) && keyspace.epoch_of(shard) == *epoch
            })
        };
        // A flush would wait for the sealed shards, and so reach only a part of this layout.
        let is_sealing = !own.holds_all && self.host.core.borrow().is_sealing(keyspace.id());
        if is_sealing || !lock.epochs.iter().all(is_primary) {
            return unanswered(false);
        }

        if !own.holds_all && keyspace.locks().lock_all(own.id) {
            own.holds_all = true;
            self.host.step(Input::AllKeysLocked(keyspace.id(), true));
            // Their transactions hold locks on other nodes, for which this one must wait.
            self.host.end_waiting(keyspace, |waiting| matches!(waiting.work, Work::Step(_)));
        }
        Reply::Integer((own.holds_all && !keyspace.locks().has_key_holders()).into())
    }

    pub(super) fn query(
        &self,
        keyspace: &Keyspace,
        own: &Participation,
        query: &Query,
    ) -> Result<Reply, NotExecuted> {
        let owned = match decode_command(query.arguments.clone()) {
            Ok(owned) => owned,
            Err(error) => return Ok(error.into()),
        };
        let command = owned.borrowed();
        let is_locked = |key: &[u8]| keyspace.locks().holder(KeyId::of(key)) == Some(own.id);
        if command.is_write() || command.over_all_keys().is_some() || !command.keys().all(is_locked)
        {
            return Ok(conflict());
        }
        let execute = || keyspace.cache().execute_now(&command, &mut |_, _| ());
        self.host.context.long_work().run(execute).ok_or(NotExecuted::MustWait)
    }
}

impl Early {
    fn state_of(&mut self, store: &Store, slot: u16, key: &[u8]) -> KeyState {
        let Some((found, value_type)) = store.peek_typed(slot, key) else {
            return KeyState::default();
        };
        let Value::Memory(value) = found.value else {
            unreachable!("an in-memory keyspace has no log")
        };
        let state = KeyState {
            token: 0,
            size: Some(value.len() as u32),
            value: self.take(value),
            expires_at_ms: found.expires_at_ms,
            value_type: value_type.to_byte().into(),
        };
        self.add_ends(store, value, value_type);
        state
    }

    /// Adds the paths to the first and the last element of a collection, which is all that a queue needs.
    fn add_ends(&mut self, store: &Store, root: &[u8], value_type: ValueType) -> Option<()> {
        let id = ChunkTable::id_in(root, value_type)?;
        let table = store.table(id)?;
        let tops = links::of_root(root, value_type)?;
        let mut pending = Vec::from_iter(tops.into_iter().rev().map(|link| (link, [true; 2])));
        while let Some((link, [is_first, is_last])) = pending.pop() {
            let chunk = table.get(link.number)?;
            let key = hidden_keys::table_chunk(id, link.number).into();
            let value = Some(self.take(chunk)?);
            self.chunks.push(KeyWrite { key, value, ..KeyWrite::default() });
            let children = links::of_node(chunk, link.height)?;
            pending.extend(children.first().filter(|_| is_first).map(|it| (*it, [true, false])));
            pending.extend(children.last().filter(|_| is_last).map(|it| (*it, [false, true])));
        }
        Some(())
    }

    fn take(&mut self, value: &[u8]) -> Option<Bytes> {
        self.budget =
            self.budget.checked_sub(value.len()).filter(|_| value.len() <= EARLY_VALUE_SIZE)?;
        Some(Bytes::copy_from_slice(value))
    }
}

/// Returns `None` if one of the keys or tables has been evicted.
fn values_of(store: &Store, keys: &[Bytes]) -> Option<Vec<KeyWrite>> {
    let mut values = Vec::new();
    let mut size = 0;
    for key in keys {
        let value = match hidden_keys::decode_table_chunk(key) {
            Some((id, number)) => store.table(id)?.get(number),
            None if let Value::Memory(value) = store.peek(slots::slot(key), key)?.value => {
                Some(value)
            }
            None => return None,
        };
        size += value.map_or(0, <[u8]>::len);
        values.push(KeyWrite {
            key: key.clone(),
            value: value.map(Bytes::copy_from_slice),
            ..KeyWrite::default()
        });
        if batch_limit(PIECE_SIZE, "read-pieces") <= size {
            break;
        }
    }
    Some(values)
}
