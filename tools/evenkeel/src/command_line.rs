//! The commands of the `evenkeel` binary. Doc comments here are the text of `--help`.

use clap::{Parser, Subcommand};
use evenkeel_bench::Benchmark;

use crate::arguments::{
    ConfigCommand, DelArguments, GetArguments, InspectArguments, KeyCommand, ScanArguments,
    ScrubArguments, ServeArguments, SetArguments, StatusArguments, TtlArguments, UpArguments,
};
use crate::cluster::arguments::ClusterCommand;
use crate::snapshot::arguments::SnapshotCommand;

pub(crate) mod completions;
pub(crate) mod overview;

/// A distributed cache and storage engine that speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "evenkeel", version, term_width = 100, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 success, 1 request failed, 2 invalid usage or \
    configuration, 69 unavailable, 70 internal error or disk failure.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local cluster, one process per node, until Ctrl-C or SIGTERM.
    Up(UpArguments),
    /// Run one node until Ctrl-C or SIGTERM. The node transfers leadership before it stops.
    /// SIGHUP reloads the log level, the client limits, the TLS settings and the firewall.
    Serve(ServeArguments),
    /// Validate a configuration file, or print the effective or the default configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Write a key's value to stdout unchanged. Exits 1 if the key does not exist.
    Get(GetArguments),
    /// Set a key to a value.
    Set(SetArguments),
    /// Delete keys and print how many existed. Exits 1 if none existed.
    Del(DelArguments),
    /// Print a key's remaining TTL in seconds, or `never`. Exits 1 if the key does not exist.
    Ttl(TtlArguments),
    /// List keys, one per line: all keys in unspecified order, or a range in byte order.
    Scan(ScanArguments),
    /// Show the nodes, their resource usage, the keyspaces, and the shard leaders.
    Status(StatusArguments),
    /// Check that the node on this machine is ready. Exits 69 if it is not.
    Health(crate::health::HealthArguments),
    /// List the keys that the clients of all nodes have used most in the last minute.
    HotKeys(crate::hot_keys::HotKeysArguments),
    /// Manage cluster membership, shard leaders and replica placement.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, create, alter or drop keyspaces.
    #[command(subcommand)]
    Keyspace(crate::keyspace::KeyspaceCommand),
    /// Manage users, roles and API keys.
    #[command(subcommand)]
    Auth(crate::auth::AuthCommand),
    /// Create, verify or restore a backup of the Paxos, Raft and multi-master keyspaces.
    #[command(subcommand, visible_alias = "backup")]
    Snapshot(SnapshotCommand),
    /// Write the keys in a stopped node's data directory into a backup, even if its log is corrupt
    /// or the other nodes are lost.
    Export(crate::export::ExportArguments),
    /// Copy the keys of a running Redis or Valkey, or of an RDB file. Exits 1 if keys are skipped.
    Import(crate::import::ImportArguments),
    /// Synchronize the replicas of multi-master keyspaces. Exits 69 if a replica cannot be reached.
    Repair(crate::repair::RepairArguments),
    /// Verify all data on every node's disk and repair corrupt values from other replicas. Exits 1
    /// if a corrupt value cannot be repaired.
    Scrub(ScrubArguments),
    /// Describe the contents of a data directory without modifying it.
    Inspect(InspectArguments),
    /// Create, identify or rotate the root keys that encrypt data directories and backups.
    #[command(subcommand, visible_alias = "root-key")]
    Key(KeyCommand),
    /// Create a CA and the TLS certificates of nodes and clients, or show a certificate.
    #[command(subcommand)]
    Certs(crate::certs::CertsCommand),
    /// Run benchmarks: load generation, comparisons with other systems, failover, trace replay.
    #[command(subcommand)]
    Bench(Benchmark),
    /// Print a script that completes commands and options in a shell.
    Completions(completions::CompletionsArguments),
    /// Show how to run the deterministic simulator.
    Sim,
}
