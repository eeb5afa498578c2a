//! Released items that the node no longer uses. Those that take a `Command` turn it back into
//! arguments and ask its row.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_core::placement::catalog::VERSION_FIRST;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::{Arguments, List};
use evenkeel_wire::command::{Command, CommandError, Deadline, Expiry, OwnedCommand};
use evenkeel_wire::error::RequestError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{KeyPermissions, READ};

use super::invocation::not_on_keys;
use super::registry::{self, DataCommand};
use super::scatter::Split;
use super::script::{Rights, Script, Source};
use super::{BlockingPop, Invocation, OwnedInvocation, Statement};
use crate::evaluation::{Done, Update, View};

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

/// A command of the registry with its arguments, whose number and key sizes are valid.
#[derive(Debug, Clone, Copy)]
pub struct Registered<'a>(pub(crate) Invocation<'a>);

/// Returns the rows of the commands that `Command` does not represent.
pub fn all() -> impl Iterator<Item = &'static DataCommand> {
    registry::rows().filter(|row| VERSION_FIRST < row.version_min)
}

/// Returns the one of those rows with this name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static DataCommand> {
    registry::named(name).filter(|row| VERSION_FIRST < row.version_min)
}

impl DataCommand {
    /// Combines the row with a request for this command.
    ///
    /// # Errors
    /// The number of arguments is wrong, or a key is too long.
    pub fn bind<'a>(
        &'static self,
        arguments: &'a Arguments<'_>,
    ) -> Result<Registered<'a>, CommandError> {
        Invocation::new(self, arguments.list(0)).map(Registered)
    }
}

impl<'a> Registered<'a> {
    /// Returns the command's row.
    pub fn row(self) -> &'static DataCommand {
        self.0.row
    }

    /// Returns each key with the permissions that the command needs on it.
    pub fn keys(self) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> {
        self.0.key_permissions()
    }
}

impl BlockingPop {
    /// Returns `None` for a command that does not block, or that fails whatever its keys hold.
    pub fn of(command: Registered<'_>) -> Option<BlockingPop> {
        BlockingPop::new(&command.0)
    }
}

/// Builds the command that runs a script in `Node::run_scripts`.
pub fn command(source: &Source, keys: &[Bytes], values: &[Bytes], rights: Rights) -> OwnedCommand {
    OwnedCommand { arguments: Statement::from(Script::new(source, keys, values, rights)).encode() }
}

/// Evaluates one command against `view`. `now_ms` is the time in Unix milliseconds. A key whose
/// expiry time is at or before it counts as absent. A command without keys gets an error reply.
pub fn evaluate<'a>(command: &Command<'a>, view: &dyn View, now_ms: u64) -> Outcome<'a> {
    let (bound, borrow) = match bind(command) {
        Ok(bound) => (bound, borrower(command)),
        Err(error) => return Outcome::Done { reply: error.into(), writes: vec![], reads: vec![] },
    };
    // Only chunks have keys that are not part of the command, and a view of strings has none.
    let to_write = |Update { key, value, expires_at_ms, .. }| {
        let key = borrow(&key)?;
        let value =
            value.map(|value| borrow(&value).map_or_else(|| value.into_owned().into(), Cow::from));
        Some(value.map_or(Write::Delete { key }, |value| Write::Put { key, value, expires_at_ms }))
    };
    match bound.borrowed().evaluate(view, now_ms) {
        Ok(Done { reply, writes, reads, .. }) => Outcome::Done {
            reply,
            writes: writes.into_iter().filter_map(to_write).collect(),
            reads: reads
                .iter()
                .filter_map(|(key, version)| Some((borrow(key)?, *version)))
                .collect(),
        },
        Err(keys) => {
            Outcome::NeedValues { keys: keys.iter().filter_map(|key| borrow(key)).collect() }
        }
    }
}

/// Returns an error reply if the command has a value that exceeds the engine's size limit.
pub fn check_limits(command: &Command<'_>) -> Option<Reply> {
    bind(command).ok()?.borrowed().check_string_size(VALUE_SIZE_MAX)
}

/// Returns the keys of a command, including duplicates. Commands on a whole keyspace, the
/// connection or the server have none.
pub fn keys<'a>(command: &Command<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    key_permissions(command).map(|(key, _)| key)
}

/// Returns each key of a command with the permissions that the command needs on it.
pub fn key_permissions<'a>(
    command: &Command<'a>,
) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> + use<'a> {
    let (bound, borrow) = (bind(command), borrower(command));
    let found = bound.iter().flat_map(|bound| bound.borrowed().key_permissions());
    let keys = match command {
        Command::Watch { keys } => Vec::from_iter(keys.iter().map(|key| (key, READ))),
        _ => found.filter_map(|(key, needed)| Some((borrow(key)?, needed))).collect(),
    };
    keys.into_iter()
}

/// Returns how a command accesses its keys.
pub fn access(command: &Command<'_>) -> Access {
    match bind(command).as_ref().map(OwnedInvocation::borrowed) {
        Ok(bound) if bound.is_write() => Access::Write,
        Ok(bound) if bound.over_all_keys().is_none() => Access::Read,
        _ => Access::Elsewhere,
    }
}

/// Returns whether the eviction policy should count the command as an access to its keys. As in
/// Redis, a command that only inspects a key, such as `EXISTS` or `TTL`, does not count.
pub fn is_use(command: &Command<'_>) -> bool {
    bind(command).is_ok_and(|bound| bound.borrowed().is_use())
}

