//! The settings of a keyspace, as the command line and the configuration file give them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use evenkeel_node::api::keyspace_limits::{
    DEFAULT_TTL_MS_MAX, MEMORY_BYTES_MIN, NUMBER_MIN, SHARD_COUNT_MAX, SHARDS_AUTO,
    SPLIT_KEY_SIZE_MAX, SPLIT_SIZE_MIN, TTL_JITTER_PERCENT_MAX, VOTER_COUNT_MAX,
};
use evenkeel_node::api::{
    Acks, CatalogError, Conflicts, Consistency, KeyspaceInfo, KeyspaceOptions, Leaders, Mode,
    Partitioner, WhenFull,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::config::value::{self, Lenient};
use crate::config::{eviction_policy, memory};
use crate::input::{self, ByteSize, MILLISECONDS};

/// The names of the settings in the configuration file.
pub(crate) const KEYS: [&str; 17] = [
    "replication",
    "number",
    "replicas",
    "shards",
    "memory_max",
    "eviction",
    "default_ttl",
    "acks",
    "conflicts",
    "consistency",
    "partitioner",
    "split_size",
    "split_at",
    "ttl_jitter_percent",
    "ordered",
    "when_full",
    "leaders",
];

/// The settings that are given. The others have their default, or keep their value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct Settings {
    /// Replication mode: paxos or raft (durable and linearizable), primary-replica (a distributed cache in
    /// memory), multi-master (durable, and writable on every replica) or local (a separate cache on
    /// each node).
    #[arg(long, required = true, value_name = "MODE", value_parser = mode)]
    pub replication: Option<Mode>,
    /// Number for SELECT, 2 to 255. Defaults to the lowest free one.
    #[arg(long, value_name = "N", value_parser = number)]
    pub number: Option<u8>,
    /// Number of shards, 1 to 256. Defaults to 8 for paxos and raft, 16 for multi-master, 128 with the ring
    /// partitioner, and otherwise to auto: as few as the cluster can use, and more when needed.
    #[arg(long, value_name = "N|auto", value_parser = shards)]
    pub shards: Option<u16>,
    /// How keys are spread: slots (by hash), ring (consistent hashing with bounded loads) or range
    /// (in key order; for paxos and raft). Defaults to slots.
    #[arg(long, value_name = "slots|ring|range", value_parser = choice::<Partitioner>)]
    pub partitioner: Option<Partitioner>,
    /// With the range partitioner, the keys at which further ranges begin. At most 63.
    #[arg(long, value_name = "KEY,…", value_delimiter = ',', value_parser = split_key)]
    pub split_at: Vec<String>,
    /// Keep an ordered index of the keys for KEYRANGE, in a paxos, raft or local keyspace.
    #[arg(long, num_args = 0, default_missing_value = "true")]
    pub ordered: Option<bool>,
    /// What a multi-master keyspace returns after concurrent writes: siblings (all of them, with
    /// VGET) or lww (the one with the latest timestamp). Defaults to siblings.
    #[arg(long, value_name = "siblings|lww", value_parser = choice::<Conflicts>)]
    pub conflicts: Option<Conflicts>,
    #[command(flatten)]
    pub alterable: Alterable,
}

