//! Command-line arguments. The doc comments on the clap types are the `--help` text.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use evenkeel_bench::Benchmark;
use evenkeel_node::config::NODE_COUNT_MAX;

use crate::config::Mode;
use crate::connection::ClientArguments;
use crate::input::{self, ByteSize, MILLISECONDS, SECONDS, TimeUnit};

/// Upper bound for timeouts (one year), so that deadline arithmetic cannot overflow.
pub(crate) const TIMEOUT_S_MAX: u64 = 365 * 24 * 3_600;

/// A distributed cache and storage engine that speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "evenkeel", version, max_term_width = 100, after_help = EXIT_CODES)]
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
    /// Manage cluster membership, shard leaders and replica placement.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, create, alter or drop keyspaces.
    #[command(subcommand)]
    Keyspace(crate::keyspace::KeyspaceCommand),
    /// Manage users, roles and API keys.
    #[command(subcommand)]
    Auth(crate::auth::AuthCommand),
    /// Create, verify or restore a backup of the Paxos and multi-master keyspaces.
    #[command(subcommand)]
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
    #[command(subcommand)]
    Key(KeyCommand),
    /// Create a CA and the TLS certificates of nodes and clients, or show a certificate.
    #[command(subcommand)]
    Certs(crate::certs::CertsCommand),
    /// Run benchmarks: load generation, comparisons with other systems, failover, trace replay.
    #[command(subcommand)]
    Bench(Benchmark),
    /// Print a script that completes commands and options in a shell.
    Completions(crate::completions::CompletionsArguments),
    /// Show how to run the deterministic simulator.
    Sim,
}

#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    /// Number of nodes, 1 to 128.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=NODE_COUNT_MAX as i64))]
    pub nodes: u16,
    /// Directory for the data, configuration and log files of all nodes. Created if missing.
    #[arg(long, default_value = "./evenkeel-data", value_parser = path())]
    pub dir: PathBuf,
    /// Client port of the first node; further nodes use consecutive ports. Each node's peer port is
    /// its client port plus 10000. Its HTTP and Thrift ports are its client port plus 1000 and plus
    /// 2000, or other ports if those are busy; `--set listen.http=null` turns a listener off.
    #[arg(long, default_value_t = 7001, value_parser = clap::value_parser!(u16).range(1..=55_528))]
    pub port: u16,
    /// Port of the first node for Redis applications, which has databases 0 to 15; further nodes use
    /// consecutive ports. The default is --port plus 3000, and none in redirect mode.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub redis_port: Option<u16>,
    /// How a node handles a key whose shard is led by another node.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Mode::Proxy)]
    pub mode: Mode,
    /// Keyspace in which Redis clients start instead of `default`, such as `shared`. Pass it at
    /// every start. Sets `listen.resp_keyspace`.
    #[arg(long, value_name = "NAME", value_parser = keyspace_name)]
    pub keyspace: Option<String>,
    /// Turn on TLS and authentication, with a CA, certificates and an admin key that are created in
    /// the directory. The directory then stays secure without this option.
    #[arg(long)]
    pub secure: bool,
    /// Set a configuration key on every node, e.g. `--set keyspaces.default.memory_max=1GiB`.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub settings: Vec<String>,
}

/// Accepts a keyspace's name, but not its number.
pub(crate) fn keyspace_name(text: &str) -> Result<String, &'static str> {
    match evenkeel_node::api::check_name(text) {
        Ok(()) => Ok(text.to_owned()),
        Err(_) => Err("expected a keyspace's name, such as shared"),
    }
}

