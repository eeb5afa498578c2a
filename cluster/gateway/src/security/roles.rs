//! Permissions, the grants that roles consist of, and the check of a request against them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::audit;

/// The keyspace name that stands for all keyspaces.
pub(crate) const ALL_KEYSPACES: &str = "*";

/// The roles that always exist, with their permissions on all keyspaces.
pub(crate) const BUILT_IN_ROLES: [(&str, &[Permission]); 4] = [
    ("admin", &[Permission::Admin]),
    (
        "read-write",
        &[
            Permission::Read,
            Permission::Write,
            Permission::Delete,
            Permission::Scan,
            Permission::Publish,
            Permission::Subscribe,
        ],
    ),
    ("read-only", &[Permission::Read, Permission::Scan, Permission::Subscribe]),
    ("monitor", &[Permission::Monitor]),
];

/// A kind of access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Permission {
    /// Read a key's value or metadata.
    Read,
    /// Create or change a key.
    Write,
    /// Delete a key.
    Delete,
    /// List keys.
    Scan,
    /// Publish to a channel. Channels belong to no keyspace, so it needs a grant on all keyspaces.
    Publish,
    /// Subscribe to a channel. It also needs a grant on all keyspaces.
    Subscribe,
    /// Read the status and the metrics. It needs a grant on all keyspaces, without a prefix.
    Monitor,
    /// All other permissions. On a whole keyspace it also allows altering and dropping it, and on
    /// all keyspaces every administrative action.
    Admin,
}

/// Permissions on the keys of a keyspace that have a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Grant {
    /// What the grant allows.
    pub(crate) permissions: Vec<Permission>,
    /// The name of a keyspace, or `*` for all.
    pub(crate) keyspace: String,
    /// The prefix of the keys. If it is empty, the grant covers the whole keyspace.
    #[serde(default)]
    pub(crate) prefix: String,
}

/// An authenticated user, with the grants of all of its roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Principal {
    pub(crate) name: String,
    pub(crate) roles: Vec<String>,
    pub(crate) grants: Vec<Grant>,
    /// When the credential expires, in Unix milliseconds.
    pub(crate) expires_at_ms: Option<u64>,
    /// The keyspace to which a login moves a RESP connection.
    pub(crate) keyspace: Option<String>,
}

/// What a request needs. Keyspaces are given by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access<'a> {
    /// Nothing.
    Public,
    /// A login.
    Authenticated,
    /// The permission on all keyspaces.
    Cluster(Permission),
    /// The permission on a whole keyspace.
    Keyspace(Permission, u8),
    /// The permission on some keys of a keyspace. The caller must filter the results.
    SomeKeys(Permission, u8),
    /// The permission on a key, which implies it on all keys that start with this one.
    Key(Permission, u8, &'a [u8]),
    /// Any permission on any part of a keyspace, which is needed to see that it exists.
    Visible(u8),
    /// `read`, `write` or `delete` on some keys of a keyspace.
    SomeData(u8),
    /// The permission on a channel, which implies it on all that start with its name.
    Channel(Permission, &'a [u8]),
}

impl Permission {
    pub(crate) const ALL: [Permission; 8] = [
        Permission::Read,
        Permission::Write,
        Permission::Delete,
        Permission::Scan,
        Permission::Publish,
        Permission::Subscribe,
        Permission::Monitor,
        Permission::Admin,
    ];

    fn is_for_channels(self) -> bool {
        matches!(self, Permission::Publish | Permission::Subscribe)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::Delete => "delete",
            Permission::Scan => "scan",
            Permission::Publish => "publish",
            Permission::Subscribe => "subscribe",
            Permission::Monitor => "monitor",
            Permission::Admin => "admin",
        }
    }
}

impl Grant {
    /// Returns the grant of a built-in role.
    pub(crate) fn of_built_in_role(name: &str) -> Option<Grant> {
        let (_, permissions) = BUILT_IN_ROLES.iter().find(|(known, _)| *known == name)?;
        let keyspace = ALL_KEYSPACES.to_owned();
        Some(Grant { permissions: permissions.to_vec(), keyspace, prefix: String::new() })
    }

    pub(crate) fn names_channels(&self) -> bool {
        self.permissions.iter().any(|it| it.is_for_channels())
    }

    #[inline]
    fn has(&self, permission: Permission) -> bool {
        self.permissions.iter().any(|it| *it == permission || *it == Permission::Admin)
    }
}

impl Principal {
    /// Returns whether the user may write any key.
    pub(crate) fn may_write(&self) -> bool {
        self.grants.iter().any(|grant| grant.has(Permission::Write))
    }

