//! Receives a live copy; see `send::live_copy`.
//!
//! | module | used if |
//! | --- | --- |
//! | `replacement` | a majority has committed the sender's index without this replica |
//! | `difference` | this replica has accepted an entry at that index |
//!
//! Either leaves the keys of the copy in the index. A checkpoint then makes them valid, so replay needs none of their
//! records.
//!
//! **Invariant.** The replica takes no input from the end of the copy until that checkpoint has taken effect. A crash
//! therefore leaves all of the copy or none of it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{LogIndex, ReplicaId, SnapshotMark};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::{Location, Sequence};
use evenkeel_runtime as runtime;
use evenkeel_runtime::Either;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::consensus::Configuration;
use evenkeel_wire::peer::messages::{
    SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotItem,
};
use prost::Message as _;
use tokio::sync::mpsc;

use super::{STATE_SIZE_MAX, SnapshotReceiver, TOO_LARGE, is_too_large, type_and_version};
use crate::encoding::Reader;
use crate::replication::CompleteCopy;
use crate::snapshot::DELETED_VERSION;
use crate::snapshot::send::{ACK_TIMEOUT, POLL_INTERVAL};
use crate::state_machine::StateMachine;
use crate::storage::Hold;
use crate::transport::codec;

mod difference;
mod replacement;

/// More frames than a sender leaves unacknowledged.
const QUEUED_COUNT_MAX: usize = 32;
/// A step stores this many items, or this many bytes of them.
const STEP_COUNT_MAX: usize = 256;
const STEP_BYTES_MAX: usize = 32 * 1024;

const PAUSE: Duration = Duration::from_millis(5);

/// The reason that the sender gets for a failure.
type Refusal = &'static str;

type Frames = mpsc::Receiver<Arrived>;

const STOPPING: Refusal = "the node is stopping";
const MALFORMED: Refusal = "malformed snapshot";

/// The end of a live copy at which its frames arrive. It exists until the task of that copy has ended.
pub(super) struct Inbox {
    from: ReplicaId,
    id: u64,
    /// `None` once another snapshot has begun.
    frames: Option<mpsc::Sender<Arrived>>,
    progress: Rc<Progress>,
}

enum Arrived {
    Chunk(SnapshotChunk),
    End(SnapshotEnd),
}

#[derive(Default)]
struct Progress {
    durable_chunk_count: Cell<u64>,
    /// Size of the received items in the log.
    bytes: Cell<u64>,
}

/// The task that stores one live copy.
struct Transfer {
    receiver: Rc<SnapshotReceiver>,
    number: u32,
    from: ReplicaId,
    id: u64,
    progress: Rc<Progress>,
}

impl Inbox {
    pub(super) fn bytes(&self) -> u64 {
        self.progress.bytes.get()
    }
}

impl SnapshotReceiver {
    pub(super) fn begin_live_copy(self: &Rc<Self>, from: ReplicaId, begin: &SnapshotBegin) {
        let (sender, frames) = mpsc::channel(QUEUED_COUNT_MAX);
        let progress = Rc::<Progress>::default();
        let inbox =
            Inbox { from, id: begin.id, frames: Some(sender), progress: Rc::clone(&progress) };
        self.inbound.borrow_mut().remove(&begin.shard);
        let earlier = self.live_copies.borrow_mut().insert(begin.shard, inbox);
        assert!(earlier.is_none(), "a group receives one live copy at a time");

        let transfer = Transfer {
            receiver: Rc::clone(self),
            number: begin.shard,
            from,
            id: begin.id,
            progress,
        };
        drop(runtime::spawn(Rc::new(transfer).run(LogIndex(begin.slot), frames)));
    }

    /// Makes the group's live copy end unless it is complete. Returns whether there is one.
    pub(super) fn interrupt_live_copy(&self, number: u32) -> bool {
        let mut copies = self.live_copies.borrow_mut();
        copies.get_mut(&number).map(|inbox| inbox.frames = None).is_some()
    }

    pub(super) fn is_live_copy(&self, id: u64) -> bool {
        self.live_copies.borrow().values().any(|inbox| inbox.id == id)
    }

    pub(super) fn on_live_chunk(&self, from: ReplicaId, chunk: SnapshotChunk) {
        self.deliver(from, chunk.id, Arrived::Chunk(chunk));
    }

    pub(super) fn on_live_end(&self, from: ReplicaId, end: SnapshotEnd) {
        self.deliver(from, end.id, Arrived::End(end));
    }

