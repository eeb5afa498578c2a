use alloc::string::ToString;

use super::*;
use crate::placement::{MapCommand, NodeInfo};

fn cluster(node_count: u64) -> PlacementMap {
    let address = "127.0.0.1:1".parse().expect("valid");
    let node = |id| NodeInfo {
        replica: ReplicaId(id),
        name: format!("n{id}"),
        peer_address: address,
        client_address: address,
    };
    PlacementMap::initial((1..=node_count).map(node).collect(), 4).expect("valid")
}

fn upgraded(node_count: u64) -> PlacementMap {
    let mut map = cluster(node_count);
    apply(&mut map, Change::RaiseVersion(VERSION_KEYSPACES)).expect("valid");
    map
}

/// Applies a change through its encoding, and checks that the resulting map survives its own.
fn apply(map: &mut PlacementMap, change: Change) -> Result<(), MapError> {
    let command = CatalogCommand { at_epoch: map.epoch(), change };
    assert_eq!(CatalogCommand::decode(&command.encode()).as_ref(), Ok(&command));
    let result = map.apply_to_catalog(&command);
    assert_eq!(PlacementMap::decode(&map.encode()).as_ref(), Ok(&*map));
    result
}

fn create(map: &mut PlacementMap, name: &str, mode: Mode) -> KeyspaceEntry {
    let keyspace = plan::create(map, name, mode, &KeyspaceOptions::default()).expect("valid");
    apply(map, Change::Create(keyspace.clone())).expect("valid");
    keyspace
}

fn spread(map: &PlacementMap) -> usize {
    let count = |node| map.catalog().shards().filter(|(.., it)| it.replicas.contains(node)).count();
    let counts = map.nodes().iter().map(|node| count(node.replica));
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0)
}

#[test]
fn map_keeps_the_old_format_until_the_version_is_raised() {
    let mut map = cluster(3);
    let keyspace =
        plan::create(&map, "a", Mode::Local, &KeyspaceOptions::default()).expect("valid");
    let refusal = CatalogError::VersionTooLow { needed: VERSION_KEYSPACES };
    assert_eq!(apply(&mut map, Change::Create(keyspace)), Err(refusal.into()));
    assert_eq!(map.encode()[0], 1);
    assert_eq!(upgraded(3).encode()[0], 3);
    let refusal = CatalogError::UnsupportedVersion(VERSION_SUPPORTED + 1);
    assert_eq!(apply(&mut map, Change::RaiseVersion(VERSION_SUPPORTED + 1)), Err(refusal.into()));
}

#[test]
fn dropped_keyspace_frees_its_name_and_number_but_not_its_id() {
    let mut map = upgraded(3);
    let first = create(&mut map, "a", Mode::Paxos);
    apply(&mut map, Change::Drop(first.id)).expect("valid");
    assert!(apply(&mut map, Change::Create(first.clone())).is_err());
    let second = create(&mut map, "a", Mode::PrimaryReplica);
    assert_eq!((first.number, second.number), (NUMBER_MIN, NUMBER_MIN));
    assert!(first.id < second.id);
}

#[test]
fn every_keyspace_number_can_be_used() {
    let mut map = upgraded(3);
    for number in NUMBER_MIN..=u8::MAX {
        assert_eq!(create(&mut map, &format!("k{number}"), Mode::Local).number, number);
    }
    let refusal = plan::create(&map, "more", Mode::Local, &KeyspaceOptions::default());
    assert!(refusal.expect_err("full").to_string().contains("all 256 keyspace numbers"));
}

#[test]
fn invalid_requests_name_their_cause() {
    let map = cluster(3).with_shared_keyspace().expect("valid");
    let check = |name, mode, set: fn(&mut KeyspaceOptions), expected: &str| {
        let mut options = KeyspaceOptions::default();
        set(&mut options);
        let message = plan::create(&map, name, mode, &options).expect_err(expected).to_string();
        assert!(message.contains(expected), "{message}");
    };
    check("cache", Mode::Local, |_| (), "`cache` already exists");
    check("shared", Mode::Paxos, |_| (), "`shared` already exists");
    check("7", Mode::Local, |_| (), "start with a letter");
    check("a\r\nb", Mode::Local, |_| (), "`a\\r\\nb`");
    check("a", Mode::Local, |it| it.number = Some(0), "`default` already has the number 0");
    check("a", Mode::Local, |it| it.shards = Some(2), "no replicas or shards");
    check("a", Mode::Paxos, |it| it.replicas = Some(4), "the cluster has 3");
    check("a", Mode::Paxos, |it| it.replicas = Some(1), "needs 3 to 3 replicas");
    check("a", Mode::Paxos, |it| it.acks = Some(Acks::Async), "only to a primary-replica");
    check("a", Mode::PrimaryReplica, |it| it.replicas = Some(0), "needs 1 to 3 replicas");
    check("a", Mode::Raft, |it| it.shards = Some(0), "1 to 256 shards");
    check("a", Mode::PrimaryReplica, |it| it.memory_bytes_max = Some(9), "64 KiB");
}

