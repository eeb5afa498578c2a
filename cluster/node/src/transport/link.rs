//! Outbound connections: one link to each other member, which carries all frames that this node
//! sends to it.
//!
//! A link reconnects until the node stops. It does not retransmit frames lost with a connection;
//! consensus and request forwarding retry by themselves.
//!
//! A member's address comes from the configuration and, if that is missing or wrong, from the
//! placement map. A cluster can therefore re-form after all addresses change, and nodes can reach a
//! new member that their configuration does not list. Updating the map may need the vote of a node
//! that has moved, so that node advertises its new address to all peers until the map has it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::{Message, Micros, ReplicaId};
use evenkeel_core::placement::{NodeInfo, PlacementMap, catalog};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::raft::Terms;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::{Hello, KnownMember, MapReply};
use evenkeel_wire::peer::raft::RaftBatch;
use evenkeel_wire::peer::{self, Message as Frame, PeerError};
use tokio::sync::Notify;

use self::addresses::Addresses;
pub(super) use self::connection::Connection;
use self::connection::{run_keepalive, run_link};
use self::demand::Demand;
use self::relay::RelayState;
use self::resolver::AdvertisedAddresses;
use self::versions::Reported;
use self::wakeup::Wakeup;
use self::watchdog::Watchdog;
use crate::config::Member;
use crate::context::MajorityClock;
use crate::diagnostics::counters::count;
use crate::transport::clock_drift::{ClockDrift, REPORT_INTERVAL_US, Reading};
use crate::transport::clock_probe::ClockProbe;
use crate::transport::rollback_guard::RollbackGuard;
use crate::transport::security::Security;
use crate::transport::send_queue::SendQueue;

mod addresses;
mod connection;
mod demand;
mod membership;
mod multi_master;
mod primary_replica;
mod pubsub;
mod relay;
pub(super) mod resolver;
mod versions;
mod wakeup;
mod wall_clocks;
mod watchdog;

/// A connection to a peer that has sent nothing for this long is presumed half-open.
const SILENCE_US_MAX: u64 = 1_500_000;

/// A connection that lasts this long has reached the intended peer, because a silent connection is
/// closed earlier.
const PROVEN_US: u64 = 3 * SILENCE_US_MAX;

/// Maximum bytes of queued and reserved replies for one peer; a single reply may be larger. More
/// would arrive after the requester's one-second timeout.
const REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A reply of any size may join replies of this many bytes. Their requests may be waiting for a lock, and
/// further small ones keep passing a queued large one.
const SMALL_REPLIES_BYTES_MAX: usize = 1024 * 1024;

/// Assumed bound on clock drift: no peer's clock is slower by more than one part in this many.
const CLOCK_DRIFT_DIVISOR: u64 = 100;

/// The identity that this node sends in the handshake of every connection.
#[derive(Debug, Clone, evenkeel_derive::Tables)]
pub(crate) struct NodeIdentity {
    pub(crate) cluster: u64,
    pub(crate) replica: ReplicaId,
    pub(crate) name: String,
}

/// The outbound connection to one member, with its queue and liveness state.
#[derive(evenkeel_derive::Tables)]
pub(super) struct Link {
    pub(crate) name: String,
    addresses: RefCell<Addresses>,
    send_queue: RefCell<SendQueue>,
    membership_frames: RefCell<BytesMut>,
    wakeup: Wakeup,
    demand: Demand,
    /// Ticks since the last write.
    idle_ticks: Cell<u64>,
    /// The total time for which the peer has reported itself busy.
    busy_us: Cell<u64>,
    /// Bytes reserved for replies to the peer's requests that are being served.
    reserved_bytes: Cell<usize>,
    /// Notified when queued replies are sent or a reservation is released.
    space_freed: Notify,
    connected: Cell<bool>,
    relay: RelayState,
    /// The relayed connection must end, because a direct one is ready.
    is_replaced: Cell<bool>,
    /// When the first request was forwarded after the last frame from the peer.
    unanswered_since_us: Cell<Option<u64>>,
    /// The address and the error of the last connection attempt, if it failed.
    dial_error: Cell<Option<(SocketAddr, std::io::ErrorKind)>>,
    /// The peer has lost durable records, and nothing is sent to it. See `rollback_guard`.
    is_fenced: Cell<bool>,
    /// Restarts a pending connection attempt, because the peer has connected or its address
    /// changed.
    redial: Notify,
    /// When the connection was established, on this node's monotonic clock. 0 if there is none or
    /// it must be closed.
    connected_at_us: Cell<u64>,
    /// When a frame from the peer last arrived, on this node's monotonic clock.
    last_received_us: Cell<u64>,
    /// The peer's clock drift, and when this node last sent its own clock reading.
    clock_drift: RefCell<ClockDrift>,
    clock_reported_us: Cell<u64>,
    clock_probe: RefCell<ClockProbe>,
    reported: Reported,
}

