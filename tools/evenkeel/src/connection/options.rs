//! The options of every command that connects to a node: its address, TLS and the credential.
//!
//! **Invariant.** A token is never an argument, where other processes could see it, and no message
//! or help text contains it.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use evenkeel_client::Security;
use evenkeel_node::config::Endpoint;
use evenkeel_runtime::tls::{Connector, TlsError};
use zeroize::Zeroizing;

use super::Connection;
use crate::certs::read_pem;
use crate::failure::{Exit, Failure};
use crate::flag_values::path;
use crate::input;
use crate::output::print_notice;

const ADDRESS_VARIABLE: &str = "EVENKEEL_ADDRESS";
pub(crate) const SOURCE_PASSWORD_VARIABLE: &str = "EVENKEEL_SOURCE_PASSWORD";
const TOKEN_VARIABLE: &str = "EVENKEEL_TOKEN";

/// The environment variables of clients. A node's configuration ignores them without a warning.
pub(crate) const CLIENT_VARIABLES: [&str; 8] = [
    SOURCE_PASSWORD_VARIABLE,
    ADDRESS_VARIABLE,
    "EVENKEEL_TLS",
    "EVENKEEL_CA_FILE",
    "EVENKEEL_CERT_FILE",
    "EVENKEEL_KEY_FILE",
    "EVENKEEL_TOKEN_FILE",
    TOKEN_VARIABLE,
];

/// Maximum size of a token file, in bytes.
const TOKEN_FILE_SIZE_MAX: usize = 64 * 1024;

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection options")]
pub(crate) struct ClientArguments {
    /// Client address of any node. With TLS, the node's certificate must be valid for HOST.
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "HOST:PORT", value_parser = address)]
    #[arg(env = ADDRESS_VARIABLE, hide_env_values = true)]
    address: Address,
    /// Use TLS. Without --ca-file, trust the CAs of the operating system.
    #[arg(long, env = "EVENKEEL_TLS", hide_env_values = true)]
    #[arg(value_parser = BoolishValueParser::new())]
    tls: bool,
    /// Use TLS, and trust the CAs in this PEM file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    #[arg(env = "EVENKEEL_CA_FILE", hide_env_values = true)]
    ca_file: Option<PathBuf>,
    /// Use TLS, and present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    #[arg(env = "EVENKEEL_CERT_FILE", hide_env_values = true)]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate, unless it is in the same file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    #[arg(env = "EVENKEEL_KEY_FILE", hide_env_values = true)]
    key_file: Option<PathBuf>,
    /// Authenticate with the API key or JWT in this file. Without a file, the variable
    /// EVENKEEL_TOKEN can hold the token itself.
    #[arg(long, value_name = "FILE", value_parser = path())]
    #[arg(env = "EVENKEEL_TOKEN_FILE", hide_env_values = true)]
    token_file: Option<PathBuf>,
    /// The files are read only once, because the token may come from a pipe.
    #[arg(skip)]
    security: OnceCell<Security>,
    #[command(flatten)]
    _end: EndOfHeading,
}

/// Keeps the options that follow `ClientArguments` out of its section of the help text.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = None::<&str>)]
struct EndOfHeading {}

/// An address, and the host name that it was resolved from.
#[derive(Debug, Clone)]
struct Address {
    resolved: SocketAddr,
    host: Option<String>,
}

impl ClientArguments {
    pub(crate) fn address(&self) -> SocketAddr {
        self.address.resolved
    }

    /// Connects to the node. `timeout` applies to that and to every reply.
    pub(crate) async fn connect(&self, timeout: Duration) -> Result<Connection, Failure> {
        Connection::open(self.address(), self.security()?, timeout).await
    }

