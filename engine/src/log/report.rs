//! The log's options, events and status.

use bytes::Bytes;

use super::Engine;
use super::scan::Piece;
use crate::Identity;
use crate::Location;
use crate::error::ReadError;
use crate::keys::{Encryption, KeyId, Seed};
use crate::limits::{CHUNK_SIZE_MAX, SEGMENT_SIZE_DEFAULT};
use crate::record::Sequence;

/// Configuration of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Size of new segments in bytes, a multiple of 4096, or `limits::SEGMENT_SIZE_AUTO`.
    pub segment_size: u64,
    /// Open the log even if acknowledged data is corrupt. `Opened::damaged` lists the ranges.
    pub serve_with_holes: bool,
    /// Maximum total size of all segments in bytes, including free ones. 0 means no limit.
    pub log_size_max: u64,
    /// Size in bytes at which a chunk is closed, at most `CHUNK_SIZE_MAX`. A larger record gets its
    /// own chunk.
    pub chunk_size: usize,
    /// Compress payloads where that saves at least an eighth.
    pub compress: bool,
    /// Encrypt payloads. Encryption is fixed when the directory is created, and every open must
    /// match.
    pub encryption: Option<Encryption>,
    /// Unpredictable bytes from which a log that has no secret yet draws one. Without a secret,
    /// recovery can mistake a stored value for a chunk, so set this if the values are not trusted.
    pub secret_seed: Option<Seed>,
    /// The cluster ID and node name that the directory must belong to.
    pub owner: Option<(u64, String)>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_size: SEGMENT_SIZE_DEFAULT,
            serve_with_holes: false,
            log_size_max: 0,
            chunk_size: CHUNK_SIZE_MAX,
            compress: false,
            encryption: None,
            secret_seed: None,
            owner: None,
        }
    }
}

/// A corrupt range of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DamagedRange {
    /// The segment in which the range starts.
    pub segment: u32,
    /// Offset of the range in that segment, at chunk granularity.
    pub offset: u64,
    /// Size in bytes, or 0 if unknown.
    pub size: u64,
    /// The first record that may be missing, or 0 for an index page, which has no sequence.
    pub first: Sequence,
    /// The last record that may be missing.
    pub last: Sequence,
    /// The log proves that these records were durable. If false, the range is reported only because
    /// a power loss cannot explain its content.
    pub acknowledged: bool,
}

impl std::fmt::Display for DamagedRange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let DamagedRange { segment, offset, first, last, .. } = self;
        write!(formatter, "segment-{segment:08}.log at byte {offset}, ")?;
        match first.0 {
            0 => write!(formatter, "an index page"),
            first => write!(formatter, "records {first} to {}", last.0),
        }
    }
}

/// The result of recovery by `Engine::open`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The owner of the directory.
    pub identity: Identity,
    /// Increases on every open after an unclean stop. Once a record has been written, it also
    /// increases when the log gets its secret, and on every open of an encrypted directory.
    pub incarnation: u64,
    /// The last process stopped cleanly.
    pub clean: bool,
    /// A torn tail was truncated. It held only writes that were never reported durable.
    pub torn: bool,
    /// Ranges in which acknowledged data is missing. Empty unless `Options::serve_with_holes` is
    /// set or `Replay::has_copies` returned true.
    pub damaged: Vec<DamagedRange>,
    /// Number of records replayed.
    pub records: u64,
    /// The last record's sequence.
    pub sequence: Sequence,
}

/// Identifies a read from `Engine::read` to `Event::Read`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadTicket(pub u64);

/// Identifies a scan from `Engine::scan` to `Event::Scanned`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScanTicket(pub u64);

/// An event reported by `Engine::poll`.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// All records up to this sequence are durable.
    Durable(Sequence),
    /// A read has completed.
    Read {
        /// The ticket returned by `Engine::read`.
        ticket: ReadTicket,
        /// The record's payload.
        result: Result<Bytes, ReadError>,
    },
    /// A read by approximate location has completed.
    Located {
        /// The ticket returned by `Engine::locate`.
        ticket: ReadTicket,
        /// The record.
        result: Result<Located, ReadError>,
    },
    /// A scan has completed.
    Scanned {
        /// The ticket returned by `Engine::scan`.
        ticket: ScanTicket,
        /// The data that was read.
        piece: Piece,
    },
    /// Cold records became durable, a checkpoint took effect, or space was freed.
    Housekeeping,
    /// The clean stop is recorded. The engine accepts no more work.
    Closed,
}

