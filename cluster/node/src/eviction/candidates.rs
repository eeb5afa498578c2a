//! Finds the oldest keys of the caches by reading the log.
//!
//! A value with chunks is a candidate only through its root, which every change writes again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_engine::Location;
use evenkeel_engine::store::Store;

use super::Caches;
use super::copied_keys::CopiedKeys;
use super::requests::Freed;
use super::segment_order::SegmentOrder;
use super::shortage::Shortage;
use crate::context::keyspace_of;
use crate::encoding::entry::{Context, context};
use crate::evaluation::hidden_keys::{chunks_of, is_hidden};
use crate::storage::{LiveValue, Quota, Storage};
use crate::types::collection::id_of;

/// The limits of one round: its keys, their total size, and the bytes that it reads.
const ROUND_KEY_COUNT_MAX: usize = 16 * 1024;
const ROUND_KEY_BYTES_MAX: usize = 2 * 1024 * 1024;
const ROUND_READ_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Under `volatile-ttl`, a key goes if its TTL is at most this many times the lower quartile of the TTLs that were
/// seen.
const TTL_FACTOR: u64 = 2;
/// While older keys are passed over, the writes in the newest one of this many parts of the log stay.
const NEWEST_PARTS: usize = 8;

/// A key that may be evicted.
pub(super) struct Candidate {
    pub(super) group: u32,
    pub(super) key: Bytes,
    pub(super) version: u64,
    /// The time of its write. The log lacks it if compaction has copied the key since.
    pub(super) written_at_ms: Option<u64>,
    pub(super) freed: Freed,
    /// The prefix of the keys of its chunks, if it has any.
    pub(super) chunk_prefix: Option<Vec<u8>>,
    slot: u16,
    value_size: usize,
    expires_at_ms: u64,
    pointer: (Location, u32),
}

/// The keys that one round examines.
pub(super) struct Round {
    pub(super) keys: Vec<Candidate>,
    /// They are too few, because others were skipped as too new.
    pub(super) lacks_old_keys: bool,
}

pub(super) struct Candidates<'a> {
    storage: &'a Storage,
    quota: &'a Quota,
    caches: &'a Caches,
    /// The rest of the last piece that was read.
    queue: VecDeque<Candidate>,
    cursor: Option<Cursor>,
    order: SegmentOrder,
    read_count: u64,
    /// Closed segments without any candidate. They never get one.
    barren: BTreeSet<u32>,
    /// The number of segments that were read since the last gain, and the length of the queue.
    futile_count: usize,
    segment_count: usize,
    /// For each keyspace with `volatile-ttl`, the longest TTL that it evicts, in milliseconds.
    ttl_limits_ms: BTreeMap<KeyspaceId, u64>,
    copied_keys: CopiedKeys,
    /// Keys were skipped as too new since the queue was last in order.
    has_skipped_new_keys: bool,
    /// Keys were left out since then, because their shard had not answered an earlier request.
    has_skipped_silent_shard: bool,
    /// The first segment of the newest part of the log, unless the log is too short to have parts.
    newest_start: Option<u32>,
    /// The last round was urgent, and the keys that it spared slowed it down.
    is_sparing_too_slow: bool,
}

