//! An independent log reader, implemented only from the format documentation
//! (docs/internals/formats.md). It checks that the engine writes what is documented, and not merely
//! what it can read back.
//!
//! ```text
//! SUPER ─▶ replay start ─▶ all later headers ─▶ drop superseded chunks ─▶ in sequence ─▶ records
//! ```
//!
//! **Invariant.** It shares no code and no constants with the engine; `Area` only names the files.
//!
//! It has no encryption keys and skips the cold (GC) stream. It treats any invalid data that is not
//! proven durable as a torn tail, even where no power loss could have caused it. A caller that
//! knows more should check `Log::last_sequence`.

use std::collections::BTreeMap;

use evenkeel_engine::disk::Area;

#[cfg(test)]
mod tests;

const FORMATS: std::ops::RangeInclusive<u64> = 1..=3;
const BLOCK_SIZE: usize = 4096;
const HEADER_SIZE: usize = 128;
const TAG_SIZE: usize = 16;
const PAYLOAD_SIZE_MAX: u64 = (1 << 20) + (64 << 10);
const CHUNK_COLD: u64 = 2;
const CHUNK_ENCRYPTED: u64 = 4;
const RECORD_COMPRESSED: u8 = 64;
const RECORD_ENCRYPTED: u8 = 128;

/// The records that replay would see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Log {
    /// All records from the replay start on, in order.
    pub records: Vec<Record>,
    /// Sequence number of the last record, or of the last one before the replay start if there is
    /// none.
    pub last_sequence: u64,
}

/// One record of the log's main sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// 1 entry, 2 state, 3 item.
    pub kind: u8,
    /// The stream that it belongs to.
    pub stream: u32,
    /// Its position in the stream.
    pub position: u64,
    /// The payload as it was appended; `None` if it is encrypted.
    pub payload: Option<Vec<u8>>,
}

/// A way in which the files violate the documented format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("neither copy of the superblock is valid")]
    Superblock,
    #[error("format {0} is unknown")]
    Format(u64),
    #[error("the chunk at {offset} of segment {segment} {flaw}")]
    Chunk { segment: u32, offset: usize, flaw: &'static str },
    #[error(
        "record {missing} is missing or corrupt, but all records up to {proved} are proven durable"
    )]
    Damage { missing: u64, proved: u64 },
}

/// Reads the log from the replay start to its end. Trailing zeros after a segment's last chunk may
/// be omitted.
///
/// # Errors
/// See `Error`. A torn tail is not an error.
pub(crate) fn read(files: &BTreeMap<Area, Vec<u8>>) -> Result<Log, Error> {
    let superblock = Superblock::newest(files.get(&Area::Super).ok_or(Error::Superblock)?)?;
    let chunks = find_chunks(files, &superblock);
    let writers = || chunks.iter().map(|chunk| &chunk.writer).chain([&superblock.writer]);
    let starts: BTreeMap<u64, u64> = writers().map(|by| (by.incarnation, by.start)).collect();
    let proved = writers().map(|by| by.durable_upto.max(by.start.saturating_sub(1))).max();
    let is_alive = |chunk: &&Chunk<'_>| {
        let mut later = starts.iter().filter(|(other, _)| chunk.writer.incarnation < **other);
        later.all(|(_, start)| chunk.last_sequence < *start)
    };

    let last_sequence = superblock.start_sequence.saturating_sub(1);
    let mut log = Log { records: Vec::new(), last_sequence };
    let mut previous = None;
    for chunk in chunks.iter().filter(is_alive) {
        let is_behind_a_gap = log.last_sequence + 1 < chunk.first_sequence;
        let Some(payload) = chunk.payload().filter(|_| !is_behind_a_gap) else { break };
        let Chunk { segment, offset, .. } = *chunk;
        let checked = chunk.check(&superblock, previous);
        let taken = checked.and_then(|()| chunk.take_records(payload, &mut log));
        taken.map_err(|flaw| Error::Chunk { segment, offset, flaw })?;
        previous = Some(chunk);
    }
    match proved.filter(|proved| log.last_sequence < *proved) {
        Some(proved) => Err(Error::Damage { missing: log.last_sequence + 1, proved }),
        None => Ok(log),
    }
}