/// The settings that can change after a keyspace is created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct Alterable {
    /// Number of copies of each key, including the primary's. A new keyspace has 3 for paxos, raft and
    /// multi-master, and 2 for primary-replica.
    #[arg(long, value_name = "N", value_parser = replicas)]
    pub replicas: Option<u8>,
    /// Memory budget on each node, such as 1GiB, or auto to share `node.memory_max`. A new keyspace has
    /// auto, or 256 MiB without that limit.
    #[arg(long, value_name = "SIZE", value_parser = memory_max)]
    pub memory_max: Option<ByteSize>,
    /// Eviction policy: fifo, lru, lfu, s3-fifo, auto or none. A new keyspace has s3-fifo. In a cache, the
    /// prefix volatile-, as in volatile-lru, or volatile-ttl spares the keys without a TTL.
    #[arg(long, value_name = "POLICY", value_parser = eviction_policy)]
    pub eviction: Option<String>,
    /// What a paxos or raft keyspace does when the disk or the memory of a replica runs out: refuse
    /// writes, or evict its oldest keys, which makes it a cache on disk. A new keyspace has refuse.
    #[arg(long, value_name = "refuse|evict", value_parser = choice::<WhenFull>)]
    pub when_full: Option<WhenFull>,
    /// TTL of keys that are written without one: seconds, or a duration such as 12h. A new keyspace
    /// has 0, which means no TTL.
    #[arg(long, value_name = "DURATION", value_parser = default_ttl)]
    pub default_ttl: Option<Ttl>,
    /// Shorten each relative TTL by up to this percentage, 0 to 50. A new keyspace has 0.
    #[arg(long, value_name = "PERCENT", value_parser = ttl_jitter_percent)]
    pub ttl_jitter_percent: Option<u8>,
    /// When a primary acknowledges a write: sync (once the in-sync replicas have it) or async (at
    /// once, so a failover can bring back an older value). A new keyspace has sync.
    #[arg(long, value_name = "sync|async", value_parser = choice::<Acks>)]
    pub acks: Option<Acks>,
    /// How many replicas of a multi-master keyspace must answer a request, unless the connection
    /// sends CONSISTENCY. A new keyspace has quorum.
    #[arg(long, value_name = "one|quorum|all", value_parser = choice::<Consistency>)]
    pub consistency: Option<Consistency>,
    /// Where the leaders or primaries are: home (on the node that gets most requests) or spread (evenly
    /// on all nodes). A new keyspace has auto, which is home with one shard and otherwise spread.
    #[arg(long, value_name = "auto|home|spread", value_parser = choice::<Leaders>)]
    pub leaders: Option<Leaders>,
    /// With the range partitioner, the size above which a range splits, or 0 for none. A new keyspace
    /// has 256 MiB.
    #[arg(long, value_name = "SIZE", value_parser = split_size)]
    pub split_size: Option<ByteSize>,
}

/// A default TTL in milliseconds, or 0 for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ttl(pub u64);

impl fmt::Display for Ttl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => formatter.write_str("none"),
            ms => humantime::format_duration(Duration::from_millis(ms)).fmt(formatter),
        }
    }
}

impl<'de> Deserialize<'de> for Ttl {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Ttl, D::Error> {
        default_ttl(&value::scalar(value)?).map_err(serde::de::Error::custom)
    }
}

impl Serialize for Ttl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Settings {
    /// Returns the settings of an existing keyspace.
    pub(crate) fn of(keyspace: &KeyspaceInfo) -> Settings {
        let has_shards = !keyspace.shards.is_empty();
        let shard_count =
            if keyspace.has_auto_shards { SHARDS_AUTO } else { keyspace.shards.len() as u16 };
        Settings {
            replication: Some(keyspace.mode),
            number: Some(keyspace.number),
            shards: has_shards.then_some(shard_count),
            ordered: Some(keyspace.is_ordered),
            conflicts: keyspace.conflicts,
            partitioner: keyspace.partitioner,
            split_at: Vec::new(),
            alterable: Alterable {
                split_size: keyspace.split_size.map(ByteSize),
                replicas: has_shards.then_some(keyspace.replicas),
                memory_max: Some(ByteSize(keyspace.own_budget())),
                default_ttl: Some(Ttl(keyspace.default_ttl_ms)),
                eviction: Some(keyspace.status.eviction.to_owned()),
                ttl_jitter_percent: Some(keyspace.ttl_jitter_percent),
                when_full: keyspace.when_full,
                leaders: keyspace.leaders,
                acks: keyspace.acks,
                consistency: keyspace.consistency,
            },
        }
    }

    /// Sets one of `KEYS`, or clears it if `text` is `None`.
    pub(crate) fn set(&mut self, key: &str, text: Option<&str>) -> Result<(), String> {
        let Settings { alterable, .. } = self;
        match key {
            "replication" => self.replication = text.map(mode).transpose()?,
            "number" => self.number = text.map(number).transpose()?,
            "shards" => self.shards = text.map(shards).transpose()?,
            "ordered" => self.ordered = text.map(boolean).transpose()?,
            "ttl_jitter_percent" => {
                alterable.ttl_jitter_percent = text.map(ttl_jitter_percent).transpose()?
            }
            "eviction" => alterable.eviction = text.map(eviction_policy).transpose()?,
            "replicas" => alterable.replicas = text.map(replicas).transpose()?,
            "memory_max" => alterable.memory_max = text.map(memory_max_or_share).transpose()?,
            "default_ttl" => alterable.default_ttl = text.map(default_ttl).transpose()?,
            "when_full" => alterable.when_full = text.map(choice).transpose()?,
            "leaders" => alterable.leaders = text.map(choice).transpose()?,
            "acks" => alterable.acks = text.map(choice).transpose()?,
            "partitioner" => self.partitioner = text.map(choice).transpose()?,
            "split_size" => alterable.split_size = text.map(split_size).transpose()?,
            "split_at" => self.split_at = text.map(split_keys).transpose()?.unwrap_or_default(),
            "conflicts" => self.conflicts = text.map(choice).transpose()?,
            "consistency" => alterable.consistency = text.map(choice).transpose()?,
            _ => return Err(format!("a keyspace has only the keys {}", KEYS.join(", "))),
        }
        Ok(())
    }

