//! Derives Sentinel's events from the changes of the ready nodes.
//!
//! Clients act on different ones: most on `+switch-master`, and node-redis on all but that. So each change of the master
//! also lists its replicas with `+slave`, as Sentinel does.

use evenkeel_node::node::{AnnouncedAddress, RedisNode};

use super::{SWITCH_CHANNEL, run_id};

/// The nodes that clients were last told of.
#[derive(Default)]
pub(crate) struct KnownNodes {
    /// It stays while no node is ready.
    master: Option<RedisNode>,
    ready: Vec<RedisNode>,
}

pub(crate) struct Event {
    pub(crate) channel: &'static str,
    /// The message has the service name between these.
    before: String,
    after: String,
}

impl KnownNodes {
    /// Takes the ready nodes, beginning with the master. Returns no events until there has been one.
    pub(crate) fn update(&mut self, ready: Vec<RedisNode>) -> Vec<Event> {
        let before = std::mem::replace(&mut self.ready, ready);
        let old_master = self.master.clone();
        self.master = self.ready.first().cloned().or(old_master.clone());
        let (Some(old_master), Some(master)) = (&old_master, &self.master) else {
            return Vec::new();
        };

        let mut events = Vec::new();
        for node in before.iter().filter(|node| !contains(&self.ready, node)) {
            if is_same(node, old_master) {
                events.extend(about_master("+sdown", node, ""));
                events.extend(about_master("+odown", node, " #quorum 1/1"));
            } else {
                events.extend(about_replica("+sdown", node, old_master));
            }
            events.extend(about_sentinel("+sdown", node, old_master));
        }

        let has_switched = !is_same(old_master, master);
        if has_switched {
            tracing::info!(
                from = old_master.name,
                to = master.name,
                "Sentinel clients are sent to another node"
            );
            events.extend(switch(old_master, master));
        }

        for node in &self.ready {
            let is_new = !contains(&before, node);
            let is_master = is_same(node, master);
            if !is_master && (is_new || has_switched) {
                events.extend(about_replica("+slave", node, master));
            }
            if !is_new {
                continue;
            }
            if is_master {
                events.extend(about_master("-sdown", node, ""));
                events.extend(about_master("-odown", node, ""));
            } else {
                events.extend(about_replica("-sdown", node, master));
            }
            events.extend(about_sentinel("+sentinel", node, master));
        }
        events
    }
}

impl Event {
    pub(crate) fn message(&self, service: &str) -> String {
        format!("{}{service}{}", self.before, self.after)
    }
}

fn contains(nodes: &[RedisNode], wanted: &RedisNode) -> bool {
    nodes.iter().any(|node| is_same(node, wanted))
}

fn is_same(one: &RedisNode, other: &RedisNode) -> bool {
    one.replica_id == other.replica_id && one.redis == other.redis
}

fn switch(old: &RedisNode, new: &RedisNode) -> Option<Event> {
    let after = format!(" {} {}", words(&old.redis)?, words(&new.redis)?);
    Some(Event { channel: SWITCH_CHANNEL, before: String::new(), after })
}

fn about_master(channel: &'static str, master: &RedisNode, suffix: &str) -> Option<Event> {
    let after = format!(" {}{suffix}", words(&master.redis)?);
    Some(Event { channel, before: "master ".to_owned(), after })
}

fn about_replica(channel: &'static str, node: &RedisNode, master: &RedisNode) -> Option<Event> {
    let AnnouncedAddress { host, port } = &node.redis;
    let before = format!("slave {}:{port} {} @ ", host.as_ref()?, words(&node.redis)?);
    Some(Event { channel, before, after: format!(" {}", words(&master.redis)?) })
}

fn about_sentinel(channel: &'static str, node: &RedisNode, master: &RedisNode) -> Option<Event> {
    let address = node.sentinel.as_ref().filter(|_| !node.is_this_node)?;
    let before = format!("sentinel {} {} @ ", run_id(node), words(address)?);
    Some(Event { channel, before, after: format!(" {}", words(&master.redis)?) })
}

fn words(address: &AnnouncedAddress) -> Option<String> {
    Some(format!("{} {}", address.host.as_ref()?, address.port))
}
