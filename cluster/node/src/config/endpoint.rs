//! Where the configuration says that a member is: at an address, or wherever a host name points.
//!
//! **Invariant.** A name is a hint. Name servers are late, down and of different minds, so nothing that members must
//! agree on is made of what one of them has heard there, and nothing that has another way waits for them
//! ([0055](../../../docs/decisions/0055-a-name-is-a-hint.md)).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use evenkeel_runtime::net;

/// RFC 1035, 2.3.4.
const HOST_SIZE_MAX: usize = 253;

const LABEL_SIZE_MAX: usize = 63;

/// Of a name's addresses so many count: each that is wrong may cost a dial its time-out.
const ADDRESS_COUNT_MAX: usize = 4;

/// `10.0.0.1:7001`, `[::1]:7001` or `db-1.example.org:7001`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// Nobody has to be asked.
    Address(SocketAddr),
    /// It is looked up again and again.
    Name {
        /// In lower case.
        host: String,
        /// Of TCP.
        port: u16,
    },
}

impl Endpoint {
    /// Its address, if it is one.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Endpoint::Address(address) => Some(*address),
            Endpoint::Name { .. } => None,
        }
    }

    /// What the first map has, the same for whoever works it out: of a name `0.0.0.0`, until its member says more.
    pub(crate) fn at_first(&self) -> SocketAddr {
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
                "`{text}` is neither an address nor a host name with a port, such as 10.0.0.1:7001, \
                 [::1]:7001 or db-1.example.org:7001"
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

/// RFC 1123, 2.1, and the underscores of Docker Compose. What ends in a number is a misspelt address.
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

/// Asks where an endpoint is, as often as somebody wants to know. Trouble is told once, and so is its end.
pub(crate) struct Lookup {
    endpoint: Endpoint,
    /// Where this node listens, if the endpoint is its own.
    listen: Option<IpAddr>,
    has_failed: bool,
}

impl Lookup {
    /// Of another member.
    pub(crate) fn new(endpoint: &Endpoint) -> Lookup {
        Lookup { endpoint: endpoint.clone(), listen: None, has_failed: false }
    }

    /// Of this node, which will tell others what it finds.
    pub(crate) fn own(endpoint: &Endpoint, listen: SocketAddr) -> Lookup {
        Lookup { listen: Some(listen.ip()), ..Lookup::new(endpoint) }
    }

    /// The likeliest first; none if nobody knows. Takes as long as the name server does.
    pub(crate) async fn addresses(&mut self) -> Vec<SocketAddr> {
        let Endpoint::Name { host, port } = &self.endpoint else {
            return vec![self.endpoint.at_first()];
        };
        let said = net::resolve(host).await.map_err(|error| error.to_string());
        let found = said.and_then(|said| usable(host, said, self.listen));
        match (&found, std::mem::replace(&mut self.has_failed, found.is_err())) {
            (Err(problem), false) => tracing::warn!(
                host,
                problem,
                "a host name of `cluster.nodes` does not resolve; it is asked for again and again"
            ),
            (Ok(_), true) => tracing::info!(host, "the host name resolves now"),
            _ => (),
        }
        found.into_iter().flatten().map(|ip| SocketAddr::new(ip, *port)).collect()
    }
}

/// Of what a name server has said; `listen` if it is this node's own name.
fn usable(host: &str, said: Vec<IpAddr>, listen: Option<IpAddr>) -> Result<Vec<IpAddr>, String> {
    let mut found = Vec::new();
    for ip in said.into_iter().filter(|ip| !ip.is_unspecified()) {
        if !found.contains(&ip) {
            found.push(ip);
        }
    }
    if found.is_empty() {
        return Err("it has no address".to_owned());
    }
    if let Some(listen) = listen {
        // Debian's `/etc/hosts` has a machine's own name at 127.0.1.1: clients would be sent to themselves.
        found.retain(|ip| !ip.is_loopback() || listen.is_loopback() || host == "localhost");
        if found.contains(&listen) || found.is_empty() && !listen.is_unspecified() {
            return Ok(vec![listen]);
        }
        if found.is_empty() {
            let problem = "on this machine it is a loopback address, which others cannot dial: correct \
                           /etc/hosts, or name the machine's address in `listen`";
            return Err(problem.to_owned());
        }
        found.sort_by_key(|ip| ip.is_ipv4() != listen.is_ipv4());
    }
    found.truncate(ADDRESS_COUNT_MAX);
    Ok(found)
}

#[cfg(test)]
mod tests;
