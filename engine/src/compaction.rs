//! Compaction: chooses the segments to reclaim and copies their live records.
//!
//! ```text
//! choose victims ─► scan each, copy live records to the cold stream ─► mark the log
//!   ─► checkpoint: pages of changed keys, each shard's state and unapplied entries ─► commit
//!   ─► replay starts at the mark, and the victims are released
//! ```
//!
//! Invariant: a segment is released only when the index that a restart would recover does not refer
//! to it. The checkpoint after the copies ensures this. Recovery needs no older record, so it needs
//! no tombstones for older records either.
//!
//! The caller must guarantee three things. Between the mark and the commit, no entry in a victim is
//! still unapplied. The checkpoint holds each shard's state as of one instant. No writer exceeds
//! its part of the free space (`Headroom`), so that the next cycle always fits.
//!
//! This module has no effects other than on the store and the engine passed to it.

use std::collections::BTreeSet;
use std::ops::Range;

pub use self::headroom::{Headroom, WriteReserve, checkpoint_size};
use crate::batch::{Batch, BatchBuilder, Operation};
use crate::buggify::{BuggifyPoint, buggify};
use crate::bugs::{Bug, planted};
use crate::error::EngineError;
use crate::store::{Allowance, Store, StoreSet};
use crate::{Engine, Location, Record, RecordKind};

mod headroom;
#[cfg(test)]
mod tests;

/// Compaction starts when the headroom falls below this many segments.
pub const HEADROOM_LOW_SEGMENTS: u64 = 5;
/// Client puts are refused below this many segments of headroom.
pub const HEADROOM_PUT_SEGMENTS: u64 = 4;
/// Client deletes are also refused below this many segments of headroom. The rest is for compaction
/// and the node's own writes.
pub const HEADROOM_DELETE_SEGMENTS: u64 = 3;
/// Compaction stops copying below this many segments of headroom, so that its checkpoint fits. The
/// checkpoint may need a new segment in each stream.
pub const HEADROOM_MOVE_SEGMENTS: u64 = 2;
/// Minimum number of segments in a log with a size limit.
pub(crate) const SEGMENT_COUNT_MIN: u64 = 12;
/// A checkpoint is due when a restart would replay more than this many segments.
const REPLAY_SEGMENTS_MAX: u64 = 16;
/// A checkpoint is also due above this `Engine::replay_weight` (about 80,000 small records), unless
/// the index is large.
const REPLAY_WEIGHT_MAX: u64 = 32 * 1024 * 1024;
/// Maximum number of changed keys tracked in memory before a checkpoint is due.
const CHANGED_COUNT_MAX: usize = 100_000;
/// A log with enough headroom is not compacted until it has this many pacing units.
const UNIT_COUNT_IDLE: u64 = 8;
/// Number of unproductive cycles tried when headroom is limited and there are no writes. Each may
/// enable the next one to gain space.
const FUTILE_COUNT_MAX: u32 = 8;
/// Maximum live percentage of a victim segment.
const VICTIM_LIVE_PERCENT_MAX: u64 = 95;

/// A closed segment that could be compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Candidate {
    /// Segment number.
    segment: u32,
    /// Segment size in bytes.
    size: u64,
    /// Live bytes that would have to be copied.
    live: u64,
    /// Bytes of index pages that the next checkpoint would need for the new locations.
    index: u64,
    /// Number of segments allocated after this one.
    age: u64,
}

impl Candidate {
    /// Returns an upper bound on the headroom that compacting this segment consumes, in bytes.
    fn cost(&self) -> u64 {
        self.live + 2 * self.index
    }
}

/// The planner's view of the log. Sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LogState {
    /// Size of a new segment.
    segment_size: u64,
    /// The unit of the thresholds for work that is not urgent: one segment, or more while free space
    /// is ample. Otherwise a log with small segments would copy values that are about to be
    /// overwritten.
    pacing_unit: u64,
    /// Total size of the segments that hold records.
    used: u64,
    /// Bytes that the index refers to.
    live: u64,
    /// Live bytes that rewriting stale index pages would free, within the available headroom.
    stale: u64,
    /// Headroom for puts, or `u64::MAX` if unlimited.
    headroom: u64,
    /// Bytes that a restart would replay.
    replay: u64,
    /// Approximate number of key changes since the last checkpoint.
    changed: usize,
    /// Bytes that the next checkpoint needs to record those changes.
    changed_bytes: u64,
}