    /// Returns whether any live copy is being received.
    pub(crate) fn are_live_copies_arriving(&self) -> bool {
        !self.live_copies.borrow().is_empty()
    }

    /// Returns whether a complete copy waits for its checkpoint.
    pub(crate) fn awaits_checkpoint(&self) -> bool {
        let is_complete = |number: &u32| self.groups.get(*number).complete_copy().is_some();
        self.storage.is_checkpoint_requested() && self.live_copies.borrow().keys().any(is_complete)
    }

    /// A frame that finds no room counts as lost, which the task notices.
    fn deliver(&self, from: ReplicaId, id: u64, frame: Arrived) {
        let copies = self.live_copies.borrow();
        let inbox = copies.values().find(|inbox| inbox.id == id && inbox.from == from);
        if let Some(frames) = inbox.and_then(|inbox| inbox.frames.as_ref()) {
            let _lost = frames.try_send(frame);
        }
    }
}

impl Transfer {
    /// `first_index` is what the sender had applied when it began.
    async fn run(self: Rc<Self>, first_index: LogIndex, frames: Frames) {
        let keep_alive = async {
            loop {
                runtime::sleep(POLL_INTERVAL).await;
                self.acknowledge(false);
            }
        };
        match runtime::either(self.receive(first_index, frames), keep_alive).await {
            Either::Left(Ok(())) => self.acknowledge(true),
            Either::Left(Err(reason)) => {
                tracing::info!(group = self.number, reason, "gave up an incoming live copy");
                self.receiver.refuse_snapshot(self.from, self.id, reason);
            }
            Either::Right(()) => unreachable!("the loop has no end"),
        }
        self.receiver.live_copies.borrow_mut().remove(&self.number);
    }

    async fn receive(
        self: &Rc<Self>,
        first_index: LogIndex,
        frames: Frames,
    ) -> Result<(), Refusal> {
        let SnapshotReceiver { groups, placement, .. } = &*self.receiver;

        // Such a node takes no checkpoint.
        if groups.iter().any(|group| group.awaits_fence() && placement.is_voter(group.number())) {
            return Err("the repair of the log has not begun");
        }

        // See the invariant of `space`.
        let last = groups.get(self.number).core().last();
        let copy = match last < first_index {
            true => self.replace_keys(last, frames).await?,
            false => self.update_keys(frames).await?,
        };
        self.install(copy).await
    }

    /// Passes the items of each chunk to `take`, which returns the last record that it has appended, or 0.
    async fn take_chunks(
        self: &Rc<Self>,
        mut frames: Frames,
        mut take: impl AsyncFnMut(Vec<SnapshotItem>) -> Result<Sequence, Refusal>,
    ) -> Result<CompleteCopy, Refusal> {
        let own_slots = self.receiver.context.slots_of(self.number);
        let is_foreign = |item: &SnapshotItem| !own_slots.contains(&slots::slot(&item.key));

        let mut state = Vec::new();
        let mut chunk_count = 0;
        let mut last_written = Sequence(0);
        loop {
            let frame = runtime::timeout(ACK_TIMEOUT, frames.recv()).await;
            let chunk = match frame.map_err(|_| "the sender is silent")? {
                Some(Arrived::Chunk(chunk)) if chunk.index == chunk_count => chunk,
                Some(Arrived::End(end)) if end.chunk_count == chunk_count => {
                    return decode(&state).ok_or(MALFORMED);
                }
                Some(_) => return Err("a chunk was lost"),
                None => return Err("another snapshot has begun"),
            };

            if chunk.items.iter().any(is_too_large) {
                return Err(TOO_LARGE);
            }
            state.extend_from_slice(&chunk.state);
            if STATE_SIZE_MAX < state.len() || chunk.items.iter().any(is_foreign) {
                return Err(MALFORMED);
            }

            last_written = last_written.max(take(chunk.items).await?);
            chunk_count += 1;
            drop(runtime::spawn(Rc::clone(self).acknowledge_flush(last_written, chunk_count)));
            runtime::yield_now().await;
        }
    }

    /// Reloads the spilled keys that these items may replace, and keeps them in memory.
    async fn reload(&self, items: &[SnapshotItem]) -> Result<Hold, Refusal> {
        let keys = Vec::from_iter(items.iter().map(|item| &item.key));
        let mut hold = Hold::default();
        let on_value = &mut |_: &[u8], _, _: &[u8]| ();
        let reloaded =
            self.receiver.spill.reload_keys(self.number, &keys, &mut hold, on_value).await;
        reloaded.filter(|()| !self.receiver.context.is_closing()).map(|()| hold).ok_or(STOPPING)
    }