    /// Returns whether a grant covers the access. `number_of` looks up a keyspace by its name.
    #[inline]
    pub(crate) fn allows(
        &self,
        access: Access<'_>,
        number_of: impl Fn(&str) -> Option<u8>,
    ) -> bool {
        let covers = |grant: &Grant, keyspace: u8| {
            grant.keyspace == ALL_KEYSPACES || number_of(&grant.keyspace) == Some(keyspace)
        };
        let mut grants = self.grants.iter();

        match access {
            Access::Public | Access::Authenticated => true,
            Access::Cluster(permission) => grants.any(|grant| {
                grant.has(permission) && grant.keyspace == ALL_KEYSPACES && grant.prefix.is_empty()
            }),
            Access::Keyspace(permission, keyspace) => {
                grants.any(|it| it.has(permission) && it.prefix.is_empty() && covers(it, keyspace))
            }
            Access::SomeKeys(permission, keyspace) => {
                grants.any(|grant| grant.has(permission) && covers(grant, keyspace))
            }
            Access::Key(permission, keyspace, key) => grants.any(|grant| {
                let has_prefix =
                    grant.prefix.is_empty() || key.starts_with(grant.prefix.as_bytes());
                has_prefix && grant.has(permission) && covers(grant, keyspace)
            }),
            Access::Channel(permission, channel) => grants.any(|grant| {
                let has_prefix = channel.starts_with(grant.prefix.as_bytes());
                has_prefix && grant.has(permission) && grant.keyspace == ALL_KEYSPACES
            }),
            Access::SomeData(keyspace) => grants.any(|grant| {
                let all = [Permission::Read, Permission::Write, Permission::Delete];
                all.into_iter().any(|it| grant.has(it)) && covers(grant, keyspace)
            }),
            Access::Visible(keyspace) => grants.any(|grant| {
                !grant.permissions.iter().all(|it| it.is_for_channels()) && covers(grant, keyspace)
            }),
        }
    }
}

impl Access<'_> {
    /// Describes the access for an error message. `name_of` returns the name of a keyspace.
    pub(super) fn describe(self, name_of: impl Fn(u8) -> String) -> String {
        match self {
            Access::Public | Access::Authenticated => "a login".to_owned(),
            Access::Cluster(permission) => {
                format!("the `{}` permission on all keyspaces", permission.name())
            }
            Access::Keyspace(permission, keyspace) => format!(
                "the `{}` permission on the whole keyspace `{}`",
                permission.name(),
                name_of(keyspace)
            ),
            Access::SomeKeys(permission, keyspace) => {
                format!(
                    "the `{}` permission in keyspace `{}`",
                    permission.name(),
                    name_of(keyspace)
                )
            }
            Access::Key(permission, keyspace, key) => format!(
                "the `{}` permission on key `{}` in keyspace `{}`",
                permission.name(),
                audit::quote(key),
                name_of(keyspace)
            ),
            Access::Channel(permission, channel) => format!(
                "the `{}` permission on channel `{}`",
                permission.name(),
                audit::quote(channel)
            ),
            Access::SomeData(keyspace) => format!(
                "the `read`, `write` or `delete` permission in keyspace `{}`",
                name_of(keyspace)
            ),
            Access::Visible(keyspace) => {
                format!("a permission in keyspace `{}`", name_of(keyspace))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Permission::*;
    use super::*;

    fn allows(grant: Grant, access: Access<'_>) -> bool {
        let name = "user".to_owned();
        let roles = Vec::new();
        let principal =
            Principal { name, roles, grants: vec![grant], expires_at_ms: None, keyspace: None };
        principal.allows(access, |name| (name == "carts").then_some(3))
    }

    fn grant(permission: Permission, keyspace: &str, prefix: &str) -> Grant {
        Grant { permissions: vec![permission], keyspace: keyspace.into(), prefix: prefix.into() }
    }

    #[test]
    fn a_grant_covers_only_its_permission_keyspace_and_prefix() {
        let check = |access| allows(grant(Read, "carts", "eu:"), access);
        assert!(check(Access::Key(Read, 3, b"eu:1")));
        assert!(check(Access::SomeKeys(Read, 3)) && check(Access::Visible(3)));
        assert!(!check(Access::Key(Write, 3, b"eu:1")));
        assert!(!check(Access::Key(Read, 0, b"eu:1")) && !check(Access::Visible(0)));
        assert!(!check(Access::Key(Read, 3, b"eu")) && !check(Access::Key(Read, 3, b"")));
        assert!(!check(Access::Keyspace(Read, 3)) && !check(Access::Cluster(Read)));
    }

    #[test]
    fn admin_includes_the_other_permissions_within_its_scope() {
        assert!(allows(grant(Admin, "carts", ""), Access::Key(Delete, 3, b"key")));
        assert!(!allows(grant(Admin, "carts", ""), Access::Cluster(Admin)));
        assert!(!allows(grant(Admin, "*", "eu:"), Access::Cluster(Monitor)));
        assert!(allows(grant(Admin, "*", ""), Access::Cluster(Monitor)));
    }

    #[test]
    fn a_grant_on_a_dropped_keyspace_covers_nothing() {
        assert!(!allows(grant(Admin, "dropped", ""), Access::Key(Read, 3, b"key")));
    }
}
