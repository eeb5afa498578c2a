//! One member of a cluster: it drives the consensus groups, owns the storage engine and talks to peers.
//!
//! Start at [`node::Node`] for the interface and at `server/wiring.rs` for how the parts fit together.
//! Each module owns its state and imports only modules that are listed below it:
//!
//! | module | responsibility |
//! | --- | --- |
//! | `server` | `Node`: wiring, startup, shutdown, background tasks, status |
//! | `rebalancer` | restores lost replicas, and evens out replicas and leaders |
//! | `health` | conditions that need an operator, reports between peers |
//! | `cluster` | bootstrap, membership, admin commands |
//! | `warm_restart` | saves the in-memory keyspaces at a clean stop, and loads them at the next start |
//! | `recovery` | log replay, lazy loading, log repair, export |
//! | `primary_replica` | primary-replica keyspaces: routing, replication, refills, `FLUSHALL` on all nodes |
//! | `multi_master` | multi-master keyspaces: quorum reads and writes, hints, anti-entropy, moves |
//! | `eviction` | chooses the keys that a full Paxos or Raft keyspace deletes |
//! | `router` | gets the requests of Paxos and Raft keyspaces to their leaders |
//! | `maintenance` | checkpoints, compaction, scrubbing |
//! | `snapshot` | follower catch-up, sending and receiving snapshots, backups |
//! | `replication` | consensus groups: driver, leader, follower reads, expiry |
//! | `cache` | stores of the in-memory keyspaces, and the disk tier of `cache` |
//! | `request` | pipeline order, slices, splitting, retries, and coordination across shards |
//! | `pubsub` | subscriptions of all nodes; passes on publications and changes of keys |
//! | `placement` | the placement map and the known members |
//! | `gossip` | which members are alive, suspect or dead |
//! | `transport` | connections to peers, request forwarding |
//! | `state_machine` | applying entries, client sessions, views of the keys |
//! | `storage` | the log and the stores, disk quota, key spilling |
//! | `leases` | the right of one client to fill a key |
//! | `task` | requests for a consensus group, local or forwarded |
//! | `command` | rows and handlers of the data commands, transactions, scripts; no I/O |
//! | `types` | how strings and collections are stored |
//! | `evaluation` | the view, the read set and the writes of one command |
//! | `encoding` | entry formats |
//! | `long_work` | makes long requests take turns |
//! | `work_memory` | gives large work its memory |
//! | `protocol_events`, `diagnostics` | counters and the simulator's hooks |
//!
//! Everything runs on one thread. A `RefCell` is never borrowed across an `await`, and a group is
//! borrowed before the store or the engine.

pub mod api;
mod cache;
mod cluster;
pub mod command;
pub mod config;
mod context;
mod diagnostics;
mod encoding;
pub mod error;
mod evaluation;
mod eviction;
pub mod fuzzing;
mod gossip;
mod health;
mod leases;
mod long_work;
mod maintenance;
mod memory_pool;
mod multi_master;
mod placement;
mod primary_replica;
pub mod protocol_events;
pub mod pubsub;
mod rebalancer;
mod recovery;
mod replication;
mod request;
mod router;
mod server;
mod snapshot;
mod state_machine;
mod storage;
mod task;
mod transport;
mod types;
mod warm_restart;
mod work_memory;

pub use self::diagnostics::tables;
pub use self::diagnostics::{buggify, observe};
pub use self::server::{GroupState, NodeState};
pub use evenkeel_core::planted::PlantedBug;

/// Reading the keys of a stopped node.
pub mod export {
    pub use crate::recovery::export::{Export, LogReport, ShardReport, append_dump};
}

/// The running node.
pub mod node {
    pub use crate::server::Node;
    pub use crate::server::{
        AnnouncedAddress, FailoverError, MemoryClaim, NextStringPart, RedisNode, StringClient,
        StringPart,
    };
}

/// Replies that the gateway gives on the node's behalf.
pub mod requests {
    pub use crate::command::unknown_keyspace;
}

// Derived code and the helpers of the tests name this crate.
extern crate self as evenkeel_node;
// Unit tests and integration tests start nodes with the same helpers.
#[cfg(test)]
#[path = "../tests/common/mod.rs"]
mod common;
