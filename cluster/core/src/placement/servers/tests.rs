use alloc::collections::BTreeMap;

use super::*;
use crate::placement::catalog::{self, CatalogCommand, Change, KeyspaceOptions, Mode};
use crate::placement::voters::{self, Health};
use crate::placement::{MapCommand, plan};

fn node(name: String, id: u16) -> NodeInfo {
    let address = |port: u16| ([10, 0, 0, 1], port).into();
    let replica = ReplicaId(id.into());
    NodeInfo { replica, name, peer_address: address(id), client_address: address(1_000 + id) }
}

/// The servers `a`, `b` and so on have these numbers of members.
fn cluster(member_counts: &[u8]) -> PlacementMap {
    let servers = ('a'..).map(String::from).zip(member_counts);
    let first = servers.clone().zip(1..).map(|((name, _), id)| node(name, id));
    let initial = PlacementMap::initial(first.collect(), 64).unwrap();
    let mut map = initial.starting_at(VERSION_SERVERS).unwrap();

    let further = servers.flat_map(|(name, count)| (1..*count).map(move |n| member_name(&name, n)));
    for (name, id) in further.zip(100..) {
        let NodeInfo { replica, name, peer_address, client_address } = node(name, id);
        map.apply(&MapCommand::Expect { at_epoch: map.epoch(), name: name.clone() }).unwrap();
        let at_epoch = map.epoch();
        map.apply(&MapCommand::Admit { at_epoch, name, replica, peer_address, client_address })
            .unwrap();
    }
    map
}

fn change(map: &mut PlacementMap, change: Change) {
    map.apply_to_catalog(&CatalogCommand { at_epoch: map.epoch(), change }).unwrap();
}

fn balance(map: &mut PlacementMap) {
    if let Some(command) = plan::balance(map, &[]).command(map) {
        map.apply(&command).unwrap();
    }
    change(map, Change::SetReplicas(catalog::plan::balance(map, &[]).shards));
}

fn id(map: &PlacementMap, name: &str) -> ReplicaId {
    map.node_named(name).unwrap().replica
}

#[test]
fn each_member_has_exactly_one_name() {
    for number in 0..MEMBER_COUNT_MAX {
        assert_eq!(split_name(&member_name("db-1", number)), ("db-1", number));
    }
    for name in ["a~0", "a~01", "a~+1", "a~16", "a~", "~1", "a~1x"] {
        assert_eq!(split_name(name), (name, 0));
    }
}

#[test]
fn a_balance_fills_the_members_evenly_and_keeps_one_replica_on_each_server() {
    for member_counts in [&[8][..], &[4, 4], &[4, 4, 4], &[16, 1, 1], &[2, 2, 2, 2, 2]] {
        let map = &mut cluster(member_counts);
        for mode in [Mode::Raft, Mode::PrimaryReplica, Mode::MultiMaster] {
            let entry = catalog::plan::create(map, mode.name(), mode, &KeyspaceOptions::default());
            change(map, Change::Create(entry.unwrap()));
        }
        balance(map);

        let mut counts = BTreeMap::<ReplicaId, usize>::new();
        for shard in map.shards() {
            assert_eq!(shard.voters.voters.len(), member_counts.len().min(3));
            shard.voters.voters.iter().for_each(|voter| *counts.entry(*voter).or_default() += 1);
        }
        for server in map.servers() {
            let shares = Vec::from_iter(map.members_of(&server.name).map(|it| counts[&it.replica]));
            let spread = shares.iter().max().unwrap() - shares.iter().min().unwrap();
            assert!(spread <= 1, "{member_counts:?}: {shares:?}");
        }
    }
}

#[test]
fn two_replicas_on_one_server_are_refused() {
    let map = &mut cluster(&[2, 2, 2]);
    let voters = ["a", "a~1", "b"].map(|name| id(map, name));
    let refusal = Err(MapError::SameServer("a".into()));
    assert_eq!(plan::move_shard(map, 0, &voters).map(drop), refusal);

    let shards = [(0, Configuration::new(voters.into()))].into();
    assert_eq!(map.apply(&MapCommand::SetVoters { at_epoch: map.epoch(), shards }), refusal);
}

#[test]
fn only_first_members_vote_on_the_map() {
    let map = &cluster(&[4, 4, 4]);
    assert_eq!(map.voters().voters, ["a", "b", "c"].map(|name| id(map, name)));
    assert_eq!(voters::plan(map, |_| Health::Ready), None);

    let health = |node| if node == id(map, "a") { Health::Lost } else { Health::Ready };
    assert_eq!(voters::plan(map, health), None);
}

#[test]
fn a_server_is_drained_and_removed_with_all_of_its_members() {
    let map = &mut cluster(&[3, 2, 2, 2]);
    balance(map);
    let remove =
        |map: &PlacementMap| MapCommand::Remove { at_epoch: map.epoch(), name: "a".into() };
    assert!(matches!(map.apply(&remove(map)), Err(MapError::HasVotes { .. })));

    let first = id(map, "a");
    map.apply(&plan::drain(map, first, |_| true).unwrap().command(map).unwrap()).unwrap();
    change(map, Change::SetReplicas(catalog::plan::drain(map, first, |_| true).shards));
    assert!(map.members_of("a").all(|member| !map.has_replicas(member.replica)));

    map.apply(&remove(map)).unwrap();
    assert_eq!(map.nodes().len(), 6);
}

#[test]
fn a_further_member_is_drained_onto_its_siblings_if_every_server_has_a_replica() {
    let map = &mut cluster(&[3, 1, 1]);
    balance(map);
    let drained = plan::drain(map, id(map, "a~2"), |_| true).unwrap();
    assert!(drained.stuck.is_empty() && drained.votes_moved != 0);
    assert_eq!(plan::drain(map, id(map, "a"), |_| true).unwrap().stuck.len(), 64);
}
