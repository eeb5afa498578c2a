//! The backup file format. `EVENKEEL SNAPSHOT NEXT` sends parts in the same encoding.
//!
//! ```text
//! header │ part … part │ shard end │ part … │ shard end │ … │ end    shards in order, each once
//!
//! every frame:
//! offset  size  field
//!      0     4  magic            0x4B42_4B45, "EKBK"
//!      4     1  version          1, or 4 for a part with a value that is no string
//!      5     1  kind             1 header, 2 part, 3 shard end, 4 end
//!      6     2  zero
//!      8     4  body_size        bytes, 0..=BODY_SIZE_MAX
//!     12     4  body_checksum    CRC-32 (IEEE) of the body
//!     16     8  index            frame number within the file: 0, 1, 2, …
//!     24     4  head_checksum    CRC-32 of the backup id (0 in the header frame) and the frame's
//!                                file offset, 8 bytes each, followed by bytes 0 to 23
//!     28     …  body
//!
//! bodies (size in bytes, then field):
//! header:     8 id, never 0; 8 cluster; 8 placement map epoch; 8 started_ms; 4 shard_count;
//!             4 length, then the name and version of the software that wrote the file
//! part:       4 shard; 4 entry_count; that many entries, see `entries`
//! shard end:  4 shard; 8 position; 8 taken_ms; 8 key_count; 8 part_count; 8 entry_bytes
//! end:        8 finished_ms; 8 key_count; 8 part_count; 8 entry_bytes;
//!             4 CRC-32 of all bytes before this frame
//! ```
//!
//! Integers are little-endian. Times are Unix milliseconds. This is format 1, which holds one
//! keyspace. Format 2 is a `Manifest` followed by several such streams, and `FileReader` reads both.
//!
//! **Invariant.** `Reader` reaches the end without a `Damage` error only for the complete,
//! unmodified output of `Writer`. A frame's checksum is valid only at its own offset in its own
//! file, each shard end records the totals for that shard, and the last frame records the totals
//! for the file.

use alloc::string::String;

use crc32fast::Hasher;

mod entries;
mod manifest;
mod read;
mod siblings;
mod write;

pub use entries::{ENTRY_OVERHEAD, Entries, Entry, PartBuilder, part};
pub use manifest::{FileReader, Keyspace, Manifest};
pub use read::{Damage, Fault, Frame, Reader};
pub use siblings::{SIBLINGS_SIZE_MAX, Sibling};
pub use write::{Progress, Writer};

/// Size of the fixed fields before a frame's body, in bytes.
pub const HEAD_SIZE: usize = 28;
/// Maximum size of a frame body, in bytes. Entries are never split across parts, so the largest key
/// with the largest value must fit.
pub const BODY_SIZE_MAX: usize = 1024 * 1024 + 64 * 1024;
/// Maximum size of a part in bytes, unless the part holds a single entry.
pub const PART_SIZE: usize = 128 * 1024;
/// Maximum number of shards in a backup.
pub const SHARD_COUNT_MAX: u32 = 16_384;
/// Maximum size of `Header::software`, in bytes.
pub(crate) const SOFTWARE_SIZE_MAX: usize = 256;
/// The format version of every frame, except for a part that needs a newer one.
pub const VERSION: u8 = 1;

/// The format version of a part with a value that is no string.
const TYPES_VERSION: u8 = 4;

const MAGIC: u32 = 0x4B42_4B45;
const KIND_HEADER: u8 = 1;
const KIND_PART: u8 = 2;
const KIND_SHARD_END: u8 = 3;
const KIND_END: u8 = 4;
const KIND_MANIFEST: u8 = 5;

const _: () = {
    assert!(PART_SIZE <= BODY_SIZE_MAX);
    assert!(BODY_SIZE_MAX <= u32::MAX as usize);
};

/// The first frame of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// Unique id of the backup. Never 0.
    pub id: u64,
    /// Id of the source cluster.
    pub cluster: u64,
    /// The epoch of the cluster's placement map.
    pub epoch: u64,
    /// Time at which the backup started, in Unix milliseconds.
    pub started_ms: u64,
    /// Number of shards in the backup.
    pub shard_count: u32,
    /// Name and version of the software that wrote the file, at most `SOFTWARE_SIZE_MAX` bytes.
    pub software: String,
}

/// The frame that follows the last part of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardEnd {
    /// Shard number.
    pub shard: u32,
    /// Log index of the shard's snapshot. The backup reflects exactly the entries up to this index.
    pub position: u64,
    /// Time of the snapshot, in Unix milliseconds. Keys that had expired by then are omitted.
    pub taken_ms: u64,
    /// Totals over the shard's parts.
    pub size: Size,
}

/// The last frame of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct End {
    /// Time at which the backup finished, in Unix milliseconds.
    pub finished_ms: u64,
    /// Totals over all parts.
    pub size: Size,
}

/// Totals for a shard or for a whole backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    /// Number of keys.
    pub key_count: u64,
    /// Number of parts.
    pub part_count: u64,
    /// Total size of the entries, in bytes.
    pub entry_bytes: u64,
}

impl Size {
    /// Adds one part to the totals.
    fn add(&mut self, key_count: u32, entry_bytes: usize) {
        self.key_count += u64::from(key_count);
        self.part_count += 1;
        self.entry_bytes += entry_bytes as u64;
    }
}

/// Computes a frame's head checksum, which binds the frame to its backup and its file offset.
fn head_checksum(id: u64, offset: u64, head: &[u8]) -> u32 {
    let mut hasher = Hasher::new();
    hasher.update(&id.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.update(head);
    hasher.finalize()
}

#[cfg(test)]
mod tests;
