//! Checks API keys and tokens.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `api_key` | the form of an API key, and its hash |
//! | `accounts` | the users, roles and API keys, and the rules for changing them |
//! | `store` | keeps them in the system keyspace, and follows their changes |
//! | `token`, `token_keys` | JSON Web Tokens and the keys that verify them |

use std::cell::Cell;
use std::rc::Rc;

use self::accounts::Accounts;
pub use self::api_key::{KeyHash, generate_key, key_id};
use self::store::Store;
use self::token::Verifier;
pub use self::token::{RoleMapping, TokenOptions};
pub use self::token_keys::TokenKeys;
use super::roles::Grant;
use super::{Denial, Principal};

pub(crate) mod accounts;
pub(super) mod api_key;
pub(crate) mod store;
mod token;
mod token_keys;

/// The user of the admin key, and its role.
pub(crate) const ADMIN: &str = "admin";

/// The authentication settings.
#[derive(Debug, Default)]
pub struct AuthOptions {
    /// Whether clients must authenticate.
    pub enabled: bool,
    /// The key that this node accepts as the user `admin` with the role `admin`.
    pub admin_key: Option<KeyHash>,
    /// The settings for JSON Web Tokens. Without them, no token is accepted.
    pub tokens: Option<TokenOptions>,
}

/// Maps credentials to principals.
pub(crate) struct Authenticator {
    is_enabled: bool,
    /// The number of changes of the admin key and of the keys that verify tokens.
    key_changes: Cell<u64>,
    admin_key: Cell<Option<KeyHash>>,
    tokens: Option<Verifier>,
    pub(crate) store: Rc<Store>,
}

impl Authenticator {
    pub(super) fn new(options: AuthOptions) -> Authenticator {
        Authenticator {
            is_enabled: options.enabled,
            key_changes: Cell::new(0),
            admin_key: Cell::new(options.admin_key),
            tokens: options.tokens.map(Verifier::new),
            store: Rc::default(),
        }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the user of the admin key, if this node has one.
    pub(crate) fn admin(&self) -> Option<Principal> {
        self.admin_key.get().map(|_| Accounts::default().principal(ADMIN, &[ADMIN.to_owned()]))
    }

    /// Returns this node's last known accounts.
    pub(crate) fn accounts(&self) -> Result<Rc<Accounts>, Denial> {
        self.store.last_known().ok_or_else(|| {
            let reason = "this node has not loaded the users, roles and API keys yet: try again, \
                          or use another node";
            Denial::Unavailable(reason.to_owned())
        })
    }

    /// Returns a number that changes whenever `authenticate` may give another result for some
    /// credential, other than through its expiry.
    pub(super) fn generation(&self) -> u64 {
        self.key_changes.get() + self.store.generation()
    }

    /// Returns the principal of an API key or a token. It does no I/O.
    pub(super) fn authenticate(&self, secret: &[u8], now_ms: u64) -> Result<Principal, Denial> {
        let hash = KeyHash::of(secret);
        let is_admin_key = self.admin_key.get().is_some_and(|key| key.matches(&hash));
        if is_admin_key && let Some(admin) = self.admin() {
            return Ok(admin);
        }
        if let Some(id) = key_id(secret) {
            return self.check_api_key(id, hash, now_ms);
        }
        let Some(tokens) = self.tokens.as_ref().filter(|_| secret.contains(&b'.')) else {
            return Err(Denial::WrongCredential("the credential is not known".to_owned()));
        };
        let claims = tokens.verify(secret, hash, now_ms)?;
        let is_built_in = |role: &String| Grant::of_built_in_role(role).is_some();
        let accounts =
            if claims.roles.iter().all(is_built_in) { Rc::default() } else { self.accounts()? };
        let principal = accounts.principal(&claims.user, &claims.roles);
        Ok(Principal { expires_at_ms: Some(claims.expires_at_ms), ..principal })
    }

    fn check_api_key(&self, id: &str, hash: KeyHash, now_ms: u64) -> Result<Principal, Denial> {
        let wrong = |reason: &str| Denial::WrongCredential(reason.to_owned());
        let accounts = self.accounts()?;
        let key = accounts.keys.get(id).filter(|key| key.hash.matches(&hash));
        let key = key.ok_or_else(|| wrong("the API key is not known, or was revoked"))?;
        if key.has_expired(now_ms) {
            return Err(wrong("the API key has expired"));
        }
        let user = accounts.users.get(&key.user);
        let roles = user.map_or(&[][..], |user| &user.roles);
        let keyspace = user.and_then(|user| user.keyspace.clone());
        Ok(Principal {
            expires_at_ms: key.expires_at_ms,
            keyspace,
            ..accounts.principal(&key.user, roles)
        })
    }

    pub(crate) fn set_admin_key(&self, key: Option<KeyHash>) -> bool {
        self.count_key_change(self.admin_key.replace(key) != key)
    }

    pub(crate) fn set_token_keys(&self, keys: Option<TokenKeys>) -> bool {
        let tokens = self.tokens.as_ref();
        self.count_key_change(tokens.is_some_and(|tokens| tokens.set_keys(keys)))
    }

    pub(crate) async fn wait_for_unknown_token_key(&self) {
        match &self.tokens {
            Some(tokens) => tokens.wait_for_unknown_key().await,
            None => std::future::pending().await,
        }
    }

    fn count_key_change(&self, has_changed: bool) -> bool {
        self.key_changes.update(|count| count + u64::from(has_changed));
        has_changed
    }
}
