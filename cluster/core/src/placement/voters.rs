//! Chooses the members that vote on the placement map. The others follow its log as learners.
//!
//! **Invariant.** A plan replaces voters only with a better set, so a cluster at rest keeps them.

use alloc::vec::Vec;

use super::PlacementMap;
use super::catalog::{CatalogCommand, Change, VERSION_LEARNERS};
use super::domains::{Domains, Node, Overlap, positions};
use crate::consensus::{Configuration, ReplicaId};

/// Up to this many members are all in contact with each other.
const FULL_MESH_COUNT_MAX: usize = 7;

const COUNT: usize = 5;
/// The number of voters if only that many can survive the loss of any zone.
const SPREAD_COUNT: usize = 3;

/// What the leader of the placement group knows of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// It is connected and has the log.
    Ready,
    /// It has not been ready for a short time.
    Away,
    /// It has not been ready for a long time.
    Lost,
}

impl PlacementMap {
    /// Returns the members that should vote on the map.
    pub fn voters(&self) -> Configuration {
        Configuration {
            voters: match &self.catalog.voters[..] {
                [] => self.nodes().iter().map(|node| node.replica).collect(),
                chosen => chosen.to_vec(),
            },
        }
    }

    /// Returns whether the members are in constant contact only with the `grantors` and with the nodes
    /// that share a shard with them.
    pub fn is_sparse(&self) -> bool {
        FULL_MESH_COUNT_MAX < self.nodes().len() && !self.catalog.voters.is_empty()
    }

    /// Returns the voters, and during a change also the previous ones. A primary's lease needs a
    /// majority of each set.
    pub fn grantors(&self) -> Vec<Configuration> {
        let previous = Configuration { voters: self.catalog.previous_voters.clone() };
        [self.voters(), previous].into_iter().filter(|it| !it.voters.is_empty()).collect()
    }

    /// Returns whether a node is in constant contact with every member.
    pub fn contacts_all(&self, node: ReplicaId) -> bool {
        !self.is_sparse()
            || self.catalog.voters.contains(&node)
            || self.catalog.previous_voters.contains(&node)
    }

    pub(crate) fn is_changing_voters(&self) -> bool {
        !self.catalog.previous_voters.is_empty()
    }

    /// Keeps a large cluster from starting with all members as voters. Their zones are not known yet.
    pub(super) fn choose_first_voters(&mut self) {
        if VERSION_LEARNERS <= self.catalog.version() && FULL_MESH_COUNT_MAX < self.nodes().len() {
            let mut nodes = Vec::from_iter(self.nodes());
            nodes.sort_unstable_by_key(|node| (node.name.len(), &node.name));
            self.catalog.voters =
                Configuration::new(nodes[..COUNT].iter().map(|it| it.replica).collect()).voters;
        }
    }
}

