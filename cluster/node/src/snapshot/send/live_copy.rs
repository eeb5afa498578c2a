//! Sends a live copy: a snapshot whose log index is that of its end, and not of its beginning.
//!
//! Each chunk has the next keys of the shard, and the sent keys that have changed since. The state follows the chunk
//! that leaves nothing to send. The log is pinned only while the values of one chunk are read, so a copy of any size
//! works in a full log.
//!
//! **Invariant.** The scan advances with every chunk, and puts wait while they outrun the other changes, so the copy
//! ends at any write rate.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::Either;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{SnapshotChunk, SnapshotEnd, SnapshotItem};
use prost::Message as _;

use super::{CHUNK_BYTES, SnapshotSender, Stream};
use crate::context::{PLACEMENT_GROUP, keyspace_of};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::diagnostics::counters::count;
use crate::diagnostics::thresholds;
use crate::encoding::entry::put_bytes;
use crate::snapshot::DELETED_VERSION;
use crate::state_machine::{CopyCursor, CopyPart};
use crate::storage::Hold;
use crate::transport::codec;

/// A shard with more keys or more bytes is always sent as a live copy.
const SMALL_SHARD_KEY_COUNT_MAX: usize = 16 * 1024;
const SMALL_SHARD_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A chunk has up to this many times as many bytes of changes as of the scan.
const CHANGES_FACTOR: usize = 3;
/// During the scan, puts wait while the changes would fill more than this many chunks. Afterwards that is one chunk.
const BACKLOG_CHUNKS_MAX: usize = 16;

const PACE_INTERVAL: Duration = Duration::from_millis(10);
/// Puts wait for at most this part of each period, so that none times out.
const PAUSED_US_MAX: u64 = 250_000;
const PAUSE_PERIOD_US: u64 = 275_000;
/// Puts do not wait for a receiver that has taken no chunk for this long.
const STALLED_US_MIN: u64 = 2_000_000;

/// One live copy.
struct Transfer<'a> {
    sender: &'a SnapshotSender,
    number: u32,
    cursor: &'a RefCell<CopyCursor>,
    /// The size of the scan's share of a chunk.
    scan_bytes: usize,
}

/// A live copy that is sent whole, but not known to be installed.
pub(crate) struct SentCopy<'a>(Stream<'a>);

impl SnapshotSender {
    /// Returns whether a follower should get a live copy. The other kind of snapshot needs no checkpoint and
    /// leaves the old keys in place meanwhile, but needs room for the whole shard on both nodes.
    pub(crate) fn prefers_live_copy(&self, number: u32, has_failed: bool) -> bool {
        let is_wanted = || {
            has_failed || self.is_large(number) || buggify_at(BuggifyPoint::SpillAll, "live-copy")
        };
        number != PLACEMENT_GROUP && is_wanted()
    }

    /// Sends all frames of a live copy. The caller should hold no pin.
    pub(crate) async fn send_live_copy(&self, number: u32, to: ReplicaId) -> Option<SentCopy<'_>> {
        Probe::SnapshotBegun.reach();
        count(&self.snapshots_sent);

        let cursor = self.groups.get_mut(number).open_cursor(self.context.slots_of(number));
        let is_key_by_key = buggify_at(BuggifyPoint::KeyByKey, "snapshot-chunk");
        let transfer = Transfer {
            sender: self,
            number,
            cursor: &cursor,
            scan_bytes: if is_key_by_key { 256 } else { CHUNK_BYTES },
        };

        let mut stream = Stream::new(self, to, false);
        let outbound = Rc::clone(&stream.outbound);
        let pacing = transfer.pace_writers(|| outbound.chunks_acked.get());
        let sent = runtime::either(transfer.run(&mut stream), pacing).await;
        let is_sent = matches!(sent, Either::Left(Some(())));
        tracing::info!(group = number, peer = to.0, is_sent, "live copy ended");
        Probe::SnapshotFailed.reach_if(|| !is_sent);
        is_sent.then_some(SentCopy(stream))
    }

    fn is_large(&self, number: u32) -> bool {
        let store = self.storage.store_of(number);
        let key_count: usize = self.context.slots_of(number).map(|slot| store.len_in(slot)).sum();
        let mean_size = store.live_total().bytes / store.len().max(1) as u64;
        thresholds::LIVE_COPY.or(SMALL_SHARD_KEY_COUNT_MAX) < key_count
            || SMALL_SHARD_BYTES_MAX < mean_size * key_count as u64
    }
}

impl SentCopy<'_> {
    /// Returns whether the follower has installed the copy.
    pub(crate) async fn wait_until_installed(self) -> bool {
        self.0.wait(|outbound| outbound.is_installed.get()).await.is_some()
    }
}

