//! Giving the log's space back: which segments are worth emptying, and how one record is moved.
//!
//! ```text
//! choose victims ─► scan each, copy aside what the index refers to ─► mark the log
//!   ─► checkpoint: pages of what changed, each shard's state and open entries ─► commit
//!   ─► what was before the mark is found by its place only, and the victims are free
//! ```
//!
//! Invariant: a segment is given up only when a restart would come to an index that does not refer to
//! it. The checkpoint behind the moves is what makes that so: it needs no older record, so neither does
//! it need tombstones for what older records say. Whoever drives this owes it three things: between the
//! mark and the commit no entry that lies in a victim may still be waiting to be applied, what a
//! checkpoint says of a shard is its state at one moment, and nobody takes more of the log than is theirs
//! (`Room`): the next cycle must always fit.
//!
//! All in here is pure but for the store and the log that it is handed.

use std::collections::BTreeSet;
use std::ops::Range;

pub use self::room::{Room, Share, checkpoint_size};
use crate::batch::{Batch, BatchBuilder, Operation};
use crate::bugs::{Bug, planted};
use crate::error::EngineError;
use crate::store::{Allowance, Store};
use crate::whims::{Whim, whim};
use crate::{Engine, Location, Record, RecordKind};

mod room;
#[cfg(test)]
mod tests;

/// Below so many segments of room, space is made.
pub const ROOM_LOW_SEGMENTS: u64 = 5;
/// Below so many, clients may not put anything.
pub const ROOM_PUT_SEGMENTS: u64 = 4;
/// Below so many, they may not even delete: the rest is for moving values and for what the node itself
/// must write.
pub const ROOM_DELETE_SEGMENTS: u64 = 3;
/// Below so many, no more values are moved, so that the checkpoint behind them fits: it may need a new
/// segment in the log and one aside.
pub const ROOM_MOVE_SEGMENTS: u64 = 2;
/// The least segments that a log with a limit can work with.
pub const SEGMENT_COUNT_MIN: u64 = 12;
/// Replay of more than this, in segments, is worth a checkpoint.
const REPLAY_SEGMENTS_MAX: u64 = 16;
/// So is more than this of `Engine::replay_weight`, unless the index is large: 80,000 small records.
const REPLAY_WEIGHT_MAX: u64 = 32 * 1024 * 1024;
/// Changed keys that are kept in memory until the next checkpoint.
const CHANGED_COUNT_MAX: usize = 100_000;
/// A log without a limit is left alone until it has so many segments.
const SEGMENT_COUNT_IDLE: u64 = 8;
/// So many cycles that gain nothing are tried where room is not ample and nobody writes: each may be what the next one stands on.
const FUTILE_COUNT_MAX: u32 = 8;
/// A segment fuller than this is not worth moving, in percent.
const VICTIM_LIVE_PERCENT_MAX: u64 = 95;

/// A segment that is no longer written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Candidate {
    /// Its number.
    segment: u32,
    /// Bytes.
    size: u64,
    /// Bytes that would have to be moved.
    live: u64,
    /// Bytes that the next checkpoint would take to say where they went.
    index: u64,
    /// How long ago it was written: segments claimed since.
    age: u64,
}

impl Candidate {
    /// What emptying it takes of the room, in bytes, at most.
    fn taken(&self) -> u64 {
        self.live + 2 * self.index
    }
}

/// The log as a planner sees it, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Situation {
    /// A new segment.
    segment_size: u64,
    /// All segments with records.
    used: u64,
    /// What the index refers to.
    live: u64,
    /// Of that, pages which are better written anew, as far as there is room for it.
    stale: u64,
    /// What can still be put; `u64::MAX` if nothing limits it.
    room: u64,
    /// What a restart would replay.
    replay: u64,
    /// Changes of keys since the last checkpoint, about.
    changed: usize,
    /// What the next one takes to say them.
    changed_bytes: u64,
}

/// A cycle: what is emptied before the checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Segments, best first.
    pub victims: Vec<u32>,
    /// See `Allowance`.
    pub is_short: bool,
    /// What must be had beyond the log's limit, in bytes: nothing gives room back but pages, and there is
    /// none to write them anew. It is returned as soon as the old ones are gone.
    pub grant: u64,
    /// What moves and bases leave to clients, in bytes: see `Share`.
    pub share: u64,
}

