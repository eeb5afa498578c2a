//! Starts the listeners for clients.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use evenkeel_gateway::gateway::{Gateway, GatewayConfig};
use evenkeel_gateway::http::HttpOptions;
use evenkeel_gateway::security::{FirewallOptions, SecurityOptions};
use evenkeel_node::node::Node;
use evenkeel_runtime::io_threads::IoThreads;

use super::auth;
use super::members::Member;
use crate::config::Config;
use crate::failure::{Exit, Failure};

/// Reads the files that the security settings name.
pub(super) fn security_options(config: &Config) -> Result<SecurityOptions, Failure> {
    let mut options = SecurityOptions::default();
    options.auth = auth::options(config)?;
    options.is_protected = config.is_protected();
    options.firewall = firewall_options(config);
    Ok(options)
}

pub(super) fn firewall_options(config: &Config) -> FirewallOptions {
    config.firewall.options().expect("a loaded configuration is valid")
}

/// Returns the function that decides from which addresses other nodes may connect.
pub(super) fn peer_filter(config: &Config) -> impl Fn(IpAddr) -> bool + use<> {
    let filter = config.firewall.peer_filter().expect("a loaded configuration is valid");
    move |address| filter.allows(address)
}

pub(super) async fn start(
    config: &Config,
    member: &Member,
    node: &Rc<Node>,
    gateway_config: GatewayConfig,
    security: SecurityOptions,
) -> Result<Gateway, Failure> {
    let listen = &config.listen;
    let gateway = Gateway::start_with(Rc::clone(node), gateway_config, security).await;
    let gateway = gateway.map_err(|error| failure("clients", listen.resp, &error))?;
    member.attach(&gateway, node);
    gateway.use_io_threads(IoThreads::start(listen.io_threads).map_err(|error| {
        Failure::new(Exit::Internal, "cannot start the threads of `listen.io_threads`")
            .because(&error)
    })?);
    gateway.set_initial_keyspace(&listen.resp_keyspace);
    gateway.set_notifications(listen.notifications().expect("a loaded configuration is valid"));
    if let Some(address) = listen.redis {
        gateway.set_sentinel_names(listen.sentinel_names.clone());
        let bound = match member.has_siblings() {
            true => member.listen_redis(address).and_then(|listener| gateway.serve_redis(listener)),
            false => gateway.listen_redis(address).await,
        };
        let may_skip = listen.skip_busy || listen.is_redis_automatic;
        check_bound("Redis applications (`listen.redis`)", address, bound, may_skip)?;
    }
    if let Some(address) = listen.sentinel.filter(|_| gateway.has_redis_port()) {
        let bound = gateway.listen_sentinel(address).await;
        check_bound("Sentinel clients (`listen.sentinel`)", address, bound, listen.skip_busy)?;
    }
    gateway.announce_addresses(listen.announce_redis.as_ref(), listen.announce_sentinel.as_ref());
    if let Some(address) = listen.http {
        let options = HttpOptions { hosts: listen.http_hosts.clone() };
        let bound = gateway.listen_http(address, options).await;
        check_bound("HTTP clients (`listen.http`)", address, bound, listen.skip_busy)?;
    }
    if let Some(address) = listen.thrift {
        let bound = gateway.listen_thrift(address).await;
        check_bound("Thrift clients (`listen.thrift`)", address, bound, listen.skip_busy)?;
    }
    Ok(gateway)
}

/// With `may_skip`, an address that is in use is no error.
fn check_bound(
    clients: &str,
    address: SocketAddr,
    bound: io::Result<SocketAddr>,
    may_skip: bool,
) -> Result<(), Failure> {
    match bound {
        Err(error) if may_skip && error.kind() == io::ErrorKind::AddrInUse => {
            tracing::warn!("not listening for {clients}, because {address} is in use");
            Ok(())
        }
        bound => bound.map(drop).map_err(|error| failure(clients, address, &error)),
    }
}

fn failure(clients: &str, address: SocketAddr, error: &io::Error) -> Failure {
    Failure::new(Exit::Unavailable, format!("cannot listen for {clients} on {address}"))
        .because(error)
}
