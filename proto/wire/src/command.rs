//! The parsed form of a command: typed, validated, and borrowing from its arguments.
//!
//! Equivalent commands share a variant. For example, `INCR`, `DECR` and `DECRBY` all parse to
//! `IncrBy`. Times are converted to milliseconds.
//!
//! **Invariant.** A `Command` returned by the parser has a valid combination of options.

use core::ops::Bound;

use crate::arguments::{List, Pairs};

mod administration;
mod error;
#[doc(hidden)]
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
pub use parse::{parse, parse_as, recognise};

/// A parsed client command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Command<'a> {
    // Strings.
    /// `GET`.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// `SET`, `SETEX`, `PSETEX`, `GETSET`. With `options.get`, the reply is the old value or null.
    /// Otherwise it is `OK`, or null if the condition failed.
    Set {
        /// The key.
        key: &'a [u8],
        /// The new value.
        value: &'a [u8],
        /// The condition, the expiry, and whether to return the old value.
        options: SetOptions,
    },
    /// `SETNX`. Like `SET` with `NX`, but the reply is 1 or 0.
    SetNx {
        /// The key.
        key: &'a [u8],
        /// The new value.
        value: &'a [u8],
    },
    /// `GETDEL`.
    GetDel {
        /// The key.
        key: &'a [u8],
    },
    /// `GETEX`.
    GetEx {
        /// The key.
        key: &'a [u8],
        /// The change to the key's expiry.
        expiry: Expiry,
    },
    /// `APPEND`. The reply is the new length.
    Append {
        /// The key.
        key: &'a [u8],
        /// The bytes to append.
        value: &'a [u8],
    },
    /// `STRLEN`.
    StrLen {
        /// The key.
        key: &'a [u8],
    },
    /// `GETRANGE`, `SUBSTR`. Both offsets are inclusive. Negative offsets count from the end.
    GetRange {
        /// The key.
        key: &'a [u8],
        /// Offset of the first byte.
        start: i64,
        /// Offset of the last byte.
        end: i64,
    },
    /// `SETRANGE`. The reply is the new length.
    SetRange {
        /// The key.
        key: &'a [u8],
        /// Offset at which to write `value`. A shorter existing value is padded with zeros.
        offset: u64,
        /// The bytes to write.
        value: &'a [u8],
    },
    /// `INCR`, `INCRBY`, `DECR`, `DECRBY`. The reply is the new value.
    IncrBy {
        /// The key.
        key: &'a [u8],
        /// The increment.
        delta: i64,
    },
    /// `INCRBYFLOAT`. The reply is the new value, as a bulk string in both RESP2 and RESP3.
    IncrByFloat {
        /// The key.
        key: &'a [u8],
        /// The increment as the client sent it, checked to be a finite number.
        delta: &'a [u8],
    },
    /// `MGET`.
    MGet {
        /// One or more keys.
        keys: List<'a>,
    },
    /// `MSET`.
    MSet {
        /// One or more key-value pairs.
        pairs: Pairs<'a>,
    },
    /// `MSETNX`. Sets all keys or none. The reply is 1 or 0.
    MSetNx {
        /// One or more key-value pairs.
        pairs: Pairs<'a>,
    },

    // Keys.
    /// `DEL`, `UNLINK`. The reply is the number of keys deleted.
    Del {
        /// One or more keys.
        keys: List<'a>,
    },
    /// `EXISTS`. A key that is listed twice is counted twice.
    Exists {
        /// One or more keys.
        keys: List<'a>,
    },
    /// `TOUCH`.
    Touch {
        /// One or more keys.
        keys: List<'a>,
    },
    /// `EXPIRE`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`. An expiry time in the past deletes the key.
    /// The reply is 1 or 0.
    Expire {
        /// The key.
        key: &'a [u8],
        /// The new expiry time.
        deadline: Deadline,
        /// The condition under which the expiry is set.
        condition: Option<ExpireCondition>,
    },
    /// `TTL`. The reply is in seconds, rounded. It is -1 if the key has no expiry and -2 if the key
    /// does not exist.
    Ttl {
        /// The key.
        key: &'a [u8],
    },
    /// `PTTL`. The reply is in milliseconds.
    PTtl {
        /// The key.
        key: &'a [u8],
    },
    /// `EXPIRETIME`. The reply is in Unix seconds.
    ExpireTime {
        /// The key.
        key: &'a [u8],
    },
    /// `PEXPIRETIME`. The reply is in Unix milliseconds.
    PExpireTime {
        /// The key.
        key: &'a [u8],
    },
    /// `PERSIST`.
    Persist {
        /// The key.
        key: &'a [u8],
    },
    /// `TYPE`. The reply is the name of the type, or `none`.
    Type {
        /// The key.
        key: &'a [u8],
    },
    /// `RENAME`. Fails with `ERR no such key` if `from` does not exist.
    Rename {
        /// The source key.
        from: &'a [u8],
        /// The destination key. It is overwritten if it exists.
        to: &'a [u8],
    },
    /// `RENAMENX`. The reply is 1 or 0.
    RenameNx {
        /// The source key.
        from: &'a [u8],
        /// The destination key. Nothing changes if it exists.
        to: &'a [u8],
    },
    /// `COPY` within a keyspace. The reply is 1 or 0.
    Copy {
        /// The source key.
        from: &'a [u8],
        /// The destination key.
        to: &'a [u8],
        /// `REPLACE`: overwrite `to` if it exists.
        replace: bool,
        /// `DB`: the destination keyspace. The gateway rejects any keyspace other than the
        /// connection's current one.
        keyspace: Option<i64>,
    },
    /// `SCAN`.
    Scan {
        /// 0 to start a scan, or the cursor from the previous reply to continue it.
        cursor: u64,
        /// `MATCH`: return only keys that match this glob pattern.
        pattern: Option<&'a [u8]>,
        /// `COUNT`: a hint for the amount of work per call. At least 1.
        count: u64,
        /// `TYPE`: return only keys of this type (case-insensitive).
        kind: Option<&'a [u8]>,
    },
    /// `KEYRANGE`: lists keys in byte order. Requires a keyspace with an ordered index.
    KeyRange(KeyRange<'a>),
    /// `KEYS`.
    Keys {
        /// A glob pattern.
        pattern: &'a [u8],
    },
    /// `RANDOMKEY`.
    RandomKey,
    /// `DBSIZE`.
    DbSize,
    /// `FLUSHDB`: deletes all keys of the current keyspace.
    FlushDb,
    /// `FLUSHALL`: deletes all keys of every keyspace.
    FlushAll,
    /// `OBJECT`.
    Object {
        /// The subcommand.
        question: ObjectQuery,
        /// The key.
        key: &'a [u8],
    },
    /// `MEMORY USAGE`. The reply is a size in bytes, or null if the key does not exist.
    MemoryUsage {
        /// The key.
        key: &'a [u8],
    },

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

/// The subcommand of `OBJECT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectQuery {
    /// `ENCODING`.
    Encoding,
    /// `FREQ`.
    Frequency,
    /// `IDLETIME`.
    IdleTime,
    /// `REFCOUNT`.
    ReferenceCount,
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
