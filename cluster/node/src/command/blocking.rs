//! Takes a blocking pop or read apart into attempts that do not block. `server::blocking` makes them.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::peer::pubsub::waits::Query;
use evenkeel_wire::table::{FLAG_BLOCKING, FLAG_DENYOOM, FLAG_WRITE};

use super::handlers::arguments::parse_score;
use super::handlers::streams::{AFTER_ALL_IDS, Read};
use super::registry::DataCommand;
use super::{Invocation, OwnedInvocation, codec};
use crate::evaluation::{Seen, View};
use crate::types::collection::Kind;

/// A longer timeout, of about 50 days, counts as none.
const TIMEOUT_MS_MAX: f64 = u32::MAX as f64;

/// A valid command that waits until one of its keys has elements.
#[derive(Debug)]
pub struct BlockingPop {
    row: &'static DataCommand,
    pub(crate) command: OwnedInvocation,
    /// The keys to pop from, by priority.
    pub(crate) keys: Vec<Bytes>,
    /// The keys that the command may change.
    pub(crate) targets: Vec<Bytes>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) wanted: Wanted,
    /// The most elements that it takes from a key.
    count: usize,
}

/// What a client waits for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wanted {
    /// Any new entry of a stream. Such clients do not compete. It sorts first.
    Entry,
    /// An element of a list or a sorted set.
    Element(Kind),
    /// An entry for this consumer group.
    Delivery(Bytes),
}

impl Wanted {
    pub(crate) fn decode(query: &Query) -> Option<Wanted> {
        if query.keys.iter().any(|key| KEY_SIZE_MAX < key.len()) {
            return None;
        }

        Some(match (Kind::of(ValueType::from_byte(query.value_type as u8))?, &query.group) {
            (_, Some(group)) => Wanted::Delivery(Bytes::copy_from_slice(group)),
            (Kind::Stream, None) => Wanted::Entry,
            (kind, None) => Wanted::Element(kind),
        })
    }

    pub(crate) fn kind(&self) -> Kind {
        if let Wanted::Element(kind) = self { *kind } else { Kind::Stream }
    }

    /// Returns a read whose reply is the name of `kind` if a pop from this key can succeed.
    pub(crate) fn probe(&self, key: &[u8]) -> OwnedInvocation {
        match self {
            Wanted::Delivery(group) => codec::delivery_query(key, group),
            _ => OwnedInvocation::of(&[b"TYPE", key]),
        }
    }

    /// Returns a read of the number of elements that pops can take.
    pub(crate) fn length_query(&self, key: &[u8]) -> OwnedInvocation {
        match self {
            Wanted::Delivery(group) => codec::backlog_query(key, group),
            Wanted::Element(Kind::List) => OwnedInvocation::of(&[b"LLEN", key]),
            _ => OwnedInvocation::of(&[b"ZCARD", key]),
        }
    }
}

struct NoKeys;

impl View for NoKeys {
    fn get(&self, _: &[u8]) -> Seen<'_> {
        Seen::Absent
    }
}

impl BlockingPop {
    /// Returns `None` for a command that does not block, or that fails whatever its keys hold.
    pub fn new(command: &Invocation<'_>) -> Option<BlockingPop> {
        let Invocation { row, arguments, .. } = *command;
        let spec = command.row.spec();
        if !spec.has(FLAG_BLOCKING) {
            return None;
        }

        let targets = Vec::from_iter(command.keys().map(Bytes::copy_from_slice));
        if spec.has_stream_keys {
            let read = Read::parse(arguments.skip(1), spec.has(FLAG_WRITE)).ok()?;
            return Some(BlockingPop {
                row,
                count: read.count,
                timeout: to_timeout(read.block_ms? as f64),
                command: command.into_owned(),
                keys: targets.clone(),
                targets: read.member.map_or(Vec::new(), |_| targets),
                wanted: read.member.map_or(Wanted::Entry, |(group, _)| {
                    Wanted::Delivery(Bytes::copy_from_slice(group))
                }),
            });
        } else if command.evaluate(&NoKeys, 0).ok()?.reply.is_error() {
            return None;
        }

        let timeout = arguments.get(if spec.key_count_index.is_some() {
            1
        } else {
            arguments.count() - 1
        })?;
        let owned = command.into_owned();
        let is_move = spec.has(FLAG_DENYOOM);
        let keys = if is_move { targets[..1].to_vec() } else { targets.clone() };
        // `BLMPOP timeout numkeys key… end COUNT count`
        let count = arguments.get(keys.len() + 5).filter(|_| !is_move).and_then(parse_integer);

        Some(BlockingPop {
            row,
            count: count.map_or(1, |it| it as usize),
            command: owned,
            keys,
            targets,
            timeout: parse_timeout(timeout).ok()?,
            wanted: Wanted::Element(row.kind?),
        })
    }

