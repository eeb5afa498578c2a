//! `evenkeel health`: asks the node on this machine for its readiness, without a credential. It is
//! for places that have no HTTP client, such as the health check of a container.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::BytesMut;
use clap::Args;
use evenkeel_node::config::Endpoint;
use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::tls::Connector;
use evenkeel_runtime::{block_on, timeout};

use crate::certs;
use crate::config::{Config, Sources};
use crate::failure::{Exit, Failure};
use crate::flag_values::path;
use crate::output::write_out;

const TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum size of a response that is read, in bytes.
const RESPONSE_SIZE_MAX: usize = 16 * 1024;

#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// The node's configuration file. The environment overrides it, as for `serve`.
    #[arg(long, value_name = "FILE", value_parser = path())]
    config: Option<PathBuf>,
    /// Check only that the node responds (/livez), not that it can serve requests (/readyz).
    #[arg(long)]
    live: bool,
    /// Pass even if some shards have no leader (/readyz?scope=node).
    #[arg(long, conflicts_with = "live")]
    node: bool,
}

pub(crate) fn run(arguments: &HealthArguments) -> Result<(), Failure> {
    let config = Sources { file: arguments.config.clone(), settings: Vec::new() }.load()?;
    let Some(mut address) = config.listen.http else {
        return Err(Failure::new(Exit::Usage, "the node has no HTTP listener")
            .hint("Set `listen.http`, or name the node's configuration file with --config."));
    };
    if address.ip().is_unspecified() {
        let loopback =
            if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        address.set_ip(loopback);
    }
    let tls = config.tls.covers("http").then(|| connector(&config)).transpose()?;
    let path = match (arguments.live, arguments.node) {
        (true, _) => "/livez",
        (_, true) => "/readyz?scope=node",
        _ => "/readyz",
    };
    let request =
        async { timeout(TIMEOUT, get(address, tls.as_ref(), &own_host(&config), path)).await };
    let response = block_on(request).unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let response = response.map_err(|error| {
        Failure::new(Exit::Unavailable, format!("the node at {address} does not respond"))
            .because(&error)
    })?;
    match response.split_once("\r\n\r\n") {
        Some((head, _)) if head.starts_with("HTTP/1.1 200 ") => write_out(b"ok\n"),
        Some((_, reason)) => {
            Err(Failure::new(Exit::Unavailable, reason.trim().escape_debug().to_string()))
        }
        None => Err(Failure::new(Exit::Unavailable, format!("{address} sent no HTTP response"))),
    }
}

/// Trusts the node's CA, and presents the node's own certificate in case the listener requires one.
fn connector(config: &Config) -> Result<Connector, Failure> {
    let read = |file: Option<&Path>| {
        let read = |file: &Path| {
            certs::read_pem(file).map_err(|error| {
                Failure::new(Exit::Usage, format!("cannot read `{}`", file.display()))
                    .because(&error)
            })
        };
        file.map(read).transpose()
    };
    let tls = &config.tls;
    let roots = read(tls.ca_file.as_deref())?;
    let chain = read(tls.cert_file.as_deref())?;
    let key = read(tls.key_file.as_deref().or(tls.cert_file.as_deref()))?;
    let identity =
        chain.as_ref().zip(key.as_ref()).map(|(chain, key)| (chain.as_bytes(), key.as_bytes()));
    Connector::from_pem(roots.as_ref().map(|roots| roots.as_bytes()), identity).map_err(|error| {
        Failure::new(Exit::Usage, "cannot use the node's certificates").because(&error)
    })
}

/// Returns the name that the node's certificate must have: the one that it advertises to clients.
fn own_host(config: &Config) -> String {
    let own = config.cluster.nodes.iter().find(|member| member.name == config.node.name);
    match own.map(|member| &member.client) {
        Some(Endpoint::Name { host, .. }) => host.clone(),
        Some(Endpoint::Address(address)) if !address.ip().is_unspecified() => {
            address.ip().to_string()
        }
        _ => "localhost".to_owned(),
    }
}

async fn get(
    address: SocketAddr,
    tls: Option<&Connector>,
    host: &str,
    path: &str,
) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    if let Some(tls) = tls {
        stream = tls.connect(host, stream).await?;
    }
    let (mut reader, mut writer) = stream.into_split();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    writer.write_all(request.as_bytes()).await?;
    let mut response = BytesMut::new();
    while response.len() < RESPONSE_SIZE_MAX && reader.read(&mut response).await? != 0 {}
    Ok(String::from_utf8_lossy(&response).into_owned())
}
