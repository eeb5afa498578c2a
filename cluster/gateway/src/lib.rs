//! The front ends of a node: RESP, REST, gRPC and Thrift, with their limits, security and metrics.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `gateway`, `listener` | start and stop the listeners, and admit connections |
//! | `connection`, `commands` | RESP: one connection, and the commands that the gateway handles itself |
//! | `http`, `rest`, `grpc`, `console` | the HTTP listener and what it serves |
//! | `thrift` | the Thrift listener |
//! | `api` | the typed operations under REST, gRPC and Thrift |
//! | `backup` | writes a backup, for `api` and for the `evenkeel` command; not a stable interface |
//! | `security` | TLS, the firewall, authentication, authorization and the audit log |
//! | `telemetry` | the metrics and the probes |
//! | `service` | the node's interface as the RESP front end sees it |
//!
//! Client connections are not visible to any layer below this crate.

mod api;
pub mod backup;
mod clients;
mod commands;
mod connection;
mod console;
mod error;
pub mod gateway;
mod grpc;
pub mod http;
mod key_samples;
pub mod limits;
mod listener;
mod logs;
mod memory;
mod metrics;
mod node;
mod prefetch;
pub mod process;
mod protocol;
mod push;
mod redaction;
mod replies;
mod rest;
mod script_cache;
pub mod security;
mod sentinel;
pub mod service;
mod session;
mod settings;
mod shared;
mod slowlog;
mod stopwatch;
pub mod telemetry;
mod thrift;
mod topology;

pub use crate::thrift::fuzzing;
