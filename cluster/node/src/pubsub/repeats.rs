//! Recognizes the expiries that two leaders of a shard both report. Any other event has only one source.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::pubsub::Position;

/// A position is forgotten after this long, because a repaired log or a corrected clock goes back.
const LIFETIME_US: u64 = 300_000_000;

/// For each shard and sender, the end of what was accepted, and when.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Repeats(BTreeMap<(u32, ReplicaId), (u64, u64)>);

impl Repeats {
    pub(super) fn is_new(
        &mut self,
        from: ReplicaId,
        Position { shard, after, upto }: Position,
        now_us: u64,
    ) -> bool {
        let mut of_shard = self.0.range((shard, ReplicaId(0))..=(shard, ReplicaId(u64::MAX)));
        let is_new = of_shard.all(|((_, sender), (end, _))| *sender == from || *end <= after);
        self.0.extend(is_new.then_some(((shard, from), (upto, now_us))));
        is_new
    }

    pub(super) fn expire(&mut self, now_us: u64) {
        self.0.retain(|_, (_, at_us)| now_us < *at_us + LIFETIME_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_counts_for_one_sender() {
        let mut repeats = Repeats::default();
        for (from, shard, after, is_new) in [
            (1, 7, 4, true),
            (1, 7, 4, true),
            (2, 7, 4, false),
            (2, 8, 4, true),
            (2, 7, 5, true),
            (1, 7, 5, false),
        ] {
            assert_eq!(
                repeats.is_new(ReplicaId(from), Position { shard, after, upto: after + 1 }, 0),
                is_new
            );
        }
        repeats.expire(LIFETIME_US);
        assert!(repeats.is_new(
            ReplicaId(1),
            Position { shard: 7, after: 0, upto: 1 },
            LIFETIME_US
        ));
    }
}
