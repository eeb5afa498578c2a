//! What a backup needs to know of the catalog.

use evenkeel_core::placement::catalog::{Acks, MEMORY_AUTO, Mode, NUMBER_MIN, SHARED_NAME, plan};
use evenkeel_wire::backup::Keyspace;

/// Returns `shared` as a new cluster has it.
fn initial_shared() -> Keyspace {
    Keyspace {
        name: SHARED_NAME.to_owned(),
        number: NUMBER_MIN,
        has_keys: false,
        replication: Mode::PrimaryReplica.name().to_owned(),
        replicas: plan::PRIMARY_REPLICA_COPIES_DEFAULT,
        shards: plan::PRIMARY_REPLICA_SHARD_COUNT_DEFAULT,
        memory_bytes_max: plan::MEMORY_BYTES_DEFAULT,
        eviction: plan::EVICTION_DEFAULT.to_owned(),
        default_ttl_ms: 0,
        acks: Acks::default().name().to_owned(),
        ..Keyspace::default()
    }
}

/// Returns whether a keyspace is the `shared` of a new cluster, with or without a memory limit and
/// automatic shards.
pub fn is_initial_shared(keyspace: &Keyspace) -> bool {
    let mut initial =
        [false, true].into_iter().map(|is_auto| initial_shared().with_auto_shards(is_auto));
    initial.any(|shared| {
        *keyspace == shared || *keyspace == Keyspace { memory_bytes_max: MEMORY_AUTO, ..shared }
    })
}
