//! Packet delivery and retransmission.

use std::fmt;
use std::io;

use super::connection::{Packet, Payload, Socket};
use super::routes::backoff_ns;
use super::{End, Network, schedule_delivery, wake};
use crate::digest;
use crate::simulated::record::CompactDetail;
use crate::simulated::world::World;

/// How long TCP retransmits before it abandons a connection, in nanoseconds. On Linux,
/// `tcp_retries2` = 15 gives about 924 s.
const GIVE_UP_NS: u64 = 924 * 1_000_000_000;

impl Network {
    /// Delivers the due packets from `end` in order, and stops at the first one that cannot be
    /// delivered.
    pub(crate) fn deliver(&mut self, world: &World, end: End) {
        let now_ns = world.now_ns();
        while let Some(connection) = self.connections.get_mut(end.connection) {
            let [from, to] = connection.nodes(end.side);
            let has_stale_address = connection.has_stale_address;
            let outbound = &mut connection.sides[end.side].outbound;
            outbound.scheduled = false;
            let Some(head) = outbound.queue.front() else { break };
            if now_ns < head.arrival_ns {
                outbound.scheduled = true;
                schedule_delivery(world, end, head.arrival_ns);
                break;
            }
            let lost = self.routes.check_blocked(from, to) || !world.node(to).host_responds();
            if lost || has_stale_address || self.is_unanswerable(end) {
                self.stall(world, end);
                break;
            }
            self.arrive(world, end);
        }
        self.remove_if_finished(end.connection);
    }

    /// Returns true if the receiver's socket is gone and its reset cannot reach the sender, which
    /// then sees only silence.
    fn is_unanswerable(&self, end: End) -> bool {
        let Some(connection) = self.connections.get(end.connection) else { return false };
        let [sender, receiver] = [&connection.sides[end.side], &connection.sides[1 - end.side]];
        receiver.socket != Socket::Open
            && sender.socket != Socket::Dead
            && self.routes.is_blocked(receiver.node, sender.node)
    }

    /// Handles a failed delivery of the first packet. TCP retransmits with exponential backoff,
    /// unless the sending process is dead.
    fn stall(&mut self, world: &World, end: End) {
        let now_ns = world.now_ns();
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let [from, to] = connection.nodes(end.side);
        let link = self.routes.link(from, to);
        let side = &mut connection.sides[end.side];
        let since_ns = *side.outbound.stalled_since_ns.get_or_insert(now_ns);
        if side.socket == Socket::Dead {
            side.outbound.queue.clear();
        } else if GIVE_UP_NS <= now_ns - since_ns {
            side.fail(io::ErrorKind::TimedOut);
            world.record("give-up", from, &end);
        } else {
            let retry_ns = now_ns + backoff_ns(&link, side.outbound.attempts);
            side.outbound.attempts += 1;
            side.outbound.scheduled = true;
            schedule_delivery(world, end, retry_ns);
            world.record("stall", from, &end);
        }
    }

    fn arrive(&mut self, world: &World, end: End) {
        let Some(connection) = self.connections.get_mut(end.connection) else { return };
        let outbound = &mut connection.sides[end.side].outbound;
        outbound.attempts = 0;
        outbound.stalled_since_ns = None;
        let Some(packet) = outbound.queue.pop_front() else { return };
        let receiver = &mut connection.sides[1 - end.side];
        world.record_compact("deliver", receiver.node, arrival(end, &packet.payload));
        if receiver.socket != Socket::Open {
            if matches!(packet.payload, Payload::Accepted | Payload::Data(_)) {
                self.answer_with_reset(world, end);
            }
            return;
        }
        match packet.payload {
            Payload::Accepted => receiver.established = true,
            Payload::Data(bytes) => receiver.inbox.push_back(bytes.into()),
            Payload::End => receiver.ended = true,
            Payload::Reset => receiver.fail(io::ErrorKind::ConnectionReset),
        }
        wake(&mut receiver.reader);
    }

    /// Replies with a reset, as a host does for an unknown connection.
    fn answer_with_reset(&mut self, world: &World, end: End) {
        let back = End { side: 1 - end.side, ..end };
        self.send_reset(world, back);
    }

    /// Sends a reset from `end`, after any packets that are still in flight.
    pub(super) fn send_reset(&mut self, world: &World, end: End) {
        let Some(connection) = self.connections.get(end.connection) else { return };
        let [from, to] = connection.nodes(end.side);
        let queue = &connection.sides[end.side].outbound.queue;
        if queue.iter().any(|packet| matches!(packet.payload, Payload::Reset)) {
            return;
        }
        let arrival_ns = world.now_ns() + self.routes.latency_ns(from, to);
        self.enqueue(world, end, Packet { arrival_ns, payload: Payload::Reset });
    }

    /// Sends a SYN-ACK, data or a FIN from `end`.
    pub(super) fn send_payload(&mut self, world: &World, end: End, payload: Payload) {
        let Some(connection) = self.connections.get(end.connection) else { return };
        let [from, to] = connection.nodes(end.side);
        let size = payload.size();
        let now_ns = world.now_ns();
        let arrival_ns = now_ns + self.routes.transfer_ns(from, to, size, now_ns);
        world.record_compact("send", from, departure(end, &payload, arrival_ns));
        self.enqueue(world, end, Packet { arrival_ns, payload });
    }
}

/// Builds the detail of a `send` event. It includes a digest, so the event hash covers every byte
/// sent.
fn departure(end: End, payload: &Payload, arrival_ns: u64) -> CompactDetail {
    let digest = if let Payload::Data(bytes) = payload { digest(0, bytes) } else { 0 };
    let numbers = [end.connection, end.side as u64, payload.size(), arrival_ns, digest, 0];
    CompactDetail { word: payload.name(), numbers, tell: format_departure }
}

fn format_departure(compact: &CompactDetail, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let [.., arrival_ns, digest, _] = compact.numbers;
    format_payload(compact, formatter)?;
    write!(formatter, " arrives {arrival_ns}")?;
    if compact.word == DATA { write!(formatter, " digest {digest:016x}") } else { Ok(()) }
}

fn arrival(end: End, payload: &Payload) -> CompactDetail {
    let numbers = [end.connection, end.side as u64, payload.size(), 0, 0, 0];
    CompactDetail { word: payload.name(), numbers, tell: format_payload }
}

fn format_payload(compact: &CompactDetail, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let [connection, side, size, ..] = compact.numbers;
    let end = End { connection, side: side as usize };
    match compact.word {
        DATA => write!(formatter, "{end} {size} {DATA}"),
        word => write!(formatter, "{end} {word}"),
    }
}

/// Formats the client side of connection 17 as "17>" and the server side as "17<".
impl fmt::Display for End {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arrow = if self.side == 0 { ">" } else { "<" };
        write!(formatter, "{}{arrow}", self.connection)
    }
}

/// The label of a data packet in events. It follows the size.
const DATA: &str = "bytes";

impl Payload {
    fn name(&self) -> &'static str {
        match self {
            Payload::Accepted => "accepted",
            Payload::Data(_) => DATA,
            Payload::End => "end",
            Payload::Reset => "reset",
        }
    }

    fn size(&self) -> u64 {
        if let Payload::Data(bytes) = self { bytes.len() as u64 } else { 0 }
    }
}
