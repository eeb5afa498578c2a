//! Loads and reloads the certificates.

use evenkeel_gateway::security::TlsOptions;

use crate::config::Config;
use crate::failure::Failure;

pub(super) fn options(_config: &Config) -> Result<TlsOptions, Failure> {
    Ok(TlsOptions::default())
}
