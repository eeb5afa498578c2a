use alloc::collections::BTreeSet;
use alloc::format;

use super::*;
use crate::placement::catalog::{
    self, CatalogCommand, Change, KeyspaceOptions, Mode, NodeProfile, VERSION_PROFILES,
};
use crate::placement::domains::colocations;
use crate::placement::tests::nodes;
use crate::placement::{MapCommand, MapError, plan};
use crate::scramble::scramble;

pub(crate) fn apply(map: &mut PlacementMap, change: Change) -> Result<(), MapError> {
    let command = CatalogCommand { at_epoch: map.epoch(), change };
    map.apply_to_catalog(&CatalogCommand::decode(&command.encode())?)
}

/// `profile` returns the zone, the host and the weight of the node at a position.
pub(crate) fn cluster(count: u64, profile: impl Fn(u64) -> (u64, u64, u32)) -> PlacementMap {
    let map = PlacementMap::initial(nodes(count), 64).unwrap();
    let mut map = map.starting_at(VERSION_PROFILES).unwrap();
    for (position, node) in (0..).zip(nodes(count)) {
        let (zone, host, weight) = profile(position);
        let host = Some(format!("z{zone}-{host}"));
        let zone = Some(format!("z{zone}"));
        apply(&mut map, Change::SetProfile(node.name, NodeProfile { zone, host, weight })).unwrap();
    }
    PlacementMap::decode(&map.encode()).unwrap()
}

pub(crate) fn create(map: &mut PlacementMap, name: &str, mode: Mode) {
    let entry = catalog::plan::create(map, name, mode, &KeyspaceOptions::default()).unwrap();
    apply(map, Change::Create(entry)).unwrap();
}

/// Returns the number of copies made.
fn balance(map: &mut PlacementMap, without: &[ReplicaId]) -> usize {
    let before = map.clone();
    plan::balance(map, without).command(map).inspect(|it| map.apply(it).unwrap());
    let moves = catalog::plan::balance(map, without);
    apply(map, Change::SetReplicas(moves.shards)).unwrap();
    let pairs = before.replica_sets().zip(map.replica_sets());
    pairs.map(|(old, new)| new.voters.iter().filter(|it| !old.contains(**it)).count()).sum()
}

pub(crate) fn drain(map: &mut PlacementMap, node: ReplicaId) {
    plan::drain(map, node, |_| true).unwrap().command(map).inspect(|it| map.apply(it).unwrap());
    let moves = catalog::plan::drain(map, node, |_| true);
    apply(map, Change::SetReplicas(moves.shards)).unwrap();
    let moving = map.catalog().shards().filter(|it| it.2.is_moving()).map(|it| it.0).collect();
    apply(map, Change::FinishMoves(moving)).unwrap();
}

pub(crate) fn totals(map: &PlacementMap) -> Vec<u64> {
    Layout::of(map, map.replica_sets()).counts
}

pub(crate) fn assert_is_separated(map: &PlacementMap, seed: u64) {
    let distinct = |ids: &[ReplicaId]| {
        let profiles = ids.iter().map(|id| map.profile_of(map.node(*id).unwrap()));
        let (zones, hosts): (BTreeSet<_>, BTreeSet<_>) =
            profiles.map(|it| (it.zone, it.host)).unzip();
        [zones.len(), hosts.len()]
    };
    let all = distinct(&Vec::from_iter(map.nodes().iter().map(|node| node.replica)));
    for Configuration { voters } in map.replica_sets() {
        assert_eq!(distinct(voters), all.map(|count| count.min(voters.len())), "seed {seed}");
    }
    assert!(colocations(map).iter().all(|it| it.separable == 0), "seed {seed}");
}

#[test]
fn every_plan_uses_as_many_zones_and_hosts_as_it_can() {
    for seed in 0..200 {
        let below = |stream: u64, bound: u64| scramble(seed << 16 | stream) % bound;
        let count = 4 + below(1, 29);
        let zones = 1 + below(2, 4);
        let hosts = 1 + below(3, 4);
        let mut map = cluster(count, |it| {
            (below(100 + it, zones), below(200 + it, hosts), 1 + below(300 + it, 3) as u32)
        });
        balance(&mut map, &[]);
        assert_eq!(balance(&mut map, &[]), 0, "seed {seed}");
        for mode in [Mode::Paxos, Mode::MultiMaster, Mode::PrimaryReplica] {
            create(&mut map, mode.name(), mode);
        }
        create_ring(&mut map, Mode::MultiMaster, Some(16));
        assert_is_separated(&map, seed);
        drain(&mut map, ReplicaId(1));
        map.apply(&MapCommand::Remove { at_epoch: map.epoch(), name: "node-1".into() }).unwrap();
        assert_is_separated(&map, seed);
    }
}

#[test]
fn shares_follow_the_weights() {
    let mut map = cluster(12, |it| (it, 0, if it < 4 { 2 } else { 1 }));
    balance(&mut map, &[]);
    assert_eq!(totals(&map), [[32; 4], [16; 4], [16; 4]].concat());
}

#[test]
fn light_nodes_get_their_share_of_keyspaces_with_few_shards() {
    let mut map = cluster(32, |it| (it, 0, if it < 24 { 2 } else { 1 }));
    (0..22).for_each(|number| create(&mut map, &format!("k{number}"), Mode::Paxos));
    balance(&mut map, &[]);
    assert_eq!(totals(&map), [&[28; 24][..], &[14; 8]].concat());
}

