//! The command table: the name, arity, key positions and flags of the commands that `Command`
//! represents. Both are closed; other commands are described by a `Spec`. A node declares its data
//! commands itself, so their entries here only serve programs that use `Command`.
//!
//! `rows` has one entry per command. Lookup is case-insensitive and does not allocate. It uses a
//! hash table that is built at compile time.

use crate::arguments::List;

mod hints;
mod name_table;
mod names;
pub mod permissions;
mod replies;
mod rows;
mod spec;

pub use name_table::NameTable;
pub use names::Name;
pub(crate) use replies::printable;
pub use replies::{Specs, categories, command_reply, help};
pub use rows::COMMANDS;
pub use spec::Spec;

/// An entry in the command table.
#[derive(Debug, Clone, Copy)]
pub struct CommandInfo {
    /// The name in lower case. A subcommand's name includes its parent, as in `client|id`.
    pub name: &'static str,
    /// The command's identifier, for use in `match`.
    pub id: Name,
    /// Number of arguments, including the command and subcommand names. A negative value `-n` means
    /// at least `n`.
    pub arity: i8,
    /// A bit set of the `FLAG_*` constants.
    pub flags: u16,
    /// The positions of the key arguments.
    pub keys: KeyPositions,
    /// The group that the command belongs to.
    pub group: Group,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    /// A one-line description, returned by `COMMAND DOCS` and `HELP`.
    pub summary: &'static str,
    /// The subcommands, such as `CLIENT ID`.
    pub subcommands: &'static [CommandInfo],
}

/// The command may modify keys.
pub const FLAG_WRITE: u16 = 1 << 0;
/// The command reads keys and modifies none.
pub const FLAG_READONLY: u16 = 1 << 1;
/// The command may use more memory and is rejected when memory is full.
pub const FLAG_DENYOOM: u16 = 1 << 2;
/// The command is administrative.
pub const FLAG_ADMIN: u16 = 1 << 3;
/// The command runs in constant or logarithmic time.
pub const FLAG_FAST: u16 = 1 << 4;
/// The command is allowed before `AUTH`.
pub const FLAG_NO_AUTH: u16 = 1 << 5;
/// The command is allowed while the node is loading or has no quorum.
pub const FLAG_LOADING: u16 = 1 << 6;
/// The command is not allowed inside `MULTI`.
pub const FLAG_NO_MULTI: u16 = 1 << 7;
/// The command may block its client.
pub const FLAG_BLOCKING: u16 = 1 << 8;
/// The command is in the ACL category `@dangerous`.
pub const FLAG_DANGEROUS: u16 = 1 << 9;

/// The positions of a command's key arguments. All fields are 0 if the command has no keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPositions {
    /// Index of the first key, or 0 if there are no keys.
    pub first: u8,
    /// Index of the last key. A negative index counts from the end.
    pub last: i8,
    /// Distance between consecutive keys.
    pub step: u8,
}

/// Command groups, as reported by `COMMAND DOCS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// Commands on string values.
    String,
    /// Commands on keys of any type.
    Generic,
    /// Transaction commands such as `MULTI`.
    Transactions,
    /// Connection management.
    Connection,
    /// Server management.
    Server,
    /// Cluster management.
    Cluster,
}

impl CommandInfo {
    /// Returns true if all of `flags` are set.
    pub const fn has(&self, flags: u16) -> bool {
        self.flags & flags == flags
    }

    /// Returns true if the arity allows `count` arguments, including the names.
    pub const fn takes(&self, count: usize) -> bool {
        allows(self.arity, count)
    }

    /// Returns the keys among the arguments in `command`, whose name is at index 0.
    pub fn keys_of<'a>(&self, command: List<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        Spec::from(self).keys_of(command)
    }

    /// Looks up a subcommand by name, ignoring case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static CommandInfo> {
        let prefix = self.name.len() + 1;
        self.subcommands
            .iter()
            .find(|info| info.name.as_bytes()[prefix..].eq_ignore_ascii_case(name))
    }
}

const fn allows(arity: i8, count: usize) -> bool {
    let needed = arity.unsigned_abs() as usize;
    if arity < 0 { needed <= count } else { needed == count }
}

/// Looks up a command by name, ignoring case. Takes about 12 ns.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static CommandInfo> {
    let packed = pack(name)?;
    let mut bucket = hash(packed);
    loop {
        let (candidate, index) = BUCKETS[bucket];
        if candidate == packed {
            return Some(&COMMANDS[usize::from(index)]);
        }
        if candidate == 0 {
            return None;
        }
        bucket = (bucket + 1) % BUCKET_COUNT;
    }
}

/// Returns the table entry for `command`, or for its subcommand if it has one.
pub fn find(command: List<'_>) -> Option<&'static CommandInfo> {
    let info = lookup(command.get(0)?)?;
    match command.get(1) {
        Some(name) if !info.subcommands.is_empty() => info.subcommand(name),
        _ => Some(info),
    }
}

/// Size of the hash table. It is less than half full, which keeps probe sequences short.
const BUCKET_COUNT: usize = 256;

/// Maximum length of a name. A packed name has sixteen bytes, one of which holds the length.
const NAME_SIZE_MAX: usize = 15;

/// Open-addressing hash table of `(packed name, index into COMMANDS)`. A packed name of 0 marks an
/// empty bucket.
static BUCKETS: [(u128, u8); BUCKET_COUNT] = buckets();

const fn buckets() -> [(u128, u8); BUCKET_COUNT] {
    assert!(2 * COMMANDS.len() < BUCKET_COUNT && COMMANDS.len() <= u8::MAX as usize);
    let mut buckets = [(0, 0); BUCKET_COUNT];
    let mut index = 0;
    while index < COMMANDS.len() {
        let name = COMMANDS[index].name.as_bytes();
        let mut letter = 0;
        while letter < name.len() {
            assert!(
                name[letter].is_ascii_lowercase(),
                "case folding by mask requires names of lower-case letters"
            );
            letter += 1;
        }
        let packed = match pack(name) {
            Some(packed) => packed,
            None => panic!("a command name has at most fifteen letters"),
        };
        let mut bucket = hash(packed);
        while buckets[bucket].0 != 0 {
            assert!(buckets[bucket].0 != packed, "duplicate command name");
            bucket = (bucket + 1) % BUCKET_COUNT;
        }
        buckets[bucket] = (packed, index as u8);
        index += 1;
    }
    buckets
}

/// Packs a name into a non-zero, case-folded integer. Only the two cases of a letter fold to that
/// letter, so input with any other byte cannot match a command name.
#[inline]
const fn pack(name: &[u8]) -> Option<u128> {
    if name.is_empty() || NAME_SIZE_MAX < name.len() {
        return None;
    }
    let mut packed = name.len() as u128;
    let mut index = 0;
    while index < name.len() {
        packed = packed << 8 | (name[index] & !0x20) as u128;
        index += 1;
    }
    Some(packed)
}

#[inline]
const fn hash(packed: u128) -> usize {
    let folded = packed as u64 ^ (packed >> 64) as u64;
    (folded.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as usize
}

const _: () = assert!(BUCKET_COUNT == 1 << (64 - 56));

#[cfg(test)]
mod tests;
