//! Reads the keys of a stopped node from its log, for a backup. No other node is needed.
//!
//! The log is replayed as at a start, with two differences. Corrupt ranges are skipped. And entries
//! that are not known to be committed are applied, because a replica learns of a commit only after
//! the client may have been answered.
//!
//! **Invariant.** Every reason why a shard may differ from what clients were told, other than a
//! lagging replica, appears in `LogReport` or in the shard's `ShardReport`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::built_in::AlteredSettings;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, Mode};
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::disk::Disk;
use evenkeel_engine::keys::Encryption;
use evenkeel_engine::store::{Eviction, Rank, Store, UnspilledKey};
use evenkeel_engine::{DamagedRange, EngineError, Identity, Location, ReadOnlyLog};
use evenkeel_wire::backup::{Entry, PartBuilder};

use self::multi_master::StoredCopy;
pub use self::multi_master::append_dump;
use self::rebuild::LatestWrites;
use crate::context::{DEFAULT_ID, Shards, StoreId};
use crate::placement::shard_voters;
use crate::recovery::KeyspaceStores;
use crate::recovery::replay::{RecoveredGroup, Recovery};
use crate::snapshot::append_to_parts;
use crate::state_machine::is_expired;
use crate::storage;

mod intents;
mod members;
mod multi_master;
mod ranges;
mod rebuild;
mod shard_count;

/// Memory budget of the store, in bytes. Values are read from the log, so it need not hold any.
const STORE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Maximum number of keys that a `ShardReport` names.
const NAMED_KEY_COUNT_MAX: usize = 10;

/// An export in progress.
pub struct Export {
    log: ReadOnlyLog,
    /// The store of each durable keyspace, including `default`.
    stores: KeyspaceStores,
    map: Option<PlacementMap>,
    /// The groups that have not been exported yet.
    groups: BTreeMap<u32, RecoveredGroup>,
    /// The result of the scan, for each group whose index is corrupt.
    rebuilt: BTreeMap<u32, LatestWrites>,
    ranges: BTreeMap<KeyspaceId, ranges::ExportedRanges>,
    decisions: intents::Decisions,
    report: LogReport,
    /// The logs of the server's further members.
    further: Vec<Export>,
}

/// What replay found out about the log as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    /// The owner of the data directory.
    pub identity: Identity,
    /// Number of shards. If `epoch` is `None`, it is inferred from the records.
    pub shard_count: u32,
    /// The epoch of the placement map, or `None` if the map is lost.
    pub epoch: Option<u64>,
    /// The corrupt ranges that were skipped.
    pub damaged: Vec<DamagedRange>,
    /// The first record that is intact but could not be interpreted.
    pub skipped_record: Option<Location>,
}

/// What was exported of one shard, and what may be missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardReport {
    /// The last log index that was applied, or 0 if the node has nothing of the shard.
    pub log_index: u64,
    /// The shard's time at that index, in Unix milliseconds.
    pub time_ms: u64,
    /// The names of the shard's voters. Empty if the placement map is lost.
    pub voters: Vec<String>,
    /// Whether this node is one of them, or `None` if the placement map is lost.
    pub is_voter: Option<bool>,
    /// Number of applied entries that are not known to be committed.
    pub uncommitted_count: usize,
    /// The log lacks entries or index pages of this shard.
    pub is_incomplete: bool,
    /// The index is corrupt, so the keys were collected from all records on disk.
    pub is_rebuilt: bool,
    /// In a multi-master keyspace, the shards of which this node has no complete copy.
    pub missing_shards: BTreeSet<u16>,
    /// Number of keys that were left out because their values are corrupt.
    pub unreadable_count: u64,
    /// The first few of those keys.
    pub unreadable_keys: Vec<Bytes>,
    /// Number of prepared transactions that were left out because this node lacks their outcome.
    pub undecided_count: u64,
    /// The first few keys that they write.
    pub undecided_keys: Vec<Bytes>,
}

/// A key whose value is still to be read.
struct KeyPointer {
    key: Bytes,
    version: u64,
    expires_at_ms: u64,
    /// The record, and the index of the operation in it.
    pointer: (Location, u32),
}

