//! Client errors, classified by what the caller can do next.

use evenkeel_wire::error::{ErrorKind, Outcome};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_wire::reply::ReplyError;

use crate::security::Denial;

/// The reason why a command has no usable reply.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The connection could not be established, and nothing was sent. Retry later or use another
    /// node.
    #[error("cannot connect to {address}")]
    Refused {
        /// The node's address.
        address: SocketAddr,
        /// The cause. Its kind is `TimedOut` if the node did not respond.
        source: io::Error,
    },

    /// The connection was lost. Commands without a reply may have been executed, or may still be.
    /// Reconnect to continue.
    #[error(
        "the connection to {address} closed before the reply; the command may have been executed"
    )]
    Disconnected {
        /// The node's address.
        address: SocketAddr,
        /// The cause. Its kind is `UnexpectedEof` if the node closed the connection.
        source: io::Error,
    },

    /// No reply arrived in time. As with `Disconnected`, the outcome is unknown and the connection
    /// is unusable.
    #[error("{address} did not reply within {after:?}; the command may have been executed")]
    TimedOut {
        /// The node's address.
        address: SocketAddr,
        /// `Options::reply_timeout`.
        after: Duration,
    },

    /// The node replied with an error, whose first word is the error code. The connection is still
    /// usable.
    #[error("{0}")]
    Server(String),

    /// The reply is not valid RESP or exceeds a limit. As with `Disconnected`, the outcome is
    /// unknown and the connection is unusable.
    #[error("{address} sent an invalid reply")]
    Protocol {
        /// The node's address.
        address: SocketAddr,
        /// The decoding error.
        source: ReplyError,
    },

    /// The client or the node rejected the other's TLS handshake, and nothing was sent. A retry
    /// helps only after a certificate or a setting has changed.
    #[error("the TLS handshake with {address} failed")]
    Tls {
        /// The node's address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
}

impl ClientError {
    /// The kind of the error that the node replied with. `None` if there was no reply.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            ClientError::Server(text) => Some(ErrorKind::of(text)),
            _ => None,
        }
    }

    /// The reason why the node denied access. `None` for every other error.
    pub fn denial(&self) -> Option<Denial> {
        match self {
            ClientError::Server(text) => Denial::of(text),
            _ => None,
        }
    }

    /// Returns the error for a connection that could not be established.
    pub(crate) fn of_connect(address: SocketAddr, source: io::Error) -> ClientError {
        match source.kind() {
            io::ErrorKind::InvalidData => ClientError::Tls { address, source },
            _ => ClientError::Refused { address, source },
        }
    }

    /// Converts an error of `Security::first_command`, which precedes the caller's commands.
    pub(crate) fn of_first_command(self) -> ClientError {
        match self {
            ClientError::Disconnected { address, source } => {
                ClientError::of_connect(address, source)
            }
            ClientError::TimedOut { address, .. } => {
                ClientError::Refused { address, source: io::ErrorKind::TimedOut.into() }
            }
            error => error,
        }
    }

    /// Returns true if the command may have been executed, or may still be.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            ClientError::Refused { .. } | ClientError::Tls { .. } => false,
            ClientError::Server(text) => ErrorKind::of(text).outcome() != Outcome::NotApplied,
            ClientError::Disconnected { .. }
            | ClientError::TimedOut { .. }
            | ClientError::Protocol { .. } => true,
        }
    }
}
