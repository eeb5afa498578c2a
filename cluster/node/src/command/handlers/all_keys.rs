//! Commands that cover a whole keyspace instead of naming their keys.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::options::{self, Scan, argument};
use evenkeel_wire::command::{CommandError, KeyRange};
use evenkeel_wire::table::FLAG_DANGEROUS as DANGEROUS;

use super::{Docs, FAST, READS, REMOVES, spec};
use crate::command::properties::{MULTI_MASTER, NO_TOUCH};
use crate::command::registry::{Action, DataCommand};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("server", "dbsize", 1, READS | FAST, ("1.0.0", "Counts the keys of the keyspace."), |_| Ok(AllKeys::DbSize)),
    row("server", "flushall", -1, REMOVES | DANGEROUS, ("1.0.0", "Deletes all keys of all keyspaces."), |arguments| options::flush(arguments).map(|()| AllKeys::FlushAll)),
    row("server", "flushdb", -1, REMOVES | DANGEROUS, ("1.0.0", "Deletes all keys of the keyspace."), |arguments| options::flush(arguments).map(|()| AllKeys::FlushDb)),
    row("generic", "keyrange", -3, READS, ("7.2.0", "Returns a range of keys in byte order. Requires an ordered keyspace."), |arguments| options::key_range(arguments).map(AllKeys::KeyRange)),
    row("generic", "keys", 2, READS | DANGEROUS, ("1.0.0", "Returns every key that matches a pattern. Expensive."), |arguments| Ok(AllKeys::Keys { pattern: options::pattern(argument(arguments, 0)?)? })),
    row("generic", "randomkey", 1, READS, ("1.0.0", "Returns a random key."), |_| Ok(AllKeys::RandomKey)),
    row("generic", "scan", -2, READS, ("2.8.0", "Iterates over the keyspace with a cursor."), |arguments| options::scan(arguments).map(AllKeys::Scan)),
];

/// What such a command asks of its keyspace.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum AllKeys<'a> {
    DbSize,
    FlushAll,
    FlushDb,
    KeyRange(KeyRange<'a>),
    Keys { pattern: &'a [u8] },
    RandomKey,
    Scan(Scan<'a>),
}

const fn row(
    group: &'static str,
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    read: fn(List<'_>) -> Result<AllKeys<'_>, CommandError>,
) -> DataCommand {
    let spec = spec(group, name, arity, flags, docs).with_keys(0, 0);
    DataCommand::new(spec, Action::OnAllKeys(read)).with(MULTI_MASTER | NO_TOUCH)
}