impl Situation {
    fn segments(&self, count: u64) -> u64 {
        count * self.segment_size
    }

    fn is_short(&self) -> bool {
        self.room < self.segments(ROOM_LOW_SEGMENTS)
    }

    /// What is in segments with records and nobody refers to, in bytes: not all of it is room to be had.
    fn garbage(&self) -> u64 {
        self.used.saturating_sub(self.live)
    }

    /// How much room should be gained by emptying segments, in bytes, after so many cycles that were `futile`.
    fn wanted(&self, futile: u32) -> u64 {
        let garbage = self.garbage();
        if self.is_short() && self.segment_size <= garbage {
            // More at once on larger logs, so that there are fewer checkpoints.
            let more = (self.used / self.segment_size / 128).max(1);
            return self.segments(ROOM_LOW_SEGMENTS + more) - self.room;
        }
        let futile_max = match self.used / 4 <= self.room {
            true => 1,
            false if self.changed == 0 => FUTILE_COUNT_MAX,
            false => u32::MAX, // It may gain what clients take.
        };
        let may_gain = futile < futile_max;
        if self.segments(SEGMENT_COUNT_IDLE) <= self.used && self.used / 4 < garbage && may_gain {
            return (garbage - self.used / 5).min(self.segments(ROOM_LOW_SEGMENTS));
        }
        0
    }

    /// What clients can still put, in bytes, up to a segment; none if nothing limits them.
    fn share(&self) -> u64 {
        let spare = self.room.saturating_sub(self.segments(ROOM_PUT_SEGMENTS));
        if self.room == u64::MAX { 0 } else { spare.min(self.segment_size) }
    }

    /// What moves may take and leave clients their share, in bytes: the rest of the segment `aside`, and whole ones of what
    /// there is `to_move` with.
    fn moves_beside_clients(&self, to_move: u64, aside: u64) -> Option<u64> {
        let spare = to_move.saturating_sub(self.segments(ROOM_DELETE_SEGMENTS) + self.share());
        let whole = spare - spare % self.segment_size;
        // Less ends that stay empty, and padding: a byte too many takes another segment.
        (self.share() != 0).then(|| (aside + whole).saturating_sub(self.segment_size / 4))
    }

    /// What moves should leave of the room, in bytes, if stale pages are worth writing anew; the largest bucket has
    /// `bucket_bytes`. Moves that take all of it cycle after cycle leave deltas to fill the log.
    fn kept_for_bases(&self, bucket_bytes: u64) -> Option<u64> {
        let segment = self.segment_size;
        (segment <= 2 * self.stale).then(|| {
            // Clients go on while values are moved, and bases get only what deletes leave: see `allowance`.
            let puts = self.room.saturating_sub(self.segments(ROOM_PUT_SEGMENTS));
            let bases = room::taken_by_pages(bucket_bytes.max(segment / 2), segment);
            puts + self.segments(ROOM_DELETE_SEGMENTS) + bases
        })
    }

    /// Whether a checkpoint is worth it by itself.
    fn wants_checkpoint(&self) -> bool {
        // Of what is kept for saying what has changed, some is left over once it is said.
        let gives_room = self.segment_size <= 2 * self.changed_bytes.max(self.stale);
        let replay_max = if whim(Whim::ShortReplay) { 1 } else { REPLAY_SEGMENTS_MAX };
        self.segments(replay_max) < self.replay
            || CHANGED_COUNT_MAX < self.changed
            || self.segment_size < self.changed_bytes
            || self.is_short() && gives_room
    }
}