    /// Returns `None` for a deletion, which needs no record.
    fn append(&self, item: &SnapshotItem) -> Option<(Sequence, Location)> {
        if item.version == DELETED_VERSION {
            self.receiver.sample_version(self.number, self.id, item);
            return None;
        }

        let appended = self.receiver.append_item(self.number, self.id, item);
        self.progress.bytes.update(|bytes| bytes + u64::from(appended.location.size));
        Some((appended.sequence, appended.location))
    }

    /// `location` is what `append` has returned.
    fn put_or_delete(&self, item: &SnapshotItem, location: Option<Location>) {
        let slot = slots::slot(&item.key);
        let mut store = self.receiver.storage.store_of_mut(self.number);
        let Some(location) = location else {
            store.remove(slot, &item.key);
            return;
        };

        let (value_type, version) = type_and_version(item);
        let typed_size = (item.value.len() as u32, value_type);
        let pointer = (location, 0);
        store.put_typed_pointer(slot, &item.key, typed_size, version, item.expires_at_ms, pointer);
    }

    fn report_lack_of_space(&self) -> Refusal {
        tracing::warn!(
            group = self.number,
            arrived_bytes = self.progress.bytes.get(),
            "an incoming snapshot does not fit in the log. If this persists, raise `disk_bytes_max`"
        );
        "no space for the snapshot"
    }

    /// Has a checkpoint record the complete copy, and then lets the replica follow its leader.
    async fn install(&self, copy: CompleteCopy) -> Result<(), Refusal> {
        let SnapshotReceiver { groups, storage, .. } = &*self.receiver;

        let checkpoints_begun = groups.get(self.number).checkpoints();
        groups.get_mut(self.number).finish_copy(copy.clone());
        if !PlantedBug::LiveCopyBeforeCheckpoint.is_planted() {
            while groups.get(self.number).checkpoints() == checkpoints_begun {
                storage.request_checkpoint();
                self.pause().await?;
            }

            let checkpoints_done = || storage.engine().status().checkpoints;
            let done_before = checkpoints_done();
            while storage.is_checkpointing() && checkpoints_done() == done_before {
                self.pause().await?;
            }
        }

        let discarded_upto = groups.get(self.number).machine().discarded_upto;
        let machine = StateMachine { discarded_upto, ..copy.machine };
        let mark = SnapshotMark { slot: machine.applied, configuration: copy.configuration };
        self.receiver.adopt_state(self.number, machine, mark);
        Ok(())
    }

    /// Fails if the node stops or the keyspace has been dropped. No checkpoint then records the group.
    async fn pause(&self) -> Result<(), Refusal> {
        runtime::sleep(PAUSE).await;
        if self.receiver.placement.is_dropped(self.number) {
            return Err("the keyspace has been dropped");
        }
        if self.receiver.context.is_stopping() { Err(STOPPING) } else { Ok(()) }
    }

    async fn acknowledge_flush(self: Rc<Self>, sequence: Sequence, chunk_count: u64) {
        self.receiver.storage.wait_durable(sequence).await;
        self.progress.durable_chunk_count.update(|count| count.max(chunk_count));
        self.acknowledge(false);
    }

    fn acknowledge(&self, installed: bool) {
        let chunks_taken = self.progress.durable_chunk_count.get();
        let ack = SnapshotAck { id: self.id, chunks_taken, installed, ..SnapshotAck::default() };
        self.receiver.peers.send(self.from, &Frame::SnapshotAck(ack));
    }
}

/// Divides items into the groups that are stored without a pause.
fn steps(mut items: &[SnapshotItem]) -> impl Iterator<Item = &[SnapshotItem]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let step = items.iter().take(STEP_COUNT_MAX).take_while(|item| {
            let has_room = bytes < STEP_BYTES_MAX;
            bytes += item.key.len() + item.value.len();
            has_room
        });
        items.split_off(..step.count()).filter(|step| !step.is_empty())
    })
}

fn decode(state: &[u8]) -> Option<CompleteCopy> {
    let mut reader = Reader::new(state);
    let machine = StateMachine::decode(&mut Reader::new(reader.sized()?))?;
    let configuration = codec::voters_from_wire(Configuration::decode(reader.sized()?).ok()?)?;
    (LogIndex(0) < machine.applied).then_some(CompleteCopy { machine, configuration })
}
