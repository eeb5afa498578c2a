//! The node's interface for `listen.redis`, where all nodes act as one Redis server.

use evenkeel_core::placement::catalog::redis_port::{RedisState, database_number, split_name};
use evenkeel_wire::error::RequestError;

use crate::api::{KEYSPACE_NAMES, KeyspaceInfo};
use crate::config::ClusterMode;
use crate::server::Node;

impl Node {
    /// Creates the missing databases of the clients whose database 0 is `first`.
    pub async fn create_databases(&self, first: &KeyspaceInfo) -> Result<(), RequestError> {
        self.admin.create_databases(first).await
    }

    /// Returns which database a keyspace is for the clients whose database 0 is `first`.
    pub fn database_of(&self, first: &str, keyspace: u8) -> Option<u8> {
        let map = self.placement.map();
        let built_in = KEYSPACE_NAMES.get(usize::from(keyspace)).copied();
        database_number(first, built_in.or_else(|| Some(&map.catalog().numbered(keyspace)?.name))?)
    }

    /// Returns the number from 1 to 15 with which a keyspace's name ends.
    pub fn database_suffix(&self, keyspace: u8) -> Option<u8> {
        Some(split_name(&self.placement.map().catalog().numbered(keyspace)?.name)?.1)
    }

    /// Returns whether the cluster is in redirect mode, which has no Redis port.
    pub fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
    }

    pub fn with_redis_state<T>(&self, read: impl FnOnce(&RedisState) -> T) -> T {
        read(self.placement.map().catalog().redis_state())
    }

    /// Waits until this node has every change of the state that was committed before.
    pub async fn confirm_redis_state(&self) -> Result<(), RequestError> {
        self.admin.confirm_map_patiently().await
    }

    pub async fn set_redis_notifications(&self, letters: &str) -> Result<(), RequestError> {
        self.admin.change_redis_state(|_, state| state.notifications = Some(letters.into())).await
    }

    /// Begins a new generation of scripts.
    pub async fn flush_redis_scripts(&self) -> Result<(), RequestError> {
        let advance = |before: &RedisState, state: &mut RedisState| {
            state.script_generation = state.script_generation.max(before.script_generation + 1);
        };
        self.admin.change_redis_state(advance).await
    }
}
