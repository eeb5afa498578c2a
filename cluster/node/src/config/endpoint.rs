//! A member's configured address, either an IP address or a host name, and its resolution.
//!
//! **Invariant.** A DNS result is only a hint. Name servers can be slow, down or inconsistent. So
//! no state that members must agree on is derived from a lookup, and nothing waits for a lookup if
//! it has an alternative.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use evenkeel_runtime::net;

/// Length limits from RFC 1035, section 2.3.4.
const HOST_SIZE_MAX: usize = 253;

const LABEL_SIZE_MAX: usize = 63;

/// Maximum number of addresses used per host name. Each wrong one can cost a connect timeout.
const ADDRESS_COUNT_MAX: usize = 4;

/// An address such as `10.0.0.1:7001`, `[::1]:7001` or `db-1.example.org:7001`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// An IP address and port, which need no lookup.
    Address(SocketAddr),
    /// A host name and port. The name is resolved again periodically.
    Name {
        /// The host name, in lower case.
        host: String,
        /// The TCP port.
        port: u16,
    },
}

impl Endpoint {
    /// Returns the socket address, or `None` for a host name.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Endpoint::Address(address) => Some(*address),
            Endpoint::Name { .. } => None,
        }
    }

    /// Returns the address for the initial placement map, which must be the same on every node. A
    /// host name maps to `0.0.0.0` until its member advertises an address.
    pub(crate) fn initial_address(&self) -> SocketAddr {
        match self {
            Endpoint::Address(address) => *address,
            Endpoint::Name { port, .. } => SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), *port),
        }
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        if let Ok(address) = text.parse() {
            return Ok(Endpoint::Address(address));
        }
        let name = text.rsplit_once(':').filter(|(host, _)| is_host_name(host));
        let name =
            name.and_then(|(host, port)| Some((host.to_ascii_lowercase(), port.parse().ok()?)));
        name.map(|(host, port)| Endpoint::Name { host, port }).ok_or_else(|| {
            format!(
                "`{text}` is neither an address nor a host name with a port, such as \
                 10.0.0.1:7001, [::1]:7001 or db-1.example.org:7001"
            )
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Address(address) => address.fmt(formatter),
            Endpoint::Name { host, port } => write!(formatter, "{host}:{port}"),
        }
    }
}

/// Checks the syntax of RFC 1123, section 2.1, but allows underscores, which Docker Compose uses. A
/// name whose last label is numeric is rejected as a mistyped IP address.
fn is_host_name(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=LABEL_SIZE_MAX).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    host.len() <= HOST_SIZE_MAX
        && host.split('.').all(is_label)
        && !host.rsplit('.').next().is_some_and(is_number)
}

/// Resolves an endpoint on demand. Logs only the first failure and the following recovery.
pub(crate) struct Lookup {
    endpoint: Endpoint,
    /// This node's listen address, if the endpoint is its own.
    listen: Option<IpAddr>,
    has_failed: bool,
}

impl Lookup {
    /// Creates a lookup for another member's endpoint.
    pub(crate) fn new(endpoint: &Endpoint) -> Lookup {
        Lookup { endpoint: endpoint.clone(), listen: None, has_failed: false }
    }

    /// Creates a lookup for this node's own endpoint, whose result it will advertise.
    pub(crate) fn own(endpoint: &Endpoint, listen: SocketAddr) -> Lookup {
        Lookup { listen: Some(listen.ip()), ..Lookup::new(endpoint) }
    }

    /// Returns the addresses, most likely first, or none if the lookup fails. Has no timeout of its
    /// own.
    pub(crate) async fn addresses(&mut self) -> Vec<SocketAddr> {
        let Endpoint::Name { host, port } = &self.endpoint else {
            return vec![self.endpoint.initial_address()];
        };
        let resolved = net::resolve(host).await.map_err(|error| error.to_string());
        let found = resolved.and_then(|resolved| usable(host, resolved, self.listen));
        match (&found, std::mem::replace(&mut self.has_failed, found.is_err())) {
            (Err(problem), false) => tracing::warn!(
                host,
                problem,
                "a host name in `cluster.nodes` does not resolve; retrying"
            ),
            (Ok(_), true) => tracing::info!(host, "the host name resolves again"),
            _ => (),
        }
        found.into_iter().flatten().map(|ip| SocketAddr::new(ip, *port)).collect()
    }
}

/// Filters and orders the result of a lookup. `listen` is set if `host` is this node's own name.
fn usable(
    host: &str,
    resolved: Vec<IpAddr>,
    listen: Option<IpAddr>,
) -> Result<Vec<IpAddr>, String> {
    let mut found = Vec::new();
    for ip in resolved.into_iter().filter(|ip| !ip.is_unspecified()) {
        if !found.contains(&ip) {
            found.push(ip);
        }
    }
    if found.is_empty() {
        return Err("the name has no address".to_owned());
    }
    if let Some(listen) = listen {
        // Debian's `/etc/hosts` maps the machine's own name to 127.0.1.1. Advertising that would
        // redirect clients to their own machines.
        found.retain(|ip| !ip.is_loopback() || listen.is_loopback() || host == "localhost");
        if found.contains(&listen) || found.is_empty() && !listen.is_unspecified() {
            return Ok(vec![listen]);
        }
        if found.is_empty() {
            let problem = "the name resolves to a loopback address on this machine, which other \
                           machines cannot reach: correct /etc/hosts, or set `listen` to the \
                           machine's address";
            return Err(problem.to_owned());
        }
        found.sort_by_key(|ip| ip.is_ipv4() != listen.is_ipv4());
    }
    found.truncate(ADDRESS_COUNT_MAX);
    Ok(found)
}

#[cfg(test)]
mod tests;
