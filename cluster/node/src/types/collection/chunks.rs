//! Loads and stores the chunks of one collection or large string.
//!
//! **Invariant.** A chunk in a log never changes. A changed node gets a new number, and its old chunk is
//! deleted, so the version of the root is the only condition of a write. In a table, it keeps its number.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};

use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;

use super::branch::Branch;
use super::leaf::LEAF_SIZE_MAX;
use super::node_index::{EncodedNode, KeptRun, NewIndex, split_index};
use super::splice::Splice;
use super::tree_node::{Stored, Subtree, TreeNode, put_number, take_number};
use super::{Result, damaged, id_of};
use crate::diagnostics::buggify::batch_limit;
use crate::diagnostics::thresholds;
use crate::evaluation::{
    ChunkPart, Chunking, EvalError, Evaluation, Seen, Update, View, WrittenBytes, announce,
    hidden_keys, past_limit, rejected,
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
/// Maximum number of bytes that one command reads. Evaluation blocks the node's only thread.
const READ_SIZE_MAX: usize = 128 * 1024 * 1024;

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

/// The size of most roots with chunks, in bytes.
pub(super) const ROOT_CAPACITY: usize = 128;
/// A change of one element of a large collection rarely has more writes.
const USUAL_WRITE_COUNT: usize = 8;
/// After this many searches in a collection, its nodes are decoded and kept for the following ones.
const DIRECT_SEARCH_COUNT_MAX: u8 = 4;
/// A shorter run of a branch's entries is cheaper to read again than to leave out.
const KEPT_RUN_SIZE_MIN: usize = 128;
/// The levels of a tree, from the leaves up, whose latest nodes are remembered.
const RECENT_LEVEL_COUNT: usize = 3;

/// In a log, the type of a chunk that starts with an index. A chunk of a string may start with the same bytes.
pub(super) const INDEXED_CHUNK: ValueType = ValueType::from_byte(ValueType::CHUNK.to_byte() + 1);

/// A node as it is stored, which is empty for a new one, and the change to its entries.
pub(super) struct NodeChange<'v> {
    pub(super) old: EncodedNode<'v>,
    pub(super) splice: Splice,
    /// A long part of the splice that changes nothing, as between the two ends of a list.
    kept: Option<KeptRun>,
}

impl<'v> NodeChange<'v> {
    pub(super) fn new(old: EncodedNode<'v>, splice: Splice) -> NodeChange<'v> {
        NodeChange { old, splice, kept: None }
    }
}

/// The number and the bytes of a chunk.
type NumberedChunk<'v> = (u64, &'v [u8]);

pub(super) struct Chunks<'v, 'a> {
    view: &'v dyn View,
    chunking: Chunking,
    pub(super) root: &'a [u8],
    slot: u16,
    /// `None` if the collection has no chunks.
    pub(super) id: Option<u64>,
    next_number: u64,
    /// The bytes that the command has read of all its collections.
    command_read_size: Option<&'v Cell<usize>>,
    /// The same for this collection, if it is read outside a command.
    own_read_size: Cell<usize>,
    /// The leaves below the branch that was decoded last, while the request reads ahead.
    siblings: RefCell<Vec<u64>>,
    direct_search_count: Cell<u8>,
    /// The chunk that was read last on each level.
    recent: [Cell<Option<NumberedChunk<'v>>>; RECENT_LEVEL_COUNT],
    has_marker: bool,
    is_removing: bool,
    pub(super) writes: Vec<Update<'static>>,
}

impl<'v, 'a> Chunks<'v, 'a> {
    pub(super) fn new(evaluation: &Evaluation<'v, 'a>, root: &'a [u8]) -> Self {
        let view = evaluation.view;
        Chunks {
            view,
            root,
            slot: evaluation.slot_of(root),
            id: None,
            next_number: 0,
            command_read_size: evaluation.read_size,
            own_read_size: Cell::new(0),
            siblings: RefCell::default(),
            direct_search_count: Cell::new(0),
            recent: Default::default(),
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
        let mut head = Vec::with_capacity(ROOT_CAPACITY);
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
            subtree.node = Some(TreeNode::NewLeaf(splice.apply(old.entries)));
        }
        subtree.node.as_mut().ok_or_else(damaged)
    }

    /// Returns a node with `height` levels below it.
    #[inline]
    pub(super) fn read_node(&self, stored: Stored<'v>, height: u8) -> Result<EncodedNode<'v>> {
        let bytes = match stored {
            Stored::Inline(bytes) if height == 0 => self.charge(bytes.len()).map(|()| bytes)?,
            Stored::Inline(bytes) => bytes,
            Stored::Chunk(number) => self.read_chunk_of_node(number, height)?,
            Stored::Run(_) => unreachable!("a child is decoded before it is loaded"),
        };
        Ok(EncodedNode::new(bytes))
    }

    fn read_chunk_of_node(&self, number: u64, height: u8) -> Result<&'v [u8]> {
        let recent = &self.recent[usize::from(height) % RECENT_LEVEL_COUNT];
        if let Some((_, chunk)) = recent.get().filter(|(known, _)| *known == number) {
            return Ok(chunk);
        }

        let is_free = height != 0 && self.chunking.tables;
        let chunk = self.read_using(number, if is_free { 0 } else { usize::MAX })?;
        recent.set(Some((number, chunk)));
        Ok(chunk)
    }

