//! A data command that is bound to its row. A node creates one where a command arrives, and then
//! asks it for everything else, so a new row needs no change in routing or replication.

use std::borrow::Cow;
use std::cell::Cell;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{CommandError, OwnedCommand, options};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::KeyPermissions;
use evenkeel_wire::table::{FLAG_DENYOOM, FLAG_WRITE};

use super::AllKeys;
use super::properties::{
    COMPARES, CONSUMES, HAS_PATTERNS, NAMES_DATABASE, NO_TOUCH, ONLY_READS, PLAIN_GET, PLAIN_SET,
    PROCESSES_STRINGS, Properties, RETURNS_STRINGS, TIMED_IN_BATCHES, TOUCHES, TRANSFERS,
};
use super::registry::{self, Action, DataCommand};
use super::scatter::Merge;
use crate::evaluation::{
    Done, EvalResult, Evaluation, REPLY_SIZE_MAX, View, past_limit, rejected, value_size,
};
use crate::long_work;
use crate::types::collection::Kind;
use crate::types::string::string_size_max;

/// A command whose arguments have passed the checks of its row.
#[derive(Debug, Clone, Copy)]
pub struct Invocation<'a> {
    pub row: &'static DataCommand,
    /// They start with the name.
    pub arguments: List<'a>,
    properties: Properties,
    /// See `only_slot`.
    slot: Option<u16>,
}

/// An `Invocation` that outlives its receive buffer.
#[derive(Debug, Clone)]
pub struct OwnedInvocation {
    row: &'static DataCommand,
    command: OwnedCommand,
    properties: Properties,
    slot: Option<u16>,
}

impl<'a> Invocation<'a> {
    /// Returns `None` if the arguments name no data command.
    pub fn parse(arguments: List<'a>) -> Option<Result<Invocation<'a>, CommandError>> {
        Some(Invocation::new(registry::find_for(arguments)?, arguments))
    }

    /// Fails if the number of arguments is wrong, a key is too long, or the row's check fails.
    #[inline]
    pub fn new(
        row: &'static DataCommand,
        arguments: List<'a>,
    ) -> Result<Invocation<'a>, CommandError> {
        let spec = row.spec();
        let count = arguments.count();
        if !spec.takes(count) || spec.keys.step == 2 && count.is_multiple_of(2) {
            return Err(CommandError::ArgumentCount { name: spec.name.into() });
        }

        let mut command = Invocation { row, arguments, properties: row.properties, slot: None };
        command.slot = match command.only_key() {
            Some(key) => Some(slots::slot(check_key(key)?)),
            None => check_keys(command.find_keys())?,
        };

        match (row.check, row.action) {
            (Some(check), _) => command.properties |= check(arguments.skip(1))?,
            (_, Action::OnAllKeys(read)) => read(arguments.skip(1)).map(drop)?,
            (None, Action::OnKeys(_)) => (),
        }
        Ok(command)
    }

    /// Copies the arguments.
    pub fn into_owned(self) -> OwnedInvocation {
        let command = OwnedCommand { arguments: self.arguments.to_bytes() };
        OwnedInvocation { row: self.row, command, properties: self.properties, slot: self.slot }
    }

    /// Returns the command with other arguments, which must be valid and have the same options.
    pub(crate) fn with_arguments(&self, command: OwnedCommand) -> OwnedInvocation {
        OwnedInvocation::of_parts(self.row, command, self.properties)
    }

    /// Returns whether the command has any of these properties.
    #[inline]
    pub(crate) fn has(&self, properties: Properties) -> bool {
        self.properties & properties != 0
    }

