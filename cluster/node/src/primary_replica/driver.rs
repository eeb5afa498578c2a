//! Drives the core: passes it ticks, maps and peer frames, and executes its effects.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{CatalogCommand, Change, Mode, ShardId, VERSION_KEYSPACES};
use evenkeel_core::primary_replica::{Effect, Input, Round};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::primary_replica::Message;

use super::keyspace::Keyspace;
use super::{PrimaryReplica, messages};
use crate::context::{PLACEMENT_GROUP, now};
use crate::protocol_events::{ProtocolEvent, has_listener};
use crate::replication::ReadIndex;
use crate::task::Task;

impl PrimaryReplica {
    /// Spawns the background tasks, which run until the log is closed.
    pub(crate) fn start_tasks(self: &Rc<Self>) {
        drop(runtime::spawn(Rc::clone(self).confirm_map()));
        drop(runtime::spawn(Rc::clone(self).run_ticks()));
        drop(runtime::spawn(Rc::clone(self).run_rounds()));
    }

    /// Handles a frame from the member `name`.
    pub(crate) fn receive(self: &Rc<Self>, from: ReplicaId, name: &str, message: Message) {
        self.refresh();
        match message {
            Message::Heartbeat(heartbeat) => {
                self.placement.compare_maps(from, name, heartbeat.map_epoch);
                self.step(Input::Heartbeat(from, messages::decode_heartbeat(heartbeat)));
            }
            Message::Batch(batch) => self.on_batch(from, batch, u64::MAX), // From an earlier release.
            Message::BatchAtEpoch(batch, map_epoch) => self.on_batch(from, batch, map_epoch),
            Message::Ack(ack) => {
                if self.map_epoch.get() < ack.map_epoch {
                    self.placement.compare_maps(from, name, ack.map_epoch);
                }
                let ack = messages::decode_ack(ack);
                let is_new = has_listener() && self.core.borrow().acknowledged(from) < ack.round;
                self.step(Input::Ack(from, ack));
                let round = self.core.borrow().acknowledged(from);
                if is_new && ack.round == round {
                    ProtocolEvent::AckCounted(ack.map_epoch, self.map_epoch.get()).emit();
                }
                self.outbox.borrow_mut().acknowledge(from, round);
                self.wake_for_transfers();
            }
            Message::Requests(requests) => self.on_requests(from, from, requests),
            Message::Responses(responses) => self.on_responses(responses),
            Message::MissingTables(missing) => self.on_missing_tables(from, &missing),
            Message::ValueSize(size) => self.on_value_size(from, size),
            Message::Relayed(relayed) => self.on_relayed(from, relayed),
            Message::Proposal(command) => self.on_proposal(from, &command),
            _ => tracing::debug!("ignored an unexpected frame"),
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
        // Sending a reply may end a round, whose batches must not overtake those among `effects`.
        let mut for_replies = Vec::new();
        for effect in effects {
            self.execute_effect(effect, &mut for_replies);
        }
        for (id, committed) in for_replies {
            self.observe_serving(id, now);
            match committed {
                Some(round) => self.release_replies(id, round),
                None => {
                    self.fail_replies(id, u64::MAX);
                    self.leave_transactions(id, false);
                }
            }
        }
        must_apply
    }

    /// Ends the round now if a frame is full, and otherwise once the running task yields.
    #[inline]
    pub(super) fn end_round_soon(&self) {
        let is_full = self.outbox.borrow().is_full();
        if is_full { self.end_round() } else { self.wake() }
    }

    /// Returns the other members that are sending heartbeats.
    pub(super) fn heard_peers(&self) -> Vec<ReplicaId> {
        let (core, now) = (self.core.borrow(), now());
        let members = core.map().nodes().iter().map(|node| node.replica);
        members.filter(|node| *node != self.me.node && core.is_heard(*node, now)).collect()
    }

    #[cold]
    fn apply_map(&self) {
        let map = self.placement.map();
        self.map_epoch.set(map.epoch());
        self.stores.refresh();
        let mut keyspaces = self.keyspaces.borrow_mut();
        let dropped =
            Vec::from_iter(keyspaces.extract_if(.., |id, _| map.catalog().get(*id).is_none()));
        for entry in map.catalog().keyspaces().iter().filter(|it| it.mode == Mode::PrimaryReplica) {
            let store = || self.stores.get(entry.id).expect("every in-memory keyspace has a store");
            keyspaces.entry(entry.id).or_insert_with(|| Keyspace::new(entry, store())).alter(
                entry,
                map.epoch(),
                self.me.node,
            );
        }
        drop(keyspaces);
        self.step(Input::Map(&map));
        for (_, keyspace) in dropped {
            self.end_waiting(&keyspace, |_| true);
            *keyspace.participations() = Default::default();
        }
        for node in map.nodes() {
            let round = self.core.borrow().acknowledged(node.replica);
            self.outbox.borrow_mut().acknowledge(node.replica, round);
        }
        self.abandon_forwards(now());
    }

    /// Executes an effect. For `Committed` and `Deposed`, only adds the shard to `for_replies`.
    fn execute_effect(&self, effect: Effect, for_replies: &mut Vec<(ShardId, Option<Round>)>) {
        let send = |to, message| self.peers.send_primary_replica(to, &message);
        match effect {
            Effect::Heartbeat(to, heartbeat) => _ = send(to, messages::encode_heartbeat(heartbeat)),
            Effect::Ack(to, ack) => _ = send(to, messages::encode_ack(ack)),
            Effect::Batch(to, batch) => {
                // If the batch is not sent, the replica reports a gap at the next one.
                if let Some(entries) = self.outbox.borrow_mut().take_batch(to, batch.round) {
                    send(to, messages::encode_batch(batch, entries, self.map_epoch.get()));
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
                self.discard(id);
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
                    !self.hands_over_marks(&command),
                    "a shard with marked keys is not handed over"
                );
                let earlier = self.proposal.replace(Some(command));
                assert!(earlier.is_none(), "a node has one proposal in flight");
                self.wake();
            }
        }
    }

    /// Returns whether a proposal moves a shard in which this node has marked keys to another node.
    fn hands_over_marks(&self, command: &CatalogCommand) -> bool {
        let Change::SetPrimaries(changes) = &command.change else { return false };
        let keyspaces = self.keyspaces.borrow();
        changes.iter().filter(|(_, new)| new.node != self.me.node).any(|(id, _)| {
            let keyspace = keyspaces.get(&id.keyspace);
            keyspace.is_some_and(|it| it.participations().marks(id.shard).next().is_some())
        })
    }

    fn observe_proposal(&self, command: &CatalogCommand) {
        ProtocolEvent::PrimariesProposed(command).emit();
        let (true, Change::SetPrimaries(changes)) = (has_listener(), &command.change) else {
            return;
        };
        for (id, _) in changes.iter().filter(|(_, new)| new.node != self.me.node) {
            let count =
                self.keyspaces.borrow()[&id.keyspace].participations().marks(id.shard).count();
            ProtocolEvent::SuccessorProposed(*id, count).emit();
        }
    }

    #[inline]
    fn observe_serving(&self, id: ShardId, now: Micros) {
        if has_listener()
            && let Some(serving) = self.core.borrow().serving(id, now)
        {
            ProtocolEvent::Serving(id, serving).emit();
        }
    }

    /// Lets the refills, copies, large writes and commits continue.
    fn wake_for_transfers(&self) {
        if self.is_refilling()
            || !self.table_copies.borrow().is_empty()
            || !self.large_writes.borrow().is_empty()
            || self.keyspaces.borrow().values().any(|it| it.participations().has_unfinished())
        {
            self.wake();
        }
    }

    fn end_round(&self) {
        let now = now();
        self.round_time.set(None);
        self.report_value_size(now);
        self.step_at(now, Input::Flush);
        self.send_forwarded(now);
    }

    /// Starts the core once this node has every change of the map that was committed before this
    /// process started, and the cluster version allows its frames.
    async fn confirm_map(self: Rc<Self>) {
        let mut commit = None;
        while !self.context.is_closing() {
            let is_enabled = VERSION_KEYSPACES <= self.placement.map().catalog().version();
            if is_enabled && commit.is_none() {
                let reply = self.client.call(PLACEMENT_GROUP, Task::ReadIndex).await;
                commit = ReadIndex::decode(&reply).map(|read_index| read_index.commit);
            }
            if commit.is_some_and(|it| it <= self.groups.get(PLACEMENT_GROUP).machine().applied) {
                self.refresh();
                self.step(Input::MapConfirmed);
                return;
            }
            runtime::next_tick(self.tick_interval()).await;
        }
    }

    /// See `Input::Busy`.
    pub(crate) fn excuse(&self, node: ReplicaId, duration: Micros) {
        self.step(Input::Busy(node, duration));
        self.coordination.excuse(duration.0);
        self.keyspaces.borrow().values().for_each(|it| it.participations().excuse(node));
        let core = self.core.borrow();
        let is_awaited = |id: ShardId| {
            node == self.me.node || core.primary_of(id).is_some_and(|it| it.in_sync.contains(node))
        };
        self.forwards
            .postpone(duration, |route| node == route.primary.node || is_awaited(route.shard));
        self.uncommitted.borrow_mut().postpone(duration.0, is_awaited);
    }

    async fn run_ticks(self: Rc<Self>) {
        let mut busy_us = 0;
        while !self.context.is_closing() {
            if let Some(duration) = self.peers.watchdog().busy_since(&mut busy_us) {
                self.excuse(self.context.replica(), duration);
            }
            self.refresh();
            let now = now();
            self.report_value_size(now);
            self.update_value_sizes(now);
            self.send_touches();
            self.step_at(now, Input::Tick);
            self.renew_attempts();
            for keyspace in self.keyspaces.borrow().values() {
                self.expire_participations(keyspace);
                self.end_waiting(keyspace, |it| it.until_us <= now.0);
            }
            self.wake_for_transfers();
            if has_listener() {
                self.core.borrow().primary_shards().for_each(|id| self.observe_serving(id, now));
            }
            self.abandon_forwards(now);
            let shards = self.uncommitted.borrow_mut().shards();
            shards.into_iter().for_each(|id| self.fail_replies(id, now.0));
            runtime::next_tick(self.tick_interval()).await;
        }
        self.abandon_forwards(Micros(u64::MAX));
        self.keyspaces.borrow().values().for_each(|it| self.end_waiting(it, |_| true));
        let shards = self.uncommitted.borrow_mut().shards();
        shards.into_iter().for_each(|id| self.fail_replies(id, u64::MAX));
        self.wake();
    }

    /// Ends a round whenever there is something to send, and does the background work in steps.
    async fn run_rounds(self: Rc<Self>) {
        while !self.context.is_closing() {
            self.refresh();
            self.follow_flush_count();
            if let Some(command) = self.proposal.take() {
                drop(runtime::spawn(Rc::clone(&self).propose(command)));
            }
            for keyspace in self.keyspaces.borrow().values() {
                self.continue_participations(keyspace);
                self.resume_waiting(keyspace);
            }
            let has_keys_to_copy = self.continue_large_writes()
                | (self.continue_table_copies() || self.continue_refills());
            self.is_woken.set(false);
            self.end_round();
            if has_keys_to_copy {
                runtime::yield_now().await;
            } else {
                runtime::either(self.wakeup.notified(), self.placement.changed()).await;
            }
        }
    }

    pub(super) fn tick_interval(&self) -> Duration {
        Duration::from_micros(self.context.config().timing.heartbeat.0)
    }
}
