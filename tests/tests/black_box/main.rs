//! Black-box tests that drive the `evenkeel` binary through sockets, signals and real clients.
//!
//! The tests use no product code except the command table. They have their own small RESP client,
//! so that a codec bug cannot cancel itself out. Tests run side by side within `node_budget`, each
//! with its own directory and loopback ports.

#![expect(clippy::disallowed_methods, reason = "these tests wait for real processes in real time")]

mod access;
mod all_keys;
mod backup;
mod backup_encryption;
mod backup_keyspaces;
mod binary;
mod bitmaps;
mod budgets;
mod bulk_work;
mod cached_collections;
mod cached_transactions;
mod cli;
mod cluster;
mod collections;
mod commands;
mod configuration;
mod console;
mod contention;
mod crash;
mod credentials;
mod differential;
mod disk_cache;
mod disk_full;
mod disk_tier;
mod embedding;
mod encryption;
mod eviction;
mod export;
mod field_ttls;
mod grpc;
mod health;
mod homes;
mod http;
mod identity;
mod import;
mod initial_keyspace;
mod interrupted_starts;
mod io_threads;
mod key_ranges;
mod keyspaces;
mod large_reads;
mod large_scripts;
mod large_strings;
mod large_values;
mod late_replies;
mod leases;
mod lifecycle;
mod logging;
mod many_keys;
mod members;
mod membership;
mod memory;
mod memory_limit;
mod messages;
mod metrics;
mod multi;
mod multi_master;
mod node_budget;
mod one_failure;
mod one_redis;
mod partition;
mod pipelines;
#[path = "../../../cluster/node/tests/common/ports.rs"]
mod ports;
mod primary_replica;
mod programs;
mod protection;
mod pubsub;
mod queue_order;
mod ranges;
mod rebalancer;
mod recovery;
mod redis_port;
mod reference;
mod refusals;
mod replicas;
mod resharding;
mod resp;
mod rest;
mod ring;
mod scripts;
mod scrub;
mod sentinel;
mod serve;
mod shared_frameworks;
mod simulation;
mod sparse_cluster;
mod standalone;
mod streams;
mod third_party_clients;
mod thrift;
mod tls;
mod traffic;
mod transactions;
mod upgrade;
mod warm_restart;
mod zones;

/// Tests start in the order of their names, so this build runs beside all the others.
#[test]
fn a_build_of_the_simulator_succeeds() {
    assert!(simulation::simulator().is_file());
}