    /// Returns the settings that are given, in the form that `set` reads.
    pub(crate) fn entries(&self) -> Vec<(&'static str, String)> {
        let Alterable { replicas, memory_max, default_ttl, acks, consistency, split_size, .. } =
            self.alterable;
        let values = [
            text(self.replication),
            text(self.number),
            text(replicas),
            self.shards.map(shards_text),
            memory_max.map(memory::text),
            self.alterable.eviction.clone(),
            text(default_ttl),
            text(acks.map(Acks::name)),
            text(self.conflicts.map(Conflicts::name)),
            text(consistency.map(Consistency::name)),
            text(self.partitioner.map(Partitioner::name)),
            text(split_size),
            serde_json::to_string(&self.split_at).ok().filter(|_| !self.split_at.is_empty()),
            text(self.alterable.ttl_jitter_percent),
            text(self.ordered),
            text(self.alterable.when_full.map(WhenFull::name)),
            text(self.alterable.leaders.map(Leaders::name)),
        ];
        KEYS.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Describes how `actual` differs from the settings that are given here, if it does.
    pub(crate) fn differences(&self, actual: &Settings) -> Option<String> {
        let actual = actual.entries();
        let differences = self.entries().into_iter().filter_map(|(key, wanted)| {
            let (_, found) = actual.iter().find(|(other, _)| *other == key)?;
            (*found != wanted).then(|| format!("{key} is {found} instead of {wanted}"))
        });
        Some(differences.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
    }

    /// Returns the options of `EVENKEEL KEYSPACE CREATE` or `ALTER`.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let Alterable { replicas, memory_max, default_ttl, acks, consistency, split_size, .. } =
            self.alterable;
        let options = [
            ("REPLICATION", text(self.replication)),
            ("NUMBER", text(self.number)),
            ("REPLICAS", text(replicas)),
            ("SHARDS", self.shards.map(shards_text)),
            ("MEMORY-MAX", text(memory_max.map(|size| size.0))),
            ("EVICTION", self.alterable.eviction.clone()),
            ("DEFAULT-TTL-MS", text(default_ttl.map(|ttl| ttl.0))),
            ("ACKS", text(acks.map(Acks::name))),
            ("PARTITIONER", text(self.partitioner.map(Partitioner::name))),
            ("CONFLICTS", text(self.conflicts.map(Conflicts::name))),
            ("CONSISTENCY", text(consistency.map(Consistency::name))),
            ("SPLIT-SIZE", text(split_size.map(|size| size.0))),
            ("TTL-JITTER-PERCENT", text(self.alterable.ttl_jitter_percent)),
            ("ORDERED", text(self.ordered)),
            ("WHEN-FULL", text(self.alterable.when_full.map(WhenFull::name))),
            ("LEADERS", text(self.alterable.leaders.map(Leaders::name))),
            ("SPLIT-AT", self.split_at.first().cloned()),
        ];
        let given = options.into_iter().filter_map(|(name, value)| Some([name.to_owned(), value?]));
        given.flatten().chain(self.split_at.iter().skip(1).cloned()).collect()
    }

    /// Returns the options for a node in this process.
    pub(crate) fn options(&self) -> KeyspaceOptions {
        let mut options = KeyspaceOptions {
            number: self.number,
            replicas: self.alterable.replicas,
            shards: self.shards,
            memory_bytes_max: self.alterable.memory_max.map(|size| size.0),
            ..KeyspaceOptions::default()
        };
        options.eviction.clone_from(&self.alterable.eviction);
        options.default_ttl_ms = self.alterable.default_ttl.map(|ttl| ttl.0);
        options.ttl_jitter_percent = self.alterable.ttl_jitter_percent;
        options.is_ordered = self.ordered;
        options.when_full = self.alterable.when_full;
        options.leaders = self.alterable.leaders;
        options.acks = self.alterable.acks;
        options.conflicts = self.conflicts;
        options.partitioner = self.partitioner;
        options.consistency = self.alterable.consistency;
        options.split_size = self.alterable.split_size.map(|size| size.0);
        options.split_at = self.split_at.iter().cloned().map(Into::into).collect();
        options
    }
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn mode(text: &str) -> Result<Mode, String> {
    choice(&text.trim().replace(['_', ' '], "-"))
}

fn choice<T: FromStr<Err = CatalogError>>(text: &str) -> Result<T, String> {
    text.trim().parse().map_err(|error: CatalogError| error.to_string())
}

fn number(text: &str) -> Result<u8, String> {
    in_range(text, NUMBER_MIN, u8::MAX)
}

pub(crate) fn shards(text: &str) -> Result<u16, String> {
    if text.eq_ignore_ascii_case("auto") {
        return Ok(SHARDS_AUTO);
    }
    in_range(text, 1, SHARD_COUNT_MAX)
}

fn shards_text(count: u16) -> String {
    if count == SHARDS_AUTO { "auto".to_owned() } else { count.to_string() }
}

fn replicas(text: &str) -> Result<u8, String> {
    in_range(text, 1, VOTER_COUNT_MAX as u8)
}

fn in_range<T>(text: &str, min: T, max: T) -> Result<T, String>
where
    T: TryFrom<u64> + PartialOrd + fmt::Display,
{
    let number = input::integer(text).and_then(|number| T::try_from(number).ok());
    let number = number.filter(|number| min <= *number && *number <= max);
    number.ok_or_else(|| format!("expected a whole number from {min} to {max}"))
}

fn split_key(text: &str) -> Result<String, String> {
    let is_valid = (1..=SPLIT_KEY_SIZE_MAX).contains(&text.len());
    is_valid
        .then(|| text.to_owned())
        .ok_or(format!("a split key has 1 to {SPLIT_KEY_SIZE_MAX} bytes"))
}

/// Parses a list of texts, or keys that are separated by commas.
fn split_keys(text: &str) -> Result<Vec<String>, String> {
    if !text.starts_with('[') {
        return text.split(',').map(split_key).collect();
    }
    let keys: Vec<String> =
        serde_json::from_str(text).map_err(|_| "expected a list of keys: quote each number")?;
    keys.iter().map(|key| split_key(key)).collect()
}

fn split_size(text: &str) -> Result<ByteSize, String> {
    ByteSize::parse(text)
        .filter(|size| size.0 == 0)
        .map_or_else(|| size_from(text, SPLIT_SIZE_MIN), Ok)
}

fn memory_max(text: &str) -> Result<ByteSize, String> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(memory::AUTO);
    }
    size_from(text, MEMORY_BYTES_MIN)
}