#[test]
fn new_keyspace_is_spread_evenly() {
    for node_count in 1..=7 {
        let map = cluster(node_count).with_shared_keyspace().expect("valid");
        assert!(spread(&map) <= 2, "{node_count} nodes");
        let copies = 2.min(node_count as usize);
        assert!(map.catalog().shards().all(|(_, _, shard)| shard.replicas.voters.len() == copies));
    }
}

#[test]
fn node_with_votes_is_removed_only_after_a_drain() {
    let mut map = upgraded(4);
    create(&mut map, "a", Mode::Paxos);
    let built_in = crate::placement::plan::drain(&map, ReplicaId(4), |_| true).expect("valid");
    built_in.command(&map).inspect(|command| map.apply(command).expect("valid"));
    let remove = |map: &mut PlacementMap| {
        map.apply(&MapCommand::Remove { at_epoch: map.epoch(), name: "n4".to_owned() })
    };
    let shards = map.catalog().vote_count(ReplicaId(4));
    assert_eq!(remove(&mut map), Err(MapError::HasVotes { name: "n4".to_owned(), shards }));
    let moves = plan::drain(&map, ReplicaId(4), |_| true);
    assert_eq!((moves.shards.len(), moves.stuck.len()), (shards, 0));
    apply(&mut map, Change::SetReplicas(moves.shards)).expect("valid");
    assert_eq!(plan::drain(&map, ReplicaId(3), |node| node.0 != 4).stuck.len(), 8);
    let mut balanced = map.clone();
    apply(&mut balanced, Change::SetReplicas(plan::balance(&map, &[]).shards)).expect("valid");
    assert_eq!((spread(&map), spread(&balanced)), (8, 0));
    assert_eq!(remove(&mut map), Ok(()));
}

#[test]
fn cache_shards_of_a_removed_node_go_to_the_others() {
    let mut map = upgraded(4);
    let options = KeyspaceOptions { replicas: Some(1), ..KeyspaceOptions::default() };
    let keyspace = plan::create(&map, "a", Mode::PrimaryReplica, &options).expect("valid");
    apply(&mut map, Change::Create(keyspace)).expect("valid");
    let built_in = crate::placement::plan::drain(&map, ReplicaId(4), |_| true).expect("valid");
    built_in.command(&map).inspect(|command| map.apply(command).expect("valid"));
    map.apply(&MapCommand::Remove { at_epoch: map.epoch(), name: "n4".to_owned() }).expect("valid");
    assert_eq!(spread(&map), 1);
}

#[test]
fn altering_the_replica_count_keeps_the_primaries() {
    let mut map = upgraded(3);
    let mut keyspace = create(&mut map, "a", Mode::PrimaryReplica);
    for replicas in [3, 1] {
        let options = KeyspaceOptions { replicas: Some(replicas), ..KeyspaceOptions::default() };
        keyspace = plan::alter(&map, &keyspace, &options).expect("valid");
        apply(&mut map, Change::Alter(keyspace.clone())).expect("valid");
        for shard in &keyspace.shards {
            assert_eq!(shard.replicas.voters.len(), usize::from(replicas));
            assert!(shard.primary.as_ref().is_some_and(|it| shard.replicas.contains(it.node)));
        }
    }
}

#[test]
fn another_primary_needs_a_higher_epoch() {
    let mut map = cluster(3).with_shared_keyspace().expect("valid");
    let id = ShardId { keyspace: KeyspaceId(1), shard: 0 };
    let old = map.catalog().shard(id).and_then(|shard| shard.primary.clone()).expect("exists");
    let node = ReplicaId(old.node.0 % 3 + 1);
    let change =
        |epoch| Change::SetPrimaries(Vec::from([(id, Primary { node, epoch, ..old.clone() })]));
    assert!(apply(&mut map, change(old.epoch)).is_err());
    assert_eq!(apply(&mut map, change(old.epoch + 1)), Ok(()));
}

