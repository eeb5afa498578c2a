//! Locations of records in the log.

/// Precision of an `ApproximateLocation`, in bytes. Every record that holds a value is at least
/// this large.
pub(crate) const GRANULE_SIZE: u32 = 16;

/// The exact location of a record, sufficient to fetch it with one device read.
///
/// A location stays valid until its segment is compacted or recycled; the log reports when that
/// happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Location {
    /// Segment number.
    pub segment: u32,
    /// Offset of the record in the segment.
    pub offset: u32,
    /// Size of the record in bytes, including its header.
    pub size: u32,
}

/// A record's location in fewer bits, still sufficient to find the record with one device read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApproximateLocation {
    /// Segment number.
    pub segment: u32,
    /// A multiple of 16. The record starts at this offset or up to 15 bytes after it.
    pub offset: u32,
    /// Upper bound on the size of the record, in bytes.
    pub size_max: u32,
}
