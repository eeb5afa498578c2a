//! The keyspaces of the `primary-replica` workload: `shared`, and at most one small keyspace in which
//! keys are evicted.

use super::{KEY_COUNT_MAX, draw_all_settings};
use crate::random::Random;
use crate::scenarios::plan::Replication;
use crate::simulation::World;

/// The number of the keyspace `shared`.
pub(super) const SHARED: u8 = 2;
/// The small keyspaces are numbered from here on.
pub(super) const FIRST_SMALL: u8 = 100;
/// The values of these keys take more than a small keyspace's budget.
const SMALL_KEY_COUNT: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct Keyspaces {
    /// Number of small keyspaces whose creation was requested.
    created_count: u8,
    /// Whether the last of them is meant to exist.
    has_small: bool,
}

/// Returns whether a keyspace has `acks async`, with which a failover may bring back an older value.
pub(super) fn is_async(world: &World, keyspace: u8) -> bool {
    FIRST_SMALL <= keyspace && (world.plan.seed ^ u64::from(keyspace)).is_multiple_of(4)
}

impl Keyspaces {
    /// Returns a keyspace number and the number of keys to use in it.
    pub(super) fn draw_keyspace(&self, random: &mut Random) -> (u8, u64) {
        match self.has_small && random.below(3) == 0 {
            true => (FIRST_SMALL + self.created_count - 1, SMALL_KEY_COUNT),
            false => (SHARED, KEY_COUNT_MAX),
        }
    }

    /// Returns the arguments of an `EVENKEEL KEYSPACE` command.
    pub(super) fn draw_change(&mut self, world: &World, random: &mut Random) -> String {
        let settings = draw_all_settings(world, Replication::PrimaryReplica, random)
            .with("MEMORY-MAX", 64 << 10);
        let settings_of =
            |number| settings.with("ACKS", if is_async(world, number) { "async" } else { "sync" });
        if !self.has_small && self.created_count < u8::MAX - FIRST_SMALL {
            let number = FIRST_SMALL + self.created_count;
            (self.created_count, self.has_small) = (self.created_count + 1, true);
            return settings_of(number).create(&format!("small-{number}"), number);
        }
        let number = FIRST_SMALL + self.created_count - 1;
        self.has_small &= random.below(3) != 0;
        match self.has_small {
            true => settings_of(number).alter(&format!("small-{number}")),
            false => format!("DROP small-{number}"),
        }
    }
}
