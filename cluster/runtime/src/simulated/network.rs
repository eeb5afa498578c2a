//! Simulated TCP: in-memory byte streams over links with configurable faults.
//!
//! A link is directed, from one node to another. TCP's guarantees hold: a stream is ordered and has
//! no gaps. Faults appear as they do in TCP. Packet loss causes delay, a partition causes silence,
//! the death of an unreachable peer goes unnoticed, and a connect to a powered-off host hangs for
//! two minutes.
//!
//! Connections to *framed* ports (see `set_framed`) also get faults that TCP would prevent: a whole
//! write may be duplicated or have a bit flipped. This tests that the peer protocol tolerates
//! resends and that its checksums detect corruption.

use std::collections::BTreeSet;
use std::task::Waker;

use self::connection::{Connection, Connections, Packet, Side};
use self::listener::Listeners;
use self::routes::Routes;
use super::NodeId;
use super::record::record;
use super::timers::Action;
use super::world::{World, world};

pub(crate) use self::listener::Request;
pub use self::routes::Link;
pub use self::stats::Stats;

mod connection;
mod delivery;
mod listener;
mod routes;
mod socket;
mod stats;
mod teardown;

/// Sets the configuration of all links that have none of their own.
pub fn set_default_link(link: Link) {
    record("link", world().supervisor, || format!("default {link:?}"));
    world().network.borrow_mut().routes.set_default(link);
}

/// Sets the configuration of the link from `from` to `to`. `None` restores the default.
pub fn set_link(from: NodeId, to: NodeId, link: Option<Link>) {
    record("link", from, || format!("to {to} {link:?}"));
    world().network.borrow_mut().routes.set(from, to, link);
}

/// Returns the current configuration of the link from `from` to `to`.
pub fn link(from: NodeId, to: NodeId) -> Link {
    world().network.borrow_mut().routes.link(from, to)
}

/// Blocks all traffic from `from` to `to`. The opposite direction is unaffected. Blocks are
/// counted, so each call needs its own `unblock`.
pub fn block(from: NodeId, to: NodeId) {
    if world().network.borrow_mut().routes.block(from, to) {
        record("block", from, || format!("to {to}"));
    }
}

/// Undoes one `block`. After the last one, pending data arrives with the next retransmission.
pub fn unblock(from: NodeId, to: NodeId) {
    let world = world();
    if world.network.borrow_mut().routes.unblock(from, to) {
        record("unblock", from, || format!("to {to}"));
        world.network.borrow_mut().on_unblocked(from, to);
    }
}

/// Blocks every link between a node of `left` and a node of `right`, in both directions.
pub fn partition(left: &[NodeId], right: &[NodeId]) {
    for &near in left {
        for &far in right {
            block(near, far);
            block(far, near);
        }
    }
}

/// Removes all blocks from all links. Link configurations are unchanged.
pub fn heal() {
    let world = world();
    let blocked = world.network.borrow_mut().routes.unblock_all();
    for (from, to) in blocked {
        record("unblock", from, || format!("to {to}"));
        world.network.borrow_mut().on_unblocked(from, to);
    }
}

/// Returns true if the link from `from` to `to` is blocked.
pub fn is_blocked(from: NodeId, to: NodeId) -> bool {
    world().network.borrow().routes.is_blocked(from, to)
}

/// Resets all connections between two nodes at both ends simultaneously, as a faulty firewall
/// might. Returns the number of connections.
pub fn reset(left: NodeId, right: NodeId) -> usize {
    let world = world();
    world.network.borrow_mut().reset_between(world, left, right)
}

/// Declares that each write on a connection to `port` consists of whole frames that are fully
/// checksummed and safe to receive twice.
pub fn set_framed(port: u16) {
    record("framed", world().supervisor, || port);
    world().network.borrow_mut().framed_ports.insert(port);
}

/// Returns the counts of the link faults that have taken effect so far.
pub fn stats() -> Stats {
    world().network.borrow().routes.stats
}

/// Returns how many sends from `from` to `to` were stopped by a block.
pub fn blocked_sends(from: NodeId, to: NodeId) -> u64 {
    world().network.borrow().routes.blocked_sends(from, to)
}

/// Returns the number of writes sent from `from` to `to`.
pub fn sent(from: NodeId, to: NodeId) -> u64 {
    world().network.borrow().routes.sent(from, to)
}

/// Returns the number of bytes in those writes.
pub fn sent_bytes(from: NodeId, to: NodeId) -> u64 {
    world().network.borrow().routes.sent_bytes(from, to)
}

/// Returns the number of connections that have at least one open end.
pub fn connection_count() -> usize {
    world().network.borrow().connections.all().count()
}

/// One end of a connection. `side` is 0 for the client and 1 for the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) connection: u64,
    pub(crate) side: usize,
}

/// All connections and links. Methods take the `World` for its time, timers and recorder, which are
/// borrowed separately from this struct.
pub(crate) struct Network {
    connections: Connections,
    listeners: Listeners,
    routes: Routes,
    framed_ports: BTreeSet<u16>,
    /// Buffers of packets that were read. They are reused because they are still in the CPU cache.
    spare_buffers: Vec<Vec<u8>>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Network {
        Network {
            connections: Connections::new(),
            listeners: Listeners::default(),
            routes: Routes::new(seed),
            framed_ports: BTreeSet::new(),
            spare_buffers: Vec::new(),
        }
    }

    fn open(&mut self, client: NodeId, server: NodeId, port: u16) -> u64 {
        let framed = self.framed_ports.contains(&port);
        let sides = [Side::new(client), Side::new(server)];
        self.connections.add(Connection { framed, has_stale_address: false, sides })
    }

    /// Queues `packet` for sending from `end` and schedules its delivery.
    fn enqueue(&mut self, world: &World, end: End, packet: Packet) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let outbound = &mut connection.sides[end.side].outbound;
        let arrival_ns = packet.arrival_ns.max(outbound.arrival_last_ns);
        outbound.arrival_last_ns = arrival_ns;
        outbound.queue.push_back(Packet { arrival_ns, ..packet });
        if !outbound.scheduled {
            outbound.scheduled = true;
            schedule_delivery(world, end, arrival_ns);
        }
    }

    /// Removes a connection once both ends are closed and nothing is in flight.
    fn remove_if_finished(&mut self, id: u64) {
        if self.connections.get(id).is_some_and(Connection::is_finished) {
            self.connections.remove(id);
        }
    }
}

/// Delivers the due packets of one direction. Called when its delivery timer fires.
pub(crate) fn deliver(connection: u64, side: usize) {
    let world = world();
    world.network.borrow_mut().deliver(world, End { connection, side });
}

fn schedule_delivery(world: &World, end: End, at_ns: u64) {
    let End { connection, side } = end;
    world.timers().add(at_ns, Action::Deliver { connection, side });
}

fn wake(waiter: &mut Option<Waker>) {
    if let Some(waker) = waiter.take() {
        waker.wake();
    }
}
