//! Carries a link through a third node while the peer cannot be dialled.
//!
//! ```text
//! A ── Relay{A, B} ──► C ── Relay{A, B} ──► B     C answers A with a `Hello` once it has reached B
//! A ── Hello, ... ───► C ── Hello, ... ───► B     and then copies the bytes
//! ```
//!
//! All frames take that path, so no replication mode needs to know of it. A keeps dialling B, and
//! leaves the relay as soon as that succeeds.
//!
//! **Invariant.** A relay has one intermediate node, which is a member, and both of its connections
//! pass the checks of any other.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_runtime::{self as runtime, Either};
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::Hello;
use evenkeel_wire::peer::relay::Relay;

use super::connection::{CONNECT_TIMEOUT, Connection};
use super::{Link, Peers, SILENCE_US_MAX, encode};
use crate::transport::listener::{READ_BYTES, next_frame};
use crate::transport::security::Channel;

/// A link looks for a relay once it has tried to connect for this long.
const UNREACHABLE_US_MIN: u64 = 200_000;
/// How often a link without a connection checks whether it needs a relay.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after an attempt that has failed, usually because the peer is down.
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// The relaying node closes a connection that has carried nothing for this long. It may be half-open.
const IDLE_TIMEOUT: Duration = Duration::from_micros(8 * SILENCE_US_MAX);

/// The state of one link.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct RelayState {
    /// When the first dial began after the last one that the peer's host accepted.
    dialling_since_us: Cell<Option<u64>>,
    /// Gossip says that no member reaches the peer.
    is_peer_dead: Cell<bool>,
    /// The name of the member that relays the link now.
    via: RefCell<Option<String>>,
}

/// A connection to a peer through another member.
pub(super) struct Relayed {
    pub(super) connection: Connection,
    pub(super) via: String,
    /// The time that the relay took to answer, which is more than its latency.
    pub(super) round_trip: Duration,
}

impl RelayState {
    pub(super) fn on_dial(&self) {
        self.dialling_since_us.update(|since_us| since_us.or_else(|| Some(monotonic_us())));
    }

    /// The network works. If the peer then rejects this node, no relay must get around that.
    pub(super) fn on_host_reached(&self) {
        self.dialling_since_us.set(None);
    }

    pub(super) fn is_active(&self) -> bool {
        self.via.borrow().is_some()
    }

    pub(super) fn set_via(&self, via: Option<String>) {
        self.via.replace(via);
    }
}

impl Link {
    fn is_direct(&self) -> bool {
        self.connected.get() && !self.relay.is_active() && self.is_responsive()
    }
}

impl Peers {
    /// Returns the name of the node that relays this node's frames to a member, if there is one.
    pub(crate) fn relay_of(&self, name: &str) -> Option<String> {
        self.link(name).filter(|link| link.is_responsive())?.relay.via.borrow().clone()
    }

    /// Returns the number of members that this node reaches only through another.
    pub(crate) fn relayed_count(&self) -> usize {
        let links = self.member_links.borrow();
        links.iter().filter(|link| link.relay.is_active() && link.is_responsive()).count()
    }

    /// Records whether gossip considers a member dead. No relay is tried for such a member.
    pub(crate) fn set_dead(&self, node: ReplicaId, is_dead: bool) {
        if let Some(link) = self.by_replica.borrow().get(&node) {
            link.relay.is_peer_dead.set(is_dead);
        }
    }

    /// Returns whether the sender of a `Hello` is in this node's placement map.
    pub(in crate::transport) fn is_member(&self, hello: &Hello) -> bool {
        let by_replica = self.by_replica.borrow();
        let link = by_replica.get(&ReplicaId(hello.node)).filter(|link| link.name == hello.name);
        link.is_some_and(|link| self.is_member_link(link))
    }

