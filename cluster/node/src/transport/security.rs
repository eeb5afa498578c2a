//! Applies `PeerSecurity` to connections in both directions, and records why one is refused.
//!
//! **Invariant.** On a TLS connection, the other side acts only under a node name that is in its
//! certificate, or as a member of that server. The exception is a member that relays a connection whose certificate it has checked.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::placement::servers::split_name;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::tls::{Accepted, NodeTls};
use evenkeel_wire::peer::{self, AnyMessage, Message as Frame};

use crate::config::{PeerSecurity, PeerTls, SiblingConnector};
use crate::transport::listener::Refusals;

/// A TLS handshake must complete within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of concurrent inbound handshakes. It leaves most connections to verified peers.
const HANDSHAKE_COUNT_MAX: usize = 64;

const FILTERED: &str = "`firewall.peer` does not allow its address";

const NEEDS_TLS: &str = "it does not use TLS, and this node's `tls.peer` is require; give it a \
    certificate, and set its `tls.peer` to prefer or require";

const TLS_IS_OFF: &str = "it uses TLS, and this node's `tls.peer` is off; set `tls.peer` to accept \
    on all nodes before any node has prefer";

const NOT_A_NODE: &str = "its certificate is not a node certificate; `evenkeel certs node` creates \
    one";

/// The security state that the listener, the links and the bootstrap share.
#[derive(Clone, evenkeel_derive::Tables)]
pub(crate) struct Security {
    settings: PeerSecurity,
    refusals: Rc<Refusals>,
    handshake_count: Rc<Cell<usize>>,
    siblings: Option<SiblingConnector>,
}

/// Where the other end of a connection is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Network,
    /// It is in this process, so no setting restricts the connection.
    Sibling,
}

/// How a connection was opened, so that it can be checked against later settings.
pub(crate) struct Channel {
    address: SocketAddr,
    origin: Origin,
    is_tls: bool,
    /// The node names in the certificate of an inbound TLS connection.
    names: Vec<String>,
    trust_generation: u64,
    /// The generation of the settings that the connection is known to satisfy.
    checked_generation: Cell<u64>,
}

impl Security {
    pub(crate) fn new(settings: PeerSecurity) -> Security {
        let refusals = Rc::new(Refusals::new());
        Security { settings, refusals, handshake_count: Rc::default(), siblings: None }
    }

    pub(crate) fn with_siblings(self, siblings: Option<SiblingConnector>) -> Security {
        Security { siblings, ..self }
    }

    /// Connects to a node in this process. Returns `None` for any other.
    pub(crate) fn connect_sibling(
        &self,
        name: &str,
        address: Option<SocketAddr>,
    ) -> Option<io::Result<(TcpStream, Channel)>> {
        let opened = self.siblings.as_ref()?(name, address)?.map(|stream| {
            let channel = Channel { origin: Origin::Sibling, ..self.channel(&stream) };
            (stream, channel)
        });
        Some(opened)
    }

    pub(crate) fn refusals(&self) -> &Rc<Refusals> {
        &self.refusals
    }

    /// Returns the time that `connect` may need.
    pub(crate) fn connect_time_max(&self) -> Duration {
        self.settings.tls().outbound().map_or(Duration::ZERO, |_| HANDSHAKE_TIMEOUT)
    }

    /// Performs the TLS handshake with the member `name`, if this node dials with TLS.
    pub(crate) async fn connect(
        &self,
        name: &str,
        stream: TcpStream,
    ) -> io::Result<(TcpStream, Channel)> {
        let channel = self.channel(&stream);
        let settings = self.settings.tls();
        let Some(tls) = settings.outbound() else { return Ok((stream, channel)) };
        let handshake = runtime::timeout(HANDSHAKE_TIMEOUT, connect_tls(tls, name, stream)).await;
        let stream = handshake
            .map_err(|_| io::ErrorKind::TimedOut)?
            .inspect_err(|error| self.record_outbound_error(name, &channel, error))?;
        Ok((stream, Channel { is_tls: true, ..channel }))
    }

