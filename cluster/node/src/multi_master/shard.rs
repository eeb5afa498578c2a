//! A replica's state for one shard: its actor, its counter and its floor.
//!
//! The *floor* is a version vector that applies to every key of the shard: the replica has seen each
//! version in it, and has either stored it or knows that it was replaced.
//!
//! **Invariant.** No dot is used twice. Counters are reserved durably before their use, and a replica
//! that has lost data takes a new actor.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::version::{Dot, VersionVector};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use tokio::sync::Mutex;

use super::layout::Layout;
use super::local_store::LocalStore;
use super::unlisted::Unlisted;
use super::{RESERVED_PREFIX, Result};
use crate::task::WriteClass;

/// Number of counters that one write of the state reserves.
const RESERVED_COUNT: u64 = 1 << 16;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The durable state: 8 actor, 8 reserved, 8 generation, 1 is_incomplete, floor.
#[derive(Debug, Clone, PartialEq, Eq, evenkeel_derive::Tables)]
pub(super) struct Stored {
    pub(super) actor: u64,
    /// No dot of the actor has a higher counter.
    reserved: u64,
    /// Requests of an earlier generation are refused, even after a restart with an older map.
    pub(super) generation: u64,
    /// The replica may have lost acknowledged writes, so it does not count for reads.
    pub(super) is_incomplete: bool,
    /// The floor, apart from the actor's own dots.
    pub(super) floor: VersionVector,
}

#[derive(evenkeel_derive::Tables)]
pub(super) struct Shard {
    key: Vec<u8>,
    stored: RefCell<Stored>,
    /// Held while the state is being written.
    writing: Mutex<()>,
    last_counter: Cell<u64>,
    /// The writes in progress, by ticket, each with `last_counter` at its start.
    writes: RefCell<BTreeMap<u64, u64>>,
    next_ticket: Cell<u64>,
    /// The keys that will have no value from some time on, with their causal contexts.
    pub(super) dead: RefCell<BTreeMap<(u64, Bytes), VersionVector>>,
    /// The keys without a value that `dead` omits.
    pub(super) unlisted: Unlisted,
    /// Whether the last pass of anti-entropy has reached too few replicas for a purge.
    pub(super) is_cut_off: Cell<bool>,
    /// The replica has every extension of a TTL that ended until this time, in Unix milliseconds.
    pub(super) settled_ms: Cell<u64>,
    /// The keys that have a value, and resets to purge.
    pub(super) with_resets: RefCell<BTreeSet<Bytes>>,
}

/// Marks a write as in progress until it is dropped.
pub(super) struct Ticket<'a>(&'a Shard, u64);

/// Returns the number of the shard whose state this is, if the replica has lost some of its data.
pub(crate) fn incomplete_shard(key: &[u8], state: Bytes) -> Option<u16> {
    let number = std::str::from_utf8(key.strip_prefix(RESERVED_PREFIX)?).ok()?.parse().ok()?;
    Stored::decode(state).is_none_or(|stored| stored.is_incomplete).then_some(number)
}

impl Stored {
    /// Returns the state of a replica that has seen nothing.
    fn new(generation: u64, is_incomplete: bool) -> Stored {
        let actor = runtime::random_u64();
        let floor = VersionVector::default();
        Stored { actor, reserved: 0, generation, is_incomplete, floor }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        [self.actor, self.reserved, self.generation]
            .into_iter()
            .for_each(|it| bytes.put_u64_le(it));
        bytes.push(self.is_incomplete.into());
        self.floor.encode(&mut bytes);
        bytes
    }

    fn decode(mut bytes: Bytes) -> Option<Stored> {
        let mut number = || bytes.try_get_u64_le().ok();
        let actor = number()?;
        let reserved = number()?;
        let generation = number()?;
        let is_incomplete = bytes.try_get_u8().ok()? != 0;
        let floor = VersionVector::decode(&mut bytes)?;
        Some(Stored { actor, reserved, generation, is_incomplete, floor })
    }
}

impl Shard {
    /// `was_damaged` says whether corruption may have erased a stored state.
    pub(super) fn new(number: u16, was_damaged: bool) -> Shard {
        Shard {
            key: [RESERVED_PREFIX, number.to_string().as_bytes()].concat(),
            stored: RefCell::new(Stored::new(0, was_damaged)),
            writing: Mutex::new(()),
            last_counter: Cell::default(),
            writes: RefCell::default(),
            next_ticket: Cell::default(),
            dead: RefCell::default(),
            unlisted: Unlisted::default(),
            is_cut_off: Cell::default(),
            settled_ms: Cell::default(),
            with_resets: RefCell::default(),
        }
    }

