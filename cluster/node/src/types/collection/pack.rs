//! Joins a root and its chunk table into one value.

use evenkeel_engine::ValueType;
use evenkeel_engine::store::ChunkTable;

use super::tree_node::{Stored, Subtree, put_number, take_number};
use super::{Kind, large_string, links};

/// Returns the value in its form without chunks, or `None` if it is damaged or a sparse string.
pub(crate) fn pack(root: &[u8], value_type: ValueType, table: &ChunkTable) -> Option<Vec<u8>> {
    if Kind::of(value_type).is_none() {
        if large_string::is_sparse(root) {
            return None;
        }
        let chunks = links::of_root(root, value_type)?.into_iter().map(|it| table.get(it.number));
        return Some(chunks.collect::<Option<Vec<&[u8]>>>()?.concat());
    }
    let (rest, mut packed) = (&mut root.get(size_of::<u64>()..)?, Vec::new());
    let [_next_number, added_count, element_size_max] = [(); 3].map(|()| take_number(rest));
    put_number(added_count?, &mut packed);
    put_number(element_size_max?, &mut packed);
    for _ in 0..super::tree_count(value_type) {
        let height = *rest.split_off_first()?;
        packed.push(height);
        pack_subtree(rest, height, table, &mut packed)?;
    }
    packed.extend_from_slice(rest);
    Some(packed)
}

fn pack_subtree(
    rest: &mut &[u8],
    height: u8,
    table: &ChunkTable,
    target: &mut Vec<u8>,
) -> Option<()> {
    let subtree = Subtree::decode(rest)?;
    let mut node = match subtree.stored? {
        Stored::Chunk(number) => table.get(number)?,
        Stored::Inline(node) | Stored::Run(node) => node,
    };
    let mut children = Vec::new();
    while height != 0 && !node.is_empty() {
        pack_subtree(&mut node, height - 1, table, &mut children)?;
    }
    subtree.encode(Stored::Inline(if height == 0 { node } else { &children }), target);
    Some(())
}
