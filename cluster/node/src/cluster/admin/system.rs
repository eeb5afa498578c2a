//! Creates the system keyspace, and waits for its moves, which clients cannot observe.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::{Change, plan};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::RequestError;

use crate::cluster::admin::keyspaces::rejected;
use crate::cluster::admin::{Admin, POLL_INTERVAL};

/// How long an admin command waits for a change of the system keyspace's voters.
const MOVE_TIMEOUT: Duration = Duration::from_secs(4);

impl Admin {
    /// Creates the system keyspace unless it exists.
    pub(crate) async fn create_system_keyspace(self: &Rc<Self>) -> Result<(), RequestError> {
        if self.placement.system_shards().is_some() {
            return Ok(());
        }
        self.confirm_map_patiently().await?;
        self.change_catalog_patiently(|map| match map.catalog().system() {
            Some(_) => Ok(None),
            None => {
                let entry = plan::create_system_among(map, |it| self.placement.is_responsive(it));
                Ok(Some(Change::Create(entry.map_err(rejected)?)))
            }
        })
        .await?;
        self.wait_for_spread().await;
        self.wait_for_system_voters().await; // Waits for the first election.
        Ok(())
    }

    /// Waits until the system keyspace has a leader and the voters that the map names, up to
    /// `MOVE_TIMEOUT`. Returns at once if there is no system keyspace.
    pub(super) async fn wait_for_system_voters(self: &Rc<Self>) {
        let Some(shards) = self.placement.system_shards() else { return };
        let moved = async {
            loop {
                let states = self.shard_states_of(shards).await;
                if states.iter().all(|it| it.leader.is_some() && it.voters == it.voters_wanted) {
                    return;
                }
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        let _the_move_continues = runtime::timeout(MOVE_TIMEOUT, moved).await;
    }
}
