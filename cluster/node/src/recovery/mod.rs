//! Recovery after a restart.
//!
//! 1. `replay` reads the log into a `RecoveredGroup` for each group.
//! 2. `restore` builds the consensus groups, with placeholders for shards that are not loaded yet.
//! 3. `lazy_load` loads each shard's keys while the node is already serving.
//! 4. `log_repair` restores from other replicas what a corrupt log has lost.
//!
//! `export` replays the log of a stopped node into a backup instead.

pub(crate) use self::lazy_load::{Loader, PendingShards};
pub(crate) use self::log_repair::LogRepair;
pub(crate) use self::replay::{RecoveredGroup, Recovery};
pub(crate) use self::replay_stores::KeyspaceStores;
pub(crate) use self::restore::restore_groups;

pub(crate) mod export;
mod lazy_load;
pub(crate) mod log_repair;
mod replay;
mod replay_stores;
mod restore;