    /// Reads the files that the options name.
    pub(crate) fn security(&self) -> Result<Security, Failure> {
        if let Some(security) = self.security.get() {
            return Ok(security.clone());
        }
        let ca = self.ca_file.as_deref();
        let chain = self.cert_file.as_deref();
        let key = self.key_file.as_deref();
        if key.is_some() && chain.is_none() {
            return Err(Failure::new(Exit::Usage, "--key-file needs --cert-file").hint(
                "It is the key of a client certificate. Pass an API key with --token-file, and the \
                 key of a backup with --backup-key-file.",
            ));
        }
        let has_tls = self.tls || ca.is_some() || chain.is_some();
        let mut security = Security::default();
        if has_tls {
            let identity = chain.map(|chain| (chain, key.unwrap_or(chain)));
            security = security.with_tls(connector(ca, identity)?);
        }
        let host = self.address.host.clone().unwrap_or_else(|| self.address().ip().to_string());
        security = security.with_server_name(self.address(), &host);
        if let Some(token) = self.token()? {
            if !has_tls && !self.address().ip().is_loopback() {
                print_notice("warning: without TLS, the token crosses the network in the clear");
            }
            security = security.with_token(&token);
        }
        Ok(self.security.get_or_init(|| security).clone())
    }

    fn token(&self) -> Result<Option<Zeroizing<String>>, Failure> {
        if let Some(file) = &self.token_file {
            return read_token(file).map(Some);
        }
        let text = std::env::var_os(TOKEN_VARIABLE).filter(|text| !text.is_empty());
        let token = text.map(|text| parse_token(text.as_encoded_bytes())).transpose();
        token.map_err(|reason| {
            Failure::new(Exit::Usage, format!("cannot use {TOKEN_VARIABLE}: {reason}"))
        })
    }
}

/// Reads the CAs, and a client's certificate chain and private key.
pub(crate) fn connector(
    ca: Option<&Path>,
    identity: Option<(&Path, &Path)>,
) -> Result<Connector, Failure> {
    let unusable = |file: &Path, error: &dyn std::error::Error| {
        Failure::new(Exit::Usage, format!("cannot use `{}`", file.display())).because(error)
    };
    let read = |file: &Path| read_pem(file).map_err(|error| unusable(file, &error));
    let roots = ca.map(read).transpose()?;
    let pair = identity.map(|(chain, key)| Ok((read(chain)?, read(key)?))).transpose()?;
    let pair = pair.as_ref().map(|(chain, key)| (chain.as_bytes(), key.as_bytes()));
    Connector::from_pem(roots.as_ref().map(|roots| roots.as_bytes()), pair).map_err(|error| match (
        &error, ca, identity,
    ) {
        (TlsError::Roots(_), Some(file), _)
        | (TlsError::Certificate(_), _, Some((file, _)))
        | (TlsError::Key(_) | TlsError::KeyMismatch, _, Some((_, file))) => unusable(file, &error),
        _ => Failure::new(Exit::Usage, "cannot use the CAs of the operating system")
            .because(&error)
            .hint("Pass the cluster's CA with --ca-file."),
    })
}

/// Reads a file that holds one API key or JWT.
pub(crate) fn read_token(file: &Path) -> Result<Zeroizing<String>, Failure> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOKEN_FILE_SIZE_MAX + 1));
    let read = File::open(file)
        .and_then(|file| file.take(TOKEN_FILE_SIZE_MAX as u64 + 1).read_to_end(&mut bytes));
    let name = file.to_string_lossy();
    // These are the first characters of every API key and of every JWT.
    if read.is_err() && (name.starts_with("ek_") || name.starts_with("eyJ")) {
        return Err(Failure::new(Exit::Usage, "--token-file takes a file name, not the token")
            .hint(format!("Save the token in a file, or put it in {TOKEN_VARIABLE}.")));
    }
    read.and_then(|_| parse_token(&bytes).map_err(io::Error::other)).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot use the token file `{name}`")).because(&error)
    })
}

fn parse_token(bytes: &[u8]) -> Result<Zeroizing<String>, &'static str> {
    let text = Zeroizing::new(input::decode(bytes));
    match text.trim() {
        _ if TOKEN_FILE_SIZE_MAX < bytes.len() => Err("it is too large for a token"),
        "" => Err("it is empty"),
        token if token.contains(char::is_control) => Err("it must be one line with only the token"),
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

fn address(text: &str) -> Result<Address, String> {
    let resolved = input::address(text).map_err(|reason| {
        match std::env::var(ADDRESS_VARIABLE).is_ok_and(|value| value == text) {
            true => format!("{reason} (the value is from {ADDRESS_VARIABLE})"),
            false => reason,
        }
    })?;
    let host = match text.trim().parse()? {
        Endpoint::Address(_) => None,
        Endpoint::Name { host, .. } => Some(host),
    };
    Ok(Address { resolved, host })
}
