//! The disk tier of the cache: keeps evicted values in FIFO-ordered segments on SSD, with one index
//! word in memory per key.
//!
//! ```text
//! admit ──────► write buffer ─► segment … segment    the oldest is evicted; read items may stay
//! read ◄─────── from memory until written, then one device read per hit
//! invalidate ─► tombstones ─► write ─► Event::Noted  no restart returns the value after this
//! ```
//!
//! The memory tier must invalidate a key here *before* any client can see a newer value. The tier
//! holds only expendable copies, so a disk failure is never an error: the tier disables itself and
//! logs one message.
//!
//! **Invariant: an invalidated value never reappears.** A key leaves the index only once its
//! tombstone is written. Tombstones are not flushed, because that would make each cache deletion
//! wait for the device, so they survive a process crash but not a reboot. The next process may
//! therefore reuse the tier only in the same boot or after a clean stop. Each process first marks
//! the tier invalid (see `superblock`), so a tier that missed changes is never reused.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use self::evict::Eviction;
pub use self::key_index::KeyFilter;
use self::key_index::{
    Fingerprint, ItemLocation, KeyIndex, PAGE_COUNT_MAX, RUN_COUNT, SEGMENT_COUNT_MAX,
};
pub use self::listing::StoredKey;
pub use self::open::{Taken, discard};
pub use self::position::Position;
use self::rate::Rate;
use self::reads::Reads;
use self::segment::{Filling, WriterInfo};
pub use self::status::Status;
use self::stream::{ITEM_OVERHEAD_MAX, Item};
use self::superblock::Superblock;
use self::tombstones::{Tombstone, TombstoneWriter};
use self::work::{Busy, Purpose};
use crate::ValueType;
use crate::bugs::{Bug, planted};
use crate::disk::{BLOCK_SIZE, Disk, Ticket};
use crate::error::EngineError;
use crate::index;
use crate::keys::{DataKey, Encryption};
use crate::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use crate::log::disk_io::DiskIo;
use crate::store::policy::ghost::Ghost;

mod evict;
mod footers;
mod key_index;
mod listing;
mod load;
mod open;
mod page;
mod position;
mod rate;
mod reads;
mod room;
mod segment;
mod status;
mod stream;
mod superblock;
#[cfg(test)]
mod tests;
mod tombstones;
mod work;

/// A segment's tombstone file is one part in this many of the segment size.
const TOMBSTONE_PARTS: u64 = 16;
/// With fewer segments, none could be filled while the oldest is evicted.
const SEGMENT_COUNT_MIN: u64 = 3;
/// An item takes at most one part in this many of a segment.
const ITEM_PARTS_MIN: u64 = 4;
/// Maximum number of unwritten pages. Beyond that, new values are refused.
const WAITING_PAGES_MAX: usize = 1024;

/// Minimum number of refused keys to remember.
const REFUSED_COUNT_MIN: usize = 32_768;

/// Number of index parts; see `Flash::invalidate_matching`.
pub const PART_COUNT: u16 = RUN_COUNT as u16;

/// Configuration of the disk tier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Maximum disk usage in bytes. It must allow at least three segments.
    pub size_max: u64,
    /// Segment size in bytes: a multiple of 4096 from 16 KiB to 64 MiB.
    pub segment_size: u64,
    /// Maximum write rate in bytes per second, or 0 for no limit.
    pub write_rate_max: u64,
    /// The ID to use if a new tier is created. It must differ each time.
    pub ring: u64,
    /// The ID of the machine's current boot.
    pub boot: [u8; 16],
    /// Encrypts the stored data. The seed must not be used for another directory.
    pub encryption: Option<Encryption>,
    /// Mask applied to key hashes. All ones, except in tests that force fingerprint collisions.
    pub hash_mask: u64,
}

impl Options {
    /// Returns the size of a segment's tombstone file, in bytes.
    fn tombstone_file_size(&self) -> u64 {
        (self.segment_size / TOMBSTONE_PARTS).next_multiple_of(BLOCK_SIZE as u64)
    }

    fn segment_count_max(&self) -> u64 {
        (self.size_max / (self.segment_size + self.tombstone_file_size())).min(SEGMENT_COUNT_MAX)
    }

    fn check(&self) -> Result<(), EngineError> {
        let invalid = |what, value, rule| Err(EngineError::Option { what, value, rule });
        let pages = self.segment_size / BLOCK_SIZE as u64;
        if !self.segment_size.is_multiple_of(BLOCK_SIZE as u64)
            || !(4..=PAGE_COUNT_MAX).contains(&pages)
        {
            return invalid(
                "segment_size",
                self.segment_size,
                "a multiple of 4096 from 16 KiB to 64 MiB",
            );
        }
        if self.segment_count_max() < SEGMENT_COUNT_MIN {
            return invalid(
                "size_max",
                self.size_max,
                "enough for three segments and their tombstone files",
            );
        }
        Ok(())
    }
}