    /// Counts a search, and returns whether it should pass the branches without decoding them. Most commands search
    /// only once or twice. Reading ahead needs the decoded branches.
    #[inline]
    pub(super) fn allows_direct_search(&self) -> bool {
        let count = self.direct_search_count.get();
        self.direct_search_count.set(count.saturating_add(1));
        count < DIRECT_SEARCH_COUNT_MAX
            && (self.chunking.splices || self.view.fetch_totals().0 < READ_AHEAD_ROUND_MIN)
    }

    /// Makes the following searches decode their branches, which several changes can share.
    pub(super) fn end_direct_searches(&self) {
        self.direct_search_count.set(DIRECT_SEARCH_COUNT_MAX);
    }

    /// Gives up the stored copy of a node that is changed or removed.
    pub(super) fn release(&mut self, subtree: &mut Subtree<'v>) {
        if let Some(Stored::Chunk(number)) = subtree.stored.take() {
            subtree.former = self.chunking.tables.then_some(self.writes.len() as u32);
            if self.writes.capacity() == 0 {
                self.writes = Vec::with_capacity(USUAL_WRITE_COUNT);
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
        height: u8,
        is_top: bool,
        target: &mut Vec<u8>,
    ) -> Result<bool> {
        let unchanged = |old| NodeChange::new(old, Splice::default());
        let change = match (subtree.stored, subtree.node.take()) {
            (Some(Stored::Inline(bytes)), _) => unchanged(EncodedNode::new(bytes)),
            (Some(chunk), _) => {
                subtree.encode(chunk, target);
                return Ok(true);
            }
            (None, Some(TreeNode::StoredLeaf(old))) => unchanged(old),
            (None, Some(TreeNode::SplicedLeaf(old, splice))) => NodeChange::new(old, splice),
            (None, Some(TreeNode::NewLeaf(bytes))) => {
                NodeChange::new(EncodedNode::default(), Splice { span: 0..0, bytes })
            }
            (None, Some(TreeNode::Branch(branch))) => self.store_children(branch, height)?,
            (None, None) => unreachable!("a changed node is loaded"),
        };
        self.store_change(subtree, change, height, is_top, target)
    }

    /// Stores the decoded children of a branch, and returns its change.
    fn store_children(&mut self, mut branch: Branch<'v>, height: u8) -> Result<NodeChange<'v>> {
        let old = branch.loaded;
        let (children, span) = branch.decoded_part();
        let mut bytes = Vec::with_capacity(span.len() + 8 * children.len() + old.index_size());
        let mut kept = None;

        for child in children {
            if let Some(Stored::Run(run)) = child.stored
                && thresholds::KEPT_RUN.or(KEPT_RUN_SIZE_MIN) <= run.len()
            {
                let start = old.entries.element_offset(&run[0]).expect("a run is in its branch");
                kept = Some(KeptRun { old_span: start..start + run.len(), new_start: bytes.len() });
            }
            self.store(child, height - 1, false, &mut bytes)?;
        }
        Ok(NodeChange { old, splice: Splice { span, bytes }, kept })
    }

    /// Like `store`, for a subtree whose node is given as a change.
    pub(super) fn store_change(
        &mut self,
        subtree: &Subtree<'v>,
        change: NodeChange<'v>,
        height: u8,
        is_top: bool,
        target: &mut Vec<u8>,
    ) -> Result<bool> {
        let NodeChange { old, splice, kept } = &change;
        let entries_size = splice.size_after(old.entries);
        let mut index = NewIndex::empty();
        if self.chunking.indexes && self.chunking.collections && NewIndex::may_have(entries_size) {
            match kept {
                Some(kept) => index.follow_around(*old, splice, kept),
                None => index.follow(*old, splice, height == 0),
            }
        }
        let size = index.as_bytes().len() + entries_size;
        let append_to = |target: &mut Vec<u8>| {
            target.extend_from_slice(index.as_bytes());
            splice.parts(old.entries).iter().for_each(|part| target.extend_from_slice(part));
        };

        let top_size_max = match self.id {
            _ if !self.chunking.tables => TOP_SIZE_MAX,
            Some(_) => TABLE_TOP_SIZE_MAX,
            None => LEAF_SIZE_MAX,
        };
        if is_top && entries_size <= top_size_max || !self.chunking.collections {
            // The node is copied only once, into its parent.
            subtree.encode_inline_head(size, target);
            append_to(target);
            return Ok(false);
        }

        let whole = || {
            let mut bytes = Vec::with_capacity(size);
            append_to(&mut bytes);
            bytes
        };
        let number = match subtree.former.filter(|_| size <= CHUNK_SIZE_MAX) {
            Some(write) if self.chunking.splices && !old.entries.is_empty() => {
                self.rewrite_part(write as usize, change, &index)
            }
            Some(write) => self.rewrite(write as usize, whole()),
            None if self.chunking.tables => self.write(whole())?,
            None => {
                let bytes = whole();
                let value_type = type_of_node(&bytes);
                self.write_typed(bytes, value_type)?
            }
        };
        subtree.encode(Stored::Chunk(number), target);
        Ok(true)
    }

    fn read_size(&self) -> &Cell<usize> {
        self.command_read_size.unwrap_or(&self.own_read_size)
    }

    pub(super) fn has_read_much(&self) -> bool {
        READ_SIZE_MAX / 16 < self.read_size().get()
    }

    pub(super) fn charge(&self, size: usize) -> Result<()> {
        let counted = if self.is_removing { size / REMOVAL_FACTOR } else { size };
        let total = self.read_size().get().saturating_add(counted);
        self.read_size().set(total);
        if total <= READ_SIZE_MAX {
            return if long_work::allows(size) {
                Ok(())
            } else {
                Err(rejected(long_work::STOPPED))
            };
        }
        Err(past_limit(format!(
            "ERR the command would process more than {} bytes of elements: use a scan or smaller ranges",
            READ_SIZE_MAX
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
        match self.view.get_in_slot(self.slot, &key).0 {
            Seen::Present { value, .. } => self.charge(value.len().min(used)).map(|()| value),
            Seen::PresentElsewhere { size, .. } => {
                Probe::ChunkReadFromDisk.reach();
                self.charge(size as usize)?;
                announce(size as usize)?;
                let is_wanted = |key: &WrittenBytes<'_>| matches!(self.view.get(key), Seen::PresentElsewhere { size, .. } if size as usize <= READ_AHEAD_SIZE_MAX);
                let siblings = self.siblings.take().into_iter().map(|it| self.key(id, it));
                Err(EvalError::NeedValues(
                    siblings
                        .filter(is_wanted)
                        .chain([key])
                        .map(|key| Cow::Owned(key.into_owned()))
                        .collect(),
                ))
            }
            Seen::Absent => Err(damaged()),
        }
    }

    /// Returns the number of the new chunk.
    pub(super) fn write(&mut self, bytes: Vec<u8>) -> Result<u64> {
        self.write_typed(bytes, ValueType::CHUNK)
    }

    fn write_typed(&mut self, bytes: Vec<u8>, value_type: ValueType) -> Result<u64> {
        if CHUNK_SIZE_MAX < bytes.len() {
            return Err(past_limit(
                "ERR the members have too long a prefix in common: shorten them",
            ));
        }
        let id = *self.id.get_or_insert_with(|| {
            let id = evenkeel_runtime::random_u64();
            self.writes.extend((!self.chunking.tables).then(|| put_owner(self.root, id)));
            id
        });
        self.next_number += 1;
        let key = self.key(id, self.next_number - 1);
        self.writes.push(Update::put(key, (bytes, value_type), 0));
        Ok(self.next_number - 1)
    }

    /// Returns the number of the chunk that takes the place of `number`.
    pub(super) fn replace(&mut self, number: u64, bytes: Vec<u8>) -> Result<u64> {
        self.delete(number);
        if self.chunking.tables {
            self.next_number += 1; // As in a log, the root then tells that the bytes have changed.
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

    /// Like `rewrite`, for a change to the node that is in the table.
    fn rewrite_part(&mut self, write: usize, change: NodeChange<'_>, index: &NewIndex) -> u64 {
        let NodeChange { old, mut splice, .. } = change;
        let size = index.as_bytes().len() + splice.size_after(old.entries);
        if old.entries[splice.span.clone()] == splice.bytes {
            splice = Splice::default();
        }

        let mut part = ChunkPart {
            start: (old.index_size() + splice.span.start) as u32,
            end: (old.index_size() + splice.span.end) as u32,
            size: size as u32,
            old_head_size: 0,
            new_head_size: 0,
        };
        if index.points() != old.points {
            part.old_head_size = old.index_size() as u16;
            part.new_head_size = index.as_bytes().len() as u16;
            splice.bytes.extend_from_slice(index.as_bytes());
        }
        self.writes[write].part = Some(part);
        self.rewrite(write, splice.bytes)
    }

    fn key(&self, id: u64, number: u64) -> WrittenBytes<'static> {
        match self.chunking.tables {
            true => hidden_keys::table_chunk(id, number),
            false => hidden_keys::chunk_in_slot(self.slot, id, number),
        }
    }
}

/// Returns the type with which a log stores a node of a tree.
pub(crate) fn type_of_node(node: &[u8]) -> ValueType {
    if split_index(node).0.is_empty() { ValueType::CHUNK } else { INDEXED_CHUNK }
}

pub(super) fn put_owner(root: &[u8], id: u64) -> Update<'static> {
    Update::put(hidden_keys::owner(root, id), (Vec::new(), ValueType::OWNER), 0)
}

pub(crate) fn put_marker(root: &[u8]) -> Update<'static> {
    put_owner(root, evenkeel_runtime::random_u64())
}
