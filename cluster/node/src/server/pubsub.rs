//! The node's interface for pub/sub and client tracking.

use std::rc::Rc;

use evenkeel_core::placement::catalog::{VERSION_MONITOR, VERSION_PUBSUB};
use evenkeel_wire::reply::Reply;

use crate::placement::Route;
use crate::pubsub::Broker;
use crate::server::Node;

impl Node {
    /// Returns this node's end of pub/sub.
    pub fn broker(&self) -> &Rc<Broker> {
        &self.broker
    }

    /// Checks that all members take part in pub/sub.
    ///
    /// # Errors
    /// The reply to the command with this name.
    pub fn check_pubsub_version(&self, name: &str) -> Result<(), Reply> {
        self.require_version(name, VERSION_PUBSUB)
    }

    /// Checks that all members take part in `MONITOR`. An error is its reply.
    pub fn check_monitor_version(&self) -> Result<(), Reply> {
        self.require_version("monitor", VERSION_MONITOR)
    }

    /// Sends the invalidations that a new placement map calls for. A client that starts tracking afterwards is spared them.
    pub fn send_due_invalidations(&self) {
        self.feed.follow_map();
    }

    /// Returns whether the broker learns of the changes in a keyspace.
    pub fn reports_changes(&self, keyspace: u8) -> bool {
        !matches!(self.placement.route(keyspace), Some(Route::MultiMaster(_)))
    }
}
