//! Checkpoint flags, through which modules below `maintenance` request a checkpoint and wait for
//! it.

use std::cell::Cell;
use std::time::Duration;

use evenkeel_runtime as runtime;

use crate::storage::Storage;

/// Interval at which `checkpoint_relocations` polls for the end of a checkpoint.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum time that `checkpoint_relocations` waits. Its next call requests a checkpoint again.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a checkpoint is running or requested.
#[derive(Debug, Default)]
pub(super) struct CheckpointFlags {
    /// Set from a checkpoint's mark until it takes effect.
    is_running: Cell<bool>,
    /// A checkpoint should be taken as soon as possible.
    is_requested: Cell<bool>,
    /// A value or page was relocated. Recovery uses the old location until the next checkpoint.
    has_relocations: Cell<bool>,
}

impl Storage {
    /// Returns whether a checkpoint has set its mark and has not taken effect yet.
    pub(crate) fn is_checkpointing(&self) -> bool {
        self.checkpoint.is_running.get()
    }

    pub(crate) fn set_checkpointing(&self, is_running: bool) {
        self.checkpoint.is_running.set(is_running);
    }

    /// Requests a checkpoint as soon as possible.
    pub(crate) fn request_checkpoint(&self) {
        self.checkpoint.is_requested.set(true);
    }

    pub(crate) fn is_checkpoint_requested(&self) -> bool {
        self.checkpoint.is_requested.get()
    }

    /// Called when a checkpoint begins. A later request needs the next checkpoint.
    pub(crate) fn clear_checkpoint_request(&self) {
        self.checkpoint.is_requested.set(false);
    }

    /// Records that a value or page has a new location that is not in any checkpoint yet.
    pub(crate) fn note_relocation(&self) {
        self.checkpoint.has_relocations.set(true);
    }

    /// Requests checkpoints until all relocations are durable and no corrupt page remains.
    /// Otherwise recovery would look for a repaired value at its corrupt location, and other
    /// replicas may no longer have it by then. Returns early on shutdown or after
    /// `CHECKPOINT_TIMEOUT`.
    pub(crate) async fn checkpoint_relocations(&self) {
        let deadline_us = runtime::clock::monotonic_us() + CHECKPOINT_TIMEOUT.as_micros() as u64;
        while self.checkpoint.has_relocations.replace(false) {
            let before = self.engine().status().checkpoints;
            self.request_checkpoint();
            while self.engine().status().checkpoints == before {
                if self.context.is_stopping() || deadline_us <= runtime::clock::monotonic_us() {
                    self.note_relocation(); // The next call retries.
                    return;
                }
                runtime::sleep(POLL_INTERVAL).await;
            }
            if self.all_stores().has_corrupt_pages() {
                self.note_relocation();
            }
        }
    }
}
