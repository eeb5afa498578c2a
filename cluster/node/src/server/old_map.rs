//! Raises a map from an earlier release to `VERSION_SERVED_MIN` when the node starts.
//!
//! **Invariant.** Until then the node runs only the placement group. It writes no key, and opens neither its save
//! file nor its disk tier. So a stop loses nothing, and the earlier release can still open the data directory.

use std::time::Duration;

use evenkeel_core::placement::catalog::{CatalogCommand, Change, VERSION_SERVED_MIN};
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;

use crate::diagnostics::conditions::{ConditionKind, ConditionTracker, Finding, list_names};
use crate::server::Node;
use crate::transport::Security;

const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Node {
    /// Returns once the map has the version. A quorum suffices, so that a dead member does not keep the cluster down.
    pub(super) async fn raise_old_map(&self, security: &Security) {
        let from = self.cluster_version();
        let mut tracker = ConditionTracker::default();
        tracing::info!(from, to = VERSION_SERVED_MIN, "raising the cluster version");

        while self.cluster_version() < VERSION_SERVED_MIN {
            let at_epoch = self.placement.map().epoch();
            let change = Change::RaiseVersion(VERSION_SERVED_MIN);
            self.membership.propose(CatalogCommand { at_epoch, change }.encode());

            // The node serves no clients yet, so only its log can show why it waits.
            let now_us = monotonic_us();
            tracker.update(
                now_us,
                security.refusals().findings(now_us).chain([self.raise_finding(from)]),
            );
            runtime::sleep(RETRY_PAUSE).await;
        }

        tracker.update(monotonic_us(), []);
        tracing::info!(version = self.cluster_version(), "the cluster version is raised");
    }

    fn raise_finding(&self, version: u32) -> Finding {
        let mut absent = self.placement.map().voters().voters;
        absent.retain(|voter| !self.placement.is_responsive(*voter));
        let absent = match &self.placement.names(&absent)[..] {
            [] => String::new(),
            names => format!("; not connected: {}", list_names(names)),
        };

        let message = format!(
            "this node serves once a majority has raised the cluster version from {version} to \
             {VERSION_SERVED_MIN}: stop all nodes of the earlier release, and start them with this \
             one{absent}"
        );
        Finding::new(ConditionKind::WaitingForMember, message)
    }
}
