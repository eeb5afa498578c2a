use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::slots::{SLOT_COUNT, slot};
use super::{MapCommand, MapError, NodeInfo, PlacementMap};
use crate::consensus::{Configuration, ReplicaId};

#[test]
fn keys_hash_as_in_redis_cluster() {
    // From `CLUSTER KEYSLOT` of Redis 7.
    for (key, expected) in [
        ("", 0),
        ("foo", 12_182),
        ("bar", 5_061),
        ("hello", 866),
        ("123456789", 0x31c3),
        ("{user1000}.following", 3_443),
        ("{user1000}.followers", 3_443),
        ("foo{}{bar}", 8_363),
        ("foo{{bar}}zap", 4_015),
        ("foo{bar}{zap}", 5_061),
        ("{", slot(b"{")),
    ] {
        assert_eq!(slot(key.as_bytes()), expected, "{key}");
    }
}

/// Compares with a bitwise CRC for all key lengths up to three eight-byte chunks.
#[test]
fn slot_matches_bitwise_crc_for_all_key_lengths() {
    let key: Vec<u8> = (0..25_u8).map(|index| index.wrapping_mul(97) | 0x80).collect();
    for size in 0..key.len() {
        let crc = key[..size].iter().fold(0_u16, |crc, &byte| {
            (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| {
                if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 }
            })
        });
        assert_eq!(slot(&key[..size]), crc % SLOT_COUNT, "{size} bytes");
    }
}

#[test]
fn every_slot_is_in_exactly_one_shard() {
    for shard_count in [1, 2, 3, 64, 100, 16_383, 16_384] {
        let map = PlacementMap::initial(nodes(3), shard_count).unwrap();
        let mut next = 0;
        for shard in 0..shard_count {
            let slots = map.slots_of(shard);
            assert_eq!(slots.start, next, "{shard_count} shards");
            assert!(slots.clone().all(|slot| map.shard_of(slot) == shard));
            next = slots.end;
        }
        assert_eq!(next, SLOT_COUNT);
    }
}

#[test]
fn initial_map_spreads_replicas_evenly() {
    for count in 1..=3 {
        let map = PlacementMap::initial(nodes(count), 64).unwrap();
        assert!(map.shards().iter().all(|shard| shard.voters.voters.len() == count as usize));
    }
    let map = PlacementMap::initial(nodes(5), 1_024).unwrap();
    for node in map.nodes() {
        let shards = map.shards().iter().filter(|shard| shard.voters.contains(node.replica));
        let count = shards.count();
        let even = 1_024 * 3 / 5;
        assert!(even * 9 / 10 < count && count < even * 11 / 10, "{} has {count}", node.name);
    }
}

#[test]
fn replaced_node_keeps_its_shards() {
    let mut map = PlacementMap::initial(nodes(5), 64).unwrap();
    let before: Vec<bool> = voting(&map, ReplicaId(2));
    let command = MapCommand::ReplaceNode {
        name: "node-2".to_string(),
        old: ReplicaId(2),
        new: ReplicaId(77),
        peer_address: address(9_000),
        client_address: address(9_001),
    };
    let others = voting(&map, ReplicaId(3));
    map.apply(&command).unwrap();
    assert_eq!(map.epoch(), 2);
    assert_eq!(map.node(ReplicaId(2)), None);
    let node = map.node_named("node-2").unwrap();
    assert_eq!(node.replica, ReplicaId(77));
    assert_eq!((node.peer_address, node.client_address), (address(9_000), address(9_001)));
    assert_eq!(voting(&map, ReplicaId(77)), before);
    assert_eq!(voting(&map, ReplicaId(3)), others);

    // Repeating the command fails, because the old id is gone.
    let error = map.apply(&command).unwrap_err();
    assert_eq!(error.to_string(), "the map has no node `node-2` with id 0000000000000002");
    assert_eq!(map.epoch(), 2);
}

#[test]
fn rejected_command_leaves_map_unchanged() {
    let map = PlacementMap::initial(nodes(3), 4).unwrap();
    let voters =
        |ids: &[u64]| Configuration { voters: ids.iter().map(|&id| ReplicaId(id)).collect() };
    for (command, error) in [
        (set(4, voters(&[1])), MapError::UnknownShard(4)),
        (
            MapCommand::SetVoters { at_epoch: 2, shards: vec![(0, voters(&[1]))] },
            MapError::StaleEpoch { at: 2, now: 1 },
        ),
        (
            MapCommand::SetVoters {
                at_epoch: 1,
                shards: vec![(1, voters(&[1])), (4, voters(&[1]))],
            },
            MapError::UnknownShard(4),
        ),
        (set(0, voters(&[1, 9])), MapError::UnknownNode(ReplicaId(9))),
        (set(0, voters(&[])), MapError::Count { what: "voters of a shard", count: 0, max: 9 }),
        (set(0, voters(&[2, 1])), MapError::Duplicate("a voter of a shard".to_string())),
        (set(0, voters(&[1, 1])), MapError::Duplicate("a voter of a shard".to_string())),
        (
            MapCommand::SetAddresses {
                at_epoch: 1,
                node: ReplicaId(9),
                peer_address: address(1),
                client_address: address(2),
            },
            MapError::UnknownNode(ReplicaId(9)),
        ),
        (
            MapCommand::ReplaceNode {
                name: "node-1".to_string(),
                old: ReplicaId(1),
                new: ReplicaId(2),
                peer_address: address(1),
                client_address: address(2),
            },
            MapError::Duplicate("node-2".to_string()),
        ),
    ] {
        let mut changed = map.clone();
        assert_eq!(changed.apply(&command), Err(error), "{command:?}");
        assert_eq!(changed, map);
    }
}

