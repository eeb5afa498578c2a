//! What a data command does, beyond the flags that `COMMAND` reports. A command has the properties
//! of its row, and those that its options add.

pub(crate) type Properties = u32;

/// The reply has the strings of the keys, or parts of them.
pub(crate) const RETURNS_STRINGS: Properties = 1 << 0;
/// A read that the eviction policy does not count, as in Redis.
pub(crate) const NO_TOUCH: Properties = 1 << 1;
/// A write that the eviction policy counts as a read.
pub(crate) const TOUCHES: Properties = 1 << 2;
/// The row is that of a write, but with these options the command only reads.
pub(crate) const ONLY_READS: Properties = 1 << 3;
/// The command sets its keys, whatever they hold.
pub(crate) const OVERWRITES: Properties = 1 << 4;
/// The command deletes its keys, whatever they hold.
pub(crate) const DELETES: Properties = 1 << 5;
/// The command changes only a TTL.
pub(crate) const CHANGES_TTL: Properties = 1 << 6;
/// The command has a meaning without consensus, unless it is `CONDITIONAL`.
pub(crate) const MULTI_MASTER: Properties = 1 << 7;
/// An option makes the write or its reply depend on the key's state.
pub(crate) const CONDITIONAL: Properties = 1 << 8;
/// The command's cost grows with its strings, although its reply is small.
pub(crate) const PROCESSES_STRINGS: Properties = 1 << 9;
/// The command is too cheap to be timed on its own.
pub(crate) const TIMED_IN_BATCHES: Properties = 1 << 10;
/// `GET`, which has a fast path.
pub(crate) const PLAIN_GET: Properties = 1 << 11;
/// `SET` without options, which has a fast path.
pub(crate) const PLAIN_SET: Properties = 1 << 12;
/// `COPY` with the option `DB`.
pub(crate) const NAMES_DATABASE: Properties = 1 << 13;
/// The command copies or moves its first key to its second.
pub(crate) const COPIES: Properties = 1 << 14;

/// A consumer takes or acknowledges jobs with it, so a full keyspace admits it.
pub(crate) const CONSUMES: Properties = 1 << 15;

/// The new value is an argument or a number, or there is none.
pub(crate) const WRITES_ARGUMENTS: Properties = 1 << 16;

/// `SORT` with `BY` or `GET`, which read keys that the command does not name.
pub(crate) const HAS_PATTERNS: Properties = 1 << 17;

/// A command on leases, which only a keyspace in memory executes.
pub(crate) const LEASE: Properties = 1 << 18;
/// `GETLEASE` without `REFRESH` and `TICKET`, for which any value is a hit.
pub(crate) const PLAIN_LEASE: Properties = 1 << 19;
/// `GETLEASE` with `BLOCK`.
pub(crate) const AWAITS_FILL: Properties = 1 << 20;

/// `SET` with `IFEQ`, whose reply tells something about the value.
pub(crate) const COMPARES: Properties = 1 << 21;

/// `DUMP` or `RESTORE`, whose value may take several requests.
pub(crate) const TRANSFERS: Properties = 1 << 22;

/// `BITOP`, whose sources and result may take several requests.
pub(crate) const COMBINES: Properties = 1 << 23;

/// Returns at most one page of its strings, however large they are.
pub(crate) const RETURNS_PAGE: Properties = 1 << 24;

pub(super) fn only_if(condition: bool, properties: Properties) -> Properties {
    if condition { properties } else { 0 }
}
