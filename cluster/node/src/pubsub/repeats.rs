//! Recognizes the expiries that two leaders of a shard both report. Any other event has only one source.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_wire::peer::pubsub::Position;

/// A position is forgotten after this long, because a repaired log or a corrected clock goes back.
const LIFETIME_US: u64 = 300_000_000;

/// What was accepted, by shard and sender.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Repeats(BTreeMap<(u32, ReplicaId), Accepted>);

/// A sender's latest positions, with none of another sender between them. It has a start because the last frames of
/// a leader can arrive after the first ones of the next.
#[derive(Clone, Copy)]
struct Accepted {
    after: u64,
    upto: u64,
    at_us: u64,
}

impl Repeats {
    pub(super) fn is_new(
        &mut self,
        from: ReplicaId,
        Position { shard, after, upto }: Position,
        now_us: u64,
    ) -> bool {
        let of_shard = self.0.range((shard, ReplicaId(0))..=(shard, ReplicaId(u64::MAX)));
        let of_others = of_shard.filter(|((_, sender), _)| *sender != from);
        let overlaps = |after: u64| {
            of_others.clone().any(|(_, other)| after < other.upto && other.after < upto)
        };
        if overlaps(after) {
            return false;
        }

        let own = self.0.get(&(shard, from)).map(|own| own.after.min(after));
        let after = own.filter(|start| !overlaps(*start)).unwrap_or(after);
        self.0.insert((shard, from), Accepted { after, upto, at_us: now_us });
        true
    }

    /// Forgets the shards of a keyspace, whose numbers no longer apply.
    pub(super) fn forget(&mut self, id: KeyspaceId) {
        self.0.retain(|(shard, _), _| shard >> 16 != u32::from(id.0));
    }

    pub(super) fn expire(&mut self, now_us: u64) {
        self.0.retain(|_, accepted| now_us < accepted.at_us + LIFETIME_US);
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
            // The next leader's frame overtakes one with another position.
            (1, 7, 9, true),
            (2, 7, 8, true),
            (2, 7, 9, false),
        ] {
            assert_eq!(
                repeats.is_new(ReplicaId(from), Position { shard, after, upto: after + 1 }, 0),
                is_new
            );
        }
        repeats.expire(LIFETIME_US);
        assert!(repeats.is_new(
            ReplicaId(1),
            Position { shard: 7, after: 5, upto: 6 },
            LIFETIME_US
        ));
    }
}
