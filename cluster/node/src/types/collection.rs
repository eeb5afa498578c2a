//! How hashes, lists, sets, sorted sets and streams are stored. See docs/internals/collections.md.
//!
//! The key's own value is the *root*. A small collection has the encoding in `compact`. Any other one consists of
//! trees, and if the keyspace has no chunks, the root contains all their nodes.
//!
//! ```text
//! root:  only with chunks: the id (8), the next chunk number (varint)
//!        the number of fields ever added, the size of the largest element ever added (varints)
//!        the elements in order, and a sorted set's members or a stream's groups: each a height (1)
//!        and a subtree
//!        only in a stream: its state
//!        only in a hash with TTLs: a second tree, and the earliest expiry time (8)
//! ```

use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;

use self::chunks::{Chunks, ROOT_CAPACITY};
pub(crate) use self::chunks::{
    ELEMENT_SIZE_MAX, READ_AHEAD_ROUND_MIN, READ_AHEAD_TOTAL_MAX, put_marker, type_of_node,
};
use self::compact::Compact;
pub(crate) use self::conversion::without_compact;
pub(crate) use self::elements::Element;
pub(crate) use self::leaf::Edit;
pub(crate) use self::node_index::split_index;
pub(crate) use self::pack::{pack, without_indexes};
use self::tree::Tree;
use self::tree_node::{put_number, take_number};
use crate::evaluation::events::Events;
use crate::evaluation::{
    COMPACT_MARK, EvalError, Evaluation, Update, VALUE_FRAMING_SIZE, basic_type, past_limit,
    rejected,
};

mod branch;
mod chunks;
mod compact;
pub(crate) mod consumer_groups;
mod conversion;
mod copy;
mod elements;
mod field_ttls;
pub(crate) mod large_string;
mod leaf;
pub(crate) mod links;
mod node_index;
mod pack;
mod path;
pub(crate) mod sparse_string;
mod splice;
mod stale_members;
pub(crate) mod stream;
mod tree;
mod tree_node;
mod walk;

pub(crate) const DAMAGED: &str =
    "ERR the value is damaged: restore the key from a backup, or delete it";

pub(crate) type Result<T> = std::result::Result<T, EvalError<'static>>;

/// The type of a collection. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Hash = 1,
    List = 2,
    Set = 3,
    SortedSet = 4,
    Stream = 5,
}

/// A collection that a command reads or changes. That of an absent key is empty.
pub(crate) struct Collection<'v, 'a> {
    pub(crate) kind: Kind,
    pub(crate) expires_at_ms: u64,
    chunks: Chunks<'v, 'a>,
    /// While this is present, the trees are empty.
    compact: Option<Compact<'v>>,
    /// By position, by score, by id, or by the hash of the name.
    ordered: Tree<'v>,
    /// The scores of a sorted set, by the hash of the member, the consumer groups of a stream, or
    /// the fields with TTLs.
    members: Tree<'v>,
    state: stream::State,
    /// When the first field expires, or 0.
    earliest_ms: u64,
    now_ms: u64,
    added_count: u64,
    element_size_max: usize,
    pub(crate) key_exists: bool,
    is_changed: bool,
    /// The stored root contains nodes below its top nodes.
    is_packed: bool,
    /// The trees were built for this command only, from elements within the limits of `compact`.
    may_shrink: bool,
}

impl Kind {
    pub(crate) const ALL: [Kind; 5] =
        [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream];

    pub(crate) fn of(value_type: ValueType) -> Option<Kind> {
        Kind::ALL.into_iter().find(|it| it.value_type() == basic_type(value_type))
    }

    pub(crate) fn named(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|it| it.name() == name)
    }

    pub(crate) fn value_type(self) -> ValueType {
        ValueType::from_byte(self as u8)
    }

    /// Returns the reply to `TYPE`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
        }
    }
}

