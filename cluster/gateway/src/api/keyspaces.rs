//! Lists, creates, alters and drops keyspaces. The types are also the JSON bodies of the REST API.

use std::str::FromStr;

use bytes::Bytes;
use evenkeel_node::api::redis_port::is_database;
use evenkeel_node::api::{KeyspaceChange, KeyspaceInfo, KeyspaceOptions, RangeInfo};
use evenkeel_node::node::Node;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Call, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Login, Permission, audit};
use crate::service::Service;
use crate::shared::Shared;

/// A keyspace and its settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct Keyspace {
    /// The name.
    pub(crate) name: String,
    /// The number that `SELECT` takes.
    pub(crate) number: u8,
    /// True for `default` and `cache`, which cannot be dropped.
    pub(crate) built_in: bool,
    /// True for a keyspace that the nodes have created as one of databases 1 to 15 of the Redis port.
    pub(crate) redis_database: bool,
    /// `paxos`, `raft`, `primary-replica`, `multi-master` or `local`.
    pub(crate) replication: &'static str,
    /// The number of copies of each shard.
    pub(crate) replicas: u8,
    /// The number of shards. A local keyspace has none.
    pub(crate) shards: usize,
    /// The number of shards that was requested, until the keyspace has it.
    pub(crate) target_shards: Option<u16>,
    /// True if the rebalancer splits the keyspace when more shards are of use.
    pub(crate) shards_auto: bool,
    /// Why a cache has split or has not, as a predicate that follows its name.
    pub(crate) shards_explanation: Option<String>,
    /// The memory budget on each node.
    pub(crate) memory_max_bytes: u64,
    /// True if the keyspace has no budget of its own. `memory_max_bytes` is then the most that it can get.
    pub(crate) memory_auto: bool,
    /// The eviction policy.
    pub(crate) eviction: &'static str,
    /// `refuse` or `evict`, in a Paxos or Raft keyspace.
    pub(crate) when_full: Option<&'static str>,
    /// The TTL of a key that is written without one, or 0 for none.
    pub(crate) default_ttl_ms: u64,
    /// The percentage by which a relative TTL is shortened at most.
    pub(crate) ttl_jitter_percent: u8,
    /// Whether the keyspace has an ordered index.
    pub(crate) ordered: bool,
    /// `sync` or `async`, in a primary-replica keyspace.
    pub(crate) acks: Option<&'static str>,
    /// `siblings` or `lww`, in a multi-master keyspace.
    pub(crate) conflicts: Option<&'static str>,
    /// `one`, `quorum` or `all`, in a multi-master keyspace.
    pub(crate) consistency: Option<&'static str>,
    /// `slots`, `ring` or `range`, except in a local keyspace.
    pub(crate) partitioner: Option<&'static str>,
    /// `auto`, `home` or `spread`, in a Paxos, Raft or primary-replica keyspace.
    pub(crate) leaders: Option<&'static str>,
    /// With the range partitioner, the size above which a range splits, or 0 for none.
    pub(crate) split_size_bytes: Option<u64>,
    /// The number of keys on the node that answers.
    pub(crate) node_keys: u64,
    /// The memory that they use.
    pub(crate) node_memory_bytes: u64,
    /// The lookups on that node that have found their key, since its start.
    pub(crate) node_hits: u64,
    /// Those that have not.
    pub(crate) node_misses: u64,
    /// The keys that its copies have lost to eviction, since its start.
    pub(crate) node_evicted_keys: u64,
    /// With `when_full` `evict`, how long before their eviction the latest evicted keys were written.
    pub(crate) eviction_age_ms: Option<u64>,
}

/// The settings of a keyspace. An omitted one gets its default, or keeps its value in an update.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyspaceSettings {
    /// `paxos`, `raft`, `primary-replica`, `multi-master` or `local`. Required at creation, and fixed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replication: Option<String>,
    /// The number that `SELECT` takes, from 2 to 255. Fixed at creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) number: Option<u8>,
    /// The number of copies of each shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replicas: Option<u8>,
    /// The number of shards. Only a primary-replica keyspace can change it, which follows the update, or have 0 for automatic shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shards: Option<u16>,
    /// The memory budget on each node, or 0 to share the node's memory with other keyspaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory_max_bytes: Option<u64>,
    /// `fifo`, `lru`, `lfu`, `s3-fifo`, `auto` or `none`. With the prefix `volatile-`, or with `volatile-ttl`, a cache spares the keys without a TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eviction: Option<String>,
    /// What a Paxos or Raft keyspace does when a replica's disk or memory is full: `refuse` writes, or `evict` its oldest keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) when_full: Option<String>,
    /// The TTL of a key that is written without one, or 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_ttl_ms: Option<u64>,
    /// The percentage by which a relative TTL is shortened at most, from 0 to 50.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_jitter_percent: Option<u8>,
    /// Whether a Paxos, Raft or local keyspace has an ordered index. Fixed at creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ordered: Option<bool>,
    /// In an update of `default` or `cache`, returns the omitted settings to each node's configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reset: Option<bool>,
    /// `sync` or `async`, in a primary-replica keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) acks: Option<String>,
    /// `siblings` or `lww`, in a multi-master keyspace. Fixed at creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) conflicts: Option<String>,
    /// `one`, `quorum` or `all`, in a multi-master keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) consistency: Option<String>,
    /// `slots` (the default), `ring` (consistent hashing) or `range` (ordered keys). Fixed at creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partitioner: Option<String>,
    /// Where the leaders or primaries are: `home` (on the node with most requests), `spread`, or `auto` (`home` with one shard).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) leaders: Option<String>,
    /// With the range partitioner, the size above which a range splits, or 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) split_size_bytes: Option<u64>,
    /// With the range partitioner, the keys at which further ranges begin. Only at creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) split_at: Option<Vec<String>>,
}