impl Export {
    /// Replays the log on `disk` without writing to it.
    ///
    /// # Errors
    /// See `ReadOnlyLog::open`. Corruption is an error only if no superblock can be read.
    pub async fn open(
        disk: Box<dyn Disk>,
        encryption: Option<Encryption>,
    ) -> Result<Export, EngineError> {
        let mut log = ReadOnlyLog::open(disk, encryption).await?;
        let shard_count = shard_count::find(&mut log).await?;
        let mut store = new_store(shard_count);
        let mut recovery = Recovery::new(&mut store, shard_count, 0);
        let damaged = log.replay(&mut recovery).await?;
        recovery.discard_dropped();
        let mut corrupt: BTreeSet<u32> = recovery.groups_without_checkpoint().collect();
        let Recovery { groups, map, stores, unreadable_record: skipped_record, .. } = recovery;
        let mut stores = stores.others;
        stores.values_mut().for_each(|(_, store)| store.set_memory_bytes_max(STORE_BYTES_MAX));
        stores.insert(DEFAULT_ID.into(), (Shards::of_default(shard_count), store));
        corrupt.extend(groups.keys().filter(|number| groups[number].has_damaged_page(&damaged)));
        let rebuilt = rebuild::scan(&mut log, corrupt).await;
        let identity = log.identity().clone();
        let epoch = map.as_ref().map(PlacementMap::epoch);
        let report = LogReport { identity, shard_count, epoch, damaged, skipped_record };
        Ok(Export {
            log,
            stores,
            map,
            groups,
            rebuilt,
            ranges: BTreeMap::new(),
            decisions: Default::default(),
            report,
            further: Vec::new(),
        })
    }

    /// Returns what is known about the log as a whole.
    pub fn report(&self) -> &LogReport {
        &self.report
    }

    /// Returns the keyspaces of the placement map's catalog, without the system keyspace. Only a
    /// durable keyspace has keys in the log.
    pub fn keyspaces(&self) -> Vec<KeyspaceEntry> {
        self.map.iter().flat_map(|map| map.catalog().client_keyspaces()).cloned().collect()
    }

    /// Returns the altered settings of the built-in keyspaces, by number.
    pub fn built_in(&self) -> [AlteredSettings; 2] {
        self.map.as_ref().map(|map| map.catalog().built_in().clone()).unwrap_or_default()
    }

    /// Returns the id of the system keyspace, if the cluster has one. It has one shard.
    pub fn system_keyspace(&self) -> Option<KeyspaceId> {
        Some(self.map.as_ref()?.catalog().keyspaces().iter().find(|it| it.is_system())?.id)
    }

