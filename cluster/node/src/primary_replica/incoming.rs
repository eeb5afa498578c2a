//! What a replica receives over several entries: changes and copies of chunk tables, and large writes.
//!
//! **Invariant.** A root is stored only with a table that is equal to the primary's. Otherwise its key is
//! deleted.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{ChunkTable, Store};
use evenkeel_wire::peer::primary_replica::TableChange;

use crate::cache::edit_table;

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Incoming {
    /// The tables that are being copied here, with their shards. They are open.
    copies: BTreeMap<u64, u16>,
    /// The tables that the current batch has changed and that this node lacks.
    missing: BTreeSet<u64>,
    /// One of them belongs to a key that must not be evicted.
    lacks_kept_table: bool,
    /// The parts of each shard's large write.
    parts: BTreeMap<u16, Vec<Vec<u8>>>,
}

impl Incoming {
    pub(super) fn change_table(
        &mut self,
        store: &mut Store,
        shard: u16,
        id: u64,
        change: TableChange<'_>,
    ) {
        let is_partial = self.copies.contains_key(&id);
        let has =
            |store: &Store, version: u64| store.table(id).map(ChunkTable::version) == Some(version);

        match change {
            TableChange::BeginCopy { version } if has(store, version) && !is_partial => (),
            TableChange::BeginCopy { .. } | TableChange::Open { version: 0 } => {
                store.remove_table(id);
                store.open_table(id);
                assert!(
                    store.table(id).is_none_or(|table| table.key().is_none()),
                    "a table that starts empty has no root"
                );
                self.copies
                    .extend(matches!(change, TableChange::BeginCopy { .. }).then_some((id, shard)));
            }
            TableChange::EndCopy { version } if is_partial => {
                self.copies.remove(&id);
                store.open_table(id).set_version(version);
            }
            TableChange::CancelCopy => _ = self.copies.remove(&id),
            TableChange::Open { .. } if is_partial => Probe::TableChangedDuringCopy.reach(),
            TableChange::Open { version } | TableChange::EndCopy { version } => {
                match has(store, version) {
                    true => _ = store.open_table(id),
                    false => store.remove_table(id),
                }
            }
            TableChange::Splice { .. }
                if is_partial && PlantedBug::CopyMissesChanges.is_planted() => {}
            // A copy brings the chunks that it still lacks in their new state.
            edit => {
                if store.opened_table(id).is_some_and(|mut it| !edit_table(&mut it, edit))
                    && !is_partial
                {
                    store.remove_table(id);
                }
            }
        }
    }

    /// Returns whether a root with this id may be stored.
    pub(super) fn accepts_root(&mut self, store: &mut Store, id: u64, expires_at_ms: u64) -> bool {
        let is_open = store.opened_table(id).is_some();
        self.lacks_kept_table |= !is_open && store.keeps(expires_at_ms);
        self.missing.extend((!is_open).then_some(id));
        is_open && !self.copies.contains_key(&id) || PlantedBug::RootWithoutTable.is_planted()
    }

    /// Returns the parts to apply now, or `None` if one is missing.
    pub(super) fn add_part(
        &mut self,
        shard: u16,
        index: u32,
        is_last: bool,
        entries: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        if self.parts.get(&shard).map_or(0, Vec::len) != index as usize {
            return None;
        }
        self.parts.entry(shard).or_default().push(entries.to_vec());
        if is_last { self.parts.remove(&shard) } else { Some(Vec::new()) }
    }

    pub(super) fn lacks_kept_table(&self) -> bool {
        self.lacks_kept_table
    }

    /// Frees the tables that got no root, and returns those of which a copy is needed.
    pub(super) fn end_batch(&mut self, store: &mut Store) -> Vec<u64> {
        let unused = Vec::from_iter(store.open_tables().filter(|id| !self.copies.contains_key(id)));
        unused.into_iter().for_each(|id| store.remove_table(id));
        if !self.copies.is_empty() {
            store.evict_to_budget();
        }
        self.lacks_kept_table = false;
        std::mem::take(&mut self.missing)
            .into_iter()
            .filter(|id| store.table(*id).is_none())
            .collect()
    }

    /// Drops what will not be completed, because the shard is cleared or has another primary.
    pub(super) fn abandon(&mut self, store: &mut Store, shard: u16) {
        self.parts.remove(&shard);
        self.copies.extract_if(.., |_, of| *of == shard).for_each(|(id, _)| store.remove_table(id));
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_core::placement::slots;
    use evenkeel_engine::store::{Eviction, StoreOptions, Tier};

    use super::*;

    const TABLE: u64 = 7;
    const BUDGET: u64 = 1 << 20;

    fn replica_after(changes: &[TableChange<'_>]) -> (Incoming, Store) {
        let mut store = Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: BUDGET,
            eviction: Eviction::Lru,
            slot_of: slots::slot,
        });
        for key in (0..800_u32).map(u32::to_le_bytes) {
            store.put(slots::slot(&key), &key, &[0; 1_000], 1, 0, None);
        }

        let mut incoming = Incoming::default();
        changes.iter().for_each(|change| incoming.change_table(&mut store, 0, TABLE, *change));
        (incoming, store)
    }

    #[test]
    fn a_replica_asks_for_a_table_that_it_cannot_bring_up_to_date() {
        let create = TableChange::Open { version: 0 };
        let put = TableChange::Put { number: 1, bytes: b"chunk" };
        let delete_unknown = TableChange::Delete { number: 2 };
        let cases = [
            ([create, put], true),
            ([create, delete_unknown], false),
            ([TableChange::Open { version: 5 }, put], false),
        ];

        for (changes, is_equal) in cases {
            let (mut incoming, mut store) = replica_after(&changes);
            assert_eq!(incoming.accepts_root(&mut store, TABLE, 0), is_equal);
            assert_eq!(incoming.end_batch(&mut store) == [TABLE], !is_equal);
        }
    }

    #[test]
    fn a_copy_survives_edits_of_chunks_that_it_lacks_and_stays_within_the_budget() {
        let chunk = vec![0; 100_000];
        let mut changes = vec![TableChange::BeginCopy { version: 5 }];
        changes.push(TableChange::Delete { number: 9 });
        changes.extend((0..5).map(|number| TableChange::Put { number, bytes: &chunk }));
        let (mut incoming, mut store) = replica_after(&changes);

        assert!(!incoming.accepts_root(&mut store, TABLE, 0));
        assert!(incoming.end_batch(&mut store).is_empty());
        assert!(store.bytes_used() <= BUDGET);

        incoming.change_table(&mut store, 0, TABLE, TableChange::EndCopy { version: 6 });
        assert!(incoming.accepts_root(&mut store, TABLE, 0));
        assert_eq!(store.table(TABLE).unwrap().range(0..9).count(), 5);
    }
}