/// Returns, in position order, all chunks after the replay start that have a valid header and are
/// not in the cold stream. It continues past invalid headers, because a later chunk may prove that
/// they were durable.
fn find_chunks<'a>(files: &'a BTreeMap<Area, Vec<u8>>, superblock: &Superblock) -> Vec<Chunk<'a>> {
    let mut chunks = Vec::new();
    for (area, bytes) in files.range(Area::Segment(superblock.start_segment)..) {
        let Area::Segment(segment) = *area else { continue };
        let is_first = segment == superblock.start_segment;
        let mut offset = if is_first { superblock.start_offset } else { 0 };
        while offset + BLOCK_SIZE <= bytes.len() {
            let chunk = Chunk::at(segment, offset, &bytes[offset..]);
            let payload_size = chunk.as_ref().map_or(0, |chunk| chunk.payload_size);
            offset += (HEADER_SIZE + payload_size).next_multiple_of(BLOCK_SIZE);
            chunks.extend(chunk.filter(|chunk| chunk.flags & CHUNK_COLD == 0));
        }
    }
    chunks
}

/// The fields that describe the writer, in both superblocks and chunks.
struct Writer {
    cluster_and_node: [u64; 2],
    incarnation: u64,
    start: u64,
    durable_upto: u64,
}

struct Superblock {
    writer: Writer,
    start_segment: u32,
    start_offset: usize,
    start_sequence: u64,
    is_encrypted: bool,
}

impl Superblock {
    fn newest(file: &[u8]) -> Result<Superblock, Error> {
        let copies = file.as_chunks::<BLOCK_SIZE>().0.iter().take(2).map(|copy| copy.as_slice());
        let whole = copies.filter(|copy| &copy[4..12] == b"EVENKEEL" && has_valid_checksum(copy));
        let copy = whole.max_by_key(|copy| integer(copy, 16, 8)).ok_or(Error::Superblock)?;
        let field = |offset, size| integer(copy, offset, size);
        if !FORMATS.contains(&field(12, 2)) {
            return Err(Error::Format(field(12, 2)));
        }
        Ok(Superblock {
            writer: Writer {
                cluster_and_node: [field(24, 8), field(32, 8)],
                incarnation: field(40, 8),
                start: field(48, 8),
                durable_upto: field(56, 8),
            },
            start_segment: field(152, 4) as u32,
            start_offset: field(156, 4) as usize,
            start_sequence: field(160, 8),
            is_encrypted: field(168, 1) != 0,
        })
    }
}

struct Chunk<'a> {
    /// The bytes from the chunk's header to the end of the file.
    bytes: &'a [u8],
    segment: u32,
    offset: usize,
    writer: Writer,
    flags: u64,
    payload_size: usize,
    number: u64,
    first_sequence: u64,
    last_sequence: u64,
}

impl<'a> Chunk<'a> {
    /// Parses the chunk at the start of `bytes`, if its header is valid and was written for this
    /// position.
    fn at(segment: u32, offset: usize, bytes: &'a [u8]) -> Option<Chunk<'a>> {
        let field = |offset, size| integer(bytes, offset, size);
        let is_here = (field(24, 4), field(28, 4)) == (segment.into(), offset as u64);
        (&bytes[4..8] == b"EKCH" && is_here && has_valid_checksum(&bytes[..HEADER_SIZE])).then(
            || Chunk {
                bytes,
                segment,
                offset,
                writer: Writer {
                    cluster_and_node: [field(80, 8), field(88, 8)],
                    incarnation: field(32, 8),
                    start: field(40, 8),
                    durable_upto: field(72, 8),
                },
                flags: field(10, 2),
                payload_size: field(12, 4) as usize,
                number: field(48, 8),
                first_sequence: field(56, 8),
                last_sequence: field(64, 8),
            },
        )
    }

    /// Returns the chunk's records if their checksum matches.
    fn payload(&self) -> Option<&'a [u8]> {
        let payload = self.bytes[HEADER_SIZE..].get(..self.payload_size)?;
        (u64::from(crc32fast::hash(payload)) == integer(self.bytes, 16, 4)).then_some(payload)
    }

