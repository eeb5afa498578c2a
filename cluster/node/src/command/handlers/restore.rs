//! Restores a collection or a sparse string from a backup or an import, in parts that are safe to send twice.
//!
//! `RESTOREPART key type offset length expires-at-ms NX|REPLACE element…` adds the elements from `offset`
//! on. A field is followed by its value, and a member of a sorted set by its score. A stream has pairs in its
//! stored encoding; the last pair of each part is its state, and is not counted. With the type `hashex`, each value of
//! a hash is followed by its expiry time or 0. A string has one offset and its bytes from there on; `offset` is then its
//! size so far.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_wire::arguments::List;
use evenkeel_wire::backup::Entry;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;

pub use self::builder::{EntryId, PartBuilder};
pub use self::strings::StringParts;
use super::ADDS;
use super::arguments::{argument, at_least, keyword, parse_score};
use super::payload::bad_data;
use super::transfer::{TRANSFER_TTL_MS, is_transfer_key, lost};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalError, EvalResult, Evaluation, Seen, View, rejected};
use crate::types::collection::{Edit, Element, Kind, each, large_string};

mod builder;
mod strings;

const SPEC: Spec =
    Spec::new("restorepart", -8, ADDS, "Writes a part of a collection from a backup.")
        .in_group("generic", "7.2.0")
        .with_keys(1, 1);

pub(super) const COMMANDS: &[DataCommand] =
    &[DataCommand::new(SPEC, Action::OnKeys(restore_part)).on(Kind::List).notifying(&[])];

/// The expiry time, in the year 2255, of a collection that lacks parts. `NX` replaces such a one.
pub(super) const INCOMPLETE_EXPIRY_MS: u64 = 9_000_000_000_002;
const HASH_WITH_TTLS: &str = "hashex";
/// Each member of a sorted set may change another chunk.
const PART_LEN_MAX: usize = 1024;
/// Only a part with one element is larger.
const PART_SIZE_MAX: usize = 256 * 1024;

/// A collection in a backup, as a sequence of `RESTOREPART` commands.
#[derive(Debug)]
pub struct Parts {
    head: Head,
    value: Loaded,
    /// The ranks of the elements that are in no part yet.
    rest: Range<usize>,
}

/// An element with its expiry time, or 0.
pub(super) type Expiring = (Element, u64);

/// What all parts of a collection have in common.
#[derive(Debug, Clone)]
struct Head {
    key: Bytes,
    kind: Kind,
    expires_at_ms: u64,
}

/// A root from a backup, with the chunks that are needed next.
#[derive(Debug)]
struct Loaded {
    key: Bytes,
    root: (Bytes, ValueType),
    chunks: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Returns the value of the chunk with this key.
pub(crate) type ReadChunk<'f> = dyn Fn(&[u8]) -> Option<Vec<u8>> + 'f;

impl Head {
    /// `rest` are the ranks of the elements in this part and after it.
    fn part(&self, rest: Range<usize>, if_absent: bool, elements: Vec<Expiring>) -> OwnedCommand {
        let numbers = [rest.start as u64, rest.end as u64, self.expires_at_ms];
        let has_ttls = elements.iter().any(|it| it.1 != 0);
        let type_name = if has_ttls { HASH_WITH_TTLS } else { self.kind.name() };
        let mut arguments = vec!["RESTOREPART".into(), self.key.clone(), type_name.into()];
        arguments.extend(numbers.map(|it| Bytes::from(it.to_string())));
        arguments.push(if if_absent { "NX" } else { "REPLACE" }.into());
        for (Element { name, value, score }, at_ms) in elements {
            arguments.push(name);
            arguments.extend(matches!(self.kind, Kind::Hash | Kind::Stream).then_some(value));
            arguments.extend((self.kind == Kind::SortedSet).then(|| format!("{score:e}").into()));
            arguments.extend(has_ttls.then(|| at_ms.to_string().into()));
        }
        OwnedCommand { arguments }
    }
}

impl Parts {
    /// Returns `None` unless the entry is the root of a collection.
    pub fn of(entry: &Entry<'_>, value_type: ValueType) -> Option<Parts> {
        let value = Loaded::new(entry, value_type);
        let kind = Kind::of(value_type)?;
        let len = Evaluation::new(&value, 0).open(entry.key, kind).ok()?.item_count();
        let head = Head { key: value.key.clone(), kind, expires_at_ms: entry.expires_at_ms };
        Some(Parts { head, value, rest: 0..len })
    }

