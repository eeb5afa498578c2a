//! Takes a blocking pop apart into attempts that do not block. `server::blocking` makes them.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::table::{FLAG_BLOCKING, FLAG_DENYOOM};

use super::arguments::parse_score;
use super::registry::{DataCommand, Registered};

/// A longer timeout, of about 50 days, counts as none.
const TIMEOUT_MS_MAX: f64 = u32::MAX as f64;

/// A valid command that waits until one of its keys has elements.
#[derive(Debug)]
pub struct BlockingPop {
    pub(crate) row: &'static DataCommand,
    pub(crate) command: OwnedCommand,
    /// The keys to pop from, by priority.
    pub(crate) keys: Vec<Bytes>,
    /// Those keys, and the destination of a move.
    pub(crate) targets: Vec<Bytes>,
    pub(crate) timeout: Option<Duration>,
}

impl BlockingPop {
    /// Returns `None` for a command that does not block, or that fails whatever its keys hold.
    pub fn of(command: Registered<'_>) -> Option<BlockingPop> {
        let (Registered { row, arguments }, spec) = (command, command.row.spec());
        if !spec.has(FLAG_BLOCKING) || command.is_invalid() {
            return None;
        }
        let timeout = arguments.get(if spec.key_count_index.is_some() {
            1
        } else {
            arguments.count() - 1
        })?;
        let (owned, is_move) = (OwnedCommand::new(arguments), spec.has(FLAG_DENYOOM));
        let targets = Vec::from_iter(command.keys().map(|(key, _)| Bytes::copy_from_slice(key)));
        let keys = if is_move { targets[..1].to_vec() } else { targets.clone() };
        Some(BlockingPop {
            row,
            command: owned,
            keys,
            targets,
            timeout: parse_timeout(timeout).ok()?,
        })
    }

    /// Returns whether one request can try all keys without a transaction across shards.
    pub(crate) fn is_in_one_slot(&self) -> bool {
        self.keys.windows(2).all(|it| slots::slot(&it[0]) == slots::slot(&it[1]))
    }

    /// Returns the command for one of its keys alone.
    pub(crate) fn for_key(&self, key: &Bytes) -> OwnedCommand {
        let (all, key) = (&self.command.arguments, key.clone());
        let arguments = match self.row.spec().key_count_index {
            Some(_) => [&all[..2], &["1".into(), key], &all[3 + self.keys.len()..]].concat(),
            None => [&all[..1], &[key], &all[1 + self.keys.len()..]].concat(),
        };
        OwnedCommand { arguments }
    }
}

/// Parses a number of seconds. `None` is no timeout.
pub(super) fn parse_timeout(text: &[u8]) -> Result<Option<Duration>, CommandError> {
    Err(CommandError::Other(match parse_score(text).map(|seconds| (seconds * 1000.0).ceil()) {
        None => "ERR timeout is not a float or out of range",
        Some(..0.0) => "ERR timeout is negative",
        Some(ms) if i64::MAX as f64 <= ms => "ERR timeout is out of range",
        Some(ms) => {
            return Ok((0.0 < ms && ms <= TIMEOUT_MS_MAX).then(|| Duration::from_millis(ms as u64)));
        }
    }))
}
