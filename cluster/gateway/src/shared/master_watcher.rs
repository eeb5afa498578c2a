//! Tells the clients of Sentinel when they should connect to another node; see `crate::sentinel`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::RedisNode;
use evenkeel_runtime::{Task, next_tick, spawn};

use crate::sentinel::SWITCH_CHANNEL;
use crate::service::Service;
use crate::shared::Shared;

const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Tells this node's subscribers of each change of the master.
pub(crate) fn start<S: Service>(shared: Rc<Shared<S>>) -> Task<()> {
    spawn(async move {
        let mut known: Option<RedisNode> = None;
        loop {
            next_tick(WATCH_INTERVAL).await;
            let has_subscriber =
                shared.push.channels.borrow().has_prefix(SWITCH_CHANNEL.as_bytes());
            // A client that has asked for a service may have subscribed to a pattern.
            if !has_subscriber && !shared.sentinel.is_used() {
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
