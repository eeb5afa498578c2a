//! Command evaluation: turns a command and a view of the keys into a reply and a list of writes.
//!
//! Start at `Invocation`. A new command is a row of `registry`, and `script` runs Lua.
//! `scatter` splits commands whose keys are in several shards, `scan` defines
//! the `SCAN` cursor, `reply_size` bounds the replies of transactions, and `request` defines the
//! requests that are sent to a consensus group.
//!
//! **Invariant.** Evaluation has no side effects and does no I/O, so it can be repeated at any
//! time. The caller applies the writes, either immediately (the `cache` keyspace) or as one log
//! entry that is conditional on the versions in `reads`. Such an entry takes effect only if the
//! keys that the command read are unchanged.

use std::borrow::Cow;

use evenkeel_engine::limits::{RECORD_PAYLOAD_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_wire::arguments::{List, Pairs};
use evenkeel_wire::command::{Command, Expiry};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

pub use self::blocking::BlockingPop;
pub(crate) use self::blocking::Wanted;
pub use self::handlers::restore;
pub(crate) use self::invocation::Invocation;
pub use self::permissions::key_permissions;
pub(crate) use self::reply_size::check_transaction_reply_size;
use crate::evaluation::{Done, Update};
pub use crate::evaluation::{REPLY_SIZE_MAX, STRING_SIZE_MAX, Seen, View};

mod blocking;
pub(crate) mod changes;
mod handlers;
mod invocation;
mod permissions;
pub mod publish;
pub mod registry;
mod reply_size;
pub mod scan;
pub mod scatter;
pub mod script;

/// Maximum total size of the writes of one transaction, including overwritten ones. Evaluation
/// blocks the node's only thread.
const PRODUCED_BYTES_MAX: usize = 64 * RECORD_PAYLOAD_SIZE_MAX;

/// Like `PRODUCED_BYTES_MAX`, for what is read of collections.
const PROCESSED_BYTES_MAX: usize = 96 * 1024 * 1024;

/// The result of evaluating a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome<'a> {
    /// Evaluation finished. The reply may be sent once the writes have taken effect.
    Done {
        /// The reply for the client.
        reply: Reply,
        /// The writes, in the order in which they must be applied. Empty if the reply is an error.
        writes: Vec<Write<'a>>,
        /// The read set: the keys that the reply and the writes depend on, with their versions in
        /// the view. The version is 0 for an absent or expired key. A key may appear more than
        /// once.
        reads: Vec<(&'a [u8], u64)>,
    },
    /// The command needs values that are on disk. Evaluate it again with a view in which all of
    /// these keys are `Present` at the same time.
    NeedValues {
        /// The keys that the view returned as `PresentElsewhere`, without duplicates.
        keys: Vec<&'a [u8]>,
    },
}

/// A change to one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write<'a> {
    /// Sets the key's value and expiry time.
    Put {
        /// The key, at most `KEY_SIZE_MAX` bytes.
        key: &'a [u8],
        /// The value, at most `VALUE_SIZE_MAX` bytes. Borrowed from the command when possible.
        value: Cow<'a, [u8]>,
        /// Expiry time in Unix milliseconds, or 0 for no expiry. If set, it is later than the
        /// evaluation's `now_ms`.
        expires_at_ms: u64,
    },
    /// Deletes the key.
    Delete {
        /// The key, which exists in the view.
        key: &'a [u8],
    },
}

/// How a command accesses its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The command only reads its keys.
    Read,
    /// The command may read and modify its keys.
    Write,
    /// `evaluate` does not handle the command, because it does not read or write individual keys.
    Elsewhere,
}

/// Evaluates one command against `view`. `now_ms` is the time in Unix milliseconds. A key whose
/// expiry time is at or before it counts as absent.
///
/// Replies match Redis 7.0 exactly, except for size limits (see `check_limits`) and floating-point
/// arithmetic (see `number`). A command without keys gets an error reply, because the caller must
/// handle such commands itself.
///
/// The cost is that of building the `Outcome`. A plain `SET` copies neither the key nor the value.
pub fn evaluate<'a>(command: &Command<'a>, view: &dyn View, now_ms: u64) -> Outcome<'a> {
    // Only chunks have keys that are not part of the command, and a view of strings has none.
    let named = |key: Cow<'a, [u8]>| if let Cow::Borrowed(key) = key { Some(key) } else { None };
    let to_write = |Update { key, value, expires_at_ms, .. }| {
        let key = named(key)?;
        Some(value.map_or(Write::Delete { key }, |value| Write::Put { key, value, expires_at_ms }))
    };
    match Invocation::Table(*command).evaluate(view, now_ms) {
        Ok(Done { reply, writes, reads, .. }) => Outcome::Done {
            reply,
            writes: writes.into_iter().filter_map(to_write).collect(),
            reads,
        },
        Err(keys) => Outcome::NeedValues { keys: keys.into_iter().filter_map(named).collect() },
    }
}

/// Returns an error reply if the command has a value that exceeds the engine's size limit.
pub fn check_limits(command: &Command<'_>) -> Option<Reply> {
    check_value_sizes(command, VALUE_SIZE_MAX)
}

fn check_value_sizes(command: &Command<'_>, max: usize) -> Option<Reply> {
    let size = match *command {
        Command::Set { value, .. }
        | Command::SetNx { value, .. }
        | Command::Append { value, .. }
        | Command::SetRange { value, .. } => value.len(),
        Command::MSet { pairs } | Command::MSetNx { pairs } => {
            pairs.iter().map(|(_, value)| value.len()).max().unwrap_or(0)
        }
        _ => 0,
    };
    (max < size)
        .then(|| Reply::error(format!("ERR value is {size} bytes, at most {max} are allowed")))
}

