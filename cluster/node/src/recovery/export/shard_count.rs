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
    let placement = Recovery::new(&mut store, 1, 0);
    let mut survey = Survey { placement, group_max: 1, slots: BTreeMap::new() };
    log.replay(&mut survey).await?;
    Ok(match &survey.placement.map {
        Some(map) => map.shards().len() as u32,
        None => infer(survey.group_max, &survey.slots),
    })
}

fn infer(group_max: u32, slots: &BTreeMap<u16, u32>) -> u32 {
    let fits = |count: &u32| {
        slots.iter().all(|(&slot, &group)| Shards::of_default(*count).group_of(slot) == group)
    };
    (group_max..=SHARD_COUNT_MAX).find(fits).unwrap_or(group_max)
}

/// Replays the placement group, and only takes notes on the shards.
struct Survey<'a> {
    placement: Recovery<'a>,
    group_max: u32,
    /// The group of each hash slot that was written to.
    slots: BTreeMap<u16, u32>,
}

impl Replay for Survey<'_> {
    fn checkpoint(&mut self) {
        self.placement.checkpoint();
    }

    fn record(&mut self, record: &Record<'_>, location: Location) {
        if record.stream == PLACEMENT_GROUP {
            return self.placement.record(record, location);
        }
        if self.placement.map.is_some() || keyspace_of(record.stream) != DEFAULT_ID {
            return;
        }
        self.group_max = self.group_max.max(record.stream.min(SHARD_COUNT_MAX));
        if record.kind != RecordKind::State
            && let Ok(batch) = Batch::decode(record.payload)
        {
            for Operation::Put { key, .. } | Operation::Delete { key } in batch.operations() {
                self.slots.insert(slots::slot(key), record.stream);
            }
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
