//! A blocking client for programs without a runtime. It uses real sockets and real time, so the
//! simulator cannot use it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_runtime::clock;
use evenkeel_wire::reply::{Protocol, Reply};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use crate::client::{Options, broken_connection_error};
use crate::codec::Codec;
use crate::error::ClientError;

/// Maximum number of bytes per socket read.
const READ_SIZE: usize = 16 * 1024;

/// The TLS settings and the credential of a blocking client. `Connector::client_config` of
/// `evenkeel_runtime::tls` returns the settings.
pub type Security = crate::Security<Arc<ClientConfig>>;

/// A blocking connection to one node.
#[derive(Debug)]
pub struct BlockingClient {
    address: SocketAddr,
    options: Options,
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    codec: Codec,
    /// Set after an I/O or protocol error. The connection cannot be used again.
    broken: bool,
}

impl BlockingClient {
    /// Connects with the default options.
    ///
    /// # Errors
    ///
    /// See `Client::connect_with`.
    pub fn connect(address: SocketAddr) -> Result<BlockingClient, ClientError> {
        BlockingClient::connect_with(address, Options::default())
    }

    /// Connects and, if the options select RESP3, sends `HELLO 3`. The timeouts must not be zero.
    ///
    /// # Errors
    ///
    /// See `Client::connect_with`.
    pub fn connect_with(
        address: SocketAddr,
        options: Options,
    ) -> Result<BlockingClient, ClientError> {
        BlockingClient::connect_secure(address, options, &Security::default())
    }

    /// Like `connect_with`, with TLS and authentication as `security` specifies.
    ///
    /// # Errors
    ///
    /// See `Client::connect_secure`.
    pub fn connect_secure(
        address: SocketAddr,
        options: Options,
        security: &Security,
    ) -> Result<BlockingClient, ClientError> {
        let opened = open(address, options, security);
        let (stream, tls) = opened.map_err(|source| ClientError::of_connect(address, source))?;
        let codec = Codec::default();
        let mut client = BlockingClient { address, options, stream, tls, codec, broken: false };
        if let Some(command) = security.first_command() {
            security.check_first(client.command(&command))?;
        }
        if options.protocol == Protocol::Resp3 {
            client.ask(&[b"HELLO", b"3"])?;
        }
        Ok(client)
    }

    /// Returns the address passed to `connect`.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a command and waits for its reply, which may be a `Reply::Error`.
    ///
    /// # Errors
    ///
    /// See `ClientError`; never `Refused` or `Server`.
    pub fn command(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        let replies = self.pipeline(&[arguments])?;
        Ok(replies.into_iter().next().expect("one command has one reply"))
    }

    /// Like `command`, but returns an error reply as `ClientError::Server`.
    ///
    /// # Errors
    ///
    /// See `ClientError`; never `Refused`.
    pub fn ask(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        match self.command(arguments)? {
            Reply::Error(text) => Err(ClientError::Server(text)),
            reply => Ok(reply),
        }
    }

    /// Sends all commands in one batch and returns their replies in the same order.
    ///
    /// # Errors
    ///
    /// The same as for `command`. Replies received before the error are discarded.
    pub fn pipeline(&mut self, commands: &[&[&[u8]]]) -> Result<Vec<Reply>, ClientError> {
        if self.broken {
            let address = self.address;
            let source = broken_connection_error();
            return Err(ClientError::Disconnected { address, source });
        }
        let result = self.round_trip(commands);
        self.broken = result.is_err();
        result
    }

    fn round_trip(&mut self, commands: &[&[&[u8]]]) -> Result<Vec<Reply>, ClientError> {
        commands.iter().for_each(|arguments| self.codec.encode(arguments));
        let written = match &mut self.tls {
            Some(tls) => write_encrypted(tls, &mut self.stream, &self.codec.outgoing),
            None => self.stream.write_all(&self.codec.outgoing),
        };
        written.map_err(|source| self.io_error(source))?;
        self.codec.clear_outgoing();
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.next_reply()?);
        }
        Ok(replies)
    }

    fn next_reply(&mut self) -> Result<Reply, ClientError> {
        let address = self.address;
        let started_us = clock::monotonic_us();
        let mut chunk = [0; READ_SIZE];
        loop {
            let decoded = self.codec.decode();
            if let Some(reply) =
                decoded.map_err(|source| ClientError::Protocol { address, source })?
            {
                return Ok(reply);
            }
            let waited = Duration::from_micros(clock::monotonic_us() - started_us);
            let left = self.options.reply_timeout.saturating_sub(waited);
            if left.is_zero() {
                return Err(self.io_error(io::ErrorKind::TimedOut.into()));
            }
            self.stream.set_read_timeout(Some(left)).map_err(|source| self.io_error(source))?;
            let read = match &mut self.tls {
                Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read(&mut chunk),
                None => self.stream.read(&mut chunk),
            };
            match read {
                Ok(0) => return Err(self.io_error(io::ErrorKind::UnexpectedEof.into())),
                Ok(size) => self.codec.read_buffer().extend_from_slice(&chunk[..size]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(source) => return Err(self.io_error(source)),
            }
        }
    }

    /// Converts a socket error. A timeout is reported as `WouldBlock` on some systems and as
    /// `TimedOut` on others.
    fn io_error(&self, source: io::Error) -> ClientError {
        let address = self.address;
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                ClientError::TimedOut { address, after: self.options.reply_timeout }
            }
            _ => ClientError::Disconnected { address, source },
        }
    }
}

/// Opens a stream. If the certificate is valid for none of the names, the first error is returned.
fn open(
    address: SocketAddr,
    options: Options,
    security: &Security,
) -> io::Result<(TcpStream, Option<Box<ClientConnection>>)> {
    let connect = || -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&address, options.connect_timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(options.connect_timeout))?;
        stream.set_write_timeout(Some(options.reply_timeout))?;
        Ok(stream)
    };
    let Some(config) = &security.tls else { return Ok((connect()?, None)) };
    let mut first_error = None;
    for name in security.server_names(address) {
        let mut stream = connect()?;
        match handshake(config, name, &mut stream) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                first_error.get_or_insert(error);
            }
            result => return Ok((stream, Some(result?))),
        }
    }
    Err(first_error.expect("there is at least one name"))
}

fn handshake(
    config: &Arc<ClientConfig>,
    name: String,
    stream: &mut TcpStream,
) -> io::Result<Box<ClientConnection>> {
    let name = ServerName::try_from(name)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let mut tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
    while tls.is_handshaking() {
        tls.complete_io(stream).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
            _ => error,
        })?;
    }
    Ok(Box::new(tls))
}

/// Writes all bytes. Unlike `rustls::Stream`, it reports the first timeout of the socket.
fn write_encrypted(
    tls: &mut ClientConnection,
    stream: &mut TcpStream,
    mut bytes: &[u8],
) -> io::Result<()> {
    while !bytes.is_empty() {
        bytes = &bytes[tls.writer().write(bytes)?..];
        while tls.wants_write() {
            match tls.write_tls(stream) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => (),
            }
        }
    }
    Ok(())
}
