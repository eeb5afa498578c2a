//! What one connection consists of.

use std::collections::VecDeque;
use std::io;

use crate::simulated::NodeId;
use crate::simulated::executor::Wakeup;

/// All there are, by their numbers, which nobody gets twice.
pub(super) struct Connections(Vec<Option<Box<Connection>>>);

impl Connections {
    /// None yet; the first one will be number 1.
    pub(super) fn new() -> Connections {
        Connections(vec![None])
    }

    pub(super) fn add(&mut self, connection: Connection) -> u64 {
        self.0.push(Some(Box::new(connection)));
        self.0.len() as u64 - 1
    }

    pub(super) fn get(&self, number: u64) -> Option<&Connection> {
        self.0[number as usize].as_deref()
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Connection> {
        self.0[number as usize].as_deref_mut()
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0[number as usize] = None;
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (u64, &Connection)> {
        (0..).zip(&self.0).filter_map(|(number, one)| Some((number, one.as_deref()?)))
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.0.iter_mut().filter_map(Option::as_deref_mut)
    }
}

pub(super) struct Connection {
    /// Its writes may be duplicated and corrupted.
    pub(super) framed: bool,
    /// One of its hosts has another address now: nothing gets through any more.
    pub(super) stranded: bool,
    /// The one that connected, then the one that accepted.
    pub(super) sides: [Side; 2],
}

impl Connection {
    /// That of this side, then the other.
    #[inline]
    pub(super) fn nodes(&self, side: usize) -> [NodeId; 2] {
        [self.sides[side].node, self.sides[1 - side].node]
    }

    pub(super) fn is_over(&self) -> bool {
        let over = |side: &Side| side.socket != Socket::Open && side.outbound.queue.is_empty();
        self.sides.iter().all(over)
    }
}

/// Whether a side still has a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Socket {
    /// The process holds it.
    Open,
    /// The process has closed it; the kernel still delivers what was written.
    Closed,
    /// The process was killed.
    Dead,
}

pub(super) struct Side {
    pub(super) node: NodeId,
    pub(super) socket: Socket,
    /// The handshake is complete, as far as this side knows.
    pub(super) established: bool,
    pub(super) reader_dropped: bool,
    /// No more writes: the end of the stream is queued or sent.
    pub(super) finished: bool,
    pub(super) outbound: Outbound,
    /// Arrived and not yet read.
    pub(super) inbox: VecDeque<VecDeque<u8>>,
    /// The other side's end of stream has arrived.
    pub(super) ended: bool,
    /// The connection is broken: what every further call gets, after what is in the inbox.
    pub(super) error: Option<io::ErrorKind>,
    pub(super) reader: Option<Wakeup>,
    pub(super) writer: Option<Wakeup>,
}

/// One direction, at its sender.
#[derive(Default)]
pub(super) struct Outbound {
    /// In order of arrival; only the first one has a timer.
    pub(super) queue: VecDeque<Shipment>,
    pub(super) scheduled: bool,
    pub(super) arrival_last_ns: u64,
    /// Bytes written that the sender does not yet know to be read.
    pub(super) outstanding: usize,
    /// Those among them that were read, while the way back was blocked.
    pub(super) unacknowledged: usize,
    /// Retransmissions of the first in the queue, and when they began.
    pub(super) attempts: u32,
    pub(super) stalled_since_ns: Option<u64>,
    /// A copy of an earlier write that will arrive after the next one.
    pub(super) held: Option<Vec<u8>>,
}

pub(super) struct Shipment {
    pub(super) arrival_ns: u64,
    pub(super) load: Load,
}

pub(super) enum Load {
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

    /// The connection is no more, and the process learns why when it next asks.
    pub(super) fn fail(&mut self, kind: io::ErrorKind) {
        self.outbound.queue.clear();
        if self.socket == Socket::Open && self.error.is_none() {
            self.error = Some(kind);
            super::wake(&mut self.reader);
            super::wake(&mut self.writer);
        }
    }
}
