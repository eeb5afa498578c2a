//! Joins a cluster of which only the addresses of some members are known.
//!
//! **Invariant.** Such a node always takes a random replica id. The answers of a few members cannot
//! show that its initial one is unused.

use std::net::{IpAddr, SocketAddr};

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpStream;

use super::{
    Bootstrap, OtherMember, OwnAddresses, REQUEST_TIMEOUT, RETRY_PAUSE, Recipient, WaitLog,
    check_name_is_unused, check_shard_count, join, join_request, not_a_member,
    resolve_own_addresses, send_join,
};
use crate::config::{Endpoint, NodeConfig};
use crate::diagnostics::conditions::{ConditionKind, Finding, quoted};
use crate::error::NodeError;
use crate::transport::Security;

pub(super) async fn join_at(
    config: &NodeConfig,
    endpoints: &[Endpoint],
    log: &mut WaitLog<'_>,
) -> Result<Bootstrap, NodeError> {
    let mut others = Vec::from_iter(endpoints.iter().map(|it| OtherMember::at(it, log.security)));
    let addresses = resolve_own_addresses(config).await;
    loop {
        let map = fetch_map(config, addresses, &mut others, log).await;
        check_shard_count(config, &map)?;
        check_is_reachable(addresses.peer, &map)?;
        match find_obstacle(config, log.security, addresses, &map).await? {
            Some(finding) => log.update([finding]),
            None => return join(config, addresses, &mut others, log).await,
        }
        runtime::sleep(RETRY_PAUSE).await;
    }
}

fn check_is_reachable(own: SocketAddr, map: &PlacementMap) -> Result<(), NodeError> {
    let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    if !own.ip().is_loopback() || map.nodes().iter().any(|it| is_local(it.peer_address.ip())) {
        return Ok(());
    }
    let problem = format!(
        "the members cannot reach this node at the loopback address {own}: set `listen.peer`, \
         `listen.resp` and `node.host`"
    );
    Err(NodeError::Config { problem })
}

/// Returns why this node must wait. Fails if it would replace a running member of the same name.
async fn find_obstacle(
    config: &NodeConfig,
    security: &Security,
    own: OwnAddresses,
    map: &PlacementMap,
) -> Result<Option<Finding>, NodeError> {
    let name = &config.name;
    let Some(address) = map.node_named(name).map(|node| node.peer_address) else {
        return Ok((!map.expects(name)).then(|| not_a_member(name)));
    };
    let recipient = Recipient { name: "", responder: "", address };
    if send_join(config, security, recipient, join_request(config, ReplicaId(0), own))
        .await
        .is_some()
    {
        check_name_is_unused(config, security, OwnAddresses { peer: address, ..own }).await?;
        return Ok(None);
    }
    // A node that is reading its log accepts connections, and answers nothing.
    let connected = runtime::timeout(REQUEST_TIMEOUT, TcpStream::connect(address)).await;
    let message = format!(
        "the member `{name}` may be starting at {address}: stop the process there, or give this node \
         a different `node.name`"
    );
    Ok(matches!(connected, Ok(Ok(_))).then(|| Finding::new(ConditionKind::JoinBlocked, message)))
}

/// Returns the map of the first running member that answers.
async fn fetch_map(
    config: &NodeConfig,
    addresses: OwnAddresses,
    others: &mut [OtherMember],
    log: &mut WaitLog<'_>,
) -> PlacementMap {
    loop {
        for other in &mut *others {
            let reply =
                other.send_join(config, join_request(config, ReplicaId(0), addresses)).await;
            // A node that is itself empty replies with epoch 0.
            if let Some(reply) = reply.filter(|reply| reply.epoch != 0)
                && let Ok(map) = PlacementMap::decode(&reply.placement)
            {
                return map;
            }
        }
        let message = format!(
            "no running member answers at {}: `cluster.join` needs the address of a member's \
             `listen.peer`, and `cluster.id` and `tls.peer` must match that member's",
            quoted(others.iter().map(OtherMember::label))
        );
        log.update([Finding::new(ConditionKind::WaitingForMember, message)]);
        runtime::sleep(RETRY_PAUSE).await;
    }
}