    pub(crate) fn spans_slots(&self) -> bool {
        self.targets.windows(2).any(|it| slots::slot(&it[0]) != slots::slot(&it[1]))
    }

    /// Returns whether it is an `XREAD`, or an `XREADGROUP` that asks for pending entries. Its first read is
    /// then awaited whatever the timeout, because it may have entries or an error to report.
    pub(crate) fn reads_history(&self) -> bool {
        let mut ids = self.command.arguments().iter().rev().take(self.keys.len());
        self.wanted == Wanted::Entry || ids.any(|id| id != ">")
    }

    /// Returns a query without keys.
    pub(crate) fn query(&self, keyspace: u8) -> Query {
        Query {
            keyspace: keyspace.into(),
            value_type: self.wanted.kind() as u32,
            group: if let Wanted::Delivery(group) = &self.wanted {
                Some(group.clone())
            } else {
                None
            },
            count: self.count.try_into().unwrap_or(u32::MAX),
            ..Query::default()
        }
    }

    /// Returns the index of each `$` in an `XREAD`, with a read whose reply replaces it.
    pub(crate) fn open_ids(&self) -> impl Iterator<Item = (usize, OwnedInvocation)> {
        let all = self.command.arguments();
        let open =
            (all.len() - self.keys.len()..).zip(&self.keys).filter(|(at, _)| all[*at] == "$");
        open.map(|(at, key)| (at, codec::last_id_query(key)))
    }

    /// Returns an `XREADGROUP` that creates the consumer or marks it as seen, but gets no entry.
    pub(crate) fn without_delivery(&self) -> OwnedInvocation {
        assert!(matches!(self.wanted, Wanted::Delivery(_)), "only `XREADGROUP` has a consumer");
        let mut arguments = self.command.arguments().to_vec();
        let first_id = arguments.len() - self.keys.len();
        arguments[first_id..].fill(AFTER_ALL_IDS.into());
        self.command.borrowed().with_arguments(OwnedCommand { arguments })
    }

    /// Returns a pop or an `XREADGROUP` for one of its keys alone.
    pub(crate) fn for_key(&self, key: &Bytes) -> OwnedInvocation {
        self.for_keys(std::slice::from_ref(key))
    }

    /// Returns a pop for one of its keys and the earlier ones of the same hash slot, if there are any.
    pub(crate) fn up_to_key(&self, index: usize) -> Option<OwnedInvocation> {
        let slot = slots::slot(&self.keys[index]);
        let keys = self.keys[..=index].iter().filter(|key| slots::slot(key) == slot);
        let keys = Vec::from_iter(keys.cloned());
        (1 < keys.len() && self.wanted.kind() != Kind::Stream).then(|| self.for_keys(&keys))
    }

    fn for_keys(&self, keys: &[Bytes]) -> OwnedInvocation {
        let all = self.command.arguments();
        let count = self.keys.len();
        let arguments = match self.row.spec().key_count_index {
            Some(_) => {
                [&all[..2], &[keys.len().to_string().into()], keys, &all[3 + count..]].concat()
            }
            None if self.row.spec().has_stream_keys => {
                [&all[..all.len() - 2 * count], keys, &vec![">".into(); keys.len()]].concat()
            }
            None => [&all[..1], keys, &all[1 + count..]].concat(),
        };
        self.command.borrowed().with_arguments(OwnedCommand { arguments })
    }
}

/// Parses a number of seconds. `None` is no timeout.
pub(super) fn parse_timeout(text: &[u8]) -> Result<Option<Duration>, CommandError> {
    Err(CommandError::Other(match parse_score(text).map(|seconds| (seconds * 1000.0).ceil()) {
        None => "ERR timeout is not a float or out of range",
        Some(..0.0) => "ERR timeout is negative",
        Some(ms) if i64::MAX as f64 <= ms => "ERR timeout is out of range",
        Some(ms) => return Ok(to_timeout(ms)),
    }))
}

fn to_timeout(ms: f64) -> Option<Duration> {
    (0.0 < ms && ms <= TIMEOUT_MS_MAX).then(|| Duration::from_millis(ms as u64))
}
