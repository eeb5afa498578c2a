//! Receives a snapshot from the leader and installs it in place of a group's state.
//!
//! The receiver appends each item to its log at once and keeps only keys and locations in memory.
//! It acknowledges a chunk after the flush, so the network cannot outrun the disk. A final record
//! makes all items valid together with the group's state, so a crash leaves all of the snapshot or
//! none of it.
//!
//! The items then replace the old keys in the index, in small steps. Meanwhile other shards are
//! served as usual, and other replicas serve this one.
//!
//! `live_copy` receives the other kind of snapshot, which large shards use.
//!
//! **Invariant.** Between a snapshot's first item and its final record, the log has no item of
//! another snapshot of the same group, because replay keeps only the items of the latest one.

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_engine::batch::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::compaction::HEADROOM_DELETE_SEGMENTS;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, LogIndex, ReplicaId, SnapshotMark};
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::raft::Terms;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::{Location, Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotItem,
};

use self::live_copy::Inbox;
use self::samples::VersionSample;
use crate::api::NodeStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::Reader;
use crate::placement::Placement;
use crate::replication::Groups;
use crate::snapshot::send::{ACK_TIMEOUT, POLL_INTERVAL};
use crate::state_machine::{MetaRecord, SnapshotItems, StateMachine};
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::{Peers, codec};

mod discard;
mod live_copy;
mod samples;

/// Maximum size of the encoded state in a snapshot, excluding items. No valid sender reaches it.
const STATE_SIZE_MAX: usize = 1 << 30;

const TOO_LARGE: &str = "a key or value exceeds its size limit";

/// Receives snapshots and installs them in place of a shard's keys.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct SnapshotReceiver {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    /// Snapshots that are being received, by group number.
    inbound: RefCell<BTreeMap<u32, Inbound>>,
    /// Live copies that are being received, by group number.
    live_copies: RefCell<BTreeMap<u32, Inbox>>,
    version_samples: RefCell<BTreeMap<u32, VersionSample>>,
    /// A checkpoint is waiting for the snapshots in `inbound`, so new ones are refused.
    is_paused: Cell<bool>,
    snapshots_installed: Cell<u64>,
}

/// A snapshot that is being received.
struct Inbound {
    from: ReplicaId,
    begin: SnapshotBegin,
    /// The part of the encoded state that has arrived.
    state: Vec<u8>,
    items: SnapshotItems,
    chunks: u64,
    /// When the last frame arrived, on the monotonic clock.
    last_frame_us: u64,
    /// The group's checkpoint count when the transfer began.
    checkpoints: u64,
    /// Size of the received items in the log.
    bytes: u64,
}

/// A snapshot whose final record is appended, but whose keys are not in the index yet.
struct Sealed {
    /// Sequence number of the final record.
    sequence: Sequence,
    mark: SnapshotMark,
    machine: StateMachine,
    map: Option<PlacementMap>,
    items: SnapshotItems,
}

/// The record of one item.
struct Appended {
    sequence: Sequence,
    location: Location,
    payload: Bytes,
}

/// Sends periodic empty acks while a snapshot is being installed. Without them the sender would
/// time out and restart the transfer.
struct KeepAlive<'a> {
    receiver: &'a SnapshotReceiver,
    to: ReplicaId,
    id: u64,
    sent_us: u64,
}

