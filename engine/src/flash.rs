//! Values that had to leave memory, on SSD: a ring of segments, and one word of memory a key.
//!
//! ```text
//! admit ──► filling ─► write ─► segment … segment   the oldest goes as a whole, but for what was read
//! read ◄─── from memory until here │ then from the device: one read a hit
//! forget ─► notes ───► write ─► Event::Noted        from here on no restart shows it
//! ```
//!
//! Whoever holds the newer value (a cache's memory) asks this room first: a key that is here must be
//! forgotten *before* anybody can see another value of it. It holds copies that nobody would miss, so
//! trouble with the disk is never an error: it turns itself off, and says so once.
//!
//! **Invariant: what was forgotten never comes back.** A key leaves the index only when a note of it is
//! written, and a write that has completed outlives its process (not the kernel: nothing is flushed). So
//! the next process may take the ring if the machine's boot is the same, or if the last stop was clean;
//! one process only, as whoever takes it makes it void first (`claim`). See docs/decisions/0020.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::Waker;

use bytes::Bytes;

use self::claim::Claim;
use self::evict::Eviction;
pub use self::known::Crowd;
use self::known::{Known, Mark, PAGE_COUNT_MAX, RUN_COUNT, SEGMENT_COUNT_MAX, Spot};
use self::notes::{Note, Notes};
pub use self::open::{Taken, discard};
pub use self::position::Position;
use self::rate::Rate;
use self::reads::Reads;
use self::segment::{Author, Filling};
use self::stream::{ITEM_OVERHEAD_MAX, Item};
use self::work::{Busy, Purpose};
use crate::bugs::{Bug, planted};
use crate::disk::{BLOCK_SIZE, Disk, Ticket};
use crate::error::EngineError;
use crate::index;
use crate::keys::{DataKey, Encryption};
use crate::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use crate::log::conversation::Conversation;
use crate::store::policy::ghost::Ghost;

mod claim;
mod evict;
mod footers;
mod known;
mod load;
mod notes;
mod open;
mod page;
mod position;
mod rate;
mod reads;
mod segment;
mod stream;
#[cfg(test)]
mod tests;
mod work;

/// Of each segment, one part in so many lies beside it, for notes.
const NOTES_PART: u64 = 16;
/// With fewer segments there would be none to fill while the oldest is emptied.
const SEGMENT_COUNT_MIN: u64 = 3;
/// An item takes at most one part in so many of a segment.
const ITEM_PARTS_MIN: u64 = 4;
/// What may wait to be written, in pages; then newcomers are refused.
const WAITING_PAGES_MAX: usize = 1024;

/// So many keys that were refused are remembered at least.
const REFUSED_COUNT_MIN: usize = 32_768;

/// See `Flash::forget_crowd`.
pub const PART_COUNT: u16 = RUN_COUNT as u16;

/// How a ring is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The most that it takes of the disk, in bytes; room for at least three segments.
    pub size_max: u64,
    /// One segment in bytes, a multiple of 4096, 16 KiB to 64 MiB.
    pub segment_size: u64,
    /// The most that is written in a second, in bytes; 0 for no limit.
    pub write_rate_max: u64,
    /// Names a ring that is begun: another number each time.
    pub ring: u64,
    /// Names the time since the machine was started.
    pub boot: [u8; 16],
    /// Nothing readable lies on the disk. The seed must not be another directory's.
    pub encryption: Option<Encryption>,
    /// Which bits of a key's hash count: all of them, but in tests that want keys with one mark.
    pub hash_mask: u64,
}

impl Options {
    /// What lies beside a segment for notes, in bytes.
    fn notes_size(&self) -> u64 {
        (self.segment_size / NOTES_PART).next_multiple_of(BLOCK_SIZE as u64)
    }

    fn segment_count_max(&self) -> u64 {
        (self.size_max / (self.segment_size + self.notes_size())).min(SEGMENT_COUNT_MAX)
    }