/// The segment that is being read.
struct Cursor {
    segment: u32,
    offset: u64,
    is_barren: bool,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(
        storage: &'a Storage,
        quota: &'a Quota,
        caches: &'a Caches,
    ) -> Candidates<'a> {
        Candidates {
            storage,
            quota,
            caches,
            queue: VecDeque::new(),
            cursor: None,
            order: SegmentOrder::default(),
            read_count: 0,
            barren: BTreeSet::new(),
            futile_count: 0,
            segment_count: 1,
            ttl_limits_ms: BTreeMap::new(),
            copied_keys: CopiedKeys::default(),
            has_skipped_new_keys: false,
            has_skipped_silent_shard: false,
            newest_start: None,
            is_sparing_too_slow: false,
        }
    }

    /// Takes samples of the versions in new snapshots, by group. Called before each round.
    pub(super) fn add_samples(&mut self, samples: Vec<(u32, Vec<u64>)>) {
        if self.copied_keys.update(self.storage, self.caches, samples) {
            self.return_to_oldest();
        }
    }

    /// Places the segments that compaction has filled. It must be called regularly, also without a shortage.
    pub(super) fn follow_compaction(&mut self) {
        let copies = self.quota.eviction().take_copies();
        if copies.is_empty() {
            return;
        }

        for (to, from) in copies {
            // A segment must not pass on a position that it has only because its keys were passed over.
            let position = match self.has_passed_over() {
                true => self.order.first_position(from),
                false => self.order.position(from).0,
            };
            self.order.note_copied(position, to);
        }

        let engine = self.storage.engine();
        self.order.retain(|segment| engine.has_segment(segment));
    }

    /// Records that a round has left out the keys of a shard that has yet to answer.
    pub(super) fn note_silent_shard(&mut self) {
        self.has_skipped_silent_shard = true;
    }

    /// Records that every shard has answered.
    pub(super) fn note_answered(&mut self) {
        if self.has_skipped_silent_shard {
            self.return_to_oldest();
        }
    }

    /// Returns whether keys that were not in use have gone to the end of the queue, behind the newest ones.
    fn has_passed_over(&self) -> bool {
        self.has_skipped_new_keys || self.has_skipped_silent_shard
    }

    /// Undoes the passing over of keys, which may have stopped among the newest ones.
    fn return_to_oldest(&mut self) {
        if self.has_passed_over() {
            self.has_skipped_new_keys = false;
            self.has_skipped_silent_shard = false;
            self.order.forget_reads();
            self.cursor = None;
            self.queue.clear();
        }
    }

    /// Returns whether the keys of a snapshot are still among the oldest.
    pub(super) fn are_unordered(&self) -> bool {
        self.copied_keys.has_limits()
    }

    /// Returns the next keys whose eviction would end the shortage, or as many as one round takes.
    pub(super) async fn take(&mut self, mut shortage: Shortage, takes_all: bool) -> Round {
        if takes_all && self.has_skipped_new_keys {
            self.return_to_oldest();
        }

        let mut taken = Vec::new();
        let mut key_bytes = 0;
        let mut read_bytes = 0;
        let first_count = self.read_count;
        let mut too_new_count = 0;
        let mut lacks_old_keys = false;

        while !shortage.is_empty()
            && taken.len() < ROUND_KEY_COUNT_MAX
            && key_bytes < ROUND_KEY_BYTES_MAX
        {
            if let Some(candidate) = self.queue.pop_front() {
                if !takes_all && self.copied_keys.is_too_new(candidate.group, candidate.version) {
                    too_new_count += 1;
                    self.has_skipped_new_keys = true;
                    continue;
                } else if self.is_ahead_of_older_keys(&candidate) {
                    continue;
                }
                let is_stored = candidate.is_stored(&self.storage.store_of(candidate.group));
                if is_stored && shortage.concerns(keyspace_of(candidate.group)) {
                    shortage.subtract(keyspace_of(candidate.group), candidate.freed);
                    key_bytes += candidate.key.len();
                    taken.push(candidate);
                }
                continue;
            }

            // A round takes no key twice.
            let has_read_all = self.segment_count.max(1) as u64 <= self.read_count - first_count;
            if has_read_all || ROUND_READ_BYTES_MAX <= read_bytes {
                if too_new_count != 0 {
                    // The limit gives way before the keys that are in use.
                    self.copied_keys.note_skipped(too_new_count);
                    self.futile_count = 0;
                    lacks_old_keys = true;
                }
                break;
            }
            let Some(bytes) = self.read_piece(&shortage).await else { break };
            read_bytes += bytes;
        }
        Round { keys: taken, lacks_old_keys }
    }

    /// Returns whether a key is one of the newest, and has its turn only because older ones were passed over.
    fn is_ahead_of_older_keys(&self, candidate: &Candidate) -> bool {
        let is_copy = candidate.written_at_ms.is_none();
        let is_newest = self.newest_start.is_some_and(|start| start <= candidate.pointer.0.segment);
        is_newest && !is_copy && self.has_passed_over()
    }

    /// Returns those of the keys that this node has no reason to spare.
    pub(super) fn select<'c>(
        &mut self,
        all: &'c [Candidate],
        takes_all: bool,
        now_ms: u64,
    ) -> Vec<&'c Candidate> {
        if takes_all {
            self.ttl_limits_ms.clear();
            return all.iter().collect();
        }
        let ttl_ms = |candidate: &Candidate| candidate.expires_at_ms.saturating_sub(now_ms);
        for (keyspace, _) in self.caches.iter().filter(|(_, policy)| policy.evicts_by_expiry()) {
            let own = all.iter().filter(|candidate| keyspace_of(candidate.group) == *keyspace);
            let mut ttls_ms = Vec::from_iter(own.map(ttl_ms).filter(|ttl_ms| *ttl_ms != 0));
            ttls_ms.sort_unstable();
            if let Some(quartile_ms) = ttls_ms.get(ttls_ms.len() / 4) {
                let limit_ms = self.ttl_limits_ms.entry(*keyspace).or_insert(u64::MAX);
                *limit_ms = quartile_ms.saturating_mul(TTL_FACTOR).min(*limit_ms);
            }
        }
        let may_go = |candidate: &&Candidate| {
            let limit_ms = self.ttl_limits_ms.get(&keyspace_of(candidate.group));
            limit_ms.is_none_or(|limit_ms| ttl_ms(candidate) <= *limit_ms)
                && !self.storage.store_of(candidate.group).was_read_recently(&candidate.key)
        };
        all.iter().filter(may_go).collect()
    }

    /// Records that a round has evicted enough of its keys.
    pub(super) fn note_gain(&mut self) {
        self.futile_count = 0;
    }

    /// Records whether a round was urgent, and was slowed down by the keys that it spared.
    pub(super) fn set_sparing_too_slow(&mut self, is_sparing_too_slow: bool) {
        self.is_sparing_too_slow = is_sparing_too_slow;
    }

    /// Returns whether the next round must spare no key. Urgency alone is no reason: after a burst of writes or a
    /// lower limit, the keys that are not in use may be enough.
    pub(super) fn must_take_all(&self, is_urgent: bool) -> bool {
        let has_made_futile_pass = self.segment_count < self.futile_count;
        has_made_futile_pass || is_urgent && self.is_sparing_too_slow
    }

    /// Returns whether another pass, which spared no key, has gained nothing either.
    pub(super) fn is_exhausted(&self) -> bool {
        self.segment_count == 0 || 2 * self.segment_count + 1 < self.futile_count
    }

    /// Adds the candidates of the next piece to the queue. Returns its size, or `None` if no segment has any.
    async fn read_piece(&mut self, shortage: &Shortage) -> Option<usize> {
        let mut cursor = self.cursor.take().or_else(|| self.next_segment(shortage))?;
        let piece = self.storage.read_piece(cursor.segment, cursor.offset).await;
        if let Some(piece) = &piece {
            self.storage.visit_live_values(piece, |store, value| {
                let Some(policy) = self.caches.get(&keyspace_of(value.group)) else { return };
                if !is_hidden(value.key) && (value.expires_at_ms != 0 || !policy.spares_keys()) {
                    self.queue.push_back(Candidate::of(value, store));
                }
            });
            cursor.is_barren &= self.queue.is_empty() && piece.damaged == 0;
        }
        match piece.as_ref().and_then(|piece| piece.next) {
            Some(offset) => self.cursor = Some(Cursor { offset, ..cursor }),
            None => self.finish(&cursor),
        }
        Some(piece.map_or(0, |piece| piece.size()))
    }

    /// Returns the first segment of the queue that has live data of a keyspace with a shortage.
    fn next_segment(&mut self, shortage: &Shortage) -> Option<Cursor> {
        self.follow_compaction();

        let engine = self.storage.engine();
        let stores = self.storage.stores();
        self.order.retain(|segment| engine.has_segment(segment));
        self.barren.retain(|segment| engine.has_segment(*segment));
        let mut segments = BTreeSet::new();
        for id in stores.ids() {
            let store = stores.get(id);
            let policy = self.caches.get(&id.keyspace);
            let has_candidates =
                policy.is_some_and(|it| !it.spares_keys() || store.volatile_len() != 0);
            if has_candidates && shortage.concerns(id.keyspace) {
                segments.extend(store.live().keys());
            }
        }
        segments.retain(|segment| !self.barren.contains(segment));
        self.segment_count = segments.len();
        self.newest_start =
            segments.iter().rev().take(segments.len() / NEWEST_PARTS).min().copied();
        let segment = segments.into_iter().min_by_key(|segment| self.order.position(*segment))?;
        // A snapshot that is arriving, or an entry that is not applied, makes its values live later.
        let is_final = !engine.is_open(segment) && segment < engine.start_segment();
        Some(Cursor { segment, offset: 0, is_barren: is_final })
    }

    fn finish(&mut self, cursor: &Cursor) {
        let engine = self.storage.engine();
        self.read_count += 1;
        self.futile_count += 1;
        let newest = engine.log_segment().max(engine.cold_segment());
        self.order.note_read(cursor.segment, newest, self.read_count);
        if cursor.is_barren {
            self.barren.insert(cursor.segment);
        }
    }
}

