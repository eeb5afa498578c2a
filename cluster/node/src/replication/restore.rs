//! Builds a consensus core, at startup or after a replica has discarded its data.

use evenkeel_core::consensus::{Configuration, Recovered, ReplicaId};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::paxos::timing::Limits;

use crate::config::NodeConfig;
use crate::context::{DEFAULT_ID, keyspace_of, now};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};

/// Maximum size of the applied entries that a group keeps in memory for followers that lag
/// slightly.
pub(crate) const RETAINED_BYTES_MAX: u64 = 512 * 1024;

/// Maximum size of the applied entries that all shards of `default` together keep in memory.
const RETAINED_BYTES_TOTAL_MAX: u64 = 32 * 1024 * 1024;

/// The share of a shard in the catalog, which may have thousands.
const RETAINED_BYTES_CATALOG_MAX: u64 = 64 * 1024;

/// Builds a group's core with its share of this node's memory limits.
pub(crate) fn build_core(
    number: u32,
    replica: ReplicaId,
    voters: Configuration,
    config: &NodeConfig,
    seed: u64,
    recovered: Option<Recovered>,
) -> Paxos {
    let share = match keyspace_of(number) {
        DEFAULT_ID => RETAINED_BYTES_TOTAL_MAX / u64::from(config.cluster.shard_count),
        _ => RETAINED_BYTES_CATALOG_MAX,
    };
    let retained_count_max = match config.retained_max {
        _ if planted(Bug::TailKeptForEver) => u64::MAX,
        max if buggify(BuggifyPoint::ShortTail) => max.min(64),
        max => max,
    };
    let limits = Limits {
        retained_count_max,
        retained_bytes_max: share.min(RETAINED_BYTES_MAX),
        ..Limits::default()
    };
    Paxos::new(replica, voters, config.timing, seed, recovered, now()).with_limits(limits)
}
