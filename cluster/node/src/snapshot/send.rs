//! HEADER

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, ReplicaId};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotItem,
};
use tokio::sync::Notify;

use crate::api::NodeStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::counters::count;
use crate::encoding::entry::put_bytes;
use crate::placement::Placement;
use crate::replication::{Groups, ValueFetcher};
use crate::state_machine::{SnapshotView, ViewEntry, meta_record};
use crate::storage::{Quota, Storage};
use crate::transport::{Peers, codec};

/// A chunk is closed when its items hold this much.
const CHUNK_BYTES: usize = 256 * 1024;

/// How many chunks may be on their way.
const CHUNKS_AHEAD_MAX: u64 = 8;

/// A receiver that acknowledges nothing for so long is given up, for now.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often it is looked whether the sender can afford to wait.
pub(super) const PATIENCE: Duration = Duration::from_millis(100);

/// How long to wait for room on the way to it.
const SEND_PAUSE: Duration = Duration::from_millis(20);

/// For one that is silent for so long, the sender does not let its own room run short.
const SILENCE: Duration = Duration::from_secs(1);

/// Sends snapshots to followers.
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

/// A snapshot on its way to a peer.
#[derive(Default)]
pub(crate) struct Outbound {
    taken: Cell<u64>,
    ended: Cell<bool>,
    /// The receiver takes no more of it.
    refused: Cell<bool>,
    news: Notify,
}

/// Chunks on their way to one receiver.
struct Stream<'a> {
    sender: &'a SnapshotSender,
    to: ReplicaId,
    id: u64,
    outbound: Rc<Outbound>,
    /// How many have been sent.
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

    /// Sends a group's state to a replica that lags, unless that is another's task by now, or it has gone.
    /// Whether it is installed there. To be called with a pin: what the keys are now must stay readable
    /// until all of it has been sent. `is_retry`: the last one was not installed, for all that is known here.
    pub(crate) async fn send_state(
        self: &Rc<Self>,
        number: u32,
        to: ReplicaId,
        is_retry: bool,
    ) -> bool {
        let leads = self.groups.get(number).is_leader();
        if !leads || !self.peers.is_responsive(to) {
            return false;
        }
        count(&self.snapshots_sent);
        if !is_retry && buggify(BuggifyPoint::SentTwice) {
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
            let size = if buggify(BuggifyPoint::KeyByKey) { 1 } else { CHUNK_BYTES };
            let view_entry = stream.keep_alive(self.fetcher.next_view_keys(&view, size)).await??;
            if view_entry.is_empty() {
                if view.is_over() {
                    break;
                }
                runtime::yield_now().await;
                continue;
            }
            let mut items = Vec::with_capacity(view_entry.len());
            let take = |view_entry: &ViewEntry, value: &[u8]| items.push(item(view_entry, value));
            if let Err(key) =
                stream.keep_alive(self.fetcher.read_view_values(view_entry, take)).await?
            {
                let key = key.escape_ascii();
                tracing::error!(%key, "a value cannot be read, so that its shard cannot be sent: write it anew, or delete it");
                self.groups.step(number, Input::Unreadable);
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
    ) -> Option<(SnapshotBegin, Rc<SnapshotView>)> {
        let mut group = self.groups.get_mut(number);
        if group.is_installing() {
            return None; // Its keys are of no one slot.
        }
        let slot = group.machine().applied;
        if let Some(lagging_follower) = group.lagging_follower(to) {
            lagging_follower.note_snapshot(slot);
        }
        let configuration = group.core().configuration_at(slot)?;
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
            slot: slot.0,
            configuration: Some(codec::voters_to(configuration)),
            state: state.into(),
        };
        let slots = if number == PLACEMENT_GROUP { 0..0 } else { self.context.slots_of(number) };
        // Without a limit: who lags must be brought up to date, whatever is written meanwhile. (There is a
        // note at most for each key that the shard has now.)
        let view = group.open_view(slots, usize::MAX);
        Some((begin, view))
    }

    pub(crate) fn on_ack(&self, ack: SnapshotAck) {
        if let Some(outbound) = self.outbound.borrow().get(&ack.id) {
            outbound.taken.set(outbound.taken.get().max(ack.chunks_taken));
            outbound.ended.set(outbound.ended.get() || ack.installed);
            outbound.refused.set(outbound.refused.get() || !ack.refused.is_empty());
            outbound.news.notify_one();
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.snapshots_sent = self.snapshots_sent.get();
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
        while !self.sender.peers.send(self.to, &frame) {
            if ACK_TIMEOUT <= waited || !self.sender.peers.is_responsive(self.to) {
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
            let is_idle = SILENCE <= silent && self.sender.quota.is_pressed_by_pins();
            if self.is_over() || is_idle || ACK_TIMEOUT <= silent {
                return None;
            }
        }
        Some(())
    }

    fn is_over(&self) -> bool {
        self.outbound.refused.get() || self.sender.quota.is_blocked_by_pins()
    }
}

fn item(view_entry: &ViewEntry, value: &[u8]) -> SnapshotItem {
    SnapshotItem {
        key: view_entry.key.clone(),
        value: Bytes::copy_from_slice(value),
        version: view_entry.version,
        expires_at_ms: view_entry.expires_at_ms,
    }
}
