//! Streams a snapshot of a group to a follower whose next entries are no longer in the log.
//!
//! The sender opens a view at the applied index and sends `SnapshotBegin` with the encoded state,
//! chunks with the rest of that state and then the keys, and `SnapshotEnd`. At most
//! `CHUNKS_AHEAD_MAX` chunks are unacknowledged when the next is read. A failed transfer is not
//! resumed: `catch_up` starts a new one. `live_copy` sends the other kind of snapshot.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, LogIndex, ReplicaId};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotItem,
};
use tokio::sync::Notify;

use crate::api::NodeStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify, buggify_at};
use crate::diagnostics::counters::count;
use crate::encoding::entry::put_bytes;
use crate::placement::Placement;
use crate::replication::{Groups, ValueFetcher};
use crate::state_machine::{SnapshotView, ViewEntry, meta_record};
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::{Peers, codec};

mod live_copy;

/// Target size of the items in one chunk.
const CHUNK_BYTES: usize = 256 * 1024;

/// Number of unacknowledged chunks above which the sender waits.
const CHUNKS_AHEAD_MAX: u64 = 8;

/// The transfer is aborted if the receiver sends no ack for this long.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a waiting sender checks whether to abort. Also the interval of the receiver's
/// keep-alive acks.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Delay before retrying when the send queue to the receiver is full.
const SEND_RETRY_DELAY: Duration = Duration::from_millis(20);

/// After this long without an ack, the sender aborts if its pin holds space that the log needs.
/// Also the interval of the sender's keep-alive chunks.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends snapshots to followers.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct SnapshotSender {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    spill: Rc<KeySpill>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    fetcher: Rc<ValueFetcher>,
    /// Snapshots in flight, by id.
    outbound: RefCell<BTreeMap<u64, Rc<Outbound>>>,
    snapshots_sent: Cell<u64>,
}

/// What the receiver has reported about one transfer.
#[derive(Default)]
struct Outbound {
    chunks_acked: Cell<u64>,
    is_installed: Cell<bool>,
    /// The receiver has refused the rest of the snapshot.
    refused: Cell<bool>,
    wakeup: Notify,
}

/// The sending side of one transfer. Dropping it unregisters the transfer.
struct Stream<'a> {
    sender: &'a SnapshotSender,
    to: ReplicaId,
    id: u64,
    outbound: Rc<Outbound>,
    /// Number of chunks sent.
    sent: u64,
    /// The log is pinned for as long as the transfer lasts.
    is_pinned: bool,
}

impl SnapshotSender {
    #[expect(clippy::too_many_arguments, reason = "one argument for each dependency")]
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        spill: &Rc<KeySpill>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<SnapshotSender> {
        Rc::new(SnapshotSender {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            spill: Rc::clone(spill),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            fetcher: Rc::clone(fetcher),
            outbound: RefCell::default(),
            snapshots_sent: Cell::default(),
        })
    }

    /// Returns whether this node still leads the group, and the follower is responsive.
    pub(super) fn can_send(&self, number: u32, to: ReplicaId) -> bool {
        self.groups.get(number).is_leader() && self.peers.is_responsive(to)
    }

    /// Sends a snapshot to a follower and returns whether it was installed.
    ///
    /// The caller must hold a pin, so that the current values stay readable until they are sent.
    /// `is_retry` means that the previous snapshot is not known to be installed.
    pub(crate) async fn transfer_snapshot(
        self: &Rc<Self>,
        number: u32,
        to: ReplicaId,
        is_retry: bool,
    ) -> bool {
        Probe::SnapshotBegun.reach();
        count(&self.snapshots_sent);
        if !is_retry && buggify(BuggifyPoint::SentTwice) {
            drop(self.send_snapshot(number, to).await);
        }
        let installed = match self.send_snapshot(number, to).await {
            Some(stream) => stream.wait(|outbound| outbound.is_installed.get()).await.is_some(),
            None => false,
        };
        Probe::SnapshotFailed.reach_if(|| !installed);
        tracing::info!(group = number, peer = to.0, installed, "snapshot sent");
        installed
    }

