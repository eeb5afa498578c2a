//! Handing a group's whole state to a replica whose next entries are gone from memory.
//!
//! The sender takes a cut of the keys at one slot (see `view`) and streams it in chunks, a few ahead of the
//! receiver's acknowledgements; so is the rest of the state if it is large. The receiver writes every item
//! to its own log at once, acknowledges a chunk when that is done, so that no network outruns its disk, and
//! keeps in memory where the items are. One last record makes all of them valid together with the group's
//! state: a crash leaves all or nothing. Then they take the place of the old keys in memory, in small steps:
//! other shards are served meanwhile, and this one is answered for by others.
//!
//! **Invariant.** Between a snapshot's first item and its last record, the receiver's log has no item of another one of
//! the same group: a restart keeps the items of the latest only.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Consensus, Input, LogIndex, ReplicaId, SnapshotMark};
use evenkeel_core::placement::PlacementMap;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::{Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd};

use self::space::SpaceReservation;
use crate::api::NodeStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::Reader;
use crate::placement::Placement;
use crate::replication::Groups;
use crate::snapshot::send::{ACK_TIMEOUT, PATIENCE};
use crate::state_machine::{MetaRecord, SnapshotItems, StateMachine};
use crate::storage::{Quota, Storage};
use crate::transport::{Peers, codec};

mod discard;
mod space;

/// More of a group's state than this is refused by a receiver, in bytes: no sender has so much.
const STATE_SIZE_MAX: usize = 1 << 30;

/// Receives snapshots and installs them in place of a shard's keys.
pub(crate) struct SnapshotReceiver {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    /// Snapshots that are arriving, by group.
    inbound: RefCell<BTreeMap<u32, Inbound>>,
    /// A checkpoint waits for those, so no other may begin.
    awaits_snapshots: Cell<bool>,
    reservation: SpaceReservation,
    snapshots_installed: Cell<u64>,
}

/// A snapshot that is arriving.
pub(crate) struct Inbound {
    from: ReplicaId,
    pub(crate) begin: SnapshotBegin,
    /// The group's state, as far as it has arrived.
    state: Vec<u8>,
    items: SnapshotItems,
    chunks: u64,
    /// When something of it came last, on this node's monotonic clock.
    last_remote_reply_us: u64,
    /// How many checkpoints there were of the group when it began.
    checkpoints: u64,
    /// What its items take in the log.
    pub(crate) bytes: u64,
}

/// One that is whole in the log, and not in memory yet.
struct Sealed {
    /// Of its last record.
    sequence: Sequence,
    mark: SnapshotMark,
    machine: StateMachine,
    map: Option<PlacementMap>,
    items: SnapshotItems,
}

/// Tells the sender now and then that a state is being installed: if he hears nothing for a while he gives it up, and
/// all begins anew.
struct SignOfLife<'a> {
    receiver: &'a SnapshotReceiver,
    to: ReplicaId,
    id: u64,
    given_us: u64,
}