impl Transfer<'_> {
    async fn run(&self, stream: &mut Stream<'_>) -> Option<()> {
        let applied = self.sender.groups.get(self.number).machine().applied;
        let begin = self.sender.first_frame(self.number, stream, applied);
        stream.send_frame(&Frame::SnapshotBegin(begin)).await?;

        let mut bucket_hold = Hold::default();
        let state = loop {
            let changes_hold = stream.keep_alive(self.reload_next_keys(&mut bucket_hold)).await??;
            let part = self.take_part()?;
            drop(changes_hold);

            let is_last = self.cursor.borrow().is_finished();
            let state = if is_last { Some(self.encode_state(stream.to)?) } else { None };
            let items = self.read_items(stream, part).await?;
            stream.send(SnapshotChunk { items, ..SnapshotChunk::default() }).await?;
            match state {
                Some(state) => break state,
                None => runtime::yield_now().await,
            }
        };

        stream.send_state(state).await?;
        let end = SnapshotEnd { id: stream.id, chunk_count: stream.sent };
        stream.send_frame(&Frame::SnapshotEnd(end)).await
    }

    /// Reloads the spilled keys of the next part. Returns the hold on the changed ones.
    async fn reload_next_keys(&self, bucket_hold: &mut Hold) -> Option<Hold> {
        let SnapshotSender { spill, storage, .. } = self.sender;

        let is_spilled = |slot: &u16| storage.store_of(self.number).spilled_in_bucket(*slot) != 0;
        let spilled_slot = self.cursor.borrow().next_slot().filter(is_spilled);
        if let Some(slot) = spilled_slot {
            *bucket_hold = Hold::default();
            spill.reload_bucket(self.number, slot, bucket_hold).await?;
        }

        let keys = self.cursor.borrow().next_changed_keys(CHANGES_FACTOR * self.scan_bytes);
        let mut hold = Hold::default();
        spill.reload_keys(self.number, &keys, &mut hold, &mut |_, _, _| ()).await?;
        Some(hold)
    }

    /// Returns `None` if the copy cannot go on. It outlasts this replica's leadership, because a quorum may be
    /// waiting for it. A later leader's snapshot ends it on the receiver.
    fn take_part(&self) -> Option<CopyPart> {
        let mut cursor = self.cursor.borrow_mut();
        if cursor.has_failed()
            || self.sender.placement.is_dropped(self.number)
            || !self.sender.groups.get(self.number).is_whole()
        {
            return None;
        }

        let store = self.sender.storage.store_of(self.number);
        let mut part = CopyPart::default();
        cursor.take_changes(&store, CHANGES_FACTOR * self.scan_bytes, &mut part);
        cursor.scan(&store, self.scan_bytes, &mut part);
        Some(part)
    }

    /// Encodes the group's state and voters at the applied index, which becomes that of the snapshot.
    fn encode_state(&self, to: ReplicaId) -> Option<Bytes> {
        let group = self.sender.groups.get(self.number);
        let index = group.machine().applied;
        if let Some(lagging_follower) = group.lagging_follower(to) {
            lagging_follower.note_snapshot(index);
        }

        let voters = codec::voters_to_wire(group.core().configuration_at(index)?);
        let mut state = Vec::new();
        put_bytes(&mut state, &group.machine().encode());
        put_bytes(&mut state, &voters.encode_to_vec());
        Some(state.into())
    }

    /// Must be polled before any other task runs after `take_part`, while the log has all of the values.
    async fn read_items(
        &self,
        stream: &mut Stream<'_>,
        part: CopyPart,
    ) -> Option<Vec<SnapshotItem>> {
        let pin = self.sender.storage.engine_mut().pin();
        let items = stream.read_items(self.number, part.entries).await;
        self.sender.storage.engine_mut().unpin(pin);

        let deleted = |key| SnapshotItem { key, version: DELETED_VERSION, ..Default::default() };
        Some(items?.into_iter().chain(part.deleted_keys.into_iter().map(deleted)).collect())
    }

    /// Makes the keyspace's puts wait while too many changes are unsent. Never returns.
    async fn pace_writers(&self, chunks_acked: impl Fn() -> u64) {
        let mut last_count = 0;
        let mut progress_us = monotonic_us();
        loop {
            runtime::sleep(PACE_INTERVAL).await;
            let now_us = monotonic_us();
            if std::mem::replace(&mut last_count, chunks_acked()) != last_count {
                progress_us = now_us;
            }

            let left_us = PAUSED_US_MAX.saturating_sub(now_us % PAUSE_PERIOD_US);
            if self.is_outrun() && now_us - progress_us < STALLED_US_MIN {
                let pause_us = left_us.min(2 * PACE_INTERVAL.as_micros() as u64);
                self.sender.quota.eviction().pause_puts_for(keyspace_of(self.number), pause_us);
            }
        }
    }

    fn is_outrun(&self) -> bool {
        let cursor = self.cursor.borrow();
        let chunk_count = if cursor.next_slot().is_some() { BACKLOG_CHUNKS_MAX } else { 1 };
        chunk_count * CHANGES_FACTOR * self.scan_bytes < cursor.backlog_bytes()
    }
}
