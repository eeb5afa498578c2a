//! An asynchronous connection to one node.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_runtime::timeout;
use evenkeel_wire::reply::{Protocol, Reply};

use crate::codec::Codec;
use crate::error::ClientError;
use crate::security::{Denial, Security};

/// The timeouts and the protocol version of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Timeout for establishing the connection.
    pub connect_timeout: Duration,
    /// Timeout from the last byte sent to the last byte of a reply.
    pub reply_timeout: Duration,
    /// The protocol version. RESP3 requires a `HELLO` after connecting.
    pub protocol: Protocol,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            connect_timeout: Duration::from_secs(5),
            reply_timeout: Duration::from_secs(30),
            protocol: Protocol::Resp2,
        }
    }
}

/// A connection to a node. Replies arrive in the order in which the commands were sent.
///
/// Futures may be cancelled. The next `command` skips the replies to cancelled commands. If a
/// future is cancelled while it is sending, the connection becomes unusable.
#[derive(Debug)]
pub struct Client {
    address: SocketAddr,
    options: Options,
    reader: TcpReader,
    writer: TcpWriter,
    codec: Codec,
    /// Set if a command may be partly sent or a reply could not be read. The connection cannot be
    /// used again.
    broken: bool,
}

impl Client {
    /// Connects with the default options.
    ///
    /// # Errors
    ///
    /// See `connect_with`.
    pub async fn connect(address: SocketAddr) -> Result<Client, ClientError> {
        Client::connect_with(address, Options::default()).await
    }

    /// Connects and, if the options select RESP3, sends `HELLO 3`.
    ///
    /// # Errors
    ///
    /// - `Refused` if the connection fails or times out.
    /// - The errors of `ask` if `HELLO` fails.
    pub async fn connect_with(
        address: SocketAddr,
        options: Options,
    ) -> Result<Client, ClientError> {
        Client::connect_secure(address, options, &Security::default()).await
    }

