//! Tells the clients of Sentinel when they should connect to another node; see `crate::sentinel`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::KEYSPACE_DEFAULT;
use evenkeel_node::node::RedisNode;
use evenkeel_runtime::{Task, either, next_tick, spawn};

use crate::sentinel::SWITCH_CHANNEL;
use crate::sentinel::events::{Event, KnownNodes};
use crate::service::Service;
use crate::shared::Shared;

const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Tells this node's subscribers of each change of the ready nodes.
pub(crate) fn start<S: Service>(shared: Rc<Shared<S>>) -> Task<()> {
    spawn(async move {
        let mut known = KnownNodes::default();
        loop {
            either(next_tick(WATCH_INTERVAL), shared.sentinel.first_use.notified()).await;
            if shared.may_have_sentinel_subscribers() {
                known.update(shared.redis_nodes()).iter().for_each(|event| shared.announce(event));
            } else {
                known = KnownNodes::default();
            }
        }
    })
}

impl<S: Service> Shared<S> {
    /// Returns the nodes that can serve database 0, beginning with the master.
    pub(crate) fn redis_nodes(&self) -> Vec<RedisNode> {
        self.service.node().map_or(Vec::new(), |node| node.redis_nodes(self.first_database()))
    }

    /// Returns the number of the keyspace that is database 0, if it exists.
    pub(crate) fn first_database(&self) -> Option<u8> {
        match &*self.initial_keyspace.borrow() {
            Some(initial) => self.service.keyspace_number(&initial.name),
            None => Some(KEYSPACE_DEFAULT),
        }
    }

    /// A client that has asked for a service may have subscribed to a pattern.
    fn may_have_sentinel_subscribers(&self) -> bool {
        self.sentinel.is_used()
            || self.push.channels.borrow().has_prefix(SWITCH_CHANNEL.as_bytes())
            || self.push.sentinel_channels.borrow().has_prefix(b"")
    }

    fn announce(&self, event: &Event) {
        for name in self.sentinel.all_names() {
            let message = event.message(&name);
            self.deliver_on_sentinel_port(event.channel, &message);
            if event.channel == SWITCH_CHANNEL {
                self.deliver_on_redis_port(event.channel, &message);
            }
        }
    }
}
