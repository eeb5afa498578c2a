//! Keys of a snapshot on their way into the index: from another node, or out of the log after a restart.
//!
//! **Invariant.** Until all of them are there, memory holds their names and where the log has their values,
//! never the values: a shard may have more of these than the node has memory.

use std::collections::VecDeque;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::Location;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::Store;

use crate::diagnostics::buggify::{BuggifyPoint, buggify};

/// So many keys are put into the index before others have their turn.
const PIECE_LEN: usize = 256;

/// See the module's text. In pieces: one list of millions would be copied whenever it grows, and all would wait.
#[derive(Debug, Default)]
pub(crate) struct SnapshotItems(VecDeque<Vec<PendingItem>>);

#[derive(Debug)]
struct PendingItem {
    key: Box<[u8]>,
    value_size: u32,
    version: u64,
    expires_at_ms: u64,
    home: (Location, u32),
}

impl SnapshotItems {
    /// Takes note of an item that is in the log. `None`: it is not one.
    pub(crate) fn add(&mut self, payload: &[u8], version: LogIndex, place: Location) -> Option<()> {
        let batch = Batch::decode(payload).ok()?;
        for (index, operation) in (0..).zip(batch.operations()) {
            let Operation::Put { key, value, expires_at_ms } = operation else { return None };
            let (key, value_size) = (key.into(), value.len() as u32);
            let home = (place, index);
            self.push(PendingItem { key, value_size, version: version.0, expires_at_ms, home });
        }
        Some(())
    }

    fn push(&mut self, arrival: PendingItem) {
        let len_max = if buggify(BuggifyPoint::KeyByKey) { 1 } else { PIECE_LEN };
        match self.0.back_mut().filter(|piece| piece.len() < len_max) {
            Some(piece) => piece.push(arrival),
            None => self.0.push_back(vec![arrival]),
        }
    }

    /// They are all there: a piece more counts from now on. False: there was none left.
    pub(crate) fn install_piece(&mut self, store: &mut Store) -> bool {
        let Some(piece) = self.0.pop_front() else { return false };
        for PendingItem { key, value_size, version, expires_at_ms, home } in piece {
            store.put_pointer(slots::slot(&key), &key, value_size, version, expires_at_ms, home);
        }
        true
    }
}
