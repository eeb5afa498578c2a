//! The shards that this node holds: their stores, the core that assigns them, and their streams to the replicas.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{
    CatalogCommand, Change, KeyspaceId, Mode, Primary, Shard, ShardId,
};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::{Effect, Input, Process, Replicator, Round, SavedCopies};
use evenkeel_engine::store::Hint;
use evenkeel_runtime as runtime;

use super::across_shards::leave_transactions;
use super::forward::PrimaryRoute;
use super::keyspace::Keyspace;
use super::large_writes::{LargeWrites, WriteEntries};
use super::locks::Waiting;
use super::messages;
use super::outbox::Outbox;
use super::refill::Refills;
use super::replies::Replies;
use super::table_copies::TableCopies;
use super::value_sizes::ValueSizes;
use super::wakeup::Wakeup;
use crate::cache::MemoryKeyspaces;
use crate::context::{NodeContext, PLACEMENT_GROUP, now};
use crate::placement::Placement;
use crate::protocol_events::{ProtocolEvent, has_listener};
use crate::replication::Groups;
use crate::request::pipeline::PipelineOrder;
use crate::task::step::conflict;
use crate::transport::Peers;

/// Holds this node's primaries and replicas, and executes the effects of the core.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Host {
    pub(super) context: Rc<NodeContext>,
    pub(super) peers: Rc<Peers>,
    pub(super) placement: Rc<Placement>,
    stores: Rc<MemoryKeyspaces>,
    pub(super) groups: Rc<Groups>,
    pub(super) me: Process,
    pub(super) core: RefCell<Replicator>,
    /// The epoch of the map that `core` and `keyspaces` reflect.
    pub(super) map_epoch: Cell<u64>,
    pub(super) keyspaces: RefCell<BTreeMap<KeyspaceId, Rc<Keyspace>>>,
    pub(super) outbox: RefCell<Outbox>,
    pub(super) refills: RefCell<Refills>,
    pub(super) table_copies: RefCell<TableCopies>,
    pub(super) write_entries: RefCell<WriteEntries>,
    pub(super) large_writes: RefCell<LargeWrites>,
    pub(super) replies: Replies,
    pub(super) value_sizes: ValueSizes,
    /// A change of the map that the background task is about to propose.
    pub(super) proposal: Cell<Option<CatalogCommand>>,
    pub(super) wakeup: Rc<Wakeup>,
}

