//! The keyspaces of the `primary-replica` workload: `shared`, and at most one small keyspace in which
//! keys are evicted.

use super::KEY_COUNT_MAX;
use crate::random::Random;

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

impl Keyspaces {
    /// Returns a keyspace number and the number of keys to use in it.
    pub(super) fn draw_keyspace(&self, random: &mut Random) -> (u8, u64) {
        match self.has_small && random.below(3) == 0 {
            true => (FIRST_SMALL + self.created_count - 1, SMALL_KEY_COUNT),
            false => (SHARED, KEY_COUNT_MAX),
        }
    }

    /// Returns the arguments of an `EVENKEEL KEYSPACE` command.
    pub(super) fn draw_change(&mut self, node_count: usize, random: &mut Random) -> String {
        let replicas = 1 + random.below(node_count.min(3) as u64);
        if !self.has_small && self.created_count < u8::MAX - FIRST_SMALL {
            let number = FIRST_SMALL + self.created_count;
            (self.created_count, self.has_small) = (self.created_count + 1, true);
            return format!(
                "CREATE small-{number} REPLICATION primary-replica NUMBER {number} \
                 REPLICAS {replicas} SHARDS {} MEMORY-MAX 65536 EVICTION {}",
                random.pick(&[1, 3, 8]),
                random.pick(&["fifo", "lru", "lfu", "s3-fifo", "auto", "none"]),
            );
        }
        let number = FIRST_SMALL + self.created_count - 1;
        self.has_small &= random.below(3) != 0;
        match self.has_small {
            true => format!("ALTER small-{number} REPLICAS {replicas}"),
            false => format!("DROP small-{number}"),
        }
    }
}
