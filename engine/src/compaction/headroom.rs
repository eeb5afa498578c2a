//! Divides the log's free space among its writers, in priority order.
//!
//! ```text
//! free space
//! ├─ next checkpoint   pages of changed keys, unapplied entries
//! ├─ compaction        the rest, down to `HEADROOM_MOVE_SEGMENTS`
//! ├─ deletes           the rest, down to `HEADROOM_DELETE_SEGMENTS`
//! └─ puts              down to `HEADROOM_PUT_SEGMENTS`, without space granted beyond the limit and
//!                      space for the pages of deleted keys, of one segment of values and of the
//!                      largest bucket; plus the `WriteReserve` from the start of the last cycle
//! ```
//!
//! Invariant: if every writer stays within its part, the next compaction cycle has enough space to
//! finish. Otherwise the log may stay full permanently.

use super::{HEADROOM_DELETE_SEGMENTS, Plan};
use crate::Engine;
use crate::store::{Live, StoreSet};

/// About one key in this many must be deleted before a full log can reclaim space. Each deletion
/// adds a tombstone to the index pages.
const DELETED_PARTS: u64 = 6;
/// Maximum size of an index page record, in bytes.
const PAGE_RECORD_SIZE_MAX: u64 = 37_000;

/// Bytes that each kind of writer can append, or `u64::MAX` if no limit is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Headroom {
    /// For compaction and deletes: the free space minus the size of the next checkpoint.
    pub to_move: u64,
    /// For puts.
    pub to_put: u64,
}

impl Headroom {
    /// Computes the headroom. `reserved` is the number of bytes that the next checkpoint appends in
    /// addition to index pages.
    pub fn of(engine: &Engine, store: &dyn StoreSet, reserved: u64) -> Headroom {
        let headroom = engine.free_space();
        if headroom == u64::MAX {
            return Headroom { to_move: headroom, to_put: headroom };
        }
        let segment = engine.segment_size();
        // One pass, because this runs for every write.
        let mut live = Live::default();
        let mut change_bytes = 0;
        let mut bucket_bytes_max = 0;
        store.for_each_store(&mut |store| {
            live.add(store.live_total());
            change_bytes += store.change_bytes();
            bucket_bytes_max = store.bucket_bytes_max().max(bucket_bytes_max);
        });
        let to_move = headroom.saturating_sub(checkpoint_size_for(change_bytes, reserved, segment));
        // Space granted beyond the limit is only for compaction.
        let kept = engine.granted_space()
            + taken_by_pages(index_of_a_segment(live, segment), segment)
            + taken_by_pages(bucket_bytes_max, segment)
            // A segment is worth compacting only after a good part of its keys is deleted.
            + index_of(live) / DELETED_PARTS;
        Headroom { to_move, to_put: to_move.saturating_sub(kept) }
    }
}

/// The remainder of a plan's `share`. Clients may use it even if copies take the headroom below
/// `HEADROOM_PUT_SEGMENTS`, because the log ends up as if the clients had written first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteReserve {
    /// The reserve is used up when the main stream has written this many bytes in total.
    end: u64,
}

impl WriteReserve {
    /// Returns the reserve for a cycle that starts now.
    pub fn of(engine: &Engine, store: &dyn StoreSet, plan: &Plan) -> WriteReserve {
        // Each put also needs its index entry twice: in the next checkpoint, and in the headroom
        // withheld from puts.
        let segment = engine.segment_size();
        let taken = segment + 2 * index_of_a_segment(store.live_total(), segment);
        WriteReserve { end: engine.status().chunk_bytes + plan.share * segment / taken }
    }

    /// Returns whether some of the reserve remains and the headroom within the limit is still
    /// enough for deletes. See `Headroom::of` for `reserved`.
    pub fn is_left(self, engine: &Engine, headroom: Headroom, reserved: u64) -> bool {
        engine.status().chunk_bytes + 2 * reserved < self.end
            && HEADROOM_DELETE_SEGMENTS * engine.segment_size() + engine.granted_space()
                <= headroom.to_move
    }
}

/// Returns an upper bound on the size of the next checkpoint, in bytes. See `Headroom::of` for
/// `reserved`.
pub fn checkpoint_size(store: &dyn StoreSet, reserved: u64, segment_size: u64) -> u64 {
    checkpoint_size_for(store.change_bytes(), reserved, segment_size)
}

fn checkpoint_size_for(change_bytes: u64, reserved: u64, segment_size: u64) -> u64 {
    // An entry that does not fit into a segment starts the next one, so any two consecutive
    // segments are more than half full on average.
    2 * reserved + taken_by_pages(change_bytes, segment_size)
}

/// Returns the size of the index entries for `live`, in bytes. It is capped by the live bytes,
/// because keys that compress in their records also compress in pages.
pub(super) fn index_of(live: Live) -> u64 {
    live.index_bytes.min(live.bytes)
}

/// Returns the size of the index entries for one segment of values, in bytes. For small values it
/// approaches the segment size.
fn index_of_a_segment(live: Live, segment_size: u64) -> u64 {
    let index = u128::from(segment_size) * u128::from(index_of(live));
    (index / u128::from(live.bytes.max(1))) as u64
}

/// Returns an upper bound on the log space that `bytes` of index pages take, including unused
/// segment ends and chunk overhead.
pub(super) fn taken_by_pages(bytes: u64, segment_size: u64) -> u64 {
    let used = segment_size.saturating_sub(PAGE_RECORD_SIZE_MAX).max(segment_size / 2);
    (u128::from(bytes + bytes / 8) * u128::from(segment_size) / u128::from(used)) as u64
}

/// The inverse of `taken_by_pages`: returns the bytes of index pages that are certain to fit.
pub(super) fn fitting_pages(headroom: u64, segment_size: u64) -> u64 {
    (u128::from(headroom) * u128::from(segment_size)
        / u128::from(taken_by_pages(segment_size, segment_size))) as u64
}
