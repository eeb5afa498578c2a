//! Fetches a JSON Web Key Set (JWKS) over HTTP. The functions block.

use std::io;
use std::time::Duration;

use evenkeel_gateway::security::credentials::TokenKeys;
use ureq::Agent;
use ureq::http::{StatusCode, Uri};

use super::FILE_SIZE_MAX;
use crate::config::auth::{Jwt, is_loopback};
use crate::connection::read_token;
use crate::serve::https::tls_config;

/// The time limit of one fetch, from the name lookup to the end of the body.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the keys. It follows no redirect, so they come from the configured host.
pub(super) fn fetch(url: &str, settings: &Jwt) -> io::Result<TokenKeys> {
    let url: Uri = url.parse().map_err(io::Error::other)?;
    let mut config = Agent::config_builder()
        .timeout_global(Some(FETCH_TIMEOUT))
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent(concat!("evenkeel/", env!("CARGO_PKG_VERSION")));
    if is_loopback(&url) {
        config = config.proxy(None);
    }
    if url.scheme_str() == Some("https") {
        config = config.tls_config(tls_config(settings.jwks_ca_file.as_deref())?);
    }
    let mut request = config.build().new_agent().get(url);
    if let Some(path) = &settings.jwks_token_file {
        let token = read_token(path).map_err(|failure| io::Error::other(failure.to_string()))?;
        request = request.header("authorization", format!("Bearer {}", *token));
    }
    let mut response = request.call().map_err(io::Error::other)?;
    if response.status() != StatusCode::OK {
        return Err(io::Error::other(format!("the server answered {}", response.status())));
    }
    let body = response.body_mut().with_config().limit(FILE_SIZE_MAX).read_to_vec();
    TokenKeys::from_published_jwks(&body.map_err(io::Error::other)?).map_err(io::Error::other)
}
