//! The send and receive buffers of a connection, without any I/O. Both the asynchronous and the
//! blocking client use them.

use bytes::{Buf, BytesMut};
use evenkeel_wire::limits::LARGE_STRING_SIZE_MAX;
use evenkeel_wire::reply::{self, Limits, Reply, ReplyError, Scanner};
use evenkeel_wire::resp;

/// Capacity reserved before each read, in bytes.
const READ_SIZE: usize = 16 * 1024;

/// Maximum capacity that an empty buffer retains, in bytes.
const RETAINED_SIZE_MAX: usize = 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Codec {
    /// Encoded commands that have not been written to the socket.
    pub(crate) outgoing: BytesMut,
    /// Received bytes that have not been decoded.
    incoming: BytesMut,
    scanner: Scanner,
    /// Number of buffered or sent commands whose replies have not been decoded.
    outstanding: usize,
}

fn limits() -> Limits {
    Limits { bulk_size_max: LARGE_STRING_SIZE_MAX, ..Limits::default() }
}

impl Codec {
    pub(crate) fn encode(&mut self, arguments: &[&[u8]]) {
        assert!(!arguments.is_empty(), "a command has a name");
        resp::write_command(arguments, &mut self.outgoing);
        self.outstanding += 1;
    }

    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Clears `outgoing` after it has been written completely.
    pub(crate) fn clear_outgoing(&mut self) {
        if RETAINED_SIZE_MAX < self.outgoing.capacity() {
            self.outgoing = BytesMut::new();
        }
        self.outgoing.clear();
    }

    /// Returns the receive buffer, with spare capacity for the next read.
    pub(crate) fn read_buffer(&mut self) -> &mut BytesMut {
        self.incoming.reserve(READ_SIZE);
        &mut self.incoming
    }

    /// Returns the next reply if it is complete. Push messages are discarded, because the client
    /// does not subscribe to anything.
    pub(crate) fn decode(&mut self) -> Result<Option<Reply>, ReplyError> {
        loop {
            let Some(size) = self.scanner.scan(&self.incoming, &limits())? else {
                return Ok(None);
            };
            let (reply, decoded) = reply::decode(&self.incoming[..size], &limits())?
                .expect("the scanner found a complete reply");
            assert_eq!(decoded, size, "the scanner and the decoder agree on the size");
            self.incoming.advance(size);
            if self.incoming.is_empty() && RETAINED_SIZE_MAX < self.incoming.capacity() {
                self.incoming = BytesMut::new();
            }
            if !matches!(reply, Reply::Push(_)) {
                self.outstanding = self.outstanding.saturating_sub(1);
                return Ok(Some(reply));
            }
        }
    }
}
