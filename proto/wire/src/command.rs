//! The parsed form of a command: typed, validated, and borrowing from its arguments.
//!
//! Times are converted to milliseconds.
//!
//! **Invariant.** A `Command` returned by the parser has a valid combination of options.

use core::ops::Bound;

use crate::arguments::List;

mod administration;
mod error;
pub mod options;
mod owned;
mod parse;

pub use administration::{
    AclCommand, ClientAttribute, ClientCommand, ClusterCommand, CommandQuery, ConfigCommand,
    EvenkeelCommand, KillFilter, LatencyCommand, ListFilter, ReplyMode, SlowLogCommand,
    SnapshotCommand,
};
pub use error::CommandError;
pub use owned::OwnedCommand;
pub use parse::parse;

/// A parsed client command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Command<'a> {
    /// A command on data. A node parses its arguments with the functions in `options`.
    Data,

    // Transactions.
    /// `MULTI`.
    Multi,
    /// `EXEC`.
    Exec,
    /// `DISCARD`.
    Discard,
    /// `WATCH`.
    Watch {
        /// One or more keys.
        keys: List<'a>,
    },
    /// `UNWATCH`.
    Unwatch,

    // Connection commands.
    /// `PING`. The reply is `+PONG`, or `message` as a bulk string.
    Ping {
        /// The message to echo.
        message: Option<&'a [u8]>,
    },
    /// `ECHO`.
    Echo {
        /// The message to echo.
        message: &'a [u8],
    },
    /// `HELLO`.
    Hello(Hello<'a>),
    /// `AUTH`.
    Auth {
        /// The user name, or `default` if the client sent only a password.
        user: &'a [u8],
        /// The password in plain text.
        password: &'a [u8],
    },
    /// `SELECT`.
    Select {
        /// The keyspace number. The parser does not check its range.
        index: i64,
    },
    /// `QUIT`. The server replies `+OK` and closes the connection.
    Quit,
    /// `RESET`. Switches back to RESP2, discards any transaction and clears the client name. The
    /// reply is `+RESET`.
    Reset,
    /// `CLIENT`.
    Client(ClientCommand<'a>),
    /// `READONLY`.
    ReadOnly,
    /// `READWRITE`.
    ReadWrite,
    /// `ASKING`.
    Asking,

    // Server commands.
    /// `COMMAND`. `table::command_reply` builds the reply.
    Command(CommandQuery<'a>),
    /// `CONFIG`.
    Config(ConfigCommand<'a>),
    /// `INFO`.
    Info {
        /// Section names (case-insensitive). An empty list selects the default sections.
        sections: List<'a>,
    },
    /// `CLUSTER`.
    Cluster(ClusterCommand<'a>),
    /// `EVENKEEL`.
    Evenkeel(EvenkeelCommand<'a>),
    /// `TIME`.
    Time,
    /// `ROLE`.
    Role,
    /// `LASTSAVE`.
    LastSave,
    /// `WAIT`.
    Wait {
        /// Number of replicas that must have this connection's writes.
        replica_count: i64,
        /// Timeout in milliseconds, or 0 for no timeout.
        timeout_ms: u64,
    },
    /// `SLOWLOG`.
    SlowLog(SlowLogCommand),
    /// `LATENCY`.
    Latency(LatencyCommand<'a>),
    /// `ACL`.
    Acl(AclCommand<'a>),
    /// `MODULE LIST`. The reply is always empty.
    ModuleList,
    /// `DEBUG SLEEP`. Delays the reply on this connection only.
    DebugSleep {
        /// The delay in milliseconds.
        ms: u64,
    },
    /// The `HELP` subcommand of any command. `table::help` builds the reply.
    Help {
        /// Name of the parent command, in lower case.
        command: &'static str,
    },
}

/// Options of `SET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SetOptions {
    /// The condition under which the key is set.
    pub condition: Option<SetCondition>,
    /// `GET`: return the old value.
    pub get: bool,
    /// The change to the key's expiry. Defaults to `Clear`.
    pub expiry: Expiry,
}

/// The condition of a `SET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetCondition {
    /// `NX`: only if the key does not exist.
    Absent,
    /// `XX`: only if the key exists.
    Present,
}

/// How a command changes a key's expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Expiry {
    /// Remove any expiry.
    #[default]
    Clear,
    /// Leave the expiry unchanged (`KEEPTTL`, or `GETEX` without options).
    Keep,
    /// Set the expiry to this time. For `SET`, the value is always positive.
    At(Deadline),
}

/// An expiry time, relative or absolute as the client specified it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deadline {
    /// `EX`, `PX`: milliseconds from now. The parser ensures that adding the current time cannot
    /// overflow.
    InMs(i64),
    /// `EXAT`, `PXAT`: Unix milliseconds.
    AtMs(i64),
}

impl Deadline {
    /// Returns the absolute time in Unix milliseconds. The result is at least 1, because a stored
    /// expiry of 0 means no expiry.
    pub fn at_ms(self, now_ms: u64) -> u64 {
        let at_ms = match self {
            Deadline::InMs(ms) => now_ms.saturating_add_signed(ms),
            Deadline::AtMs(ms) => u64::try_from(ms).unwrap_or(0),
        };
        at_ms.max(1)
    }
}

/// The condition of an `EXPIRE`. A key without an expiry is treated as having an infinite TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpireCondition {
    /// `NX`: only if the key has no expiry.
    Absent,
    /// `XX`: only if the key has an expiry.
    Present,
    /// `GT`: only if the new expiry is later than the current one.
    Later,
    /// `LT`: only if the new expiry is earlier than the current one.
    Earlier,
    /// `XX LT`: only if the key has an expiry and the new one is earlier.
    PresentEarlier,
}

/// Arguments of `KEYRANGE`. The reply is empty if and only if the range contains no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// The lower bound.
    pub min: Bound<&'a [u8]>,
    /// The upper bound.
    pub max: Bound<&'a [u8]>,
    /// `REV`: return keys in descending order.
    pub reverse: bool,
    /// `COUNT`: maximum number of keys to return, from 1 to `limits::KEY_RANGE_COUNT_MAX`.
    pub count: usize,
    /// `WITHVALUES`: return each key followed by its value.
    pub with_values: bool,
}

/// Arguments of `HELLO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Hello<'a> {
    /// The requested protocol, or `None` to keep the current one. Versions other than 2 and 3 fail
    /// with `CommandError::ProtocolVersion`.
    pub protocol: Option<crate::reply::Protocol>,
    /// `AUTH`: user and password.
    pub auth: Option<(&'a [u8], &'a [u8])>,
    /// `SETNAME`.
    pub name: Option<&'a [u8]>,
}

#[cfg(test)]
mod tests;
