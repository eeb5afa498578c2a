//! Handing a group's whole state to a replica whose next entries are gone from memory.
//!
//! The sender takes a cut of the keys at one slot (see `cut`) and streams it in chunks, a few ahead of the
//! receiver's acknowledgements; so is the rest of the state if it is large. The receiver writes every item
//! to its own log at once, acknowledges a chunk when that is done, so that no network outruns its disk, and
//! keeps in memory where the items are. One last record makes all of them valid together with the group's
//! state: a crash leaves all or nothing. Then they take the place of the old keys in memory, in small steps:
//! other shards are served meanwhile, and this one is answered for by others.
//!
//! **Invariant.** Between a snapshot's first item and its last record, the receiver's log has no item of another one of
//! the same group: a restart keeps the items of the latest only.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Consensus, Input, ReplicaId, Slot, SnapshotMark};
use evenkeel_core::placement::PlacementMap;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::{Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotItem,
};
use tokio::sync::Notify;

use crate::arrival::Arrivals;
use crate::bugs::{Bug, planted};
use crate::codec;
use crate::cut::{Cut, Frozen};
use crate::entry::put_bytes;
use crate::group::PLACEMENT_GROUP;
use crate::machine::Machine;
use crate::metrics::count;
use crate::node::Node;
use crate::observe::{Fact, observe};
use crate::reader::Reader;
use crate::state::{self, State};
use crate::whims::{Whim, whim};

/// A chunk is closed when its items hold this much.
const CHUNK_BYTES: usize = 256 * 1024;
/// More of a group's state than this is refused by a receiver, in bytes: no sender has so much.
const STATE_SIZE_MAX: usize = 1 << 30;
/// How many chunks may be on their way.
const CHUNKS_AHEAD_MAX: u64 = 8;
/// A receiver that acknowledges nothing for so long is given up, for now.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it is looked whether the sender can afford to wait.
const PATIENCE: Duration = Duration::from_millis(100);
/// How long to wait for room on the way to it.
const SEND_PAUSE: Duration = Duration::from_millis(20);
/// For one that is silent for so long, the sender does not let its own room run short.
const SILENCE: Duration = Duration::from_secs(1);

/// A snapshot on its way to a peer.
#[derive(Default)]
pub(crate) struct Outbound {
    taken: Cell<u64>,
    ended: Cell<bool>,
    /// The receiver takes no more of it.
    refused: Cell<bool>,
    news: Notify,
}

/// A snapshot that is arriving.
pub(crate) struct Inbound {
    from: ReplicaId,
    pub(crate) begin: SnapshotBegin,
    /// The group's state, as far as it has arrived.
    state: Vec<u8>,
    items: Arrivals,
    chunks: u64,
    /// When something of it came last, on this node's monotonic clock.
    heard_us: u64,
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
    machine: Machine,
    map: Option<PlacementMap>,
    items: Arrivals,
}

/// Chunks on their way to one receiver.
struct Stream<'a> {
    node: &'a Node,
    to: ReplicaId,
    id: u64,
    outbound: Rc<Outbound>,
    /// How many have been sent.
    sent: u64,
}

impl Node {
    /// Sends a group's state to a replica that lags, unless that is another's task by now, or it has gone.
    /// Whether it is installed there. To be called with a pin: what the keys are now must stay readable
    /// until all of it has been sent. `is_retry`: the last one was not installed, for all that is known here.
    pub(crate) async fn hand_over_state(
        self: &Rc<Node>,
        number: u32,
        to: ReplicaId,
        is_retry: bool,
    ) -> bool {
        let leads = self.groups[number as usize].borrow().is_leader();
        if !leads || !self.peers.is_heard(to) {
            return false;
        }
        count(&self.metrics.snapshots_sent);
        if !is_retry && whim(Whim::SentTwice) {
            drop(self.send_snapshot(number, to).await);
        }
        let installed = match self.send_snapshot(number, to).await {
            Some(stream) => stream.wait(|outbound| outbound.ended.get()).await.is_some(),
            None => false,
        };
        tracing::info!(group = number, peer = to.0, installed, "snapshot sent");
        installed
    }