impl SnapshotReceiver {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
    ) -> Rc<SnapshotReceiver> {
        Rc::new(SnapshotReceiver {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            inbound: RefCell::default(),
            live_copies: RefCell::default(),
            version_samples: RefCell::default(),
            is_paused: Cell::default(),
            snapshots_installed: Cell::default(),
        })
    }

    /// Starts to receive a snapshot, replacing any incomplete one of the same group, or refuses it.
    pub(crate) fn on_begin(self: &Rc<Self>, from: ReplicaId, begin: SnapshotBegin) {
        let number = begin.shard;
        let wanted = begin.to == self.context.replica().0
            && self.context.has_group(number)
            && self.groups.get(number).machine().applied.0 < begin.slot;
        if !wanted {
            let ack = SnapshotAck { id: begin.id, installed: true, ..SnapshotAck::default() };
            self.peers.send(from, &Frame::SnapshotAck(ack)); // This node does not need it.
            return;
        }
        if self.interrupt_live_copy(number) {
            return self.refuse_snapshot(from, begin.id, "an earlier snapshot is ending");
        }
        if begin.state.is_empty() && number != PLACEMENT_GROUP {
            return self.begin_live_copy(from, &begin);
        }
        if self.is_paused.get() {
            return self.refuse_snapshot(from, begin.id, "a checkpoint is pending");
        }
        let checkpoints = self.groups.get(number).checkpoints();
        let state = begin.state.to_vec();
        let items = SnapshotItems::default();
        let last_frame_us = runtime::clock::monotonic_us();
        let inbound =
            Inbound { from, begin, state, items, chunks: 0, last_frame_us, checkpoints, bytes: 0 };
        // With the planted bug the entry gets a wrong key, so a checkpoint does not abandon it.
        let key = if PlantedBug::SnapshotAcrossCheckpoint.is_planted() { !number } else { number };
        self.inbound.borrow_mut().insert(key, inbound);
    }

    /// Appends a chunk's items to the log, and acknowledges the chunk once they are durable.
    pub(crate) fn on_chunk(self: &Rc<Self>, from: ReplicaId, chunk: SnapshotChunk) {
        if self.context.is_closing() {
            return;
        }
        if self.is_live_copy(chunk.id) {
            return self.on_live_chunk(from, chunk);
        }

        let mut transfers = self.inbound.borrow_mut();
        let Some(inbound) = transfers.values_mut().find(|inbound| inbound.begin.id == chunk.id)
        else {
            return self.refuse_snapshot(from, chunk.id, "unknown snapshot");
        };
        if !self.has_space_for_snapshot(inbound.begin.shard) {
            transfers.retain(|_, inbound| inbound.begin.id != chunk.id);
            return self.refuse_snapshot(from, chunk.id, "no space for the snapshot");
        }

        let state_size = inbound.state.len() + chunk.state.len();
        if inbound.from != from || inbound.chunks != chunk.index || STATE_SIZE_MAX < state_size {
            return; // The sender will time out and restart the transfer.
        }
        if chunk.items.iter().any(is_too_large) {
            return self.refuse_snapshot(from, chunk.id, TOO_LARGE);
        }

        inbound.last_frame_us = runtime::clock::monotonic_us();
        inbound.state.extend_from_slice(&chunk.state);
        let mut written = None;
        for item in chunk.items {
            let Appended { sequence, location, payload } =
                self.append_item(inbound.begin.shard, inbound.begin.id, &item);
            written = Some(sequence);
            inbound.bytes += u64::from(location.size);
            let (_, version) = type_and_version(&item);
            let added = inbound.items.add(&payload, LogIndex(version), location);
            added.expect("the payload was encoded above");
        }

        inbound.chunks += 1;
        let ack = SnapshotAck { id: chunk.id, chunks_taken: inbound.chunks, ..Default::default() };
        let this = Rc::clone(self);
        let number = inbound.begin.shard;
        drop(runtime::spawn(async move {
            if let Some(sequence) =
                written.filter(|_| !PlantedBug::SnapshotOutrunsDisk.is_planted())
            {
                this.storage.wait_durable(sequence).await;
            }
            let is_durable =
                written.is_none_or(|written| written <= this.storage.engine().durable());
            observe(this.context.replica(), number, || Fact::PartTaken { is_durable });
            this.peers.send(from, &Frame::SnapshotAck(ack));
        }));
    }

    /// Installs the snapshot if all of its chunks have arrived.
    pub(crate) fn on_end(self: &Rc<Self>, from: ReplicaId, end: SnapshotEnd) {
        if self.is_live_copy(end.id) {
            return self.on_live_end(from, end);
        }
        let mut transfers = self.inbound.borrow_mut();
        let found = transfers.iter().find(|(_, inbound)| inbound.begin.id == end.id);
        let Some(key) = found.map(|(key, _)| *key) else { return };
        let inbound = transfers.remove(&key).expect("the key was found above");
        drop(transfers);
        if inbound.from != from || inbound.chunks != end.chunk_count {
            return;
        }
        let this = Rc::clone(self);
        if PlantedBug::InboundSnapshotsInterleave.is_planted() {
            return drop(runtime::spawn(async move { this.seal_and_install(inbound) }));
        }
        this.seal_and_install(inbound);
    }

    /// Drops the transfers that have timed out, and returns whether any remain.
    pub(crate) fn are_snapshots_arriving(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let timeout_us = 2 * ACK_TIMEOUT.as_micros() as u64;
        let mut transfers = self.inbound.borrow_mut();
        transfers.retain(|_, inbound| now_us.saturating_sub(inbound.last_frame_us) < timeout_us);
        !transfers.is_empty()
    }

    /// Whether the log can take another chunk of the group's snapshot.
    ///
    /// Unapplied entries that wait for the snapshot reserve space until it is installed, so each
    /// could wait for the other forever. To prevent that, space is granted beyond the limit until
    /// the grant covers their reservation.
    fn has_space_for_snapshot(&self, number: u32) -> bool {
        if !self.storage.is_backlogged() && self.quota.is_out_of_space() {
            let reserved = 2 * self.groups.get(number).unapplied().bytes();
            if self.storage.engine().granted_space() < reserved {
                self.quota.grant_space_plus(HEADROOM_DELETE_SEGMENTS + 1);
            }
        }
        !self.storage.is_backlogged() && !self.quota.is_out_of_space()
    }

    /// Refuses new snapshots while a checkpoint waits for those in flight.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
    }

    /// Abandons the snapshot that is being received for a group, if there is one. The next attempt is a live copy.
    pub(crate) fn abandon(&self, number: u32) {
        self.inbound.borrow_mut().remove(&number);
    }

    /// Returns the number of groups that count on this node's vote and are sending it a snapshot.
    pub(crate) fn lagging_voter_count(&self) -> usize {
        let is_voter = |number: &&u32| {
            self.groups.get(**number).core().status().configuration.contains(self.context.replica())
        };
        let inbound = self.inbound.borrow();
        inbound.keys().chain(self.live_copies.borrow().keys()).filter(is_voter).count()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_installed = self.snapshots_installed.get();

        let inbound = self.inbound.borrow();
        let live_copies = self.live_copies.borrow();
        let sizes =
            inbound.values().map(|it| it.bytes).chain(live_copies.values().map(Inbox::bytes));
        status.snapshots_arriving = inbound.len() + live_copies.len();
        status.snapshots_arrived_bytes = sizes.sum();
    }

    /// Appends an item of the snapshot `id` to the log.
    fn append_item(&self, number: u32, id: u64, item: &SnapshotItem) -> Appended {
        self.sample_version(number, id, item);

        let (value_type, version) = type_and_version(item);
        let mut batch = BatchBuilder::new(&[]);
        batch.put_typed(&item.key, (&item.value, value_type), item.expires_at_ms);
        let payload = batch.finish();

        let record = Record {
            kind: RecordKind::Item,
            stream: number,
            position: version,
            stamp: [id, 0],
            commit: 0,
            payload: &payload,
        };
        let (sequence, location) = self.storage.append(&record);
        Appended { sequence, location, payload }
    }

    /// Tells the sender to stop. It starts another transfer if one is still needed.
    fn refuse_snapshot(&self, to: ReplicaId, id: u64, reason: &str) {
        let ack = SnapshotAck { id, refused: reason.to_owned(), ..SnapshotAck::default() };
        self.peers.send(to, &Frame::SnapshotAck(ack));
    }

    /// Seals the snapshot and spawns its installation. Sealing must not wait for the task, because
    /// the next frame may begin another snapshot of the same group.
    fn seal_and_install(self: Rc<Self>, inbound: Inbound) {
        let number = inbound.begin.shard;
        let from = inbound.from;
        let id = inbound.begin.id;
        let Some(sealed) = self.seal(number, inbound) else {
            return self.refuse_snapshot(from, id, "obsolete or malformed snapshot");
        };
        drop(runtime::spawn(async move {
            if self.install(number, sealed, KeepAlive::new(&self, from, id)).await.is_some() {
                let ack = SnapshotAck { id, installed: true, ..SnapshotAck::default() };
                self.peers.send(from, &Frame::SnapshotAck(ack));
            }
        }));
    }

    /// Validates a complete snapshot, marks the group as installing and appends the final record.
    /// Returns `None` if the snapshot is malformed or obsolete, or the node is shutting down.
    fn seal(&self, number: u32, inbound: Inbound) -> Option<Sealed> {
        if self.context.is_closing() {
            return None;
        }

        let Inbound { begin, state, items, checkpoints, .. } = inbound;
        let mut reader = Reader::new(&state);
        // This field is local to each replica, so the sender's value is ignored.
        let discarded_upto = self.groups.get(number).machine().discarded_upto;
        let machine = StateMachine {
            discarded_upto,
            ..StateMachine::decode(&mut Reader::new(reader.sized()?))?
        };

        let map = Some(reader.sized()?.to_vec()).filter(|map| !map.is_empty());
        let decoded = match &map {
            Some(bytes) => Some(self.placement.decode_peer_map(bytes)?),
            None => None,
        };

        let configuration = codec::voters_from_wire(begin.configuration?)?;
        let configuration = match PlantedBug::SnapshotWithoutVoters.is_planted() {
            true => self.groups.get(number).core().configuration().clone(),
            false => configuration,
        };
        let mark =
            SnapshotMark { slot: LogIndex(begin.slot), configuration: configuration.clone() };
        if machine.applied != mark.slot {
            return None;
        }

        let mut group = self.groups.get_mut(number);
        let commit = group.committed();
        if mark.slot <= commit || group.is_installing() || group.is_leader() {
            return None;
        }
        if checkpoints != group.checkpoints() && !PlantedBug::SnapshotAcrossCheckpoint.is_planted()
        {
            return None; // Replay would start at the checkpoint and miss the items before it.
        }

        group.begin_install();
        let id = begin.id;
        let promised = group.core().status().promised;
        let state =
            MetaRecord::Snapshot { id, promised, configuration, machine: machine.clone(), map };
        let sequence = state.append(&self.storage, number);
        Some(Sealed { sequence, mark, machine, map: decoded, items })
    }

    /// Waits until the final record is durable, then replaces the group's keys and state. Returns
    /// `None` if the node shuts down first.
    async fn install(&self, number: u32, sealed: Sealed, keep_alive: KeepAlive<'_>) -> Option<()> {
        let Sealed { sequence, mark, machine, map, items } = sealed;
        if !PlantedBug::SnapshotBeforeFlush.is_planted() {
            self.storage.wait_durable(sequence).await;
        }
        if number != PLACEMENT_GROUP {
            self.replace_keys(number, items, keep_alive).await?;
        }
        self.adopt_state(number, machine, mark);
        if let Some(map) = map {
            self.placement.adopt_map(map);
        }
        Some(())
    }

    /// Lets a group go on from a durable snapshot whose keys are all in the store.
    fn adopt_state(&self, number: u32, machine: StateMachine, mark: SnapshotMark) {
        let mut group = self.groups.get_mut(number);

        let applied = machine.applied;
        let digest = machine.digest;
        group.finish_install(machine);
        observe(self.context.replica(), number, || Fact::Installed { applied, state: digest });
        let index = mark.slot;
        let voters = mark.configuration.clone();
        observe(self.context.replica(), number, || Fact::Voters { slot: index, voters });

        Probe::SnapshotInstalled.reach();
        count(&self.snapshots_installed);
        let terms = Terms::Snapshot(group.machine().term);
        self.groups.step_group_with(&mut group, Input::SnapshotInstalled(mark), terms);
    }

    /// Removes a shard's keys like `clear_shard`, then inserts `items` in small steps.
    async fn replace_keys(
        &self,
        number: u32,
        mut items: SnapshotItems,
        mut keep_alive: KeepAlive<'_>,
    ) -> Option<()> {
        if !PlantedBug::SnapshotKeepsOldKeys.is_planted() {
            self.clear_keys(number, || keep_alive.send_if_due()).await?;
        }
        while items.install_chunk(&mut self.storage.store_of_mut(number)) {
            keep_alive.send_if_due();
            self.yield_step().await?;
        }
        Some(())
    }

    async fn clear_keys(&self, number: u32, mut after_each: impl FnMut()) -> Option<()> {
        let mut slots = self.context.slots_of(number);
        self.groups.get_mut(number).invalidate_views();
        while !slots.is_empty() {
            self.storage.store_of_mut(number).clear_some(&mut slots);
            after_each();
            self.yield_step().await?;
        }
        Some(())
    }

    /// Yields to other tasks. Returns `None` if the node is shutting down.
    async fn yield_step(&self) -> Option<()> {
        match buggify_at(BuggifyPoint::KeyByKey, "snapshot-install") {
            true => runtime::sleep(Duration::from_millis(1)).await, // Simulates a large shard.
            false => runtime::yield_now().await,
        }
        (!self.context.is_closing()).then_some(())
    }

    /// Removes all keys of a shard in small steps. The group must be marked as installing, because
    /// its state is inconsistent meanwhile. Returns `None` if the node shuts down first.
    async fn clear_shard(&self, number: u32) -> Option<()> {
        self.clear_keys(number, || ()).await
    }
}

impl KeepAlive<'_> {
    fn new(receiver: &SnapshotReceiver, to: ReplicaId, id: u64) -> KeepAlive<'_> {
        KeepAlive { receiver, to, id, sent_us: 0 }
    }

    /// Sends an empty ack unless one was sent recently.
    fn send_if_due(&mut self) {
        let now_us = runtime::clock::monotonic_us();
        if POLL_INTERVAL.as_micros() as u64 <= now_us.saturating_sub(self.sent_us) {
            self.sent_us = now_us;
            let empty_ack = SnapshotAck { id: self.id, ..SnapshotAck::default() };
            self.receiver.peers.send(self.to, &Frame::SnapshotAck(empty_ack));
        }
    }
}

fn is_too_large(item: &SnapshotItem) -> bool {
    KEY_SIZE_MAX < item.key.len() || VALUE_SIZE_MAX < item.value.len()
}

fn type_and_version(item: &SnapshotItem) -> (ValueType, u64) {
    let value_type = ValueType::from_byte((item.version >> super::TYPE_SHIFT) as u8);
    (value_type, item.version % (1 << super::TYPE_SHIFT))
}