/// Space in a link's send queue that is reserved for one reply until this is dropped.
pub(crate) struct ReplyReservation {
    link: Rc<Link>,
    size: usize,
}

impl Drop for ReplyReservation {
    fn drop(&mut self) {
        self.link.reserved_bytes.set(self.link.reserved_bytes.get() - self.size);
        self.link.space_freed.notify_one();
    }
}

/// The links to all other members.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Peers {
    me: NodeIdentity,
    /// This node's addresses according to its own configuration.
    advertised: AdvertisedAddresses,
    /// This node's peer address according to the placement map.
    map_address: Cell<Option<SocketAddr>>,
    /// Links are never removed, because a removed member must be told of its removal.
    links: RefCell<Vec<Rc<Link>>>,
    by_replica: RefCell<BTreeMap<ReplicaId, Rc<Link>>>,
    /// The links to the members of the current placement map.
    member_links: RefCell<Vec<Rc<Link>>>,
    /// The links to the first members of the other servers. In a sparse cluster, only those to the voters.
    reference_links: RefCell<Vec<Rc<Link>>>,
    by_name: RefCell<BTreeMap<String, Rc<Link>>>,
    map_epoch: Cell<u64>,
    cluster_version: Cell<u32>,
    /// The bootstrap tokens that this node knows, sent in the first `Hello` of each connection.
    bootstrap_tokens: RefCell<Vec<KnownMember>>,
    /// The sequence number up to which this node's log is durable. See `rollback_guard`.
    durable: Cell<u64>,
    pub(crate) rollback_guard: RollbackGuard,
    /// The encoded placement map, sent at the start of each connection.
    map: RefCell<Bytes>,
    /// An empty buffer that all links reuse for frames of consensus messages.
    envelopes: Cell<RaftBatch>,
    started: Cell<bool>,
    /// Set at shutdown to end the link tasks.
    stopped: Cell<bool>,
    /// Number of times that a peer's clock was found to drift more than leases allow.
    clock_alarms: Cell<u64>,
    majority_clock: Rc<MajorityClock>,
    security: Security,
    watchdog: Watchdog,
}

impl Link {
    fn new(name: String, configured: Option<SocketAddr>) -> Rc<Link> {
        Rc::new(Link {
            name,
            addresses: RefCell::new(Addresses::new(configured)),
            send_queue: RefCell::default(),
            membership_frames: RefCell::default(),
            wakeup: Wakeup::new(),
            demand: Demand::default(),
            idle_ticks: Cell::new(0),
            busy_us: Cell::new(0),
            reserved_bytes: Cell::new(0),
            space_freed: Notify::new(),
            connected: Cell::new(false),
            relay: RelayState::default(),
            is_replaced: Cell::new(false),
            unanswered_since_us: Cell::new(None),
            dial_error: Cell::new(None),
            is_fenced: Cell::new(false),
            redial: Notify::new(),
            connected_at_us: Cell::new(0),
            last_received_us: Cell::new(0),
            clock_drift: RefCell::default(),
            clock_reported_us: Cell::new(0),
            clock_probe: RefCell::default(),
            reported: Reported::default(),
        })
    }

    fn is_responsive(&self) -> bool {
        let received_us = self.silent_since_us();
        let now = runtime::clock::monotonic_us();
        received_us != 0 && now.saturating_sub(received_us) < SILENCE_US_MAX
    }

    /// Closes the connection, so that the link reconnects.
    fn disconnect(&self) {
        self.connected_at_us.set(0);
        self.wakeup.notify();
    }

    fn set_disconnected(&self) {
        self.connected.set(false);
        self.connected_at_us.set(0);
    }

