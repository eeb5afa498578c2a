//! The commits that a decider remembers until all intents are applied. All copies of the shard have them.

use std::collections::BTreeMap;

use evenkeel_wire::peer::primary_replica::Entry;

use super::participant::IDLE_TICKS_MAX;
use crate::encoding::transaction::TransactionId;

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Decisions(BTreeMap<(u16, TransactionId), Decision>);

struct Decision {
    /// The shards that may still have intents, as in `Entry::Decision`.
    shards: Vec<[u8; 2]>,
    idle_ticks: u32,
}

/// A decision that its coordinator has not dropped in time.
pub(super) struct OverdueDecision {
    pub(super) id: TransactionId,
    pub(super) decider: u16,
    pub(super) shards: Vec<u16>,
}

impl Decisions {
    /// Applies an `Entry::Decision`.
    pub(crate) fn set(&mut self, shard: u16, id: TransactionId, shards: &[[u8; 2]]) {
        if shards.is_empty() {
            self.0.remove(&(shard, id));
        } else {
            self.0.insert((shard, id), Decision { shards: shards.to_vec(), idle_ticks: 0 });
        }
    }

    pub(super) fn has(&self, shard: u16, id: TransactionId) -> bool {
        self.0.contains_key(&(shard, id))
    }

    pub(super) fn count(&self, is_counted: impl Fn(u16) -> bool) -> usize {
        self.0.keys().filter(|(shard, _)| is_counted(*shard)).count()
    }

    /// Returns the entries that a new copy of a shard needs.
    pub(crate) fn entries(&self, shard: u16) -> impl Iterator<Item = Entry<'_>> {
        let own = self.0.range((shard, 0)..=(shard, u64::MAX));
        own.map(|(&(shard, transaction), it)| Entry::Decision {
            shard,
            transaction,
            shards: &it.shards,
        })
    }

    pub(crate) fn clear(&mut self, shard: u16) {
        self.0.extract_if((shard, 0)..=(shard, u64::MAX), |_, _| true).for_each(drop);
    }

    /// Counts a tick for the decisions of this node's primaries.
    pub(super) fn tick(&mut self, is_primary: impl Fn(u16) -> bool) -> Vec<OverdueDecision> {
        let mut overdue = Vec::new();
        for (&(decider, id), decision) in self.0.iter_mut().filter(|(it, _)| is_primary(it.0)) {
            decision.idle_ticks += 1;
            if IDLE_TICKS_MAX < decision.idle_ticks {
                decision.idle_ticks = 0;
                let shards = decision.shards.iter().copied().map(u16::from_le_bytes).collect();
                overdue.push(OverdueDecision { id, decider, shards });
            }
        }
        overdue
    }
}
