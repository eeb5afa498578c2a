//! Read-only inspection of a data directory, for operators.
//!
//! Inspection takes no lock, so it works on a directory in use, although concurrent writes may then
//! appear torn. It reports torn and corrupt ranges without judging them; only recovery
//! (`log::recovery`) knows what was acknowledged. It needs no key, because checksums cover the
//! stored bytes.
//!
//! `open_read_only` is for reading the keys and values themselves, with `ReadOnlyLog`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub use self::read_only_disk::open_read_only;
use crate::disk::{Area, BLOCK_SIZE, areas_in};
use crate::error::EngineError;
use crate::format::chunk::{self, Extent, Header};
use crate::format::secret::Secret;
use crate::format::superblock::{self, SUPER_SIZE, Superblock, SuperblockError};
use crate::format::{DiskAddress, record};
use crate::keys::KeyId;
use crate::limits::{CHUNK_HEADER_SIZE, WINDOW_SIZE};
use crate::{Identity, RecordKind};

mod read_only_disk;

/// An item found in a data directory. Findings are reported in on-disk order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// One of the two copies in `SUPER`.
    Superblock {
        /// Index of the copy, 0 or 1.
        copy: usize,
        /// The decoded copy, or the reason why it is unreadable.
        content: Result<SuperblockSummary, String>,
    },
    /// The start of a segment file.
    Segment {
        /// Segment number.
        segment: u32,
        /// File size in bytes.
        size: u64,
    },
    /// A chunk. Its records are reported next.
    Chunk(ChunkSummary),
    /// A record of the preceding chunk.
    Record(RecordSummary),
    /// A corrupt range.
    Damage {
        /// Segment number.
        segment: u32,
        /// Offset of the range in the segment.
        offset: u64,
        /// Size of the range in bytes.
        size: u64,
        /// A power loss could explain the range, so it may be the remains of an unacknowledged
        /// write.
        torn: bool,
    },
    /// The unused end of a segment: zeros, or old content of a recycled file.
    Unused {
        /// Segment number.
        segment: u32,
        /// Offset of the range in the segment.
        offset: u64,
        /// Size of the range in bytes.
        size: u64,
    },
}

/// One copy of the superblock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuperblockSummary {
    /// The copy with the higher generation is current.
    pub generation: u64,
    /// The owner of the directory.
    pub identity: Identity,
    /// The last incarnation that may have written.
    pub incarnation: u64,
    /// Every record up to this sequence was durable.
    pub durable_upto: u64,
    /// The last process stopped cleanly.
    pub clean: bool,
    /// ID of the root key, if the directory is encrypted.
    pub key: Option<KeyId>,
}

/// The header of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkSummary {
    /// Segment number.
    pub segment: u32,
    /// Offset of the chunk in the segment.
    pub offset: u64,
    /// Size in bytes, including header and padding.
    pub size: u64,
    /// The chunk's number in the log.
    pub number: u64,
    /// The incarnation that wrote the chunk.
    pub incarnation: u64,
    /// Sequence of its first record.
    pub first_sequence: u64,
    /// Sequence of its last record.
    pub last_sequence: u64,
    /// Every record up to this sequence was durable when the chunk was written.
    pub durable_upto: u64,
    /// The chunk belongs to the cold stream, written by compaction and checkpoints. It has no
    /// number and its records have no sequences.
    pub aside: bool,
    /// The payload checksum matches. If not, a `Finding::Damage` follows.
    pub whole: bool,
}

/// The header of a record with a valid checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSummary {
    /// The record's sequence number.
    pub sequence: u64,
    /// Offset of the record in the segment.
    pub offset: u64,
    /// Size in bytes, including the header.
    pub size: u64,
    /// See `Record`.
    pub kind: RecordKind,
    /// See `Record`.
    pub stream: u32,
    /// See `Record`.
    pub position: u64,
    /// See `Record`.
    pub stamp: [u64; 2],
    /// See `Record`.
    pub commit: u64,
    /// Stored payload size in bytes.
    pub payload_size: u64,
    /// Uncompressed payload size in bytes, if the payload is compressed.
    pub plain_size: Option<u64>,
    /// The payload is encrypted.
    pub encrypted: bool,
}

