//! Listening sockets and the TCP handshake.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, Waker};

use super::connection::Payload;
use super::{End, Network, wake};
use crate::simulated::NodeId;
use crate::simulated::nodes::Node;
use crate::simulated::world::World;

/// The listen backlog. Connection requests beyond it get no response.
const BACKLOG_COUNT_MAX: usize = 1024;

/// The default ephemeral port range of Linux.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
const EPHEMERAL_PORT_MAX: u16 = 60_999;

#[derive(Default)]
pub(super) struct Listeners {
    open: BTreeMap<(NodeId, u16), Listener>,
    port_last: BTreeMap<NodeId, u16>,
}

struct Listener {
    incarnation: u64,
    /// Established connections that are waiting for `accept`, with their peer addresses.
    queue: VecDeque<(End, SocketAddr)>,
    waker: Option<Waker>,
}

/// The outcome of a connection request (SYN) at its destination.
pub(crate) enum Request {
    /// There is no response.
    Lost,
    /// The port is closed. The refusal takes `answer_ns` to reach the client.
    Refused { answer_ns: u64 },
    /// The client's end of the connection, which is established once the SYN-ACK arrives.
    Accepted(End),
}

impl Listeners {
    pub(super) fn close_all(&mut self, node: NodeId) {
        self.open.retain(|(owner, _), _| *owner != node);
    }

    fn ephemeral_port(&mut self, node: NodeId) -> u16 {
        let last = self.port_last.entry(node).or_insert(EPHEMERAL_PORT_MAX);
        loop {
            *last = if *last == EPHEMERAL_PORT_MAX { EPHEMERAL_PORT_MIN } else { *last + 1 };
            if !self.open.contains_key(&(node, *last)) {
                return *last;
            }
        }
    }
}

impl Network {
    /// Opens a listener and returns its port.
    pub(crate) fn listen(&mut self, node: &Node, address: SocketAddr) -> io::Result<u16> {
        let ip = address.ip();
        if !ip.is_unspecified() && !ip.is_loopback() && ip != node.address.get() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        let port = match address.port() {
            0 => self.listeners.ephemeral_port(node.id),
            port => port,
        };
        if self.listeners.open.contains_key(&(node.id, port)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let incarnation = node.incarnation.get();
        let listener = Listener { incarnation, queue: VecDeque::new(), waker: None };
        self.listeners.open.insert((node.id, port), listener);
        Ok(port)
    }

    pub(crate) fn poll_accept(
        &mut self,
        (node, port): (NodeId, u16),
        context: &mut Context<'_>,
    ) -> Poll<(End, SocketAddr)> {
        // The listener is missing only if its process is dead, and then this task is about to be
        // dropped.
        let Some(listener) = self.listeners.open.get_mut(&(node, port)) else {
            return Poll::Pending;
        };
        if let Some(accepted) = listener.queue.pop_front() {
            return Poll::Ready(accepted);
        }
        listener.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Closes a listener and resets the connections that were not yet accepted.
    pub(crate) fn unlisten(
        &mut self,
        world: &World,
        (node, port): (NodeId, u16),
        incarnation: u64,
    ) {
        let key = (node, port);
        if self.listeners.open.get(&key).is_none_or(|listener| listener.incarnation != incarnation)
        {
            return;
        }
        let queue = self.listeners.open.remove(&key).map(|listener| listener.queue);
        for (end, _) in queue.unwrap_or_default() {
            self.abandon(world, end);
        }
    }

    /// Handles the arrival at `address` of a connection request from `client`.
    pub(crate) fn request(
        &mut self,
        world: &World,
        client: &Node,
        port: u16,
        address: SocketAddr,
    ) -> Request {
        let Some(server) = destination(world, client, address.ip()) else { return Request::Lost };
        let blocked = self.routes.check_blocked(client.id, server.id)
            || self.routes.check_blocked(server.id, client.id);
        if blocked || !server.host_responds() {
            self.routes.stats.unanswered += 1;
            return Request::Lost;
        }
        let (link, route) = self.routes.route(client.id, server.id);
        if route.random().chance(link.loss_ppm) {
            self.routes.stats.losses += 1;
            return Request::Lost;
        }
        let Some(listener) = self.listeners.open.get(&(server.id, address.port())) else {
            return Request::Refused { answer_ns: self.routes.latency_ns(server.id, client.id) };
        };
        if listener.queue.len() == BACKLOG_COUNT_MAX {
            return Request::Lost;
        }
        let from = SocketAddr::new(client.address.get(), port);
        let connection = self.open(client.id, server.id, address.port());
        let accepting = End { connection, side: 1 };
        if let Some(established) = self.connections.get_mut(connection) {
            established.sides[1].established = true;
        }
        self.send_payload(world, accepting, Payload::Accepted);
        if let Some(listener) = self.listeners.open.get_mut(&(server.id, address.port())) {
            listener.queue.push_back((accepting, from));
            wake(&mut listener.waker);
        }
        Request::Accepted(End { connection, side: 0 })
    }

    /// Returns the latency of a connection request to `address`, ignoring loss, or `None` if no
    /// host has that address.
    pub(crate) fn request_ns(
        &mut self,
        world: &World,
        client: &Node,
        address: SocketAddr,
    ) -> Option<u64> {
        let server = destination(world, client, address.ip())?;
        Some(self.routes.latency_ns(client.id, server.id))
    }

    pub(crate) fn local_port(&mut self, node: NodeId) -> u16 {
        self.listeners.ephemeral_port(node)
    }
}

fn destination(world: &World, client: &Node, ip: IpAddr) -> Option<&'static Node> {
    if ip.is_loopback() || ip.is_unspecified() {
        return Some(world.node(client.id));
    }
    world.node_at(ip)
}
