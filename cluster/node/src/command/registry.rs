//! The registry of data commands. A command is one row and one handler in its family's file.
//!
//! Routing, replication, permissions, metrics and `COMMAND` all follow from the row. The commands
//! that `evenkeel_wire::command::Command` represents have their rows in the wire crate's table.

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::{Arguments, List};
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::table::Spec;

pub use super::permissions::KeyPermissions;
use super::permissions::pair_with_keys;
use super::{EvalResult, Evaluation, bits, events};

const FAMILIES: &[&[DataCommand]] = &[bits::COMMANDS];

/// Evaluates a command. It gets the arguments after the name, in a number that the arity allows. It
/// must access only the keys that the row declares.
pub(super) type Handler = for<'a> fn(&mut Evaluation<'_, 'a>, List<'a>) -> EvalResult<'a>;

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
    pub(super) event: &'static str,
    pub(super) handler: Handler,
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

pub(crate) fn find(name: &[u8]) -> Option<&'static DataCommand> {
    all().find(|row| row.spec.name.as_bytes().eq_ignore_ascii_case(name))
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
            event: events::SET,
            handler,
        }
    }

    pub(super) const fn in_multi_master(self) -> DataCommand {
        DataCommand { runs_in_multi_master: true, ..self }
    }

    pub(super) const fn notifying(self, event: &'static str) -> DataCommand {
        DataCommand { event, ..self }
    }

    pub(super) const fn extending_to(self, extent: fn(List<'_>) -> usize) -> DataCommand {
        DataCommand { extent, ..self }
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
    /// Returns each key with the permissions that the command needs on it.
    pub fn keys(self) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> {
        pair_with_keys(self.row.spec.keys_of(self.arguments.list(0)), self.row.permissions)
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
