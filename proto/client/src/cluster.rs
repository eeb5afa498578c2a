//! A cluster client that follows `MOVED` redirects.
//!
//! A node that replies `MOVED` has not executed the command, so sending it to another node cannot
//! execute it twice.

use evenkeel_wire::error::ErrorKind;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use evenkeel_wire::reply::Reply;

use crate::client::{Client, Options};
use crate::error::ClientError;
use crate::security::Security;

/// Maximum number of redirects for one command. More are treated as a redirect loop.
const MOVED_COUNT_MAX: usize = 5;

/// Connections to the nodes of a cluster, opened on first use.
#[derive(Debug)]
pub struct ClusterClient {
    /// The nodes to try, in this order, if `current` is unset or unreachable.
    seeds: Vec<SocketAddr>,
    options: Options,
    security: Security,
    clients: BTreeMap<SocketAddr, Client>,
    /// The node that last replied successfully. It is tried first.
    current: Option<SocketAddr>,
}

impl ClusterClient {
    /// Creates a client without connecting. Panics if `seeds` is empty.
    pub fn new(seeds: Vec<SocketAddr>, options: Options) -> ClusterClient {
        assert!(!seeds.is_empty(), "at least one seed node is required");
        let security = Security::default();
        ClusterClient { seeds, options, security, clients: BTreeMap::new(), current: None }
    }

    /// Uses TLS and authentication on the connections that the client opens from now on.
    pub fn with_security(self, security: Security) -> ClusterClient {
        ClusterClient { security, ..self }
    }

    /// Sends a command, following redirects. The reply may be a `Reply::Error`.
    ///
    /// # Errors
    ///
    /// - `Refused` if no node is reachable. The command was not executed.
    /// - `Tls` if a handshake fails. The command was not executed.
    /// - `Server` if there are too many redirects or the token is rejected. The command was not executed.
    /// - Otherwise the errors of `Client::command`. The next command opens a new connection.
    pub async fn command(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        let mut address = self.reachable().await?;
        for _ in 0..=MOVED_COUNT_MAX {
            let client = self.client(address).await?;
            match client.command(arguments).await {
                Ok(Reply::Error(text)) => match moved_to(&text) {
                    Some(leader) => address = leader,
                    None => return Ok(Reply::Error(text)),
                },
                Ok(reply) => {
                    self.current = Some(address);
                    return Ok(reply);
                }
                Err(error) => {
                    self.clients.remove(&address);
                    self.current = None;
                    return Err(error);
                }
            }
        }
        let text =
            format!("ERR redirected {MOVED_COUNT_MAX} times: the nodes disagree about the leader");
        Err(ClientError::Server(text))
    }

    /// Returns the address of a connected node, connecting first if necessary.
    async fn reachable(&mut self) -> Result<SocketAddr, ClientError> {
        let mut last_error = None;
        for address in self.current.into_iter().chain(self.seeds.clone()) {
            match self.client(address).await {
                Ok(_) => return Ok(address),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.expect("there is at least one seed"))
    }

    async fn client(&mut self, address: SocketAddr) -> Result<&mut Client, ClientError> {
        // The `entry` API would hold its borrow while connecting.
        if !self.clients.contains_key(&address) {
            let client = Client::connect_secure(address, self.options, &self.security).await?;
            self.clients.insert(address, client);
        }
        Ok(self.clients.get_mut(&address).expect("the client was inserted above"))
    }
}

/// Extracts the address from an error such as `MOVED 3999 127.0.0.1:7002`.
pub fn moved_to(error: &str) -> Option<SocketAddr> {
    address(error.strip_prefix(ErrorKind::Moved.prefix())?.split(' ').nth(1)?)
}

/// Parses `ip:port`. An IPv6 address may have brackets or, as in Redis, omit them.
pub fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.rsplit_once(':')?;
    let ip = ip.strip_prefix('[').and_then(|ip| ip.strip_suffix(']')).unwrap_or(ip);
    Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?))
}
