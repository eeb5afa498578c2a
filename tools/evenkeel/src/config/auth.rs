//! The `auth` section.

use std::net::IpAddr;
use std::path::PathBuf;

use evenkeel_gateway::security::credentials::RoleMapping;
use serde::{Deserialize, Serialize};
use ureq::http::Uri;

use super::{Config, ConfigError, ensure, value};

/// With more leeway, a token could outlast its expiry by five seconds.
const LEEWAY_MS_MAX: u64 = 4_000;
/// One second to one day.
const REFRESH_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Auth {
    pub enabled: bool,
    #[serde(deserialize_with = "value::optional_path")]
    pub admin_key_file: Option<PathBuf>,
    pub jwt: Jwt,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Jwt {
    pub issuer: Option<String>,
    pub audience: Option<String>,
    #[serde(deserialize_with = "value::optional_path")]
    pub keys_file: Option<PathBuf>,
    pub jwks_url: Option<String>,
    #[serde(deserialize_with = "value::optional_path")]
    pub jwks_ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::optional_path")]
    pub jwks_token_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::milliseconds")]
    pub jwks_refresh_ms: u64,
    pub user_claim: String,
    pub roles_claim: Option<String>,
    pub role_mappings: Vec<RoleMapping>,
    #[serde(deserialize_with = "value::milliseconds")]
    pub leeway_ms: u64,
}

impl Jwt {
    /// Returns whether tokens are accepted.
    pub(crate) fn has_keys(&self) -> bool {
        self.keys_file.is_some() || self.jwks_url.is_some()
    }
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let jwt = &config.auth.jwt;
    let Jwt { leeway_ms, jwks_refresh_ms, .. } = jwt;
    ensure(jwt.keys_file.is_none() || jwt.jwks_url.is_none(), || {
        "`auth.jwt.keys_file` and `auth.jwt.jwks_url` are both set: use one of them".to_owned()
    })?;
    for (name, value) in [("issuer", &jwt.issuer), ("audience", &jwt.audience)] {
        ensure(value.is_some() == jwt.has_keys(), || match value {
            Some(_) => {
                format!("`auth.jwt.{name}` needs `auth.jwt.keys_file` or `auth.jwt.jwks_url`")
            }
            None => format!("`auth.jwt.{name}` must be set, because every token is checked for it"),
        })?;
    }
    for RoleMapping { claim, value, roles, .. } in &jwt.role_mappings {
        ensure(!claim.is_empty() && !value.is_empty() && !roles.is_empty(), || {
            "each of `auth.jwt.role_mappings` needs a `claim`, a `value` and `roles`".to_owned()
        })?;
    }
    let roles_claim = jwt.roles_claim.iter().map(|claim| ("roles_claim", claim));
    for (name, value) in roles_claim.chain([("user_claim", &jwt.user_claim)]) {
        ensure(!value.is_empty(), || format!("`auth.jwt.{name}` is empty, must name a claim"))?;
    }
    ensure(*leeway_ms <= LEEWAY_MS_MAX, || {
        format!("`auth.jwt.leeway_ms` is {leeway_ms}, must be 0 to {LEEWAY_MS_MAX}")
    })?;
    ensure(REFRESH_MS.contains(jwks_refresh_ms), || {
        let min = REFRESH_MS.start();
        let max = REFRESH_MS.end();
        format!("`auth.jwt.jwks_refresh_ms` is {jwks_refresh_ms}, must be {min} to {max}")
    })?;
    for (name, file) in [("ca", &jwt.jwks_ca_file), ("token", &jwt.jwks_token_file)] {
        ensure(file.is_none() || jwt.jwks_url.is_some(), || {
            format!("`auth.jwt.jwks_{name}_file` needs `auth.jwt.jwks_url`")
        })?;
    }
    let problem = jwt.jwks_url.as_deref().and_then(|url| check_url(url).err());
    problem.map_or(Ok(()), |it| Err(ConfigError::Invalid(format!("`auth.jwt.jwks_url` {it}"))))
}

/// Returns whether a URL's host is this machine.
pub(crate) fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// The error does not quote the URL, which may have a password.
fn check_url(text: &str) -> Result<(), &'static str> {
    let url: Uri = text.parse().map_err(|_| "is not a URL")?;
    if url.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("must not have a user name or a password");
    }
    match url.scheme_str() {
        Some("https") => Ok(()),
        Some("http") if is_loopback(&url) => Ok(()),
        _ => Err("must start with https://, or with http:// and a loopback address"),
    }
}
