//! Which members are ready for clients on their `listen.redis`, for Sentinel's discovery commands.
//!
//! Each member reports since when it has been ready, so all agree on the order. A member that returns from a
//! failure comes last, and clients have no reason to move a second time.

use std::net::IpAddr;

use crate::health::RedisOffer;
use crate::server::Node;

/// A member that is ready on its Redis port.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisNode {
    pub name: String,
    /// The configured host name, or else the address. `None` if that is this node's and is unspecified.
    pub host: Option<String>,
    pub port: u16,
    pub replica_id: u64,
    pub is_this_node: bool,
}

#[doc(hidden)]
impl Node {
    /// Lets the other members name this port to clients while this node is ready.
    pub fn announce_redis_port(&self, port: u16) {
        self.peer_health.set_redis_port(port);
    }

    /// Returns the members that are ready on their Redis ports, beginning with the one that has been so longest.
    pub fn redis_nodes(&self) -> Vec<RedisNode> {
        let (map, hosts) = (self.placement.map(), self.client_hosts());
        let own_name = &self.context.config().name;
        // After a start or a stall of all nodes, none has an offer yet.
        let late_offer = || {
            let serves = !self.is_leaving.get() && self.health.cluster().check_quorum().is_ok();
            let port = self.peer_health.redis_port().filter(|_| serves)?;
            Some(RedisOffer { port: port.into(), since_ms: u64::MAX })
        };
        let own = self.peer_health.own_redis_offer();
        let mut offers = Vec::from_iter(self.peer_health.redis_offers());
        offers.extend(own.map(|offer| (own_name.clone(), offer)));
        offers.sort_by(|one, other| (one.1.since_ms, &one.0).cmp(&(other.1.since_ms, &other.0)));
        let describe = |(name, offer): (String, RedisOffer)| {
            let (member, is_this_node) = (map.node_named(&name)?, name == *own_name);
            let address = Some(member.client_address.ip()).filter(|ip| !ip.is_unspecified());
            let host = hosts.get(&name).cloned().or(address.as_ref().map(IpAddr::to_string));
            let is_usable = is_this_node
                || host.is_some() && !self.primary_replica.host.has_failed(member.replica);
            let port = offer.port.try_into().ok().filter(|_| is_usable)?;
            Some(RedisNode { name, host, port, replica_id: member.replica.0, is_this_node })
        };
        let mut nodes = Vec::from_iter(offers.into_iter().filter_map(describe));
        if nodes.is_empty() {
            nodes.extend(late_offer().and_then(|offer| describe((own_name.clone(), offer))));
        }
        nodes
    }

    /// Returns whether the offer has changed, which the next report then tells at once.
    pub(super) fn update_redis_offer(&self) -> bool {
        let is_ready = self.peer_health.redis_port().is_some()
            && self.own_readiness().is_ok()
            && !self.primary_replica.host.has_failed(self.context.replica())
            && !self.context.timeouts().has_stalled_lately();
        let has_changed = self.peer_health.offer_redis_port(is_ready);
        if has_changed {
            self.settings_reports.report_soon();
        }
        has_changed
    }
}
