//! The registry of data commands. A command is one row and one handler in its family's file.
//!
//! Routing, replication, permissions, metrics and `COMMAND` all follow from the row.

use std::sync::LazyLock;

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, WRITE};
use evenkeel_wire::table::{FLAG_BLOCKING, FLAG_WRITE, KeyPositions, NameTable, Spec};

use super::AllKeys;
use super::handlers::FAMILIES;
use super::handlers::collections::nest_pairs;
use super::properties::Properties;
use super::scatter::Merge;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation};
use crate::types::collection::Kind;

#[doc(inline)]
pub use evenkeel_wire::table::permissions::KeyPermissions;

/// More bytes than the name of any row has.
const NAME_SIZE_MAX: usize = 32;

static BY_NAME: LazyLock<NameTable<&DataCommand>> =
    LazyLock::new(|| rows().map(|row| (row.spec.name, row)).collect());

/// Evaluates a command. It gets the arguments after the name, in a number that the arity allows. It
/// must access only the keys that the row declares.
pub(super) type Handler = for<'a> fn(&mut Evaluation<'_, 'a>, List<'a>) -> EvalResult<'a>;

/// Checks the arguments after the name, and returns the properties that they add.
type Check = fn(List<'_>) -> Result<Properties, CommandError>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    OnKeys(Handler),
    /// Each replication mode has its own way to visit all shards.
    OnAllKeys(fn(List<'_>) -> Result<AllKeys<'_>, CommandError>),
}

/// The row of a data command.
#[derive(Debug)]
pub struct DataCommand {
    spec: Spec,
    pub(super) properties: Properties,
    /// Runs when the command arrives, so its error aborts a transaction. A handler's error is one of
    /// the replies of `EXEC` instead.
    pub(super) check: Option<Check>,
    /// How the replies of shards are merged. Without that, the command is atomic.
    pub(super) merge: Option<Merge>,
    /// Returns the size to which the command may extend a value beyond the largest of its keys.
    pub(super) extent: fn(List<'_>) -> usize,
    /// The notifications for a string that the command puts.
    pub(super) events: Events,
    /// The type of collection that the command is for.
    pub(crate) kind: Option<Kind>,
    /// Bounds the number of elements in the reply, if it has any.
    pub(super) returned_count: Option<fn(List<'_>) -> usize>,
    /// See `reply_for_resp3`.
    has_pairs: bool,
    pub(super) action: Action,
}

/// Returns all rows.
pub fn rows() -> impl Iterator<Item = &'static DataCommand> {
    FAMILIES.iter().copied().flatten()
}

/// Returns the row with this name, ignoring case.
pub(super) fn named(name: &[u8]) -> Option<&'static DataCommand> {
    BY_NAME.get(name)
}

/// Returns the row of a request, which may be that of a subcommand.
pub(super) fn find_for(arguments: List<'_>) -> Option<&'static DataCommand> {
    let name = arguments.get(0).filter(|it| !it.contains(&b'|'))?;
    let subcommand = arguments.get(1).filter(|it| name.len() + it.len() <= NAME_SIZE_MAX);
    named(name).or_else(|| named(&[name, b"|", subcommand?].concat()))
}

impl DataCommand {
    /// Describes a command that needs the permission to write its keys if it writes, and else to read.
    pub(super) const fn new(mut spec: Spec, action: Action) -> DataCommand {
        spec.permissions = if spec.has(FLAG_WRITE) { &[WRITE] } else { &[READ] };
        DataCommand {
            spec,
            properties: 0,
            check: None,
            merge: None,
            extent: |_| VALUE_SIZE_MAX,
            events: &[Event::String("set")],
            kind: None,
            returned_count: None,
            has_pairs: false,
            action,
        }
    }

    pub(super) const fn with(self, properties: Properties) -> DataCommand {
        DataCommand { properties: self.properties | properties, ..self }
    }

    pub(super) const fn checked_by(self, check: Check) -> DataCommand {
        DataCommand { check: Some(check), ..self }
    }

    /// Makes every `step`th argument a key.
    pub(super) const fn keys_every(mut self, step: u8) -> DataCommand {
        self.spec.keys = KeyPositions { first: 1, last: -1, step };
        self
    }

    pub(super) const fn split_and(self, merge: Merge) -> DataCommand {
        DataCommand { merge: Some(merge), ..self }
    }

    pub(super) const fn notifying(self, events: Events) -> DataCommand {
        DataCommand { events, ..self }
    }

    pub(super) const fn extending_to(self, extent: fn(List<'_>) -> usize) -> DataCommand {
        DataCommand { extent, ..self }
    }

    pub(super) const fn on(self, kind: Kind) -> DataCommand {
        DataCommand { kind: Some(kind), ..self }
    }

    pub(super) const fn needing(mut self, permissions: &'static [KeyPermissions]) -> DataCommand {
        self.spec.permissions = permissions;
        self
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

    /// Like `counting_keys`, with a value after each key.
    pub(super) const fn counting_pairs(mut self, index: u8) -> DataCommand {
        self.spec.key_count_step = 2;
        self.keys(0, 0).counting_keys(index)
    }

    pub(super) const fn with_key_option(
        mut self,
        name: &'static str,
        find: fn(List<'_>) -> Option<&[u8]>,
    ) -> DataCommand {
        self.spec.key_option = Some((name, find));
        self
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
}

#[cfg(test)]
mod tests {
    use evenkeel_wire::table::{FLAG_READONLY, Specs};

    use super::*;

    #[test]
    fn rows_agree_with_the_released_command_table() {
        let released = Specs::default();
        let shape = |it: &Spec| (it.arity, it.flags, it.keys, it.group, it.since);
        let pairs = Vec::from_iter(
            rows().filter_map(|row| Some((row.spec, released.get(row.spec.name.as_bytes())?))),
        );
        assert_eq!(pairs.len(), 50);
        pairs.iter().for_each(|(new, old)| assert_eq!(shape(new), shape(old), "{}", new.name));
    }

    #[test]
    fn the_flags_of_each_row_agree_with_its_permissions() {
        for row in rows() {
            let writes = row.spec.permissions.iter().any(|needed| needed.may_change());
            let flags = [FLAG_WRITE, FLAG_READONLY].map(|flag| row.spec.has(flag));
            assert_eq!(flags, [writes, !writes], "{}", row.spec.name);
        }
    }
}
