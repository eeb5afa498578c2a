//! Rewrites a stored tree for use elsewhere: as one value for the disk tier, and without indexes for a backup.

use evenkeel_engine::ValueType;
use evenkeel_engine::store::ChunkTable;

use super::chunks::INDEXED_CHUNK;
use super::node_index::EncodedNode;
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
    let rest = &mut root.get(size_of::<u64>()..)?;
    let _next_number = take_number(rest)?;
    let mut packed = Vec::new();
    rewrite_trees(rest, value_type, &mut packed, |subtree, height, target| {
        pack_subtree(subtree, height, table, target)
    })?;
    Some(packed)
}

/// Returns a root or a chunk of a log without its indexes, which every release with collections reads. Returns `None`
/// for a value that can have none, and for a damaged one.
pub(crate) fn without_indexes(value: &[u8], value_type: ValueType) -> Option<(Vec<u8>, ValueType)> {
    if value_type == INDEXED_CHUNK {
        return Some((EncodedNode::new(value).entries.to_vec(), ValueType::CHUNK));
    }
    Kind::of(value_type).filter(|_| !super::is_compact(value_type))?;

    let mut rest = value;
    if value_type.has_chunks() {
        rest = rest.get(size_of::<u64>()..)?;
        let _next_number = take_number(&mut rest)?;
    }
    let mut root = value[..value.len() - rest.len()].to_vec();
    rewrite_trees(&mut rest, value_type, &mut root, |top, _, target| {
        match top.stored? {
            Stored::Inline(node) => {
                top.encode(Stored::Inline(EncodedNode::new(node).entries), target)
            }
            chunk => top.encode(chunk, target),
        }
        Some(())
    })?;
    Some((root, value_type))
}

/// Copies the part of a root that follows its id and its next chunk number. `rewrite` appends the top of each tree.
fn rewrite_trees(
    rest: &mut &[u8],
    value_type: ValueType,
    target: &mut Vec<u8>,
    rewrite: impl Fn(Subtree<'_>, u8, &mut Vec<u8>) -> Option<()>,
) -> Option<()> {
    let [added_count, element_size_max] = [(); 2].map(|()| take_number(rest));
    put_number(added_count?, target);
    put_number(element_size_max?, target);

    for _ in 0..super::tree_count(value_type) {
        let height = *rest.split_off_first()?;
        target.push(height);
        rewrite(Subtree::decode(rest)?, height, target)?;
    }
    target.extend_from_slice(rest);
    Some(())
}

fn pack_subtree(
    subtree: Subtree<'_>,
    height: u8,
    table: &ChunkTable,
    target: &mut Vec<u8>,
) -> Option<()> {
    let node = match subtree.stored? {
        Stored::Chunk(number) => table.get(number)?,
        Stored::Inline(node) | Stored::Run(node) => node,
    };
    let mut entries = EncodedNode::new(node).entries;

    let mut children = Vec::new();
    while height != 0 && !entries.is_empty() {
        pack_subtree(Subtree::decode(&mut entries)?, height - 1, table, &mut children)?;
    }
    subtree.encode(Stored::Inline(if height == 0 { entries } else { &children }), target);
    Some(())
}
