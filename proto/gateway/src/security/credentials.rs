//! Checks API keys and tokens.

use std::cell::Cell;

pub use self::api_key::{KeyHash, generate_key};
use super::roles::Grant;
use super::{Denial, Principal};
use crate::gateway::Gateway;

mod api_key;

/// The user of the admin key, and its role.
const ADMIN: &str = "admin";

/// The authentication settings.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AuthOptions {
    /// Whether clients must authenticate.
    pub enabled: bool,
    /// The key that this node accepts as the user `admin` with the role `admin`.
    pub admin_key: Option<KeyHash>,
}

/// Maps credentials to principals.
pub(crate) struct Authenticator {
    is_enabled: bool,
    generation: Cell<u64>,
    admin_key: Cell<Option<KeyHash>>,
}

impl Authenticator {
    pub(super) fn new(options: AuthOptions) -> Authenticator {
        let AuthOptions { enabled, admin_key } = options;
        Authenticator { is_enabled: enabled, generation: Cell::new(0), admin_key: admin_key.into() }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns a number that changes whenever `authenticate` may give another result for some
    /// credential, other than through its expiry.
    pub(super) fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Returns the principal of an API key or a token. It does no I/O.
    pub(super) fn authenticate(&self, secret: &[u8], _now_ms: u64) -> Result<Principal, Denial> {
        if self.admin_key.get().is_some_and(|key| key.matches(&KeyHash::of(secret))) {
            return Ok(Principal {
                name: ADMIN.to_owned(),
                roles: vec![ADMIN.to_owned()],
                grants: Grant::of_built_in_role(ADMIN).into_iter().collect(),
                expires_at_ms: None,
            });
        }
        Err(Denial::WrongCredential("the credential is not known".to_owned()))
    }
}

impl Gateway {
    /// Replaces the admin key, which ends the logins with the old one. Returns whether it changed.
    pub fn set_admin_key(&self, key: Option<KeyHash>) -> bool {
        let authenticator = &self.shared.security.authenticator;
        let has_changed = authenticator.admin_key.replace(key) != key;
        authenticator.generation.update(|generation| generation + u64::from(has_changed));
        has_changed
    }
}
