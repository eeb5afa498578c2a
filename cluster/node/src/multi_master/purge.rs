//! Frees the space of deleted and expired keys. Each replica discards expired values by itself, and a
//! key without a value is purged after a pass of anti-entropy.
//!
//! **Invariant.** A key is purged only when the floors of the replicas contain its causal context, so
//! that they reject any replaced version that arrives late. An expired key also needs a pass that began
//! `PURGE_DELAY_MS` after its expiry, which has collected every acknowledged renewal. The pass must
//! reach all replicas, after the former ones have handed over their keys. If a replica is full, a
//! majority suffices.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::Consistency;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::version::{Dot, VersionSet, VersionVector};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::multi_master::{Merge, Operation};

use super::anti_entropy::{Pass, hashes};
use super::layout::Layout;
use super::replica::{Locked, Replica, into_rounds};
use super::shard::Shard;
use super::{MultiMaster, RENEWAL_DELAY_MS_MAX, Result, encode_set, join_all};
use crate::context::now;
use crate::protocol_events::VersionEvent;
use crate::storage::Hold;
use crate::task::WriteClass;

/// The margin covers two clocks that differ from the majority's time by the tolerated amount.
const PURGE_DELAY_MS: u64 = RENEWAL_DELAY_MS_MAX + 1_000;
/// Maximum number of dead keys of a shard that a round examines.
const EXAMINED_COUNT_MAX: usize = 65_536;
/// Number of keys that are changed at one time.
const WINDOW: usize = 512;
/// The same for keys that are read with all their elements.
const RESET_WINDOW: usize = 32;

/// Purges the dead keys of one keyspace.
pub(super) struct Purger {
    node: Rc<MultiMaster>,
    replica: Rc<Replica>,
    /// By shard number.
    retiring: RefCell<BTreeMap<u16, Retiring>>,
    /// The shards that have not reached all replicas since one was last full. Otherwise purging would
    /// stop as soon as a single write fits.
    short_of_space: RefCell<BTreeSet<u16>>,
    /// The latest generation of each shard in which no former replica had keys.
    handed_over: RefCell<BTreeMap<u16, u64>>,
}

/// Dots of actors that no replica has any more. Only an actor's own replica adds its dots to a floor,
/// so the last dots of a lost replica would keep their keys from being purged.
struct Retiring {
    dots: VersionVector,
    generation: u64,
    /// By this time, every request that carries an earlier dot of these actors has timed out.
    quiet_us: u64,
    /// That time had passed, and no other node had keys of the shard. After one more pass, this
    /// replica has every earlier version that still exists.
    is_quiet: bool,
}

/// What the purges of one round share.
struct Round {
    node: Rc<MultiMaster>,
    replica: Rc<Replica>,
    layout: Layout,
    peers: Vec<ReplicaId>,
    /// What the floors of all replicas contain.
    stable: VersionVector,
    /// A key is purged only if it has had no value since this time.
    due_ms: u64,
}

/// Discards expired values, and shortens the lists of dead keys, until the keyspace is closed.
pub(super) async fn discard_expired(node: Rc<MultiMaster>, replica: Rc<Replica>) {
    while replica.store.is_open() {
        let now_ms = node.now_ms();
        let discard = |key: Bytes| {
            let replica = Rc::clone(&replica);
            async move {
                let mut locked = replica.lock(&key).await?;
                let mut versions = locked.versions.clone();
                versions.discard_expired(now_ms);
                locked.store(versions, WriteClass::Delete).await
            }
        };
        let mut discarded_count = 0;
        for keys in into_rounds(replica.due_discards(now_ms, WINDOW), |key| key) {
            discarded_count +=
                join_all(keys.into_iter().map(&discard)).await.iter().flatten().count();
        }
        if replica.unlist_dead(now_ms) {
            runtime::yield_now().await;
        } else if discarded_count < WINDOW {
            runtime::next_tick(node.heartbeats(2)).await;
        }
    }
}

