//! Extracts the intact records from a chunk, which may be partly corrupt.

use crate::Location;
use crate::format::chunk::Header;
use crate::format::{DiskAddress, record};
use crate::keys::DataKey;
use crate::limits::CHUNK_HEADER_SIZE;
use crate::record::Record;

/// Iterates over the records of a chunk that pass their checksum and can be decoded. A corrupt
/// record is skipped by its claimed size; if that size is wrong, no later checksum in the chunk
/// matches.
pub(super) struct RecordReader<'k> {
    key: Option<&'k DataKey>,
    pub(super) count: u64,
    /// The next expected sequence.
    expected: u64,
    /// The first and last sequence of the missing records.
    pub(super) missing: Option<(u64, u64)>,
}

/// A decoded record and the payload offset of the next one.
pub(super) struct NextRecord<'a> {
    pub(super) decoded: record::Decoded<'a>,
    pub(super) location: Location,
    pub(super) end: usize,
}

impl<'k> RecordReader<'k> {
    /// Creates a reader. In an encrypted directory, `key` is the chunk's data key.
    pub(super) fn new(header: &Header, key: Option<&'k DataKey>) -> RecordReader<'k> {
        RecordReader { key, count: 0, expected: header.first_sequence, missing: None }
    }

    /// Returns the first intact record at or after payload offset `start`.
    pub(super) fn next<'a>(
        &mut self,
        chunk: &'a [u8],
        header: &Header,
        mut start: usize,
    ) -> Option<NextRecord<'a>> {
        let payload_size = header.payload_size as usize;
        let payload = &chunk[CHUNK_HEADER_SIZE..CHUNK_HEADER_SIZE + payload_size];
        while start < payload_size {
            let offset = header.address.offset + (CHUNK_HEADER_SIZE + start) as u32;
            match record::decode(&payload[start..], DiskAddress { offset, ..header.address }) {
                Ok(frame) => {
                    let size = frame.size;
                    let Ok(decoded) = frame.open(self.key) else {
                        start += size;
                        continue;
                    };
                    let sequence = header.first_sequence + u64::from(frame.sequence_delta);
                    let fits = self.expected <= sequence && sequence <= header.last_sequence;
                    if !(fits || header.cold) {
                        return None;
                    }
                    if self.expected < sequence {
                        self.miss(self.expected, sequence - 1);
                    }
                    self.expected = sequence + 1;
                    self.count += 1;
                    let segment = header.address.segment;
                    let location = Location { segment, offset, size: size as u32 };
                    return Some(NextRecord { decoded, location, end: start + size });
                }
                Err(record::RecordError::Checksum { size }) => start += size,
                Err(record::RecordError::Field(_)) => return None,
            }
        }
        None
    }

    pub(super) fn end(&mut self, header: &Header) {
        if self.expected <= header.last_sequence {
            self.miss(self.expected, header.last_sequence);
        }
    }

    fn miss(&mut self, first: u64, last: u64) {
        let start = self.missing.map_or(first, |(start, _)| start);
        self.missing = Some((start, last));
    }
}

/// Calls `each` for every intact record of a chunk.
pub(super) fn records_of(
    chunk: &[u8],
    header: &Header,
    key: Option<&DataKey>,
    mut each: impl FnMut(&Record<'_>, Location),
) {
    let mut found = RecordReader::new(header, key);
    let mut start = 0;
    while let Some(next) = found.next(chunk, header, start) {
        each(&next.decoded.record(), next.location);
        start = next.end;
    }
}