    /// Returns the key of a `GET`.
    #[inline]
    pub fn as_get(&self) -> Option<&'a [u8]> {
        self.has(PLAIN_GET).then(|| self.arguments.get(1))?
    }

    /// Returns the key and the value of a `SET` without options.
    #[inline]
    pub(crate) fn as_plain_set(&self) -> Option<(&'a [u8], &'a [u8])> {
        self.has(PLAIN_SET).then(|| self.arguments.get(1).zip(self.arguments.get(2)))?
    }

    /// Returns the request of a command that covers the whole keyspace instead of naming its keys.
    #[inline]
    pub fn over_all_keys(&self) -> Option<AllKeys<'a>> {
        let Action::OnAllKeys(read) = self.row.action else { return None };
        read(self.arguments.skip(1)).ok()
    }

    /// Returns the database that an option names.
    #[inline]
    pub fn database(&self) -> Option<i64> {
        self.has(NAMES_DATABASE).then(|| options::copy(self.arguments.skip(1)).ok()?.1)?
    }

    /// Returns whether this is `DUMP` or `RESTORE`.
    #[inline]
    pub fn is_transfer(&self) -> bool {
        self.has(TRANSFERS)
    }

    /// Returns the payload of a `RESTORE`.
    #[inline]
    pub fn payload(&self) -> Option<&'a [u8]> {
        self.is_transfer().then(|| self.arguments.get(3))?
    }

    /// Such a command must run in a script.
    #[inline]
    pub fn has_key_patterns(&self) -> bool {
        self.has(HAS_PATTERNS)
    }

    #[inline]
    pub fn is_on_collections(&self) -> bool {
        self.row.kind.is_some()
    }

    #[inline]
    pub fn is_timed_in_batches(&self) -> bool {
        self.has(TIMED_IN_BATCHES)
    }

    /// Returns the keys, including duplicates.
    #[inline(always)]
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut only = self.only_key();
        let mut all = if only.is_some() { None } else { Some(self.find_keys()) };
        std::iter::from_fn(move || only.take().or_else(|| all.as_mut()?.next()))
    }

    /// Returns the hash slot of the command's keys, if it is known that they all have one.
    #[inline]
    pub(crate) fn only_slot(&self) -> Option<u16> {
        self.slot
    }

    /// Returns the hash slot of one of the command's keys.
    #[inline]
    pub(crate) fn slot_of(&self, key: &[u8]) -> u16 {
        debug_assert!(self.slot.is_none_or(|slot| slot == slots::slot(key)));
        self.slot.unwrap_or_else(|| slots::slot(key))
    }

    /// Returns the key if there is exactly one.
    #[inline]
    pub(crate) fn single_key(&self) -> Option<&'a [u8]> {
        self.only_key().or_else(|| {
            let mut keys = self.find_keys();
            keys.next().filter(|_| keys.next().is_none())
        })
    }

    /// Returns the key of a command that always has exactly one.
    #[inline(always)]
    pub(crate) fn only_key(&self) -> Option<&'a [u8]> {
        let spec = self.row.spec();
        let has_one = spec.keys.first == 1 && spec.keys.last == 1 && !spec.has_movable_keys();
        if has_one { self.arguments.get(1) } else { None }
    }

    #[inline(never)]
    fn find_keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let spec = self.row.spec();
        let arguments = self.arguments;
        let mut keys = spec.keys_of(arguments);
        // If the keys cannot be found, another argument routes the command, which then fails.
        let first = keys.next().or_else(|| {
            let index = spec.key_count_index.map_or(1, |index| usize::from(index) + 1);
            arguments.get(index).filter(|_| spec.has_keys())
        });
        first.into_iter().chain(keys)
    }

    /// Returns each key with the permissions that the command needs on it.
    #[inline]
    pub fn key_permissions(&self) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> + use<'a> {
        let all = self.row.spec().permissions;
        let reveals = self.has(RETURNS_STRINGS | COMPARES);
        self.keys().enumerate().map(move |(index, key)| {
            let mut needed = all[index.min(all.len() - 1)];
            needed.read |= reveals;
            (key, needed)
        })
    }

    /// Returns whether the command may modify data. Such a command needs a client session.
    #[inline]
    pub fn is_write(&self) -> bool {
        self.row.spec().has(FLAG_WRITE) && !self.has(ONLY_READS)
    }

    /// Returns whether the eviction policy counts the command as a read of its keys.
    pub(crate) fn is_use(&self) -> bool {
        self.has(TOUCHES) || !self.is_write() && !self.has(NO_TOUCH)
    }

    /// Returns whether the reply contains strings or elements.
    pub(crate) fn returns_values(&self) -> bool {
        self.has(RETURNS_STRINGS) || self.row.returned_count.is_some()
    }

    /// Returns a bound on the number of elements in the reply, if it has those of a collection.
    pub(crate) fn returned_count(&self) -> Option<usize> {
        Some(self.row.returned_count?(self.arguments.skip(1)))
    }

    /// Returns whether the command may reply with elements that it removes. A stream keeps those that it
    /// delivers.
    pub(crate) fn is_pop(&self) -> bool {
        self.is_write() && self.row.returned_count.is_some() && self.row.kind != Some(Kind::Stream)
    }

    pub(crate) fn merge(&self) -> Option<Merge> {
        self.row.merge
    }

    /// Returns whether the command may have done more than delete keys, and remove or move elements.
    pub(crate) fn may_add(&self, done: &Done<'_>) -> bool {
        if self.has(CONSUMES) {
            // `XGROUP CREATE` may create its stream.
            return self.row.kind == Some(Kind::Stream)
                && done.reads.iter().any(|(_, version)| *version == 0);
        }
        let spec = self.row.spec();
        spec.has(FLAG_DENYOOM)
            || self.row.kind.is_none() && spec.permissions.iter().any(|needed| needed.write)
    }

    /// See `DataCommand::extent`.
    pub(crate) fn extent(&self) -> usize {
        if self.is_write() {
            (self.row.extent)(self.arguments.skip(1)).min(VALUE_SIZE_MAX)
        } else {
            0
        }
    }

    /// Returns the error reply if the command would store a longer string.
    #[inline]
    pub(crate) fn check_string_size(&self, max: usize) -> Option<Reply> {
        let mut size = 0;
        if self.row.kind.is_none() && self.is_write() {
            self.arguments.skip(2).for_each(|argument| size = size.max(argument.len()));
        }
        (max < size)
            .then(|| Reply::error(format!("ERR value is {size} bytes, at most {max} are allowed")))
    }

    /// Estimates the work on arguments and strings, in bytes. Collections count theirs as they go.
    fn known_work(&self, view: &dyn View) -> usize {
        let strings = || self.keys().map(|key| view.get(key).size()).sum();
        long_work::ITEM_SIZE * self.arguments.count()
            + if self.has(PROCESSES_STRINGS) { strings() } else { 0 }
    }

    /// Evaluates the command at a time in Unix milliseconds. Fails with the keys whose values are on disk.
    pub(crate) fn evaluate(
        &self,
        view: &dyn View,
        now_ms: u64,
    ) -> Result<Done<'a>, Vec<Cow<'a, [u8]>>> {
        let read_size = Cell::new(0);
        let mut evaluation = Evaluation::of_command(view, now_ms, self.slot, &read_size);
        evaluation.events.put = self.row.events;
        let refusal = self.check_string_size(string_size_max(view.chunking().strings));
        let result = match refusal {
            Some(Reply::Error(text)) => Err(past_limit(text)),
            _ if long_work::allows(self.known_work(view)) => self.run(&mut evaluation),
            _ => Err(rejected(long_work::STOPPED)),
        };
        evaluation.finish(result)
    }

    fn run(&self, evaluation: &mut Evaluation<'_, 'a>) -> EvalResult<'a> {
        let Action::OnKeys(handler) = self.row.action else { return Ok(not_on_keys().into()) };
        match handler(evaluation, self.arguments.skip(1))? {
            // Strings are checked before they are read.
            reply if self.has(RETURNS_STRINGS) || value_size(&reply) <= REPLY_SIZE_MAX => Ok(reply),
            _ => Err(past_limit(format!(
                "ERR the reply would be more than {REPLY_SIZE_MAX} bytes: use a scan or smaller ranges"
            ))),
        }
    }
}

