//! Free space accounting: how much the log can still write under its size limit or from its
//! reserve, and the grants that extend this for compaction.

use super::{Reserve, Segments};
use crate::compaction::{HEADROOM_DELETE_SEGMENTS, HEADROOM_LOW_SEGMENTS, SEGMENT_COUNT_MIN};

/// The largest `uncompacted_size`, in bytes.
const UNCOMPACTED_SIZE_MAX: u64 = 512 * 1024 * 1024;
/// `uncompacted_size` is at most this fraction of the free space, which other nodes may share.
const UNCOMPACTED_PARTS: u64 = 8;

impl Segments {
    /// Returns the size in bytes up to which the log may grow without compaction.
    pub(in crate::log) fn uncompacted_size(&self) -> u64 {
        UNCOMPACTED_SIZE_MAX.min(self.device_space.min(self.free_space()) / UNCOMPACTED_PARTS)
    }

    pub(in crate::log) fn set_device_space(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.device_space, bytes) != bytes {
            self.idle = None;
        }
    }

    /// See `Engine::capacity`. `available` is the free space of the device.
    pub(in crate::log) fn capacity(&self, available: Option<u64>) -> Option<u64> {
        let limit = (self.size_max != 0).then_some(self.size_max);
        let bytes = self.on_device(available).into_iter().chain(limit).min()?;
        Some(bytes.saturating_sub(self.withheld()))
    }

    /// See `Engine::is_device_too_small`.
    pub(in crate::log) fn is_device_too_small(&self, available: Option<u64>) -> bool {
        let least = SEGMENT_COUNT_MIN * self.size_new + self.withheld();
        self.on_device(available).is_some_and(|bytes| bytes < least)
    }

    /// Returns the bytes of segments that the device can hold, if that is known.
    fn on_device(&self, available: Option<u64>) -> Option<u64> {
        // The reading may be older than the failure.
        let available = if self.is_disk_full { Some(0) } else { available };
        available.map(|available| self.bytes().saturating_add(available))
    }

    fn withheld(&self) -> u64 {
        self.reserve.as_ref().map_or(0, Reserve::withheld)
    }

    /// Returns the bytes in unallocated segments and in segments that can still be created, or
    /// `u64::MAX` if no limit is known.
    pub(in crate::log) fn usable_space(&self) -> u64 {
        match self.reserve {
            _ if self.size_max == 0 && !self.is_exhausted => u64::MAX,
            Some(_) => self.preallocated(),
            None => self.free_space_within(self.size_limit),
        }
    }

    /// Returns `usable_space` without the part of the reserve that has to be granted first.
    pub(in crate::log) fn free_space(&self) -> u64 {
        match self.usable_space() {
            u64::MAX => u64::MAX,
            usable => usable.saturating_sub(self.withheld()),
        }
    }

    pub(super) fn free_space_within(&self, limit: u64) -> u64 {
        let spare: u64 = self.spares().map(|(_, size)| size).sum();
        let free = self.free.len() as u64 * self.size_new;
        let new = if self.is_exhausted { 0 } else { limit.saturating_sub(self.bytes()) };
        (spare + free + new / self.size_new * self.size_new).saturating_sub(self.missing_bytes())
    }

    pub(in crate::log) fn size_max(&self) -> u64 {
        self.size_max
    }

    /// Changes the configured limit. Space that was granted beyond it stays available.
    pub(in crate::log) fn set_size_max(&mut self, size_max: u64) {
        assert!(self.size_max != 0, "a log cannot get a limit while it is open");
        assert!(SEGMENT_COUNT_MIN * self.size_new <= size_max, "compaction needs more segments");

        if size_max < self.size_max {
            self.size_limit -= self.size_max - size_max;
        } else {
            self.size_limit = self.size_limit.max(size_max);
            // If only the limit was reached, the next append must see the new space.
            self.is_exhausted &= self.is_disk_full || !self.may_grow();
        }
        self.size_max = size_max;
        self.idle = None;
    }

    /// Returns the number of bytes granted beyond the configured limit or from the reserve.
    pub(in crate::log) fn excess(&self) -> u64 {
        self.reserve.as_ref().map_or(self.size_limit - self.size_max, Reserve::granted)
    }

    /// Raises the limit if that is needed to leave compaction enough space, plus `reserved` bytes
    /// for the next checkpoint. Call it after opening the log and when compaction cannot proceed
    /// otherwise. Each crash leaves a nearly empty segment, so without this a series of crashes
    /// could leave no space to compact with.
    pub(in crate::log) fn exceed_limit(&mut self, reserved: u64) {
        self.idle = None;
        self.reserved = reserved;
        let usable = self.usable_space();
        if let Some(reserve) = &mut self.reserve {
            return reserve.grant(usable, reserved);
        }
        let least = HEADROOM_DELETE_SEGMENTS * self.size_new + reserved;
        let works = self.works_with_limit();
        // Count the space that the limit allows, ignoring earlier failures.
        let mut is_exhausted = std::mem::take(&mut self.is_exhausted);
        let free_space = self.free_space_within(self.size_limit);
        if works && free_space < least {
            let shortfall = (least - free_space).next_multiple_of(self.size_new);
            self.size_limit = self.size_limit.max(self.bytes()) + shortfall;
            // If only the limit was reached, the next append must see the new space.
            is_exhausted &= self.is_disk_full;
            self.retry |= is_exhausted;
        }
        self.is_exhausted = is_exhausted;
    }

    pub(in crate::log) fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    pub(in crate::log) fn may_exceed_limit(&self) -> bool {
        self.has_reserve() || self.works_with_limit() && !self.is_disk_full
    }

    fn works_with_limit(&self) -> bool {
        SEGMENT_COUNT_MIN * self.size_new <= self.size_max
    }

    /// Releases the reservation once the checkpoint is written.
    pub(in crate::log) fn release_reservation(&mut self) {
        self.idle = None;
        self.reserved = 0;
        if let Some(reserve) = &mut self.reserve {
            reserve.end_grant();
        }
    }

    /// Lowers a raised limit as far as enough free space remains.
    pub(super) fn lower_limit(&mut self) {
        let preallocated = self.preallocated();
        if let Some(reserve) = &mut self.reserve {
            return reserve.reduce_grant(preallocated, self.reserved);
        }
        if self.size_limit <= self.size_max {
            return;
        }
        let lower = self.size_max.max(self.bytes());
        let enough = HEADROOM_LOW_SEGMENTS * self.size_new + self.reserved;
        if lower < self.size_limit && enough <= self.free_space_within(lower) {
            self.size_limit = lower;
            // If no file may be created, nothing could show that the disk has space again, so clear
            // the flag.
            self.is_disk_full &= self.may_grow();
        }
    }

    pub(in crate::log) fn has_reserve(&self) -> bool {
        self.reserve.is_some()
    }

    /// Returns whether writers must wait until more of the reserve is created.
    pub(in crate::log) fn is_reserve_short(&self) -> bool {
        let is_short = |reserve: &Reserve| !self.is_preallocated(reserve.minimum());
        !self.is_exhausted && self.reserve.as_ref().is_some_and(is_short)
    }

    pub(in crate::log) fn grant_for_deletes(&mut self) {
        if let Some(reserve) = &mut self.reserve {
            reserve.grant_lasting();
        }
    }

    /// Sizes the reserve for an index of `index` bytes, and a restart that appends `restart` bytes.
    pub(in crate::log) fn size_reserve(&mut self, index: u64, restart: u64) {
        self.idle = None;
        // The oldest segments may be from a run with larger ones, and need more space to compact.
        let is_oversized = |size: &u64| self.size_new < *size;
        let oversized = self.sizes.values().next().copied().filter(is_oversized).unwrap_or(0);
        if let Some(reserve) = &mut self.reserve {
            reserve.set_data_bytes(index + oversized, restart);
        }
    }

    /// Adapts the reserve and the segment size to the log's size. Returns whether more space is to
    /// be preallocated than before.
    pub(in crate::log) fn adjust_reserve(&mut self) -> bool {
        let preallocated = self.preallocated();
        let log_bytes = self.allocated_bytes;
        let Some(reserve) = self.reserve.as_mut().filter(|_| !self.is_exhausted) else {
            return false;
        };
        let before = reserve.target();
        reserve.adjust(log_bytes, preallocated);
        (self.size_new, self.idle) = (reserve.segment_size(), None);
        before < reserve.target()
    }

    /// Returns whether the reserve stays complete if a free file is removed.
    pub(super) fn can_spare_a_file(&self) -> bool {
        let is_complete =
            |reserve: &Reserve| self.is_preallocated(reserve.target() + self.size_new);
        self.reserve.as_ref().is_none_or(is_complete)
    }

    /// Returns whether `preallocated` is at least `bytes`, without visiting more files than needed.
    pub(super) fn is_preallocated(&self, bytes: u64) -> bool {
        let mut left = bytes + self.missing_bytes();
        self.unallocated_sizes().any(|size| {
            left = left.saturating_sub(size);
            left == 0
        })
    }

    /// Returns the bytes in files that can still be allocated.
    fn preallocated(&self) -> u64 {
        self.unallocated_sizes().sum::<u64>().saturating_sub(self.missing_bytes())
    }

    fn unallocated_sizes(&self) -> impl Iterator<Item = u64> {
        let free = self.free.iter().filter(|(free, _)| self.removing != Some(**free));
        let free = free.map(|(_, size)| *size).filter(|size| self.is_usable(*size));
        self.spares().map(|(_, size)| size).chain(free)
    }

    fn missing_bytes(&self) -> u64 {
        self.missing_files.len() as u64 * self.size_new
    }
}
