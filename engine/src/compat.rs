//! Deprecated names of public items. Each one forwards to its replacement, so that code written
//! against an earlier release still compiles.

use std::ops::Range;

use crate::bugs::Bug;
use crate::disk::memory::MemoryDisk;
use crate::flash::{Flash, KeyFilter, KeyHash};
use crate::keys::Encryption;
use crate::scrub::{Pass, SegmentCheck};
use crate::store::{EvictionListener, Found, Hint, Rank, Spilled, Store};
use crate::{Engine, EngineError, Location, Piece, Record};

pub(crate) mod root {
    use crate::{ApproximateLocation, StoredPayload};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `StoredPayload`")]
    pub type Folded = StoredPayload;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ApproximateLocation`")]
    pub type Vicinity = ApproximateLocation;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `buggify`")]
    pub mod whims {
        use crate::buggify::{BuggifyPoint, enable, was_triggered};

        #[deprecated(note = "renamed to `BuggifyPoint`")]
        pub type Whim = BuggifyPoint;

        #[deprecated(note = "renamed to `enable`")]
        pub fn have(point: BuggifyPoint) {
            enable(point)
        }

        #[deprecated(note = "renamed to `was_triggered`")]
        pub fn was_felt(point: BuggifyPoint) -> bool {
            was_triggered(point)
        }
    }
}

pub(crate) mod compaction {
    use crate::compaction::{
        HEADROOM_DELETE_SEGMENTS, HEADROOM_LOW_SEGMENTS, HEADROOM_MOVE_SEGMENTS,
        HEADROOM_PUT_SEGMENTS, Headroom, WriteReserve, copy_to_cold,
    };
    use crate::store::Store;
    use crate::{Engine, EngineError, Location};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Headroom`")]
    pub type Room = Headroom;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `WriteReserve`")]
    pub type Share = WriteReserve;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEADROOM_LOW_SEGMENTS`")]
    pub const ROOM_LOW_SEGMENTS: u64 = HEADROOM_LOW_SEGMENTS;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEADROOM_PUT_SEGMENTS`")]
    pub const ROOM_PUT_SEGMENTS: u64 = HEADROOM_PUT_SEGMENTS;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEADROOM_DELETE_SEGMENTS`")]
    pub const ROOM_DELETE_SEGMENTS: u64 = HEADROOM_DELETE_SEGMENTS;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEADROOM_MOVE_SEGMENTS`")]
    pub const ROOM_MOVE_SEGMENTS: u64 = HEADROOM_MOVE_SEGMENTS;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `copy_to_cold`")]
    pub fn copy_aside(
        engine: &mut Engine,
        store: &mut Store,
        stream: u32,
        slot: u16,
        entry: (&[u8], &[u8]),
        from: (Location, u32),
    ) -> Result<u64, EngineError> {
        copy_to_cold(engine, store, stream, slot, entry, from)
    }
}

pub(crate) mod flash {
    use crate::flash::KeyFilter;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `KeyFilter`")]
    pub type Crowd = KeyFilter;
}

#[cfg(feature = "planted-bugs")]
pub(crate) mod keys {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `NONCE_OBSERVER`")]
    pub use crate::keys::NONCE_OBSERVER as WITNESS;
}

pub(crate) mod limits {
    use crate::limits::{COLD_GROUP_SIZE_MAX, COLD_PENDING_SIZE_MAX};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `COLD_GROUP_SIZE_MAX`")]
    pub const ASIDE_GROUP_SIZE_MAX: usize = COLD_GROUP_SIZE_MAX;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `COLD_PENDING_SIZE_MAX`")]
    pub const ASIDE_PENDING_SIZE_MAX: usize = COLD_PENDING_SIZE_MAX;
}

