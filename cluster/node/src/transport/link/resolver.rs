//! Periodic DNS resolution: of a peer's host name while the peer is unreachable, and of this node's
//! own host names at all times.
//!
//! Invariant: each name has its own task with at most one lookup in flight, and no dial waits for a
//! lookup.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::Hello;

use crate::config::{Endpoint, Lookup, Member, NodeConfig};
use crate::transport::link::{Link, PROVEN_US, Peers};

/// Pause between lookups for an unreachable peer or an unresolved name.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Pause between lookups of this node's own name after a success. The answer may predate a move.
const REFRESH_PAUSE: Duration = Duration::from_secs(5);

/// The addresses at which others reach this node. Each is `None` until its host name has resolved.
#[derive(Default)]
pub(crate) struct AdvertisedAddresses {
    pub(crate) peer: Cell<Option<SocketAddr>>,
    pub(crate) client: Cell<Option<SocketAddr>>,
}

impl AdvertisedAddresses {
    pub(super) fn of(own: &Member) -> AdvertisedAddresses {
        AdvertisedAddresses {
            peer: Cell::new(own.peer.address()),
            client: Cell::new(own.client.address()),
        }
    }
}

/// Selects the peer address or the client address.
type AddressField = fn(&AdvertisedAddresses) -> &Cell<Option<SocketAddr>>;

impl Peers {
    /// Starts a resolver task for each host name in the configuration. They run until the node
    /// stops.
    pub(crate) fn start_resolvers(self: &Rc<Peers>, config: &NodeConfig) {
        let is_name = |endpoint: &Endpoint| endpoint.address().is_none();
        for Member { name, peer, .. } in &config.cluster.members {
            if let Some(link) = self.link(name).filter(|_| is_name(peer)) {
                drop(runtime::spawn(run_peer_resolver(Rc::clone(self), link, Lookup::new(peer))));
            }
        }
        let Some(own) = config.cluster.member(&config.name) else { return };
        let both: [(_, _, AddressField); 2] = [
            (&own.peer, config.listen_peer, |advertised| &advertised.peer),
            (&own.client, config.listen_client, |advertised| &advertised.client),
        ];
        for (endpoint, listen, field) in both.into_iter().filter(|(at, ..)| is_name(at)) {
            let lookup = Lookup::own(endpoint, listen);
            drop(runtime::spawn(run_own_resolver(Rc::clone(self), lookup, field)));
        }
    }

    /// Records the address in a `Hello`, which a member sets while the map has a different one.
    pub(crate) fn note_advertised_address(&self, name: &str, hello: &Hello) {
        if let (Some(link), Ok(address)) = (self.link(name), hello.peer_address.parse())
            && link.addresses.borrow_mut().set_advertised(address)
        {
            tracing::info!(peer = name, %address, "the peer advertises a new address");
        }
    }

    /// Sends this node's new address to connected peers. A busy connection sends only one `Hello`,
    /// possibly before this node's name had resolved.
    fn announce_address(&self) {
        for link in self.links.borrow().iter().filter(|link| link.connected.get()) {
            let hello = self.hello(&link.name);
            if !hello.peer_address.is_empty() {
                self.send_by_name(&link.name, &Frame::Hello(hello));
            }
        }
    }
}

async fn run_peer_resolver(peers: Rc<Peers>, link: Rc<Link>, mut lookup: Lookup) {
    while !peers.stopped.get() {
        let connected_for_us =
            runtime::clock::monotonic_us().saturating_sub(link.connected_at_us.get());
        let is_reached =
            link.connected.get() && !link.relay.is_active() && PROVEN_US < connected_for_us;
        let found =
            if is_reached || link.is_unused() { Vec::new() } else { lookup.addresses().await };
        if !found.is_empty() {
            if link.addresses.borrow_mut().resolve(found) && !link.connected.get() {
                link.redial.notify_one();
            }
            if PlantedBug::NameResolvedOnce.is_planted() {
                return;
            }
        }
        runtime::sleep(RETRY_PAUSE).await;
    }
}

async fn run_own_resolver(peers: Rc<Peers>, mut lookup: Lookup, field: AddressField) {
    let advertised = field(&peers.advertised);
    while !peers.stopped.get() {
        let found = lookup.addresses().await;
        // DNS servers shuffle their answers, so keep the current address if it is among them.
        let is_current = advertised.get().is_some_and(|advertised| found.contains(&advertised));
        if let Some(&address) = found.first().filter(|_| !is_current) {
            tracing::info!(%address, "resolved this node's host name");
            advertised.set(Some(address));
            peers.announce_address();
        }
        runtime::sleep(if found.is_empty() { RETRY_PAUSE } else { REFRESH_PAUSE }).await;
    }
}
