//! The counters of the disk tier.

/// Metrics of the disk tier. Counters start at zero in each process, and sizes are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Status {
    /// The tier is enabled. It is disabled after a disk error.
    pub is_on: bool,
    /// Current number of keys.
    pub keys: u64,
    /// Number of keys recovered from the previous process.
    pub keys_at_start: u64,
    /// Current disk usage.
    pub disk_bytes: u64,
    /// Maximum disk usage.
    pub disk_bytes_max: u64,
    /// Current memory usage: the index, the refused keys and the write buffer.
    pub memory_bytes: u64,
    /// Number of reads that found their value.
    pub hits: u64,
    /// Number of false positives: reads that found another key's value, or one that had just been
    /// removed.
    pub false_positives: u64,
    /// Number of reads that found corruption and were treated as misses.
    pub damaged: u64,
    /// Number of device reads.
    pub device_reads: u64,
    /// Number of admitted values.
    pub admitted: u64,
    /// Total size of the admitted keys and values.
    pub admitted_bytes: u64,
    /// Number of values refused by a full tier because they were never read and not refused recently.
    pub refused_unread: u64,
    /// Number of values refused by the write rate limit.
    pub refused_rate: u64,
    /// Number of values refused because the disk was behind or they were too large.
    pub refused_busy: u64,
    /// Bytes written to segments.
    pub written_bytes: u64,
    /// Number of tombstone block writes. Most rewrite the same block.
    pub note_writes: u64,
    /// Number of evicted segments.
    pub evicted_segments: u64,
    /// Number of values rewritten when their segment was evicted.
    pub reinserted: u64,
}

impl Status {
    /// Returns all metrics with their names.
    pub fn fields(&self) -> [(&'static str, u64); 19] {
        [
            ("on", u64::from(self.is_on)),
            ("keys", self.keys),
            ("keys_at_start", self.keys_at_start),
            ("bytes", self.disk_bytes),
            ("bytes_max", self.disk_bytes_max),
            ("memory_bytes", self.memory_bytes),
            ("hits", self.hits),
            ("strangers", self.false_positives),
            ("damaged", self.damaged),
            ("device_reads", self.device_reads),
            ("admitted", self.admitted),
            ("admitted_bytes", self.admitted_bytes),
            ("refused_unread", self.refused_unread),
            ("refused_rate", self.refused_rate),
            ("refused_busy", self.refused_busy),
            ("written_bytes", self.written_bytes),
            ("note_writes", self.note_writes),
            ("evicted_segments", self.evicted_segments),
            ("reinserted", self.reinserted),
        ]
    }
}