/// The plan for one compaction cycle, which ends with a checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Segments to compact, best first.
    pub victims: Vec<u32>,
    /// Headroom is low. See `Allowance::is_short`.
    pub is_short: bool,
    /// Bytes to grant beyond the log's size limit, because no step that reclaims space fits within
    /// it. The grant ends once the old data is released.
    pub grant: u64,
    /// Bytes of headroom that copies and base pages leave to clients. See `WriteReserve`.
    pub share: u64,
}

impl LogState {
    fn segments(&self, count: u64) -> u64 {
        count * self.segment_size
    }

    fn is_short(&self) -> bool {
        self.headroom < self.segments(HEADROOM_LOW_SEGMENTS)
    }

    /// Returns the unreferenced bytes in used segments. Not all of them can be reclaimed.
    fn garbage(&self) -> u64 {
        self.used.saturating_sub(self.live)
    }

    /// Returns the number of bytes that compaction should reclaim, after `futile` unproductive
    /// cycles.
    fn wanted(&self, futile: u32) -> u64 {
        let garbage = self.garbage();
        if self.is_short() && self.segment_size <= garbage {
            // Larger logs reclaim more per cycle, so that there are fewer checkpoints.
            let more = (self.used / self.segment_size / 128).max(1);
            return self.segments(HEADROOM_LOW_SEGMENTS + more) - self.headroom;
        }
        let futile_max = match self.used / 4 <= self.headroom {
            true => 1,
            false if self.changed == 0 => FUTILE_COUNT_MAX,
            // Under writes, a cycle may be reclaiming as much as clients consume.
            false => u32::MAX,
        };
        let may_gain = futile < futile_max;
        if UNIT_COUNT_IDLE * self.pacing_unit <= self.used && self.used / 4 < garbage && may_gain {
            let cycle_max = self.segments(HEADROOM_LOW_SEGMENTS).max(self.pacing_unit);
            return (garbage - self.used / 5).min(cycle_max);
        }
        0
    }

    /// Returns the bytes that clients can still put, up to one segment, or 0 if the log is
    /// unlimited.
    fn share(&self) -> u64 {
        let spare = self.headroom.saturating_sub(self.segments(HEADROOM_PUT_SEGMENTS));
        if self.headroom == u64::MAX { 0 } else { spare.min(self.segment_size) }
    }

    /// Returns the bytes that copies may use while leaving the write reserve to clients: the rest
    /// of the cold segment (`cold`) plus whole segments of `to_move`.
    fn moves_max_for_reserve(&self, to_move: u64, cold: u64) -> Option<u64> {
        let spare = to_move.saturating_sub(self.segments(HEADROOM_DELETE_SEGMENTS) + self.share());
        let whole = spare - spare % self.segment_size;
        // Leave a margin for unused segment ends and padding: one byte too many takes another
        // segment.
        (self.share() != 0).then(|| (cold + whole).saturating_sub(self.segment_size / 4))
    }

    /// Returns the bytes of headroom that copies should leave for base pages, if stale pages are
    /// worth rewriting. `bucket_bytes` is the size of the largest bucket. If copies took all
    /// headroom in every cycle, deltas would fill the log.
    fn kept_for_bases(&self, bucket_bytes: u64) -> Option<u64> {
        let segment = self.segment_size;
        (segment <= 2 * self.stale).then(|| {
            // Clients keep writing during the cycle, and base pages get only the headroom above the
            // delete threshold; see `allowance`.
            let puts = self.headroom.saturating_sub(self.segments(HEADROOM_PUT_SEGMENTS));
            let bases = headroom::taken_by_pages(bucket_bytes.max(segment / 2), segment);
            puts + self.segments(HEADROOM_DELETE_SEGMENTS) + bases
        })
    }

