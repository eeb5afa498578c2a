//! Loads and stores the chunks of one collection or large string.
//!
//! **Invariant.** A chunk in a log never changes. A changed node gets a new number, and its old chunk is
//! deleted, so the version of the root is the only condition of a write. In a table, it keeps its number.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;

use super::leaf::LEAF_SIZE_MAX;
use super::splice::Splice;
use super::tree_node::{Stored, Subtree, TreeNode, put_number, take_number};
use super::{Result, damaged, id_of};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::{
    ChunkPart, Chunking, EvalError, Seen, Update, View, hidden_keys, rejected,
};
use crate::long_work;

/// Maximum size of a field or member together with its value, in bytes.
pub(crate) const ELEMENT_SIZE_MAX: usize = VALUE_SIZE_MAX + 4096;
const CHUNK_SIZE_MAX: usize = ELEMENT_SIZE_MAX + LEAF_SIZE_MAX;
/// A larger top node goes into a chunk. Only a single large element makes it that large.
const TOP_SIZE_MAX: usize = VALUE_SIZE_MAX / 4;
/// The same once a collection has a table, because each write sends the whole root to the replicas.
const TABLE_TOP_SIZE_MAX: usize = 64;
/// A table has no sweeper to finish a removal, so that may read this many times more.
const REMOVAL_FACTOR: usize = 16;
/// Maximum number of bytes that one command reads. Evaluation blocks the node's only thread. It is doubled
/// where the watchdog runs and collections can be that large.
const READ_SIZE_MAX: usize = 64 * 1024 * 1024;

/// After this many deletes, a command leaves whole subtrees to the sweeper.
const SUBTREE_DELETE_COUNT_MAX: usize = 1024;
/// After this many, it leaves all unused chunks. The deletes must fit into one log entry.
const DELETE_COUNT_MAX: usize = 8192;

/// A request that has fetched chunks this often finds them one by one, as a series of pops does. It then
/// also asks for their siblings, until it has `READ_AHEAD_TOTAL_MAX` bytes.
pub(crate) const READ_AHEAD_ROUND_MIN: u32 = 8;
pub(crate) const READ_AHEAD_TOTAL_MAX: usize = 8 * 1024 * 1024;
/// Larger chunks are not read ahead.
const READ_AHEAD_SIZE_MAX: usize = 8 * LEAF_SIZE_MAX;

/// A change of one element of a large collection rarely has more writes.
const USUAL_WRITE_COUNT: usize = 8;
/// After this many searches in a collection, its nodes are kept for the following ones.
const DIRECT_SEARCH_COUNT_MAX: u8 = 2;

pub(super) struct Chunks<'v, 'a> {
    view: &'v dyn View,
    chunking: Chunking,
    pub(super) root: &'a [u8],
    /// `None` if the collection has no chunks.
    pub(super) id: Option<u64>,
    next_number: u64,
    /// The bytes that the command has read of all its collections.
    read_size: Rc<Cell<usize>>,
    /// The leaves below the branch that was decoded last, while the request reads ahead.
    siblings: RefCell<Vec<u64>>,
    direct_search_count: Cell<u8>,
    has_marker: bool,
    is_removing: bool,
    pub(super) writes: Vec<Update<'static>>,
}

impl<'v, 'a> Chunks<'v, 'a> {
    pub(super) fn new(view: &'v dyn View, root: &'a [u8], read_size: Rc<Cell<usize>>) -> Self {
        Chunks {
            view,
            root,
            id: None,
            next_number: 0,
            read_size,
            siblings: RefCell::default(),
            direct_search_count: Cell::new(0),
            has_marker: false,
            is_removing: false,
            chunking: view.chunking(),
            writes: Vec::new(),
        }
    }

    /// Reads the start of a root with chunks.
    pub(super) fn decode_head(&mut self, root: &mut &[u8]) -> Option<()> {
        self.id = id_of(root.split_off(..size_of::<u64>())?);
        self.next_number = take_number(root).filter(|it| *it < 1 << 62)?;
        Some(())
    }