#[test]
fn each_command_increments_epoch() {
    let mut map = PlacementMap::initial(nodes(5), 4).unwrap();
    let voters = Configuration::new(vec![ReplicaId(5), ReplicaId(1)]);
    map.apply(&set(3, voters.clone())).unwrap();
    let peer_address = address(1);
    let client_address = address(2);
    let moved = |at_epoch| MapCommand::SetAddresses {
        at_epoch,
        node: ReplicaId(5),
        peer_address,
        client_address,
    };
    map.apply(&moved(2)).unwrap();
    let again = map.apply(&moved(2));
    assert_eq!(
        again,
        Err(MapError::StaleEpoch { at: 2, now: 3 }),
        "a repeated command is rejected"
    );
    assert_eq!(map.epoch(), 3);
    assert_eq!(map.shards()[3].voters, voters);
    let node = map.node(ReplicaId(5)).unwrap();
    assert_eq!((node.peer_address, node.client_address), (peer_address, client_address));
    map.apply(&moved(0)).expect("commands from earlier releases have no epoch");
}

#[test]
fn maps_and_commands_round_trip() {
    for (node_count, shard_count) in [(1, 1), (3, 64), (7, 16_384)] {
        let map = PlacementMap::initial(nodes(node_count), shard_count).unwrap();
        assert_eq!(PlacementMap::decode(&map.encode()), Ok(map));
    }
    let expecting = expecting();
    assert_eq!(PlacementMap::decode(&expecting.encode()), Ok(expecting));
    for command in commands() {
        assert_eq!(MapCommand::decode(&command.encode()), Ok(command));
    }
}

/// Truncates a valid map at every byte and flips every bit. The decoder must not panic, and any map
/// that it accepts must re-encode to the same bytes and accept a command.
#[test]
fn corrupt_encoding_is_rejected_or_decodes_to_valid_map() {
    check_corruptions(&PlacementMap::initial(nodes(3), 5).unwrap().encode());
    check_corruptions(&expecting().encode());
    for command in commands() {
        let good = command.encode();
        for size in 0..good.len() {
            assert!(MapCommand::decode(&good[..size]).is_err());
        }
    }
}

fn check_corruptions(good: &[u8]) {
    for size in 0..good.len() {
        let error = PlacementMap::decode(&good[..size]).unwrap_err();
        assert!(matches!(error, MapError::Malformed { .. }), "{size}: {error}");
    }
    for bit in 0..good.len() * 8 {
        let mut bytes = good.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(mut map) = PlacementMap::decode(&bytes) {
            assert_eq!(map.encode(), bytes, "bit {bit}");
            let voters = Configuration::new(vec![map.nodes()[0].replica]);
            let epoch = map.epoch();
            map.apply(&MapCommand::SetVoters { at_epoch: epoch, shards: vec![(0, voters)] })
                .unwrap();
            assert_eq!(map.epoch(), epoch + 1);
        }
    }
    let mut longer = good.to_vec();
    longer.push(0);
    assert!(PlacementMap::decode(&longer).is_err(), "bytes after the end");
}

#[test]
fn node_is_expected_admitted_and_removed_without_replicas() {
    let mut map = PlacementMap::initial(nodes(3), 4).unwrap();
    let refused = map.apply(&admit(1, "node-4", 4)).unwrap_err();
    assert_eq!(refused.to_string(), "`node-4` is not a pending member");
    map.apply(&expect(1, "node-4")).unwrap();
    assert_eq!((map.epoch(), map.expected()), (2, &["node-4".to_string()][..]));
    assert_eq!(map.node_named("node-4"), None);
    map.apply(&admit(2, "node-4", 4)).unwrap();
    assert!(map.expected().is_empty());
    assert_eq!(voting(&map, ReplicaId(4)), [false; 4]);
    let twice = map.apply(&admit(3, "node-4", 4)).unwrap_err();
    assert_eq!(twice, MapError::NotExpected("node-4".to_string()));

    let voter = map.apply(&remove(3, "node-1")).unwrap_err();
    assert_eq!(voter.to_string(), "`node-1` has replicas of 4 shards: drain it first");
    map.apply(&remove(3, "node-4")).unwrap();
    assert_eq!((map.epoch(), map.nodes().len()), (4, 3));
    assert_eq!(map.apply(&remove(4, "node-4")), Err(MapError::UnknownName("node-4".to_string())));
    map.apply(&expect(4, "node-4")).unwrap();
    map.apply(&remove(5, "node-4")).unwrap();
    assert!(map.expected().is_empty(), "a pending member can be removed");
}

