//! Converts a node's copy of a multi-master keyspace to the entries of a backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{Conflicts, KeyspaceEntry, Shard};
use evenkeel_core::placement::{PlacementMap, slots};
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::version::typed::Page;
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_engine::{Location, ReadOnlyLog, ValueType};
use evenkeel_wire::backup::{Entry, PartBuilder, Sibling};

use super::{KeyPointer, ShardReport};
use crate::command::OwnedInvocation;
use crate::multi_master::{
    RESERVED_PREFIX, collection_of, incomplete_shard, page_key, string_siblings,
};
use crate::snapshot::append_to_parts;
use crate::types::detached::DetachedValue;

/// The copy of a keyspace in a stopped node's log.
pub(super) struct StoredCopy<'a> {
    entry: &'a KeyspaceEntry,
    /// The record and the operation of each reserved key, such as a page.
    reserved: BTreeMap<&'a [u8], (Location, u32)>,
}

/// Returns a report with the replicas of all shards, and the shards that `own` does not hold.
pub(super) fn placement_of(
    map: &PlacementMap,
    entry: &KeyspaceEntry,
    own: ReplicaId,
) -> ShardReport {
    let holders =
        map.nodes().iter().filter(|it| entry.shards.iter().any(|shard| holds(shard, it.replica)));
    let missing = (0..).zip(&entry.shards).filter(|(_, shard)| !holds(shard, own));
    ShardReport {
        voters: holders.map(|node| node.name.clone()).collect(),
        is_voter: Some(entry.shards.iter().any(|shard| holds(shard, own))),
        missing_shards: missing.map(|(number, _)| number).collect(),
        ..ShardReport::default()
    }
}

/// Returns whether a node has the data of a shard.
pub(super) fn holds(shard: &Shard, node: ReplicaId) -> bool {
    match shard.is_moving() {
        true => shard.previous_replicas.contains(node),
        false => shard.replicas.contains(node),
    }
}

/// Returns the shard of a client's key, or `None` for a reserved key.
pub(super) fn shard_of(entry: &KeyspaceEntry, key: &[u8]) -> Option<u16> {
    (!key.starts_with(RESERVED_PREFIX)).then(|| entry.shard_of(slots::slot(key)))
}

impl<'a> StoredCopy<'a> {
    pub(super) fn new(entry: &'a KeyspaceEntry, keys: &'a [KeyPointer]) -> StoredCopy<'a> {
        let reserved = keys.iter().filter(|it| it.key.starts_with(RESERVED_PREFIX));
        StoredCopy { entry, reserved: reserved.map(|it| (&it.key[..], it.pointer)).collect() }
    }

    /// Appends what a client can see of a stored key.
    pub(super) async fn append(
        &self,
        log: &mut ReadOnlyLog,
        parts: &mut Vec<PartBuilder>,
        (key, value): (&Bytes, &[u8]),
        report: &mut ShardReport,
    ) {
        let value = Bytes::copy_from_slice(value);
        if key.starts_with(RESERVED_PREFIX) {
            return report.missing_shards.extend(incomplete_shard(key, value));
        }
        let Some(versions) = self.read(log, key, value).await else {
            return report.add_unreadable(key);
        };
        let now_ms = report.time_ms.max(Sibling::DELETED.expires_at_ms);
        let mut stored = match string_siblings(&versions, now_ms) {
            Ok(siblings) => siblings,
            Err(current) => match collection_of(key, &versions, &current) {
                Ok(collection) => return append_collection(parts, &collection),
                Err(_) => return report.add_unreadable(key),
            },
        };
        stored.sort_by_key(|sibling| (sibling.timestamp, sibling.dot));
        if self.entry.conflicts == Conflicts::Lww {
            stored = Vec::from_iter(stored.pop());
        }
        let siblings = stored.into_iter().map(|sibling| match &sibling.value {
            Some(value) => Sibling { value: value.to_vec(), expires_at_ms: sibling.expires_at_ms },
            None => Sibling::DELETED,
        });
        if !Sibling::append_key(parts, key, &Sibling::visible(siblings.collect(), now_ms)) {
            report.add_unreadable(key);
        }
    }

    /// Returns `None` if the value or one of its pages is corrupt.
    async fn read(&self, log: &mut ReadOnlyLog, key: &[u8], value: Bytes) -> Option<VersionSet> {
        let root = VersionSet::decode(value, &VersionVector::default())?;
        if !root.is_abridged() {
            return Some(root);
        }
        let mut pages = Vec::new();
        for id in root.page_ids() {
            let &(location, index) = self.reserved.get(&page_key(slots::slot(key), id)[..])?;
            let payload = log.read(location).await?;
            let batch = Batch::decode(&payload).ok()?;
            let (Operation::Put { value, .. }, _) = batch.typed_operations().nth(index as usize)?
            else {
                return None;
            };
            pages.push(Page::decode(Bytes::copy_from_slice(value))?);
        }
        root.with_pages(pages)
    }
}

/// Appends a key of a multi-master keyspace, given its reply to `DUMP`. Returns `None` if that is malformed.
pub fn append_dump(parts: &mut Vec<PartBuilder>, dump: &Entry<'_>) -> Option<()> {
    let expiry = dump.expires_at_ms.to_string();
    let words: [&[u8]; 5] = [b"RESTORE", dump.key, expiry.as_bytes(), dump.value, b"ABSTTL"];
    let command = OwnedInvocation::parse(words.map(Bytes::copy_from_slice).into()).ok()?;
    let mut value = DetachedValue::default();
    value.apply(command.borrowed().evaluate(&value, 0).ok()?.writes);
    let root = value.entries().get(dump.key)?;
    if root.value_type == ValueType::STRING {
        let sibling = Sibling { value: root.value.to_vec(), expires_at_ms: root.expires_at_ms };
        return Sibling::append_key(parts, dump.key, &[sibling]).then_some(());
    }
    append_collection(parts, &value);
    Some(())
}

/// A collection has the same entries as in a Paxos keyspace.
fn append_collection(parts: &mut Vec<PartBuilder>, collection: &DetachedValue) {
    for (key, stored) in collection.entries() {
        let entry = Entry { key, value: &stored.value, expires_at_ms: stored.expires_at_ms };
        append_to_parts(parts, 0, &entry, stored.value_type);
    }
}
