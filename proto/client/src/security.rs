//! The TLS settings and the credential of a client, and the replies that deny access.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_runtime::tls::{Connector, NODE_HOST_NAME};
use evenkeel_wire::reply::Reply;

use crate::error::ClientError;

/// How a client protects its connections and identifies itself. The default is plain text without a
/// credential. `T` holds the TLS settings, and differs for the blocking client.
///
/// ```no_run
/// use evenkeel_client::{Client, Options, Security};
/// use evenkeel_runtime::tls::Connector;
///
/// # async fn example(ca: &[u8], key: &str) -> Result<(), Box<dyn std::error::Error>> {
/// let address = "127.0.0.1:7001".parse()?;
/// let security = Security::default()
///     .with_tls(Connector::from_pem(Some(ca), None)?)
///     .with_server_name(address, "localhost")
///     .with_token(key);
/// let mut client = Client::connect_secure(address, Options::default(), &security).await?;
/// client.ask(&[b"SET", b"greeting", b"hello"]).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Security<T = Connector> {
    pub(crate) tls: Option<T>,
    names: Vec<(SocketAddr, String)>,
    token: Option<Arc<str>>,
}

impl<T> Security<T> {
    /// Uses TLS on every connection.
    pub fn with_tls(self, tls: T) -> Security<T> {
        Security { tls: Some(tls), ..self }
    }

    /// Requires the certificate at `address` to be valid for the host name `name`.
    ///
    /// At an address without a name, such as the target of a `MOVED`, the certificate must be valid
    /// for the IP address, for one of the names given here, or for `NODE_HOST_NAME`.
    pub fn with_server_name(mut self, address: SocketAddr, name: &str) -> Security<T> {
        self.names.push((address, name.to_owned()));
        self
    }

    /// Authenticates every connection with an API key or a JWT. Without TLS, the token crosses the
    /// network in the clear.
    pub fn with_token(self, token: &str) -> Security<T> {
        Security { token: Some(token.into()), ..self }
    }

    /// Returns the names to try at an address, in order. There is at least one.
    pub(crate) fn server_names(&self, address: SocketAddr) -> Vec<String> {
        if let Some((_, name)) = self.names.iter().find(|(named, _)| *named == address) {
            return vec![name.clone()];
        }
        let mut names = vec![address.ip().to_string()];
        for (_, name) in &self.names {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        // Without any name, the address is the one that the caller has chosen.
        names.extend((!self.names.is_empty()).then(|| NODE_HOST_NAME.to_owned()));
        names
    }

    /// Returns the command that starts a connection, if it needs one.
    pub(crate) fn first_command(&self) -> Option<Vec<&[u8]>> {
        match &self.token {
            // With the user name, a node without authentication accepts the command too.
            Some(token) => Some(vec![b"AUTH", b"default", token.as_bytes()]),
            // With TLS 1.3, a client learns only at its first read that its certificate was
            // rejected. That must not leave the outcome of the caller's command unknown.
            None => self.tls.as_ref().map(|_| vec![&b"PING"[..]]),
        }
    }

    /// Checks the result of `first_command`. Only `AUTH` has to succeed.
    pub(crate) fn check_first(
        &self,
        result: Result<Reply, ClientError>,
    ) -> Result<(), ClientError> {
        match result.map_err(ClientError::of_first_command)? {
            Reply::Error(text) if self.token.is_some() => Err(ClientError::Server(text)),
            _ => Ok(()),
        }
    }
}

impl<T> Default for Security<T> {
    fn default() -> Security<T> {
        Security { tls: None, names: Vec::new(), token: None }
    }
}

impl<T> fmt::Debug for Security<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Security")
            .field("has_tls", &self.tls.is_some())
            .field("names", &self.names)
            .field("has_token", &self.token.is_some())
            .finish()
    }
}

/// The reason why a node denied a command. A denied command has not been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Denial {
    /// The client sent plain text to a port that requires TLS.
    TlsRequired,
    /// `NOAUTH`: the client has not authenticated.
    NotAuthenticated,
    /// `WRONGPASS`: the credential is unknown, expired or revoked.
    WrongCredential,
    /// `NOPERM`: the user lacks a permission, or the command is switched off.
    Forbidden,
    /// `RATELIMIT`: the client exceeds a rate limit. A later attempt may succeed.
    RateLimited,
}

impl Denial {
    /// Returns the denial that an error reply states, if any.
    pub fn of(text: &str) -> Option<Denial> {
        let prefixes = [
            ("ERR this port requires TLS", Denial::TlsRequired),
            ("NOAUTH ", Denial::NotAuthenticated),
            ("WRONGPASS ", Denial::WrongCredential),
            ("NOPERM ", Denial::Forbidden),
            ("RATELIMIT ", Denial::RateLimited),
        ];
        prefixes.into_iter().find(|(prefix, _)| text.starts_with(prefix)).map(|(_, denial)| denial)
    }
}
