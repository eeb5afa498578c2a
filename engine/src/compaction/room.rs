//! How the room of a log is shared out.
//!
//! ```text
//! what can still be appended
//! ├─ the next checkpoint   pages of what has changed, entries that are not applied yet
//! ├─ compaction            all of the rest, down to `ROOM_MOVE_SEGMENTS`
//! ├─ deletes               the same, down to `ROOM_DELETE_SEGMENTS`
//! └─ puts                  down to `ROOM_PUT_SEGMENTS`, and not what is granted beyond the limit, nor room for
//!                          pages: of deleted keys, of a segment of values, of the index's largest bucket;
//!                          and what was theirs when the last cycle began (`Share`)
//! ```
//!
//! Invariant: whoever keeps to their part leaves the next cycle of compaction enough to end. A log that
//! breaks it may be full for good.

use super::{Plan, ROOM_DELETE_SEGMENTS};
use crate::Engine;
use crate::store::{Live, Store};

/// Until a full log has something to gain, one key in about so many has to be deleted; each leaves a word in
/// the pages.
const DELETED_PARTS: u64 = 6;
/// A page in the log, in bytes, at most.
const PAGE_RECORD_SIZE_MAX: u64 = 37_000;

/// Bytes that can be appended, by who asks; `u64::MAX` if nothing is known to limit them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// By compaction, and by whoever deletes something: all but what the next checkpoint takes.
    pub to_move: u64,
    /// By whoever puts something.
    pub to_put: u64,
}

impl Room {
    /// `owed`: what the next checkpoint appends beside pages, in bytes.
    pub fn of(engine: &Engine, store: &Store, owed: u64) -> Room {
        let room = engine.room();
        if room == u64::MAX {
            return Room { to_move: room, to_put: room };
        }
        let segment = engine.segment_size();
        let to_move = room.saturating_sub(checkpoint_size(store, owed, segment));
        let live = store.live_total();
        // What is granted beyond the limit is for giving space back.
        let kept = engine.room_granted()
            + taken_by_pages(index_of_a_segment(live, segment), segment)
            + taken_by_pages(store.bucket_bytes_max(), segment)
            // Of each segment a good part must be deleted before it is worth emptying.
            + index_of(live) / DELETED_PARTS;
        Room { to_move, to_put: to_move.saturating_sub(kept) }
    }
}

/// What is left of a plan's `share`. It stays the clients' though moves take the room below
/// `ROOM_PUT_SEGMENTS`: the log is left as if they had come first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Share {
    /// It is used up when the log's own lane has been written so far, in bytes.
    end: u64,
}

impl Share {
    /// For a cycle that begins now.
    pub fn of(engine: &Engine, store: &Store, plan: &Plan) -> Share {
        // What is put takes room twice more for its name: in the next checkpoint, and in what is kept from puts.
        let segment = engine.segment_size();
        let taken = segment + 2 * index_of_a_segment(store.live_total(), segment);
        Share { end: engine.status().chunk_bytes + plan.share * segment / taken }
    }

    /// Whether some of it is left, and as much room within the limit as deletes need; `owed` as for `Room::of`.
    pub fn is_left(self, engine: &Engine, room: Room, owed: u64) -> bool {
        engine.status().chunk_bytes + 2 * owed < self.end
            && ROOM_DELETE_SEGMENTS * engine.segment_size() + engine.room_granted() <= room.to_move
    }
}

/// What the next checkpoint takes, in bytes, at most; `owed` as for `Room::of`.
pub fn checkpoint_size(store: &Store, owed: u64, segment_size: u64) -> u64 {
    // An entry that does not fit into a segment begins the next: two that follow each other are more than
    // half full.
    2 * owed + taken_by_pages(store.change_bytes(), segment_size)
}

/// What pages say of so much, in bytes. Keys that are compressed with their values are compressed there, too.
pub(super) fn index_of(live: Live) -> u64 {
    live.index_bytes.min(live.bytes)
}

/// What pages say of a segment full of values, in bytes: of small ones, nearly as much as they are.
fn index_of_a_segment(live: Live, segment_size: u64) -> u64 {
    let index = u128::from(segment_size) * u128::from(index_of(live));
    (index / u128::from(live.bytes.max(1))) as u64
}

/// What pages with so many bytes take of the log at most, in bytes: the end of a segment into which one did
/// not fit, and what chunks add.
pub(super) fn taken_by_pages(bytes: u64, segment_size: u64) -> u64 {
    let used = segment_size.saturating_sub(PAGE_RECORD_SIZE_MAX).max(segment_size / 2);
    (u128::from(bytes + bytes / 8) * u128::from(segment_size) / u128::from(used)) as u64
}

/// The reverse: so many bytes of pages fit in any case.
pub(super) fn fitting_pages(room: u64, segment_size: u64) -> u64 {
    (u128::from(room) * u128::from(segment_size)
        / u128::from(taken_by_pages(segment_size, segment_size))) as u64
}