impl Host {
    pub(super) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        stores: &Rc<MemoryKeyspaces>,
        groups: &Rc<Groups>,
    ) -> Rc<Host> {
        let me = Process { node: context.replica(), run_id: runtime::random_u64().max(1) };
        let core = Replicator::new(me, context.config().timing, &placement.map(), now());
        let wakeup = Rc::new(Wakeup::default());
        Rc::new(Host {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            stores: Rc::clone(stores),
            groups: Rc::clone(groups),
            me,
            core: RefCell::new(core),
            map_epoch: Cell::default(),
            keyspaces: RefCell::default(),
            outbox: RefCell::default(),
            refills: RefCell::default(),
            table_copies: RefCell::default(),
            write_entries: RefCell::default(),
            large_writes: RefCell::default(),
            replies: Replies::new(context, peers, placement, &wakeup),
            value_sizes: ValueSizes::default(),
            proposal: Cell::default(),
            wakeup,
        })
    }

    /// Starts to hand this node's shards over, for a shutdown.
    pub(crate) fn begin_stop(&self, will_save: bool) {
        self.step(if will_save { Input::StopAndSave } else { Input::Stop });
    }

    /// Deletes the keys that prepared transactions write, whose outcome the next process will not
    /// learn. Returns the copies to save.
    pub(crate) fn prepare_save(&self) -> SavedCopies {
        self.refresh();
        let saved = self.core.borrow().saved_copies();
        for keyspace in self.keyspaces.borrow().values() {
            for key in keyspace.intents().written_keys() {
                let slot = slots::slot(&key);
                let shard = keyspace.shard_of(slot);
                if saved.copies.contains_key(&shard) {
                    ProtocolEvent::KeyNotSaved(shard, &key).emit();
                }
                keyspace.cache().store_mut().remove(slot, &key);
            }
        }
        saved
    }

    /// Tells the core whose keys have been loaded into the stores.
    pub(crate) fn restore_copies(&self, saved: &SavedCopies) {
        self.refresh();
        self.step(Input::Restored(saved));
    }

    /// Returns whether the map has every change that was committed before this process started.
    pub(crate) fn has_confirmed_map(&self) -> bool {
        self.core.borrow().has_confirmed_map()
    }

    /// Returns whether a keyspace exists and has the mode `primary-replica`.
    pub(crate) fn replicates(&self, id: KeyspaceId) -> bool {
        self.keyspace(id).is_some()
    }

    /// Returns whether a shutdown should wait for a handover.
    pub(crate) fn is_needed(&self) -> bool {
        self.core.borrow().is_needed(now())
    }

    /// Returns whether a majority of the voters suspects a member. For this node, returns whether it lacks a lease.
    pub(crate) fn has_failed(&self, node: ReplicaId) -> bool {
        let core = self.core.borrow();
        if node == self.me.node { !core.has_lease(now()) } else { core.has_failed(node, now()) }
    }

    /// Returns whether this node is copying a shard to another.
    pub(crate) fn is_refilling(&self) -> bool {
        !self.refills.borrow().is_empty()
    }

    /// Returns this process if it has a copy of a shard that can receive writes.
    pub(crate) fn holder(&self, id: ShardId) -> Option<Process> {
        let core = self.core.borrow();
        (core.holds(id) && !core.is_restored(id) && !self.context.is_closing()).then_some(self.me)
    }

    /// See `Node::cached_items`.
    pub(crate) fn items(&self, id: ShardId) -> Option<BTreeMap<Vec<u8>, (u64, u64)>> {
        let layout_epoch = self.placement.map().catalog().get(id.keyspace)?.resharding.layout_epoch;
        let keyspace = self.holder(id).and(self.keyspaces.borrow().get(&id.keyspace).cloned())?;
        (keyspace.layout_epoch() == layout_epoch).then(|| keyspace.items(id.shard))
    }

    /// Returns whether this process is a shard's primary or an in-sync replica.
    pub(crate) fn is_in_sync(&self, id: ShardId) -> bool {
        let core = self.core.borrow();
        let is_listed =
            |it: &Primary| Process::of(it) == self.me || it.in_sync.contains(self.me.node);
        self.holder(id).is_some() && core.primary_of(id).is_some_and(is_listed)
    }

    /// Returns a shard's primary, if its process is running.
    pub(crate) fn running_primary(&self, shard: &Shard) -> Option<ReplicaId> {
        let is_running =
            |primary: &&Primary| self.core.borrow().is_running(Process::of(primary), now());
        shard.primary.as_ref().filter(is_running).map(|primary| primary.node)
    }

    pub(crate) fn is_primary(&self, id: KeyspaceId, slot: u16) -> bool {
        self.keyspaces.borrow().get(&id).is_some_and(|it| it.is_primary(slot))
    }

    /// Returns the prefetch hint for a key, or `None` if its commands are forwarded.
    #[inline]
    pub(crate) fn hint(&self, id: KeyspaceId, key: &[u8]) -> Option<Hint> {
        let slot = slots::slot(key);
        self.keyspaces.borrow().get(&id)?.is_primary(slot).then(|| Hint::new(slot, key))
    }

    /// Returns this node's part of a keyspace, or `None` if the keyspace was dropped.
    #[inline]
    pub(super) fn keyspace(&self, id: KeyspaceId) -> Option<Rc<Keyspace>> {
        self.refresh();
        self.keyspaces.borrow().get(&id).cloned()
    }

    /// Returns whether a keyspace has got another number of shards, so that this object is no longer in use.
    pub(super) fn has_resharded(&self, keyspace: &Keyspace) -> bool {
        self.keyspace(keyspace.id())
            .is_some_and(|new| new.layout_epoch() != keyspace.layout_epoch())
    }

    /// Prefetches the keys of a frame, each given with its keyspace id. Only one keyspace is
    /// covered, and a single key gains nothing.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = (u16, &'a [u8])> + Clone) {
        if let Some((id, _)) = keys.clone().nth(1)
            && let Some(keyspace) = self.keyspaces.borrow().get(&KeyspaceId(id))
        {
            let hints =
                keys.filter(|it| it.0 == id).map(|(_, key)| Hint::new(slots::slot(key), key));
            keyspace.cache().store().prefetch(hints);
        }
    }

    /// Returns `None` if the primary is on this node or is not running.
    #[inline]
    pub(super) fn route(&self, shard: ShardId, now: Micros) -> Option<PrimaryRoute> {
        let core = self.core.borrow();
        let entry = core.primary_of(shard).filter(|primary| primary.node != self.me.node)?;
        let primary = Process::of(entry);
        self.is_reachable(primary, now).then_some(PrimaryRoute {
            shard,
            epoch: entry.epoch,
            map_epoch: self.map_epoch.get(),
            primary,
        })
    }

    #[inline]
    pub(super) fn is_reachable(&self, process: Process, now: Micros) -> bool {
        let core = self.core.borrow();
        core.is_running(process, now) || core.relay_to(process.node, now).is_some()
    }

    /// Returns the node that passes on the frames for another, if they cannot go directly.
    pub(super) fn relay_to(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        let core = self.core.borrow();
        match core.is_indirect(node) && self.peers.is_cut_off_from(node) {
            true => core.intermediary_for(node, now),
            false => core.relay_to(node, now),
        }
    }

    /// Records a connection's write, which went to the primary in the map with this epoch.
    #[inline]
    pub(super) fn record_write(&self, order: &PipelineOrder, shard: ShardId, map_epoch: u64) {
        // A later epoch would hide a failover from `may_have_lost`.
        assert!(map_epoch <= self.map_epoch.get(), "a write is routed by a map that was applied");
        order.written_shards().add(shard, map_epoch);
    }

    /// Returns when this node last heard a quorum that can give a shard a primary or a lease.
    pub(super) fn quorum_heard_us(&self) -> u64 {
        self.placement.quorum_heard_us(PLACEMENT_GROUP)
    }

    pub(super) fn tick_interval(&self) -> Duration {
        Duration::from_micros(self.context.config().timing.heartbeat.0)
    }

    /// Removes requests from the queue without executing them.
    pub(super) fn end_waiting(&self, keyspace: &Keyspace, is_ended: impl Fn(&Waiting) -> bool) {
        let ended = keyspace.locks().remove_if(is_ended);
        for Waiting { recipient, .. } in ended {
            self.replies.deliver(recipient, conflict());
            self.wakeup.wake();
        }
    }

    /// Applies the placement map if it has changed.
    #[inline]
    pub(super) fn refresh(&self) {
        if self.map_epoch.get() < self.placement.map().epoch() {
            self.apply_map();
        }
    }

    /// Passes an input to the core and executes the effects. Returns whether `Effect::Apply` was
    /// among them.
    pub(super) fn step(&self, input: Input<'_>) -> bool {
        self.step_at(now(), input)
    }

    #[inline]
    pub(super) fn step_at(&self, now: Micros, input: Input<'_>) -> bool {
        let mut effects = Vec::new();
        self.core.borrow_mut().step(now, input, &mut effects);
        let must_apply = effects.contains(&Effect::Apply);
        // Ending a transaction may end a round, whose batches must not overtake those among `effects`.
        let mut for_replies = Vec::new();
        for effect in effects {
            self.execute_effect(effect, now, &mut for_replies);
        }
        for (id, committed) in for_replies {
            self.observe_serving(id, now);
            match committed {
                Some(round) => {
                    self.observe_commit(id, round);
                    self.replies.release(id, round);
                }
                None => {
                    self.replies.fail_all(id);
                    leave_transactions(self, id, false);
                }
            }
        }
        must_apply
    }

    /// Ends the round now if a frame is full, and otherwise once the running task yields.
    #[inline]
    pub(super) fn end_round_soon(&self) {
        let is_full = self.outbox.borrow().is_full();
        if is_full { self.end_round() } else { self.wakeup.wake() }
    }

    /// Returns the other members that are sending heartbeats.
    pub(super) fn heard_peers(&self) -> Vec<ReplicaId> {
        let core = self.core.borrow();
        let now = now();
        let members = core.map().nodes().iter().map(|node| node.replica);
        members.filter(|node| *node != self.me.node && core.is_heard(*node, now)).collect()
    }

    #[cold]
    fn apply_map(&self) {
        let map = self.placement.map();
        let is_outdated = |keyspace: &Keyspace| {
            let entry = map.catalog().get(keyspace.id());
            entry.is_none_or(|entry| entry.resharding.layout_epoch != keyspace.layout_epoch())
        };
        // The epoch of a batch tells by which layout its entries are numbered.
        let has_new_layout = |keyspace: &Rc<Keyspace>| {
            map.catalog().get(keyspace.id()).is_some() && is_outdated(keyspace)
        };
        if self.keyspaces.borrow().values().any(has_new_layout) {
            self.end_round();
        }

        self.map_epoch.set(map.epoch());
        self.stores.refresh();
        let mut keyspaces = self.keyspaces.borrow_mut();
        let ended =
            BTreeMap::from_iter(keyspaces.extract_if(.., |_, keyspace| is_outdated(keyspace)));
        for entry in map.catalog().keyspaces().iter().filter(|it| it.mode == Mode::PrimaryReplica) {
            let store = || self.stores.get(entry.id).expect("every in-memory keyspace has a store");
            let open = || match ended.get(&entry.id) {
                Some(former) => former.resharded(entry),
                None => Keyspace::new(entry, store()),
            };
            keyspaces.entry(entry.id).or_insert_with(open).alter(entry, map.epoch(), self.me.node);
        }
        drop(keyspaces);
        self.step(Input::Map(&map));
        self.adopt_histories();
        for keyspace in ended.into_values() {
            self.end_waiting(&keyspace, |_| true);
            *keyspace.participations() = Default::default();
            *keyspace.intents() = Default::default();
        }
        for node in map.nodes() {
            let round = self.core.borrow().acknowledged(node.replica);
            self.outbox.borrow_mut().acknowledge(node.replica, round);
        }
        self.step(Input::MapAdopted);
        self.wakeup.wake();
    }

    /// Executes an effect. For `Committed` and `Deposed`, only adds the shard to `for_replies`.
    fn execute_effect(
        &self,
        effect: Effect,
        now: Micros,
        for_replies: &mut Vec<(ShardId, Option<Round>)>,
    ) {
        match effect {
            Effect::Heartbeat(to, heartbeat) => {
                self.peers.send_primary_replica(to, &messages::encode_heartbeat(heartbeat));
            }
            Effect::Ack(to, ack) => self.send_in_stream(to, &messages::encode_ack(ack), now),
            Effect::Batch(to, header) => {
                // If the batch is not sent, the replica finds a gap at the next one.
                let batch = self.outbox.borrow_mut().take_batch(to, header, self.map_epoch.get());
                if let Some(batch) = batch {
                    self.send_in_stream(to, &batch, now);
                }
            }
            Effect::Apply => (),
            Effect::CloseStream(to) => {
                tracing::debug!(peer = self.placement.name_of(to), "closed a replication stream");
                self.outbox.borrow_mut().close_stream(to);
                self.refills.borrow_mut().retain(|(node, _), _| *node != to);
            }
            Effect::Refill(id, to, epoch) => self.start_refill(id, to, epoch),
            Effect::Discard(id) => {
                ProtocolEvent::CopyDiscarded(id, self.core.borrow().map()).emit();
                if let Some(keyspace) = self.keyspaces.borrow().get(&id.keyspace) {
                    keyspace.discard(id.shard);
                    keyspace.clear_history(id.shard);
                }
            }
            Effect::Committed(id, round) => for_replies.push((id, Some(round))),
            Effect::Deposed(id) => {
                self.large_writes.borrow_mut().abandon(id);
                self.table_copies.borrow_mut().abandon(|_, shard| shard == id);
                self.refills.borrow_mut().retain(|(_, shard), _| *shard != id);
                for_replies.push((id, None));
            }
            Effect::Propose(command) => {
                self.observe_proposal(&command);
                assert!(
                    !self.hands_over_prepared_keys(&command),
                    "a shard with prepared keys is not handed over"
                );

                let earlier = self.proposal.replace(Some(command));
                assert!(earlier.is_none(), "a node has one proposal in flight");
                self.wakeup.wake();
            }
        }
    }

    /// Returns whether a proposal seals a shard in which this node has prepared keys, or moves it to another node.
    fn hands_over_prepared_keys(&self, command: &CatalogCommand) -> bool {
        if let Change::Seal(id, shards) = &command.change {
            let keyspace = &self.keyspaces.borrow()[id];
            return shards.iter().any(|shard| keyspace.prepared_key_count(*shard) != 0);
        }

        let Change::SetPrimaries(changes) = &command.change else { return false };
        let keyspaces = self.keyspaces.borrow();
        changes.iter().filter(|(_, new)| new.node != self.me.node).any(|(id, _)| {
            let keyspace = keyspaces.get(&id.keyspace);
            keyspace.is_some_and(|it| it.prepared_key_count(id.shard) != 0)
        })
    }

    fn observe_proposal(&self, command: &CatalogCommand) {
        ProtocolEvent::PrimariesProposed(command).emit();
        let (true, Change::SetPrimaries(changes)) = (has_listener(), &command.change) else {
            return;
        };
        for (id, _) in changes.iter().filter(|(_, new)| new.node != self.me.node) {
            let count = self.keyspaces.borrow()[&id.keyspace].prepared_key_count(id.shard);
            ProtocolEvent::SuccessorProposed(*id, count).emit();
        }
    }

    #[inline]
    pub(super) fn observe_serving(&self, id: ShardId, now: Micros) {
        if has_listener()
            && let Some(serving) = self.core.borrow().serving(id, now)
        {
            ProtocolEvent::Serving(id, serving).emit();
        }
    }

    /// Lets the refills, copies, large writes and commits continue.
    pub(super) fn wake_for_transfers(&self) {
        if self.is_refilling()
            || !self.table_copies.borrow().is_empty()
            || !self.large_writes.borrow().is_empty()
            || self.keyspaces.borrow().values().any(|it| it.has_unfinished_transactions())
        {
            self.wakeup.wake();
        }
    }

    /// Sends the batches of this round.
    pub(super) fn end_round(&self) {
        let now = now();
        self.value_sizes.report(self, now);
        self.step_at(now, Input::Flush);
        self.outbox.borrow_mut().end_round();
    }
}
