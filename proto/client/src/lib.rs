//! The Rust client for Evenkeel, used by the CLI and the simulator.
//!
//! - `Client` runs on `evenkeel_runtime`, including in the simulator.
//! - `blocking` uses standard library sockets, for programs without a runtime.
//! - `cluster` follows `MOVED` redirects.
//! - `snapshot` fetches a cluster's shards for a backup.
//! - `Security` adds TLS and authentication to each of them.
//!
//! **Invariant.** A client never retries a command that may have been executed, because only the
//! caller knows whether the command is idempotent. The exception is `snapshot`, whose requests are
//! safe to retry. Every error states whether the command may have been executed.
//!
//! ```no_run
//! use evenkeel_client::{Client, Connector, Options, Security};
//!
//! # async fn connect(address: std::net::SocketAddr, ca: &[u8], key: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let security = Security::default()
//!     .with_tls(Connector::from_pem(Some(ca), None)?)
//!     .with_server_name(address, "localhost")
//!     .with_token(key);
//! let mut client = Client::connect_secure(address, Options::default(), &security).await?;
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs)]

pub use client::{Client, Options};
pub use error::ClientError;
pub use evenkeel_runtime::tls::Connector;
pub use evenkeel_wire::error::ErrorKind;
pub use evenkeel_wire::reply::{Protocol, Reply, ReplyError};
pub use fill::FillOptions;
pub use identity::ClusterIdentity;
pub use security::{Denial, Security};

pub mod blocking;
mod client;
pub mod cluster;
mod codec;
mod error;
mod fill;
mod identity;
mod security;
pub mod snapshot;

#[cfg(test)]
mod tests;
