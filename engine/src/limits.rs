//! The engine's size and count limits. Relations between them are checked at compile time.

use crate::batch;
use crate::disk::BLOCK_SIZE;

/// Maximum key size that callers should accept, in bytes.
pub const KEY_SIZE_MAX: usize = 4 * 1024;
/// Maximum value size that callers should accept, in bytes.
pub const VALUE_SIZE_MAX: usize = 1024 * 1024;
/// Maximum payload size of a record, in bytes: a value, its key and the batch encoding.
pub const RECORD_PAYLOAD_SIZE_MAX: usize = VALUE_SIZE_MAX + 64 * 1024;
/// Maximum size of a record header, in bytes.
pub const RECORD_OVERHEAD_MAX: usize = 64;
/// Size of the authentication tag of an encrypted record, in bytes.
pub(crate) const SEAL_TAG_SIZE: usize = 16;
/// Minimum payload size for compression, in bytes.
pub(crate) const COMPRESSED_SIZE_MIN: usize = 256;
/// Fixed cost of replaying one record, as the number of bytes that take about as long to read.
pub(crate) const RECORD_WEIGHT: usize = 256;
/// Maximum size of a chunk (the unit of one write), in bytes, including header and padding.
pub const CHUNK_SIZE_MAX: usize = 2 * 1024 * 1024;
/// Size of a chunk header, in bytes.
pub const CHUNK_HEADER_SIZE: usize = 128;
/// Maximum size of the chunks that share one flush, in bytes. A single chunk may exceed it.
pub const GROUP_SIZE_MAX: usize = 8 * 1024 * 1024;
/// `GROUP_SIZE_MAX` for the cold stream. It is small so that cold writes do not delay commits for
/// long.
pub(crate) const COLD_GROUP_SIZE_MAX: usize = 1024 * 1024;
/// Maximum number of non-durable bytes in the cold stream. Appends beyond it fail with
/// `EngineError::Busy`.
pub const COLD_PENDING_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Bytes read by one `Engine::scan`, unless a single chunk is larger.
pub(crate) const SCAN_SIZE: usize = 256 * 1024;
/// Maximum number of chunk buffers kept for reuse.
pub(crate) const SPARE_COUNT_MAX: usize = 4;
/// Minimum capacity of a new chunk buffer, in bytes, so that most chunks fit into any reused one.
pub(crate) const SPARE_SIZE_MIN: usize = 64 * 1024;
/// Maximum capacity of a buffer kept for reuse, in bytes.
pub(crate) const SPARE_SIZE_MAX: usize = 512 * 1024;
/// Maximum number of non-durable bytes in the main stream. Appends beyond it fail with
/// `EngineError::Busy`.
pub const PENDING_SIZE_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of device reads in flight. Further reads are queued in the engine.
pub const READ_COUNT_MAX: usize = 64;
/// Default segment size, in bytes.
pub(crate) const SEGMENT_SIZE_DEFAULT: u64 = 64 * 1024 * 1024;
/// The `Options::segment_size` of a log without a size limit that manages its own space: segments
/// grow with the log up to `SEGMENT_SIZE_DEFAULT`, and it preallocates a reserve for a full device.
pub const SEGMENT_SIZE_AUTO: u64 = 0;
/// Size of the first segments with `SEGMENT_SIZE_AUTO`, in bytes.
pub(crate) const SEGMENT_SIZE_AUTO_MIN: u64 = 4 * 1024 * 1024;
/// Minimum segment size, in bytes. Only tests use segments this small.
pub const SEGMENT_SIZE_MIN: u64 = 2 * BLOCK_SIZE as u64;
/// Maximum segment size, in bytes.
pub(crate) const SEGMENT_SIZE_MAX: u64 = 1024 * 1024 * 1024;
/// Maximum length of a node name, in bytes.
pub const NAME_SIZE_MAX: usize = 64;
/// Size of one recovery read, in bytes. Any chunk fits into it.
pub(crate) const WINDOW_SIZE: usize = CHUNK_SIZE_MAX;

const _: () = {
    assert!(KEY_SIZE_MAX <= batch::KEY_SIZE_MAX);
    assert!(VALUE_SIZE_MAX <= batch::VALUE_SIZE_MAX);
    assert!(KEY_SIZE_MAX + VALUE_SIZE_MAX < RECORD_PAYLOAD_SIZE_MAX);
    let record_size_max = RECORD_PAYLOAD_SIZE_MAX + RECORD_OVERHEAD_MAX + SEAL_TAG_SIZE;
    assert!(CHUNK_HEADER_SIZE + record_size_max <= CHUNK_SIZE_MAX);
    assert!(CHUNK_SIZE_MAX.is_multiple_of(BLOCK_SIZE));
    assert!(CHUNK_SIZE_MAX <= GROUP_SIZE_MAX);
    assert!(GROUP_SIZE_MAX <= PENDING_SIZE_MAX);
    assert!(SPARE_SIZE_MIN <= SPARE_SIZE_MAX);
    assert!(SPARE_SIZE_MIN.is_multiple_of(BLOCK_SIZE));
    // The header fits into the first sector, so a torn write keeps all of it or none.
    assert!(CHUNK_HEADER_SIZE <= 512);
    // A chunk fits into any window that starts at its first byte.
    assert!(CHUNK_SIZE_MAX <= WINDOW_SIZE);
    assert!(CHUNK_SIZE_MAX as u64 <= SEGMENT_SIZE_AUTO_MIN);
    assert!(SEGMENT_SIZE_MIN <= SEGMENT_SIZE_DEFAULT && SEGMENT_SIZE_DEFAULT <= SEGMENT_SIZE_MAX);
    assert!(SEGMENT_SIZE_MAX <= u32::MAX as u64);
};

/// Approximate number of segments in a size-limited log. A few segments are always open or
/// reserved, so smaller segments leave more of the limit for garbage to accumulate before
/// compaction.
pub const LOG_SEGMENT_COUNT: u64 = 256;

/// Returns a segment size that divides a disk limit into about `count` segments. Space is
/// reclaimed a segment at a time, so a small disk needs small segments.
pub fn segment_size_for(disk_bytes_max: u64, count: u64) -> u64 {
    // One chunk can be up to half of this.
    const SMALLEST: u64 = 4 << 20;
    if disk_bytes_max == 0 {
        return SEGMENT_SIZE_AUTO;
    }
    let power = 1 << (disk_bytes_max / count).max(1).ilog2();
    power.clamp(SMALLEST, crate::Options::default().segment_size)
}
