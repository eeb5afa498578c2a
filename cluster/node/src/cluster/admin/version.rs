//! Raises the cluster version.
//!
//! **Invariant.** Above `VERSION_SERVED_MIN`, the version is raised only while every member is connected and supports
//! it, and only on an operator's command, because it ends the possibility of a rollback.

use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{Change, VERSION_SUPPORTED};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};

use crate::cluster::admin::{Admin, POLL_INTERVAL};

impl Admin {
    /// Raises the cluster version to the newest that this release supports, and returns it.
    pub(crate) async fn upgrade(&self) -> Result<u32, RequestError> {
        self.confirm_map().await?;
        // A member that does not answer becomes unresponsive, which ends the wait.
        let since_us = runtime::clock::monotonic_us();
        while !self.peers.have_reported_since(since_us) {
            runtime::sleep(POLL_INTERVAL).await;
        }
        self.change_catalog(|map| self.plan_upgrade(map)).await?;
        self.wait_for_spread().await;
        Ok(VERSION_SUPPORTED)
    }

    /// Fails unless every member is known to support the version.
    fn plan_upgrade(&self, map: &PlacementMap) -> Result<Option<Change>, RequestError> {
        if map.catalog().version() == VERSION_SUPPORTED {
            return Ok(None);
        }
        for node in map.nodes().iter().filter(|node| !self.context.is_self(node.replica)) {
            let obstacle = match self.peers.supported_version(&node.name) {
                None | Some(0) => "is not connected: start it, or remove it",
                Some(supported) if supported < VERSION_SUPPORTED => {
                    "runs an older release: upgrade it"
                }
                Some(_) => continue,
            };
            return Err(ErrorKind::FailedPrecondition.error(format_args!(
                "the upgrade is to cluster version {VERSION_SUPPORTED}, which every member must support, but `{}` \
                 {obstacle}, and then run `evenkeel cluster upgrade`",
                node.name
            )));
        }
        Ok(Some(Change::RaiseVersion(VERSION_SUPPORTED)))
    }
}