    /// Connects to a link's peer through another member. It waits for as long as none is needed.
    pub(super) async fn dial_through_relay(&self, link: &Link) -> Relayed {
        // The nodes start at different members, which spreads the relays.
        let mut turn = self.me.replica.0 as usize % 1024;
        loop {
            runtime::next_tick(CHECK_INTERVAL).await;
            let Some(via) = self.choose_relay(link, turn) else { continue };

            let started_us = monotonic_us();
            let time_max = 2 * (CONNECT_TIMEOUT + self.security.connect_time_max());
            let requested = runtime::timeout(time_max, self.request_relay(&via, link)).await;
            if let Ok(Some(connection)) = requested
                && self.needs_relay(link)
            {
                Probe::LinkRelayed.reach();
                let round_trip = Duration::from_micros(monotonic_us() - started_us);
                return Relayed { connection, via: via.name.clone(), round_trip };
            }
            turn += 1;
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    /// Serves a member's request for a relay, until one of the two connections ends. `buffer` has
    /// the bytes that were read after the request. An error is the reason for closing the connection.
    pub(in crate::transport) async fn pass_on(
        &self,
        request: &Relay,
        mut inbound: Connection,
        mut buffer: BytesMut,
    ) -> Result<(), String> {
        if request.from != request.hello.name {
            return Err("a relayed connection cannot be relayed again".to_owned());
        }
        let target = self.link(&request.to).filter(|link| link.is_direct());
        let target = target.ok_or("this node has no connection to the target of the relay")?;
        let outbound = self.open_relay(&target, &request.from, &request.to).await;
        let mut outbound = outbound.map_err(|error| error.to_string())?;

        let mut answer = BytesMut::new();
        encode(&Frame::Hello(self.hello(&request.from)), &mut answer);
        inbound.writer.write_all(&answer).await.map_err(|error| error.to_string())?;

        let copying = self.copy(&mut inbound, &mut buffer, &mut outbound.writer, &outbound.channel);
        match runtime::either(copying, wait_for_end(&mut outbound.reader)).await {
            Either::Left(copied) => copied,
            Either::Right(()) => Err("the target has closed the relayed connection".to_owned()),
        }
    }

    async fn copy(
        &self,
        inbound: &mut Connection,
        buffer: &mut BytesMut,
        target: &mut TcpWriter,
        target_channel: &Channel,
    ) -> Result<(), String> {
        while !self.stopped.get() && !self.security.is_outdated(target_channel) {
            self.security.check_inbound(&inbound.channel)?;
            let step = async {
                target.write_all(buffer).await?;
                buffer.clear();
                buffer.reserve(READ_BYTES);
                inbound.reader.read(buffer).await
            };
            let stepped = runtime::timeout(IDLE_TIMEOUT, step).await;
            if stepped.map_err(|it| it.to_string())?.map_err(|it| it.to_string())? == 0 {
                break;
            }
        }
        Ok(())
    }

    fn is_member_link(&self, link: &Link) -> bool {
        self.member_links.borrow().iter().any(|member| std::ptr::eq(&**member, link))
    }

    fn needs_relay(&self, link: &Link) -> bool {
        let since_us = link.relay.dialling_since_us.get();
        since_us.is_some_and(|since_us| since_us + UNREACHABLE_US_MIN <= monotonic_us())
            && !link.relay.is_peer_dead.get()
            && !link.is_fenced.get()
            && !self.stopped.get()
            && self.is_member_link(link)
            && !PlantedBug::BrokenLinkNotRelayed.is_planted()
    }

    /// Returns a member that is in contact with all others, if the link needs a relay.
    fn choose_relay(&self, link: &Link, turn: usize) -> Option<Rc<Link>> {
        if !self.needs_relay(link) {
            return None;
        }
        let links = self.reference_links.borrow();
        let candidates = Vec::from_iter(links.iter().filter(|other| other.is_direct()));
        candidates.get(turn % candidates.len().max(1)).map(|via| Rc::clone(via))
    }

    /// Returns `None` unless `via` has reached the link's peer.
    async fn request_relay(&self, via: &Link, link: &Link) -> Option<Connection> {
        let mut connection = self.open_relay(via, &self.me.name, &link.name).await.ok()?;
        let answer = next_frame(&mut connection.reader, &mut BytesMut::new()).await;
        matches!(answer, Ok(Some(Frame::Hello(_)))).then_some(connection)
    }

    /// Opens a further connection to the peer of `next`, for the frames that `from` sends `to`.
    async fn open_relay(&self, next: &Link, from: &str, to: &str) -> io::Result<Connection> {
        let address = next.addresses.borrow().next().ok_or(io::ErrorKind::NotConnected)?;
        let stream = runtime::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| io::ErrorKind::TimedOut)??;
        let mut connection = Connection::of(self.security.connect(&next.name, stream).await?);

        let relay = Relay { hello: self.hello(&next.name), from: from.into(), to: to.into() };
        let mut frame = BytesMut::new();
        relay.encode_frame(&mut frame).expect("two names and a `Hello` fit into a frame");
        connection.writer.write_all(&frame).await?;
        Ok(connection)
    }
}

/// Completes when a connection ends on which the other side sends nothing.
async fn wait_for_end(reader: &mut TcpReader) {
    let _ended = reader.read(&mut BytesMut::new()).await;
}
