//! The `CLUSTER` subcommands, which report the topology in the formats that Redis Cluster clients
//! parse.
//!
//! Every member leads some shards and follows in others, so every member is reported as a primary.
//! The replicas of a slot range are the other voters of its shard; `CLUSTER SLOTS` omits them. For
//! a shard without a leader, one of its voters is reported as the primary. That node serves or
//! redirects the requests.

use std::fmt::Write;
use std::net::IpAddr;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use evenkeel_node::api::slots::SLOT_COUNT;
use evenkeel_node::api::{Topology, TopologyMember, TopologyShard};
use evenkeel_wire::reply::{Protocol, Reply};

/// The host names that are announced instead of IP addresses, by member name.
type Hosts = std::collections::BTreeMap<String, String>;

/// A range of hash slots as clients see it. Adjacent shards with the same members form one range.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SlotRange {
    slots: Range<u16>,
    primary: usize,
    replicas: Vec<usize>,
}

/// Builds the reply to `CLUSTER SLOTS`. It omits replicas because clients assume one role per node.
/// If a node is listed as a replica of one range, redis-py does not treat it as the primary of
/// another and skips it in commands for all primaries, such as `SCAN`. ioredis treats it as a
/// primary everywhere and reads from it without `READONLY`.
pub(crate) fn slots(topology: &Topology, hosts: &Hosts) -> Reply {
    let address = |index: usize| {
        let member = &topology.members[index];
        Reply::Array(vec![
            Reply::bulk(endpoint(member, hosts)),
            Reply::Integer(i64::from(member.client_address.port())),
            Reply::bulk(&member.id),
            Reply::Array(Vec::new()),
        ])
    };
    let row = |range: SlotRange| {
        Reply::Array(vec![
            Reply::Integer(i64::from(range.slots.start)),
            Reply::Integer(i64::from(range.slots.end) - 1),
            address(range.primary),
        ])
    };
    Reply::Array(slot_ranges(topology).into_iter().map(row).collect())
}

/// Builds the reply to `CLUSTER SHARDS`. Ranges with the same primary and replicas form one entry.
pub(crate) fn shards(topology: &Topology, hosts: &Hosts) -> Reply {
    let mut groups: Vec<(usize, Vec<usize>, Vec<Reply>)> = Vec::new();
    for SlotRange { slots, primary, replicas } in slot_ranges(topology) {
        let bounds =
            [i64::from(slots.start), i64::from(slots.end) - 1].map(Reply::Integer).into_iter();
        match groups.iter_mut().find(|group| group.0 == primary && group.1 == replicas) {
            Some(group) => group.2.extend(bounds),
            None => groups.push((primary, replicas, bounds.collect())),
        }
    }
    let shard = |(primary, replicas, slots): (usize, Vec<usize>, Vec<Reply>)| {
        let mut nodes = vec![shard_node(&topology.members[primary], "master", hosts)];
        nodes.extend(
            replicas
                .into_iter()
                .map(|index| shard_node(&topology.members[index], "replica", hosts)),
        );
        Reply::Map(vec![
            (Reply::text("slots"), Reply::Array(slots)),
            (Reply::text("nodes"), Reply::Array(nodes)),
        ])
    };
    Reply::Array(groups.into_iter().map(shard).collect())
}

fn endpoint(member: &TopologyMember, hosts: &Hosts) -> String {
    hosts.get(&member.name).cloned().unwrap_or_else(|| member.client_address.ip().to_string())
}

fn shard_node(member: &TopologyMember, role: &'static str, hosts: &Hosts) -> Reply {
    let host = member.client_address.ip().to_string();
    let health = if member.connected { "online" } else { "fail" };
    Reply::Map(vec![
        (Reply::text("id"), Reply::bulk(&member.id)),
        (Reply::text("port"), Reply::Integer(i64::from(member.client_address.port()))),
        (Reply::text("ip"), Reply::bulk(&host)),
        (Reply::text("endpoint"), Reply::bulk(endpoint(member, hosts))),
        (Reply::text("hostname"), Reply::bulk(hosts.get(&member.name).map_or("", String::as_str))),
        (Reply::text("role"), Reply::text(role)),
        (Reply::text("replication-offset"), Reply::Integer(0)),
        (Reply::text("health"), Reply::text(health)),
    ])
}