    fn check(&self) -> Result<(), EngineError> {
        let wrong = |what, value, rule| Err(EngineError::Option { what, value, rule });
        let pages = self.segment_size / BLOCK_SIZE as u64;
        if !self.segment_size.is_multiple_of(BLOCK_SIZE as u64)
            || !(4..=PAGE_COUNT_MAX).contains(&pages)
        {
            return wrong("segment_size", self.segment_size, "16 KiB to 64 MiB in blocks of 4096");
        }
        if self.segment_count_max() < SEGMENT_COUNT_MIN {
            return wrong("size_max", self.size_max, "enough for three segments and their notes");
        }
        Ok(())
    }
}

/// Stands for a key where its bytes would take too much. (Two keys in 2^64 have the same one.)
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The same in every run.
    pub fn of(key: &[u8]) -> KeyHash {
        KeyHash(index::hash(key))
    }
}

/// A value that leaves memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Its bytes.
    pub value: &'a [u8],
    /// Unix milliseconds, 0 for never.
    pub expires_at_ms: u64,
    /// Somebody has asked for it since it came into memory.
    pub was_read: bool,
}

/// A value that was read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Its bytes.
    pub value: Bytes,
    /// Unix milliseconds, 0 for never: the caller compares it with the time.
    pub expires_at_ms: u64,
}

/// Names a read until its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadTicket(u64);

/// What has happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The answer to `read`.
    Read {
        /// As `read` gave it.
        ticket: ReadTicket,
        /// `None`: it is not there after all.
        found: Option<Found>,
    },
    /// Whatever `forget` and `clear` have numbered up to here will not come back.
    Noted(u64),
}

/// Counted since the start, but for what there is now. Sizes are bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Status {
    /// It takes and gives values; if not, the disk has refused something.
    pub is_on: bool,
    /// Keys, now.
    pub keys: u64,
    /// Keys that an earlier process had left.
    pub keys_at_start: u64,
    /// What files take of the disk, now.
    pub disk_bytes: u64,
    /// What they may.
    pub disk_bytes_max: u64,
    /// What memory holds for it, now: the index, who was refused, and what waits to be written.
    pub memory_bytes: u64,
    /// Reads that found their value.
    pub hits: u64,
    /// Reads that found another key's value, or one that had just gone.
    pub strangers: u64,
    /// Reads that found damage: a miss like any other.
    pub damaged: u64,
    /// Reads from the device.
    pub device_reads: u64,
    /// Values that were taken, and their keys and bytes.
    pub admitted: u64,
    /// See `admitted`.
    pub admitted_bytes: u64,
    /// Values that were not, since nobody had asked for them, and they were new here.
    pub refused_unread: u64,
    /// Since too much was written lately.
    pub refused_rate: u64,
    /// Since the disk was behind, or they are too large.
    pub refused_busy: u64,
    /// Written to segments.
    pub written_bytes: u64,
    /// Blocks of notes that were written, mostly again and again the same one.
    pub note_writes: u64,
    /// Segments that went.
    pub evicted_segments: u64,
    /// Values that stayed when theirs did.
    pub reinserted: u64,
}

impl Status {
    /// Everything by its name.
    pub fn fields(&self) -> [(&'static str, u64); 19] {
        [
            ("on", u64::from(self.is_on)),
            ("keys", self.keys),
            ("keys_at_start", self.keys_at_start),
            ("bytes", self.disk_bytes),
            ("bytes_max", self.disk_bytes_max),
            ("memory_bytes", self.memory_bytes),
            ("hits", self.hits),
            ("strangers", self.strangers),
            ("damaged", self.damaged),
            ("device_reads", self.device_reads),
            ("admitted", self.admitted),
            ("admitted_bytes", self.admitted_bytes),
            ("refused_unread", self.refused_unread),
            ("refused_rate", self.refused_rate),
            ("refused_busy", self.refused_busy),
            ("written_bytes", self.written_bytes),
            ("note_writes", self.note_writes),
            ("evicted_segments", self.evicted_segments),
            ("reinserted", self.reinserted),
        ]
    }
}

/// For whom the ring is valid, as far as this process knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nobody could take it: nothing has to be noted before it is forgotten.
    Unclaimed,
    /// The next process may take it, or is about to be allowed to.
    Claimed,
    /// The disk has refused a write: until the ring is void, whatever is forgotten waits.
    Failing,
    /// Nothing is here, and nothing comes.
    Off,
}