impl OwnedInvocation {
    /// Like `Invocation::new`.
    pub(super) fn new(
        row: Option<&'static DataCommand>,
        arguments: Vec<Bytes>,
    ) -> Result<OwnedInvocation, RequestError> {
        let checked = Invocation::new(row.ok_or_else(not_on_keys)?, List::of(&arguments));
        let Invocation { row, properties, slot, .. } =
            checked.map_err(|error| RequestError::decode(error.to_string()))?;
        Ok(OwnedInvocation { row, command: OwnedCommand { arguments }, properties, slot })
    }

    pub fn parse(arguments: Vec<Bytes>) -> Result<OwnedInvocation, RequestError> {
        OwnedInvocation::new(registry::find_for(List::of(&arguments)), arguments)
    }

    fn of_parts(
        row: &'static DataCommand,
        command: OwnedCommand,
        properties: Properties,
    ) -> OwnedInvocation {
        let mut owned = OwnedInvocation { row, command, properties, slot: None };
        owned.slot = owned.borrowed().only_key().map(slots::slot);
        owned
    }

    /// Builds a command of the node's own. Panics if it is invalid.
    pub(crate) fn of(arguments: &[&[u8]]) -> OwnedInvocation {
        OwnedInvocation::parse(OwnedCommand::of(arguments).arguments).expect("the command is valid")
    }

    #[inline]
    pub fn borrowed(&self) -> Invocation<'_> {
        Invocation {
            row: self.row,
            arguments: List::of(self.arguments()),
            properties: self.properties,
            slot: self.slot,
        }
    }

    pub fn arguments(&self) -> &[Bytes] {
        &self.command.arguments
    }

    /// See `OwnedCommand::share`.
    pub(crate) fn share(&self, bytes: &[u8]) -> Bytes {
        self.command.share(bytes)
    }
}

#[inline]
fn check_key(key: &[u8]) -> Result<&[u8], CommandError> {
    if KEY_SIZE_MAX < key.len() { Err(CommandError::KeySize { size: key.len() }) } else { Ok(key) }
}

/// Returns the hash slot of the keys, if they all have one.
fn check_keys<'k>(mut keys: impl Iterator<Item = &'k [u8]>) -> Result<Option<u16>, CommandError> {
    let mut common = keys.next().map(check_key).transpose()?.map(slots::slot);
    for key in keys {
        check_key(key)?;
        common = common.filter(|slot| *slot == slots::slot(key));
    }
    Ok(common)
}

pub(crate) fn not_on_keys() -> RequestError {
    ErrorKind::Rejected.error("this command does not operate on individual keys")
}