impl Caller {
    /// Returns the keyspaces in which the caller has a permission.
    pub(crate) fn keyspaces(&self) -> impl Future<Output = Result<Vec<Keyspace>>> + Send {
        self.call(
            Operation { name: "evenkeel|keyspace|list", class: Class::Monitor },
            async |call| {
                let all = call.authorize(Access::Authenticated)?.keyspaces();
                Ok(all
                    .iter()
                    .filter(|it| call.allows(Access::Visible(it.number)))
                    .map(describe)
                    .collect())
            },
        )
    }

    pub(crate) fn keyspace(&self, name: &str) -> impl Future<Output = Result<Keyspace>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|show", class: Class::Monitor };
        self.call(operation, async move |call| {
            let node = call.authorize(Access::Visible(call.keyspace(name)?))?;
            Ok(describe(&call.keyspace_info(node, name)?))
        })
    }

    pub(crate) fn create_keyspace(
        &self,
        name: &str,
        settings: KeyspaceSettings,
    ) -> impl Future<Output = Result<Keyspace>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|create", class: Class::Admin };
        self.call(operation, async move |call| {
            let node = call.authorize_admin(None, &[name, &settings.text()])?;
            if node.keyspace_number(name).is_some() {
                return Err(
                    Code::AlreadyExists.error(format!("the keyspace `{name}` already exists"))
                );
            }
            let mode = choice(settings.replication.as_deref())?.ok_or_else(|| {
                Code::InvalidArgument.error(
                    "`replication` is required: paxos, raft, primary-replica, multi-master or local",
                )
            })?;
            let change = KeyspaceChange::Create {
                name: name.to_owned(),
                mode,
                options: settings.options()?,
            };
            node.clone().change_keyspace(change).await?;
            Ok(describe(&call.keyspace_info(node, name)?))
        })
    }

    pub(crate) fn alter_keyspace(
        &self,
        name: &str,
        settings: KeyspaceSettings,
    ) -> impl Future<Output = Result<Keyspace>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|alter", class: Class::Admin };
        self.call(operation, async move |call| {
            let node =
                call.authorize_admin(Some(call.keyspace(name)?), &[name, &settings.text()])?;
            let KeyspaceInfo { name, mode, .. } = call.keyspace_info(node, name)?;
            if choice(settings.replication.as_deref())?.is_some_and(|wanted| mode != wanted) {
                let message = "the replication mode of a keyspace cannot be changed";
                return Err(Code::InvalidArgument.error(message));
            }
            let options = settings.options()?;
            check_budget(call.shared(), call.login().as_deref(), &name, &options)
                .map_err(|reason| Code::PermissionDenied.error(reason))?;
            let change = KeyspaceChange::Alter { name: name.clone(), options };
            node.clone().change_keyspace(change).await?;
            Ok(describe(&call.keyspace_info(node, &name)?))
        })
    }

    pub(crate) fn ranges(&self, name: &str) -> impl Future<Output = Result<Vec<RangeInfo>>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|ranges", class: Class::Monitor };
        self.call(operation, async move |call| {
            let number = call.keyspace(name)?;
            let node = call.authorize(Access::Keyspace(Permission::Admin, number))?;
            Ok(node.clone().keyspace_ranges(number).await?)
        })
    }

    pub(crate) fn split_range(
        &self,
        name: &str,
        key: Bytes,
    ) -> impl Future<Output = Result<()>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|split", class: Class::Admin };
        self.call(operation, async move |call| {
            let node =
                call.authorize_admin(Some(call.keyspace(name)?), &[name, &audit::quote(&key)])?;
            let name = call.keyspace_info(node, name)?.name;
            Ok(node.clone().change_keyspace(KeyspaceChange::Split { name, key }).await?)
        })
    }

    /// Deletes a keyspace with all of its keys.
    pub(crate) fn drop_keyspace(&self, name: &str) -> impl Future<Output = Result<()>> + Send {
        let operation = Operation { name: "evenkeel|keyspace|drop", class: Class::Admin };
        self.call(operation, async move |call| {
            let node = call.authorize_admin(Some(call.keyspace(name)?), &[name])?;
            let name = call.keyspace_info(node, name)?.name;
            Ok(node.clone().change_keyspace(KeyspaceChange::Drop { name }).await?)
        })
    }
}

