//! The state of simulated connections.

use std::collections::VecDeque;
use std::io;
use std::task::Waker;

use crate::simulated::NodeId;

/// All connections, indexed by id. Ids are never reused.
pub(super) struct Connections(Vec<Option<Box<Connection>>>);

impl Connections {
    /// Creates an empty table. The first id is 1.
    pub(super) fn new() -> Connections {
        Connections(vec![None])
    }

    pub(super) fn add(&mut self, connection: Connection) -> u64 {
        self.0.push(Some(Box::new(connection)));
        self.0.len() as u64 - 1
    }

    pub(super) fn get(&self, id: u64) -> Option<&Connection> {
        self.0[id as usize].as_deref()
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Connection> {
        self.0[id as usize].as_deref_mut()
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.0[id as usize] = None;
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (u64, &Connection)> {
        (0..).zip(&self.0).filter_map(|(id, entry)| Some((id, entry.as_deref()?)))
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.0.iter_mut().filter_map(Option::as_deref_mut)
    }
}

pub(super) struct Connection {
    /// True if writes may be duplicated and corrupted.
    pub(super) framed: bool,
    /// True if one of the hosts has changed its address, so that no packet is delivered any more.
    pub(super) has_stale_address: bool,
    /// The client side, then the server side.
    pub(super) sides: [Side; 2],
}

impl Connection {
    /// Returns the node of `side` and then the node of the other side.
    #[inline]
    pub(super) fn nodes(&self, side: usize) -> [NodeId; 2] {
        [self.sides[side].node, self.sides[1 - side].node]
    }

    pub(super) fn is_finished(&self) -> bool {
        let is_done = |side: &Side| side.socket != Socket::Open && side.outbound.queue.is_empty();
        self.sides.iter().all(is_done)
    }
}

/// The state of one side's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Socket {
    /// The process holds the socket.
    Open,
    /// The process has closed the socket. The kernel still delivers the data that was written.
    Closed,
    /// The process was killed.
    Dead,
}

pub(super) struct Side {
    pub(super) node: NodeId,
    pub(super) socket: Socket,
    /// True once this side has seen the handshake complete.
    pub(super) established: bool,
    pub(super) reader_dropped: bool,
    /// True once the FIN is queued or sent. No more writes are allowed.
    pub(super) finished: bool,
    pub(super) outbound: Outbound,
    /// Data that has arrived and has not been read.
    pub(super) inbox: VecDeque<VecDeque<u8>>,
    /// True once the peer's FIN has arrived.
    pub(super) ended: bool,
    /// Set if the connection is broken. Every later call returns it, after `inbox` has been read.
    pub(super) error: Option<io::ErrorKind>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

/// The sender's state for one direction of a connection.
#[derive(Default)]
pub(super) struct Outbound {
    /// Packets in arrival order. Only the first has a timer.
    pub(super) queue: VecDeque<Packet>,
    pub(super) scheduled: bool,
    pub(super) arrival_last_ns: u64,
    /// Bytes written that the sender does not yet know to have been read.
    pub(super) outstanding: usize,
    /// The part of `outstanding` that was read while the reverse link was blocked.
    pub(super) unacknowledged: usize,
    /// The number of retransmissions of the first packet. `stalled_since_ns` is when they began.
    pub(super) attempts: u32,
    pub(super) stalled_since_ns: Option<u64>,
    /// A duplicate of an earlier write, to be sent after the next write.
    pub(super) held: Option<Vec<u8>>,
}

pub(super) struct Packet {
    pub(super) arrival_ns: u64,
    pub(super) payload: Payload,
}

pub(super) enum Payload {
    /// SYN-ACK.
    Accepted,
    Data(Vec<u8>),
    /// FIN.
    End,
    /// RST.
    Reset,
}

impl Side {
    pub(super) fn new(node: NodeId) -> Side {
        Side {
            node,
            socket: Socket::Open,
            established: false,
            reader_dropped: false,
            finished: false,
            outbound: Outbound::default(),
            inbox: VecDeque::new(),
            ended: false,
            error: None,
            reader: None,
            writer: None,
        }
    }

    /// Breaks the connection on this side. The process gets `kind` from its next call.
    pub(super) fn fail(&mut self, kind: io::ErrorKind) {
        self.outbound.queue.clear();
        if self.socket == Socket::Open && self.error.is_none() {
            self.error = Some(kind);
            super::wake(&mut self.reader);
            super::wake(&mut self.writer);
        }
    }
}