#[test]
fn a_new_keyspace_does_not_prefer_an_empty_node_that_is_down() {
    let mut map = cluster(9, |it| (it, 0, 1));
    let down = ReplicaId(9);
    drain(&mut map, down);
    let uses = |is_up: bool| {
        let entry = catalog::plan::create_system_among(&map, |node| is_up || node != down);
        entry.unwrap().shards[0].replicas.contains(down)
    };
    assert_eq!([uses(true), uses(false)], [true, false]);
}

#[test]
fn a_new_node_gets_its_share_of_keyspaces_with_few_shards() {
    let mut map = cluster(32, |it| (it, 0, 1));
    let new = ReplicaId(32);
    (0..16).for_each(|number| create(&mut map, &format!("k{number}"), Mode::Paxos));
    drain(&mut map, new);
    balance(&mut map, &[new]);
    let copy_count = balance(&mut map, &[]);
    assert_eq!(totals(&map), [20; 32]);
    assert!(copy_count <= 20 * 3 / 2, "{copy_count}");
}

#[test]
fn the_report_tells_avoidable_from_unavoidable_colocation() {
    let report = |map: &PlacementMap| {
        Vec::from_iter(
            colocations(map).into_iter().map(|it| (it.kind, it.name, it.shards, it.separable)),
        )
    };
    let mut map = cluster(3, |it| (it / 2, it, 1));
    let [("zone", _, shards, separable @ 1..)] = report(&map)[..] else { panic!() };
    assert_eq!(shards, 64 + separable);
    balance(&mut map, &[]);
    assert_eq!(report(&map), [("zone", "z0".into(), 64, 0)]);
}

#[test]
fn a_profile_needs_a_member_valid_values_and_the_cluster_version() {
    let mut map = PlacementMap::initial(nodes(3), 1).unwrap().with_shared_keyspace().unwrap();
    let set = |name: &str, zone: &str, weight| {
        Change::SetProfile(name.into(), NodeProfile { zone: Some(zone.into()), host: None, weight })
    };
    assert!(apply(&mut map, set("node-1", "a", 1)).is_err());
    apply(&mut map, Change::RaiseVersion(VERSION_PROFILES)).unwrap();
    for change in [set("other", "a", 1), set("node-1", "a,b", 1), set("node-1", "a", 0)] {
        assert!(apply(&mut map, change).is_err());
    }
    assert_eq!(apply(&mut map, set("node-1", "a", 1)), Ok(()));
}

fn create_ring(map: &mut PlacementMap, mode: Mode, shards: Option<u16>) -> Layout {
    let options = KeyspaceOptions {
        partitioner: Some(Partitioner::Ring),
        shards,
        ..KeyspaceOptions::default()
    };
    let entry = catalog::plan::create(map, "ring", mode, &options).unwrap();
    apply(map, Change::Create(entry)).unwrap();
    ring_layout(map)
}

fn ring_layout(map: &PlacementMap) -> Layout {
    Layout::of_keyspace(map, map.catalog().named("ring").unwrap())
}

#[test]
fn a_ring_is_even_and_moves_only_one_share_to_a_new_node() {
    for (count, mode) in (3..32).flat_map(|it| [(it, Mode::Paxos), (it, Mode::PrimaryReplica)]) {
        let mut map = cluster(count + 1, |it| (it, 0, 1));
        let mut settings = map.catalog().rebalancing().clone();
        settings.excluded.insert("node-1".into());
        apply(&mut map, Change::SetRebalancing(settings.clone())).unwrap();
        let before = create_ring(&mut map, mode, None);
        balance(&mut map, &[]);
        assert_eq!(ring_layout(&map).shards, before.shards);
        settings.excluded.clear();
        apply(&mut map, Change::SetRebalancing(settings)).unwrap();
        balance(&mut map, &[]);
        let after = ring_layout(&map);
        for (old, new) in before.shards.iter().zip(&after.shards) {
            assert!(new.iter().all(|node| *node == 0 || old.contains(node)), "{count}");
        }
        let total: u64 = after.counts.iter().sum();
        assert_eq!((before.counts[0], after.counts[0]), (0, total / (count + 1)));
        assert_eq!(after.counts.iter().max(), Some(&total.div_ceil(count + 1)));
    }
}

#[test]
fn a_ring_follows_the_points_and_the_weights_but_no_other_keyspace() {
    let mut map = cluster(12, |it| (it, 0, if it < 4 { 2 } else { 1 }));
    let Layout { shards, counts, ring, .. } = create_ring(&mut map.clone(), Mode::Paxos, None);
    assert_eq!(counts, [[48; 4], [24; 4], [24; 4]].concat());
    let next =
        |shard| (0..12).min_by_key(|it| ring.as_ref().unwrap().distance(*it, shard)).unwrap();
    let on_next_node = (0..128).filter(|shard| shards[*shard].contains(&next(*shard))).count();
    assert!(128 * 3 / 4 < on_next_node, "{on_next_node}");
    create(&mut map, "other", Mode::Paxos);
    assert_eq!(create_ring(&mut map, Mode::MultiMaster, None).shards, shards);
}

#[test]
fn a_ring_needs_shards_and_the_cluster_version_and_is_chosen_at_creation() {
    let mut map = PlacementMap::initial(nodes(3), 1).unwrap().with_shared_keyspace().unwrap();
    let options =
        KeyspaceOptions { partitioner: Some(Partitioner::Ring), ..KeyspaceOptions::default() };
    assert!(catalog::plan::create(&map, "ring", Mode::Paxos, &options).is_err());
    apply(&mut map, Change::RaiseVersion(catalog::VERSION_RING)).unwrap();
    assert!(catalog::plan::create(&map, "ring", Mode::Paxos, &options).is_ok());
    assert!(catalog::plan::create(&map, "ring", Mode::Local, &options).is_err());
    assert!(catalog::plan::alter(&map, &map.catalog().keyspaces()[0], &options).is_err());
}
