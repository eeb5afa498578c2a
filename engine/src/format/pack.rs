//! Compression and encryption settings for record payloads. Compression comes first.
//!
//! Invariant: a payload is stored compressed only if it has at least `COMPRESSED_SIZE_MIN` bytes
//! and shrinks by at least an eighth.
//!
//! Compression uses the LZ4 block format, without frame or size, because the record stores both
//! sizes. Incompressible payloads tend to come in runs, so after several consecutive failures only
//! a sample of payloads is tried until one compresses again.

use std::rc::Rc;

use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size,
};

use crate::batch::Batch;
use crate::keys::DataKey;
use crate::limits::{COMPRESSED_SIZE_MIN, SEAL_TAG_SIZE};
use crate::record::{Record, RecordKind};

/// Number of consecutive incompressible payloads after which compression is only sampled.
const FAILURE_COUNT_MAX: u32 = 4;
/// While sampling, one payload in this many is tried.
const TRIED_ONE_IN: u32 = 16;
/// Maximum expansion ratio of LZ4: each length byte extends a match by 255 bytes.
pub(crate) const EXPANSION_MAX: usize = 255;

/// Compression state and encryption key of one write stream.
#[derive(Debug, Default)]
pub(crate) struct Packer {
    compressor: Option<Compressor>,
    key: Option<Rc<DataKey>>,
    pub(crate) counts: Counts,
}

/// Compression statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    /// Payload bytes before compression.
    pub(crate) given: u64,
    /// Payload bytes as stored.
    pub(crate) stored: u64,
    /// Number of payloads stored compressed.
    pub(crate) compressed: u64,
    /// Number of payloads that were tried and did not shrink enough.
    pub(crate) incompressible: u64,
}

impl Packer {
    pub(crate) fn new(compress: bool, key: Option<Rc<DataKey>>) -> Packer {
        let compressor = compress.then(Compressor::default);
        Packer { compressor, key, counts: Counts::default() }
    }

    /// Returns the data key, if encryption is on.
    pub(crate) fn key(&self) -> Option<&DataKey> {
        self.key.as_deref()
    }

    /// Returns the number of bytes that encryption adds to a record.
    pub(crate) fn tag_size(&self) -> usize {
        if self.key.is_some() { SEAL_TAG_SIZE } else { 0 }
    }

    /// Returns the compressed payload, or `None` if it should be stored uncompressed.
    pub(crate) fn compress(&mut self, record: &Record<'_>) -> Option<&[u8]> {
        let payload = record.payload;
        self.counts.given += payload.len() as u64;
        let packed = self.compressor.as_mut().filter(|_| should_compress(record));
        let packed = packed.and_then(|compressor| compressor.compress(payload, &mut self.counts));
        self.counts.stored += packed.map_or(payload.len(), <[u8]>::len) as u64;
        packed
    }
}

/// Returns whether the payload is large enough and holds at most one value. The segment usage table
/// (`store::segment_usage`) estimates a value's live bytes from its record's size, which does not
/// work for several values compressed together.
fn should_compress(record: &Record<'_>) -> bool {
    if record.payload.len() < COMPRESSED_SIZE_MIN {
        return false;
    }
    match record.kind {
        RecordKind::State | RecordKind::Page => true,
        RecordKind::Entry | RecordKind::Item | RecordKind::Moved => {
            Batch::decode(record.payload).map_or(true, |batch| batch.operation_count() <= 1)
        }
    }
}

#[derive(Default)]
struct Compressor {
    /// Hash table for payloads under 64 KiB. It is half the size, so it is faster to clear before
    /// each use.
    small: CompressTable,
    large: Option<CompressTable>,
    buffer: Vec<u8>,
    /// Number of consecutive incompressible payloads.
    failures: u32,
    /// Number of payloads skipped since the last attempt.
    skipped: u32,
}

impl Compressor {
    fn compress(&mut self, payload: &[u8], counts: &mut Counts) -> Option<&[u8]> {
        if FAILURE_COUNT_MAX <= self.failures && self.skipped + 1 < TRIED_ONE_IN {
            self.skipped += 1;
            return None;
        }
        self.skipped = 0;
        let size_max = get_maximum_output_size(payload.len());
        if self.buffer.len() < size_max {
            self.buffer.resize(size_max, 0);
        }
        let table = match payload.len() < usize::from(u16::MAX) {
            true => &mut self.small,
            false => self.large.get_or_insert_with(CompressTable::large),
        };
        let size = compress_into_with_table(payload, &mut self.buffer, table);
        let size = size.expect("the buffer has the maximum output size");
        if payload.len() - payload.len() / 8 < size {
            self.failures = self.failures.saturating_add(1);
            counts.incompressible += 1;
            return None;
        }
        self.failures = 0;
        counts.compressed += 1;
        Some(&self.buffer[..size])
    }
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Compressor({} failures)", self.failures)
    }
}

/// Decompresses `packed`. Returns `None` unless the result has exactly `plain_size` bytes.
/// Allocates `plain_size` bytes, which the caller must have checked against the limits.
pub(crate) fn expand(packed: &[u8], plain_size: usize) -> Option<Vec<u8>> {
    let mut plain = vec![0; plain_size];
    let size = decompress_into(packed, &mut plain).ok()?;
    (size == plain_size).then_some(plain)
}

#[cfg(test)]
mod tests;
