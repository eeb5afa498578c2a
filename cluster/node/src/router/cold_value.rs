//! Reads the value of a `GET` from disk, without a second evaluation.
//!
//! **Invariant.** The read takes effect at its lookup, under the lease. The log keeps that version's value while it
//! is read, even if the key is written meanwhile.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::Found;

use crate::context::{Deadline, Outlook, Timeouts};
use crate::storage::{PendingRead, Storage};

/// A slower read is left to the retry loop, which follows a change of leader.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(200);

/// Where the log has one version of a string.
#[derive(Clone, Copy)]
pub(crate) struct ValueLocation {
    group: u32,
    record: Location,
    operation: u32,
    version: u64,
    pub(super) size: usize,
}

/// A read in flight.
pub(super) struct ColdValue {
    pub(super) location: ValueLocation,
    read: PendingRead,
}

impl ValueLocation {
    pub(super) fn new(
        group: u32,
        record: Location,
        operation: u32,
        found: &Found<'_>,
    ) -> ValueLocation {
        ValueLocation {
            group,
            record,
            operation,
            version: found.version,
            size: found.size as usize,
        }
    }

    /// Starts the read at once, so that those of a round are submitted together.
    pub(super) fn read(self, storage: &Storage) -> ColdValue {
        ColdValue { location: self, read: storage.begin_read(self.record) }
    }
}

impl ColdValue {
    /// Waits for the value, and offers it to the store. Returns `None` if the read fails or is too slow.
    pub(super) async fn finish(
        self,
        storage: &Storage,
        timeouts: &Timeouts,
        limit: Deadline,
    ) -> Option<Bytes> {
        let payload = timeouts.wait(limit, || Outlook::INTERNAL, self.read).await?.ok()?.ok()?;
        let ValueLocation { group, operation, version, .. } = self.location;
        let Operation::Put { key, value, .. } =
            Batch::decode(&payload).ok()?.operation(operation)?
        else {
            return None;
        };

        storage.store_of_mut(group).fill(slots::slot(key), key, version, value);
        // A copy does not keep the whole record in memory.
        Some(Bytes::copy_from_slice(value))
    }
}
