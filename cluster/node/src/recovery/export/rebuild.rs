//! Collects the keys of a shard whose index is lost, from all records that are still on disk.
//!
//! The write with the highest log index wins. The result can contain too much: compaction may have
//! dropped the record of a delete, and a record does not show whether its write took effect.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{Location, ReadOnlyLog, Record, RecordKind};

use super::{KeyPointer, ShardReport};

/// Scans the whole log and returns the latest value of each key in `shard_slots`.
pub(super) async fn collect_keys(
    log: &mut ReadOnlyLog,
    shard_slots: Range<u16>,
    report: &mut ShardReport,
) -> Vec<KeyPointer> {
    // The version of each key, and its value unless it was deleted.
    let mut latest: BTreeMap<Bytes, (u64, Option<KeyPointer>)> = BTreeMap::new();
    let mut on_record = |record: &Record<'_>, location: Location| {
        if matches!(record.kind, RecordKind::State | RecordKind::Page) {
            return;
        }
        let Ok(batch) = Batch::decode(record.payload) else { return };
        for (index, operation) in (0..).zip(batch.operations()) {
            let (key, expiry) = match operation {
                Operation::Put { key, expires_at_ms, .. } => (key, Some(expires_at_ms)),
                Operation::Delete { key } => (key, None),
            };
            if shard_slots.contains(&slots::slot(key))
                && latest.get(key).is_none_or(|(version, _)| *version <= record.position)
            {
                let (key, pointer) = (Bytes::copy_from_slice(key), (location, index));
                let value = expiry.map(|expires_at_ms| KeyPointer {
                    key: key.clone(),
                    expires_at_ms,
                    pointer,
                });
                latest.insert(key, (record.position, value));
            }
        }
    };
    log.scan(&mut on_record).await;
    report.is_rebuilt = true;
    report.log_index = latest.values().map(|(version, _)| *version).max().unwrap_or(0);
    latest.into_values().filter_map(|(_, value)| value).collect()
}