    pub(crate) fn on_ack(&self, ack: SnapshotAck) {
        if let Some(outbound) = self.outbound.borrow().get(&ack.id) {
            outbound.chunks_acked.set(outbound.chunks_acked.get().max(ack.chunks_taken));
            outbound.is_installed.set(outbound.is_installed.get() || ack.installed);
            outbound.refused.set(outbound.refused.get() || !ack.refused.is_empty());
            outbound.wakeup.notify_one();
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_sent = self.snapshots_sent.get();
    }

    /// Sends all frames of one snapshot. Returns `None` if the transfer failed.
    async fn send_snapshot(self: &Rc<Self>, number: u32, to: ReplicaId) -> Option<Stream<'_>> {
        let mut stream = Stream::new(self, to, true);
        let (mut begin, view) = self.begin_snapshot(number, &stream)?;
        let rest = begin.state.split_off(self.state_part_size().min(begin.state.len()));
        self.peers.send(to, &Frame::SnapshotBegin(begin)).then_some(())?;
        stream.send_state(rest).await?;
        loop {
            if self.context.work_memory().must_stop(view.pre_image_bytes()) {
                return None;
            }

            let size =
                if buggify_at(BuggifyPoint::KeyByKey, "snapshot-chunk") { 1 } else { CHUNK_BYTES };
            let entries =
                stream.keep_alive(self.fetcher.next_view_keys(number, &view, size)).await??;
            if entries.is_empty() {
                if view.is_finished() {
                    break;
                }
                runtime::yield_now().await;
                continue;
            }
            let items = stream.read_items(number, entries).await?;
            stream.send(SnapshotChunk { items, ..SnapshotChunk::default() }).await?;
        }
        let end = SnapshotEnd { id: stream.id, chunk_count: stream.sent };
        self.peers.send(to, &Frame::SnapshotEnd(end)).then_some(stream)
    }

    /// Opens a view at the applied index and builds the first frame, with the whole encoded state.
    fn begin_snapshot(
        &self,
        number: u32,
        stream: &Stream<'_>,
    ) -> Option<(SnapshotBegin, Rc<SnapshotView>)> {
        let mut group = self.groups.get_mut(number);
        if group.is_installing() {
            return None; // The keys do not match any single log index.
        }
        let index = group.machine().applied;
        if let Some(lagging_follower) = group.lagging_follower(stream.to) {
            lagging_follower.note_snapshot(index);
        }
        let configuration = group.core().configuration_at(index)?;
        let mut state = Vec::new();
        put_bytes(&mut state, &group.machine().encode());
        let map =
            if number == PLACEMENT_GROUP { self.placement.map().encode() } else { Vec::new() };
        put_bytes(&mut state, &map);
        let begin = SnapshotBegin {
            configuration: Some(codec::voters_to_wire(configuration)),
            state: state.into(),
            ..self.first_frame(number, stream, index)
        };
        let slots = self.context.slots_of(number);
        // The view has no fixed limit, because the follower must catch up at any write rate. It
        // saves at most one old version of each key that the shard has now.
        let view = group.open_view(slots, usize::MAX);
        Some((begin, view))
    }

    /// Returns the first frame without the group's state, which announces a live copy.
    fn first_frame(&self, number: u32, stream: &Stream<'_>, index: LogIndex) -> SnapshotBegin {
        SnapshotBegin {
            id: stream.id,
            map_epoch: self.peers.map_epoch(),
            shard: number,
            from: self.context.replica().0,
            to: stream.to.0,
            slot: index.0,
            configuration: None,
            state: Bytes::new(),
        }
    }

    fn state_part_size(&self) -> usize {
        meta_record::part_size(self.storage.engine().segment_size()).min(CHUNK_BYTES)
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        self.sender.outbound.borrow_mut().remove(&self.id);
    }
}