#[test]
fn node_with_only_replica_cannot_be_replaced() {
    let mut map = PlacementMap::initial(nodes(1), 4).unwrap();
    map.apply(&expect(1, "node-2")).unwrap();
    map.apply(&admit(2, "node-2", 2)).unwrap();
    let replace = |name: &str, old: u64| MapCommand::ReplaceNode {
        name: name.to_string(),
        old: ReplicaId(old),
        new: ReplicaId(old + 10),
        peer_address: address(1),
        client_address: address(2),
    };
    let refused = map.apply(&replace("node-1", 1)).unwrap_err();
    assert_eq!(refused.to_string(), "`node-1` holds the only replica of 4 shards");
    map.apply(&replace("node-2", 2)).unwrap();
}

#[test]
fn invalid_membership_commands_are_rejected() {
    let mut map = expecting();
    let before = map.clone();
    for (command, error) in [
        (expect(2, "node-1"), MapError::Duplicate("node-1".to_string())),
        (expect(2, "node-9"), MapError::Duplicate("node-9".to_string())),
        (expect(1, "node-8"), MapError::StaleEpoch { at: 1, now: 2 }),
        (expect(2, ""), MapError::Name(String::new())),
        (admit(1, "node-9", 9), MapError::StaleEpoch { at: 1, now: 2 }),
        (admit(2, "node-9", 1), MapError::Duplicate("node-1".to_string())),
        (remove(1, "node-9"), MapError::StaleEpoch { at: 1, now: 2 }),
    ] {
        let refused = map.apply(&command).unwrap_err();
        let is_either =
            matches!((&refused, &error), (MapError::Duplicate(_), MapError::Duplicate(_)));
        assert!(refused == error || is_either, "{command:?}: {refused:?}");
        assert_eq!(map, before);
    }
}

#[test]
fn nodes_and_pending_members_stay_sorted() {
    let mut map = PlacementMap::initial(nodes(3).into_iter().rev().collect(), 4).unwrap();
    let names = ["node-9", "node-7", "node-8"];
    for (epoch, name) in (1..).zip(names) {
        map.apply(&expect(epoch, name)).unwrap();
    }
    assert_eq!(map.expected(), ["node-7", "node-8", "node-9"]);
    map.apply(&admit(4, "node-8", 0)).unwrap();
    assert_eq!(map.expected(), ["node-7", "node-9"]);
    assert_eq!(names.map(|name| map.expects(name)), [true, true, false]);
    assert_eq!(map.node(ReplicaId(0)).unwrap().name, "node-8");
    assert_eq!(
        [0, 1, 2].map(|number| map.keyspace(number).map(|found| &found.name[..])),
        [Some("default"), Some("cache"), None]
    );
}

#[test]
fn map_limits_are_enforced() {
    let error = PlacementMap::initial(Vec::new(), 64).unwrap_err();
    assert_eq!(error.to_string(), "the map would have 0 nodes; the allowed range is 1 to 1024");
    let error = PlacementMap::initial(nodes(3), 0).unwrap_err();
    assert_eq!(error.to_string(), "the map would have 0 shards; the allowed range is 1 to 16384");
    let mut two = nodes(2);
    two[1].name = "node-1".to_string();
    let error = PlacementMap::initial(two, 1).unwrap_err();
    assert_eq!(error.to_string(), "`node-1` would be in the map twice");
    let mut unnamed = nodes(1);
    unnamed[0].name.clear();
    let error = PlacementMap::initial(unnamed, 1).unwrap_err();
    assert_eq!(error.to_string(), "invalid name ``: must be 1 to 64 bytes");
    let named = |size: usize| {
        let mut node = nodes(1);
        node[0].name = "n".repeat(size);
        PlacementMap::initial(node, 1).is_ok()
    };
    assert_eq!([64, 65].map(named), [true, false]);
    // Pending members count towards the node limit.
    let mut map = PlacementMap::initial(nodes(1_023), 1).unwrap();
    map.apply(&expect(1, "node-1024")).unwrap();
    let error = map.apply(&expect(2, "node-1025")).unwrap_err();
    assert_eq!(error, MapError::Count { what: "nodes", count: 1_023, max: 1_022 });
}