/// Picks victims, best first, until `wanted` bytes would be gained: those that give the most space for
/// the least copying, and of these the oldest, since what is young may yet die by itself (Rosenblum
/// and Ousterhout, "The Design and Implementation of a Log-Structured File System", 1992, §3.5). Of the
/// age, the root: values that were moved are older than the segment that they are in, and less likely to
/// die than its age says. (Counted by `economy`: 3.93 times the bytes without the age, 3.22 with the age
/// itself, 2.99 with its root.) At most `moves_max` bytes are to be taken by copies and what the index says
/// of them.
fn choose(candidates: &[Candidate], wanted: u64, moves_max: u64) -> Vec<u32> {
    let benefit = |candidate: &Candidate| {
        let Candidate { size, live, index, age, .. } = *candidate;
        let root = (u128::from(age + 1) << 20).isqrt();
        u128::from(size.saturating_sub(live)) * root / u128::from(size + live + index)
    };
    // Whatever takes as much as it gives would leave less room each time.
    let worth = |candidate: &&Candidate| {
        (candidate.live + candidate.index) * 100 <= candidate.size * VICTIM_LIVE_PERCENT_MAX
    };
    let mut sorted: Vec<&Candidate> = candidates.iter().filter(worth).collect();
    sorted.sort_by_key(|candidate| {
        // What costs nothing comes first.
        (candidate.live != 0, u128::MAX - benefit(candidate), candidate.segment)
    });
    let (mut gained, mut moved) = (0, 0);
    let mut victims = Vec::new();
    for candidate in sorted {
        let enough = wanted <= gained && candidate.live != 0;
        let after = moved + candidate.taken();
        if enough || moves_max < after {
            continue;
        }
        gained += candidate.size.saturating_sub(candidate.live);
        moved = after;
        victims.push(candidate.segment);
    }
    victims
}

/// Keeps the first `victims`, as far as they take `moves_max` bytes together; one in any case, so that the cycle gains
/// something.
fn shorten(victims: &mut Vec<u32>, candidates: &[Candidate], moves_max: u64) {
    let mut moved = 0;
    let fitting = victims.iter().take_while(|victim| {
        // They are in order of their numbers.
        let index = candidates.partition_point(|candidate| candidate.segment < **victim);
        moved += candidates[index].taken();
        moved <= moves_max
    });
    let count = fitting.count().max(1);
    victims.truncate(count);
}

/// What the planner has to know, read off an engine and its store. What is `spoiled` gives nothing back;
/// `owed` as for `Room::of`.
fn situation(engine: &Engine, store: &Store, spoiled: &BTreeSet<u32>, owed: u64) -> Situation {
    let lost = spoiled.iter().filter_map(|segment| store.live().get(segment));
    let situation = Situation {
        segment_size: engine.segment_size(),
        used: engine.bytes_without(spoiled),
        live: store.live_total().bytes - lost.map(|live| live.bytes).sum::<u64>(),
        stale: 0,
        room: Room::of(engine, store, owed).to_put,
        replay: engine.replay_bytes(),
        changed: store.change_count(),
        changed_bytes: store.change_bytes(),
    };
    let renewed = match situation.is_short() {
        true => allowance(engine, store, owed, &Plan::default()).room,
        false => return situation, // Nobody has to look through all pages.
    };
    // Copies of small values take more than the records that have many of them: that must not hide what is dead elsewhere.
    let excess = |(segment, size)| {
        store.live().get(&segment).map_or(0, |live| live.bytes.saturating_sub(size))
    };
    let unspoiled = engine.segments().filter(|(segment, _)| !spoiled.contains(segment));
    let live = situation.live - unspoiled.map(excess).sum::<u64>();
    Situation { live, stale: store.stale_pages(renewed).gain, ..situation }
}

/// Plans one cycle after the other.
///
/// Large values leave ends of segments empty: three of a megabyte go into four. That looks like garbage, and who
/// copies them gains nothing. So a cycle that has gained nothing is not repeated before there is more.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    /// How much garbage there was when it last became less, or much more, in bytes.
    level: u64,
    /// Cycles without hurry since then.
    futile: u32,
}