/// A segment's files.
#[derive(Clone, Default)]
struct Slot {
    /// Of what is in it; 0: nothing.
    generation: u32,
    /// Behind the last page with items, once it is full.
    end: u32,
    /// Keys whose values lie there.
    keys: u32,
    /// Encrypted: opens its pages.
    key: Option<Rc<DataKey>>,
}

/// See the module's text. Single-threaded: whoever asks and whoever polls take turns.
pub struct Flash {
    conversation: Conversation,
    options: Options,
    claim: Claim,
    author: Author,
    notes_key: Option<DataKey>,
    state: State,
    known: Known,
    slots: BTreeMap<u16, Slot>,
    /// Slots whose content nobody needs.
    free: VecDeque<u16>,
    /// The last generation that was begun.
    newest: u32,
    /// Segments that are not on the disk as a whole; the last one takes newcomers.
    filling: VecDeque<Filling>,
    notes: Notes,
    reads: Reads,
    eviction: Option<Eviction>,
    rate: Rate,
    /// Who was refused since nobody had asked for it, and may come again.
    refused: Ghost,
    /// Somebody empties it: nothing is taken meanwhile.
    pauses: u32,
    is_closing: bool,
    /// Something has ended that somebody else may wait for.
    moves: bool,
    purposes: BTreeMap<Ticket, Purpose>,
    busy: Busy,
    /// There is no room for another segment: asked again at this time, in microseconds.
    full_until_us: Option<u64>,
    now_us: u64,
    events: Vec<Event>,
    waker: Option<Waker>,
    status: Status,
}

impl Flash {
    /// Takes what an earlier process has left, if it is valid, and makes it void for any other. Until
    /// this has ended, nobody may change a value that could be there. `Taken::load` does the rest.
    ///
    /// # Errors
    /// `Option`; `Disk` if the ring can neither be made void nor removed: remove its folder.
    pub async fn take(disk: Box<dyn Disk>, options: Options) -> Result<Taken, EngineError> {
        open::take(disk, options).await
    }

    /// Where the key's value is, if it may be here; another place means that it may be another value.
    pub fn position(&self, key: &[u8]) -> Option<Position> {
        if self.known.len() == 0 {
            return None;
        }
        self.known.get(self.mark(key)).map(|spot| self.position_of(spot))
    }

    /// Takes a value that leaves memory, if it is worth it and there is room. It is worth it if somebody has
    /// asked for it, or if its key had to go before, not long ago.
    pub fn admit(&mut self, candidate: &Candidate<'_>) {
        let Candidate { key, value, expires_at_ms, was_read } = *candidate;
        if !self.takes() {
            return;
        }
        let mark = self.mark(key);
        if self.known.get(mark).is_some() {
            return; // Its value was never another one since: whoever changes it has it forgotten.
        }
        let size = key.len() + value.len();
        let size_max = (self.options.segment_size / ITEM_PARTS_MIN) as usize;
        let fits = key.len() <= KEY_SIZE_MAX && value.len() <= VALUE_SIZE_MAX && size < size_max;
        let hash = index::hash(key);
        if !was_read && !self.refused.remembers(hash) {
            self.status.refused_unread += 1;
            let count = (self.known.len() / 2).max(REFUSED_COUNT_MIN);
            self.refused.remember(hash, count);
        } else if !fits {
            self.status.refused_busy += 1;
        } else if !self.rate.take(size) {
            self.status.refused_rate += 1;
        } else if self.append(mark, &Item { key, value, expires_at_ms }) {
            self.status.admitted += 1;
            self.status.admitted_bytes += size as u64;
        } else {
            self.status.refused_busy += 1;
        }
    }

