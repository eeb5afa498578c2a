//! The log record that announces the Paxos keyspaces of the catalog whose records follow it.
//!
//! It is appended when a node opens new keyspaces, and as the first record of each checkpoint.
//!
//! ```text
//! 4 + placement map (empty in a checkpoint), then for each keyspace:
//! 2 id, 2 shard count, 1 start (0 empty, 1 lost, 2 checkpoint), 8 memory budget, 4 + eviction policy
//! ```
//!
//! Each key range is listed like a keyspace, with `RANGE_FLAG` plus its number as the shard count.

use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, SHARD_COUNT_MAX};
use evenkeel_engine::store::{Eviction, Store};

use crate::context::{DEFAULT_ID, KeyspaceSettings, Shards};
use crate::encoding::Reader;
use crate::encoding::entry::put_bytes;
use crate::storage::new_store;

const RANGE_FLAG: u16 = 1 << 15;

/// The payload of `MetaRecord::Keyspaces`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyspacesRecord {
    /// An encoded placement map that contains the keyspaces. A map from a peer is not durable
    /// otherwise, and a restart with an older map could not tell new keyspaces from dropped ones.
    pub(crate) map: Vec<u8>,
    pub(crate) keyspaces: Vec<OpenedKeyspace>,
}

/// What replay needs to create the store and the groups of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenedKeyspace {
    pub(crate) shards: Shards,
    pub(crate) start: Start,
    pub(crate) memory_bytes_max: u64,
    pub(crate) eviction: Eviction,
}

/// The state with which the groups of a keyspace begin at this point of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// This node has never taken part in them.
    Empty = 0,
    /// This node may have taken part in them, in a part of the log that was corrupt.
    Lost = 1,
    /// Their checkpoint states follow.
    Checkpoint = 2,
}

impl OpenedKeyspace {
    /// Returns one for each store of the keyspace.
    pub(crate) fn of(
        entry: &KeyspaceEntry,
        start: Start,
    ) -> impl Iterator<Item = OpenedKeyspace> + use<> {
        let all = Shards::of(entry);
        let eviction = KeyspaceSettings::of(entry).eviction.eviction();
        let memory_bytes_max = entry.memory_bytes_max / all.by_store().count() as u64;
        all.by_store().map(move |shards| OpenedKeyspace {
            shards,
            start,
            memory_bytes_max,
            eviction,
        })
    }

    pub(crate) fn new_store(&self) -> Store {
        new_store(self.shards, self.memory_bytes_max, self.eviction)
    }

    fn decode(reader: &mut Reader<'_>) -> Option<OpenedKeyspace> {
        let mut u16 = || Some(u16::from_le_bytes([reader.u8()?, reader.u8()?]));
        let keyspace = Some(KeyspaceId(u16()?)).filter(|id| *id != DEFAULT_ID)?;
        let shards = match u16()? {
            count @ 1..=SHARD_COUNT_MAX => Shards::by_hash(keyspace, count.into()),
            flagged if flagged ^ RANGE_FLAG < SHARD_COUNT_MAX => {
                Shards::one_range(keyspace, flagged ^ RANGE_FLAG)
            }
            _ => return None,
        };
        let start =
            *[Start::Empty, Start::Lost, Start::Checkpoint].get(usize::from(reader.u8()?))?;
        let memory_bytes_max = reader.u64()?;
        let name = reader.sized()?;
        let eviction = *Eviction::ALL.iter().find(|policy| policy.name().as_bytes() == name)?;
        Some(OpenedKeyspace { shards, start, memory_bytes_max, eviction })
    }
}

impl KeyspacesRecord {
    pub(super) fn encode(&self, target: &mut Vec<u8>) {
        put_bytes(target, &self.map);
        for opened in &self.keyspaces {
            target.extend_from_slice(&opened.shards.keyspace.0.to_le_bytes());
            let range = opened.shards.first_range.map(|range| RANGE_FLAG | range);
            target.extend_from_slice(&range.unwrap_or(opened.shards.count as u16).to_le_bytes());
            target.push(opened.start as u8);
            target.extend_from_slice(&opened.memory_bytes_max.to_le_bytes());
            put_bytes(target, opened.eviction.name().as_bytes());
        }
    }

    pub(super) fn decode(mut reader: Reader<'_>) -> Option<KeyspacesRecord> {
        let map = reader.sized()?.to_vec();
        let mut keyspaces = Vec::new();
        let mut rest = reader.rest();
        while !rest.is_empty() {
            let mut reader = Reader::new(rest);
            keyspaces.push(OpenedKeyspace::decode(&mut reader)?);
            rest = reader.rest();
        }
        Some(KeyspacesRecord { map, keyspaces })
    }
}
