//! The users, roles and API keys of a cluster, and the rules for changing them. It does no I/O.
//!
//! They are stored as one JSON document, which `docs/internals/keyspaces.md` describes.
//!
//! **Invariant.** Every key's user exists, and so does every role of a user.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_node::api::check_name;
use serde::{Deserialize, Serialize};

use super::{ADMIN, KeyHash, api_key};
use crate::error::{ApiError, Code, Result};
use crate::security::audit::quote;
use crate::security::roles::{ALL_KEYSPACES, Grant};
use crate::security::{Permission, Principal};

/// The version of the stored document.
const FORMAT: u32 = 1;
/// Maximum size of the stored document, in bytes. It is one value.
const DOCUMENT_SIZE_MAX: usize = 1_000_000;
/// Maximum number of users.
const USER_COUNT_MAX: usize = 1_000;
/// Maximum number of roles that are not built in.
const ROLE_COUNT_MAX: usize = 250;
/// Maximum number of API keys.
const KEY_COUNT_MAX: usize = 2_000;
/// Maximum number of roles of one user.
const USER_ROLE_COUNT_MAX: usize = 16;
/// Maximum number of grants of one role.
const GRANT_COUNT_MAX: usize = 64;
/// Maximum size of the name of a user or a role, in bytes.
const NAME_SIZE_MAX: usize = 64;
/// Maximum size of a grant's prefix or a key's description, in bytes.
const TEXT_SIZE_MAX: usize = 256;
/// The longest lifetime of a key, in milliseconds: 100 years.
const TTL_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;

