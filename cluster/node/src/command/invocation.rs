//! A parsed command, from either the command table or the registry. The rest of the node asks this
//! type about a command, so a new row needs no change there.

use std::borrow::Cow;
use std::collections::BTreeSet;

use evenkeel_core::placement::slots;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self as wire, Command, CommandError};
use evenkeel_wire::table::{FLAG_DENYOOM, FLAG_WRITE};

use super::permissions::{self, KeyPermissions};
use super::registry::{self, Registered};
use super::scatter::{self, Split};
use super::script::Script;
use super::{Access, check_value_sizes, reply_size};
use crate::evaluation::{Done, Evaluation, View, rejected};
use crate::types::string::string_size_max;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Invocation<'a> {
    Table(Command<'a>),
    Registered(Registered<'a>),
    /// Occurs only in a transaction, which `script::evaluate` evaluates as a whole.
    Script(Script<'a>),
}

impl<'a> Invocation<'a> {
    #[inline]
    pub(crate) fn parse(arguments: &'a Arguments<'_>) -> Result<Invocation<'a>, CommandError> {
        let name = arguments.get(0).unwrap_or_default();
        match evenkeel_wire::table::lookup(name) {
            Some(info) if info.subcommands.is_empty() => {
                wire::parse_as(info, arguments).map(Invocation::Table)
            }
            _ => match registry::find_for(arguments) {
                Some(row) => row.bind(arguments).map(Invocation::Registered),
                None => match Script::parse(arguments) {
                    Some(script) => Ok(Invocation::Script(script)),
                    None => wire::parse(arguments).map(Invocation::Table),
                },
            },
        }
    }

    pub(crate) fn as_table(&self) -> Option<&Command<'a>> {
        match self {
            Invocation::Table(command) => Some(command),
            Invocation::Registered(_) | Invocation::Script(_) => None,
        }
    }

    /// Returns the command if it covers the whole keyspace instead of naming its keys.
    pub(crate) fn over_all_keys(&self) -> Option<&Command<'a>> {
        use Command as C;
        self.as_table().filter(|command| {
            matches!(
                command,
                C::Scan { .. }
                    | C::KeyRange(_)
                    | C::Keys { .. }
                    | C::RandomKey
                    | C::DbSize
                    | C::FlushDb
                    | C::FlushAll
            )
        })
    }

    /// Returns the keys, including duplicates.
    #[inline]
    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (mut table, mut registered, mut script) = match self {
            Invocation::Table(command) => (Some(super::keys(command)), None, None),
            Invocation::Registered(command) => (None, Some(command.keys()), None),
            Invocation::Script(script) => (None, None, Some(script.routing_keys())),
        };
        std::iter::from_fn(move || match (&mut table, &mut script) {
            (Some(keys), _) => keys.next(),
            (_, Some(keys)) => keys.next(),
            _ => Some(registered.as_mut()?.next()?.0),
        })
    }

    /// Returns each key with the permissions that the command needs on it.
    pub(crate) fn key_permissions(&self) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> {
        let needed = match self {
            Invocation::Table(command) => permissions::of_command(command),
            Invocation::Registered(command) => command.row.permissions,
            Invocation::Script(_) => &[permissions::UPDATE],
        };
        permissions::pair_with_keys(self.keys(), needed)
    }

    pub(crate) fn key_slots(&self) -> BTreeSet<u16> {
        self.keys().filter(|_| self.access() != Access::Elsewhere).map(slots::slot).collect()
    }

    pub(crate) fn access(&self) -> Access {
        match self {
            Invocation::Table(command) => super::access(command),
            Invocation::Registered(it) if it.row.spec().has(FLAG_WRITE) => Access::Write,
            Invocation::Registered(_) => Access::Read,
            Invocation::Script(_) => Access::Write,
        }
    }

    /// Returns whether the command may modify data. Such a command needs a client session.
    pub(crate) fn is_write(&self) -> bool {
        self.access() == Access::Write
            || matches!(self, Invocation::Table(Command::FlushDb | Command::FlushAll))
    }

    /// See `command::is_use`.
    pub(crate) fn is_use(&self) -> bool {
        self.as_table().map_or_else(|| !self.is_write(), super::is_use)
    }

    /// Returns whether the reply contains the values of the keys. For a script, this is a guess.
    pub(crate) fn returns_values(&self) -> bool {
        matches!(self, Invocation::Script(_))
            || self.as_table().is_some_and(reply_size::returns_values)
            || self.returned_count().is_some()
    }

    /// See `scatter::split`. Registered commands and scripts are atomic.
    pub(crate) fn split(&self, shard_of: impl Fn(&[u8]) -> u32) -> Split {
        match self {
            Invocation::Table(command) => scatter::split(command, shard_of),
            _ => scatter::require_one_shard(self.keys(), &shard_of),
        }
    }

    /// See `command::evaluate`. Fails with the keys whose values are on disk.
    pub(crate) fn evaluate(
        &self,
        view: &dyn View,
        now_ms: u64,
    ) -> Result<Done<'a>, Vec<Cow<'a, [u8]>>> {
        let mut evaluation = Evaluation::new(view, now_ms);
        let result = match self {
            Invocation::Table(command) => {
                check_value_sizes(command, string_size_max(view.chunks_strings()))
                    .map_or_else(|| evaluation.run(command), Ok)
            }
            Invocation::Registered(command) => command.run(&mut evaluation),
            Invocation::Script(_) => Err(rejected("ERR a script cannot run here")),
        };
        evaluation.finish(result)
    }

    pub(crate) fn is_on_collections(&self) -> bool {
        matches!(self, Invocation::Registered(it) if it.row.kind.is_some())
    }

    /// Returns a bound on the number of elements in the reply, if it has those of a collection.
    pub(crate) fn returned_count(&self) -> Option<usize> {
        let Invocation::Registered(command) = self else { return None };
        Some(command.row.returned_count?(command.arguments.list(1)))
    }

    /// Returns whether the command may add data.
    pub(crate) fn may_add(&self) -> bool {
        match self {
            Invocation::Registered(it) => it.row.spec().has(FLAG_DENYOOM),
            Invocation::Table(Command::Del { .. } | Command::GetDel { .. }) => false,
            _ => self.is_write(),
        }
    }
}