/// Returns both copies in `SUPER`, each decoded or with the reason why it is unreadable.
///
/// # Errors
/// The same as `inspect`.
pub fn superblocks(path: &Path) -> Result<Vec<Result<SuperblockSummary, String>>, EngineError> {
    let directory_error = |source| EngineError::Folder { path: path.to_owned(), source };
    let mut areas = areas_in(path).map_err(directory_error)?;
    areas.retain(|area, _| *area == Area::Super);
    if areas.is_empty() {
        return Err(EngineError::Empty);
    }
    let mut copies = Vec::new();
    let mut take = |finding| {
        if let Finding::Superblock { content, .. } = finding {
            copies.push(content);
        }
    };
    inspect_areas(areas, &mut take).map_err(directory_error)?;
    Ok(copies)
}

/// Scans a data directory and calls `each` for every finding. Holds only part of one segment in
/// memory at a time.
///
/// # Errors
/// `Folder` if the directory or a file in it cannot be read, `Empty` if it holds no data.
pub fn inspect(path: &Path, each: &mut dyn FnMut(Finding)) -> Result<(), EngineError> {
    let directory_error = |source| EngineError::Folder { path: path.to_owned(), source };
    let areas = areas_in(path).map_err(directory_error)?;
    if areas.is_empty() {
        return Err(EngineError::Empty);
    }
    inspect_areas(areas, each).map_err(directory_error)
}

fn inspect_areas(
    areas: BTreeMap<Area, (PathBuf, u64)>,
    each: &mut dyn FnMut(Finding),
) -> io::Result<()> {
    let mut current = None;
    for (area, (path, size)) in areas {
        let file = match File::open(path) {
            // A running node removed the file after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        match area {
            Area::Super => current = inspect_super(&file, each)?,
            Area::Segment(segment) => {
                each(Finding::Segment { segment, size });
                let secret = current.as_ref().and_then(|current| current.secret_of(segment));
                Inspection { file, segment, size, secret, gap: None, recycled: false }.run(each)?;
            }
            Area::Notes(_) => (), // Only the disk tier has tombstone files.
        }
    }
    Ok(())
}

/// Reports both copies, and returns the current one if there is one.
fn inspect_super(file: &File, each: &mut dyn FnMut(Finding)) -> io::Result<Option<Superblock>> {
    let mut copies = vec![0; SUPER_SIZE];
    read_zero_padded(file, &mut copies, 0)?;
    for (copy, bytes) in copies.chunks(BLOCK_SIZE).enumerate() {
        let content = Superblock::decode(bytes);
        let content = content.map_err(|error| match error {
            SuperblockError::Blank => "never written".to_owned(),
            SuperblockError::Damaged => "damaged".to_owned(),
            SuperblockError::Format(format) => format!("unknown format {format}"),
        });
        let content = content.map(|superblock| SuperblockSummary {
            generation: superblock.generation,
            identity: superblock.identity,
            incarnation: superblock.incarnation,
            durable_upto: superblock.durable_upto,
            clean: superblock.tail.is_some(),
            key: superblock.wrap.map(|wrap| wrap.root),
        });
        each(Finding::Superblock { copy, content });
    }
    Ok(superblock::choose(&copies).ok().map(|(current, _)| current))
}

struct Inspection {
    file: File,
    segment: u32,
    size: u64,
    secret: Option<Secret>,
    /// The current run of blocks without a chunk: its offset, whether it holds any data, and
    /// whether a power loss could explain that data.
    gap: Option<(u64, bool, bool)>,
    /// The file was recycled, so blocks outside of chunks are old content.
    recycled: bool,
}

