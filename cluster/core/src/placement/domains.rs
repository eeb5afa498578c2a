//! Failure domains: which nodes share a zone or a host, and which shards have several replicas in
//! one of them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::PlacementMap;
use crate::consensus::Configuration;

/// The kinds of failure domain, the most important first.
const KINDS: [&str; 2] = ["zone", "host"];

/// A node's position in `PlacementMap::nodes`.
pub(super) type Node = usize;

/// For each of `KINDS`, how many of some nodes share it with one other. Less is better.
pub(super) type Overlap = [usize; KINDS.len()];

/// A zone or a host that holds several replicas of some shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Colocation {
    /// `zone` or `host`.
    pub kind: &'static str,
    /// The name of the zone or the host.
    pub name: String,
    /// The number of such shards, in all keyspaces.
    pub shards: usize,
    /// For how many of them another member would be a better place for one of those replicas.
    pub separable: usize,
}

/// The failure domains of all members. A domain is identified by its first node.
pub(super) struct Domains {
    names: Vec<[Option<String>; KINDS.len()]>,
    ids: Vec<[Node; KINDS.len()]>,
    servers: Vec<Node>,
}

impl Domains {
    pub(super) fn of(map: &PlacementMap) -> Domains {
        let profiles = map.nodes().iter().map(|node| map.profile_of(node));
        let names = Vec::from_iter(profiles.map(|profile| [profile.zone, profile.host]));
        let id = |node: Node, kind: usize| {
            let name = &names[node][kind];
            names.iter().position(|other| name.is_some() && other[kind] == *name).unwrap_or(node)
        };
        let ids = (0..names.len()).map(|node| core::array::from_fn(|it| id(node, it))).collect();
        Domains { names, ids, servers: map.server_positions() }
    }

    /// Returns whether `node` may join a shard's replicas, in place of `leaving` if given. Unlike zones and hosts, a
    /// server never has two of them.
    pub(super) fn allows(&self, node: Node, replicas: &[Node], leaving: Option<Node>) -> bool {
        let mut staying = replicas.iter().filter(|other| Some(**other) != leaving);
        Some(node) != leaving && staying.all(|other| self.servers[*other] != self.servers[node])
    }

    /// Returns the overlap of `node` with a shard's replicas other than `except`.
    pub(super) fn overlap(&self, node: Node, replicas: &[Node], except: Option<Node>) -> Overlap {
        core::array::from_fn(|kind| {
            let others = replicas.iter().filter(|other| Some(**other) != except);
            others.filter(|other| self.ids[**other][kind] == self.ids[node][kind]).count()
        })
    }

    /// Iterates over the nodes that would overlap less with the other replicas than `node` does.
    pub(super) fn better_than(&self, node: Node, replicas: &[Node]) -> impl Iterator<Item = Node> {
        let current = self.overlap(node, replicas, Some(node));
        let count = if current == Overlap::default() { 0 } else { self.ids.len() };
        (0..count).filter(move |it| {
            self.allows(*it, replicas, Some(node))
                && self.overlap(*it, replicas, Some(node)) < current
        })
    }
}

/// Returns the zones, and then the hosts, that hold several replicas of a shard.
pub fn colocations(map: &PlacementMap) -> Vec<Colocation> {
    let domains = Domains::of(map);
    let mut counts: BTreeMap<(usize, &String), (usize, usize)> = BTreeMap::new();
    for replicas in map.replica_sets().map(|replicas| positions(map, replicas)) {
        let mut shared = BTreeSet::new();
        let mut separable = BTreeSet::new();
        for &node in &replicas {
            let overlap = |it: Node| domains.overlap(it, &replicas, Some(node));
            for kind in (0..KINDS.len()).filter(|kind| overlap(node)[*kind] != 0) {
                let domain = domains.names[node][kind].as_ref().map(|name| (kind, name));
                shared.extend(domain);
                if domains
                    .better_than(node, &replicas)
                    .any(|it| overlap(it)[kind] < overlap(node)[kind])
                {
                    separable.extend(domain);
                }
            }
        }
        shared.into_iter().for_each(|domain| counts.entry(domain).or_default().0 += 1);
        separable.into_iter().for_each(|domain| counts.entry(domain).or_default().1 += 1);
    }
    let describe = |((kind, name), (shards, separable)): ((usize, &String), (usize, usize))| {
        Colocation { kind: KINDS[kind], name: name.clone(), shards, separable }
    };
    counts.into_iter().map(describe).collect()
}

pub(super) fn positions(map: &PlacementMap, replicas: &Configuration) -> Vec<Node> {
    let position = |id| map.nodes().binary_search_by_key(id, |node| node.replica).ok();
    replicas.voters.iter().filter_map(position).collect()
}