pub(crate) mod scrub {
    use crate::scrub::SegmentCheck;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SegmentCheck`")]
    pub type Look = SegmentCheck;
}

pub(crate) mod store {
    use crate::store::{EvictionListener, Spilled, UnspilledKey};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `UnspilledKey`")]
    pub type Named<'a> = UnspilledKey<'a>;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `EvictionListener`")]
    pub type Overflow = EvictionListener;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Spilled`")]
    pub type Shelved = Spilled;
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "these constants stand in for enum variants")]
impl Bug {
    #[deprecated(note = "renamed to `DiskFullNeverCleared`")]
    pub const FullForGood: Bug = Bug::DiskFullNeverCleared;
    #[deprecated(note = "renamed to `SpaceNotGranted`")]
    pub const RoomNotGranted: Bug = Bug::SpaceNotGranted;
    #[deprecated(note = "renamed to `TombstoneNotWritten`")]
    pub const DeathNotNoted: Bug = Bug::TombstoneNotWritten;
    #[deprecated(note = "renamed to `StaleTierReused`")]
    pub const StaleRingTaken: Bug = Bug::StaleTierReused;
    #[deprecated(note = "renamed to `FingerprintTakenForKey`")]
    pub const MarkTakenForKey: Bug = Bug::FingerprintTakenForKey;
    #[deprecated(note = "renamed to `EvictedStaysIndexed`")]
    pub const EvictedStaysKnown: Bug = Bug::EvictedStaysIndexed;
    #[deprecated(note = "renamed to `OrderedIndexMissesSplit`")]
    pub const OrderMissesSplit: Bug = Bug::OrderedIndexMissesSplit;
    #[deprecated(note = "renamed to `HighWaterMarkNotAwaited`")]
    pub const ReachNotAwaited: Bug = Bug::HighWaterMarkNotAwaited;
    #[deprecated(note = "renamed to `ChangedKeySpilled`")]
    pub const ChangedKeyShelved: Bug = Bug::ChangedKeySpilled;
    #[deprecated(note = "renamed to `StaleKeyReloaded`")]
    pub const StaleNameUnshelved: Bug = Bug::StaleKeyReloaded;
}

#[doc(hidden)]
impl Encryption {
    #[deprecated(note = "renamed to `for_purpose`")]
    pub fn apart(&self, purpose: &str) -> Encryption {
        self.for_purpose(purpose)
    }
}

#[doc(hidden)]
impl Engine {
    #[deprecated(note = "renamed to `append_cold`")]
    pub fn append_aside(&mut self, record: &Record<'_>) -> Result<(u64, Location), EngineError> {
        self.append_cold(record)
    }

    #[deprecated(note = "renamed to `cold_durable`")]
    pub fn aside_durable(&self) -> u64 {
        self.cold_durable()
    }

    #[deprecated(note = "renamed to `cold_appended`")]
    pub fn aside_appended(&self) -> u64 {
        self.cold_appended()
    }

    #[deprecated(note = "renamed to `cold_segment`")]
    pub fn aside_segment(&self) -> u32 {
        self.cold_segment()
    }

    #[deprecated(note = "renamed to `is_cold`")]
    pub fn is_aside(&self, segment: u32) -> bool {
        self.is_cold(segment)
    }

    #[deprecated(note = "renamed to `is_cold_stream_busy`")]
    pub fn is_busy_aside(&self) -> bool {
        self.is_cold_stream_busy()
    }

    #[deprecated(note = "renamed to `free_space`")]
    pub fn room(&self) -> u64 {
        self.free_space()
    }

    #[deprecated(note = "renamed to `cold_free_space`")]
    pub fn room_aside(&self) -> u64 {
        self.cold_free_space()
    }

    #[deprecated(note = "renamed to `device_lacks_space_for`")]
    pub fn device_lacks_room_for(&self, sizes: impl Iterator<Item = u32>) -> bool {
        self.device_lacks_space_for(sizes)
    }

    #[deprecated(note = "renamed to `grant_space`")]
    pub fn grant_room(&mut self, owed: u64) {
        self.grant_space(owed)
    }

