//! Counts the shards that each node leads and holds in all keyspaces, as `GET /v1/nodes` does for
//! the console. The counts are one node's view.

use std::collections::BTreeMap;

use crate::connection::Connection;
use crate::listing::{self, Keyspace, Placement};

/// The shards of each keyspace, by its name.
#[derive(Debug)]
pub(crate) struct ShardCounts(pub(crate) BTreeMap<String, Vec<Placement>>);

impl ShardCounts {
    /// Returns `None` if the node refuses a command.
    pub(crate) async fn fetch(
        connection: &mut Connection,
        keyspaces: &[Keyspace],
    ) -> Option<ShardCounts> {
        let mut shards = BTreeMap::new();
        for Keyspace { name, .. } in keyspaces.iter().filter(|it| it.shards != 0) {
            shards.insert(name.clone(), listing::placement(connection, name).await.ok()?);
        }
        Some(ShardCounts(shards))
    }

    pub(crate) fn leads(&self, node: &str) -> usize {
        self.0.values().flatten().filter(|shard| shard.leader.as_deref() == Some(node)).count()
    }

    pub(crate) fn replicas(&self, node: &str) -> usize {
        self.0.values().flatten().filter(|shard| shard.replicas.iter().any(|it| it == node)).count()
    }

    /// Returns the leader of each shard of a keyspace that has one.
    pub(crate) fn leaders(&self, keyspace: &str) -> impl Iterator<Item = &str> {
        self.0.get(keyspace).into_iter().flatten().filter_map(|shard| shard.leader.as_deref())
    }
}