    /// Sends all of it. `None`: the receiver did not take it.
    async fn send_snapshot(self: &Rc<Node>, number: u32, to: ReplicaId) -> Option<Stream<'_>> {
        let id = runtime::random_u64().max(1);
        let (mut begin, cut) = self.begin_snapshot(number, to, id)?;
        let mut stream = Stream::new(self, to, id);
        let part_size = state::part_size(self.engine.borrow().segment_size()).min(CHUNK_BYTES);
        let mut rest = begin.state.split_off(part_size.min(begin.state.len()));
        self.peers.send(to, &Frame::SnapshotBegin(begin)).then_some(())?;
        while !rest.is_empty() {
            let state = rest.split_to(part_size.min(rest.len()));
            stream.send(SnapshotChunk { state, ..SnapshotChunk::default() }).await?;
        }
        loop {
            let size = if whim(Whim::KeyByKey) { 1 } else { CHUNK_BYTES };
            let frozen = stream.keep_alive(self.next_of(&cut, size)).await??;
            if frozen.is_empty() {
                if cut.is_over() {
                    break;
                }
                runtime::yield_now().await;
                continue;
            }
            let mut items = Vec::with_capacity(frozen.len());
            let take = |frozen: &Frozen, value: &[u8]| items.push(item(frozen, value));
            if let Err(key) = stream.keep_alive(self.thaw(frozen, take)).await? {
                let key = key.escape_ascii();
                tracing::error!(%key, "a value cannot be read, so that its shard cannot be sent: write it anew, or delete it");
                self.step(number, Input::Unreadable);
                return None;
            }
            stream.send(SnapshotChunk { items, ..SnapshotChunk::default() }).await?;
        }
        let end = SnapshotEnd { id, chunk_count: stream.sent };
        self.peers.send(to, &Frame::SnapshotEnd(end)).then_some(stream)
    }

    fn begin_snapshot(
        &self,
        number: u32,
        to: ReplicaId,
        id: u64,
    ) -> Option<(SnapshotBegin, Rc<Cut>)> {
        let mut group = self.groups[number as usize].borrow_mut();
        if group.installing {
            return None; // Its keys are of no one slot.
        }
        let slot = group.machine.applied;
        if let Some(laggard) = group.laggards.get(&to) {
            laggard.takes_state(slot);
        }
        let configuration = group.core.configuration_at(slot)?;
        let mut state = Vec::new();
        put_bytes(&mut state, &group.machine.encode());
        let map = if number == PLACEMENT_GROUP { self.map.borrow().encode() } else { Vec::new() };
        put_bytes(&mut state, &map);
        let begin = SnapshotBegin {
            id,
            map_epoch: self.peers.map_epoch.get(),
            shard: number,
            from: self.replica.0,
            to: to.0,
            slot: slot.0,
            configuration: Some(codec::voters_to(configuration)),
            state: state.into(),
        };
        let slots = if number == PLACEMENT_GROUP { 0..0 } else { self.slots_of(number) };
        // Without a limit: who lags must be brought up to date, whatever is written meanwhile. (There is a
        // note at most for each key that the shard has now.)
        let cut = Rc::new(Cut::new(slot, slots, usize::MAX));
        group.cuts.push(Rc::downgrade(&cut));
        Some((begin, cut))
    }

    pub(crate) fn snapshot_acknowledged(&self, ack: SnapshotAck) {
        if let Some(outbound) = self.outbound.borrow().get(&ack.id) {
            outbound.taken.set(outbound.taken.get().max(ack.chunks_taken));
            outbound.ended.set(outbound.ended.get() || ack.installed);
            outbound.refused.set(outbound.refused.get() || !ack.refused.is_empty());
            outbound.news.notify_one();
        }
    }

    pub(crate) fn snapshot_begins(&self, from: ReplicaId, begin: SnapshotBegin) {
        let number = begin.shard;
        let wanted = begin.to == self.replica.0
            && (number as usize) < self.groups.len()
            && self.groups[number as usize].borrow().machine.applied.0 < begin.slot;
        if !wanted {
            let ack = SnapshotAck { id: begin.id, installed: true, ..SnapshotAck::default() };
            self.peers.send(from, &Frame::SnapshotAck(ack)); // We have that already.
            return;
        }
        if self.awaits_snapshots.get() {
            return self.refuse_snapshot(from, begin.id, "a checkpoint has to be taken first");
        }
        if !self.lets_arrive(number) {
            return self.refuse_snapshot(from, begin.id, "room is short: it has to wait");
        }
        let checkpoints = self.groups[number as usize].borrow().checkpoints;
        let (state, items) = (begin.state.to_vec(), Arrivals::default());
        let heard_us = runtime::clock::monotonic_us();
        let inbound =
            Inbound { from, begin, state, items, chunks: 0, heard_us, checkpoints, bytes: 0 };
        // With the bug, a checkpoint does not find it here, and so does not give it up.
        let place = if planted(Bug::SnapshotAcrossCheckpoint) { !number } else { number };
        self.inbound.borrow_mut().insert(place, inbound);
    }

    /// The sender will begin anew, if it is to.
    fn refuse_snapshot(&self, to: ReplicaId, id: u64, why: &str) {
        let ack = SnapshotAck { id, refused: why.to_owned(), ..SnapshotAck::default() };
        self.peers.send(to, &Frame::SnapshotAck(ack));
    }

    pub(crate) fn snapshot_chunk(self: &Rc<Node>, from: ReplicaId, chunk: SnapshotChunk) {
        if self.closing.get() {
            return;
        }
        let mut all = self.inbound.borrow_mut();
        let Some(inbound) = all.values_mut().find(|inbound| inbound.begin.id == chunk.id) else {
            return self.refuse_snapshot(from, chunk.id, "it has been given up, or is there");
        };
        if !self.has_room_for_snapshot(inbound.begin.shard) {
            if self.is_out_of_room() {
                self.note_crowded_out(inbound);
            }
            all.retain(|_, inbound| inbound.begin.id != chunk.id);
            return self.refuse_snapshot(from, chunk.id, "there is no room for it now");
        }
        let state_size = inbound.state.len() + chunk.state.len();
        if inbound.from != from || inbound.chunks != chunk.index || STATE_SIZE_MAX < state_size {
            return; // A piece is missing: the sender will give up and start over.
        }
        inbound.heard_us = runtime::clock::monotonic_us();
        self.crowding.note_arrival();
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
            let (sequence, location) = self.append(&record);
            written = Some(sequence);
            inbound.bytes += u64::from(location.size);
            let understood = inbound.items.add(&payload, Slot(item.version), location);
            understood.expect("made just now");
        }
        inbound.chunks += 1;
        let ack = SnapshotAck { id: chunk.id, chunks_taken: inbound.chunks, ..Default::default() };
        let (node, number) = (Rc::clone(self), inbound.begin.shard);
        drop(runtime::spawn(async move {
            if let Some(sequence) = written.filter(|_| !planted(Bug::SnapshotOutrunsDisk)) {
                node.flushed(sequence).await;
            }
            let is_durable =
                written.is_none_or(|written| written <= node.engine.borrow().durable());
            observe(node.replica, number, || Fact::PartTaken { is_durable });
            node.peers.send(from, &Frame::SnapshotAck(ack));
        }));
    }

    /// Forgets those that arrive no more. Whether any is left.
    pub(crate) fn are_snapshots_arriving(&self) -> bool {
        let now_us = runtime::clock::monotonic_us();
        let patience_us = 2 * ACK_TIMEOUT.as_micros() as u64;
        let mut all = self.inbound.borrow_mut();
        all.retain(|_, inbound| now_us.saturating_sub(inbound.heard_us) < patience_us);
        !all.is_empty()
    }

    pub(crate) fn snapshot_ends(self: &Rc<Node>, from: ReplicaId, end: SnapshotEnd) {
        let mut all = self.inbound.borrow_mut();
        let found = all.iter().find(|(_, inbound)| inbound.begin.id == end.id);
        let Some(place) = found.map(|(place, _)| *place) else { return };
        let inbound = all.remove(&place).expect("found just now");
        drop(all);
        if inbound.from != from || inbound.chunks != end.chunk_count {
            return;
        }
        let node = Rc::clone(self);
        if planted(Bug::ArrivalsInterleave) {
            return drop(runtime::spawn(async move { node.take_over(inbound) }));
        }
        node.take_over(inbound);
    }

    /// Its last record is appended at once: the very next frame may begin another snapshot.
    fn take_over(self: Rc<Node>, inbound: Inbound) {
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
        if self.closing.get() {
            return None;
        }
        let Inbound { begin, state, items, checkpoints, .. } = inbound;
        let mut reader = Reader::new(&state);
        let given_up = self.groups[number as usize].borrow().machine.given_up; // Not the sender's.
        let machine = Machine { given_up, ..Machine::decode(&mut Reader::new(reader.sized()?))? };
        let map = Some(reader.sized()?.to_vec()).filter(|map| !map.is_empty());
        let decoded = match &map {
            Some(bytes) => Some(PlacementMap::decode(bytes).ok()?),
            None => None,
        };
        let configuration = codec::voters_from(begin.configuration?)?;
        let configuration = match planted(Bug::SnapshotWithoutVoters) {
            true => self.groups[number as usize].borrow().core.configuration().clone(),
            false => configuration,
        };
        let mark = SnapshotMark { slot: Slot(begin.slot), configuration: configuration.clone() };
        if machine.applied != mark.slot {
            return None;
        }
        let mut group = self.groups[number as usize].borrow_mut();
        let chosen = group.machine.applied.max(group.stall.chosen);
        if mark.slot <= chosen || group.installing || group.is_leader() {
            return None;
        }
        if checkpoints != group.checkpoints && !planted(Bug::SnapshotAcrossCheckpoint) {
            return None; // A restart would not see the items: they are before its beginning.
        }
        group.installing = true;
        let (id, promised) = (begin.id, group.core.status().promised);
        let state = State::Snapshot { id, promised, configuration, machine: machine.clone(), map };
        let sequence = self.append_state(number, &state);
        Some(Sealed { sequence, mark, machine, map: decoded, items })
    }

    /// `None`: the node ends.
    async fn install(
        self: &Rc<Node>,
        number: u32,
        sealed: Sealed,
        sign: SignOfLife<'_>,
    ) -> Option<()> {
        let Sealed { sequence, mark, machine, map, items } = sealed;
        if !planted(Bug::SnapshotBeforeFlush) {
            self.flushed(sequence).await;
        }
        if number != PLACEMENT_GROUP {
            self.replace_keys(number, items, sign).await?;
        }
        let mut group = self.groups[number as usize].borrow_mut();
        group.installing = false;
        group.unapplied.forget_up_to(mark.slot);
        let (applied, digest) = (machine.applied, machine.digest);
        group.clock.hear(machine.time_ms, runtime::clock::monotonic_us());
        group.machine = machine;
        observe(self.replica, number, || Fact::Installed { applied, state: digest });
        let (slot, voters) = (mark.slot, mark.configuration.clone());
        observe(self.replica, number, || Fact::Voters { slot, voters });
        group.following.has_moved();
        count(&self.metrics.snapshots_installed);
        self.step_group(&mut group, Input::SnapshotInstalled(mark));
        drop(group);
        if let Some(map) = map {
            self.adopt_map(map);
        }
        Some(())
    }

    /// As `clear_shard`, and puts others in their place.
    async fn replace_keys(
        &self,
        number: u32,
        mut items: Arrivals,
        mut sign: SignOfLife<'_>,
    ) -> Option<()> {
        if !planted(Bug::SnapshotKeepsOldKeys) {
            self.clear_keys(number, || sign.give()).await?;
        }
        while items.install_piece(&mut self.store.borrow_mut()) {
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
        let mut slots = self.slots_of(number);
        self.groups[number as usize].borrow_mut().break_cuts();
        while !slots.is_empty() {
            self.store.borrow_mut().clear_some(&mut slots);
            after_each();
            self.let_others_run().await?;
        }
        Some(())
    }

    /// `None`: the node ends.
    async fn let_others_run(&self) -> Option<()> {
        match whim(Whim::KeyByKey) {
            true => runtime::sleep(Duration::from_millis(1)).await, // As if there were many keys.
            false => runtime::yield_now().await,
        }
        (!self.closing.get()).then_some(())
    }
}