    /// Returns whether a checkpoint is due even without victims.
    fn wants_checkpoint(&self) -> bool {
        // A checkpoint frees part of the headroom that is reserved for recording changes.
        let gives_room = self.segment_size <= 2 * self.changed_bytes.max(self.stale);
        let replay_max = if buggify(BuggifyPoint::ShortReplay) { 1 } else { REPLAY_SEGMENTS_MAX };
        self.segments(replay_max) < self.replay
            || CHANGED_COUNT_MAX < self.changed
            || self.segment_size < self.changed_bytes
            || self.is_short() && gives_room
    }
}

/// Picks victims, best first, until they would reclaim `wanted` bytes. The copies and their index
/// entries may take at most `moves_max` bytes.
///
/// This is the cost-benefit policy of Rosenblum and Ousterhout ("The Design and Implementation of a
/// Log-Structured File System", 1992, §3.5): prefer segments that free the most space for the least
/// copying, and older segments, because young data may still be overwritten. It uses the square
/// root of the age, because copied values are older than their segment and less likely to be
/// overwritten than its age suggests. In the `write_amplification` tests, write amplification is
/// 3.93 without the age, 3.22 with the age and 2.99 with its square root.
fn choose(candidates: &[Candidate], wanted: u64, moves_max: u64) -> Vec<u32> {
    let benefit = |candidate: &Candidate| {
        let Candidate { size, live, index, age, .. } = *candidate;
        let root = (u128::from(age + 1) << 20).isqrt();
        u128::from(size.saturating_sub(live)) * root / u128::from(size + live + index)
    };
    // Skip segments whose copies would take about as much space as they free.
    let worth = |candidate: &&Candidate| {
        (candidate.live + candidate.index) * 100 <= candidate.size * VICTIM_LIVE_PERCENT_MAX
    };
    let mut sorted: Vec<&Candidate> = candidates.iter().filter(worth).collect();
    sorted.sort_by_key(|candidate| {
        // Segments without live data come first.
        (candidate.live != 0, u128::MAX - benefit(candidate), candidate.segment)
    });
    let mut gained = 0;
    let mut moved = 0;
    let mut victims = Vec::new();
    for candidate in sorted {
        let enough = wanted <= gained && candidate.live != 0;
        let after = moved + candidate.cost();
        if enough || moves_max < after {
            continue;
        }
        gained += candidate.size.saturating_sub(candidate.live);
        moved = after;
        victims.push(candidate.segment);
    }
    victims
}

/// Keeps the longest prefix of `victims` that needs at most `moves_max` bytes, but at least one
/// victim, so that the cycle makes progress.
fn shorten(victims: &mut Vec<u32>, candidates: &[Candidate], moves_max: u64) {
    let mut moved = 0;
    let fitting = victims.iter().take_while(|victim| {
        // The candidates are sorted by segment number.
        let index = candidates.partition_point(|candidate| candidate.segment < **victim);
        moved += candidates[index].cost();
        moved <= moves_max
    });
    let count = fitting.count().max(1);
    victims.truncate(count);
}

/// Builds the planner's view of an engine and its store. Segments in `corrupt` cannot be reclaimed.
/// See `Headroom::of` for `reserved`.
fn state(
    engine: &Engine,
    store: &dyn StoreSet,
    corrupt: &BTreeSet<u32>,
    reserved: u64,
) -> LogState {
    let lost = corrupt.iter().filter_map(|segment| store.live_in(*segment));
    let state = LogState {
        segment_size: engine.segment_size(),
        pacing_unit: engine.segment_size().max(engine.uncompacted_size() / UNIT_COUNT_IDLE),
        used: engine.bytes_without(corrupt),
        live: store.live_total().bytes - lost.map(|live| live.bytes).sum::<u64>(),
        stale: 0,
        headroom: Headroom::of(engine, store, reserved).to_put,
        replay: engine.replay_bytes(),
        changed: store.change_count(),
        changed_bytes: store.change_bytes(),
    };
    let rewrite_max = match state.is_short() {
        true => allowance(engine, store, reserved, &Plan::default()).room,
        false => return state, // Avoid scanning all buckets while there is enough headroom.
    };
    // Separate copies of small values take more space than the batch that holds them. That excess
    // must not hide garbage in other segments.
    let excess =
        |(segment, size)| store.live_in(segment).map_or(0, |live| live.bytes.saturating_sub(size));
    let intact = engine.segments().filter(|(segment, _)| !corrupt.contains(segment));
    let live = state.live - intact.map(excess).sum::<u64>();
    LogState { live, stale: store.stale_pages(rewrite_max).gain, ..state }
}