impl Planner {
    /// What the next cycle is, if there is reason for one. None of `spoiled` is a victim: they hold what cannot
    /// be copied. `owed` as for `Room::of`.
    pub fn plan(
        &mut self,
        engine: &Engine,
        store: &Store,
        spoiled: &BTreeSet<u32>,
        owed: u64,
    ) -> Option<Plan> {
        let situation = situation(engine, store, spoiled, owed);
        let is_short = situation.is_short();
        let may_exceed = is_short && engine.may_exceed_limit() && !planted(Bug::RoomNotGranted);
        if may_exceed && let Some(plan) = renewal(&situation, store, owed) {
            return Some(plan);
        }
        let mut victims = match situation.wanted(self.learn(&situation)) {
            0 => Vec::new(),
            // What the checkpoint appends again takes as much as it leaves behind: emptying that alone is in vain.
            wanted => victims(engine, store, spoiled, owed, wanted + 2 * owed),
        };
        // Short cycles leave many deltas, and to write a large index anew takes room beyond the limit.
        let may_shorten = store.live_total().has_small_index();
        if may_shorten && 1 < victims.len() {
            let to_move = Room::of(engine, store, owed).to_move;
            let kept = situation.kept_for_bases(store.bucket_bytes_max());
            let beside_bases = kept.map(|kept| to_move.saturating_sub(kept));
            let beside_clients = situation.moves_beside_clients(to_move, engine.room_aside());
            if let Some(moves_max) = beside_bases.into_iter().chain(beside_clients).min() {
                shorten(&mut victims, &candidates(engine, store, spoiled), moves_max);
            }
        }
        if !victims.is_empty() || situation.wants_checkpoint() {
            self.futile = self.futile.saturating_add((!victims.is_empty() && !is_short).into());
            let share = if may_shorten { situation.share() } else { 0 };
            return Some(Plan { victims, is_short, grant: 0, share });
        }
        if !may_exceed {
            return None;
        }
        let checkpoint = checkpoint_size(store, owed, engine.segment_size());
        rescue(&candidates(engine, store, spoiled), checkpoint)
    }

    /// How many cycles have left the garbage as it is. By themselves they make it go up and down by a segment: one is
    /// begun, another is full.
    fn learn(&mut self, situation: &Situation) -> u32 {
        let (garbage, segment) = (situation.garbage(), situation.segment_size);
        if garbage + segment / 2 <= self.level || self.level + 2 * segment <= garbage {
            (self.level, self.futile) = (garbage, 0);
        }
        self.futile
    }
}

/// There is room to be had by writing pages anew, and most of it cannot be had for want of room.
fn renewal(situation: &Situation, store: &Store, owed: u64) -> Option<Plan> {
    let (segment, stale) = (situation.segment_size, store.stale_pages(u64::MAX));
    let is_due = segment <= stale.gain && 2 * situation.stale < stale.gain;
    let size = checkpoint_size(store, owed, segment) + room::taken_by_pages(stale.bytes, segment);
    is_due.then_some(Plan { is_short: true, grant: size, ..Plan::default() })
}

/// Whether a restart would spend so long on what was written since the last checkpoint that another one is worth it,
/// however few keys that has changed, and also in the middle of a cycle.
///
/// Every sixteenth checkpoint may write all of the index anew. So a large index is allowed half its own size: its pages
/// cost an eighth of the log at most, and a restart takes time by the number of keys, not by that of writes. But
/// what is replayed waits in memory: no more than half of the budget.
pub fn is_replay_long(engine: &Engine, store: &Store) -> bool {
    let index_bytes = store.live_total().index_bytes.min(store.memory_bytes_max());
    REPLAY_WEIGHT_MAX.max(index_bytes / 2) < engine.replay_weight()
}

/// The same with what is worth emptying: one segment. `checkpoint` is what the next one takes.
fn rescue(candidates: &[Candidate], checkpoint: u64) -> Option<Plan> {
    let victims = choose(candidates, 1, u64::MAX);
    let victim = candidates.iter().find(|candidate| victims.contains(&candidate.segment))?;
    Some(Plan { grant: checkpoint + victim.taken(), victims, is_short: true, share: 0 })
}

/// What a checkpoint takes that writes the pages anew that cannot be read any more, in bytes.
pub fn repair_size(store: &Store, owed: u64, segment_size: u64) -> u64 {
    let pages = if store.has_spoiled_pages() { store.bucket_bytes_max() } else { 0 };
    checkpoint_size(store, owed, segment_size) + room::taken_by_pages(pages, segment_size)
}

/// How much the checkpoint behind a cycle may write anew, with what room there is now. A segment is left to
/// empty others with: what is written anew gives nothing back before the segments are empty that had it.
pub fn allowance(engine: &Engine, store: &Store, owed: u64, plan: &Plan) -> Allowance {
    let segment = engine.segment_size();
    let room = Room::of(engine, store, owed).to_move;
    let room = room.saturating_sub(ROOM_DELETE_SEGMENTS * segment);
    // As much as deltas take, where there is ample room: else they come faster than bases take their place, and a restart
    // has to hold ever more of them.
    let is_ample = store.live_total().index_bytes <= room / 64;
    let usual = (segment / 2).max(if is_ample { store.change_bytes() } else { 0 });
    let usual = match plan.share {
        _ if !plan.is_short => usual,
        0 => u64::MAX,
        share => usual.max(room.saturating_sub(share) / 2),
    };
    Allowance { room: room::fitting_pages(room, segment), usual, is_short: plan.is_short }
}