    /// Returns the number of elements that are in no part yet.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the next command, or `None` if a chunk is missing or malformed.
    pub fn next(&mut self, if_absent: bool, read_chunk: &ReadChunk<'_>) -> Option<OwnedCommand> {
        let elements = self.read(read_chunk)?;
        let rest = self.rest.clone();
        self.value.chunks.clear();
        self.rest.start += elements.len() - usize::from(self.head.kind == Kind::Stream);
        Some(self.head.part(rest, if_absent, elements))
    }

    fn read(&mut self, read_chunk: &ReadChunk<'_>) -> Option<Vec<Expiring>> {
        let key = self.value.key.clone();
        let mut count = self.rest.len().min(PART_LEN_MAX);
        loop {
            let mut collection = Evaluation::new(&self.value, 0).open(&key, self.head.kind).ok()?;
            let ranks = self.rest.start..self.rest.start + count;
            let missing = match collection.export(ranks) {
                Ok(elements) => return collection.with_expiries(elements).ok(),
                Err(EvalError::NeedValues(keys)) => keys,
                Err(EvalError::Rejected(_) | EvalError::PastLimit(_)) => return None,
            };
            drop(collection);

            let mut size: usize = self.value.chunks.values().map(Vec::len).sum();
            for key in missing {
                let chunk = read_chunk(&key)?;
                size += chunk.len();
                self.value.chunks.insert(key.into_owned(), chunk);
                if PART_SIZE_MAX < size && 1 < count {
                    (count, self.value.chunks) = (count.div_ceil(4), BTreeMap::new());
                    break;
                }
            }
        }
    }
}

/// Returns a string with chunks, or `None` if a chunk is missing or malformed.
pub fn large_string(root: &Entry<'_>, read_chunk: &ReadChunk<'_>) -> Option<Vec<u8>> {
    let mut value = Loaded::new(root, large_string::VALUE_TYPE);
    // The pages that stay zero take no memory.
    let mut bytes = vec![0; large_string::size_in(root.value)?];
    let mut start = 0;
    while start < bytes.len() {
        let read = Evaluation::new(&value, 0).open_string(root.key).and_then(|string| {
            let offset = string.skip_to(start, true)?;
            Ok((offset, string.read(offset..offset + PART_SIZE_MAX)?.into_owned()))
        });
        match read {
            Ok((offset, part)) => {
                start = offset + part.len();
                bytes[offset..start].copy_from_slice(&part);
                value.chunks.clear();
            }
            Err(EvalError::NeedValues(keys)) => {
                for key in keys {
                    let chunk = read_chunk(&key)?;
                    value.chunks.insert(key.into_owned(), chunk);
                }
            }
            Err(EvalError::Rejected(_) | EvalError::PastLimit(_)) => return None,
        }
    }
    Some(bytes)
}

impl Loaded {
    fn new(entry: &Entry<'_>, value_type: ValueType) -> Loaded {
        let [key, root] = [entry.key, entry.value].map(Bytes::copy_from_slice);
        Loaded { key, root: (root, value_type), chunks: BTreeMap::new() }
    }
}

impl View for Loaded {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        match (key == self.key)
            .then_some(&self.root.0[..])
            .or(self.chunks.get(key).map(Vec::as_slice))
        {
            Some(value) => Seen::Present { version: 1, expires_at_ms: 0, value },
            None => Seen::PresentElsewhere { version: 1, expires_at_ms: 0, size: 0 },
        }
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (self.get(key), self.root.1)
    }
}

/// The arguments of a `RESTOREPART` before its elements.
struct Part<'a> {
    key: &'a [u8],
    offset: usize,
    len: usize,
    expires_at_ms: u64,
    if_absent: bool,
}

/// A value before a part is added to it.
struct Progress {
    len: usize,
    expires_at_ms: u64,
}