/// Builds the text of `CLUSTER NODES`, with one line per member.
pub(crate) fn nodes(topology: &Topology, hosts: &Hosts) -> String {
    let ranges = slot_ranges(topology);
    let mut text = String::new();
    for index in 0..topology.members.len() {
        text.push_str(&node_line(topology, &ranges, index, hosts));
        text.push('\n');
    }
    text
}

fn node_line(topology: &Topology, ranges: &[SlotRange], index: usize, hosts: &Hosts) -> String {
    let member = &topology.members[index];
    let mut line = format!(
        "{} {}:{}@{}{} {}{} - 0 0 {} {}",
        member.id,
        member.client_address.ip(), // IPv6 addresses have no brackets, as in Redis.
        member.client_address.port(),
        member.peer_address.port(),
        hosts.get(&member.name).map_or_else(String::new, |host| format!(",{host}")),
        if index == topology.me { "myself," } else { "" },
        if member.connected { "master" } else { "master,fail?" },
        topology.epoch,
        if member.connected { "connected" } else { "disconnected" },
    );
    for range in ranges.iter().filter(|range| range.primary == index) {
        let first = range.slots.start;
        let last = range.slots.end - 1;
        let _infallible =
            if first == last { write!(line, " {first}") } else { write!(line, " {first}-{last}") };
    }
    line
}

/// Builds the reply to `CLUSTER REPLICAS`: the `CLUSTER NODES` lines of the members that replicate
/// a shard led by node `id`. Returns `None` if the id is unknown.
pub(crate) fn replicas(topology: &Topology, id: &[u8]) -> Option<Reply> {
    let index = topology.members.iter().position(|member| member.id.as_bytes() == id)?;
    let ranges = slot_ranges(topology);
    let follows = |other: &usize| {
        ranges.iter().any(|range| range.primary == index && range.replicas.contains(other))
    };
    let lines = (0..topology.members.len())
        .filter(follows)
        .map(|other| Reply::bulk(node_line(topology, &ranges, other, &Hosts::new())))
        .collect();
    Some(Reply::Array(lines))
}

/// Builds the text of `CLUSTER INFO`.
pub(crate) fn info(topology: &Topology) -> String {
    let covered = |shard: &&TopologyShard| shard.leader.is_some();
    let slot_count = |shards: &mut dyn Iterator<Item = &TopologyShard>| -> u32 {
        shards.map(|shard| u32::from(shard.slots.end - shard.slots.start)).sum()
    };
    let assigned = slot_count(&mut topology.shards.iter());
    let served = slot_count(&mut topology.shards.iter().filter(covered));
    let state = if served == u32::from(SLOT_COUNT) { "ok" } else { "fail" };
    let mut leaders: Vec<usize> = topology.shards.iter().filter_map(|shard| shard.leader).collect();
    leaders.sort_unstable();
    leaders.dedup();
    let fields = [
        ("cluster_enabled", "1".to_owned()),
        ("cluster_state", state.to_owned()),
        ("cluster_slots_assigned", assigned.to_string()),
        ("cluster_slots_ok", served.to_string()),
        ("cluster_slots_pfail", "0".to_owned()),
        ("cluster_slots_fail", (assigned - served).to_string()),
        ("cluster_known_nodes", topology.members.len().to_string()),
        ("cluster_size", leaders.len().to_string()),
        ("cluster_current_epoch", topology.epoch.to_string()),
        ("cluster_my_epoch", topology.epoch.to_string()),
        ("cluster_stats_messages_sent", "0".to_owned()),
        ("cluster_stats_messages_received", "0".to_owned()),
        ("total_cluster_links_buffer_limit_exceeded", "0".to_owned()),
    ];
    fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
}

/// Builds the reply to `CLUSTER LINKS`, with one link in each direction per connected member.
pub(crate) fn links(topology: &Topology) -> Reply {
    let link = |direction: &'static str, member: &TopologyMember| {
        Reply::Map(vec![
            (Reply::text("direction"), Reply::text(direction)),
            (Reply::text("node"), Reply::bulk(&member.id)),
            (Reply::text("create-time"), Reply::Integer(0)),
            (Reply::text("events"), Reply::text("rw")),
            (Reply::text("send-buffer-allocated"), Reply::Integer(0)),
            (Reply::text("send-buffer-used"), Reply::Integer(0)),
        ])
    };
    let others = topology
        .members
        .iter()
        .enumerate()
        .filter(|(index, member)| *index != topology.me && member.connected);
    Reply::Array(
        others.flat_map(|(_, member)| [link("to", member), link("from", member)]).collect(),
    )
}

