//! Reads the keyspaces of a cluster from a node.

use std::collections::BTreeSet;

use evenkeel_client::Denial;
use evenkeel_node::api::keyspace_limits::SHARDS_AUTO;
use evenkeel_node::api::redis_port::{is_database, split_name};
use evenkeel_node::api::{KEYSPACE_NAMES, Mode, WhenFull, printable};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use crate::config::keyspace_settings::{Alterable, Settings, Ttl};
use crate::config::memory::AUTO;
use crate::connection::Connection;
use crate::connection::replies::{field, integer, list, string};
use crate::failure::{Exit, Failure};
use crate::input::ByteSize;

/// The command that lists the keyspaces.
pub(crate) const LIST: [&[u8]; 3] = [b"EVENKEEL", b"KEYSPACE", b"LIST"];

/// A keyspace in `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Keyspace {
    pub number: u8,
    pub name: String,
    /// Names the keyspace in the log. `None` for the built-in keyspaces.
    pub id: Option<u16>,
    pub replication: String,
    pub replicas: u8,
    pub shards: u16,
    pub shards_with_leader: u16,
    /// The number of shards that was requested, until the keyspace has it.
    pub target_shards: Option<u64>,
    /// The rebalancer splits the keyspace when more shards are of use.
    pub shards_auto: bool,
    /// Why a cache has split or has not, as a predicate that follows its name.
    pub shards_explanation: Option<String>,
    /// The budget on each node.
    pub memory_bytes_max: u64,
    /// The keyspace has no budget, and `memory_bytes_max` is the most that it can get.
    pub memory_auto: bool,
    /// The memory of all keyspaces on the node that answered, if it has a limit.
    pub memory_pool_bytes: Option<u64>,
    pub eviction: String,
    /// Set only in a Paxos or Raft keyspace.
    pub when_full: Option<String>,
    pub default_ttl_ms: u64,
    pub acks: Option<String>,
    pub conflicts: Option<String>,
    pub consistency: Option<String>,
    pub partitioner: Option<String>,
    /// Set only in a Paxos, Raft or primary-replica keyspace.
    pub leaders: Option<String>,
    /// Set only with the range partitioner.
    pub split_size_bytes: Option<u64>,
    pub ttl_jitter_percent: u8,
    pub ordered: bool,
    /// For a built-in keyspace, the options of `keyspace alter` that override the configuration.
    pub altered: Vec<String>,
}

/// The nodes of one shard.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Placement {
    /// The leader or the primary.
    pub leader: Option<String>,
    pub replicas: Vec<String>,
    /// In a primary-replica keyspace, the other replicas that have every acknowledged write. In a
    /// multi-master keyspace, the nodes that hold the data, which are `replicas` unless it is moving.
    pub in_sync: Vec<String>,
}

impl Placement {
    /// Returns whether a shard of a multi-master keyspace is being copied to other replicas.
    pub(crate) fn is_moving(&self) -> bool {
        BTreeSet::from_iter(&self.replicas) != BTreeSet::from_iter(&self.in_sync)
    }
}

impl Keyspace {
    /// Returns whether the keyspace has this replication mode.
    pub(crate) fn is(&self, mode: Mode) -> bool {
        self.replication == mode.name()
    }

    /// Returns whether the nodes have created it as one of databases 1 to 15 of `listen.redis`.
    pub(crate) fn is_database(&self) -> bool {
        is_database(&self.name, self.number)
    }

    pub(crate) fn own_budget(&self) -> ByteSize {
        if self.memory_auto { AUTO } else { ByteSize(self.memory_bytes_max) }
    }

    pub(crate) fn is_cache_on_disk(&self) -> bool {
        self.when_full.as_deref() == Some(WhenFull::Evict.name())
    }

