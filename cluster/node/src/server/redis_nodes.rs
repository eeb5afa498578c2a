//! Which members are ready for clients on their `listen.redis`, for Sentinel's discovery commands.
//!
//! Each member reports since when it has been ready, so all agree on the order. A member that returns from a
//! failure comes last, and clients have no reason to move a second time.

use std::time::Duration;

use evenkeel_core::placement::catalog::Consistency;
use evenkeel_runtime as runtime;

use crate::api::Mode;
use crate::config::Endpoint;
use crate::health::{Failover, RedisOffer};
use crate::server::Node;

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A member that is ready on its Redis port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisNode {
    pub name: String,
    pub redis: AnnouncedAddress,
    pub sentinel: Option<AnnouncedAddress>,
    pub replica_id: u64,
    pub is_this_node: bool,
    since_ms: u64,
}

/// Where clients reach a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnouncedAddress {
    /// A host name or an IP address. Before it is announced, `None` stands for the host of the node's client address.
    /// Afterwards it means that this is the node's own and is unspecified.
    pub host: Option<String>,
    pub port: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverError {
    NoOtherNode,
    TimedOut,
}

impl From<&Endpoint> for AnnouncedAddress {
    fn from(endpoint: &Endpoint) -> AnnouncedAddress {
        let (host, port) = match endpoint {
            Endpoint::Address(address) => (address.ip().to_string(), address.port()),
            Endpoint::Name { host, port } => (host.clone(), *port),
        };
        AnnouncedAddress { host: Some(host), port }
    }
}

impl Node {
    /// Lets the other members name this port to clients while this node is ready.
    pub fn announce_redis_port(&self, address: AnnouncedAddress) {
        self.peer_health.own_offer().change_addresses(|offer| {
            offer.host = address.host;
            offer.port = address.port.into();
        });
    }

    /// Like `announce_redis_port`, which must come first, for `listen.sentinel`.
    pub fn announce_sentinel_port(&self, address: AnnouncedAddress) {
        let own_offer = self.peer_health.own_offer();
        assert!(own_offer.is_listening(), "a sentinel needs a Redis port");
        own_offer.change_addresses(|offer| {
            offer.sentinel_host = address.host;
            offer.sentinel_port = Some(address.port.into());
        });
    }

    /// Returns the members that are ready on their Redis ports, beginning with the one that has been so longest.
    /// A node without a quorum returns itself if it still serves `keyspace`.
    pub fn redis_nodes(&self, keyspace: Option<u8>) -> Vec<RedisNode> {
        let has_quorum = self.health.cluster().check_quorum().is_ok();
        let serves_alone = !has_quorum && keyspace.is_some_and(|it| self.needs_no_quorum(it));
        let nodes = if serves_alone { Vec::new() } else { self.ready_redis_nodes() };

        // After a start or a stall of all nodes, none has an offer yet.
        if nodes.is_empty() && (has_quorum || serves_alone) && !self.is_leaving.get() {
            let offer = self.peer_health.own_offer().with_time(u64::MAX);
            return self.describe_offers(offer.map(|offer| (self.own_name(), offer)));
        }
        nodes
    }

    /// Has the first of the ready members become the last, and waits until this node sees that.
    ///
    /// # Errors
    /// No other member is ready, or the first has not reacted.
    pub async fn fail_over_redis_port(&self) -> Result<(), FailoverError> {
        let of_master = |nodes: &[RedisNode]| {
            let master = nodes.first()?;
            Some(Failover { replica_id: master.replica_id, since_ms: master.since_ms })
        };
        let nodes = self.ready_redis_nodes();
        if nodes.len() < 2 {
            return Err(FailoverError::NoOtherNode);
        }

        let failover = of_master(&nodes);
        self.peer_health.own_offer().send_failover(failover);
        let _withdrawal = Withdrawal(self);
        self.settings_reports.report_soon();

        let switch = async {
            while of_master(&self.ready_redis_nodes()) == failover {
                runtime::sleep(FAILOVER_POLL_INTERVAL).await;
            }
        };
        runtime::timeout(FAILOVER_TIMEOUT, switch).await.map_err(|_| FailoverError::TimedOut)
    }

    /// Returns whether the offer has changed, which the next report then tells at once.
    pub(super) fn update_redis_offer(&self) -> bool {
        let own_offer = self.peer_health.own_offer();
        let is_ready = own_offer.is_listening()
            && self.own_readiness().is_ok()
            && !self.primary_replica.host.has_failed(self.context.replica())
            && !self.context.timeouts().has_stalled_lately();

        let latest_ms = || self.ready_redis_nodes().last().map_or(0, |node| node.since_ms);
        let has_changed = own_offer.update(self.context.replica().0, is_ready, latest_ms);
        if has_changed {
            self.settings_reports.report_soon();
        }
        has_changed
    }

    fn needs_no_quorum(&self, keyspace: u8) -> bool {
        let level = || self.keyspaces().iter().find(|it| it.number == keyspace)?.consistency;
        self.keyspace_mode(keyspace) == Some(Mode::MultiMaster)
            && level() == Some(Consistency::One)
            && self.storage.loading().count() == 0
    }

    fn ready_redis_nodes(&self) -> Vec<RedisNode> {
        self.describe_offers(self.peer_health.redis_offers(&self.context.config().name))
    }

    /// Leaves out the members that have failed, or that clients could not find.
    fn describe_offers(
        &self,
        offers: impl IntoIterator<Item = (String, RedisOffer)>,
    ) -> Vec<RedisNode> {
        let map = self.placement.map();
        let hosts = self.client_hosts();
        let describe = |(name, offer): (String, RedisOffer)| {
            let member = map.node_named(&name)?;
            let ip = Some(member.client_address.ip()).filter(|ip| !ip.is_unspecified());
            let client_host = hosts.get(&name).cloned().or(ip.map(|ip| ip.to_string()));
            let redis = AnnouncedAddress {
                host: offer.host.or(client_host),
                port: offer.port.try_into().ok()?,
            };
            let sentinel_port = offer.sentinel_port.and_then(|port| port.try_into().ok());
            let host = offer.sentinel_host.or_else(|| redis.host.clone());
            let sentinel = sentinel_port.map(|port| AnnouncedAddress { host, port });

            let is_this_node = map.is_part_of(&self.context.config().name, &name);
            let is_usable = is_this_node
                || redis.host.is_some() && !self.primary_replica.host.has_failed(member.replica);
            let replica_id = member.replica.0;
            let since_ms = offer.since_ms;
            is_usable.then_some(RedisNode {
                name,
                redis,
                sentinel,
                replica_id,
                is_this_node,
                since_ms,
            })
        };
        offers.into_iter().filter_map(describe).collect()
    }

    fn own_name(&self) -> String {
        self.context.config().name.clone()
    }
}

/// Removes a failover from the reports when its client has its answer, or has left.
struct Withdrawal<'a>(&'a Node);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        self.0.peer_health.own_offer().send_failover(None);
    }
}