/// Returns the slot ranges reported to clients, merging adjacent shards with the same members.
fn slot_ranges(topology: &Topology) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for shard in topology.shards.iter().filter(|shard| !shard.slots.is_empty()) {
        let Some(primary) = shard.leader.or_else(|| fallback_primary(topology, shard)) else {
            continue;
        };
        let replicas: Vec<usize> =
            shard.voters.iter().copied().filter(|&voter| voter != primary).collect();
        match ranges.last_mut() {
            Some(last)
                if last.slots.end == shard.slots.start
                    && last.primary == primary
                    && last.replicas == replicas =>
            {
                last.slots.end = shard.slots.end;
            }
            _ => ranges.push(SlotRange { slots: shard.slots.clone(), primary, replicas }),
        }
    }
    ranges
}

/// Selects the primary to report for a shard without a leader: this node if it is a voter,
/// otherwise a connected voter, otherwise the first voter.
fn fallback_primary(topology: &Topology, shard: &TopologyShard) -> Option<usize> {
    let voters = &shard.voters;
    voters
        .iter()
        .find(|&&voter| voter == topology.me)
        .or_else(|| voters.iter().find(|&&voter| topology.members[voter].connected))
        .or_else(|| voters.first())
        .copied()
}

/// Maximum number of cached replies. The key includes the local address, and a machine can have any
/// number of those.
const CACHE_COUNT_MAX: usize = 64;

/// Encoded topology replies for the current generation. Clients request them in bursts after a
/// failover.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    generation: u64,
    hosts: Hosts,
    entries: Vec<(CacheKey, Bytes)>,
}

/// The subcommand, the keyspace, the protocol, and the local address to which the client connected.
type CacheKey = (View, u8, Protocol, IpAddr);

/// The subcommands whose replies are cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    Slots,
    Shards,
    Nodes,
    Info,
}

impl Cache {
    pub(crate) fn set_hosts(&mut self, hosts: Hosts) {
        if self.hosts != hosts {
            self.entries.clear();
            self.hosts = hosts;
        }
    }

    /// Returns the encoded reply. Builds it if it is not cached for this generation.
    pub(crate) fn encoded(
        &mut self,
        key: CacheKey,
        generation: u64,
        topology: impl FnOnce() -> Topology,
    ) -> Bytes {
        if self.generation != generation || self.entries.len() == CACHE_COUNT_MAX {
            self.entries.clear();
            self.generation = generation;
        }
        if let Some((_, encoded)) = self.entries.iter().find(|(cached, _)| *cached == key) {
            return encoded.clone();
        }
        let (view, _, protocol, local_ip) = key;
        let mut topology = topology();
        make_dialable(&mut topology, local_ip);
        let reply = match view {
            View::Slots => slots(&topology, &self.hosts),
            View::Shards => shards(&topology, &self.hosts),
            View::Nodes => text(nodes(&topology, &self.hosts)),
            View::Info => text(info(&topology)),
        };
        let mut encoded = BytesMut::new();
        reply.encode(protocol, &mut encoded);
        let encoded = encoded.freeze();
        self.entries.push((key, encoded.clone()));
        encoded
    }
}

/// Ensures that clients are not sent to an unspecified address. A single node may listen on all
/// interfaces, and a member configured by host name may not have advertised its address yet. For
/// this node, `local_ip` is substituted. Shards of other such members are attributed to this node,
/// which forwards the requests.
fn make_dialable(topology: &mut Topology, local_ip: IpAddr) {
    let Topology { members, shards, me, .. } = topology;
    if let Some(own) = members.get_mut(*me).filter(|own| own.client_address.ip().is_unspecified()) {
        own.client_address.set_ip(local_ip);
    }
    let is_unspecified = |index: &usize| members[*index].client_address.ip().is_unspecified();
    for shard in shards {
        shard.voters.retain(|index| !is_unspecified(index));
        if shard.leader.map_or(shard.voters.is_empty(), |index| is_unspecified(&index)) {
            shard.leader = Some(*me);
        }
    }
}

/// Builds a text reply: a verbatim string in RESP3 and a bulk string in RESP2.
pub(crate) fn text(text: String) -> Reply {
    Reply::Verbatim { format: *b"txt", text: Bytes::from(text) }
}

#[cfg(test)]
mod tests;