/// Plans successive compaction cycles.
///
/// Large values leave the ends of segments unused: only three 1 MiB values fit into 4 MiB. That
/// space looks like garbage, but copying does not reclaim it. An unproductive cycle is therefore
/// not repeated until there is more garbage.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    /// Bytes of garbage when the amount last fell or rose significantly.
    level: u64,
    /// Number of non-urgent cycles since then.
    futile: u32,
}

impl Planner {
    /// Returns the plan for the next cycle, if one is due. Segments in `corrupt` hold data that
    /// cannot be copied and are never victims. See `Headroom::of` for `reserved`.
    pub fn plan(
        &mut self,
        engine: &Engine,
        store: &dyn StoreSet,
        corrupt: &BTreeSet<u32>,
        reserved: u64,
    ) -> Option<Plan> {
        let state = state(engine, store, corrupt, reserved);
        let is_short = state.is_short();
        let may_exceed = is_short && engine.may_exceed_limit() && !planted(Bug::SpaceNotGranted);
        let can_be_granted = |plan: &Plan| {
            plan.grant + state.segments(HEADROOM_DELETE_SEGMENTS) <= engine.free_space_max()
        };

        if may_exceed
            && let Some(plan) = plan_page_rewrite(&state, store, reserved).filter(can_be_granted)
        {
            return Some(plan);
        }

        let mut victims = match state.wanted(self.count_futile(&state)) {
            0 => Vec::new(),
            // The entries that the checkpoint appends again take as much space as they free, so
            // reclaim more than that.
            wanted => victims(engine, store, corrupt, reserved, wanted + 2 * reserved),
        };

        // Shortened cycles leave many deltas, and rewriting a large index would then need space
        // beyond the limit.
        let may_shorten = store.live_total().has_small_index();
        if may_shorten && 1 < victims.len() {
            let to_move = Headroom::of(engine, store, reserved).to_move;
            let kept = state.kept_for_bases(store.bucket_bytes_max());
            let max_for_bases = kept.map(|kept| to_move.saturating_sub(kept));
            let max_for_reserve = state.moves_max_for_reserve(to_move, engine.cold_free_space());
            if let Some(moves_max) = max_for_bases.into_iter().chain(max_for_reserve).min() {
                shorten(&mut victims, &candidates(engine, store, corrupt), moves_max);
            }
        }

        if !victims.is_empty() || state.wants_checkpoint() {
            self.futile = self.futile.saturating_add((!victims.is_empty() && !is_short).into());
            let share = if may_shorten { state.share() } else { 0 };
            return Some(Plan { victims, is_short, grant: 0, share });
        }

        if !may_exceed {
            return None;
        }
        let checkpoint = checkpoint_size(store, reserved, engine.segment_size());
        plan_single_victim(&candidates(engine, store, corrupt), checkpoint)
    }

    /// Returns the number of cycles that have not reduced the garbage. Cycles alone make it vary by
    /// about a segment, as one segment is started and another is filled.
    fn count_futile(&mut self, state: &LogState) -> u32 {
        let garbage = state.garbage();
        let segment = state.segment_size;
        if garbage + segment / 2 <= self.level || self.level + 2 * segment <= garbage {
            (self.level, self.futile) = (garbage, 0);
        }
        self.futile
    }
}

