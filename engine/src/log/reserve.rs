//! The reserve of a log with `SEGMENT_SIZE_AUTO`: preallocated files that let it compact, delete
//! and restart on a full device, whoever filled that device.
//!
//! ```text
//! preallocated bytes
//! ├─ slack       absorbs bursts while new files are created
//! ├─ headroom    the log's free space when the device is found full
//! └─ withheld    not counted as free space until it is granted
//!    ├─ lasting  for deletes and index pages; stays granted until there is enough free space
//!    └─ restart  granted only until the next checkpoint, so that it is there after a crash
//! ```
//!
//! The reserve is counted in segments, so segments start small and grow with the log.
//!
//! Invariant: the segment size doubles only when the reserve for the new size exists.

use crate::compaction::{HEADROOM_DELETE_SEGMENTS, HEADROOM_LOW_SEGMENTS};
use crate::limits::{SEGMENT_SIZE_AUTO_MIN, SEGMENT_SIZE_DEFAULT};

#[cfg(test)]
mod tests;

const SLACK_SEGMENTS: u64 = 2;
const LASTING_SEGMENTS: u64 = 2;
const RESTART_SEGMENTS: u64 = 3;
const RESERVE_SEGMENTS: u64 =
    SLACK_SEGMENTS + HEADROOM_LOW_SEGMENTS + LASTING_SEGMENTS + RESTART_SEGMENTS;
/// A segment is at most this fraction of the log, unless it has the minimum size.
const SEGMENTS_PER_LOG: u64 = 128;
/// A restart reduces the segment size once the log has shrunk by more than this factor.
const SHRINK_FACTOR: u64 = 4;

/// Decides how much space is preallocated, and how much of it counts as free. Sizes are in bytes.
#[derive(Debug)]
pub(super) struct Reserve {
    segment_size: u64,
    /// The part of the lasting space that depends on the data.
    data_bytes: u64,
    /// The part of the restart space that depends on the data.
    restart_bytes: u64,
    /// The space to preallocate beyond `RESERVE_SEGMENTS`. It rises by one segment per tick, so
    /// that writers never wait for many files at once.
    extra: u64,
    granted: u64,
}

impl Reserve {
    /// Returns the reserve of a log of `log_bytes` whose newest file has the size `newest`.
    pub(super) fn new(log_bytes: u64, newest: u64) -> Reserve {
        let kept = SEGMENT_SIZE_AUTO_MIN..=segment_size_for(SHRINK_FACTOR * log_bytes);
        let segment_size = match newest.is_power_of_two() && kept.contains(&newest) {
            true => newest,
            false => segment_size_for(log_bytes),
        };
        Reserve { segment_size, data_bytes: 0, restart_bytes: 0, extra: 0, granted: 0 }
    }

    /// Returns the size of new segments.
    pub(super) fn segment_size(&self) -> u64 {
        self.segment_size
    }

    /// Returns the space to preallocate.
    pub(super) fn target(&self) -> u64 {
        RESERVE_SEGMENTS * self.segment_size + self.extra
    }

    /// Returns the preallocated space below which writers must wait for new files.
    pub(super) fn minimum(&self) -> u64 {
        self.target() - SLACK_SEGMENTS * self.segment_size
    }

    /// Returns the preallocated space that does not count as free.
    pub(super) fn withheld(&self) -> u64 {
        self.grant_max().saturating_sub(self.granted)
    }

    pub(super) fn granted(&self) -> u64 {
        self.granted
    }

    /// Sets the parts of the withheld space that depend on the data. The slack covers the rounding.
    pub(super) fn set_data_bytes(&mut self, lasting: u64, restart: u64) {
        self.data_bytes = lasting - lasting % self.segment_size;
        self.restart_bytes = restart - restart % self.segment_size;
        self.granted = self.granted.min(self.grant_max());
    }

    /// Moves the target one step towards what a log of `log_bytes` needs, and doubles the segment
    /// size when that is due.
    pub(super) fn adjust(&mut self, log_bytes: u64, preallocated: u64) {
        let wanted = self.extra_wanted(log_bytes);
        if preallocated < self.minimum() {
            self.extra = wanted.min(self.extra);
        } else if self.segment_size < segment_size_for(log_bytes) && wanted <= self.extra {
            (self.segment_size, self.extra) =
                (2 * self.segment_size, self.data_bytes + self.restart_bytes);
        } else {
            self.extra = wanted.min(self.extra + self.segment_size);
        }
    }

    /// Grants withheld space until deletes and a checkpoint of `reserved` bytes fit, or none is
    /// left.
    pub(super) fn grant(&mut self, preallocated: u64, reserved: u64) {
        let needed = self.grant_for(preallocated, HEADROOM_DELETE_SEGMENTS, reserved);
        // Clients can use what is granted beyond the need, so that part is never restart space.
        let generous = self.grant_for(preallocated, HEADROOM_DELETE_SEGMENTS + 1, reserved);
        let granted = needed.max(generous.min(self.lasting_max()));
        self.granted = self.granted.max(granted.min(self.grant_max()));
    }

    /// Grants all withheld space except the restart space.
    pub(super) fn grant_lasting(&mut self) {
        self.granted = self.granted.max(self.lasting_max());
    }

    /// Takes back granted space as far as enough free space remains.
    pub(super) fn reduce_grant(&mut self, preallocated: u64, reserved: u64) {
        self.granted =
            self.granted.min(self.grant_for(preallocated, HEADROOM_LOW_SEGMENTS, reserved));
    }

    /// Takes back the restart space, after a checkpoint.
    pub(super) fn end_grant(&mut self) {
        self.granted = self.granted.min(self.lasting_max());
    }

    /// Returns the grant that leaves `segments` segments and `reserved` bytes free.
    fn grant_for(&self, preallocated: u64, segments: u64, reserved: u64) -> u64 {
        let wanted = segments * self.segment_size + self.grant_max();
        wanted.saturating_add(reserved).saturating_sub(preallocated)
    }

    fn lasting_max(&self) -> u64 {
        LASTING_SEGMENTS * self.segment_size + self.data_bytes
    }

    fn grant_max(&self) -> u64 {
        self.lasting_max() + RESTART_SEGMENTS * self.segment_size + self.restart_bytes
    }

    fn extra_wanted(&self, log_bytes: u64) -> u64 {
        let grows = self.segment_size < segment_size_for(log_bytes);
        self.data_bytes
            + self.restart_bytes
            + if grows { RESERVE_SEGMENTS * self.segment_size } else { 0 }
    }
}

fn segment_size_for(log_bytes: u64) -> u64 {
    1 << (log_bytes / SEGMENTS_PER_LOG).clamp(SEGMENT_SIZE_AUTO_MIN, SEGMENT_SIZE_DEFAULT).ilog2()
}
