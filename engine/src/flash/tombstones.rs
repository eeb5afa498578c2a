//! Tombstones of the disk tier: they record invalidated items, so that a restart does not return
//! them.
//!
//! Each segment has a tombstone file for all invalidations made while that segment is open,
//! whichever segment holds the item. The file is reused with its segment, by which time all items
//! that it refers to are evicted.
//!
//! A block is rewritten in place as it fills. Its first write also writes an empty next block, and
//! a file's first block is written before its segment file exists. The list therefore always ends
//! in a valid block, so a lost, blank or misdirected block is detected and never read as "no
//! tombstones".
//!
//! ```text
//! offset  size  field
//!      0     4  checksum    CRC-32 of bytes 4..4096
//!      4     4  magic       "EKNO"
//!      8     8  tier_id
//!     16     4  generation  of the open segment; 0 if the segment was never started
//!     20     4  index       of this block in its file
//!     24     8  write       the process's write counter, which makes the nonce unique
//!     32     8  floor       all items up to this position are invalid
//!     40    16  salt        input to the data key if encrypted, else zeros
//!     56     2  segment     the segment that this file belongs to
//!     58     6  zeros
//!     64  4016  words       encrypted if the tier is. A word with the highest bit set is a
//!                           position. Any other word is a fingerprint, whose items up to the
//!                           preceding position are invalid. All ones ends the list
//!   4080    16  tag         if encrypted, else zeros
//! ```
//!
//! **Invariant.** Every tombstone whose write has completed survives a process kill. An invalid or
//! misdirected block therefore means corruption, and then no value in the tier can be trusted. A
//! file's tombstones end with its first block that is not full.

use std::collections::VecDeque;

use super::key_index::Fingerprint;
use super::position::Position;
use super::segment;
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::format::{DiskAddress, array_at, is_blank, put, u32_at, u64_at};
use crate::keys::{DataKey, SALT_SIZE, Salt};
use crate::limits::SEAL_TAG_SIZE;

const MAGIC: [u8; 4] = *b"EKNO";
const HEADER_SIZE: usize = 64;
const TAG_AT: usize = BLOCK_SIZE - SEAL_TAG_SIZE;
/// Number of words per block.
const WORD_COUNT: usize = (TAG_AT - HEADER_SIZE) / 8;
const POSITION: u64 = 1 << 63;
const NO_MORE: u64 = u64::MAX;

/// One invalidation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tombstone {
    /// The items with this fingerprint up to this position are invalid.
    Key(Fingerprint, Position),
    /// All items up to this position are invalid.
    All(Position),
}

/// The writer's fields in every block.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriterInfo<'a> {
    pub(super) tier_id: u64,
    pub(super) salt: Salt,
    pub(super) key: Option<&'a DataKey>,
}

impl<'a> WriterInfo<'a> {
    /// Combines the segment writer's parameters with the tombstone key.
    pub(super) fn of(writer: &segment::WriterInfo, key: Option<&'a DataKey>) -> WriterInfo<'a> {
        WriterInfo { tier_id: writer.tier_id, salt: writer.salt, key }
    }
}

/// The tombstone writer. It writes tombstones in order, one write at a time.
#[derive(Debug, Default)]
pub(super) struct TombstoneWriter {
    /// The segment whose file is being filled. `generation` is 0 until there is one.
    segment: u16,
    generation: u32,
    /// Index of the current block, out of `count`.
    index: u32,
    count: u32,
    words: Vec<u64>,
    /// The last position in `words`.
    upto: Option<Position>,
    /// The current block has been written at least once.
    is_begun: bool,
    /// `begun` is the last generation whose file has a block; `in_flight_generation` is that of the
    /// current write.
    begun: u32,
    in_flight_generation: u32,
    /// The floor up to which all items are invalid: as requested, in flight and written.
    floors: [Position; 3],
    writes: u64,
    queue: VecDeque<Tombstone>,
    /// The tombstones in the write in flight.
    in_flight: Option<Vec<Tombstone>>,
    /// Number of tombstones requested. `written` counts those that are written.
    requested: u64,
    written: u64,
}

impl TombstoneWriter {
    /// Queues a tombstone and returns its number. It is written once `written` reaches that number.
    pub(super) fn add(&mut self, tombstone: Tombstone) -> u64 {
        self.queue.push_back(tombstone);
        self.requested += 1;
        self.requested
    }