    /// Says whether the keyspace keeps its keys or evicts them.
    pub(crate) fn purpose(&self) -> &'static str {
        match self.replication.parse().map(Mode::is_durable) {
            Ok(true) if self.is_cache_on_disk() => "cache on disk",
            Ok(true) => "store",
            Ok(false) => "cache in memory",
            Err(_) => "unknown",
        }
    }

    /// Returns whether this is one of databases 1 to 15, and has another purpose than its database 0.
    pub(crate) fn differs_from_first_database(&self, all: &[Keyspace]) -> bool {
        let Some((first, _)) = split_name(&self.name).filter(|_| self.is_database()) else {
            return false;
        };
        all.iter().any(|other| other.name == first && other.purpose() != self.purpose())
    }

    pub(crate) fn uses_consensus(&self) -> bool {
        self.replication.parse().is_ok_and(Mode::uses_consensus)
    }

    /// Returns a line that says why a cache has split or has not, or how it is changing.
    pub(crate) fn explain_shards(&self) -> Option<String> {
        let change = self.target_shards.map(|count| format!("is changing to {count} shards"));
        Some(format!(
            "`{}` {}.\n",
            self.name,
            change.as_ref().or(self.shards_explanation.as_ref())?
        ))
    }

    /// Returns the number of shards that need a leader or a primary and have none.
    pub(crate) fn shards_without_leader(&self) -> u16 {
        if self.is(Mode::MultiMaster) {
            return 0;
        }
        self.shards.saturating_sub(self.shards_with_leader)
    }

    /// Returns the settings that would create this keyspace. A mode that this release does not know
    /// is left out.
    pub(crate) fn settings(&self) -> Settings {
        let has_shards = self.shards != 0;
        Settings {
            replication: self.replication.parse().ok(),
            number: Some(self.number),
            shards: has_shards.then_some(if self.shards_auto { SHARDS_AUTO } else { self.shards }),
            ordered: Some(self.ordered),
            conflicts: self.conflicts.as_ref().and_then(|name| name.parse().ok()),
            partitioner: self.partitioner.as_ref().and_then(|name| name.parse().ok()),
            split_at: Vec::new(),
            alterable: Alterable {
                split_size: self.split_size_bytes.map(ByteSize),
                replicas: has_shards.then_some(self.replicas),
                memory_max: Some(self.own_budget()),
                default_ttl: Some(Ttl(self.default_ttl_ms)),
                eviction: Some(self.eviction.clone()),
                ttl_jitter_percent: Some(self.ttl_jitter_percent),
                when_full: self.when_full.as_ref().and_then(|name| name.parse().ok()),
                leaders: self.leaders.as_ref().and_then(|name| name.parse().ok()),
                acks: self.acks.as_ref().and_then(|acks| acks.parse().ok()),
                consistency: self.consistency.as_ref().and_then(|name| name.parse().ok()),
            },
        }
    }

    /// Returns a built-in keyspace with only its name, number and mode, which every release has.
    fn built_in(is_meant: impl Fn(u8, &str) -> bool) -> Option<Keyspace> {
        let mut all = (0..).zip(KEYSPACE_NAMES).zip([Mode::Paxos, Mode::Local]);
        let ((number, name), mode) = all.find(|((number, name), _)| is_meant(*number, name))?;
        let name = name.to_owned();
        let replication = mode.name().to_owned();
        Some(Keyspace { number, name, replication, ..Keyspace::default() })
    }
}

/// Returns all keyspaces.
pub(crate) async fn fetch(connection: &mut Connection) -> Result<Vec<Keyspace>, Failure> {
    Ok(parse(&connection.call(&LIST).await?))
}

/// Finds a keyspace by its name or number. The names of the built-in keyspaces may be in any
/// letter case, unless another keyspace has exactly that name.
pub(crate) async fn resolve(
    connection: &mut Connection,
    wanted: &str,
) -> Result<Keyspace, Failure> {
    let is_meant = |number, name: &str| name == wanted || wanted.parse() == Ok(number);
    if let Some(built_in) = Keyspace::built_in(is_meant) {
        return Ok(built_in);
    }
    find(&fetch(connection).await?, wanted).cloned().or_else(|failure| {
        let built_in = Keyspace::built_in(|_, name| name.eq_ignore_ascii_case(wanted));
        built_in.ok_or(failure)
    })
}