impl<'a> Part<'a> {
    fn of(arguments: List<'a>) -> Result<Part<'a>, CommandError> {
        Ok(Part {
            key: argument(arguments, 0)?,
            offset: number(arguments, 2)?,
            len: number(arguments, 3)?,
            expires_at_ms: number(arguments, 4)? as u64,
            if_absent: keyword(arguments, 5, &["nx", "replace"])? == "nx",
        })
    }

    fn keeps_old_value(&self, evaluation: &mut Evaluation<'_, 'a>) -> bool {
        self.offset == 0
            && self.if_absent
            && evaluation
                .lookup(self.key)
                .is_some_and(|it| it.expires_at_ms != INCOMPLETE_EXPIRY_MS)
    }

    /// Returns the result of a part that ends at `end`, unless it is to be added.
    fn settle(
        &self,
        evaluation: &mut Evaluation<'_, 'a>,
        old: &Progress,
        end: usize,
    ) -> Option<EvalResult<'a>> {
        let is_incomplete = old.expires_at_ms == INCOMPLETE_EXPIRY_MS;
        if self.expires_at_ms != 0 && self.expires_at_ms <= evaluation.now_ms {
            // Only the parts of an expired value are removed, and not what it would have replaced.
            is_incomplete.then(|| evaluation.delete(self.key));
            Some(Ok(Reply::Integer(0)))
        } else if old.len != self.offset && is_transfer_key(self.key) {
            Some(Err(lost()))
        } else if self.offset != 0
            && old.len == end
            && (end < self.len || !is_incomplete)
            && !is_transfer_key(self.key)
        {
            Some(Ok(Reply::OK))
        } else {
            let changed = || rejected("ERR the collection was changed while it was being restored");
            (old.len != self.offset).then(|| Err(changed()))
        }
    }

    /// Returns the expiry time and the events of the value once it ends at `end`.
    fn effects(&self, now_ms: u64, end: usize) -> (u64, Events) {
        if is_transfer_key(self.key) {
            return (now_ms + TRANSFER_TTL_MS, &[]);
        }
        let expires_at_ms = if end < self.len { INCOMPLETE_EXPIRY_MS } else { self.expires_at_ms };
        (expires_at_ms, &[Event::Generic("restore")])
    }
}

fn number(arguments: List<'_>, index: usize) -> Result<usize, CommandError> {
    at_least(arguments, index, 0, "ERR value is out of range, must be positive")
}

fn restore_part<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    if keyword(arguments, 1, &[strings::TYPE_NAME]).is_ok() {
        return strings::restore_part(evaluation, arguments);
    }

    let has_ttls = keyword(arguments, 1, &[HASH_WITH_TTLS]).is_ok();
    let name = if has_ttls { "hash" } else { keyword(arguments, 1, &Kind::ALL.map(Kind::name))? };
    let kind = Kind::named(name).ok_or(CommandError::Syntax)?;
    let part = Part::of(arguments)?;
    let has_pairs = matches!(kind, Kind::Hash | Kind::SortedSet | Kind::Stream);
    let indexes =
        (6..arguments.count()).step_by(1 + usize::from(has_pairs) + usize::from(has_ttls));
    let key = part.key;
    let end = part.offset + indexes.len() - usize::from(kind == Kind::Stream);

    if part.keeps_old_value(evaluation) {
        return Ok(Reply::Null);
    }

    let mut collection =
        if part.offset == 0 { evaluation.create(key, kind) } else { evaluation.open(key, kind)? };
    let old = Progress { len: collection.item_count(), expires_at_ms: collection.expires_at_ms };
    if let Some(result) = part.settle(evaluation, &old, end) {
        return result;
    }

    let elements = each(indexes.clone(), |at| {
        let second = if has_pairs { argument(arguments, at + 1)? } else { &[] };
        Ok(match kind {
            Kind::SortedSet => (
                argument(arguments, at)?,
                &[][..],
                parse_score(second).ok_or(CommandError::NotFloat)?,
            ),
            _ => (argument(arguments, at)?, second, 0.0),
        })
    })?;
    collection.put_all(elements.len(), |index| elements[index])?;
    if has_ttls {
        let times = each(indexes, |at| Ok(number(arguments, at + 2)? as u64))?;
        collection.edit_ttls(elements.iter().map(|it| it.0), |index, _| Edit::Put(times[index]))?;
    }

    if collection.item_count() != end && is_transfer_key(key) {
        return Err(bad_data("an element occurs twice"));
    }
    let events;
    (collection.expires_at_ms, events) = part.effects(evaluation.now_ms, end);
    evaluation.save(collection, events).map(|()| Reply::OK)
}
