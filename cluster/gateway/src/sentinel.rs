//! The discovery side of Redis Sentinel, on `listen.redis`. Any node serves any key, so the *master* is only the node
//! to which clients are sent. The other ready nodes are both its replicas and the other sentinels.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::RedisNode;
use evenkeel_runtime::{Task, next_tick, spawn};

use crate::service::Service;
use crate::shared::Shared;

/// The channel on which clients learn of another master.
pub(crate) const SWITCH_CHANNEL: &str = "+switch-master";

const NAME_SIZE_MAX: usize = 128;
/// Further names get answers, but no message on `SWITCH_CHANNEL`.
const ASKED_NAME_COUNT_MAX: usize = 64;
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Sentinel {
    listed_names: RefCell<Vec<String>>,
    /// The other service names that clients have asked for.
    asked_names: RefCell<BTreeSet<String>>,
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
        if names.len() < ASKED_NAME_COUNT_MAX {
            names.insert(name.to_owned());
        }
    }

    /// Returns whether clients may act on the messages of `SWITCH_CHANNEL`.
    pub(crate) fn is_used(&self) -> bool {
        !self.asked_names.borrow().is_empty()
    }

    fn all_names(&self) -> BTreeSet<String> {
        self.asked_names.borrow().iter().cloned().chain(self.listed_names()).collect()
    }
}

/// Returns whether a service name fits into the messages of Sentinel, which separate their words by spaces.
#[doc(hidden)]
pub fn is_service_name(name: &[u8]) -> bool {
    (1..=NAME_SIZE_MAX).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic)
}

/// Tells this node's subscribers of each change of the master.
pub(crate) fn spawn_watcher<S: Service>(shared: Rc<Shared<S>>) -> Task<()> {
    spawn(async move {
        let mut known: Option<RedisNode> = None;
        loop {
            next_tick(WATCH_INTERVAL).await;
            if !shared.push.channels.borrow().has_prefix(SWITCH_CHANNEL.as_bytes()) {
                known = None;
            } else if let Some(new) =
                shared.service.node().and_then(|it| it.redis_nodes().into_iter().next())
                && let Some(old) = known.replace(new.clone()).filter(|old| *old != new)
            {
                announce_switch(&shared, &old, &new);
            }
        }
    })
}

fn announce_switch<S: Service>(shared: &Shared<S>, old: &RedisNode, new: &RedisNode) {
    tracing::info!(from = old.name, to = new.name, "Sentinel clients are sent to another node");
    let (Some(old_host), Some(new_host)) = (&old.host, &new.host) else { return };
    for name in shared.sentinel.all_names() {
        let message = format!("{name} {old_host} {} {new_host} {}", old.port, new.port);
        shared.deliver_on_redis_port(SWITCH_CHANNEL, &message);
    }
}