#[derive(Debug, Args)]
pub(crate) struct ServeArguments {
    /// YAML configuration file (see `evenkeel config default`), or - for stdin. If omitted, the
    /// defaults apply.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub config: Option<PathBuf>,
    /// Override one configuration key; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub settings: Vec<String>,
    /// Stop without transferring leadership when stdin is closed. Used by `evenkeel up`.
    #[arg(long, hide = true)]
    pub until_stdin_ends: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration file as `serve` would on this machine, including environment
    /// overrides, the key file and the data directory. Changes nothing.
    Check {
        /// Configuration file to validate, or - for stdin.
        #[arg(value_parser = path())]
        file: PathBuf,
        /// Override one configuration key; may be repeated.
        #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Print the effective configuration: the defaults with the file, the environment and --set
    /// applied.
    Show {
        /// Configuration file, or - for stdin.
        #[arg(value_parser = path())]
        file: Option<PathBuf>,
        /// Override one configuration key; may be repeated.
        #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Print a commented configuration file with every key and its default value.
    Default,
}

/// Connection options of the commands that send requests to a node.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    #[command(flatten)]
    pub client: ClientArguments,
    /// Request timeout in milliseconds, or with a unit such as 5s.
    #[arg(long, default_value_t = 5000, value_parser = duration(MILLISECONDS, TIMEOUT_S_MAX * 1_000), value_name = "MILLISECONDS")]
    pub timeout_ms: u64,
}

impl Target {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// Connection options and the keyspace to operate on.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyspaceTarget {
    #[command(flatten)]
    pub target: Target,
    /// Keyspace to use; see `evenkeel keyspace list`.
    #[arg(long, default_value = "default", value_name = "NAME|NUMBER")]
    pub keyspace: String,
}

#[derive(Debug, Args)]
pub(crate) struct GetArguments {
    /// Key to read (arbitrary bytes).
    pub key: OsString,
    #[command(flatten)]
    pub destination: KeyspaceTarget,
}

#[derive(Debug, Args)]
pub(crate) struct SetArguments {
    /// Key to write (arbitrary bytes).
    pub key: OsString,
    /// Value (arbitrary bytes). Read from stdin if omitted.
    pub value: Option<OsString>,
    /// Expire the key after this many seconds, or after a duration such as 12h.
    #[arg(long, value_name = "SECONDS", value_parser = duration(SECONDS, u64::MAX))]
    pub ttl: Option<u64>,
    /// Set the key only if it does not exist. Exits 1 if it exists.
    #[arg(long)]
    pub if_absent: bool,
    #[command(flatten)]
    pub destination: KeyspaceTarget,
}

#[derive(Debug, Args)]
pub(crate) struct DelArguments {
    /// Keys to delete (arbitrary bytes).
    #[arg(required = true)]
    pub keys: Vec<OsString>,
    #[command(flatten)]
    pub destination: KeyspaceTarget,
}

#[derive(Debug, Args)]
pub(crate) struct TtlArguments {
    /// Key to look up (arbitrary bytes).
    pub key: OsString,
    #[command(flatten)]
    pub destination: KeyspaceTarget,
}

#[derive(Debug, Args)]
pub(crate) struct ScanArguments {
    /// List only keys that match this glob pattern: `*`, `?`, `[a-z]`, and `\` to escape.
    #[arg(long = "match", value_name = "PATTERN")]
    pub pattern: Option<OsString>,
    /// Start of the range (inclusive). Range scans require an `ordered` keyspace.
    #[arg(long, value_name = "KEY", conflicts_with = "pattern")]
    pub from: Option<OsString>,
    /// End of the range (exclusive).
    #[arg(long, value_name = "KEY", conflicts_with = "pattern")]
    pub to: Option<OsString>,
    /// List the keys with this prefix, in byte order.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["pattern", "from", "to"])]
    pub prefix: Option<OsString>,
    /// List the range in descending byte order.
    #[arg(long, conflicts_with = "pattern")]
    pub reverse: bool,
    /// Stop after this many keys.
    #[arg(long)]
    pub limit: Option<u64>,
    /// Terminate each key with NUL instead of a newline, for keys that contain newlines.
    #[arg(short = '0', long = "null")]
    pub zero_terminated: bool,
    #[command(flatten)]
    pub destination: KeyspaceTarget,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    #[command(flatten)]
    pub target: Target,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

/// Options shared by all `cluster` subcommands.
#[derive(Debug, Args)]
pub(crate) struct ClusterTarget {
    #[command(flatten)]
    pub client: ClientArguments,
    /// How long to wait for the operation to complete, in seconds.
    #[arg(long, default_value_t = 300, value_parser = duration(SECONDS, TIMEOUT_S_MAX), value_name = "SECONDS")]
    pub timeout_s: u64,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show each shard's leader and voters. Exits 69 if a shard has no leader or is being
    /// reconfigured.
    Status {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// List the members and the nodes that are expected to join. Exits 69 if a member is not
    /// connected.
    Nodes {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Check that one node may stop. Exits 69 unless every member is connected and has its data, and
    /// every shard has its leader and all its replicas.
    Ready {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Allow a new node to join and wait until it connects. Start the node while this command
    /// waits.
    Join {
        /// The new node's `node.name`.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Raise the cluster version once every member runs this release. Earlier releases cannot run
    /// in the cluster afterwards.
    Upgrade {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Remove a drained node from the cluster, or cancel a pending join.
    Remove {
        /// Name of the node.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Add a new node, then drain and remove an old one. The old node may be down.
    Replace {
        /// Name of the node to remove.
        old: String,
        /// The new node's `node.name`. Start the node while this command waits.
        new: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Drain and remove every node except the named ones, one at a time.
    Shrink {
        /// Names of the nodes that stay.
        #[arg(long, required = true, value_name = "NODE,...", value_delimiter = ',')]
        keep: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Transfer the leadership of a shard and wait for the transfer to complete.
    TransferLeader {
        /// Shard number.
        shard: u16,
        /// Name of the new leader. If omitted, the best candidate is selected.
        node: Option<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Set the voters of a shard and wait for the change to take effect.
    Move {
        /// Shard number.
        shard: u16,
        /// Names of all nodes in the new voter set.
        #[arg(required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Move all replicas off a node and wait for completion. Exits 1 if some replicas have no node
    /// to move to.
    Drain {
        /// Name of the node.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Distribute replicas and leaders evenly across the nodes and wait for completion.
    Balance {
        /// Do not assign replicas or leaders to this node; may be repeated.
        #[arg(long, value_name = "NODE")]
        without: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Show, pause or configure the rebalancer, which restores lost replicas and keeps the nodes
    /// balanced.
    #[command(subcommand)]
    Rebalancer(crate::cluster::rebalancer::RebalancerCommand),
}

#[derive(Debug, Args)]
pub(crate) struct ScrubArguments {
    #[command(flatten)]
    pub client: ClientArguments,
    /// Scrub only this node.
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Take an online backup of all Paxos and multi-master keyspaces and of all keyspace
    /// definitions.
    Create(CreateArguments),
    /// Verify a backup and summarize its contents. Exits 1 and reports the byte offset if it is
    /// corrupt.
    Verify(VerifyArguments),
    /// Verify a backup, then restore it into an empty cluster. Creates missing keyspaces.
    Restore(RestoreArguments),
}

/// Connection options of `snapshot create` and `snapshot restore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotTarget {
    #[command(flatten)]
    pub client: ClientArguments,
    /// Fail after this many seconds without progress.
    #[arg(long, default_value_t = 60, value_parser = duration(SECONDS, TIMEOUT_S_MAX), value_name = "SECONDS")]
    pub timeout_s: u64,
}

impl SnapshotTarget {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}

#[derive(Debug, Args)]
pub(crate) struct CreateArguments {
    /// Output file, or - for stdout. Defaults to a timestamped file in the current directory.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub to: Option<PathBuf>,
    /// Overwrite the output file if it exists.
    #[arg(long)]
    pub force: bool,
    /// Encrypt the backup with the root key in this file; see `evenkeel key new`.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub backup_key_file: Option<PathBuf>,
    /// Afterwards, delete the oldest timestamped backups in the current directory so that this many
    /// remain.
    #[arg(long, value_name = "COUNT", conflicts_with = "to")]
    pub keep: Option<std::num::NonZeroUsize>,
    /// Limit the transfer rate, to reduce the impact on clients: MiB per second, or a size such as
    /// 500KiB.
    #[arg(long, value_name = "MIB", value_parser = rate)]
    pub rate: Option<ByteSize>,
    /// Leave out the users, roles and API keys.
    #[arg(long)]
    pub no_accounts: bool,
    #[command(flatten)]
    pub target: SnapshotTarget,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Backup file to verify, or - for stdin.
    #[arg(value_parser = path())]
    pub file: PathBuf,
    /// Root key of an encrypted backup.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub backup_key_file: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// Backup file to restore, or - for stdin.
    #[arg(value_parser = path())]
    pub file: PathBuf,
    /// Root key of an encrypted backup.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub backup_key_file: Option<PathBuf>,
    /// Allow a non-empty cluster. Existing keys keep their values.
    #[arg(long, conflicts_with = "replace")]
    pub merge: bool,
    /// Allow a non-empty cluster. Keys in the backup overwrite existing keys; other keys are kept.
    #[arg(long)]
    pub replace: bool,
    /// What to do with the backup's users, roles and API keys.
    #[arg(long, value_enum, value_name = "POLICY", default_value = "if-none")]
    pub accounts: crate::snapshot::accounts::Policy,
    #[command(flatten)]
    pub target: SnapshotTarget,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Generate a random root key in a new file that only its owner can read.
    New {
        /// Key file to create. Must not exist.
        #[arg(value_parser = path())]
        file: PathBuf,
    },
    /// Print the ID of the root key in a key file, or of the key that a data directory is encrypted
    /// with. Never prints the key itself.
    Show {
        /// Key file or data directory.
        #[arg(value_parser = path())]
        path: PathBuf,
    },
    /// Change the root key of a data directory. The node must be stopped. The data is not
    /// rewritten.
    Rotate {
        /// Data directory. With `evenkeel up`, this is DIR/node-N/data.
        #[arg(value_parser = path())]
        dir: PathBuf,
        /// File with the current root key.
        #[arg(long, value_name = "FILE", value_parser = path())]
        old: PathBuf,
        /// File with the new root key.
        #[arg(long, value_name = "FILE", value_parser = path())]
        new: PathBuf,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Text,
    /// A JSON document.
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArguments {
    /// A node's data directory. With `evenkeel up`, this is DIR/node-N/data.
    #[arg(value_parser = path())]
    pub dir: PathBuf,
    /// Also list every chunk and every record.
    #[arg(long)]
    pub records: bool,
}

pub(crate) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(input::path)
}

/// Returns a parser for a duration of 1 to `max` times `unit`.
pub(crate) fn duration(unit: TimeUnit, max: u64) -> impl TypedValueParser<Value = u64> {
    move |text: &str| match input::duration(text, unit)? {
        count if (1..=max).contains(&count) => Ok(count),
        count => Err(format!("{count} is not in 1..={max}")),
    }
}

/// Parses a rate into bytes per second. A plain number is in MiB.
fn rate(text: &str) -> Result<ByteSize, &'static str> {
    let size = text.strip_suffix("/s").unwrap_or(text);
    let rate = match input::integer(size) {
        Some(mib) => Some(ByteSize(mib.saturating_mul(1 << 20))),
        None => ByteSize::parse(size),
    };
    rate.filter(|rate| 0 < rate.0).ok_or("expected 1 or more MiB, or a size such as 500KiB")
}
