//! Node configuration. In increasing precedence: defaults, file, environment, `--set` flags.
//!
//! The YAML files in `config/` define which keys exist and their defaults, and are what
//! `evenkeel config default` prints. A `Config` returned by `Config::load` is valid.

use std::path::{Path, PathBuf};

use evenkeel_engine::disk::Backend;
use evenkeel_engine::store::EvictionPolicy;
use evenkeel_node::api::keyspace_limits::PRIMARY_REPLICA_SHARD_COUNT_DEFAULT;
use evenkeel_node::api::{self, SHARED_NAME};
use evenkeel_node::config::{Endpoint, NodeProfile, ONE_SHARD_FILE, SHARD_COUNT_DEFAULT};
use serde::{Deserialize, Serialize};
use yaml_serde::Value;

pub(crate) use self::declared::Declared;
pub(crate) use self::keys::{Environment, Override};
pub(crate) use self::listen::Listen;
pub(crate) use self::log::{Log, LogFormat};
pub(crate) use self::sources::Sources;
use self::value::Lenient;
pub(crate) use crate::input::ByteSize;

pub(crate) mod auth;
mod check;
mod declared;
mod file;
mod firewall;
mod keys;
pub(crate) mod keyspace_settings;
pub(crate) mod listen;
pub(crate) mod log;
pub(crate) mod members;
pub(crate) mod memory;
mod security;
mod sources;
pub(crate) mod tls;
mod value;

/// The commented file that `evenkeel config default` prints.
pub(crate) const DEFAULT_TEXT: &str = concat!(
    include_str!("config/default.yaml"),
    include_str!("config/tls.yaml"),
    include_str!("config/auth.yaml"),
    include_str!("config/firewall.yaml"),
    include_str!("config/log.yaml"),
);

/// Size in bytes of the node name field in the superblock.
const NAME_SIZE_MAX: usize = 64;
/// Smallest budget that holds one maximum-size value and its index.
const MEMORY_SIZE_MIN: u64 = 1 << 20;
/// Sixteen minimum-size segments. With fewer, the compaction reserve takes too large a share.
pub(crate) const DISK_SIZE_MIN: u64 = 64 << 20;
/// Largest size that the disk tier's index can address.
const CACHE_DISK_SIZE_MAX: u64 = 1 << 40;
/// One hour.
const STALENESS_MS_MAX: u64 = 3_600_000;
/// Ten minutes.
const SHUTDOWN_DELAY_MS_MAX: u64 = 600_000;
const SHUTDOWN_TIMEOUT_MS_MAX: u64 = 3_600_000;
/// One year.
const SCRUB_HOURS_MAX: u64 = 24 * 366;