/// The victims to empty now, so that there are `wanted` bytes of room more; none of `spoiled`. `owed` as for
/// `Room::of`.
pub fn victims(
    engine: &Engine,
    store: &Store,
    spoiled: &BTreeSet<u32>,
    owed: u64,
    wanted: u64,
) -> Vec<u32> {
    let reserve = ROOM_MOVE_SEGMENTS * engine.segment_size();
    let room = Room::of(engine, store, owed).to_move;
    choose(&candidates(engine, store, spoiled), wanted, room.saturating_sub(reserve))
}

fn candidates(engine: &Engine, store: &Store, spoiled: &BTreeSet<u32>) -> Vec<Candidate> {
    let current = [engine.log_segment(), engine.aside_segment()];
    let newest = engine.segments().last().map_or(0, |(segment, _)| segment);
    engine
        .segments()
        .filter(|(segment, _)| !current.contains(segment))
        .filter(|(segment, _)| *segment < engine.log_segment() || engine.is_aside(*segment))
        .filter(|(segment, _)| !spoiled.contains(segment))
        .map(|(segment, size)| {
            let live = store.live().get(&segment).copied().unwrap_or_default();
            let age = u64::from(newest - segment);
            Candidate { segment, size, live: live.bytes, index: room::index_of(live), age }
        })
        .collect()
}

/// Copies aside what the index still refers to of a record that lies at `location`, and lets the index
/// refer to the copy. Doing it again does nothing. Returns the bytes copied.
///
/// `slots` are those of the record's stream.
///
/// # Errors
/// `Busy`, `Full`, `Failed`: what was not copied is where it was.
pub fn relocate(
    engine: &mut Engine,
    store: &mut Store,
    record: &Record<'_>,
    location: Location,
    slots: &Range<u16>,
    slot_of: fn(&[u8]) -> u16,
) -> Result<u64, EngineError> {
    match record.kind {
        RecordKind::State => return Ok(0), // What it says, a checkpoint says anew.
        RecordKind::Page => {
            if !store.has_page(slots, location) {
                return Ok(0);
            }
            let (_, to) = engine.append_aside(record)?;
            assert!(store.move_page(slots, location, to), "found just now");
            return Ok(u64::from(to.size));
        }
        RecordKind::Entry | RecordKind::Item | RecordKind::Moved => (),
    }
    let Ok(batch) = Batch::decode(record.payload) else { return Ok(0) };
    let mut bytes = 0;
    for (index, operation) in (0..).zip(batch.operations()) {
        let Operation::Put { key, value, .. } = operation else { continue };
        let (slot, from) = (slot_of(key), (location, index));
        if !slots.contains(&slot) || !store.refers_to(slot, key, from) {
            continue;
        }
        store.unshelve(slot, key, value.len(), record.position, from);
        bytes += copy_aside(engine, store, record.stream, slot, (key, value), from)?;
    }
    Ok(bytes)
}

/// Writes the value of a key aside, and lets the index refer to that place in place of `from`. Returns the
/// bytes copied.
///
/// # Errors
/// `Busy`, `Full`, `Failed`: nothing has changed.
///
/// # Panics
/// The key's place is not `from`, or it is shelved.
pub fn copy_aside(
    engine: &mut Engine,
    store: &mut Store,
    stream: u32,
    slot: u16,
    (key, value): (&[u8], &[u8]),
    from: (Location, u32),
) -> Result<u64, EngineError> {
    let found = store.peek(slot, key).expect("it has a home");
    let mut copy = BatchBuilder::new(&[]);
    copy.put(key, value, found.expires_at_ms);
    let payload = copy.finish();
    let moved = Record {
        kind: RecordKind::Moved,
        stream,
        position: found.version,
        stamp: [0, 0],
        commit: 0,
        payload: &payload,
    };
    let (_, to) = engine.append_aside(&moved)?;
    // With the bug, all values of a record are taken to be where its first one went.
    let to_index = if planted(Bug::CompactionDropsLive) { from.1 } else { 0 };
    assert!(store.move_home(slot, key, from, (to, to_index)), "found just now");
    Ok(u64::from(to.size))
}
