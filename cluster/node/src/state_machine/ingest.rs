//! Collects the keys of a snapshot, received from another node or replayed from the log, and
//! installs them in the index.
//!
//! **Invariant.** Only keys and value pointers are held in memory, never values: a shard's values
//! may exceed the node's memory.

use std::collections::VecDeque;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::Store;
use evenkeel_engine::{Location, ValueType};

use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

/// Number of keys that are installed before the caller yields to other tasks.
const CHUNK_LEN: usize = 256;

/// The keys of a snapshot that are not in the index yet. They are stored in chunks, because growing
/// a single vector of millions of items would block the node while it is copied.
#[derive(Debug, Default)]
pub(crate) struct SnapshotItems(VecDeque<Vec<PendingItem>>);

#[derive(Debug)]
struct PendingItem {
    key: Box<[u8]>,
    typed_size: (u32, ValueType),
    version: u64,
    expires_at_ms: u64,
    pointer: (Location, u32),
}

impl SnapshotItems {
    /// Adds the keys of a snapshot record that is stored at `location`. Returns `None` if the
    /// payload is not a batch of puts.
    pub(crate) fn add(
        &mut self,
        payload: &[u8],
        version: LogIndex,
        location: Location,
    ) -> Option<()> {
        let batch = Batch::decode(payload).ok()?;
        for (index, (operation, value_type)) in (0..).zip(batch.typed_operations()) {
            let Operation::Put { key, value, expires_at_ms } = operation else { return None };
            let key = key.into();
            let typed_size = (value.len() as u32, value_type);
            let pointer = (location, index);
            self.push(PendingItem { key, typed_size, version: version.0, expires_at_ms, pointer });
        }
        Some(())
    }

    fn push(&mut self, item: PendingItem) {
        let len_max = if buggify_at(BuggifyPoint::KeyByKey, "ingest") { 1 } else { CHUNK_LEN };
        match self.0.back_mut().filter(|chunk| chunk.len() < len_max) {
            Some(chunk) => chunk.push(item),
            None => self.0.push_back(vec![item]),
        }
    }

    /// Installs the next chunk in the index. Call it only after the whole snapshot has arrived.
    /// Returns `false` if no chunk was left.
    pub(crate) fn install_chunk(&mut self, store: &mut Store) -> bool {
        let Some(chunk) = self.0.pop_front() else { return false };
        for PendingItem { key, typed_size, version, expires_at_ms, pointer } in chunk {
            store.put_typed_pointer(
                slots::slot(&key),
                &key,
                typed_size,
                version,
                expires_at_ms,
                pointer,
            );
        }
        true
    }
}