/// Patches the encoding of a valid map to violate each invariant.
#[test]
fn decoding_validates_the_map() {
    let bytes = expecting().encode();
    let with = |old: &[u8], new: &[u8]| {
        let at = bytes.windows(old.len()).rposition(|window| window == old).unwrap();
        PlacementMap::decode(&[&bytes[..at], new, &bytes[at + old.len()..]].concat())
    };
    let twice = |name: &str| Err(MapError::Duplicate(name.to_string()));
    assert_eq!(with(b"\x01\x05cache", b"\x00\x05cache"), twice("cache"));
    assert_eq!(with(b"\x05cache", b"\x07default"), twice("default"));
    assert_eq!(with(b"\x01\x00\x06node-9", b"\x02\x00\x06node-9\x06node-9"), twice("node-9"));
    assert_eq!(with(b"\x01\x00\x06node-9", b"\x02\x00\x06node-9\x06node-8"), twice("node-8"));
    assert!(with(b"\x01\x00\x06node-9", b"\x02\x00\x06node-8\x06node-9").is_ok());
    let refused = |decoded: Result<PlacementMap, MapError>| decoded.unwrap_err().to_string();
    let none = refused(with(b"\x01\x00\x06node-9", b"\x00\x00"));
    assert!(none.contains("expected a pending member"), "{none}");
    let [one, two] = [1_u64, 2].map(u64::to_le_bytes);
    for pair in [[two, one], [one, one]] {
        let unordered = refused(with(&[one, two].concat(), &pair.concat()));
        assert!(unordered.contains("expected voters in order"), "{unordered}");
    }
    let newer = |bytes: &[u8], version| [&[version], &bytes[1..]].concat();
    let error = refused(PlacementMap::decode(&newer(&bytes, 4)));
    assert_eq!(error, "not a placement map: expected format version 1, 2 or 3 at byte 1");
    let error = MapCommand::decode(&newer(&remove(7, "node-9").encode(), 2)).unwrap_err();
    assert_eq!(error.to_string(), "not a placement map: expected format version 1 at byte 1");
}

/// Returns a `SetVoters` command for epoch 1.
fn set(shard: u16, voters: Configuration) -> MapCommand {
    MapCommand::SetVoters { at_epoch: 1, shards: vec![(shard, voters)] }
}

fn expect(at_epoch: u64, name: &str) -> MapCommand {
    MapCommand::Expect { at_epoch, name: name.to_string() }
}

fn admit(at_epoch: u64, name: &str, id: u64) -> MapCommand {
    MapCommand::Admit {
        at_epoch,
        name: name.to_string(),
        replica: ReplicaId(id),
        peer_address: address(9_000),
        client_address: address(9_001),
    }
}

fn remove(at_epoch: u64, name: &str) -> MapCommand {
    MapCommand::Remove { at_epoch, name: name.to_string() }
}

/// Returns a map at epoch 2 with one pending member.
fn expecting() -> PlacementMap {
    let mut map = PlacementMap::initial(nodes(3), 5).unwrap();
    map.apply(&expect(1, "node-9")).unwrap();
    map
}

pub(crate) fn nodes(count: u64) -> Vec<NodeInfo> {
    let node = |id: u64| NodeInfo {
        replica: ReplicaId(id),
        name: format!("node-{id}"),
        peer_address: address(8_000 + id as u16),
        client_address: address(7_000 + id as u16),
    };
    (1..=count).map(node).collect()
}

fn address(port: u16) -> SocketAddr {
    let ip = if port.is_multiple_of(2) { "127.0.0.1" } else { "::1" };
    SocketAddr::new(ip.parse().unwrap(), port)
}

fn voting(map: &PlacementMap, replica: ReplicaId) -> Vec<bool> {
    map.shards().iter().map(|shard| shard.voters.contains(replica)).collect()
}

fn commands() -> Vec<MapCommand> {
    vec![
        MapCommand::ReplaceNode {
            name: "node-2".to_string(),
            old: ReplicaId(2),
            new: ReplicaId(u64::MAX),
            peer_address: address(9_000),
            client_address: address(9_001),
        },
        MapCommand::SetAddresses {
            at_epoch: 0,
            node: ReplicaId(3),
            peer_address: address(1),
            client_address: address(2),
        },
        MapCommand::SetAddresses {
            at_epoch: 8,
            node: ReplicaId(3),
            peer_address: address(1),
            client_address: address(2),
        },
        MapCommand::SetVoters {
            at_epoch: 7,
            shards: vec![
                (3, Configuration::new(vec![ReplicaId(1), ReplicaId(3)])),
                (9, Configuration::new(vec![ReplicaId(2)])),
            ],
        },
        expect(7, "node-9"),
        admit(7, "node-9", 9),
        remove(7, "node-9"),
    ]
}