/// Returns the keys of a command, including duplicates. Commands on a whole keyspace, the
/// connection or the server have none.
pub fn keys<'a>(command: &Command<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let (first, second, list, pairs) = match key_arguments(command) {
        KeyArguments::None => (None, None, None, None),
        KeyArguments::One(key) => (Some(key), None, None, None),
        KeyArguments::Two(from, to) => (Some(from), Some(to), None, None),
        KeyArguments::List(list) => (None, None, Some(list), None),
        KeyArguments::Pairs(pairs) => (None, None, None, Some(pairs)),
    };
    let listed = list.into_iter().flatten();
    let paired = pairs.into_iter().flat_map(|pairs| pairs.iter().map(|(key, _)| key));
    first.into_iter().chain(second).chain(listed).chain(paired)
}

/// Returns how a command accesses its keys.
pub fn access(command: &Command<'_>) -> Access {
    use Command as C;
    match command {
        C::GetEx { expiry: Expiry::Keep, .. }
        | C::Get { .. }
        | C::StrLen { .. }
        | C::GetRange { .. }
        | C::MGet { .. }
        | C::Exists { .. }
        | C::Touch { .. }
        | C::Ttl { .. }
        | C::PTtl { .. }
        | C::ExpireTime { .. }
        | C::PExpireTime { .. }
        | C::Type { .. }
        | C::Object { .. }
        | C::MemoryUsage { .. } => Access::Read,
        C::Set { .. }
        | C::SetNx { .. }
        | C::GetDel { .. }
        | C::GetEx { .. }
        | C::Append { .. }
        | C::SetRange { .. }
        | C::IncrBy { .. }
        | C::IncrByFloat { .. }
        | C::MSet { .. }
        | C::MSetNx { .. }
        | C::Del { .. }
        | C::Expire { .. }
        | C::Persist { .. }
        | C::Rename { .. }
        | C::RenameNx { .. }
        | C::Copy { .. } => Access::Write,
        _ => Access::Elsewhere,
    }
}

/// Returns whether the eviction policy should count the command as an access to its keys. As in
/// Redis, a command that only inspects a key, such as `EXISTS` or `TTL`, does not count.
pub fn is_use(command: &Command<'_>) -> bool {
    use Command as C;
    matches!(
        command,
        C::Get { .. }
            | C::GetEx { .. }
            | C::GetRange { .. }
            | C::MGet { .. }
            | C::StrLen { .. }
            | C::Touch { .. }
    )
}

/// Returns the error for an unknown keyspace number. The text says how to create the keyspace.
pub fn unknown_keyspace(number: i64) -> Reply {
    unknown_keyspace_error(number).into()
}

pub(crate) fn unknown_keyspace_error(number: i64) -> RequestError {
    let remedy = match u8::try_from(number) {
        Ok(_) => format!(
            "create it with `evenkeel keyspace create NAME --number {number} --replication MODE`"
        ),
        Err(_) => "keyspaces are numbered 0 to 255".to_owned(),
    };
    ErrorKind::Rejected
        .error(format_args!("DB index is out of range: there is no keyspace {number}; {remedy}"))
}

/// Fails with the error for a transaction whose writes have exceeded `PRODUCED_BYTES_MAX`.
pub(crate) fn check_produced(size: usize) -> Result<(), Reply> {
    if size <= PRODUCED_BYTES_MAX {
        return Ok(());
    }
    Err(Reply::error(format!(
        "ERR the transaction produces at least {size} bytes including overwritten values, but the \
         limit is {PRODUCED_BYTES_MAX}: split it"
    )))
}

/// Fails with the error for a transaction whose commands have read too much of collections.
pub(crate) fn check_processed(size: usize) -> Result<(), Reply> {
    if size <= PROCESSED_BYTES_MAX {
        return Ok(());
    }
    Err(Reply::error(format!(
        "ERR the transaction processes more than {PROCESSED_BYTES_MAX} bytes of elements: split it"
    )))
}

/// The key arguments of a command.
enum KeyArguments<'a> {
    None,
    One(&'a [u8]),
    Two(&'a [u8], &'a [u8]),
    List(List<'a>),
    Pairs(Pairs<'a>),
}

fn key_arguments<'a>(command: &Command<'a>) -> KeyArguments<'a> {
    use Command as C;
    match *command {
        C::Get { key }
        | C::Set { key, .. }
        | C::SetNx { key, .. }
        | C::GetDel { key }
        | C::GetEx { key, .. }
        | C::Append { key, .. }
        | C::StrLen { key }
        | C::GetRange { key, .. }
        | C::SetRange { key, .. }
        | C::IncrBy { key, .. }
        | C::IncrByFloat { key, .. }
        | C::Expire { key, .. }
        | C::Ttl { key }
        | C::PTtl { key }
        | C::ExpireTime { key }
        | C::PExpireTime { key }
        | C::Persist { key }
        | C::Type { key }
        | C::Object { key, .. }
        | C::MemoryUsage { key } => KeyArguments::One(key),
        C::Rename { from, to } | C::RenameNx { from, to } | C::Copy { from, to, .. } => {
            KeyArguments::Two(from, to)
        }
        C::MGet { keys } | C::Del { keys } | C::Exists { keys } | C::Touch { keys } => {
            KeyArguments::List(keys)
        }
        C::Watch { keys } => KeyArguments::List(keys),
        C::MSet { pairs } | C::MSetNx { pairs } => KeyArguments::Pairs(pairs),
        _ => KeyArguments::None,
    }
}

#[cfg(test)]
mod tests;