impl Call {
    /// Like `keyspace`, with the keyspace's settings and shards.
    pub(crate) fn keyspace_info(&self, node: &Node, name: &str) -> Result<KeyspaceInfo> {
        let number = self.keyspace(name)?;
        let found = node.keyspaces().into_iter().find(|keyspace| keyspace.number == number);
        Ok(found.expect("the keyspace was just looked up"))
    }
}

impl KeyspaceSettings {
    fn options(&self) -> Result<KeyspaceOptions> {
        let mut options = KeyspaceOptions::default();
        (options.number, options.replicas, options.shards) =
            (self.number, self.replicas, self.shards);
        (options.memory_bytes_max, options.default_ttl_ms) =
            (self.memory_max_bytes, self.default_ttl_ms);
        options.eviction =
            self.eviction.as_ref().map(|name| audit::quote(name.as_bytes()).to_lowercase());
        options.ttl_jitter_percent = self.ttl_jitter_percent;
        options.is_ordered = self.ordered;
        options.resets = self.reset == Some(true);
        options.when_full = choice(self.when_full.as_deref())?;
        options.acks = choice(self.acks.as_deref())?;
        options.conflicts = choice(self.conflicts.as_deref())?;
        options.partitioner = choice(self.partitioner.as_deref())?;
        options.leaders = choice(self.leaders.as_deref())?;
        options.consistency = choice(self.consistency.as_deref())?;
        if i64::try_from(self.memory_max_bytes.unwrap_or(0)).is_err() {
            return Err(Code::InvalidArgument.error("`memory_max_bytes` is out of range"));
        }
        options.split_size = self.split_size_bytes.map(|size| size.min(i64::MAX as u64));
        options.split_at = self.split_at.iter().flatten().cloned().map(Bytes::from).collect();
        Ok(options)
    }

    /// Returns the settings for the audit log.
    fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default().replace('"', "")
    }
}

/// Parses a setting with a fixed set of values, such as a consistency level.
pub(crate) fn choice<T: FromStr<Err: ToString>>(text: Option<&str>) -> Result<Option<T>> {
    let parse = |text: &str| audit::quote(text.as_bytes()).parse();
    text.map(parse)
        .transpose()
        .map_err(|error: T::Err| Code::InvalidArgument.error(error.to_string()))
}

fn describe(info: &KeyspaceInfo) -> Keyspace {
    Keyspace {
        name: info.name.clone(),
        number: info.number,
        built_in: info.id.is_none(),
        redis_database: is_database(&info.name, info.number),
        replication: info.mode.name(),
        replicas: info.replicas,
        shards: info.shards.len(),
        target_shards: info.shard_count_target,
        shards_auto: info.has_auto_shards,
        shards_explanation: info.shards_explanation.clone(),
        memory_max_bytes: info.status.bytes_max,
        memory_auto: !info.has_budget,
        eviction: info.status.eviction,
        when_full: info.when_full.map(|setting| setting.name()),
        default_ttl_ms: info.default_ttl_ms,
        ttl_jitter_percent: info.ttl_jitter_percent,
        ordered: info.is_ordered,
        acks: info.acks.map(|acks| acks.name()),
        conflicts: info.conflicts.map(|conflicts| conflicts.name()),
        consistency: info.consistency.map(|consistency| consistency.name()),
        partitioner: info.partitioner.map(|partitioner| partitioner.name()),
        leaders: info.leaders.map(|setting| setting.name()),
        split_size_bytes: info.split_size,
        node_keys: info.status.keys,
        node_memory_bytes: info.status.bytes_used,
        node_hits: info.status.hits,
        node_misses: info.status.misses,
        node_evicted_keys: info.evicted_keys,
        eviction_age_ms: info.eviction_age_ms,
    }
}

/// Lets only an admin of the cluster raise the sum of the memory budgets past this node's memory.
pub(crate) fn check_budget<S: Service>(
    shared: &Shared<S>,
    login: Option<&Login>,
    name: &str,
    options: &KeyspaceOptions,
) -> std::result::Result<(), String> {
    let keyspaces = shared.service.keyspaces();
    let limit = shared.run.memory_limit.get();
    let old = keyspaces.iter().find(|it| it.name == name).map_or(0, |it| it.status.bytes_max);
    let is_uncounted = keyspaces.iter().any(|it| it.name == name && it.is_unused_database());
    let uncounted = if is_uncounted { old } else { 0 };
    let added = options.memory_bytes_max.unwrap_or(0).saturating_sub(old);
    let total = KeyspaceInfo::total_budget(&keyspaces).saturating_add(added + uncounted);
    let is_admin =
        shared.security.allows(&*shared.service, login, Access::Cluster(Permission::Admin));
    if is_admin || added == 0 || limit == 0 || total <= limit {
        return Ok(());
    }
    Err(format!(
        "the memory budgets would add up to {total} bytes, and the node has {limit}: this needs the \
         `admin` permission on all keyspaces"
    ))
}