    /// Returns the number of written tombstones.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Returns the number of requested tombstones.
    pub(super) fn requested(&self) -> u64 {
        self.requested
    }

    /// Returns whether all tombstones and the floor are written.
    pub(super) fn is_idle(&self) -> bool {
        self.written == self.requested && self.floors[2] == self.floors[0]
    }

    /// Sets the floor recovered from the previous process.
    pub(super) fn begin_from(&mut self, floor: Position) {
        self.floors = [floor; 3];
    }

    /// Invalidates all items up to `floor`. The floor never waits behind tombstones that need a new
    /// file.
    pub(super) fn raise_floor(&mut self, floor: Position) {
        self.floors[0] = self.floors[0].max(floor);
    }

    /// Returns the floor that is written.
    pub(super) fn floor(&self) -> Position {
        self.floors[2]
    }

    /// Switches to the tombstone file of this segment, which has `count` blocks.
    pub(super) fn move_to(&mut self, segment: u16, generation: u32, count: u32) {
        assert!(self.generation < generation, "a file is filled once per generation");
        assert!(!self.needs_first_block(), "each file has at least one block");
        (self.segment, self.generation, self.count) = (segment, generation, count);
        self.begin_block(0);
    }

    fn begin_block(&mut self, index: u32) {
        (self.index, self.upto, self.is_begun) = (index, None, false);
        self.words.clear();
    }

    /// Returns whether the current file has no block yet. Its segment must not be written until it
    /// has.
    pub(super) fn needs_first_block(&self) -> bool {
        self.begun < self.generation
    }

    /// Returns whether the next tombstone needs a new file.
    pub(super) fn is_full(&self) -> bool {
        let needs_word = matches!(self.queue.front(), Some(Tombstone::Key(..)));
        needs_word && self.index + 1 == self.count && WORD_COUNT < self.words.len() + 2
    }

    /// Returns the next write, if there is anything to write and no write is in flight.
    pub(super) fn next(&mut self, writer: WriterInfo<'_>) -> Option<Operation> {
        let has_changes = self.needs_first_block()
            || !self.queue.is_empty() && !self.is_full()
            || self.floors[2] < self.floors[0];

        if self.in_flight.is_some() || self.generation == 0 || !has_changes {
            return None;
        }

        let mut in_flight = Vec::new();
        while !self.is_full()
            && let Some(&tombstone) = self.queue.front()
        {
            match tombstone {
                Tombstone::All(upto) => self.raise_floor(upto),
                Tombstone::Key(fingerprint, upto) => {
                    if WORD_COUNT < self.words.len() + 2 {
                        if !in_flight.is_empty() {
                            break;
                        }
                        self.begin_block(self.index + 1);
                    }
                    if self.upto != Some(upto) {
                        self.words.push(POSITION | upto.number());
                        self.upto = Some(upto);
                    }
                    self.words.push(fingerprint.number());
                }
            }
            in_flight.push(tombstone);
            self.queue.pop_front();
        }

        (self.in_flight, self.in_flight_generation) = (Some(in_flight), self.generation);
        self.floors[1] = self.floors[0];
        let offset = u64::from(self.index) * BLOCK_SIZE as u64;
        let buffer = self.encode(writer);
        self.is_begun = true;
        Some(Operation::Write { area: Area::Notes(self.segment.into()), offset, buffer })
    }

    /// Records the successful completion of the write and returns its tombstones.
    pub(super) fn end(&mut self) -> Vec<Tombstone> {
        let tombstones = self.in_flight.take().expect("a write is in flight");
        self.written += tombstones.len() as u64;
        self.begun = self.in_flight_generation;
        self.floors[2] = self.floors[1];
        tombstones
    }

    /// Returns the write of an empty first block for a segment that is not yet started.
    pub(super) fn first(&mut self, segment: u16, writer: WriterInfo<'_>) -> Operation {
        let mut buffer = Buffer::zeroed(BLOCK_SIZE);
        self.put_block(&mut buffer, Head { segment, generation: 0, index: 0 }, &[], writer);
        Operation::Write { area: Area::Notes(segment.into()), offset: 0, buffer }
    }

