//! HEADER

use std::cell::Cell;
use std::time::Duration;

use evenkeel_runtime as runtime;

use crate::storage::Storage;

/// How often to look whether a checkpoint is done.
const WAIT: Duration = Duration::from_millis(20);

/// A checkpoint that takes longer is not waited for; it is asked for again.
const CHECKPOINT_PATIENCE: Duration = Duration::from_secs(60);

/// Whether a checkpoint is running or wanted.
#[derive(Debug, Default)]
pub(super) struct CheckpointFlags {
    /// Set between a checkpoint's mark and its commit.
    is_running: Cell<bool>,
    /// A checkpoint is to be taken as soon as possible.
    is_requested: Cell<bool>,
    /// A value was relocated, which a restart would not know before the next checkpoint.
    has_relocations: Cell<bool>,
}

impl Storage {
    /// Whether a checkpoint is between its mark and its commit.
    pub(crate) fn is_checkpointing(&self) -> bool {
        self.checkpoint.is_running.get()
    }

    pub(crate) fn set_checkpointing(&self, is_running: bool) {
        self.checkpoint.is_running.set(is_running);
    }

    /// Asks for a checkpoint as soon as possible.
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

    /// Records that a value or page has a new location that no checkpoint has yet.
    pub(crate) fn note_relocation(&self) {
        self.checkpoint.has_relocations.set(true);
    }

    /// Has checkpoints taken, if one is needed, until all that is to be written anew is. Without them a
    /// restart would look for what was mended where it was damaged, and others may not have it for ever.
    pub(crate) async fn checkpoint_relocations(&self) {
        let end_us = runtime::clock::monotonic_us() + CHECKPOINT_PATIENCE.as_micros() as u64;
        while self.checkpoint.has_relocations.replace(false) {
            let before = self.engine().status().checkpoints;
            self.request_checkpoint();
            while self.engine().status().checkpoints == before {
                if self.context.is_stopping() || end_us <= runtime::clock::monotonic_us() {
                    self.note_relocation(); // The next look tries again.
                    return;
                }
                runtime::sleep(WAIT).await;
            }
            if self.store().has_corrupt_pages() {
                self.note_relocation();
            }
        }
    }
}