impl SnapshotReceiver {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
    ) -> Rc<SnapshotReceiver> {
        Rc::new(SnapshotReceiver {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            inbound: RefCell::default(),
            awaits_snapshots: Cell::default(),
            reservation: SpaceReservation::default(),
            snapshots_installed: Cell::default(),
        })
    }

    pub(crate) fn on_begin(&self, from: ReplicaId, begin: SnapshotBegin) {
        let number = begin.shard;
        let wanted = begin.to == self.context.replica().0
            && number < self.context.group_count()
            && self.groups.get(number).machine().applied.0 < begin.slot;
        if !wanted {
            let ack = SnapshotAck { id: begin.id, installed: true, ..SnapshotAck::default() };
            self.peers.send(from, &Frame::SnapshotAck(ack)); // We have that already.
            return;
        }
        if self.awaits_snapshots.get() {
            return self.refuse_snapshot(from, begin.id, "a checkpoint has to be taken first");
        }
        if !self.admits_snapshot(number) {
            return self.refuse_snapshot(from, begin.id, "room is short: it has to wait");
        }
        let checkpoints = self.groups.get(number).checkpoints();
        let (state, items) = (begin.state.to_vec(), SnapshotItems::default());
        let last_remote_reply_us = runtime::clock::monotonic_us();
        let inbound = Inbound {
            from,
            begin,
            state,
            items,
            chunks: 0,
            last_remote_reply_us,
            checkpoints,
            bytes: 0,
        };
        // With the bug, a checkpoint does not find it here, and so does not give it up.
        let place = if planted(Bug::SnapshotAcrossCheckpoint) { !number } else { number };
        self.inbound.borrow_mut().insert(place, inbound);
    }

    /// The sender will begin anew, if it is to.
    fn refuse_snapshot(&self, to: ReplicaId, id: u64, why: &str) {
        let ack = SnapshotAck { id, refused: why.to_owned(), ..SnapshotAck::default() };
        self.peers.send(to, &Frame::SnapshotAck(ack));
    }

    pub(crate) fn on_chunk(self: &Rc<Self>, from: ReplicaId, chunk: SnapshotChunk) {
        if self.context.is_closing() {
            return;
        }
        let mut all = self.inbound.borrow_mut();
        let Some(inbound) = all.values_mut().find(|inbound| inbound.begin.id == chunk.id) else {
            return self.refuse_snapshot(from, chunk.id, "it has been given up, or is there");
        };
        if !self.has_space_for_snapshot(inbound.begin.shard) {
            if self.quota.is_out_of_space() {
                self.note_abandoned(inbound);
            }
            all.retain(|_, inbound| inbound.begin.id != chunk.id);
            return self.refuse_snapshot(from, chunk.id, "there is no room for it now");
        }
        let state_size = inbound.state.len() + chunk.state.len();
        if inbound.from != from || inbound.chunks != chunk.index || STATE_SIZE_MAX < state_size {
            return; // A piece is missing: the sender will give up and start over.
        }
        inbound.last_remote_reply_us = runtime::clock::monotonic_us();
        self.reservation.note_arrival();
        inbound.state.extend_from_slice(&chunk.state);
        let mut written = None;
        for item in chunk.items {
            let mut batch = BatchBuilder::new(&[]);
            batch.put(&item.key, &item.value, item.expires_at_ms);
            let payload = batch.finish();
            let record = Record {
                kind: RecordKind::Item,
                stream: inbound.begin.shard,
                position: item.version,
                stamp: [inbound.begin.id, 0],
                commit: 0,
                payload: &payload,
            };
            let (sequence, location) = self.storage.append(&record);
            written = Some(sequence);
            inbound.bytes += u64::from(location.size);
            let understood = inbound.items.add(&payload, LogIndex(item.version), location);
            understood.expect("made just now");
        }
        inbound.chunks += 1;
        let ack = SnapshotAck { id: chunk.id, chunks_taken: inbound.chunks, ..Default::default() };
        let (this, number) = (Rc::clone(self), inbound.begin.shard);
        drop(runtime::spawn(async move {
            if let Some(sequence) = written.filter(|_| !planted(Bug::SnapshotOutrunsDisk)) {
                this.storage.flushed(sequence).await;
            }
            let is_durable =
                written.is_none_or(|written| written <= this.storage.engine().durable());
            observe(this.context.replica(), number, || Fact::PartTaken { is_durable });
            this.peers.send(from, &Frame::SnapshotAck(ack));
        }));
    }

    /// Forgets those that arrive no more. Whether any is left.
    pub(crate) fn are_snapshots_arriving(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let patience_us = 2 * ACK_TIMEOUT.as_micros() as u64;
        let mut all = self.inbound.borrow_mut();
        all.retain(|_, inbound| now_us.saturating_sub(inbound.last_remote_reply_us) < patience_us);
        !all.is_empty()
    }

    pub(crate) fn on_end(self: &Rc<Self>, from: ReplicaId, end: SnapshotEnd) {
        let mut all = self.inbound.borrow_mut();
        let found = all.iter().find(|(_, inbound)| inbound.begin.id == end.id);
        let Some(place) = found.map(|(place, _)| *place) else { return };
        let inbound = all.remove(&place).expect("found just now");
        drop(all);
        if inbound.from != from || inbound.chunks != end.chunk_count {
            return;
        }
        let this = Rc::clone(self);
        if planted(Bug::ArrivalsInterleave) {
            return drop(runtime::spawn(async move { this.take_over(inbound) }));
        }
        this.take_over(inbound);
    }

    /// Its last record is appended at once: the very next frame may begin another snapshot.
    fn take_over(self: Rc<Self>, inbound: Inbound) {
        let (number, from, id) = (inbound.begin.shard, inbound.from, inbound.begin.id);
        let Some(sealed) = self.seal(number, inbound) else {
            return self.refuse_snapshot(from, id, "it has been overtaken");
        };
        drop(runtime::spawn(async move {
            if self.install(number, sealed, SignOfLife::new(&self, from, id)).await.is_some() {
                let ack = SnapshotAck { id, installed: true, ..SnapshotAck::default() };
                self.peers.send(from, &Frame::SnapshotAck(ack));
            }
        }));
    }

    /// `None`: it was malformed, or has been overtaken.
    fn seal(&self, number: u32, inbound: Inbound) -> Option<Sealed> {
        if self.context.is_closing() {
            return None;
        }
        let Inbound { begin, state, items, checkpoints, .. } = inbound;
        let mut reader = Reader::new(&state);
        let discarded_upto = self.groups.get(number).machine().discarded_upto; // Not the sender's.
        let machine = StateMachine {
            discarded_upto,
            ..StateMachine::decode(&mut Reader::new(reader.sized()?))?
        };
        let map = Some(reader.sized()?.to_vec()).filter(|map| !map.is_empty());
        let decoded = match &map {
            Some(bytes) => Some(PlacementMap::decode(bytes).ok()?),
            None => None,
        };
        let configuration = codec::voters_from(begin.configuration?)?;
        let configuration = match planted(Bug::SnapshotWithoutVoters) {
            true => self.groups.get(number).core().configuration().clone(),
            false => configuration,
        };
        let mark =
            SnapshotMark { slot: LogIndex(begin.slot), configuration: configuration.clone() };
        if machine.applied != mark.slot {
            return None;
        }
        let mut group = self.groups.get_mut(number);
        let chosen = group.committed();
        if mark.slot <= chosen || group.is_installing() || group.is_leader() {
            return None;
        }
        if checkpoints != group.checkpoints() && !planted(Bug::SnapshotAcrossCheckpoint) {
            return None; // A restart would not see the items: they are before its beginning.
        }
        group.begin_install();
        let (id, promised) = (begin.id, group.core().status().promised);
        let state =
            MetaRecord::Snapshot { id, promised, configuration, machine: machine.clone(), map };
        let sequence = state.append(&self.storage, number);
        Some(Sealed { sequence, mark, machine, map: decoded, items })
    }

    /// `None`: the node ends.
    async fn install(&self, number: u32, sealed: Sealed, sign: SignOfLife<'_>) -> Option<()> {
        let Sealed { sequence, mark, machine, map, items } = sealed;
        if !planted(Bug::SnapshotBeforeFlush) {
            self.storage.flushed(sequence).await;
        }
        if number != PLACEMENT_GROUP {
            self.replace_keys(number, items, sign).await?;
        }
        let mut group = self.groups.get_mut(number);

        let (applied, digest) = (machine.applied, machine.digest);
        group.finish_install(machine);
        observe(self.context.replica(), number, || Fact::Installed { applied, state: digest });
        let (slot, voters) = (mark.slot, mark.configuration.clone());
        observe(self.context.replica(), number, || Fact::Voters { slot, voters });

        count(&self.snapshots_installed);
        self.groups.step_group(&mut group, Input::SnapshotInstalled(mark));
        drop(group);
        if let Some(map) = map {
            self.placement.adopt_map(map);
        }
        Some(())
    }

    /// As `clear_shard`, and puts others in their place.
    async fn replace_keys(
        &self,
        number: u32,
        mut items: SnapshotItems,
        mut sign: SignOfLife<'_>,
    ) -> Option<()> {
        if !planted(Bug::SnapshotKeepsOldKeys) {
            self.clear_keys(number, || sign.give()).await?;
        }
        while items.install_piece(&mut self.storage.store_mut()) {
            sign.give();
            self.let_others_run().await?;
        }
        Some(())
    }

    /// Forgets the keys of a shard, in small steps. Its group must hear nothing meanwhile (`installing`): neither
    /// the old state is there nor another one.
    pub(crate) async fn clear_shard(&self, number: u32) -> Option<()> {
        self.clear_keys(number, || ()).await
    }

    async fn clear_keys(&self, number: u32, mut after_each: impl FnMut()) -> Option<()> {
        let mut slots = self.context.slots_of(number);
        self.groups.get_mut(number).invalidate_views();
        while !slots.is_empty() {
            self.storage.store_mut().clear_some(&mut slots);
            after_each();
            self.let_others_run().await?;
        }
        Some(())
    }

    /// `None`: the node ends.
    async fn let_others_run(&self) -> Option<()> {
        match buggify(BuggifyPoint::KeyByKey) {
            true => runtime::sleep(Duration::from_millis(1)).await, // As if there were many keys.
            false => runtime::yield_now().await,
        }
        (!self.context.is_closing()).then_some(())
    }

    /// Refuses new snapshots while a checkpoint waits for those in flight.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.awaits_snapshots.set(is_paused);
    }

    /// Abandons the snapshot that is arriving for a group, if there is one.
    pub(crate) fn abandon(self: &Rc<Self>, number: u32) {
        if let Some(inbound) = self.inbound.borrow_mut().remove(&number) {
            self.note_abandoned(&inbound);
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_installed = self.snapshots_installed.get();
        status.snapshots_arriving = self.inbound.borrow().len();
        status.snapshots_arrived_bytes = self.inbound.borrow().values().map(|it| it.bytes).sum();
    }
}

impl SignOfLife<'_> {
    fn new(receiver: &SnapshotReceiver, to: ReplicaId, id: u64) -> SignOfLife<'_> {
        SignOfLife { receiver, to, id, given_us: 0 }
    }

    fn give(&mut self) {
        let now_us = runtime::clock::monotonic_us();
        if PATIENCE.as_micros() as u64 <= now_us.saturating_sub(self.given_us) {
            self.given_us = now_us;
            let nothing_new = SnapshotAck { id: self.id, ..SnapshotAck::default() };
            self.receiver.peers.send(self.to, &Frame::SnapshotAck(nothing_new));
        }
    }
}