    /// Encodes the current block and, on its first write, an empty next block.
    fn encode(&mut self, writer: WriterInfo<'_>) -> Buffer {
        let TombstoneWriter { segment, generation, index, .. } = *self;
        let has_next = !self.is_begun && index + 1 < self.count;
        let mut buffer = Buffer::zeroed(if has_next { 2 } else { 1 } * BLOCK_SIZE);
        let (block, next) = buffer.split_at_mut(BLOCK_SIZE);
        let words = std::mem::take(&mut self.words);
        self.put_block(block, Head { segment, generation, index }, &words, writer);
        self.words = words;
        if has_next {
            self.put_block(next, Head { segment, generation, index: index + 1 }, &[], writer);
        }
        buffer
    }

    fn put_block(&mut self, block: &mut [u8], head: Head, words: &[u64], writer: WriterInfo<'_>) {
        self.writes += 1;
        put(block, 4, &MAGIC);
        put(block, 8, &writer.tier_id.to_le_bytes());
        put(block, 16, &head.generation.to_le_bytes());
        put(block, 20, &head.index.to_le_bytes());
        put(block, 24, &self.writes.to_le_bytes());
        put(block, 32, &self.floors[0].number().to_le_bytes());
        put(block, 40, &writer.salt);
        put(block, 56, &head.segment.to_le_bytes());
        let words = words.iter().copied().chain(std::iter::repeat(NO_MORE));
        let (targets, _) = block[HEADER_SIZE..TAG_AT].as_chunks_mut();
        for (target, word) in targets.iter_mut().zip(words) {
            *target = word.to_le_bytes();
        }
        if let Some(key) = writer.key {
            let (fields, body) = block[4..TAG_AT].split_at_mut(HEADER_SIZE - 4);
            let tag = key.seal(nonce_address(writer.tier_id, self.writes), fields, body);
            put(block, TAG_AT, &tag);
        }
        let checksum = crc32fast::hash(&block[4..]);
        put(block, 0, &checksum.to_le_bytes());
    }
}

/// The identity of a block.
#[derive(Debug, Clone, Copy)]
struct Head {
    segment: u16,
    generation: u32,
    index: u32,
}

/// A decoded tombstone block.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TombstoneBlock {
    pub(super) generation: u32,
    pub(super) floor: Position,
    /// The block is full, so the next block may hold more tombstones.
    pub(super) is_full: bool,
    pub(super) invalidated: Vec<(Fingerprint, Position)>,
}

/// Returns whether a file that starts with this block cannot hold any tombstone.
pub(super) fn is_new(block: &[u8]) -> bool {
    is_blank(block) || is_intact(block) && u32_at(block, 16) == 0
}

fn is_intact(block: &[u8]) -> bool {
    u32_at(block, 0) == crc32fast::hash(&block[4..]) && block[4..8] == MAGIC
}

/// Decodes block `index` of a segment's tombstone file. Returns `None` if it is corrupt or a
/// different block. In an encrypted tier, `key` derives the data key from a salt.
pub(super) fn read(
    block: &[u8],
    tier_id: u64,
    (segment, index): (u16, u32),
    key: impl Fn(&Salt) -> Option<DataKey>,
) -> Option<TombstoneBlock> {
    let is_expected = || {
        u64_at(block, 8) == tier_id
            && u32_at(block, 20) == index
            && u16::from_le_bytes(array_at(block, 56)) == segment
    };
    if !is_intact(block) || !is_expected() {
        return None;
    }

    let body = match key(&array_at::<SALT_SIZE>(block, 40)) {
        None => block[HEADER_SIZE..TAG_AT].to_vec(),
        Some(key) => {
            let (fields, body) = block[4..TAG_AT].split_at(HEADER_SIZE - 4);
            key.open(nonce_address(tier_id, u64_at(block, 24)), fields, body, &block[TAG_AT..])?
        }
    };

    let mut upto = Position::default();
    let mut invalidated = Vec::new();
    let words = body.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let words: Vec<u64> = words.take_while(|word| *word != NO_MORE).collect();
    for word in &words {
        match word & POSITION {
            0 => invalidated.push((Fingerprint::from_number(*word), upto)),
            _ => upto = Position::from_number(word & !POSITION),
        }
    }

    Some(TombstoneBlock {
        generation: u32_at(block, 16),
        floor: Position::from_number(u64_at(block, 32)),
        is_full: WORD_COUNT < words.len() + 2,
        invalidated,
    })
}

/// Returns the address used for encryption, built from the write counter. The key belongs to one
/// process.
fn nonce_address(tier_id: u64, writes: u64) -> DiskAddress {
    DiskAddress { incarnation: tier_id, segment: (writes >> 32) as u32, offset: writes as u32 }
}
