//! Network namespaces set up with iproute2, with links that can be blocked individually.
//!
//! A link is blocked with a permanent neighbour entry in the sender's namespace that maps the
//! receiver to a wrong MAC address. Packets are then dropped silently, in that direction only. This
//! needs no packet filter, which not every kernel has.

use std::net::Ipv4Addr;
use std::process::Command;

use crate::environment::fault::{NodeIndex, node_name};

/// A MAC address that no interface has.
const UNUSED_MAC: &str = "02:00:00:00:ff:ff";
/// The address of the clients.
const HUB: Ipv4Addr = Ipv4Addr::new(10, 97, 0, 254);

/// Returns a node's IP address.
pub(super) fn address(node: NodeIndex) -> Ipv4Addr {
    Ipv4Addr::new(10, 97, 0, node as u8 + 1)
}

fn mac(node: NodeIndex) -> String {
    format!("02:00:00:00:00:{:02x}", node + 1)
}

/// Creates the bridge and one namespace per node, with all links working.
///
/// # Errors
/// A command fails, for example for lack of permission.
pub(super) fn make(count: usize) -> Result<(), String> {
    // Namespace names are files under /run; a private tmpfs hides them from other processes.
    run("mount", "-t tmpfs none /run")?;
    ip("link set lo up")?;
    ip("link add hub type bridge")?;
    ip(&format!("addr add {HUB}/24 dev hub"))?;
    ip("link set hub up")?;
    for node in 0..count {
        let name = node_name(node);
        ip(&format!("netns add {name}"))?;
        let mac = mac(node);
        ip(&format!("link add to-{name} type veth peer name eth0 netns {name} address {mac}"))?;
        ip(&format!("link set to-{name} master hub up"))?;
        ip(&format!("-n {name} addr add {}/24 dev eth0", address(node)))?;
        ip(&format!("-n {name} link set eth0 up"))?;
        ip(&format!("-n {name} link set lo up"))?;
    }
    let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to).try_for_each(|(from, to)| unblock(from, to))
}

/// Unblocks the link from one node to another.
pub(super) fn unblock(from: NodeIndex, to: NodeIndex) -> Result<(), String> {
    set_neighbour(from, to, &mac(to))
}

/// Blocks the link from one node to another.
pub(super) fn block(from: NodeIndex, to: NodeIndex) -> Result<(), String> {
    set_neighbour(from, to, UNUSED_MAC)
}

fn set_neighbour(from: NodeIndex, to: NodeIndex, mac: &str) -> Result<(), String> {
    let from = node_name(from);
    let to = address(to);
    ip(&format!("-n {from} neigh replace {to} lladdr {mac} dev eth0 nud permanent"))
}

fn ip(arguments: &str) -> Result<(), String> {
    run("ip", arguments)
}

fn run(program: &str, arguments: &str) -> Result<(), String> {
    let what = || format!("`{program} {arguments}`");
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.map_err(|error| format!("{}: {error}", what()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{}: {}", what(), String::from_utf8_lossy(&output.stderr).trim()))
}
