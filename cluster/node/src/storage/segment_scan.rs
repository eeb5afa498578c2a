//! Reads a segment sequentially, and finds the values in it that the index refers to.

use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::Store;
use evenkeel_engine::{Location, Piece, RecordKind, ValueType};

use crate::storage::Storage;

/// The current value of a key, as a segment holds it.
pub(crate) struct LiveValue<'a> {
    pub(crate) group: u32,
    pub(crate) slot: u16,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) value_type: ValueType,
    pub(crate) version: u64,
    pub(crate) expires_at_ms: u64,
    pub(crate) pointer: (Location, u32),
    /// Its share of the record's size, in bytes.
    pub(crate) stored_bytes: u64,
    /// The context of the record's batch, which is empty in a copy.
    pub(crate) entry_context: &'a [u8],
}

impl Storage {
    /// Reads the piece of a segment at `offset`. Returns `None` if the segment has no more live data, or the log
    /// is closing.
    pub(crate) async fn read_piece(&self, segment: u32, offset: u64) -> Option<Piece> {
        let has_data =
            offset < self.engine().durable_end(segment) && self.holds_live_bytes(segment);
        if !has_data || self.context.is_closing() {
            return None;
        }
        self.begin_scan(segment, offset).await.ok()
    }

    /// Visits the live values of a piece, each with its store.
    pub(crate) fn visit_live_values(
        &self,
        piece: &Piece,
        mut visit: impl FnMut(&mut Store, &LiveValue<'_>),
    ) {
        piece.records(|record, location| {
            let group = record.stream;
            let version = record.position;
            let own_slots = self.context.slots_of(group);
            if own_slots.is_empty() || matches!(record.kind, RecordKind::State | RecordKind::Page) {
                return;
            }

            let Ok(batch) = Batch::decode(record.payload) else { return };
            let mut store = self.store_of_mut(group);
            let stored_bytes = u64::from(location.size) / batch.operations().count().max(1) as u64;
            for (index, (operation, value_type)) in (0..).zip(batch.typed_operations()) {
                let Operation::Put { key, value, expires_at_ms } = operation else { continue };
                let slot = slots::slot(key);
                let pointer = (location, index);
                if own_slots.contains(&slot) && store.refers_to(slot, key, pointer) {
                    let live = LiveValue {
                        group,
                        slot,
                        key,
                        value,
                        value_type,
                        version,
                        expires_at_ms,
                        pointer,
                        stored_bytes,
                        entry_context: batch.context(),
                    };
                    visit(&mut store, &live);
                }
            }
        });
    }
}

impl LiveValue<'_> {
    /// Reloads the key if it is spilled. Returns whether it was.
    pub(crate) fn reload(&self, store: &mut Store) -> bool {
        let LiveValue { slot, key, value, version, expires_at_ms, pointer, .. } = *self;
        store.reload_expiring(slot, key, value.len(), version, expires_at_ms, pointer)
    }
}
