//! Supplies the keys that verify tokens, from `auth.jwt.keys_file` or `auth.jwt.jwks_url`.
//!
//! **Invariant.** A failed read or fetch keeps the current keys.

use std::io;
use std::path::Path;
use std::time::Duration;

use evenkeel_gateway::gateway::Gateway;
use evenkeel_gateway::security::credentials::{TokenKeys, TokenOptions};
use evenkeel_runtime::{sleep, timeout};
use tracing::{info, warn};

use super::{FILE_POLL_INTERVAL, jwks, read_file};
use crate::config::auth::Jwt;
use crate::connection::read_token;
use crate::failure::{Exit, Failure};
use crate::serve::blocking::on_thread;

/// The pause after a fetch, in which no token can cause another. A failed fetch is repeated after
/// it.
const FETCH_PAUSE: Duration = Duration::from_secs(5);

/// Returns the settings for a node that starts, or `None` if it accepts no tokens. Fetches nothing.
pub(super) fn options(jwt: &Jwt) -> Result<Option<TokenOptions>, Failure> {
    let (Some(issuer), Some(audience)) = (&jwt.issuer, &jwt.audience) else { return Ok(None) };
    let failure = |name: &str, path: &Path, error: io::Error| {
        let message = format!("cannot use `{}` (`auth.jwt.{name}`)", path.display());
        Failure::new(Exit::Usage, message).because(&error)
    };
    if let Some(path) = &jwt.jwks_ca_file {
        crate::serve::https::tls_config(Some(path))
            .map_err(|error| failure("jwks_ca_file", path, error))?;
    }
    jwt.jwks_token_file.as_deref().map(read_token).transpose()?;
    let mut options = TokenOptions::default();
    if let Some(path) = &jwt.keys_file {
        let keys = read(path).and_then(|keys| match keys.count() {
            0 => Err(io::Error::other("it has no key for HS256, RS256, ES256 or EdDSA")),
            _ => Ok(keys),
        });
        options.keys = Some(keys.map_err(|error| failure("keys_file", path, error))?);
    }
    (options.issuer, options.audience) = (issuer.clone(), audience.clone());
    (options.user_claim, options.roles_claim) =
        (jwt.user_claim.clone(), jwt.roles_claim.clone().unwrap_or_default());
    options.role_mappings.clone_from(&jwt.role_mappings);
    options.leeway_ms = jwt.leeway_ms;
    Ok(Some(options))
}

/// Gives the gateway the current keys.
pub(super) async fn watch(jwt: &Jwt, gateway: &Gateway) -> ! {
    let mut source = Source { gateway, last_error: None };
    match (&jwt.keys_file, &jwt.jwks_url) {
        (Some(path), _) => loop {
            sleep(FILE_POLL_INTERVAL).await;
            let owned = path.clone();
            source.apply(&path.display().to_string(), on_thread(move || read(&owned)).await);
        },
        (None, Some(url)) => loop {
            let owned = url.clone();
            let settings = jwt.clone();
            source.apply(url, on_thread(move || jwks::fetch(&owned, &settings)).await);
            let interval = Duration::from_millis(jwt.jwks_refresh_ms);
            sleep(FETCH_PAUSE.min(interval)).await;
            if source.last_error.is_none() {
                let rest = interval.saturating_sub(FETCH_PAUSE);
                let _or_due = timeout(rest, gateway.wait_for_unknown_token_key()).await;
            }
        },
        (None, None) => std::future::pending().await,
    }
}

/// Applies and logs the results from a file or a URL.
struct Source<'a> {
    gateway: &'a Gateway,
    /// The error of the last attempt. It is logged only when it changes.
    last_error: Option<String>,
}

impl Source<'_> {
    fn apply(&mut self, source: &str, result: io::Result<TokenKeys>) {
        let error = result.as_ref().err().map(ToString::to_string);
        let keys = result.ok();
        let count = keys.as_ref().map(TokenKeys::count);
        if self.gateway.set_token_keys(keys) || error.is_none() && self.last_error.is_some() {
            info!(
                target: "audit", event = "token_keys", source, count,
                "loaded the keys that verify tokens"
            );
        }
        if error.is_some() && error != self.last_error {
            warn!(
                source,
                error, "cannot load the keys that verify tokens; keeping the current ones"
            );
        }
        self.last_error = error;
    }
}

fn read(path: &Path) -> io::Result<TokenKeys> {
    TokenKeys::from_file(&read_file(path)?).map_err(io::Error::other)
}