/// A 64-bit hash that stands in for a key where the key itself would take too much memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64);

impl KeyHash {
    /// Hashes a key. The result is the same in every process.
    pub fn of(key: &[u8]) -> KeyHash {
        KeyHash(index::hash(key))
    }
}

/// A value that is being evicted from memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// Expiry time in Unix milliseconds, or 0 for none.
    pub expires_at_ms: u64,
    /// The key was read while it was in memory.
    pub was_read: bool,
}

/// A value read from the disk tier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The value.
    pub value: Bytes,
    /// Expiry time in Unix milliseconds, or 0 for none. The caller checks whether it has passed.
    pub expires_at_ms: u64,
}

/// Identifies a read until its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadTicket(u64);

/// An event reported by `Flash::poll`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A read has completed.
    Read {
        /// The ticket returned by `read`.
        ticket: ReadTicket,
        /// The value, or `None` for a miss.
        found: Option<Found>,
    },
    /// All tombstones up to this number, as returned by `invalidate` and `clear`, are written.
    Noted(u64),
}

/// The validity of the tier on disk, as far as this process knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The superblock says invalid, so invalidations need not wait for tombstones.
    NotYetValid,
    /// The superblock allows the next process to reuse the tier, or is about to.
    Valid,
    /// A write failed. Invalidations wait until the superblock says invalid.
    Failing,
    /// The tier is empty and disabled.
    Off,
}

/// The state of one segment file and its tombstone file.
#[derive(Clone, Default)]
struct SegmentState {
    /// The generation of the segment's content, or 0 if it is empty.
    generation: u32,
    /// The page after the last item, once the segment is full.
    end: u32,
    /// Number of indexed keys in the segment.
    keys: u32,
    /// The data key of its pages, if the tier is encrypted.
    key: Option<Rc<DataKey>>,
}

/// The disk tier. It is single-threaded: the same thread makes requests and calls `poll`.
pub struct Flash {
    disk_io: DiskIo,
    options: Options,
    superblock: Superblock,
    writer: WriterInfo,
    tombstone_key: Option<DataKey>,
    state: State,
    key_index: KeyIndex,
    /// The keys of `key_index` that the memory tier has too.
    in_memory: BTreeSet<Fingerprint>,
    segment_states: BTreeMap<u16, SegmentState>,
    /// Segments that can be reused.
    free: VecDeque<u16>,
    /// The most recently started generation.
    newest: u32,
    /// Segments that are not completely written. The last one accepts new items.
    filling: VecDeque<Filling>,
    tombstones: TombstoneWriter,
    reads: Reads,
    eviction: Option<Eviction>,
    rate: Rate,
    /// Keys recently refused as unread, which are admitted if they are offered again.
    refused: Ghost,
    /// The next segment can be filled without evicting a key; see `room`.
    has_room: bool,
    /// Nesting depth of `pause`. Nothing is admitted while it is non-zero.
    pauses: u32,
    is_closing: bool,
    /// A step has made progress that may unblock another.
    made_progress: bool,
    purposes: BTreeMap<Ticket, Purpose>,
    busy: Busy,
    /// The time in microseconds before which a failed segment creation or superblock invalidation
    /// is not retried.
    full_until_us: Option<u64>,
    now_us: u64,
    events: Vec<Event>,
    waker: Option<Waker>,
    status: Status,
}

impl Flash {
    /// Acquires the tier left by the previous process, if it is valid, and marks it invalid for any
    /// later process. No cached value may change until this returns. `Taken::load` completes the
    /// startup.
    ///
    /// # Errors
    /// `Option`, or `Disk` if the superblock can be neither invalidated nor removed. In that case,
    /// remove the directory.
    pub async fn take(disk: Box<dyn Disk>, options: Options) -> Result<Taken, EngineError> {
        open::take(disk, options).await
    }

    /// Returns the position of the key's value, if the tier may hold it. A changed position may
    /// mean a different value.
    pub fn position(&self, key: &[u8]) -> Option<Position> {
        if self.key_index.len() == 0 {
            return None;
        }
        self.key_index.get(self.fingerprint(key)).map(|location| self.position_of(location))
    }

    /// Offers a value that is evicted from memory. Once the tier is full, it is admitted only if it
    /// was read or was recently offered before.
    pub fn admit(&mut self, candidate: &Candidate<'_>) {
        self.admit_typed(candidate, ValueType::STRING);
    }

