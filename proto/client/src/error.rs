//! Client errors, classified by what the caller can do next.

use evenkeel_wire::error::{ErrorKind, Outcome};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_wire::reply::ReplyError;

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
}

impl ClientError {
    /// The kind of the error that the node replied with. `None` if there was no reply.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            ClientError::Server(text) => Some(ErrorKind::of(text)),
            _ => None,
        }
    }

    /// Returns true if the command may have been executed, or may still be.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            ClientError::Refused { .. } => false,
            ClientError::Server(text) => ErrorKind::of(text).outcome() != Outcome::NotApplied,
            ClientError::Disconnected { .. }
            | ClientError::TimedOut { .. }
            | ClientError::Protocol { .. } => true,
        }
    }
}
