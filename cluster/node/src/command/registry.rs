//! The registry of data commands. A command is one row and one handler in its family's file.
//!
//! Routing, replication, permissions, metrics and `COMMAND` all follow from the row. The commands
//! that `evenkeel_wire::command::Command` represents have their rows in the wire crate's table.

use std::sync::LazyLock;

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::{Arguments, List};
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_BLOCKING, Spec};

use super::handlers::collections::nest_pairs;
use super::handlers::{FAMILIES, streams};
pub use super::permissions::KeyPermissions;
use super::permissions::pair_with_keys;
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, REPLY_SIZE_MAX, Seen, View, rejected, value_size};
use crate::types::collection::Kind;

/// More bytes than the name of any row has.
const NAME_SIZE_MAX: usize = 32;

static BY_NAME: LazyLock<Vec<&DataCommand>> = LazyLock::new(|| {
    let mut rows = Vec::from_iter(all().chain([&streams::LAST_ID, &streams::PROBE]));
    rows.sort_by_key(|row| row.spec.name);
    rows
});

/// Evaluates a command. It gets the arguments after the name, in a number that the arity allows. It
/// must access only the keys that the row declares.
pub(super) type Handler = for<'a> fn(&mut Evaluation<'_, 'a>, List<'a>) -> EvalResult<'a>;

/// Returns a key that follows an option, such as `STORE`.
type FindKey = fn(List<'_>) -> Option<&[u8]>;

/// The row of a data command.
#[derive(Debug)]
pub struct DataCommand {
    spec: Spec,
    /// The permissions for each key. The last one applies to all further keys.
    pub(super) permissions: &'static [KeyPermissions],
    /// An older node cannot evaluate the command, so every member must support this cluster version.
    pub(crate) version_min: u32,
    /// The command has a meaning without consensus.
    pub(crate) runs_in_multi_master: bool,
    /// Returns the size to which the command may extend a value beyond the largest of its keys.
    extent: fn(List<'_>) -> usize,
    /// The notification for a key that the command puts; see `events`.
    pub(super) event: Event,
    /// The type of collection that the command is for.
    pub(crate) kind: Option<Kind>,
    /// Bounds the number of elements in the reply, if it has any.
    pub(super) returned_count: Option<fn(List<'_>) -> usize>,
    /// See `reply_for_resp3`.
    has_pairs: bool,
    optional_key: FindKey,
    handler: Handler,
}

/// A command of the registry with its arguments, whose number and key sizes are valid.
#[derive(Debug, Clone, Copy)]
pub struct Registered<'a> {
    pub(crate) row: &'static DataCommand,
    pub(crate) arguments: &'a Arguments<'a>,
}

/// Returns all rows.
pub fn all() -> impl Iterator<Item = &'static DataCommand> {
    FAMILIES.iter().copied().flatten()
}

/// Returns the row with this name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static DataCommand> {
    let compare =
        |row: &&DataCommand| row.spec.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase));
    BY_NAME.binary_search_by(compare).ok().map(|at| BY_NAME[at])
}