#[test]
fn unknown_fields_are_rejected() {
    let unknown_field = [0x78, 1];
    let command = CatalogCommand { at_epoch: 1, change: Change::Drop(KeyspaceId(1)) };
    assert!(CatalogCommand::decode(&[&command.encode()[..], &unknown_field].concat()).is_err());
    assert!(PlacementMap::decode(&[&upgraded(3).encode()[..], &unknown_field].concat()).is_err());
}

#[test]
fn a_multi_master_shard_keeps_its_previous_replicas_until_the_move_is_finished() {
    let mut map = upgraded(5);
    let keyspace = create(&mut map, "a", Mode::MultiMaster);
    let id = ShardId { keyspace: keyspace.id, shard: 0 };
    let first = &keyspace.shards[0].replicas;
    let nodes = |ids: [u64; 2]| Configuration::new(ids.map(ReplicaId).to_vec());
    for replicas in [nodes([1, 2]), nodes([4, 5])] {
        apply(&mut map, Change::SetReplicas(alloc::vec![(id, replicas)])).expect("valid");
    }
    let shard = map.catalog().shard(id).expect("exists");
    assert_eq!((&shard.previous_replicas, shard.generation), (first, 2));
    let leaver = *first.voters.iter().find(|node| !shard.replicas.contains(**node)).expect("one");
    let copy_count = map.catalog().vote_count(leaver);

    apply(&mut map, Change::FinishMoves(alloc::vec![id])).expect("valid");
    let shard = map.catalog().shard(id).expect("exists");
    assert_eq!((shard.is_moving(), shard.generation), (false, 3));
    assert_eq!(map.catalog().vote_count(leaver), copy_count - 1);
}

#[test]
fn the_system_keyspace_has_no_name_or_number_for_clients_and_is_permanent() {
    let mut map = upgraded(4);
    let system = plan::create_system_among(&map, |_| true).expect("valid");
    apply(&mut map, Change::Create(system.clone())).expect("valid");
    let catalog = map.catalog();
    assert_eq!(catalog.system(), Some(&system));
    assert_eq!((catalog.named(SYSTEM_NAME), catalog.numbered(system.number)), (None, None));
    assert_eq!(create(&mut map, "first", Mode::Paxos).number, NUMBER_MIN);

    assert!(plan::create(&map, SYSTEM_NAME, Mode::Paxos, &KeyspaceOptions::default()).is_err());
    let second = plan::create_system_among(&map, |_| true).expect("valid");
    assert!(apply(&mut map, Change::Create(second)).is_err());
    assert!(apply(&mut map, Change::Drop(system.id)).is_err());

    let moves = plan::drain(&map, system.shards[0].replicas.voters[0], |_| true);
    assert!(moves.shards.iter().any(|(shard, _)| shard.keyspace == system.id));
}

#[test]
fn settings_that_older_nodes_lack_need_the_cluster_version() {
    let evicting = KeyspaceOptions { when_full: Some(WhenFull::Evict), ..Default::default() };
    let jitter = KeyspaceOptions { ttl_jitter_percent: Some(10), ..KeyspaceOptions::default() };
    let ordered = KeyspaceOptions { is_ordered: Some(true), ..KeyspaceOptions::default() };
    let policy = KeyspaceOptions { eviction: Some("lru".into()), ..KeyspaceOptions::default() };
    for version in [VERSION_SETTINGS - 1, VERSION_SETTINGS] {
        let map = cluster(3).starting_at(version).expect("valid");
        let shared = map.unaltered_shared().expect("the cluster is new");
        let both = |new: AlteredSettings| Change::AlterBuiltIn([new.clone(), new].into());
        for planned in [
            plan::alter(&map, shared, &jitter).map(Change::Alter),
            plan::alter(&map, shared, &policy).map(Change::Alter),
            plan::create(&map, "a", Mode::Raft, &ordered).map(Change::Create),
            built_in::alter(&map, 0, Default::default(), &jitter).map(both),
            plan::create(&map, "a", Mode::Paxos, &evicting).map(Change::Create),
            built_in::alter(&map, 0, Default::default(), &evicting)
                .map(|new| Change::AlterBuiltIn([new, AlteredSettings::default()].into())),
        ] {
            if version < VERSION_SETTINGS {
                assert_eq!(
                    planned,
                    Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into())
                );
                continue;
            }
            let mut changed = map.clone();
            let change = planned.expect("valid");
            apply(&mut changed, change.clone()).expect("valid");
            assert_eq!(changed.unaltered_shared().is_none(), matches!(change, Change::Alter(_)));
        }
    }
}
