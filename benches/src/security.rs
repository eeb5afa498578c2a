//! TLS and authentication for the load generator, with the options of the other client commands.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use clap::builder::BoolishValueParser;
use evenkeel_runtime::tls::Connector;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::error::BenchError;

/// Options for TLS and authentication.
#[derive(Debug, Args)]
pub(crate) struct SecurityArguments {
    /// Use TLS. Without --ca-file, trust the CAs of the operating system.
    #[arg(long, env = "EVENKEEL_TLS", hide_env_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    pub(crate) tls: bool,
    /// Use TLS, and trust the CAs in this PEM file.
    #[arg(long, value_name = "FILE", env = "EVENKEEL_CA_FILE", hide_env_values = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Use TLS, and present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", env = "EVENKEEL_CERT_FILE", hide_env_values = true)]
    pub(crate) cert_file: Option<PathBuf>,
    /// Private key of the client certificate, unless it is in the same file.
    #[arg(long, value_name = "FILE", env = "EVENKEEL_KEY_FILE", hide_env_values = true)]
    #[arg(requires = "cert_file")]
    pub(crate) key_file: Option<PathBuf>,
    /// Authenticate with the API key or JWT in this file. Without a file, the variable
    /// EVENKEEL_TOKEN can hold the token itself.
    #[arg(long, value_name = "FILE", env = "EVENKEEL_TOKEN_FILE", hide_env_values = true)]
    pub(crate) token_file: Option<PathBuf>,
}

/// How the generator connects. The default is plain text without a credential.
#[derive(Clone, Default)]
pub(crate) struct Security {
    pub tls: Option<Arc<ClientConfig>>,
    /// The host names that addresses were resolved from.
    pub names: Vec<(SocketAddr, String)>,
    pub token: Option<String>,
}

impl SecurityArguments {
    /// Reads the files, and `EVENKEEL_TOKEN` if there is no token file.
    pub(crate) fn load(&self) -> Result<Security, BenchError> {
        let ca = self.ca_file.as_deref().map(read).transpose()?;
        let chain = self.cert_file.as_deref().map(read).transpose()?;
        let key = self.key_file.as_deref().map(read).transpose()?;
        let identity = chain.as_deref().map(|chain| (chain, key.as_deref().unwrap_or(chain)));
        let has_tls = self.tls || ca.is_some() || chain.is_some();
        let tls = has_tls.then(|| client_config(ca.as_deref(), identity)).transpose()?;
        let token = match &self.token_file {
            Some(file) => Some(read(file)?),
            None => std::env::var("EVENKEEL_TOKEN").ok().filter(|text| !text.is_empty()),
        };
        let token = token.map(|text| text.trim().to_owned());
        if token.as_ref().is_some_and(|it| it.is_empty() || it.contains(char::is_control)) {
            return Err(BenchError::Usage("the token must be one line of UTF-8 text".to_owned()));
        }
        Ok(Security { tls, names: Vec::new(), token })
    }
}

impl Security {
    /// Returns the name for which the certificate at `address` must be valid.
    pub(crate) fn server_name(&self, address: SocketAddr) -> io::Result<ServerName<'static>> {
        match self.names.iter().find(|(named, _)| *named == address) {
            Some((_, name)) => ServerName::try_from(name.clone()).map_err(io::Error::other),
            None => Ok(address.ip().into()),
        }
    }
}

impl std::fmt::Debug for Security {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Security").finish_non_exhaustive()
    }
}

/// Builds TLS settings from the PEM text of the CAs, and of a certificate chain and its key.
pub(crate) fn client_config(
    ca: Option<&str>,
    identity: Option<(&str, &str)>,
) -> Result<Arc<ClientConfig>, BenchError> {
    let identity = identity.map(|(chain, key)| (chain.as_bytes(), key.as_bytes()));
    match Connector::from_pem(ca.map(str::as_bytes), identity) {
        Ok(connector) => Ok(connector.client_config()),
        Err(error) => Err(BenchError::Usage(format!("a TLS file cannot be used: {error}"))),
    }
}

/// Reads a text file, without its byte order mark.
pub(crate) fn read(path: &Path) -> Result<String, BenchError> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| BenchError::Usage(format!("cannot read `{}`: {error}", path.display())))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
