//! Restores a collection from a backup or an import, in parts that are safe to send twice.
//!
//! `RESTOREPART key type offset length expires-at-ms NX|REPLACE element…` adds the elements from `offset`
//! on. A field is followed by its value, and a member of a sorted set by its score. A stream has pairs in its
//! stored encoding; the last pair of each part is its state, and is not counted. With the type `hashex`, each value of
//! a hash is followed by its expiry time or 0.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::catalog::VERSION_COLLECTIONS;
use evenkeel_engine::ValueType;
use evenkeel_wire::arguments::List;
use evenkeel_wire::backup::Entry;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;

pub use self::builder::{EntryId, PartBuilder};
use super::ADDS;
use super::arguments::{argument, at_least, keyword, parse_score};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::Event;
use crate::evaluation::{EvalError, EvalResult, Evaluation, Seen, View, rejected};
use crate::types::collection::{Edit, Element, Kind, each, large_string};
use crate::types::string::read_string;

mod builder;

const SPEC: Spec =
    Spec::new("restorepart", -8, ADDS, "Writes a part of a collection from a backup.")
        .in_group("generic", "7.2.0")
        .with_keys(1, 1);

pub(super) const COMMANDS: &[DataCommand] =
    &[DataCommand::new(SPEC, VERSION_COLLECTIONS, Action::OnKeys(restore_part)).on(Kind::List)];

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
pub type ReadChunk<'f> = dyn Fn(&[u8]) -> Option<Vec<u8>> + 'f;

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
        let (value, kind) = (Loaded::new(entry, value_type), Kind::of(value_type)?);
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
        let (elements, rest) = (self.read(read_chunk)?, self.rest.clone());
        self.value.chunks.clear();
        self.rest.start += elements.len() - usize::from(self.head.kind == Kind::Stream);
        Some(self.head.part(rest, if_absent, elements))
    }

    fn read(&mut self, read_chunk: &ReadChunk<'_>) -> Option<Vec<Expiring>> {
        let (key, mut count) = (self.value.key.clone(), self.rest.len().min(PART_LEN_MAX));
        loop {
            let mut collection = Evaluation::new(&self.value, 0).open(&key, self.head.kind).ok()?;
            let ranks = self.rest.start..self.rest.start + count;
            let missing = match collection.export(ranks) {
                Ok(elements) => return collection.with_expiries(elements).ok(),
                Err(EvalError::NeedValues(keys)) => keys,
                Err(EvalError::Rejected(_)) => return None,
            };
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
    for key in read_string(&value, root.key).err()? {
        let chunk = read_chunk(&key)?;
        value.chunks.insert(key, chunk);
    }
    read_string(&value, root.key).ok()?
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

fn restore_part<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let (key, has_ttls) =
        (argument(arguments, 0)?, keyword(arguments, 1, &[HASH_WITH_TTLS]).is_ok());
    let name = if has_ttls { "hash" } else { keyword(arguments, 1, &Kind::ALL.map(Kind::name))? };
    let kind = Kind::named(name).ok_or(CommandError::Syntax)?;
    let number =
        |index| at_least(arguments, index, 0, "ERR value is out of range, must be positive");
    let (offset, len, expires_at_ms) = (number(2)?, number(3)?, number(4)? as u64);
    let if_absent = keyword(arguments, 5, &["nx", "replace"])? == "nx";
    let has_pairs = matches!(kind, Kind::Hash | Kind::SortedSet | Kind::Stream);
    let indexes =
        (6..arguments.count()).step_by(1 + usize::from(has_pairs) + usize::from(has_ttls));
    let end = offset + indexes.len() - usize::from(kind == Kind::Stream);
    if offset == 0
        && if_absent
        && evaluation.lookup(key).is_some_and(|it| it.expires_at_ms != INCOMPLETE_EXPIRY_MS)
    {
        return Ok(Reply::Null);
    }
    let mut collection =
        if offset == 0 { evaluation.create(key, kind) } else { evaluation.open(key, kind)? };
    if expires_at_ms != 0 && expires_at_ms <= evaluation.now_ms {
        // Only the parts of an expired collection are removed, and not what it would have replaced.
        let is_incomplete = collection.expires_at_ms == INCOMPLETE_EXPIRY_MS;
        is_incomplete.then(|| evaluation.delete(key));
        return Ok(Reply::Integer(0));
    } else if offset != 0
        && collection.item_count() == end
        && (end < len || collection.expires_at_ms != INCOMPLETE_EXPIRY_MS)
    {
        return Ok(Reply::OK);
    } else if collection.item_count() != offset {
        return Err(rejected("ERR the collection was changed while it was being restored"));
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
        let times = each(indexes, |at| Ok(number(at + 2)? as u64))?;
        collection.edit_ttls(elements.iter().map(|it| it.0), |index, _| Edit::Put(times[index]))?;
    }
    collection.expires_at_ms = if end < len { INCOMPLETE_EXPIRY_MS } else { expires_at_ms };
    evaluation.save(collection, &[Event::Generic("restore")]).map(|()| Reply::OK)
}