/// Tells the sender now and then that a state is being installed: if he hears nothing for a while he gives it up, and
/// all begins anew.
struct SignOfLife<'a> {
    node: &'a Node,
    to: ReplicaId,
    id: u64,
    given_us: u64,
}

impl SignOfLife<'_> {
    fn new(node: &Node, to: ReplicaId, id: u64) -> SignOfLife<'_> {
        SignOfLife { node, to, id, given_us: 0 }
    }

    fn give(&mut self) {
        let now_us = runtime::clock::monotonic_us();
        if PATIENCE.as_micros() as u64 <= now_us.saturating_sub(self.given_us) {
            self.given_us = now_us;
            let nothing_new = SnapshotAck { id: self.id, ..SnapshotAck::default() };
            self.node.peers.send(self.to, &Frame::SnapshotAck(nothing_new));
        }
    }
}

fn item(frozen: &Frozen, value: &[u8]) -> SnapshotItem {
    SnapshotItem {
        key: frozen.key.clone(),
        value: Bytes::copy_from_slice(value),
        version: frozen.version,
        expires_at_ms: frozen.expires_at_ms,
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        self.node.outbound.borrow_mut().remove(&self.id);
    }
}

impl Stream<'_> {
    fn new(node: &Node, to: ReplicaId, id: u64) -> Stream<'_> {
        let outbound = Rc::new(Outbound::default());
        node.outbound.borrow_mut().insert(id, Rc::clone(&outbound));
        Stream { node, to, id, outbound, sent: 0 }
    }

    /// Sends empty chunks while the next one takes its time: the receiver forgets whom it does not hear of.
    async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            match runtime::timeout(SILENCE, work.as_mut()).await {
                Ok(done) => return Some(done),
                Err(_) => self.send(SnapshotChunk::default()).await?,
            }
        }
    }

    /// Sends the next chunk, and waits while too many are on their way.
    async fn send(&mut self, chunk: SnapshotChunk) -> Option<()> {
        if self.is_over() {
            return None; // A sender that is slower than its receiver never waits.
        }
        let chunk = SnapshotChunk { id: self.id, index: self.sent, ..chunk };
        let frame = Frame::SnapshotChunk(chunk);
        let mut waited = Duration::ZERO;
        // Others' messages may fill the link for a moment: that is no reason to begin anew.
        while !self.node.peers.send(self.to, &frame) {
            if ACK_TIMEOUT <= waited || !self.node.peers.is_heard(self.to) {
                return None;
            }
            runtime::sleep(SEND_PAUSE).await;
            waited += SEND_PAUSE;
        }
        self.sent += 1;
        let sent = self.sent;
        self.wait(|outbound| sent <= outbound.taken.get() + CHUNKS_AHEAD_MAX).await
    }

    /// `None`: it was refused, nothing was heard for too long, or what is held for the receiver is needed here.
    /// One that is out of room itself takes nothing for a while, and must not pull the sender down with it.
    async fn wait(&self, enough: impl Fn(&Outbound) -> bool) -> Option<()> {
        let mut silent = Duration::ZERO;
        while !enough(&self.outbound) {
            match runtime::timeout(PATIENCE, self.outbound.news.notified()).await {
                Ok(()) => silent = Duration::ZERO,
                Err(_) => silent += PATIENCE,
            }
            let is_idle = SILENCE <= silent && self.node.is_held_up();
            if self.is_over() || is_idle || ACK_TIMEOUT <= silent {
                return None;
            }
        }
        Some(())
    }

    fn is_over(&self) -> bool {
        self.outbound.refused.get() || self.node.is_starved()
    }
}