impl Inspection {
    fn run(&mut self, each: &mut dyn FnMut(Finding)) -> io::Result<()> {
        let mut window = vec![0; (2 * WINDOW_SIZE).min(self.size as usize)];
        let mut start = 0;
        let mut end = 0;
        let mut offset = 0;

        while offset + BLOCK_SIZE as u64 <= self.size {
            let rest = (self.size - offset).min(crate::limits::CHUNK_SIZE_MAX as u64);
            if end < offset + rest {
                let length = (self.size - offset).min(window.len() as u64);
                (start, end) = (offset, offset + length);
                read_zero_padded(&self.file, &mut window[..length as usize], offset)?;
            }

            let bytes = &window[(offset - start) as usize..(end - start) as usize];
            match chunk::examine(bytes, self.segment, offset as u32, self.secret) {
                Extent::Blank => offset = self.skip(offset, false, true),
                Extent::BadBlock { torn } => offset = self.skip(offset, true, torn),
                Extent::Stale => {
                    // A recycled file that is not yet reused has a zeroed first block, followed by
                    // its old content.
                    if offset == 0 || matches!(self.gap, Some((0, _, true))) {
                        (self.recycled, self.gap) = (true, Some((0, false, true)));
                    }
                    offset = self.skip(offset, true, false);
                }
                Extent::OtherFormat(_) | Extent::More(_) => offset = self.skip(offset, true, false),
                Extent::Chunk { header, .. } => {
                    self.end_gap(offset, each);
                    offset = self.on_chunk(bytes, offset, &header, None, each);
                }
                Extent::BadPayload { header, torn, .. } => {
                    self.end_gap(offset, each);
                    offset = self.on_chunk(bytes, offset, &header, Some(torn), each);
                }
            }
        }

        self.end_gap(self.size, each);
        Ok(())
    }

    fn skip(&mut self, offset: u64, written: bool, torn: bool) -> u64 {
        // Only the first block of a gap is known to be a chunk boundary, so only its `torn` flag is
        // kept.
        let gap = self.gap.get_or_insert((offset, false, torn));
        gap.1 |= written && !self.recycled;
        offset + BLOCK_SIZE as u64
    }

    fn end_gap(&mut self, end: u64, each: &mut dyn FnMut(Finding)) {
        let Some((offset, written, torn)) = self.gap.take() else { return };
        let segment = self.segment;
        let size = end - offset;
        if written || end != self.size {
            each(Finding::Damage { segment, offset, size, torn });
        } else {
            each(Finding::Unused { segment, offset, size });
        }
    }

    fn on_chunk(
        &mut self,
        bytes: &[u8],
        offset: u64,
        header: &Header,
        damage: Option<bool>,
        each: &mut dyn FnMut(Finding),
    ) -> u64 {
        self.recycled |= header.recycled;
        let segment = self.segment;
        let size = header.chunk_size() as u64;

        each(Finding::Chunk(ChunkSummary {
            segment,
            offset,
            size,
            number: header.number,
            incarnation: header.address.incarnation,
            first_sequence: header.first_sequence,
            last_sequence: header.last_sequence,
            durable_upto: header.durable_upto,
            aside: header.cold,
            whole: damage.is_none(),
        }));

        let payload = &bytes[CHUNK_HEADER_SIZE..CHUNK_HEADER_SIZE + header.payload_size as usize];
        let mut start = 0;
        while start < payload.len() {
            let address = DiskAddress {
                offset: header.address.offset + (CHUNK_HEADER_SIZE + start) as u32,
                ..header.address
            };
            match record::decode(&payload[start..], address) {
                Ok(frame) => {
                    each(Finding::Record(summary(&frame, header, address)));
                    start += frame.size;
                }
                Err(record::RecordError::Checksum { size }) => start += size,
                Err(record::RecordError::Field(_)) => break,
            }
        }

        if let Some(torn) = damage {
            each(Finding::Damage { segment, offset, size, torn });
        }
        offset + size
    }
}

fn summary(frame: &record::Frame<'_>, header: &Header, address: DiskAddress) -> RecordSummary {
    let record = frame.stored();
    RecordSummary {
        sequence: header.first_sequence + u64::from(frame.sequence_delta),
        offset: u64::from(address.offset),
        size: frame.size as u64,
        kind: record.kind,
        stream: record.stream,
        position: record.position,
        stamp: record.stamp,
        commit: record.commit,
        payload_size: record.payload.len() as u64,
        plain_size: frame.plain_size.map(|size| size as u64),
        encrypted: frame.is_encrypted(),
    }
}

/// Fills `buffer` from `offset`, with zeros for bytes past the end of the file.
fn read_zero_padded(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => {
                buffer[done..].fill(0);
                return Ok(());
            }
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
