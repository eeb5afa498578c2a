//! Builds a consensus core, at startup or after a replica has discarded its data.

use evenkeel_core::consensus::{Configuration, Input, Recovered};
use evenkeel_core::paxos::timing::Limits;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_core::raft::Terms;
use evenkeel_core::replica::{Algorithm, Effects, Replica};
use evenkeel_runtime::memory::scaled;

use crate::context::{DEFAULT_ID, NodeContext, keyspace_of, now};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};

/// Maximum size of the applied entries that a group keeps in memory for followers that lag
/// slightly.
pub(crate) const RETAINED_BYTES_MAX: u64 = 512 * 1024;

/// Maximum size of the applied entries that all shards of `default` together keep in memory.
const RETAINED_BYTES_TOTAL_MAX: usize = 32 * 1024 * 1024;

/// The share of a shard in the catalog, which may have thousands.
const RETAINED_BYTES_CATALOG_MAX: u64 = 64 * 1024;

/// Builds a group's core with its share of this node's memory limits. All committed entries in
/// `recovered` must be applied. It comes with the Raft term of the last one.
pub(crate) fn build_core(
    number: u32,
    context: &NodeContext,
    voters: Configuration,
    seed: u64,
    recovered: Option<(Recovered, u64)>,
) -> Replica {
    let config = context.config();
    let share = match keyspace_of(number) {
        DEFAULT_ID => {
            scaled(RETAINED_BYTES_TOTAL_MAX) as u64 / u64::from(config.cluster.shard_count)
        }
        _ => RETAINED_BYTES_CATALOG_MAX,
    };
    let retained_count_max = match config.retained_max {
        _ if PlantedBug::TailKeptForEver.is_planted() => u64::MAX,
        max if buggify(BuggifyPoint::ShortTail) => max.min(64),
        max => max,
    };
    let limits = Limits {
        retained_count_max,
        retained_bytes_max: share.min(RETAINED_BYTES_MAX),
        ..Limits::default()
    };
    let ends_with_snapshot = recovered.as_ref().filter(|(it, _)| it.snapshot.slot == it.commit);
    let snapshot_term = ends_with_snapshot.map_or(0, |(_, term)| *term);
    let recovered = recovered.map(|(recovered, _)| recovered);
    let mut core = Replica::new(context.replica(), voters, config.timing, seed, recovered, now())
        .with_limits(limits);
    if context.algorithm_of(number) == Algorithm::Raft {
        core = core.into_raft(snapshot_term);
    }
    Probe::OpenEntriesRecovered.reach_if(|| core.status().commit < core.last());
    core.step(now(), Input::Applied(core.status().commit), Terms::None, &mut Effects::default());
    core
}
