//! Applies the chunks that a command has written to their tables, and tells what has changed in each.
//!
//! **Invariant.** All tables of a command are open before its first key is written. So neither an
//! eviction nor the order of the keys can free a table whose root is still to be put.

use std::ops::Range;

use evenkeel_engine::store::{ChunkTable, OpenTable, Store};
use evenkeel_wire::peer::primary_replica::TableChange;
use smallvec::SmallVec;

use crate::evaluation::{Update, hidden_keys};
use crate::types::collection::split_index;

/// Chunks are compared in blocks of this many bytes.
const BLOCK_SIZE: usize = 32;

/// Gets each change with the id of its table.
pub(crate) type TableListener<'f> = dyn FnMut(u64, TableChange<'_>) + 'f;

/// The tables whose roots a command puts. Any other table is freed with its root.
pub(super) struct TableWrites {
    /// Sorted.
    ids: SmallVec<u64, 2>,
}

impl TableWrites {
    #[inline]
    pub(super) fn of(writes: &[Update<'_>]) -> TableWrites {
        let id_in = |it: &Update<'_>| ChunkTable::id_in(it.value.as_ref()?, it.value_type);
        let mut ids = SmallVec::from_iter(writes.iter().filter_map(id_in));
        ids.sort_unstable();
        ids.dedup();
        TableWrites { ids }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns the memory of each table before and after the writes, in bytes.
    pub(super) fn sizes(&self, store: &Store, writes: &[Update<'_>]) -> Vec<(u64, u64)> {
        let size_of =
            |id: &u64| store.table(*id).map_or(ChunkTable::EMPTY_BYTES, ChunkTable::bytes);
        let mut sizes = Vec::from_iter(self.ids.iter().map(size_of).map(|size| (size, size)));
        let bytes = |size: Option<usize>| size.map_or(0, ChunkTable::chunk_bytes);
        for write in writes {
            if let Some((id, number)) = hidden_keys::decode_table_chunk(&write.key)
                && let Ok(index) = self.ids.binary_search(&id)
            {
                let old = store.table(id).and_then(|table| table.get(number)).map(<[u8]>::len);
                sizes[index].1 =
                    (sizes[index].1 + bytes(write.new_size())).saturating_sub(bytes(old));
            }
        }
        sizes
    }

    /// Returns a bound on each of the new `sizes`, which needs no lookups of chunks.
    pub(super) fn size_max(&self, store: &Store, writes: &[Update<'_>]) -> u64 {
        let old = self.ids.iter().filter_map(|id| store.table(*id)).map(ChunkTable::bytes);
        let added = writes.iter().filter_map(Update::new_size).map(|size| 2 * size as u64 + 128);
        old.chain(added).sum()
    }

    /// Opens the tables, and applies the writes to their chunks. Returns the other writes.
    #[inline]
    pub(super) fn apply<'w, 'a>(
        &self,
        store: &mut Store,
        writes: &'w [Update<'a>],
        listener: &mut TableListener<'_>,
    ) -> impl Iterator<Item = &'w Update<'a>> + Clone + use<'w, 'a> {
        for &id in &self.ids {
            listener(id, TableChange::Open { version: store.open_table(id).table().version() });
        }
        for write in writes {
            if let Some((id, number)) = hidden_keys::decode_table_chunk(&write.key)
                && let Some(table) = &mut store.opened_table(id)
            {
                write_chunk(table, number, write, &mut |change| listener(id, change));
            }
        }
        writes.iter().filter(|write| hidden_keys::decode_table_chunk(&write.key).is_none())
    }

    /// Frees the tables whose roots the store did not take.
    pub(super) fn finish(self, store: &mut Store) {
        for id in self.ids {
            if store.opened_table(id).is_some() {
                store.remove_table(id);
            }
        }
    }
}

/// Changes only the bytes of a chunk that differ.
fn write_chunk(
    table: &mut OpenTable<'_>,
    number: u64,
    write: &Update<'_>,
    listener: &mut impl FnMut(TableChange<'_>),
) {
    let mut apply = |table: &mut OpenTable<'_>, change| {
        let fits = edit_table(table, change);
        assert!(fits, "a change was made for the chunk that the table has");
        listener(change);
    };
    let splices = match (write.part, write.value.as_deref()) {
        (Some(part), Some(value)) => part.splices(value),
        (_, new) => match (table.table().get(number), new) {
            (Some(old), Some(new)) => differences(old, new),
            (None, Some(bytes)) => return apply(table, TableChange::Put { number, bytes }),
            (Some(_), None) => return apply(table, TableChange::Delete { number }),
            (None, None) => return,
        },
    };

    for (Range { start, end }, bytes) in splices {
        if start != end || !bytes.is_empty() {
            apply(table, TableChange::Splice { number, start, end, bytes });
        }
    }
}

/// Returns `false` unless the change is an edit of a chunk that fits the table.
pub(crate) fn edit_table(table: &mut OpenTable<'_>, change: TableChange<'_>) -> bool {
    match change {
        TableChange::Put { number, bytes } => {
            table.put(number, bytes);
            true
        }
        TableChange::Splice { number, start, end, bytes } => {
            table.splice(number, start as usize..end as usize, bytes)
        }
        TableChange::Delete { number } => table.remove(number),
        _ => false,
    }
}

/// Finds the changes in a chunk that was written as a whole, as a transaction does. The index of a node changes apart
/// from its entries.
fn differences<'n>(old: &[u8], new: &'n [u8]) -> [(Range<u32>, &'n [u8]); 2] {
    let (old_index, old_entries) = split_index(old);
    let (new_index, new_entries) = split_index(new);
    let (span, bytes) = difference(old_entries, new_entries);
    let offset = old_index.len() as u32;
    [(offset + span.start..offset + span.end, bytes), difference(old_index, new_index)]
}

fn difference<'n>(old: &[u8], new: &'n [u8]) -> (Range<u32>, &'n [u8]) {
    if old == new {
        return (0..0, &[]);
    }
    let blocks = old.as_chunks::<BLOCK_SIZE>().0.iter().zip(new.as_chunks().0);
    let start = BLOCK_SIZE * blocks.take_while(|(old, new)| old == new).count();
    let old = &old[start..];
    let new = &new[start..];
    let blocks = old.as_rchunks::<BLOCK_SIZE>().1.iter().rev().zip(new.as_rchunks().1.iter().rev());
    let kept = BLOCK_SIZE * blocks.take_while(|(old, new)| old == new).count();
    (start as u32..(start + old.len() - kept) as u32, &new[..new.len() - kept])
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_splice_gives_the_new_chunk_and_has_little_else(
            parts in vec(prop_oneof![vec(0..2_u8, 0..200), vec(Just(0_u8), 0..200), Just(vec![])], 4),
            index_sizes in [0..9_u8, 0..9_u8],
        ) {
            let index = |size: u8| if size == 0 { vec![] } else { [&[0x80, 0, size][..], &vec![size; size.into()]].concat() };
            let [mut old, new] = [1, 2].map(|at| [&index(index_sizes[at - 1])[..], &parts[0], &parts[at], &parts[3]].concat());
            for (span, bytes) in differences(&old, &new) {
                prop_assert!(bytes.len() < parts[2].len() + 2 * BLOCK_SIZE);
                old.splice(span.start as usize..span.end as usize, bytes.iter().copied());
            }
            prop_assert_eq!(old, new);
        }
    }
}
