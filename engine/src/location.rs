//! Where a record lies in the log.

/// A `Vicinity` says where a record begins within so many bytes. No record with a value is shorter.
pub(crate) const GRANULE_SIZE: u32 = 16;

/// A record's place: enough to read it back with one device read.
///
/// Stays true for as long as the segment is neither recycled nor compacted; the log says when that
/// happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Location {
    /// The log's segment.
    pub segment: u32,
    /// First byte of the record in the segment.
    pub offset: u32,
    /// The record's size in bytes, header included.
    pub size: u32,
}

/// A record's place in fewer bits: enough to find it with one device read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vicinity {
    /// The log's segment.
    pub segment: u32,
    /// A multiple of 16: the record begins here, or up to 15 bytes behind.
    pub offset: u32,
    /// It is no larger than this, in bytes.
    pub size_max: u32,
}
