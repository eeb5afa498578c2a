//! One non-blocking connection of the load generator, with its requests in flight.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::SocketAddr;

use super::socket::Socket;
use super::{Operation, Place, Setup, Source};
use crate::error::BenchError;
use crate::resp::{self, Outcome};

/// Minimum free space in the input buffer for each read, in bytes.
const READ_SIZE: usize = 64 * 1024;

/// A request that awaits its reply.
#[derive(Debug, Clone, Copy)]
struct InFlight {
    operation: Operation,
    /// The time from which its latency is measured.
    since_ns: u64,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub socket: Socket,
    address: SocketAddr,
    pending: VecDeque<InFlight>,
    output: Vec<u8>,
    output_sent: usize,
    input: Vec<u8>,
    input_size: usize,
}

/// A completed request.
#[derive(Debug)]
pub(super) struct Completion {
    pub operation: Operation,
    pub outcome: Outcome,
    pub since_ns: u64,
    /// The error text, if the reply was an error.
    pub refusal: Option<String>,
}

impl Connection {
    /// Connects, authenticates and selects the keyspace, blocking until all are done.
    pub(super) fn open(address: SocketAddr, place: &Place) -> Result<Connection, BenchError> {
        let mut setup = Setup::open(address, &place.security)?;
        setup.select(place.keyspace)?;
        Ok(Connection {
            socket: setup.finish()?,
            address,
            pending: VecDeque::new(),
            output: Vec::new(),
            output_sent: 0,
            input: vec![0; 2 * READ_SIZE],
            input_size: 0,
        })
    }

    pub(super) fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Returns the start times of the requests still in flight.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = u64> {
        self.pending.iter().map(|request| request.since_ns)
    }

    pub(super) fn enqueue(&mut self, operation: Operation, since_ns: u64, source: &impl Source) {
        source.encode(operation, &mut self.output);
        self.pending.push_back(InFlight { operation, since_ns });
    }

    /// Writes buffered output until the socket would block.
    pub(super) fn send(&mut self) -> Result<(), BenchError> {
        while self.output_sent < self.output.len() {
            match self.socket.write(&self.output[self.output_sent..]) {
                Ok(size) => self.output_sent += size,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(error) => return Err(self.connection_error(error)),
            }
        }
        self.output.clear();
        self.output_sent = 0;
        match self.socket.flush() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                Err(self.connection_error(error))
            }
            _ => Ok(()),
        }
    }

    /// Reads the available replies and passes each to `on_reply`.
    pub(super) fn receive(
        &mut self,
        mut on_reply: impl FnMut(Completion),
    ) -> Result<(), BenchError> {
        loop {
            if self.input.len() - self.input_size < READ_SIZE {
                self.input.resize(self.input.len() * 2, 0);
            }
            let spare = self.input.len() - self.input_size;
            match self.socket.read(&mut self.input[self.input_size..]) {
                Ok(0) => return Err(self.connection_error("closed by the server")),
                Ok(size) => {
                    self.input_size += size;
                    self.parse_replies(&mut on_reply)?;
                    if size < spare && self.socket.is_short_read_final() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(error) => return Err(self.connection_error(error)),
            }
        }
    }

    fn parse_replies(&mut self, on_reply: &mut impl FnMut(Completion)) -> Result<(), BenchError> {
        let mut start = 0;
        loop {
            let rest = &self.input[start..self.input_size];
            let answer = resp::answer(rest).map_err(|reason| self.protocol_error(reason))?;
            let Some(answer) = answer else { break };
            let refusal =
                (answer.outcome == Outcome::Refused).then(|| resp::excerpt(&rest[..answer.size]));
            let Some(request) = self.pending.pop_front() else {
                return Err(self.protocol_error("unsolicited reply".to_owned()));
            };
            let InFlight { operation, since_ns } = request;
            on_reply(Completion { operation, outcome: answer.outcome, since_ns, refusal });
            start += answer.size;
        }
        self.input.copy_within(start..self.input_size, 0);
        self.input_size -= start;
        Ok(())
    }

    fn connection_error(&self, reason: impl ToString) -> BenchError {
        BenchError::server(format!("lost the connection to {}", self.address), reason)
    }

    fn protocol_error(&self, reason: String) -> BenchError {
        BenchError::Protocol { server: self.address.to_string(), reason }
    }
}