/// Returns the row of a request, which may be that of a subcommand.
pub(crate) fn find_for(arguments: &Arguments<'_>) -> Option<&'static DataCommand> {
    let name = arguments.get(0).filter(|it| !it.contains(&b'|'))?;
    let subcommand = arguments.get(1).filter(|it| name.len() + it.len() <= NAME_SIZE_MAX);
    find(name).or_else(|| find(&[name, b"|", subcommand?].concat()))
}

impl DataCommand {
    pub(super) const fn new(
        spec: Spec,
        permissions: &'static [KeyPermissions],
        version_min: u32,
        handler: Handler,
    ) -> DataCommand {
        assert!(spec.keys.first != 0 && !permissions.is_empty(), "a data command has keys");
        let extent = (|_| VALUE_SIZE_MAX) as fn(List<'_>) -> usize;
        DataCommand {
            spec,
            permissions,
            version_min,
            runs_in_multi_master: false,
            extent,
            event: Event::String("set"),
            kind: None,
            returned_count: None,
            has_pairs: false,
            optional_key: |_| None,
            handler,
        }
    }

    pub(super) const fn in_multi_master(self) -> DataCommand {
        DataCommand { runs_in_multi_master: true, ..self }
    }

    pub(super) const fn notifying(self, event: Event) -> DataCommand {
        DataCommand { event, ..self }
    }

    pub(super) const fn extending_to(self, extent: fn(List<'_>) -> usize) -> DataCommand {
        DataCommand { extent, ..self }
    }

    pub(super) const fn on(self, kind: Kind) -> DataCommand {
        DataCommand { kind: Some(kind), ..self }
    }

    pub(super) const fn needing(self, permissions: &'static [KeyPermissions]) -> DataCommand {
        DataCommand { permissions, ..self }
    }

    pub(super) const fn returning(self, count: fn(List<'_>) -> usize) -> DataCommand {
        DataCommand { returned_count: Some(count), ..self }
    }

    pub(super) const fn with_pairs(self) -> DataCommand {
        DataCommand { has_pairs: true, ..self }
    }

    /// See `Spec::with_keys`.
    pub(super) const fn keys(self, first: u8, last: i8) -> DataCommand {
        DataCommand { spec: self.spec.with_keys(first, last), ..self }
    }

    /// See `Spec::with_key_count`.
    pub(super) const fn counting_keys(self, index: u8) -> DataCommand {
        DataCommand { spec: self.spec.with_key_count(index), ..self }
    }

    pub(super) const fn with_optional_key(self, optional_key: FindKey) -> DataCommand {
        DataCommand { optional_key, ..self }
    }

    pub(super) const fn blocking(mut self) -> DataCommand {
        self.spec.flags |= FLAG_BLOCKING;
        self
    }

    /// See `Spec::with_stream_keys`.
    pub(super) const fn reading_streams(self) -> DataCommand {
        DataCommand { spec: self.spec.with_stream_keys(), ..self }.blocking()
    }

    /// Adapts a reply to RESP3. Members with their scores are a flat array in RESP2, like a map, but an array
    /// of pairs in RESP3. With the streams of `XREAD`, it is an array of pairs that becomes a map.
    pub fn reply_for_resp3(&self, reply: Reply) -> Reply {
        let to_pair = |reply| {
            let Reply::Array(pair) = reply else { return None };
            <[Reply; 2]>::try_from(pair).ok().map(Into::into)
        };
        match reply {
            Reply::Array(pairs) if self.spec.has_stream_keys => {
                Reply::Map(pairs.into_iter().filter_map(to_pair).collect())
            }
            _ if self.has_pairs => nest_pairs(reply),
            _ => reply,
        }
    }

    /// Returns the command's name, arity, flags and key positions.
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Combines the row with a request for this command.
    ///
    /// # Errors
    /// The number of arguments is wrong, or a key is too long.
    pub fn bind<'a>(
        &'static self,
        arguments: &'a Arguments<'_>,
    ) -> Result<Registered<'a>, CommandError> {
        if !self.spec.takes(arguments.count()) {
            return Err(CommandError::ArgumentCount { name: self.spec.name.into() });
        }
        let command = Registered { row: self, arguments };
        match command.keys().find(|(key, _)| KEY_SIZE_MAX < key.len()) {
            Some((key, _)) => Err(CommandError::KeySize { size: key.len() }),
            None => Ok(command),
        }
    }
}

impl<'a> Registered<'a> {
    /// Returns the command's row.
    pub fn row(self) -> &'static DataCommand {
        self.row
    }

    /// Returns each key with the permissions that the command needs on it.
    pub fn keys(self) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> {
        let mut keys = self.row.spec.keys_of(self.arguments.list(0));
        // If the keys cannot be found, another argument routes the command, which then fails.
        let first = keys.next().or_else(|| {
            self.arguments.get(self.row.spec.key_count_index.map_or(1, |it| usize::from(it) + 1))
        });
        pair_with_keys(
            first.into_iter().chain(keys).chain((self.row.optional_key)(self.arguments.list(1))),
            self.row.permissions,
        )
    }

    pub(super) fn run(self, evaluation: &mut Evaluation<'_, 'a>) -> EvalResult<'a> {
        match (self.row.handler)(evaluation, self.arguments.list(1))? {
            reply if value_size(&reply) <= REPLY_SIZE_MAX => Ok(reply),
            _ => Err(rejected(format!(
                "ERR the reply would be more than {REPLY_SIZE_MAX} bytes: use a scan or smaller ranges"
            ))),
        }
    }

    /// Returns whether the command fails even if its keys are absent.
    pub(super) fn is_invalid(self) -> bool {
        struct Empty;
        impl View for Empty {
            fn get(&self, _: &[u8]) -> Seen<'_> {
                Seen::Absent
            }
        }
        self.run(&mut Evaluation::new(&Empty, 0)).is_err()
    }

    /// Returns a bound on the size of the values that the command writes.
    pub(crate) fn written_size(self, size_of: impl Fn(&[u8]) -> usize) -> usize {
        let extent = (self.row.extent)(self.arguments.list(1)).min(VALUE_SIZE_MAX);
        self.keys().map(|(key, _)| size_of(key)).fold(extent, usize::max)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_wire::table::{FLAG_READONLY, FLAG_WRITE};

    use super::*;

    #[test]
    fn the_flags_of_each_row_agree_with_its_permissions() {
        for row in all() {
            let writes = row.permissions.iter().any(|it| it.write);
            let flags = [FLAG_WRITE, FLAG_READONLY].map(|flag| row.spec.has(flag));
            assert_eq!(flags, [writes, !writes], "{}", row.spec.name);
        }
    }
}
