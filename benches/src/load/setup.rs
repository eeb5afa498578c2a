//! A RESP connection while it is being prepared for the load.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use super::socket::Socket;
use crate::error::BenchError;
use crate::resp;
use crate::security::Security;

/// Maximum size of a reply, in bytes.
const LINE_SIZE_MAX: usize = 4096;

/// A blocking connection that has completed TLS and authentication.
pub(crate) struct Setup {
    socket: Socket<TcpStream>,
    address: SocketAddr,
}

impl Setup {
    pub(crate) fn open(address: SocketAddr, security: &Security) -> Result<Setup, BenchError> {
        let socket = Socket::connect(address, security)
            .map_err(|error| BenchError::server(format!("cannot connect to {address}"), error))?;
        let mut setup = Setup { socket, address };
        if let Some(token) = &security.token {
            setup.expect(&[b"AUTH", b"default", token.as_bytes()], "+OK")?;
        }
        Ok(setup)
    }

    /// Selects a keyspace, even 0, because a connection may start in another. A server that refuses
    /// `SELECT` can still be measured in the keyspace where connections start, as number 0.
    pub(super) fn select(&mut self, keyspace: u8) -> Result<(), BenchError> {
        match self.expect(&[b"SELECT", keyspace.to_string().as_bytes()], "+OK") {
            // With a missing token or TLS option, `PING` fails too.
            Err(_) if keyspace == 0 && self.expect(&[b"PING"], "+PONG").is_ok() => Ok(()),
            result => result,
        }
    }

    /// Sends a command whose reply must be the line `expected`.
    pub(crate) fn expect(&mut self, command: &[&[u8]], expected: &str) -> Result<(), BenchError> {
        // Only the name, because an argument may be a token.
        let what = format!("{} failed at {}", command[0].escape_ascii(), self.address);
        let failed = |error| BenchError::server(&what, error);
        let mut request = Vec::new();
        resp::command(command, &mut request);
        self.socket.write_all(&request).and_then(|()| self.socket.flush()).map_err(failed)?;
        let mut line = Vec::new();
        let mut byte = [0];
        while !line.ends_with(b"\n") && line.len() < LINE_SIZE_MAX {
            self.socket.read_exact(&mut byte).map_err(failed)?;
            line.extend(byte);
        }
        match line.trim_ascii_end() {
            line if line == expected.as_bytes() => Ok(()),
            line => Err(BenchError::server(&what, resp::excerpt(line))),
        }
    }

    pub(super) fn finish(self) -> Result<Socket, BenchError> {
        let what = format!("cannot connect to {}", self.address);
        self.socket.set_nonblocking().map_err(|error| BenchError::server(what, error))
    }
}
