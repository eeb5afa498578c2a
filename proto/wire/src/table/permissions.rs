//! The permissions that a command needs on each of its keys.

/// The permissions that a command needs on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPermissions {
    /// The reply or another key reveals something of the value.
    pub read: bool,
    /// The key may get another value or TTL.
    pub write: bool,
    /// The command's purpose is to remove the key.
    pub delete: bool,
}

const NONE: KeyPermissions = KeyPermissions { read: false, write: false, delete: false };
pub const READ: KeyPermissions = KeyPermissions { read: true, ..NONE };
pub const WRITE: KeyPermissions = KeyPermissions { write: true, ..NONE };
pub const UPDATE: KeyPermissions = KeyPermissions { write: true, ..READ };
pub const DELETE: KeyPermissions = KeyPermissions { delete: true, ..NONE };
pub const TAKE: KeyPermissions = KeyPermissions { delete: true, ..READ };

impl KeyPermissions {
    pub fn may_change(self) -> bool {
        self.write || self.delete
    }

    /// Returns the flags of a key specification in `COMMAND`.
    pub fn flags(self) -> &'static [&'static str] {
        match self {
            READ => &["RO", "access"],
            WRITE => &["RW", "update"],
            DELETE => &["RM", "delete"],
            TAKE => &["RW", "access", "delete"],
            _ => &["RW", "access", "update"],
        }
    }
}
