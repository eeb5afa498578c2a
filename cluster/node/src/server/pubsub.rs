//! The node's interface for pub/sub and client tracking.

use std::rc::Rc;

use crate::placement::Route;
use crate::pubsub::Broker;
use crate::server::Node;

impl Node {
    /// Returns this node's end of pub/sub.
    pub fn broker(&self) -> &Rc<Broker> {
        &self.broker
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