    /// Like `admit`, for a value of any type; see `take_type`.
    pub fn admit_typed(&mut self, candidate: &Candidate<'_>, value_type: ValueType) {
        let Candidate { key, value, expires_at_ms, was_read } = *candidate;
        let fingerprint = self.fingerprint(key);
        self.in_memory.remove(&fingerprint);
        if !self.admits() {
            return;
        }
        if self.key_index.get(fingerprint).is_some() {
            return; // The stored copy is current, because every change invalidates it.
        }
        let size = key.len() + value.len();
        let size_max = (self.options.segment_size / ITEM_PARTS_MIN) as usize;
        let fits = key.len() <= KEY_SIZE_MAX && value.len() <= VALUE_SIZE_MAX && size < size_max;
        let hash = index::hash(key);
        if !was_read && !self.takes_unread() && !self.refused.remembers(hash) {
            self.status.refused_unread += 1;
            let count = (self.key_index.len() / 2).max(REFUSED_COUNT_MIN);
            self.refused.remember(hash, count);
        } else if !fits {
            self.status.refused_busy += 1;
        } else if !self.rate.take(size) {
            self.status.refused_rate += 1;
        } else if self.append(fingerprint, &Item { key, value, value_type, expires_at_ms }) {
            self.status.admitted += 1;
            self.status.admitted_bytes += size as u64;
        } else {
            self.status.refused_busy += 1;
        }
    }

    /// Starts a read, which completes with `Event::Read`. Returns `None` if the key is not indexed.
    ///
    /// Costs one device read, or none if the value is still buffered.
    pub fn read(&mut self, key: &[u8]) -> Option<ReadTicket> {
        let fingerprint = self.fingerprint(key);
        let location = self.key_index.get(fingerprint)?;
        let ticket = self.begin_read(fingerprint, location, Some(key));
        self.wake();
        Some(ticket)
    }