    /// Like `connect_with`, with TLS and authentication as `security` specifies.
    ///
    /// # Errors
    ///
    /// - `Tls` if either side rejects the handshake.
    /// - `Server` if the node rejects the token; see `ClientError::denial`.
    /// - The errors of `connect_with`.
    pub async fn connect_secure(
        address: SocketAddr,
        options: Options,
        security: &Security,
    ) -> Result<Client, ClientError> {
        let stream = timeout(options.connect_timeout, open(address, security))
            .await
            .unwrap_or_else(|elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, elapsed)))
            .map_err(|source| ClientError::of_connect(address, source))?;
        let (reader, writer) = stream.into_split();
        let codec = Codec::default();
        let mut client = Client { address, options, reader, writer, codec, broken: false };
        if let Some(command) = security.first_command() {
            security.check_first(client.command(&command).await)?;
        }
        if options.protocol == Protocol::Resp3 {
            client.ask(&[b"HELLO", b"3"]).await?;
        }
        Ok(client)
    }

    /// Returns the address passed to `connect`.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a command and waits for its reply, which may be a `Reply::Error`. Unread replies to
    /// earlier commands are discarded.
    ///
    /// # Errors
    ///
    /// See `ClientError`; never `Refused` or `Server`.
    pub async fn command(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        let stale = self.codec.outstanding();
        self.send(arguments);
        self.flush().await?;
        for _ in 0..stale {
            self.receive().await?;
        }
        self.receive().await
    }

    /// Like `command`, but returns an error reply as `ClientError::Server`.
    ///
    /// # Errors
    ///
    /// See `ClientError`; never `Refused`.
    pub async fn ask(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        match self.command(arguments).await? {
            Reply::Error(text) => Err(ClientError::Server(text)),
            reply => Ok(reply),
        }
    }

    /// Sends all commands in one batch and returns their replies in the same order.
    ///
    /// # Errors
    ///
    /// The same as for `command`. Replies received before the error are discarded.
    pub async fn pipeline(&mut self, commands: &[&[&[u8]]]) -> Result<Vec<Reply>, ClientError> {
        let stale = self.codec.outstanding();
        commands.iter().for_each(|arguments| self.send(arguments));
        self.flush().await?;
        for _ in 0..stale {
            self.receive().await?;
        }
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.receive().await?);
        }
        Ok(replies)
    }

    /// Like `pipeline`, for commands whose order does not matter. It repeats those that a rate limit
    /// refuses, unless none passes within the reply timeout.
    ///
    /// # Errors
    ///
    /// The same as for `pipeline`.
    pub async fn paced_pipeline(
        &mut self,
        commands: &[&[&[u8]]],
    ) -> Result<Vec<Reply>, ClientError> {
        const PAUSE: Duration = Duration::from_millis(100);
        let is_limited = |reply: &Reply| matches!(reply, Reply::Error(text) if Denial::of(text) == Some(Denial::RateLimited));
        let mut replies = self.pipeline(commands).await?;
        let mut window = 8;
        let mut stalled = Duration::ZERO;
        loop {
            let limited = Vec::from_iter(
                (0..replies.len()).filter(|it| is_limited(&replies[*it])).take(window),
            );
            if limited.is_empty() || self.options.reply_timeout < stalled {
                return Ok(replies);
            }
            evenkeel_runtime::sleep(PAUSE).await;
            let again =
                self.pipeline(&Vec::from_iter(limited.iter().map(|it| commands[*it]))).await?;
            let passed = again.iter().filter(|it| !is_limited(it)).count();
            (window, stalled) =
                (2 * passed + 1, if passed == 0 { stalled + PAUSE } else { Duration::ZERO });
            limited.into_iter().zip(again).for_each(|(index, reply)| replies[index] = reply);
        }
    }

    /// Like `ask`, but waits for a rate limit as `paced_pipeline` does.
    ///
    /// # Errors
    ///
    /// The same as for `ask`.
    pub async fn ask_paced(&mut self, arguments: &[&[u8]]) -> Result<Reply, ClientError> {
        match self.paced_pipeline(&[arguments]).await?.remove(0) {
            Reply::Error(text) => Err(ClientError::Server(text)),
            reply => Ok(reply),
        }
    }

    /// Buffers a command without sending it. Call `flush` to send it and `receive` to read its
    /// reply.
    pub fn send(&mut self, arguments: &[&[u8]]) {
        self.codec.encode(arguments);
    }

    /// Sends the buffered commands.
    ///
    /// # Errors
    ///
    /// `Disconnected` or `TimedOut`.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        let address = self.address;
        if self.broken {
            return Err(ClientError::Disconnected { address, source: broken_connection_error() });
        }
        // Set during the write, because cancelling this future can leave a partial command on the
        // connection.
        self.broken = true;
        let after = self.options.reply_timeout;
        timeout(after, self.writer.write_all(&self.codec.outgoing))
            .await
            .map_err(|_| ClientError::TimedOut { address, after })?
            .map_err(|source| ClientError::Disconnected { address, source })?;
        self.broken = false;
        self.codec.clear_outgoing();
        Ok(())
    }

    /// Waits for the next reply. Panics if no command is waiting for a reply.
    ///
    /// # Errors
    ///
    /// The same as for `command`.
    pub async fn receive(&mut self) -> Result<Reply, ClientError> {
        assert!(0 < self.codec.outstanding(), "no command is waiting for a reply");
        let address = self.address;
        if self.broken {
            return Err(ClientError::Disconnected { address, source: broken_connection_error() });
        }
        let after = self.options.reply_timeout;
        let result = match timeout(after, self.next_reply()).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::TimedOut { address, after }),
        };
        self.broken = result.is_err();
        result
    }

    /// Shuts the connection down cleanly, so that the node sees end of stream instead of a reset.
    pub async fn close(mut self) {
        // An error means that the connection is already closed.
        let _ = self.writer.shutdown().await;
    }

    async fn next_reply(&mut self) -> Result<Reply, ClientError> {
        let address = self.address;
        loop {
            let decoded = self.codec.decode();
            match decoded.map_err(|source| ClientError::Protocol { address, source })? {
                Some(reply) => return Ok(reply),
                None => match self.reader.read(self.codec.read_buffer()).await {
                    Ok(0) => {
                        let source = io::ErrorKind::UnexpectedEof.into();
                        return Err(ClientError::Disconnected { address, source });
                    }
                    Ok(_) => (),
                    Err(source) => return Err(ClientError::Disconnected { address, source }),
                },
            }
        }
    }
}

/// Opens a stream. If the certificate is valid for none of the names, the first error is returned.
async fn open(address: SocketAddr, security: &Security) -> io::Result<TcpStream> {
    let Some(connector) = &security.tls else { return TcpStream::connect(address).await };
    let mut first_error = None;
    for name in security.server_names(address) {
        match connector.connect(&name, TcpStream::connect(address).await?).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                first_error.get_or_insert(error);
            }
            result => return result,
        }
    }
    Err(first_error.expect("there is at least one name"))
}

pub(crate) fn broken_connection_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "an earlier command on this connection failed")
}