    /// Asks for a value; `Event::Read` answers. `None`: it is not here.
    ///
    /// Cost: one device read, or none if it is not written yet.
    pub fn read(&mut self, key: &[u8]) -> Option<ReadTicket> {
        let mark = self.mark(key);
        let spot = self.known.get(mark)?;
        let ticket = self.begin_read(mark, spot, key);
        self.wake();
        Some(ticket)
    }

    /// These keys are about to have other values, or none. Wait for `Event::Noted` with this number, or
    /// a higher one, and then look again whether they are here. `None`: none of them is.
    pub fn forget<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) -> Option<u64> {
        self.forget_hashed(keys.map(KeyHash::of))
    }

    /// `forget`, for keys with these hashes.
    pub fn forget_hashed(&mut self, keys: impl Iterator<Item = KeyHash>) -> Option<u64> {
        let upto = self.head();
        let mut last = None;
        for KeyHash(hash) in keys {
            let mark = Mark::of_hash(hash, self.options.hash_mask);
            if self.known.get(mark).is_none() {
                continue;
            }
            if self.state == State::Unclaimed || planted(Bug::DeathNotNoted) {
                self.unlink(mark);
            }
            if !planted(Bug::DeathNotNoted) {
                last = Some(self.notes.add(Note::Death(mark, upto)));
            }
        }
        self.wake();
        last.filter(|_| self.state != State::Unclaimed)
    }

    /// Forgets a crowd, in `PART_COUNT` parts so that others have their turn; before the ring is anybody's, so that
    /// nobody has to wait for the notes.
    pub fn forget_crowd(&mut self, part: u16, crowd: &Crowd) {
        if self.state == State::Off {
            return;
        }
        assert!(self.state == State::Unclaimed, "somebody would have to wait");
        let upto = self.head();
        let gone: Vec<Mark> = self.known.marks(part).filter(|mark| crowd.may_have(*mark)).collect();
        for mark in gone {
            self.unlink(mark);
            self.notes.add(Note::Death(mark, upto));
        }
    }

    /// All keys are to be forgotten: as `forget`. Between `pause` and `resume` only.
    pub fn clear(&mut self) -> Option<u64> {
        assert!(0 < self.pauses, "what comes meanwhile would stay");
        let upto = self.head();
        if self.known.len() == 0 {
            return None;
        }
        let number = self.notes.add(Note::All(upto));
        if self.state == State::Unclaimed {
            self.drop_all();
        }
        self.wake();
        Some(number).filter(|_| self.state != State::Unclaimed)
    }

    /// Nothing is taken until `resume`. Calls may be nested.
    pub fn pause(&mut self) {
        self.pauses += 1;
    }

    /// See `pause`.
    pub fn resume(&mut self) {
        assert!(0 < self.pauses, "every pause ends once");
        self.pauses -= 1;
    }

    /// Whether this number was noted: see `forget`.
    pub fn is_noted(&self, number: u64) -> bool {
        number <= self.notes.written() || self.state == State::Off
    }

    /// What time it is, in microseconds of a clock that never goes back. For rates, and for trying again.
    pub fn tick(&mut self, now_us: u64) {
        self.now_us = now_us;
        self.rate.tick(now_us);
        if self.state == State::Failing || self.full_until_us.is_some() {
            self.wake();
        }
    }

    /// See `Status`.
    pub fn status(&self) -> Status {
        Status {
            is_on: matches!(self.state, State::Unclaimed | State::Claimed),
            keys: self.known.len() as u64,
            disk_bytes: self.slots.len() as u64
                * (self.options.segment_size + self.options.notes_size()),
            disk_bytes_max: self.options.size_max,
            memory_bytes: self.known.bytes()
                + self.refused.bytes()
                + (self.waiting_pages() * BLOCK_SIZE) as u64,
            ..self.status
        }
    }

    fn waiting_pages(&self) -> usize {
        self.filling.iter().map(Filling::waiting).sum()
    }

    fn takes(&self) -> bool {
        matches!(self.state, State::Unclaimed | State::Claimed)
            && self.pauses == 0
            && !self.is_closing
    }

    fn mark(&self, key: &[u8]) -> Mark {
        Mark::of(key, self.options.hash_mask)
    }

    fn position_of(&self, spot: Spot) -> Position {
        Position::new(self.slots[&spot.segment].generation, spot.page.into())
    }

    /// Where the next item would be: whatever is here was written before, or in the same page.
    fn head(&self) -> Position {
        self.filling.back().map_or(Position::end_of(self.newest), Filling::position)
    }

    /// Writes an item behind all others. False: there is no room now.
    fn append(&mut self, mark: Mark, item: &Item<'_>) -> bool {
        let size = item.key.len() + item.value.len() + ITEM_OVERHEAD_MAX;
        let page_count = self.author.page_count;
        let fits = |filling: &Filling| filling.has_room(size, page_count);
        if WAITING_PAGES_MAX < self.waiting_pages() {
            return false;
        }
        if !self.filling.back().is_some_and(fits) && !self.begin_segment() {
            return false;
        }
        let filling = self.filling.back_mut().expect("one was just begun, or has room");
        let spot = filling.push(mark, item);
        let is_due = filling.is_due() && !self.busy.fills;
        self.link(mark, spot);
        if is_due {
            self.wake();
        }
        true
    }

    /// Ends the segment that is being filled, and begins the next. False: none is free, or the last one was begun
    /// just now.
    fn begin_segment(&mut self) -> bool {
        if self.notes.is_owed() {
            return false;
        }
        let Some(segment) = self.free.pop_front() else { return false };
        if let Some(filling) = self.filling.back_mut() {
            filling.finish();
        }
        self.newest += 1;
        let slot =
            Slot { generation: self.newest, key: self.author.key.clone(), ..Slot::default() };
        self.slots.insert(segment, slot);
        self.filling.push_back(Filling::new(segment, self.newest, self.author.page_count));
        let blocks = self.options.notes_size() / BLOCK_SIZE as u64;
        self.notes.move_to(segment, self.newest, blocks as u32);
        if self.is_closing {
            self.filling.iter_mut().for_each(Filling::finish);
        }
        self.moves = true;
        self.wake();
        true
    }

    fn link(&mut self, mark: Mark, spot: Spot) {
        if let Some(old) = self.known.put(mark, spot) {
            self.count(old.segment, false);
        }
        self.count(spot.segment, true);
    }

    fn unlink(&mut self, mark: Mark) {
        if let Some(old) = self.known.remove(mark) {
            self.count(old.segment, false);
        }
    }

    /// One key more lies in a segment, or one less.
    fn count(&mut self, segment: u16, is_more: bool) {
        let slot = self.slots.get_mut(&segment).expect("a segment with keys has its files");
        slot.keys = if is_more { slot.keys + 1 } else { slot.keys - 1 };
    }

    /// What came since is alive, on the disk too: it stays known, so that its death will be noted.
    fn drop_upto(&mut self, upto: Position) {
        if self.head() <= upto {
            return self.drop_all();
        }
        let slots = &mut self.slots;
        self.known.sweep(|spot| {
            let slot = slots.get_mut(&spot.segment).expect("a segment with keys has its files");
            let is_dead = Position::new(slot.generation, spot.page.into()) <= upto;
            slot.keys -= u32::from(is_dead);
            is_dead
        });
    }

    fn drop_all(&mut self) {
        self.known = Known::new();
        self.slots.values_mut().for_each(|slot| slot.keys = 0);
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
