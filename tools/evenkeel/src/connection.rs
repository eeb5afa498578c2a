//! The client connection that the commands use. It follows `MOVED` redirects.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_client::cluster::moved_to;
use evenkeel_client::{Client, ClientError, Options};
use evenkeel_wire::reply::Reply;

use crate::failure::{Exit, Failure};

/// Maximum number of redirects for one command, to stop redirect loops.
const MOVED_COUNT_MAX: usize = 5;

/// A connection to one node with one keyspace selected. Every operation has a timeout.
pub(crate) struct Connection {
    client: Client,
    keyspace: u8,
    options: Options,
}

impl Connection {
    /// Connects to a node and selects a keyspace.
    pub(crate) async fn open(
        address: SocketAddr,
        timeout: Duration,
        keyspace: u8,
    ) -> Result<Connection, Failure> {
        let options =
            Options { connect_timeout: timeout, reply_timeout: timeout, ..Options::default() };
        Connection::open_with(address, options, keyspace).await
    }

    /// Selects another keyspace.
    pub(crate) async fn select(&mut self, keyspace: u8) -> Result<(), Failure> {
        if keyspace != self.keyspace {
            let number = keyspace.to_string();
            self.client.ask(&[b"SELECT", number.as_bytes()]).await.map_err(failure)?;
            self.keyspace = keyspace;
        }
        Ok(())
    }

    /// Sends a command and returns the reply, following `MOVED`. Any other error reply is a
    /// failure.
    pub(crate) async fn call(&mut self, arguments: &[&[u8]]) -> Result<Reply, Failure> {
        for _ in 0..=MOVED_COUNT_MAX {
            match self.client.command(arguments).await.map_err(failure)? {
                Reply::Error(text) => match moved_to(&text) {
                    Some(leader) => {
                        *self = Connection::open_with(leader, self.options, self.keyspace).await?;
                    }
                    None => return Err(Failure::from_reply(self.client.address(), &text)),
                },
                reply => return Ok(reply),
            }
        }
        Err(Failure::new(
            Exit::Unavailable,
            "too many redirects: the nodes disagree about the leader",
        )
        .hint("Try again in a moment."))
    }

    async fn open_with(
        address: SocketAddr,
        options: Options,
        keyspace: u8,
    ) -> Result<Connection, Failure> {
        let client = Client::connect_with(address, options).await.map_err(failure)?;
        let mut connection = Connection { client, keyspace: 0, options };
        connection.select(keyspace).await?;
        Ok(connection)
    }
}

pub(crate) fn failure(error: ClientError) -> Failure {
    match &error {
        ClientError::Refused { address, source } => {
            Failure::new(Exit::Unavailable, format!("cannot connect to {address}"))
                .because(source)
                .hint("Start a cluster with `evenkeel up`, or specify a node with --address.")
        }
        ClientError::Server(text) => Failure::from_reply("the node", text),
        _ => Failure::new(Exit::Unavailable, "no response").because(&error),
    }
}
