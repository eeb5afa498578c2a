//! Integration tests of the node. They share one binary to keep the build fast.
//!
//! Each test runs its nodes on its own thread, without a gateway. The nodes use loopback sockets
//! and, in most tests, in-memory disks.
//!
//! Tests run concurrently in one process. A test that changes or measures process-wide state, such
//! as buggify points, planted bugs or resident memory, must run in a child process.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod bootstrap;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod conditions;
mod disk_tier;
mod eviction;
mod expiry;
mod follower_reads;
mod key_range;
mod keyspaces;
mod recovery;
mod redirect;
mod replies;
mod scrub;
mod snapshot_receive;
