//! Tracks the entries whose commit the log does not record yet.
//!
//! A record carries its group's commit index, so the last entry of an idle group looks uncommitted
//! to a restart until the next checkpoint. The restart appends such entries again, and a full device
//! must have space for that.

use std::collections::VecDeque;

use evenkeel_engine::{Record, RecordKind};

use crate::context::PerGroup;

/// The entries that a restart would treat as uncommitted.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(super) struct Uncommitted {
    /// For each group, the log index and record size of its entries, in index order.
    groups: PerGroup<VecDeque<(u64, u32)>>,
    bytes: u64,
}

impl Uncommitted {
    /// Notes that `record` was appended and takes `size` bytes.
    pub(super) fn note(&mut self, record: &Record<'_>, size: u32) {
        let entries = self.groups.get_mut(record.stream);
        if record.kind == RecordKind::Entry {
            while let Some((_, size)) = entries.pop_back_if(|(index, _)| record.position <= *index)
            {
                self.bytes -= u64::from(size);
            }
            entries.push_back((record.position, size));
            self.bytes += u64::from(size);
        }
        while let Some((_, size)) = entries.pop_front_if(|(index, _)| *index <= record.commit) {
            self.bytes -= u64::from(size);
        }
    }

    /// Forgets the entries of a group whose checkpoint supersedes them.
    pub(super) fn clear(&mut self, group: u32) {
        let entries = self.groups.get_mut(group).drain(..);
        self.bytes -= entries.map(|(_, size)| u64::from(size)).sum::<u64>();
        self.groups.retain(|_, entries| !entries.is_empty());
    }

    /// Returns the total size of their records in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}
