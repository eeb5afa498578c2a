//! The data commands: their rows and handlers, transactions and scripts.
//!
//! Start at `Invocation`. A new command is a row and a handler in one file of `handlers`.
//! `transaction` evaluates several commands and scripts together, `scatter` splits a command by
//! shard, `scan` defines the `SCAN` cursor, and `codec` is the form in which nodes send all these.
//!
//! **Invariant.** Evaluation has no side effects and does no I/O, so it can be repeated at any
//! time. The caller applies the writes, either immediately in memory or as one log entry that takes
//! effect only if the keys that were read are unchanged.

use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

pub use self::blocking::BlockingPop;
pub(crate) use self::blocking::Wanted;
pub use self::handlers::all_keys::AllKeys;
pub use self::handlers::restore;
pub(crate) use self::handlers::{leases, number, payload, string_pages, transfer};
pub use self::invocation::{Invocation, OwnedInvocation};
pub use self::transaction::Statement;
pub use crate::encoding::refusal::UnreadString;
pub use crate::evaluation::{Chunking, REPLY_SIZE_MAX, STRING_SIZE_MAX, Seen, View};

mod blocking;
pub(crate) mod codec;
mod handlers;
mod invocation;
pub(crate) mod properties;
pub mod publish;
pub mod registry;
pub mod scan;
pub(crate) mod scatter;
pub mod script;
pub(crate) mod transaction;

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

#[cfg(test)]
mod tests;