/// Returns a change to better voters, if there are any. It waits while a voter is `Away`, and
/// until the last change has finished.
pub fn plan(map: &PlacementMap, health: impl Fn(ReplicaId) -> Health) -> Option<CatalogCommand> {
    let nodes = map.nodes();
    let current = positions(map, &map.voters());
    let health = Vec::from_iter(nodes.iter().map(|node| health(node.replica)));
    if map.catalog.version() < VERSION_LEARNERS
        || map.is_changing_voters()
        || current.iter().any(|it| health[*it] == Health::Away)
    {
        return None;
    }
    let domains = Domains::of(map);
    let excluded = &map.catalog.rebalancing().excluded;
    let flaws = |it: Node| [health[it] == Health::Lost, excluded.contains(&nodes[it].name)];
    let candidates = (0..nodes.len())
        .filter(|it| health[*it] == Health::Ready || current.contains(it))
        .filter(|it| !map.is_further_member(&nodes[*it].name));
    let mut best = Vec::new();
    for _ in 0..COUNT {
        let next = candidates.clone().filter(|it| !best.contains(it)).min_by_key(|&it| {
            (flaws(it), domains.overlap(it, &best, None), !current.contains(&it), &nodes[it].name)
        });
        best.extend(next);
    }
    let overlaps = |set: &[Node]| -> Vec<Overlap> {
        set.iter().map(|it| domains.overlap(*it, set, Some(*it))).collect()
    };
    let survives_a_zone =
        |set: &[Node]| overlaps(set).iter().all(|[zone, _]| 2 * (zone + 1) < set.len());
    if !survives_a_zone(&best) && best.get(..SPREAD_COUNT).is_some_and(survives_a_zone) {
        best.truncate(SPREAD_COUNT);
    }

    let cost = |set: &[Node]| {
        (
            set.len() != best.len(),
            [0, 1].map(|kind| set.iter().filter(|it| flaws(**it)[kind]).count()),
            [0, 1].map(|kind| overlaps(set).iter().map(|it| it[kind]).sum::<usize>()),
        )
    };
    let change =
        Change::SetVoters(Configuration::new(best.iter().map(|it| nodes[*it].replica).collect()));
    (cost(&best) < cost(&current)).then_some(CatalogCommand { at_epoch: map.epoch(), change })
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::placement::NodeInfo;
    use crate::placement::catalog::NodeProfile;

    /// Each letter is the zone of a node. The ids start at 1.
    fn map(zones: &str) -> PlacementMap {
        let address = |port: u16| ([10, 0, 0, 1], port).into();
        let nodes = (1..=zones.len() as u16).map(|it| NodeInfo {
            replica: ReplicaId(it.into()),
            name: format!("n{it}"),
            peer_address: address(it),
            client_address: address(100 + it),
        });
        let mut map = PlacementMap::initial(nodes.collect(), 1)
            .unwrap()
            .starting_at(VERSION_LEARNERS)
            .unwrap();
        for (id, zone) in (1..).zip(zones.chars()) {
            let profile = NodeProfile { zone: Some(zone.into()), ..NodeProfile::default() };
            let change = Change::SetProfile(format!("n{id}"), profile);
            map.apply_to_catalog(&CatalogCommand { at_epoch: map.epoch(), change }).unwrap();
        }
        map
    }

    fn settle(map: &mut PlacementMap, down: &[u64], state: Health) -> Vec<u64> {
        let health = |it: ReplicaId| if down.contains(&it.0) { state } else { Health::Ready };
        if let Some(command) = plan(map, health) {
            map.apply_to_catalog(&CatalogCommand::decode(&command.encode()).unwrap()).unwrap();
            assert_eq!(PlacementMap::decode(&map.encode()).unwrap().grantors().len(), 2);
            let again = CatalogCommand { at_epoch: map.epoch(), ..command };
            assert!(map.apply_to_catalog(&again).is_err());
            let finish = CatalogCommand { change: Change::FinishVoterChange, ..again };
            map.apply_to_catalog(&CatalogCommand::decode(&finish.encode()).unwrap()).unwrap();
        }
        assert_eq!(plan(map, health), None);
        PlacementMap::decode(&map.encode()).unwrap().voters().voters.iter().map(|it| it.0).collect()
    }

    #[test]
    fn no_zone_has_half_of_the_voters_if_there_are_three_zones() {
        for (zones, voters) in [
            ("ab", &[1, 2][..]),
            ("abcd", &[1, 2, 3, 4]),
            ("aabc", &[1, 3, 4]),
            ("aaaaabc", &[1, 6, 7]),
            ("aaabbbccc", &[1, 2, 4, 5, 7]),
            ("aaaaaaa", &[1, 2, 3, 4, 5]),
        ] {
            assert_eq!(settle(&mut map(zones), &[], Health::Lost), voters, "{zones}");
        }
    }

    #[test]
    fn a_lost_voter_is_replaced_and_returns_only_for_a_better_spread() {
        let map = &mut map("abcabcabc");
        assert_eq!(settle(map, &[], Health::Lost), [1, 2, 3, 4, 5]);
        assert_eq!(settle(map, &[3], Health::Away), [1, 2, 3, 4, 5]);
        assert_eq!(settle(map, &[3], Health::Lost), [1, 2, 4, 5, 6]);
        assert_eq!(settle(map, &[], Health::Lost), [1, 2, 4, 5, 6]);
        assert_eq!(settle(map, &[3, 6, 9], Health::Lost), [1, 2, 4, 5, 7]);
        assert_eq!(settle(map, &[], Health::Lost), [1, 2, 3, 4, 5]);
    }
}
