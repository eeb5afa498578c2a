//! The permissions that a command needs on each of its keys.

use evenkeel_wire::command::Command;

use super::Access;

/// The permissions that a command needs on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPermissions {
    /// The reply or another key reveals something of the value.
    pub read: bool,
    /// The key may get another value or TTL.
    pub write: bool,
    /// The command's purpose is to remove the key.
    pub delete: bool,
}

const NONE: KeyPermissions = KeyPermissions { read: false, write: false, delete: false };
pub(super) const READ: KeyPermissions = KeyPermissions { read: true, ..NONE };
pub(super) const WRITE: KeyPermissions = KeyPermissions { write: true, ..NONE };
pub(super) const UPDATE: KeyPermissions = KeyPermissions { write: true, ..READ };
const DELETE: KeyPermissions = KeyPermissions { delete: true, ..NONE };
const TAKE: KeyPermissions = KeyPermissions { delete: true, ..READ };

impl KeyPermissions {
    pub(crate) fn may_change(self) -> bool {
        self.write || self.delete
    }
}

/// Returns each key of a command with the permissions that the command needs on it.
pub fn key_permissions<'a>(
    command: &Command<'a>,
) -> impl Iterator<Item = (&'a [u8], KeyPermissions)> + use<'a> {
    pair_with_keys(super::keys(command), of_command(command))
}

pub(super) fn of_command(command: &Command<'_>) -> &'static [KeyPermissions] {
    use Command as C;
    match command {
        C::Set { options, .. } if options.get => &[UPDATE],
        C::GetEx { .. } | C::IncrBy { .. } | C::IncrByFloat { .. } => &[UPDATE],
        C::GetDel { .. } => &[TAKE],
        C::Del { .. } => &[DELETE],
        C::Rename { .. } | C::RenameNx { .. } => &[TAKE, WRITE],
        C::Copy { .. } => &[READ, WRITE],
        _ if super::access(command) == Access::Write => &[WRITE],
        _ => &[READ],
    }
}

/// The last of `permissions` applies to all further keys.
pub(super) fn pair_with_keys<K>(
    keys: impl Iterator<Item = K>,
    permissions: &'static [KeyPermissions],
) -> impl Iterator<Item = (K, KeyPermissions)> {
    keys.enumerate().map(|(index, key)| (key, permissions[index.min(permissions.len() - 1)]))
}