    /// Returns an error if `disconnect` was called.
    fn check_connected(&self) -> std::io::Result<()> {
        match self.connected_at_us.get() {
            0 => Err(std::io::ErrorKind::ConnectionReset.into()),
            _ => Ok(()),
        }
    }

    /// Returns this node's clock reading if a report is due, otherwise 0.
    fn clock_report(&self) -> u64 {
        let now_us = runtime::clock::monotonic_us();
        if now_us < self.clock_reported_us.get() + REPORT_INTERVAL_US {
            return 0;
        }
        self.clock_reported_us.set(now_us);
        now_us
    }
}

impl NodeIdentity {
    /// Builds a `Hello` for the member named `to`, or for any node if `to` is empty.
    pub(crate) fn hello(&self, to: &str, map_epoch: u64) -> Hello {
        Hello {
            cluster: self.cluster,
            node: self.replica.0,
            name: self.name.clone(),
            version_min: peer::VERSION.into(),
            version_max: catalog::VERSION_SUPPORTED,
            map_epoch,
            to: to.to_owned(),
            peer_address: String::new(),
            age_us: runtime::clock::monotonic_us(),
            receives_nothing: false,
            bootstrap_tokens: Vec::new(),
            durable: 0,
        }
    }
}

impl Peers {
    /// Creates a link to each of `members` other than this node.
    pub(crate) fn new(me: NodeIdentity, members: &[Member]) -> Peers {
        let own = members.iter().find(|member| member.name == me.name);
        let others = members.iter().filter(|member| member.name != me.name);
        let links = Vec::from_iter(
            others.map(|member| Link::new(member.name.clone(), member.peer.address())),
        );
        Peers {
            me: me.clone(),
            advertised: own.map(AdvertisedAddresses::of).unwrap_or_default(),
            map_address: Cell::new(None),
            by_name: RefCell::new(
                links.iter().map(|it| (it.name.clone(), Rc::clone(it))).collect(),
            ),
            links: RefCell::new(links),
            reference_links: RefCell::default(),
            by_replica: RefCell::default(),
            member_links: RefCell::default(),
            map_epoch: Cell::new(0),
            cluster_version: Cell::new(0),
            bootstrap_tokens: RefCell::default(),
            durable: Cell::new(0),
            rollback_guard: RollbackGuard::default(),
            map: RefCell::default(),
            envelopes: Cell::default(),
            started: Cell::new(false),
            stopped: Cell::new(false),
            clock_alarms: Cell::new(0),
            majority_clock: Rc::default(),
            security: Security::default(),
            watchdog: Watchdog::default(),
        }
    }

    pub(crate) fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    /// Returns the sum of the times for which a peer has been excused.
    pub(crate) fn busy_us(&self, node: ReplicaId) -> u64 {
        self.by_replica.borrow().get(&node).map_or(0, |link| link.busy_us.get())
    }

    /// Gives a peer that was busy more time to read.
    pub(crate) fn excuse(&self, node: ReplicaId, duration: Micros) {
        if let Some(link) = self.by_replica.borrow().get(&node) {
            link.busy_us.update(|total| total + duration.0);
            self.watchdog().record_busy_peer();
        }
    }

    pub(crate) fn with_security(self, security: Security) -> Peers {
        Peers { security, ..self }
    }

    /// Makes the readings of the peers' wall clocks correct this clock.
    pub(crate) fn with_clock(self, clock: &Rc<MajorityClock>) -> Peers {
        Peers { majority_clock: Rc::clone(clock), ..self }
    }