    /// Invalidates keys that are about to be changed or deleted. Wait for `Event::Noted` with at
    /// least the returned number, then check again whether they are present. Returns `None` if
    /// there is nothing to wait for.
    pub fn invalidate<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) -> Option<u64> {
        self.invalidate_hashed(keys.map(KeyHash::of))
    }

    /// Like `invalidate`, for key hashes.
    pub fn invalidate_hashed(&mut self, keys: impl Iterator<Item = KeyHash>) -> Option<u64> {
        let upto = self.head();
        let mut last = None;
        for KeyHash(hash) in keys {
            let fingerprint = Fingerprint::of_hash(hash, self.options.hash_mask);
            if self.key_index.get(fingerprint).is_none() {
                continue;
            }
            if self.state == State::NotYetValid || planted(Bug::TombstoneNotWritten) {
                self.unlink(fingerprint);
            }
            if !planted(Bug::TombstoneNotWritten) {
                last = Some(self.tombstones.add(Tombstone::Key(fingerprint, upto)));
            }
        }
        self.wake();
        last.filter(|_| self.state != State::NotYetValid)
    }

    /// Invalidates the keys that match `filter` in one of the `PART_COUNT` parts of the index, so
    /// that the caller can yield between parts. Call it before the tier is marked valid, so that
    /// nothing has to wait for the tombstones.
    pub fn invalidate_matching(&mut self, part: u16, filter: &KeyFilter) {
        if self.state == State::Off {
            return;
        }
        assert!(self.state == State::NotYetValid, "the tier is not yet marked valid");
        let upto = self.head();
        let matching: Vec<Fingerprint> = self
            .key_index
            .fingerprints(part)
            .filter(|fingerprint| filter.may_contain(*fingerprint))
            .collect();
        for fingerprint in matching {
            self.unlink(fingerprint);
            self.tombstones.add(Tombstone::Key(fingerprint, upto));
        }
    }

    /// Invalidates all keys, like `invalidate`. Call it only between `pause` and `resume`.
    pub fn clear(&mut self) -> Option<u64> {
        assert!(0 < self.pauses, "admission is paused during a clear");
        let upto = self.head();
        if self.key_index.len() == 0 {
            return None;
        }
        let number = self.tombstones.add(Tombstone::All(upto));
        if self.state == State::NotYetValid {
            self.drop_all();
        }
        self.wake();
        (self.state != State::NotYetValid).then_some(number)
    }

    /// Stops admission until `resume`. Calls may be nested.
    pub fn pause(&mut self) {
        self.pauses += 1;
    }

    /// Undoes one `pause`.
    pub fn resume(&mut self) {
        assert!(0 < self.pauses, "each resume matches a pause");
        self.pauses -= 1;
    }

    /// Returns whether the invalidation with this number has completed; see `invalidate`.
    pub fn is_invalidated(&self, number: u64) -> bool {
        number <= self.tombstones.written() || self.state == State::Off
    }

    /// Sets the current time in microseconds of a monotonic clock, for the rate limit and for
    /// retries.
    pub fn tick(&mut self, now_us: u64) {
        self.now_us = now_us;
        self.rate.tick(now_us);
        self.update_room();
        if self.state == State::Failing || self.full_until_us.is_some() {
            self.wake();
        }
    }

    /// Returns the current metrics.
    pub fn status(&self) -> Status {
        Status {
            is_on: matches!(self.state, State::NotYetValid | State::Valid),
            keys: self.key_index.len() as u64,
            disk_bytes: self.segment_states.len() as u64
                * (self.options.segment_size + self.options.tombstone_file_size()),
            disk_bytes_max: self.options.size_max,
            memory_bytes: self.key_index.bytes()
                + self.in_memory.len() as u64 * listing::IN_MEMORY_BYTES
                + self.refused.bytes()
                + (self.waiting_pages() * BLOCK_SIZE) as u64,
            ..self.status
        }
    }

    fn waiting_pages(&self) -> usize {
        self.filling.iter().map(Filling::waiting).sum()
    }

    fn admits(&self) -> bool {
        matches!(self.state, State::NotYetValid | State::Valid)
            && self.pauses == 0
            && !self.is_closing
    }

    fn fingerprint(&self, key: &[u8]) -> Fingerprint {
        Fingerprint::of(key, self.options.hash_mask)
    }

    fn position_of(&self, location: ItemLocation) -> Position {
        Position::new(self.segment_states[&location.segment].generation, location.page.into())
    }

    /// Returns the position of the next item. Every stored item is at or before it.
    fn head(&self) -> Position {
        self.filling.back().map_or(Position::end_of(self.newest), Filling::position)
    }

    /// Appends an item. Returns `false` if there is currently no space.
    fn append(&mut self, fingerprint: Fingerprint, item: &Item<'_>) -> bool {
        let size = item.key.len() + item.value.len() + ITEM_OVERHEAD_MAX;
        let page_count = self.writer.page_count;
        let fits = |filling: &Filling| filling.has_space(size, page_count);
        if WAITING_PAGES_MAX < self.waiting_pages() {
            return false;
        }
        if !self.filling.back().is_some_and(fits) && !self.begin_segment() {
            return false;
        }
        let filling = self.filling.back_mut().expect("an open segment has space");
        let location = filling.push(fingerprint, item);
        let is_due = filling.is_due() && !self.busy.is_filling;
        self.link(fingerprint, location);
        if is_due {
            self.wake();
        }
        true
    }

    /// Closes the open segment and starts the next. Returns `false` if no segment is free or the
    /// previous one has only just been started.
    fn begin_segment(&mut self) -> bool {
        if self.tombstones.needs_first_block() {
            return false;
        }
        let Some(segment) = self.free.pop_front() else { return false };
        if let Some(filling) = self.filling.back_mut() {
            filling.finish();
        }
        self.newest += 1;
        let state = SegmentState {
            generation: self.newest,
            key: self.writer.key.clone(),
            ..SegmentState::default()
        };
        self.segment_states.insert(segment, state);
        self.filling.push_back(Filling::new(segment, self.newest, self.writer.page_count));
        let blocks = self.options.tombstone_file_size() / BLOCK_SIZE as u64;
        self.tombstones.move_to(segment, self.newest, blocks as u32);
        if self.is_closing {
            self.filling.iter_mut().for_each(Filling::finish);
        }
        self.update_room();
        self.made_progress = true;
        self.wake();
        true
    }

    fn link(&mut self, fingerprint: Fingerprint, location: ItemLocation) {
        if let Some(old) = self.key_index.put(fingerprint, location) {
            self.count(old.segment, false);
        }
        self.count(location.segment, true);
    }

    fn unlink(&mut self, fingerprint: Fingerprint) {
        if let Some(old) = self.key_index.remove(fingerprint) {
            self.in_memory.remove(&fingerprint);
            self.count(old.segment, false);
        }
    }

    /// Increments or decrements a segment's key count.
    fn count(&mut self, segment: u16, is_more: bool) {
        let state = self.segment_states.get_mut(&segment).expect("a segment with keys exists");
        state.keys = if is_more { state.keys + 1 } else { state.keys - 1 };
    }

    /// Removes all keys written up to `upto`. Later keys are still valid on disk, so they stay
    /// indexed and get their own tombstones.
    fn drop_upto(&mut self, upto: Position) {
        if self.head() <= upto {
            return self.drop_all();
        }
        let segment_states = &mut self.segment_states;
        self.key_index.sweep(|location| {
            let state =
                segment_states.get_mut(&location.segment).expect("a segment with keys exists");
            let is_dead = Position::new(state.generation, location.page.into()) <= upto;
            state.keys -= u32::from(is_dead);
            is_dead
        });
        self.forget_swept_keys();
    }

    fn drop_all(&mut self) {
        self.key_index = KeyIndex::new();
        self.segment_states.values_mut().for_each(|state| state.keys = 0);
        self.in_memory.clear();
        self.update_room();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
