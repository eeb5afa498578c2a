//! What a node counts.

use std::cell::{Cell, RefCell};

use evenkeel_engine::Histogram;

/// Counters since the node started.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// Leaderships of this node won or lost.
    pub(crate) leader_changes: Cell<u64>,
    /// Changes of any group's role or known leader.
    pub(crate) role_changes: Cell<u64>,
    pub(crate) proposals: Cell<u64>,
    pub(crate) forwarded: Cell<u64>,
    pub(crate) retried: Cell<u64>,
    /// Reads answered by this node though it does not lead the shard.
    pub(crate) replica_reads: Cell<u64>,
    /// Of these, those for which nobody was asked anything.
    pub(crate) replica_reads_at_once: Cell<u64>,
    /// Questions to leaders how far they are.
    pub(crate) replica_questions: Cell<u64>,
    pub(crate) snapshots_sent: Cell<u64>,
    pub(crate) snapshots_installed: Cell<u64>,
    pub(crate) damaged_reads: Cell<u64>,
    /// Bytes of values (and pages) that compaction copied.
    pub(crate) moved_bytes: Cell<u64>,
    /// Bytes of pages that checkpoints wrote.
    pub(crate) page_bytes: Cell<u64>,
    /// Writes refused for want of room.
    pub(crate) full_refusals: Cell<u64>,
    /// Tries of writes that were put off for it.
    pub(crate) room_waits: Cell<u64>,
    pub(crate) memory_refusals: Cell<u64>,
    /// How long the disk took until what was appended to the log was durable, and for a read, in microseconds:
    /// the time that it waited for others included.
    pub(crate) commit_us: RefCell<Histogram>,
    pub(crate) device_read_us: RefCell<Histogram>,
    /// Other nodes' clocks that turned out to be faster or slower than leases allow for.
    pub(crate) clock_alarms: Cell<u64>,
}

/// Adds one.
pub(crate) fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

/// Lets one line a second into the log, of something that may happen at any rate.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    next_us: Cell<u64>,
    untold: Cell<u64>,
}

impl Throttle {
    const PAUSE_US: u64 = 1_000_000;

    /// It has happened, at `now_us` on a monotonic clock. If that is to be told: how often it was not since the last line.
    pub(crate) fn admit(&self, now_us: u64) -> Option<u64> {
        if now_us < self.next_us.get() {
            count(&self.untold);
            return None;
        }
        self.next_us.set(now_us + Self::PAUSE_US);
        Some(self.untold.take())
    }
}