    /// Applies a new placement map: each member's current replica id and address.
    pub(crate) fn update(self: &Rc<Peers>, map: &PlacementMap) {
        // A removed member may still have to vote on its removal and must learn of it. Keep its
        // link, unless another member has taken its name.
        let mut by_replica = self.by_replica.take();
        by_replica.retain(|replica, link| {
            let Some(node) = map.node(*replica).or_else(|| map.node_named(&link.name)) else {
                return true;
            };
            if node.replica != *replica && link.reported.replica.get() == replica.0 {
                link.last_received_us.set(0); // Only the node's earlier incarnation was heard.
            }
            false
        });

        let removed: Vec<ReplicaId> = by_replica.keys().copied().collect();
        let mut member_links = Vec::new();
        let mut reference_links = Vec::new();
        let voters = map.voters();

        for node in map.nodes().iter().filter(|node| node.name != self.me.name) {
            let link = self.link(&node.name).unwrap_or_else(|| self.add(node));
            if link.addresses.borrow_mut().set_mapped(node.peer_address) && !link.connected.get() {
                link.redial.notify_one();
            }
            let is_permanent = map.contacts_all(self.me.replica) || map.contacts_all(node.replica);
            link.set_on_demand(!is_permanent, self.started.get());
            let is_reference = match map.is_sparse() {
                true => voters.contains(node.replica),
                false => !map.is_further_member(&node.name),
            };
            // A sibling has the same clock and the same network.
            if is_reference && !map.are_siblings(node.replica, self.me.replica) {
                reference_links.push(Rc::clone(&link));
            }
            member_links.push(Rc::clone(&link));
            by_replica.insert(node.replica, link);
        }

        self.member_links.replace(member_links);
        self.reference_links.replace(reference_links);
        *self.by_replica.borrow_mut() = by_replica;
        self.map_address.set(map.node(self.me.replica).map(|own| own.peer_address));
        *self.map.borrow_mut() = map.encode().into();
        self.map_epoch.set(map.epoch());
        self.cluster_version.set(map.catalog().version());

        // Send the map unasked: a removed node without replicas sends nothing that reveals its
        // stale epoch as long as it has requests to forward.
        for replica in removed {
            self.send(replica, &self.map_reply());
        }
    }

    pub(super) fn link(&self, name: &str) -> Option<Rc<Link>> {
        self.by_name.borrow().get(name).cloned()
    }

    /// Returns the name of the node that has this replica id.
    pub(super) fn name_of(&self, replica: ReplicaId) -> Option<String> {
        let other = self.by_replica.borrow().get(&replica).map(|link| link.name.clone());
        other.or_else(|| (replica == self.me.replica).then(|| self.me.name.clone()))
    }

    /// Queues a consensus message. A message to an unknown replica is dropped, like a lost packet.
    pub(crate) fn consensus(&self, to: ReplicaId, group: u32, message: Message, terms: Terms) {
        // Heartbeats are not queued for a disconnected peer: they would be stale on arrival.
        if let Some(link) = self.by_replica.borrow().get(&to)
            && (link.is_open() || !matches!(message, Message::Heartbeat { .. }))
        {
            if !link.is_open() {
                link.send_queue.borrow_mut().drop_backlog();
            }
            link.send_queue.borrow_mut().consensus(group, to, message, terms);
            link.on_queued();
        }
    }

