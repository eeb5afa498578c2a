//! Provisional writes: a checkpoint after a crash that uses no space unless it takes effect.
//!
//! Every incarnation starts in a new segment, and only a checkpoint frees the earlier ones. On a
//! full device, crashes before that checkpoint would use up the reserve. The superblock therefore
//! names the first segment of such a checkpoint, and the next open recycles that segment and all
//! later ones unless the checkpoint has taken effect.
//!
//! Invariant: while the superblock names a provisional segment, its `durable_upto` covers no record
//! of that segment. Keeping provisional segments is always safe.

use super::disk_io::DiskIo;
use super::{Engine, StreamKind};
use crate::disk::{Area, Operation};
use crate::error::EngineError;
use crate::format::superblock::Superblock;

impl Engine {
    /// Starts the first segment of a new incarnation, and makes all records provisional until the
    /// next checkpoint takes effect or the log is closed. A crash before then discards them even if
    /// they were reported durable, so the caller must append only that checkpoint and its copies.
    ///
    /// Does nothing and returns `false` if this incarnation has written before, or if there is no
    /// space for a segment.
    pub fn begin_provisional(&mut self) -> bool {
        let incarnation = self.log.write_buffer.writer().incarnation;
        let is_own = |(segment, _)| self.segments.incarnation(segment) == Some(incarnation);
        let has_records = self.superblock.incarnation_start <= self.log.durable;
        if has_records || self.segments.allocated(0).any(is_own) || self.has_appended() {
            return false;
        }
        let Ok(segment) = self.allocate(StreamKind::Main) else { return false };
        if self.log_segment() < segment {
            self.log.write_buffer.begin_segment(segment);
        }
        self.superblock.provisional = Some(segment);
        true
    }

    /// Returns whether a record has been appended since the log was opened.
    pub fn has_appended(&self) -> bool {
        self.status.chunks != 0 || !self.log.write_buffer.is_idle() || self.cold_appended() != 0
    }
}

/// Turns the provisional segments among `segments` (numbers and sizes, in order) into spares, by
/// renumbering them beyond the high-water mark. Recovery then treats them as recycled files.
pub(super) async fn discard(
    disk_io: &mut DiskIo,
    superblock: &mut Superblock,
    segments: &mut [(u32, u64)],
) -> Result<(), EngineError> {
    let Some((first, high_water)) = superblock.provisional.take().zip(superblock.high_water) else {
        return Ok(());
    };
    let mut last = segments.last().map_or(0, |&(segment, _)| segment).max(high_water.frontier);
    for (segment, _) in &mut *segments {
        if (first..=high_water.frontier).contains(segment) {
            last = last.saturating_add(1);
            let area = Area::Segment(*segment);
            let renamed = disk_io.run(Operation::Rename { area, to: Area::Segment(last) }).await;
            renamed.result.map_err(|error| EngineError::disk("rename", area, error))?;
            *segment = last;
        }
    }
    segments.sort_unstable();
    Ok(())
}
