//! The log record that announces the Paxos keyspaces of the catalog whose records follow it.
//!
//! It is appended when a node opens new keyspaces, and as the first record of each checkpoint.
//!
//! ```text
//! 4 + placement map (empty in a checkpoint), then for each keyspace:
//! 2 id, 2 shard count, 1 start (0 empty, 1 lost, 2 checkpoint), 8 memory budget, 4 + eviction policy
//! ```

use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, SHARD_COUNT_MAX};
use evenkeel_engine::store::{Eviction, Store};

use crate::context::{DEFAULT_ID, Shards, eviction_of};
use crate::encoding::Reader;
use crate::encoding::entry::put_bytes;
use crate::storage::new_store;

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
    pub(crate) fn of(entry: &KeyspaceEntry, start: Start) -> OpenedKeyspace {
        let (shards, memory_bytes_max) = (Shards::of(entry), entry.memory_bytes_max);
        OpenedKeyspace { shards, start, memory_bytes_max, eviction: eviction_of(entry) }
    }

    pub(crate) fn new_store(&self) -> Store {
        new_store(self.shards, self.memory_bytes_max, self.eviction)
    }

    fn decode(reader: &mut Reader<'_>) -> Option<OpenedKeyspace> {
        let mut u16 = || Some(u16::from_le_bytes([reader.u8()?, reader.u8()?]));
        let keyspace = Some(KeyspaceId(u16()?)).filter(|id| *id != DEFAULT_ID)?;
        let count = u16().filter(|count| (1..=SHARD_COUNT_MAX).contains(count))?.into();
        let start =
            *[Start::Empty, Start::Lost, Start::Checkpoint].get(usize::from(reader.u8()?))?;
        let (memory_bytes_max, name) = (reader.u64()?, reader.sized()?);
        let eviction = *Eviction::ALL.iter().find(|policy| policy.name().as_bytes() == name)?;
        Some(OpenedKeyspace {
            shards: Shards { keyspace, count },
            start,
            memory_bytes_max,
            eviction,
        })
    }
}

impl KeyspacesRecord {
    pub(super) fn encode(&self, target: &mut Vec<u8>) {
        put_bytes(target, &self.map);
        for opened in &self.keyspaces {
            target.extend_from_slice(&opened.shards.keyspace.0.to_le_bytes());
            target.extend_from_slice(&(opened.shards.count as u16).to_le_bytes());
            target.push(opened.start as u8);
            target.extend_from_slice(&opened.memory_bytes_max.to_le_bytes());
            put_bytes(target, opened.eviction.name().as_bytes());
        }
    }

    pub(super) fn decode(mut reader: Reader<'_>) -> Option<KeyspacesRecord> {
        let map = reader.sized()?.to_vec();
        let (mut keyspaces, mut rest) = (Vec::new(), reader.rest());
        while !rest.is_empty() {
            let mut reader = Reader::new(rest);
            keyspaces.push(OpenedKeyspace::decode(&mut reader)?);
            rest = reader.rest();
        }
        Some(KeyspacesRecord { map, keyspaces })
    }
}
