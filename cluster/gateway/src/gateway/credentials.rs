//! Changes the credentials of a running gateway.

use evenkeel_runtime::{Either, either};

use super::Gateway;
use crate::security::credentials::accounts::Accounts;
use crate::security::credentials::{Authenticator, KeyHash, TokenKeys};

impl Gateway {
    /// Replaces the admin key, which ends the logins with the old one. Returns whether it changed.
    pub fn set_admin_key(&self, key: Option<KeyHash>) -> bool {
        self.authenticator().set_admin_key(key)
    }

    /// Replaces the keys that verify tokens, which ends the logins that a removed key has verified.
    /// `None` reports a failed fetch, and keeps the keys. Returns whether they changed.
    pub fn set_token_keys(&self, keys: Option<TokenKeys>) -> bool {
        self.authenticator().set_token_keys(keys)
    }

    /// Waits for a token that names an unknown key. The caller must fetch the keys next: until it
    /// calls `set_token_keys`, clients with such tokens are told to try again.
    pub async fn wait_for_unknown_token_key(&self) {
        self.authenticator().wait_for_unknown_token_key().await
    }

    /// Keeps this node's users, roles and API keys current. No API key works unless it runs.
    ///
    /// `save` gets each new state for `restore_accounts`, and returns whether it has stored it.
    pub async fn follow_accounts(&self, save: impl AsyncFnMut(Vec<u8>) -> bool) -> ! {
        let store = &self.authenticator().store;
        let node = &self.shared.service;
        let (Either::Left(never) | Either::Right(never)) =
            either(store.poll(node), store.save_changes(node, save)).await;
        never
    }

    /// Authenticates from a saved state until the cluster answers.
    ///
    /// # Errors
    /// Returns why the state cannot be used.
    pub fn restore_accounts(&self, saved: &[u8]) -> Result<(), String> {
        if !self.shared.service.has_system_keyspace() {
            return Err("this cluster has stored no users, roles or API keys".to_owned());
        }
        Accounts::decode(saved).map(|accounts| self.authenticator().store.restore(accounts))
    }

    /// Returns the number of API keys, or `None` until this node has loaded them.
    pub fn api_key_count(&self) -> Option<usize> {
        self.authenticator().store.last_known().map(|accounts| accounts.keys.len())
    }

    fn authenticator(&self) -> &Authenticator {
        &self.shared.security.authenticator
    }
}