    /// Reads the stored state, if there is one.
    pub(super) async fn load(&self, store: &LocalStore) -> Result<()> {
        let stored = match store.get(&self.key).await {
            Ok(None) => return Ok(()),
            Ok(Some(bytes)) => Stored::decode(bytes),
            Err(error) if error.kind() == ErrorKind::ValueLost => None,
            Err(error) => return Err(error),
        };
        let Some(stored) = stored else { return self.reset(store, true).await };
        if !PlantedBug::DotReused.is_planted() {
            self.last_counter.set(stored.reserved);
        }
        self.stored.replace(stored);
        Ok(())
    }

    /// Returns whether the state takes a key in the store.
    pub(super) fn is_in(&self, store: &LocalStore) -> bool {
        store.size_of(self.state_slot(), &self.key).is_some()
    }

    /// Returns the hash slot of the key that has the state.
    pub(super) fn state_slot(&self) -> u16 {
        slots::slot(&self.key)
    }

    pub(super) fn stored(&self) -> std::cell::Ref<'_, Stored> {
        self.stored.borrow()
    }

    pub(super) fn floor(&self) -> VersionVector {
        let stored = self.stored();
        let writes = self.writes.borrow();
        let counter = writes.values().next().copied().unwrap_or(self.last_counter.get());
        let mut floor = stored.floor.clone();
        floor.insert(Dot { actor: stored.actor, counter });
        floor
    }

    /// Changes the state durably.
    pub(super) async fn update(
        &self,
        store: &LocalStore,
        change: impl FnOnce(&mut Stored),
    ) -> Result<()> {
        let _writing = self.writing.lock().await;
        let mut stored = self.stored().clone();
        change(&mut stored);
        assert!(self.stored().reserved <= stored.reserved, "a reservation is never withdrawn");
        assert!(self.stored().generation <= stored.generation, "a fence is never lowered");

        if stored != *self.stored() {
            store.put(&self.key, Some(&stored.encode()), WriteClass::Delete).await?;
            self.stored.replace(stored);
        }
        Ok(())
    }

    /// Forgets the floor and takes a new actor. This must precede the loss of any key, which would
    /// otherwise look like a delete.
    pub(super) async fn reset(&self, store: &LocalStore, is_incomplete: bool) -> Result<()> {
        let reset = |stored: &mut Stored| {
            // The counter keeps running, so the floor may claim its earlier values for the new actor.
            let reserved = stored.reserved;
            *stored = Stored { reserved, ..Stored::new(stored.generation, is_incomplete) };
        };
        self.update(store, reset).await
    }

    /// Begins a write. Fails if the replica knows a later generation.
    pub(super) fn begin_write(&self, layout: &Layout) -> Result<Ticket<'_>> {
        if layout.generation < self.stored().generation && !layout.is_unfenced {
            return Err(ErrorKind::TryAgain.error("the shard has moved"));
        }
        let ticket = self.next_ticket.replace(self.next_ticket.get() + 1);
        self.writes.borrow_mut().insert(ticket, self.last_counter.get());
        Ok(Ticket(self, ticket))
    }

    /// Refuses the writes of earlier generations from now on, and waits for those in progress.
    pub(super) async fn fence(&self, store: &LocalStore, generation: u64) -> Result<()> {
        self.update(store, |stored| stored.generation = stored.generation.max(generation)).await?;
        let end = self.next_ticket.get();
        while self.writes.borrow().range(..end).next().is_some() {
            runtime::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Ticket<'_> {
    /// Returns a new dot for the write in progress.
    pub(super) async fn next_dot(&self, store: &LocalStore) -> Result<Dot> {
        let shard = self.0;
        while shard.stored().reserved <= shard.last_counter.get() {
            let reserved = shard.last_counter.get() + RESERVED_COUNT;
            Box::pin(shard.update(store, |it| it.reserved = it.reserved.max(reserved))).await?;
        }

        shard.last_counter.update(|counter| counter + 1);
        assert!(
            shard.last_counter.get() <= shard.stored().reserved,
            "a dot is reserved before its use"
        );
        Ok(Dot { actor: shard.stored().actor, counter: shard.last_counter.get() })
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let write = self.0.writes.borrow_mut().remove(&self.1);
        assert!(write.is_some(), "a write is in progress until its ticket is dropped");
    }
}