    #[deprecated(note = "renamed to `granted_space`")]
    pub fn room_granted(&self) -> u64 {
        self.granted_space()
    }

    #[deprecated(note = "renamed to `exclude_from_replay`")]
    pub fn pass_by(&mut self, segment: u32) {
        self.exclude_from_replay(segment)
    }

    #[deprecated(note = "renamed to `release_unneeded`")]
    pub fn give_up_unneeded(&mut self, needed: impl Fn(u32) -> bool) {
        self.release_unneeded(needed)
    }

    #[deprecated(note = "renamed to `retired_count`")]
    pub fn leaving_count(&self) -> usize {
        self.retired_count()
    }
}

#[doc(hidden)]
impl Flash {
    #[deprecated(note = "renamed to `invalidate`")]
    pub fn forget<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) -> Option<u64> {
        self.invalidate(keys)
    }

    #[deprecated(note = "renamed to `invalidate_hashed`")]
    pub fn forget_hashed(&mut self, keys: impl Iterator<Item = KeyHash>) -> Option<u64> {
        self.invalidate_hashed(keys)
    }

    #[deprecated(note = "renamed to `invalidate_matching`")]
    pub fn forget_crowd(&mut self, part: u16, crowd: &KeyFilter) {
        self.invalidate_matching(part, crowd)
    }

    #[deprecated(note = "renamed to `is_invalidated`")]
    pub fn is_noted(&self, number: u64) -> bool {
        self.is_invalidated(number)
    }
}

#[doc(hidden)]
impl MemoryDisk {
    #[deprecated(note = "renamed to `has_lost_power`")]
    pub fn is_dark(&self) -> bool {
        self.has_lost_power()
    }

    #[deprecated(note = "renamed to `limit_space`")]
    pub fn limit_room(&self, bytes: Option<u64>) {
        self.limit_space(bytes)
    }
}

#[doc(hidden)]
impl Pass {
    #[deprecated(note = "renamed to `finish_segment`")]
    pub fn took(&mut self, engine: &Engine, look: &SegmentCheck) -> bool {
        self.finish_segment(engine, look)
    }

    #[deprecated(note = "renamed to `is_tail_missing`")]
    pub fn is_short(&self, engine: &Engine) -> bool {
        self.is_tail_missing(engine)
    }
}

#[doc(hidden)]
impl SegmentCheck {
    #[deprecated(note = "renamed to `add_piece`")]
    pub fn take(
        &mut self,
        piece: &Piece,
        store: &Store,
        slots_of: impl Fn(u32) -> Range<u16>,
        slot_of: fn(&[u8]) -> u16,
    ) {
        self.add_piece(piece, store, slots_of, slot_of)
    }

    #[deprecated(note = "renamed to `breaks_replay`")]
    pub fn is_broken(&self, engine: &Engine) -> bool {
        self.breaks_replay(engine)
    }

    #[deprecated(note = "renamed to `has_missing_records`")]
    pub fn is_short(&self, store: &Store) -> bool {
        self.has_missing_records(store)
    }
}