/// A configuration error, including the source of the offending setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file is not YAML, or not a mapping.
    #[error("{origin} is not a YAML mapping: {reason}")]
    Syntax { origin: String, reason: String },
    /// The key does not exist.
    #[error("{origin} has an unknown key `{key}`{suggestion}")]
    UnknownKey { origin: String, key: String, suggestion: String },
    /// The key exists but the value is invalid for it.
    #[error("`{key}` in {origin} cannot be `{value}`: {reason}")]
    BadValue { origin: String, key: String, value: String, reason: String },
    /// All values parse, but one is out of range or conflicts with another.
    #[error("{0}")]
    Invalid(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub node: Node,
    pub listen: Listen,
    pub cluster: Cluster,
    pub keyspaces: Keyspaces,
    pub limits: ClientLimits,
    pub storage: Storage,
    pub tls: tls::Tls,
    pub auth: auth::Auth,
    pub firewall: firewall::Firewall,
    pub log: Log,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Node {
    pub name: String,
    #[serde(deserialize_with = "value::path")]
    pub dir: PathBuf,
    pub host: Option<String>,
    zone: Option<String>,
    machine: Option<String>,
    weight: u32,
    pub members: u8,
    #[serde(deserialize_with = "value::optional_memory_size")]
    pub memory_max: Option<ByteSize>,
    #[serde(deserialize_with = "value::milliseconds")]
    pub shutdown_delay_ms: u64,
    #[serde(deserialize_with = "value::milliseconds")]
    pub shutdown_timeout_ms: u64,
    pub warm_restart: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    pub id: u64,
    pub shards: u32,
    pub mode: Mode,
    pub pipeline_order: PipelineOrder,
    pub nodes: Vec<Member>,
    #[serde(deserialize_with = "value::endpoints", serialize_with = "value::write_endpoints")]
    pub join: Vec<Endpoint>,
    #[serde(deserialize_with = "value::endpoints", serialize_with = "value::write_endpoints")]
    pub added_nodes: Vec<Endpoint>,
    pub auto_join: bool,
    #[serde(deserialize_with = "value::milliseconds")]
    pub request_timeout_ms: u64,
    #[serde(deserialize_with = "value::milliseconds")]
    pub failure_timeout_ms: u64,
    #[serde(deserialize_with = "value::milliseconds")]
    pub replica_staleness_ms_max: u64,
    pub lease_reads: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Member {
    pub name: String,
    #[serde(deserialize_with = "value::endpoint", serialize_with = "value::write_endpoint")]
    pub peer: Endpoint,
    #[serde(deserialize_with = "value::endpoint", serialize_with = "value::write_endpoint")]
    pub client: Endpoint,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// Forward the request to the shard's leader.
    Proxy,
    /// Reply with MOVED, as Redis Cluster does.
    Redirect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PipelineOrder {
    Connection,
    Key,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Keyspaces {
    pub default: Keyspace,
    pub cache: CacheKeyspace,
    #[serde(flatten, skip_deserializing)]
    pub declared: Declared,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keyspace {
    #[serde(deserialize_with = "value::budget", serialize_with = "value::write_budget")]
    pub memory_max: ByteSize,
    pub when_full: WhenFull,
    pub eviction: Eviction,
    pub default_ttl: keyspace_settings::Ttl,
    #[serde(deserialize_with = "value::percent")]
    pub ttl_jitter_percent: u8,
    pub ordered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum WhenFull {
    Refuse,
    Evict,
}

impl From<WhenFull> for api::WhenFull {
    fn from(setting: WhenFull) -> Self {
        match setting {
            WhenFull::Refuse => Self::Refuse,
            WhenFull::Evict => Self::Evict,
        }
    }
}

/// A `Keyspace` with an optional disk tier.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CacheKeyspace {
    #[serde(deserialize_with = "value::budget", serialize_with = "value::write_budget")]
    pub memory_max: ByteSize,
    pub eviction: Eviction,
    pub default_ttl: keyspace_settings::Ttl,
    #[serde(deserialize_with = "value::percent")]
    pub ttl_jitter_percent: u8,
    pub ordered: bool,
    pub disk_max: ByteSize,
    pub disk_write_rate_max: ByteSize,
}

/// See `EvictionPolicy`. The aliases are the values of `maxmemory-policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Eviction {
    #[serde(alias = "allkeys-fifo", alias = "allkeys-random")]
    Fifo,
    #[serde(alias = "allkeys-lru")]
    Lru,
    #[serde(alias = "allkeys-lfu")]
    Lfu,
    #[serde(rename = "s3-fifo", alias = "allkeys-s3-fifo")]
    S3Fifo,
    #[serde(alias = "noeviction")]
    None,
    #[serde(alias = "allkeys-auto")]
    Auto,
    #[serde(alias = "volatile-random")]
    VolatileFifo,
    VolatileLru,
    VolatileLfu,
    #[serde(rename = "volatile-s3-fifo")]
    VolatileS3Fifo,
    VolatileAuto,
    VolatileTtl,
}

impl Eviction {
    pub(crate) fn policy(self) -> EvictionPolicy {
        let name = yaml_serde::to_value(self).expect("a variant serializes to its name");
        name.as_str().and_then(EvictionPolicy::named).expect("the engine has the same names")
    }
}

/// Returns the name that the nodes use for an eviction policy, which may have any spelling that the
/// configuration file accepts.
pub(crate) fn eviction_policy(text: &str) -> Result<String, String> {
    let policy = Eviction::deserialize(Lenient(text.into())).map_err(|error| error.to_string())?;
    Ok(policy.policy().name().to_owned())
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientLimits {
    pub connection_count_max: usize,
    pub argument_count_max: usize,
    pub bulk_max: ByteSize,
    pub query_max: ByteSize,
    pub output_max: ByteSize,
    #[serde(deserialize_with = "value::budget", serialize_with = "value::write_budget")]
    pub client_memory_max: ByteSize,
    #[serde(deserialize_with = "value::milliseconds")]
    pub idle_ms_max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Storage {
    pub serve_with_holes: bool,
    pub disk_bytes_max: ByteSize,
    #[serde(deserialize_with = "value::hours")]
    pub scrub_interval_hours: u64,
    pub compression: Compression,
    pub io: DiskIo,
    /// `None` disables encryption.
    #[serde(deserialize_with = "value::optional_path")]
    encryption_key_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Compression {
    /// Store payloads uncompressed.
    #[serde(alias = "off", alias = "no", alias = "false")]
    None,
    /// Compress a payload if that saves at least one eighth of its size.
    #[serde(alias = "on", alias = "yes", alias = "true")]
    Lz4,
}

/// See `evenkeel_engine::disk::Backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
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

/// Validates the configuration as `Config::load` does, and renders it as a complete file.
pub(crate) fn render(
    file: Option<(&str, &str)>,
    overrides: &[Override],
) -> Result<String, ConfigError> {
    let config = Config::merge(file, overrides)?;
    config.clone().complete()?;
    yaml_serde::to_string(&config).map_err(|error| ConfigError::Invalid(error.to_string()))
}

impl Node {
    pub(crate) fn profile(&self) -> NodeProfile {
        let mut profile = NodeProfile::default();
        profile.host.clone_from(&self.host);
        // `host` may be any text if `cluster.nodes` lists this node.
        if self.machine.is_some() || profile.validate().is_err() {
            profile.host.clone_from(&self.machine);
        }
        (profile.zone, profile.weight) = (self.zone.clone(), self.weight);
        profile
    }
}

impl Cluster {
    /// Returns the number of nodes, unless the configuration does not show it.
    pub(crate) fn node_count(&self) -> Option<usize> {
        self.join.is_empty().then_some(self.nodes.len())
    }
}

impl Storage {
    /// Returns the path of the root key file, if encryption is enabled.
    pub(crate) fn key_file(&self) -> Option<&Path> {
        self.encryption_key_file.as_deref()
    }
}

impl Config {
    /// Returns the settings that `shared` gets in a new cluster, unless those are the defaults. Redirected
    /// clients use all nodes, so it is spread for them.
    pub(crate) fn shared_settings(&self) -> Option<keyspace_settings::Settings> {
        let mut declared = self.keyspaces.declared.0.get(SHARED_NAME).cloned();
        if self.cluster.mode == Mode::Redirect {
            let settings = declared.get_or_insert_default();
            if settings.replication.is_none_or(|mode| mode == api::Mode::PrimaryReplica)
                && settings.partitioner.is_none()
            {
                settings.shards.get_or_insert(PRIMARY_REPLICA_SHARD_COUNT_DEFAULT);
            }
        }
        declared
    }

    /// Applies `file` (name and contents) and then `overrides` to the defaults, and validates the
    /// result.
    pub(crate) fn load(
        file: Option<(&str, &str)>,
        overrides: &[Override],
    ) -> Result<Config, ConfigError> {
        Config::merge(file, overrides)?.complete()
    }

    /// Returns the keys whose values differ between two configurations.
    pub(crate) fn keys_differing_from(&self, other: &Config) -> Vec<String> {
        let declared = self.keyspaces.declared.keys_differing_from(&other.keyspaces.declared);
        let [own, other] =
            [self, other].map(|config| yaml_serde::to_value(config).unwrap_or_default());
        let mut paths = keys::paths();
        paths.retain(|path| keys::get(&own, path) != keys::get(&other, path));
        paths.extend(declared);
        paths
    }

    /// Like `load`, but checks only the type of each value.
    pub(crate) fn merge(
        file: Option<(&str, &str)>,
        overrides: &[Override],
    ) -> Result<Config, ConfigError> {
        let mut settings = Vec::new();
        if let Some((name, text)) = file {
            keys::read_file(name, text, &mut settings)?;
        }
        settings.extend_from_slice(overrides);

        let defaults = keys::defaults();
        let mut merged = defaults.clone();
        let mut declared = Declared::default();
        for setting in &settings {
            if declared.apply(setting)? {
                continue;
            }
            // Deserialize each setting on its own, so that an error can name the offending key.
            let mut single = defaults.clone();
            keys::set(&mut single, setting)?;
            Config::deserialize(Lenient(single)).map_err(|error| setting.bad_value(&error))?;
            keys::set(&mut merged, setting)?;
        }
        // This fails only if a host name has stopped resolving in the meantime.
        let mut config = Config::deserialize(Lenient(merged))
            .map_err(|error| ConfigError::Invalid(error.to_string()))?;
        config.keyspaces.declared = declared;
        Ok(config)
    }

    /// Fills in the values that depend on others, and validates the result.
    fn complete(mut self) -> Result<Config, ConfigError> {
        if let Some(host) = &self.node.host
            && self.cluster.nodes.iter().all(|member| member.name != self.node.name)
        {
            self.cluster.nodes.push(self.member_at(host)?);
        }
        if self.cluster.nodes.is_empty() {
            let is_wildcard =
                [self.listen.peer, self.listen.resp].iter().any(|it| it.ip().is_unspecified());
            ensure(self.cluster.join.is_empty() || !is_wildcard, || {
                "with `cluster.join` and a wildcard address in `listen`, set `node.host` to the \
                 address under which others reach this node"
                    .to_owned()
            })?;
            self.cluster.nodes.push(self.single_member());
        } else {
            self.check_advertised_addresses()?;
        }
        self.log.level = self.log.level.split(',').map(str::trim).collect::<Vec<_>>().join(",");
        if self.cluster.shards == SHARD_COUNT_DEFAULT && self.node.dir.join(ONE_SHARD_FILE).exists()
        {
            self.cluster.shards = 1;
        }
        self.complete_redis_port();
        self.complete_memory()?;
        self.check()?;
        Ok(self)
    }

    /// Returns this node's entry in `cluster.nodes`, with the ports of `listen`.
    fn member_at(&self, host: &str) -> Result<Member, ConfigError> {
        let at = |listen: std::net::SocketAddr| match host.parse() {
            Ok(ip) => Ok(Endpoint::Address(std::net::SocketAddr::new(ip, listen.port()))),
            Err(_) => format!("{host}:{}", listen.port()).parse().map_err(|_: String| {
                ConfigError::Invalid(format!(
                    "`node.host` is `{host}`, must be a host name or an IP address without a port"
                ))
            }),
        };
        Ok(Member {
            name: self.node.name.clone(),
            peer: at(self.listen.peer)?,
            client: at(self.listen.resp)?,
        })
    }

    fn single_member(&self) -> Member {
        let [peer, client] = [self.listen.peer, self.listen.resp].map(Endpoint::Address);
        Member { name: self.node.name.clone(), peer, client }
    }
}

fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), ConfigError> {
    if condition { Ok(()) } else { Err(ConfigError::Invalid(message())) }
}

/// Formats a value on one line for an error message.
fn one_line(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => serde_json::to_string(other).unwrap_or_else(|_| "a complex value".to_owned()),
    }
}

#[cfg(test)]
mod tests;
