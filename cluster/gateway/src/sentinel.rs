//! The discovery side of Redis Sentinel, on `listen.sentinel` and in part on `listen.redis`. Any node serves any key, so
//! the *master* is only the node to which clients are sent. The other ready nodes are both its replicas and the other
//! sentinels.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use evenkeel_node::node::RedisNode;
use tokio::sync::Notify;

pub(crate) mod events;

/// The channel on which clients learn of another master.
pub(crate) const SWITCH_CHANNEL: &str = "+switch-master";

const NAME_SIZE_MAX: usize = 128;
/// Further names get answers, but no events.
const ASKED_NAME_COUNT_MAX: usize = 64;

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Sentinel {
    /// The port of `listen.sentinel`, if it is open.
    pub(crate) port: Cell<Option<u16>>,
    listed_names: RefCell<Vec<String>>,
    /// The other service names that clients have asked for.
    asked_names: RefCell<BTreeSet<String>>,
    /// Events are derived only from the first use on, so that must be noticed before the master can change.
    pub(crate) first_use: Notify,
}

impl Sentinel {
    pub(crate) fn set_listed_names(&self, names: Vec<String>) {
        self.listed_names.replace(names);
    }

    pub(crate) fn listed_names(&self) -> Vec<String> {
        self.listed_names.borrow().clone()
    }

    /// Records that a client uses this node as a sentinel for a service.
    pub(crate) fn record_use(&self, name: &str) {
        let mut names = self.asked_names.borrow_mut();
        if names.is_empty() {
            self.first_use.notify_one();
        }
        if names.len() < ASKED_NAME_COUNT_MAX {
            names.insert(name.to_owned());
        }
    }

    /// Returns whether clients may act on the messages of `SWITCH_CHANNEL`.
    pub(crate) fn is_used(&self) -> bool {
        !self.asked_names.borrow().is_empty()
    }

    pub(crate) fn all_names(&self) -> BTreeSet<String> {
        self.asked_names.borrow().iter().cloned().chain(self.listed_names()).collect()
    }
}

pub(crate) fn run_id(node: &RedisNode) -> String {
    format!("{:040x}", node.replica_id)
}

/// Returns whether a service name fits into the messages of Sentinel, which separate their words by spaces.
pub fn is_service_name(name: &[u8]) -> bool {
    (1..=NAME_SIZE_MAX).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic)
}
