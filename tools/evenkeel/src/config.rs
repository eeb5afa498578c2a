//! One node's configuration: defaults, then a file, then the environment, then flags.
//!
//! `default.yaml` is the single list of keys: what it names exists, what it says is the default, and
//! its text is what `evenkeel config default` prints. A `Config` that exists is valid.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use evenkeel_engine::disk::Backend;
use evenkeel_engine::store;
use evenkeel_gateway::limits::{Limits, OUTPUT_SIZE_MIN};
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_node::config::{Endpoint, NODE_COUNT_MAX, SHARD_COUNT_MAX};
use serde::Deserialize;
use serde_yaml_ng::Value;

pub(crate) use self::keys::Override;
pub(crate) use self::size::ByteSize;

mod keys;
mod size;

/// The commented file that `evenkeel config default` prints.
pub(crate) const DEFAULT_TEXT: &str = include_str!("config/default.yaml");

/// A name is stored in the superblock of the data directory, in a field of this many bytes.
const NAME_SIZE_MAX: usize = 64;
/// Below this a keyspace could not hold one value of the largest size and its index.
const MEMORY_SIZE_MIN: u64 = 1 << 20;
/// Sixteen of the smallest segments: with fewer, too large a share is held back for compaction.
const DISK_SIZE_MIN: u64 = 64 << 20;
/// What places in the index can tell apart.
const CACHE_DISK_SIZE_MAX: u64 = 1 << 40;
/// More would be another time to live.
const TTL_JITTER_MAX: u8 = 50;
/// An hour: who wants older answers wants a backup.
const STALENESS_MS_MAX: u64 = 3_600_000;
/// A year.
const SCRUB_HOURS_MAX: u64 = 24 * 366;