#[doc(hidden)]
impl Store {
    #[deprecated(note = "renamed to `peek_unspilled`")]
    pub fn peek_named(&self, slot: u16, key: &[u8]) -> Option<Found<'_>> {
        self.peek_unspilled(slot, key)
    }

    #[deprecated(note = "renamed to `value_pointer`")]
    pub fn home(&self, slot: u16, key: &[u8]) -> Option<(Location, u32)> {
        self.value_pointer(slot, key)
    }

    #[deprecated(note = "renamed to `move_value_pointer`")]
    pub fn move_home(
        &mut self,
        slot: u16,
        key: &[u8],
        from: (Location, u32),
        to: (Location, u32),
    ) -> bool {
        self.move_value_pointer(slot, key, from, to)
    }

    #[deprecated(note = "renamed to `put_pointer`")]
    pub fn put_away(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: u32,
        version: u64,
        expires_at_ms: u64,
        home: (Location, u32),
    ) {
        self.put_pointer(slot, key, value_size, version, expires_at_ms, home)
    }

    #[deprecated(note = "renamed to `enable_ordered_index`")]
    pub fn keep_order(&mut self) {
        self.enable_ordered_index()
    }

    #[deprecated(note = "renamed to `ordered_index_bytes`")]
    pub fn order_bytes(&self) -> u64 {
        self.ordered_index_bytes()
    }

    #[deprecated(note = "renamed to `set_eviction_listener`")]
    pub fn set_overflow(&mut self, overflow: EvictionListener) {
        self.set_eviction_listener(overflow)
    }

    #[deprecated(note = "renamed to `removal_counter`")]
    pub fn vanished(&self, slot: u16) -> u64 {
        self.removal_counter(slot)
    }

    #[deprecated(note = "renamed to `prefetch`")]
    pub fn warm(&self, hints: impl Iterator<Item = Hint>) {
        self.prefetch(hints)
    }

    #[deprecated(note = "renamed to `wants_spill`")]
    pub fn wants_shelving(&self) -> bool {
        self.wants_spill()
    }

    #[deprecated(note = "renamed to `spill`")]
    pub fn shelve(&mut self, count_max: usize, is_held: impl Fn(u16) -> bool) -> usize {
        self.spill(count_max, is_held)
    }

    #[deprecated(note = "renamed to `reload`")]
    pub fn unshelve(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: usize,
        version: u64,
        home: (Location, u32),
    ) -> bool {
        self.reload(slot, key, value_size, version, home)
    }

    #[deprecated(note = "renamed to `reload_page`")]
    pub fn unshelve_page(&mut self, page: &[u8]) -> Option<()> {
        self.reload_page(page)
    }

    #[deprecated(note = "renamed to `key_only_len`")]
    pub fn names_len(&self) -> usize {
        self.key_only_len()
    }

    #[deprecated(note = "renamed to `spilled_len`")]
    pub fn shelved_len(&self) -> usize {
        self.spilled_len()
    }

    #[deprecated(note = "renamed to `spill_groups_left`")]
    pub fn shelves_left(&self) -> usize {
        self.spill_groups_left()
    }

    #[deprecated(note = "renamed to `may_be_spilled`")]
    pub fn may_be_shelved(&self, slot: u16, key: &[u8]) -> bool {
        self.may_be_spilled(slot, key)
    }

    #[deprecated(note = "renamed to `spilled_at`")]
    pub fn shelved_at(&self, slot: u16, rank: Rank) -> impl Iterator<Item = Spilled> {
        self.spilled_at(slot, rank)
    }

    #[deprecated(note = "renamed to `spilled_in_bucket`")]
    pub fn shelved_around(&self, slot: u16) -> usize {
        self.spilled_in_bucket(slot)
    }

    #[deprecated(note = "renamed to `bucket_slots`")]
    pub fn slots_around(&self, slot: u16) -> Range<u16> {
        self.bucket_slots(slot)
    }

    #[deprecated(note = "renamed to `bucket_pages`")]
    pub fn pages_around(&self, slot: u16) -> Vec<Location> {
        self.bucket_pages(slot)
    }

    #[deprecated(note = "renamed to `base_needing_reload`")]
    pub fn nameless_base(&self, slots: &Range<u16>) -> Option<u16> {
        self.base_needing_reload(slots)
    }

    #[deprecated(note = "renamed to `has_expiries_between`")]
    pub fn has_ends_between(&self, slots: &Range<u16>, then_ms: u64, now_ms: u64) -> bool {
        self.has_expiries_between(slots, then_ms, now_ms)
    }

    #[deprecated(note = "renamed to `has_corrupt_pages`")]
    pub fn has_spoiled_pages(&self) -> bool {
        self.has_corrupt_pages()
    }

    #[deprecated(note = "renamed to `draft_pages`")]
    pub fn drafted(&self) -> &[Location] {
        self.draft_pages()
    }
}