    /// Queues a frame. Returns `false` if it will not be sent.
    pub(crate) fn send(&self, to: ReplicaId, frame: &Frame) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to) else { return false };
        let queued = link.send_queue.borrow_mut().frame(frame);
        link.on_queued();
        queued.unwrap_or_else(|error| {
            tracing::error!(%error, "dropped a frame that exceeds the maximum size");
            false
        })
    }

    /// Reserves send queue space for a reply of `size` bytes. Returns `None` if too little is free.
    pub(crate) fn reserve_reply(&self, to: ReplicaId, size: usize) -> Option<ReplyReservation> {
        let link = Rc::clone(self.by_replica.borrow().get(&to)?);
        let used = link.reserved_bytes.get() + link.send_queue.borrow().reply_bytes();
        let is_planted = PlantedBug::LargeReplyWaitsForAll.is_planted();
        let ignored = if is_planted { 0 } else { SMALL_REPLIES_BYTES_MAX };
        if ignored < used && size != 0 && REPLY_BYTES_MAX < used + size {
            return None;
        }
        link.reserved_bytes.set(link.reserved_bytes.get() + size);
        Some(ReplyReservation { link, size })
    }

    /// Waits until more space for replies may be free.
    pub(crate) async fn reply_space_freed(&self, to: ReplicaId) {
        let link = self.by_replica.borrow().get(&to).cloned();
        match link {
            Some(link) => link.space_freed.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Queues a reply for which space was reserved. The queue never drops it.
    ///
    /// # Errors
    /// The frame exceeds the maximum frame size.
    pub(crate) fn send_reply(
        &self,
        reservation: &ReplyReservation,
        reply: &Frame,
    ) -> Result<(), PeerError> {
        reservation.link.send_queue.borrow_mut().reply(reply)?;
        reservation.link.on_queued();
        Ok(())
    }

    /// Queues a frame for the node that currently has this name, even if its replica id is unknown.
    /// Use it only for frames that any incarnation of the member may handle.
    pub(crate) fn send_by_name(&self, name: &str, frame: &Frame) {
        let Some(link) = self.link(name) else { return };
        if let Err(error) = link.send_queue.borrow_mut().frame(frame) {
            tracing::error!(%error, "dropped a frame that exceeds the maximum size");
        }
        link.on_queued();
    }

    /// Stops dialling the sender of `hello`, whose log has shrunk, until a valid frame arrives from
    /// it. Leaves the link alone if another live process has replaced the sender or uses the same
    /// identity.
    pub(super) fn fence_peer(&self, hello: &Hello) {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&ReplicaId(hello.node)) else { return };
        let started_us = runtime::clock::monotonic_us().saturating_sub(hello.age_us);
        // A clone of a whole machine reports the original's uptime, so also check for silence.
        if link.last_received_us.get() <= started_us || !link.is_responsive() {
            link.is_fenced.set(true);
            link.disconnect();
        }
    }

    /// Handles an accepted `Hello`: marks the peer as alive and reconnects if the link is stale.
    pub(super) fn on_hello(&self, hello: &Hello) {
        let Some(link) = self.link(&hello.name) else { return };
        link.record_hello(hello.receives_nothing);
        link.reported.version.set(hello.version_max);
        link.reported.replica.set(hello.node);
        if !link.connected.get() {
            link.addresses.borrow_mut().on_inbound_connection();
            link.redial.notify_one();
        }
        let connected_for_us =
            runtime::clock::monotonic_us().saturating_sub(link.connected_at_us.get());
        if hello.receives_nothing && SILENCE_US_MAX < connected_for_us {
            // The peer receives nothing from this node. After a partition heals, TCP's
            // retransmission backoff delays recovery, and nothing else reveals it because replies
            // use another connection.
            link.disconnect();
        }
        self.note_advertised_address(&hello.name, hello);
        // A connection older than the peer's process leads to a previous process, whose host may
        // never send a reset.
        let age_us = hello.age_us.saturating_add(hello.age_us / CLOCK_DRIFT_DIVISOR);
        let started_us = runtime::clock::monotonic_us().saturating_sub(age_us);
        if hello.age_us != 0 && (1..started_us).contains(&link.connected_at_us.get()) {
            link.disconnect();
        }
    }

    /// Returns whether the member with this name is responsive.
    pub(crate) fn is_connected(&self, name: &str) -> bool {
        self.link(name).is_some_and(|link| link.is_responsive())
    }

    /// Returns the address and the error of the last connection attempt to a member, if it failed.
    pub(crate) fn dial_error(&self, name: &str) -> Option<(SocketAddr, std::io::ErrorKind)> {
        self.link(name)?.dial_error.get()
    }

    /// Returns the size of the fullest send queue in bytes, excluding replies.
    pub(crate) fn queued_bytes_max(&self) -> usize {
        self.links.borrow().iter().map(|link| link.send_queue.borrow().bytes()).max().unwrap_or(0)
    }

    /// Returns a fingerprint of the set of responsive members, which changes when the set does.
    pub(crate) fn liveness_fingerprint(&self) -> u32 {
        let links = self.links.borrow();
        let bits = links.iter().map(|link| u32::from(link.is_responsive()));
        bits.fold(0, |hash, bit| hash.wrapping_add(bit).wrapping_mul(0x9e37_79b1))
    }

    /// Returns since when a replica should have sent something and has not. 0 means always.
    pub(crate) fn silent_since_us(&self, replica: ReplicaId) -> u64 {
        self.by_replica.borrow().get(&replica).map_or(0, |link| link.silent_since_us())
    }

    /// Records that a replica has been sent a request. Returns since when it owes an answer.
    pub(crate) fn expect_answer(&self, replica: ReplicaId, now_us: u64) -> u64 {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&replica) else { return now_us };
        let since_us = link.unanswered_since_us.get().unwrap_or(now_us);
        link.unanswered_since_us.set(Some(since_us));
        since_us
    }

    /// Returns for how long a replica has sent nothing at all although it has got a request.
    pub(crate) fn unanswered_us(&self, replica: ReplicaId, now_us: u64) -> u64 {
        let by_replica = self.by_replica.borrow();
        let since_us = by_replica.get(&replica).and_then(|link| link.unanswered_since_us.get());
        since_us.map_or(0, |since_us| now_us.saturating_sub(since_us))
    }

    /// Returns whether this replica has sent anything recently, or had no reason to.
    pub(crate) fn is_responsive(&self, replica: ReplicaId) -> bool {
        self.by_replica.borrow().get(&replica).is_some_and(|link| link.is_responsive())
    }

    pub(crate) fn start(self: &Rc<Peers>) {
        self.started.set(true);
        drop(runtime::spawn(run_keepalive(Rc::clone(self))));
        for link in &*self.links.borrow() {
            drop(runtime::spawn(run_link(Rc::clone(self), Rc::clone(link))));
        }
    }

    pub(crate) fn stop(&self) {
        self.stopped.set(true);
        self.links.borrow().iter().for_each(|link| link.wakeup.notify());
    }

    /// Compares a peer's clock, which showed `theirs_us` when it sent a frame, with this node's.
    pub(crate) fn compare_clocks(&self, name: &str, theirs_us: u64, ppm_max: u32) {
        let reading = Reading { theirs_us, ours_us: runtime::clock::monotonic_us() };
        let drift =
            self.link(name).and_then(|link| link.clock_drift.borrow_mut().record(reading, ppm_max));
        if let Some(ppm) = drift {
            count(&self.clock_alarms);
            tracing::warn!(
                peer = name,
                ppm,
                ppm_max,
                "clock drift against the peer exceeds the lease bound; reads may be stale"
            );
        }
    }

    /// Returns how often a peer's clock was found to drift more than leases allow.
    pub(crate) fn clock_alarms(&self) -> u64 {
        self.clock_alarms.get()
    }

    /// Returns the replica id of this node.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.me.replica
    }

    /// Returns the epoch of the map last passed to `update`.
    pub(crate) fn map_epoch(&self) -> u64 {
        self.map_epoch.get()
    }

    /// Returns the addresses that this node advertises.
    pub(crate) fn advertised(&self) -> &AdvertisedAddresses {
        &self.advertised
    }

    /// Sets the sequence number up to which this node's log is durable. Each batch carries it.
    pub(crate) fn set_durable(&self, sequence: u64) {
        self.durable.set(sequence);
    }

    /// Sets the bootstrap tokens that each new connection announces.
    pub(crate) fn set_bootstrap_tokens(&self, bootstrap_tokens: Vec<KnownMember>) {
        self.bootstrap_tokens.replace(bootstrap_tokens);
    }

    fn map_reply(&self) -> Frame {
        let epoch = self.map_epoch.get();
        let placement = self.map.borrow().clone();
        Frame::MapReply(MapReply { epoch, placement })
    }

    fn add(self: &Rc<Peers>, node: &NodeInfo) -> Rc<Link> {
        let link = Link::new(node.name.clone(), None);
        link.addresses.borrow_mut().set_mapped(node.peer_address);
        self.links.borrow_mut().push(Rc::clone(&link));
        self.by_name.borrow_mut().insert(node.name.clone(), Rc::clone(&link));
        if self.started.get() {
            drop(runtime::spawn(run_link(Rc::clone(self), Rc::clone(&link))));
        }
        link
    }

    /// Builds the `Hello` for the member named `to`.
    fn hello(&self, to: &str) -> Hello {
        let mut hello = self.me.hello(to, self.map_epoch.get());
        if let (Some(advertised), Some(map_address)) =
            (self.advertised.peer.get(), self.map_address.get())
            && advertised != map_address
        {
            hello.peer_address = advertised.to_string();
        }
        hello.receives_nothing = self.link(to).is_some_and(|link| !link.is_responsive());
        Hello { durable: self.durable.get(), ..hello }
    }
}

/// Appends an encoded frame to `bytes`. Logs and drops a frame that exceeds the maximum size.
pub(crate) fn encode(frame: &Frame, bytes: &mut BytesMut) {
    if let Err(error) = peer::encode(frame, bytes) {
        tracing::error!(%error, "dropped a frame that exceeds the maximum size");
    }
}

#[cfg(test)]
mod tests;