/// Returns a plan with a grant if rewriting index pages would reclaim space but most of them do not
/// fit into the headroom.
fn plan_page_rewrite(state: &LogState, store: &dyn StoreSet, reserved: u64) -> Option<Plan> {
    let segment = state.segment_size;
    let stale = store.stale_pages(u64::MAX);
    let is_due = segment <= stale.gain && 2 * state.stale < stale.gain;
    let size =
        checkpoint_size(store, reserved, segment) + headroom::taken_by_pages(stale.bytes, segment);
    is_due.then_some(Plan { is_short: true, grant: size, ..Plan::default() })
}

/// Returns whether replay since the last checkpoint would take long enough to justify another
/// checkpoint, even with few changed keys or in the middle of a cycle.
///
/// Every sixteenth checkpoint may rewrite the whole index, so with a large index the threshold is
/// half the index size. Index pages then cost at most an eighth of the bytes written to the log,
/// and restart time depends on the number of keys rather than of writes. Replayed records are held
/// in memory, so the threshold is capped at half the memory budget.
pub fn is_replay_long(engine: &Engine, store: &dyn StoreSet) -> bool {
    let index_bytes = store.live_total().index_bytes.min(store.sum(Store::memory_bytes_max));
    REPLAY_WEIGHT_MAX.max(index_bytes / 2) < engine.replay_weight()
}

/// Returns a plan that is granted the space to compact the best single segment. `checkpoint` is the
/// size of the next checkpoint.
fn plan_single_victim(candidates: &[Candidate], checkpoint: u64) -> Option<Plan> {
    let victims = choose(candidates, 1, u64::MAX);
    let victim = candidates.iter().find(|candidate| victims.contains(&candidate.segment))?;
    Some(Plan { grant: checkpoint + victim.cost(), victims, is_short: true, share: 0 })
}

/// Returns the size in bytes of a checkpoint that also rewrites unreadable index pages.
pub fn repair_size(store: &dyn StoreSet, reserved: u64, segment_size: u64) -> u64 {
    let pages = if store.has_corrupt_pages() { store.bucket_bytes_max() } else { 0 };
    checkpoint_size(store, reserved, segment_size) + headroom::taken_by_pages(pages, segment_size)
}

/// Returns how much of the index the cycle's checkpoint may rewrite with the current headroom. One
/// segment is left for compaction, because rewritten pages free nothing until their old segments
/// are compacted.
pub fn allowance(engine: &Engine, store: &dyn StoreSet, reserved: u64, plan: &Plan) -> Allowance {
    let segment = engine.segment_size();
    let headroom = Headroom::of(engine, store, reserved).to_move;
    let headroom = headroom.saturating_sub(HEADROOM_DELETE_SEGMENTS * segment);
    // With ample headroom, allow as many bytes as the deltas take. Otherwise deltas accumulate
    // faster than bases replace them, and a restart must hold ever more of them.
    let is_ample = store.live_total().index_bytes <= headroom / 64;
    let usual = (segment / 2).max(if is_ample { store.change_bytes() } else { 0 });
    let usual = match plan.share {
        _ if !plan.is_short => usual,
        0 => u64::MAX,
        share => usual.max(headroom.saturating_sub(share) / 2),
    };
    Allowance { room: headroom::fitting_pages(headroom, segment), usual, is_short: plan.is_short }
}

/// Returns the victims that would reclaim `wanted` bytes, excluding `corrupt` segments. See
/// `Headroom::of` for `reserved`.
pub fn victims(
    engine: &Engine,
    store: &dyn StoreSet,
    corrupt: &BTreeSet<u32>,
    reserved: u64,
    wanted: u64,
) -> Vec<u32> {
    let reserve = HEADROOM_MOVE_SEGMENTS * engine.segment_size();
    let headroom = Headroom::of(engine, store, reserved).to_move;
    choose(&candidates(engine, store, corrupt), wanted, headroom.saturating_sub(reserve))
}

/// Returns the victims that make up for the two open segments that a restart abandons. They are
/// the emptiest ones regardless of age, because whole segments must be gained in one cycle.
pub fn victims_after_restart(engine: &Engine, store: &dyn StoreSet, reserved: u64) -> Vec<u32> {
    let segment = engine.segment_size();
    let mut candidates = candidates(engine, store, &BTreeSet::new());
    candidates.iter_mut().for_each(|candidate| candidate.age = 0);
    let headroom = Headroom::of(engine, store, reserved).to_move;
    choose(&candidates, 2 * segment, headroom.saturating_sub(HEADROOM_MOVE_SEGMENTS * segment))
}

