//! The settings that protect connections between nodes. They can change while the node runs.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;

use evenkeel_runtime::tls::NodeTls;

/// How a node uses mutual TLS with other nodes.
///
/// Nodes can communicate if they are at the same or at adjacent steps, so a running cluster moves
/// from `Off` to `Require` one step at a time.
#[derive(Debug, Clone, Default)]
pub enum PeerTls {
    /// Dials and accepts only plain text.
    #[default]
    Off,
    /// Dials in plain text, and accepts both.
    Accept(NodeTls),
    /// Dials with TLS, and accepts both.
    Prefer(NodeTls),
    /// Dials and accepts only TLS.
    Require(NodeTls),
}

/// TLS and the address filter for peer connections. The default accepts anyone, in plain text.
///
/// Clones share the settings, so the caller can keep a clone and change them later. A connection
/// that new settings exclude is closed before its next frame is handled.
#[derive(Clone, Default)]
pub struct PeerSecurity(Rc<Settings>);

type AddressFilter = Box<dyn Fn(IpAddr) -> bool>;

#[derive(Default)]
struct Settings {
    tls: RefCell<PeerTls>,
    filter: RefCell<Option<AddressFilter>>,
    generation: Cell<u64>,
    trust_generation: Cell<u64>,
}

impl PeerTls {
    /// Returns the certificates for inbound connections, if they may use TLS.
    pub(crate) fn inbound(&self) -> Option<&NodeTls> {
        match self {
            PeerTls::Off => None,
            PeerTls::Accept(tls) | PeerTls::Prefer(tls) | PeerTls::Require(tls) => Some(tls),
        }
    }

    /// Returns the certificates for outbound connections, if they use TLS.
    pub(crate) fn outbound(&self) -> Option<&NodeTls> {
        match self {
            PeerTls::Off | PeerTls::Accept(_) => None,
            PeerTls::Prefer(tls) | PeerTls::Require(tls) => Some(tls),
        }
    }
}

impl PeerSecurity {
    /// Replaces the TLS settings. If a CA is no longer trusted, all TLS connections are opened again.
    pub fn set_tls(&self, tls: PeerTls) {
        let previous = self.0.tls.replace(tls.clone());
        if let Some(tls) = tls.inbound()
            && !previous.inbound().is_some_and(|previous| tls.trusts_all_roots_of(previous))
        {
            self.0.trust_generation.update(|generation| generation + 1);
        }
        self.0.generation.update(|generation| generation + 1);
    }

    /// Sets the function that decides from which addresses the node accepts connections.
    pub fn set_address_filter(&self, allows: impl Fn(IpAddr) -> bool + 'static) {
        self.0.filter.replace(Some(Box::new(allows)));
        self.0.generation.update(|generation| generation + 1);
    }

    pub(crate) fn tls(&self) -> PeerTls {
        self.0.tls.borrow().clone()
    }

    pub(crate) fn allows(&self, address: IpAddr) -> bool {
        self.0.filter.borrow().as_ref().is_none_or(|allows| allows(address))
    }

    /// Returns a number that changes with every setting.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.get()
    }

    /// Returns a number that changes when certificates that were verified may no longer be valid.
    pub(crate) fn trust_generation(&self) -> u64 {
        self.0.trust_generation.get()
    }
}

impl fmt::Debug for PeerSecurity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PeerSecurity").field("tls", &self.0.tls).finish_non_exhaustive()
    }
}
