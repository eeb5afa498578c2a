//! Compares the replicas of a keyspace's ranges, which a node may have at different steps of a split.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::placement::catalog::{Boundary, KeyspaceEntry};

use super::{KeyPointer, ShardReport};
use crate::encoding::bounds::{Interval, has_key};

/// What the ranges that have been exported held. A source is exported before a range split off from it.
#[derive(Default)]
pub(super) struct ExportedRanges {
    ends: BTreeMap<u16, Boundary>,
    /// The keys that a source had not released yet.
    unreleased: BTreeSet<Bytes>,
}

impl ExportedRanges {
    /// Removes the keys that have been exported, and reports those that left the source but have not arrived.
    pub(super) fn add(
        &mut self,
        entry: &KeyspaceEntry,
        shard: u16,
        held: Option<Interval>,
        keys: &mut Vec<KeyPointer>,
        report: &mut ShardReport,
    ) {
        let Some((_, range)) = entry.ranges().nth(shard.into()) else { return };
        let held = held.unwrap_or_else(|| entry.initial_intervals().swap_remove(shard.into()));
        let own = entry.final_interval(range);
        keys.retain(|it| !self.unreleased.contains(&it.key));
        self.unreleased
            .extend(keys.iter().filter(|it| !has_key(&own, &it.key)).map(|it| it.key.clone()));
        if report.is_voter == Some(true) {
            let source_end = range.source.and_then(|source| self.ends.get(&source));
            report.is_incomplete |=
                own.start < held.start && source_end.is_some_and(|end| *end < held.start);
            self.ends.insert(shard, held.end);
        }
    }
}