fn candidates(engine: &Engine, store: &dyn StoreSet, corrupt: &BTreeSet<u32>) -> Vec<Candidate> {
    let current = [engine.log_segment(), engine.cold_segment()];
    let newest = engine.segments().last().map_or(0, |(segment, _)| segment);
    engine
        .segments()
        .filter(|(segment, _)| !current.contains(segment))
        .filter(|(segment, _)| *segment < engine.log_segment() || engine.is_cold(*segment))
        .filter(|(segment, _)| !corrupt.contains(segment))
        .map(|(segment, size)| {
            let live = store.live_in(segment).unwrap_or_default();
            let age = u64::from(newest - segment);
            Candidate { segment, size, live: live.bytes, index: headroom::index_of(live), age }
        })
        .collect()
}

/// Copies the live parts of the record at `location` to the cold stream and points the index to the
/// copies. Returns the number of bytes copied. The operation is idempotent.
///
/// `slots` are the hash slots of the record's stream.
///
/// # Errors
/// `Busy`, `Full` or `Failed`. Values that were not copied keep their locations.
pub fn relocate(
    engine: &mut Engine,
    store: &mut Store,
    record: &Record<'_>,
    location: Location,
    slots: &Range<u16>,
    slot_of: fn(&[u8]) -> u16,
) -> Result<u64, EngineError> {
    match record.kind {
        RecordKind::State => return Ok(0), // The checkpoint writes the state again.
        RecordKind::Page => {
            if !store.has_page(slots, location) {
                return Ok(0);
            }
            let (_, to) = engine.append_cold(record)?;
            assert!(store.move_page(slots, location, to), "checked above");
            return Ok(u64::from(to.size));
        }
        RecordKind::Entry | RecordKind::Item | RecordKind::Moved => (),
    }
    let Ok(batch) = Batch::decode(record.payload) else { return Ok(0) };
    let mut bytes = 0;
    for (index, operation) in (0..).zip(batch.operations()) {
        let Operation::Put { key, value, expires_at_ms } = operation else { continue };
        let slot = slot_of(key);
        let from = (location, index);
        if !slots.contains(&slot) || !store.refers_to(slot, key, from) {
            continue;
        }
        store.reload_expiring(slot, key, value.len(), record.position, expires_at_ms, from);
        bytes += copy_to_cold(engine, store, record.stream, slot, (key, value), from)?;
    }
    Ok(bytes)
}

/// Writes a key's value to the cold stream and changes its pointer from `from` to the copy. Returns
/// the number of bytes copied.
///
/// # Errors
/// `Busy`, `Full` or `Failed`. Nothing was changed.
///
/// # Panics
/// If the key's pointer is not `from`, or the key is spilled.
pub fn copy_to_cold(
    engine: &mut Engine,
    store: &mut Store,
    stream: u32,
    slot: u16,
    (key, value): (&[u8], &[u8]),
    from: (Location, u32),
) -> Result<u64, EngineError> {
    let (found, value_type) = store.peek_typed(slot, key).expect("the key exists");
    let mut copy = BatchBuilder::new(&[]);
    copy.put_typed(key, (value, value_type), found.expires_at_ms);
    let payload = copy.finish();
    let moved = Record {
        kind: RecordKind::Moved,
        stream,
        position: found.version,
        stamp: [0, 0],
        commit: 0,
        payload: &payload,
    };
    let (_, to) = engine.append_cold(&moved)?;
    // The planted bug keeps the value's old operation index, although the copy has only one
    // operation.
    let to_index = if planted(Bug::CompactionDropsLive) { from.1 } else { 0 };
    assert!(
        store.move_value_pointer(slot, key, from, (to, to_index)),
        "the key still points to `from`"
    );
    Ok(u64::from(to.size))
}