/// Returns the keyspace in which a connection to the client port has started.
pub(crate) async fn initial(connection: &mut Connection) -> Result<Keyspace, Failure> {
    let client = match connection.call(&[b"CLIENT", b"INFO"]).await {
        // The firewall has disabled the command.
        Err(failure) if failure.denial == Some(Denial::Forbidden) => String::new(),
        reply => string(&reply?),
    };
    let number = client.split(' ').find_map(|field| field.strip_prefix("db="));
    resolve(connection, number.unwrap_or("0")).await
}

/// Finds a keyspace by its exact name or its number.
pub(crate) fn find<'a>(keyspaces: &'a [Keyspace], wanted: &str) -> Result<&'a Keyspace, Failure> {
    let found = keyspaces.iter().find(|it| it.name == wanted || wanted.parse() == Ok(it.number));
    found.ok_or_else(|| {
        Failure::new(Exit::Usage, format!("there is no keyspace `{}`", printable(wanted)))
            .hint("See `evenkeel keyspace list`, or add it with `evenkeel keyspace create`.")
    })
}

/// Returns the nodes of each shard of a keyspace, in shard order.
pub(crate) async fn placement(
    connection: &mut Connection,
    name: &str,
) -> Result<Vec<Placement>, Failure> {
    let reply = connection.call(&[b"EVENKEEL", b"KEYSPACE", b"SHOW", name.as_bytes()]).await?;
    let shard = |shard: &Reply| {
        let names = |name| field(shard, name).map_or_else(Vec::new, |names| list(names, string));
        let leader = optional(shard, "leader");
        Placement { leader, replicas: names("replicas"), in_sync: names("in_sync") }
    };
    Ok(field(&reply, "placement").map_or_else(Vec::new, |shards| list(shards, shard)))
}

/// Parses the reply to `LIST`.
pub(crate) fn parse(reply: &Reply) -> Vec<Keyspace> {
    list(reply, |reply| Keyspace {
        number: number(reply, "number"),
        name: optional(reply, "name").unwrap_or_default(),
        id: Some(number(reply, "id")).filter(|id| *id != 0),
        replication: optional(reply, "replication").unwrap_or_default(),
        replicas: number(reply, "replicas"),
        shards: number(reply, "shards"),
        shards_with_leader: number(reply, "shards_with_leader"),
        target_shards: optional_number(reply, "target_shards"),
        shards_auto: number::<u8>(reply, "shards_auto") == 1,
        shards_explanation: optional(reply, "shards_explanation"),
        memory_bytes_max: number(reply, "memory_max"),
        memory_auto: number::<u8>(reply, "memory_auto") == 1,
        memory_pool_bytes: optional_number(reply, "memory_pool_here"),
        eviction: optional(reply, "eviction").unwrap_or_default(),
        when_full: optional(reply, "when_full"),
        default_ttl_ms: number(reply, "default_ttl_ms"),
        acks: optional(reply, "acks"),
        conflicts: optional(reply, "conflicts"),
        consistency: optional(reply, "consistency"),
        partitioner: optional(reply, "partitioner"),
        leaders: optional(reply, "leaders"),
        split_size_bytes: optional_number(reply, "split_size"),
        ttl_jitter_percent: number(reply, "ttl_jitter_percent"),
        ordered: number::<u8>(reply, "ordered") == 1,
        altered: altered(reply),
    })
}

fn altered(reply: &Reply) -> Vec<String> {
    let words = field(reply, "altered").map_or_else(Vec::new, |words| list(words, string));
    words.iter().step_by(2).map(|option| option.trim_end_matches("-MS").to_lowercase()).collect()
}

fn number<T: TryFrom<i64> + Default>(reply: &Reply, name: &str) -> T {
    T::try_from(field(reply, name).map_or(0, integer)).unwrap_or_default()
}

pub(crate) fn optional_number(reply: &Reply, name: &str) -> Option<u64> {
    field(reply, name).filter(|it| **it != Reply::Null).map(|it| integer(it) as u64)
}

fn optional(reply: &Reply, name: &str) -> Option<String> {
    field(reply, name).map(string).filter(|text| !text.is_empty())
}
