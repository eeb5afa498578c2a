//! A keyspace's part in a warm restart: it gives up its keys, and withholds restored ones.

use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_engine::store::Store;

use super::{LocalCache, new_store};

impl LocalCache {
    /// Returns the store and leaves an empty one, for a node that serves no further request.
    pub(crate) fn take_store(&self) -> Store {
        assert!(self.context.is_closing(), "a running keyspace keeps its store");
        self.store.replace(new_store(&self.context, &self.settings()))
    }

    pub(crate) fn has_disk_tier(&self) -> bool {
        self.disk_tier.is_enabled()
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed.get()
    }

    pub(crate) fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.is_unconfirmed.set(is_unconfirmed);
    }

    /// Must precede each command of a local keyspace.
    #[inline]
    pub(crate) fn discard_unconfirmed(&self) {
        if self.is_unconfirmed.get() {
            self.discard_restored_keys();
        }
    }

    #[cold]
    fn discard_restored_keys(&self) {
        self.is_unconfirmed.set(false);
        tracing::info!(
            keyspace = self.name(),
            "discarded the saved keys, because a FLUSHALL may have removed them while the node was down"
        );
        self.store_mut().flush_slots(0..SLOT_COUNT);
    }
}