impl Purger {
    pub(super) fn new(node: &Rc<MultiMaster>, replica: &Rc<Replica>) -> Purger {
        Purger {
            node: Rc::clone(node),
            replica: Rc::clone(replica),
            retiring: RefCell::default(),
            short_of_space: RefCell::default(),
            handed_over: RefCell::default(),
        }
    }

    /// Purges what a pass over a shard allows. The shard must not be moving.
    pub(super) async fn run(&self, layout: &Layout, pass: &Pass) -> Result<()> {
        let is_enough = self.has_reached_enough(layout, pass).await;
        let shard = &self.replica.shards[usize::from(layout.shard.shard)];
        shard.is_cut_off.set(!is_enough);
        let floors = pass.floors.values().filter(|_| is_enough).cloned();
        let Some(stable) = floors.reduce(|stable, floor| stable.meet(&floor)) else {
            return Ok(());
        };

        let due_ms = match PlantedBug::RenewedKeyPurged.is_planted() {
            true => pass.began_ms,
            false => pass.began_ms.saturating_sub(PURGE_DELAY_MS),
        };
        shard.settled_ms.set(due_ms);

        let mut purged = Vec::new();
        let mut awaited = VersionVector::default();
        {
            let dead = shard.dead.borrow();
            for (entry, context) in
                dead.range(..(due_ms + 1, Bytes::new())).take(EXAMINED_COUNT_MAX)
            {
                match stable.covers(context) {
                    true => purged.push((entry.clone(), context.clone())),
                    false => awaited.join(context),
                }
            }
        }

        let round = Rc::new(Round {
            node: Rc::clone(&self.node),
            replica: Rc::clone(&self.replica),
            layout: layout.clone(),
            peers: pass
                .reached
                .iter()
                .copied()
                .filter(|it| !self.node.context.is_self(*it))
                .collect(),
            stable: stable.clone(),
            due_ms,
        });

        let purged = into_rounds(purged, |((_, key), _)| key);
        for window in purged.iter().flat_map(|some| some.chunks(WINDOW)) {
            let purges =
                window.iter().cloned().map(|(entry, it)| Rc::clone(&round).purge(entry, it));
            join_all(purges).await.into_iter().collect::<Result<()>>()?;
        }

        awaited.join(&round.purge_all_unlisted().await?);
        if !self.short_of_space.borrow().contains(&layout.shard.shard) {
            awaited.join(&self.purge_resets(layout, stable).await?);
        }
        self.retire_actors(layout, pass, &awaited).await
    }

    /// Purges the resets of keys that have a value. Returns the contexts of those that keep some.
    async fn purge_resets(&self, layout: &Layout, stable: VersionVector) -> Result<VersionVector> {
        let shard = &self.replica.shards[usize::from(layout.shard.shard)];
        let keys = shard.with_resets.borrow().iter().take(EXAMINED_COUNT_MAX).cloned().collect();
        let purge = |key: &Bytes| {
            let node = Rc::clone(&self.node);
            let replica = Rc::clone(&self.replica);
            let key = key.clone();
            let layout = layout.clone();
            let stable = stable.clone();
            async move {
                let mut locked = replica.lock(&key).await?;
                let mut versions = locked.versions.clone();
                if node.is_current(&layout) {
                    versions.purge_resets(&stable);
                }
                let awaited = versions.has_unused_resets().then(|| versions.context().clone());
                locked.store(versions, WriteClass::Delete).await.map(|()| awaited)
            }
        };
        let mut awaited = VersionVector::default();
        for window in into_rounds(keys, |key| key).iter().flat_map(|keys| keys.chunks(RESET_WINDOW))
        {
            for context in join_all(window.iter().map(purge)).await {
                awaited.join(&context?.unwrap_or_default());
            }
        }
        Ok(awaited)
    }

