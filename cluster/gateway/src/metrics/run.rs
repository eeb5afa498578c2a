//! What `INFO` reports about the current run of the process.

use std::cell::Cell;

use evenkeel_node::api::MemoryUsage;
use evenkeel_runtime::random_u64;

use super::Metrics;

pub(crate) struct RunInfo {
    /// 40 random hexadecimal digits. Clients and exporters detect a restart by a change of them.
    pub(crate) id: String,
    pub(crate) allocator: Cell<&'static str>,
    /// The highest `used_memory` so far, in bytes.
    pub(crate) memory_peak: Cell<u64>,
    /// The most memory that the process can use, in bytes, or 0 if that is unknown.
    pub(crate) memory_limit: Cell<u64>,
}

impl RunInfo {
    pub(crate) fn new() -> RunInfo {
        let id = format!("{:016x}{:016x}{:08x}", random_u64(), random_u64(), random_u64() as u32);
        RunInfo {
            id,
            allocator: Cell::new("system"),
            memory_peak: Cell::default(),
            memory_limit: Cell::default(),
        }
    }

    /// Updates the peak with the keyspaces' usage and the current client buffers.
    pub(crate) fn record_memory(&self, keyspaces: MemoryUsage, metrics: &Metrics) {
        let used = keyspaces.bytes + buffer_bytes(metrics);
        self.memory_peak.update(|peak| peak.max(used).max(keyspaces.bytes_peak));
    }
}

pub(crate) fn buffer_bytes(metrics: &Metrics) -> u64 {
    metrics.query_bytes.get() + metrics.output_bytes.get()
}
