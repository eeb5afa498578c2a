//! The fault profile of a drive: latencies, error rates and capacity.

use std::time::Duration;

/// The latencies, error rates and capacity of a drive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DiskFaults {
    /// Read latency: the minimum, and the mean of the additional time.
    pub read: (Duration, Duration),
    /// Write latency, in the same form.
    pub write: (Duration, Duration),
    /// Latency of flushes and of creating, renaming and removing areas.
    pub flush: (Duration, Duration),
    /// Factor applied to all latencies.
    pub slowness: u32,
    /// Write bandwidth, shared by all writes in submission order; 0 means unlimited.
    pub bytes_per_second: u64,
    /// Delay added to every operation; an hour or more models a hung disk.
    pub stall: Duration,
    /// Failed reads, in parts per million.
    pub read_errors_ppm: u32,
    /// Reads that return a flipped bit although the stored data is intact, in parts per million.
    pub read_flips_ppm: u32,
    /// Reads that return the wrong block, in parts per million. Like bit flips, these affect only a
    /// node that has finished recovery: during recovery it would mistake the bad read for the end
    /// of its log and lose the rest.
    pub reads_misdirected_ppm: u32,
    /// Failed writes, in parts per million.
    pub write_errors_ppm: u32,
    /// Failed flushes, in parts per million.
    pub flush_errors_ppm: u32,
    /// Capacity for all areas, in bytes.
    pub size_max: u64,
}

impl Default for DiskFaults {
    /// A healthy NVMe drive with a volatile write cache.
    fn default() -> DiskFaults {
        let us = Duration::from_micros;
        DiskFaults {
            read: (us(60), us(20)),
            write: (us(20), us(10)),
            flush: (us(300), us(200)),
            slowness: 1,
            bytes_per_second: 0,
            stall: Duration::ZERO,
            read_errors_ppm: 0,
            read_flips_ppm: 0,
            reads_misdirected_ppm: 0,
            write_errors_ppm: 0,
            flush_errors_ppm: 0,
            size_max: u64::MAX,
        }
    }
}