    async fn has_reached_enough(&self, layout: &Layout, pass: &Pass) -> bool {
        let has_reached_all = pass.error.is_none() && self.has_former_writes(layout).await;
        let mut short_of_space = self.short_of_space.borrow_mut();
        if has_reached_all {
            short_of_space.remove(&layout.shard.shard);
            return true;
        }
        if pass.error.as_ref().is_some_and(|error| error.kind().is_out_of_capacity())
            || self.node.quota.is_nearly_full(self.replica.id)
        {
            short_of_space.extend(0..self.replica.shards.len() as u16);
        }
        short_of_space.contains(&layout.shard.shard)
            && layout.is_satisfied(Consistency::Quorum, &pass.complete)
            || PlantedBug::RenewedKeyPurged.is_planted()
    }

    /// A replica that is cut off while its shard moves away still takes writes at `one`, which must be
    /// compared with the tombstones.
    async fn has_former_writes(&self, layout: &Layout) -> bool {
        let confirmed = self.handed_over.borrow().get(&layout.shard.shard).copied().unwrap_or(0);
        if confirmed == layout.generation {
            return true;
        }
        let is_handed_over = self.is_handed_over(layout).await;
        self.handed_over
            .borrow_mut()
            .extend(is_handed_over.then_some((layout.shard.shard, layout.generation)));
        is_handed_over
    }

    /// Takes one step towards adding the `awaited` dots of lost replicas to the floor.
    async fn retire_actors(
        &self,
        layout: &Layout,
        pass: &Pass,
        awaited: &VersionVector,
    ) -> Result<()> {
        let number = layout.shard.shard;
        let shard = &self.replica.shards[usize::from(number)];
        let retiring = self
            .retiring
            .borrow_mut()
            .remove(&number)
            .filter(|it| it.generation == layout.generation);

        let next = match retiring {
            _ if pass.error.is_some() => return Ok(()),
            None => {
                let floor = shard.floor();
                let is_lost =
                    |dot: &Dot| !pass.floors.contains_key(&dot.actor) && !floor.contains(*dot);
                let dots: VersionVector = awaited.dots().filter(is_lost).collect();
                if floor.covers(&dots) || PlantedBug::LostActorNotRetired.is_planted() {
                    return Ok(());
                }
                let generation = layout.generation;
                let quiet_us = now().0 + self.node.context.timeouts().request_timeout_us();
                Retiring { dots, generation, quiet_us, is_quiet: false }
            }
            Some(Retiring { dots, is_quiet: true, .. }) => {
                Probe::ActorRetired.reach();
                let extend = shard.update(&self.replica.store, |stored| {
                    if pass.floors.contains_key(&stored.actor) {
                        stored.floor.join(&dots);
                    }
                });
                return extend.await;
            }
            Some(retiring) => {
                let is_quiet = retiring.quiet_us < now().0 && self.is_handed_over(layout).await;
                Retiring { is_quiet, ..retiring }
            }
        };

        self.retiring.borrow_mut().insert(number, next);
        Ok(())
    }

    /// Returns whether every node that is not a replica confirms that it has no keys of the shard.
    async fn is_handed_over(&self, layout: &Layout) -> bool {
        let nodes = Vec::from_iter(self.node.placement.map().nodes().iter().map(|it| it.replica));
        if !nodes.iter().all(|node| self.node.is_reachable(*node)) {
            return false;
        }
        for other in nodes.into_iter().filter(|node| !layout.is_member(*node)) {
            let deadline = self.node.context.timeouts().after(self.node.heartbeats(8));
            let root = self.node.call(other, layout, hashes(&layout.slots, u16::MAX), deadline);
            if !root.await.is_ok_and(|root| root.numbers == [0]) {
                return false;
            }
        }
        true
    }
}

impl Round {
    fn shard(&self) -> &Shard {
        &self.replica.shards[usize::from(self.layout.shard.shard)]
    }

