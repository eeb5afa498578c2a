//! Takes a blocking pop or read apart into attempts that do not block. `server::blocking` makes them.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_BLOCKING, FLAG_DENYOOM, FLAG_WRITE};

use super::handlers::arguments::parse_score;
use super::handlers::streams::Read;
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
}

/// What a client waits for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wanted {
    /// An element of a collection whose type has this name.
    Element(&'static str),
    /// An entry for this consumer group.
    Delivery(Bytes),
    /// Any new entry of a stream. Such clients do not compete.
    Entry,
}

struct NoKeys;

impl View for NoKeys {
    fn get(&self, _: &[u8]) -> Seen<'_> {
        Seen::Absent
    }
}

impl BlockingPop {
    /// Returns `None` for a command that does not block, or that fails whatever its keys hold.
    #[doc(hidden)]
    pub fn new(command: &Invocation<'_>) -> Option<BlockingPop> {
        let (Invocation { row, arguments, .. }, spec) = (*command, command.row.spec());
        if !spec.has(FLAG_BLOCKING) {
            return None;
        }
        let targets = Vec::from_iter(command.keys().map(Bytes::copy_from_slice));
        if spec.has_stream_keys {
            let read = Read::parse(arguments.skip(1), spec.has(FLAG_WRITE)).ok()?;
            return Some(BlockingPop {
                row,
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
        let (owned, is_move) = (command.into_owned(), spec.has(FLAG_DENYOOM));
        let keys = if is_move { targets[..1].to_vec() } else { targets.clone() };
        Some(BlockingPop {
            row,
            command: owned,
            keys,
            targets,
            timeout: parse_timeout(timeout).ok()?,
            wanted: Wanted::Element(row.kind?.name()),
        })
    }

    /// Returns whether the first attempt has all keys. For a pop, that must not need a transaction across shards.
    pub(crate) fn starts_with_all_keys(&self) -> bool {
        self.row.spec().has_stream_keys
            || self.keys.windows(2).all(|it| slots::slot(&it[0]) == slots::slot(&it[1]))
    }

    /// Returns a read, and its reply if an attempt on this key can succeed.
    pub(crate) fn probe(&self, key: &[u8]) -> (OwnedInvocation, Reply) {
        let command = match &self.wanted {
            Wanted::Delivery(group) => codec::delivery_query(key, group),
            _ => OwnedInvocation::of(&[b"TYPE", key]),
        };
        (command, Reply::simple(self.row.kind.map_or("", Kind::name)))
    }

    /// Returns the index of each `$` in an `XREAD`, with a read whose reply replaces it.
    pub(crate) fn open_ids(&self) -> impl Iterator<Item = (usize, OwnedInvocation)> {
        let all = self.command.arguments();
        let open =
            (all.len() - self.keys.len()..).zip(&self.keys).filter(|(at, _)| all[*at] == "$");
        open.map(|(at, key)| (at, codec::last_id_query(key)))
    }

    /// Returns a pop or an `XREADGROUP` for one of its keys alone.
    pub(crate) fn for_key(&self, key: &Bytes) -> OwnedInvocation {
        let (all, key) = (self.command.arguments(), key.clone());
        let arguments = match self.row.spec().key_count_index {
            Some(_) => [&all[..2], &["1".into(), key], &all[3 + self.keys.len()..]].concat(),
            None if self.row.spec().has_stream_keys => {
                [&all[..all.len() - 2 * self.keys.len()], &[key, ">".into()]].concat()
            }
            None => [&all[..1], &[key], &all[1 + self.keys.len()..]].concat(),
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
