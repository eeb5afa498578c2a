//! Scales the process's buffers to its memory limit. Only the binary sets a limit, so simulated
//! nodes, which share a process, are not affected.

use std::sync::atomic::{AtomicU64, Ordering};

/// From this limit on, all buffers have their full sizes.
const FULL_LIMIT_BYTES: u64 = 2 << 30;
/// Buffers shrink to no less than one part in this many.
const PARTS_MAX: u64 = 4;

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(FULL_LIMIT_BYTES);

/// Sets the limit in bytes. Call it before a node starts.
pub fn set_limit(bytes: u64) {
    LIMIT_BYTES
        .store(bytes.clamp(FULL_LIMIT_BYTES / PARTS_MAX, FULL_LIMIT_BYTES), Ordering::Relaxed);
}

/// Returns the maximum size of a buffer that has `full_size` without a limit.
#[inline]
pub fn scaled(full_size: usize) -> usize {
    (full_size as u64 * LIMIT_BYTES.load(Ordering::Relaxed) / FULL_LIMIT_BYTES) as usize
}