impl Candidate {
    fn of(value: &LiveValue<'_>, store: &Store) -> Candidate {
        let id = value.value_type.has_chunks().then(|| id_of(value.value)).flatten();
        let chunk_prefix = id.map(|id| chunks_of(value.key, id));
        let mut freed = Freed { bytes: value.stored_bytes, key_count: 1 };
        if let Some(prefix) = &chunk_prefix {
            store.walk_hidden((Bound::Included(prefix), Bound::Unbounded), |key| {
                if !key.starts_with(prefix) {
                    return ControlFlow::Break(());
                }
                freed.bytes += u64::from(store.value_size_bound(value.slot, key).unwrap_or(0));
                freed.key_count += 1;
                ControlFlow::Continue(())
            });
        }
        let written_at_ms = match context(value.entry_context) {
            Some(Context::Write(write)) => Some(write.time_ms),
            _ => None,
        };
        Candidate {
            group: value.group,
            key: Bytes::copy_from_slice(value.key),
            version: value.version,
            written_at_ms,
            freed,
            chunk_prefix,
            slot: value.slot,
            value_size: value.value.len(),
            expires_at_ms: value.expires_at_ms,
            pointer: value.pointer,
        }
    }

    /// Reloads the key if it is spilled, which saves a read when its deletion is applied.
    pub(super) fn reload(&self, store: &mut Store) {
        let Candidate { slot, ref key, value_size, version, expires_at_ms, pointer, .. } = *self;
        store.reload_expiring(slot, key, value_size, version, expires_at_ms, pointer);
    }

    /// Returns whether the key still has this value. Compaction may have copied it.
    pub(super) fn is_stored(&self, store: &Store) -> bool {
        match store.peek_unspilled(self.slot, &self.key) {
            Some(found) => found.version == self.version,
            None => store.refers_to(self.slot, &self.key, self.pointer),
        }
    }
}
