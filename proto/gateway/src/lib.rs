//! The RESP front end of a node: the listener, client connections, limits and non-data commands.
//!
//! - `gateway` starts and stops the front end.
//! - `connection` reads, dispatches and replies to the commands of one connection.
//! - `commands` implements the commands that the gateway handles itself.
//! - `service` is the node's interface as the gateway sees it.
//!
//! Client connections are not visible to any layer below this crate.

mod clients;
mod commands;
mod connection;
pub mod gateway;
pub mod limits;
mod listener;
mod memory;
mod metrics;
mod node;
mod prefetch;
pub mod process;
mod replies;
pub mod service;
mod session;
mod settings;
mod shared;
mod slowlog;
mod stopwatch;
mod table;
