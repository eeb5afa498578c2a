//! Host names are followed: those of other members while they cannot be reached, this node's own all the time.
//!
//! **Invariant.** Each name has a task of its own, with one question under way at most. No dial waits for an answer.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::Hello;

use crate::config::{Endpoint, Lookup, Member, NodeConfig};
use crate::diagnostics::bugs::{Bug, planted};
use crate::transport::link::{Link, PROVEN_US, Peers};

/// Between two questions for a name that is missed,
const MISSED_PAUSE: Duration = Duration::from_secs(1);

/// and for this node's own, once it has had an answer: that may have been from before the node moved.
const OWN_PAUSE: Duration = Duration::from_secs(5);

/// Where others reach this node; nothing of a name that has not resolved yet.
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

/// One of the two.
type Whereabout = fn(&AdvertisedAddresses) -> &Cell<Option<SocketAddr>>;

impl Peers {
    /// Until the node stops. Without names it does nothing.
    pub(crate) fn start_resolvers(self: &Rc<Peers>, config: &NodeConfig) {
        let is_name = |endpoint: &Endpoint| endpoint.address().is_none();
        for Member { name, peer, .. } in &config.cluster.members {
            if let Some(link) = self.link(name).filter(|_| is_name(peer)) {
                drop(runtime::spawn(follow(Rc::clone(self), link, Lookup::new(peer))));
            }
        }
        let Some(own) = config.cluster.member(&config.name) else { return };
        let both: [(_, _, Whereabout); 2] = [
            (&own.peer, config.listen_peer, |here| &here.peer),
            (&own.client, config.listen_client, |here| &here.client),
        ];
        for (endpoint, listen, which) in both.into_iter().filter(|(at, ..)| is_name(at)) {
            let lookup = Lookup::own(endpoint, listen);
            drop(runtime::spawn(follow_own(Rc::clone(self), lookup, which)));
        }
    }

    /// A member says where it is, if the map has it elsewhere.
    pub(crate) fn note_advertised_address(&self, name: &str, hello: &Hello) {
        if let (Some(link), Ok(address)) = (self.link(name), hello.peer_address.parse())
            && link.addresses.borrow_mut().tell(address)
        {
            tracing::info!(peer = name, %address, "it has moved, and is there now");
        }
    }

    /// A connection that is busy greets only once, and may have done so before this node knew where it is.
    fn tell_of_move(&self) {
        for link in self.links.borrow().iter().filter(|link| link.connected.get()) {
            let hello = self.hello(&link.name);
            if !hello.peer_address.is_empty() {
                self.ask(&link.name, &Frame::Hello(hello));
            }
        }
    }
}

async fn follow(peers: Rc<Peers>, link: Rc<Link>, mut lookup: Lookup) {
    while !peers.stopped.get() {
        let lasts_us = runtime::clock::monotonic_us().saturating_sub(link.dialled_us.get());
        let is_reached = link.connected.get() && PROVEN_US < lasts_us;
        let found = if is_reached { Vec::new() } else { lookup.addresses().await };
        if !found.is_empty() {
            if link.addresses.borrow_mut().resolve(found) && !link.connected.get() {
                link.called.notify_one();
            }
            if planted(Bug::NameResolvedOnce) {
                return;
            }
        }
        runtime::sleep(MISSED_PAUSE).await;
    }
}

async fn follow_own(peers: Rc<Peers>, mut lookup: Lookup, which: Whereabout) {
    let here = which(&peers.here);
    while !peers.stopped.get() {
        let found = lookup.addresses().await;
        // Name servers shuffle their answers.
        let stays = here.get().is_some_and(|here| found.contains(&here));
        if let Some(&address) = found.first().filter(|_| !stays) {
            tracing::info!(%address, "this node's host name says where it is");
            here.set(Some(address));
            peers.tell_of_move();
        }
        runtime::sleep(if found.is_empty() { MISSED_PAUSE } else { OWN_PAUSE }).await;
    }
}
