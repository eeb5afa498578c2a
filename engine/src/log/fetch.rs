//! Batched reads of records at arbitrary locations, used for the many small pages of a checkpoint.
//!
//! Reading them one by one would wait for the device each time. Pages written together are
//! adjacent, so nearby records are coalesced into one read, and many reads run concurrently.

use bytes::Bytes;

use super::disk_io::{DiskIo, ReadBatch};
use crate::Location;
use crate::disk::{Area, BLOCK_SIZE};

/// Maximum gap between records that are coalesced into one read, in bytes.
const GAP_SIZE_MAX: u64 = 16 * 1024;
/// Maximum size of one read in bytes, unless a single record is larger.
const READ_SIZE_MAX: u64 = 1024 * 1024;
/// Records below this size in bytes are copied out of the read buffer.
const COPIED_SIZE_MAX: u32 = 16 * 1024;
/// Maximum size of one batch in bytes, unless a single record is larger.
const BATCH_SIZE_MAX: u64 = 4 * 1024 * 1024;

/// A contiguous range of blocks in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockRange {
    pub(super) segment: u32,
    pub(super) start: u64,
    pub(super) end: u64,
}

impl BlockRange {
    /// Returns the blocks that hold a record.
    pub(super) fn of(location: Location) -> BlockRange {
        let block = BLOCK_SIZE as u64;
        let start = u64::from(location.offset);
        let size = u64::from(location.size);
        let end = (start + size).next_multiple_of(block);
        BlockRange { segment: location.segment, start: start / block * block, end }
    }

    fn joined(self, next: BlockRange) -> Option<BlockRange> {
        let is_near = self.segment == next.segment && next.start <= self.end + GAP_SIZE_MAX;
        let joined = BlockRange { end: self.end.max(next.end), ..self };
        (is_near && joined.end - joined.start <= READ_SIZE_MAX).then_some(joined)
    }
}

/// The data of a completed fetch, sorted by address.
pub(super) struct Fetched(Vec<(BlockRange, Bytes)>);

impl Fetched {
    /// Returns the bytes of a record, if the fetch covered it.
    pub(super) fn bytes(&self, location: Location) -> Option<Bytes> {
        let wanted = BlockRange::of(location);
        let is_before = |(read, _): &(BlockRange, Bytes)| {
            (read.segment, read.start) <= (wanted.segment, wanted.start)
        };
        let (read, blocks) = &self.0[self.0.partition_point(is_before).checked_sub(1)?];
        let is_in = read.segment == wanted.segment && wanted.end <= read.end;
        is_in.then(|| {
            let start = (u64::from(location.offset) - read.start) as usize;
            let record = start..start + location.size as usize;
            // A small record must not keep the whole read buffer alive.
            match location.size < COPIED_SIZE_MAX {
                true => Bytes::copy_from_slice(&blocks[record]),
                false => blocks.slice(record),
            }
        })
    }
}

/// Returns how many of the first locations form one batch.
pub(super) fn batch_len(wanted: &[Location]) -> usize {
    let mut size = 0;
    let fits = |location: &&Location| {
        size += u64::from(location.size);
        size <= BATCH_SIZE_MAX
    };
    wanted.iter().take_while(fits).count().max(1).min(wanted.len())
}

/// A fetch in progress.
pub(super) struct Fetch(Vec<BlockRange>, ReadBatch);

/// Starts reading the blocks of these records. Each location must be within an existing segment.
pub(super) fn begin(disk_io: &mut DiskIo, wanted: &[Location]) -> Fetch {
    let mut sorted: Vec<BlockRange> = wanted.iter().copied().map(BlockRange::of).collect();
    sorted.sort_unstable_by_key(|block_range| (block_range.segment, block_range.start));
    let mut block_ranges: Vec<BlockRange> = Vec::new();
    for next in sorted {
        match block_ranges.last_mut().and_then(|last| Some((last.joined(next)?, last))) {
            Some((joined, last)) => *last = joined,
            None => block_ranges.push(next),
        }
    }
    let ranges = block_ranges.iter().map(|&BlockRange { segment, start, end }| {
        (Area::Segment(segment), start, (end - start) as usize)
    });
    let reads = disk_io.begin_reads(ranges.collect());
    Fetch(block_ranges, reads)
}

/// Waits for a fetch to complete.
pub(super) async fn end(disk_io: &mut DiskIo, fetch: Fetch) -> Fetched {
    let Fetch(block_ranges, reads) = fetch;
    let blocks = disk_io.end_reads(reads).await.into_iter().map(Bytes::from_owner);
    Fetched(block_ranges.into_iter().zip(blocks).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Buffer;
    use crate::disk::memory::{MemoryDisk, finish};

    fn location(segment: u32, offset: u32, size: u32) -> Location {
        Location { segment, offset, size }
    }

    /// Covers adjacent, block-crossing, distant and duplicate locations. Each block is filled with
    /// its own number.
    #[test]
    fn coalesced_reads_return_each_record() {
        let wanted = [
            location(2, 9 * 4096 + 17, 5_000),
            location(1, 40, 10),
            location(2, 9 * 4096 + 5_017, 3),
            location(2, 200 * 4096, 4096),
            location(1, 40, 10),
            location(1, 4_000, 200),
        ];
        let disk = MemoryDisk::new();
        let mut disk_io = DiskIo::new(Box::new(disk.clone()));
        let mut blocks = Buffer::zeroed(256 * 4096);
        blocks.chunks_mut(4096).zip(0..=255).for_each(|(block, number)| block.fill(number));
        for segment in [1, 2] {
            disk.put(Area::Segment(segment), blocks.len() as u64);
        }
        finish(disk_io.write(Area::Segment(1), 0, copy(&blocks))).expect("the disk has no faults");
        finish(disk_io.write(Area::Segment(2), 0, copy(&blocks))).expect("the disk has no faults");
        let before = disk.completed();
        let fetch = begin(&mut disk_io, &wanted);
        let fetched = finish(end(&mut disk_io, fetch));
        assert_eq!(disk.completed() - before, 3, "distant records are not coalesced");
        for Location { offset, size, .. } in wanted {
            let start = offset as usize;
            let end = (offset + size) as usize;
            for location in wanted.iter().filter(|location| location.offset == offset) {
                assert_eq!(
                    fetched.bytes(*location).as_deref(),
                    Some(&blocks[start..end]),
                    "{location:?}"
                );
            }
        }
        assert_eq!(fetched.bytes(location(2, 100 * 4096, 10)), None, "not requested");
        assert_eq!(fetched.bytes(location(3, 40, 10)), None, "not requested");
    }

    fn copy(buffer: &Buffer) -> Buffer {
        let mut copy = Buffer::zeroed(buffer.len());
        copy.copy_from_slice(buffer);
        copy
    }

    /// A batch is bounded in size but never empty.
    #[test]
    fn large_lists_are_fetched_in_batches() {
        let half = location(1, 0, BATCH_SIZE_MAX as u32 / 2);
        assert_eq!(batch_len(&[half, half, half]), 2);
        assert_eq!(batch_len(&[location(1, 0, u32::MAX), half]), 1);
    }
}