impl<'v, 'a> Evaluation<'v, 'a> {
    pub(crate) fn open(
        &mut self,
        key: &'a [u8],
        kind: Kind,
    ) -> std::result::Result<Collection<'v, 'a>, EvalError<'a>> {
        let mut collection = self.empty(key, kind);
        if let Some(found) = self.lookup_as(key, kind.value_type())? {
            (collection.expires_at_ms, collection.key_exists) = (found.expires_at_ms, true);
            collection.decode(found.load(key)?, found.value_type).ok_or_else(damaged)?;
            if let Some(compact) = &collection.compact {
                collection.charge(compact.size())?;
            } else if found.value_type.has_timer() {
                collection.now_ms = self.field_time_ms(key);
            }
            if collection.has_expired_fields() {
                self.view.observe_expiry(collection.latest_expiry()?);
            }
        }
        Ok(collection)
    }

    pub(crate) fn field_time_ms(&self, key: &[u8]) -> u64 {
        self.view.field_time_ms(key).unwrap_or(self.now_ms)
    }

    /// Starts a collection that replaces the key's value.
    pub(crate) fn create(&mut self, key: &'a [u8], kind: Kind) -> Collection<'v, 'a> {
        Collection {
            key_exists: self.lookup(key).is_some(),
            is_changed: true,
            ..self.empty(key, kind)
        }
    }

    /// Writes a collection if it has changed. An empty one deletes its key, unless it is a stream.
    pub(crate) fn save(
        &mut self,
        mut collection: Collection<'v, 'a>,
        events: Events,
    ) -> Result<()> {
        let key = collection.chunks.root;
        if collection.is_changed && collection.needs_key() {
            let root = collection.encode(self.view.chunking().collections)?;
            let chunks: Vec<Update<'a>> = collection.chunks.writes;
            if self.writes.is_empty() && !chunks.is_empty() {
                self.writes = chunks.into();
            } else {
                chunks.into_iter().for_each(|chunk| self.writes.push(chunk));
            }
            self.writes.push(Update { events, ..Update::put(key, root, collection.expires_at_ms) });
        } else if collection.is_changed && collection.key_exists {
            self.writes.push(Update { events, ..Update::delete(key) });
        }
        Ok(())
    }

    /// Replaces a key's value with these elements, and returns their number.
    pub(crate) fn store(
        &mut self,
        key: &'a [u8],
        kind: Kind,
        elements: &[Element],
        events: Events,
    ) -> Result<usize> {
        let mut collection = self.create(key, kind);
        collection.extend(elements)?;
        self.save(collection, if elements.is_empty() { &[] } else { events })
            .map(|()| elements.len())
    }

    fn chunks_of(&mut self, key: &'a [u8]) -> Chunks<'v, 'a> {
        Chunks::new(self, key)
    }

    fn empty(&mut self, key: &'a [u8], kind: Kind) -> Collection<'v, 'a> {
        let chunks = self.chunks_of(key);
        Collection {
            kind,
            expires_at_ms: self.default_expiry(key),
            compact: (chunks.allows_compact() && kind != Kind::Stream).then(|| Compact::new(kind)),
            chunks,
            ordered: Tree::default(),
            members: Tree::default(),
            state: stream::State::default(),
            earliest_ms: 0,
            now_ms: self.now_ms,
            added_count: 0,
            element_size_max: 0,
            key_exists: false,
            is_changed: false,
            is_packed: false,
            may_shrink: false,
        }
    }
}