/// All users, roles and API keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Accounts {
    format: u32,
    /// The number of changes so far.
    pub(super) revision: u64,
    /// By name.
    pub(crate) users: BTreeMap<String, StoredUser>,
    /// By name, without the built-in roles.
    pub(crate) roles: BTreeMap<String, StoredRole>,
    /// By id.
    pub(crate) keys: BTreeMap<String, StoredKey>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredUser {
    pub(crate) roles: Vec<String>,
    /// The initial keyspace. Omitted if unset, because older releases reject the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keyspace: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredRole {
    pub(crate) grants: Vec<Grant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredKey {
    pub(crate) user: String,
    pub(crate) description: String,
    pub(crate) hash: KeyHash,
    pub(crate) created_at_ms: u64,
    pub(crate) expires_at_ms: Option<u64>,
}

impl Default for Accounts {
    fn default() -> Accounts {
        let (users, roles, keys) = Default::default();
        Accounts { format: FORMAT, revision: 0, users, roles, keys }
    }
}

impl Accounts {
    /// Decodes a document. The error is the problem.
    pub(crate) fn decode(bytes: &[u8]) -> std::result::Result<Accounts, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let problem = |error: serde_json::Error| quote(error.to_string().as_bytes());
        match serde_json::from_slice::<Header>(bytes).map_err(problem)?.format {
            FORMAT => serde_json::from_slice(bytes).map_err(problem),
            other => Err(format!("it has format {other}, and this release reads format {FORMAT}")),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("all map keys are strings").into()
    }

    /// Like `encode`, but fails if the document is too large to store.
    pub(super) fn encode_checked(&self) -> Result<Bytes> {
        let bytes = self.encode();
        if DOCUMENT_SIZE_MAX < bytes.len() {
            return Err(Code::FailedPrecondition.error(format!(
                "the users, roles and keys would take {} bytes, but the maximum is \
                 {DOCUMENT_SIZE_MAX}: delete some",
                bytes.len()
            )));
        }
        Ok(bytes)
    }

    /// Returns a user with the grants of `roles`. Roles that do not exist are left out.
    pub(crate) fn principal(&self, name: &str, roles: &[String]) -> Principal {
        let mut known = Vec::new();
        let mut grants = Vec::new();
        for role in roles {
            if let Some(more) = self.grants_of(role) {
                known.push(role.clone());
                grants.extend(more);
            }
        }
        Principal {
            name: name.to_owned(),
            roles: known,
            grants,
            expires_at_ms: None,
            keyspace: None,
        }
    }

    /// Creates a user, or replaces its roles.
    pub(crate) fn set_user(&mut self, name: &str, roles: &[String]) -> Result<()> {
        check_account_name("user", name)?;
        if name == ADMIN || name == "default" {
            return Err(invalid(format!("the user name `{name}` is reserved: choose another")));
        }
        let mut roles = roles.to_vec();
        roles.sort_unstable();
        roles.dedup();
        check_count("a user", "roles", roles.len(), USER_ROLE_COUNT_MAX)?;
        if let Some(unknown) = roles.iter().find(|role| self.grants_of(role).is_none()) {
            return Err(ApiError { code: Code::InvalidArgument, ..not_found("role", unknown) });
        }
        check_room("users", &self.users, name, USER_COUNT_MAX)?;
        self.users.entry(name.to_owned()).or_default().roles = roles;
        Ok(())
    }

    /// Sets or removes a user's initial keyspace. As in a grant, the keyspace need not exist.
    pub(crate) fn set_user_keyspace(&mut self, name: &str, keyspace: Option<&str>) -> Result<()> {
        if let Some(keyspace) = keyspace.filter(|it| check_name(it).is_err()) {
            return Err(invalid(format!(
                "`{}` cannot be a keyspace's name: see `evenkeel keyspace list`",
                quote(keyspace.as_bytes())
            )));
        }
        let user = self.users.get_mut(name).ok_or_else(|| not_found("user", name))?;
        user.keyspace = keyspace.map(str::to_owned);
        Ok(())
    }

    /// Deletes a user and revokes its keys.
    pub(crate) fn delete_user(&mut self, name: &str) -> Result<()> {
        self.users.remove(name).ok_or_else(|| not_found("user", name))?;
        self.keys.retain(|_, key| key.user != name);
        Ok(())
    }

    /// Creates a role, or replaces its grants.
    pub(crate) fn set_role(&mut self, name: &str, grants: &[Grant]) -> Result<()> {
        check_account_name("role", name)?;
        check_not_built_in(name)?;
        check_count("a role", "grants", grants.len(), GRANT_COUNT_MAX)?;
        let grants = grants.iter().map(checked_grant).collect::<Result<_>>()?;
        check_room("roles", &self.roles, name, ROLE_COUNT_MAX)?;
        self.roles.insert(name.to_owned(), StoredRole { grants });
        Ok(())
    }

    /// Deletes a role that no user has.
    pub(crate) fn delete_role(&mut self, name: &str) -> Result<()> {
        check_not_built_in(name)?;
        let has_role = |(_, user): &(_, &StoredUser)| user.roles.iter().any(|role| role == name);
        if let Some((user, _)) = self.users.iter().find(has_role) {
            return Err(Code::FailedPrecondition.error(format!(
                "the user `{user}` has the role `{name}`: change the user's roles first"
            )));
        }
        self.roles.remove(name).map(drop).ok_or_else(|| not_found("role", name))
    }

    /// Adds a key. At the limit, it first deletes the keys that expired before this one was created.
    pub(crate) fn add_key(&mut self, id: &str, key: StoredKey) -> Result<()> {
        if !self.users.contains_key(&key.user) {
            return Err(not_found("user", &key.user));
        }
        check_count("a description", "bytes", key.description.len(), TEXT_SIZE_MAX)?;
        if key.description.chars().any(char::is_control) {
            return Err(invalid("a description must not have control characters"));
        }
        if !api_key::is_id(id) || self.keys.contains_key(id) {
            return Err(invalid("a key's id must be 16 hexadecimal digits that no other key has"));
        }
        if KEY_COUNT_MAX <= self.keys.len() {
            self.keys.retain(|_, other| !other.has_expired(key.created_at_ms));
        }
        check_room("keys", &self.keys, id, KEY_COUNT_MAX)?;
        self.keys.insert(id.to_owned(), key);
        Ok(())
    }

    pub(crate) fn revoke_key(&mut self, id: &str) -> Result<()> {
        self.keys.remove(id).map(drop).ok_or_else(|| not_found("key", id))
    }

    /// Replaces everything with the contents of an export, which must obey the same rules.
    pub(crate) fn import(&mut self, exported: &Accounts, may_replace: bool) -> Result<()> {
        let is_same = *self == Accounts { revision: self.revision, ..exported.clone() };
        if !(may_replace || is_same || self.users.is_empty() && self.roles.is_empty()) {
            return Err(Code::FailedPrecondition.error(
                "the cluster already has users or roles: to replace them, use `evenkeel auth \
                 import --force`",
            ));
        }
        *self = Accounts { revision: self.revision, ..Accounts::default() };
        exported.roles.iter().try_for_each(|(name, role)| self.set_role(name, &role.grants))?;
        for (name, user) in &exported.users {
            self.set_user(name, &user.roles)?;
            self.set_user_keyspace(name, user.keyspace.as_deref())?;
        }
        exported.keys.iter().try_for_each(|(id, key)| self.add_key(id, key.clone()))
    }

    /// Returns the grants of a built-in or a stored role.
    pub(crate) fn grants_of(&self, role: &str) -> Option<Vec<Grant>> {
        let built_in = Grant::of_built_in_role(role).map(|grant| vec![grant]);
        built_in.or_else(|| Some(self.roles.get(role)?.grants.clone()))
    }
}

impl StoredKey {
    /// Returns when a key that is created at `now_ms` expires.
    pub(crate) fn expiry(now_ms: u64, ttl_ms: Option<u64>) -> Result<Option<u64>> {
        if ttl_ms.is_some_and(|ttl_ms| !(1..=TTL_MS_MAX).contains(&ttl_ms)) {
            return Err(invalid("a key's TTL must be 1 millisecond to 100 years"));
        }
        Ok(ttl_ms.map(|ttl_ms| now_ms + ttl_ms))
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

/// Returns a valid grant with its permissions sorted.
fn checked_grant(grant: &Grant) -> Result<Grant> {
    if grant.permissions.is_empty() {
        return Err(invalid("a grant needs at least one permission"));
    }
    if grant.keyspace != ALL_KEYSPACES && check_name(&grant.keyspace).is_err() {
        return Err(invalid(format!(
            "`{}` cannot be a keyspace: a grant needs a keyspace's name, or `*` for all",
            quote(grant.keyspace.as_bytes())
        )));
    }
    check_count("a prefix", "bytes", grant.prefix.len(), TEXT_SIZE_MAX)?;
    let covers_all = grant.keyspace == ALL_KEYSPACES && grant.prefix.is_empty();
    if grant.permissions.contains(&Permission::Monitor) && !covers_all {
        return Err(invalid("`monitor` can only be granted on the keyspace `*`, without a prefix"));
    }
    if grant.names_channels() && grant.keyspace != ALL_KEYSPACES {
        return Err(invalid(
            "channels belong to no keyspace: grant `publish` and `subscribe` on the keyspace `*`",
        ));
    }
    let permissions = Permission::ALL.into_iter().filter(|it| grant.permissions.contains(it));
    Ok(Grant { permissions: permissions.collect(), ..grant.clone() })
}

fn check_account_name(kind: &str, name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@:/".contains(&byte);
    if name.len() <= NAME_SIZE_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
    {
        return Ok(());
    }
    Err(invalid(format!(
        "invalid {kind} name `{}`: use 1 to {NAME_SIZE_MAX} letters, digits, or any of `-_.@:/`, \
         and start with a letter or a digit",
        quote(name.as_bytes())
    )))
}

fn check_not_built_in(role: &str) -> Result<()> {
    match Grant::of_built_in_role(role) {
        Some(_) => Err(invalid(format!("the role `{role}` is built in and cannot be changed"))),
        None => Ok(()),
    }
}

fn check_count(owner: &str, unit: &str, count: usize, max: usize) -> Result<()> {
    if max < count {
        return Err(invalid(format!("{owner} can have at most {max} {unit}, not {count}")));
    }
    Ok(())
}

/// Fails if `name` would be one entry too many.
fn check_room<T>(kind: &str, all: &BTreeMap<String, T>, name: &str, max: usize) -> Result<()> {
    if max <= all.len() && !all.contains_key(name) {
        let message = format!("the cluster has the maximum of {max} {kind}: remove one first");
        return Err(Code::FailedPrecondition.error(message));
    }
    Ok(())
}

fn not_found(kind: &str, name: &str) -> ApiError {
    let name = quote(name.as_bytes());
    Code::NotFound.error(format!("there is no {kind} `{name}`: see `evenkeel auth {kind} list`"))
}

fn invalid(problem: impl Into<String>) -> ApiError {
    Code::InvalidArgument.error(problem)
}

#[cfg(test)]
mod tests;