/// What a log may tell, from nothing to everything.
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// What is wrong with a configuration, and where it was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ConfigError {
    /// The file is not YAML, or not a mapping.
    #[error("{origin} is not a YAML mapping: {reason}")]
    Syntax { origin: String, reason: String },
    /// No such key.
    #[error("{origin} has an unknown key `{key}`{suggestion}")]
    UnknownKey { origin: String, key: String, suggestion: String },
    /// The key exists and cannot have this value.
    #[error("`{key}` in {origin} cannot be `{value}`: {reason}")]
    BadValue { origin: String, key: String, value: String, reason: String },
    /// Each key is fine by itself, and together they are not.
    #[error("{0}")]
    Contradiction(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub node: Node,
    pub listen: Listen,
    pub cluster: Cluster,
    pub keyspaces: Keyspaces,
    pub limits: ClientLimits,
    pub storage: Storage,
    pub log: Log,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    pub name: String,
    pub dir: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Listen {
    pub resp: SocketAddr,
    pub peer: SocketAddr,
    pub exposed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    pub id: u64,
    pub shards: u32,
    pub mode: Mode,
    pub nodes: Vec<Member>,
    pub request_timeout_ms: u64,
    pub replica_staleness_ms_max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Member {
    pub name: String,
    #[serde(deserialize_with = "endpoint")]
    pub peer: Endpoint,
    #[serde(deserialize_with = "endpoint")]
    pub client: Endpoint,
}

fn endpoint<'de, D: serde::Deserializer<'de>>(text: D) -> Result<Endpoint, D::Error> {
    String::deserialize(text)?.parse().map_err(serde::de::Error::custom)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// Any node answers for any key.
    Proxy,
    /// A node answers MOVED for keys that another one leads.
    Redirect,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keyspaces {
    pub default: Keyspace,
    pub cache: CacheKeyspace,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keyspace {
    pub memory_max: ByteSize,
    pub eviction: Eviction,
    pub ttl_jitter_percent: u8,
    pub ordered: bool,
}

/// A `Keyspace` that may overflow to disk.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CacheKeyspace {
    pub memory_max: ByteSize,
    pub eviction: Eviction,
    pub ttl_jitter_percent: u8,
    pub ordered: bool,
    pub disk_max: ByteSize,
    pub disk_write_rate_max: ByteSize,
}

/// See `evenkeel_engine::store::Eviction`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Eviction {
    Fifo,
    Lru,
    Lfu,
    #[serde(rename = "s3-fifo")]
    S3Fifo,
    None,
    Auto,
}

impl From<Eviction> for store::Eviction {
    fn from(eviction: Eviction) -> store::Eviction {
        match eviction {
            Eviction::Fifo => store::Eviction::Fifo,
            Eviction::Lru => store::Eviction::Lru,
            Eviction::Lfu => store::Eviction::Lfu,
            Eviction::S3Fifo => store::Eviction::S3Fifo,
            Eviction::None => store::Eviction::None,
            Eviction::Auto => store::Eviction::Auto,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientLimits {
    pub connection_count_max: usize,
    pub argument_count_max: usize,
    pub bulk_max: ByteSize,
    pub query_max: ByteSize,
    pub output_max: ByteSize,
    pub idle_ms_max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Storage {
    pub serve_with_holes: bool,
    pub disk_bytes_max: ByteSize,
    pub scrub_interval_hours: u64,
    pub compression: Compression,
    pub io: DiskIo,
    /// None, or empty: nothing is encrypted.
    encryption_key_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    /// Payloads are stored as they are.
    None,
    /// Payloads are stored smaller where that saves an eighth or more.
    Lz4,
}

/// See `evenkeel_engine::disk::Backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DiskIo {
    Auto,
    IoUring,
    Threads,
}

impl From<DiskIo> for Backend {
    fn from(io: DiskIo) -> Backend {
        match io {
            DiskIo::Auto => Backend::Auto,
            DiskIo::IoUring => Backend::IoUring,
            DiskIo::Threads => Backend::ThreadPool,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Log {
    pub level: String,
    pub format: LogFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// A complete file: the defaults, with `settings` on top, in order.
pub(crate) fn render(settings: &[Override]) -> Result<String, ConfigError> {
    let mut merged = keys::defaults();
    for setting in settings {
        keys::set(&mut merged, setting)?;
    }
    Ok(serde_yaml_ng::to_string(&merged).expect("what was read as YAML can be written as YAML"))
}

impl Storage {
    /// Where the root key is, if anything is to be encrypted.
    pub(crate) fn key_file(&self) -> Option<&Path> {
        self.encryption_key_file.as_deref().filter(|file| !file.as_os_str().is_empty())
    }
}

impl Config {
    /// Puts `overrides` on top of `file` (its name and its text) on top of the defaults, in order.
    pub(crate) fn load(
        file: Option<(&str, &str)>,
        overrides: &[Override],
    ) -> Result<Config, ConfigError> {
        let mut settings = Vec::new();
        if let Some((name, text)) = file {
            keys::read_file(name, text, &mut settings)?;
        }
        settings.extend_from_slice(overrides);

        let mut merged = keys::defaults();
        for setting in &settings {
            keys::set(&mut merged, setting)?;
            // After every single one, so that the message can name the key that went wrong.
            serde_yaml_ng::from_value::<Config>(merged.clone())
                .map_err(|error| setting.bad_value(&error))?;
        }
        let mut config: Config =
            serde_yaml_ng::from_value(merged).expect("the defaults, and each setting, were read");
        if config.cluster.nodes.is_empty() {
            config.cluster.nodes.push(config.alone());
        } else {
            config.check_that_others_can_dial()?;
        }
        config.check()?;
        Ok(config)
    }

    fn alone(&self) -> Member {
        let [peer, client] = [self.listen.peer, self.listen.resp].map(Endpoint::Address);
        Member { name: self.node.name.clone(), peer, client }
    }

    fn check(&self) -> Result<(), ConfigError> {
        self.check_numbers()?;
        self.check_log_level()?;
        self.check_nodes()?;
        self.check_addresses()
    }

    fn check_numbers(&self) -> Result<(), ConfigError> {
        let Cluster { id, shards, request_timeout_ms, replica_staleness_ms_max, .. } =
            &self.cluster;
        ensure(1 <= *id, || "`cluster.id` is 0, must be at least 1".to_owned())?;
        ensure((1..=SHARD_COUNT_MAX).contains(shards), || {
            format!("`cluster.shards` is {shards}, must be 1 to {SHARD_COUNT_MAX}")
        })?;
        ensure((1..=3_600_000).contains(request_timeout_ms), || {
            format!("`cluster.request_timeout_ms` is {request_timeout_ms}, must be 1 to 3600000")
        })?;
        ensure(*replica_staleness_ms_max <= STALENESS_MS_MAX, || {
            format!(
                "`cluster.replica_staleness_ms_max` is {replica_staleness_ms_max}, must be 0 to \
                 {STALENESS_MS_MAX}"
            )
        })?;
        let Keyspaces { default, cache } = &self.keyspaces;
        let keyspaces = [
            ("default", default.memory_max, default.ttl_jitter_percent),
            ("cache", cache.memory_max, cache.ttl_jitter_percent),
        ];
        for (name, ByteSize(bytes), percent) in keyspaces {
            ensure(MEMORY_SIZE_MIN <= bytes, || {
                format!("`keyspaces.{name}.memory_max` is {bytes} bytes, must be at least 1 MiB")
            })?;
            ensure(percent <= TTL_JITTER_MAX, || {
                format!(
                    "`keyspaces.{name}.ttl_jitter_percent` is {percent}, must be 0 to {TTL_JITTER_MAX}"
                )
            })?;
        }
        let ByteSize(disk) = cache.disk_max;
        ensure(disk == 0 || (DISK_SIZE_MIN..=CACHE_DISK_SIZE_MAX).contains(&disk), || {
            format!(
                "`keyspaces.cache.disk_max` is {disk} bytes, must be 0 (none), or {} MiB to {} GiB",
                DISK_SIZE_MIN >> 20,
                CACHE_DISK_SIZE_MAX >> 30
            )
        })?;
        let ByteSize(disk) = self.storage.disk_bytes_max;
        ensure(disk == 0 || DISK_SIZE_MIN <= disk, || {
            format!(
                "`storage.disk_bytes_max` is {disk} bytes, must be 0 (no limit) or at least {} MiB",
                DISK_SIZE_MIN >> 20
            )
        })?;
        let hours = self.storage.scrub_interval_hours;
        ensure(hours <= SCRUB_HOURS_MAX, || {
            format!(
                "`storage.scrub_interval_hours` is {hours}, must be 0 (only when asked) to {SCRUB_HOURS_MAX}"
            )
        })?;
        self.check_limits()
    }

    /// What a client may send must fit into what nodes send each other, so these only go down.
    fn check_limits(&self) -> Result<(), ConfigError> {
        let highest = Limits::default();
        let limits = &self.limits;
        let bounds = [
            ("argument_count_max", limits.argument_count_max, highest.argument_count_max),
            ("bulk_max", limits.bulk_max.in_memory(), highest.bulk_size_max),
            ("query_max", limits.query_max.in_memory(), highest.query_size_max),
        ];
        for (name, value, value_max) in bounds {
            ensure((1..=value_max).contains(&value), || {
                format!("`limits.{name}` is {value}, must be 1 to {value_max}")
            })?;
        }
        ensure(1 <= limits.connection_count_max, || {
            "`limits.connection_count_max` is 0, must be at least 1".to_owned()
        })?;
        let ByteSize(output) = limits.output_max;
        ensure(OUTPUT_SIZE_MIN as u64 <= output, || {
            format!(
                "`limits.output_max` is {output} bytes, must be at least {} MiB: a reply may have {} MiB",
                OUTPUT_SIZE_MIN >> 20,
                REPLY_SIZE_MAX >> 20
            )
        })
    }

    /// tracing takes a misspelt level for the name of a module, and says nothing at all from then on.
    fn check_log_level(&self) -> Result<(), ConfigError> {
        let is_level = |word: &str| LOG_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
        let is_module = |name: &str| {
            let is_of_a_name = |byte: u8| byte.is_ascii_alphanumeric() || b"_:-".contains(&byte);
            !name.is_empty() && name.bytes().all(is_of_a_name)
        };
        for part in self.log.level.split(',') {
            let is_known = match part.split_once('=') {
                Some((module, level)) => is_module(module) && is_level(level),
                None => is_level(part),
            };
            ensure(is_known, || {
                format!(
                    "`{part}` in `log.level` is neither off, error, warn, info, debug or trace, nor \
                     module=level"
                )
            })?;
        }
        Ok(())
    }

    /// What is named in `cluster.nodes` is told to others.
    fn check_that_others_can_dial(&self) -> Result<(), ConfigError> {
        for Member { name, peer, client } in &self.cluster.nodes {
            for (whose, address) in [("peer", peer), ("client", client)] {
                ensure(
                    address.address().is_none_or(|address| !address.ip().is_unspecified()),
                    || {
                        format!(
                            "the {whose} address of `{name}` in `cluster.nodes` is {address}, which nobody can \
                         dial: name the one under which others reach it (`listen` may have 0.0.0.0 all the \
                         same)"
                        )
                    },
                )?;
            }
        }
        Ok(())
    }

    fn check_nodes(&self) -> Result<(), ConfigError> {
        let nodes = &self.cluster.nodes;
        ensure(nodes.len() <= NODE_COUNT_MAX, || {
            format!("`cluster.nodes` names {} nodes, at most {NODE_COUNT_MAX}", nodes.len())
        })?;
        for (index, member) in nodes.iter().enumerate() {
            let Member { name, peer, client } = member;
            ensure((1..=NAME_SIZE_MAX).contains(&name.len()), || {
                format!("node name `{name}` is {} bytes, must be 1 to {NAME_SIZE_MAX}", name.len())
            })?;
            ensure(nodes[..index].iter().all(|other| other.name != *name), || {
                format!("`cluster.nodes` names `{name}` twice")
            })?;
            let taken = |at: &Endpoint| {
                nodes[..index].iter().any(|other| other.peer == *at || other.client == *at)
            };
            ensure(peer != client && !taken(peer) && !taken(client), || {
                format!("an address of `{name}` in `cluster.nodes` is used twice")
            })?;
        }
        let own = &self.node.name;
        ensure(nodes.iter().any(|member| member.name == *own), || {
            let names: Vec<_> = nodes.iter().map(|member| member.name.as_str()).collect();
            format!("`node.name` is `{own}`, not one of `cluster.nodes`: {}", names.join(", "))
        })
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        let Listen { resp, peer, exposed } = self.listen;
        for (key, address) in [("listen.resp", resp), ("listen.peer", peer)] {
            ensure(exposed || address.ip().is_loopback(), || {
                format!(
                    "`{key}` is {address}, which other machines can reach, and there is no \
                     authentication yet: bind to 127.0.0.1, or set `listen.exposed` to true if a \
                     firewall stands in front"
                )
            })?;
        }
        ensure(resp != peer, || format!("`listen.resp` and `listen.peer` are both {resp}"))
    }
}

fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), ConfigError> {
    if condition { Ok(()) } else { Err(ConfigError::Contradiction(message())) }
}

/// The value as a reader would write it, on one line.
fn one_line(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => serde_json::to_string(other).unwrap_or_else(|_| "a complex value".to_owned()),
    }
}

#[cfg(test)]
mod tests;