impl<'v> Collection<'v, '_> {
    fn needs_key(&self) -> bool {
        self.len() != 0 || self.kind == Kind::Stream
    }

    fn decode(&mut self, mut root: &'v [u8], value_type: ValueType) -> Option<()> {
        if is_compact(value_type) {
            self.compact = Some(Compact::decode(self.kind, root)?);
            return Some(());
        }
        self.compact = None;
        let has_chunks = value_type.has_chunks();
        if has_chunks {
            self.chunks.decode_head(&mut root)?;
        }
        self.added_count = take_number(&mut root)?;
        self.element_size_max = u32::try_from(take_number(&mut root)?).ok()? as usize;
        self.ordered = Tree::decode(&mut root)?;
        if self.kind == Kind::SortedSet {
            self.members = Tree::decode(&mut root).filter(|it| self.len() <= it.len())?;
        } else if self.kind == Kind::Stream {
            (self.members, self.state) =
                (Tree::decode(&mut root)?, stream::State::take(&mut root)?);
        } else if value_type.has_timer() {
            self.members =
                Tree::decode(&mut root).filter(|it| (1..=self.len()).contains(&it.len()))?;
            self.earliest_ms = u64::from_le_bytes(std::mem::take(&mut root).try_into().ok()?);
        }
        self.is_packed =
            !has_chunks && (self.ordered.has_branches() || self.members.has_branches());
        (root.is_empty() && self.needs_key()).then_some(())
    }

    fn encode(&mut self, stores_chunks: bool) -> Result<(Vec<u8>, ValueType)> {
        if let Some(compact) = self.take_compact()? {
            let value_type = ValueType::from_byte(self.kind as u8 | COMPACT_MARK);
            return Ok((compact.into_bytes(), value_type));
        }

        if self.is_packed && self.chunks.are_in_table() {
            // Otherwise the nodes that never change would be copied with each change of their parent.
            self.ordered.detach(&mut self.chunks)?;
            self.members.detach(&mut self.chunks)?;
        }

        let mut root = Vec::with_capacity(ROOT_CAPACITY);
        put_number(self.added_count, &mut root);
        put_number(self.element_size_max as u64, &mut root);
        let mut is_large = self.ordered.store(&mut self.chunks, &mut root)?;
        let value_type =
            if self.earliest_ms == 0 { self.kind.value_type() } else { ValueType::WITH_TIMER };
        if tree_count(value_type) == 2 {
            is_large |= self.members.store(&mut self.chunks, &mut root)?;
        }
        if self.kind == Kind::Stream {
            root.extend(self.state.encode());
        } else if value_type.has_timer() {
            root.extend(self.earliest_ms.to_le_bytes());
        }

        let id = self.chunks.id.filter(|_| is_large && stores_chunks);
        if id.is_some() {
            let mut with_head = self.chunks.encode_head();
            with_head.extend_from_slice(&root);
            root = with_head;
        }

        if u32::try_from(self.item_count()).is_err() {
            return Err(rejected(format!("ERR a collection can have {} elements", u32::MAX)));
        } else if VALUE_SIZE_MAX < root.len() {
            return Err(too_large(self.kind, root.len()));
        }
        Ok((root, value_type.with_chunks(id.is_some())))
    }
}

fn is_compact(value_type: ValueType) -> bool {
    value_type.to_byte() & COMPACT_MARK != 0
}

fn tree_count(value_type: ValueType) -> u8 {
    1 + u8::from(
        value_type.has_timer()
            || matches!(Kind::of(value_type), Some(Kind::SortedSet | Kind::Stream)),
    )
}

/// Returns the id in the root of a collection with chunks.
pub(crate) fn id_of(root: &[u8]) -> Option<u64> {
    root.first_chunk().copied().map(u64::from_le_bytes)
}

/// Bounds the size of `count` elements in a reply, from the root of a collection with chunks.
pub(crate) fn reply_size_max(root: &[u8], count: usize) -> Option<usize> {
    let rest = &mut root.get(size_of::<u64>()..)?;
    let [_, _, size_max] = [(); 3].map(|()| take_number(rest));
    let size_max = u32::try_from(size_max?).ok()? as usize + 2 * VALUE_FRAMING_SIZE;
    Some(count.min(Tree::decode(rest)?.len()).saturating_mul(size_max))
}

/// Returns the reply to `TYPE` for an existing key.
pub(crate) fn type_name(value_type: ValueType) -> &'static str {
    Kind::of(value_type).map_or("string", Kind::name)
}

/// Maps all inputs. It goes on if a value is on disk, so that all such values are read together.
pub(crate) fn each<'a, I, T>(
    inputs: impl IntoIterator<Item = I>,
    mut run: impl FnMut(I) -> std::result::Result<T, EvalError<'a>>,
) -> std::result::Result<Vec<T>, EvalError<'a>> {
    let mut results = Vec::new();
    let mut missing = Vec::new();
    for input in inputs {
        match run(input) {
            Ok(result) => results.push(result),
            Err(EvalError::NeedValues(keys)) => missing.extend(keys),
            Err(error) if missing.is_empty() => return Err(error),
            Err(_) => break, // The error may come from what is missing.
        }
    }
    if missing.is_empty() { Ok(results) } else { Err(EvalError::NeedValues(missing)) }
}

fn too_large(kind: Kind, size: usize) -> EvalError<'static> {
    past_limit(format!(
        "ERR the {} would take {} bytes or more, at most {VALUE_SIZE_MAX} are allowed with the range \
         partitioner",
        kind.name(),
        size
    ))
}

pub(crate) fn damaged() -> EvalError<'static> {
    rejected(DAMAGED)
}

#[cfg(test)]
mod tests;
