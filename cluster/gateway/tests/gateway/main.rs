//! Integration tests of the gateway over real sockets, with a fake service in place of the node.

mod admin;
mod connections;
mod fake;
mod harness;
mod limits;
mod memory;
mod multi_master;
mod transactions;
