//! How a drive behaves: its times, and how often what goes wrong.

use std::time::Duration;

/// How a drive behaves from now on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Weather {
    /// Reads take at least the first, and the second on average above that.
    pub read: (Duration, Duration),
    /// Writes, likewise.
    pub write: (Duration, Duration),
    /// Flushes, and the making of areas.
    pub flush: (Duration, Duration),
    /// Everything takes so many times as long.
    pub slowness: u32,
    /// So much is written a second, one write after the other; 0: writes take no longer for being large or many.
    pub bytes_per_second: u64,
    /// What is submitted takes this much longer; hours mean a hung disk.
    pub stall: Duration,
    /// Reads that fail, out of a million.
    pub read_errors_ppm: u32,
    /// Reads that show a bit turned over, though it is right on the platter.
    pub read_flips_ppm: u32,
    /// Reads that show another block in the place of one. Like flips, only for a node that has come
    /// up: what it takes for the end of its log is forgotten for good.
    pub reads_astray_ppm: u32,
    /// Writes that fail.
    pub write_errors_ppm: u32,
    /// Flushes that fail.
    pub flush_errors_ppm: u32,
    /// There is room for so many bytes of areas.
    pub size_max: u64,
}

impl Default for Weather {
    /// A healthy NVMe drive without a write cache that it trusts.
    fn default() -> Weather {
        let us = Duration::from_micros;
        Weather {
            read: (us(60), us(20)),
            write: (us(20), us(10)),
            flush: (us(300), us(200)),
            slowness: 1,
            bytes_per_second: 0,
            stall: Duration::ZERO,
            read_errors_ppm: 0,
            read_flips_ppm: 0,
            reads_astray_ppm: 0,
            write_errors_ppm: 0,
            flush_errors_ppm: 0,
            size_max: u64::MAX,
        }
    }
}