    /// Purges a listed key unless it has changed.
    async fn purge(self: Rc<Self>, entry: (u64, Bytes), context: VersionVector) -> Result<()> {
        let locked = self.replica.lock_root(&entry.1).await?;
        if self.shard().dead.borrow().get(&entry) != Some(&context) {
            return Ok(());
        }
        self.remove(locked, &entry, context).await
    }

    /// Reads the hash slots that have unlisted keys. Returns the contexts of those that must wait.
    async fn purge_all_unlisted(self: &Rc<Self>) -> Result<VersionVector> {
        let mut awaited = VersionVector::default();
        let mut keys = Vec::new();
        let mut examined_count = 0;
        let mut hold = Hold::default();
        for slot in self.shard().unlisted.slots() {
            let context = self.shard().unlisted.context_of(slot).unwrap_or_default();
            if !self.is_stable(&context) {
                self.shard().unlisted.note_wait(slot);
                awaited.join(&context);
            } else if examined_count < EXAMINED_COUNT_MAX {
                self.shard().unlisted.note_read(slot);
                keys.extend(self.replica.store.keys_in(slot, &mut hold).await?);
            }
            if WINDOW <= keys.len() {
                examined_count += keys.len();
                self.purge_unlisted_among(std::mem::take(&mut keys)).await?;
            }
        }

        self.purge_unlisted_among(keys).await?;
        Ok(awaited)
    }

    async fn purge_unlisted_among(self: &Rc<Self>, keys: Vec<Bytes>) -> Result<()> {
        for window in into_rounds(keys, |key| key).iter().flat_map(|keys| keys.chunks(WINDOW)) {
            let purges = window.iter().map(|key| Rc::clone(self).purge_unlisted(key.clone()));
            join_all(purges).await.into_iter().collect::<Result<()>>()?;
        }
        Ok(())
    }

    async fn purge_unlisted(self: Rc<Self>, key: Bytes) -> Result<()> {
        let locked = self.replica.lock_root(&key).await?;
        let Some(dead_from_ms) = self.replica.dead_from_ms(&locked.versions) else {
            return Ok(());
        };
        let entry = (dead_from_ms, key.clone());
        if self.shard().dead.borrow().contains_key(&entry) {
            return Ok(());
        }

        let context = self.shard().unlisted.context_of(slots::slot(&key));
        match context.filter(|context| self.is_stable(context)) {
            Some(context) if dead_from_ms <= self.due_ms => {
                return self.remove(locked, &entry, context).await;
            }
            // The clock has gone back, so the key has a value again.
            _ if self.node.now_ms() < dead_from_ms => locked.list_again(),
            _ => (),
        }
        Ok(())
    }

    fn is_stable(&self, context: &VersionVector) -> bool {
        self.stable.covers(context) && !PlantedBug::UnlistedNeverPurged.is_planted()
    }

    /// The peers are told, because anti-entropy would have to list the key's whole hash slot to find the difference.
    async fn remove(
        &self,
        mut locked: Locked<'_>,
        (dead_from_ms, key): &(u64, Bytes),
        context: VersionVector,
    ) -> Result<()> {
        if !self.node.is_current(&self.layout) {
            return Ok(());
        }
        assert!(self.stable.covers(&context), "the floors contain the context of a purged key");
        assert!(*dead_from_ms <= self.due_ms, "no renewal of a purged key is on its way");
        assert!(
            locked.versions.siblings().iter().all(|sibling| context.contains(sibling.dot)),
            "the context of a listed key, or else of its hash slot, contains its versions"
        );

        self.replica.emit(key, VersionEvent::Purged(&locked.versions));
        locked.remove().await?;
        drop(locked);
        Probe::TombstonePurged.reach();
        self.node.count_purged(&self.replica, *dead_from_ms);
        let versions = encode_set(&VersionSet::empty(context));
        let merge = Operation::Merge(Merge { key: key.clone(), versions, returns_newer: false });
        for peer in &self.peers {
            self.node.call(*peer, &self.layout, merge.clone(), self.node.deadline()).await?;
        }
        Ok(())
    }
}