/// Splits a command by shard. `shard_of` must return the same shard for a key throughout the call.
pub fn split<'a>(command: &Command<'a>, shard_of: impl Fn(&[u8]) -> u32) -> Split {
    bind(command).map_or(Split::NoKeys, |bound| bound.borrowed().split(shard_of))
}

pub(crate) fn bind(command: &Command<'_>) -> Result<OwnedInvocation, RequestError> {
    let (template, inputs) = spell(command).ok_or_else(not_on_keys)?;
    let mut inputs = inputs.into_iter();
    let fill = |word| if word == "?" { inputs.next() } else { Some(str::as_bytes(word)) };
    let mut arguments = Vec::from_iter(template.split_whitespace().filter_map(fill));
    arguments.extend(inputs);
    OwnedInvocation::unchecked(OwnedCommand::of(&arguments)).ok_or_else(not_on_keys)
}

/// Returns a function that finds a copy of a key or a value in the command.
fn borrower<'a>(command: &Command<'a>) -> impl Fn(&[u8]) -> Option<&'a [u8]> + use<'a> {
    let inputs = BTreeSet::from_iter(spell(command).unwrap_or_default().1);
    move |bytes| inputs.get(bytes).copied()
}

/// Returns the words of a command, and its keys and values. Those replace each `?`, and then follow.
fn spell<'a>(command: &Command<'a>) -> Option<(String, Vec<&'a [u8]>)> {
    use Command as C;
    let option = |expiry, [clear, keep]: [&str; 2]| match expiry {
        Expiry::Clear => clear.to_owned(),
        Expiry::Keep => keep.to_owned(),
        Expiry::At(Deadline::InMs(..=0) | Deadline::AtMs(..=0)) => "PXAT 1".to_owned(),
        Expiry::At(Deadline::InMs(ms)) => format!("PX {ms}"),
        Expiry::At(Deadline::AtMs(ms)) => format!("PXAT {ms}"),
    };
    let listed = |name: &str, keys: List<'a>| (name.into(), keys.iter().collect());
    Some(match *command {
        C::Get { key } => ("GET".into(), vec![key]),
        C::Set { key, value, options } => {
            let condition = options.condition.map_or("", |it| ["NX", "XX"][it as usize]);
            let (get, expiry) = (["", "GET"][usize::from(options.get)], options.expiry);
            (
                format!("SET ? ? {condition} {get} {}", option(expiry, ["", "KEEPTTL"])),
                vec![key, value],
            )
        }
        C::SetNx { key, value } => ("SETNX".into(), vec![key, value]),
        C::GetDel { key } => ("GETDEL".into(), vec![key]),
        C::GetEx { key, expiry } => {
            (format!("GETEX ? {}", option(expiry, ["PERSIST", ""])), vec![key])
        }
        C::Append { key, value } => ("APPEND".into(), vec![key, value]),
        C::StrLen { key } => ("STRLEN".into(), vec![key]),
        C::GetRange { key, start, end } => (format!("GETRANGE ? {start} {end}"), vec![key]),
        C::SetRange { key, offset, value } => (format!("SETRANGE ? {offset}"), vec![key, value]),
        C::IncrBy { key, delta } => (format!("INCRBY ? {delta}"), vec![key]),
        C::IncrByFloat { key, delta } => ("INCRBYFLOAT".into(), vec![key, delta]),
        C::MGet { keys } => listed("MGET", keys),
        C::MSet { pairs } => ("MSET".into(), pairs.iter().flat_map(<[_; 2]>::from).collect()),
        C::MSetNx { pairs } => ("MSETNX".into(), pairs.iter().flat_map(<[_; 2]>::from).collect()),
        C::Del { keys } => listed("DEL", keys),
        C::Exists { keys } => listed("EXISTS", keys),
        C::Touch { keys } => listed("TOUCH", keys),
        C::Expire { key, deadline, condition } => {
            let condition =
                condition.map_or("", |it| ["NX", "XX", "GT", "LT", "XX LT"][it as usize]);
            match deadline {
                Deadline::InMs(ms) => (format!("PEXPIRE ? {ms} {condition}"), vec![key]),
                Deadline::AtMs(ms) => (format!("PEXPIREAT ? {ms} {condition}"), vec![key]),
            }
        }
        C::Ttl { key } => ("TTL".into(), vec![key]),
        C::PTtl { key } => ("PTTL".into(), vec![key]),
        C::ExpireTime { key } => ("EXPIRETIME".into(), vec![key]),
        C::PExpireTime { key } => ("PEXPIRETIME".into(), vec![key]),
        C::Persist { key } => ("PERSIST".into(), vec![key]),
        C::Type { key } => ("TYPE".into(), vec![key]),
        C::Rename { from, to } => ("RENAME".into(), vec![from, to]),
        C::RenameNx { from, to } => ("RENAMENX".into(), vec![from, to]),
        C::Copy { from, to, replace: true, .. } => ("COPY ? ? REPLACE".into(), vec![from, to]),
        C::Copy { from, to, .. } => ("COPY".into(), vec![from, to]),
        C::Object { question, key } => {
            let name = ["ENCODING", "FREQ", "IDLETIME", "REFCOUNT"][question as usize];
            (format!("OBJECT {name}"), vec![key])
        }
        C::MemoryUsage { key } => ("MEMORY USAGE".into(), vec![key]),
        // For `Node::reply_size`, whose estimate does not depend on their arguments.
        C::Keys { .. } => ("KEYS *".into(), vec![]),
        C::KeyRange(_) => ("KEYRANGE - +".into(), vec![]),
        _ => return None,
    })
}
