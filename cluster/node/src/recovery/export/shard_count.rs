//! Finds the number of shards of a log, which replay must know in advance.

use std::collections::BTreeMap;

use evenkeel_core::placement::slots;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{EngineError, Location, ReadOnlyLog, Record, RecordKind, Replay};

use crate::config::SHARD_COUNT_MAX;
use crate::context::{DEFAULT_ID, PLACEMENT_GROUP, Shards, keyspace_of};
use crate::recovery::replay::Recovery;

/// Returns the shard count of the placement map. If the map is lost, returns the lowest count under
/// which every key in the log belongs to the group that wrote it.
pub(super) async fn find(log: &mut ReadOnlyLog) -> Result<u32, EngineError> {
    let mut store = super::new_store(1);
    let mut placement = PlacementReplay(Recovery::new(&mut store, 1, 0));
    log.replay(&mut placement).await?;
    if let Some(map) = &placement.0.map {
        return Ok(map.shards().len() as u32);
    }
    // Replay starts at the checkpoint, after which a shard may have no intact record.
    let mut group_max = 1;
    let mut slots = BTreeMap::new();
    let mut on_record = |record: &Record<'_>, _: Location| {
        if record.stream == PLACEMENT_GROUP || keyspace_of(record.stream) != DEFAULT_ID {
            return;
        }
        group_max = group_max.max(record.stream.min(SHARD_COUNT_MAX));
        if !matches!(record.kind, RecordKind::State | RecordKind::Page)
            && let Ok(batch) = Batch::decode(record.payload)
        {
            for Operation::Put { key, .. } | Operation::Delete { key } in batch.operations() {
                slots.insert(slots::slot(key), record.stream);
            }
        }
    };
    log.scan(&mut on_record).await;
    Ok(infer(group_max, &slots))
}

fn infer(group_max: u32, slots: &BTreeMap<u16, u32>) -> u32 {
    let fits = |count: &u32| {
        slots.iter().all(|(&slot, &group)| Shards::of_default(*count).group_of(slot) == group)
    };
    (group_max..=SHARD_COUNT_MAX).find(fits).unwrap_or(group_max)
}

/// Replays only the placement group.
struct PlacementReplay<'a>(Recovery<'a>);

impl Replay for PlacementReplay<'_> {
    fn checkpoint(&mut self) {
        self.0.checkpoint();
    }

    fn record(&mut self, record: &Record<'_>, location: Location) {
        if record.stream == PLACEMENT_GROUP {
            self.0.record(record, location);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_inferred_although_the_node_lacks_the_last_shards() {
        let held = (0..16_384).map(|slot| (slot, Shards::of_default(16).group_of(slot)));
        let held: BTreeMap<u16, u32> = held.filter(|(_, group)| *group <= 11).collect();
        assert_eq!(infer(11, &held), 16);
    }
}