/// A record read by approximate location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// The record's exact location.
    pub location: Location,
    /// See `Record::position`.
    pub position: u64,
    /// See `Record::payload`.
    pub payload: Bytes,
}

/// Engine metrics. Counters start at zero when the engine opens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EngineStatus {
    /// Name of the disk backend.
    pub disk: &'static str,
    /// This run's incarnation.
    pub incarnation: u64,
    /// Number of segments, including spare and free ones.
    pub segments: u64,
    /// Number of released segment files waiting to be recycled.
    pub segments_free: u64,
    /// Number of segments released after compaction.
    pub segments_released: u64,
    /// Number of released segments that were recycled.
    pub segments_recycled: u64,
    /// Total size of all segments in bytes.
    pub segment_bytes: u64,
    /// Bytes appended and not yet durable.
    pub pending_bytes: u64,
    /// Sequence of the last appended record.
    pub appended: Sequence,
    /// Sequence of the last durable record.
    pub durable: Sequence,
    /// Number of chunks written to the main stream.
    pub chunks: u64,
    /// Bytes written to the main stream, including headers and padding.
    pub chunk_bytes: u64,
    /// Number of chunks written to the cold stream, by compaction and checkpoints.
    pub cold_chunks: u64,
    /// Bytes written to the cold stream.
    pub cold_bytes: u64,
    /// Number of checkpoints that took effect.
    pub checkpoints: u64,
    /// The segment in which replay would begin.
    pub start_segment: u32,
    /// Free space in bytes, or `u64::MAX` if no limit is known.
    pub room_bytes: u64,
    /// Bytes read by scans.
    pub scan_bytes: u64,
    /// Number of flushes of the main stream.
    pub flushes: u64,
    /// Histogram of records per flush. Element i counts flushes of 2^(i-1) to 2^i - 1 records; the
    /// last element also counts all larger ones.
    pub flush_records: [u64; 16],
    /// Number of reads submitted to the device.
    pub device_reads: u64,
    /// Number of reads served from chunks that were not yet durable.
    pub memory_reads: u64,
    /// Number of reads retried after a failed first attempt.
    pub read_retries: u64,
    /// Number of reads that ended in a `ReadError`.
    pub read_errors: u64,
    /// Number of superblock updates that recorded `durable_upto`.
    pub watermarks: u64,
    /// There is no space for another segment.
    pub full: bool,
    /// Payload bytes appended, before compression.
    pub payload_bytes: u64,
    /// Payload bytes appended, as stored.
    pub stored_bytes: u64,
    /// Number of payloads stored compressed.
    pub compressed: u64,
    /// Number of payloads that proved incompressible and were stored uncompressed.
    pub incompressible: u64,
    /// ID of the root key, if the directory is encrypted.
    pub key: Option<KeyId>,
}

impl Engine {
    /// Returns the number of the latest superblock update. Opening the log raises it.
    pub fn generation(&self) -> u64 {
        self.superblock.generation
    }

    /// Returns the `generation` of the last clean stop, or 0 if a process has called
    /// `forget_stop` since. Earlier releases count as having called it.
    pub fn stop_generation(&self) -> u64 {
        self.superblock.stop_generation
    }

    /// Returns the current metrics.
    pub fn status(&self) -> EngineStatus {
        let log = self.log.write_buffer.counts();
        let cold = self.cold.write_buffer.counts();
        EngineStatus {
            incarnation: self.log.write_buffer.writer().incarnation,
            segments: self.segments.count(),
            segments_free: self.segments.free_count(),
            segment_bytes: self.segments.bytes(),
            pending_bytes: (self.log.write_buffer.pending() + self.cold.write_buffer.pending())
                as u64,
            appended: Sequence(self.log.write_buffer.cursor().sequence),
            durable: Sequence(self.log.durable),
            start_segment: self.start_segment(),
            room_bytes: self.free_space(),
            read_retries: self.reads.retries,
            full: self.segments.is_full(),
            payload_bytes: log.given + cold.given,
            stored_bytes: log.stored + cold.stored,
            compressed: log.compressed + cold.compressed,
            incompressible: log.incompressible + cold.incompressible,
            key: self.superblock.wrap.map(|wrap| wrap.root),
            ..self.status.clone()
        }
    }
}
