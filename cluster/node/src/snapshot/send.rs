//! Streams a snapshot of a group to a follower whose next entries are no longer in the log.
//!
//! The sender opens a view at the applied index and sends `SnapshotBegin` with the encoded state,
//! chunks with the rest of that state and then the keys, and `SnapshotEnd`. At most
//! `CHUNKS_AHEAD_MAX` chunks are unacknowledged when the next is read. A failed transfer is not
//! resumed: `catch_up` starts a new one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, ReplicaId};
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
use crate::storage::{Quota, Storage};
use crate::transport::{Peers, codec};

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
}

impl SnapshotSender {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<SnapshotSender> {
        Rc::new(SnapshotSender {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            fetcher: Rc::clone(fetcher),
            outbound: RefCell::default(),
            snapshots_sent: Cell::default(),
        })
    }

    /// Sends a snapshot to a follower and returns whether it was installed. Sends nothing if this
    /// node is no longer the leader or the follower is unresponsive.
    ///
    /// The caller must hold a pin, so that the current values stay readable until they are sent.
    /// `is_retry` means that the previous snapshot is not known to be installed.
    pub(crate) async fn transfer_snapshot(
        self: &Rc<Self>,
        number: u32,
        to: ReplicaId,
        is_retry: bool,
    ) -> bool {
        let leads = self.groups.get(number).is_leader();
        if !leads || !self.peers.is_responsive(to) {
            return false;
        }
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
        let id = runtime::random_u64().max(1);
        let (mut begin, view) = self.begin_snapshot(number, to, id)?;
        let mut stream = Stream::new(self, to, id);
        let part_size =
            meta_record::part_size(self.storage.engine().segment_size()).min(CHUNK_BYTES);
        let mut rest = begin.state.split_off(part_size.min(begin.state.len()));
        self.peers.send(to, &Frame::SnapshotBegin(begin)).then_some(())?;
        while !rest.is_empty() {
            let state = rest.split_to(part_size.min(rest.len()));
            stream.send(SnapshotChunk { state, ..SnapshotChunk::default() }).await?;
        }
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
            let mut items = Vec::with_capacity(entries.len());
            let take = |entry: &ViewEntry, value: &[u8]| items.push(item(entry, value));
            if let Err(key) =
                stream.keep_alive(self.fetcher.read_view_values(number, entries, take)).await?
            {
                let key = key.escape_ascii();
                tracing::error!(
                    %key,
                    "cannot send a snapshot because a value cannot be read: overwrite or delete \
                     the key"
                );
                self.groups.step(number, Input::Unreadable);
                return None;
            }
            stream.send(SnapshotChunk { items, ..SnapshotChunk::default() }).await?;
        }
        let end = SnapshotEnd { id, chunk_count: stream.sent };
        self.peers.send(to, &Frame::SnapshotEnd(end)).then_some(stream)
    }

    /// Opens a view at the applied index and builds the first frame, with the whole encoded state.
    fn begin_snapshot(
        &self,
        number: u32,
        to: ReplicaId,
        id: u64,
    ) -> Option<(SnapshotBegin, Rc<SnapshotView>)> {
        let mut group = self.groups.get_mut(number);
        if group.is_installing() {
            return None; // The keys do not match any single log index.
        }
        let index = group.machine().applied;
        if let Some(lagging_follower) = group.lagging_follower(to) {
            lagging_follower.note_snapshot(index);
        }
        let configuration = group.core().configuration_at(index)?;
        let mut state = Vec::new();
        put_bytes(&mut state, &group.machine().encode());
        let map =
            if number == PLACEMENT_GROUP { self.placement.map().encode() } else { Vec::new() };
        put_bytes(&mut state, &map);
        let begin = SnapshotBegin {
            id,
            map_epoch: self.peers.map_epoch(),
            shard: number,
            from: self.context.replica().0,
            to: to.0,
            slot: index.0,
            configuration: Some(codec::voters_to_wire(configuration)),
            state: state.into(),
        };
        let slots = self.context.slots_of(number);
        // The view has no fixed limit, because the follower must catch up at any write rate. It
        // saves at most one old version of each key that the shard has now.
        let view = group.open_view(slots, usize::MAX);
        Some((begin, view))
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        self.sender.outbound.borrow_mut().remove(&self.id);
    }
}

impl Stream<'_> {
    fn new(sender: &SnapshotSender, to: ReplicaId, id: u64) -> Stream<'_> {
        let outbound = Rc::new(Outbound::default());
        sender.outbound.borrow_mut().insert(id, Rc::clone(&outbound));
        Stream { sender, to, id, outbound, sent: 0 }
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
        let frame = Frame::SnapshotChunk(chunk);
        let mut waited = Duration::ZERO;
        // Other traffic can fill the send queue briefly, which should not abort the transfer.
        while !self.sender.peers.send(self.to, &frame) {
            if ACK_TIMEOUT <= waited || !self.sender.peers.is_responsive(self.to) {
                return None;
            }
            runtime::sleep(SEND_RETRY_DELAY).await;
            waited += SEND_RETRY_DELAY;
        }
        self.sent += 1;
        let sent = self.sent;
        self.wait(|outbound| sent <= outbound.chunks_acked.get() + CHUNKS_AHEAD_MAX).await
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
            let needs_space = IDLE_INTERVAL <= idle && self.sender.quota.is_pressed_by_pins();
            if self.is_aborted() || needs_space || ACK_TIMEOUT <= idle {
                return None;
            }
        }
        Some(())
    }

    /// Whether the receiver has refused the snapshot, or pins block client writes on this node.
    fn is_aborted(&self) -> bool {
        self.outbound.refused.get() || self.sender.quota.is_blocked_by_pins()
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
