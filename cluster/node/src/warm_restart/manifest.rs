//! The first and the last block of the save file: what the node knew when it stopped, and how long it took.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{KeyspaceId, SHARD_COUNT_MAX, ShardId};
use evenkeel_core::primary_replica::{Process, SavedCopies};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Manifest {
    /// The `Catalog::flush_count` for which the local keyspaces were cleared.
    #[prost(uint64, tag = "1")]
    pub(super) flush_count: u64,
    /// The cluster had no other member, so nothing can have changed while this one was down.
    #[prost(bool, tag = "2")]
    pub(super) is_only_node: bool,
    /// The fields of `SavedCopies`.
    #[prost(fixed64, tag = "3")]
    run_id: u64,
    #[prost(message, repeated, tag = "4")]
    copies: Vec<ShardCopy>,
    #[prost(bool, tag = "5")]
    is_partial: bool,
    /// Never 0, so the encoding is never empty.
    #[prost(uint64, tag = "6")]
    map_epoch: u64,
    /// The number of keys to save, including expired ones. Release 0.4.0 does not write it.
    #[prost(uint64, optional, tag = "7")]
    pub(super) key_count: Option<u64>,
    #[prost(btree_map = "uint32, uint32", tag = "8")]
    shard_counts: BTreeMap<u32, u32>,
}

/// The first byte of the block that has the `Trailer`.
pub(super) const TRAILER_KIND: u8 = 2;

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Trailer {
    /// How much of `node.shutdown_timeout_ms` the stop has used.
    #[prost(uint64, tag = "1")]
    pub(super) elapsed_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ShardCopy {
    #[prost(uint32, tag = "1")]
    keyspace: u32,
    #[prost(uint32, tag = "2")]
    shard: u32,
    #[prost(fixed64, tag = "3")]
    primary_node: u64,
    #[prost(fixed64, tag = "4")]
    primary_run_id: u64,
    #[prost(uint64, tag = "5")]
    epoch: u64,
}

impl Manifest {
    pub(super) fn new(map: &PlacementMap, saved: &SavedCopies, key_count: u64) -> Manifest {
        let copies = saved.copies.iter().map(|(id, (primary, epoch))| ShardCopy {
            keyspace: id.keyspace.0.into(),
            shard: id.shard.into(),
            primary_node: primary.node.0,
            primary_run_id: primary.run_id,
            epoch: *epoch,
        });
        let shard_counts =
            saved.shard_counts.iter().map(|(id, count)| (id.0.into(), (*count).into()));

        Manifest {
            flush_count: map.catalog().flush_count(),
            is_only_node: map.nodes().len() == 1,
            run_id: saved.run_id,
            copies: copies.collect(),
            is_partial: saved.is_partial,
            map_epoch: map.epoch(),
            key_count: Some(key_count),
            shard_counts: shard_counts.collect(),
        }
    }

    pub(super) fn copy_count(&self) -> usize {
        self.copies.len()
    }

    pub(super) fn saved_copies(&self) -> SavedCopies {
        let copies = self.copies.iter().map(|it| {
            let id = ShardId { keyspace: KeyspaceId(it.keyspace as u16), shard: it.shard as u16 };
            let primary = Process { node: ReplicaId(it.primary_node), run_id: it.primary_run_id };
            (id, (primary, it.epoch))
        });
        let counts = self
            .shard_counts
            .iter()
            .filter(|(_, count)| (1..=SHARD_COUNT_MAX.into()).contains(*count));
        let shard_counts =
            counts.map(|(id, count)| (KeyspaceId(*id as u16), *count as u16)).collect();
        SavedCopies {
            run_id: self.run_id,
            copies: copies.collect(),
            shard_counts,
            is_partial: self.is_partial,
        }
    }
}