    /// Records the error of an outbound connection if one side has rejected the other's certificate.
    pub(crate) fn record_outbound_error(&self, name: &str, channel: &Channel, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            let name = if name.is_empty() { "cluster.join" } else { name };
            let message = format!(
                "the TLS handshake with `{name}` at {} failed: {error}; check `tls.cert_file` and \
                 `tls.ca_file` on both nodes",
                channel.address
            );
            self.refusals.record_message(runtime::clock::monotonic_us(), name, message);
        }
    }

    /// Returns whether an outbound connection must be opened again, because the settings changed.
    pub(super) fn is_outdated(&self, channel: &Channel) -> bool {
        self.has_changed_for(channel)
            && (channel.is_tls != self.settings.tls().outbound().is_some()
                || self.is_distrusted(channel))
    }

    /// Applies the address filter to a new inbound connection.
    pub(super) fn admits(&self, address: IpAddr) -> bool {
        let is_allowed = self.settings.allows(address);
        if !is_allowed {
            self.refuse_unnamed(address, FILTERED);
        }
        is_allowed
    }

    /// Performs the TLS handshake of an inbound connection, if it starts with one. Puts the bytes
    /// that it has read from a plain connection into `buffer`. An error is the reason for closing it.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        origin: Origin,
        buffer: &mut BytesMut,
    ) -> Result<(TcpStream, Channel), String> {
        let channel = Channel { origin, ..self.channel(&stream) };
        let settings = self.settings.tls();
        let Some(tls) = settings.inbound().filter(|_| origin == Origin::Network) else {
            return Ok((stream, channel));
        };

        let address = channel.address.ip();
        // Boxed, because the state of a handshake is larger than that of a connection.
        match Box::pin(self.handshake(tls, stream)).await? {
            Accepted::Tls(stream) => match tls.node_names(&stream) {
                names if names.is_empty() => Err(self.refuse_unnamed(address, NOT_A_NODE)),
                names => Ok((stream, Channel { is_tls: true, names, ..channel })),
            },
            // The name is only for the message, so the node does not wait for more bytes.
            Accepted::Plain(_, mut first) if matches!(settings, PeerTls::Require(_)) => {
                Err(match peer::decode_any(&mut first) {
                    Ok(Some(AnyMessage::Base(Frame::Hello(hello)))) => {
                        self.refuse(&hello.name, NEEDS_TLS)
                    }
                    _ => self.refuse_unnamed(address, NEEDS_TLS),
                })
            }
            Accepted::Plain(stream, first) => {
                *buffer = first;
                Ok((stream, channel))
            }
        }
    }

    /// Records a refusal if the first bytes of a plain connection are those of a TLS handshake.
    pub(super) fn check_unexpected_tls(&self, channel: &Channel, first: &[u8]) {
        if !channel.is_tls && runtime::tls::is_handshake(first) {
            self.refuse_unnamed(channel.address.ip(), TLS_IS_OFF);
        }
    }

    /// Checks that the other side of an inbound connection may act as the node `name`.
    pub(super) fn check_name(&self, channel: &Channel, name: &str) -> Result<(), String> {
        match channel.names.first() {
            Some(other) if !covers(&channel.names, name) => {
                let reason = format!(
                    "its certificate is for the node `{other:.255}`; give it a certificate for its \
                     own `node.name`"
                );
                Err(self.refuse(name, &reason))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the current settings still allow an inbound connection.
    pub(super) fn check_inbound(&self, channel: &Channel) -> Result<(), String> {
        let reason = if !self.has_changed_for(channel) {
            return Ok(());
        } else if !self.settings.allows(channel.address.ip()) {
            FILTERED
        } else if !channel.is_tls && matches!(self.settings.tls(), PeerTls::Require(_)) {
            NEEDS_TLS
        } else if self.is_distrusted(channel) {
            "a CA is no longer trusted"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    /// Records a refusal that needs an operator, and returns its reason.
    pub(super) fn refuse(&self, name: &str, reason: &str) -> String {
        self.refusals.record(runtime::clock::monotonic_us(), name, reason);
        reason.to_owned()
    }

    fn refuse_unnamed(&self, address: IpAddr, reason: &str) -> String {
        self.refuse(&address.to_canonical().to_string(), reason)
    }

    async fn handshake(&self, tls: &NodeTls, stream: TcpStream) -> Result<Accepted, String> {
        let address = stream.peer_addr().ip();
        if HANDSHAKE_COUNT_MAX <= self.handshake_count.get() {
            let reason = format!(
                "{HANDSHAKE_COUNT_MAX} TLS handshakes are in progress; restrict the port with \
                 `firewall.peer`"
            );
            return Err(self.refuse_unnamed(address, &reason));
        }
        self.handshake_count.update(|count| count + 1);
        let accepted = runtime::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await;
        self.handshake_count.update(|count| count - 1);
        accepted.map_err(|_| "the TLS handshake timed out")?.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                let reason = format!(
                    "the TLS handshake failed: {error}; check `tls.cert_file` and `tls.ca_file` on \
                     both nodes"
                );
                self.refuse_unnamed(address, &reason)
            }
            // A health check connects and closes, which needs no operator.
            _ => error.to_string(),
        })
    }

    /// Describes a plain connection under the current settings.
    fn channel(&self, stream: &TcpStream) -> Channel {
        Channel {
            address: stream.peer_addr(),
            origin: Origin::Network,
            is_tls: false,
            names: Vec::new(),
            trust_generation: self.settings.trust_generation(),
            // The settings may have changed since the address was checked, so check it again.
            checked_generation: Cell::new(0),
        }
    }

    /// Returns whether the settings have changed since the previous call for this connection.
    fn has_changed_for(&self, channel: &Channel) -> bool {
        let generation = self.settings.generation();
        channel.checked_generation.replace(generation) != generation
            && channel.origin == Origin::Network
    }

    fn is_distrusted(&self, channel: &Channel) -> bool {
        channel.is_tls && channel.trust_generation != self.settings.trust_generation()
    }
}

/// Like `NodeTls::connect`, but accepts the certificate of a member's server.
async fn connect_tls(tls: &NodeTls, name: &str, stream: TcpStream) -> io::Result<TcpStream> {
    if split_name(name).1 == 0 {
        return tls.connect(name, stream).await;
    }

    let stream = tls.connect("", stream).await?;
    let names = tls.node_names(&stream);
    if !covers(&names, name) {
        let message = format!("the certificate is for the node `{}`", names.join("`, `"));
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(stream)
}

fn covers(certified_names: &[String], name: &str) -> bool {
    certified_names.iter().any(|certified| certified == name || certified == split_name(name).0)
}

impl Default for Security {
    fn default() -> Security {
        Security::new(PeerSecurity::default())
    }
}
