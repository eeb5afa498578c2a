//! Bounds the size of a reply before the command runs, because a small request can ask for an
//! arbitrarily large reply.
//!
//! A single command in one shard is checked during evaluation. This module covers replies that are
//! assembled from parts: transactions, and `MGET` across shards.

use std::collections::BTreeMap;

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::command::{Command, OwnedCommand, SetOptions};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_FAST, FLAG_WRITE};

use crate::command::{self, Invocation};
use crate::evaluation::{REPLY_SIZE_MAX, VALUE_FRAMING_SIZE, reply_too_large};

/// Number of values without chunks that always fit in a reply. Others are checked as they are read.
const VALUE_COUNT_SAFE: usize = 14;

/// Maximum total size of the values that the commands of a transaction process whole, as `BITCOUNT`
/// does. Their replies are small, but evaluation blocks the node's only thread.
const PROCESSED_SIZE_MAX: usize = 256 * 1024 * 1024;

/// Upper bound on the length in bytes of an `INCRBYFLOAT` result.
const NUMBER_SIZE_MAX: usize = 512;

const _: () = assert!(VALUE_COUNT_SAFE * (VALUE_SIZE_MAX + VALUE_FRAMING_SIZE) <= REPLY_SIZE_MAX);

/// Returns an error reply if the transaction's reply could exceed `REPLY_SIZE_MAX`, or its work
/// `PROCESSED_SIZE_MAX`. `size_before` returns the size of a key's value before the transaction.
pub(crate) fn check_transaction_reply_size(
    commands: &[OwnedCommand],
    size_before: impl Fn(&[u8]) -> usize,
) -> Option<Reply> {
    if commands.iter().map(|owned| owned.arguments.len()).sum::<usize>() <= VALUE_COUNT_SAFE {
        return None;
    }
    let (mut size, mut processed, mut changed) = (0, 0, BTreeMap::new());
    for owned in commands {
        let arguments = owned.arguments();
        let size_now = |key: &[u8]| changed.get(key).copied().unwrap_or_else(|| size_before(key));
        let command = match Invocation::parse(&arguments) {
            Ok(Invocation::Table(command)) => command,
            // The size of such a reply is known only when it is built.
            Ok(command) if command.is_on_collections() => continue,
            Ok(Invocation::Registered(command)) => {
                let spec = command.row.spec();
                let size = if spec.has(FLAG_WRITE) { command.written_size(size_now) } else { 0 };
                if !spec.has(FLAG_FAST) {
                    processed += size.max(command.keys().map(|(key, _)| size_now(key)).sum());
                }
                let written = command.keys().filter(|(_, permissions)| permissions.write);
                changed.extend(written.map(|(key, _)| (key.to_vec(), size)));
                continue;
            }
            Ok(Invocation::Script(_)) | Err(_) => continue,
        };
        if returns_values(&command) {
            let size_max = part_size_max(&command);
            let values =
                command::keys(&command).map(|key| VALUE_FRAMING_SIZE + size_now(key).min(size_max));
            size += values.sum::<usize>();
        }
        let changes = changes(&command, size_now);
        changed.extend(changes.into_iter().map(|(key, size)| (key.to_vec(), size)));
    }
    if PROCESSED_SIZE_MAX < processed {
        return Some(Reply::error(format!(
            "ERR the transaction would process {processed} bytes of values, but the limit is \
             {PROCESSED_SIZE_MAX}: split it"
        )));
    }
    (REPLY_SIZE_MAX < size).then(reply_too_large)
}

/// Returns whether the command's reply contains the values of its keys, or parts of them.
pub(super) fn returns_values(command: &Command<'_>) -> bool {
    use Command as C;
    match command {
        C::Set { options: SetOptions { get, .. }, .. } => *get,
        C::Get { .. }
        | C::GetDel { .. }
        | C::GetEx { .. }
        | C::GetRange { .. }
        | C::MGet { .. } => true,
        _ => false,
    }
}

/// Returns the maximum number of bytes of one value that the command returns, or `usize::MAX` if
/// the arguments alone give no bound.
fn part_size_max(command: &Command<'_>) -> usize {
    match *command {
        Command::GetRange { start, end, .. } if (start < 0) == (end < 0) => {
            usize::try_from(end.saturating_sub(start).saturating_add(1)).unwrap_or(0)
        }
        _ => usize::MAX,
    }
}

/// Returns the keys that a command modifies, each with an upper bound on its new value size.
fn changes<'a>(command: &Command<'a>, size_now: impl Fn(&[u8]) -> usize) -> Vec<(&'a [u8], usize)> {
    use Command as C;
    match *command {
        C::Set { key, value, options: SetOptions { condition: None, .. } } => {
            vec![(key, value.len())]
        }
        C::Set { key, value, .. } | C::SetNx { key, value } => {
            vec![(key, value.len().max(size_now(key)))]
        }
        C::MSet { pairs } => pairs.iter().map(|(key, value)| (key, value.len())).collect(),
        C::MSetNx { pairs } => {
            pairs.iter().map(|(key, value)| (key, value.len().max(size_now(key)))).collect()
        }
        C::Append { key, value } => vec![(key, VALUE_SIZE_MAX.min(size_now(key) + value.len()))],
        C::SetRange { key, offset, value } => {
            let end = usize::try_from(offset).unwrap_or(usize::MAX).saturating_add(value.len());
            vec![(key, VALUE_SIZE_MAX.min(end).max(size_now(key)))]
        }
        C::IncrBy { key, .. } | C::IncrByFloat { key, .. } => {
            vec![(key, size_now(key).max(NUMBER_SIZE_MAX))]
        }
        C::GetDel { key } => vec![(key, 0)],
        C::Del { keys } => keys.iter().map(|key| (key, 0)).collect(),
        C::Rename { from, to } | C::RenameNx { from, to } | C::Copy { from, to, .. } => {
            vec![(to, size_now(from).max(size_now(to)))]
        }
        _ => Vec::new(),
    }
}