    /// Checks that the chunk belongs to this log and follows `previous`.
    fn check(&self, superblock: &Superblock, previous: Option<&Self>) -> Result<(), &'static str> {
        require(FORMATS.contains(&integer(self.bytes, 8, 2)), "has an unknown format")?;
        let is_ours = self.writer.cluster_and_node == superblock.writer.cluster_and_node;
        require(is_ours, "belongs to another node")?;
        let is_encrypted = self.flags & CHUNK_ENCRYPTED != 0;
        require(
            is_encrypted == superblock.is_encrypted,
            "has a different cipher than the superblock",
        )?;
        let (number, checksum) = match previous {
            Some(previous) => (previous.number, integer(previous.bytes, 0, 4)),
            None if superblock.start_segment == 0 => (0, 0),
            None => return Ok(()), // Chunks before the start may have been freed.
        };
        require(self.number == number + 1, "does not have the next number")?;
        require(integer(self.bytes, 20, 4) == checksum, "is not chained to the one before")
    }

    fn take_records(&self, payload: &[u8], log: &mut Log) -> Result<(), &'static str> {
        let mut rest = payload;
        while !rest.is_empty() {
            let offset = self.offset + HEADER_SIZE + (payload.len() - rest.len());
            let (sequence_delta, record) = self.take_record(offset as u32, &mut rest)?;
            log.last_sequence += 1;
            let is_next =
                self.first_sequence.checked_add(sequence_delta) == Some(log.last_sequence);
            require(is_next, "has a record out of sequence")?;
            log.records.push(record);
        }
        require(log.last_sequence == self.last_sequence, "does not end with its last sequence")
    }

    fn take_record(&self, offset: u32, rest: &mut &[u8]) -> Result<(u64, Record), &'static str> {
        let bytes = *rest;
        let flags = take(rest, 5)?[4];
        let kind = flags & !(RECORD_COMPRESSED | RECORD_ENCRYPTED);
        let is_encrypted = flags & RECORD_ENCRYPTED != 0;
        let [sequence_delta, stream, position, _stamp, _, _commit, size] = varints(rest)?;
        let plain_size = (flags & RECORD_COMPRESSED != 0).then(|| varints(rest)).transpose()?;
        let stored = take(rest, size as usize)?;
        take(rest, if is_encrypted { TAG_SIZE } else { 0 })?;

        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&self.writer.incarnation.to_le_bytes());
        checksum.update(&self.segment.to_le_bytes());
        checksum.update(&offset.to_le_bytes());
        checksum.update(&bytes[4..bytes.len() - rest.len()]);
        let is_valid = u64::from(checksum.finalize()) == integer(bytes, 0, 4);
        require(is_valid, "has a record with a wrong checksum")?;
        require(
            (1..=3).contains(&kind),
            "has a record of a kind that is not in the main sequence",
        )?;
        let has_same_cipher = is_encrypted == (self.flags & CHUNK_ENCRYPTED != 0);
        require(has_same_cipher, "has a record with a different cipher than its own")?;
        let stream = u32::try_from(stream).map_err(|_| "has a stream beyond 32 bits")?;
        let payload = match plain_size {
            _ if is_encrypted => None,
            Some([plain_size]) => Some(decompress(stored, plain_size)?),
            None => Some(stored.to_vec()),
        };
        Ok((sequence_delta, Record { kind, stream, position, payload }))
    }
}

fn decompress(stored: &[u8], plain_size: u64) -> Result<Vec<u8>, &'static str> {
    require(plain_size <= PAYLOAD_SIZE_MAX, "has a payload that is too large")?;
    let plain = lz4_flex::block::decompress(stored, plain_size as usize).ok();
    let plain = plain.filter(|plain| plain.len() as u64 == plain_size);
    plain.ok_or("has a payload that is not LZ4 of the stated size")
}

fn varints<const COUNT: usize>(rest: &mut &[u8]) -> Result<[u64; COUNT], &'static str> {
    let mut values = [0; COUNT];
    for value in &mut values {
        let last = rest.iter().take(10).position(|byte| *byte < 0x80);
        let bytes = take(rest, last.ok_or("has an unterminated varint")? + 1)?;
        require(!matches!(bytes, [_, .., 0]), "has a varint that is not in its shortest form")?;
        *value = bytes.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f));
    }
    Ok(values)
}

fn take<'a>(rest: &mut &'a [u8], size: usize) -> Result<&'a [u8], &'static str> {
    rest.split_off(..size).ok_or("ends within a record")
}

/// Returns true if the first four bytes are the checksum of the rest.
fn has_valid_checksum(bytes: &[u8]) -> bool {
    integer(bytes, 0, 4) == u64::from(crc32fast::hash(&bytes[4..]))
}

fn integer(bytes: &[u8], offset: usize, size: usize) -> u64 {
    bytes[offset..][..size].iter().rfold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn require(condition: bool, flaw: &'static str) -> Result<(), &'static str> {
    if condition { Ok(()) } else { Err(flaw) }
}
