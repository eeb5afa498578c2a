//! Finds the chunks that a root or a branch refers to, without reading any leaf.

use evenkeel_engine::ValueType;

use super::node_index::EncodedNode;
use super::tree_node::{Stored, Subtree, take_number};
use super::{Kind, large_string};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) number: u64,
    /// The number of levels below the chunk.
    pub(crate) height: u8,
}

/// Returns the links in a root with chunks, or `None` if it is damaged.
pub(crate) fn of_root(root: &[u8], value_type: ValueType) -> Option<Vec<Link>> {
    let rest = &mut root.get(size_of::<u64>()..)?;
    let mut links = Vec::new();
    let numbers = &mut std::iter::from_fn(|| take_number(rest));
    if Kind::of(value_type).is_none() && large_string::is_sparse(root) {
        numbers.nth(1)?;
        return of_node(rest, 2);
    } else if Kind::of(value_type).is_none() {
        return Some(numbers.skip(2).map(|number| Link { number, height: 0 }).collect());
    }
    numbers.nth(2)?;
    for _ in 0..super::tree_count(value_type) {
        let height = *rest.split_off_first()?;
        take_subtree(rest, height, &mut links)?;
    }
    Some(links)
}

/// Returns the links in a node, or `None` if it is damaged.
pub(crate) fn of_node(node: &[u8], height: u8) -> Option<Vec<Link>> {
    let mut node = EncodedNode::new(node).entries;
    let mut links = Vec::new();
    while height != 0 && !node.is_empty() {
        take_subtree(&mut node, height - 1, &mut links)?;
    }
    Some(links)
}

fn take_subtree(bytes: &mut &[u8], height: u8, links: &mut Vec<Link>) -> Option<()> {
    match Subtree::decode(bytes)?.stored? {
        Stored::Chunk(number) => links.push(Link { number, height }),
        Stored::Inline(node) | Stored::Run(node) => links.extend(of_node(node, height)?),
    }
    Some(())
}