    /// Passes the keys of a shard of `default` to `write`, as parts of a backup.
    ///
    /// # Errors
    /// The first error of `write`.
    ///
    /// # Panics
    /// If the shard does not exist or has already been exported.
    pub async fn shard<E>(
        &mut self,
        shard: u32,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<ShardReport, E> {
        self.keyspace_shard(DEFAULT_ID, shard, write).await
    }

    /// Exports a shard from this member's log. Of a multi-master keyspace it takes the shards that `is_wanted` accepts.
    async fn own_shard<E>(
        &mut self,
        keyspace: KeyspaceId,
        shard: u32,
        is_wanted: impl Fn(u16) -> bool,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<ShardReport, E> {
        let number = Shards::by_hash(keyspace, 0).groups().start + shard;
        let entry = self
            .keyspaces()
            .into_iter()
            .find(|it| it.id == keyspace && it.mode == Mode::MultiMaster);

        let mut report = self.placement_of(number);
        if let Some((map, entry)) = self.map.as_ref().zip(entry.as_ref()) {
            report = multi_master::placement_of(map, entry, ReplicaId(self.report.identity.node));
            report.missing_shards.retain(|shard| is_wanted(*shard));
        }
        if !self.stores.contains_key(&self.store_of(number)) {
            return Ok(report);
        }

        let mut group = self.groups.remove(&number).expect("each shard is exported once");
        self.load(number, &mut group, &mut report).await;
        let (shards, store) = self.stores.get_mut(&self.store_of(number)).expect("checked above");
        let slots = shards.slots_of(number);

        let indexed = slots.clone().flat_map(|slot| store.all_from(slot, Rank::default()));
        let indexed = indexed.map(|(_, key)| key.expect("an export spills no keys"));
        let to_pointer = |indexed: UnspilledKey<'_>| KeyPointer {
            key: Bytes::copy_from_slice(indexed.key),
            version: indexed.found.version,
            expires_at_ms: indexed.found.expires_at_ms,
            pointer: indexed.pointer,
        };
        let mut keys: Vec<KeyPointer> = indexed.map(to_pointer).collect();
        if let Some(writes) = self.rebuilt.remove(&number) {
            (report.is_rebuilt, report.log_index) =
                (true, report.log_index.max(writes.log_index()));
            keys = writes.merge(keys);
        }

        store.clear_slots(slots);
        let parts = self.decisions.apply(
            (number, shard),
            &group.machine.transactions,
            &mut keys,
            &mut report,
        );
        parts.into_iter().try_for_each(|part| write(&part.finish()))?;

        if let Some(entry) = self.map.as_ref().and_then(|map| map.catalog().get(keyspace)) {
            let held = group.machine.bounds.map(|it| it.held);
            self.ranges.entry(keyspace).or_default().add(
                entry,
                shard as u16,
                held,
                &mut keys,
                &mut report,
            );
        }

        keys.retain(|key| !is_expired(key.expires_at_ms, report.time_ms));
        keys.sort_unstable_by_key(|key| key.pointer);
        if let Some(entry) = &entry {
            report.uncommitted_count = 0; // This node is the only voter of its private group.
            keys.retain(|key| multi_master::shard_of(entry, &key.key).is_none_or(&is_wanted));
        }

        self.copy_values(shard, entry.as_ref(), &keys, &mut report, &mut write).await?;
        report.missing_shards.retain(|shard| is_wanted(*shard));
        Ok(report)
    }

    fn store_of(&self, number: u32) -> StoreId {
        StoreId::of(number, |id| self.stores.contains_key(&id))
    }

    /// Returns a report that holds only the shard's voters.
    fn placement_of(&self, number: u32) -> ShardReport {
        let Some(map) = &self.map else { return ShardReport::default() };
        let voters = &shard_voters(map, number).expect("the shard exists").voters;
        let nodes = voters.iter().filter_map(|voter| map.node(*voter));
        let own = ReplicaId(self.report.identity.node);
        ShardReport {
            voters: nodes.map(|node| node.name.clone()).collect(),
            is_voter: Some(voters.iter().any(|voter| map.are_siblings(*voter, own))),
            ..ShardReport::default()
        }
    }

    /// Loads a shard's index pages into the store and applies all of its entries.
    async fn load(&mut self, number: u32, group: &mut RecoveredGroup, report: &mut ShardReport) {
        let (_, store) = self.stores.get_mut(&self.store_of(number)).expect("the keyspace is open");
        // An entry in the log of the only voter is committed.
        report.uncommitted_count =
            if report.is_only_voter() { 0 } else { group.uncommitted_count() };
        if !PlantedBug::ExportStopsAtCommit.is_planted() {
            group.skip_corrupt_ranges();
        }
        loop {
            if let Some(&location) = group.pages_to_read(1).first() {
                let page = self.log.read(location).await;
                report.is_incomplete |= page.is_none();
                group.set_page_contents(vec![page.unwrap_or_default()]);
            }
            match group.load_step(store, 0) {
                Ok(true) => (),
                Ok(false) => break,
                Err(_) => report.is_incomplete = true,
            }
        }
        let machine = &group.machine;
        report.is_incomplete |=
            machine.lost_upto.0 != 0 || machine.applied < machine.discarded_upto;
        (report.log_index, report.time_ms) = (machine.applied.0, machine.time_ms);
    }

    /// Reads the values of `keys`, which are sorted by pointer so that each record is read once.
    async fn copy_values<E>(
        &mut self,
        shard: u32,
        multi_master: Option<&KeyspaceEntry>,
        keys: &[KeyPointer],
        report: &mut ShardReport,
        write: &mut impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut parts: Vec<PartBuilder> = Vec::new();
        let multi_master = multi_master.map(|entry| StoredCopy::new(entry, keys));

        for in_record in keys.chunk_by(|left, right| left.pointer.0 == right.pointer.0) {
            let payload = self.log.read(in_record[0].pointer.0).await;
            let batch = payload.as_ref().and_then(|payload| Batch::decode(payload).ok());
            let operations = Vec::from_iter(batch.iter().flat_map(Batch::typed_operations));
            for KeyPointer { key: wanted, expires_at_ms, pointer: (_, index), .. } in in_record {
                match (operations.get(*index as usize), &multi_master) {
                    (Some(&(Operation::Put { key, value, .. }, value_type)), None)
                        if key == wanted =>
                    {
                        append_to_parts(
                            &mut parts,
                            shard,
                            &Entry { key, value, expires_at_ms: *expires_at_ms },
                            value_type,
                        );
                    }
                    (Some(&(Operation::Put { key, value, .. }, _)), Some(copy))
                        if key == wanted =>
                    {
                        copy.append(&mut self.log, &mut parts, (wanted, value), report).await;
                    }
                    _ => report.add_unreadable(wanted),
                }

                while 1 < parts.len() {
                    write(&parts.remove(0).finish())?;
                }
            }
        }

        parts.into_iter().try_for_each(|part| write(&part.finish()))
    }
}

impl std::fmt::Debug for Export {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Export({:?})", self.report.identity)
    }
}

impl ShardReport {
    /// Returns whether no other node can have entries of the shard that this one lacks.
    pub fn is_only_voter(&self) -> bool {
        self.is_voter == Some(true) && self.voters.len() == 1
    }

    fn add_unreadable(&mut self, key: &Bytes) {
        self.unreadable_count += 1;
        if self.unreadable_keys.len() < NAMED_KEY_COUNT_MAX {
            self.unreadable_keys.push(key.clone());
        }
    }
}

fn new_store(shard_count: u32) -> Store {
    storage::new_store(Shards::of_default(shard_count), STORE_BYTES_MAX, Eviction::Lru)
}