impl Stream<'_> {
    fn new(sender: &SnapshotSender, to: ReplicaId, is_pinned: bool) -> Stream<'_> {
        let id = runtime::random_u64().max(1);
        let outbound = Rc::new(Outbound::default());
        sender.outbound.borrow_mut().insert(id, Rc::clone(&outbound));
        Stream { sender, to, id, outbound, sent: 0, is_pinned }
    }

    /// Reads the values of a chunk. The caller must hold a pin that is older than the entries.
    async fn read_items(
        &mut self,
        number: u32,
        entries: Vec<ViewEntry>,
    ) -> Option<Vec<SnapshotItem>> {
        let sender = self.sender;
        let mut items = Vec::with_capacity(entries.len());
        let take = |entry: &ViewEntry, value: &[u8]| items.push(item(entry, value));
        let read = self.keep_alive(sender.fetcher.read_view_values(number, entries, take)).await?;
        let Err(key) = read else { return Some(items) };

        let key = key.escape_ascii();
        tracing::error!(
            %key,
            "cannot send a snapshot because a value cannot be read: overwrite or delete the key"
        );
        sender.groups.step(number, Input::Unreadable);
        None
    }

    /// Sends encoded state in as many chunks as it needs.
    async fn send_state(&mut self, mut rest: Bytes) -> Option<()> {
        while !rest.is_empty() {
            let state = rest.split_to(self.sender.state_part_size().min(rest.len()));
            self.send(SnapshotChunk { state, ..SnapshotChunk::default() }).await?;
        }
        Some(())
    }

    /// Runs `work` and sends empty chunks meanwhile, because the receiver drops an idle transfer.
    async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            match runtime::timeout(IDLE_INTERVAL, work.as_mut()).await {
                Ok(done) => return Some(done),
                Err(_) => self.send(SnapshotChunk::default()).await?,
            }
        }
    }

    /// Sends the next chunk, then waits while too many are unacknowledged. Returns `None` if the
    /// transfer is aborted.
    async fn send(&mut self, chunk: SnapshotChunk) -> Option<()> {
        if self.is_aborted() {
            return None; // Checked here too, because a slow sender never blocks in `wait`.
        }
        let chunk = SnapshotChunk { id: self.id, index: self.sent, ..chunk };
        self.send_frame(&Frame::SnapshotChunk(chunk)).await?;
        self.sent += 1;
        let sent = self.sent;
        self.wait(|outbound| sent <= outbound.chunks_acked.get() + CHUNKS_AHEAD_MAX).await
    }

    async fn send_frame(&self, frame: &Frame) -> Option<()> {
        let mut waited = Duration::ZERO;
        // Other traffic can fill the send queue briefly, which should not abort the transfer.
        while !self.sender.peers.send(self.to, frame) {
            if ACK_TIMEOUT <= waited || !self.sender.peers.is_responsive(self.to) {
                return None;
            }
            runtime::sleep(SEND_RETRY_DELAY).await;
            waited += SEND_RETRY_DELAY;
        }
        Some(())
    }

    /// Waits for acks until `is_done` holds. Returns `None` if the receiver refuses or times out,
    /// or the pin holds space that this node needs. A receiver with a full disk must not cause the
    /// sender's disk to fill up too.
    async fn wait(&self, is_done: impl Fn(&Outbound) -> bool) -> Option<()> {
        let mut idle = Duration::ZERO;
        while !is_done(&self.outbound) {
            match runtime::timeout(POLL_INTERVAL, self.outbound.wakeup.notified()).await {
                Ok(()) => idle = Duration::ZERO,
                Err(_) => idle += POLL_INTERVAL,
            }
            let needs_space =
                self.is_pinned && IDLE_INTERVAL <= idle && self.sender.quota.is_pressed_by_pins();
            if self.is_aborted() || needs_space || ACK_TIMEOUT <= idle {
                return None;
            }
        }
        Some(())
    }

    /// Whether the receiver has refused the snapshot, or pins block client writes on this node.
    fn is_aborted(&self) -> bool {
        self.outbound.refused.get() || self.is_pinned && self.sender.quota.is_blocked_by_pins()
    }
}

fn item(entry: &ViewEntry, value: &[u8]) -> SnapshotItem {
    SnapshotItem {
        key: entry.key.clone(),
        value: Bytes::copy_from_slice(value),
        version: entry.version | u64::from(entry.value_type.to_byte()) << super::TYPE_SHIFT,
        expires_at_ms: entry.expires_at_ms,
    }
}