    pub(super) fn encode_head(&self) -> Vec<u8> {
        let mut head = Vec::with_capacity(64);
        head.extend(self.id.expect("the value has chunks").to_le_bytes());
        put_number(self.next_number, &mut head);
        head
    }

    pub(super) fn load<'n>(
        &self,
        subtree: &'n mut Subtree<'v>,
        height: u8,
    ) -> Result<&'n mut TreeNode<'v>> {
        if let (None, Some(stored)) = (&subtree.node, subtree.stored) {
            subtree.node = TreeNode::new(self.read_node(stored, height)?, height == 0, subtree.len);
            if let (1, Some(TreeNode::Branch(branch))) = (height, &mut subtree.node)
                && let (READ_AHEAD_ROUND_MIN.., ..READ_AHEAD_TOTAL_MAX) = self.view.fetch_totals()
            {
                branch.decode_all()?;
                let numbers = branch.children.iter().filter_map(|it| {
                    if let Stored::Chunk(number) = it.stored? { Some(number) } else { None }
                });
                self.siblings.replace(numbers.collect());
            }
        } else if let Some(TreeNode::SplicedLeaf(old, splice)) =
            subtree.node.take_if(|node| matches!(node, TreeNode::SplicedLeaf(..)))
        {
            subtree.node = Some(TreeNode::Leaf(splice.apply(old).into()));
        }
        subtree.node.as_mut().ok_or_else(damaged)
    }

    /// Returns the encoding of a node with `height` levels below it.
    #[inline]
    pub(super) fn read_node(&self, stored: Stored<'v>, height: u8) -> Result<&'v [u8]> {
        match stored {
            Stored::Inline(bytes) => {
                self.charge(if height == 0 { bytes.len() } else { 0 }).map(|()| bytes)
            }
            Stored::Chunk(number) if height != 0 && self.chunking.tables => {
                self.read_using(number, 0)
            }
            Stored::Chunk(number) => self.read(number),
            Stored::Run(_) => unreachable!("a child is decoded before it is loaded"),
        }
    }

    /// Counts a search, and returns whether it should read its nodes without keeping them. Most commands search only
    /// once, and a table has a chunk at hand if it is needed again.
    pub(super) fn allows_direct_search(&self) -> bool {
        let count = self.direct_search_count.get();
        self.direct_search_count.set(count.saturating_add(1));
        self.chunking.splices && count < DIRECT_SEARCH_COUNT_MAX
    }

    /// Gives up the stored copy of a node that is changed or removed.
    pub(super) fn release(&mut self, subtree: &mut Subtree<'v>) {
        if let Some(Stored::Chunk(number)) = subtree.stored.take() {
            subtree.former = self.chunking.tables.then_some(self.writes.len() as u32);
            if self.writes.is_empty() {
                self.writes.reserve(USUAL_WRITE_COUNT);
            }
            self.delete(number);
        }
    }

    pub(super) fn are_allowed(&self) -> bool {
        self.chunking.collections
    }

    pub(super) fn allows_compact(&self) -> bool {
        self.chunking.compact
    }

    /// See `Chunking::allows_long_work`.
    pub(super) fn is_at_version_4(&self) -> bool {
        self.chunking.allows_long_work()
    }

    pub(super) fn are_in_table(&self) -> bool {
        self.chunking.tables
    }

    /// Tells that the rest of the command removes elements.
    pub(super) fn begin_removal(&mut self) {
        self.is_removing = self.chunking.tables;
    }

    pub(super) fn may_leave_garbage(&self) -> bool {
        self.id.is_some() && self.chunking.garbage
    }

    /// Returns whether a removed subtree should not be read. `missing_count` nodes are on disk.
    pub(super) fn skips_subtrees(&self, missing_count: usize) -> bool {
        batch_limit(SUBTREE_DELETE_COUNT_MAX, "subtree-deletes")
            <= self.writes.len() + missing_count
            && self.may_leave_garbage()
    }

    pub(super) fn leave_garbage(&mut self) {
        if !std::mem::replace(&mut self.has_marker, true) {
            self.writes.push(put_marker(self.root));
        }
    }

    pub(super) fn delete(&mut self, number: u64) {
        if batch_limit(DELETE_COUNT_MAX, "chunk-deletes") <= self.writes.len()
            && self.may_leave_garbage()
        {
            return self.leave_garbage();
        }
        self.writes.extend(self.id.map(|id| Update::delete(self.key(id, number))));
    }

    /// Appends a subtree to its parent's encoding. Returns whether its node is in a chunk.
    pub(super) fn store(
        &mut self,
        subtree: &mut Subtree<'v>,
        is_top: bool,
        target: &mut Vec<u8>,
    ) -> Result<bool> {
        let whole = |bytes: Vec<u8>| (&[][..], Splice { span: 0..0, bytes });
        let (old, splice) = match (subtree.stored, subtree.node.take()) {
            (Some(Stored::Inline(bytes)), _)
            | (None, Some(TreeNode::Leaf(Cow::Borrowed(bytes)))) => {
                (bytes, Splice { span: 0..0, bytes: Vec::new() })
            }
            (Some(chunk), _) => {
                subtree.encode(chunk, target);
                return Ok(true);
            }
            (None, Some(TreeNode::Leaf(Cow::Owned(bytes)))) => whole(bytes),
            (None, Some(TreeNode::SplicedLeaf(old, splice))) => (old, splice),
            (None, Some(TreeNode::Branch(mut branch))) if self.chunking.splices => {
                let (children, span) = branch.decoded_part();
                let bytes = self.store_all(children, 16 * children.len())?;
                (branch.loaded, Splice { span, bytes })
            }
            (None, Some(TreeNode::Branch(mut branch))) => {
                whole(self.store_all(&mut branch.children, LEAF_SIZE_MAX / 2)?)
            }
            (None, None) => unreachable!("a changed node is loaded"),
        };
        let top_size_max = match self.id {
            _ if !self.chunking.tables => TOP_SIZE_MAX,
            Some(_) => TABLE_TOP_SIZE_MAX,
            None => LEAF_SIZE_MAX,
        };
        let size = splice.size_after(old);
        if is_top && size <= top_size_max || !self.chunking.collections {
            // The node is copied only once, into its parent.
            subtree.encode_inline_head(size, target);
            for part in [&old[..splice.span.start], &splice.bytes, &old[splice.span.end..]] {
                target.extend_from_slice(part);
            }
            return Ok(false);
        }
        let number = match subtree.former.filter(|_| size <= CHUNK_SIZE_MAX) {
            Some(index) if self.chunking.splices && !old.is_empty() => {
                self.rewrite_part(index as usize, old, splice)
            }
            Some(index) => self.rewrite(index as usize, splice.apply(old)),
            None => self.write(splice.apply(old))?,
        };
        subtree.encode(Stored::Chunk(number), target);
        Ok(true)
    }

    /// Returns the encoding of a branch's children.
    fn store_all(&mut self, children: &mut [Subtree<'v>], capacity: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(capacity);
        for child in children {
            self.store(child, false, &mut bytes)?;
        }
        Ok(bytes)
    }

    pub(super) fn has_read_much(&self) -> bool {
        READ_SIZE_MAX / 8 < self.read_size.get()
    }

    pub(super) fn charge(&self, size: usize) -> Result<()> {
        let counted = if self.is_removing { size / REMOVAL_FACTOR } else { size };
        self.read_size.update(|it| it.saturating_add(counted));
        let size_max = || READ_SIZE_MAX << u8::from(self.chunking.allows_long_work());
        if self.read_size.get() <= READ_SIZE_MAX || self.read_size.get() <= size_max() {
            return if long_work::allows(size) {
                Ok(())
            } else {
                Err(rejected(long_work::STOPPED))
            };
        }
        Err(rejected(format!(
            "ERR the command would process more than {} bytes of elements: use a scan or smaller ranges",
            size_max()
        )))
    }

    pub(super) fn read(&self, number: u64) -> Result<&'v [u8]> {
        self.read_using(number, usize::MAX)
    }

    /// Counts only the bytes that the caller uses, unless the chunk must be fetched.
    pub(super) fn read_using(&self, number: u64, used: usize) -> Result<&'v [u8]> {
        let id = self.id.ok_or_else(damaged)?;
        if self.chunking.tables
            && let Some(chunk) = self.view.table_chunk(id, number)
        {
            return self.charge(chunk.len().min(used)).map(|()| chunk);
        }
        let key = self.key(id, number);
        match self.view.get(&key) {
            Seen::Present { value, .. } => self.charge(value.len().min(used)).map(|()| value),
            Seen::PresentElsewhere { size, .. } => {
                Probe::ChunkReadFromDisk.reach();
                self.charge(size as usize)?;
                let is_wanted = |key: &Vec<u8>| matches!(self.view.get(key), Seen::PresentElsewhere { size, .. } if size as usize <= READ_AHEAD_SIZE_MAX);
                let siblings = self.siblings.take().into_iter().map(|it| self.key(id, it));
                Err(EvalError::NeedValues(
                    siblings.filter(is_wanted).chain([key]).map(Cow::Owned).collect(),
                ))
            }
            Seen::Absent => Err(damaged()),
        }
    }

    /// Returns the number of the new chunk.
    pub(super) fn write(&mut self, bytes: Vec<u8>) -> Result<u64> {
        if CHUNK_SIZE_MAX < bytes.len() {
            return Err(rejected("ERR the members have too long a prefix in common: shorten them"));
        }
        let id = *self.id.get_or_insert_with(|| {
            let id = evenkeel_runtime::random_u64();
            self.writes.extend((!self.chunking.tables).then(|| put_owner(self.root, id)));
            id
        });
        self.next_number += 1;
        let key = self.key(id, self.next_number - 1);
        self.writes.push(Update::put(key, (bytes, ValueType::CHUNK), 0));
        Ok(self.next_number - 1)
    }

    /// Returns the number of the chunk that takes the place of `number`.
    pub(super) fn replace(&mut self, number: u64, bytes: Vec<u8>) -> Result<u64> {
        self.delete(number);
        if self.chunking.tables {
            Ok(self.rewrite(self.writes.len() - 1, bytes))
        } else {
            self.write(bytes)
        }
    }

    /// Turns the delete of a table's chunk into a put, and returns the chunk's number.
    fn rewrite(&mut self, index: usize, bytes: Vec<u8>) -> u64 {
        let write = &mut self.writes[index];
        (write.value, write.value_type) = (Some(bytes.into()), ValueType::CHUNK);
        hidden_keys::decode_table_chunk(&write.key).expect("the write is to a table").1
    }

    /// Like `rewrite`, for a change to `old`, which is the chunk in the table.
    fn rewrite_part(&mut self, index: usize, old: &[u8], splice: Splice) -> u64 {
        let size = splice.size_after(old) as u32;
        let is_same = old[splice.span.clone()] == splice.bytes;
        let Splice { span, bytes } =
            if is_same { Splice { span: 0..0, bytes: Vec::new() } } else { splice };
        self.writes[index].part =
            Some(ChunkPart { start: span.start as u32, end: span.end as u32, size });
        self.rewrite(index, bytes)
    }

    fn key(&self, id: u64, number: u64) -> Vec<u8> {
        match self.chunking.tables {
            true => hidden_keys::table_chunk(id, number),
            false => hidden_keys::chunk(self.root, id, number),
        }
    }
}

pub(super) fn put_owner(root: &[u8], id: u64) -> Update<'static> {
    Update::put(hidden_keys::owner(root, id), (Vec::new(), ValueType::OWNER), 0)
}

pub(crate) fn put_marker(root: &[u8]) -> Update<'static> {
    put_owner(root, evenkeel_runtime::random_u64())
}
