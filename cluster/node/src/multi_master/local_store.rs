//! Stores this node's copy of a keyspace in a private consensus group, whose only voter is this node.
//! That gives it the log's group commit, compaction, encryption and recovery.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_engine::store::Value;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;

use super::{RESERVED_PREFIX, Result};
use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};
use crate::context::{NodeContext, Shards, keyspace_of};
use crate::router::GroupClient;
use crate::storage::{Hold, KeySpill, Storage};
use crate::task::{Task, WriteClass};

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A read error may be transient, so a value counts as lost only after this many attempts.
const READ_ATTEMPT_COUNT: u32 = 8;
/// The memory of a deleted or expiring key in a replica's two tables, without the copies of its name.
const ENDING_KEY_OVERHEAD: usize = 200;
/// A key in the store takes at least this much besides its name.
const STORED_KEY_OVERHEAD: usize = 16;

#[derive(evenkeel_derive::Tables)]
pub(super) struct LocalStore {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    spill: Rc<KeySpill>,
    client: Rc<GroupClient>,
    group: u32,
    /// See `count_ending_key`.
    ending_bytes: Cell<u64>,
    has_abandoned_write: Cell<bool>,
}

pub(super) struct KeyChange {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
}

impl LocalStore {
    pub(super) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        spill: &Rc<KeySpill>,
        client: &Rc<GroupClient>,
        keyspace: KeyspaceId,
    ) -> LocalStore {
        LocalStore {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            spill: Rc::clone(spill),
            client: Rc::clone(client),
            group: Shards::by_hash(keyspace, 1).groups().start,
            ending_bytes: Cell::default(),
            has_abandoned_write: Cell::default(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.context.is_stopping() && self.context.has_group(self.group)
    }

    /// Returns about how many deleted or expiring keys would fill the keyspace's memory.
    pub(super) fn ending_key_capacity(&self) -> usize {
        let settings = self.context.settings();
        let bytes_max = settings.memory_bytes_max(&settings.of(keyspace_of(self.group)));
        bytes_max as usize / (2 * ENDING_KEY_OVERHEAD)
    }

    /// Fails once the store was closed during a write, which may still take effect. The floor has the dot of that
    /// write, so another replica would conclude from this one's keys or tree that it was replaced.
    pub(super) fn check_no_write_abandoned(&self) -> Result<()> {
        if self.has_abandoned_write.get() && !PlantedBug::AbandonedWriteInFloor.is_planted() {
            return Err(ErrorKind::Stopping.error(""));
        }
        Ok(())
    }

    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.get_from_memory(key) {
            Some(value) => Ok(value),
            None => Box::pin(self.get_through_group(key)).await,
        }
    }

    /// Returns `None` if the group is not ready or the disk is needed. The stored keys have no TTL.
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.client.has_lease(self.group).then_some(())?;
        let slot = slots::slot(key);
        let mut store = self.storage.store_of_mut(self.group);
        (!store.may_be_spilled(slot, key)).then_some(())?;
        match store.get(slot, key).map(|found| found.value) {
            None => Some(None),
            Some(Value::Memory(value)) => Some(Some(Bytes::copy_from_slice(value))),
            Some(Value::Log(..)) => None,
        }
    }

    async fn get_through_group(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let mut attempt_count = 0;
        loop {
            attempt_count += 1;
            let task = Task::Command(command_of(&[b"GET", key])?);
            match self.client.try_call(self.group, task).await {
                Ok(Reply::Bulk(value)) => return Ok(Some(value)),
                Ok(_) => return Ok(None),
                Err(error)
                    if attempt_count < READ_ATTEMPT_COUNT
                        && error.kind() == ErrorKind::ValueLost =>
                {
                    runtime::sleep(RETRY_PAUSE).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Sets or deletes a key durably. After an error the key is unchanged, unless the store has been
    /// closed: an attempt with an unknown outcome is repeated until one succeeds.
    pub(super) async fn put(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        class: WriteClass,
    ) -> Result<()> {
        let command = || match value {
            Some(value) => command_of(&[b"SET", key, value]),
            None => command_of(&[b"DEL", key]),
        };
        self.write(class, |class| self.client.write_private(self.group, command, class)).await
    }

    /// Like `put`, for several keys in one log entry.
    pub(super) async fn change(&self, changes: &[KeyChange], class: WriteClass) -> Result<()> {
        let statement = |KeyChange { key, value }: &KeyChange| {
            let arguments = match value {
                Some(value) => vec!["SET".into(), key.clone(), value.clone()],
                None => vec!["DEL".into(), key.clone()],
            };
            OwnedInvocation::parse(arguments).map(Statement::Command)
        };
        // A command that fails would not keep the others of its transaction from taking effect.
        if changes.iter().flat_map(|change| &change.value).any(|value| VALUE_SIZE_MAX < value.len())
        {
            return Err(
                ErrorKind::Rejected.error("the concurrent versions of an element are too large")
            );
        }
        let statements: Vec<Statement> = changes.iter().map(statement).collect::<Result<_>>()?;
        let attempt = |class| {
            let task = Task::Transaction(Transaction::of(statements.clone()));
            self.client.write(self.group, task, class).map(Reply::into_result)
        };
        self.write(class, attempt).await
    }

    async fn write<F: Future<Output = Result<Reply>>>(
        &self,
        class: WriteClass,
        attempt: impl Fn(WriteClass) -> F,
    ) -> Result<()> {
        let mut is_in_doubt = false;
        loop {
            // The caller holds a lock that a delete may need, so a retry must not wait for space.
            let class = if is_in_doubt { WriteClass::Delete } else { class };
            let Err(error) = attempt(class).await else {
                return Ok(());
            };
            is_in_doubt |= error.kind().outcome() != Outcome::NotApplied;
            if !is_in_doubt {
                return Err(error);
            } else if !self.is_open() {
                self.has_abandoned_write.set(true);
                return Err(ErrorKind::Stopping.error(""));
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the clients' keys in a hash slot. A `get` must have succeeded before, which shows that
    /// the store is loaded. `hold` keeps reloaded keys in memory for the calls with the next slots.
    pub(super) async fn keys_in(&self, slot: u16, hold: &mut Hold) -> Result<Vec<Bytes>> {
        let mut keys = self.all_keys_in(slot, hold).await?;
        keys.retain(|key| !key.starts_with(RESERVED_PREFIX));
        Ok(keys)
    }

    /// Like `keys_in`, with the reserved keys.
    pub(super) async fn all_keys_in(&self, slot: u16, hold: &mut Hold) -> Result<Vec<Bytes>> {
        if self.storage.store_of(self.group).spilled_in_bucket(slot) != 0 {
            *hold = Hold::default();
            let reloaded = Box::pin(self.spill.reload_bucket(self.group, slot, hold)).await;
            reloaded.ok_or_else(|| ErrorKind::Stopping.error(""))?;
        }
        let store = self.storage.store_of(self.group);
        Ok(store.keys_in(slot).map(|(key, _)| Bytes::copy_from_slice(key)).collect())
    }

    /// Counts a deleted or expiring key against the memory budget, or ends that. The replica keeps such a key
    /// in memory even if the store spills it.
    pub(super) fn count_ending_key(&self, key: &[u8], is_added: bool) {
        let size = match self.context.settings().pool_bytes() {
            Some(_) => 2 * key.len() + ENDING_KEY_OVERHEAD,
            // A budget that holds the keys without spilling must remain enough.
            None => key.len() + STORED_KEY_OVERHEAD,
        } as u64;
        self.ending_bytes.update(|bytes| if is_added { bytes + size } else { bytes - size });
        if self.is_open() {
            let mut store = self.storage.store_of_mut(self.group);
            store.set_reserved(self.ending_bytes.get());
            // Any excess over the budget would refuse the next write.
            let excess = store.bytes_used().saturating_sub(store.enforced_bytes_max());
            if excess != 0 {
                store.evict_some(excess);
            }
        }
    }

    /// Returns the number of keys in a hash slot, including the reserved ones.
    pub(super) fn len_in(&self, slot: u16) -> usize {
        self.storage.store_of(self.group).len_in(slot)
    }

    /// Returns the size of a key's versions, if this node has them. For a spilled key it is an upper bound.
    pub(super) fn size_of(&self, slot: u16, key: &[u8]) -> Option<usize> {
        Some(self.storage.store_of(self.group).value_size_bound(slot, key)? as usize)
    }
}

/// The key may come from a peer, and so be too long.
fn command_of(arguments: &[&[u8]]) -> Result<OwnedInvocation> {
    OwnedInvocation::parse(OwnedCommand::of(arguments).arguments)
}
