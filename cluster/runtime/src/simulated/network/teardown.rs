//! Connection teardown: close, reset and the death of a node.

use std::io;

use super::connection::{Connection, Payload, Socket};
use super::{End, Network};
use crate::simulated::NodeId;
use crate::simulated::nodes::{Kill, Node};
use crate::simulated::world::World;

impl Network {
    /// Sends a FIN from `end`. The peer reads the data in flight and then the end of the stream.
    pub(crate) fn finish(&mut self, world: &World, end: End) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let side = &mut connection.sides[end.side];
        if side.socket != Socket::Open || side.finished {
            return;
        }
        side.finished = true;
        if side.error.is_none() {
            self.send_payload(world, end, Payload::End);
        }
        self.close_if_unused(world, end);
    }

    /// Handles the drop of the read half of `end`.
    pub(crate) fn drop_reader(&mut self, world: &World, end: End) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        connection.sides[end.side].reader_dropped = true;
        self.close_if_unused(world, end);
    }

    /// Handles the drop of the write half of `end`.
    pub(crate) fn drop_writer(&mut self, world: &World, end: End) {
        self.finish(world, end);
        if let Some(connection) = self.connections.get_mut(end.connection) {
            connection.sides[end.side].writer = None;
        }
    }

    /// Closes a socket with a reset, for example one that was never accepted.
    pub(super) fn abandon(&mut self, world: &World, end: End) {
        if self.close(end) {
            self.send_reset(world, end);
        }
        self.remove_if_finished(end.connection);
    }

    /// Closes the socket once both halves are dropped. Unread data turns the close into a reset.
    fn close_if_unused(&mut self, world: &World, end: End) {
        let Some(connection) = self.connections.get(end.connection) else { return };
        let side = &connection.sides[end.side];
        if side.socket != Socket::Open || !side.finished || !side.reader_dropped {
            return;
        }
        let unread = !side.inbox.is_empty() && side.error.is_none();
        if unread {
            self.abandon(world, end);
        } else if let Some(connection) = self.connections.get_mut(end.connection) {
            connection.sides[end.side].socket = Socket::Closed;
            self.remove_if_finished(end.connection);
        }
    }

    fn close(&mut self, end: End) -> bool {
        let Some(connection) = self.connections.get_mut(end.connection) else { return false };
        let side = &mut connection.sides[end.side];
        side.socket = Socket::Closed;
        side.inbox.clear();
        side.outbound.queue.clear();
        side.error.is_none()
    }

    /// Closes all sockets of a node that died. Whether a peer is notified depends on the kill mode
    /// and on whether the peer is reachable.
    pub(crate) fn node_died(&mut self, world: &World, node: &Node, how: Kill) {
        self.listeners.close_all(node.id);
        let ids: Vec<u64> = self.connections.all().map(|(id, _)| id).collect();
        for connection in ids {
            for side in [0, 1] {
                self.end_died(world, node.id, End { connection, side }, how);
            }
            self.remove_if_finished(connection);
        }
    }

    fn end_died(&mut self, world: &World, node: NodeId, end: End, how: Kill) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let [from, to] = connection.nodes(end.side);
        let side = &mut connection.sides[end.side];
        // The host still delivers data of sockets that were already closed, unless it lost power.
        if from != node || (side.socket != Socket::Open && how == Kill::Process) {
            return;
        }
        let was_open = side.socket == Socket::Open && side.error.is_none();
        let is_silent = how == Kill::Power || self.routes.is_blocked(from, to);
        side.socket = Socket::Dead;
        side.inbox.clear();
        side.reader = None;
        side.writer = None;
        if is_silent {
            side.outbound.queue.clear();
            let other = &connection.sides[1 - end.side];
            let is_half_open = was_open && other.node != node && other.socket == Socket::Open;
            self.routes.stats.half_open += u64::from(is_half_open);
            return;
        }
        if was_open {
            // The kernel may have sent the written data, or may discard it with the process.
            if self.routes.route(from, to).1.random().chance(500_000) {
                side.outbound.queue.clear();
            }
            self.send_reset(world, end);
        }
    }

    /// Makes all connections of a dead node undeliverable, because its host has a new address.
    pub(crate) fn invalidate_address(&mut self, node: NodeId) {
        let involves_node =
            |connection: &&mut Connection| connection.sides.iter().any(|side| side.node == node);
        let connections = self.connections.all_mut().filter(involves_node);
        connections.for_each(|connection| connection.has_stale_address = true);
    }

    /// Resets all connections between two nodes at both ends. Returns the number of connections.
    pub(super) fn reset_between(&mut self, world: &World, left: NodeId, right: NodeId) -> usize {
        let between = |nodes: [NodeId; 2]| nodes == [left, right] || nodes == [right, left];
        let ids: Vec<u64> = self
            .connections
            .all()
            .filter(|(_, connection)| between(connection.nodes(0)))
            .map(|(id, _)| id)
            .collect();
        ids.iter().for_each(|id| self.reset(world, *id));
        ids.len()
    }

    /// Resets one connection at both ends immediately.
    pub(super) fn reset(&mut self, world: &World, id: u64) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let from = connection.sides[0].node;
        for side in &mut connection.sides {
            side.fail(io::ErrorKind::ConnectionReset);
        }
        world.record("reset", from, &id);
        self.remove_if_finished(id);
    }
}
