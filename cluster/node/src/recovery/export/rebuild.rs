//! Collects the keys of shards whose index is corrupt, from all records that are still on disk.
//!
//! The write with the highest log index wins. The result can contain too much: compaction may have
//! dropped the record of a delete, and a record does not show whether its write took effect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{Location, ReadOnlyLog, Record, RecordKind};

use super::KeyPointer;

/// The latest write to each key of a shard: its log index, and the value unless it is a delete.
#[derive(Default)]
pub(super) struct LatestWrites(BTreeMap<Bytes, (u64, Option<KeyPointer>)>);

/// Scans the whole log once, and returns the writes of each of `groups`.
pub(super) async fn scan(
    log: &mut ReadOnlyLog,
    groups: BTreeSet<u32>,
) -> BTreeMap<u32, LatestWrites> {
    let mut found: BTreeMap<u32, LatestWrites> =
        groups.into_iter().map(|group| (group, LatestWrites::default())).collect();
    if found.is_empty() {
        return found;
    }
    let mut on_record = |record: &Record<'_>, location: Location| {
        if matches!(record.kind, RecordKind::State | RecordKind::Page) {
            return;
        }
        let Some(writes) = found.get_mut(&record.stream) else { return };
        let Ok(batch) = Batch::decode(record.payload) else { return };
        for (index, operation) in (0..).zip(batch.operations()) {
            writes.add(&operation, record.position, (location, index));
        }
    };
    log.scan(&mut on_record).await;
    found
}

impl LatestWrites {
    /// Returns the highest log index of any write, or 0.
    pub(super) fn log_index(&self) -> u64 {
        self.0.values().map(|(version, _)| *version).max().unwrap_or(0)
    }

    /// Returns the keys that exist, given the keys in the intact part of the index. The index can
    /// refer to records that the scan did not reach.
    pub(super) fn merge(mut self, indexed: Vec<KeyPointer>) -> Vec<KeyPointer> {
        for key in indexed {
            if self.0.get(&key.key).is_none_or(|(version, _)| *version < key.version) {
                self.0.insert(key.key.clone(), (key.version, Some(key)));
            }
        }
        self.0.into_values().filter_map(|(_, value)| value).collect()
    }

    fn add(&mut self, operation: &Operation<'_>, version: u64, pointer: (Location, u32)) {
        let (key, expiry) = match *operation {
            Operation::Put { key, expires_at_ms, .. } => (key, Some(expires_at_ms)),
            Operation::Delete { key } => (key, None),
        };
        if self.0.get(key).is_none_or(|(latest, _)| *latest <= version) {
            let key = Bytes::copy_from_slice(key);
            let to_value =
                |expires_at_ms| KeyPointer { key: key.clone(), version, expires_at_ms, pointer };
            let value = expiry.map(to_value);
            self.0.insert(key, (version, value));
        }
    }
}