/// Only the configuration takes a share, because a command may run on another machine than the nodes.
fn memory_max_or_share(text: &str) -> Result<ByteSize, String> {
    if !text.trim_end().ends_with('%') {
        return memory_max(text);
    }
    value::memory_size(Lenient(text.into())).map_err(|error| error.to_string())
}

fn ttl_jitter_percent(text: &str) -> Result<u8, String> {
    in_range(text.trim().trim_end_matches('%').trim_end(), 0, TTL_JITTER_PERCENT_MAX)
}

fn boolean(text: &str) -> Result<bool, String> {
    bool::deserialize(Lenient(text.into())).map_err(|error| error.to_string())
}

fn size_from(text: &str, min: u64) -> Result<ByteSize, String> {
    let size = ByteSize::parse(text).filter(|size| i64::try_from(size.0).is_ok());
    match size.ok_or("expected a size such as 256 MiB, 1.5 GiB or 1048576")? {
        size if size.0 < min => {
            Err(format!("{size} is less than the minimum of {}", ByteSize(min)))
        }
        size => Ok(size),
    }
}

fn default_ttl(text: &str) -> Result<Ttl, String> {
    let ms = match input::integer(text) {
        Some(seconds) => seconds.saturating_mul(1_000),
        None if text.trim().eq_ignore_ascii_case("none") => 0,
        None => input::duration(text, MILLISECONDS)
            .map_err(|_| "expected whole seconds, a duration such as 500ms or 12h, or none")?,
    };
    if DEFAULT_TTL_MS_MAX < ms {
        return Err("the maximum is 36500 days".to_owned());
    }
    Ok(Ttl(ms))
}
