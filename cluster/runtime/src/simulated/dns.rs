//! Simulated DNS. A node's name resolves to its address unless a fault is active.
//!
//! **Invariant.** A name only ever resolves to an address that it has now or had earlier.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use super::NodeId;
use super::timers::sleep_true;
use super::world::{World, world};

/// The round-trip time to the name server.
const LOOKUP_LATENCY: Duration = Duration::from_micros(400);
/// The lookup timeout. glibc makes two attempts of five seconds each.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A name server fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The server returns the addresses from when the fault began, like a stale cache.
    Stale,
    /// The server knows no names, as when the machines are not registered yet.
    Unknown,
    /// The server does not respond.
    Silent,
}

/// A handle to an active fault. Pass it to `end` to stop the fault.
#[derive(Debug)]
#[must_use]
pub struct FaultHandle(u64);

/// The active faults by id. If several affect a node, the oldest applies.
#[derive(Default)]
pub(crate) struct Dns {
    active: BTreeMap<u64, ActiveFault>,
    last_id: u64,
}

struct ActiveFault {
    kind: Fault,
    only: Option<NodeId>,
    /// The addresses at the time when the fault began.
    addresses: BTreeMap<String, IpAddr>,
    /// The number of lookups whose result the fault changed.
    affected_lookups: u64,
}

/// Starts a fault on the name server of the node `only`, or on those of all nodes if it is `None`.
pub fn begin(kind: Fault, only: Option<NodeId>) -> FaultHandle {
    let world = world();
    let mut dns = world.dns.borrow_mut();
    dns.last_id += 1;
    let id = dns.last_id;
    dns.active
        .insert(id, ActiveFault { kind, only, addresses: addresses(world), affected_lookups: 0 });
    FaultHandle(id)
}

/// Stops a fault. Returns the number of lookups whose result it changed.
pub fn end(handle: FaultHandle) -> u64 {
    world().dns.borrow_mut().active.remove(&handle.0).map_or(0, |active| active.affected_lookups)
}

/// Resolves `host` through the current node's name server.
pub(crate) async fn look_up(host: &str) -> io::Result<IpAddr> {
    let client = world().this_node().id;
    let answer = answer(world(), client, host);
    let timed_out = answer == Err(io::ErrorKind::TimedOut);
    sleep_true(if timed_out { LOOKUP_TIMEOUT } else { LOOKUP_LATENCY }).await;
    world().record("name", client, &format_args!("{host} is {answer:?}"));
    Ok(answer?)
}

fn answer(world: &World, client: NodeId, host: &str) -> Result<IpAddr, io::ErrorKind> {
    let find_in = |all: &BTreeMap<_, IpAddr>| all.get(host).copied().ok_or(io::ErrorKind::NotFound);
    let actual = find_in(&addresses(world));
    let mut dns = world.dns.borrow_mut();
    let applies = |active: &&mut ActiveFault| active.only.is_none_or(|only| only == client);
    let Some(active) = dns.active.values_mut().find(applies) else { return actual };
    let answer = match active.kind {
        Fault::Stale => find_in(&active.addresses),
        Fault::Unknown => Err(io::ErrorKind::NotFound),
        Fault::Silent => Err(io::ErrorKind::TimedOut),
    };
    active.affected_lookups += u64::from(answer != actual);
    answer
}

fn addresses(world: &World) -> BTreeMap<String, IpAddr> {
    world.nodes.borrow().iter().map(|node| (node.name.clone(), node.address.get())).collect()
}
